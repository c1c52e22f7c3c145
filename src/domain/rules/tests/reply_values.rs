//! Tests that a value from a JSON reply stays a value in every position.

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value as Json, json};

use crate::rules::{
    action::{ActionSpec, ArgSpec, ArgType, Catalogue, ChangeScope, OnResume},
    expr::{HostLookup, Type, Value, Variables, reply::add_json_fields},
    load,
    playbook::{
        escaping::EscapingPolicy,
        model::{Step, StepKind},
    },
};

fn catalogue() -> Catalogue {
    let args = [
        ("url", ArgType::Text),
        ("body", ArgType::Text),
        ("json", ArgType::Any),
        ("headers", ArgType::Map(Box::new(ArgType::Text))),
        ("argv", ArgType::Argv),
    ];
    let args = args.map(|(name, ty)| ArgSpec { name, ty, required: false, help: "For tests." });
    let spec = ActionSpec::new("host.send", ChangeScope::Nothing, OnResume::Rerun, "For tests.")
        .with_args(args.into())
        .with_output(Type::record([("body", Type::Str), ("json", Type::Any)]));
    Arc::new(BTreeMap::from([(spec.name, spec)]))
}

/// Gives one value to the reply's field `v`, the loop variable `item` and the parameter `given`.
struct OneValue(Json);

impl Variables for OneValue {
    fn root(&self, name: &str) -> Option<Value> {
        let value = Value::from_json_with_nulls(&self.0);
        let mut output = Value::map([("body", Value::str(json!({"v": self.0}).to_string()))]);
        add_json_fields(&mut output, "body");
        match name {
            "got" => Some(output),
            "params" => Some(Value::map([("given", value), ("base", Value::str("http://h/v1"))])),
            _ => Some(value),
        }
    }

    fn host_of(&self, _kind: HostLookup, _name: &str) -> Option<Value> {
        None
    }

    fn now(&self) -> i64 {
        0
    }
}

/// Evaluates the only argument of the last action in `steps`.
fn fill_last_action(steps: &[Step], value: Json) -> Result<Json, String> {
    let kind = &steps.last().unwrap().kind;
    if let StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } = kind {
        return fill_last_action(steps, value);
    }
    let StepKind::Action(call) = kind else { panic!("{kind:?} is not an action") };
    let filled = call.args.values().next().unwrap().fill(&OneValue(value));
    filled.map(|value| value.to_json()).map_err(|error| error.to_string())
}

/// Plans a step that follows a reply. It can call the playbook `callee`, which sends a request to `callee_url`.
fn fill_step(step: &str, callee_url: &str, value: Json) -> Result<Json, String> {
    let head = "apiVersion: quorate/v1\nkind: Playbook\nmetadata:";
    let params = "params: {given: {type: string}, base: {type: string}}";
    let text = format!(
        "{head} {{name: p}}\nspec:\n  {params}\n  steps:\n    - {{name: get, host.send: {{}}, register: got}}\n    \
         - {{name: next, {step}}}\n---\n{head} {{name: callee}}\nspec:\n  {params}\n  steps:\n    \
         - {{name: send, host.send: {{url: '{callee_url}'}}}}\n"
    );
    let (rules, problems) = load(&[("a.yaml".to_owned(), text)], &catalogue());
    let playbook = rules.playbooks.get("p").unwrap_or_else(|| panic!("{problems:#?}"));
    let mut steps = playbook.steps.clone();
    EscapingPolicy::new(false, BTreeMap::new()).mark_steps(&mut steps);
    fill_last_action(&steps, value)
}

/// Evaluates one argument, in which `VALUE` stands for the reply's field.
fn fill_argument(argument: &str, value: Json) -> Result<Json, String> {
    let argument = argument.replace("VALUE", "${got.json.v}");
    fill_step(&format!("host.send: {{{argument}}}"), "http://h/", value)
}

#[test]
fn reply_values_are_escaped() {
    let (text, encoded) = ("a/b?c=\"d\"&%2e+", "a%2Fb%3Fc%3D%22d%22%26%252e%2B");
    for (argument, expected) in [
        ("url: 'http://h/VALUE?q=VALUE'", json!(format!("http://h/{encoded}?q={encoded}"))),
        ("url: '${params.base}/VALUE'", json!(format!("http://h/v1/{encoded}"))),
        ("argv: [/c, '${params.base}/VALUE']", json!(["/c", format!("http://h/v1/{encoded}")])),
        ("argv: [/c, 'VALUE']", json!(["/c", text])),
        ("json: {id: 'VALUE'}", json!({"id": text})),
        ("body: '{\"id\":\"VALUE\"}'", json!(json!({"id": text}).to_string())),
        ("body: 'VALUE'", json!(text)),
    ] {
        assert_eq!(fill_argument(argument, json!(text)), Ok(expected), "{argument}");
    }
}

#[test]
fn unsafe_reply_values_are_refused() {
    for (argument, value, expected) in [
        ("url: 'VALUE/status'", "http://other", "cannot choose the server"),
        ("url: 'http://h/jobs/VALUE'", "..", "would change the path"),
        ("argv: [/c, 'VALUE']", "-rf", "as an option"),
        ("argv: [/bin/sh, -c, 'echo VALUE']", "a; b", "is not safe in a script"),
        ("body: 'id=VALUE'", "1&all=yes", "could change the structure"),
        ("body: '{\"id\": VALUE}'", "1, \"all\": true", "could change the structure"),
    ] {
        let why = fill_argument(argument, json!(value)).unwrap_err();
        assert!(why.contains(expected) && why.contains("`got.json.v`"), "{argument}: {why}");
    }
}

#[test]
fn numbers_become_text_except_in_json() {
    for (argument, expected) in [
        ("headers: {x-job: 'VALUE'}", json!({"x-job": "7"})),
        ("argv: [/c, 'VALUE', --, 'VALUE']", json!(["/c", "7", "--", "7"])),
        ("body: 'id=VALUE'", json!("id=7")),
        ("json: {id: 'VALUE'}", json!({"id": 7})),
    ] {
        assert_eq!(fill_argument(argument, json!(7)), Ok(expected), "{argument}");
    }
}

#[test]
fn escaping_follows_loops_and_calls() {
    let looped = "foreach: {in: got.json.v, as: item, do: [{name: one, host.send: {url: 'http://h/${item}'}}]}";
    let call = |given: &str| format!("call: {{playbook: callee, with: {{given: '{given}'}}}}");
    let fill = |step: &str, url: &str| fill_step(step, url, json!("a/b"));
    let (reply, escaped) = (call("${got.json.v}"), Ok(json!("http://h/a%2Fb")));
    assert_eq!(fill(looped, "http://h/"), escaped);
    assert_eq!(fill(&reply, "http://h/${params.given}"), escaped);
    assert!(fill(&reply, "${params.given}").unwrap_err().contains("cannot choose the server"));
    // The caller has escaped this URL, so the callee uses its parameter unchanged.
    assert_eq!(fill(&call("http://h/${got.json.v}"), "${params.given}"), Ok(json!("a/b")));
    // Other parameters may still span several path segments.
    let other = fill(&call("${params.base}"), "http://h/${params.given}");
    assert_eq!(other, Ok(json!("http://h/a/b")));
}
