//! Replays the alerts that Prometheus has recorded, and evaluates the responses' queries at those times.
//!
//! Each cluster's real cell decides, but without an engine: time jumps from one event to the next, and no playbook step
//! is executed. All clusters advance together, one window at a time, so that their queries share requests and only one
//! window of results is in memory.

mod assumptions;
mod cluster;
mod model;
mod prometheus;
mod report;

use std::{collections::BTreeSet, sync::Arc};

pub(crate) use self::report::{HistoryReport, ReplayedIncident};
use self::{cluster::ClusterReplay, prometheus::PrometheusHistory};
use super::{AssumedCondition, TrialError, clusters_from_labels};
use quorate_domain::{
    alert::labels::{Labels, Matchers},
    incident::owners::ClusterMatcherIndex,
    inventory::{Cluster, Endpoint},
    rules::Rules,
};
use quorate_targets::monitoring::history::{FiringPeriods, HistoryError, TimeGrid};

/// The number of points in a window. A longer window needs fewer requests, but evaluates each query for longer than
/// its alert fired.
const WINDOW_POINTS: u32 = 120;

/// The settings of a replay.
#[derive(Debug)]
pub(crate) struct HistoryRequest {
    /// The base URL of Prometheus.
    pub(crate) url: String,
    /// The times at which alerts and queries are read.
    pub(crate) grid: TimeGrid,
    /// The external labels of Prometheus.
    pub(crate) labels: Vec<(String, String)>,
    /// The configured clusters. If there are none, each value of the label `cluster` is one.
    pub(crate) clusters: Vec<Arc<Cluster>>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) assumed: AssumedCondition,
}

/// The phases of a replay, for progress reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayPhase {
    ReadingAlerts,
    Replaying,
}

/// Why a replay failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplayError {
    #[error(transparent)]
    Prometheus(#[from] HistoryError),
    #[error(transparent)]
    Simulation(#[from] TrialError),
}

/// Replays the requested period. Calls `progress` with the number of points that a phase has completed.
pub(crate) fn replay_history(
    request: &HistoryRequest,
    mut progress: impl FnMut(ReplayPhase, u32),
) -> Result<HistoryReport, ReplayError> {
    let grid = request.grid;
    let mut prometheus = PrometheusHistory::new(request.endpoint(), grid)?;
    progress(ReplayPhase::ReadingAlerts, 0);
    let recorded = prometheus.read_alerts(&alert_name_pattern(&request.rules), |done| {
        progress(ReplayPhase::ReadingAlerts, done);
    })?;
    let inferred = request.inferred_labels(&recorded);
    let added = Labels::new(inferred.iter().chain(&request.labels).cloned());
    let alerts = recorded
        .into_iter()
        .map(|(labels, periods)| (Labels::new(added.iter().chain(labels.iter())), periods))
        .filter(|(labels, _)| request.rules.matches(labels));
    let mut report =
        HistoryReport::new(grid, assumptions::describe(request, &added, !inferred.is_empty()));
    let mut replays = request.assign_to_clusters(alerts.collect(), &mut report);
    for skip in (0..grid.points).step_by(WINDOW_POINTS as usize) {
        let window = grid.part(skip, WINDOW_POINTS);
        let queries = replays.iter_mut().flat_map(|replay| replay.begin_window(window));
        prometheus.load_window(window, queries.collect())?;
        for replay in &mut replays {
            replay.run_window(window, &mut prometheus)?;
        }
        progress(ReplayPhase::Replaying, skip + window.points);
    }
    for replay in replays {
        replay.add_to_report(&mut report);
    }
    report.incidents.sort_by_key(|incident| incident.opened_at);
    Ok(report)
}

impl HistoryRequest {
    fn monitored_clusters(&self) -> impl Iterator<Item = &Arc<Cluster>> {
        let is_same = |endpoint: &Endpoint| endpoint.url == self.url;
        self.clusters.iter().filter(move |one| one.prometheus.as_ref().is_some_and(is_same))
    }

    /// Configured credentials are sent only to the URL that they were configured for.
    fn endpoint(&self) -> Endpoint {
        let configured = self.monitored_clusters().find_map(|one| one.prometheus.clone());
        configured.unwrap_or_else(|| Endpoint::unauthenticated(self.url.as_str()))
    }

    /// If the alerts can be about only one cluster, the labels that its `match` requires and that no alert has.
    /// Prometheus sends its external labels to Alertmanager, but does not store them.
    fn inferred_labels(&self, alerts: &FiringPeriods) -> Vec<(String, String)> {
        let mut candidates: Vec<&Arc<Cluster>> = self.monitored_clusters().collect();
        if candidates.is_empty() {
            candidates = self.clusters.iter().collect();
        }
        let [only] = candidates.as_slice() else { return Vec::new() };
        let is_missing = |name: &str| {
            self.labels.iter().all(|(given, _)| given != name)
                && alerts.keys().all(|labels| labels.get(name).is_empty())
        };
        let missing = only.matches.equalities().filter(|(name, _)| is_missing(name));
        missing.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Prepares a replay for each cluster that has alerts, and counts the alerts in the report.
    fn assign_to_clusters(
        &self,
        alerts: FiringPeriods,
        report: &mut HistoryReport,
    ) -> Vec<ClusterReplay> {
        let is_configured = !self.clusters.is_empty();
        let clusters =
            if is_configured { self.clusters.clone() } else { clusters_from_labels(alerts.keys()) };
        let index = ClusterMatcherIndex::new(
            clusters.iter().map(|one| (one.name.clone(), one.matches.clone())),
        );
        let starts = alerts.values().filter_map(|periods| Some(periods.first()?.start));
        (report.alerts, report.first_alert_at) = (alerts.len(), starts.min());
        let (mut owned, mut unmatched) = (vec![FiringPeriods::new(); clusters.len()], Vec::new());
        for (labels, periods) in alerts {
            match index.owner_position(&labels) {
                Some(position) => drop(owned[position].insert(labels, periods)),
                None => unmatched.push(labels),
            }
        }
        report.note_unmatched(&unmatched);
        let used = clusters.iter().zip(owned).filter(|(_, alerts)| !alerts.is_empty());
        used.map(|(entry, alerts)| ClusterReplay::new(entry, is_configured, &alerts, self))
            .collect()
    }
}

/// A regular expression for the names of all alerts that a response can match.
fn alert_name_pattern(rules: &Rules) -> String {
    let pattern = |matchers: &Matchers| {
        let (_, value, is_regex, _) = matchers
            .as_tuples()
            .find(|(name, _, _, is_negated)| *name == "alertname" && !is_negated)?;
        Some(if is_regex { format!("(?:{value})") } else { regex::escape(value) })
    };
    let all = rules.responses.values().flat_map(|response| response.signals.values().flatten());
    let patterns: Option<BTreeSet<String>> = all.map(pattern).collect();
    patterns.map_or_else(|| ".*".into(), |all| all.into_iter().collect::<Vec<_>>().join("|"))
}
