//! A call that fails, once or until it is fixed, leads to a rollback or to a parked run that can be finished.

use super::{
    CASES, EngineFault, PlaybookCase, RepairSimulation, cases, fault_free_calls,
    has_called_irreversible_action, outcome, sampled_fault_points,
};
use crate::harness::three_member_cluster;
use quorate_domain::{rules::action::ErrorKind, run::event::Outcome};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind};

/// How a call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallFailureMode {
    /// The read that precedes the action fails.
    Before,
    /// The action fails without taking effect.
    Act,
    /// The action takes effect and then fails.
    After,
    /// This and every later call of the action fail without effect, until the fault is fixed.
    Until,
}

const FAILURE_MODES: [CallFailureMode; 4] =
    [CallFailureMode::Before, CallFailureMode::Act, CallFailureMode::After, CallFailureMode::Until];

impl CallFailureMode {
    fn faulty_target(self, action: &str, nth: u32) -> FakeTarget {
        let fails = FaultBehavior::Fails(ErrorKind::Tool);
        match self {
            Self::Before => three_member_cluster()
                .fault(Fault::new(FaultedRequestKind::Before, action, fails).on_nth_call(nth)),
            Self::Act => three_member_cluster().fail_nth_call(action, nth, ErrorKind::Tool),
            Self::After => three_member_cluster().fail_after_effect(action, nth, ErrorKind::Tool),
            Self::Until => three_member_cluster().fail_from_nth_call(action, nth, ErrorKind::Tool),
        }
    }
}

/// Simulates a run in which one call fails. With `CallFailureMode::Until`, the same action may also fail during the
/// rollback.
async fn simulate_failing_call(
    case: PlaybookCase,
    (action, nth): &(String, u32),
    how: CallFailureMode,
) -> (RepairSimulation, Option<Outcome>) {
    let world = how.faulty_target(action, *nth);
    let (life, run) = case.simulate(world, std::slice::from_ref(action), EngineFault::None).await;
    let what = format!("{case:?}: {action} {nth} fails: {how:?}");
    life.assert_repaired_or_rolled_back(&run, &what).await;
    let ended = outcome(&run);
    let may_fail = how == CallFailureMode::Until || has_called_irreversible_action(&run);
    assert!(may_fail || ended != Some(Outcome::Failed), "{what}");
    (life, ended)
}

/// The actions that a rebuild uses to read the data of an unresponsive survivor.
const SURVIVOR_READ_ACTIONS: [&str; 4] =
    ["host.service.stop", "etcd.data_copy", "etcd.scratch_start", "etcd.snapshot"];

/// Fails each of these calls in each way. Returns how many runs were rolled back, and how many parked.
async fn simulate_each_call_failing(case: PlaybookCase, calls: &[(String, u32)]) -> (usize, usize) {
    let (mut undone, mut parked) = (0, 0);
    for call in calls {
        for how in FAILURE_MODES {
            let (life, ended) = simulate_failing_call(case, call, how).await;
            undone += usize::from(ended == Some(Outcome::Undone));
            parked += usize::from(life.parks > 0);
            life.bed.stop().await;
        }
    }
    (undone, parked)
}

/// Covers requirements A1, A2, A3, A6, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rebuild_handles_any_call_failure() {
    let (undone, parked) =
        simulate_each_call_failing(cases::REBUILD, &fault_free_calls(cases::REBUILD).await).await;
    assert!(undone > 30 && parked > 20, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, A3, A6, E2 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn scratch_read_handles_any_call_failure() {
    let mut calls = fault_free_calls(cases::REBUILD_FROM_UNRESPONSIVE).await;
    calls.retain(|(action, nth)| SURVIVOR_READ_ACTIONS.contains(&action.as_str()) && *nth == 1);
    calls.push(("etcd.scratch_stop".into(), 1));
    let (undone, parked) =
        simulate_each_call_failing(cases::REBUILD_FROM_UNRESPONSIVE, &calls).await;
    assert!(undone > 8 && parked > 0, "{undone} were undone, {parked} parked");
}

/// Fails each call of the playbook that starts stopped members, in turn. The run must never park: it skips a member
/// that fails to start, and rolls back if none starts.
/// Covers requirements A1, A2 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_start_handles_any_call_failure() {
    let (undone, parked) = simulate_each_call_failing(
        cases::START_MEMBERS,
        &fault_free_calls(cases::START_MEMBERS).await,
    )
    .await;
    assert!(undone > 0 && parked == 0, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, A4, A5, A6, E6, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn replacement_handles_any_call_failure() {
    let (undone, parked) = simulate_each_call_failing(
        cases::REPLACE_MEMBER,
        &fault_free_calls(cases::REPLACE_MEMBER).await,
    )
    .await;
    assert!(undone > 0 && parked > 0, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, A4, A5, A13, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn rejoin_handles_any_call_failure() {
    let (undone, _) = simulate_each_call_failing(
        cases::REJOIN_MEMBER,
        &fault_free_calls(cases::REJOIN_MEMBER).await,
    )
    .await;
    assert!(undone > 0, "{undone} were undone");
}

/// Covers requirements A1, A2, A4, A5, A6, E6, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_move_handles_any_call_failure() {
    let (undone, parked) =
        simulate_each_call_failing(cases::MOVE_MEMBER, &fault_free_calls(cases::MOVE_MEMBER).await)
            .await;
    assert!(undone > 0 && parked > 0, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, A5 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn member_restart_handles_any_call_failure() {
    let (undone, parked) = simulate_each_call_failing(
        cases::RESTART_MEMBER,
        &fault_free_calls(cases::RESTART_MEMBER).await,
    )
    .await;
    assert!(undone > 3, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, E15 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn free_space_handles_any_call_failure() {
    let (undone, parked) =
        simulate_each_call_failing(cases::FREE_SPACE, &fault_free_calls(cases::FREE_SPACE).await)
            .await;
    assert!(undone > 8 && parked == 0, "{undone} were undone, {parked} parked");
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn roll_back_handles_any_call_failure() {
    let calls = fault_free_calls(cases::ROLL_BACK).await;
    let (undone, parked) = simulate_each_call_failing(cases::ROLL_BACK, &calls).await;
    assert!(undone > 30 && parked > 20, "{undone} were undone, {parked} parked");
}

/// Covers requirements A1, A2, E8, E23, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn other_playbooks_handle_any_call_failure() {
    let tested_above = [
        cases::REBUILD,
        cases::START_MEMBERS,
        cases::REPLACE_MEMBER,
        cases::REJOIN_MEMBER,
        cases::MOVE_MEMBER,
        cases::RESTART_MEMBER,
        cases::FREE_SPACE,
        cases::ROLL_BACK,
    ]
    .map(|case| case.playbook);
    for case in CASES.iter().filter(|case| !tested_above.contains(&case.playbook)) {
        let calls = fault_free_calls(*case).await;
        assert!(!calls.is_empty(), "{case:?}");
        for call in sampled_fault_points(0..=calls.len() - 1) {
            simulate_each_call_failing(*case, &calls[call..=call]).await;
        }
    }
}
