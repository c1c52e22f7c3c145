//! Tracks heartbeat alerts and the names of alerts that match no response.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use crate::error::shown;
use quorate_domain::{
    alert::Incoming,
    base::{id::ClusterName, time::Time},
    incident::owners::Owner,
};
use quorate_engine::state::State;

/// Fires always, and is routed here every five minutes. Another's `Watchdog` may repeat twice a day.
pub const HEARTBEAT: &str = "QuorateHeartbeat";

/// Names that the log tells of: whoever routes all alerts here has a few hundred.
const TOLD_MAX: usize = 256;

/// Since this process began.
#[derive(Debug, Default)]
pub(crate) struct AlertNames {
    told: Mutex<BTreeSet<String>>,
    heartbeats: Mutex<BTreeMap<ClusterName, Time>>,
}

fn name_of(alert: &Incoming) -> &str {
    alert.labels.get("alertname")
}

impl AlertNames {
    /// Notes a delivery; how many of its alerts fire under a name that no response listens to.
    pub(crate) fn record(&self, state: &State, alerts: &[Incoming]) -> usize {
        let (settings, mut unheard) = (state.settings(), 0);
        for group in alerts.chunk_by(|one, next| name_of(one) == name_of(next)) {
            let (name, firing) = (name_of(&group[0]), group.iter().filter(|alert| alert.firing));
            if name == HEARTBEAT {
                firing.for_each(|alert| self.beat(state, alert));
            } else if !settings.rules.listens_to(name) {
                unheard += firing.count();
                self.log_unheard(&shown(name));
            } else if let Some(alert) = { firing }.next() {
                self.log_unowned(state, alert);
            }
        }
        unheard
    }

    fn beat(&self, state: &State, alert: &Incoming) {
        if let Owner::Cluster(cluster) = state.alerts.owners().owner(&alert.labels) {
            let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
            heartbeats.insert(cluster, state.now());
        }
    }

    /// Warns once for each alert name that a response matches but no cluster does.
    fn log_unowned(&self, state: &State, alert: &Incoming) {
        let (owners, labels) = (state.alerts.owners(), &alert.labels);
        if owners.owner(labels) != Owner::Unmatched || !state.settings().rules.matches(labels) {
            return;
        }
        let alertname = &*shown(name_of(alert));
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() < TOLD_MAX && told.insert(alertname.to_owned()) {
            let missing_labels = Vec::from_iter(owners.missing_labels(labels)).join(", ");
            tracing::warn!(
                alertname,
                missing_labels,
                "alert ignored: it matches a response but no cluster; compare its labels with `match`"
            );
        }
    }

    fn log_unheard(&self, alertname: &str) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() < TOLD_MAX && !told.contains(alertname) {
            told.insert(alertname.to_owned());
            tracing::info!(
                alertname,
                "no response matches this alert name; to act on the alert, add it to a response's `signals`"
            );
        }
    }

    /// When the last heartbeat came, of each cluster of the inventory that had one.
    pub(crate) fn heartbeats(&self, state: &State) -> BTreeMap<ClusterName, Time> {
        let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        heartbeats.retain(|cluster, _| state.cell(cluster.as_str()).is_some());
        heartbeats.clone()
    }
}
