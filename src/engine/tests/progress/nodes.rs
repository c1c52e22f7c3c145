//! A node is owned until its pods have moved and it is back in service.

use std::time::Duration;

use super::{
    attest_off, break_action, cell, cluster, has_succeeded, problem_kinds, runs_of, start,
    wait_for_request, wait_for_run, wait_until_nothing_is_left,
};
use crate::{
    harness::{EngineHarness, sample_attribution},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    cell::{commands::types::ManualRunRequest, problems::ProblemKind},
    inventory::Mode,
    rules::{action::ErrorKind, expr::Value},
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::{CommandError, OperatorCommand};
use quorate_sim::{
    FaultTiming, SimulatedControllerState, SimulatedMachineState, SimulatedNodeState,
};

fn has_stuck_pod(bed: &EngineHarness, node: &str) -> bool {
    bed.target.pods_stuck_on(node).is_some_and(|pods| !pods.is_empty())
}

/// Switches `n4` off, which has no power control, and attests it once quorate asks.
async fn release_n4() -> EngineHarness {
    let bed = start(cluster(6), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Off);
    wait_for_request(&bed, "node-release").await;
    attest_off(&bed, "n4").await.unwrap();
    wait_for_run(&bed, "node-release", has_succeeded).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn unanswered_fence_stays_one_request() {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    let first = wait_for_request(&bed, "node-fence").await;
    bed.advance_secs(3000).await;
    let runs = bed.runs().await;
    assert_eq!(runs.len(), 1);
    assert_eq!(runs[0].first_request_expiry(), first.first_request_expiry());
    assert!(
        runs[0].approval_request.as_ref().unwrap().1.evidence.join(" ").contains("default/pod")
    );
    assert!(bed.gauge(|all| all.repair_attempts).is_empty());
    bed.approve(&first, None).await.unwrap();
    wait_for_run(&bed, "node-fence", has_succeeded).await;
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
async fn kubelet_restart_is_retried_beside_reboot_request() {
    let bed = start(cluster(6), Mode::Auto).await;
    break_action(&bed, "host.service.restart", ErrorKind::Tool);
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    let reboot = wait_for_request(&bed, "node-reboot").await;
    bed.advance_secs(600).await;
    assert!(runs_of(&bed, "node-restart-kubelet").len() >= 3);
    assert!(cell(&bed).state.runs[&reboot.id].is_awaiting_approval());
    let bed = bed.crash_and_restart().await;
    bed.target.clear_action_faults("host.service.restart");
    wait_for_run(&bed, "node-restart-kubelet", has_succeeded).await;
    wait_until_nothing_is_left(&bed).await;
    assert_eq!(
        (runs_of(&bed, "node-reboot").len(), bed.target.effect_count("host.reboot")),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn only_an_attestation_releases_pods() {
    let bed = start(cluster(6), Mode::Auto).await;
    let refusal = async |node| attest_off(&bed, node).await.unwrap_err().to_string();
    assert!(refusal("n9").await.contains("has no node n9"));
    assert!(refusal("n4").await.contains("kubelet still reports"));
    bed.target.set_machine_state("n4", SimulatedMachineState::Off);
    let began = bed.now();
    let run = wait_for_request(&bed, "node-release").await;
    assert!(run.started_at.since(began) < Duration::from_mins(4));
    assert!(bed.approve(&run, None).await.unwrap_err().to_string().contains("attest c1 n4 --off"));
    assert_eq!(bed.target.effects(), []);
    attest_off(&bed, "n4").await.unwrap();
    wait_for_run(&bed, "node-release", has_succeeded).await;
    assert!(!has_stuck_pod(&bed, "n4"));
    bed.advance_secs(1500).await;
    assert_eq!(bed.runs().await.len(), 1, "nothing is left to offer");
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"]);
    assert!(problem_kinds(&bed).contains(&ProblemKind::BudgetUsedUp));
    bed.target.set_machine_state("n4", SimulatedMachineState::Up);
    bed.advance_secs(240).await;
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"]);
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
async fn attestation_is_refused_while_the_machine_is_on() {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    let fence = wait_for_request(&bed, "node-fence").await;
    let refusal = attest_off(&bed, "n4").await.unwrap_err().to_string();
    assert!(refusal.contains("reports it as on"), "{refusal}");
    bed.target.set_machine_state("n4", SimulatedMachineState::Off);
    bed.advance_secs(30).await;
    attest_off(&bed, "n4").await.unwrap();
    wait_for_run(&bed, "node-release", has_succeeded).await;
    assert_eq!(cell(&bed).state.runs[&fence.id].state(), "cancelled");
    assert_eq!(bed.target.effect_count("power.on"), 0);
}

#[tokio::test(start_paused = true)]
async fn returning_controller_brings_the_fence_back() {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_controller_state("n4", SimulatedControllerState::Unreachable);
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    wait_for_request(&bed, "node-release").await;
    bed.target.set_controller_state("n4", SimulatedControllerState::Up);
    wait_for_request(&bed, "node-fence").await;
    assert_eq!(cell(&bed).state.open_runs().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn read_only_controller_rolls_back_and_asks_for_attestation() {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    break_action(&bed, "power.off", ErrorKind::Denied);
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed.approve(&wait_for_request(&bed, "node-fence").await, None).await.unwrap();
    wait_for_request(&bed, "node-release").await;
    bed.advance_secs(1000).await;
    let runs = bed.runs().await;
    let states: Vec<_> = runs.iter().map(Run::state).collect();
    assert_eq!(states, ["failed", "awaiting_approval"]);
    assert_eq!(runs[0].finished.as_ref().unwrap().0, Outcome::Undone);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn attestation_is_refused_while_the_address_responds() {
    let bed = start(cluster(6), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed.target.set_responding_address("n4", Some([10, 0, 0, 4].into()));
    let release = wait_for_request(&bed, "node-release").await;
    let refusal = attest_off(&bed, "n4").await.unwrap_err().to_string();
    assert!(refusal.contains("responds at its address 10.0.0.4"), "{refusal}");
    assert!(cell(&bed).state.runs[&release.id].is_awaiting_approval());
    bed.target.set_responding_address("n4", None);
    attest_off(&bed, "n4").await.unwrap();
    wait_for_run(&bed, "node-release", has_succeeded).await;
}

#[tokio::test(start_paused = true)]
async fn attestation_that_cannot_be_stored_has_no_effect() {
    let bed = start(cluster(6), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Off);
    let release = wait_for_request(&bed, "node-release").await;
    bed.store.fail_next(u32::MAX);
    let reply = tokio::time::timeout(Duration::from_mins(1), attest_off(&bed, "n4")).await;
    assert!(matches!(reply, Ok(Err(CommandError::Store(_)))));
    bed.store.fail_next(0);
    bed.advance_secs(60).await;
    assert!(cell(&bed).state.runs[&release.id].is_awaiting_approval());
}

/// Approves the fence of `n4`, and waits until it has failed because the node could not be cordoned.
async fn fail_fence(bed: &EngineHarness, kind: ErrorKind) {
    let fence = wait_for_request(bed, "node-fence").await;
    break_action(bed, "kubernetes.cordon", kind);
    bed.approve(&fence, None).await.unwrap();
    let has_ended = async |bed: &EngineHarness| cell(bed).state.runs[&fence.id].finished.is_some();
    bed.wait_until(300, "the fence fails", has_ended).await;
    bed.target.clear_action_faults("kubernetes.cordon");
}

async fn hang_n4() -> EngineHarness {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed
}

#[tokio::test(start_paused = true)]
async fn fence_is_offered_again_after_a_transient_failure() {
    for kind in [ErrorKind::Unavailable, ErrorKind::RefusedByGuard] {
        let bed = hang_n4().await;
        fail_fence(&bed, kind).await;
        bed.advance_secs(90).await;
        assert_eq!(runs_of(&bed, "node-release").len(), 0, "{kind:?}");
        bed.approve(&wait_for_request(&bed, "node-fence").await, None).await.unwrap();
        wait_for_run(&bed, "node-fence", has_succeeded).await;
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_transient_failures_lead_to_a_release() {
    let bed = hang_n4().await;
    for _ in 0..3 {
        fail_fence(&bed, ErrorKind::Unavailable).await;
    }
    wait_for_request(&bed, "node-release").await;
    assert_eq!(runs_of(&bed, "node-fence").len(), 3);
}

#[tokio::test(start_paused = true)]
async fn retry_offers_a_failed_fence_instead_of_the_release() {
    let bed = hang_n4().await;
    fail_fence(&bed, ErrorKind::Denied).await;
    let release = wait_for_request(&bed, "node-release").await;
    let retry = OperatorCommand::Retry(release.incident.unwrap(), sample_attribution());
    bed.command(retry).await.unwrap();
    bed.advance_secs(30).await;
    assert_eq!(cell(&bed).state.runs[&release.id].state(), "cancelled");
    let fence = runs_of(&bed, "node-fence").into_iter().find(Run::is_awaiting_approval).unwrap();
    bed.approve(&fence, None).await.unwrap();
    wait_for_run(&bed, "node-fence", has_succeeded).await;
}

#[tokio::test(start_paused = true)]
async fn drain_leaves_the_pods_on_offer() {
    let bed = start(cluster(6), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Off);
    let release = wait_for_request(&bed, "node-release").await;
    bed.command(OperatorCommand::Deny(release.id, sample_attribution())).await.unwrap();
    bed.approve(&wait_for_request(&bed, "node-drain").await, None).await.unwrap();
    assert_ne!(wait_for_request(&bed, "node-release").await.id, release.id);
    attest_off(&bed, "n4").await.unwrap();
    wait_for_run(&bed, "node-release", has_succeeded).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Up);
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
async fn cordons_of_operators_stay() {
    let bed = release_n4().await;
    bed.target.uncordon("n4");
    bed.advance_secs(30).await;
    bed.target.cordon("n4");
    bed.target.set_machine_state("n4", SimulatedMachineState::Up);
    start_manual_run_with(&bed, "node-drain", &[("node", "n5")], &[]).await.unwrap();
    bed.approve(&wait_for_request(&bed, "node-drain").await, None).await.unwrap();
    bed.advance_secs(900).await;
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned", "n5 is cordoned"]);
    assert!(cell(&bed).state.follow_ups.is_empty());
}

#[tokio::test(start_paused = true)]
async fn broken_node_is_rebooted_past_its_pod_and_stays_cordoned() {
    let bed = start(cluster(6), Mode::Auto).await;
    break_action(&bed, "host.reboot", ErrorKind::Tool);
    bed.target.set_node_condition("n5", "KernelDeadlock", true);
    bed.approve(&wait_for_request(&bed, "node-reboot").await, None).await.unwrap();
    wait_for_run(&bed, "node-reboot", |run| run.finished.is_some()).await;
    assert_eq!(bed.target.node_restrictions(), ["n5 is cordoned"]);
    bed.target.clear_action_faults("host.reboot");
    bed.approve(&wait_for_request(&bed, "node-reboot").await, None).await.unwrap();
    wait_for_run(&bed, "node-reboot", has_succeeded).await;
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn pods_of_a_rack_move_at_once_and_parked_runs_end() {
    let rack = ["n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11"];
    let bed = start(cluster(30).with_power(rack), Mode::Auto).await;
    for node in rack {
        bed.target.set_machine_state(node, SimulatedMachineState::Broken);
    }
    let count = |bed: &EngineHarness| {
        cell(bed).state.open_runs().filter(|run| run.waits_for_operator()).count()
    };
    bed.wait_until(300, "eight requests", async |bed| count(bed) == 8).await;
    for run in bed.runs().await {
        bed.approve(&run, None).await.unwrap();
    }
    bed.wait_until(60, "the pods move", async |bed| {
        !rack.iter().any(|node| has_stuck_pod(bed, node))
    })
    .await;
    bed.advance_secs(1300).await;
    assert_eq!(count(&bed), 8, "the machines do not boot, so the runs park");
    bed.target.delete_node("n4");
    rack[1..].iter().for_each(|node| bed.target.set_machine_state(node, SimulatedMachineState::Up));
    wait_until_nothing_is_left(&bed).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn release_survives_a_crash_in_any_call() {
    let actions =
        ["pause_healers", "cordon", "taint", "await_pods_gone", "untaint", "resume_healers"];
    for (action, moment) in
        actions.iter().flat_map(|it| [(it, FaultTiming::Before), (it, FaultTiming::After)])
    {
        let target = cluster(6).hang_nth_call(&format!("kubernetes.{action}"), 1, moment);
        let bed = start(target, Mode::Auto).await;
        bed.target.set_machine_state("n4", SimulatedMachineState::Off);
        wait_for_request(&bed, "node-release").await;
        attest_off(&bed, "n4").await.unwrap();
        bed.target.wait_for_hung_call().await;
        let bed = bed.crash_and_restart().await;
        wait_for_run(&bed, "node-release", has_succeeded).await;
        assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"], "{action}");
        bed.target.set_machine_state("n4", SimulatedMachineState::Up);
        wait_until_nothing_is_left(&bed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn fence_can_leave_the_machine_off() {
    let bed = start(cluster(6).with_power(["n4"]), Mode::Auto).await;
    bed.target.set_machine_state("n4", SimulatedMachineState::Hung);
    bed.advance_secs(70).await;
    let params =
        [("node".to_owned(), Value::str("n4")), ("leave_off".to_owned(), Value::Bool(true))];
    let (cluster, playbook) = ("c1".into(), "node-fence".to_owned());
    let request = ManualRunRequest {
        cluster,
        playbook,
        params: params.into(),
        attribution: sample_attribution(),
        overrides: Vec::new(),
    };
    bed.command(OperatorCommand::Run(Box::new(request))).await.unwrap();
    bed.approve(&wait_for_request(&bed, "node-fence").await, None).await.unwrap();
    wait_for_run(&bed, "node-fence", has_succeeded).await;
    assert!(!has_stuck_pod(&bed, "n4"));
    assert_eq!(bed.target.machine_state("n4"), SimulatedMachineState::Off);
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"]);
}
