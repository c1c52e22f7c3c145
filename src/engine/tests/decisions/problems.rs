//! The list of current problems, and their next steps.

use crate::harness::{
    EngineHarness, HarnessConfig, sample_attribution, shipped_rules, three_member_cluster,
};
use quorate_domain::{
    cell::{
        commands::types::ManualRunRequest,
        problems::{Command, ManualStart, Problem, ProblemKind, ProblemSubject},
    },
    inventory::Mode,
    rules::{response::Impact, scenario::state::SimulatedChange},
    run::state::Run,
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::next::{Handling, NextStep, next_step};
use quorate_sim::{
    QuotaFullCause, SimulatedMachineState, SimulatedMemberState, SimulatedNodeState,
};

async fn start(mode: Mode) -> EngineHarness {
    EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(mode)).await
}

pub(crate) fn problems(bed: &EngineHarness) -> Vec<Problem> {
    bed.handle.state().cell("c1").unwrap().problems(bed.now())
}

fn kinds(bed: &EngineHarness) -> Vec<ProblemKind> {
    problems(bed).iter().map(|problem| problem.kind).collect()
}

pub(crate) fn first_step(bed: &EngineHarness) -> NextStep {
    next_step(&bed.handle.state().cell("c1").unwrap(), &problems(bed)[0], bed.now())
}

/// Starts the first run that a step advises, and returns its playbook.
async fn run_as_advised(bed: &EngineHarness, step: &NextStep) -> String {
    let mut commands = step.instructions.iter().filter_map(|one| one.command.clone());
    let Some(Command::Run(ManualStart { cluster, playbook, params, overrides })) =
        commands.find(|command| matches!(command, Command::Run(_)))
    else {
        panic!("no run is advised: {step:?}");
    };
    let (playbook, said) = (playbook.to_string(), sample_attribution());
    let request = ManualRunRequest {
        cluster,
        playbook: playbook.clone(),
        params,
        attribution: said,
        overrides,
    };
    bed.command(OperatorCommand::Run(Box::new(request))).await.unwrap();
    playbook
}

async fn wait_until_no_problem(bed: &EngineHarness) {
    bed.wait_until(600, "no problem is left", async |bed| problems(bed).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn upkeep_request_is_no_remedy_for_an_outage() {
    let bed = start(Mode::Propose).await;
    crate::playbooks::manual_runs::start_manual_run_with(&bed, "etcd-defragment", &[], &[])
        .await
        .unwrap();
    bed.wait_until(60, "it asks", async |bed| kinds(bed) == [ProblemKind::ApprovalNeeded]).await;
    for member in ["m1", "m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.wait_until(120, "the outage is a problem of its own", async |bed| kinds(bed).len() == 2)
        .await;
    assert_eq!(kinds(&bed)[1], ProblemKind::ApprovalNeeded);
}

/// The second failure falls into the cooldown of the first repair, which the advised command overrides.
#[tokio::test(start_paused = true)]
async fn advised_run_repairs_member_without_alert() {
    let bed = start(Mode::Auto).await;
    assert_eq!(kinds(&bed), []);
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Stopped);
        bed.advance_secs(25).await;
        assert_eq!(kinds(&bed), [ProblemKind::MemberDown]);
        assert_eq!(problems(&bed)[0].subject, ProblemSubject::Member(member.into()));
        let step = first_step(&bed);
        assert_eq!(step.handling, Handling::Operator);
        assert_eq!(run_as_advised(&bed, &step).await, "etcd-start-members");
        wait_until_no_problem(&bed).await;
        let is_over =
            async |bed: &EngineHarness| bed.runs().await.iter().all(|run| run.finished.is_some());
        bed.wait_until(120, "the run ends", is_over).await;
    }
}

#[tokio::test(start_paused = true)]
async fn cooldown_promises_no_repair_beyond_the_attempt_limit() {
    for (max, expected) in [("max: 3", "continues by itself"), ("max: 1", "no repair starts")] {
        let config = HarnessConfig::with_small_loss_budget(Mode::Auto);
        let bed = EngineHarness::start_probed(three_member_cluster(), config).await;
        let mut rules = shipped_rules();
        for (_, text) in &mut rules {
            *text = text.replace("attempts: {max: 3", &format!("attempts: {{{max}"));
        }
        bed.reload_rules(&rules).await;
        bed.lose_majority().await;
        assert_eq!(bed.wait_until_finished_or_parked(600).await.state(), "succeeded");
        bed.advance_secs(20).await;
        bed.lose_majority().await;
        bed.advance_secs(100).await;
        assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "cooldown");
        let advice = first_step(&bed).instructions[0].lines().join(" ");
        assert!(advice.contains(expected), "{advice}");
    }
}

#[tokio::test(start_paused = true)]
async fn full_database_is_an_outage_with_a_repair() {
    let bed = start(Mode::Auto).await;
    bed.target.change(&SimulatedChange::Full(QuotaFullCause::History));
    bed.advance_secs(25).await;
    assert_eq!(kinds(&bed), [ProblemKind::NoSpace]);
    assert_eq!(problems(&bed)[0].impact, Impact::Outage);
    assert_eq!(run_as_advised(&bed, &first_step(&bed)).await, "etcd-free-space");
}

#[tokio::test(start_paused = true)]
async fn outage_keeps_its_start_while_evidence_changes() {
    let bed = start(Mode::Propose).await;
    let began = bed.now();
    bed.target.set_member_state("m2", SimulatedMemberState::Unknown);
    bed.target.set_member_state("m3", SimulatedMemberState::Unknown);
    bed.advance_secs(60).await;
    let first = problems(&bed).remove(0);
    assert_eq!((first.kind, first.impact), (ProblemKind::NoLeader, Impact::Outage));
    assert!(first.since.since(began).as_secs() <= 20, "{first:?}");
    bed.target.set_member_state("m1", SimulatedMemberState::Unknown);
    bed.advance_secs(60).await;
    let second = problems(&bed).remove(0);
    assert_eq!((second.kind, second.since), (ProblemKind::NoMemberAnswers, first.since));
    bed.target.set_network_isolated(true);
    bed.advance_secs(60).await;
    let third = problems(&bed).remove(0);
    assert_eq!((third.kind, third.impact), (ProblemKind::Isolated, Impact::AtRisk));
}

#[tokio::test(start_paused = true)]
async fn recorded_outage_keeps_its_start_across_restart() {
    let bed = start(Mode::Propose).await;
    bed.lose_majority().await;
    let run = bed.wait_for_approval_request().await;
    let before = problems(&bed).remove(0);
    assert_eq!((before.kind, before.run), (ProblemKind::QuorumLost, Some(run.id)));
    assert_eq!(first_step(&bed).instructions[0].command, Some(Command::ReviewRun(run.id)));
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(30).await;
    assert!(problems(&bed)[0].since.since(before.since).as_secs() <= 10, "{before:?}");
}

#[tokio::test(start_paused = true)]
async fn held_back_dead_node_gets_no_kubelet_restart() {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5", "n6"]);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Propose)).await;
    for node in ["n4", "n5", "n6"] {
        bed.target.set_node(node, SimulatedNodeState::Dead);
        bed.target.change(&SimulatedChange::Machine(node.into(), SimulatedMachineState::Off));
        bed.send_alert("KubeNodeNotReady", &[("node", node)], true).await;
    }
    let is_held =
        async |bed: &EngineHarness| bed.decision_reason("node-not-ready").await == "budget";
    bed.wait_until(1500, "too many nodes are down", is_held).await;
    assert_eq!(kinds(&bed), [ProblemKind::NodeDown; 3]);
    let advice = first_step(&bed).instructions.remove(0);
    let Some(Command::Retry(incident)) = advice.command else { panic!("{advice:?}") };
    bed.command(OperatorCommand::Retry(incident, sample_attribution())).await.unwrap();
    let asks = async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
    bed.wait_until(60, "the drain asks", asks).await;
    assert!(bed.runs().await.iter().all(|run| run.plan.playbook.as_str() == "node-drain"));
}
