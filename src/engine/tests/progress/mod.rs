//! Repairs finish with the built-in timers, although first tries fail and operators answer late.

mod cloud_nodes;
mod members;
mod nodes;
mod paging;
mod simulation;
mod statements;

use std::sync::Arc;

use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    cell::{Cell, problems::ProblemKind},
    inventory::{Mode, Triggers},
    rules::action::ErrorKind,
    run::state::Run,
};
use quorate_engine::commands::{CommandError, CommandReply, OperatorCommand};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedNodeState};

/// A cluster with the nodes `n1` to `n<count>`. The first three are the control plane, and each other has a stateful pod.
fn cluster(count: usize) -> FakeTarget {
    let target = three_member_cluster().with_control_planes(["h-m1", "h-m2", "h-m3"]);
    for nth in 1..=count {
        target.set_node(&format!("n{nth}"), SimulatedNodeState::Ready);
        target.set_stateful_pod(&format!("n{nth}"), nth > 3);
    }
    target
}

fn config(mode: Mode) -> HarnessConfig {
    HarnessConfig { triggers: Triggers::Both, runs_concurrent: 16, ..HarnessConfig::new(mode) }
}

async fn start(target: FakeTarget, mode: Mode) -> EngineHarness {
    EngineHarness::start_probed(target, config(mode)).await
}

/// Makes every call of an action fail until its faults are cleared.
fn break_action(bed: &EngineHarness, action: &str, kind: ErrorKind) {
    let fault = Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Fails(kind));
    bed.target.add_fault(fault.from_nth_call(1));
}

fn cell(bed: &EngineHarness) -> Arc<Cell> {
    bed.handle.state().cell("c1").unwrap()
}

fn problem_kinds(bed: &EngineHarness) -> Vec<ProblemKind> {
    cell(bed).problems(bed.now()).iter().map(|problem| problem.kind).collect()
}

fn runs_of(bed: &EngineHarness, playbook: &str) -> Vec<Run> {
    let cell = cell(bed);
    cell.state.runs.values().filter(|run| run.plan.playbook.as_str() == playbook).cloned().collect()
}

/// Waits for a run of this playbook that satisfies `is_meant`, and returns it.
async fn wait_for_run(bed: &EngineHarness, playbook: &str, is_meant: fn(&Run) -> bool) -> Run {
    let find = |bed: &EngineHarness| runs_of(bed, playbook).into_iter().find(is_meant);
    bed.wait_until(1800, playbook, async |bed| find(bed).is_some()).await;
    find(bed).unwrap()
}

async fn wait_for_request(bed: &EngineHarness, playbook: &str) -> Run {
    wait_for_run(bed, playbook, Run::is_awaiting_approval).await
}

fn has_succeeded(run: &Run) -> bool {
    run.state() == "succeeded"
}

async fn attest_off(bed: &EngineHarness, node: &str) -> Result<CommandReply, CommandError> {
    bed.command(OperatorCommand::AttestOff("c1".into(), node.into(), sample_attribution())).await
}

/// Whether no cordon, taint, pause, open run or follow-up is left.
fn is_nothing_left(bed: &EngineHarness) -> bool {
    let cell = cell(bed);
    bed.target.node_restrictions().is_empty()
        && bed.target.shared_pause_holders().is_empty()
        && cell.state.open_runs().next().is_none()
        && cell.state.follow_ups.is_empty()
        && cell.state.disruptions.nodes.is_empty()
}

async fn wait_until_nothing_is_left(bed: &EngineHarness) {
    bed.wait_until(900, "nothing is left", async |bed| is_nothing_left(bed)).await;
    assert_eq!(bed.target.violations(), [""; 0]);
}
