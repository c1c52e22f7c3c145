//! All alerts that are known, found by labels, number or owner, within bounds.
//!
//! It decides nothing about what is durable: every fold says what was there before, and
//! [`Alerts::restore`] puts that back. The one thing to know: versions are never changed in place, so
//! who holds one (a cell, a reader, a roll-back) holds it for good.
//!
//! Cost and memory: a lookup is logarithmic, counts are kept as things change, nothing walks all
//! alerts for one. An alert of seven labels takes about 350 bytes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use super::{
    delivery::Delivery,
    fingerprint_index::FingerprintIndex,
    incoming::{Arrival, Incoming},
    known::Alert,
    labels::{Labels, fingerprint},
    owner::OwnerId,
    room::{Bounds, Counts, Full, Share},
};
use crate::base::time::Time;

/// All alerts that are known.
#[derive(Clone, Debug, Default)]
pub struct Alerts {
    /// By number: those of one delivery mostly lie together, and a new one goes to the end.
    rows: BTreeMap<i64, Arc<Alert>>,
    prints: FingerprintIndex,
    owned: BTreeMap<OwnerId, BTreeSet<i64>>,
    /// With an owner, and without.
    shares: [Share; 2],
    bounds: Bounds,
    last_id: i64,
}

/// What a fold made of an alert.
#[derive(Debug)]
pub struct Fold {
    /// What the incoming alert was.
    pub seen: Arrival,
    /// The alert as it is now.
    pub alert: Arc<Alert>,
    /// The alert as it was; `None` where it is new.
    pub before: Option<Arc<Alert>>,
}

impl Alerts {
    /// Takes what was read back ([`Alert::from_row`], [`Alert::filed`]), all of it, whatever the
    /// bounds: it is kept already.
    pub fn load(filed: impl IntoIterator<Item = Arc<Alert>>, bounds: Bounds) -> Self {
        // collected at once: that fills the nodes, which inserting one by one does not
        let rows = filed.into_iter().map(|alert| (alert.id, alert)).collect();
        let mut alerts = Self { rows, bounds, ..Self::default() };
        let mut by_owner: BTreeMap<OwnerId, Vec<i64>> = BTreeMap::new();
        alerts.prints.reserve(alerts.rows.len());
        for alert in alerts.rows.values() {
            by_owner.entry(alert.owner).or_default().push(alert.id);
            alerts.prints.insert(alert.print, alert.id);
            alerts.shares[alert.owner.share()].add(alert);
        }
        let sets = by_owner.into_iter().map(|(owner, ids)| (owner, ids.into_iter().collect()));
        alerts.owned = sets.collect();
        alerts.last_id = alerts.rows.last_key_value().map_or(0, |(id, _)| *id);
        alerts
    }

    /// Folds one alert of a delivery. `owner` is asked where it was never seen.
    ///
    /// Identity is the label set. Of several `startsAt` (pairs of Prometheus) the earliest counts,
    /// without a write: an episode that ended and began again without its resolve being delivered
    /// cannot be told from that, and goes on firing. A resolve of what never fired is kept, so that
    /// its late firing is old news.
    pub fn observe(
        &mut self,
        delivery: &mut Delivery,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<Fold, Full> {
        self.fold(delivery, incoming, owner, |alert, incoming, delivery| {
            alert.deliver(incoming, &mut delivery.held_back, delivery.at)
        })
    }

    /// Folds one alert that an Alertmanager lists as firing. `asked` is our clock when the list was
    /// asked for: what changed since is newer than the list and stays.
    pub fn list(
        &mut self,
        delivery: &mut Delivery,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
        asked: Time,
    ) -> Result<Fold, Full> {
        self.fold(delivery, incoming, owner, |alert, incoming, delivery| {
            alert.list(incoming, asked, delivery.at)
        })
    }

    /// What a list asked for at `asked` lacks no longer fires; `None` where it was heard of since, or
    /// never listed.
    pub fn vanish(&mut self, id: i64, asked: Time, now: Time) -> Option<Fold> {
        self.change(id, |alert| alert.listed && alert.seen_at < asked, |alert| alert.vanish(now))
    }

    /// A group comes in the same order each time, so its rows follow one another: the next one is tried before the
    /// labels are hashed.
    fn fold(
        &mut self,
        delivery: &mut Delivery,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
        fold: impl Fn(&mut Alert, &Incoming, &mut Delivery) -> Arrival,
    ) -> Result<Fold, Full> {
        let next = delivery.last.take().and_then(|last| last.checked_add(1));
        let is_it = |alert: &Alert| alert.labels == incoming.labels;
        let mut fold = |alert: &mut Alert| {
            delivery.last = Some(alert.id);
            fold(alert, &incoming, delivery)
        };
        if let Some(folded) = next.and_then(|id| self.change(id, is_it, &mut fold)) {
            return Ok(folded);
        }
        let print = fingerprint(&incoming.labels);
        let id = self.by_fingerprint(print).find(|alert| is_it(alert)).map(|alert| alert.id);
        match id.and_then(|id| self.change(id, is_it, fold)) {
            Some(folded) => Ok(folded),
            None => self.begin(print, delivery, incoming, owner),
        }
    }

    fn begin(
        &mut self,
        print: u64,
        delivery: &mut Delivery,
        incoming: Incoming,
        owner: impl FnOnce(&Labels) -> OwnerId,
    ) -> Result<Fold, Full> {
        let owner = owner(&incoming.labels);
        self.make_room(&incoming.labels, owner, delivery)?;
        self.last_id += 1;
        let alert = Arc::new(Alert::begin(self.last_id, print, incoming, owner, delivery.at));
        self.put(alert.id, Some(&alert));
        Ok(Fold { seen: Arrival::New(alert.id), alert, before: None })
    }

    fn change(
        &mut self,
        id: i64,
        is_meant: impl FnOnce(&Alert) -> bool,
        fold: impl FnOnce(&mut Alert) -> Arrival,
    ) -> Option<Fold> {
        let place = self.rows.get_mut(&id).filter(|alert| is_meant(alert))?;
        let mut after = Alert::clone(place);
        let seen = fold(&mut after);
        let before = std::mem::replace(place, Arc::new(after));
        let alert = Arc::clone(place);
        self.follow(alert.id, Some(&before), Some(&alert));
        Some(Fold { seen, alert, before: Some(before) })
    }

    /// Forgets the oldest resolved alerts until one more fits. What has no owner makes room only
    /// among its like, and has only its share: garbage cannot shut out what a cluster is told.
    fn make_room(
        &mut self,
        labels: &Labels,
        owner: OwnerId,
        delivery: &mut Delivery,
    ) -> Result<(), Full> {
        let alone = owner.share();
        loop {
            let all = self.shares[0].held + self.shares[1].held;
            let fits = self.bounds.have_room(all, labels)
                && (owner != OwnerId::NONE
                    || self.bounds.unmatched().have_room(self.shares[alone].held, labels));
            if fits {
                return Ok(());
            }
            // the share with owners comes first: from there on all, or only those without
            let oldest = self.shares[alone..].iter().filter_map(Share::oldest).min();
            let (_, id) = oldest.ok_or(Full { unmatched: owner == OwnerId::NONE })?;
            delivery.forgotten.extend(self.forget(id));
        }
    }

    /// Takes an alert away.
    pub fn forget(&mut self, id: i64) -> Option<Arc<Alert>> {
        self.put(id, None)
    }

    /// Puts an alert back as it was before a fold; `None` takes it away.
    pub fn restore(&mut self, id: i64, before: Option<&Arc<Alert>>) {
        self.put(id, before);
    }

    /// Gives an alert another owner; the one it had, where that is a change.
    pub fn assign(&mut self, id: i64, owner: OwnerId) -> Option<OwnerId> {
        let before = self.get(id).filter(|alert| alert.owner != owner)?;
        let had = before.owner;
        let after = Alert { owner, ..Alert::clone(before) };
        self.put(id, Some(&Arc::new(after)));
        Some(had)
    }

    /// Those of so many alerts behind `after` that did not change and were not repeated for `keep`,
    /// and where to go on.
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
        for alert in self.after(after).take(most) {
            old.extend(is_old(alert).then_some(alert.id));
            (last, count) = (Some(alert.id), count + 1);
        }
        (old, last.filter(|_| count == most))
    }

    /// Puts a version in place; everything kept beside it follows.
    fn put(&mut self, id: i64, after: Option<&Arc<Alert>>) -> Option<Arc<Alert>> {
        let before = match after {
            Some(alert) => self.rows.insert(id, Arc::clone(alert)),
            None => self.rows.remove(&id),
        };
        self.follow(id, before.as_deref(), after.map(|alert| &**alert));
        before
    }

    fn follow(&mut self, id: i64, before: Option<&Alert>, after: Option<&Alert>) {
        let place = |alert: &Alert| (alert.owner, (!alert.firing).then_some(alert.changed_at));
        if before.map(place) == after.map(place) {
            return;
        }
        if let Some(alert) = before {
            self.shares[alert.owner.share()].remove(alert);
        }
        if let Some(alert) = after {
            self.shares[alert.owner.share()].add(alert);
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
            (None, Some(new)) => self.prints.insert(new.print, id),
            (Some(gone), None) => self.prints.remove(gone.print, id),
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// The alert of this row.
    pub fn get(&self, id: i64) -> Option<&Arc<Alert>> {
        self.rows.get(&id)
    }

    /// The alert with these labels.
    pub fn find(&self, labels: &Labels) -> Option<&Arc<Alert>> {
        self.by_fingerprint(fingerprint(labels)).find(|alert| alert.labels == *labels)
    }

    /// The alerts with this fingerprint: one, save for label sets that share it.
    pub fn by_fingerprint(&self, print: u64) -> impl Iterator<Item = &Arc<Alert>> {
        self.prints.rows(print).filter_map(|id| self.rows.get(&id))
    }

    /// All alerts, by number.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Alert>> {
        self.rows.values()
    }

    /// All alerts behind this one, in the same order.
    pub fn after(&self, after: Option<i64>) -> impl Iterator<Item = &Arc<Alert>> {
        self.rows.range(behind(after)).map(|(_, alert)| alert)
    }

    /// The alerts of one owner behind this one, by number.
    pub fn owned_by(
        &self,
        owner: OwnerId,
        after: Option<i64>,
    ) -> impl Iterator<Item = &Arc<Alert>> {
        let ids = self.owned.get(&owner).into_iter().flat_map(move |ids| ids.range(behind(after)));
        ids.filter_map(|id| self.rows.get(id))
    }

    /// Who owns any alert.
    pub fn owners(&self) -> impl Iterator<Item = OwnerId> {
        self.owned.keys().copied()
    }

    /// How many there are, by what they are.
    pub fn counts(&self) -> Counts {
        let [matched, unmatched] = &self.shares;
        let resolved = matched.resolved() + unmatched.resolved();
        let all = matched.held + unmatched.held;
        Counts {
            firing: all.count - resolved,
            resolved,
            unmatched: unmatched.held.count,
            bytes: all.bytes,
        }
    }

    /// How many are known, firing or not.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether none is known.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

fn behind(after: Option<i64>) -> (Bound<i64>, Bound<i64>) {
    (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

#[cfg(test)]
mod tests;
