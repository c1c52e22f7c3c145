//! A snapshot of every record applied to every run state, with the result or the reason for rejection.

use std::collections::BTreeMap;

use super::{
    apply_events, approval_requested, approved, available_work_labels, call_started, complete_step,
    denied, entry_done, entry_failed, entry_key, entry_started, fail_step, foreach_started,
    run_parked, start_run_with_callees, step_disproved, step_done, step_doubted, step_failed,
    step_path, step_started, tool_failure, unwind_started,
};
use crate::{
    base::time::Time,
    run::{
        apply::apply,
        event::{CleanupList, EntryKey, Outcome, RunEvent},
        state::Run,
    },
};

const STEPS: &str = "
    - name: a
      when: 'true'
      do.it: {}
      retry: {attempts: 2, delay: 1s}
      undo: [{do.back: {}}]
      finally: [{do.tidy: {}}]
    - name: each
      foreach: {in: 'params.members', as: m, until: 'true', do: [{name: in, do.it: {}}]}
    - name: fix
      call: {playbook: part0}
    - name: ask
      approve: {show: [evidence]}
    - name: gone
      irreversible: true
      do.it: {}
    - name: wait
      wait: {until: 'true', timeout: 5s}
";
const CALLEE_STEPS: &str = "    - {name: b, do.it: {}}\n";

fn undo_key() -> EntryKey {
    entry_key("a", CleanupList::Undo, 0)
}

fn finalizer_key() -> EntryKey {
    entry_key("a", CleanupList::Finally, 0)
}

fn run_after_events(run: &Run, events: Vec<RunEvent>) -> Run {
    let mut run = run.clone();
    apply_events(&mut run, events);
    run
}

/// One run for each state that affects which records are valid.
fn sample_runs() -> Vec<(&'static str, Run)> {
    let fresh = start_run_with_callees(STEPS, CALLEE_STEPS);
    let start_a = step_started(&fresh, "a");
    let a_started = run_after_events(&fresh, vec![start_a]);
    let a_done = run_after_events(&a_started, vec![step_done("a", true)]);
    let on_the_way_back = sample_rollback_runs(&a_done);
    let a_failed = run_after_events(&a_started, vec![step_failed("a", true)]);
    let loop_open = run_after_events(&a_done, vec![foreach_started("each", &["m1", "m2"])]);
    let mut in_iteration = loop_open.clone();
    complete_step(&mut in_iteration, "each[m1].in", true);
    let call_open = run_after_events(&in_iteration, vec![foreach_stopped(), call_started("fix")]);
    let mut called_done = call_open.clone();
    complete_step(&mut called_done, "fix.b", true);
    let called_done = run_after_events(&called_done, vec![step_done("fix.verify", false)]);
    let asking = run_after_events(&called_done, vec![approval_requested("ask")]);
    let answered = run_after_events(&asking, vec![approved()]);
    let mut past = run_after_events(&answered, vec![step_done("ask", false)]);
    let start_gone = step_started(&past, "gone");
    let gone_started = run_after_events(&past, vec![start_gone]);
    complete_step(&mut past, "gone", true);
    let all_done = run_after_events(&past, vec![step_done("wait", false)]);
    let verified = run_after_events(&all_done, vec![RunEvent::Verified]);
    let mut all = vec![
        ("fresh", fresh.clone()),
        ("a started", a_started.clone()),
        (
            "a failed, to be tried again",
            run_after_events(&a_started, vec![step_failed("a", false)]),
        ),
        ("a failed before it started", run_after_events(&fresh, vec![step_failed("a", false)])),
        ("a failed for good", a_failed),
        ("a doubted", run_after_events(&a_started, vec![step_doubted("a")])),
        ("a disproved", run_after_events(&a_started, vec![step_disproved("a")])),
        (
            "a skipped",
            run_after_events(&fresh, vec![RunEvent::StepSkipped { step: step_path("a") }]),
        ),
        ("a done", a_done),
        ("loop open", loop_open),
        ("in an iteration", in_iteration),
        ("call open", call_open),
        ("asking", asking.clone()),
        ("answered yes", answered),
        ("answered no", run_after_events(&asking, vec![denied()])),
        ("point of no return started", gone_started.clone()),
        ("point of no return doubted", run_after_events(&gone_started, vec![step_doubted("gone")])),
        ("past the return", past),
        ("all done", all_done.clone()),
        ("verified", verified),
        ("verify failed", run_after_events(&all_done, vec![verify_failed()])),
        ("parked", run_after_events(&all_done, vec![verify_failed(), run_parked()])),
    ];
    all.extend(on_the_way_back);
    all
}

/// One run for each rollback state, derived from a run whose first step is done.
fn sample_rollback_runs(a_done: &Run) -> Vec<(&'static str, Run)> {
    let mut back = a_done.clone();
    apply_events(&mut back, [foreach_started("each", &["m1"])]);
    fail_step(&mut back, "each[m1].in");
    let back = run_after_events(&back, vec![unwind_started(Outcome::Undone, true)]);
    let asked_back = run_after_events(&back, vec![step_failed("each[m1].in", true)]);
    let undo_started = run_after_events(&asked_back, vec![entry_started(&asked_back, undo_key())]);
    let undone = run_after_events(&undo_started, vec![entry_done(undo_key())]);
    let tidying = run_after_events(&undone, vec![entry_started(&undone, finalizer_key())]);
    let all_back = run_after_events(&tidying, vec![entry_done(finalizer_key())]);
    let finished = RunEvent::RunFinished { outcome: Outcome::Undone, failure: None };
    vec![
        ("on the way back", back),
        ("on the way back, all asked", asked_back.clone()),
        ("undo started", undo_started.clone()),
        (
            "undo failed, to be tried again",
            run_after_events(&undo_started, vec![entry_failed(undo_key(), false)]),
        ),
        (
            "undo failed for good",
            run_after_events(&undo_started, vec![entry_failed(undo_key(), true)]),
        ),
        ("undo doubted", run_after_events(&asked_back, vec![entry_doubted(undo_key())])),
        ("undo done", undone),
        ("finalizer started", tidying.clone()),
        (
            "finalizer failed, to be tried again",
            run_after_events(&tidying, vec![entry_failed(finalizer_key(), false)]),
        ),
        (
            "finalizer failed for good",
            run_after_events(&tidying, vec![entry_failed(finalizer_key(), true)]),
        ),
        ("finalizer doubted", run_after_events(&tidying, vec![entry_doubted(finalizer_key())])),
        ("all taken back", all_back.clone()),
        (
            "parked on the way back",
            run_after_events(&asked_back, vec![entry_doubted(undo_key()), run_parked()]),
        ),
        ("finished", run_after_events(&all_back, vec![finished])),
    ]
}

fn verify_failed() -> RunEvent {
    RunEvent::VerifyFailed { failure: tool_failure() }
}

fn foreach_stopped() -> RunEvent {
    RunEvent::ForeachStopped { step: step_path("each"), item: "m2".into() }
}

fn entry_doubted(entry: EntryKey) -> RunEvent {
    RunEvent::EntryDoubted { entry, why: "it is silent".into() }
}

/// One record of each kind. Step records use the steps that exercise the most rules.
fn sample_events(run: &Run) -> Vec<(String, RunEvent)> {
    let started = |path: &str| step_started(run, path);
    let skipped = |path: &str| RunEvent::StepSkipped { step: step_path(path) };
    let entry_skipped = |entry| RunEvent::EntrySkipped { entry, why: "`when` is false".to_owned() };
    let finished = |outcome| RunEvent::RunFinished { outcome, failure: None };
    let retry = Vec::new();
    let resumed =
        RunEvent::RunResumed { by: "ann".into(), reason: "looked".into(), retry, places: None };
    let mut again = started("a");
    if let RunEvent::StepStarted { attempt, .. } = &mut again {
        *attempt += 1;
    }
    let plan = run.plan.clone();
    let begun = RunEvent::RunStarted { incident: None, plan, mode: run.mode, by: "x".into() };
    let about: Vec<(&str, RunEvent)> = vec![
        ("", begun),
        ("a", started("a")),
        ("a with the wrong try", again),
        ("a, done", step_done("a", true)),
        ("a, last", step_failed("a", true)),
        ("a, not last", step_failed("a", false)),
        ("a", step_disproved("a")),
        ("a", step_doubted("a")),
        ("a", skipped("a")),
        ("each", foreach_started("each", &["m1"])),
        ("fix, which is not a loop", foreach_started("fix", &["m1"])),
        ("each", foreach_stopped()),
        ("each[m1].in", started("each[m1].in")),
        ("each[m9].in", skipped("each[m9].in")),
        ("each, itself", step_done("each", true)),
        ("fix", call_started("fix")),
        ("fix.b", started("fix.b")),
        ("gone", started("gone")),
        ("gone", step_disproved("gone")),
        ("wait, without a start", step_done("wait", false)),
        ("gone, without a start", step_done("gone", true)),
        ("wait", started("wait")),
        ("ask", approval_requested("ask")),
        ("", approved()),
        ("", denied()),
        ("a", entry_started(run, undo_key())),
        ("a", entry_done(undo_key())),
        ("a", entry_skipped(undo_key())),
        ("a, last", entry_failed(undo_key(), true)),
        ("a, not last", entry_failed(undo_key(), false)),
        ("a", entry_doubted(undo_key())),
        ("a", entry_started(run, finalizer_key())),
        ("a", entry_done(finalizer_key())),
        ("a", entry_skipped(finalizer_key())),
        ("a, last", entry_failed(finalizer_key(), true)),
        ("a, not last", entry_failed(finalizer_key(), false)),
        ("a", entry_doubted(finalizer_key())),
        (
            "a, of which there is no second",
            entry_started(run, entry_key("a", CleanupList::Finally, 1)),
        ),
        ("with undo", unwind_started(Outcome::Cancelled, true)),
        ("without undo", unwind_started(Outcome::Abandoned, false)),
        ("", run_parked()),
        ("", resumed),
        ("", RunEvent::Verified),
        ("", verify_failed()),
        ("succeeded", finished(Outcome::Succeeded)),
        ("undone", finished(Outcome::Undone)),
    ];
    let named = about.into_iter().map(|(what, event)| (format!("{} {what}", event.kind()), event));
    named.map(|(name, event)| (name.trim_end().to_owned(), event)).collect()
}

/// The run's state and next work as a short string.
fn describe_run_state(run: &Run) -> String {
    let next = available_work_labels(run);
    let next = if next.is_empty() { "rest".to_owned() } else { next.join(" | ") };
    format!("{}: {next}", run.state())
}

/// Covers requirements E22, E23 (tests/README.md).
#[test]
fn record_transitions_match_snapshot() {
    let mut table = Vec::new();
    for (name, run) in sample_runs() {
        table.push(format!("## {name} ({})", describe_run_state(&run)));
        let mut refused: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (record, event) in sample_events(&run) {
            let mut next = run.clone();
            match apply(&mut next, &event, Time(1)) {
                Ok(()) => table.push(format!("  {record} -> {}", describe_run_state(&next))),
                Err(illegal) => {
                    assert_eq!(next, run, "what is refused changes nothing");
                    refused.entry(illegal.why).or_default().push(record);
                }
            }
        }
        for (why, records) in refused {
            table.push(format!("  no: {why}: {}", records.join(", ")));
        }
        table.push(String::new());
    }
    insta::assert_snapshot!(table.join("\n"));
}
