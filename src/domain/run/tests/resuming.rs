//! Tests which steps `quorate resume` retries.

use super::{
    apply_events, assert_event_rejected, available_work, available_work_labels,
    complete_cleanup_entry, complete_step, entry_failed, entry_key, entry_started, fail_step,
    foreach_started, run_parked, run_resumed, start_run, step_done, step_failed, step_path,
    step_started,
};
use crate::run::{
    event::{CleanupList, RunEvent},
    resume,
    state::Run,
    todo::WorkItem,
};

fn retry_paths(run: &Run) -> Vec<String> {
    resume::paths_to_retry(run).iter().map(ToString::to_string).collect()
}

/// Parks the run with the message from `next_work`, resumes it and returns the retried paths.
#[track_caller]
fn park_and_resume(run: &mut Run) -> Vec<String> {
    let todos = available_work(run);
    let [WorkItem::Park(parking)] = &todos[..] else { panic!("it parks, not {todos:?}") };
    let (why, pending_cleanup) = (parking.why.clone(), parking.pending_cleanup.clone());
    apply_events(run, [RunEvent::RunParked { why, pending_cleanup }]);
    let paths = retry_paths(run);
    let again = run_resumed(run);
    apply_events(run, [again]);
    paths
}

const SNAPSHOT_LOOP_STEPS: &str = "
    - name: save
      on_error: continue
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: scratch
            do.it: {}
            finally: [{do.tidy: {}}]
          - name: snapshot
            do.it: {}
    - name: start
      irreversible: true
      do.it: {}
    - name: after
      do.it: {}
";

/// Covers requirements E22, E23 (tests/README.md).
#[test]
fn resume_skips_steps_before_irreversible() {
    let mut run = start_run(SNAPSHOT_LOOP_STEPS);
    apply_events(&mut run, [foreach_started("save", &["m1", "m2"])]);
    for m in ["m1", "m2"] {
        complete_step(&mut run, &format!("save[{m}].scratch"), true);
        let snapshot = format!("save[{m}].snapshot");
        if m == "m1" {
            complete_step(&mut run, &snapshot, true);
        } else {
            fail_step(&mut run, &snapshot);
        }
        complete_cleanup_entry(
            &mut run,
            entry_key(&format!("save[{m}].scratch"), CleanupList::Finally, 0),
        );
    }
    complete_step(&mut run, "start", true);
    fail_step(&mut run, "after");
    let known: Vec<_> = run.steps.keys().cloned().collect();
    assert_eq!(park_and_resume(&mut run), ["after"]);
    assert_eq!(run.steps.keys().cloned().collect::<Vec<_>>(), known);
    assert_eq!(available_work_labels(&run), ["retry after"]);
    // A resume record that asks to retry a step from before the point of no return must be rejected too.
    apply_events(&mut run, [step_failed("after", true), run_parked()]);
    let (by, reason) = ("ann".to_owned(), "looked".to_owned());
    let back = RunEvent::RunResumed {
        by,
        reason,
        retry: vec![step_path("save[m2]"), step_path("after")],
        places: None,
    };
    let why = assert_event_rejected(&mut run, &back).why;
    assert_eq!(why, "save[m2] is before the point of no return");
}

#[test]
fn failed_irreversible_step_is_retried_alone() {
    let mut run = start_run(
        "
    - name: look
      do.look: {}
    - name: start
      irreversible: true
      do.it: {}
",
    );
    complete_step(&mut run, "look", false);
    fail_step(&mut run, "start");
    assert_eq!(park_and_resume(&mut run), ["start"]);
    assert_eq!(available_work_labels(&run), ["retry start"]);
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn resume_repeats_reads_before_failure() {
    let mut run = start_run(
        "
    - name: gone
      irreversible: true
      do.it: {}
    - name: first
      do.look: {}
    - name: change
      do.it: {}
    - name: look
      do.look: {}
    - name: judge
      expect: {that: 'true', message: no}
",
    );
    complete_step(&mut run, "gone", true);
    complete_step(&mut run, "first", false);
    complete_step(&mut run, "change", true);
    complete_step(&mut run, "look", false);
    apply_events(&mut run, [step_failed("judge", true)]);
    assert_eq!(park_and_resume(&mut run), ["judge", "look"]);
    assert_eq!(available_work_labels(&run), ["begin look"]);
    complete_step(&mut run, "look", false);
    assert_eq!(available_work_labels(&run), ["retry judge"]);
    apply_events(&mut run, [step_done("judge", false)]);
    assert_eq!(available_work_labels(&run), ["verify"]);
}

const REJOIN_LOOP_STEPS: &str = "
    - name: gone
      irreversible: true
      do.it: {}
    - name: rejoin
      on_error: continue
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: add
            do.it: {}
            finally: [{do.tidy: {}}]
          - name: promote
            do.it: {}
    - name: left_out
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: report
            record: {note: it is left out}
    - name: compare
      do.look: {}
    - name: same
      expect: {that: 'true', message: no}
";

/// A run in which the promotion of `m1` fails, `m2` joins, and the check `same` then fails. With `skips`, the `finally`
/// entry of `m1` is skipped instead of run.
fn run_with_failed_join(skips: bool) -> Run {
    let mut run = start_run(REJOIN_LOOP_STEPS);
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [foreach_started("rejoin", &["m1", "m2"])]);
    complete_step(&mut run, "rejoin[m1].add", true);
    fail_step(&mut run, "rejoin[m1].promote");
    let finalizer = entry_key("rejoin[m1].add", CleanupList::Finally, 0);
    if skips {
        let why = "`when` is false".to_owned();
        apply_events(&mut run, [RunEvent::EntrySkipped { entry: finalizer, why }]);
    } else {
        complete_cleanup_entry(&mut run, finalizer);
    }
    complete_step(&mut run, "rejoin[m2].add", true);
    complete_step(&mut run, "rejoin[m2].promote", true);
    complete_cleanup_entry(&mut run, entry_key("rejoin[m2].add", CleanupList::Finally, 0));
    apply_events(
        &mut run,
        [foreach_started("left_out", &["m3"]), step_done("left_out[m3].report", false)],
    );
    complete_step(&mut run, "compare", false);
    apply_events(&mut run, [step_failed("same", true)]);
    run
}

/// Covers requirement E6 (tests/README.md).
#[test]
fn resume_restarts_cleaned_up_iteration() {
    let mut run = run_with_failed_join(false);
    let paths = park_and_resume(&mut run);
    assert_eq!(paths, ["compare", "left_out", "rejoin[m1]", "same"]);
    assert_eq!(available_work_labels(&run), ["begin rejoin[m1].add"]);
    assert!(run.step("rejoin[m2].add").is_some());
    complete_step(&mut run, "rejoin[m1].add", true);
    complete_step(&mut run, "rejoin[m1].promote", true);
    complete_cleanup_entry(&mut run, entry_key("rejoin[m1].add", CleanupList::Finally, 0));
    assert_eq!(
        available_work_labels(&run),
        ["expand left_out"],
        "omitted members are reported again"
    );
}

/// A member's promotion fails, but the `finally` entry of its join is skipped, which shows that the member joined after
/// all. A resume must continue at the failed step instead of repeating that member's whole join.
/// Covers requirements A22, A24, E6 (tests/README.md).
#[test]
fn uncleaned_iteration_resumes_at_failure() {
    let mut run = run_with_failed_join(true);
    let paths = park_and_resume(&mut run);
    let expected = ["compare", "left_out", "rejoin[m1].add", "rejoin[m1].promote", "same"];
    assert_eq!(paths, expected);
    assert_eq!(available_work_labels(&run), ["retry rejoin[m1].promote"]);
    complete_step(&mut run, "rejoin[m1].promote", true);
    assert_eq!(
        available_work_labels(&run),
        ["finally rejoin[m1].add 0"],
        "its finalizers are armed again"
    );
}

/// A failed step must not be retried once a later step has changed something, because that would reorder the repair.
#[test]
fn later_change_blocks_tolerated_failure_retry() {
    let steps = format!(
        "{REJOIN_LOOP_STEPS}    - name: change\n      do.it: {{}}\n    - name: last\n      do.it: {{}}\n"
    );
    let mut run = start_run(&steps);
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [foreach_started("rejoin", &["m1"])]);
    complete_step(&mut run, "rejoin[m1].add", true);
    fail_step(&mut run, "rejoin[m1].promote");
    complete_cleanup_entry(&mut run, entry_key("rejoin[m1].add", CleanupList::Finally, 0));
    apply_events(&mut run, [foreach_started("left_out", &[])]);
    complete_step(&mut run, "compare", false);
    apply_events(&mut run, [step_done("same", false)]);
    complete_step(&mut run, "change", true);
    fail_step(&mut run, "last");
    assert_eq!(park_and_resume(&mut run), ["last"]);
    assert_eq!(available_work_labels(&run), ["retry last"]);
}

/// A read-only step that was interrupted and repeated does not count as a change.
/// Covers requirement E22 (tests/README.md).
#[test]
fn interrupted_read_does_not_block_retry() {
    let mut run = start_run(REJOIN_LOOP_STEPS);
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [foreach_started("rejoin", &["m1"])]);
    complete_step(&mut run, "rejoin[m1].add", true);
    fail_step(&mut run, "rejoin[m1].promote");
    complete_cleanup_entry(&mut run, entry_key("rejoin[m1].add", CleanupList::Finally, 0));
    apply_events(&mut run, [foreach_started("left_out", &[])]);
    let cut_off = step_started(&run, "compare");
    apply_events(&mut run, [cut_off, step_failed("compare", false)]);
    complete_step(&mut run, "compare", false);
    apply_events(&mut run, [step_failed("same", true)]);
    let paths = park_and_resume(&mut run);
    assert!(paths.iter().any(|path| path.starts_with("rejoin[m1]")), "{paths:?}");
}

#[test]
fn failed_verify_retries_tolerated_failures() {
    let mut run = run_with_failed_join(false);
    let again = [step_done("same", false)];
    apply_events(&mut run, [run_parked()]);
    let retry = vec![step_path("same")];
    let resumed =
        RunEvent::RunResumed { by: "ann".into(), reason: "looked".into(), retry, places: None };
    apply_events(&mut run, [resumed]);
    apply_events(&mut run, again);
    apply_events(&mut run, [RunEvent::VerifyFailed { failure: super::tool_failure() }]);
    let paths = park_and_resume(&mut run);
    assert_eq!(paths, ["compare", "left_out", "rejoin[m1]", "same"]);
}

/// Covers requirement A6 (tests/README.md).
#[test]
fn resume_retries_only_failed_finalizer() {
    let mut run = start_run(SNAPSHOT_LOOP_STEPS);
    apply_events(&mut run, [foreach_started("save", &["m1", "m2"])]);
    complete_step(&mut run, "save[m1].scratch", true);
    fail_step(&mut run, "save[m1].snapshot");
    let finalizer = entry_key("save[m1].scratch", CleanupList::Finally, 0);
    let start = entry_started(&run, finalizer.clone());
    apply_events(&mut run, [start, entry_failed(finalizer, true)]);
    assert_eq!(park_and_resume(&mut run), ["save[m1].scratch"]);
    assert_eq!(available_work_labels(&run), ["finally save[m1].scratch 0"]);
    let stage = |run: &Run, path: &str| run.step(path).unwrap().status.label();
    assert_eq!(stage(&run, "save[m1].scratch"), "done");
    assert_eq!(stage(&run, "save[m1].snapshot"), "failed permanently");
}

#[test]
fn resume_keeps_earlier_approval() {
    let mut run = start_run(
        "
    - name: gone
      irreversible: true
      do.it: {}
    - name: look
      do.look: {}
    - name: ask
      approve: {show: [evidence]}
    - name: judge
      expect: {that: 'true', message: no}
",
    );
    complete_step(&mut run, "gone", true);
    complete_step(&mut run, "look", false);
    apply_events(
        &mut run,
        [super::approval_requested("ask"), super::approved(), step_done("ask", false)],
    );
    apply_events(&mut run, [step_failed("judge", true)]);
    assert_eq!(park_and_resume(&mut run), ["judge"]);
}

#[test]
fn resume_retries_only_failed_item() {
    let mut run = start_run(
        "
    - name: gone
      irreversible: true
      do.it: {}
    - name: outer
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: inner
            on_error: continue
            foreach:
              in: 'params.members'
              as: n
              do:
                - name: a
                  do.it: {}
          - name: b
            do.it: {}
",
    );
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [foreach_started("outer", &["m1", "m2"])]);
    for m in ["m1", "m2"] {
        apply_events(&mut run, [foreach_started(&format!("outer[{m}].inner"), &["n1"])]);
        fail_step(&mut run, &format!("outer[{m}].inner[n1].a"));
        if m == "m1" {
            complete_step(&mut run, "outer[m1].b", true);
        }
    }
    let start = step_started(&run, "outer[m2].b");
    apply_events(&mut run, [start, step_failed("outer[m2].b", true)]);
    let paths = park_and_resume(&mut run);
    assert_eq!(paths, ["outer[m2].b", "outer[m2].inner[n1].a"]);
}
