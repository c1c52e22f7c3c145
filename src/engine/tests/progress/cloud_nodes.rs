//! Nodes that a cloud has stopped, is reclaiming or has deleted.

use super::{
    cell, cluster, problem_kinds, start, wait_for_request, wait_for_run, wait_until_nothing_is_left,
};
use crate::harness::{EngineHarness, sample_attribution};
use quorate_domain::{cell::problems::ProblemKind, inventory::Mode, node::verdict::NodeVerdict};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{SimulatedMachineState, SimulatedNodeState};

const SHUTDOWN_TAINT: &str = "node.cloudprovider.kubernetes.io/shutdown";

fn stop_machine(bed: &EngineHarness, node: &str, taint: &str) {
    bed.target.set_machine_state(node, SimulatedMachineState::Off);
    bed.target.taint(node, taint);
}

fn verdict(bed: &EngineHarness, node: &str) -> NodeVerdict {
    cell(bed).node(node).unwrap().verdict
}

#[tokio::test(start_paused = true)]
async fn deallocated_nodes_leave_room_for_a_dead_one() {
    let bed = start(cluster(20).with_power(["n4", "n9"]), Mode::Auto).await;
    for node in (9..=20).map(|nth| format!("n{nth}")) {
        bed.target.set_stateful_pod(&node, false);
        stop_machine(&bed, &node, SHUTDOWN_TAINT);
    }
    bed.advance_secs(300).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(300).await;
    assert_eq!((bed.incidents().await.len(), problem_kinds(&bed)), (0, Vec::new()));
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    assert!(wait_for_request(&bed, "node-fence").await.plan.nodes.contains_key("n4"));
    assert_eq!(bed.incidents().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn stopped_node_with_pods_or_a_control_plane_is_a_fault() {
    for node in ["n4", "n3"] {
        let bed = start(cluster(6), Mode::Propose).await;
        stop_machine(&bed, node, SHUTDOWN_TAINT);
        bed.advance_secs(120).await;
        assert_eq!(verdict(&bed, node), NodeVerdict::Unreachable, "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn probes_honour_the_taints_that_the_alert_rules_exempt() {
    let rules = include_str!("../../../../rules/alerts/kubernetes.yaml");
    let lists = rules.split("kube_node_spec_taint{key=~\"").skip(1);
    let taints: Vec<_> =
        lists.flat_map(|rest| rest.split('"').next().unwrap().split('|')).collect();
    assert!(taints.contains(&"cloud.google.com/impending-node-termination"), "{taints:?}");
    let bed = start(cluster(6), Mode::Auto).await;
    let nodes: Vec<_> = (7..).map(|nth| format!("n{nth}")).zip(taints).collect();
    for (node, taint) in &nodes {
        bed.target.set_node(node, SimulatedNodeState::Dead);
        bed.target.taint(node, taint);
    }
    bed.advance_secs(300).await;
    for (node, taint) in &nodes {
        assert_eq!(verdict(&bed, node), NodeVerdict::Excluded, "{taint}");
    }
    assert_eq!(bed.incidents().await.len(), 0);
}

/// Approves the fence of `n4`, whose machine does not boot, and waits until it is switched on.
async fn fence_broken_machine() -> EngineHarness {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Broken);
    bed.approve(&wait_for_request(&bed, "node-fence").await, None).await.unwrap();
    let is_on = async |bed: &EngineHarness| bed.target.effect_count("power.on") > 0;
    bed.wait_until(120, "n4 is switched on", is_on).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn fenced_node_is_not_left_out() {
    let bed = fence_broken_machine().await;
    bed.target.taint("n4", SHUTDOWN_TAINT);
    let run = wait_for_run(&bed, "node-fence", |run| run.parked.is_some()).await;
    let reason = sample_attribution();
    bed.command(OperatorCommand::Abandon(run.id, reason)).await.unwrap();
    bed.advance_secs(120).await;
    assert_eq!(verdict(&bed, "n4"), NodeVerdict::Unreachable);
    assert!(problem_kinds(&bed).contains(&ProblemKind::NodeDown));
}

#[tokio::test(start_paused = true)]
async fn deleted_node_ends_its_fence() {
    let bed = fence_broken_machine().await;
    bed.target.delete_node("n4");
    bed.advance_secs(30).await;
    let (_, failure, _) = bed.runs().await.remove(0).finished.expect("the run has ended");
    assert!(failure.unwrap().message.contains("n4 was deleted"));
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
async fn deleted_node_ends_its_reboot() {
    let bed = start(cluster(6), Mode::Auto).await;
    bed.target.set_node_condition("n4", "KernelDeadlock", true);
    bed.approve(&wait_for_request(&bed, "node-reboot").await, None).await.unwrap();
    let has_rebooted = async |bed: &EngineHarness| bed.target.effect_count("host.reboot") > 0;
    bed.wait_until(120, "n4 reboots", has_rebooted).await;
    bed.target.delete_node("n4");
    bed.advance_secs(30).await;
    assert!(bed.runs().await[0].finished.is_some());
    wait_until_nothing_is_left(&bed).await;
}
