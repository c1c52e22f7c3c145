//! Manual changes while quorate is down or stalled, just before a call starts.

use std::time::Duration;

use crate::{
    harness::{
        EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
    },
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    base::id::RunId,
    inventory::Mode,
    rules::{
        action::{Call, ErrorKind},
        expr::Value,
    },
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState,
};
use quorate_targets::{Deadline, Target as _};

/// The promotion failed and the run was about to stop the learner, when an operator promoted it by hand. After a
/// restart, the run must not stop the new voter.
/// Covers requirements E6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn manually_promoted_learner_is_not_stopped() {
    let target = three_member_cluster().fail_nth_call("etcd.member_promote", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let late = FaultBehavior::Late(Duration::from_secs(10));
    bed.target.add_fault(Fault::new(FaultedRequestKind::Act, "host.service.start", late.clone()));
    bed.wait_until(900, "it is started", async |bed| bed.target.was_fault_triggered(&late)).await;
    let hangs = FaultBehavior::Hangs(FaultTiming::Before);
    bed.target.add_fault(
        Fault::new(FaultedRequestKind::Act, "host.service.stop", hangs.clone()).from_nth_call(1),
    );
    bed.wait_until(60, "it is to be stopped", async |bed| bed.target.was_fault_triggered(&hangs))
        .await;
    bed.target.clear_action_faults("host.service.stop");
    let added =
        bed.runs().await[0].step("join[m3].again.add").unwrap().output().unwrap()["id"].clone();
    let args = [("id".to_owned(), Value::from_json(&added).unwrap())].into();
    let call = Call::new("etcd.member_promote", args, RunId(uuid::Uuid::nil()), bed.now());
    bed.target.act(&call, &Value::Null, &Deadline::after(Duration::from_secs(5))).await.unwrap();
    let stops = bed.target.effect_count("host.service.stop");
    let bed = bed.crash_and_restart().await;
    bed.wait_until_finished_or_parked(600).await;
    assert_eq!(bed.target.effect_count("host.service.stop"), stops);
}

/// Covers requirements E6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn returned_voter_is_not_removed() {
    assert_returning_member_kept(
        FaultedRequestKind::Act,
        FaultBehavior::Hangs(FaultTiming::Before),
    )
    .await;
    assert_returning_member_kept(
        FaultedRequestKind::Act,
        FaultBehavior::Fails(ErrorKind::UnhealthyCluster),
    )
    .await;
    assert_returning_member_kept(
        FaultedRequestKind::Before,
        FaultBehavior::Fails(ErrorKind::Unavailable),
    )
    .await;
}

async fn assert_returning_member_kept(ask: FaultedRequestKind, wrong: FaultBehavior) {
    let members = ["m1", "m2", "m3", "m4", "m5"];
    let fault = Fault::new(ask, "etcd.member_remove", wrong.clone()).from_nth_call(2);
    let target = FakeTarget::new(members).with_cluster_name("c1").revision(100).fault(fault);
    let bed = EngineHarness::start_probed(
        target,
        HarnessConfig { members: members.into(), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    bed.target.set_member_state("m4", SimulatedMemberState::Gone);
    bed.target.set_member_state("m5", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    bed.attest("m5", 3600).await.unwrap();
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "it is to be removed", async |bed| bed.target.was_fault_triggered(&wrong))
        .await;
    bed.target.clear_action_faults("etcd.member_remove");
    bed.target.set_member_state("m5", SimulatedMemberState::Up);
    let bed = bed.crash_with_downtime(20).await;
    assert_eq!(bed.wait_until_finished_or_parked(600).await.state(), "succeeded");
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 1);
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn pause_cancels_run_before_first_change() {
    assert_pause_cancels_run(FaultedRequestKind::Act, "host.service.look").await;
    assert_pause_cancels_run(FaultedRequestKind::Before, "host.service.start").await;
}

async fn assert_pause_cancels_run(ask: FaultedRequestKind, action: &str) {
    let late = FaultBehavior::Late(Duration::from_secs(3));
    let target =
        three_member_cluster().fault(Fault::new(ask, action, late.clone()).from_nth_call(1));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.stop_majority_and_alert().await;
    bed.wait_until(600, "it looks", async |bed| bed.target.was_fault_triggered(&late)).await;
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    })
    .await
    .unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "cancelled");
    assert_eq!(bed.target.effect_count("host.service.start"), 0);
}

/// A run journals that it is starting the stopped members. Before any start takes effect, an operator pauses repairs
/// and quorate crashes. After the restart, the run must be cancelled instead of retrying the starts.
/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn pause_cancels_journaled_starts_after_crash() {
    let hangs = FaultBehavior::Hangs(FaultTiming::Before);
    let target = three_member_cluster().fault(
        Fault::new(FaultedRequestKind::Act, "host.service.start", hangs.clone()).from_nth_call(1),
    );
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.stop_majority_and_alert().await;
    bed.wait_until(600, "they are to be started", async |bed| {
        bed.target.was_fault_triggered(&hangs)
    })
    .await;
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    })
    .await
    .unwrap();
    bed.target.clear_action_faults("host.service.start");
    let bed = bed.crash_and_restart().await;
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "cancelled");
    assert_eq!(bed.target.effect_count("host.service.start"), 0);
}

/// quorate's disk hangs while the run is only reading a host, and another member stops meanwhile. The run must notice
/// and end before it masks anything.
/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn stall_during_reads_rechecks_cluster() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.gate.shut_after_record("\"step\":\"place.unit\"");
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.gate.wait_until_shut().await;
    bed.advance_secs(1).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(15).await;
    bed.store.release();
    let run = bed.wait_until_finished_or_parked(600).await;
    assert_eq!((run.state(), bed.target.effect_count("host.service.mask")), ("cancelled", 0));
}

/// The voter's removal is the point of no return, and every attempt so far has failed. If the voter returns, a resume
/// must cancel the run instead of removing it.
/// Covers requirements E6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resumed_removal_spares_returned_voter() {
    let target =
        three_member_cluster().fail_from_nth_call("etcd.member_remove", 1, ErrorKind::Unavailable);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(30).await;
    bed.attest("m3", 3600).await.unwrap();
    bed.send_alert("etcdMembersDown", &[], true).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.state(), "parked");
    bed.target.clear_action_faults("etcd.member_remove");
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(5).await;
    assert_eq!(bed.wait_until_finished_or_parked(600).await.state(), "cancelled");
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 0);
    assert!(!bed.target.has_leftover_changes("m3"));
}

/// quorate restarts after the run's timeout has passed. The member that joined before the crash must not be removed.
/// Covers requirements E21, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn joined_member_survives_long_downtime() {
    let target = three_member_cluster().hang_nth_call("etcd.member_promote", 1, FaultTiming::After);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "it votes", async |bed| bed.target.voters().len() == 3).await;
    let bed = bed.crash_with_downtime(7200).await;
    bed.wait_until_finished_or_parked(600).await;
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 0);
    assert!(bed.target.is_member_running("m3") && !bed.target.has_leftover_changes("m3"));
}

/// quorate's disk hangs for longer than `verify` may take. The run must still succeed.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn stall_does_not_time_out_verify() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.gate.shut_after_record("sentinel_read");
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.gate.wait_until_shut().await;
    bed.advance_secs(90).await;
    bed.store.release();
    assert_eq!(bed.wait_until_finished_or_parked(600).await.state(), "succeeded");
}

/// Covers requirement E13 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn diverged_joiner_is_removed() {
    let late = FaultBehavior::Late(Duration::from_secs(3));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Before,
        "etcd.compare",
        late.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::LeftOut);
    bed.advance_secs(30).await;
    start_manual_run_with(&bed, "etcd-rejoin-member", &[("member", "m3")], &[]).await.unwrap();
    bed.wait_until(900, "they are to be compared", async |bed| {
        bed.target.was_fault_triggered(&late)
    })
    .await;
    drop(bed.target.clone().diverged("m3"));
    assert_ne!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    assert_eq!(bed.target.voters().len(), 2);
    assert!(!bed.target.is_member_running("m3") && !bed.target.has_leftover_changes("m3"));
}

/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn early_rejoin_yields_to_quorum_repair() {
    let late = FaultBehavior::Late(Duration::from_secs(3));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "host.service.mask",
        late.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "it is masked", async |bed| bed.target.was_fault_triggered(&late)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(300, "m2 is started", async |bed| bed.target.is_member_running("m2")).await;
}
