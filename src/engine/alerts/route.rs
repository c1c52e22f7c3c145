//! Checks that a cluster's alerts arrive, and that none is ignored for lack of a label.

use std::collections::BTreeMap;

use super::table::AlertTable;
use quorate_domain::{
    alert::{Alert, OwnerId},
    base::time::Time,
    etcd::health::preflight::{Capability, Finding},
    inventory::Cluster,
    rules::Rules,
};

/// How many alerts without a cluster are inspected at a time.
const INSPECTED_ALERTS_MAX: usize = 2048;
/// How many alert names are reported. They become metric labels.
const REPORTED_NAMES_MAX: usize = 20;
/// Longer names are cut to this many characters.
const NAME_CHARS_MAX: usize = 100;

/// Alerts of one name that a response matches, but that belong to no cluster because they lack a label.
#[derive(Debug)]
pub(crate) struct AlertsMissingLabel {
    pub(crate) name: String,
    pub(crate) label: String,
    pub(crate) is_firing: bool,
    changed_at: Time,
}

impl AlertTable {
    /// The `alerts` check of `doctor`. Unless the cluster has `poll_only`, only a webhook delivery proves that
    /// Alertmanager routes alerts to quorate. An alert that was merely read from its API does not.
    pub fn check_alert_route(&self, cluster: &Cluster, rules: &Rules) -> Finding {
        let owner = self.current_cluster_index().owner_id_for_cluster(&cluster.name);
        let has = |wanted: &dyn Fn(&Alert) -> bool| {
            owner.is_some_and(|owner| self.has_matching_alert(owner, wanted))
        };
        let is_fixed = |ignored: &AlertsMissingLabel| {
            has(&|alert| {
                alert.labels.get("alertname") == ignored.name
                    && alert.changed_at > ignored.changed_at
            })
        };
        let mut ignored = self.alerts_missing_label(rules);
        ignored.retain(|one| !cluster.matches.allows(&one.label, "") && !is_fixed(one));
        let found = if !ignored.is_empty() {
            let each =
                ignored.iter().map(|one| format!("{} has no `{}` label", one.name, one.label));
            Err(format!(
                "alerts are ignored because they match no cluster: {}. Add the label to `external_labels` in \
                 Prometheus, or remove it from this cluster's `match`",
                each.collect::<Vec<_>>().join(", ")
            ))
        } else if cluster.polls_alerts {
            Ok("alerts are read from Alertmanager every minute".to_owned())
        } else if has(&|alert| alert.delivered || alert.ends_at.is_some()) {
            Ok("alerts have arrived".to_owned())
        } else if let Some(label) = self.label_missing_for(cluster) {
            Err(format!(
                "alerts arrive, but without the `{label}` label. Add it to `external_labels` in Prometheus, or \
                 remove it from this cluster's `match`"
            ))
        } else {
            let labels =
                cluster.matches.equalities().map(|(name, value)| format!(" {name}={value}"));
            let labels: String = labels.collect();
            Err(format!(
                "no alerts received yet. Route them to /api/v1/webhook (`webhook_configs` in Alertmanager), then test \
                 the route: amtool alert add etcdRouteTest{labels}"
            ))
        };
        Finding::new(Capability::Alerts, &cluster.name, found)
    }

    /// Whether a webhook has delivered an alert with this name for the cluster. Alerts are stored, so this outlasts a
    /// restart.
    pub fn has_delivered(
        &self,
        cluster: &quorate_domain::base::id::ClusterName,
        name: &str,
    ) -> bool {
        let is_meant = |alert: &Alert| {
            (alert.delivered || alert.ends_at.is_some()) && alert.labels.get("alertname") == name
        };
        let owner = self.current_cluster_index().owner_id_for_cluster(cluster);
        owner.is_some_and(|owner| self.has_matching_alert(owner, &is_meant))
    }

    /// A label that this cluster's `match` requires, and that some unmatched alert (the heartbeat, for example) lacks.
    fn label_missing_for(&self, cluster: &Cluster) -> Option<String> {
        let owners = self.owners();
        self.owned_by(OwnerId::NONE).take(INSPECTED_ALERTS_MAX).find_map(|alert| {
            let mut missing = owners.missing_labels(&alert.labels).into_iter();
            missing.find(|label| !cluster.matches.allows(label, "")).map(str::to_owned)
        })
    }

    /// The known alerts that are ignored for lack of a label.
    pub(crate) fn alerts_missing_label(&self, rules: &Rules) -> Vec<AlertsMissingLabel> {
        let owners = self.owners();
        let mut found = BTreeMap::<(String, &str), (bool, Time)>::new();
        for alert in self.owned_by(OwnerId::NONE).take(INSPECTED_ALERTS_MAX) {
            if !rules.matches(&alert.labels) {
                continue;
            }
            for label in owners.missing_labels(&alert.labels) {
                let name = alert.labels.get("alertname").chars().take(NAME_CHARS_MAX).collect();
                let (is_firing, at) = found.entry((name, label)).or_default();
                (*is_firing, *at) = (*is_firing || alert.firing, alert.changed_at.max(*at));
            }
        }
        let found = found.into_iter().map(|((name, label), (is_firing, changed_at))| {
            AlertsMissingLabel { name, label: label.to_owned(), is_firing, changed_at }
        });
        found.take(REPORTED_NAMES_MAX).collect()
    }

    fn has_matching_alert(&self, owner: OwnerId, wanted: &dyn Fn(&Alert) -> bool) -> bool {
        self.owned_by(owner).any(|alert| wanted(&alert))
    }

    /// The alerts that belong to the cluster with ID `owner`. The table is locked for one batch at a time.
    fn owned_by(&self, owner: OwnerId) -> impl Iterator<Item = std::sync::Arc<Alert>> {
        let first = self.next_batch(Some(owner), None);
        std::iter::successors(Some(first), move |piece| {
            Some(self.next_batch(Some(owner), Some(piece.last()?.id)))
        })
        .flatten()
    }
}
