//! Scheduled playbooks beside repairs.

use std::{sync::Arc, time::Duration};

use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    inventory::{Cluster, Mode},
    rules::action::ErrorKind,
    run::event::Outcome,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState};

/// Schedules an hourly backup that takes three minutes.
async fn schedule_hourly_backup(bed: &EngineHarness) {
    let slow = FaultBehavior::Late(Duration::from_mins(3));
    bed.target.add_fault(
        Fault::new(FaultedRequestKind::Act, "etcd.verify_snapshot", slow).from_nth_call(1),
    );
    let (cluster, target) = bed.clusters[0].clone();
    let schedule = vec![("etcd-backup".into(), Duration::from_hours(1))];
    let cluster = Cluster { schedule, ..Cluster::clone(&cluster) };
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
}

async fn playbooks_and_outcomes(bed: &EngineHarness) -> Vec<(String, Option<Outcome>)> {
    let runs = bed.runs().await.into_iter();
    runs.map(|run| (run.plan.playbook.to_string(), run.finished.map(|(end, ..)| end))).collect()
}

#[tokio::test(start_paused = true)]
async fn backup_yields_to_repair_then_reruns() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    schedule_hourly_backup(&bed).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.advance_secs(2400).await;
    let wanted = [
        ("etcd-backup", Outcome::Cancelled),
        ("etcd-rebuild-hosts", Outcome::Succeeded),
        ("etcd-backup", Outcome::Succeeded),
    ];
    assert_eq!(
        playbooks_and_outcomes(&bed).await,
        wanted.map(|(name, end)| (name.to_owned(), Some(end)))
    );
}

#[tokio::test(start_paused = true)]
async fn observed_incident_does_not_block_backup() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Observe))
            .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.advance_secs(1200).await;
    schedule_hourly_backup(&bed).await;
    bed.advance_secs(600).await;
    assert_eq!(
        playbooks_and_outcomes(&bed).await,
        [("etcd-backup".to_owned(), Some(Outcome::Succeeded))]
    );
}

#[tokio::test(start_paused = true)]
async fn manual_drill_yields_to_repair() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let slow = FaultBehavior::Late(Duration::from_mins(20));
    bed.target.add_fault(Fault::new(FaultedRequestKind::Act, "etcd.drill", slow).from_nth_call(1));
    crate::playbooks::manual_runs::start_manual_run_with(&bed, "etcd-drill", &[], &[])
        .await
        .unwrap();
    bed.advance_secs(30).await;
    bed.stop_majority_and_alert().await;
    bed.advance_secs(300).await;
    let wanted = [("etcd-drill", Outcome::Cancelled), ("etcd-start-members", Outcome::Succeeded)];
    assert_eq!(
        playbooks_and_outcomes(&bed).await,
        wanted.map(|(name, end)| (name.to_owned(), Some(end)))
    );
}

#[tokio::test(start_paused = true)]
async fn abandoned_drill_can_be_cleaned_up() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let slow = FaultBehavior::Late(Duration::from_mins(20));
    bed.target.add_fault(Fault::new(FaultedRequestKind::Act, "etcd.drill", slow).from_nth_call(1));
    crate::playbooks::manual_runs::start_manual_run_with(&bed, "etcd-drill", &[], &[])
        .await
        .unwrap();
    bed.advance_secs(30).await;
    let run = bed.runs().await[0].id;
    bed.command(OperatorCommand::Abandon(run, sample_attribution())).await.unwrap();
    bed.advance_secs(60).await;
    assert_eq!(
        playbooks_and_outcomes(&bed).await,
        [("etcd-drill".to_owned(), Some(Outcome::Cancelled))]
    );
    bed.command(OperatorCommand::Clean(run, sample_attribution())).await.unwrap();
    bed.advance_secs(60).await;
    assert!(
        bed.read_cluster_state(move |state| !state.retained_files[&run].has_remaining_files())
            .await
    );
}

#[tokio::test(start_paused = true)]
async fn removed_cluster_has_no_schedule_metrics() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    schedule_hourly_backup(&bed).await;
    assert_eq!(bed.gauge(|all| all.schedule_interval_seconds).len(), 1);
    bed.reload_clusters(Vec::new()).await;
    bed.advance_secs(5).await;
    assert_eq!(bed.gauge(|all| all.schedule_interval_seconds).len(), 0);
}

/// Schedules a daily backup to a bucket whose uploads fail in this way. Returns how many runs took a snapshot within
/// 55 minutes, and how many there were.
async fn runs_with_failing_uploads(kind: ErrorKind) -> (usize, usize) {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let fails = FaultBehavior::Fails(kind);
    bed.target.add_fault(
        Fault::new(FaultedRequestKind::Act, "etcd.upload_backup", fails).from_nth_call(1),
    );
    let mut clusters = bed.clusters.clone();
    let cluster = Arc::make_mut(&mut clusters[0].0);
    cluster.schedule = vec![("etcd-backup".into(), Duration::from_hours(24))];
    cluster.etcd.backups.s3 = Some(crate::rebuild::total_loss::modelled_bucket());
    bed.reload_clusters(clusters).await;
    bed.advance_secs(3300).await;
    let runs = bed.runs().await;
    let with_snapshot = runs
        .iter()
        .filter(|run| run.steps.keys().any(|path| run.plan.step(path).unwrap().name == "snapshot"));
    (with_snapshot.count(), runs.len())
}

#[tokio::test(start_paused = true)]
async fn only_the_failed_upload_is_retried() {
    assert_eq!(runs_with_failing_uploads(ErrorKind::Denied).await, (1, 4));
}

#[tokio::test(start_paused = true)]
async fn corrupt_backup_is_taken_again() {
    assert_eq!(runs_with_failing_uploads(ErrorKind::Conflict).await, (4, 4));
}

#[tokio::test(start_paused = true)]
async fn accepted_history_is_backed_up_before_the_interval_ends() {
    let target = three_member_cluster();
    let bed = EngineHarness::start_probed(target.clone(), HarnessConfig::new(Mode::Observe)).await;
    let mut clusters = bed.clusters.clone();
    Arc::make_mut(&mut clusters[0].0).schedule =
        vec![("etcd-backup".into(), Duration::from_hours(24))];
    bed.reload_clusters(clusters).await;
    bed.advance_secs(300).await;
    let other_server = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    other_server.lose_majority().await;
    assert_eq!(other_server.wait_until_finished_or_parked(900).await.state(), "succeeded");
    bed.advance_secs(60).await;
    let (cluster, said) = ("c1".into(), sample_attribution());
    let accept =
        OperatorCommand::AcceptHistory { cluster, attribution: said, are_others_off: false };
    bed.command(accept).await.unwrap();
    bed.advance_secs(1200).await;
    let backup = ("etcd-backup".to_owned(), Some(Outcome::Succeeded));
    assert_eq!(playbooks_and_outcomes(&bed).await, [backup.clone(), backup]);
}
