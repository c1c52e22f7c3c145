//! A request that no longer applies is withdrawn, and one person's decision does not overwrite another's.

use std::time::Duration;

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
};
use quorate_domain::{base::attribution::Attribution, inventory::Mode, run::state::Run};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedMemberState;

async fn start() -> EngineHarness {
    EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose)).await
}

/// Waits for the request to start `m3`.
async fn stop_member() -> (EngineHarness, Run) {
    let bed = start().await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let request = wait_for_request(&bed, "etcd-start-members").await;
    (bed, request)
}

async fn wait_for_request(bed: &EngineHarness, playbook: &str) -> Run {
    let find = async |bed: &EngineHarness| {
        let mut runs = bed.runs().await.into_iter();
        runs.find(|run| run.is_awaiting_approval() && run.plan.playbook.as_str() == playbook)
    };
    bed.wait_until(300, playbook, async |bed| find(bed).await.is_some()).await;
    find(bed).await.unwrap()
}

async fn assert_withdrawn(bed: &EngineHarness, request: &Run, why: &str) {
    bed.advance_secs(30).await;
    let run = bed.runs().await.into_iter().find(|run| run.id == request.id).unwrap();
    assert_eq!(run.state(), "cancelled");
    let message = run.finished.unwrap().1.unwrap().message;
    assert!(message.contains(why), "{message}");
    bed.approve(request, None).await.unwrap_err();
}

fn second_person() -> Attribution {
    Attribution { by: "bob".into(), reason: "an old tab".into() }
}

#[tokio::test(start_paused = true)]
async fn pause_withdraws_a_request_without_spending_an_attempt() {
    let (bed, mut request) = stop_member().await;
    for _ in 0..4 {
        let (cluster, said) = ("c1".into(), sample_attribution());
        bed.command(OperatorCommand::Pause { cluster, attribution: said, duration: None })
            .await
            .unwrap();
        assert_withdrawn(&bed, &request, "Repairs are paused by ann").await;
        bed.command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await.unwrap();
        request = wait_for_request(&bed, "etcd-start-members").await;
    }
}

#[tokio::test(start_paused = true)]
async fn lost_member_is_replaced_instead_of_started() {
    for is_attested in [false, true] {
        let (bed, request) = stop_member().await;
        if is_attested {
            bed.attest("m3", 3600).await.unwrap();
        } else {
            bed.target.set_member_state("m3", SimulatedMemberState::Gone);
        }
        assert_withdrawn(&bed, &request, "m3 is permanently lost").await;
        wait_for_request(&bed, "etcd-replace-member").await;
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_reading_withdraws_nothing() {
    let (bed, request) = stop_member().await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unknown);
    bed.advance_secs(120).await;
    assert_eq!(wait_for_request(&bed, "etcd-start-members").await.id, request.id);
}

#[tokio::test(start_paused = true)]
async fn revoked_attestation_withdraws_the_rebuild() {
    let bed = start().await;
    bed.stop_and_attest_majority(3600).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let request = wait_for_request(&bed, "etcd-rebuild-hosts").await;
    let revoke = OperatorCommand::Revoke("c1".into(), "m2".into(), sample_attribution());
    bed.command(revoke).await.unwrap();
    assert_withdrawn(&bed, &request, "The attestation for m2 was revoked").await;
}

#[tokio::test(start_paused = true)]
async fn first_snooze_stands() {
    let (bed, request) = stop_member().await;
    let snooze =
        |said, hours| OperatorCommand::Snooze(request.id, said, Duration::from_hours(hours));
    bed.command(snooze(sample_attribution(), 48)).await.unwrap();
    for (said, hours) in [(second_person(), 1), (second_person(), 72), (sample_attribution(), 1)] {
        let refusal = bed.command(snooze(said, hours)).await.unwrap_err().to_string();
        assert!(refusal.contains("ann has snoozed the incident"), "{refusal}");
    }
    bed.command(snooze(sample_attribution(), 72)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn first_acknowledgement_stands() {
    let bed = start().await;
    bed.lose_majority().await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.wait_until_finished_or_parked(900).await;
    let loss = bed.read_cluster_state(|state| *state.losses.keys().next().unwrap()).await;
    for _ in 0..2 {
        bed.command(OperatorCommand::Ack(loss, sample_attribution())).await.unwrap();
    }
    let refusal = bed.command(OperatorCommand::Ack(loss, second_person())).await.unwrap_err();
    assert!(refusal.to_string().contains("ann has already acknowledged"), "{refusal}");
}
