//! Fencing while the monitoring is down, as when it ran on the dead node.

use std::time::Duration;

use super::{
    UNATTENDED_FENCING, assert_failed_with, assert_request_says, assert_succeeded, has_stopped,
    power_calls, wait_for_request, wait_for_run,
};
use crate::{
    decisions::policy::parse_policy,
    harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster},
};
use quorate_domain::{
    inventory::{Mode, Triggers},
    run::state::Run,
};
use quorate_sim::{
    Fault, FaultBehavior, FaultedRequestKind, SimulatedMachineState, SimulatedNodeState,
};

const ALERTMANAGER: &str = "http://alertmanager:9093";
const POLICY: &str = "[{playbooks: [node-fence, node-reboot], mode: auto}]";

const NO_UNHEALTHY_LIMIT: &str = "
apiVersion: quorate/v1
kind: Override
metadata: {name: no-unhealthy-limit, description: For a test.}
spec: {response: node-not-ready, guards: {max_unhealthy_nodes: 100%}}
";

/// Six nodes, of which the first three run etcd and the first two an API server. Alertmanager stops once it was read.
async fn start_and_lose_monitoring(policy: &str, own_rule: Option<&str>) -> EngineHarness {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5", "n6"]);
    let target = target.with_control_planes(["h-m1", "h-m2"]).with_power(["m2", "m3", "n4"]);
    target.set_alerts(Some(Vec::new()));
    target.set_control_targets(&[(ALERTMANAGER, true)]);
    let own_rule = own_rule.map(|text| vec![("own.yaml".to_owned(), text.to_owned())]);
    let config = HarnessConfig {
        policy: parse_policy(policy),
        rules: own_rule.map(|own| [shipped_rules(), own].concat()),
        triggers: Triggers::Both,
        alertmanager: true,
        ..HarnessConfig::new(Mode::Propose)
    };
    let bed = EngineHarness::start_probed(target, config).await;
    bed.advance_secs(90).await;
    bed.target.set_alerts(None);
    bed.target.set_control_targets(&[(ALERTMANAGER, false)]);
    bed
}

async fn wait_for_request_or_end(bed: &EngineHarness) -> Run {
    wait_for_run(bed, "node-fence", |run| run.is_awaiting_approval() || has_stopped(run)).await
}

async fn assert_fence_asks(bed: &EngineHarness, node: &str) {
    bed.target.set_machine_state(node, SimulatedMachineState::Hung);
    assert_request_says(&wait_for_request_or_end(bed).await, "quorate cannot reach");
    assert_eq!(power_calls(bed), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn policy_fences_a_worker_unattended() {
    let bed = start_and_lose_monitoring(POLICY, None).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    assert_succeeded(&wait_for_request_or_end(&bed).await);
    assert_eq!(power_calls(&bed), ["power.off h-n4", "power.on h-n4"]);
}

#[tokio::test(start_paused = true)]
async fn override_is_not_enough() {
    let bed = start_and_lose_monitoring("[]", Some(UNATTENDED_FENCING)).await;
    assert_fence_asks(&bed, "n4").await;
}

#[tokio::test(start_paused = true)]
async fn control_plane_and_etcd_nodes_ask() {
    for node in ["n2", "n3"] {
        assert_fence_asks(&start_and_lose_monitoring(POLICY, None).await, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn unresponsive_control_target_asks() {
    let bed = start_and_lose_monitoring(POLICY, None).await;
    bed.target.set_control_targets(&[(ALERTMANAGER, false), ("a:22", true), ("b:22", false)]);
    assert_fence_asks(&bed, "n4").await;
}

#[tokio::test(start_paused = true)]
async fn stale_leases_of_other_nodes_ask() {
    let bed = start_and_lose_monitoring(POLICY, Some(NO_UNHEALTHY_LIMIT)).await;
    for node in ["n5", "n6", "n7", "n8"] {
        bed.target.set_node(node, SimulatedNodeState::Dead);
    }
    assert_fence_asks(&bed, "n4").await;
}

#[tokio::test(start_paused = true)]
async fn reboot_asks() {
    let bed = start_and_lose_monitoring(POLICY, None).await;
    bed.target.set_node_condition("n4", "KernelDeadlock", true);
    assert_request_says(&wait_for_request(&bed, "node-reboot").await, "quorate cannot reach");
}

/// The run starts unattended, and its evidence weakens before the power-off.
#[tokio::test(start_paused = true)]
async fn evidence_is_checked_again_before_the_power_off() {
    let bed = start_and_lose_monitoring(POLICY, None).await;
    let late = FaultBehavior::Late(Duration::from_secs(10));
    let fault = Fault::new(FaultedRequestKind::Act, "kubernetes.cordon", late);
    bed.target.add_fault(fault.from_nth_call(1));
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    let has_cordoned = async |bed: &EngineHarness| !bed.target.cordons_by_runs().is_empty();
    bed.wait_until(300, "n4 is cordoned", has_cordoned).await;
    bed.target.set_control_targets(&[(ALERTMANAGER, false), ("a:22", true), ("b:22", false)]);
    assert_failed_with(&wait_for_request_or_end(&bed).await, "does not respond");
    assert_eq!(power_calls(&bed), [""; 0]);
}
