//! Tests the serialization of plans and records, and the run's variables in expressions.

use super::{
    apply_events, approval_requested, call_started, complete_step, foreach_started, plan_of,
    playbook_with_callees, start_run, start_run_with_callees, step_done, step_failed, step_path,
};
use crate::{
    base::time::Time,
    etcd::recovery::loss::{Loss, LossUpperBound, LossWindow, UnboundedReason},
    rules::{expr::Value, playbook::model::ApprovalSection},
    run::{
        event::{ApprovalRequest, RunEvent},
        plan::Plan,
        values,
    },
};

const ALL_STEP_KINDS: &str = r#"
    - name: each
      foreach:
        in: 'params.members'
        as: m
        mode: {parallel: 2}
        until: 'size(steps.each.output) > 1'
        do:
          - name: a
            when: 'm.matches("^m[0-9]$")'
            do.it: {member: "${m}"}
            undo: [{do.back: {member: "x${m}"}, when: self.changed, timeout: 5s}]
            finally: [{do.tidy: {}, retry: {attempts: 2, delay: 500ms, on: [moved]}}]
            on_error: continue
            register: made
    - name: fix
      call: {playbook: part0, with: {members: "${params.members}"}}
      register: fixed
    - name: ask
      approve: {show: [evidence, loss]}
    - name: gone
      irreversible: true
      do.it: {member: "${steps.fix.output.b.id}"}
    - name: check
      expect:
        that: >-
          fixed.b.n > 1 && has(etcd.verdict) && !(-fixed.b.n < 2) || (now > now ? 1.5 : 2.5) in [1.5]
          && {"a": 1}.a == 1 && etcd.voters.exists(v, v.startsWith("m"))
          && hosts[hosts.of_member("m1")].reachable && age(now) < duration("5m")
        message: "${run.id}"
    - name: loss
      record: {loss: {survivor: "${steps.gone.output}", rebuilt: "${steps.gone.output}"}}
    - name: rest
      wait: {until: 'steps.gone.output.n == 1', for: 1s, timeout: 1m}
    - name: note
      record: {note: done}
"#;

const CALLEE_STEPS: &str = "
    - name: b
      do.it: {}
";

#[test]
fn full_plan_round_trips() {
    let plan = plan_of(&playbook_with_callees(ALL_STEP_KINDS, CALLEE_STEPS));
    let text = serde_json::to_string(&plan).unwrap();
    let back: Plan = serde_json::from_str(&text).unwrap();
    assert_eq!(back, plan);
    assert_eq!(serde_json::to_string(&back).unwrap(), text);
    assert!(
        plan.step(&step_path("fix.verify")).is_some()
            && plan.step(&step_path("each[m1].a")).is_some()
    );
    for wrong in ["each.a", "fix[m1].b", "gone[m1]", "nothing", "fix.nothing", "gone.x"] {
        assert!(plan.step(&step_path(wrong)).is_none(), "{wrong}");
    }
}

#[test]
fn approval_shows_only_listed_sections() {
    let RunEvent::ApprovalAsked { ask, .. } = approval_requested("ask") else { panic!() };
    let (upper, window) =
        (LossUpperBound::Unknown(UnboundedReason::NoRate), LossWindow { from: None, until: None });
    let (closed, unread, clients) = (Vec::new(), Vec::new(), Vec::new());
    let (lower, last_seen, ahead) = (1, 2, [].into());
    let loss = Some(Loss {
        lower,
        upper,
        window,
        closed,
        last_seen,
        unread,
        ahead,
        clients,
        locations: [].into(),
        newer_backup: None,
        kept_backup: None,
    });
    let listing =
        crate::run::listing::CommandListing { lines: vec!["c".into()], ..ask.listing.clone() };
    let whole = ApprovalRequest { loss, evidence: vec!["e".into()], listing, ..*ask };
    let whole =
        ApprovalRequest { summary: Some(crate::run::event::ApprovalSummary::default()), ..whole };
    let shown = |show: &[ApprovalSection]| {
        let ask = whole.clone().retain_sections(show);
        assert_eq!(ask.summary.is_some(), show.contains(&ApprovalSection::Evidence));
        assert_eq!(ask.show, show);
        (ask.loss.is_some(), ask.evidence.len(), ask.listing.lines.len())
    };
    assert_eq!(
        shown(&[ApprovalSection::Evidence, ApprovalSection::Loss, ApprovalSection::Commands]),
        (true, 1, 1)
    );
    assert_eq!(shown(&[ApprovalSection::Loss]), (true, 0, 0));
    assert_eq!(shown(&[ApprovalSection::Commands]), (false, 0, 1));
    assert_eq!(shown(&[]), (false, 0, 0));
}

fn value_as_json(value: Option<&Value>) -> String {
    value.map_or("nothing".into(), |value| value.to_json().to_string())
}

#[test]
fn loop_exposes_outputs_and_failed_items() {
    let mut run = start_run(
        "
    - name: each
      on_error: continue
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: a
            do.it: {}
          - name: may
            do.it: {}
            on_error: continue
          - name: b
            do.it: {}
            when: 'true'
",
    );
    apply_events(&mut run, [foreach_started("each", &["m1", "m2", "m3"])]);
    complete_step(&mut run, "each[m1].a", true);
    super::fail_step(&mut run, "each[m1].may");
    apply_events(&mut run, [RunEvent::StepSkipped { step: step_path("each[m1].b") }]);
    super::fail_step(&mut run, "each[m2].a");
    complete_step(&mut run, "each[m3].a", true);
    let names = values::variables_in_scope(&run, &step_path(""));
    let each = names["steps"].get("each").unwrap();
    assert_eq!(value_as_json(each.get("output")), r#"{"m1":{"a":{"n":1}}}"#);
    assert_eq!(value_as_json(each.get("failed")), r#"["m2"]"#);
    let inside = values::variables_in_scope(&run, &step_path("each[m3]"));
    assert_eq!(value_as_json(inside.get("m")), r#""m3""#);
    assert_eq!(value_as_json(inside["steps"].get("a")), r#"{"output":{"n":1}}"#);
    assert_eq!(inside["steps"].get("b").map(|_| ()), None);
}

#[test]
fn any_step_reference_syntax_resolves() {
    let mut run = start_run(
        "
    - {name: a, do.it: {}}
    - {name: b, do.it: {}, register: kept}
",
    );
    complete_step(&mut run, "a", true);
    complete_step(&mut run, "b", true);
    let seen = |source| values::variables_for_source(&run, &step_path(""), source);
    for source in [
        "steps.b.output.n + steps.a.output.n",
        "has(steps.a) && steps.b.output.n > 0",
        "steps['a'].output",
        "steps . a.output",
        "steps. a .output",
        "steps.exists(s, s.size() > 0)",
        "'a' in steps",
    ] {
        assert!(seen(source)["steps"].get("a").is_some(), "{source}");
    }
    assert!(seen("steps.b.output")["steps"].get("a").is_none());
    assert_eq!(value_as_json(seen("${kept.n}").get("kept")), r#"{"n":1}"#);
}

#[test]
fn call_isolates_names_and_returns_output() {
    let steps = "
    - name: before
      do.it: {}
      register: made
    - name: each
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: fix
            call: {playbook: part0}
            register: fixed
";
    let mut run = start_run_with_callees(steps, CALLEE_STEPS);
    complete_step(&mut run, "before", true);
    apply_events(&mut run, [foreach_started("each", &["m1"])]);
    let params = [("members".to_owned(), Value::list(vec![Value::str("m9")]))].into();
    apply_events(&mut run, [RunEvent::CallStarted { step: step_path("each[m1].fix"), params }]);
    let inside = values::variables_in_scope(&run, &step_path("each[m1].fix"));
    let names: Vec<_> = inside.keys().map(String::as_str).collect();
    assert_eq!(names, ["params", "run", "steps"], "neither m nor made");
    assert_eq!(value_as_json(inside.get("params")), r#"{"members":["m9"]}"#);
    assert_eq!(value_as_json(inside.get("steps")), "{}");
    complete_step(&mut run, "each[m1].fix.b", true);
    let outside = |run: &super::Run| {
        value_as_json(values::variables_in_scope(run, &step_path("each[m1]")).get("fixed"))
    };
    assert_eq!(outside(&run), "nothing", "it is not over before its verify");
    apply_events(&mut run, [step_done("each[m1].fix.verify", false)]);
    assert_eq!(outside(&run), r#"{"b":{"n":1},"verify":{"n":1}}"#);
}

#[test]
fn failed_call_has_no_output() {
    let mut run = start_run_with_callees(
        "    - {name: fix, on_error: continue, call: {playbook: part0}}\n",
        CALLEE_STEPS,
    );
    apply_events(&mut run, [call_started("fix")]);
    super::fail_step(&mut run, "fix.b");
    let names = values::variables_in_scope(&run, &step_path(""));
    assert_eq!(value_as_json(names["steps"].get("fix")), "nothing");
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn only_start_record_creates_run() {
    let run = start_run("    - {name: a, do.it: {}}\n");
    let started = RunEvent::RunStarted {
        incident: None,
        plan: run.plan.clone(),
        mode: run.mode,
        by: run.by.clone(),
    };
    let text = serde_json::to_string(&started).unwrap();
    let back: RunEvent = serde_json::from_str(&text).unwrap();
    assert_eq!(back, started);
    let again = super::Run::start(run.id, &back, Time(0)).unwrap();
    assert_eq!(again, run);
    assert!(super::Run::start(run.id, &step_failed("a", true), Time(0)).is_none());
}
