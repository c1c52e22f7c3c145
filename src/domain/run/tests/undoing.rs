//! Tests rollback, and parking after unknown results or failed cleanup.

use super::{
    FakeRunExecutor, apply_events, assert_event_rejected, available_work, available_work_labels,
    complete_step, denied, entry_failed, entry_key, entry_started, fail_step, run_parked,
    run_resumed, start_run, step_disproved, step_doubted, step_failed, step_path, step_started,
    tool_failure, unwind_started,
};
use crate::{
    base::time::Time,
    rules::action::Failure,
    run::{
        apply::apply,
        event::{CleanupList, Outcome, RunEvent},
        parking::explain_parking,
        state::StepStatus,
        todo::WorkItem,
    },
};

const ONE_UNDOABLE_STEP: &str = "
    - name: a
      do.it: {}
      undo: [{do.back: {}}]
      finally: [{do.tidy: {}}]
    - name: b
      do.it: {}
";

/// The run must still park if a crash or a failed commit separates the failure record from the park record.
/// Covers requirements A6, E8, E22 (tests/README.md).
#[test]
fn failed_finalizer_parks_run() {
    let mut run = start_run(ONE_UNDOABLE_STEP);
    complete_step(&mut run, "a", true);
    complete_step(&mut run, "b", true);
    apply_events(&mut run, [RunEvent::Verified]);
    let finalizer = entry_key("a", CleanupList::Finally, 0);
    let start = entry_started(&run, finalizer.clone());
    apply_events(&mut run, [start, entry_failed(finalizer.clone(), true)]);
    for _ in 0..3 {
        assert_eq!(available_work_labels(&run), ["park: cleaning up after step a failed: no"]);
    }
    let well = RunEvent::RunFinished { outcome: Outcome::Succeeded, failure: None };
    assert_eq!(assert_event_rejected(&mut run, &well).why, "the run has steps left");
    let [WorkItem::Park(parking)] = &available_work(&run)[..] else { panic!("it parks") };
    assert_eq!(parking.pending_cleanup, ["a: finally do.tidy", "a: undo do.back"]);
    let park = RunEvent::RunParked {
        why: parking.why.clone(),
        pending_cleanup: parking.pending_cleanup.clone(),
    };
    apply_events(&mut run, [park]);
    assert!(available_work_labels(&run).is_empty(), "a parked run rests");
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["finally a 0"]);
}

/// Covers requirements A5, E22 (tests/README.md).
#[test]
fn doubted_step_parks_and_is_rechecked() {
    let mut run = start_run(ONE_UNDOABLE_STEP);
    let start = step_started(&run, "a");
    apply_events(&mut run, [start]);
    assert_eq!(available_work_labels(&run), ["? a"]);
    apply_events(&mut run, [step_doubted("a")]);
    let parks = "park: step a was started, but its result is unknown: it does not answer";
    assert_eq!(available_work_labels(&run), [parks]);
    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["? a"]);
    // After an abandon, the step is checked once more and rolled back if its result is still unknown.
    apply_events(
        &mut run,
        [step_doubted("a"), run_parked(), unwind_started(Outcome::Abandoned, true)],
    );
    assert_eq!(available_work_labels(&run), ["? a"]);
    apply_events(&mut run, [step_doubted("a")]);
    assert_eq!(available_work_labels(&run), ["undo a 0"]);
}

/// A rollback cannot determine whether step `b` took effect, so its action may still be running. The run must park, and
/// may undo the earlier step `a` only after a check shows that `b` had no effect.
/// Covers requirements A5, A6 (tests/README.md).
#[test]
fn doubted_step_blocks_rollback() {
    let mut run = start_run(ONE_UNDOABLE_STEP);
    complete_step(&mut run, "a", true);
    let start = step_started(&run, "b");
    apply_events(&mut run, [start, unwind_started(Outcome::Cancelled, true), step_doubted("b")]);
    assert!(
        available_work_labels(&run)[0].starts_with("park: step b was started"),
        "{:?}",
        available_work_labels(&run)
    );
    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["? b"]);
    apply_events(&mut run, [step_disproved("b")]);
    assert_eq!(available_work_labels(&run), ["undo a 0"]);
}

#[test]
fn park_message_avoids_double_period() {
    let mut run = start_run(&ONE_UNDOABLE_STEP.replacen(
        "do.it: {}\n",
        "do.it: {}\n      on_error: continue\n",
        1,
    ));
    let failure = Failure { message: "Resume when it has one.".into(), ..tool_failure() };
    let start = step_started(&run, "a");
    apply_events(
        &mut run,
        [start, RunEvent::StepFailed { step: step_path("a"), failure, last: true }],
    );
    let why = explain_parking(&run, &["no".into()]).why;
    assert_eq!(why, "no. Earlier failure in step a: Resume when it has one.");
}

/// A `finally` entry of one loop item is running when the rollback starts. The run must wait for it before parking.
#[test]
fn rollback_awaits_running_entries_before_parking() {
    let mut run = start_run(
        "
    - name: each
      foreach:
        in: 'params.members'
        as: m
        mode: {parallel: 2}
        do:
          - name: a
            do.it: {}
            finally: [{do.tidy: {}}]
",
    );
    apply_events(&mut run, [super::foreach_started("each", &["m1", "m2"])]);
    complete_step(&mut run, "each[m1].a", true);
    let finalizer = entry_key("each[m1].a", CleanupList::Finally, 0);
    let start = entry_started(&run, finalizer.clone());
    let other = step_started(&run, "each[m2].a");
    apply_events(&mut run, [start, other, unwind_started(Outcome::Cancelled, true)]);
    assert_eq!(available_work_labels(&run), ["? finally each[m1].a 0", "? each[m2].a"]);
    apply_events(&mut run, [step_doubted("each[m2].a")]);
    assert_eq!(available_work_labels(&run), ["? finally each[m1].a 0"]);
    apply_events(&mut run, [super::entry_done(finalizer)]);
    assert!(available_work_labels(&run)[0].starts_with("park: step each[m2].a was started"));
}

/// Covers requirements A5, A6 (tests/README.md).
#[test]
fn doubted_undo_parks_run() {
    let mut run = start_run(ONE_UNDOABLE_STEP);
    complete_step(&mut run, "a", true);
    fail_step(&mut run, "b");
    apply_events(&mut run, [unwind_started(Outcome::Undone, true), step_failed("b", true)]);
    assert_eq!(available_work_labels(&run), ["undo a 0"]);
    let undo = entry_key("a", CleanupList::Undo, 0);
    let doubt = RunEvent::EntryDoubted { entry: undo.clone(), why: "m3 is silent".into() };
    apply_events(&mut run, [doubt.clone()]);
    assert_eq!(
        available_work_labels(&run),
        ["park: the rollback or cleanup of step a is incomplete: m3 is silent"]
    );
    let undone = RunEvent::RunFinished { outcome: Outcome::Undone, failure: None };
    assert_event_rejected(&mut run, &undone);
    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["undo a 0"]);
    // After an abandon, the remaining cleanup runs and the outcome is `failed`.
    apply_events(&mut run, [doubt, run_parked(), unwind_started(Outcome::Abandoned, true)]);
    let end = FakeRunExecutor::default().run_and_trace(&mut run);
    assert_eq!(end, ["finally a 0", "finish failed"]);
}

/// The failed undo of `c` must block the undo of both earlier steps. `a` acts on another member, but `b` names no
/// member, so it may affect the members of both `a` and `c`.
#[test]
fn blocked_undo_blocks_earlier_undo() {
    let step = |name, with| {
        let action = if with == "{}" { "do.it" } else { "do.to" };
        format!("    - name: {name}\n      {action}: {with}\n      undo: [{{do.back: {{}}}}]\n")
    };
    let steps = [("a", "{member: m1}"), ("b", "{}"), ("c", "{member: m2}")];
    let mut run = start_run(&steps.map(|(name, with)| step(name, with)).concat());
    for (path, with) in steps {
        let mut start = step_started(&run, path);
        if let RunEvent::StepStarted { args, .. } = &mut start {
            *args = serde_yaml::from_str(with).unwrap();
        }
        apply_events(&mut run, [start, super::step_done(path, true)]);
    }
    apply_events(&mut run, [unwind_started(Outcome::Cancelled, true)]);
    let end = FakeRunExecutor { fails: &["undo c 0"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut run);
    assert_eq!(end, ["undo c 0", "park: cleaning up after step c failed: no"]);
    // An earlier version of quorate went on to undo `a`, and its journal must still replay.
    let mut former = run.clone();
    super::complete_cleanup_entry(&mut former, entry_key("a", CleanupList::Undo, 0));
    apply_events(&mut former, [run_parked()]);

    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    let end = FakeRunExecutor::default().run_and_trace(&mut run);
    assert_eq!(end, ["undo c 0", "undo b 0", "undo a 0", "finish cancelled"]);
}

/// Covers requirement E23 (tests/README.md).
#[test]
fn disproving_irreversible_step_requires_finding() {
    let steps = format!(
        "{ONE_UNDOABLE_STEP}    - name: gone\n      irreversible: true\n      do.it: {{}}\n"
    );
    let mut run = start_run(&steps);
    complete_step(&mut run, "a", true);
    complete_step(&mut run, "b", true);
    let start = step_started(&run, "gone");
    apply_events(&mut run, [start]);
    assert_eq!(run.point_of_no_return, Some(step_path("gone")));
    let undo = unwind_started(Outcome::Cancelled, true);
    assert_eq!(assert_event_rejected(&mut run, &undo).why, "the point of no return is passed");
    let nothing = RunEvent::StepDisproved { step: step_path("gone"), finding: " ".into() };
    let why = assert_event_rejected(&mut run, &nothing).why;
    assert_eq!(why, "disproving a point of no return requires a finding");
    let mut doubts = run.clone();
    apply_events(&mut doubts, [step_doubted("gone")]);
    assert!(available_work_labels(&doubts)[0].starts_with("park: step gone was started"));
    apply_events(&mut run, [step_disproved("gone")]);
    assert_eq!(
        (run.point_of_no_return.clone(), available_work_labels(&run)),
        (None, vec!["begin gone".to_owned()])
    );
    apply_events(&mut run, [undo]);
    assert_eq!(available_work_labels(&run), ["undo a 0"], "what was disproved needs no undo");
}

#[test]
fn unstarted_attempt_counts_without_rollback() {
    let steps = ONE_UNDOABLE_STEP.replacen(
        "do.it: {}\n",
        "do.it: {}\n      retry: {attempts: 3, delay: 1s}\n",
        1,
    );
    let mut run = start_run(&steps);
    apply_events(&mut run, [step_failed("a", false)]);
    assert_eq!(
        (available_work_labels(&run), run.step("a").unwrap().attempts),
        (vec!["retry a".into()], 1)
    );
    let start = step_started(&run, "a");
    assert!(matches!(start, RunEvent::StepStarted { attempt: 2, .. }));
    let mut unstarted = run.clone();
    apply_events(&mut unstarted, [step_failed("a", true)]);
    let end = FakeRunExecutor::default().run_and_trace(&mut unstarted);
    assert_eq!(end, ["unwind undone: step a: no", "finish undone"], "nothing to ask or take back");
    apply_events(&mut run, [start, step_failed("a", false)]);
    assert_eq!(run.step("a").unwrap().next_attempt_number(), 3);
    apply_events(&mut run, [step_failed("a", true)]);
    let end = FakeRunExecutor::default().run_and_trace(&mut run);
    assert_eq!(end[..3], ["unwind undone: step a: no", "? a", "undo a 0"], "the second try began");
}

/// A step fails, and the rollback finds that it had no effect. The step must keep its original error for anyone who
/// inspects the run later.
#[test]
fn disproved_step_keeps_its_failure() {
    let mut run = start_run(ONE_UNDOABLE_STEP);
    let start = step_started(&run, "a");
    apply_events(
        &mut run,
        [start, step_failed("a", true), unwind_started(Outcome::Undone, true), step_disproved("a")],
    );
    let row = run.step("a").unwrap();
    assert_eq!((&row.status, &row.failure), (&StepStatus::Disproved, &Some(tool_failure())));
}

#[test]
fn undo_entry_has_own_retries() {
    let steps = ONE_UNDOABLE_STEP
        .replace("undo: [{do.back: {}}]", "undo: [{do.back: {}, retry: {attempts: 3, delay: 5s}}]");
    let mut run = start_run(&steps);
    complete_step(&mut run, "a", true);
    fail_step(&mut run, "b");
    apply_events(&mut run, [unwind_started(Outcome::Undone, true), step_failed("b", true)]);
    let undo = entry_key("a", CleanupList::Undo, 0);
    let start = entry_started(&run, undo.clone());
    apply(&mut run, &start, Time(1000)).unwrap();
    apply(&mut run, &entry_failed(undo.clone(), false), Time(2000)).unwrap();
    let found = available_work(&run);
    assert!(matches!(&found[..], [WorkItem::RetryEntry(_, _, _, Time(7000))]), "{found:?}");
    apply_events(&mut run, [entry_failed(undo.clone(), false)]);
    assert_eq!(
        run.cleanup_entries[&undo].next_attempt_number(),
        3,
        "one that failed before it began counts, too"
    );
    let start = entry_started(&run, undo.clone());
    apply_events(&mut run, [start, super::entry_done(undo.clone())]);
    assert!(matches!(run.cleanup_entries[&undo].status, StepStatus::Done { .. }));
}

#[test]
fn denial_rolls_back_or_parks() {
    let ask = "    - name: ask\n      approve: {show: [evidence]}\n";
    let mut run = start_run(&format!("{ask}{ONE_UNDOABLE_STEP}"));
    apply_events(&mut run, [super::approval_requested("ask"), denied()]);
    assert_eq!(available_work_labels(&run), ["unwind undone: denied by ann: no"]);
    let gone = "    - name: gone\n      irreversible: true\n      do.it: {}\n";
    let mut run = start_run(&format!("{gone}{ask}{ONE_UNDOABLE_STEP}"));
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [super::approval_requested("ask"), denied()]);
    assert_eq!(available_work_labels(&run), ["park: denied by ann: no"]);
    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["begin ask"], "it may be asked again");
    apply_events(&mut run, [super::approval_requested("ask"), super::approved()]);
    assert_eq!(available_work_labels(&run), ["begin ask"]);
    // An expired approval request fails its step.
    let mut run = start_run(&format!("{ask}{ONE_UNDOABLE_STEP}"));
    apply_events(&mut run, [super::approval_requested("ask")]);
    assert_eq!(
        (available_work_labels(&run), run.is_awaiting_approval()),
        (vec!["await ask".to_owned()], true)
    );
    apply_events(&mut run, [step_failed("ask", true)]);
    assert_eq!(available_work_labels(&run), ["unwind undone: step ask: no"]);
    assert!(!run.is_awaiting_approval());
}

#[test]
fn failed_verify_rolls_back_or_parks() {
    let failed = || RunEvent::VerifyFailed { failure: tool_failure() };
    let mut run = start_run(ONE_UNDOABLE_STEP);
    complete_step(&mut run, "a", true);
    complete_step(&mut run, "b", true);
    assert_eq!(available_work_labels(&run), ["verify"]);
    apply_events(&mut run, [failed()]);
    assert_eq!(available_work_labels(&run), ["unwind undone: no"]);
    let gone = "    - name: gone\n      irreversible: true\n      do.it: {}\n";
    let mut run = start_run(gone);
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [failed()]);
    assert_eq!(available_work_labels(&run), ["park: no"]);
    apply_events(&mut run, [run_parked()]);
    let again = run_resumed(&run);
    apply_events(&mut run, [again]);
    assert_eq!(available_work_labels(&run), ["verify"]);
}
