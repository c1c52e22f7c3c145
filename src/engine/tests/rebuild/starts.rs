//! A rebuild finishes although a start fails, or a member is killed while the others rejoin.

use std::time::Duration;

use super::{abandoned::perform_action, uncertain_members::was_called};
use crate::harness::{EngineHarness, HarnessConfig, three_member_cluster};
use quorate_domain::{
    inventory::Mode,
    rules::{action::ErrorKind, expr::Value},
};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

const START: &str = "host.service.start";

async fn start_rebuild(target: FakeTarget) -> EngineHarness {
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed
}

fn start_count(bed: &EngineHarness) -> usize {
    bed.target.calls().iter().filter(|(action, _)| action == START).count()
}

async fn assert_rebuilt(bed: &EngineHarness, case: &str) {
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.state(), "succeeded", "{case}: {:?}", run.parked);
    assert_eq!(bed.target.voters().len(), 3, "{case}");
    assert!(["m1", "m2", "m3"].iter().all(|it| bed.target.is_member_running(it)), "{case}");
    assert_eq!(bed.target.violations(), [""; 0], "{case}");
}

/// Runs a rebuild until `action` has taken effect for the `nth` time, and delays its answer.
async fn rebuild_until(action: &str, nth: u32) -> EngineHarness {
    let late = FaultBehavior::Late(Duration::from_secs(2));
    let fault = Fault::new(FaultedRequestKind::Act, action, late.clone()).on_nth_call(nth);
    let bed = start_rebuild(three_member_cluster().fault(fault)).await;
    bed.wait_until(600, action, async |bed| bed.target.was_fault_triggered(&late)).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn failed_start_is_retried() {
    for nth in 1..=3 {
        let target = three_member_cluster().fail_nth_call(START, nth, ErrorKind::Tool);
        assert_rebuilt(&start_rebuild(target).await, &format!("start {nth}")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn retries_back_off_and_then_park() {
    let target = three_member_cluster().fail_from_nth_call(START, 1, ErrorKind::Tool);
    let bed = start_rebuild(target).await;
    bed.wait_until(600, "the first start", async |bed| start_count(bed) > 0).await;
    for (attempts, delay) in [(1, 2), (2, 4), (3, 8), (4, 16)] {
        bed.advance_secs(delay - 1).await;
        assert_eq!(start_count(&bed), attempts);
        bed.wait_until(3, "the next start", async |bed| start_count(bed) > attempts).await;
    }
    assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "parked");
    assert_eq!(start_count(&bed), 5);
}

/// Covers requirement E5 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn broken_fence_stops_the_retries() {
    for (nth, member) in [(1, "m1"), (2, "m2")] {
        let bed =
            start_rebuild(three_member_cluster().fail_nth_call(START, nth, ErrorKind::Tool)).await;
        bed.wait_until(600, "the start", async |bed| was_called(bed, START, member)).await;
        perform_action(&bed.target, "host.service.unmask", &[("member", Value::str("m3"))]).await;
        let steps = format!("{:?}", bed.wait_until_finished_or_parked(900).await.steps);
        assert!(steps.contains("m3 was fenced but is not masked"), "{member}: {steps}");
        assert!(!bed.target.is_member_running(member));
    }
}

/// The model's `host.service.look` reports no `owner` and no `lists`, which `start_voter` needs. A joiner that is killed
/// at its own promotion is therefore tested on real etcd, by `joiner_killed_at_promotion_is_restarted` and
/// `crashed_joiner_is_started_beside_a_quorum`.
#[tokio::test(start_paused = true)]
async fn killed_member_is_started() {
    for (action, nth, members) in [
        (START, 2, &["m1", "m2"][..]),
        ("etcd.member_promote", 1, &["m1"]),
        ("etcd.member_add_learner", 2, &["m1", "m2"]),
        (START, 3, &["m1", "m2", "m3"]),
        ("etcd.member_promote", 2, &["m1", "m2"]),
    ] {
        for member in members {
            let bed = rebuild_until(action, nth).await;
            bed.target.set_member_state(member, SimulatedMemberState::Stopped);
            assert_rebuilt(&bed, &format!("{member} killed after {action} {nth}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn member_that_was_stopped_or_changed_stays_down() {
    let changes: [fn(&FakeTarget); 3] = [
        |target| target.stop_member_cleanly("m2"),
        |target| target.set_member_state("m2", SimulatedMemberState::Gone),
        |target| {
            target.set_member_state("m2", SimulatedMemberState::Old);
            target.set_member_state("m2", SimulatedMemberState::Stopped);
        },
    ];
    for change in changes {
        let bed = rebuild_until(START, 3).await;
        change(&bed.target);
        assert_eq!(bed.wait_until_finished_or_parked(2400).await.state(), "parked");
        assert_eq!(start_count(&bed), 3);
    }
}
