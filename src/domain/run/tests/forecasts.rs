//! Tests the estimated duration of a run, and what that estimate is based on.

use std::{sync::Arc, time::Duration};

use serde_json::json;

use super::{
    apply_events, approval_requested, approved, complete_step, fail_step, run_parked, run_resumed,
    start_run, step_path, step_started,
};
use crate::{
    base::time::Time,
    journal::routine::{PlaybookRunHistory, RunMeasurements},
    rules::playbook::model::{DestructionLevel, StepKind},
    run::{
        apply::apply,
        event::{Outcome, RunEvent},
        forecast::forecast,
        state::Run,
    },
};

const STEPS: &str = "
    - name: size
      do.look: {}
    - name: ask
      approve: {show: [evidence]}
    - name: gone
      irreversible: true
      do.it: {}
";

const HOUR: i64 = 3_600_000;

/// A run that has found 1 GiB of data and is waiting for approval.
fn run_awaiting_approval(destroys: DestructionLevel) -> Run {
    let mut run = start_run(STEPS);
    let plan = Arc::make_mut(&mut run.plan);
    plan.destroys = destroys;
    if let StepKind::Action(probe) = &mut plan.steps[0].kind {
        probe.traits.data_size_field = Some("data_bytes".into());
    }
    let (output, released, built) = (json!({"data_bytes": 1 << 30}), None, None);
    let found =
        RunEvent::StepDone { step: step_path("size"), output, changed: false, released, built };
    let start = step_started(&run, "size");
    apply_events(&mut run, [start, found, approval_requested("ask")]);
    run
}

/// The summary of a run that was approved after an hour and finished `seconds` later.
fn finished_run_summary(seconds: i64, parks: bool) -> Run {
    let mut run = run_awaiting_approval(DestructionLevel::Data);
    apply(&mut run, &approved(), Time(HOUR)).unwrap();
    apply_events(&mut run, [super::step_done("ask", false)]);
    let end = Time(HOUR + seconds * 1000);
    if parks {
        fail_step(&mut run, "gone");
        apply_events(&mut run, [run_parked()]);
        let again = run_resumed(&run);
        apply(&mut run, &again, end).unwrap();
    }
    complete_step(&mut run, "gone", true);
    apply_events(&mut run, [RunEvent::Verified]);
    apply(&mut run, &RunEvent::RunFinished { outcome: Outcome::Succeeded, failure: None }, end)
        .unwrap();
    run.summarized()
}

fn successful_drill() -> PlaybookRunHistory {
    let measurements = RunMeasurements { recovery_ms: Some(200_400), ..RunMeasurements::default() };
    PlaybookRunHistory {
        succeeded_at: Some(Time(0)),
        measurements,
        ..PlaybookRunHistory::default()
    }
}

#[track_caller]
fn assert_forecast(
    destroys: DestructionLevel,
    runs: &[Run],
    routines: &[PlaybookRunHistory],
    seconds: Option<u64>,
    text: &str,
) {
    let found = forecast(&run_awaiting_approval(destroys), runs.iter(), routines.iter());
    assert_eq!(found.duration.as_ref().map(Duration::as_secs), seconds);
    assert!(found.text.starts_with(text), "{}", found.text);
}

#[test]
fn prefers_runs_then_drills_then_size() {
    let last = "about 1m30s (measured: the last run on this cluster)";
    assert_forecast(
        DestructionLevel::Data,
        &[finished_run_summary(90, false)],
        &[successful_drill()],
        Some(90),
        last,
    );
    let drilled = "about 3m21s (measured: the drill at 1970-01-01T";
    assert_forecast(DestructionLevel::Data, &[], &[successful_drill()], Some(200), drilled);
    let guess = "about 1m57s (estimated: 1 GiB of data";
    assert_forecast(
        DestructionLevel::Data,
        &[],
        &[PlaybookRunHistory::default()],
        Some(81 + 36),
        guess,
    );
}

#[test]
fn uses_longest_recent_run() {
    let runs = [900, 10, 70, 10, 10, 10].map(|seconds| finished_run_summary(seconds, false));
    let longest = "about 1m10s (measured: the longest of the last 5 runs";
    assert_forecast(DestructionLevel::Data, &runs, &[], Some(70), longest);
}

#[test]
fn ignores_resumed_and_unrelated_runs() {
    let mut other = finished_run_summary(10, false);
    Arc::make_mut(&mut other.plan).playbook = "other".into();
    let runs =
        [finished_run_summary(9000, true), other, run_awaiting_approval(DestructionLevel::Member)];
    assert_forecast(
        DestructionLevel::Member,
        &runs,
        &[successful_drill()],
        None,
        "unknown (no earlier run on this cluster",
    );
}
