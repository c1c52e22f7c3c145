//! Playbooks that an operator starts.

use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    base::attribution::Attribution,
    cell::commands::types::{ManualRunRequest, OperatorCommandError},
    etcd::verdict::Quorum,
    incident::{backoff::Ledger, reason::Reason},
    inventory::Mode,
    journal::record::FollowUpKind,
    rules::{action::ErrorKind, expr::Value},
    run::{
        event::{Outcome, RunMode},
        state::Run,
    },
};
use quorate_engine::commands::{CommandError, CommandReply, OperatorCommand};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

async fn start_manual_run(
    bed: &EngineHarness,
    playbook: &str,
    overrides: &[Reason],
) -> Result<CommandReply, OperatorCommandError> {
    start_manual_run_with(bed, playbook, &[], overrides).await
}

pub(crate) async fn start_manual_run_with(
    bed: &EngineHarness,
    playbook: &str,
    params: &[(&str, &str)],
    overrides: &[Reason],
) -> Result<CommandReply, OperatorCommandError> {
    let by_hand = ManualRunRequest {
        cluster: "c1".into(),
        playbook: playbook.into(),
        params: params.iter().map(|(name, text)| ((*name).to_owned(), Value::str(*text))).collect(),
        attribution: sample_attribution(),
        overrides: overrides.to_vec(),
    };
    bed.command(OperatorCommand::Run(Box::new(by_hand))).await.map_err(|error| match error {
        CommandError::Refused(error) => error,
        other => panic!("{other}"),
    })
}

async fn manual_rebuild_error(bed: &EngineHarness, overrides: &[Reason]) -> String {
    start_manual_run(bed, "etcd-rebuild-hosts", overrides).await.unwrap_err().to_string()
}

/// Manual runs are subject to the same guards as responses. Guards that only concern timing can be overridden, and the
/// journal records by whom. Covers requirements B18, C18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn manual_run_overrides_only_timing_guards() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let said = manual_rebuild_error(&bed, &[]).await;
    assert!(said.contains("not_confirmed"), "a healthy cluster: {said}");
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    bed.command(pause).await.unwrap();
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "paused").await;
    let said = manual_rebuild_error(&bed, &[]).await;
    assert!(said.contains("--override paused"), "{said}");
    let said = manual_rebuild_error(&bed, &[Reason::Permanence]).await;
    assert!(said.contains("quorate attest"), "{said}");
    let said = manual_rebuild_error(&bed, &[Reason::LossBudget]).await;
    assert!(said.contains("quorate approve"), "{said}");
    assert_eq!(
        start_manual_run(&bed, "etcd-rebuild", &[]).await,
        Err(OperatorCommandError::NotFound("playbook etcd-rebuild".into()))
    );
    let misspelt = start_manual_run(&bed, "etcd-rebuild-host", &[]).await.unwrap_err().to_string();
    assert!(misspelt.contains("did you mean `etcd-rebuild-hosts`?"), "{misspelt}");
    assert!(bed.runs().await.is_empty());

    start_manual_run(&bed, "etcd-rebuild-hosts", &[Reason::Paused]).await.unwrap();
    let said = manual_rebuild_error(&bed, &[Reason::Paused]).await;
    assert!(said.contains("repair is already in progress"), "one run a cluster: {said}");
    let asking = bed.wait_for_approval_request().await;
    assert_eq!(
        asking.mode,
        RunMode::from(Mode::Propose),
        "one look is no grace, also in mode auto"
    );
    bed.approve(&asking, None).await.unwrap();
    let ended = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(ended.finished.as_ref().map(|(outcome, ..)| *outcome), Some(Outcome::Succeeded));
    assert!(ended.by.contains("ann (manual run, overriding paused): looked at it"), "{}", ended.by);
    let tried = bed
        .read_cluster_state(|state| state.ledgers.values().map(Ledger::total_attempts).sum::<u64>())
        .await;
    assert_eq!(tried, 1);
    // The manual run counts towards the response's cooldown.
    bed.lose_majority().await;
    bed.command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await.unwrap();
    bed.wait_for_decision_reason(120, "cooldown").await;
    assert!(manual_rebuild_error(&bed, &[]).await.contains("--override cooldown"));
    assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "cooldown");
}

/// An override applies only to the pause that was in force when the run was requested.
/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn later_pause_is_not_overridden() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    let pause = |by: &str| {
        let said = Attribution { by: by.into(), ..sample_attribution() };
        OperatorCommand::Pause { cluster: "c1".into(), attribution: said, duration: None }
    };
    bed.command(pause("ann")).await.unwrap();
    bed.lose_majority().await;
    bed.advance_secs(60).await;
    start_manual_run(&bed, "etcd-rebuild-hosts", &[Reason::Paused]).await.unwrap();
    let asking = bed.wait_for_approval_request().await;
    bed.command(pause("bob")).await.unwrap();
    bed.approve(&asking, None).await.unwrap_err();
    let ended = bed.wait_until_finished_or_parked(900).await;
    assert_ne!(ended.finished.as_ref().map(|(outcome, ..)| *outcome), Some(Outcome::Succeeded));
    assert!(ended.point_of_no_return.is_none() && bed.target.is_member_running("m1"));
}

/// A forced cluster keeps the old cluster ID, so two clusters could not be told apart. The run must refuse while the
/// other members could return as a majority: their hosts are unreachable, or their data volumes are unmounted.
/// Covers requirements E4, E5, E8 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn force_refuses_if_majority_may_return() {
    for state in [SimulatedMemberState::Unreachable, SimulatedMemberState::Unmounted] {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto))
                .await;
        for lost in ["m2", "m3"] {
            bed.target.set_member_state(lost, state);
        }
        bed.advance_secs(60).await;
        for lost in ["m2", "m3"] {
            bed.attest(lost, 36_000).await.unwrap();
        }
        bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
        start_manual_run(&bed, "etcd-force-new-cluster", &[]).await.unwrap();
        let ended = bed.wait_until_finished_or_parked(900).await;
        let (outcome, failure, ..) = ended.finished.unwrap();
        let why = failure.unwrap().message;
        assert_eq!(outcome, Outcome::Undone, "{state:?}");
        assert!(why.contains("a second cluster") && why.contains("etcd-rebuild-hosts"), "{why}");
        assert!(ended.point_of_no_return.is_none() && bed.target.is_member_running("m1"));
    }
}

/// Runs `etcd-force-new-cluster` on a lagging survivor. That replaces the survivor's data directory without raising the
/// revision, so the new cluster is behind the last revision that quorate saw.
async fn force_from_lagging_survivor(target: FakeTarget) -> (EngineHarness, Run) {
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Propose)).await;
    for lost in ["m2", "m3"] {
        bed.target.set_member_state(lost, SimulatedMemberState::Gone);
    }
    bed.target.set_member_state("m1", SimulatedMemberState::Laggard(5));
    bed.advance_secs(60).await;
    bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
    start_manual_run(&bed, "etcd-force-new-cluster", &[]).await.unwrap();
    let asking = bed.wait_for_approval_request().await;
    bed.approve(&asking, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    (bed, run)
}

/// Covers requirements E1, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn forced_laggard_is_not_considered_emptied() {
    let (bed, run) = force_from_lagging_survivor(three_member_cluster()).await;
    assert_eq!(run.finished.as_ref().map(|(outcome, ..)| *outcome), Some(Outcome::Succeeded));
    assert_eq!(bed.read_cluster_state(|state| state.losses.size()).await, 1);
    assert_eq!(bed.target.voters().len(), 3);
}

/// Covers requirements E19, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn forced_laggard_is_accepted_after_abandon() {
    let wrong = FaultBehavior::FailsAfter(ErrorKind::Other); // A kind that is not retried.
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "host.service.start",
        wrong,
    ));
    let (bed, run) = force_from_lagging_survivor(target).await;
    assert!(
        run.parked.is_some()
            && run.point_of_no_return.is_some()
            && bed.target.is_member_running("m1")
    );
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(60).await;
    assert_eq!(bed.read_cluster_state(|state| state.losses.size()).await, 1);
    let cell = bed.handle.state().cell("c1").unwrap();
    let judgement = &cell.last_observation().unwrap().judgement;
    assert_eq!(judgement.quorum, Quorum::Single, "{}", judgement.reason);
}

/// The survivor is down, so its `--force-new-cluster` flag is known only from earlier probes. The run fails before it
/// requests approval or stops anything.
/// Covers requirement E8 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn force_refuses_survivor_with_force_flag() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().with_force_new_cluster("m1"),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    for lost in ["m2", "m3"] {
        bed.target.set_member_state(lost, SimulatedMemberState::Gone);
    }
    bed.advance_secs(60).await;
    bed.attest("m1", 36_000).await.unwrap(); // The survivor's data is still read in place.
    bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
    start_manual_run(&bed, "etcd-force-new-cluster", &[]).await.unwrap();
    let ended = bed.wait_until_finished_or_parked(900).await;
    let (outcome, failure, ..) = ended.finished.unwrap();
    let why = failure.unwrap().message;
    assert_eq!(outcome, Outcome::Undone);
    assert!(why.contains("last seen healthy") && why.contains("etcd-rebuild-hosts"), "{why}");
    assert!(ended.approval_request.is_none() && ended.point_of_no_return.is_none());
}

/// A returning old member must be reported although it has the current cluster ID. Only its member ID, which the
/// cluster does not list, shows that it is old.
/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn old_member_is_reported_after_force() {
    let (bed, run) = force_from_lagging_survivor(three_member_cluster()).await;
    let found = async |bed: &EngineHarness| {
        let key = (run.id, FollowUpKind::OldMembers);
        bed.read_cluster_state(move |state| state.findings.get(&key).map(|one| one.text.clone()))
            .await
    };
    bed.advance_secs(60).await;
    assert_eq!(found(&bed).await, None);
    bed.target.set_member_state("m3", SimulatedMemberState::Old);
    bed.wait_until(60, "it is told", async |bed| found(bed).await.is_some()).await;
    let text = found(&bed).await.unwrap();
    assert!(text.contains("Old members are back") && text.contains("m3 (member "), "{text}");
}

/// A read-only playbook is harmless, so neither the mode nor an attempt limit restricts it.
#[tokio::test(start_paused = true)]
async fn read_only_playbook_is_unrestricted() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Observe))
            .await;
    for count in 1..=4 {
        start_manual_run(&bed, "etcd-leaderless", &[]).await.unwrap();
        let is_over = async |bed: &EngineHarness| {
            let runs = bed.runs().await;
            runs.len() == count && runs.iter().all(|run| run.finished.is_some())
        };
        bed.wait_until(60, "it is over", is_over).await;
    }
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn inapplicable_playbook_fails_without_changes() {
    let join = [("member", "m3"), ("source", "m1")];
    for (playbook, params, m3, told) in [
        ("etcd-free-space", &[][..], SimulatedMemberState::Stopped, "could cost the quorum"),
        ("etcd-join-member", &join, SimulatedMemberState::LeftOut, "m3 has data"),
        ("etcd-start-members", &[], SimulatedMemberState::Up, "no member to start"),
    ] {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto))
                .await;
        bed.target.set_member_state("m3", m3);
        bed.advance_secs(600).await;
        start_manual_run_with(&bed, playbook, params, &[Reason::Tolerance]).await.unwrap();
        let failure = bed.wait_until_finished_or_parked(300).await.finished.and_then(|end| end.1);
        assert!(
            failure.as_ref().is_some_and(|one| one.message.contains(told)),
            "{playbook}: {failure:?}"
        );
        assert_eq!(bed.target.effects(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn manual_diagnostic_is_no_attempt() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    start_manual_run(&bed, "etcd-compare-disks", &[]).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "succeeded");
    assert!(bed.read_cluster_state(|state| state.ledgers.is_empty()).await);
}
