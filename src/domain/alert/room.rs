//! Memory accounting and limits for the alert table.

use std::{collections::BTreeSet, ops::Add};

use super::{known::Alert, labels::Labels};
use crate::base::time::Time;

/// The limits of the alert table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertLimits {
    /// The maximum number of alerts, firing and resolved.
    pub alerts: usize,
    /// The maximum total size, counting the labels, the annotations and [`ALERT_OVERHEAD_BYTES`] for each alert.
    pub bytes: usize,
}

impl Default for AlertLimits {
    /// No limits.
    fn default() -> Self {
        Self { alerts: usize::MAX, bytes: usize::MAX }
    }
}

/// The memory that an alert uses apart from its labels: its allocation and its index entries.
pub const ALERT_OVERHEAD_BYTES: usize = 192;

impl AlertLimits {
    /// The limits for alerts that match no cluster: three quarters of the total.
    #[must_use]
    pub fn unmatched(self) -> Self {
        Self { alerts: self.alerts / 4 * 3, bytes: self.bytes / 4 * 3 }
    }

    /// Whether more annotations may be stored. The second half of the space is reserved for the alerts themselves.
    pub(super) fn has_capacity_for_annotations(self, usage: AlertUsage) -> bool {
        usage.bytes < self.bytes / 2
    }

    pub(super) fn has_capacity_for(self, usage: AlertUsage, labels: &Labels) -> bool {
        usage.count < self.alerts
            && usage.bytes.saturating_add(alert_memory_bytes(labels)) <= self.bytes
    }
}

fn alert_memory_bytes(labels: &Labels) -> usize {
    labels.bytes() + ALERT_OVERHEAD_BYTES
}

/// The table is full, and has no resolved alert that may be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlertTableFull {
    /// Whether the rejected alert matches no cluster, in which case lower limits applied.
    pub unmatched: bool,
}

/// Statistics of the alert table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlertCounts {
    /// The number of firing alerts.
    pub firing: usize,
    /// The number of resolved alerts.
    pub resolved: usize,
    /// The number of alerts without an owner, firing or resolved.
    pub unmatched: usize,
    /// The memory used by all alerts.
    pub bytes: usize,
}

/// The number and total size of a set of alerts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AlertUsage {
    pub(super) count: usize,
    pub(super) bytes: usize,
}

impl Add for AlertUsage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { count: self.count + other.count, bytes: self.bytes + other.bytes }
    }
}

/// Usage and eviction order for one class of alerts: those that match a cluster, or those that match none.
#[derive(Clone, Debug, Default)]
pub(super) struct AlertClassUsage {
    pub(super) total: AlertUsage,
    /// The resolve time and row ID of each resolved alert, oldest first.
    resolved: BTreeSet<(Time, i64)>,
}

impl AlertClassUsage {
    pub(super) fn add(&mut self, alert: &Alert) {
        self.total.count += 1;
        self.total.bytes += alert_memory_bytes(&alert.labels) + alert.annotation_bytes();
        if !alert.firing {
            self.resolved.insert((alert.changed_at, alert.id));
        }
    }

    pub(super) fn remove(&mut self, alert: &Alert) {
        self.total.count -= 1;
        self.total.bytes -= alert_memory_bytes(&alert.labels) + alert.annotation_bytes();
        if !alert.firing {
            self.resolved.remove(&(alert.changed_at, alert.id));
        }
    }

    /// The resolve time and row ID of the alert that resolved first.
    pub(super) fn oldest_resolved(&self) -> Option<(Time, i64)> {
        self.resolved.first().copied()
    }

    pub(super) fn resolved_count(&self) -> usize {
        self.resolved.len()
    }
}
