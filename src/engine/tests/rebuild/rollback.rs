//! When a run rolls back, and when it must not.

use std::time::Duration;

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState};

/// The shipped rules, with the first `from` in the rebuild playbook replaced by `to`.
fn rules_with_edited_rebuild(from: &str, to: &str) -> Vec<(String, String)> {
    let mut files = inlined_shipped_rules();
    assert!(files[2].1.contains(from), "{from}");
    files[2].1 = files[2].1.replacen(from, to, 1);
    files
}

fn setup_with_rules(files: Vec<(String, String)>, mode: Mode) -> HarnessConfig {
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(mode) }
}

/// A call that fails after the cluster has recovered is not retried, because the run must roll back.
#[tokio::test(start_paused = true)]
async fn rollback_stops_retries() {
    let snapshot = "'scratch' : 'member'}\"}\n            timeout: ";
    let files = rules_with_edited_rebuild(&format!("{snapshot}10m"), &format!("{snapshot}2m"));
    let hangs = Fault::new(
        FaultedRequestKind::Act,
        "etcd.snapshot",
        FaultBehavior::Hangs(FaultTiming::Before),
    );
    let bed = EngineHarness::start_with(
        three_member_cluster().fault(hangs),
        setup_with_rules(files, Mode::Auto),
    )
    .await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(3600).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(200, "a snapshot", async |bed| {
        let runs = bed.runs().await;
        runs.first().is_some_and(|run| run.steps.keys().any(|p| p.to_string().contains("snapshot")))
    })
    .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(1200).await;
    assert_eq!(run.state(), "cancelled", "{:?}", run.parked);
    assert!(bed.target.is_member_running("m1"), "the survivor runs again");
}

/// Covers requirement E2 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unresponsive_survivor_runs_while_awaiting_approval() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 1000).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    assert!(run.steps.keys().any(|path| path.to_string() == "save[m1].quiet_copy"), "{run:?}");
    assert!(
        bed.target.is_member_running("m1") && !bed.target.is_member_running("m2"),
        "each is as it was found"
    );
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(3600).await.state(), "succeeded");
}

/// Covers requirement E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn possible_majority_releases_stopped_survivor() {
    let long = FaultBehavior::Late(Duration::from_secs(50));
    let target =
        three_member_cluster().fault(Fault::new(FaultedRequestKind::Act, "etcd.data_copy", long));
    let bed = EngineHarness::start(target, Mode::Propose, 1000).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(300, "m1 is stopped", async |bed| !bed.target.is_member_running("m1")).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(120).await;
    assert_eq!(run.state(), "cancelled", "{run:?}");
    let (_, failure, _) = run.finished.unwrap();
    assert!(failure.is_some_and(|failure| failure.message.contains("voters is running again")));
    assert!(bed.target.is_member_running("m1"));
}

/// Once the cluster can recover by itself, the rollback must cancel a data copy that takes minutes: the copy is no
/// longer needed, and keeps a member down that the cluster needs.
/// Covers requirement E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rollback_cancels_long_copy() {
    let long = FaultBehavior::Late(Duration::from_mins(8));
    let target =
        three_member_cluster().fault(Fault::new(FaultedRequestKind::Act, "etcd.data_copy", long));
    let bed = EngineHarness::start(target, Mode::Propose, 1000).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(300, "m1 is stopped", async |bed| !bed.target.is_member_running("m1")).await;
    bed.advance_secs(5).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!(run.state(), "cancelled", "{run:?}");
    assert!(bed.target.is_member_running("m1"));
}

/// The survivor's host is unavailable during the rollback, which must retry until it can start the survivor again.
/// Covers requirements A2, E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rollback_retries_until_host_returns() {
    assert_survivor_restarted_despite(FaultedRequestKind::Before).await;
    assert_survivor_restarted_despite(FaultedRequestKind::Act).await;
}

async fn assert_survivor_restarted_despite(refused: FaultedRequestKind) {
    let away = FaultBehavior::Fails(ErrorKind::Unavailable);
    let away = Fault::new(refused, "host.service.start", away);
    let long = FaultBehavior::Late(Duration::from_mins(8));
    let target = three_member_cluster()
        .fault(Fault::new(FaultedRequestKind::Act, "etcd.data_copy", long))
        .fault(Fault { calls: 1..=5, ..away });
    let bed = EngineHarness::start(target, Mode::Propose, 1000).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(300, "m1 is stopped", async |bed| !bed.target.is_member_running("m1")).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!(run.state(), "cancelled", "{run:?}");
    assert!(bed.target.is_member_running("m1"));
}

/// If a member's old data could not be put back, the member is not started on what is there, and the run parks.
/// Covers requirements A2, E15 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_undo_keeps_member_stopped() {
    let target = three_member_cluster()
        .fault(Fault::new(
            FaultedRequestKind::Before,
            "host.service.start",
            FaultBehavior::Fails(ErrorKind::Other), // A kind that is not retried.
        ))
        .fault(
            Fault::new(
                FaultedRequestKind::Act,
                "etcd.data_out",
                FaultBehavior::Fails(ErrorKind::Timeout),
            )
            .on_nth_call(4),
        );
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    let before = bed.target.cluster_id_and_revision("m1");
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(600).await;
    assert_eq!((run.state(), run.point_of_no_return.clone()), ("parked", None), "{run:?}");
    assert!(!bed.target.is_member_running("m1"), "it does not serve what was restored");
    let why = run.parked.as_ref().expect("parked").why.clone();
    assert!(why.contains("cleaning up after step"), "{why}");
    assert!(bed.advice_for(&run).contains("quorate resume"));
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    let run = bed.wait_until_finished_or_parked(600).await;
    assert_eq!(run.state(), "failed", "undone: {run:?}");
    assert_eq!(bed.target.cluster_id_and_revision("m1"), before);
    assert!(bed.target.is_member_running("m1"), "on its own data");
}

const START_PLAYBOOK: &str = r#"apiVersion: quorate/v1
kind: Playbook
metadata: {name: etcd-start-hosts, description: Starts stopped members.}
spec:
  destroys: nothing
  steps:
    - name: each
      foreach:
        in: 'etcd.voters.filter(m, !etcd.members[m].alive)'
        as: m
        do:
          - name: start
            host.service.start: {member: "${m}"}
            undo: [{host.service.stop: {member: "${m}"}}]
    - name: settled
      wait: {until: 'etcd.verdict == "healthy"', for: 30s, timeout: 2m}
  verify: 'etcd.verdict == "healthy"'
"#;

/// A non-destructive run starts the stopped members, and the cluster recovers. The recovery must not cancel the run,
/// because its rollback would break the cluster again.
#[tokio::test(start_paused = true)]
async fn working_repair_is_not_rolled_back() {
    let mut files = inlined_shipped_rules();
    files[0].1 = files[0].1.replace("etcd-rebuild-hosts", "etcd-start-hosts");
    files.push(("playbooks/start.yaml".into(), START_PLAYBOOK.into()));
    let bed =
        EngineHarness::start_with(three_member_cluster(), setup_with_rules(files, Mode::Auto))
            .await;
    bed.advance_secs(30).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_until_finished_or_parked(600).await;
    assert_eq!(run.state(), "succeeded", "{run:?}");
    bed.advance_secs(900).await;
    assert_eq!(bed.runs().await.len(), 1);
    assert!(["m1", "m2", "m3"].iter().all(|member| bed.target.is_member_running(member)));
}

/// Each `approve` step needs its own approval.
#[tokio::test(start_paused = true)]
async fn each_request_needs_its_own_approval() {
    let asks = "    - name: first\n      approve: {show: [evidence, loss, commands]}\n\n";
    let save = "    - name: save\n      foreach:";
    let files = rules_with_edited_rebuild(save, &format!("{asks}{save}"));
    let bed =
        EngineHarness::start_with(three_member_cluster(), setup_with_rules(files, Mode::Propose))
            .await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_for_approval_request().await;
    bed.approve(&run, None).await.unwrap();
    bed.wait_until(120, "the second question", async |bed| {
        let runs = bed.runs().await;
        runs.first().is_some_and(|run| {
            run.is_awaiting_approval()
                && run.approval_request.as_ref().is_some_and(|(step, _)| step.to_string() == "ask")
        })
    })
    .await;
    let run = bed.runs().await.swap_remove(0);
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(3600).await.state(), "succeeded");
}

/// Resuming a run does not turn a step's unknown `when` into true.
#[tokio::test(start_paused = true)]
async fn unknown_when_parks_again_after_resume() {
    let others = "    # Add the other members one at a time";
    let extra = "    - name: extra\n      when: 'etcd.members[\"m2\"].revision < 0'\n      host.service.mask: {member: \"m1\"}\n\n";
    let files = rules_with_edited_rebuild(others, &format!("{extra}{others}"));
    let bed =
        EngineHarness::start_with(three_member_cluster(), setup_with_rules(files, Mode::Auto))
            .await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(600).await;
    let why = run.parked.clone().expect("parked").why;
    assert!(why.contains("cannot tell whether the step is needed"), "{why}");
    let masks = bed.target.effect_count("host.service.mask");
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    let run = bed.wait_until_finished_or_parked(1200).await;
    assert_eq!(run.state(), "parked");
    assert_eq!(bed.target.effect_count("host.service.mask"), masks);
}
