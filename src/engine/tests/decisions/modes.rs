//! The modes `observe`, `propose` and `auto`.

use crate::{
    harness::{
        EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, sample_attribution,
        three_member_cluster,
    },
    playbooks::manual_runs::start_manual_run_with,
    rebuild::abandoned::perform_action,
};
use quorate_domain::{
    incident::IncidentOutcome,
    inventory::Mode,
    rules::expr::Value,
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedMemberState;

fn outcome(run: &Run) -> Option<Outcome> {
    run.finished.as_ref().map(|(outcome, ..)| *outcome)
}

fn playbook(run: &Run) -> &str {
    run.plan.playbook.as_str()
}

/// Covers requirements E5, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn exited_members_are_started_without_rebuild() {
    for mode in [Mode::Propose, Mode::Auto] {
        let bed = EngineHarness::start_probed(
            three_member_cluster(),
            HarnessConfig::with_small_loss_budget(mode),
        )
        .await;
        bed.stop_majority_and_alert().await;
        let run = bed.wait_until_finished_or_parked(300).await;
        assert_eq!(
            (playbook(&run), outcome(&run)),
            ("etcd-start-members", Some(Outcome::Succeeded))
        );
        assert!(run.approval_request.is_none(), "it destroys nothing: nobody is asked");
        let started = [("host.service.start", "m2"), ("host.service.start", "m3")];
        let started = started.map(|(action, member)| (action.to_owned(), member.to_owned()));
        assert_eq!(bed.target.effects(), started);
        bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
            .await;
        assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::Recovered));
        assert!(bed.read_cluster_state(|state| state.losses.is_empty()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn observe_only_names_the_playbook() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Observe),
    )
    .await;
    bed.stop_majority_and_alert().await;
    bed.wait_for_decision_reason(120, "observe").await;
    let standing = bed.incidents().await[0].decision.clone().unwrap();
    assert!(standing.text.contains("etcd-start-members"), "{}", standing.text);
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    let rebuilds = async |bed: &EngineHarness| {
        let incidents = bed.incidents().await;
        incidents[0].decision.as_ref().is_some_and(|s| s.text.contains("etcd-rebuild-hosts"))
    };
    bed.wait_until(120, "the other playbook is named", rebuilds).await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
    assert_eq!(bed.target.effects(), []);
}

/// A setup that requires approval even for starting members.
fn setup_requiring_start_approval() -> HarnessConfig {
    let mut files = inlined_shipped_rules();
    assert!(files[0].1.contains("      mode: auto\n"));
    files[0].1 = files[0].1.replace("      mode: auto\n", "");
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Propose) }
}

/// The run must request approval before its first change, although the playbook has no `approve` step.
/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn propose_asks_before_first_change() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_requiring_start_approval()).await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_for_approval_request().await;
    bed.advance_secs(60).await;
    assert_eq!(bed.target.effects(), [], "nothing is touched before the yes");
    let ask = run.approval_request.as_ref().map(|(_, ask)| ask.clone()).unwrap();
    assert!(
        ask.listing.lines.iter().any(|line| line.contains("host.service.start m3")),
        "{ask:#?}"
    );
    bed.approve(&run, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded));
    assert!(bed.target.is_member_running("m2") && bed.target.is_member_running("m3"));
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn denial_changes_nothing_and_request_returns() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_requiring_start_approval()).await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_for_approval_request().await;
    let said = bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap().text;
    assert!(said.contains("approval again") && said.contains("--snooze"), "{said}");
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(60).await), Some(Outcome::Cancelled));
    bed.wait_for_decision_reason(30, "approval").await;
    assert!(bed.read_cluster_state(|state| state.ledgers.values().all(|l| l.failures == 0)).await);
    bed.wait_until(300, "asks again", async |bed| bed.runs().await.len() == 2).await;
    assert_eq!(bed.target.effects(), []);
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn denials_reset_after_recovery() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), setup_requiring_start_approval()).await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_for_approval_request().await;
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    bed.wait_until_finished_or_parked(60).await;
    let denials = async || {
        bed.read_cluster_state(|state| state.ledgers.values().map(|l| l.denials).sum::<u32>()).await
    };
    assert_eq!(denials().await, 1_u32);
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_until(300, "it is over", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(denials().await, 0);
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn only_denial_survives_switch_to_auto() {
    for is_denied in [true, false] {
        let mut bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.lose_majority().await;
        let run = bed.wait_for_approval_request().await;
        if is_denied {
            bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
            bed.wait_until_finished_or_parked(60).await;
        }
        bed.setup.mode = Mode::Auto;
        let bed = bed.crash_and_restart().await;
        let rests = |run: &Run| run.is_awaiting_approval() || run.finished.is_some();
        bed.wait_until(1500, "another", async |bed| bed.runs().await.get(1).is_some_and(rests))
            .await;
        let why = bed.runs().await.remove(1).approval_request.and_then(|(_, ask)| ask.why());
        let denial = "ann denied an earlier request: looked at it";
        assert_eq!(why.as_deref(), is_denied.then_some(denial));
        assert_eq!(bed.target.effect_count("etcd.restore"), usize::from(!is_denied));
    }
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn denial_applies_without_approve_step() {
    let mut bed =
        EngineHarness::start_probed(three_member_cluster(), setup_requiring_start_approval()).await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_for_approval_request().await;
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    bed.wait_until_finished_or_parked(60).await;
    bed.setup.mode = Mode::Auto;
    let bed = bed.crash_and_restart().await;
    bed.wait_until(300, "it asks", async |bed| {
        bed.runs().await.get(1).is_some_and(Run::is_awaiting_approval)
    })
    .await;
    assert_eq!(bed.target.effects(), []);
    bed.approve(&bed.runs().await[1], None).await.unwrap();
    bed.wait_until(300, "it goes on", async |bed| {
        bed.target.is_member_running("m2") && bed.target.is_member_running("m3")
    })
    .await;
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn manual_run_denial_applies_to_alerts() {
    let mut bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.advance_secs(30).await;
    bed.handle.probe_now("c1".into()).await;
    start_manual_run_with(&bed, "etcd-rebuild-hosts", &[], &[]).await.unwrap();
    let run = bed.wait_for_approval_request().await;
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    bed.wait_until_finished_or_parked(60).await;
    bed.setup.mode = Mode::Auto;
    let bed = bed.crash_and_restart().await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(900, "it asks", async |bed| {
        bed.runs().await.get(1).is_some_and(Run::is_awaiting_approval)
    })
    .await;
}

/// Covers requirement E1 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn auto_over_budget_requests_approval() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.set_member_state("m1", SimulatedMemberState::Laggard(5));
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    let why = run.approval_request.as_ref().and_then(|(_, ask)| ask.why()).unwrap();
    assert!(why.starts_with("loss_budget: "), "{why}");
    assert!(run.step("save[m1].snapshot").is_some(), "it is prepared");
    assert!(bed.target.is_member_running("m1"), "and serves");
    assert!(bed.metrics.render().contains("reason=\"loss_budget\"} 1"));
    bed.approve(&run, None).await.unwrap();
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(900).await), Some(Outcome::Succeeded));
}

/// An operator masked the members to keep them off, so quorate must not start them.
/// Covers requirement E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn masked_members_are_not_started() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Auto),
    )
    .await;
    for member in ["m2", "m3"] {
        perform_action(&bed.target, "host.service.mask", &[("member", Value::str(member))]).await;
    }
    let before = bed.target.effects();
    bed.stop_majority_and_alert().await;
    let run = bed.wait_until_finished_or_parked(300).await;
    let step = run.step("start[m2].not_masked").unwrap().status.clone();
    assert!(format!("{step:?}").contains("m2 is masked"), "{step:?}");
    bed.wait_for_decision_reason(60, "permanence").await;
    assert_eq!(bed.target.effects(), before, "nobody was started");
}

/// Two members have empty disks, and an operator has masked one of them. The approval request must say that the rebuild
/// will unmask it.
/// Covers requirements E25, E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rebuild_request_names_masked_members() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        HarnessConfig::with_small_loss_budget(Mode::Propose),
    )
    .await;
    perform_action(&bed.target, "host.service.mask", &[("member", Value::str("m2"))]).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    let evidence = run.approval_request.as_ref().map(|(_, ask)| ask.evidence.clone()).unwrap();
    for told in [
        "Masked by an operator or blocked by an earlier run: m2. This run unmasks and starts",
        "approve only if the masks are no longer needed",
        "and it is masked",
    ] {
        assert!(evidence.iter().any(|line| line.contains(told)), "{told}: {evidence:#?}");
    }
    bed.approve(&run, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded));
    let noted = |member| {
        let row = run.step(&format!("fence[{member}].was_masked"));
        row.and_then(|row| row.output()).is_some()
    };
    assert_eq!((noted("m2"), noted("m3")), (true, false));
}
