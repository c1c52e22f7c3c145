//! Fencing of a node whose machine is dead.

use super::{
    UNATTENDED_FENCING, approve_and_wait_for_end, assert_request_says, assert_succeeded, calls_of,
    cluster_with_nodes, lose_n4, playbooks_of_runs, power_calls, start, start_with_rule,
    wait_for_end, wait_for_request,
};
use crate::harness::sample_attribution;
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{SimulatedControllerState, SimulatedMachineState};

#[tokio::test(start_paused = true)]
async fn fencing_asks_in_auto_mode() {
    let bed = start(cluster_with_nodes()).await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    wait_for_request(&bed, "node-fence").await;
    bed.advance_secs(60).await;
    assert_eq!(bed.target.effects(), []);
    assert_succeeded(&approve_and_wait_for_end(&bed, "node-fence").await);
    assert_eq!(power_calls(&bed), ["power.off h-n4", "power.on h-n4"]);
}

#[tokio::test(start_paused = true)]
async fn override_fences_unattended_in_order() {
    let bed = start_with_rule(cluster_with_nodes(), UNATTENDED_FENCING).await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    let run = wait_for_end(&bed, "node-fence").await;
    assert_succeeded(&run);
    assert_eq!(run.approval, None);
    let expected = [
        "kubernetes.cordon n4",
        "power.off h-n4",
        "kubernetes.taint n4",
        "kubernetes.await_pods_gone n4",
        "kubernetes.untaint n4",
        "power.on h-n4",
        "kubernetes.uncordon n4",
    ];
    let actions = expected.map(|call| call.split_once(' ').unwrap().0);
    assert_eq!(calls_of(&bed, &actions), expected);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
    assert_eq!(bed.target.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn unidentified_machine_needs_approval() {
    let target = cluster_with_nodes();
    target.set_controller_state("n4", SimulatedControllerState::Unidentified);
    let bed = start_with_rule(target, UNATTENDED_FENCING).await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    let run = wait_for_request(&bed, "node-fence").await;
    assert_request_says(&run, "Nothing shows that the configured power controller belongs to h-n4");
    let warnings =
        run.approval_request.as_ref().unwrap().1.summary.as_ref().unwrap().warnings.join("\n");
    assert!(warnings.contains("may cut the power of h-n4"), "{warnings}");
    assert_eq!(power_calls(&bed), [""; 0]);
    assert_succeeded(&approve_and_wait_for_end(&bed, "node-fence").await);
}

#[tokio::test(start_paused = true)]
async fn unreachable_controller_leads_to_drain() {
    let bed = start(cluster_with_nodes()).await;
    bed.target.set_controller_state("n4", SimulatedControllerState::Unreachable);
    lose_n4(&bed, SimulatedMachineState::Off).await;
    wait_for_request(&bed, "node-drain").await;
    assert_eq!(playbooks_of_runs(&bed).await, ["node-drain"]);
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn controller_lost_after_request_is_not_off() {
    let bed = start(cluster_with_nodes()).await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    wait_for_request(&bed, "node-fence").await;
    bed.target.set_controller_state("n4", SimulatedControllerState::Unreachable);
    assert_eq!(approve_and_wait_for_end(&bed, "node-fence").await.state(), "failed");
    wait_for_request(&bed, "node-drain").await;
    assert_eq!(calls_of(&bed, &["power.off", "kubernetes.taint"]), [""; 0]);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn broken_machine_parks_cordoned() {
    let bed = start(cluster_with_nodes()).await;
    lose_n4(&bed, SimulatedMachineState::Broken).await;
    let why = approve_and_wait_for_end(&bed, "node-fence").await.parked.unwrap().why;
    assert!(why.contains("did not become ready"), "{why}");
    let mut left = bed.target.node_restrictions();
    left.retain(|one| !one.contains("healers"));
    assert_eq!(left, ["n4 is cordoned"]);
    assert_eq!(bed.target.violations(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn denied_optional_rung_continues_ladder() {
    let bed = start(cluster_with_nodes()).await;
    lose_n4(&bed, SimulatedMachineState::Hung).await;
    let run = wait_for_request(&bed, "node-fence").await;
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    wait_for_request(&bed, "node-drain").await;
    assert_eq!(playbooks_of_runs(&bed).await, ["node-fence", "node-drain"]);
    assert_eq!(bed.target.effects(), []);
}
