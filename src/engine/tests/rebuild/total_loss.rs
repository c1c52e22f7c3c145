//! Restores from a bucket after the members and quorate's store were lost.

use std::sync::Arc;

use super::uncertain_members::was_called;
use crate::{
    harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
    properties::probe_cluster_now,
};
use quorate_domain::{
    inventory::{
        Mode,
        s3::{Credentials, Encryption, S3},
    },
    run::{event::Outcome, state::Run},
};
use quorate_sim::SimulatedMemberState;
use quorate_store::memory;

const RESTORE_PLAYBOOK: &str = "etcd-restore-backup";
const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

pub(crate) fn modelled_bucket() -> Box<S3> {
    Box::new(S3 {
        bucket: "modelled".into(),
        prefix: String::new(),
        region: String::new(),
        endpoint: None,
        ca_file: None,
        credentials: Credentials::Files {
            access_key_id: "id".into(),
            secret_access_key: "secret".into(),
        },
        encryption: Encryption::Aes256,
        age: None,
        keep: 1,
        tiers: None,
        max_age: None,
    })
}

async fn add_bucket(bed: &EngineHarness) {
    let mut clusters = bed.clusters.clone();
    Arc::make_mut(&mut clusters[0].0).etcd.backups.s3 = Some(modelled_bucket());
    bed.reload_clusters(clusters).await;
    bed.advance_secs(30).await;
}

/// Backs up the cluster, puts its members in these states, and starts again with an empty store.
async fn start_after_total_loss(states: [SimulatedMemberState; 3]) -> EngineHarness {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    add_bucket(&bed).await;
    start_manual_run_with(&bed, "etcd-backup", &[], &[]).await.unwrap();
    assert!(has_succeeded(&bed.wait_until_finished_or_parked(900).await));
    let (target, now) = (bed.target.clone(), bed.now());
    bed.stop().await;
    for (member, state) in MEMBERS.into_iter().zip(states) {
        target.set_member_state(member, state);
    }
    let bed =
        EngineHarness::start_on_store(target, memory(), HarnessConfig::new(Mode::Auto), now).await;
    add_bucket(&bed).await;
    bed
}

async fn attest(bed: &EngineHarness, members: &[&str]) {
    for member in members {
        bed.attest(member, 36_000).await.unwrap();
    }
    probe_cluster_now(bed).await;
}

async fn request_restore(bed: &EngineHarness) -> Run {
    attest(bed, &MEMBERS).await;
    start_manual_run_with(bed, RESTORE_PLAYBOOK, &[], &[]).await.unwrap();
    bed.wait_for_approval_request().await
}

async fn assert_refused(bed: &EngineHarness, playbook: &'static str) {
    let refusal = format!("{:?}", start_manual_run_with(bed, playbook, &[], &[]).await);
    assert!(refusal.contains("(forming)"), "{refusal}");
}

fn has_succeeded(run: &Run) -> bool {
    matches!(run.finished, Some((Outcome::Succeeded, ..)))
}

#[tokio::test(start_paused = true)]
async fn restore_reports_remaining_data_and_loss() {
    let bed = start_after_total_loss([
        SimulatedMemberState::Gone,
        SimulatedMemberState::Gone,
        SimulatedMemberState::Stopped,
    ])
    .await;
    let run = request_restore(&bed).await;
    let request = format!("{:?}", run.approval_request);
    assert!(request.contains("m3 may still have newer data"), "{request}");
    assert!(!request.contains("No backup was downloaded"), "{request}");
    assert!(was_called(&bed, "etcd.download_backup", "m1"));
    bed.approve(&run, None).await.unwrap();
    let run = bed.wait_until_finished_or_parked(900).await;
    assert!(has_succeeded(&run), "{:?}", run.finished);
    assert_eq!(bed.target.voters().len(), 3);
    bed.advance_secs(30).await;
    assert!(
        bed.read_cluster_state(
            |state| state.oldest_unacknowledged_loss().is_some() && state.attested.is_empty()
        )
        .await
    );
}

#[tokio::test(start_paused = true)]
async fn restore_needs_every_member_attested() {
    let bed = start_after_total_loss([
        SimulatedMemberState::Gone,
        SimulatedMemberState::Gone,
        SimulatedMemberState::Unreachable,
    ])
    .await;
    attest(&bed, &["m1", "m2"]).await;
    assert_refused(&bed, RESTORE_PLAYBOOK).await;
}

#[tokio::test(start_paused = true)]
async fn attestations_allow_no_other_repair() {
    let bed = start_after_total_loss([SimulatedMemberState::Stopped; 3]).await;
    attest(&bed, &MEMBERS).await;
    assert_refused(&bed, "etcd-rebuild-hosts").await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn returning_member_stops_an_approved_restore() {
    let bed = start_after_total_loss([
        SimulatedMemberState::Gone,
        SimulatedMemberState::Gone,
        SimulatedMemberState::Stopped,
    ])
    .await;
    let (run, data) = (request_restore(&bed).await, bed.target.cluster_id_and_revision("m3"));
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.approve(&run, None).await.unwrap();
    assert!(bed.wait_until_finished_or_parked(900).await.point_of_no_return.is_none());
    assert!(!was_called(&bed, "host.service.stop", "m3"));
    assert_eq!(bed.target.cluster_id_and_revision("m3"), data);
}
