//! Indexes a cluster's alerts by subject and by signal, which is a named group of alerts that a response matches.
//!
//! The index holds alert IDs, so the cost of one alert does not depend on the number of others. The firing state is
//! read from the alert itself, and cannot go stale.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    backoff::Subject,
    bounds::{SUBJECTS_MAX, is_subject_to_limits},
};
use crate::{
    alert::{Alert, labels::Labels, links::without_links, silence::KnownSilences},
    base::{
        id::{ClusterName, ResponseName},
        shared::{SharedMap, SharedSet},
        time::Time,
    },
    rules::response::Response,
};

/// Alerts by subject and signal, of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Correlation {
    alerts: SharedMap<i64, Arc<Alert>>,
    subjects: SharedMap<Subject, AlertIdsBySignal>,
    /// The number of subjects with labels, per response.
    labelled_subjects: BTreeMap<ResponseName, usize>,
    /// When the index was last pruned.
    pruned_at: Option<Time>,
    /// The last known silences. `None` until the Alertmanager has listed them.
    pub(crate) silences: Option<Arc<KnownSilences>>,
}

/// The IDs of one subject's alerts, by signal.
type AlertIdsBySignal = SharedMap<Arc<str>, SharedSet<i64>>;

/// The result of indexing an alert.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexedSubjects {
    /// The subjects it belongs to.
    pub touched: Vec<Subject>,
    /// The subjects that were refused because their response is at its limit.
    pub refused: Vec<Subject>,
}

/// Minimum interval between prunes while a response is at `SUBJECTS_MAX`. Each prune scans the whole index.
const MIN_PRUNE_INTERVAL: Duration = Duration::from_secs(10);

impl Correlation {
    /// Indexes an alert under every subject that it belongs to. An alert that resolved longer ago than the response's
    /// `memory` does not create a new subject with labels.
    pub fn index_alert(
        &mut self,
        cluster: &ClusterName,
        responses: &BTreeMap<ResponseName, Arc<Response>>,
        alert: &Arc<Alert>,
        now: Time,
    ) -> IndexedSubjects {
        let mut indexed = IndexedSubjects::default();
        for response in responses.values() {
            let mut signals = response.matching_signals(&alert.labels).peekable();
            if signals.peek().is_none() {
                continue;
            }
            let subject = subject_of_alert(cluster, response, &alert.labels);
            if !self.subjects.contains_key(&subject) && is_subject_to_limits(&subject) {
                if !is_firing_or_recent(alert, response, now) {
                    continue;
                }
                let count = self.labelled_subjects.entry(response.name.clone()).or_default();
                if *count >= SUBJECTS_MAX {
                    indexed.refused.push(subject);
                    continue;
                }
                *count += 1;
            }
            self.add_to_subject(&subject, signals, alert.id);
            indexed.touched.push(subject);
        }
        if !indexed.touched.is_empty() {
            self.alerts.insert_mut(alert.id, alert.clone());
        }
        indexed
    }

    fn add_to_subject<'a>(
        &mut self,
        subject: &Subject,
        signals: impl Iterator<Item = &'a str>,
        id: i64,
    ) {
        let known = self.subjects.get(subject);
        let mut by_signal = known.cloned().unwrap_or_else(AlertIdsBySignal::new_sync);
        let mut has_changed = known.is_none();
        for signal in signals {
            if by_signal.get(signal).is_some_and(|ids| ids.contains(&id)) {
                continue;
            }
            let mut ids = by_signal.get(signal).cloned().unwrap_or_else(SharedSet::new_sync);
            ids.insert_mut(id);
            by_signal.insert_mut(signal.into(), ids);
            has_changed = true;
        }
        if has_changed {
            self.subjects.insert_mut(subject.clone(), by_signal);
        }
    }

    /// Counts a subject's alerts for each signal. A firing alert is included if it was repeated within `stale_after`,
    /// and a resolved alert if it resolved within `memory`.
    pub fn signals(&self, subject: &Subject, response: &Response, now: Time) -> Vec<Signal> {
        let by_signal = self.subjects.get(subject);
        let signal = |name: &String| {
            let ids = by_signal.and_then(|signals| signals.get(name.as_str()));
            let ids = ids.into_iter().flat_map(SharedSet::iter);
            let alerts = ids.filter_map(|id| self.alerts.get(id)).map(Arc::as_ref);
            Signal::new(name, alerts, response, self, now)
        };
        response.signals.keys().map(signal).collect()
    }

    /// Whether Alertmanager suppresses a firing alert. The silences show that even if the list of alerts is unavailable.
    pub(crate) fn is_suppressed(&self, alert: &Alert, now: Time) -> bool {
        alert.silenced || self.silences.as_ref().is_some_and(|known| known.cover(alert, now))
    }

    /// Removes alerts that were deleted from the store.
    pub fn remove(&mut self, ids: &[i64]) {
        for id in ids {
            self.alerts.remove_mut(id);
        }
    }

    /// Drops deleted alerts, subjects without alerts, and subjects with labels whose alerts all resolved longer than
    /// `memory` ago. A whole-cluster subject stays as long as its alerts, which explain past repairs.
    pub fn prune(&mut self, responses: &BTreeMap<ResponseName, Arc<Response>>, now: Time) {
        self.pruned_at = Some(now);
        self.labelled_subjects.clear();
        let (mut kept, mut indexed_ids) = (SharedMap::new_sync(), BTreeSet::new());
        for (subject, signals) in &self.subjects {
            let signals = self.without_deleted_alerts(signals);
            if is_subject_to_limits(subject) {
                let response = responses.get(&subject.response);
                let mut alerts = alert_ids(&signals).filter_map(|id| self.alerts.get(&id));
                if !response
                    .is_some_and(|response| alerts.any(|a| is_firing_or_recent(a, response, now)))
                {
                    continue;
                }
                *self.labelled_subjects.entry(subject.response.clone()).or_default() += 1;
            } else if signals.is_empty() {
                continue;
            }
            indexed_ids.extend(alert_ids(&signals));
            kept.insert_mut(subject.clone(), signals);
        }
        self.subjects = kept;
        let unindexed_ids = self.alerts.keys().filter(|id| !indexed_ids.contains(id)).copied();
        self.remove(&unindexed_ids.collect::<Vec<_>>());
    }

    /// A copy of `signals` without the deleted alerts.
    fn without_deleted_alerts(&self, signals: &AlertIdsBySignal) -> AlertIdsBySignal {
        let existing = |ids: &SharedSet<i64>| {
            let ids = ids.iter().filter(|id| self.alerts.contains_key(*id)).copied();
            ids.collect::<SharedSet<i64>>()
        };
        let signals = signals.iter().map(|(name, ids)| (name.clone(), existing(ids)));
        signals.filter(|(_, ids)| !ids.is_empty()).collect()
    }

    /// Whether `MIN_PRUNE_INTERVAL` has passed since the last prune.
    pub fn is_prune_due(&self, now: Time) -> bool {
        self.pruned_at.is_none_or(|at| now.since(at) >= MIN_PRUNE_INTERVAL)
    }

    /// How many subjects with labels a response has.
    pub fn labelled_subject_count(&self, response: &ResponseName) -> usize {
        self.labelled_subjects.get(response).copied().unwrap_or_default()
    }

    /// Every subject that has alerts.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.subjects.keys()
    }

    /// Every indexed alert.
    pub fn alerts(&self) -> impl Iterator<Item = &Arc<Alert>> {
        self.alerts.values()
    }

    /// All alerts of a subject, by id.
    pub fn alerts_of(&self, subject: &Subject) -> Vec<&Arc<Alert>> {
        let ids: BTreeSet<i64> =
            self.subjects.get(subject).into_iter().flat_map(alert_ids).collect();
        ids.iter().filter_map(|id| self.alerts.get(id)).collect()
    }

    /// Whether the alert with this id is among the subject's.
    pub fn has_alert(&self, subject: &Subject, id: i64) -> bool {
        self.alerts.contains_key(&id)
            && self.subjects.get(subject).is_some_and(|by| by.values().any(|ids| ids.contains(&id)))
    }

    /// Whether the subject's alert with these labels counts as firing in [`Self::signals`].
    pub(crate) fn is_firing(
        &self,
        subject: &Subject,
        response: &Response,
        labels: &Labels,
        now: Time,
    ) -> bool {
        let alerts = self.alerts_of(subject).into_iter().map(|alert| &**alert);
        let same = alerts.filter(|alert| alert.labels == *labels);
        Signal::new("", same, response, self, now).firing > 0
    }

    /// When the most recent of a subject's firing alerts started firing, by quorate's clock.
    pub fn latest_firing_start(&self, subject: &Subject) -> Option<Time> {
        let firing = self.alerts_of(subject).into_iter().filter(|alert| alert.firing);
        firing.map(|alert| alert.changed_at).max()
    }
}

fn alert_ids(signals: &AlertIdsBySignal) -> impl Iterator<Item = i64> {
    signals.values().flat_map(SharedSet::iter).copied()
}

/// Whether an alert is firing, or resolved within `memory`. This includes a firing alert that is stale: if it were
/// dropped from the index, its next repeat would not add it back.
fn is_firing_or_recent(alert: &Alert, response: &Response, now: Time) -> bool {
    alert.firing || now.since(alert.changed_at) < response.memory
}

/// The subject that an alert with these labels has in a response.
pub fn subject_of_alert(cluster: &ClusterName, response: &Response, alert: &Labels) -> Subject {
    let labels = response.subject.iter().filter(|name| *name != "cluster");
    let labels = labels.map(|name| (name.clone(), alert.get(name).to_owned()));
    Subject { cluster: cluster.clone(), response: response.name.clone(), labels: labels.collect() }
}

/// One signal of a subject as expressions see it.
#[derive(Clone, Debug, PartialEq)]
pub struct Signal {
    /// Its name.
    pub name: String,
    /// Alerts that fire, were delivered by a webhook, were repeated within `stale_after` and are not suppressed.
    pub firing: usize,
    /// Firing alerts that are suppressed, or that no webhook has delivered. They give context, but never open an
    /// incident.
    pub silenced: usize,
    /// Alerts that resolved within `memory`.
    pub resolved: usize,
    /// The start of the oldest firing alert.
    pub since: Option<Time>,
    /// The labels of that alert.
    pub labels: BTreeMap<String, String>,
    /// The annotations of that alert.
    pub annotations: Option<Labels>,
}

impl Signal {
    fn new<'a>(
        name: &str,
        alerts: impl Iterator<Item = &'a Alert>,
        response: &Response,
        index: &Correlation,
        now: Time,
    ) -> Self {
        let mut signal = Self {
            name: name.to_owned(),
            firing: 0,
            silenced: 0,
            resolved: 0,
            since: None,
            labels: BTreeMap::new(),
            annotations: None,
        };
        for alert in alerts {
            if !alert.firing {
                signal.resolved += usize::from(now.since(alert.changed_at) < response.memory);
            } else if now.since(alert.seen_at) >= response.stale_after {
            } else if alert.is_informational() || index.is_suppressed(alert, now) {
                signal.silenced += 1;
            } else {
                signal.firing += 1;
                if signal.since.is_none_or(|since| alert.starts_at < since) {
                    signal.since = Some(alert.starts_at);
                    let pairs = alert.labels.iter();
                    signal.labels = pairs.map(|(n, v)| (n.to_owned(), v.to_owned())).collect();
                    signal.annotations =
                        alert.annotations.as_ref().map(|all| Labels::new(without_links(all)));
                }
            }
        }
        signal
    }
}

#[cfg(test)]
mod tests;
