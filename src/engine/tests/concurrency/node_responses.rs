//! What a node's repair keeps from other repairs, also while its machine boots.

use super::{
    OWN_RULES, cell, cluster, config, config_with_budget, cordoned, fail_nodes, has_succeeded,
    most_at_once, rules, send_disk_alert, send_worn_alert, slow, wait_for_runs, was_open_at,
};
use crate::harness::{EngineHarness, HarnessConfig};
use quorate_domain::{inventory::Mode, run::state::Run};
use quorate_sim::SimulatedMachineState;

/// `worn-node` has no `concurrency` and runs `playbook`. Two nodes may be out of service at once.
fn config_without_concurrency(playbook: &str) -> HarnessConfig {
    let own = OWN_RULES.replace("  concurrency: 3\n", "").replace("node-drain", playbook);
    HarnessConfig { rules: Some(rules(&own, 2)), ..config_with_budget(2, 10) }
}

#[tokio::test(start_paused = true)]
async fn response_without_concurrency_locks_its_node_and_takes_turns() {
    let target = cluster(8).fault(slow("kubernetes.drain", 100));
    let bed = EngineHarness::start_probed(target, config_without_concurrency("node-drain")).await;
    send_worn_alert(&bed, "n4", true).await;
    send_worn_alert(&bed, "n5", true).await;
    wait_for_runs(&bed, 1, |_| true).await;
    fail_nodes(&bed, [8]).await;
    let is_drain = |run: &Run| run.plan.playbook.as_str() == "node-drain";
    let drains = wait_for_runs(&bed, 2, |run| is_drain(run) && has_succeeded(run)).await;
    let restart = wait_for_runs(&bed, 1, |run| !is_drain(run)).await.remove(0);
    assert_eq!(most_at_once(&drains), 1);
    assert!(was_open_at(&drains[0], restart.started_at));
}

/// The most of these nodes that are cordoned at once while each is rebooted.
async fn most_rebooted_at_once(mode: Mode, nodes: &[&str]) -> usize {
    let config = HarnessConfig { mode, ..config_without_concurrency("node-reboot") };
    let bed = EngineHarness::start_probed(cluster(8).fault(slow("host.reboot", 100)), config).await;
    for node in nodes {
        send_worn_alert(&bed, node, true).await;
    }
    if mode == Mode::Propose {
        for run in wait_for_runs(&bed, nodes.len(), Run::is_awaiting_approval).await {
            bed.approve(&run, None).await.unwrap();
        }
    }
    let most = std::cell::Cell::new(0);
    bed.wait_until(900, "every node has rebooted", async |bed| {
        most.set(most.get().max(cordoned(bed).len()));
        cell(bed).state.runs.values().filter(|run| has_succeeded(run)).count() >= nodes.len()
    })
    .await;
    most.get()
}

#[tokio::test(start_paused = true)]
async fn booting_worker_keeps_only_its_share_of_the_budget() {
    for mode in [Mode::Auto, Mode::Propose] {
        assert_eq!(most_rebooted_at_once(mode, &["n4", "n5", "n6"]).await, 2, "{mode:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn booting_control_plane_node_keeps_the_control_plane() {
    assert_eq!(most_rebooted_at_once(Mode::Auto, &["n1", "n2"]).await, 1);
}

#[tokio::test(start_paused = true)]
async fn repair_that_waits_for_a_boot_holds_up_no_other() {
    // A host that is known only while the run works locks the whole cluster.
    let own = OWN_RULES.replace(
        "host.run: {host: \"${params.host}\"",
        "host.run: {host: \"${etcd.has_quorum ? params.host : 'h-m1'}\"",
    );
    let bed = EngineHarness::start_probed(cluster(8).with_power(["n4"]), config(&own)).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Broken);
    bed.send_alert("KubeNodeHeartbeatLost", &[("node", "n4")], true).await;
    let fence = bed.wait_for_approval_request().await;
    bed.approve(&fence, None).await.unwrap();
    send_disk_alert(&bed, "n5", true).await;
    bed.advance_secs(400).await;
    fail_nodes(&bed, [6]).await;
    let restart = wait_for_runs(&bed, 1, has_succeeded).await.remove(0);
    assert!(restart.plan.nodes.contains_key("n6"));
    assert!(cell(&bed).state.runs[&fence.id].is_active());
}
