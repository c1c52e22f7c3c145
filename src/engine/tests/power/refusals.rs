//! The limits on which machines are switched off, for shipped and custom playbooks.

use super::{
    approve_and_wait_for_end, assert_failed_with, assert_succeeded, cluster_with_nodes, lose_n4,
    power_calls, start, start_with_rule, wait_for_end, wait_for_request,
};
use crate::{
    harness::{EngineHarness, HarnessConfig},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::inventory::Mode;
use quorate_sim::{SimulatedControllerState, SimulatedMachineState, SimulatedMemberState};

/// A playbook that names no node and asks for no safety check.
const SWITCH_OFF: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: switch-off, description: For a test.}
spec:
  destroys: nothing
  params: {host: {type: host, required: true}}
  steps:
    - name: ask
      approve: {show: [commands]}
    - name: power_off
      power.off: {host: "${params.host}"}
"#;

/// After the restart, the controller no longer identifies its machine, so only the stored mismatch shows the mistake.
#[tokio::test(start_paused = true)]
async fn stored_mismatch_survives_restart() {
    let bed = start(cluster_with_nodes().with_wrong_controller("n4", "n5")).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed.target.set_controller_state("n4", SimulatedControllerState::Unidentified);
    let bed = bed.crash_and_restart().await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    assert_failed_with(&wait_for_end(&bed, "node-fence").await, "may belong to another machine");
    assert_eq!(power_calls(&bed), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn own_machine_is_refused() {
    let bed = start_with_rule(cluster_with_nodes(), SWITCH_OFF).await;
    bed.target.protect_host("n4", "quorate runs on it");
    start_manual_run_with(&bed, "switch-off", &[("host", "h-n4")], &[]).await.unwrap();
    assert_failed_with(&approve_and_wait_for_end(&bed, "switch-off").await, "quorate runs on it");
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    assert_failed_with(&wait_for_end(&bed, "node-fence").await, "quorate runs on it");
    assert_eq!(power_calls(&bed), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn host_needed_for_quorum_is_refused() {
    for (playbook, param) in [("node-reboot", ("node", "n3")), ("switch-off", ("host", "h-m3"))] {
        let bed = start_with_rule(cluster_with_nodes().with_power(["m3"]), SWITCH_OFF).await;
        bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
        bed.advance_secs(30).await;
        start_manual_run_with(&bed, playbook, &[param], &[]).await.unwrap();
        let run = approve_and_wait_for_end(&bed, playbook).await;
        assert_failed_with(&run, "etcd needs m3 on h-m3 for its quorum");
        assert_eq!(power_calls(&bed), [""; 0], "{playbook}");
    }
}

/// Only the endpoints of etcd are known, and the node has no control plane label, as on RKE2.
#[tokio::test(start_paused = true)]
async fn etcd_node_needed_for_quorum_is_not_rebooted() {
    let target = cluster_with_nodes();
    target.set_node_labels("n3", [("node-role.kubernetes.io/etcd", "true")]);
    let config = HarnessConfig { endpoints_only: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(target, config).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(30).await;
    bed.target.set_node_condition("n3", "KernelDeadlock", true);
    bed.send_alert("KubeNodeProblem", &[("node", "n3")], true).await;
    bed.advance_secs(900).await;
    assert!(bed.runs().await.iter().all(|run| run.plan.playbook.as_str() != "node-reboot"));
    start_manual_run_with(&bed, "node-reboot", &[("node", "n3")], &[]).await.unwrap();
    assert_failed_with(&approve_and_wait_for_end(&bed, "node-reboot").await, "for its quorum");
    assert_eq!(power_calls(&bed), [""; 0]);

    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    wait_for_request(&bed, "node-reboot").await;
}

#[tokio::test(start_paused = true)]
async fn power_off_counts_against_budget() {
    let bed = start_with_rule(cluster_with_nodes(), SWITCH_OFF).await;
    start_manual_run_with(&bed, "switch-off", &[("host", "h-n4")], &[]).await.unwrap();
    assert_succeeded(&approve_and_wait_for_end(&bed, "switch-off").await);
    // The node still appears ready at first. It must count until it is really back.
    for seconds in [0, 120] {
        bed.advance_secs(seconds).await;
        let counted = bed.read_cluster_state(|state| state.disruptions.nodes.contains_key("n4"));
        assert!(counted.await, "after {seconds} s");
    }
}
