//! Tracks heartbeat alerts and the names of alerts that match no response.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use crate::error::truncate_value;
use quorate_domain::{
    alert::Incoming,
    base::{id::ClusterName, time::Time},
    incident::owners::Owner,
};
use quorate_engine::state::EngineState;
use quorate_explain::status::{HEARTBEAT_ALERT, NOTIFICATION_ALERT};

/// The maximum number of alert names that are logged. A setup that routes all its alerts here has a few hundred.
const LOGGED_NAMES_MAX: usize = 256;

/// The alert names already logged and each cluster's last heartbeat, since this process started.
#[derive(Debug, Default)]
pub(crate) struct AlertNameTracker {
    told: Mutex<BTreeSet<String>>,
    heartbeats: Mutex<BTreeMap<ClusterName, Time>>,
}

fn name_of(alert: &Incoming) -> &str {
    alert.labels.get("alertname")
}

/// Drops the annotations of the alerts whose name no response matches. No rule can read them, and they are often larger
/// than the labels.
pub(super) fn drop_unused_annotations(state: &EngineState, alerts: &mut [Incoming]) {
    let settings = state.settings();
    for group in alerts.chunk_by_mut(|one, next| name_of(one) == name_of(next)) {
        if !settings.rules.may_match_alert_name(name_of(&group[0])) {
            for alert in group {
                alert.annotations = None;
            }
        }
    }
}

impl AlertNameTracker {
    /// Records a delivery's heartbeats and logs unmatched names. Returns the number of firing alerts whose name no
    /// response matches.
    pub(crate) fn record_delivery(&self, state: &EngineState, alerts: &[Incoming]) -> usize {
        let (settings, mut unheard) = (state.settings(), 0);
        for group in alerts.chunk_by(|one, next| name_of(one) == name_of(next)) {
            let (name, firing) = (name_of(&group[0]), group.iter().filter(|alert| alert.firing));
            if name == HEARTBEAT_ALERT {
                firing.for_each(|alert| self.record_heartbeat(state, alert));
            } else if name == NOTIFICATION_ALERT {
                // A route may send quorate's own notifications back to it. They need no response.
            } else if !settings.rules.may_match_alert_name(name) {
                unheard += firing.count();
                self.log_unmatched_name(&truncate_value(name));
            } else if let Some(alert) = { firing }.next() {
                self.log_alert_without_cluster(state, alert);
            }
        }
        unheard
    }

    fn record_heartbeat(&self, state: &EngineState, alert: &Incoming) {
        if let Owner::Cluster(cluster) = state.alerts.owners().owner(&alert.labels) {
            let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
            heartbeats.insert(cluster, state.now());
        }
    }

    /// Warns, once for each alert name, about an alert that matches a response but belongs to no cluster.
    fn log_alert_without_cluster(&self, state: &EngineState, alert: &Incoming) {
        let (owners, labels) = (state.alerts.owners(), &alert.labels);
        if owners.owner(labels) != Owner::Unmatched || !state.settings().rules.matches(labels) {
            return;
        }
        let alertname = &*truncate_value(name_of(alert));
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() < LOGGED_NAMES_MAX && told.insert(alertname.to_owned()) {
            let missing_labels = Vec::from_iter(owners.missing_labels(labels)).join(", ");
            tracing::warn!(
                alertname,
                missing_labels,
                "alert ignored: it matches a response but no cluster; compare its labels with `match` and `prometheus.selector`"
            );
        }
    }

    fn log_unmatched_name(&self, alertname: &str) {
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.len() < LOGGED_NAMES_MAX && !told.contains(alertname) {
            told.insert(alertname.to_owned());
            tracing::info!(
                alertname,
                "no response matches this alert name; to act on the alert, add it to a response's `signals`"
            );
        }
    }

    /// The time of the last heartbeat of each configured cluster that has sent one.
    pub(crate) fn heartbeats(&self, state: &EngineState) -> BTreeMap<ClusterName, Time> {
        let mut heartbeats = self.heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        heartbeats.retain(|cluster, _| state.cell(cluster.as_str()).is_some());
        heartbeats.clone()
    }
}
