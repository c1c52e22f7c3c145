//! The disruption budget and the circuit breaker.

use super::{
    OWN_RULES, cell, cluster, config, config_with_budget, cordoned, has_succeeded, send_worn_alert,
    wait_for_runs, wait_until_queued,
};
use crate::{
    harness::{EngineHarness, HarnessConfig, sample_attribution},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{cell::admit::queue::QueueReason, inventory::Mode, run::state::Run};
use quorate_engine::commands::OperatorCommand;

fn is_breaker_open(bed: &EngineHarness) -> bool {
    cell(bed).disruption_status(bed.now()).breaker.is_some()
}

/// Fires a false alert for each of twenty nodes, whose default budget is two, and waits until the breaker trips.
async fn start_false_alarm() -> EngineHarness {
    let bed = EngineHarness::start_probed(cluster(20), config(OWN_RULES)).await;
    for nth in (1..=20).rev() {
        send_worn_alert(&bed, &format!("n{nth}"), true).await;
    }
    bed.wait_until(300, "the breaker trips", async |bed| is_breaker_open(bed)).await;
    bed
}

/// Starts with a budget of `nodes`, and drains `n4` unattended. `n4` and `n5` are in one zone, and `n6` in another.
async fn start_with_drained_node(nodes: usize) -> EngineHarness {
    let target = cluster(8).zone("a", ["n4", "n5"]).zone("b", ["n6"]);
    let bed = EngineHarness::start_probed(target, config_with_budget(nodes, 10)).await;
    send_worn_alert(&bed, "n4", true).await;
    wait_for_runs(&bed, 1, has_succeeded).await;
    send_worn_alert(&bed, "n4", false).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn false_alert_stays_within_budget() {
    let bed = start_false_alarm().await;
    wait_for_runs(&bed, 15, Run::is_awaiting_approval).await;
    assert_eq!((cordoned(&bed).len(), bed.target.effect_count("kubernetes.drain")), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn breaker_survives_restart_until_reset() {
    let bed = start_false_alarm().await.crash_and_restart().await;
    bed.advance_secs(60).await;
    assert!(is_breaker_open(&bed));
    bed.command(OperatorCommand::ResetBreaker("c1".into(), sample_attribution())).await.unwrap();
    bed.advance_secs(30).await;
    assert!(!is_breaker_open(&bed));
    assert_eq!(cordoned(&bed).len(), 2, "the budget still applies");
}

#[tokio::test(start_paused = true)]
async fn approved_run_may_exceed_budget() {
    let bed = start_with_drained_node(1).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n5")], &[]).await.unwrap();
    let run = wait_for_runs(&bed, 1, Run::is_awaiting_approval).await.remove(0);
    let why = run.approval_request.clone().unwrap().1.why().unwrap();
    assert!(why.contains("Approving exceeds the budget."), "{why}");
    bed.approve(&run, None).await.unwrap();
    wait_for_runs(&bed, 2, has_succeeded).await;
    assert_eq!(cordoned(&bed), ["n4", "n5"]);
}

#[tokio::test(start_paused = true)]
async fn one_zone_is_disrupted_at_a_time() {
    let bed = start_with_drained_node(5).await;
    send_worn_alert(&bed, "n6", true).await;
    send_worn_alert(&bed, "n5", true).await;
    wait_for_runs(&bed, 2, has_succeeded).await;
    let text = wait_until_queued(&bed, "n6").await.text();
    assert!(text.contains("one zone at a time"), "{text}");
    assert_eq!(cordoned(&bed), ["n4", "n5"]);
}

#[tokio::test(start_paused = true)]
async fn uncordoned_node_frees_budget() {
    let bed = start_with_drained_node(1).await;
    send_worn_alert(&bed, "n5", true).await;
    assert_eq!(wait_until_queued(&bed, "n5").await.reason(), QueueReason::Budget);
    bed.target.uncordon("n4");
    wait_for_runs(&bed, 2, has_succeeded).await;
    assert_eq!(cordoned(&bed), ["n5"]);
}

#[tokio::test(start_paused = true)]
async fn cordon_in_rollback_counts_against_budget() {
    let own = OWN_RULES.replace("playbook: node-drain", "playbook: give-up")
        + r#"
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: give-up, description: Cordons the node if its repair fails.}
spec:
  destroys: nothing
  params: {node: {type: node, required: true}}
  steps:
    - name: repair
      host.run: {host: "${hosts.of_node(params.node)}", argv: [/bin/repair], changes: service}
      undo: [{kubernetes.cordon: {node: "${params.node}"}}]
    - {name: fail, expect: {that: 'false', message: Failed.}}
"#;
    let bed = EngineHarness::start_probed(cluster(20), config(&own)).await;
    for nth in 4..=12 {
        send_worn_alert(&bed, &format!("n{nth}"), true).await;
    }
    wait_for_runs(&bed, 7, Run::is_awaiting_approval).await;
    assert!(is_breaker_open(&bed));
    assert_eq!(cordoned(&bed).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn resolved_alert_withdraws_request_for_ready_node() {
    let own =
        OWN_RULES.replace("'signals.worn.firing > 0 && !nodes[subject.node].cordoned'", "'true'");
    let setup = HarnessConfig { mode: Mode::Propose, ..config(&own) };
    let bed = EngineHarness::start_probed(cluster(6), setup).await;
    send_worn_alert(&bed, "n4", true).await;
    wait_for_runs(&bed, 1, Run::is_awaiting_approval).await;
    send_worn_alert(&bed, "n4", false).await;
    bed.advance_secs(300).await;
    let states: Vec<_> = bed.runs().await.iter().map(Run::state).collect();
    assert_eq!(states, ["cancelled"]);
    assert_eq!(cell(&bed).state.open_incidents().count(), 0);
}
