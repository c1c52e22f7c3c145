//! Orderly shutdown, and disk faults that end the process.

use std::{sync::atomic::Ordering, time::Duration};

use super::termination::setup_with_steps;
use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, advance_paused_clock,
    crash_points::InjectedCommitOutcome, let_cells_process_alerts, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    inventory::Mode,
    run::{event::Outcome as Ended, state::StepStatus},
};
use quorate_engine::{EngineReload, commands::OperatorCommand};
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState,
};

async fn start_and_lose_quorum(target: FakeTarget) -> EngineHarness {
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed
}

fn unmatched_alert(bed: &EngineHarness) -> Incoming {
    let labels = Labels::new([("alertname", "X"), ("cluster", "c1")]);
    let starts_at = bed.now();
    Incoming { labels, firing: true, starts_at, ends_at: None, silenced: None, annotations: None }
}

/// Sends an alert without waiting for its answer.
async fn send_alert_in_background(bed: &EngineHarness) {
    let (handle, alert) = (bed.handle.clone(), unmatched_alert(bed));
    tokio::spawn(async move { handle.submit_alerts(vec![alert]).await });
    let_cells_process_alerts().await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn shutdown_ends_despite_hung_disk() {
    let mut bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.store.simulate_hung_disk();
    send_alert_in_background(&bed).await;
    bed.cancel.cancel();
    let ended = bed.wait_for_exit().await;
    assert!(ended.is_err_and(|error| error.to_string().contains("cannot confirm")));
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn hung_disk_gets_shorter_shutdown_wait() {
    let mut bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.store.simulate_hung_disk();
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    advance_paused_clock(Duration::from_secs(70)).await;
    let began = tokio::time::Instant::now();
    bed.cancel.cancel();
    bed.wait_for_exit().await.unwrap_err();
    assert!((10..30).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

/// After a failed sync, no write is known to be durable.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_sync_aborts_shutdown() {
    let target = three_member_cluster().hang_nth_call("etcd.restore", 1, FaultTiming::Before);
    let mut bed = start_and_lose_quorum(target.clone()).await;
    target.wait_for_hung_call().await;
    bed.cancel.cancel();
    let_cells_process_alerts().await;
    bed.store.fail_sync_next(false);
    send_alert_in_background(&bed).await;
    let ended = bed.wait_for_exit().await;
    assert!(ended.is_err_and(|error| error.to_string().contains("store is unusable")));
}

/// A failed sync must end the process: the commit's outcome is unknown, and the store can no longer be read.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_sync_is_fatal() {
    let mut bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.store.fail_sync_next(true);
    let ended = bed.wait_for_exit().await;
    assert!(ended.is_err_and(|error| error.to_string().contains("store is unusable")));
}

/// Covers requirements E9, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn uncertain_commit_blocks_only_its_cell() {
    for (outcome, stops) in [
        (InjectedCommitOutcome::UnknownAndThere, false),
        (InjectedCommitOutcome::UnknownAndNotThere, false),
        (InjectedCommitOutcome::UnknownAndThere, true),
    ] {
        let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
        bed.advance_secs(30).await;
        bed.gate.unreadable.store(true, Ordering::SeqCst);
        bed.gate.schedule_commit_outcome(1, outcome);
        bed.lose_majority().await;
        bed.advance_secs(60).await;
        let reload =
            EngineReload { settings: bed.settings.clone(), clusters: bed.clusters.clone() };
        let told =
            tokio::time::timeout(Duration::from_mins(1), bed.handle.reload(reload, Vec::new()))
                .await;
        told.expect("the loop goes on").unwrap();
        if stops {
            let mut bed = bed;
            bed.cancel.cancel();
            bed.wait_for_exit().await.unwrap();
            continue;
        }
        bed.gate.unreadable.store(false, Ordering::SeqCst);
        let confirmed =
            async |bed: &EngineHarness| bed.incidents().await.iter().any(|one| one.was_confirmed);
        bed.wait_until(300, "its cell goes on", confirmed).await;
        assert_eq!(bed.incidents().await.len(), 1, "{outcome:?}");
    }
}

/// The steps that the journal shows as started but not finished.
async fn unfinished_steps(bed: &EngineHarness) -> Vec<String> {
    let runs = bed.runs().await;
    let rows = runs.iter().flat_map(|run| &run.steps);
    let begun = rows.filter(|(_, row)| row.started && row.status == StepStatus::Started);
    begun.map(|(path, _)| path.to_string()).collect()
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn shutdown_during_read_starts_no_action() {
    let slow = FaultBehavior::Late(Duration::from_secs(20));
    let target = three_member_cluster()
        .fault(Fault::new(FaultedRequestKind::Before, "etcd.restore", slow).from_nth_call(1));
    let mut bed = start_and_lose_quorum(target).await;
    let copied =
        async |bed: &EngineHarness| bed.target.calls().iter().any(|c| c.0 == "etcd.data_copy");
    bed.wait_until(600, "it is copied", copied).await;
    bed.advance_secs(5).await; // The restore step's initial read is now in progress.
    bed.cancel.cancel();
    bed.wait_for_exit().await.unwrap();
    let bed = bed.restart().await;
    assert_eq!(unfinished_steps(&bed).await, [""; 0]);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.finished.map(|end| end.0), Some(Ended::Succeeded));
}

const SET_ARGS_STEP: &str = r#"
    - name: touch
      host.service.set_args: {member: "${cluster.name == 'c2' ? 'n2' : 'm2'}", args: {x: "1"}}
"#;

/// Another cluster holds the only action permit for longer than the shutdown grace period. The step that waits for the
/// permit must count as not started, and run after the restart.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn shutdown_leaves_queued_step_unstarted() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "host.service.set_args",
        FaultBehavior::Late(Duration::from_mins(2)),
    );
    let other =
        FakeTarget::new(["n1", "n2", "n3"]).with_cluster_name("c2").revision(100).fault(slow);
    let setup = HarnessConfig {
        others: vec![other.clone()],
        runs_concurrent: 1,
        ..setup_with_steps(SET_ARGS_STEP)
    };
    let mut bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    other.set_member_state("n2", SimulatedMemberState::Gone);
    other.set_member_state("n3", SimulatedMemberState::Gone);
    bed.send_alert_for("c2", QUORUM_ALERT, &[], true).await;
    bed.advance_secs(1).await;
    bed.lose_majority().await;
    let waits = async |bed: &EngineHarness| !unfinished_steps(bed).await.is_empty();
    bed.wait_until(300, "c1 waits for its turn", waits).await;
    assert_eq!((other.calls().len(), bed.target.calls().len()), (1, 0));
    bed.cancel.cancel();
    bed.wait_for_exit().await.unwrap();
    let bed = bed.restart().await;
    assert_eq!(unfinished_steps(&bed).await, [""; 0]);
    let acted = async |bed: &EngineHarness| bed.target.effect_count("host.service.set_args") == 1;
    bed.wait_until(300, "it goes on", acted).await;
}

/// Shuts down at points throughout a rebuild, each time with a commit pending. After the restart, no step may be left
/// with an unknown outcome.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn shutdown_leaves_nothing_in_doubt() {
    for n in (1..).step_by(3) {
        let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
        bed.advance_secs(30).await;
        bed.gate.shut_after_commits(n, false);
        bed.lose_majority().await;
        let rested = tokio::select! {
            biased;
            () = bed.gate.wait_until_shut() => false,
            _ = bed.wait_until_finished_or_parked(900) => true,
        };
        if rested {
            assert!(n > 20, "{n} commits are no repair");
            return;
        }
        let mut bed = bed;
        bed.cancel.cancel();
        advance_paused_clock(Duration::from_millis(10)).await;
        bed.store.release();
        bed.wait_for_exit().await.unwrap();
        let bed = bed.restart().await;
        assert_eq!(unfinished_steps(&bed).await, [""; 0], "stopped at commit {n}");
    }
}

/// Covers requirement E9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn intake_panic_is_fatal() {
    let mut bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.gate.breaks_intake.store(true, Ordering::SeqCst);
    bed.handle.submit_alerts(vec![unmatched_alert(&bed)]).await.unwrap_err();
    let ended = bed.wait_for_exit().await;
    assert!(ended.is_err_and(|error| error.to_string().contains("intake")));
    let setup = HarnessConfig::new(Mode::Propose);
    let bed = EngineHarness::start_on_store(
        three_member_cluster(),
        bed.store.restart(),
        setup,
        bed.now(),
    )
    .await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_sync_reports_command_as_uncertain() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.store.fail_sync_next(true);
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    let told = bed.command(pause).await.unwrap_err().to_string();
    assert!(told.contains("may have been applied"), "{told}");
}
