//! A denial can snooze its incident, and a retry starts it again.

use std::time::Duration;

use super::problems::first_step;
use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{incident::IncidentOutcome, inventory::Mode, run::state::Run};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedNodeState;

async fn start() -> EngineHarness {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5", "n6"]);
    EngineHarness::start_probed(target, HarnessConfig::new(Mode::Propose)).await
}

/// Stops a node's kubelet, and waits for the request to restart it.
async fn fail_node(bed: &EngineHarness, node: &str) -> Run {
    let before = bed.runs().await.len();
    bed.target.set_node(node, SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeHeartbeatLost", &[("node", node)], true).await;
    wait_for_request(bed, before, 400).await
}

async fn wait_for_request(bed: &EngineHarness, index: usize, seconds: u64) -> Run {
    let asks = async |bed: &EngineHarness| {
        bed.runs().await.get(index).is_some_and(Run::is_awaiting_approval)
    };
    bed.wait_until(seconds, "a request", asks).await;
    bed.runs().await.swap_remove(index)
}

fn snooze(run: &Run, minutes: u64) -> OperatorCommand {
    OperatorCommand::Snooze(run.id, sample_attribution(), Duration::from_mins(minutes))
}

#[tokio::test(start_paused = true)]
async fn snooze_holds_one_incident_until_it_ends() {
    let bed = start().await;
    let denied = fail_node(&bed, "n4").await;
    bed.command(snooze(&denied, 20)).await.unwrap();
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(180).await;
    let decision = bed.incidents().await.remove(0).decision.unwrap();
    assert!(decision.text.contains("ann has snoozed the incident"), "{decision:?}");
    let other = fail_node(&bed, "n5").await;
    assert_ne!(other.incident, denied.incident);
    bed.advance_secs(600).await;
    assert_eq!(bed.runs().await.len(), 2);
    assert_eq!(wait_for_request(&bed, 2, 400).await.incident, denied.incident);
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn retry_ends_the_snooze() {
    let bed = start().await;
    let denied = fail_node(&bed, "n4").await;
    let retry = || OperatorCommand::Retry(denied.incident.unwrap(), sample_attribution());
    let refusal = bed.command(retry()).await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("has the open run {}", denied.id.short())), "{refusal}");

    bed.command(OperatorCommand::Deny(denied.id, sample_attribution())).await.unwrap();
    bed.advance_secs(10).await;
    bed.command(snooze(&denied, 240)).await.unwrap();
    bed.advance_secs(300).await;
    bed.command(retry()).await.unwrap();
    let again = wait_for_request(&bed, 1, 30).await;
    assert_eq!((again.incident, &again.plan.playbook), (denied.incident, &denied.plan.playbook));
    bed.approve(&again, None).await.unwrap();
    let is_closed = async |bed: &EngineHarness| bed.first_incident_outcome().await.is_some();
    bed.wait_until(900, "the incident closes", is_closed).await;
    assert!(bed.command(retry()).await.unwrap_err().to_string().contains("is closed"));
}

#[tokio::test(start_paused = true)]
async fn snooze_ends_with_its_incident() {
    let bed = start().await;
    let denied = fail_node(&bed, "n4").await;
    let refusal = bed.command(snooze(&denied, 31 * 24 * 60)).await.unwrap_err().to_string();
    assert!(refusal.contains("at most 30d"), "{refusal}");
    assert!(bed.runs().await[0].is_awaiting_approval());
    bed.command(snooze(&denied, 240)).await.unwrap();
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.send_alert("KubeNodeHeartbeatLost", &[("node", "n4")], false).await;
    let is_closed = async |bed: &EngineHarness| bed.first_incident_outcome().await.is_some();
    bed.wait_until(900, "the incident closes", is_closed).await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::RecoveredByItself));
    bed.advance_secs(300).await;
    assert_ne!(fail_node(&bed, "n4").await.incident, denied.incident);
}

#[tokio::test(start_paused = true)]
async fn one_retry_requests_the_repairs_of_a_dead_zone() {
    let names: [_; 20] = std::array::from_fn(|index| format!("n{}", index + 1));
    let rack = ["n4", "n5", "n6", "n7"];
    let target =
        three_member_cluster().nodes(names.each_ref().map(String::as_str)).zone("rack", rack);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    for node in rack {
        bed.target.set_node(node, SimulatedNodeState::Dead);
        bed.send_alert("KubeNodeHeartbeatLost", &[("node", node)], true).await;
    }
    let is_held =
        async |bed: &EngineHarness| bed.decision_reason("node-not-ready").await == "budget";
    bed.wait_until(400, "the limit holds the repairs", is_held).await;
    bed.advance_secs(20).await;
    let incident = bed.incidents().await[0].id;
    let advice = format!("{:?}", first_step(&bed).instructions);
    assert!(advice.contains("Retry("), "{advice}");
    let reply = bed.command(OperatorCommand::Retry(incident, sample_attribution())).await.unwrap();
    assert!(reply.text.contains("4 nodes"), "{}", reply.text);
    wait_for_request(&bed, 3, 60).await;
    bed.advance_secs(1200).await;
    assert_eq!(bed.target.effects(), []);
    for run in bed.runs().await {
        let why = run.approval_request.as_ref().and_then(|(_, ask)| ask.why()).unwrap();
        assert!(why.contains("4 of 4 nodes in zone rack"), "{why}");
        bed.approve(&run, None).await.unwrap();
    }
    let is_over =
        async |bed: &EngineHarness| bed.incidents().await.iter().all(|it| it.closed.is_some());
    bed.wait_until(900, "the nodes are repaired", is_over).await;
    assert_eq!(bed.runs().await.iter().map(Run::state).collect::<Vec<_>>(), ["succeeded"; 4]);
}
