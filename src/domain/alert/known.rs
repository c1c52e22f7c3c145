//! The state of one alert, and how repeats, resolves and late deliveries change it.
//!
//! # Design
//!
//! Senders disagree, repeat themselves, and deliver late or out of order. An alert is firing as long as any sender
//! reports it as firing, so a repeated firing is never ignored indefinitely:
//!
//! - A firing with the same `startsAt` as the last resolve was probably reordered, and is ignored once. The next one
//!   fires, as does any that arrives more than the default `group_interval` after the resolve. A firing with a
//!   different `startsAt` comes from another sender, and fires at once.
//! - If Prometheus skips some sends, Alertmanager can expire an alert whose condition still holds. The alert then fires
//!   again with the same `startsAt`, so the start time alone does not prove that a firing is stale.
//! - An end time in the future is clamped to now. Either the sender's clock is ahead, or the time is the alert's
//!   expiry. Left as it is, it would make every firing until then look stale.
//!
//! Alertmanager does not deliver suppressed alerts. A delivered firing therefore clears the silenced flag if no list
//! has confirmed the flag for a `group_interval`, because quorate may no longer query the Alertmanager that held the
//! silence. An earlier delivery may just be late, and must not override an operator's silence.
//!
//! Alertmanager lists all alerts, including those that are routed elsewhere or muted, and marks neither. An alert that
//! no webhook has delivered since its last resolve is therefore only context and cannot open an incident, like a
//! suppressed one. No alert is missed, because Alertmanager retries a failed delivery every `group_interval`. For a
//! cluster with `poll_only`, the list is the delivery.
//!
//! Absence from a list resolves an alert only if it was listed before. Other alerts may come from another sender.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{
    delivery::ListRequest,
    incoming::{AlertArrival, Incoming},
    labels::Labels,
    links,
    owner::OwnerId,
};
use crate::base::time::Time;

/// Alertmanager's default `group_interval`. Pending notifications for a group arrive within this time.
pub(super) const GROUP_INTERVAL: Duration = Duration::from_mins(5);

/// The current state of one alert.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own, kept in a row")]
pub struct Alert {
    /// The row ID in the store.
    pub id: i64,
    /// The labels, which identify the alert.
    pub labels: Labels,
    /// The first annotations that arrived while the alert was firing. Later ones are ignored, because they often
    /// contain the current value, and every repeat would then need a write. A resolved alert has none.
    /// They include the URLs that came with the alert, under reserved names.
    pub annotations: Option<Labels>,
    /// The fingerprint of its labels.
    pub(super) fingerprint: u64,
    /// Whether the alert is firing.
    pub firing: bool,
    /// The start time: the earliest from any sender while the alert fires, and the resolving sender's afterwards.
    pub starts_at: Time,
    /// The end time of the last resolve, by the sender's clock but never later than the local time.
    pub ends_at: Option<Time>,
    /// When the alert was last received, by the local clock. Not persisted.
    pub seen_at: Time,
    /// When the alert last started or stopped firing, by the local clock.
    pub changed_at: Time,
    /// Whether Alertmanager suppresses the alert (silenced, inhibited or muted). It then cannot open an incident.
    pub silenced: bool,
    /// When Alertmanager's list of active alerts last reported `silenced`, by the local clock. Not persisted.
    pub(super) silenced_at: Time,
    /// Whether the alert was delivered as firing since its last resolve: by a webhook, or by Alertmanager's list for a
    /// cluster with `poll_only`. Otherwise it cannot open an incident, because it may be muted or routed elsewhere.
    pub delivered: bool,
    /// Whether the cluster's Alertmanager has listed the alert since it started firing.
    pub(super) listed: bool,
    /// The cluster that the alert belongs to.
    pub(super) owner: OwnerId,
    /// Whether a firing notification was ignored as probably delayed since the alert last resolved. If so, the next one
    /// is accepted. Not persisted, so a restart may cause one more to be ignored, but none later than `GROUP_INTERVAL`
    /// after the resolve.
    pub(super) has_ignored_firing: bool,
}

impl Alert {
    /// Creates the state for a new label set.
    pub(super) fn from_incoming(
        id: i64,
        fingerprint: u64,
        incoming: Incoming,
        owner: OwnerId,
        now: Time,
    ) -> Self {
        // Only an alert from a webhook has no `silenced`.
        let delivered = incoming.firing && incoming.silenced.is_none();
        Self {
            id,
            labels: incoming.labels,
            annotations: incoming.annotations.filter(|_| incoming.firing),
            fingerprint,
            firing: incoming.firing,
            starts_at: incoming.starts_at,
            ends_at: incoming.ends_at.map(|end| end.min(now)),
            seen_at: now,
            changed_at: now,
            silenced: incoming.silenced == Some(true),
            silenced_at: now,
            delivered,
            listed: incoming.silenced.is_some(),
            owner,
            has_ignored_firing: false,
        }
    }

    /// The alert's fingerprint, as Prometheus and Alertmanager compute it.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// The memory that the annotations use.
    pub(super) fn annotation_bytes(&self) -> usize {
        self.annotations.as_ref().map_or(0, Labels::bytes)
    }

    /// The cluster that the alert belongs to.
    pub fn owner(&self) -> OwnerId {
        self.owner
    }

    /// Sets the alert's owner.
    pub fn with_owner(self, owner: OwnerId) -> Arc<Self> {
        Arc::new(Self { owner, ..self })
    }

    /// Whether the alert is informational only, and must not open an incident even while it fires.
    pub fn is_informational(&self) -> bool {
        self.silenced || !self.delivered
    }

    /// Applies an alert from a webhook. `ignored_as_stale` holds the row IDs that this batch has already ignored.
    pub(super) fn apply_webhook(
        &mut self,
        incoming: &Incoming,
        ignored_as_stale: &mut BTreeSet<i64>,
        now: Time,
    ) -> AlertArrival {
        if self.is_stale_delivery(incoming, ignored_as_stale, now) {
            if incoming.firing {
                self.has_ignored_firing = true;
                ignored_as_stale.insert(self.id);
            }
            return AlertArrival::Stale(self.id);
        }
        let is_first_delivery = incoming.firing && !self.delivered;
        self.delivered |= incoming.firing;
        let clears_silence =
            incoming.firing && self.silenced && now.since(self.silenced_at) > GROUP_INTERVAL;
        self.silenced &= !clears_silence;
        self.merge_incoming(incoming, is_first_delivery || clears_silence, now)
    }

    /// Applies a firing alert from an Alertmanager list. The list overrides a resolve, unless the resolve arrived after
    /// the request.
    pub(super) fn apply_listed(
        &mut self,
        incoming: &Incoming,
        request: ListRequest,
        now: Time,
    ) -> AlertArrival {
        let began_before_resolve = self.ends_at.is_some_and(|end| incoming.starts_at <= end);
        if !self.firing && began_before_resolve && self.changed_at >= request.requested_at {
            return AlertArrival::Stale(self.id);
        }
        let changed = !self.listed || (request.counts_as_delivery && !self.delivered);
        self.listed = true;
        // A firing that was ignored as stale still counts as delivered.
        self.delivered |= request.counts_as_delivery || self.has_ignored_firing;
        self.merge_incoming(incoming, changed, now)
    }

    /// Resolves an alert that Alertmanager no longer lists. The alert may only be missing because Alertmanager
    /// restarted, so no end time is kept: with one, a later firing could be ignored as stale.
    pub(super) fn resolve_unlisted(&mut self, now: Time) -> AlertArrival {
        self.ends_at = None;
        self.set_firing(false, now);
        AlertArrival::Changed(self.id)
    }

    fn merge_incoming(
        &mut self,
        incoming: &Incoming,
        mut changed: bool,
        now: Time,
    ) -> AlertArrival {
        self.seen_at = self.seen_at.max(now);
        if let Some(silenced) = incoming.silenced {
            changed |= silenced != self.silenced;
            (self.silenced, self.silenced_at) = (silenced, now);
        }
        let ends_at = incoming.ends_at.map(|end| end.min(now));
        match (self.firing, incoming.firing) {
            (true, true) => {
                // Ignore a start time from before the last resolve: it belongs to the previous time that the alert
                // fired.
                if self.ends_at.is_none_or(|end| incoming.starts_at > end) {
                    self.starts_at = self.starts_at.min(incoming.starts_at);
                }
            }
            (false, true) => {
                self.starts_at = incoming.starts_at;
                self.set_firing(true, now);
                changed = true;
            }
            (true, false) => {
                self.ends_at = ends_at.max(self.ends_at);
                self.starts_at = incoming.starts_at;
                self.delivered = false;
                self.set_firing(false, now);
                changed = true;
            }
            (false, false) => {
                // Persist a later end time, so that stale deliveries are still recognised after a restart.
                changed |= ends_at > self.ends_at;
                self.ends_at = ends_at.max(self.ends_at);
                self.has_ignored_firing = false;
            }
        }
        let replaces_annotations = |sent: &Labels| links::replaces(sent, self.annotations.as_ref());
        if self.firing && incoming.annotations.as_ref().is_some_and(replaces_annotations) {
            self.annotations.clone_from(&incoming.annotations);
            changed = true;
        }
        if changed { AlertArrival::Changed(self.id) } else { AlertArrival::Repeat(self.id) }
    }

    fn set_firing(&mut self, firing: bool, now: Time) {
        self.firing = firing;
        self.silenced &= firing; // The next list reports whether a new episode is silenced.
        self.listed &= firing;
        self.annotations = None;
        self.changed_at = now;
        self.has_ignored_firing = false;
    }

    /// Whether `incoming` is about an earlier period of firing that has already ended, because it was delayed or its
    /// sender lags. `ignored_as_stale` holds the row IDs that this batch has already ignored.
    fn is_stale_delivery(
        &self,
        incoming: &Incoming,
        ignored_as_stale: &BTreeSet<i64>,
        now: Time,
    ) -> bool {
        if incoming.firing {
            let began_before_resolve = self.ends_at.is_some_and(|end| incoming.starts_at <= end);
            let is_first_batch = !self.has_ignored_firing || ignored_as_stale.contains(&self.id);
            let is_soon_after_resolve = now.since(self.changed_at) <= GROUP_INTERVAL;
            let is_same_sender = incoming.starts_at == self.starts_at;
            return !self.firing
                && began_before_resolve
                && is_same_sender
                && is_first_batch
                && is_soon_after_resolve;
        }
        // A resolve is stale if it ends no later than the last resolve, or if both its start and its end precede the
        // start of the current firing. Its end alone is not enough, because a sender may report an end that precedes
        // the start.
        let Some(end) = incoming.ends_at.filter(|_| self.firing) else { return false };
        let is_already_resolved = self.ends_at.is_some_and(|last| end <= last);
        is_already_resolved || (end < self.starts_at && incoming.starts_at < self.starts_at)
    }
}
