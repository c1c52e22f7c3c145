//! Members that a probe misses, that exit during a run, or whose data may be foreign.

use std::time::Duration;

use super::early_refusal::setup_with_waits_before;
use crate::{
    crash::termination::setup_with_steps,
    harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
    properties::probe_cluster_now,
};
use quorate_domain::{
    inventory::Mode,
    rules::action::ErrorKind,
    run::{path::Path, state::Run},
};
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

pub(super) fn was_called(bed: &EngineHarness, action: &str, member: &str) -> bool {
    bed.target.calls().contains(&(action.into(), member.into()))
}

#[tokio::test(start_paused = true)]
async fn unknown_when_is_probed_again() {
    let steps = r#"
    - name: away
      wait: {until: '!hosts["h-m2"].reachable', timeout: 5m, poll: 1s}
    - name: wanted
      when: 'etcd.members["m2"].data != "present"'
      host.service.look: {member: m2}
"#;
    let bed = EngineHarness::start_with(three_member_cluster(), setup_with_steps(steps)).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until(300, "it has begun", async |bed| !bed.runs().await.is_empty()).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    bed.advance_secs(4).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert!(was_called(&bed, "host.service.look", "m2"), "{:?}", run.steps);
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn missed_probe_skips_no_empty_member() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    start_manual_run_with(&bed, "etcd-stop-blank-members", &[], &[]).await.unwrap();
    bed.advance_secs(4).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert!(was_called(&bed, "host.service.look", "m2"), "{:?}", run.steps);
}

/// Covers requirement E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn foreign_data_prevents_restart() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.target.fork_member_data("m3", 9000);
    bed.advance_secs(60).await;
    start_manual_run_with(&bed, "etcd-restart-member", &[("member", "m3")], &[]).await.unwrap();
    let steps = format!("{:?}", bed.wait_until_finished_or_parked(900).await.steps);
    assert!(steps.contains("m3 must not vote: "), "{steps}");
    assert_eq!(bed.target.effects(), []);
}

/// Covers requirement E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn backup_skips_member_with_foreign_data() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.fork_member_data("m3", 50);
    bed.advance_secs(90).await;
    start_manual_run_with(&bed, "etcd-backup", &[], &[]).await.unwrap();
    bed.wait_until_finished_or_parked(900).await;
    assert!(was_called(&bed, "etcd.snapshot", "m2") && !was_called(&bed, "etcd.snapshot", "m3"));
}

/// A cluster in which this action takes some seconds to answer.
async fn start_with_slow_action(action: &str) -> EngineHarness {
    let late =
        Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Late(Duration::from_secs(5)))
            .from_nth_call(1);
    EngineHarness::start_probed(three_member_cluster().fault(late), HarnessConfig::new(Mode::Auto))
        .await
}

/// Covers requirements E15, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_loss_cancels_free_space() {
    let bed = start_with_slow_action("etcd.defragment").await;
    start_manual_run_with(&bed, "etcd-free-space", &[], &[]).await.unwrap();
    bed.wait_until(60, "it is at it", async |bed| was_called(bed, "etcd.defragment", "m2")).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    assert_eq!(bed.wait_until_finished_or_parked(90).await.state(), "cancelled");
}

/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn sole_voter_exit_ends_learner_wait() {
    let bed = start_with_slow_action("host.service.start").await;
    bed.lose_majority().await;
    bed.wait_until(600, "it joins", async |bed| was_called(bed, "host.service.start", "m2")).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Hung);
    bed.target.stop_member_cleanly("m1");
    let steps = format!("{:?}", bed.wait_until_finished_or_parked(300).await.steps);
    assert!(steps.contains("Start the stopped member again"), "{steps}");
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unreachable_host_fails_stop_blank_members() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    start_manual_run_with(&bed, "etcd-stop-blank-members", &[], &[]).await.unwrap();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("The host of m2 did not answer"), "{end}");
}

/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_loss_ends_learner_wait() {
    let bed = start_with_slow_action("host.service.start").await;
    bed.lose_majority().await;
    bed.wait_until(600, "it joins", async |bed| was_called(bed, "host.service.start", "m3")).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.target.stop_member_cleanly("m2");
    let steps = format!("{:?}", bed.wait_until_finished_or_parked(300).await.steps);
    assert!(steps.contains("Quorum was lost while m3 was joining"), "{steps}");
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn host_lost_after_request_prevents_rebuild() {
    // With a failing disk, every read of the member's service unit fails.
    for disk_dies in [true, false] {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.stop_and_attest_majority(3600).await;
        if disk_dies {
            bed.target.set_member_state("m2", SimulatedMemberState::Gone);
            bed.target.set_member_state("m3", SimulatedMemberState::Gone);
            let fails = Fault::new(
                FaultedRequestKind::Act,
                "host.service.look",
                FaultBehavior::Fails(ErrorKind::Tool),
            );
            bed.target.add_fault(Fault { calls: 1..=4, ..fails.clone() });
            bed.target.add_fault(fails.from_nth_call(7));
        }
        bed.send_alert(QUORUM_ALERT, &[], true).await;
        assert_unreachable_m3_fails_fence(&bed).await;
        assert!(!was_called(&bed, "host.service.stop", "m1"));
    }
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn host_lost_after_request_prevents_restore() {
    for disk_dies in [true, false] {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.target.back_up("m1");
        bed.stop_and_attest_majority(3600).await;
        // Calls 1, 2 and 5 read m1. The others read the attested members.
        for calls in [3..=4, 6..=u32::MAX].into_iter().filter(|_| disk_dies) {
            let fails = Fault::new(
                FaultedRequestKind::Act,
                "host.service.look",
                FaultBehavior::Fails(ErrorKind::Tool),
            );
            bed.target.add_fault(Fault { calls, ..fails });
        }
        lose_all_and_restore(&bed).await;
        assert_unreachable_m3_fails_fence(&bed).await;
        assert!(!was_called(&bed, "etcd.restore", "m1"));
    }
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn briefly_reachable_host_must_be_fenced() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["ask"], Mode::Propose),
    )
    .await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    wait_for_step_done(&bed, "joiners.each[m2].unit").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    assert_unreachable_m3_fails_fence(&bed).await;
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn restore_refuses_unfenced_member() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.target.back_up("m2");
    bed.stop_and_attest_majority(3600).await;
    lose_all_and_restore(&bed).await;
    let run = bed.wait_for_approval_request().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    bed.approve(&run, None).await.unwrap();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("m2 is not fenced, and its host h-m2 answered"), "{end}");
}

pub(super) async fn lose_all_and_restore(bed: &EngineHarness) {
    for member in ["m1", "m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Gone);
    }
    probe_cluster_now(bed).await;
    start_manual_run_with(bed, "etcd-restore-backup", &[], &[]).await.unwrap();
}

/// Makes the host of m3 unreachable between the request and its approval, and asserts that the fence check then fails.
async fn assert_unreachable_m3_fails_fence(bed: &EngineHarness) {
    let run = bed.wait_for_approval_request().await;
    bed.target.clear_action_faults("host.service.look");
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.approve(&run, None).await.unwrap();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("m3 is not fenced, and its host h-m3 answered"), "{end}");
}

/// Runs a `StatefulSet` rebuild whose probes have been failing for some seconds when its first pod is due to be
/// stopped.
async fn rebuild_with_failing_probes() -> EngineHarness {
    let late = Fault::new(
        FaultedRequestKind::Act,
        "kubernetes.pause_gitops",
        FaultBehavior::Late(Duration::from_secs(5)),
    );
    let setup = HarnessConfig { on_pods: true, ..HarnessConfig::new(Mode::Auto) };
    let bed =
        EngineHarness::start_probed(three_member_cluster().fault(late.from_nth_call(1)), setup)
            .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    probe_cluster_now(&bed).await;
    start_manual_run_with(&bed, "etcd-rebuild-statefulset", &[], &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    let pauses = async |bed: &EngineHarness| {
        bed.target.calls().iter().any(|call| call.0.ends_with("gitops"))
    };
    bed.wait_until(60, "it is about to fence", pauses).await;
    bed.target.add_fault(
        Fault::on_first_probe(FaultBehavior::Fails(ErrorKind::Timeout)).from_nth_call(1),
    );
    bed.advance_secs(12).await;
    bed
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn rebuild_recovers_from_missed_probes() {
    let bed = rebuild_with_failing_probes().await;
    bed.target.clear_probe_faults();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.state(), "succeeded", "{:?}", run.finished);
}

/// Covers requirements E19, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn missed_probes_do_not_void_approval() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["ask"], Mode::Propose),
    )
    .await;
    let blink = async || {
        bed.target.add_fault(
            Fault::on_first_probe(FaultBehavior::Fails(ErrorKind::Timeout)).from_nth_call(1),
        );
        bed.advance_secs(12).await;
        bed.target.clear_probe_faults();
    };
    bed.lose_majority().await;
    wait_for_step_done(&bed, "joiners.each[m3].unit").await;
    blink().await;
    let run = bed.wait_for_approval_request().await;
    bed.advance_secs(1).await;
    tokio::join!(blink(), bed.approve(&run, None)).1.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.state(), "succeeded", "{:?}", run.finished);
}

pub(crate) async fn wait_for_step_done(bed: &EngineHarness, step: &str) {
    let path: Path = step.parse().unwrap();
    let is_done = |run: &Run| run.steps.get(&path).is_some_and(|row| row.output().is_some());
    bed.wait_until(300, step, async |bed| bed.runs().await.iter().any(is_done)).await;
}

/// Probes fail for a while during a rebuild. When they work again, the lost members are merely unreachable, which no
/// longer proves that their data is gone. The run must end without fencing them.
/// Covers requirements E7, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn weakened_evidence_prevents_fencing() {
    let bed = rebuild_with_failing_probes().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unreachable);
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.target.clear_probe_faults();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("could not observe it: 2 of 3 voters are down"), "{end}");
}

/// Covers requirement E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn persistent_probe_failure_prevents_fencing() {
    let bed = rebuild_with_failing_probes().await;
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "cancelled");
    assert_eq!(bed.target.effect_count("statefulset.stop"), 0);
}

#[tokio::test(start_paused = true)]
async fn only_scratch_cleanup_failure_is_nonblocking() {
    let steps = r#"
    - {name: ask, approve: {show: [evidence]}}
    - name: each
      foreach:
        in: '["m1"]'
        as: m
        do:
          - {name: a, host.service.mask: {member: m1}, undo: [{host.service.unmask: {member: m1}}], finally: [{host.service.unmask: {member: m1}}]}
          - {name: b, host.service.mask: {member: m2}, undo: [{host.service.unmask: {member: m2}}], finally: [{FAILS: {member: m2}}]}
"#;
    for (action, is_freed) in [("etcd.scratch_stop", true), ("host.service.reset_args", false)] {
        let setup = setup_with_steps(&steps.replace("FAILS", action));
        let bed = EngineHarness::start_probed(
            three_member_cluster().fail_nth_call(action, 1, ErrorKind::Tool),
            setup,
        )
        .await;
        bed.lose_majority().await;
        assert!(bed.wait_until_finished_or_parked(900).await.parked.is_some());
        assert_eq!(was_called(&bed, "host.service.unmask", "m1"), is_freed);
    }
}
