//! Reads the silences for incidents without an alert, and keeps silences in force across an Alertmanager restart.
//!
//! A restarted Alertmanager keeps its silences but lists no alerts until Prometheus resends them. If a silenced
//! alert counted as resolved in that gap, nothing would hold back the repair of its open incident.

use std::{collections::BTreeSet, sync::Arc};

use crate::alerts::table::{AlertOwnerFilter, AlertTable, Filter};
use quorate_domain::{
    alert::{labels::fingerprint, silence::KnownSilences},
    base::id::ClusterName,
    cell::input::Input,
    inventory::Cluster,
};
use quorate_targets::{AlertState, Target};

/// Adds the known silenced alerts that Alertmanager's list lacks, so that they do not count as resolved. An alert is
/// left out only if the active silences can be read and none covers it.
pub(super) async fn add_unlisted_silenced_alerts(
    cluster: &ClusterName,
    target: &dyn Target,
    table: &AlertTable,
    listed: &mut Vec<AlertState>,
) {
    let owner = Some(AlertOwnerFilter::To(cluster.clone()));
    let filter = Filter { owner, firing: Some(true), silenced: true, prints: None, since: None };
    let mut missing = table.page(None, usize::MAX, &filter).await.alerts;
    let present: BTreeSet<u64> = listed.iter().map(|alert| fingerprint(&alert.labels)).collect();
    missing.retain(|alert| !present.contains(&alert.fingerprint()));
    if missing.is_empty() {
        return;
    }
    match target.active_silences().await {
        Ok(silences) => {
            missing.retain(|alert| silences.iter().any(|silence| silence.matches(&alert.labels)));
        }
        Err(error) => {
            tracing::warn!(%cluster, %error, "cannot read /api/v2/silences, so silenced alerts stay silenced");
        }
    }
    listed.extend(missing.iter().map(|alert| AlertState {
        labels: alert.labels.clone(),
        starts_at: alert.starts_at,
        silenced: true,
        annotations: None,
    }));
}

/// Reads the silences that may cover the cluster's alerts. The members' labels are read only if there are any.
pub(super) async fn read_silences(cluster: &Cluster, target: &dyn Target) -> Input {
    let mut known = KnownSilences::default();
    match target.silences().await {
        Ok(silences) => known.silences = silences,
        Err(error) => {
            tracing::warn!(cluster = %cluster.name, %error, "cannot read /api/v2/silences, so the last known silences hold");
            return Input::Reconciled;
        }
    }
    known.silences.retain(|silence| silence.may_overlap(&cluster.matches));
    if !known.silences.is_empty() && cluster.has_etcd() {
        known.targets = target.target_labels().await;
    }
    Input::SilencesRead(Arc::new(known))
}
