//! Tests the order in which a run executes steps, `undo` entries and finalizers.

use super::{
    FakeRunExecutor, apply_events, available_work_labels, call_started, complete_step,
    foreach_started, start_run, start_run_with_callees, step_failed, step_path, step_started,
};
use crate::run::{event::RunEvent, plan::LOOP_ITEMS_MAX, state::StepStatus};

const TWO_STEPS: &str = "
    - name: a
      do.it: {}
      undo: [{do.back: {}}, {do.tidy: {}}]
      finally: [{do.tidy: {}}]
    - name: b
      do.it: {}
      undo: [{do.back: {}}]
      finally: [{do.tidy: {}}]
    - name: c
      do.it: {}
";

/// Covers requirements A1, A2, A3, A6 (tests/README.md).
#[test]
fn undo_runs_in_reverse_before_finalizers() {
    let well = FakeRunExecutor::default().run_and_trace(&mut start_run(TWO_STEPS));
    let end = ["verify", "finally b 0", "finally a 0", "finish succeeded"];
    assert_eq!(well, [&["begin a", "begin b", "begin c"][..], &end[..]].concat());
    let walk = FakeRunExecutor { fails: &["c"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(TWO_STEPS));
    let back = [
        "begin a",
        "begin b",
        "begin c",
        "unwind undone: step c: no",
        "? c",
        "undo b 0",
        "undo a 0",
        "undo a 1",
        "finally b 0",
        "finally a 0",
        "finish undone",
    ];
    assert_eq!(walk, back);
}

/// Covers requirement A6 (tests/README.md).
#[test]
fn failed_entry_ends_list_and_parks() {
    let walk = FakeRunExecutor { fails: &["c", "undo a 0"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(TWO_STEPS));
    let after: Vec<_> = walk.iter().skip_while(|line| *line != "? c").map(String::as_str).collect();
    let expected = ["? c", "undo b 0", "undo a 0", "finally b 0", "finally a 0"];
    assert_eq!(after[..expected.len()], expected);
    let last = after.last().unwrap();
    assert!(last.starts_with("park") && last.contains("cleaning up after step a"), "{last}");
}

/// A change that could not be undone may depend on earlier ones, so those stay and the run parks.
#[test]
fn failed_undo_blocks_earlier_undo() {
    let walk = FakeRunExecutor { fails: &["c", "undo b 0"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(TWO_STEPS));
    let after: Vec<_> = walk.iter().skip_while(|line| *line != "? c").map(String::as_str).collect();
    assert_eq!(after[..4], ["? c", "undo b 0", "finally b 0", "finally a 0"]);
    assert!(after.last().unwrap().contains("cleaning up after step b"), "{after:?}");
}

/// Covers requirement A4 (tests/README.md).
#[test]
fn unchanged_step_needs_no_cleanup() {
    let driver = FakeRunExecutor { fails: &["c"], unchanged: &["b"], ..FakeRunExecutor::default() };
    let walk = driver.run_and_trace(&mut start_run(TWO_STEPS));
    assert!(walk.iter().all(|line| !line.contains(" b ")), "{walk:?}");
    assert!(walk.contains(&"undo a 1".to_owned()));
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn noop_retry_counts_as_changed() {
    let mut run = start_run(TWO_STEPS);
    let start = step_started(&run, "a");
    apply_events(&mut run, [start, step_failed("a", false)]);
    assert_eq!(available_work_labels(&run), ["retry a"]);
    complete_step(&mut run, "a", false);
    let stage = &run.step("a").unwrap().status;
    assert!(matches!(stage, StepStatus::Done { changed: true, .. }), "{stage:?}");
}

const LOOP_STEPS: &str = "
    - name: each
      on_error: continue
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: in
            do.it: {}
            undo: [{do.back: {}}]
            finally: [{do.tidy: {}}]
          - name: on
            do.it: {}
    - name: last
      do.it: {}
";

#[test]
fn iteration_finalizers_always_run() {
    let well = [
        "expand each",
        "begin each[m1].in",
        "begin each[m1].on",
        "finally each[m1].in 0",
        "begin each[m2].in",
        "begin each[m2].on",
        "finally each[m2].in 0",
        "begin last",
        "verify",
        "finish succeeded",
    ];
    assert_eq!(FakeRunExecutor::default().run_and_trace(&mut start_run(LOOP_STEPS)), well);
    // With `continue`, a failed item is left where it failed, and the other items go on.
    let driver = FakeRunExecutor { fails: &["each[m1].on"], ..FakeRunExecutor::default() };
    assert_eq!(driver.run_and_trace(&mut start_run(LOOP_STEPS)), well);
}

#[test]
fn failed_item_unwinds_iterations_in_reverse() {
    let steps = LOOP_STEPS.replace("      on_error: continue\n", "");
    let driver = FakeRunExecutor { fails: &["each[m2].on"], ..FakeRunExecutor::default() };
    let walk = driver.run_and_trace(&mut start_run(&steps));
    let expected = [
        "begin each[m2].on",
        "unwind undone: step each[m2].on: no",
        "? each[m2].on",
        "finally each[m2].in 0",
        "undo each[m2].in 0",
        "undo each[m1].in 0",
        "finish undone",
    ];
    assert_eq!(walk[walk.len() - expected.len()..], expected);
}

#[test]
fn until_is_checked_between_items() {
    let until = "        as: m\n        until: 'size(params.members) == 1'\n";
    let steps = LOOP_STEPS.replace("        as: m\n", until);
    let driver = FakeRunExecutor { stops: &["m1", "m2"], ..FakeRunExecutor::default() };
    let expected = [
        "expand each",
        "begin each[m1].in",
        "begin each[m1].on",
        "finally each[m1].in 0",
        "until each[m2]",
        "begin last",
        "verify",
        "finish succeeded",
    ];
    assert_eq!(driver.run_and_trace(&mut start_run(&steps)), expected);
    let goes_on = FakeRunExecutor::default().run_and_trace(&mut start_run(&steps));
    assert!(goes_on.contains(&"begin each[m2].in".to_owned()), "{goes_on:?}");
}

#[test]
fn step_retries_are_bounded() {
    let steps = "
    - name: a
      do.it: {}
      retry: {attempts: 3, delay: 1s}
";
    let walk = FakeRunExecutor { fails: &["a"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(steps));
    let expected = ["begin a", "retry a", "retry a", "unwind undone: step a: no", "? a"];
    assert_eq!(walk[..5], expected);
}

/// Covers requirement E23 (tests/README.md).
#[test]
fn failure_after_irreversible_step_parks() {
    let steps = "
    - name: a
      do.it: {}
      undo: [{do.back: {}}]
    - name: gone
      irreversible: true
      do.it: {}
    - name: b
      do.it: {}
";
    let walk = FakeRunExecutor { fails: &["b"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(steps));
    assert_eq!(walk, ["begin a", "begin gone", "begin b", "park: step b: no"]);
    let walk = FakeRunExecutor { fails: &["gone"], ..FakeRunExecutor::default() }
        .run_and_trace(&mut start_run(steps));
    assert_eq!(walk, ["begin a", "begin gone", "park: step gone: no"]);
    let well = FakeRunExecutor::default().run_and_trace(&mut start_run(steps));
    assert!(!well.contains(&"undo a 0".to_owned()));
}

/// The steps of a loop that works on two items in parallel.
fn parallel_loop_steps() -> String {
    LOOP_STEPS
        .replace("        as: m\n", "        as: m\n        mode: {parallel: 2}\n")
        .replace("      on_error: continue\n", "")
}

#[test]
fn parallel_loop_respects_its_limit() {
    let mut run = start_run(&parallel_loop_steps());
    apply_events(&mut run, [foreach_started("each", &["m1", "m2", "m3"])]);
    assert_eq!(available_work_labels(&run), ["begin each[m1].in", "begin each[m2].in"]);
    complete_step(&mut run, "each[m2].in", true);
    assert_eq!(available_work_labels(&run), ["begin each[m1].in", "begin each[m2].on"]);
    let start = step_started(&run, "each[m1].in");
    apply_events(&mut run, [start]);
    assert_eq!(available_work_labels(&run), ["? each[m1].in", "begin each[m2].on"]);
    complete_step(&mut run, "each[m2].on", true);
    // An iteration runs its finalizers without waiting for the others.
    assert_eq!(available_work_labels(&run), ["? each[m1].in", "finally each[m2].in 0"]);
    super::complete_cleanup_entry(
        &mut run,
        super::entry_key("each[m2].in", super::CleanupList::Finally, 0),
    );
    assert_eq!(available_work_labels(&run), ["? each[m1].in", "begin each[m3].in"]);
}

#[test]
fn oversized_loop_is_refused() {
    let mut run = start_run(LOOP_STEPS);
    let names: Vec<String> = (0..=LOOP_ITEMS_MAX).map(|n| format!("n{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let why = super::assert_event_rejected(&mut run, &foreach_started("each", &names)).why;
    assert_eq!(why, "the loop has too many items");
    apply_events(&mut run, [foreach_started("each", &names[1..])]);
}

#[test]
fn failed_item_awaits_running_iterations() {
    let mut run = start_run(&parallel_loop_steps());
    apply_events(&mut run, [foreach_started("each", &["m1", "m2", "m3"])]);
    complete_step(&mut run, "each[m1].in", true);
    complete_step(&mut run, "each[m2].in", true);
    let start = step_started(&run, "each[m1].on");
    apply_events(&mut run, [start]);
    let start = step_started(&run, "each[m2].on");
    apply_events(&mut run, [start, step_failed("each[m2].on", true)]);
    assert_eq!(available_work_labels(&run), ["? each[m1].on"]);
    apply_events(&mut run, [super::step_done("each[m1].on", true)]);
    let walk = FakeRunExecutor { fails: &[], ..FakeRunExecutor::default() }.run_and_trace(&mut run);
    let expected = [
        "unwind undone: step each[m2].on: no",
        "? each[m2].on",
        // Cleanup follows reverse start order across all items.
        "finally each[m2].in 0",
        "finally each[m1].in 0",
        "undo each[m2].in 0",
        "undo each[m1].in 0",
        "finish undone",
    ];
    assert_eq!(walk, expected);
}

#[test]
fn parallel_loop_checks_until_per_item() {
    let until =
        "        as: m\n        mode: {parallel: 2}\n        until: 'size(params.members) == 1'\n";
    let mut run = start_run(&LOOP_STEPS.replace("        as: m\n", until));
    apply_events(&mut run, [foreach_started("each", &["m1", "m2", "m3"])]);
    assert_eq!(available_work_labels(&run), ["begin each[m1].in"]);
    let start = step_started(&run, "each[m1].in");
    apply_events(&mut run, [start]);
    assert_eq!(available_work_labels(&run), ["? each[m1].in", "until each[m2]"]);
    apply_events(
        &mut run,
        [RunEvent::ForeachStopped { step: step_path("each"), item: "m2".into() }],
    );
    assert_eq!(available_work_labels(&run), ["? each[m1].in"]);
}

/// A loop in a loop; a failure in the inner one ends the outer item.
const NESTED_LOOP_STEPS: &str = "
    - name: outer
      on_error: continue
      foreach:
        in: 'params.members'
        as: m
        do:
          - name: a
            do.it: {}
            finally: [{do.tidy: {}}]
          - name: inner
            foreach:
              in: 'params.members'
              as: n
              mode: {parallel: 2}
              do:
                - name: b
                  do.it: {}
                  finally: [{do.tidy: {}}]
                - name: c
                  do.it: {}
    - name: last
      do.it: {}
";

/// Covers requirements A6, E8 (tests/README.md).
#[test]
fn nested_failure_finalizes_open_scopes() {
    let driver = FakeRunExecutor {
        fails: &["outer[m1].inner[m2].c"],
        items: &["m1", "m2"],
        ..FakeRunExecutor::default()
    };
    let walk = driver.run_and_trace(&mut start_run(NESTED_LOOP_STEPS));
    let at = walk.iter().position(|line| line == "begin outer[m1].inner[m2].c").unwrap();
    let expected =
        ["finally outer[m1].inner[m2].b 0", "finally outer[m1].a 0", "begin outer[m2].a"];
    assert_eq!(walk[at + 1..at + 4], expected);
}

#[test]
fn tolerated_failure_awaits_running_iterations() {
    let mut run = start_run(NESTED_LOOP_STEPS);
    apply_events(&mut run, [foreach_started("outer", &["m1"])]);
    complete_step(&mut run, "outer[m1].a", true);
    apply_events(&mut run, [foreach_started("outer[m1].inner", &["n1", "n2"])]);
    complete_step(&mut run, "outer[m1].inner[n1].b", true);
    let start = step_started(&run, "outer[m1].inner[n2].b");
    apply_events(&mut run, [start]);
    super::fail_step(&mut run, "outer[m1].inner[n1].c");
    assert_eq!(available_work_labels(&run), ["? outer[m1].inner[n2].b"]);
    apply_events(&mut run, [super::step_done("outer[m1].inner[n2].b", true)]);
    let walk = FakeRunExecutor::default().run_and_trace(&mut run);
    let expected = [
        "finally outer[m1].inner[n2].b 0",
        "finally outer[m1].inner[n1].b 0",
        "finally outer[m1].a 0",
        "begin last",
        "verify",
        "finish succeeded",
    ];
    assert_eq!(walk, expected);
}

const CALLER_STEPS: &str = "
    - name: before
      do.it: {}
      undo: [{do.back: {}}]
      finally: [{do.tidy: {}}]
    - name: fix
      call: {playbook: part0}
    - name: after
      do.it: {}
";

const CALLEE_STEPS: &str = "
    - name: a
      do.it: {}
      undo: [{do.back: {}}]
      finally: [{do.tidy: {}}]
    - name: b
      do.it: {}
";

#[test]
fn finalizers_run_when_call_ends() {
    let walk = FakeRunExecutor::default()
        .run_and_trace(&mut start_run_with_callees(CALLER_STEPS, CALLEE_STEPS));
    let expected = [
        "begin before",
        "expand fix",
        "begin fix.a",
        "begin fix.b",
        "begin fix.verify",
        "finally fix.a 0",
        "begin after",
        "verify",
        "finally before 0",
        "finish succeeded",
    ];
    assert_eq!(walk, expected);
}

#[test]
fn called_steps_roll_back_in_order() {
    let driver = FakeRunExecutor { fails: &["after"], ..FakeRunExecutor::default() };
    let walk = driver.run_and_trace(&mut start_run_with_callees(CALLER_STEPS, CALLEE_STEPS));
    let expected = [
        "unwind undone: step after: no",
        "? after",
        "undo fix.a 0",
        "undo before 0",
        "finally before 0",
        "finish undone",
    ];
    assert_eq!(walk[walk.len() - expected.len()..], expected);
    // A failure inside the call leaves its scope open, so its finalizers run first in the rollback.
    let driver = FakeRunExecutor { fails: &["fix.b"], ..FakeRunExecutor::default() };
    let walk = driver.run_and_trace(&mut start_run_with_callees(CALLER_STEPS, CALLEE_STEPS));
    let expected = [
        "unwind undone: step fix.b: no",
        "? fix.b",
        "finally fix.a 0",
        "undo fix.a 0",
        "undo before 0",
        "finally before 0",
        "finish undone",
    ];
    assert_eq!(walk[walk.len() - expected.len()..], expected);
}

#[test]
fn tolerated_call_ends_at_failure() {
    let calls = CALLER_STEPS.replace("      call:", "      on_error: continue\n      call:");
    let driver = FakeRunExecutor { fails: &["fix.b"], ..FakeRunExecutor::default() };
    let walk = driver.run_and_trace(&mut start_run_with_callees(&calls, CALLEE_STEPS));
    assert!(!walk.contains(&"begin fix.verify".to_owned()), "{walk:?}");
    let at = walk.iter().position(|line| line == "begin fix.b").unwrap();
    assert_eq!(walk[at..at + 3], ["begin fix.b", "finally fix.a 0", "begin after"]);
    let mut run = start_run_with_callees(&calls, CALLEE_STEPS);
    complete_step(&mut run, "before", true);
    apply_events(&mut run, [step_failed("fix", true)]);
    assert_eq!(available_work_labels(&run), ["begin after"], "what it is given could not be told");
    let mut run = start_run_with_callees(CALLER_STEPS, CALLEE_STEPS);
    complete_step(&mut run, "before", true);
    apply_events(&mut run, [call_started("fix")]);
    assert_eq!(available_work_labels(&run), ["begin fix.a"]);
}
