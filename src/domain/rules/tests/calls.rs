//! Playbooks that call others.

use super::{assert_load_problems, catalogue, playbooks::playbook_with_steps};
use crate::rules::{
    expr::Type,
    load,
    playbook::{
        model::{Playbook, Step, StepKind},
        parse::sha256_hex,
    },
};

/// An 11-line playbook named `part`, with two steps and a `verify`.
fn callee_yaml() -> String {
    let steps = "    - {name: look, etcd.look: {}}\n    - {name: add, etcd.add: {member: '${params.m}'}, undo: [{etcd.look: {}}]}\n";
    let text = playbook_with_steps(steps).replace("name: p,", "name: part,");
    format!("{text}  verify: 'steps.add.output.revision > params.n'\n---\n")
}

/// The callee's 11 lines, then a caller whose steps start on line 19.
fn caller_and_callee_yaml(steps: &str) -> String {
    format!("{}{}", callee_yaml(), playbook_with_steps(steps))
}

#[track_caller]
fn assert_caller_problems(steps: &str, expected: &[(&str, usize, usize)]) {
    assert_load_problems(&caller_and_callee_yaml(steps), expected);
}

fn step_names(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.name.as_str()).collect()
}

#[test]
fn call_inlines_steps_and_verify() {
    let steps = "    - {name: fix, call: {playbook: part, with: {m: '${params.m}'}}, register: fixed}\n    - {name: b, etcd.add: {member: m1}, when: 'fixed.add.revision > 2 && steps.fix.output.look.id != \"\"'}\n";
    let rules = assert_load_problems(&caller_and_callee_yaml(steps), &[]);
    let playbook: &Playbook = &rules.playbooks["p"];
    let StepKind::Call { playbook: name, with, params, steps } = &playbook.steps[0].kind else {
        panic!("{:?}", playbook.steps)
    };
    assert_eq!((name.as_str(), step_names(steps)), ("part", vec!["look", "add", "verify"]));
    assert!(with.contains_key("m") && params.len() == 2);
    let StepKind::Wait { until, timeout, .. } = &steps[2].kind else { panic!("{steps:?}") };
    assert_eq!((until.source(), timeout.as_secs()), ("steps.add.output.revision > params.n", 60));
    assert_eq!(
        playbook.summary.output.field("fix"),
        Some(playbook.summary.output.field("fix").unwrap())
    );
    assert!(matches!(playbook.summary.output.field("fix"), Some(Type::Record(_))));
}

/// An approval is valid only for the playbook digest that it was given for. Editing a called playbook must therefore
/// change the caller's digest.
#[test]
fn caller_digest_covers_callees() {
    let of = |text: &str| assert_load_problems(text, &[]).playbooks["p"].digest.clone();
    let text = caller_and_callee_yaml("    - {name: fix, call: {playbook: part, with: {m: m1}}}\n");
    assert_ne!(of(&text), of(&text.replace("name: look, etcd.look", "name: gaze, etcd.look")));
    let rules = assert_load_problems(&text, &[]);
    let playbook = &rules.playbooks["p"];
    assert!(playbook.text.contains("name: part,") && playbook.digest == sha256_hex(&playbook.text));
    let again = assert_load_problems(&playbook.text, &[]);
    assert_eq!(again.playbooks["p"].digest, playbook.digest);
}

#[test]
fn call_arguments_must_match_parameters() {
    let with = |with: &str| format!("    - {{name: fix, call: {{playbook: part{with}}}}}\n");
    assert_caller_problems(&with(", with: {m: m1, n: 5}"), &[]);
    assert_caller_problems(&with(", with: {m: m1, n: '${params.n}'}"), &[]);
    assert_caller_problems(&with(""), &[("Q304", 19, 36)]);
    assert_caller_problems(&with(", with: {m: m1, x: 5}"), &[("Q304", 19, 59)]);
    assert_caller_problems(&with(", with: {m: m1, n: '${params.m}'}"), &[]);
    assert_caller_problems(&with(", with: {m: m1, n: many}"), &[("Q304", 19, 59)]);
    assert_caller_problems(&with(", with: {m: '${params.n}'}"), &[("Q304", 19, 52)]);
    assert_caller_problems(&with(", with: {m: '${prams.n}'}"), &[("Q111", 19, 55)]);
    assert_caller_problems(&with(", wiht: {m: m1}"), &[("Q304", 19, 36), ("Q101", 19, 42)]);
}

#[test]
fn callee_must_exist_and_be_valid() {
    let call = |name: &str| format!("    - {{name: fix, call: {{playbook: {name}}}}}\n");
    assert_caller_problems(&call("prt"), &[("Q301", 19, 36)]);
    assert_caller_problems("    - {name: fix, call: {}}\n", &[("Q102", 19, 25)]);
    let broken = caller_and_callee_yaml(&call("part")).replace("look, etcd.look", "look, etcd.lok");
    assert_load_problems(&broken, &[("Q203", 8, 20), ("Q301", 19, 36)]);
    let see = "    - {name: fix, call: {playbook: part, with: {m: m1}}}\n    - {name: b, etcd.add: {member: m1}, when: 'look.id == \"\"'}\n";
    assert_caller_problems(see, &[("Q111", 20, 48)]);
    let beside = |key: &str| {
        format!("    - {{name: fix, call: {{playbook: part, with: {{m: m1}}}}, {key}}}\n")
    };
    assert_caller_problems(&beside("on_error: continue, when: 'true'"), &[]);
    assert_caller_problems(&beside("timeout: 5s"), &[("Q210", 19, 58)]);
    assert_caller_problems(&beside("undo: []"), &[("Q210", 19, 58)]);
    assert_caller_problems(&beside("retry: {attempts: 2}"), &[("Q210", 19, 58)]);
}

#[test]
fn call_cycles_are_rejected() {
    let named = |name: &str, calls: &str| {
        let steps = if calls.is_empty() {
            "    - {name: a, etcd.look: {}}\n".to_owned()
        } else {
            format!("    - {{name: a, call: {{playbook: {calls}, with: {{m: m1}}}}}}\n")
        };
        playbook_with_steps(&steps).replace("name: p,", &format!("name: {name},"))
    };
    let all = |parts: &[(&str, &str)]| {
        let parts: Vec<_> = parts.iter().map(|(name, calls)| named(name, calls)).collect();
        let files = [("a.yaml".to_owned(), parts.join("---\n"))];
        let (rules, found) = load(&files, &catalogue());
        let found: Vec<_> = found.into_iter().map(|one| (one.id, one.message)).collect();
        (rules.playbooks.len(), found)
    };
    assert_eq!(all(&[("a", "b"), ("b", "c"), ("c", "")]), (3, vec![]));
    assert_eq!(all(&[("c", ""), ("a", "c"), ("b", "c")]), (3, vec![]));
    let itself = "`a` is in a call cycle: a calls a".to_owned();
    assert_eq!(all(&[("a", "a")]), (0, vec![("Q215", itself)]));
    let round = |name: &str, way: &str| ("Q215", format!("`{name}` is in a call cycle: {way}"));
    let (sound, found) = all(&[("x", "a"), ("a", "b"), ("b", "c"), ("c", "a"), ("d", "")]);
    assert_eq!(sound, 1);
    assert_eq!(
        found,
        [
            round("a", "a calls b calls c calls a"),
            round("b", "b calls c calls a calls b"),
            round("c", "c calls a calls b calls c"),
            round("a", "a calls b calls c calls a"),
        ]
    );
    let chain = [("a", "b"), ("b", "c"), ("c", "d"), ("d", "e"), ("e", "")];
    let (sound, found) = all(&chain);
    assert_eq!((sound, found.len(), found[0].0), (4, 1, "Q107"));
}

#[test]
fn caller_inherits_callee_constraints() {
    let gone = "    - {name: gone, irreversible: true, etcd.look: {}}\n";
    let part = |destroys: &str, steps: &str| {
        let text = playbook_with_steps(steps).replace("name: p,", "name: part,");
        let text = text.replace("destroys: nothing", &format!("destroys: {destroys}"));
        format!("{text}  verify: 'true'\n---\n")
    };
    let call = "    - {name: fix, call: {playbook: part, with: {m: m1}}}\n";
    let both = |part: &str, steps: &str| format!("{part}{}", playbook_with_steps(steps));
    let member = part("member", gone);
    assert_load_problems(&both(&member, call), &[("Q216", 18, 36)]);
    let says = both(&member, call).replace("destroys: nothing", "destroys: member");
    assert_load_problems(&format!("{says}  verify: 'true'\n"), &[]);
    let harmless = part("nothing", gone);
    assert_load_problems(&both(&harmless, call), &[]);
    assert_load_problems(&both(&harmless, &format!("{call}{gone}")), &[("Q205", 19, 14)]);
    let goes_on = call.replace("name: fix,", "name: fix, on_error: continue,");
    assert_load_problems(&both(&harmless, &goes_on), &[("Q206", 18, 56)]);
    let each = |mode: &str| {
        format!(
            "    - name: each\n      foreach:\n        in: etcd.voters\n        as: v\n        mode: {mode}\n        do:\n      {}",
            call.replace("m: m1", "m: '${v}'")
        )
    };
    assert_load_problems(&both(&harmless, &each("serial")), &[("Q205", 24, 42)]);
    let asks = part("nothing", "    - {name: k, approve: {show: []}}\n");
    let stop = "    - {name: a, host.stop: {member: m1}, undo: [{etcd.look: {}}]}\n";
    assert_load_problems(&both(&asks, &format!("{call}{stop}")), &[]);
    let perhaps = call.replace("name: fix,", "name: fix, when: 'false',");
    assert_load_problems(&both(&asks, &format!("{perhaps}{stop}")), &[("Q209", 19, 17)]);
    assert_load_problems(&both(&asks, &each("{parallel: 2}")), &[("Q221", 24, 42)]);
    let may_ask = part("nothing", "    - {name: k, when: 'false', approve: {show: []}}\n");
    assert_load_problems(&both(&may_ask, &each("{parallel: 2}")), &[("Q221", 24, 42)]);
    let loops = "    - {name: l, foreach: {in: etcd.voters, as: v, do: [{name: i, foreach: {in: etcd.voters, as: w, do: [{name: x, etcd.look: {}}]}}]}}\n";
    assert_load_problems(&both(&part("nothing", loops), &each("serial")), &[("Q107", 24, 42)]);
}
