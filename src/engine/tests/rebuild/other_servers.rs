//! Two independent servers that watch one cluster.

use crate::harness::{EngineHarness, QUORUM_ALERT, sample_attribution, three_member_cluster};
use quorate_domain::{
    incident::IncidentOutcome, inventory::Mode, rules::action::ErrorKind, run::event::Outcome,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedMemberState;

/// Both servers receive the alert at the same moment and open an incident. Only one may pass the point of no return.
/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn only_one_server_rebuilds() {
    let target = three_member_cluster();
    let one = EngineHarness::start(target.clone(), Mode::Auto, 3).await;
    let other = EngineHarness::start(target, Mode::Auto, 3).await;
    one.advance_secs(30).await;
    one.target.set_member_state("m2", SimulatedMemberState::Gone);
    one.target.set_member_state("m3", SimulatedMemberState::Gone);
    one.send_alert(QUORUM_ALERT, &[], true).await;
    other.send_alert(QUORUM_ALERT, &[], true).await;
    one.wait_until(1800, "one server has rebuilt", async |one| {
        one.first_incident_outcome().await.or(other.first_incident_outcome().await).is_some()
    })
    .await;
    one.advance_secs(60).await;
    // The other server cannot tell the rebuild from a manual restore.
    let mut accepted = 0;
    for bed in [&one, &other] {
        let (cluster, said) = ("c1".into(), sample_attribution());
        let accept =
            OperatorCommand::AcceptHistory { cluster, attribution: said, are_others_off: false };
        accepted += usize::from(bed.command(accept).await.is_ok());
    }
    assert_eq!(accepted, 1);
    for bed in [&one, &other] {
        bed.wait_until(1800, "its incident closes", async |bed| {
            bed.first_incident_outcome().await.is_some()
        })
        .await;
    }
    let rebuilt = async |bed: &EngineHarness| {
        let runs = bed.runs().await;
        assert!(runs.iter().all(|run| run.parked.is_none()), "{runs:#?}");
        runs.iter().filter(|run| run.point_of_no_return.is_some()).count()
    };
    assert_eq!(rebuilt(&one).await + rebuilt(&other).await, 1);
    let (winner, waited) = if rebuilt(&one).await == 1 { (one, other) } else { (other, one) };
    assert_eq!(winner.first_incident_outcome().await, Some(IncidentOutcome::Recovered));
    // The server that rebuilds may start before the other's grace period ends, so the other may never confirm its
    // incident.
    let end = waited.first_incident_outcome().await;
    assert!(
        matches!(end, Some(IncidentOutcome::RecoveredByItself | IncidentOutcome::NotConfirmed)),
        "{end:?}"
    );
    let ends = waited.runs().await.into_iter().map(|run| run.finished.map(|(outcome, ..)| outcome));
    assert!(ends.into_iter().all(|end| end == Some(Outcome::Cancelled)), "it failed at nothing");
}

/// One server's run claims the cluster while it awaits approval, so a second server must not repair it. A denial
/// releases the claim, and the second server may then proceed.
/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn released_claim_lets_other_server_repair() {
    let target = three_member_cluster();
    let asking = EngineHarness::start(target.clone(), Mode::Propose, 3).await;
    let bed = EngineHarness::start(target, Mode::Auto, 3).await;
    bed.advance_secs(30).await;
    asking.lose_majority().await;
    let run = asking.wait_for_approval_request().await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_for_decision_reason(300, "conflict").await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
    asking.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    let end = bed.wait_until_finished_or_parked(900).await.finished.map(|(outcome, ..)| outcome);
    assert_eq!(end, Some(Outcome::Succeeded));
}

/// A claim on the cluster left by this server's earlier run must not fail the next attempt. Otherwise all attempts
/// would be used up, and the cluster would stay without a quorum for a day.
/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn own_stale_claim_costs_no_attempt() {
    let target = three_member_cluster().fail_nth_call("etcd.choose_survivor", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 3).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let first = bed.wait_until_finished_or_parked(900).await;
    bed.target.restore_stale_claim(first.id, bed.now());
    bed.wait_until(1800, "its incident closes", async |bed| {
        bed.first_incident_outcome().await.is_some()
    })
    .await;
    let ends: Vec<_> = bed.runs().await.into_iter().map(|run| run.finished.unwrap().0).collect();
    assert_eq!(ends, [Outcome::Undone, Outcome::Succeeded]);
}
