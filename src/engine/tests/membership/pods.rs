//! The repair of one pod of a `StatefulSet`.

use crate::{
    harness::{
        EngineHarness, HarnessConfig, sample_attribution, shipped_rules, three_member_cluster,
    },
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    inventory::Mode,
    rules::action::ErrorKind,
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, SimulatedMemberState};

const UNATTENDED: &str = "
apiVersion: quorate/v1
kind: Override
metadata: {name: unattended-pods, description: For a test.}
spec: {response: etcd-member-down, playbook: etcd-replace-pod, mode: auto}
";

fn on_pods(mode: Mode) -> HarnessConfig {
    HarnessConfig { on_pods: true, ..HarnessConfig::new(mode) }
}

fn with_override(mode: Mode) -> HarnessConfig {
    let mut files = shipped_rules();
    files.push(("own.yaml".into(), UNATTENDED.into()));
    HarnessConfig { rules: Some(files), ..on_pods(mode) }
}

async fn lose_m2(target: FakeTarget, setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed
}

async fn wait_for_request(bed: &EngineHarness) {
    let is_asked =
        async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
    bed.wait_until(900, "approval is requested", is_asked).await;
}

#[tokio::test(start_paused = true)]
async fn override_removes_approval() {
    let bed = lose_m2(three_member_cluster(), with_override(Mode::Auto)).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.plan.playbook.as_str(), run.state()), ("etcd-replace-pod", "succeeded"));
    assert_eq!(bed.target.voters().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn override_keeps_propose_mode() {
    let bed = lose_m2(three_member_cluster(), with_override(Mode::Propose)).await;
    wait_for_request(&bed).await;
    assert_eq!(bed.target.effect_count("statefulset.hold"), 0);
}

#[tokio::test(start_paused = true)]
async fn second_failure_prevents_removal() {
    let members = vec!["m1", "m2", "m3", "m4", "m5"];
    let five = FakeTarget::from_members(&members).with_cluster_name("c1").revision(100);
    let bed = lose_m2(five, HarnessConfig { members, ..on_pods(Mode::Auto) }).await;
    wait_for_request(&bed).await;
    bed.target.set_member_state("m4", SimulatedMemberState::Stopped);
    bed.advance_secs(1).await;
    bed.approve(&bed.runs().await[0], None).await.unwrap();
    bed.wait_until_finished_or_parked(900).await;
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 0);
}

#[tokio::test(start_paused = true)]
async fn healthy_voter_is_not_rejoined() {
    let bed = EngineHarness::start_probed(three_member_cluster(), on_pods(Mode::Auto)).await;
    start_manual_run_with(&bed, "etcd-rejoin-pod", &[("member", "m2")], &[]).await.unwrap();
    let (outcome, failure, ..) = bed.wait_until_finished_or_parked(900).await.finished.unwrap();
    assert_eq!(outcome, Outcome::Undone);
    assert!(failure.unwrap().message.contains("already a voter"));
    assert_eq!(bed.target.effect_count("statefulset.hold"), 0);
}

/// The original template could start the emptied pod as a cluster of its own, so it must not be restored.
#[tokio::test(start_paused = true)]
async fn abandoned_replacement_keeps_hold() {
    let target = three_member_cluster().fail_from_nth_call("statefulset.start", 1, ErrorKind::Tool);
    let bed = lose_m2(target, with_override(Mode::Auto)).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.state(), bed.target.voters().len()), ("parked", 2));
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    let has_ended = async |bed: &EngineHarness| bed.runs().await[0].finished.is_some();
    bed.wait_until(300, "the run ends", has_ended).await;
    assert!(bed.target.calls().iter().all(|(action, _)| action != "statefulset.release"));
}
