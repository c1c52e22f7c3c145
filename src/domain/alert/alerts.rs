//! The bounded in-memory table of alerts, indexed by labels, row ID and owner (the cluster that an alert matches).
//!
//! The table does not persist anything. Each update returns the alert's previous version, which [`Alerts::restore`] can
//! put back. A version is never modified in place, so a cell, reader or rollback can keep it indefinitely.
//!
//! Lookups are logarithmic and counts are maintained incrementally, so no single update scans the table. An alert with
//! seven labels takes about 350 bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use super::{
    delivery::{AlertBatch, ListRequest},
    fingerprint_index::FingerprintIndex,
    incoming::{AlertArrival, Incoming},
    known::Alert,
    labels::{Labels, fingerprint},
    owner::OwnerId,
    room::{AlertClassUsage, AlertCounts, AlertLimits, AlertTableFull},
};
use crate::base::time::Time;

/// The table of all known alerts.
#[derive(Clone, Debug, Default)]
pub struct Alerts {
    /// The alerts by row ID. New alerts are appended, so the alerts of one delivery are mostly adjacent.
    rows: BTreeMap<i64, Arc<Alert>>,
    /// The row IDs by label fingerprint.
    fingerprints: FingerprintIndex,
    /// The row IDs of each owner's alerts.
    owned: BTreeMap<OwnerId, BTreeSet<i64>>,
    /// The count and size of the alerts that match a cluster (index 0), and of those that match none (index 1).
    shares: [AlertClassUsage; 2],
    bounds: AlertLimits,
    last_id: i64,
}

/// The result of applying one update to an alert.
#[derive(Debug)]
pub struct AlertUpdate {
    /// Whether the update was new, a change, a repeat or stale.
    pub arrival: AlertArrival,
    /// The alert after the update.
    pub alert: Arc<Alert>,
    /// The alert before the update, or `None` if it is new.
    pub before: Option<Arc<Alert>>,
}

impl Alerts {
    /// Builds the table from stored alerts ([`Alert::from_row`], [`Alert::with_owner`]). They are all loaded, even if they
    /// exceed `bounds`, because they are already on disk.
    pub fn load(filed: impl IntoIterator<Item = Arc<Alert>>, bounds: AlertLimits) -> Self {
        // Bulk collection fills the B-tree's nodes completely. Inserting one by one does not.
        let rows = filed.into_iter().map(|alert| (alert.id, alert)).collect();
        let mut alerts = Self { rows, bounds, ..Self::default() };
        let mut by_owner: BTreeMap<OwnerId, Vec<i64>> = BTreeMap::new();
        alerts.fingerprints.reserve(alerts.rows.len());
        for alert in alerts.rows.values() {
            by_owner.entry(alert.owner).or_default().push(alert.id);
            alerts.fingerprints.insert(alert.fingerprint, alert.id);
            alerts.shares[alert.owner.usage_index()].add(alert);
        }
        let sets = by_owner.into_iter().map(|(owner, ids)| (owner, ids.into_iter().collect()));
        alerts.owned = sets.collect();
        alerts.last_id = alerts.rows.last_key_value().map_or(0, |(id, _)| *id);
        alerts
    }

    /// Applies one alert of a webhook delivery. `owner` is called only for a new label set.
    ///
    /// If senders disagree on `startsAt`, as Prometheus HA pairs do, the earliest value is kept without a write. An
    /// alert that fired again after an undelivered resolve cannot be told from such a disagreement, so it is treated as
    /// still firing. A resolve for an unknown alert is stored, so that its delayed firing is recognised as stale.
    pub fn observe(
        &mut self,
        delivery: &mut AlertBatch,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<AlertUpdate, AlertTableFull> {
        self.upsert(delivery, (incoming, true), owner, |alert, incoming, delivery| {
            alert.apply_webhook(incoming, &mut delivery.held_back, delivery.at)
        })
    }

    /// Applies one alert that Alertmanager's API lists as firing.
    pub fn observe_listed(
        &mut self,
        delivery: &mut AlertBatch,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
        request: ListRequest,
    ) -> Result<AlertUpdate, AlertTableFull> {
        self.upsert(delivery, (incoming, request.delivers), owner, |alert, incoming, delivery| {
            alert.apply_listed(incoming, request, delivery.at)
        })
    }

    /// Resolves an alert that is missing from the list of active alerts requested from Alertmanager at `asked`. Returns
    /// `None` without resolving it if it was received since then, or if no earlier list contained it.
    pub fn resolve_unlisted(&mut self, id: i64, asked: Time, now: Time) -> Option<AlertUpdate> {
        self.update_if(
            id,
            |alert| alert.listed && alert.seen_at < asked,
            |alert| alert.resolve_unlisted(now),
        )
    }

    /// Finds the alert and applies `fold` to it, or inserts it. Alertmanager sends a group's alerts in the same order
    /// each time, so the row after the batch's previous alert is tried before the labels are hashed.
    fn upsert(
        &mut self,
        delivery: &mut AlertBatch,
        (mut incoming, is_delivery): (Incoming, bool),
        owner: impl FnOnce(&Labels) -> OwnerId,
        fold: impl Fn(&mut Alert, &Incoming, &mut AlertBatch) -> AlertArrival,
    ) -> Result<AlertUpdate, AlertTableFull> {
        let held = self.shares[0].held + self.shares[1].held;
        if !is_delivery || !self.bounds.has_capacity_for_annotations(held) {
            incoming.annotations = None;
        }
        let next = delivery.last.take().and_then(|last| last.checked_add(1));
        let is_it = |alert: &Alert| alert.labels == incoming.labels;
        let mut fold = |alert: &mut Alert| {
            delivery.last = Some(alert.id);
            fold(alert, &incoming, delivery)
        };
        if let Some(folded) = next.and_then(|id| self.update_if(id, is_it, &mut fold)) {
            return Ok(folded);
        }
        let print = fingerprint(&incoming.labels);
        let id = self.by_fingerprint(print).find(|alert| is_it(alert)).map(|alert| alert.id);
        match id.and_then(|id| self.update_if(id, is_it, fold)) {
            Some(folded) => Ok(folded),
            None => self.insert_new(print, delivery, (incoming, is_delivery), owner),
        }
    }

    fn insert_new(
        &mut self,
        print: u64,
        delivery: &mut AlertBatch,
        (incoming, is_delivery): (Incoming, bool),
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<AlertUpdate, AlertTableFull> {
        let owner = owner(&incoming.labels);
        self.evict_to_fit(&incoming.labels, owner, delivery)?;
        self.last_id += 1;
        let mut alert = Alert::from_incoming(self.last_id, print, incoming, owner, delivery.at);
        alert.delivered |= is_delivery && alert.firing;
        let alert = Arc::new(alert);
        self.replace_row(alert.id, Some(&alert));
        Ok(AlertUpdate { arrival: AlertArrival::New(alert.id), alert, before: None })
    }

    fn update_if(
        &mut self,
        id: i64,
        is_meant: impl FnOnce(&Alert) -> bool,
        fold: impl FnOnce(&mut Alert) -> AlertArrival,
    ) -> Option<AlertUpdate> {
        let place = self.rows.get_mut(&id).filter(|alert| is_meant(alert))?;
        let mut after = Alert::clone(place);
        let seen = fold(&mut after);
        let before = std::mem::replace(place, Arc::new(after));
        let alert = Arc::clone(place);
        self.update_indexes(alert.id, Some(&before), Some(&alert));
        Some(AlertUpdate { arrival: seen, alert, before: Some(before) })
    }

    /// Evicts the oldest resolved alerts until one more fits. Alerts that match no cluster have a smaller quota and
    /// evict only each other, so they cannot crowd out a cluster's alerts.
    fn evict_to_fit(
        &mut self,
        labels: &Labels,
        owner: OwnerId,
        delivery: &mut AlertBatch,
    ) -> Result<(), AlertTableFull> {
        let alone = owner.usage_index();
        loop {
            let all = self.shares[0].held + self.shares[1].held;
            let fits = self.bounds.has_capacity_for(all, labels)
                && (owner != OwnerId::NONE
                    || self.bounds.unmatched().has_capacity_for(self.shares[alone].held, labels));
            if fits {
                return Ok(());
            }
            // `shares[0]` tracks the alerts that match a cluster, and `shares[1]` the others. An alert that matches a
            // cluster may evict from both, and any other only from `shares[1]`.
            let oldest =
                self.shares[alone..].iter().filter_map(AlertClassUsage::oldest_resolved).min();
            let (_, id) = oldest.ok_or(AlertTableFull { unmatched: owner == OwnerId::NONE })?;
            delivery.evicted.extend(self.forget(id));
        }
    }

    /// Removes an alert and returns it.
    pub fn forget(&mut self, id: i64) -> Option<Arc<Alert>> {
        self.replace_row(id, None)
    }

    /// Restores an alert's previous version. `None` removes the alert.
    pub fn restore(&mut self, id: i64, before: Option<&Arc<Alert>>) {
        self.replace_row(id, before);
    }

    /// Changes an alert's owner. Returns the previous owner if it was a different one.
    pub fn set_owner(&mut self, id: i64, owner: OwnerId) -> Option<OwnerId> {
        let before = self.get(id).filter(|alert| alert.owner != owner)?;
        let had = before.owner;
        let after = Alert { owner, ..Alert::clone(before) };
        self.replace_row(id, Some(&Arc::new(after)));
        Some(had)
    }

    /// Scans up to `most` alerts after the ID `after`. Returns the IDs of the expired ones, and the cursor for the next
    /// scan. A firing alert expires `keep` after it was last received, and a resolved one `keep` after it resolved.
    pub fn expired(
        &self,
        after: Option<i64>,
        most: usize,
        now: Time,
        keep: Duration,
    ) -> (Vec<i64>, Option<i64>) {
        let is_old = |alert: &Alert| {
            let last = if alert.firing { alert.seen_at } else { alert.changed_at };
            now.since(last) > keep
        };
        let (mut old, mut last, mut count) = (Vec::new(), None, 0);
        for alert in self.iter_after(after).take(most) {
            old.extend(is_old(alert).then_some(alert.id));
            (last, count) = (Some(alert.id), count + 1);
        }
        (old, last.filter(|_| count == most))
    }

    /// Inserts, replaces or removes an alert, and updates the indexes and counts.
    fn replace_row(&mut self, id: i64, after: Option<&Arc<Alert>>) -> Option<Arc<Alert>> {
        let before = match after {
            Some(alert) => self.rows.insert(id, Arc::clone(alert)),
            None => self.rows.remove(&id),
        };
        self.update_indexes(id, before.as_deref(), after.map(|alert| &**alert));
        before
    }

    fn update_indexes(&mut self, id: i64, before: Option<&Alert>, after: Option<&Alert>) {
        let place = |alert: &Alert| {
            (alert.owner, (!alert.firing).then_some(alert.changed_at), alert.annotation_bytes())
        };
        if before.map(place) == after.map(place) {
            return;
        }
        if let Some(alert) = before {
            self.shares[alert.owner.usage_index()].remove(alert);
        }
        if let Some(alert) = after {
            self.shares[alert.owner.usage_index()].add(alert);
        }
        let (had, has) = (before.map(|alert| alert.owner), after.map(|alert| alert.owner));
        if had == has {
            return;
        }
        if let Some(owner) = had
            && let Some(ids) = self.owned.get_mut(&owner)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.owned.remove(&owner);
            }
        }
        if let Some(owner) = has {
            self.owned.entry(owner).or_default().insert(id);
        }
        match (before, after) {
            (None, Some(new)) => self.fingerprints.insert(new.fingerprint, id),
            (Some(gone), None) => self.fingerprints.remove(gone.fingerprint, id),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// The alert with this row ID.
    pub fn get(&self, id: i64) -> Option<&Arc<Alert>> {
        self.rows.get(&id)
    }

    /// The alert with these labels.
    pub fn find(&self, labels: &Labels) -> Option<&Arc<Alert>> {
        self.by_fingerprint(fingerprint(labels)).find(|alert| alert.labels == *labels)
    }

    /// The alerts with this fingerprint. There is more than one only after a hash collision.
    pub fn by_fingerprint(&self, print: u64) -> impl Iterator<Item = &Arc<Alert>> {
        self.fingerprints.row_ids(print).filter_map(|id| self.rows.get(&id))
    }

    /// All alerts, ordered by row ID.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Alert>> {
        self.rows.values()
    }

    /// The alerts whose row ID is greater than `after`, in order.
    pub fn iter_after(&self, after: Option<i64>) -> impl Iterator<Item = &Arc<Alert>> {
        self.rows.range(range_after(after)).map(|(_, alert)| alert)
    }

    /// The alerts of `owner` whose row ID is greater than `after`, in order.
    pub fn owned_by(
        &self,
        owner: OwnerId,
        after: Option<i64>,
    ) -> impl Iterator<Item = &Arc<Alert>> {
        let ids =
            self.owned.get(&owner).into_iter().flat_map(move |ids| ids.range(range_after(after)));
        ids.filter_map(|id| self.rows.get(id))
    }

    /// The owners that have at least one alert.
    pub fn owners(&self) -> impl Iterator<Item = OwnerId> {
        self.owned.keys().copied()
    }

    /// The number of alerts in each state, and their memory use.
    pub fn counts(&self) -> AlertCounts {
        let [matched, unmatched] = &self.shares;
        let resolved = matched.resolved_count() + unmatched.resolved_count();
        let all = matched.held + unmatched.held;
        AlertCounts {
            firing: all.count - resolved,
            resolved,
            unmatched: unmatched.held.count,
            bytes: all.bytes,
        }
    }

    /// The number of alerts, firing or resolved.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

fn range_after(after: Option<i64>) -> (Bound<i64>, Bound<i64>) {
    (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

#[cfg(test)]
mod tests;
