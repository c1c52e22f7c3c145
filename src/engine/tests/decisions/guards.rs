//! Guards that hold back a confirmed incident, including backoff.

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{
    inventory::Mode, journal::record::FollowUpKind, rules::action::ErrorKind, run::event::Outcome,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedMemberState;

const QUORUM_LOST_RESPONSE: &str = "etcd-quorum-lost";

/// Members that have their data but fail to start need an attestation before a rebuild.
#[tokio::test(start_paused = true)]
async fn unstartable_members_need_attestation() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed =
        EngineHarness::start_probed(target, HarnessConfig::with_small_loss_budget(Mode::Auto))
            .await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_until_finished_or_parked(300).await;
    let (outcome, failure, _) = run.finished.unwrap();
    let why = failure.unwrap().message;
    assert!(why.contains("No member could be started"), "{why}");
    assert_eq!(outcome, Outcome::Undone);
    bed.wait_for_decision_reason(60, "permanence").await;
    bed.advance_secs(600).await;
    assert_eq!(
        (bed.runs().await.len(), bed.decision_reason(QUORUM_LOST_RESPONSE).await.as_str()),
        (4, "permanence")
    );
    assert!(bed.attest("m1", 3600).await.is_err(), "m1 is alive");
    bed.target.clear_action_faults("host.service.start");
    bed.attest("m2", 3600).await.unwrap();
    bed.attest("m3", 3600).await.unwrap();
    let rebuilt = async |bed: &EngineHarness| {
        let runs = bed.runs().await;
        runs.len() == 5 && runs[4].state() == "succeeded" && runs[4].point_of_no_return.is_some()
    };
    bed.wait_until(900, "it is rebuilt", rebuilt).await;
}

/// After the hosts were unreachable for a while, a failed start is retried without an operator.
/// Covers requirements B18, E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn start_is_retried_when_hosts_return() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 3).await;
    bed.advance_secs(30).await;
    let both = |state| ["m2", "m3"].map(|name| bed.target.set_member_state(name, state));
    both(SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_for_decision_reason(300, "permanence").await;
    bed.target.clear_action_faults("host.service.start");
    both(SimulatedMemberState::Unreachable);
    bed.advance_secs(300).await;
    assert_eq!(bed.runs().await.len(), 1);
    both(SimulatedMemberState::Stopped);
    let started = async |bed: &EngineHarness| {
        let runs = bed.runs().await;
        runs.len() == 2 && runs[1].state() == "succeeded"
    };
    bed.wait_until(900, "they are started", started).await;
    assert_eq!(bed.runs().await[1].plan.playbook.as_str(), "etcd-start-members");
}

/// The failed run did not know about the member that stopped later, so starting the members may work now.
#[tokio::test(start_paused = true)]
async fn start_is_retried_when_another_member_stops() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 3).await;
    bed.advance_secs(30).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(1200).await;
    assert_eq!(bed.runs().await.len(), 5, "the sixth start is 16 minutes after the fifth");
    bed.target.clear_action_faults("host.service.start");
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    let is_repaired = async |bed: &EngineHarness| {
        bed.runs().await.get(5).is_some_and(|run| run.state() == "succeeded")
    };
    bed.wait_until(120, "the next start does not wait for that", is_repaired).await;
}

async fn wait_for_run_outcome(bed: &EngineHarness) -> Option<Outcome> {
    let run = bed.wait_until_finished_or_parked(900).await;
    run.finished.map(|(outcome, ..)| outcome)
}

/// Waits until run number `runs` requests approval, denies it, and returns why approval was needed.
async fn deny_nth_approval_request(bed: &EngineHarness, runs: usize) -> String {
    let asks = async |bed: &EngineHarness| {
        let open = bed.runs().await;
        open.len() == runs && open[runs - 1].is_awaiting_approval()
    };
    bed.wait_until(7200, "the next question", asks).await;
    let run = bed.runs().await.swap_remove(runs - 1);
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    run.approval_request.unwrap().1.why().unwrap_or_default()
}

/// Covers requirements B15, B16, B17, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn second_rebuild_needs_approval() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    bed.lose_majority().await;
    assert_eq!(wait_for_run_outcome(&bed).await, Some(Outcome::Succeeded));
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "cooldown").await;
    let why = deny_nth_approval_request(&bed, 2).await;
    assert!(why.starts_with("loss_open"), "{why}");
    let losses =
        bed.read_cluster_state(|state| state.losses.values().cloned().collect::<Vec<_>>()).await;
    assert_eq!((losses.len(), losses[0].retained_revision), (1, 100));
    let bed = bed.crash_and_restart().await;
    bed.command(OperatorCommand::Ack(losses[0].id, sample_attribution())).await.unwrap();
    let why = deny_nth_approval_request(&bed, 3).await;
    assert!(why.starts_with("daily_limit"), "{why}");
    assert_eq!(bed.read_cluster_state(|state| state.losses.size()).await, 1);
}

/// Covers requirement E14 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn tool_version_mismatch_blocks_repair() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    bed.target.set_tools_version("3.6.1");
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "version").await;
    // No member reports its version now. The guard must use the version seen while the cluster was healthy, even after
    // a restart.
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(300).await;
    assert_eq!(
        (bed.decision_reason(QUORUM_LOST_RESPONSE).await.as_str(), bed.target.effects().len()),
        ("version", 0)
    );
    bed.target.set_tools_version("3.5.30");
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn pause_blocks_repair_until_lifted() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    bed.command(pause).await.unwrap();
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "paused").await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(300).await;
    assert_eq!(bed.decision_reason(QUORUM_LOST_RESPONSE).await, "paused");
    assert!(bed.runs().await.is_empty());
    bed.command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await.unwrap();
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

/// Covers requirements C18, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn second_response_starts_no_second_run() {
    let mut files = inlined_shipped_rules();
    let twin = files[0].1.replace("name: etcd-quorum-lost", "name: twin");
    files.push(("responses/twin.yaml".into(), twin));
    let setup = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed.wait_for_approval_request().await;
    bed.advance_secs(300).await;
    assert_eq!((bed.incidents().await.len(), bed.runs().await.len()), (2, 1));
    assert_eq!(bed.decision_reason("twin").await, "conflict");
}

/// Covers requirement C9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_incident_inhibits_node_repair() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Propose),
    )
    .await;
    bed.stop_majority_and_alert().await;
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    bed.wait_until(60, "inhibited", async |bed| {
        bed.decision_reason("node-not-ready").await == "inhibited"
    })
    .await;
    let page = bed.metrics.render();
    assert!(page.lines().any(|line| {
        line.contains("repair_skips")
            && line.contains("node-not-ready")
            && line.contains("inhibited")
    }));
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    let free =
        async |bed: &EngineHarness| bed.decision_reason("node-not-ready").await != "inhibited";
    bed.wait_until(60, "no longer", free).await;
}

/// Covers requirements C(b), C17 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn ledger_tracks_unhealthy_since() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Propose),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    let since = bed.now();
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(100).await;
    let bed = bed.crash_and_restart().await;
    let known = async |bed: &EngineHarness| {
        bed.read_cluster_state(|state| {
            state.ledgers.values().next().and_then(|l| l.unhealthy_since)
        })
        .await
    };
    assert_eq!(known(&bed).await, Some(since));
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_until(120, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(known(&bed).await, None);
    assert!(bed.read_cluster_state(|state| state.ledgers.is_empty()).await);
}

#[tokio::test(start_paused = true)]
async fn verification_repeats_after_ten_minutes() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    bed.lose_majority().await;
    assert_eq!(wait_for_run_outcome(&bed).await, Some(Outcome::Succeeded));
    let follow_ups = async |bed: &EngineHarness| {
        bed.read_cluster_state(|state| state.follow_ups.iter().map(|w| w.kind).collect::<Vec<_>>())
            .await
    };
    assert_eq!(follow_ups(&bed).await, [FollowUpKind::OldMembers, FollowUpKind::DataComparison]);
    let rebuilt =
        bed.runs().await[0].step("restore").unwrap().output().unwrap()["cluster_id"].clone();
    let ids = bed.read_cluster_state(|state| {
        state.follow_ups.iter().map(|w| w.cluster_id).collect::<Vec<_>>()
    });
    let ids = ids.await;
    assert!(ids.iter().all(|id| rebuilt == id.to_string()), "{ids:?} {rebuilt}");
    bed.advance_secs(540).await;
    assert_eq!(follow_ups(&bed).await.len(), 2);
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(120).await;
    assert_eq!(follow_ups(&bed).await, [FollowUpKind::OldMembers]);
    assert!(bed.read_cluster_state(|state| state.findings.is_empty()).await);
}

#[tokio::test(start_paused = true)]
async fn failing_follow_up_shows_in_metrics() {
    let target = three_member_cluster().fail_from_nth_call("etcd.compare", 2, ErrorKind::Tool);
    let bed =
        EngineHarness::start_probed(target, HarnessConfig::with_small_loss_budget(Mode::Auto))
            .await;
    let findings = |bed: &EngineHarness| bed.gauge(|all| all.watch_findings);
    assert_eq!(findings(&bed), []);
    assert_eq!(bed.gauge(|all| all.cluster_warnings), [], "zeros are for few clusters only");
    bed.lose_majority().await;
    assert_eq!(wait_for_run_outcome(&bed).await, Some(Outcome::Succeeded));
    bed.advance_secs(1300).await;
    assert_eq!(findings(&bed), [("c1 proof".into(), 1)]);
    bed.target.clear_action_faults("etcd.compare");
    bed.wait_until(3600, "it is over", async |bed| findings(bed).is_empty()).await;
}

/// An old member that returns after a rebuild must be reported until it stops answering, even after the follow-up
/// period has ended.
/// Covers requirement E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn old_member_is_reported_until_gone() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(11).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 36_000).await.unwrap();
    }
    let run = bed.wait_for_approval_request().await;
    bed.approve(&run, None).await.unwrap();
    assert_eq!(wait_for_run_outcome(&bed).await, Some(Outcome::Succeeded));
    let found = async |bed: &EngineHarness| {
        let told = bed.read_cluster_state(|state| {
            state.findings.values().map(|one| one.text.clone()).collect()
        });
        let told: Vec<String> = told.await;
        told.iter().any(|text| text.contains("m2 (cluster"))
    };
    assert!(!found(&bed).await);
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.wait_until(600, "it is told", found).await;
    let bed = bed.crash_with_downtime(8 * 24 * 3600).await;
    bed.advance_secs(120).await;
    assert!(found(&bed).await, "it still answers");
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    let is_over = async |bed: &EngineHarness| {
        bed.read_cluster_state(|state| state.findings.is_empty() && state.follow_ups.is_empty())
            .await
    };
    bed.wait_until(600, "it is over", is_over).await;
}

/// A rung passes its playbook an argument that cannot be evaluated. The response must skip the repair with the reason
/// `no_playbook`, name the argument, and count the skip in the metrics.
#[tokio::test(start_paused = true)]
async fn unplannable_playbook_is_reported_and_counted() {
    let mut files = inlined_shipped_rules();
    let with = "after: 0s, with: {bump: \"${signals.api.firing}\"},";
    files[0].1 = files[0].1.replace("after: 0s,", with);
    assert!(files[0].1.contains("with:"));
    let setup = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "no_playbook").await;
    bed.advance_secs(120).await;
    assert!(bed.runs().await.is_empty());
    let counted = "quorate_repair_skips_total{cluster=\"c1\",response=\"etcd-quorum-lost\",reason=\"no_playbook\"} 1";
    assert!(bed.metrics.render().contains(counted));
    let standing = bed.incidents().await[0].decision.clone().unwrap();
    assert!(
        standing.text.contains("bump") && standing.text.contains("rung's `with`"),
        "{}",
        standing.text
    );
}
