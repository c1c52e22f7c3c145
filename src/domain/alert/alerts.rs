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
    ids_by_owner: BTreeMap<OwnerId, BTreeSet<i64>>,
    /// The count and size of the alerts that match a cluster (index 0), and of those that match none (index 1).
    usage_by_class: [AlertClassUsage; 2],
    limits: AlertLimits,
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
    /// exceed `limits`, because they are already on disk.
    pub fn load(stored: impl IntoIterator<Item = Arc<Alert>>, limits: AlertLimits) -> Self {
        // Bulk collection fills the B-tree's nodes completely. Inserting one by one does not.
        let rows = stored.into_iter().map(|alert| (alert.id, alert)).collect();
        let mut alerts = Self { rows, limits, ..Self::default() };
        let mut by_owner: BTreeMap<OwnerId, Vec<i64>> = BTreeMap::new();
        alerts.fingerprints.reserve(alerts.rows.len());
        for alert in alerts.rows.values() {
            by_owner.entry(alert.owner).or_default().push(alert.id);
            alerts.fingerprints.insert(alert.fingerprint, alert.id);
            alerts.usage_by_class[alert.owner.usage_index()].add(alert);
        }
        let sets = by_owner.into_iter().map(|(owner, ids)| (owner, ids.into_iter().collect()));
        alerts.ids_by_owner = sets.collect();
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
        batch: &mut AlertBatch,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<AlertUpdate, AlertTableFull> {
        // `true`: a webhook always counts as a delivery.
        self.upsert(batch, (incoming, true), owner, |alert, incoming, batch| {
            alert.apply_webhook(incoming, &mut batch.ignored_as_stale, batch.at)
        })
    }

    /// Applies one alert that Alertmanager's API lists as firing.
    pub fn observe_listed(
        &mut self,
        batch: &mut AlertBatch,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
        request: ListRequest,
    ) -> Result<AlertUpdate, AlertTableFull> {
        self.upsert(
            batch,
            (incoming, request.counts_as_delivery),
            owner,
            |alert, incoming, batch| alert.apply_listed(incoming, request, batch.at),
        )
    }

    /// Resolves an alert that is missing from Alertmanager's list, which was requested at `requested_at`. Returns
    /// `None` without resolving it if it was received since then, or if no earlier list contained it.
    pub fn resolve_unlisted(
        &mut self,
        id: i64,
        requested_at: Time,
        now: Time,
    ) -> Option<AlertUpdate> {
        self.update_if(
            id,
            |alert| alert.listed && alert.seen_at < requested_at,
            |alert| alert.resolve_unlisted(now),
        )
    }

    /// Finds the alert and calls `apply` on it, or inserts it. Alertmanager sends a group's alerts in the same order
    /// each time, so the row after the batch's previous alert is tried before the labels are hashed.
    fn upsert(
        &mut self,
        batch: &mut AlertBatch,
        (mut incoming, counts_as_delivery): (Incoming, bool),
        owner: impl FnOnce(&Labels) -> OwnerId,
        apply: impl Fn(&mut Alert, &Incoming, &mut AlertBatch) -> AlertArrival,
    ) -> Result<AlertUpdate, AlertTableFull> {
        let usage = self.usage_by_class[0].total + self.usage_by_class[1].total;
        if !counts_as_delivery || !self.limits.has_capacity_for_annotations(usage) {
            incoming.annotations = None;
        }
        let next_id = batch.previous_id.take().and_then(|last| last.checked_add(1));
        let has_same_labels = |alert: &Alert| alert.labels == incoming.labels;
        let mut apply = |alert: &mut Alert| {
            batch.previous_id = Some(alert.id);
            apply(alert, &incoming, batch)
        };
        if let Some(update) = next_id.and_then(|id| self.update_if(id, has_same_labels, &mut apply))
        {
            return Ok(update);
        }
        let fingerprint = fingerprint(&incoming.labels);
        let id = self
            .by_fingerprint(fingerprint)
            .find(|alert| has_same_labels(alert))
            .map(|alert| alert.id);
        match id.and_then(|id| self.update_if(id, has_same_labels, apply)) {
            Some(update) => Ok(update),
            None => self.insert_new(fingerprint, batch, (incoming, counts_as_delivery), owner),
        }
    }

    fn insert_new(
        &mut self,
        fingerprint: u64,
        batch: &mut AlertBatch,
        (incoming, counts_as_delivery): (Incoming, bool),
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<AlertUpdate, AlertTableFull> {
        let owner = owner(&incoming.labels);
        self.evict_to_fit(&incoming.labels, owner, batch)?;
        self.last_id += 1;
        let mut alert = Alert::from_incoming(self.last_id, fingerprint, incoming, owner, batch.at);
        alert.delivered |= counts_as_delivery && alert.firing;
        let alert = Arc::new(alert);
        self.replace_row(alert.id, Some(&alert));
        Ok(AlertUpdate { arrival: AlertArrival::New(alert.id), alert, before: None })
    }

    fn update_if(
        &mut self,
        id: i64,
        predicate: impl FnOnce(&Alert) -> bool,
        apply: impl FnOnce(&mut Alert) -> AlertArrival,
    ) -> Option<AlertUpdate> {
        let row = self.rows.get_mut(&id).filter(|alert| predicate(alert))?;
        let mut after = Alert::clone(row);
        let arrival = apply(&mut after);
        let before = std::mem::replace(row, Arc::new(after));
        let alert = Arc::clone(row);
        self.update_indexes(alert.id, Some(&before), Some(&alert));
        Some(AlertUpdate { arrival, alert, before: Some(before) })
    }

    /// Evicts the oldest resolved alerts until one more fits. Alerts that match no cluster have a smaller quota and
    /// evict only each other, so they cannot crowd out a cluster's alerts.
    fn evict_to_fit(
        &mut self,
        labels: &Labels,
        owner: OwnerId,
        batch: &mut AlertBatch,
    ) -> Result<(), AlertTableFull> {
        let class_index = owner.usage_index();
        loop {
            let usage = self.usage_by_class[0].total + self.usage_by_class[1].total;
            let fits = self.limits.has_capacity_for(usage, labels)
                && (owner != OwnerId::NONE
                    || self
                        .limits
                        .unmatched()
                        .has_capacity_for(self.usage_by_class[class_index].total, labels));
            if fits {
                return Ok(());
            }
            // An alert that matches a cluster (class 0) may evict from both classes, and any other only from class 1.
            let oldest = self.usage_by_class[class_index..]
                .iter()
                .filter_map(AlertClassUsage::oldest_resolved)
                .min();
            let (_, id) = oldest.ok_or(AlertTableFull { unmatched: owner == OwnerId::NONE })?;
            batch.evicted.extend(self.forget(id));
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
        let old_owner = before.owner;
        let after = Alert { owner, ..Alert::clone(before) };
        self.replace_row(id, Some(&Arc::new(after)));
        Some(old_owner)
    }

    /// Scans up to `scan_limit` alerts after the ID `after`. Returns the IDs of the expired ones, and the cursor for the
    /// next scan. An alert expires `retention` after it was last received or, if it is resolved, after it resolved.
    pub fn expired(
        &self,
        after: Option<i64>,
        scan_limit: usize,
        now: Time,
        retention: Duration,
    ) -> (Vec<i64>, Option<i64>) {
        let is_expired = |alert: &Alert| {
            let last = if alert.firing { alert.seen_at } else { alert.changed_at };
            now.since(last) > retention
        };
        let (mut expired_ids, mut last, mut count) = (Vec::new(), None, 0);
        for alert in self.iter_after(after).take(scan_limit) {
            expired_ids.extend(is_expired(alert).then_some(alert.id));
            (last, count) = (Some(alert.id), count + 1);
        }
        (expired_ids, last.filter(|_| count == scan_limit))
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
        let indexed_fields = |alert: &Alert| {
            (alert.owner, (!alert.firing).then_some(alert.changed_at), alert.annotation_bytes())
        };
        if before.map(indexed_fields) == after.map(indexed_fields) {
            return;
        }
        if let Some(alert) = before {
            self.usage_by_class[alert.owner.usage_index()].remove(alert);
        }
        if let Some(alert) = after {
            self.usage_by_class[alert.owner.usage_index()].add(alert);
        }
        let (old_owner, new_owner) =
            (before.map(|alert| alert.owner), after.map(|alert| alert.owner));
        if old_owner == new_owner {
            return;
        }
        if let Some(owner) = old_owner
            && let Some(ids) = self.ids_by_owner.get_mut(&owner)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.ids_by_owner.remove(&owner);
            }
        }
        if let Some(owner) = new_owner {
            self.ids_by_owner.entry(owner).or_default().insert(id);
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
    pub fn by_fingerprint(&self, fingerprint: u64) -> impl Iterator<Item = &Arc<Alert>> {
        self.fingerprints.row_ids(fingerprint).filter_map(|id| self.rows.get(&id))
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
        let ids = self
            .ids_by_owner
            .get(&owner)
            .into_iter()
            .flat_map(move |ids| ids.range(range_after(after)));
        ids.filter_map(|id| self.rows.get(id))
    }

    /// The owners that have at least one alert.
    pub fn owners(&self) -> impl Iterator<Item = OwnerId> {
        self.ids_by_owner.keys().copied()
    }

    /// The number of alerts in each state, and their memory use.
    pub fn counts(&self) -> AlertCounts {
        let [matched, unmatched] = &self.usage_by_class;
        let resolved = matched.resolved_count() + unmatched.resolved_count();
        let all = matched.total + unmatched.total;
        AlertCounts {
            firing: all.count - resolved,
            resolved,
            unmatched: unmatched.total.count,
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
