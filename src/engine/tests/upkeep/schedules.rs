//! Scheduled defragmentation.

use std::{ops::Range, sync::Arc, time::Duration};

use super::{called_members, fragmented_cluster, unattended};
use crate::harness::{EngineHarness, HarnessConfig};
use quorate_domain::{
    inventory::{Cluster, Mode},
    maintenance::Window,
};
use quorate_sim::SimulatedMemberState;

/// Starts with a weekly defragmentation, whose window spans these minutes from now.
async fn start_scheduled(setup: HarnessConfig, minutes: Range<u64>) -> EngineHarness {
    let bed = EngineHarness::start_probed(fragmented_cluster(), setup).await;
    let at = |minute: u64| bed.now().after(Duration::from_mins(minute));
    let windows = vec![Window::Once(at(minutes.start)..at(minutes.end))];
    let (cluster, target) = bed.clusters[0].clone();
    let cluster = Cluster {
        schedule: vec![("etcd-defragment".into(), Duration::from_hours(7 * 24))],
        schedule_windows: vec![("etcd-defragment".into(), windows)],
        ..Cluster::clone(&cluster)
    };
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn runs_once_inside_window() {
    let bed = start_scheduled(unattended("etcd-database-bloated"), 5..60).await;
    bed.advance_secs(290).await;
    assert!(bed.runs().await.is_empty());
    bed.advance_secs(1800).await;
    assert_eq!(called_members(&bed, "etcd.defragment"), ["m2", "m3", "m1"]);
}

#[tokio::test(start_paused = true)]
async fn request_ends_with_window() {
    let bed = start_scheduled(HarnessConfig::new(Mode::Auto), 1..10).await;
    bed.wait_for_approval_request().await;
    assert_eq!(bed.wait_until_finished_or_parked(600).await.state(), "cancelled");
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn unanswered_request_is_not_repeated() {
    let bed = start_scheduled(HarnessConfig::new(Mode::Auto), 1..600).await;
    bed.advance_secs(2 * 3600).await;
    let runs = bed.runs().await;
    assert!(runs.len() == 1 && runs[0].approval_failure().is_some(), "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn observe_mode_starts_nothing() {
    let bed = start_scheduled(HarnessConfig::new(Mode::Observe), 1..60).await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waits_for_missing_voter() {
    let bed = start_scheduled(HarnessConfig::new(Mode::Auto), 1..60).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_for_approval_request().await;
}
