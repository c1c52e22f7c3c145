//! Tests expressions that read a JSON reply.

use super::{FixedBindings, bindings, format_outcome, json_round_trip, schema};
use crate::rules::expr::{
    EvalError, Expr, Template, Value,
    reply::{REPLY_BYTES_MAX, add_json_fields, reads_reply},
};

const REPLY: &str = r#"{"id": 7, "big": 18446744073709551615, "error": null, "gaps": [1, null],
    "items": [{"name": "a"}, {"size": 2}], "a-b": true}"#;

fn bindings_with_reply(body: &str) -> FixedBindings {
    let mut output = Value::map([("body", Value::str(body))]);
    add_json_fields(&mut output, "body");
    let mut bindings = bindings();
    bindings.0.insert("steps".into(), Value::map([("get", Value::map([("output", output)]))]));
    bindings
}

/// Evaluates an expression in which `JSON` stands for the parsed `body`.
fn eval_with_reply(body: &str, source: &str) -> String {
    let expr = Expr::compile(&source.replace("JSON", "steps.get.output.json"), &schema()).unwrap();
    format_outcome(json_round_trip(&expr).eval(&bindings_with_reply(body)))
}

#[test]
fn reply_keeps_nulls_and_large_integers() {
    for (source, expected) in [
        ("JSON.id + 1", "8"),
        ("JSON.big", "\"18446744073709551615\""),
        ("JSON.gaps", "[1,null]"),
        ("JSON['a-b']", "true"),
        ("JSON.error == null && has(JSON.error)", "true"),
        ("has(JSON.error.code) || has(JSON.other)", "false"),
        ("JSON.items.filter(i, has(i.name))[0].name", "\"a\""),
        ("JSON.other || t", "true"),
        ("steps.get.output.json_error", "\"\""),
    ] {
        assert_eq!(eval_with_reply(REPLY, source), expected, "{source}");
    }
}

#[test]
fn missing_field_is_not_an_unknown_reading() {
    for (source, expected) in [
        ("JSON.status", "has no `steps.get.output.json.status`"),
        ("JSON.error.code", "has no `steps.get.output.json.error.code`"),
        ("JSON.items[2]", "has no `steps.get.output.json.items.2`"),
        ("JSON.items.map(i, i.name)", "has no `steps.get.output.json.items.1.name`"),
        ("JSON.items.filter(i, true).map(i, i.name)", "has no `i.name`"),
        ("JSON.items.filter(i, false)[0]", "has no `steps.get.output.json.items.filter"),
        ("JSON.id.value", "cannot use `steps.get.output.json.id.value`: int has no fields"),
    ] {
        let outcome = eval_with_reply(REPLY, source);
        assert!(
            outcome.starts_with("reply: ") && outcome.contains(expected),
            "{source}: {outcome}"
        );
    }
}

#[test]
fn readings_beside_a_reply_stay_unknown() {
    assert_eq!(eval_with_reply(REPLY, "JSON.id == 7 && nodes.n2.free > 0"), "? nodes.n2.free");
    assert_eq!(eval_with_reply(REPLY, "JSON.other || nodes.n2.free > 0"), "? nodes.n2.free");
    assert_eq!(eval_with_reply(REPLY, "steps.skipped.output.json.id"), "? steps.skipped");
}

#[test]
fn unusable_reply_says_why() {
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let padded = |size: usize| format!("1{}", " ".repeat(size - 1));
    for (body, expected) in [
        (" ".to_owned(), "is empty"),
        ("<p>secret</p>".to_owned(), "is not JSON (expected value at line 1 column 1)"),
        (padded(REPLY_BYTES_MAX), "under 16 KiB"),
        (nested(33), "more than 32 levels"),
    ] {
        for source in ["JSON", "JSON.id", "has(JSON.id)"] {
            let outcome = eval_with_reply(&body, source);
            assert!(outcome.starts_with("reply: ") && outcome.contains(expected), "{outcome}");
            assert!(outcome.contains("steps.get.output.json") && !outcome.contains("secret"));
        }
        assert_eq!(eval_with_reply(&body, "has(JSON)"), "false");
    }
    for body in [padded(REPLY_BYTES_MAX - 1), nested(32), "\u{feff}{}".to_owned()] {
        assert_eq!(eval_with_reply(&body, "has(JSON)"), "true");
    }
}

#[test]
fn wrong_type_is_attributed_to_reply() {
    let bindings = bindings_with_reply(REPLY);
    let condition = Expr::compile_bool("steps.get.output.json.id", &schema()).unwrap();
    assert!(matches!(condition.eval_bool(&bindings), Err(EvalError::Reply { .. })));
    let template = Template::compile("a${steps.get.output.json.error}", &schema()).unwrap();
    let outcome = format_outcome(template.fill(&bindings));
    assert!(outcome.starts_with("reply: ") && outcome.contains("interpolate null"), "{outcome}");
}

#[test]
fn only_step_outputs_count_as_replies() {
    for source in ["self.output.json", "job.json.id", "steps.each.output[m].get.json.id"] {
        assert!(reads_reply(source), "{source}");
    }
    for source in ["params.json", "name + '.json'", "steps.json.output.stdout", "json.stdout"] {
        assert!(!reads_reply(source), "{source}");
    }
}
