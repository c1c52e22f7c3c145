//! Hosts that are unreachable for minutes after the point of no return.

use std::time::Duration;

use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    cell::commands::types::AttestationOptions,
    inventory::Mode,
    rules::action::ErrorKind,
    run::{
        event::Outcome,
        state::{Run, StepRun},
    },
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState};

/// Makes a member's host reachable again, without changing its process or data.
const REACHABLE_AGAIN: SimulatedMemberState = SimulatedMemberState::Laggard(0);

fn is_parked(run: &Run) -> bool {
    run.parked.is_some()
}

fn outcome(run: &Run) -> Option<Outcome> {
    run.finished.as_ref().map(|(outcome, ..)| *outcome)
}

/// The text that describes what the first run is waiting for.
async fn wait_description(bed: &EngineHarness) -> Option<String> {
    let text = bed.handle.read(|state| {
        let cell = state.cell("c1").unwrap();
        cell.state.runs.values().next().and_then(|run| cell.describe_host_wait(run))
    });
    text.await.unwrap()
}

/// Replaces the lost `m3` up to its removal. Then injects `fault`, or else makes its host unreachable.
async fn replace_m3_until_removal(fault: Option<Fault>) -> EngineHarness {
    let late = FaultBehavior::Late(Duration::from_secs(20));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_remove",
        late,
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let is_past = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.point_of_no_return.is_some())
    };
    bed.wait_until(900, "m3 is taken out", is_past).await;
    match fault {
        Some(fault) => bed.target.add_fault(fault),
        None => bed.target.set_member_state("m3", SimulatedMemberState::Unreachable),
    }
    bed
}

/// The member's machine takes minutes to boot. The run must wait and say so, instead of parking.
/// Covers requirements A2, E6, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn run_reports_waiting_for_unreachable_host() {
    let bed = replace_m3_until_removal(None).await;
    bed.advance_secs(600).await;
    let runs = bed.runs().await;
    assert!(!is_parked(&runs[0]), "{:?}", runs[0].parked);
    let told = wait_description(&bed).await.unwrap();
    assert!(told.contains("m3") && told.contains("an operator is needed"), "{told}");
    bed.target.set_member_state("m3", REACHABLE_AGAIN);
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{:?}", run.parked);
    assert_eq!((bed.target.voters().len(), wait_description(&bed).await), (3, None));
}

/// The host is unavailable, and even the read before the action fails. The run must park after 15 minutes, and a
/// `resume` must start the wait again.
/// Covers requirements A2, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn host_wait_parks_after_fifteen_minutes() {
    let away = Fault::new(
        FaultedRequestKind::Before,
        "host.service.stop",
        FaultBehavior::Fails(ErrorKind::Unavailable),
    );
    let bed = replace_m3_until_removal(Some(away.from_nth_call(1))).await;
    bed.advance_secs(840).await;
    assert!(!is_parked(&bed.runs().await[0]));
    let run = bed.wait_until_finished_or_parked(120).await;
    assert!(is_parked(&run), "{run:?}");
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(600).await;
    assert!(!is_parked(&bed.runs().await[0]), "it has its time again");
    bed.target.clear_action_faults("host.service.stop");
    assert_eq!(outcome(&bed.wait_until_finished_or_parked(300).await), Some(Outcome::Succeeded));
}

/// The connection broke during an action, whose outcome stays unknown until the host returns. The run must wait and
/// check then, instead of parking.
/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn outcome_is_checked_when_host_returns() {
    let lags = FaultBehavior::Lags(Duration::from_mins(5));
    let bed = replace_m3_until_removal(Some(Fault::new(
        FaultedRequestKind::Act,
        "etcd.data_out",
        lags.clone(),
    )))
    .await;
    bed.wait_until(120, "its data is moved", async |bed| bed.target.was_fault_triggered(&lags))
        .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.advance_secs(480).await;
    assert!(!is_parked(&bed.runs().await[0]), "{:?}", bed.runs().await[0].parked);
    bed.target.set_member_state("m3", REACHABLE_AGAIN);
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{:?}", run.parked);
}

/// The member joins, but becomes unreachable before the run can verify the cluster. That time must not count towards
/// the timeout.
/// Covers requirements A2, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn timeout_pauses_while_host_is_unreachable() {
    let late = FaultBehavior::Late(Duration::from_secs(20));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_promote",
        late.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "m3 joins", async |bed| bed.target.was_fault_triggered(&late)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.advance_secs(420).await;
    assert!(!is_parked(&bed.runs().await[0]), "{:?}", bed.runs().await[0].parked);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(outcome(&run), Some(Outcome::Succeeded), "{:?}", run.parked);
}

/// The survivor's machine is destroyed while the other members are being added. The run must wait for it until an
/// operator attests the loss, and then park.
/// Covers requirements A2, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attestation_ends_wait_for_voter() {
    let target = three_member_cluster().fail_from_nth_call(
        "etcd.member_add_learner",
        2,
        ErrorKind::Unavailable,
    );
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    let has_joined =
        async |bed: &EngineHarness| bed.target.effect_count("etcd.member_promote") == 1;
    bed.wait_until(900, "one has joined", has_joined).await;
    bed.advance_secs(60).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
    bed.advance_secs(120).await;
    assert!(wait_description(&bed).await.is_some(), "it may only boot");
    let (cluster, member) = ("c1".into(), "m1".into());
    let terms = AttestationOptions {
        despite_data: true,
        ..AttestationOptions::valid_for(Duration::from_hours(1))
    };
    bed.command(OperatorCommand::Attest {
        cluster,
        member,
        attribution: sample_attribution(),
        terms,
    })
    .await
    .unwrap();
    assert!(is_parked(&bed.wait_until_finished_or_parked(240).await));
}

/// The learner is lost right after its promotion. That costs the quorum, so no member list is ever read that shows it
/// as a voter, but it must still count as one.
/// Covers requirements E6, E11, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn learner_lost_at_promotion_is_voter() {
    let late = FaultBehavior::Late(Duration::from_secs(2));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_promote",
        late,
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.advance_secs(55).await;
    while bed.target.effect_count("etcd.member_promote") == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    bed.attest("m2", 3600).await.unwrap();
    let run = bed.wait_until_finished_or_parked(90).await;
    let why = format!("{:?}", run.parked);
    assert!(why.contains("was promoted, but is now permanently lost"), "{why}");
    assert!(!why.contains("is not known"), "{why}");
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(30).await;
    assert!(bed.runs().await[0].finished.is_some(), "nothing waits to learn whether it votes");
    let verdict = bed.handle.read(|state| {
        let cell = state.cell("c1").unwrap();
        let judgement = &cell.last_observation().unwrap().judgement;
        (judgement.quorum.label(), judgement.voters.len())
    });
    assert_eq!(verdict.await.unwrap(), ("lost", 2));
}

/// A promotion takes effect but gets no reply, and the promoted member stops. Abandoning the run must finish promptly,
/// because the other voter's member list already shows the promotion's outcome.
/// Covers requirements E19, E22 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn unanswered_promotion_does_not_delay_abandon() {
    let lost = FaultBehavior::Hangs(FaultTiming::After);
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_promote",
        lost,
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.advance_secs(55).await;
    while bed.target.effect_count("etcd.member_promote") == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    let run = bed.wait_until_finished_or_parked(1800).await;
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(20).await;
    assert!(bed.runs().await[0].finished.is_some());
}

/// The survivor is lost during the joins. The run must park promptly: no further member can join, and the run blocks
/// the next rebuild until it ends.
/// Covers requirements E6, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lost_survivor_parks_rebuild_promptly() {
    let late = FaultBehavior::Late(Duration::from_secs(2));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_promote",
        late.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.wait_until(900, "one is promoted", async |bed| bed.target.was_fault_triggered(&late)).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    bed.attest("m1", 3600).await.unwrap();
    let run = bed.wait_until_finished_or_parked(30).await;
    let why = format!("{:?}", run.parked);
    assert!(why.contains("m1 is now permanently lost"), "{why}");
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(60, "it has ended", async |bed| bed.runs().await[0].finished.is_some()).await;
    let (run, now) = (bed.runs().await.remove(0), bed.now());
    let left = bed.handle.read(move |all| all.cell("c1").unwrap().remaining_manual_work(&run, now));
    let left = format!("{:?}", left.await.unwrap());
    assert!(left.contains("attested as permanently lost. Keep it off"), "{left}");
}

/// The survivor becomes unreachable while the run keeps it out of service, and an attestation of it is refused. An
/// operator cannot stop a member whose machine is destroyed, so the refusal must point to `quorate abandon`.
/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attesting_held_survivor_suggests_abandon() {
    let lags = FaultBehavior::Lags(Duration::from_mins(5));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.restore",
        lags.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.wait_until(900, "it restores", async |bed| bed.target.was_fault_triggered(&lags)).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
    bed.advance_secs(30).await;
    let told = bed.attest("m1", 3600).await.unwrap_err().to_string();
    assert!(told.contains("m1 out of service") && told.contains("`quorate abandon "), "{told}");
}

/// The rollback waits for the survivor's unreachable host. Attesting the survivor must end that wait and park the run.
/// Otherwise the rollback would go on waiting and keep the other members down.
/// Covers requirements E6, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attesting_survivor_ends_rollback_wait() {
    let lags = FaultBehavior::Lags(Duration::from_secs(20));
    let slow = FaultBehavior::Hangs(FaultTiming::Before);
    let target = three_member_cluster()
        .fault(Fault::new(FaultedRequestKind::Act, "etcd.data_copy", lags.clone()))
        .fault(Fault {
            calls: 1..=2,
            ..Fault::new(FaultedRequestKind::Before, "host.service.unmask", slow)
        });
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.wait_until(900, "it copies", async |bed| bed.target.was_fault_triggered(&lags)).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
    bed.wait_until(600, "the way back waits", async |bed| wait_description(bed).await.is_some())
        .await;
    let told = wait_description(&bed).await.unwrap();
    assert!(told.contains("quorate attest c1 m1 --gone --despite-data"), "{told}");
    let told = bed.attest("m1", 3600).await.unwrap().text;
    assert!(told.contains("the best survivor that the current run has read"), "{told}");
    let run = bed.wait_until_finished_or_parked(300).await;
    let tries = run.cleanup_entries.values().map(StepRun::next_attempt_number).max();
    assert!(is_parked(&run) && tries < Some(10), "{tries:?}: {:?}", run.parked);
    let has_word = async |bed: &EngineHarness| {
        let word = bed.handle.read(|all| all.cell("c1").unwrap().state.attested.contains_key("m1"));
        word.await.unwrap()
    };
    assert!(has_word(&bed).await, "its readings from before end no word");
    bed.target.set_member_state("m1", REACHABLE_AGAIN);
    bed.wait_until(60, "its host ends the word", async |bed| !has_word(bed).await).await;
}

/// The host is unavailable at the point of no return. The run must park after the step's own attempts, instead of
/// waiting for the host: the old majority may return together with it.
/// Covers requirements E7, E8 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn irreversible_step_never_waits_for_its_host() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Unavailable);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(800).await;
    assert!(is_parked(&run) && run.point_of_no_return.is_some(), "{run:?}");
    let calls = bed.target.calls();
    assert_eq!(calls.iter().filter(|(action, _)| action == "host.service.start").count(), 5);
}

/// A probe misses a host just when a `foreach` evaluates its list. The run must probe again, and roll back only if the
/// list stays unknown.
#[tokio::test(start_paused = true)]
async fn unknown_foreach_list_is_probed_again() {
    let steps = r"
    - name: missed
      wait: {until: '!has(etcd.members.m1.data)', timeout: 5m, poll: 1s}
    - name: each
      foreach:
        in: 'etcd.voters.filter(m, etcd.members[m].data == etcd.members.m1.data)'
        as: m
        do: [{name: look, host.service.look: {member: '${m}'}}]
";
    for (seconds, ends) in [(15, Outcome::Succeeded), (90, Outcome::Undone)] {
        let bed = EngineHarness::start_probed(
            three_member_cluster(),
            crate::crash::termination::setup_with_steps(steps),
        )
        .await;
        bed.lose_majority().await;
        bed.wait_until(300, "it runs", async |bed| !bed.runs().await.is_empty()).await;
        bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
        bed.advance_secs(seconds).await;
        bed.target.set_member_state("m1", REACHABLE_AGAIN);
        bed.advance_secs(30).await;
        assert_eq!(bed.runs().await[0].finished.as_ref().map(|end| end.0), Some(ends));
    }
}
