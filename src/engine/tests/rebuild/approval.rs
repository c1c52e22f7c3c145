//! Approvals that are given, denied or left to expire.

use std::time::Duration;

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, sample_attribution,
    single_pass_rules, three_member_cluster,
};
use quorate_domain::{
    incident::{IncidentOutcome, backoff::Ledger},
    inventory::Mode,
    rules::action::ErrorKind,
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::{CommandError, OperatorCommand, OperatorCommandError};
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState,
};

async fn start_until_approval_request(target: FakeTarget) -> (EngineHarness, Run) {
    let bed = EngineHarness::start(target, Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_for_approval_request().await;
    (bed, run)
}

fn outcome(run: &Run) -> Option<Outcome> {
    run.finished.as_ref().map(|(outcome, ..)| *outcome)
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn approval_needs_matching_digest() {
    let (bed, run) = start_until_approval_request(three_member_cluster()).await;
    assert_eq!(bed.target.effect_count("host.service.stop"), 0, "nothing is fenced before the yes");
    let digest = run.approval_request.as_ref().map(|(_, ask)| ask.digest.clone());
    let yes = |digest| OperatorCommand::Approve {
        run: run.id,
        attribution: sample_attribution(),
        digest,
        max_loss: None,
    };
    let other = bed.command(yes(Some("00".into()))).await;
    assert!(matches!(other, Err(CommandError::Refused(OperatorCommandError::Gone(_)))));
    bed.command(yes(digest)).await.unwrap();
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(900).await), Some(Outcome::Succeeded));
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::Recovered));
    assert!(bed.command(yes(None)).await.is_err(), "it asks nothing any more");
}

/// Covers requirements B18, B(a) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn denial_cancels_defers_and_is_counted() {
    let (bed, run) = start_until_approval_request(three_member_cluster()).await;
    bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(60).await), Some(Outcome::Cancelled));
    bed.wait_for_decision_reason(30, "approval").await;
    assert!(bed.target.is_member_running("m1"));
    let bed = bed.crash_and_restart().await;
    assert_eq!(
        bed.read_cluster_state(|state| state
            .ledgers
            .values()
            .map(Ledger::total_attempts)
            .sum::<u64>())
            .await,
        1
    );
    bed.wait_until(300, "asks again", async |bed| bed.runs().await.len() == 2).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn request_without_renewal_expires_after_fifteen_minutes() {
    let config =
        HarnessConfig { rules: Some(single_pass_rules()), ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_probed(three_member_cluster(), config).await;
    bed.lose_majority().await;
    bed.wait_for_approval_request().await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(870).await;
    assert!(bed.runs().await[0].is_awaiting_approval());
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!(outcome(&run), Some(Outcome::Cancelled));
    assert_eq!(bed.target.effect_count("host.service.stop"), 0);
    assert!(bed.approve(&run, None).await.is_err());
    // Requests are repeated only after a delay, and expired ones do not use up the attempts.
    for _ in 0..4 {
        bed.wait_for_decision_reason(60, "approval").await;
        let runs = bed.runs().await.len();
        bed.wait_until(4000, "asks again", async |bed| bed.runs().await.len() > runs).await;
        bed.advance_secs(1000).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn rebuild_is_approved_an_hour_late() {
    let (bed, run) = start_until_approval_request(three_member_cluster()).await;
    bed.advance_secs(3600).await;
    assert_eq!((bed.runs().await.len(), bed.target.effect_count("host.service.stop")), (1, 0));
    bed.approve(&run, None).await.unwrap();
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(600).await), Some(Outcome::Succeeded));
}

/// Covers requirements E5, B11 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn returning_majority_cancels_without_backoff() {
    let target = three_member_cluster().hang_nth_call("host.service.stop", 1, FaultTiming::Before);
    let bed = EngineHarness::start(target, Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(36_000).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    bed.approve(&run, None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(300).await;
    bed.print_history().await;
    assert_eq!(outcome(&run), Some(Outcome::Cancelled));
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::RecoveredByItself));
    assert!(bed.read_cluster_state(|state| state.ledgers.values().all(|l| l.failures == 0)).await);
    assert!(
        ["m1", "m2", "m3"]
            .iter()
            .all(|m| bed.target.is_member_running(m) && !bed.target.has_leftover_changes(m))
    );
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn expired_attestation_rolls_back_approved_run() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(600).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    bed.gate.shut_after_commits(5, true);
    bed.approve(&run, None).await.unwrap();
    bed.gate.wait_until_shut().await;
    let bed = bed.crash_with_downtime(700).await; // The attestations of m2 and m3 expire meanwhile.
    let run = bed.wait_until_finished_or_parked(300).await;
    bed.print_history().await;
    assert_eq!(outcome(&run), Some(Outcome::Undone));
    let why = run.finished.unwrap().1.unwrap();
    assert_eq!(why.kind, ErrorKind::RefusedByGuard, "{}", why.message);
    assert!(
        bed.target.is_member_running("m1") && bed.target.cluster_id_and_revision("m2").is_some()
    );
    assert!(!bed.target.has_leftover_changes("m2"));
}

/// Covers requirements E1, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn loss_above_approved_limit_rolls_back() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.set_member_state("m1", SimulatedMemberState::Laggard(5));
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    bed.approve(&run, Some(3)).await.unwrap();
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(outcome(&run), Some(Outcome::Undone));
    assert!(run.finished.unwrap().1.unwrap().message.contains("allows at most 3."));
    assert!(bed.target.is_member_running("m1"));
}

#[tokio::test(start_paused = true)]
async fn pause_rolls_back_run_before_or_after_its_approval() {
    for is_approved in [false, true] {
        let (bed, run) = start_until_approval_request(three_member_cluster()).await;
        if is_approved {
            bed.approve(&run, None).await.unwrap();
        }
        let (cluster, said) = ("c1".into(), sample_attribution());
        bed.command(OperatorCommand::Pause { cluster, attribution: said, duration: None })
            .await
            .unwrap();
        let run = bed.wait_until_finished_or_parked(300).await;
        assert!(matches!(outcome(&run), Some(Outcome::Undone | Outcome::Cancelled)), "{run:?}");
        assert_eq!(run.approval.is_some(), is_approved);
        assert!(run.point_of_no_return.is_none() && bed.target.is_member_running("m1"));
    }
}

/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn pause_cancels_rebuild_before_next_action() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().fail_nth_call("etcd.snapshot", 1, ErrorKind::Timeout),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.lose_majority().await;
    bed.wait_until(600, "a run", async |bed| !bed.runs().await.is_empty()).await;
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    })
    .await
    .unwrap();
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(300).await), Some(Outcome::Cancelled));
    assert_eq!(bed.target.effect_count("host.service.stop"), 0);
}

/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn parked_run_awaits_resume_or_abandon() {
    for resumes in [true, false] {
        let bed = EngineHarness::start(
            three_member_cluster().fail_nth_call("etcd.compare", 1, ErrorKind::Tool),
            Mode::Auto,
            9,
        )
        .await;
        bed.advance_secs(30).await;
        bed.lose_majority().await;
        let run = bed.wait_until_finished_or_parked(900).await;
        assert!(run.parked.is_some());
        let bed = bed.crash_with_downtime(7200).await;
        bed.advance_secs(600).await;
        assert!(bed.runs().await[0].parked.is_some(), "neither time nor health unparks");
        let verb = if resumes { OperatorCommand::Resume } else { OperatorCommand::Abandon };
        bed.command(verb(run.id, sample_attribution())).await.unwrap();
        bed.wait_until(900, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        let expected = if resumes { Outcome::Succeeded } else { Outcome::Abandoned };
        assert_eq!(outcome(&bed.runs().await[0]), Some(expected));
        bed.wait_until(300, "closes", async |bed| bed.first_incident_outcome().await.is_some())
            .await;
        assert_eq!(bed.runs().await.len(), 1);
        assert!(bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.is_err());
    }
}

/// Covers requirement E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resume_restarts_failed_rejoin() {
    let target =
        three_member_cluster().fail_nth_call("etcd.member_add_learner", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 9).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    let parked = run.parked.unwrap();
    assert!(parked.why.contains("verify"), "{}", parked.why);
    assert_eq!(bed.target.voters().len(), 2);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(900, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    assert_eq!(outcome(&bed.runs().await[0]), Some(Outcome::Succeeded));
    assert_eq!(bed.target.voters().len(), 3);
    bed.wait_until(300, "closes", async |bed| bed.first_incident_outcome().await.is_some()).await;
    assert_eq!(bed.runs().await.len(), 1);
}

/// Covers requirement E6 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn each_resume_restarts_failing_join() {
    let target =
        three_member_cluster().fail_from_nth_call("etcd.member_promote", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 9).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    for heals in [false, false, true] {
        let parked = bed.runs().await[0].parked.clone().unwrap();
        assert!(parked.why.contains("promote"), "{}", parked.why);
        assert!(!parked.why.contains("empty_data"), "{}", parked.why);
        if heals {
            bed.target.clear_action_faults("etcd.member_promote");
        }
        bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
        bed.advance_secs(1).await;
        bed.wait_until_finished_or_parked(900).await;
    }
    assert_eq!(outcome(&bed.runs().await[0]), Some(Outcome::Succeeded));
    assert_eq!(bed.target.voters().len(), 3);
}

/// Approves a rebuild that relies on attestations of unreachable members. That needs approval even in `auto` mode, and
/// the request must explain what happens if they are still running.
async fn approve_with_unreachable_members(bed: &EngineHarness, members: &[&str]) {
    let run = bed.wait_for_approval_request().await;
    let why = run.approval_request.as_ref().and_then(|(_, ask)| ask.why()).unwrap_or_default();
    for told in members.iter().chain(&["two clusters", "revision 100"]) {
        assert!(why.contains(told), "{told} is not told: {why}");
    }
    bed.approve(&run, None).await.unwrap();
}

/// The host of `m2` answers again only after the others were fenced, so its data was never compared with theirs. The
/// rebuild must leave `m2` out and keep its data.
/// Covers requirements E5, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unfenced_member_is_left_out_intact() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "etcd.restore",
        FaultBehavior::Late(Duration::from_mins(1)),
    );
    let bed = EngineHarness::start(three_member_cluster().fault(slow), Mode::Auto, 9).await;
    bed.advance_secs(30).await;
    let data = bed.target.cluster_id_and_revision("m2");
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(11).await;
    bed.attest("m2", 36_000).await.unwrap();
    approve_with_unreachable_members(&bed, &["m2"]).await;
    let restored = async |bed: &EngineHarness| bed.target.effect_count("etcd.restore") == 1;
    bed.wait_until(600, "it restores", restored).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{:?}", run.parked);
    assert_eq!(bed.target.cluster_id_and_revision("m2"), data);
    assert_eq!(bed.target.voters(), ["m1".into(), "m3".into()]);
    let note = run.step("left_out[m2].report").and_then(|row| row.output()?.get("note").cloned());
    let note = note.unwrap().to_string();
    assert!(note.contains("old data") && note.contains("was never compared"), "{note}");
}

/// The run rolls back just before the point of no return, after an operator has unmasked the survivor. The rollback
/// must mask it again before it moves the old data back.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rollback_masks_survivor_before_swapping_back() {
    for started in [false, true] {
        let late = FaultBehavior::Late(Duration::from_secs(30));
        let target =
            three_member_cluster().fault(Fault::new(FaultedRequestKind::Act, "etcd.data_in", late));
        let bed = EngineHarness::start(target, Mode::Auto, 9).await;
        bed.advance_secs(30).await;
        bed.lose_majority().await;
        let swapped = async |bed: &EngineHarness| bed.target.effect_count("etcd.data_in") == 1;
        bed.wait_until(600, "it is swapped", swapped).await;
        let m1 = ("member", quorate_domain::rules::expr::Value::str("m1"));
        super::abandoned::perform_action(&bed.target, "host.service.unmask", &[m1]).await;
        let paused = OperatorCommand::Pause {
            cluster: "c1".into(),
            attribution: sample_attribution(),
            duration: None,
        };
        bed.command(paused).await.unwrap();
        if started {
            bed.target.set_member_state("m1", SimulatedMemberState::Up);
            assert!(bed.target.write_as_client(3), "somebody else started it, and it served");
            bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
        }
        let served = bed.target.cluster_id_and_revision("m1");
        let run = bed.wait_until_finished_or_parked(900).await;
        bed.print_history().await;
        let effects = bed.target.effects();
        let m1 = effects.iter().filter(|(_, subject)| subject == "m1").map(|(action, _)| &**action);
        let after: Vec<&str> = m1.skip_while(|action| *action != "host.service.unmask").collect();
        assert_eq!(after[1], "host.service.mask", "{after:?}");
        if started {
            assert!(run.parked.unwrap().why.contains("started on this data"));
            assert_eq!(
                bed.target.cluster_id_and_revision("m1"),
                served,
                "what clients wrote stays where it is"
            );
            assert_eq!(after.len(), 2, "nothing else is taken back: {after:?}");
        } else {
            assert_eq!(outcome(&run), Some(Outcome::Cancelled));
            assert!(bed.target.is_member_running("m1"));
        }
    }
}

/// The shipped responses, with a small playbook in place of the rebuild.
fn setup_with_steps(steps: &str) -> HarnessConfig {
    let mut files = inlined_shipped_rules();
    files[2].1 = format!(
        "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: etcd-rebuild-hosts, description: \
         A small one.}}\nspec:\n  destroys: nothing\n  timeout: 1h\n  steps:\n{steps}"
    );
    // These playbooks call the real rebuild.
    files
        .retain(|(name, _)| !name.contains("force-new-cluster") && !name.contains("cluster-reset"));
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) }
}

async fn lose_quorum_with_steps(target: FakeTarget, steps: &str) -> EngineHarness {
    let bed = EngineHarness::start_with(target, setup_with_steps(steps)).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed
}

/// A playbook whose rollback condition cannot be evaluated while `m1` is unreachable.
const UNKNOWN_UNDO_CONDITION_STEPS: &str = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: a
      host.service.mask: {member: m2}
      undo: [{host.service.unmask: {member: m2}, when: 'etcd.members["m1"].revision > 0'}]
    - name: b
      wait: {until: 'etcd.verdict == "healthy"', timeout: 60s}
"#;

/// Covers requirements A5, A6, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unknown_undo_condition_parks_run() {
    for resumes in [true, false] {
        let bed =
            lose_quorum_with_steps(three_member_cluster(), UNKNOWN_UNDO_CONDITION_STEPS).await;
        let waits = async |bed: &EngineHarness| bed.target.effect_count("host.service.mask") == 1;
        bed.wait_until(300, "it waits", waits).await;
        bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
        let run = bed.wait_until_finished_or_parked(300).await;
        let why = run.parked.clone().unwrap().why;
        assert!(why.contains("step a") && why.contains("etcd.members"), "{why}");
        assert_eq!(bed.target.effect_count("host.service.unmask"), 0);
        let bed = bed.crash_and_restart().await;
        let verb = if resumes {
            bed.target.set_member_state("m1", SimulatedMemberState::Up);
            OperatorCommand::Resume
        } else {
            OperatorCommand::Abandon
        };
        bed.command(verb(run.id, sample_attribution())).await.unwrap();
        bed.wait_until(300, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        let (ended, unmasked) = if resumes { (Outcome::Undone, 1) } else { (Outcome::Failed, 0) };
        assert_eq!(outcome(&bed.runs().await[0]), Some(ended));
        assert_eq!(bed.target.effect_count("host.service.unmask"), unmasked);
    }
}

/// Covers requirements A1, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn early_abandon_rolls_back() {
    let steps = r#"
    - name: ask
      approve: {show: [evidence]}
    - name: a
      host.service.mask: {member: m2}
      undo: [{host.service.unmask: {member: m2}}]
    - name: each
      foreach:
        in: '["m3"]'
        as: m
        do:
          - name: b
            host.service.set_args: {member: "${m}", args: {x: "1"}}
            finally: [{host.service.reset_args: {member: "${m}"}}]
"#;
    let target =
        three_member_cluster().fail_nth_call("host.service.reset_args", 1, ErrorKind::Tool);
    let bed = lose_quorum_with_steps(target, steps).await;
    let run = bed.wait_until_finished_or_parked(300).await;
    let parked = run.parked.clone().unwrap();
    let advice = bed.advice_for(&run);
    assert!(advice.contains("it is rolled back"), "{advice}");
    assert!(
        parked.pending_cleanup.iter().any(|line| line.contains("unmask")),
        "{:?}",
        parked.pending_cleanup
    );
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(300, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    assert_eq!(bed.target.effect_count("host.service.unmask"), 1);
}

/// The restored member fails to start at the point of no return. An operator's resume must retry the start.
/// Covers requirements E22, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resume_retries_failed_irreversible_start() {
    for mode in [Mode::Auto, Mode::Propose] {
        let bed = EngineHarness::start(
            three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool),
            mode,
            9,
        )
        .await;
        bed.advance_secs(30).await;
        bed.lose_majority().await;
        if mode == Mode::Propose {
            let run = bed.wait_for_approval_request().await;
            bed.approve(&run, None).await.unwrap();
        }
        let run = bed.wait_until_finished_or_parked(900).await;
        assert!(run.parked.is_some() && run.point_of_no_return.is_some());
        bed.target.clear_action_faults("host.service.start");
        let bed = bed.crash_with_downtime(1200).await;
        bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
        bed.wait_until(900, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        assert_eq!(outcome(&bed.runs().await[0]), Some(Outcome::Succeeded), "{mode:?}");
        assert_eq!(bed.target.voters().len(), 3);
    }
}

/// The promotion took effect but returned an error. The member is a voter, so it must not be stopped or emptied.
/// Covers requirements A22, A24, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resume_spares_already_promoted_member() {
    let target =
        three_member_cluster().fail_after_effect("etcd.member_promote", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 9).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    let why = run.parked.clone().unwrap().why;
    assert!(why.contains("rejoin[m2].join.promote"), "{why}");
    assert_eq!(bed.target.voters().len(), 3);
    let changes = |bed: &EngineHarness| {
        ["host.service.stop", "etcd.data_out", "etcd.member_remove"]
            .map(|action| bed.target.effect_count(action))
    };
    let before = changes(&bed);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(900, "ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    assert_eq!(outcome(&bed.runs().await[0]), Some(Outcome::Succeeded));
    assert_eq!((bed.target.voters().len(), changes(&bed)), (3, before));
    assert!(!bed.target.has_leftover_changes("m2"));
}

/// Both other hosts are unreachable and attested as lost. The survivor forms a cluster alone, and the other members are
/// reported.
/// Covers requirements E5, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn sole_reachable_member_is_rebuilt_alone() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 9).await;
    bed.advance_secs(30).await;
    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(11).await;
    for member in ["m2", "m3"] {
        bed.attest(member, 36_000).await.unwrap();
    }
    approve_with_unreachable_members(&bed, &["m2", "m3"]).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    bed.print_history().await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded));
    assert_eq!(bed.target.voters(), ["m1".into()]);
    let noted = |member: &str| {
        let note = run.step(&format!("left_out[{member}].report"));
        note.and_then(|row| row.output()?.get("note")?.as_str().map(str::to_owned))
    };
    assert!(noted("m2").is_some_and(|note| note.contains("h-m2")), "{:?}", noted("m2"));
    assert!(noted("m3").is_some());
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::Recovered));
    let end = bed.incidents().await[0].timeline.last().unwrap().1.clone();
    assert!(end.contains("in the inventory but do not vote: m2, m3"), "{end}");
}
