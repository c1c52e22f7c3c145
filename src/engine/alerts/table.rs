//! The shared table of alerts. Only the alert intake task writes to it.
//!
//! The table's lock is held for tens of microseconds, and never across an `await`. A long scan releases it between
//! batches, so a page of results is not a consistent snapshot. An alert that exists throughout a paged listing appears
//! on exactly one page. Readers may see changes that are not durable yet.

use std::{
    ops::RangeInclusive,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicI64, Ordering},
    },
};

use super::{cluster_index::ClusterIndex, limits::ALERTS_PER_LOCK};
use quorate_domain::{
    alert::{Alert, AlertCounts, Alerts, OwnerId, labels::Labels},
    base::{id::ClusterName, time::Time},
    incident::owners::{ClusterMatcherIndex, Owner},
};

/// Read access to the alerts. All clones share one table.
#[derive(Clone, Debug)]
pub struct AlertTable {
    shared: Arc<AlertTableInner>,
}

#[derive(Debug)]
struct AlertTableInner {
    alerts: RwLock<Alerts>,
    roll: RwLock<Arc<ClusterIndex>>,
    /// When the last delivery arrived, or `NO_ARRIVAL_TIME` before the first.
    last_at: AtomicI64,
}

const NO_ARRIVAL_TIME: i64 = i64::MIN;

/// Selects the alerts for a page.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Only the alerts of one cluster, or those without a cluster.
    pub owner: Option<AlertOwnerFilter>,
    /// Only firing alerts if `true`, and only resolved alerts if `false`.
    pub firing: Option<bool>,
    /// Only silenced alerts.
    pub silenced: bool,
    /// Only alerts whose fingerprint is in this range.
    pub prints: Option<RangeInclusive<u64>>,
    /// Only alerts that started or stopped firing at or after this time.
    pub since: Option<Time>,
}

/// Selects alerts by the cluster that they belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlertOwnerFilter {
    /// The alerts of this cluster.
    To(ClusterName),
    /// The alerts that match no cluster, or more than one.
    ToNobody,
}

/// One page of alerts.
#[derive(Clone, Debug)]
pub struct Page {
    /// The alerts, ordered by ID.
    pub alerts: Vec<Arc<Alert>>,
    /// The `after` cursor for the next page, or `None` on the last page.
    pub next: Option<i64>,
}

impl AlertTable {
    pub(super) fn new(alerts: Alerts, roll: Arc<ClusterIndex>) -> Self {
        let (alerts, roll) = (RwLock::new(alerts), RwLock::new(roll));
        let last_at = AtomicI64::new(NO_ARRIVAL_TIME);
        Self { shared: Arc::new(AlertTableInner { alerts, roll, last_at }) }
    }

    /// Returns up to `limit` matching alerts with IDs above `after`. Yields to other tasks between batches.
    pub async fn page(&self, after: Option<i64>, limit: usize, filter: &Filter) -> Page {
        let (mut alerts, mut at) = (Vec::new(), after);
        let owner = match &filter.owner {
            None => None,
            Some(AlertOwnerFilter::ToNobody) => Some(OwnerId::NONE),
            Some(AlertOwnerFilter::To(cluster)) => {
                match self.current_cluster_index().owner_id_for_cluster(cluster) {
                    None => return Page { alerts, next: None },
                    known => known,
                }
            }
        };
        let wants = |alert: &Alert| {
            filter.firing.is_none_or(|firing| alert.firing == firing)
                && filter.since.is_none_or(|since| alert.changed_at >= since)
                && (alert.silenced || !filter.silenced)
                && filter.prints.as_ref().is_none_or(|prints| prints.contains(&alert.fingerprint()))
        };
        // Collect one extra alert to learn whether there is a next page.
        while alerts.len() <= limit {
            let piece = self.next_batch(owner, at);
            let Some(last) = piece.last() else { break };
            at = Some(last.id);
            alerts.extend(piece.into_iter().filter(|alert| wants(alert)));
            tokio::task::yield_now().await;
        }
        let more = alerts.len() > limit;
        alerts.truncate(limit);
        let next = alerts.last().map(|alert| alert.id).filter(|_| more);
        Page { alerts, next }
    }

    /// Returns the next batch of alerts with IDs above `after`, optionally for one cluster only.
    pub(super) fn next_batch(&self, owner: Option<OwnerId>, after: Option<i64>) -> Vec<Arc<Alert>> {
        let alerts = self.read();
        match owner {
            None => alerts.iter_after(after).take(ALERTS_PER_LOCK).cloned().collect(),
            Some(owner) => alerts.owned_by(owner, after).take(ALERTS_PER_LOCK).cloned().collect(),
        }
    }

    /// The alert with this ID.
    pub fn get(&self, id: i64) -> Option<Arc<Alert>> {
        self.read().get(id).cloned()
    }

    /// The alert with these labels.
    pub fn find(&self, labels: &Labels) -> Option<Arc<Alert>> {
        self.read().find(labels).cloned()
    }

    /// The alerts with this fingerprint. There are several only if label sets collide.
    pub fn by_fingerprint(&self, print: u64) -> Vec<Arc<Alert>> {
        self.read().by_fingerprint(print).cloned().collect()
    }

    /// The number of alerts in each state.
    pub fn counts(&self) -> AlertCounts {
        self.read().counts()
    }

    /// The cluster that the alert belongs to, or why it has none.
    pub fn owner(&self, alert: &Alert) -> Owner {
        match self.current_cluster_index().name(alert.owner()) {
            Some(cluster) => Owner::Cluster(cluster.clone()),
            None => self.owners().owner(&alert.labels),
        }
    }

    /// The current matchers that assign alerts to clusters.
    pub fn owners(&self) -> Arc<ClusterMatcherIndex> {
        Arc::clone(&self.current_cluster_index().owners)
    }

    /// When the last delivery with an alert came in, or a cluster with `poll_only` last read its Alertmanager.
    pub fn last_arrival(&self) -> Option<Time> {
        Some(self.shared.last_at.load(Ordering::Relaxed))
            .filter(|at| *at != NO_ARRIVAL_TIME)
            .map(Time)
    }

    pub(crate) fn record_arrival(&self, now: Time) {
        self.shared.last_at.store(now.0, Ordering::Relaxed);
    }

    pub(super) fn current_cluster_index(&self) -> Arc<ClusterIndex> {
        // Poisoning is harmless: the index is only ever replaced as a whole.
        Arc::clone(&self.shared.roll.read().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) fn replace_cluster_index(&self, roll: ClusterIndex) {
        *self.shared.roll.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(roll);
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, Alerts> {
        // If the intake panicked, nothing writes any more, and readers see the last state.
        self.shared.alerts.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, Alerts> {
        self.shared.alerts.write().unwrap_or_else(PoisonError::into_inner)
    }
}
