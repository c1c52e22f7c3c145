//! Quorum is lost while a member repair is parked.

use crate::{
    harness::{
        EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
    },
    rebuild::{early_refusal::setup_with_waits_before, uncertain_members::wait_for_step_done},
};
use quorate_domain::{
    inventory::Mode,
    rules::action::ErrorKind,
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState};

const ADD_LEARNER_ACTION: &str = "etcd.member_add_learner";

fn playbook_and_outcome(run: &Run) -> (&str, Option<Outcome>) {
    (run.plan.playbook.as_str(), run.finished.as_ref().map(|(outcome, ..)| *outcome))
}

/// Parks the replacement of `m3` after its removal, because the new member cannot be added. Then loses `m2`.
async fn lose_quorum_while_parked() -> EngineHarness {
    let target = three_member_cluster().fail_from_nth_call(ADD_LEARNER_ACTION, 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let run = bed.wait_until_finished_or_parked(1800).await;
    assert!(run.parked.is_some() && run.point_of_no_return.is_some(), "{run:?}");
    bed.target.clear_action_faults(ADD_LEARNER_ACTION);
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed
}

fn held_warning_count(bed: &EngineHarness) -> u64 {
    let warnings = bed.gauge(|all| all.cluster_warnings).into_iter();
    warnings.filter(|(labels, _)| labels == "c1 held").map(|(_, count)| count).sum()
}

async fn wait_for_rebuild(bed: &EngineHarness) {
    let rebuilt = async |bed: &EngineHarness| {
        bed.runs().await.get(1).is_some_and(|run| run.finished.is_some() || run.parked.is_some())
    };
    bed.wait_until(1800, "it is rebuilt", rebuilt).await;
    let runs = bed.runs().await;
    assert_eq!(playbook_and_outcome(&runs[1]), ("etcd-rebuild-hosts", Some(Outcome::Succeeded)));
    bed.wait_until(1800, "m3, which was out, joins", async |bed| bed.target.voters().len() == 3)
        .await;
    assert_eq!((bed.target.voters().len(), held_warning_count(bed)), (3, 0));
}

/// Covers requirement E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn parked_run_names_missing_quorum() {
    let late = FaultBehavior::Late(std::time::Duration::from_secs(5));
    let target = three_member_cluster().fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.member_remove",
        late.clone(),
    ));
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "m3 is taken out", async |bed| bed.target.was_fault_triggered(&late)).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    let why = format!("{:?}", bed.wait_until_finished_or_parked(900).await.parked);
    assert!(why.contains("the cluster has no quorum"), "{why}");
}

/// The quorum repair must end the parked run by itself, without waiting for an operator.
/// Covers requirements A6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_repair_preempts_parked_replacement() {
    let bed = lose_quorum_while_parked().await;
    wait_for_rebuild(&bed).await;
    let runs = bed.runs().await;
    assert_eq!(playbook_and_outcome(&runs[0]), ("etcd-replace-member", Some(Outcome::Failed)));
}

/// During a pause, an operator may be working on the members by hand, so the quorum repair must not end the parked run.
/// Covers requirements E21, E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn pause_keeps_run_parked() {
    let bed = lose_quorum_while_parked().await;
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    bed.command(pause).await.unwrap();
    bed.advance_secs(1800).await;
    assert!(bed.runs().await[0].parked.is_some());
    bed.command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await.unwrap();
    wait_for_rebuild(&bed).await;
}

/// The restart of `m3` fails at the start. Its rollback also fails to start `m3`, so the run parks while rolling back.
/// When quorum is then lost, the quorum repair must end that parked run.
/// Covers requirements A5, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quorum_repair_preempts_parked_restart() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Hung);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let run = bed.wait_until_finished_or_parked(1800).await;
    assert!(run.parked.is_some() && run.unwind.is_some(), "{run:?}");
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(300, "it is given up", async |bed| bed.runs().await[0].finished.is_some()).await;
    assert_eq!(
        playbook_and_outcome(&bed.runs().await[0]),
        ("etcd-restart-member", Some(Outcome::Failed))
    );
    bed.target.clear_action_faults("host.service.start");
    bed.wait_until(900, "m2 is started", async |bed| bed.target.is_member_running("m2")).await;
}

/// Stops `m2` during the join of `m3`, between the steps `done` and `next`.
async fn lose_quorum_between_steps(done: &str, next: &str) -> EngineHarness {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&[next], Mode::Auto),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    wait_for_step_done(&bed, &format!("join[m3].again.{done}")).await;
    bed.advance_secs(2).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed
}

/// Covers requirements A5, E6, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn join_yields_to_starting_exited_voter() {
    for (done, next) in [
        ("mounted", "add"),
        ("add", "args"),
        ("unmask", "start_learner"),
        ("start_learner", "caught_up"),
    ] {
        let bed = lose_quorum_between_steps(done, next).await;
        bed.wait_until(100, next, async |bed| bed.target.is_member_running("m2")).await;
        bed.send_alert(QUORUM_ALERT, &[], false).await;
        bed.wait_until(3600, next, async |bed| bed.target.voters().len() == 3).await;
    }
}

/// Covers requirements E11, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn uncertain_promotion_waits_for_operator() {
    let bed = lose_quorum_between_steps("runs", "promote").await;
    let run = bed.wait_until_finished_or_parked(3600).await;
    bed.advance_secs(300).await;
    assert_eq!((bed.target.is_member_running("m2"), held_warning_count(&bed)), (false, 1));
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(30, "m2 is started", async |bed| bed.target.is_member_running("m2")).await;
}

/// The only voter stops while another member is joining. quorate must start it promptly despite that run, and although
/// the verdict is `single` whether or not the voter is running.
/// Covers requirements A5, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn join_yields_to_starting_sole_voter() {
    let bed = EngineHarness::start_probed(
        three_member_cluster(),
        setup_with_waits_before(&["caught_up"], Mode::Auto),
    )
    .await;
    let lost = ["m2", "m3"];
    for name in lost {
        bed.target.set_member_state(name, SimulatedMemberState::Unreachable);
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(30).await;
    for name in lost {
        bed.attest(name, 3600).await.unwrap();
    }
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.advance_secs(600).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(900, "m2 joins", async |bed| bed.target.is_member_running("m2")).await;
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(120, "m1 is started", async |bed| bed.target.is_member_running("m1")).await;
}

/// The new member must be recorded as a learner before it starts. A learner keeps reporting a leader that is gone, so
/// quorate would never detect a lost quorum if it took the learner for a voter.
/// Covers requirements E11, E12 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn learner_is_recorded_before_start() {
    let target = three_member_cluster().hang_nth_call("host.service.start", 1, FaultTiming::Before);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.target.wait_for_hung_call().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(20).await;
    let row = bed.handle.state().cell("c1").unwrap().probes.last_known.clone();
    assert!(row.unwrap().quorum_read.members["m3"].learner);
}
