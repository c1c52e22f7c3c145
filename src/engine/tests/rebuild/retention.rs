//! When the files that runs keep are removed.

use std::{sync::Arc, time::Duration};

use crate::{
    crash::termination::setup_with_steps,
    harness::{
        EngineHarness, HarnessConfig, advance_paused_clock, sample_attribution,
        three_member_cluster,
    },
};
use quorate_domain::{
    base::id::RunId,
    inventory::{Cluster, Mode},
    journal::kept::{RetainedRunFiles, RetentionClass},
    rules::action::ErrorKind,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::SimulatedMemberState;

const WEEK: u64 = 7 * 24 * 3600;

async fn retained_data(bed: &EngineHarness, run: RunId) -> RetainedRunFiles {
    bed.read_cluster_state(move |state| state.retained_files[&run].clone()).await
}

async fn assert_clean_refused(bed: &EngineHarness, run: RunId, words: &str) {
    let why = bed
        .command(OperatorCommand::Clean(run, sample_attribution()))
        .await
        .unwrap_err()
        .to_string();
    assert!(why.contains(words), "{why}");
}

async fn reload_with_cluster_change(bed: &EngineHarness, change: impl FnOnce(&mut Cluster)) {
    let (cluster, target) = bed.clusters[0].clone();
    let mut cluster = Cluster::clone(&cluster);
    change(&mut cluster);
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    bed.advance_secs(15).await;
}

/// Runs a rejoin, which moves the data of `m3` aside and has no follow-up checks.
async fn run_rejoin(bed: &EngineHarness) -> RunId {
    let before = bed.runs().await.len();
    bed.target.set_member_state("m3", SimulatedMemberState::Added);
    bed.send_alert("etcdMembersDown", &[], true).await;
    let is_done = async |bed: &EngineHarness| {
        bed.runs().await.get(before).is_some_and(|run| run.state() == "succeeded")
    };
    bed.wait_until(3600, "it is back", is_done).await;
    bed.send_alert("etcdMembersDown", &[], false).await;
    bed.advance_secs(120).await;
    bed.runs().await[before].id
}

#[tokio::test(start_paused = true)]
async fn rebuild_data_is_kept_until_unneeded() {
    let setup =
        HarnessConfig { retention: Duration::from_hours(24), ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    bed.lose_majority().await;
    let asking = bed.wait_for_approval_request().await;
    let run = asking.id;
    assert_clean_refused(&bed, run, "has not ended").await;
    bed.approve(&asking, None).await.unwrap();
    bed.wait_until_finished_or_parked(900).await;
    let noted = retained_data(&bed, run).await;
    assert_eq!((noted.members.len(), noted.members[0].folders.len()), (1, 2), "{noted:?}");
    assert_clean_refused(&bed, run, "not acknowledged").await;
    let loss = bed.read_cluster_state(|state| state.oldest_unacknowledged_loss().unwrap().id).await;
    bed.command(OperatorCommand::Ack(loss, sample_attribution())).await.unwrap();
    bed.advance_secs(700).await;
    assert_clean_refused(&bed, run, "continue until at least").await;

    let bed = bed.crash_with_downtime(WEEK).await;
    bed.wait_until(4000, "the run is forgotten", async |bed| bed.runs().await.is_empty()).await;
    let bed = bed.crash_and_restart().await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(15).await;
    assert_clean_refused(&bed, run, "healthy voter").await;
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    reload_with_cluster_change(&bed, |cluster| cluster.mode = Mode::Observe).await;
    assert_clean_refused(&bed, run, "`observe` mode").await;
    reload_with_cluster_change(&bed, |cluster| cluster.etcd.backups.dir = "/elsewhere".into())
        .await;
    assert_clean_refused(&bed, run, "hosts or paths in the inventory differ").await;
    reload_with_cluster_change(&bed, |_| {}).await;
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    })
    .await
    .unwrap();
    assert_clean_refused(&bed, run, "paused").await;
    bed.command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await.unwrap();
    bed.advance_secs(15).await;
    assert_eq!(bed.target.effect_count("clean"), 0);

    bed.command(OperatorCommand::Clean(run, sample_attribution())).await.unwrap();
    bed.advance_secs(15).await;
    assert_eq!(
        (bed.target.effect_count("clean"), retained_data(&bed, run).await.has_remaining_files()),
        (1, false)
    );
    assert_clean_refused(&bed, run, "no record of files kept").await;
}

#[tokio::test(start_paused = true)]
async fn clean_survives_kill_but_not_refusal() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().fail_nth_call("clean", 1, ErrorKind::Denied),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    let run = run_rejoin(&bed).await;
    bed.command(OperatorCommand::Clean(run, sample_attribution())).await.unwrap();
    bed.advance_secs(600).await;
    assert!(retained_data(&bed, run).await.removal_stopped.unwrap().1.starts_with("m3: "));

    let killed = async |bed: EngineHarness, state| {
        bed.gate.shut_after_commits(1, true);
        tokio::select! {
            biased;
            () = bed.gate.wait_until_shut() => {}
            _ = bed.command(OperatorCommand::Clean(run, sample_attribution())) => {}
        }
        advance_paused_clock(Duration::from_secs(1)).await;
        bed.target.set_member_state("m2", state);
        let bed = bed.crash_and_restart().await;
        bed.advance_secs(20).await;
        bed.target.set_member_state("m2", SimulatedMemberState::Up);
        bed.advance_secs(600).await;
        bed
    };
    let bed = killed(bed, SimulatedMemberState::Stopped).await;
    assert!(retained_data(&bed, run).await.removal_stopped.unwrap().1.contains("healthy voter"));
    assert_eq!(bed.target.effect_count("clean"), 0);
    let bed = killed(bed, SimulatedMemberState::Up).await;
    assert_eq!(
        (bed.target.effect_count("clean"), retained_data(&bed, run).await.has_remaining_files()),
        (1, false)
    );
}

#[tokio::test(start_paused = true)]
async fn keep_limit_removes_oldest_after_commit() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let (first, second) = (run_rejoin(&bed).await, run_rejoin(&bed).await);
    reload_with_cluster_change(&bed, |cluster| cluster.etcd.backups.keep = 2).await;
    bed.advance_secs(600).await;
    assert_eq!(bed.target.effect_count("clean"), 0);
    bed.gate.shut_after_commits(1, true);
    reload_with_cluster_change(&bed, |cluster| cluster.etcd.backups.keep = 1).await;
    assert_eq!(bed.target.effect_count("clean"), 0);
    // The restart resets `keep` to its default of 7, so only the removal journaled before the crash can delete the
    // first run's data.
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(600).await;
    let gone = bed.target.effects().into_iter().filter(|(what, _)| what == "clean");
    assert_eq!(gone.map(|(_, of)| of).collect::<Vec<_>>(), [format!("{first}/m3")]);
    assert_eq!(retained_data(&bed, first).await.removal_request.unwrap().0, "backups.keep");
    assert!(retained_data(&bed, second).await.has_remaining_files());
}

#[tokio::test(start_paused = true)]
async fn unrestored_data_is_never_removed() {
    let steps = r"
    - name: ask
      approve: {show: [evidence]}
    - name: stop
      host.service.stop: {member: m1}
      undo: [{host.service.start: {member: m1}}]
    - name: out
      etcd.data_out: {member: m1, to: old}
      undo: [{etcd.data_in: {member: m1, from: old}}]
    - name: fails
      expect: {that: 'size(etcd.voters) == 0', message: It fails.}
";
    let bed = EngineHarness::start_probed(
        three_member_cluster().fail_from_nth_call("etcd.data_in", 1, ErrorKind::Tool),
        setup_with_steps(steps),
    )
    .await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    if run.finished.is_none() {
        bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
        bed.advance_secs(120).await;
    }
    assert_eq!(retained_data(&bed, run.id).await.class, RetentionClass::NotPutBack);
    assert_clean_refused(&bed, run.id, "only copy of a member's data").await;
}

/// A later run's kept data must not be removed during a rebuild's follow-up period: a disk that returns after the
/// rebuild may hold the only copy of the lost writes.
#[tokio::test(start_paused = true)]
async fn rebuild_follow_up_blocks_later_cleanup() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.wait_until_finished_or_parked(900).await;
    let loss = bed
        .read_cluster_state(|state| state.oldest_unacknowledged_loss().map(|loss| loss.id))
        .await;
    if let Some(loss) = loss {
        bed.command(OperatorCommand::Ack(loss, sample_attribution())).await.unwrap();
    }
    bed.advance_secs(700).await;
    let later = run_rejoin(&bed).await;
    assert_clean_refused(&bed, later, "continue until at least").await;
}
