//! Finds the clusters whose state is not known yet, after a start, a takeover or a reload.
//!
//! Their notifications are left as they are, because without probe results it is unknown whether a problem has begun or
//! ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use quorate_domain::{base::id::ClusterName, cell::Cell};
use quorate_engine::state::EngineState;

/// The longest that a cluster's notifications wait for its first probe.
const WAIT_MAX: Duration = Duration::from_mins(1);

/// Since when each cluster has been without probe results.
#[derive(Debug, Default)]
pub(crate) struct FirstProbeWaits(BTreeMap<ClusterName, Instant>);

impl FirstProbeWaits {
    /// The clusters whose first probe is still awaited.
    pub(crate) fn unprobed_clusters(
        &mut self,
        state: &EngineState,
        now: Instant,
    ) -> BTreeSet<ClusterName> {
        let cells = state.cells();
        let unprobed =
            cells.iter().filter(|cell| !cell.setup.is_removed_from_inventory && !is_probed(cell));
        let since = |name: &ClusterName| (name.clone(), self.0.get(name).copied().unwrap_or(now));
        self.0 = unprobed.map(|cell| since(cell.name())).collect();
        let waiting = self.0.iter().filter(|(_, since)| now < **since + WAIT_MAX);
        waiting.map(|(name, _)| name.clone()).collect()
    }
}

fn is_probed(cell: &Cell) -> bool {
    let inventory = cell.inventory();
    let mut calling =
        cell.state.open_incidents().filter(|one| one.open_ask_or_escalation.is_some());
    (!inventory.has_etcd() || cell.last_observation().is_some() || cell.probes.last_error.is_some())
        && (inventory.kubernetes.is_none() || cell.last_kubernetes_observation().is_some())
        && calling.all(|incident| cell.streaks_of(incident.id).first_sample.is_some())
}
