//! What quorate says and advises follows the present state, with the built-in timers.

use std::time::Duration;

use super::{
    break_action, cell, cluster, config, has_succeeded, start, wait_for_request, wait_for_run,
};
use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    base::id::RunId,
    cell::commands::types::ManualRunRequest,
    incident::stages::stage_durations,
    inventory::Mode,
    rules::{action::ErrorKind, scenario::state::SimulatedChange},
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::{
    IncidentView,
    next::{Instruction, describe_next_step, next_step},
    status::incident_status,
};
use quorate_sim::{
    Fault, FaultBehavior, FaultTiming, FaultedRequestKind, QuotaFullCause,
    SimulatedMemberState as Member, SimulatedNodeState,
};

fn advice(bed: &EngineHarness) -> Vec<Instruction> {
    let (cell, now) = (cell(bed), bed.now());
    cell.problems(now).iter().flat_map(|it| next_step(&cell, it, now).instructions).collect()
}

/// Each problem's summary, with what a page adds to it.
fn statements(bed: &EngineHarness) -> String {
    let (cell, now) = (cell(bed), bed.now());
    let lines = cell
        .problems(now)
        .into_iter()
        .map(|it| format!("{} {}", it.summary, describe_next_step(&cell, &it, now)));
    lines.collect::<Vec<_>>().join("\n")
}

async fn approve(bed: &EngineHarness, run: RunId) {
    let said = sample_attribution();
    bed.command(OperatorCommand::Approve { run, attribution: said, digest: None, max_loss: None })
        .await
        .unwrap();
}

async fn start_with_members(mode: Mode, names: &[&str], state: Member) -> EngineHarness {
    let bed = start(three_member_cluster(), mode).await;
    for name in names {
        bed.target.set_member_state(name, state);
    }
    bed
}

#[tokio::test(start_paused = true)]
async fn outage_asks_at_once_during_a_cooldown() {
    let bed = start(three_member_cluster(), Mode::Propose).await;
    let request = |bed: &EngineHarness| {
        cell(bed).state.open_runs().find(|run| run.is_awaiting_approval()).map(|run| run.id)
    };
    for _ in 0..2 {
        bed.target.change(&SimulatedChange::Full(QuotaFullCause::History));
        bed.wait_until(60, "a request", async |bed| request(bed).is_some()).await;
        approve(&bed, request(&bed).unwrap()).await;
        bed.wait_until(120, "the repair", async |bed| cell(bed).state.open_runs().next().is_none())
            .await;
        assert!(bed.target.write_as_client(1));
        bed.advance_secs(30).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_start_gives_up_no_intact_data() {
    let bed = start_with_members(Mode::Auto, &["m2", "m3"], Member::Stopped).await;
    break_action(&bed, "host.service.start", ErrorKind::Tool);
    wait_for_run(&bed, "etcd-start-members", |run| run.state() == "failed").await;
    for _ in 0..20 {
        let advice = advice(&bed);
        let gives_up = |it: &Instruction| it.lines().concat().contains("--despite-data");
        assert!(!advice.is_empty() && !advice.iter().any(gives_up), "{advice:#?}");
        bed.advance_secs(30).await;
    }
}

#[tokio::test(start_paused = true)]
async fn hung_majority_is_paged_with_its_diagnosis() {
    let bed = start_with_members(Mode::Propose, &["m2", "m3"], Member::Hung).await;
    wait_for_run(&bed, "etcd-leaderless", has_succeeded).await;
    let text = statements(&bed);
    assert!(text.contains("Diagnosis: ") && !text.contains("To repair now"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn advice_for_lost_data_has_no_placeholder() {
    let bed = start_with_members(Mode::Propose, &["m1", "m2", "m3"], Member::Gone).await;
    bed.advance_secs(300).await;
    let text = advice(&bed).iter().flat_map(Instruction::lines).collect::<Vec<_>>().join("\n");
    assert!(text.contains("restore") && !text.contains("CLUSTER"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn member_without_host_access_gets_plain_advice_until_it_returns() {
    let setup = HarnessConfig { endpoints_only: true, ..config(Mode::Propose) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.target.set_member_state("m3", Member::Stopped);
    let reason = async |bed: &EngineHarness| bed.decision_reason("etcd-member-down").await;
    bed.wait_until(600, "no playbook", async |bed| reason(bed).await == "no_playbook").await;
    let status = |bed: &EngineHarness| {
        let cell = cell(bed);
        let incident = cell.state.open_incidents().find(|it| it.was_confirmed).unwrap();
        incident_status(&IncidentView::summary(&cell, incident)).to_string()
    };
    let text = format!("{} {}", status(&bed), statements(&bed));
    assert!(text.contains("Start m3 yourself") && !text.contains("control_members"), "{text}");

    bed.target.set_member_state("m3", Member::Up);
    bed.wait_until(60, "the recovery", async |bed| reason(bed).await == "not_confirmed").await;
    assert!(status(&bed).starts_with("No longer confirmed: "), "{}", status(&bed));
}

#[tokio::test(start_paused = true)]
async fn rebuilt_cluster_is_not_called_lost() {
    let bed = start_with_members(Mode::Propose, &["m2", "m3"], Member::Gone).await;
    let run = wait_for_request(&bed, "etcd-rebuild-hosts").await;
    let hangs = FaultBehavior::Hangs(FaultTiming::Before);
    bed.target.add_fault(Fault::new(FaultedRequestKind::Act, "etcd.member_add_learner", hangs));
    approve(&bed, run.id).await;
    bed.target.wait_for_hung_call().await;
    bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
    let text = statements(&bed);
    assert!(bed.target.write_as_client(1) && !text.contains("has lost quorum"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn only_failed_nodes_count_as_unhealthy() {
    let bed = start(cluster(12), Mode::Propose).await;
    for nth in 4..12 {
        bed.target.set_node(&format!("n{nth}"), SimulatedNodeState::NotReady);
    }
    bed.advance_secs(360).await;
    let cell = cell(&bed);
    let decisions = cell.state.open_incidents().filter_map(|it| it.decision.as_ref());
    let text = decisions.map(|it| it.text.as_str()).collect::<Vec<_>>().join("\n");
    assert!(text.contains("8 of 12") && !text.contains("12 of 12"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn manual_repair_is_no_recovery_by_itself() {
    let bed = start_with_members(Mode::Propose, &["m3"], Member::Stopped).await;
    let request = wait_for_request(&bed, "etcd-start-members").await;
    let incident = request.incident.unwrap();
    let (cluster, said) = ("c1".into(), sample_attribution());
    bed.command(OperatorCommand::Pause { cluster, attribution: said, duration: None })
        .await
        .unwrap();
    bed.wait_until(60, "the withdrawal", async |bed| cell(bed).state.open_runs().next().is_none())
        .await;
    let manual = ManualRunRequest {
        cluster: "c1".into(),
        playbook: "etcd-start-members".into(),
        params: request.plan.params.clone(),
        attribution: sample_attribution(),
        overrides: vec![quorate_domain::incident::reason::Reason::Paused],
    };
    bed.command(OperatorCommand::Run(Box::new(manual))).await.unwrap();
    approve(&bed, wait_for_request(&bed, "etcd-start-members").await.id).await;
    let outcome = |bed: &EngineHarness| {
        cell(bed).state.incidents[&incident].closed.as_ref().map(|it| format!("{it:?}"))
    };
    bed.wait_until(600, "the incident closes", async |bed| outcome(bed).is_some()).await;
    assert!(!outcome(&bed).unwrap().to_lowercase().contains("itself"), "{:?}", outcome(&bed));
}

async fn start_without_host_access(stopped: &[&str]) -> EngineHarness {
    let config = HarnessConfig { endpoints_only: true, ..config(Mode::Propose) };
    let bed = EngineHarness::start_probed(three_member_cluster(), config).await;
    for name in stopped {
        bed.target.set_member_state(name, Member::Stopped);
    }
    bed.advance_secs(300).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn restart_promises_no_repair_that_is_lacking() {
    let bed = start_without_host_access(&["m3"]).await;
    assert!(cell(&bed).problems(bed.now())[0].is_pressing());
    let before = statements(&bed);
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(20).await;
    assert_eq!(statements(&bed), before);
}

#[tokio::test(start_paused = true)]
async fn saved_survivor_does_not_end_the_stages() {
    let bed = start_without_host_access(&["m2", "m3"]).await;
    wait_for_run(&bed, "etcd-save-survivor", has_succeeded).await;
    let cell = cell(&bed);
    let incident = cell.state.open_incidents().find(|it| !it.runs.is_empty()).unwrap();
    let stages = stage_durations(&cell.state, incident, bed.now());
    let total: Duration = stages.iter().map(|(_, span)| *span).sum();
    assert!(total > Duration::from_mins(4), "{stages:?}");
}
