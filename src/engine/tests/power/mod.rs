//! Power control and reboots: dead nodes, broken nodes and etcd hosts.

mod etcd;
mod fencing;
mod monitoring;
mod reboots;
mod refusals;

use crate::harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster};
use quorate_domain::{inventory::Mode, run::state::Run};
use quorate_sim::{FakeTarget, SimulatedMachineState};

const UNATTENDED_FENCING: &str = "
apiVersion: quorate/v1
kind: Override
metadata: {name: unattended-fencing, description: For a test.}
spec: {response: node-not-ready, playbook: node-fence, mode: auto}
";

/// Five nodes, of which the first three run etcd and the first two an API server. `n4` has power control.
fn cluster_with_nodes() -> FakeTarget {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5"]);
    target.with_control_planes(["h-m1", "h-m2"]).with_power(["n4"])
}

/// Starts an engine in `auto` mode with the shipped rules.
async fn start(target: FakeTarget) -> EngineHarness {
    EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await
}

/// Like `start`, with one more rule document.
async fn start_with_rule(target: FakeTarget, own: &str) -> EngineHarness {
    let mut files = shipped_rules();
    files.push(("own.yaml".into(), own.into()));
    let setup = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) };
    EngineHarness::start_probed(target, setup).await
}

/// Puts the machine of `n4` into this state, and fires its alert.
async fn lose_n4(bed: &EngineHarness, state: SimulatedMachineState) {
    bed.target.set_machine_state("n4", state);
    bed.send_alert("KubeNodeHeartbeatLost", &[("node", "n4")], true).await;
}

/// Waits for a run of this playbook that satisfies `is_meant`, and returns it.
async fn wait_for_run(bed: &EngineHarness, playbook: &str, is_meant: fn(&Run) -> bool) -> Run {
    let find = |bed: &EngineHarness| {
        let cell = bed.handle.state().cell("c1").unwrap();
        let mut runs = cell.state.runs.values();
        runs.find(|run| run.plan.playbook.as_str() == playbook && is_meant(run)).cloned()
    };
    bed.wait_until(1800, playbook, async |bed| find(bed).is_some()).await;
    find(bed).unwrap()
}

async fn wait_for_request(bed: &EngineHarness, playbook: &str) -> Run {
    wait_for_run(bed, playbook, Run::is_awaiting_approval).await
}

fn has_stopped(run: &Run) -> bool {
    run.finished.is_some() || run.parked.is_some()
}

/// Waits until a run of this playbook ends or parks.
async fn wait_for_end(bed: &EngineHarness, playbook: &str) -> Run {
    wait_for_run(bed, playbook, has_stopped).await
}

/// Like `wait_for_end`, and approves the run if it asks.
async fn approve_and_wait_for_end(bed: &EngineHarness, playbook: &str) -> Run {
    let run =
        wait_for_run(bed, playbook, |run| run.is_awaiting_approval() || has_stopped(run)).await;
    if run.is_awaiting_approval() {
        bed.approve(&run, None).await.unwrap();
    }
    wait_for_end(bed, playbook).await
}

#[track_caller]
fn assert_succeeded(run: &Run) {
    assert_eq!(run.state(), "succeeded", "{:?} {:?}", run.finished, run.parked);
}

#[track_caller]
fn assert_failed_with(run: &Run, text: &str) {
    let failure = run.finished.as_ref().and_then(|(_, failure, _)| failure.as_ref());
    assert!(failure.is_some_and(|it| it.message.contains(text)), "{failure:?} {:?}", run.parked);
}

#[track_caller]
fn assert_request_says(run: &Run, text: &str) {
    let why = run.approval_request.as_ref().and_then(|(_, request)| request.why());
    assert!(why.as_ref().is_some_and(|why| why.contains(text)), "{why:?}");
}

/// The calls of these actions so far, in order, each as its action and subject.
fn calls_of(bed: &EngineHarness, actions: &[&str]) -> Vec<String> {
    let mut calls = bed.target.calls();
    calls.retain(|(action, _)| actions.contains(&action.as_str()));
    calls.iter().map(|(action, subject)| format!("{action} {subject}")).collect()
}

/// The calls that switched or rebooted a machine, or tried to.
fn power_calls(bed: &EngineHarness) -> Vec<String> {
    calls_of(bed, &["power.off", "power.on", "host.reboot"])
}

async fn playbooks_of_runs(bed: &EngineHarness) -> Vec<String> {
    bed.runs().await.iter().map(|run| run.plan.playbook.to_string()).collect()
}
