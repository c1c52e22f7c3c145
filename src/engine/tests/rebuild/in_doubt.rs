//! The point of no return is rolled back only if it provably had no effect.

use std::time::Duration;

use crate::harness::{
    EngineHarness, QUORUM_ALERT, SWAP_IN_DONE_RECORD, advance_paused_clock, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    inventory::Mode,
    run::{
        event::Outcome,
        state::{Run, StepRun},
    },
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

/// How long the attestations last, in seconds. They expire while quorate is down, so a run that it continues afterwards
/// is no longer allowed to start the restored member.
const ATTESTATION_SECONDS: u64 = 600;

/// Approves a rebuild, and lets nothing after its `n`th commit become durable.
async fn rebuild_until_commit(n: usize, effects_too: bool) -> EngineHarness {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(ATTESTATION_SECONDS).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    bed.gate.shut_after_commits(n, effects_too);
    bed.approve(&run, None).await.unwrap();
    bed.gate.wait_until_shut().await;
    advance_paused_clock(Duration::from_secs(1)).await;
    bed
}

/// Finds how many commits after the approval the start of the restored member is journaled. Each try is a whole
/// simulation, so it advances in strides and then bisects.
async fn commits_until_member_start() -> usize {
    const COMMIT_SEARCH_STRIDE: usize = 16;
    let mut after = COMMIT_SEARCH_STRIDE;
    while !has_started_after(after).await {
        after += COMMIT_SEARCH_STRIDE;
    }
    let (mut before, mut after) = (after - COMMIT_SEARCH_STRIDE, after);
    while after - before > 1 {
        let middle = before.midpoint(after);
        if has_started_after(middle).await {
            after = middle;
        } else {
            before = middle;
        }
    }
    after
}

/// Whether a rebuild that is killed after this many commits has journaled the start of the restored member.
async fn has_started_after(commits: usize) -> bool {
    let bed = rebuild_until_commit(commits, true).await.crash_and_restart().await;
    let runs = bed.runs().await;
    let has_started = runs[0].point_of_no_return.is_some();
    assert!(has_started || runs[0].finished.is_none(), "the start was never journalled");
    has_started
}

fn outcome(run: &Run) -> Option<Outcome> {
    run.finished.as_ref().map(|(outcome, ..)| *outcome)
}

async fn restart_after_attestations_expire(bed: EngineHarness) -> (EngineHarness, Run) {
    let bed = bed.crash_with_downtime(ATTESTATION_SECONDS + 100).await;
    let run = bed.wait_until_finished_or_parked(ATTESTATION_SECONDS).await;
    (bed, run)
}

/// The new cluster accepted a write. Then its host went down, and quorate with it. The run must park instead of rolling
/// back, which would lose that write.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn effective_start_is_never_rolled_back() {
    let bed = rebuild_until_commit(commits_until_member_start().await, false).await;
    assert!(bed.target.write_as_client(7), "the restored member serves");
    let data = bed.target.cluster_id_and_revision("m1");
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    let (bed, run) = restart_after_attestations_expire(bed).await;
    assert_eq!(bed.target.cluster_id_and_revision("m1"), data, "what was acknowledged is there");
    let parked = run.parked.expect("a person must look");
    assert!(parked.why.contains("WAL may have changed"), "{}", parked.why);
    assert!(parked.why.contains("the step is repeated"), "{}", parked.why);
    assert!(run.point_of_no_return.is_some());
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(900, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    assert_eq!(outcome(&bed.runs().await[0]), Some(Outcome::Succeeded), "nobody else starts it");
    assert!(bed.target.cluster_id_and_revision("m1") >= data, "what was acknowledged is there");
}

/// After the host's reboot, quorate comes up a few seconds before the member. The run must keep checking whether the
/// start took effect instead of parking at once.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn late_start_resolves_doubt() {
    let bed = rebuild_until_commit(commits_until_member_start().await, false).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    let bed = bed.crash_with_downtime(ATTESTATION_SECONDS + 100).await;
    bed.advance_secs(5).await;
    assert!(bed.runs().await[0].parked.is_none(), "it is asked about again");
    bed.target.set_member_state("m1", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(ATTESTATION_SECONDS).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{:?}", run.parked);
}

/// quorate crashes after journaling the start of the restored member, but before performing it. The restored directory
/// is unchanged, so no client can have been served from it. The attestations have expired by the restart, so the run
/// must roll back.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn ineffective_start_is_rolled_back() {
    let bed = rebuild_until_commit(commits_until_member_start().await, true).await;
    let (bed, run) = restart_after_attestations_expire(bed).await;
    let Some((Outcome::Undone, Some(failure), _)) = &run.finished else {
        panic!("{:?}", run.finished)
    };
    assert!(
        failure.message.contains("approval no longer applies"),
        "the attestations have expired: {failure}"
    );
    assert_eq!(bed.target.cluster_id_and_revision("m1").map(|(_, revision)| revision), Some(100));
    assert!(bed.target.is_member_running("m1"));
}

/// Runs a rebuild until the commit for starting the restored member hangs. The old majority is unreachable and attested
/// as lost.
async fn rebuild_until_start_commit() -> EngineHarness {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.advance_secs(11).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 7200).await.unwrap();
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    bed.gate.shut_after_record(SWAP_IN_DONE_RECORD);
    bed.approve(&run, None).await.unwrap();
    bed.gate.wait_until_shut().await;
    bed
}

/// The record of the step that starts the restored member.
async fn member_start_step(bed: &EngineHarness) -> StepRun {
    let runs = bed.runs().await;
    let row = runs[0].steps.iter().find(|(path, _)| path.to_string() == "start");
    row.expect("it was written down as started").1.clone()
}

/// The commit for the restored member's start takes ten minutes, and the old majority returns meanwhile. The evidence
/// for passing the point of no return is then stale, so the run must roll back instead of starting the member.
/// Covers requirements B5, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn returning_majority_prevents_delayed_start() {
    let bed = rebuild_until_start_commit().await;
    bed.advance_secs(300).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Up);
    }
    bed.advance_secs(300).await;
    bed.store.release();
    let run = bed.wait_until_finished_or_parked(1200).await;
    assert!(member_start_step(&bed).await.started);
    let ended = run.finished.as_ref().map(|(outcome, ..)| *outcome);
    assert!(matches!(ended, Some(Outcome::Undone | Outcome::Cancelled)), "{ended:?}");
    assert_eq!(
        bed.target.cluster_id_and_revision("m1").map(|(_, revision)| revision),
        Some(100),
        "the old data"
    );
    assert_eq!(bed.target.voters().len(), 3, "the old cluster");
}

/// The commit before the restored member's start takes ten minutes, but the cluster does not change meanwhile. The run
/// must probe again and then start the member.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn delayed_start_runs_after_fresh_probe() {
    let bed = rebuild_until_start_commit().await;
    let calls = bed.target.effect_count("host.service.start");
    bed.advance_secs(600).await;
    bed.store.release();
    let started = async |bed: &EngineHarness| bed.target.effect_count("host.service.start") > calls;
    bed.wait_until(300, "it is started", started).await;
    assert_eq!(member_start_step(&bed).await.attempts, 2, "the first try never began");
    assert!(bed.runs().await[0].point_of_no_return.is_some());
}

/// An action that timed out but could not be stopped is neither retried nor rolled back.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn still_running_action_parks_run() {
    let lags = FaultBehavior::Lags(Duration::from_hours(1));
    let target =
        three_member_cluster().fault(Fault::new(FaultedRequestKind::Act, "etcd.restore", lags));
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(1200).await;
    let parked = run.parked.expect("a person must look");
    assert!(parked.why.contains("Still running: etcd.restore"), "{}", parked.why);
    assert!(run.unwind.is_none());
    assert_eq!(bed.target.effect_count("host.service.start"), 0);
    bed.advance_secs(3600).await;
    assert_eq!(bed.target.effect_count("etcd.restore"), 1, "it took effect in the end");
}
