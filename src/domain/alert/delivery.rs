//! The state shared by the alerts of one webhook request or Alertmanager list.

use std::{collections::BTreeSet, sync::Arc};

use super::known::Alert;
use crate::base::time::Time;

/// One batch of alerts: a webhook request, or a list fetched from Alertmanager.
///
/// An alert that is reported as firing just after it resolved may be a delayed message. It is ignored in one batch, and
/// accepted if a later batch repeats it. The batch tracks the alerts that it ignored, so that a duplicate within the
/// same batch does not count as that repeat.
#[derive(Debug)]
pub struct AlertBatch {
    /// When the batch arrived, by the local clock.
    pub at: Time,
    /// The alerts that were evicted to make space for the batch, in order.
    pub evicted: Vec<Arc<Alert>>,
    /// The row IDs of the firings that were ignored as stale in this batch.
    pub(super) ignored_as_stale: BTreeSet<i64>,
    /// The row ID of the batch's previous alert, if that was already in the table.
    pub(super) previous_id: Option<i64>,
}

/// A request for Alertmanager's list of alerts.
#[derive(Clone, Copy, Debug)]
pub struct ListRequest {
    /// When the list was requested, by the local clock. A resolve received since then takes precedence over the list.
    pub requested_at: Time,
    /// Whether the listed alerts count as delivered and so may open incidents, because the cluster has no route to the
    /// webhook. Otherwise the list only updates their state.
    pub counts_as_delivery: bool,
}

impl AlertBatch {
    /// Starts a batch that arrived at `now`.
    pub fn at(now: Time) -> Self {
        Self { at: now, evicted: Vec::new(), ignored_as_stale: BTreeSet::new(), previous_id: None }
    }
}
