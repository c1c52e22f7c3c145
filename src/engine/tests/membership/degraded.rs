//! One member is down.

use std::time::Duration;

use crate::harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster};
use quorate_domain::{
    inventory::Mode,
    rules::action::ErrorKind,
    run::{event::Outcome, state::Run},
};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

const MEMBER_DOWN_RESPONSE: &str = "etcd-member-down";

/// A run's playbook and outcome.
fn playbook_and_outcome(run: &Run) -> (&str, Option<Outcome>) {
    let outcome = run.finished.as_ref().map(|(outcome, ..)| *outcome);
    (run.plan.playbook.as_str(), outcome)
}

/// Covers requirements E20, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_loss_preempts_pending_member_repair() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let asked = bed.wait_for_approval_request().await;
    assert_eq!(playbook_and_outcome(&asked), ("etcd-restart-member", None));
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let next =
        async |bed: &EngineHarness| bed.runs().await.get(1).is_some_and(Run::is_awaiting_approval);
    bed.wait_until(180, "the graver question is asked", next).await;
    let runs = bed.runs().await;
    assert_eq!(playbook_and_outcome(&runs[0]), ("etcd-restart-member", Some(Outcome::Cancelled)));
    assert_eq!(playbook_and_outcome(&runs[1]), ("etcd-rebuild-hosts", None));
}

/// The alert has been firing for a long time when the member's host returns. No repair may start until the member has
/// had time to boot and to load its data.
/// Covers requirements C2, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn returning_member_gets_time_to_start() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.send_alert("etcdMembersDown", &[], true).await;
    // The host boots, then the process starts and is unresponsive for a while.
    let states = [
        SimulatedMemberState::Unreachable,
        SimulatedMemberState::Stopped,
        SimulatedMemberState::Silent,
    ];
    for (state, seconds) in states.into_iter().zip([900, 150, 150]) {
        bed.target.set_member_state("m3", state);
        if state == SimulatedMemberState::Silent {
            bed.target.set_member_state("m3", SimulatedMemberState::Hung);
        }
        bed.advance_secs(seconds).await;
        assert_eq!(bed.runs().await.len(), 0, "{state:?}");
        assert_eq!(bed.decision_reason(MEMBER_DOWN_RESPONSE).await, "no_playbook");
    }
    let is_over = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(300, "it is restarted after all", is_over).await;
    assert_eq!(playbook_and_outcome(&bed.runs().await[0]).0, "etcd-restart-member");
}

/// Every start of `m3` fails. These failed repairs must count towards the attempt limit, although the cluster keeps its
/// quorum throughout.
/// Covers requirements B18, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_member_repairs_exhaust_attempts() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let gives_up =
        async |bed: &EngineHarness| bed.decision_reason(MEMBER_DOWN_RESPONSE).await == "attempts";
    bed.wait_until(7200, "a person is asked", gives_up).await;
    let runs = bed.runs().await;
    let failed = ("etcd-start-members", Some(Outcome::Undone));
    assert_eq!(runs.iter().map(playbook_and_outcome).collect::<Vec<_>>(), [failed; 3]);
}

/// In a cluster of five, destroys the disk of `m5` and puts `m4` into the given state. etcd accepts no new member until
/// both are removed.
async fn lose_two_of_five(m4: SimulatedMemberState) -> EngineHarness {
    let members = ["m1", "m2", "m3", "m4", "m5"];
    let setup = HarnessConfig { members: members.into(), ..HarnessConfig::new(Mode::Auto) };
    let target = FakeTarget::new(members).with_cluster_name("c1").revision(100);
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.target.set_member_state("m4", m4);
    bed.target.set_member_state("m5", SimulatedMemberState::Gone);
    bed.advance_secs(60).await;
    bed
}

/// Fires the member alert, and returns the first run once it has ended.
async fn alert_and_finish_run(bed: &EngineHarness) -> Run {
    bed.send_alert("etcdMembersDown", &[], true).await;
    let is_over = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(1200, "a run ends", is_over).await;
    bed.runs().await.remove(0)
}

/// Covers requirements E6, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn two_lost_members_are_replaced_together() {
    let bed = lose_two_of_five(SimulatedMemberState::Gone).await;
    let run = alert_and_finish_run(&bed).await;
    assert_eq!(playbook_and_outcome(&run), ("etcd-replace-member", Some(Outcome::Succeeded)));
    assert_eq!(run.plan.members_at_risk, ["m4".into(), "m5".into()]);
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 2);
    assert_eq!(bed.target.voters().len(), 5);
}

/// Three of seven members are lost, which leaves the smallest quorum. One run must replace all three, because etcd
/// accepts no new member until all of them are removed.
/// Covers requirements E6, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn largest_minority_is_replaced_together() {
    let members = ["m1", "m2", "m3", "m4", "m5", "m6", "m7"];
    let setup = HarnessConfig { members: members.into(), ..HarnessConfig::new(Mode::Auto) };
    let target = FakeTarget::new(members).with_cluster_name("c1").revision(100);
    let bed = EngineHarness::start_probed(target, setup).await;
    for lost in ["m2", "m5", "m7"] {
        bed.target.set_member_state(lost, SimulatedMemberState::Gone);
    }
    bed.advance_secs(60).await;
    let run = alert_and_finish_run(&bed).await;
    assert_eq!(playbook_and_outcome(&run), ("etcd-replace-member", Some(Outcome::Succeeded)));
    assert_eq!(run.plan.members_at_risk, ["m2".into(), "m5".into(), "m7".into()]);
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 3);
    assert_eq!(bed.target.voters().len(), 7);
}

/// The removal takes effect but times out. The retry then finds no such member, but the run still needs that member's
/// ID. The replacement must succeed.
/// Covers requirements B8, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn replacement_survives_removal_timeout() {
    let bed = lose_two_of_five(SimulatedMemberState::Gone).await;
    let late = FaultBehavior::FailsAfter(ErrorKind::Timeout);
    bed.target.add_fault(
        Fault::new(FaultedRequestKind::Act, "etcd.member_remove", late.clone()).on_nth_call(2),
    );
    let run = alert_and_finish_run(&bed).await;
    assert!(bed.target.was_fault_triggered(&late));
    assert_eq!(playbook_and_outcome(&run), ("etcd-replace-member", Some(Outcome::Succeeded)));
    assert_eq!(bed.target.voters().len(), 5);
}

/// An operator attests that the unreachable `m4` is permanently lost, so the replacement of `m5` may remove it too.
/// Covers requirements E6, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attested_member_does_not_block_replacement() {
    let bed = lose_two_of_five(SimulatedMemberState::Unreachable).await;
    bed.attest("m4", 36_000).await.unwrap();
    let run = alert_and_finish_run(&bed).await;
    assert_eq!(playbook_and_outcome(&run), ("etcd-replace-member", Some(Outcome::Succeeded)));
    assert_eq!(run.plan.members_at_risk, ["m5".into(), "m4".into()]);
    let voters = bed.target.voters();
    assert!(voters.len() == 4 && !voters.contains(&"m4".into()), "{voters:?}");
}

/// The unreachable `m4` is not attested and may return, so the replacement of `m5` must roll back without removing any
/// member.
/// Covers requirements E6, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unattested_unreachable_member_blocks_replacement() {
    let bed = lose_two_of_five(SimulatedMemberState::Unreachable).await;
    let run = alert_and_finish_run(&bed).await;
    assert_eq!(playbook_and_outcome(&run), ("etcd-replace-member", Some(Outcome::Undone)));
    assert_eq!(bed.target.effect_count("etcd.member_remove"), 0);
    let why = run.finished.unwrap().1.unwrap().message;
    assert!(why.contains("quorate attest"), "{why}");
}

/// The new `m3` is stopped before it has caught up. The run must park promptly, because no other repair can run while it
/// waits.
/// Covers requirements A2, E6 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn exited_learner_parks_run_promptly() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.target.set_probe_delay(Duration::from_secs(2));
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "m3 is started", async |bed| bed.target.is_member_running("m3")).await;
    bed.target.stop_member_cleanly("m3");
    let why = bed.wait_until_finished_or_parked(240).await.parked.unwrap().why;
    assert!(why.contains("exited before it caught up"), "{why}");
}

/// Covers requirements E9, E10 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn member_recovering_during_stall_is_spared() {
    recover_member_at_each_commit(SimulatedMemberState::Stopped).await;
    recover_member_at_each_commit(SimulatedMemberState::Up).await;
}

/// Approves the repair of a hung `m3`, and stalls quorate's disk at each commit in turn. During the stall, `m3`
/// recovers and `m2` enters the state `other`. Asserts that no member is then killed or stopped.
async fn recover_member_at_each_commit(other: SimulatedMemberState) {
    for commits in 1.. {
        let bed =
            EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        bed.target.set_member_state("m3", SimulatedMemberState::Hung);
        bed.send_alert("etcdMembersDown", &[], true).await;
        let run = bed.wait_for_approval_request().await;
        bed.gate.shut_after_commits(commits, false);
        bed.approve(&run, None).await.unwrap();
        bed.gate.wait_until_shut().await;
        bed.advance_secs(1).await;
        if bed.target.effect_count("host.service.kill") > 0 {
            assert!(commits > 1);
            return;
        }
        bed.target.set_member_state("m3", SimulatedMemberState::Up);
        bed.target.set_member_state("m2", other);
        bed.advance_secs(15).await;
        bed.store.release();
        bed.wait_until(300, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        let calls = bed.target.calls();
        let ends = |action: &str| ["host.service.kill", "host.service.stop"].contains(&action);
        assert!(!calls.iter().any(|(action, _)| ends(action)), "after {commits}: {calls:?}");
    }
}

/// Covers requirements E9, E10 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn member_recovering_before_kill_is_spared() {
    let lags = FaultBehavior::Lags(Duration::from_secs(20));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "host.service.kill",
        lags.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "it is to be killed", async |bed| bed.target.was_fault_triggered(&lags))
        .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_until_finished_or_parked(300).await;
    assert_eq!(bed.target.effect_count("host.service.stop"), 0);
}

/// Hangs quorate's disk at each commit in turn. Meanwhile operators remove the stopped members from the cluster, so the
/// run must not start them.
/// Covers requirements E9, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn members_removed_during_stall_stay_stopped() {
    let members = ["m1", "m2", "m3", "m4", "m5"];
    for commits in 1.. {
        let setup = HarnessConfig { members: members.into(), ..HarnessConfig::new(Mode::Auto) };
        let lags = FaultBehavior::Lags(Duration::from_secs(2));
        let target = FakeTarget::new(members).with_cluster_name("c1").revision(100);
        let bed = EngineHarness::start_probed(
            target.fault(
                Fault::new(FaultedRequestKind::Act, "etcd.may_start", lags.clone())
                    .from_nth_call(1),
            ),
            setup,
        )
        .await;
        let set = |state| ["m4", "m5"].map(|name| bed.target.set_member_state(name, state));
        let starts = || bed.target.calls().iter().any(|(call, _)| call == "host.service.start");
        set(SimulatedMemberState::Stopped);
        bed.send_alert("etcdMembersDown", &[], true).await;
        bed.wait_until(900, "they are to be started", async |bed| {
            bed.target.was_fault_triggered(&lags)
        })
        .await;
        bed.gate.shut_after_commits(commits, false);
        bed.gate.wait_until_shut().await;
        bed.advance_secs(1).await;
        if starts() {
            assert!(commits > 2);
            return;
        }
        set(SimulatedMemberState::LeftOut);
        bed.advance_secs(15).await;
        bed.store.release();
        bed.wait_until(300, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
        let calls = bed.target.calls();
        let mut own = calls.iter().take_while(|(call, _)| call != "etcd.claim"); // A later run rejoins them.
        assert!(own.all(|(call, _)| call != "host.service.start"), "after {commits}: {calls:?}");
    }
}
