//! Runs that cannot pass the point of no return stop before they cause harm.

use std::time::Duration;

use super::uncertain_members::{lose_all_and_restore, wait_for_step_done, was_called};
use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, inlined_shipped_rules, sample_attribution,
    three_member_cluster,
};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

/// The shipped playbooks, with a wait before each of these steps that makes the last probe stale.
pub(crate) fn setup_with_waits_before(steps: &[&str], mode: Mode) -> HarnessConfig {
    let mut files = inlined_shipped_rules();
    for (_, text) in &mut files {
        for (step, end) in steps.iter().flat_map(|step| [(step, ' '), (step, '\n')]) {
            let next = format!("\n    - name: {step}{end}");
            let wait = "wait: {until: 'true', for: 7s, timeout: 1m}";
            *text = text.replace(&next, &format!("\n    - {{name: before_{step}, {wait}}}{next}"));
        }
    }
    HarnessConfig { rules: Some(files), ..HarnessConfig::new(mode) }
}

/// Covers requirements E19, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn futile_approval_is_not_requested() {
    for (state, why) in
        [(SimulatedMemberState::Unknown, "unknown"), (SimulatedMemberState::Unreachable, "m3")]
    {
        let bed = EngineHarness::start_probed(
            three_member_cluster(),
            setup_with_waits_before(&["ask"], Mode::Propose),
        )
        .await;
        bed.lose_majority().await;
        wait_for_step_done(&bed, "joiners.each[m3].unit").await;
        bed.target.set_member_state("m3", state);
        let run = bed.wait_until_finished_or_parked(120).await;
        let end = format!("{:?}", run.finished);
        assert!(
            run.approval_request.is_none() && end.contains("step ask: ") && end.contains(why),
            "{end}"
        );

        bed.target.set_member_state("m3", SimulatedMemberState::Gone);
        let asks =
            async |bed: &EngineHarness| bed.runs().await.last().unwrap().is_awaiting_approval();
        bed.wait_until(3600, "the next one asks", asks).await;
    }
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn void_approval_stops_no_survivor() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["fence"], Mode::Propose),
    )
    .await;
    bed.lose_majority().await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    wait_for_step_done(&bed, "still_lost").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.attest("m3", 3600).await.unwrap();
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("step hold: The approval no longer applies"), "{end}");
    assert!(!was_called(&bed, "host.service.stop", "m1"));
}

/// Runs a rebuild in which the fenced m3 has been unreachable for some seconds when the survivor is due to be stopped.
async fn rebuild_with_unreachable_fenced_member() -> EngineHarness {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["hold"], Mode::Auto),
    )
    .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "unmoved").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.advance_secs(12).await;
    assert!(!was_called(&bed, "host.service.stop", "m1"));
    bed
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unreachable_fenced_host_spares_survivor() {
    let bed = rebuild_with_unreachable_fenced_member().await;
    let unwind = format!("{:?}", bed.wait_until_finished_or_parked(3600).await.unwind);
    assert!(unwind.contains("step hold: h-m3 stopped answering"), "{unwind}");
    assert!(!was_called(&bed, "host.service.stop", "m1"));
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn wait_for_host_survives_restart() {
    let bed = rebuild_with_unreachable_fenced_member().await.crash_and_restart().await;
    bed.advance_secs(5).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.state(), "succeeded", "{:?}", run.finished);
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn restart_rechecks_before_stopping_masked_survivor() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["stop"], Mode::Auto),
    )
    .await;
    bed.lose_majority().await;
    wait_for_step_done(&bed, "hold").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    let bed = bed.crash_and_restart().await;
    let unwind = format!("{:?}", bed.wait_until_finished_or_parked(3600).await.unwind);
    assert!(unwind.contains("step stop: h-m3 stopped answering"), "{unwind}");
    assert!(!was_called(&bed, "host.service.stop", "m1"));
}

/// The service manager of m3 answers only while the run masks and unmasks m3 to copy the survivor's data. That
/// temporary mask must not count as a fence.
/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn masked_then_unmasked_is_not_fenced() {
    let setup = setup_with_waits_before(&["unread", "save", "joiners"], Mode::Auto);
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.stop_and_attest_majority(3600).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.set_member_state("m1", SimulatedMemberState::Silent);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    for (step, answers) in
        [("blank.none_missed", false), ("accounted", true), ("space_enough", false)]
    {
        wait_for_step_done(&bed, step).await;
        bed.target.set_service_manager_responsive("m3", answers);
    }
    assert!(was_called(&bed, "host.service.unmask", "m3"));
    let run = bed.wait_for_approval_request().await;
    assert!(
        format!("{:?}", run.approval_request).contains("powered off before you approve"),
        "{:?}",
        run.approval_request
    );
    bed.approve(&run, None).await.unwrap();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("m3 is not fenced, and its host h-m3 answered"), "{end}");
}

/// Starts and approves a restore from a backup on m1.
async fn start_approved_restore(setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.target.back_up("m1");
    lose_all_and_restore(&bed).await;
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed
}

/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn skipped_mask_fails_fence_check() {
    let bed =
        start_approved_restore(setup_with_waits_before(&["fence", "fenced"], Mode::Propose)).await;
    let late = FaultBehavior::Late(Duration::from_secs(10));
    bed.target
        .add_fault(Fault::new(FaultedRequestKind::Act, "etcd.data_out", late).from_nth_call(1));
    wait_for_step_done(&bed, "fence[m2].fence_mask").await;
    bed.target.add_fault(
        Fault::on_first_probe(FaultBehavior::Fails(ErrorKind::Timeout)).from_nth_call(1),
    );
    let is_skipped =
        async |bed: &EngineHarness| bed.runs().await[0].step("fence[m3].fence_data").is_some();
    bed.wait_until(300, "m3 is passed over", is_skipped).await;
    bed.target.clear_probe_faults();
    let end = format!("{:?}", bed.wait_until_finished_or_parked(900).await.finished);
    assert!(end.contains("m3 is not fenced: it is not masked"), "{end}");
    assert!(!was_called(&bed, "etcd.restore", "m1"));
}

/// Covers requirements E6, E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn restore_does_not_stop_second_cluster() {
    let bed = start_approved_restore(setup_with_waits_before(&["rejoin"], Mode::Propose)).await;
    wait_for_step_done(&bed, "loss").await;
    bed.target.set_member_state("m2", SimulatedMemberState::Old);
    bed.target.set_member_state("m3", SimulatedMemberState::Old);
    let parked = format!("{:?}", bed.wait_until_finished_or_parked(900).await.parked);
    assert!(bed.target.is_member_running("m2") && bed.target.is_member_running("m3"));
    assert!(parked.contains("rejoin[m2].one_cluster: "), "{parked}");
}

/// Covers requirements E6, E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn second_cluster_prevents_restore_success() {
    let bed =
        start_approved_restore(setup_with_waits_before(&["loss", "left_out"], Mode::Propose)).await;
    for (step, state) in
        [("single", SimulatedMemberState::Unreachable), ("loss", SimulatedMemberState::Old)]
    {
        wait_for_step_done(&bed, step).await;
        bed.advance_secs(2).await;
        bed.target.set_member_state("m2", state);
        bed.target.set_member_state("m3", state);
    }
    let run = bed.wait_until_finished_or_parked(900).await;
    let end = format!("{:?} {:?}", run.parked, run.finished);
    assert!(end.contains("step only_cluster: "), "{end}");
}

/// Covers requirements E6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resumed_join_rechecks_for_data() {
    let target =
        three_member_cluster().fail_nth_call("etcd.member_add_learner", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let run = bed.wait_until_finished_or_parked(900).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Old);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(5).await;
    let parked = format!("{:?}", bed.wait_until_finished_or_parked(900).await.parked);
    assert!(parked.contains("`joiner-empty`") && !bed.target.is_member_running("m3"), "{parked}");
}

/// Covers requirements E7, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resume_needs_unreachable_fenced_host_attested() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    let parked = format!("{:?}", run.parked);
    assert!(parked.contains("Do not build another until m1"), "{parked}");
    bed.target.clear_action_faults("host.service.start");
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.advance_secs(30).await;
    let parked = format!("{:?}", bed.wait_until_finished_or_parked(900).await.parked);
    assert!(
        parked.contains("h-m3 has been unreachable") && !bed.target.is_member_running("m1"),
        "{parked}"
    );
    bed.attest("m3", 3600).await.unwrap();
    bed.command(OperatorCommand::Resume(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(60, "m1 is started", async |bed| bed.target.is_member_running("m1")).await;
}

/// A learner with `--force-new-cluster` must not be promoted. The start step also reports the flag, but its result can
/// be lost, so the promotion checks again.
/// Covers requirement E8 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn force_flag_prevents_learner_promotion() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().with_force_new_cluster("m3"),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let parked = format!("{:?}", bed.wait_until_finished_or_parked(900).await.parked);
    assert!(parked.contains("again.promote: m3 has --force-new-cluster"), "{parked}");
    assert_eq!(bed.target.effect_count("etcd.member_promote"), 0);
}
