//! Tests `let` in playbooks, whose names are replaced when the file loads.

use super::{assert_load_problems, catalogue, playbooks::playbook_with_steps};
use crate::rules::load;

fn step(definitions: &[&str], when: &str) -> String {
    let definitions = definitions.join("\n        ");
    format!(
        "    - name: a\n      let:\n        {definitions}\n      when: '{when}'\n      etcd.look: {{}}\n"
    )
}

/// The condition of the last step, as it is stored with a plan.
#[track_caller]
fn stored_condition(steps: &str) -> String {
    let rules = assert_load_problems(&playbook_with_steps(steps), &[]);
    rules.playbooks["p"].steps.last().unwrap().when.as_ref().unwrap().source().to_owned()
}

#[track_caller]
fn assert_refused(steps: &str, part: &str) {
    let (_, found) = load(&[("a.yaml".to_owned(), playbook_with_steps(steps))], &catalogue());
    assert!(found.len() == 1 && format!("{found:?}").contains(part), "{found:#?}");
}

#[test]
fn names_keep_their_precedence() {
    let steps = step(
        &["either: params.n > 1 || params.n < 0", "me: etcd.members[params.m]"],
        "either && has(me.id)",
    );
    assert_eq!(
        stored_condition(&steps),
        "(params.n > 1 || params.n < 0) && has(etcd.members[params.m].id)"
    );
}

#[test]
fn later_steps_see_a_name() {
    let steps =
        step(&["big: params.n > 1"], "big") + "    - {name: b, when: '!big', etcd.look: {}}\n";
    assert_eq!(stored_condition(&steps), "!(params.n > 1)");
    let earlier = "    - {name: b, when: big, etcd.look: {}}\n".to_owned()
        + &step(&["big: params.n > 1"], "big");
    assert_refused(&earlier, "big");
}

#[test]
fn parameter_takes_any_index() {
    let definitions = ["member[v]: etcd.members[v]", "is_up[v]: member[v].alive && v != 'v'"];
    let steps = step(&definitions, "etcd.voters.all(x, is_up[x]) && is_up[etcd.voters[0]]");
    assert_eq!(
        stored_condition(&steps),
        "etcd.voters.all(x, (etcd.members[x].alive && x != 'v')) && (etcd.members[etcd.voters[0]].alive && etcd.voters[0] != 'v')"
    );
}

#[test]
fn misused_names_are_refused() {
    assert_refused(&step(&["is_up[v]: etcd.members[v].alive"], "is_up"), "needs an index");
    assert_refused(&step(&["params: 'true'"], "true"), "already in use");
    assert_refused(&step(&["first: second", "second: 'true'"], "true"), "before it is defined");
    let has_peer = "has_peer[v]: etcd.voters.exists(x, x != v)";
    assert_refused(
        &step(&[has_peer], "etcd.voters.all(x, has_peer[x])"),
        "loop variable named `x`",
    );
}

#[test]
fn playbook_name_waits_for_its_step() {
    let steps = "    - {name: a, etcd.look: {}}\n    - {name: b, when: found > 1, etcd.look: {}}\n  let: {found: steps.a.output.revision}\n";
    assert_eq!(stored_condition(steps), "steps.a.output.revision > 1");
}

#[test]
fn false_space_is_named() {
    assert_refused("    - name:\u{a0}a\n      etcd.look: {}\n", "non-breaking space (U+00A0)");
}

#[test]
fn playbook_name_ignores_later_loop_variables() {
    let steps = "    - name: a\n      foreach: {in: etcd.voters, as: x, do: [{name: i, etcd.look: {}}]}\n    \
                 - {name: b, when: done, etcd.look: {}}\n  let: {done: 'etcd.voters.all(x, x in steps.a.output)'}\n";
    assert_eq!(stored_condition(steps), "etcd.voters.all(x, x in steps.a.output)");
}

#[test]
fn nested_uses_are_refused_before_they_grow() {
    let when = format!("{}1{} > 0", "twice[".repeat(40), "]".repeat(40));
    assert_refused(&step(&["twice[m]: m + m"], &when), "longer than 4096 bytes");
}

#[test]
fn many_uses_of_a_long_name_are_refused() {
    let (long, uses) = ("x".repeat(4000), "${long}".repeat(300));
    let steps = format!(
        "    - name: a\n      let: {{long: \"'{long}'\"}}\n      record: {{note: '{uses}'}}\n"
    );
    assert_refused(&steps, "more than 1 MiB");
}
