//! Runs abandoned past the point of no return record their loss and list the remaining work.

use std::{collections::BTreeMap, time::Duration};

use crate::harness::{EngineHarness, sample_attribution, three_member_cluster};
use quorate_domain::{
    base::time::Time,
    inventory::Mode,
    rules::{
        action::{Call, ErrorKind},
        expr::Value,
    },
    run::state::Run,
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::{RunView, WhySubject, WhyView};
use quorate_sim::{FakeTarget, SimulatedMemberState};
use quorate_targets::{Deadline, Target as _};

/// Abandons a rebuild that parked with one voter of three, because the others could not be added.
async fn abandon_parked_rebuild() -> (EngineHarness, Run) {
    abandon_parked_rebuild_on(three_member_cluster().fail_from_nth_call(
        "etcd.member_add_learner",
        1,
        ErrorKind::Tool,
    ))
    .await
}

async fn abandon_parked_rebuild_on(target: FakeTarget) -> (EngineHarness, Run) {
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(1200).await;
    assert!(run.parked.is_some() && run.point_of_no_return.is_some());
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(300, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    bed.advance_secs(30).await;
    (bed, run)
}

fn leftover_counts(bed: &EngineHarness) -> Vec<(String, u64)> {
    bed.gauge(|all| all.repair_leftovers)
}

fn run_view(bed: &EngineHarness, run: &Run) -> RunView {
    let state = bed.handle.state();
    let cell = state.cell("c1").unwrap();
    RunView::detailed(&cell, cell.state.runs.get(&run.id).unwrap(), state.now())
}

pub(crate) async fn perform_action(
    target: &FakeTarget,
    action: &str,
    args: &[(&str, Value)],
) -> Value {
    let args = args.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
    let call = Call::new(
        action,
        args.collect::<BTreeMap<_, _>>(),
        quorate_domain::base::id::RunId(uuid::Uuid::nil()),
        Time(0),
    );
    let before = target.before(&call).await.unwrap();
    let deadline = Deadline::after(Duration::from_mins(1));
    target.act(&call, &before, &deadline).await.unwrap_or_else(|e| panic!("{action}: {e:?}")).output
}

/// Adds a member by hand, as the listed commands say.
async fn join_member_manually(target: &FakeTarget, member: &str) {
    let named = || ("member", Value::str(member));
    perform_action(target, "host.service.stop", &[named()]).await;
    perform_action(target, "etcd.data_out", &[named(), ("to", Value::str("failed"))]).await;
    let added = perform_action(target, "etcd.member_add_learner", &[named()]).await;
    let args = Value::map([
        ("initial-cluster-state", Value::str("existing")),
        ("initial-cluster", added.get("initial_cluster").unwrap().clone()),
    ]);
    perform_action(target, "host.service.set_args", &[named(), ("args", args)]).await;
    perform_action(target, "host.service.unmask", &[named()]).await;
    perform_action(target, "host.service.start", &[named()]).await;
    perform_action(target, "etcd.member_promote", &[("id", added.get("id").unwrap().clone())])
        .await;
    perform_action(target, "host.service.reset_args", &[named()]).await;
}

/// Covers requirements E19, E21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn leftovers_are_listed_until_cluster_recovers() {
    let (bed, run) = abandon_parked_rebuild().await;
    assert_eq!(
        bed.read_cluster_state(|state| state.losses.size()).await,
        1,
        "what it lost is written down"
    );
    assert_eq!(leftover_counts(&bed), [("c1".into(), 2)], "two of three members are no voters");
    let shown = run_view(&bed, &run).leftovers;
    for (member, left) in ["m2", "m3"].into_iter().zip(&shown) {
        assert!(left.what.contains(member), "{left:?}");
        let commands = left.commands.join("\n");
        for action in ["etcd.member_add_learner", "host.service.unmask", "host.service.start"] {
            assert!(commands.contains(&format!("{action} {member}")), "{action}: {commands}");
        }
    }
    let (state, question) = (bed.handle.state(), WhySubject::Run(run.id));
    let why =
        WhyView::new(state, &run.id.to_string(), &question, &question.resolve(state)).unwrap();
    assert!(why.next.iter().any(|next| next.starts_with("Finish manually: m2")), "{:?}", why.next);
    let bed = bed.crash_with_downtime(3600).await;
    assert_eq!(leftover_counts(&bed), [("c1".into(), 1)], "who was not looked at yet may be well");
    bed.advance_secs(30).await;
    assert_eq!(leftover_counts(&bed), [("c1".into(), 2)], "a restart forgets nothing");
    bed.target.clear_action_faults("etcd.member_add_learner");
    join_member_manually(&bed.target, "m2").await;
    bed.advance_secs(70).await;
    assert_eq!(leftover_counts(&bed), [("c1".into(), 1)]);
    join_member_manually(&bed.target, "m3").await;
    bed.advance_secs(70).await;
    assert_eq!(leftover_counts(&bed), []);
    assert!(run_view(&bed, &run).leftovers.is_empty());
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(70).await;
    assert_eq!(leftover_counts(&bed), [], "what comes later is not what the run left");
}

/// A cleanup step that never succeeded is listed as remaining work, with the command that completes it.
/// Covers requirements A6, E8, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn abandoned_cleanup_is_listed_as_leftover() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.reset_args", 1, ErrorKind::Tool);
    let target = target.fail_from_nth_call("etcd.compare", 1, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(3600).await;
    assert!(run.parked.is_some() && run.point_of_no_return.is_some(), "{:?}", run.finished);
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(300, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    let shown = run_view(&bed, &run).leftovers;
    assert_eq!(
        shown[0].what,
        "This cleanup did not finish: Restores the member's original etcd arguments (m2). It is \
         `host.service.reset_args` in step `rejoin[m2].join.args`."
    );
    assert_eq!(shown[0].commands, ["host.service.reset_args m2"]);
    assert_eq!((shown.len(), leftover_counts(&bed)), (2, vec![("c1".into(), 2)]), "{shown:?}");
    bed.target.clear_action_faults("host.service.reset_args");
    perform_action(&bed.target, "host.service.reset_args", &[("member", Value::str("m2"))]).await;
    bed.advance_secs(70).await;
    assert_eq!(leftover_counts(&bed), [("c1".into(), 2)], "nobody can see that: it is told on");
    join_member_manually(&bed.target, "m3").await;
    bed.advance_secs(70).await;
    assert_eq!(leftover_counts(&bed), []);
}

/// A joining member that cannot be masked must keep its join arguments. With an empty data directory and its original
/// arguments, it would bootstrap a new cluster.
/// Covers requirements E7, E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unmaskable_joiner_keeps_join_arguments() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 2, ErrorKind::Tool);
    let target = target.fail_from_nth_call("host.service.mask", 4, ErrorKind::Tool);
    let bed = EngineHarness::start(target, Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(3600).await;
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(300, "it ends", async |bed| bed.runs().await[0].finished.is_some()).await;
    let was_called = |action: &str| bed.target.calls().contains(&(action.into(), "m2".into()));
    assert!(was_called("host.service.set_args") && !was_called("host.service.reset_args"));
}

/// The remaining work for each member: its description and its commands.
fn leftovers_by_member(bed: &EngineHarness, run: &Run) -> BTreeMap<String, (String, String)> {
    let left = run_view(bed, run).leftovers.into_iter();
    left.map(|left| {
        let member = left.what.split(' ').next().unwrap().to_owned();
        (member, (left.what, left.commands.join("\n")))
    })
    .collect()
}

/// The listed manual work must never move the survivor's restored directory, which is the only copy of the cluster's
/// data, including any later writes.
#[tokio::test(start_paused = true)]
async fn leftovers_never_move_survivor_data() {
    let target =
        three_member_cluster().fail_from_nth_call("host.service.start", 1, ErrorKind::Tool);
    let (bed, run) = abandon_parked_rebuild_on(target).await;
    let left = leftovers_by_member(&bed, &run);
    assert_eq!(left.keys().collect::<Vec<_>>(), ["m1", "m2", "m3"]);
    let (what, commands) = &left["m1"];
    assert_eq!(commands, "host.service.start m1");
    assert!(what.contains("do not move its data"), "{what}");
    assert!(left["m2"].1.contains("etcd.data_out m2"), "{left:?}");
    bed.target.set_member_state("m1", SimulatedMemberState::Gone);
    bed.advance_secs(70).await;
    let (what, commands) = &leftovers_by_member(&bed, &run)["m1"];
    assert_eq!(commands, "", "started without its data it would be a cluster of its own");
    assert!(what.contains("volume"), "{what}");
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn leftovers_cover_attested_sole_voter() {
    let (bed, run) = abandon_parked_rebuild_on(three_member_cluster().fail_from_nth_call(
        "etcd.member_add_learner",
        1,
        ErrorKind::Tool,
    ))
    .await;
    bed.target.set_member_state("m1", SimulatedMemberState::Unreachable);
    bed.advance_secs(70).await;
    bed.attest("m1", 3600).await.unwrap();
    bed.advance_secs(70).await;
    let (what, commands) = &leftovers_by_member(&bed, &run)["m1"];
    assert!(what.contains("snapshots and old data") && commands.is_empty(), "{what}");
}

/// A member that has joined and then looks unhealthy only needs a start, not a new join.
#[tokio::test(start_paused = true)]
async fn joined_voter_only_needs_start() {
    let target =
        three_member_cluster().fail_from_nth_call("etcd.member_add_learner", 2, ErrorKind::Tool);
    let (bed, run) = abandon_parked_rebuild_on(target).await;
    assert_eq!(leftovers_by_member(&bed, &run).keys().collect::<Vec<_>>(), ["m3"]);
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    // Check before the grace period ends and quorate starts the member itself.
    let is_told = async |bed: &EngineHarness| leftovers_by_member(bed, &run).contains_key("m2");
    bed.wait_until(50, "m2 is told, too", is_told).await;
    let left = leftovers_by_member(&bed, &run);
    assert_eq!(left["m2"].1, "host.service.start m2");
    assert!(left["m3"].1.contains("etcd.member_add_learner m3"), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn closed_incident_leaves_open_gauge() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until(1200, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.gauge(|all| all.incidents_open), []);
}

#[tokio::test(start_paused = true)]
async fn half_finished_rebuild_is_escalated() {
    let (bed, _) = abandon_parked_rebuild().await;
    assert_eq!(bed.incidents().await[0].outcome_if_healthy().label(), "escalated");
}

#[tokio::test(start_paused = true)]
async fn run_with_leftovers_does_not_expire() {
    let (bed, run) = abandon_parked_rebuild().await;
    let forgotten =
        bed.read_cluster_state(|state| state.clone().prune_ended_before(Time::MAX)).await;
    assert!(!forgotten.1.contains(&run.id));
}

#[tokio::test(start_paused = true)]
async fn removed_cluster_keeps_open_loss() {
    let (mut bed, _) = abandon_parked_rebuild().await;
    bed.setup.names_first = false;
    for _ in 0..2 {
        bed = bed.crash_and_restart().await;
        bed.advance_secs(60).await;
        assert_eq!(bed.gauge(|all| all.data_loss_possible).len(), 1);
    }
}
