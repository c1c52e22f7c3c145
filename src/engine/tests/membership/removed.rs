//! A response adds a missing member only if one of quorate's own repairs left it out.

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, SimulatedMemberState};

const MEMBER_DOWN_RESPONSE: &str = "etcd-member-down";

async fn assert_member_stays_removed(bed: &EngineHarness, runs: usize) {
    bed.send_alert("etcdMembersDown", &[], true).await;
    let is_held =
        async |bed: &EngineHarness| bed.decision_reason(MEMBER_DOWN_RESPONSE).await == "removed";
    bed.wait_until(900, "the member is left out", is_held).await;
    assert_eq!(bed.runs().await.len(), runs);
}

#[tokio::test(start_paused = true)]
async fn removal_after_replacement_holds() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.target.set_member_state("m3", SimulatedMemberState::LeftOut);
    assert_member_stays_removed(&bed.crash_and_restart().await, 1).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn removed_member_blocks_nobody() {
    let members = vec!["m1", "m2", "m3", "m4", "m5"];
    let five = FakeTarget::from_members(&members).revision(100);
    let bed = EngineHarness::start_probed(
        five,
        HarnessConfig { members, ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    bed.target.set_member_state("m2", SimulatedMemberState::LeftOut);
    bed.advance_secs(30).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.set_member_state("m5", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    bed.attest("m5", 3600).await.unwrap();
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    // Close the incident and restart. A restart reduces finished runs to summaries, but must keep what is needed to
    // tell which members the rebuild left out.
    bed.wait_until(600, "the incident closes", async |bed| {
        bed.first_incident_outcome().await.is_some()
    })
    .await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(15).await;

    bed.target.set_member_state("m5", SimulatedMemberState::Stopped);
    assert_member_stays_removed(&bed, 2).await;
    let mut voters = bed.target.voters();
    voters.sort();
    assert_eq!(voters, ["m1", "m3", "m4", "m5"].map(quorate_domain::base::id::MemberName::from));
}

/// The rollback of the failed join removes a learner. Resuming must not make that look like an operator's removal.
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn member_rejoins_after_resumed_rebuild() {
    let promote = "etcd.member_promote";
    let target = three_member_cluster().fail_from_nth_call(promote, 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    bed.attest("m3", 3600).await.unwrap();
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.state(), bed.target.effect_count("etcd.member_remove")), ("parked", 1));

    bed.target.clear_action_faults(promote);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(5).await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(15).await;

    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "m3 rejoins", async |bed| bed.target.voters().len() == 3).await;
}
