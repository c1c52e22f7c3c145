//! Reports leases, durability and configuration drift, for the API, `doctor` and the metrics.

use std::sync::Arc;

use axum::{Json, extract::State};

use super::{Fleet, Replica, Roster};
use crate::{ApiState, auth::Caller};
use quorate_explain::{PreflightCheckView, ReplicaView, ReplicasView};
use quorate_telemetry::{labels, metrics::Scrape};

/// List the replicas and check their health.
///
/// Both lists are empty with the embedded store.
#[utoipa::path(
    get, path = "/api/v1/replicas", security(("token" = ["viewer"])),
    responses((status = OK, body = ReplicasView))
)]
pub(crate) async fn replicas(State(api): State<Arc<ApiState>>, _: Caller) -> Json<ReplicasView> {
    let Some(Replica { fleet, .. }) = api.replica() else { return Json(ReplicasView::default()) };
    let roster = fleet.roster();
    let replicas = roster.peers.iter().map(|(id, peer)| {
        let lease = roster.leases.iter().find(|(_, (holder, _))| holder == id);
        ReplicaView {
            address: peer.info.address.clone(),
            shard: lease.map(|(shard, _)| shard.clone()),
            epoch: lease.map(|(_, (_, epoch))| *epoch),
            version: peer.info.version.clone(),
            configuration: peer.info.configuration.clone(),
        }
    });
    Json(ReplicasView { replicas: replicas.collect(), findings: fleet.findings() })
}

fn finding(what: &str, of: &str, result: Result<String, String>) -> PreflightCheckView {
    PreflightCheckView {
        what: what.into(),
        of: of.into(),
        ok: result.is_ok(),
        text: result.unwrap_or_else(|problem| problem),
    }
}

impl Fleet {
    /// The addresses of the replicas whose inventory or rules differ from this one's.
    fn replicas_with_config_drift<'r>(&self, roster: &'r Roster) -> Vec<&'r str> {
        let own = &self.placement().digest;
        let others =
            roster.peers.values().map(|peer| &peer.info).filter(|info| info.token != self.token);
        others.filter(|info| info.configuration != *own).map(|info| info.address.as_str()).collect()
    }

    /// The checks of the database, on which every repair depends.
    pub(crate) fn database_findings(&self, roster: &Roster) -> Vec<PreflightCheckView> {
        if let Some(error) = &roster.error {
            return vec![finding("database", "PostgreSQL", Err(error.clone()))];
        }
        let durability =
            roster.durability_error.clone().map_or_else(|| Ok(self.durability.to_owned()), Err);
        vec![
            finding("durability", "PostgreSQL", durability),
            finding("database", "PostgreSQL", Ok("writable, with a complete schema".into())),
        ]
    }

    pub(crate) fn findings(&self) -> Vec<PreflightCheckView> {
        let roster = self.roster();
        let mut findings = self.database_findings(&roster);
        if roster.error.is_some() {
            return findings;
        }
        for shard in self.placement().shards() {
            let leader =
                roster.leader(shard).map(|leader| format!("held by {}", leader.info.address));
            let missing =
                || "the shard has no leader. Run at least one replica for each shard".to_owned();
            findings.push(finding("lease", shard, leader.ok_or_else(missing)));
        }
        let standbys = match roster.standbys().count() {
            0 => Err("no replica can take over. Start another one".to_owned()),
            count => Ok(format!("{count} available")),
        };
        let configuration = match &self.replicas_with_config_drift(&roster)[..] {
            [] => Ok("all have the same inventory and rules".to_owned()),
            drifted => Err(format!(
                "the inventory or rules differ on {}. Deploy the same files everywhere",
                drifted.join(", ")
            )),
        };
        findings.extend([
            finding("standby", "replicas", standbys),
            finding("configuration", "replicas", configuration),
        ]);
        findings
    }
}

impl Replica {
    /// Writes the metrics of a replica. They do not exist with the embedded store.
    pub(crate) fn scrape(&self, to: &mut Scrape) {
        let (roster, placement) = (self.fleet.roster(), self.fleet.placement());
        to.database_up.set(labels!(), roster.error.is_none());
        to.replica_leader.set(labels!(), self.shard.is_some());
        if roster.error.is_some() {
            return;
        }
        let is_durable = roster.durability_error.is_none();
        to.database_durable.set(labels!(mode: self.fleet.durability), is_durable);
        to.replicas_standby.set(labels!(), roster.standbys().count());
        to.replicas_drifted.set(labels!(), self.fleet.replicas_with_config_drift(&roster).len());
        for shard in placement.shards() {
            let lease = roster.leader(shard).and(roster.leases.get(shard));
            to.shard_has_leader.set(labels!(shard: shard.to_owned()), lease.is_some());
            if let Some((_, epoch)) = lease {
                to.shard_epoch.set(labels!(shard: shard.to_owned()), *epoch);
            }
        }
    }
}
