//! Diagnostics of playbooks.

use std::time::Duration;

use super::assert_load_problems;
use crate::rules::{
    action::ErrorKind,
    expr::Value,
    playbook::model::{ApprovalSection, DestructionLevel, OnError, Playbook, StepKind},
};

/// A playbook `p` whose steps start on line 8.
pub(super) fn playbook_with_steps(steps: &str) -> String {
    format!(
        "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: p, description: For tests.}}\n\
         spec:\n  destroys: nothing\n  params: {{m: {{type: member, required: true}}, n: {{type: int, default: 3}}}}\n  steps:\n{steps}"
    )
}

#[track_caller]
fn assert_step_problems(steps: &str, expected: &[(&str, usize, usize)]) {
    assert_load_problems(&playbook_with_steps(steps), expected);
}

#[track_caller]
fn assert_param_problems(params: &str, expected: &[(&str, usize, usize)]) {
    let text = playbook_with_steps("    - {name: look, etcd.look: {}}\n");
    let declared = "{m: {type: member, required: true}, n: {type: int, default: 3}}";
    let (before, after) = text.split_once(declared).unwrap();
    assert_load_problems(&format!("{before}{{p: {{{params}}}}}{after}"), expected);
}

#[test]
fn step_keys_and_actions_are_validated() {
    assert_step_problems("    - {name: a, etcd.look: {}, whn: 'true'}\n", &[("Q101", 8, 32)]);
    assert_step_problems("    - {name: a}\n", &[("Q202", 8, 7)]);
    assert_step_problems(
        "    - {name: a, etcd.look: {}, etcd.add: {member: m1}}\n",
        &[("Q202", 8, 32)],
    );
    assert_step_problems("    - {name: a, etcd.lok: {}}\n", &[("Q203", 8, 17)]);
    assert_step_problems("    - {name: a, call: {playbook: x}}\n", &[("Q301", 8, 34)]);
    assert_step_problems("    - {etcd.look: {}}\n", &[("Q102", 8, 7)]);
    assert_step_problems("    - {name: A, etcd.look: {}}\n", &[("Q105", 8, 14)]);
    let twice = "    - {name: a, etcd.look: {}}\n    - {name: a, etcd.look: {}}\n";
    assert_step_problems(twice, &[("Q201", 9, 14)]);
    assert_step_problems("    []\n", &[("Q107", 8, 5)]);
    assert_step_problems("    - {name: a, etcd.look: {}, timeout: 5}\n", &[("Q103", 8, 41)]);
    assert_step_problems("    - {name: a, etcd.look: {}, timeout: 5x}\n", &[("Q106", 8, 41)]);
    assert_step_problems("    - {name: a, etcd.look: {}, timeout: 2d}\n", &[("Q107", 8, 41)]);
    assert_step_problems("    - {name: a, etcd.look: {}, on_error: stop}\n", &[("Q104", 8, 42)]);
    let retry = "    - {name: a, etcd.look: {}, retry: {attempts: 2, on: [tiemout]}}\n";
    assert_step_problems(retry, &[("Q104", 8, 58)]);
}

#[test]
fn arguments_fit_the_catalogue() {
    assert_step_problems("    - {name: a, etcd.look: {x: 1}}\n", &[("Q204", 8, 29)]);
    assert_step_problems("    - {name: a, etcd.add: {}}\n", &[("Q204", 8, 17)]);
    assert_step_problems(
        "    - {name: a, etcd.add: {membr: m1}}\n",
        &[("Q204", 8, 17), ("Q204", 8, 28)],
    );
    assert_step_problems("    - {name: a, etcd.add: {member: 5}}\n", &[("Q204", 8, 36)]);
    assert_step_problems(
        "    - {name: a, etcd.add: {member: '${params.n}'}}\n",
        &[("Q204", 8, 36)],
    );
    assert_step_problems("    - {name: a, etcd.add: {member: '${params.m}'}}\n", &[]);
    assert_step_problems("    - {name: a, etcd.add: {member: '${parms.m}'}}\n", &[("Q111", 8, 39)]);
    assert_step_problems("    - {name: a, etcd.out: {member: m1, to: oldd}}\n", &[("Q204", 8, 44)]);
    let args = |args: &str| format!("    - {{name: a, etcd.args: {{member: m1, {args}}}}}\n");
    assert_step_problems(&args("args: {a: '1', b: 2}"), &[("Q204", 8, 59)]);
    assert_step_problems(&args("args: {a: '1'}, bump: '${params.n}'"), &[]);
    assert_step_problems(&args("args: {}, bump: '5'"), &[("Q204", 8, 57)]);
    let asked = |stop: &str| {
        format!(
            "    - {{name: k, approve: {{show: [loss]}}}}\n    - {{name: a, host.stop: {stop}, undo: [{{etcd.look: {{}}}}]}}\n"
        )
    };
    assert_step_problems(&asked("{member: m1}"), &[]);
    assert_step_problems(&asked("{host: h1, service: x}"), &[]);
    assert_step_problems(&asked("{host: h1}"), &[("Q204", 9, 17)]);
    assert_step_problems(&asked("{member: m1, host: h1}"), &[("Q204", 9, 17)]);
}

#[test]
fn expressions_are_type_checked_in_place() {
    let expect =
        |that: &str| format!("    - {{name: a, expect: {{that: '{that}', message: x}}}}\n");
    assert_step_problems(&expect("etcd.verdct == \"lost\""), &[("Q111", 8, 33)]);
    assert_step_problems(&expect("etcd.verdict == \"gone\""), &[("Q111", 8, 49)]);
    assert_step_problems(&expect("params.n"), &[("Q111", 8, 33)]);
    let folded = "    - name: a\n      expect:\n        that: >-\n          params.n == 1\n          && params.x\n        message: x\n";
    assert_step_problems(folded, &[("Q111", 12, 14)]);
    assert_step_problems("    - {name: a, when: !x, etcd.look: {}}\n", &[("Q004", 8, 23)]);
}

#[test]
fn outputs_are_scoped_to_later_steps() {
    let two = |first: &str, second: &str| {
        format!("    - {{name: a, {first}}}\n    - {{name: b, {second}}}\n")
    };
    let probe = "etcd.look: {}";
    assert_step_problems(&two(probe, "etcd.add: {member: '${steps.a.output.id}'}"), &[]);
    assert_step_problems(
        &two(probe, "etcd.add: {member: '${steps.a.output.idd}'}"),
        &[("Q111", 9, 39)],
    );
    assert_step_problems(
        &two("etcd.add: {member: '${steps.b.output.id}'}", probe),
        &[("Q111", 8, 39)],
    );
    assert_step_problems(&two("etcd.look: {}, register: x", "etcd.add: {member: '${x.id}'}"), &[]);
    assert_step_problems(&two("etcd.look: {}, register: etcd", probe), &[("Q211", 8, 42)]);
    let unknown = two("etcd.lok: {}", "etcd.add: {member: '${steps.a.output.idd}'}");
    assert_step_problems(&unknown, &[("Q203", 8, 17)]);
    let wrong =
        two("etcd.add: {}, register: x", "etcd.add: {member: '${x.id + steps.a.output.id}'}");
    assert_step_problems(&wrong, &[("Q204", 8, 17)]);
    let undo =
        "etcd.look: {}, undo: [{etcd.add: {member: '${self.output.id}'}, when: self.changed}]";
    assert_step_problems(&two(undo, probe), &[]);
    assert_step_problems(&two("etcd.look: {}, when: self.changed", probe), &[("Q111", 8, 38)]);
}

#[test]
fn loop_outputs_are_keyed_by_item() {
    let each = "    - name: each\n      foreach:\n        in: etcd.voters\n        as: m\n        do:\n          - {name: add, etcd.add: {member: '${m}'}}\n          - {name: again, etcd.add: {member: '${steps.add.output.id}'}}\n";
    let then = |text: &str| format!("{each}    - {{name: b, etcd.look: {{}}, when: '{text}'}}\n");
    assert_step_problems(
        &then("steps.each.output.all(m, steps.each.output[m].add.id != \"\")"),
        &[],
    );
    assert_step_problems(&then("\"m1\" in steps.each.failed"), &[]);
    assert_step_problems(&then("steps.each.output[\"m1\"].addd.id == \"\""), &[("Q111", 15, 39)]);
    assert_step_problems(&then("steps.add.output.id == \"\""), &[("Q111", 15, 39)]);
    assert_step_problems(&then("m == \"\""), &[("Q111", 15, 39)]);
    let cascade = then("steps.each.output[\"m1\"].add.id == \"\"").replace("'${m}'", "5");
    assert_step_problems(&cascade, &[("Q204", 13, 44)]);
    assert_step_problems(&each.replace("etcd.voters", "'etcd.verdict'"), &[("Q111", 10, 13)]);
    assert_step_problems(
        &each.replace("as: m", "as: etcd").replace("${m}", "m1"),
        &[("Q211", 11, 13)],
    );
    let mode = |mode: &str| each.replace("as: m\n", &format!("as: m\n        {mode}\n"));
    assert_step_problems(&mode("mode: {parallel: 3}"), &[]);
    assert_step_problems(&mode("mode: {parallel: 0}"), &[("Q107", 12, 26)]);
    assert_step_problems(&mode("mode: {parallel: 17}"), &[("Q107", 12, 26)]);
    assert_step_problems(&mode("mode: {parallel: all}"), &[("Q103", 12, 26)]);
    assert_step_problems(&mode("mode: {paralel: 3}"), &[("Q101", 12, 16)]);
    assert_step_problems(&mode("mode: {width: 3}"), &[("Q102", 12, 15), ("Q101", 12, 16)]);
    assert_step_problems(&mode("mode: parallel"), &[("Q103", 12, 15)]);
    assert_step_problems(&mode("mode: serially"), &[("Q104", 12, 15)]);
    assert_step_problems(&mode("mode: serial\n        until: size(steps.each.output) > 1"), &[]);
    let timeout = each.replace("      foreach:\n", "      timeout: 5m\n      foreach:\n");
    assert_step_problems(&timeout, &[("Q210", 9, 7)]);
}

#[test]
fn irreversibility_and_fencing_rules_are_enforced() {
    let id = "id: '00000000000000ab'";
    assert_step_problems(
        &format!("    - {{name: a, etcd.remove: {{{id}}}}}\n"),
        &[("Q207", 8, 17)],
    );
    assert_step_problems(
        &format!("    - {{name: a, irreversible: true, etcd.remove: {{{id}}}}}\n"),
        &[],
    );
    // An action that cannot be undone is allowed after an unconditional point of no return, because nothing is rolled
    // back there.
    let second = |when: &str| {
        format!(
            "    - {{name: a, irreversible: true{when}, etcd.look: {{}}}}\n    - {{name: b, etcd.remove: {{{id}}}}}\n"
        )
    };
    assert_step_problems(&second(""), &[]);
    assert_step_problems(&second(", when: 'false'"), &[("Q207", 9, 17)]);
    let short = "    - {name: a, irreversible: true, etcd.remove: {id: ab}}\n";
    assert_step_problems(short, &[("Q204", 8, 55)]);
    let undo = format!("    - {{name: a, etcd.look: {{}}, undo: [{{etcd.remove: {{{id}}}}}]}}\n");
    assert_step_problems(&undo, &[]);
    let undo = "    - {name: a, irreversible: true, etcd.look: {}, undo: []}\n";
    assert_step_problems(undo, &[("Q210", 8, 52)]);
    let two = "    - {name: a, irreversible: true, etcd.look: {}}\n    - {name: b, irreversible: true, on_error: continue, etcd.look: {}}\n";
    assert_step_problems(two, &[("Q205", 9, 14), ("Q206", 9, 47)]);
    let undo = ", undo: [{etcd.look: {}}]";
    let stop = |member: &str| format!("    - {{name: a, host.stop: {{member: {member}}}{undo}}}\n");
    assert_step_problems(&stop("'${params.m}'"), &[("Q209", 8, 17)]);
    let unsure =
        format!("    - {{name: ask, when: 'false', approve: {{show: []}}}}\n{}", stop("m1"));
    assert_step_problems(&unsure, &[("Q209", 9, 17)]);
    let guarded = |when: &str| {
        format!(
            "    - name: each\n      foreach:\n        in: etcd.voters\n        as: v\n        do:\n          - {{name: s, when: '{when}', host.stop: {{member: '${{v}}'}}{undo}}}\n"
        )
    };
    assert_step_problems(&guarded("etcd.members[v].quiet"), &[]);
    assert_step_problems(&guarded("params.n > 2 && etcd.members[v].quiet"), &[]);
    assert_step_problems(&guarded("etcd.members[v].quiet && size(etcd.voters) > 2"), &[]);
    assert_step_problems(&guarded("(params.n > 2 || params.n < 0) && etcd.members[v].quiet"), &[]);
    assert_step_problems(&guarded("etcd.members[v].quiet && true || true"), &[("Q209", 13, 70)]);
    let turned = "!(params.n > 2 && etcd.members[v].quiet && params.n > 3)";
    assert_step_problems(&guarded(turned), &[("Q209", 13, 89)]);
    assert_step_problems(&guarded("params.n > 2 || etcd.members[v].quiet"), &[("Q209", 13, 70)]);
}

#[test]
fn destroys_declaration_is_checked() {
    let text = playbook_with_steps("    - {name: a, irreversible: true, etcd.look: {}}\n");
    let text = format!("{text}  verify: 'true'\n");
    assert_load_problems(&text.replace("  destroys: nothing\n", ""), &[("Q208", 7, 14)]);
    assert_load_problems(&text.replace("destroys: nothing", "destroys: data"), &[("Q213", 5, 13)]);
    let all = text.replace("destroys: nothing", "destroys: all");
    assert_load_problems(&all, &[("Q104", 5, 13), ("Q213", 5, 13)]);
    let member = text.replace("destroys: nothing", "destroys: member");
    assert_load_problems(&member, &[]);
    assert_load_problems(&member.replace("type: member,", "type: host,"), &[("Q214", 5, 13)]);
    let unverified = |text: &str| text.replace("  verify: 'true'\n", "");
    assert_load_problems(&unverified(&member), &[("Q219", 5, 13)]);
    let never =
        text.replace("destroys: nothing", "destroys: data").replace("irreversible: true, ", "");
    assert_load_problems(&never, &[("Q213", 5, 13), ("Q218", 5, 13)]);
}

#[test]
fn data_loss_approval_must_show_everything() {
    let repair = |show: &str| {
        let text = playbook_with_steps(&format!(
            "    - {{name: c, etcd.choose_survivor: {{among: x}}, register: c}}\n    - {{name: k, approve: {{show: [{show}]}}}}\n    - {{name: a, irreversible: true, etcd.look: {{}}}}\n    - {{name: l, record: {{loss: {{survivor: '${{c}}', rebuilt: '${{steps.a.output}}'}}}}}}\n"
        ));
        format!("{text}  verify: 'true'\n").replace("destroys: nothing", "destroys: data")
    };
    assert_load_problems(&repair("evidence, loss, commands"), &[]);
    assert_load_problems(&repair("evidence, commands"), &[("Q220", 9, 26)]);
    let harmless = repair("").replace("destroys: data", "destroys: nothing");
    assert_load_problems(&harmless, &[]);
}

#[test]
fn fencing_requires_matching_undo() {
    let ask = "    - {name: k, approve: {show: []}}\n";
    let stop = "    - {name: a, host.stop: {member: m1}}\n";
    assert_step_problems(&format!("{ask}{stop}"), &[("Q217", 9, 17)]);
    let gone = "    - {name: g, irreversible: true, etcd.look: {}}\n";
    assert_step_problems(&format!("{ask}{gone}{stop}"), &[]);
    let itself = stop.replace("{name: a,", "{name: a, irreversible: true,");
    assert_step_problems(&format!("{ask}{itself}"), &[]);
    let undone_by = |entry: &str| {
        format!("{ask}    - {{name: a, undo: [{{{entry}}}], etcd.drop: {{member: m1}}}}\n")
    };
    assert_step_problems(&undone_by("etcd.add: {member: m1}"), &[]);
    for entry in ["etcd.look: {}", "etcd.add: {member: m2}", "etcd.add: {member: m1}, when: false"]
    {
        assert_step_problems(&undone_by(entry), &[("Q224", 9, 17)]);
    }
}

#[test]
fn rebuild_must_declare_destroys_data() {
    assert_step_problems("    - {name: a, etcd.build: {}}\n", &[("Q228", 3, 18), ("Q216", 8, 17)]);
    assert_step_problems(
        "    - {name: a, finally: [{etcd.build: {}}], etcd.look: {}}\n",
        &[("Q216", 8, 28)],
    );
}

#[test]
fn loops_restrict_approval_and_irreversible_steps() {
    let each = |mode: &str, step: &str| {
        format!(
            "    - name: each\n      foreach:\n        in: etcd.voters\n        as: v\n        mode: {mode}\n        do:\n          - {{name: s, {step}}}\n"
        )
    };
    let ask = "approve: {show: []}";
    assert_step_problems(&each("serial", ask), &[]);
    assert_step_problems(&each("{parallel: 1}", ask), &[]);
    assert_step_problems(&each("{parallel: 2}", ask), &[("Q221", 14, 32)]);
    let gone = "irreversible: true, etcd.look: {}";
    assert_step_problems(&each("serial", gone), &[("Q205", 14, 20)]);
}

#[test]
fn control_steps_have_their_own_keys() {
    let wait =
        "    - {name: a, wait: {until: 'true', timeout: 5s}, timeout: 5s, retry: {attempts: 2}}\n";
    assert_step_problems(wait, &[("Q210", 8, 53), ("Q210", 8, 66)]);
    let short = "    - {name: a, wait: {until: 'true', for: 5s, timeout: 5s}}\n";
    assert_step_problems(short, &[("Q107", 8, 57)]);
    assert_step_problems("    - {name: a, approve: {show: [los]}}\n", &[("Q104", 8, 34)]);
    assert_step_problems("    - {name: a, record: {}}\n", &[("Q202", 8, 25)]);
    assert_step_problems("    - {name: a, record: {note: 'x ${params.n}'}}\n", &[]);
    let loss = "    - {name: a, record: {loss: {survivor: x, rebuilt: '${params.n}'}}}\n";
    assert_step_problems(loss, &[("Q111", 8, 43), ("Q111", 8, 55)]);
    assert_step_problems("    - {name: a, expect: {that: true}}\n", &[("Q102", 8, 25)]);
}

#[test]
fn parameter_declarations_are_validated() {
    assert_param_problems("type: int, default: 5, min: 6", &[("Q212", 6, 36)]);
    assert_param_problems("type: int, default: x", &[("Q212", 6, 36)]);
    assert_param_problems("type: int, min: 3, max: 2", &[("Q212", 6, 32)]);
    assert_param_problems("type: string, min: 3", &[("Q212", 6, 30)]);
    assert_param_problems("type: string, pattern: '('", &[("Q212", 6, 39)]);
    assert_param_problems("type: string, pattern: 'a+', default: b", &[("Q212", 6, 54)]);
    assert_param_problems("type: int, required: true, default: 1", &[("Q212", 6, 52)]);
    assert_param_problems("type: number", &[("Q104", 6, 22)]);
    assert_param_problems("type: duration, default: 5m", &[]);
    assert_param_problems("type: list, default: [a, b]", &[]);
    assert_param_problems("", &[("Q102", 6, 15)]);
}

#[test]
fn float_declarations_are_validated() {
    assert_param_problems("type: float, default: 0.5, min: 0, max: 1.5", &[]);
    assert_param_problems("type: float, default: 0.5, min: 0.6", &[("Q212", 6, 38)]);
    assert_param_problems("type: float, min: 0.3, max: 0.2", &[("Q212", 6, 34)]);
    assert_param_problems("type: int, default: 0.5", &[("Q212", 6, 36)]);
}

#[test]
fn float_parameter_accepts_finite_numbers() {
    let text = playbook_with_steps("    - {name: look, etcd.look: {}}\n")
        .replace("type: int, default: 3", "type: float, max: 2.5");
    let rules = assert_load_problems(&text, &[]);
    let param = &rules.playbooks["p"].params[1];
    let coerce = |value| param.coerce_and_validate(value).map(|it| it.to_json().to_string());
    for given in [Value::Int(2), Value::Double(2.0), Value::str("2e0")] {
        assert_eq!(coerce(given).unwrap(), "2.0");
    }
    for given in [Value::str("NaN"), Value::str("-inf"), Value::str("x"), Value::Bool(true)] {
        assert_eq!(coerce(given).unwrap_err(), "`n` must be of type float");
    }
    assert_eq!(coerce(Value::Int(3)).unwrap_err(), "`n` is 3, but the maximum is 2.5");
}

#[test]
fn valid_playbook_gets_defaults() {
    let text = playbook_with_steps(
        "    - {name: a, etcd.look: {}, on_error: continue, retry: {attempts: 2, delay: 5s, on: [moved]}}\n    - {name: b, etcd.add: {member: m1}, undo: [{etcd.look: null}]}\n    - {name: c, approve: {show: [evidence, loss, commands]}}\n    - {name: d, wait: {until: 'true', timeout: 1m}}\n",
    );
    let rules =
        assert_load_problems(&format!("{text}  verify: 'etcd.verdict == \"healthy\"'\n"), &[]);
    let playbook: &Playbook = &rules.playbooks["p"];
    assert_eq!(playbook.destroys, DestructionLevel::Nothing);
    assert_eq!(playbook.timeout, Duration::from_hours(1));
    assert_eq!(playbook.params[1].default.as_ref().and_then(Value::as_int), Some(3));
    assert_eq!(playbook.digest.len(), 64);
    assert!(playbook.verify.is_some());
    let [a, b, c, d] = &playbook.steps[..] else { panic!() };
    assert_eq!((a.timeout.as_secs(), b.timeout.as_secs()), (30, 60));
    assert_eq!((a.retry.attempts, b.retry.attempts), (2, 1));
    assert_eq!((&a.retry.on[..], a.on_error), (&[ErrorKind::Moved][..], OnError::Continue));
    assert_eq!(b.undo[0].timeout.as_secs(), 30);
    let StepKind::Approve(show) = &c.kind else { panic!() };
    assert_eq!(
        show[..],
        [ApprovalSection::Evidence, ApprovalSection::Loss, ApprovalSection::Commands]
    );
    let StepKind::Wait { r#for, poll, .. } = &d.kind else { panic!() };
    assert!(r#for.is_zero() && poll.as_secs() == 1);
}
