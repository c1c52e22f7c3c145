//! Clusters with only `etcd.endpoints`, whose members come from etcd's member list.

use std::sync::Arc;

use crate::{
    harness::{EngineHarness, HarnessConfig, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    cell::Cell,
    etcd::recovery::manual::ManualRecovery,
    inventory::{Cluster, Mode},
};
use quorate_sim::{FakeTarget, SimulatedMemberState};

async fn start_with_endpoints(target: FakeTarget) -> EngineHarness {
    let setup = HarnessConfig { endpoints_only: true, ..HarnessConfig::new(Mode::Propose) };
    EngineHarness::start_probed(target, setup).await
}

fn cell(bed: &EngineHarness) -> Arc<Cell> {
    bed.handle.state().cell("c1").unwrap()
}

fn member_names(bed: &EngineHarness) -> Vec<String> {
    cell(bed).inventory().etcd.members.iter().map(|member| member.name.to_string()).collect()
}

fn verdict(bed: &EngineHarness) -> &'static str {
    cell(bed).last_observation().unwrap().judgement.quorum.label()
}

fn manual_recovery(bed: &EngineHarness) -> Option<ManualRecovery> {
    let cell = cell(bed);
    ManualRecovery::for_probe(&cell.inventory().etcd, cell.last_observation().unwrap())
}

/// Reloads with a copy of the entry, after `edit` has changed its endpoints.
async fn reload_endpoints(bed: &EngineHarness, edit: impl FnOnce(&mut Vec<String>)) {
    let (entry, target) = bed.clusters[0].clone();
    let mut entry = Cluster::clone(&entry);
    edit(&mut entry.etcd.discovery.as_mut().unwrap().endpoints);
    bed.reload_clusters(vec![(Arc::new(entry), target)]).await;
}

#[tokio::test(start_paused = true)]
async fn members_outlast_restart_without_quorum() {
    let bed = start_with_endpoints(three_member_cluster()).await;
    assert_eq!((verdict(&bed), manual_recovery(&bed)), ("healthy", None));
    bed.target.set_member_state("m1", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(30).await;

    assert_eq!(member_names(&bed), ["m1", "m2", "m3"]);
    assert_eq!(verdict(&bed), "lost");
    for member in cell(&bed).last_observation().unwrap().judgement.members.values() {
        assert_eq!((member.data, member.permanence, member.gone), (None, None, false));
    }
    assert_eq!(manual_recovery(&bed).unwrap().survivor, Some(("m2".into(), 100)));
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_outage_names_a_survivor() {
    let bed = start_with_endpoints(three_member_cluster()).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Unknown);
    bed.target.set_member_state("m3", SimulatedMemberState::Unknown);
    bed.advance_secs(30).await;
    assert_eq!(verdict(&bed), "unknown");
    assert_eq!(manual_recovery(&bed).unwrap().survivor, Some(("m1".into(), 100)));
}

#[tokio::test(start_paused = true)]
async fn undiscovered_cluster_is_forming() {
    let bed = start_with_endpoints(three_member_cluster().stopped("m2").stopped("m3")).await;
    assert_eq!(verdict(&bed), "forming");
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.advance_secs(30).await;
    assert_eq!(verdict(&bed), "degraded");
}

#[tokio::test(start_paused = true)]
async fn membership_change_parks_no_run() {
    let bed = start_with_endpoints(three_member_cluster()).await;
    start_manual_run_with(&bed, "etcd-free-space", &[], &[]).await.unwrap();
    bed.wait_for_approval_request().await;
    bed.target.set_member_state("m3", SimulatedMemberState::LeftOut);
    bed.advance_secs(90).await;
    assert_eq!(member_names(&bed), ["m1", "m2"]);

    let bed = bed.crash_and_restart().await;
    bed.advance_secs(15).await;
    reload_endpoints(&bed, |endpoints| endpoints.truncate(2)).await;
    assert_eq!(member_names(&bed), ["m1", "m2"]);
    assert!(bed.runs().await[0].is_awaiting_approval());
}

#[tokio::test(start_paused = true)]
async fn replaced_endpoints_park_the_run() {
    let bed = start_with_endpoints(three_member_cluster()).await;
    start_manual_run_with(&bed, "etcd-free-space", &[], &[]).await.unwrap();
    bed.wait_for_approval_request().await;
    reload_endpoints(&bed, |endpoints| *endpoints = vec!["http://other:2379".into()]).await;
    assert!(bed.wait_until_finished_or_parked(30).await.parked.is_some());
    assert!(member_names(&bed).is_empty());
}

#[tokio::test(start_paused = true)]
async fn rebuild_is_refused_without_hosts() {
    let bed = start_with_endpoints(three_member_cluster()).await;
    let refusal =
        format!("{:?}", start_manual_run_with(&bed, "etcd-rebuild-hosts", &[], &[]).await);
    assert!(refusal.contains("which the layout `endpoints` lacks"), "{refusal}");
}
