//! Merges one delivery or background batch into the alert table, and collects the rows to write and the messages for
//! the cells.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    cluster_index::ClusterIndex,
    commit_queue::{AlertUndo, CommitQueueEntry},
    handed::{AlertUpdateBatch, AlertUpdatesByCluster},
    limits::{ALERTS_PER_LOCK, ALERTS_PER_MESSAGE_MAX},
    table::AlertTable,
};
use quorate_domain::{
    alert::{
        Alert, AlertArrival, AlertBatch, AlertTableFull, AlertUpdate, Incoming, ListRequest,
        OwnerId, labels::Labels,
    },
    base::time::Time,
};
use quorate_store::AlertRow;

/// The result of merging one alert. Results are kept in order, so that a rollback is exact.
enum AlertMergeResult {
    /// The alert was merged into the table.
    Folded(AlertUpdate),
    /// The alert was deleted from the table.
    Forgot(Arc<Alert>),
    Refused(AlertTableFull),
}

/// The statistics of one merge, for the receipt, metrics and logs.
#[derive(Debug, Default)]
pub(super) struct MergeStats {
    pub(super) firing: usize,
    pub(super) changed: usize,
    /// The number of alerts that belong to no cluster.
    pub(super) unmatched: usize,
    /// The new or changed alerts that belong to no cluster.
    pub(super) strangers: Vec<Arc<Alert>>,
    /// The alerts whose notification was ignored as outdated, because it refers to a firing period that has already
    /// ended.
    pub(super) old_news: Vec<Arc<Alert>>,
    pub(super) refused: Vec<AlertTableFull>,
}

/// A merge in progress.
pub(super) struct AlertMerge<'t> {
    pub(super) tally: MergeStats,
    table: &'t AlertTable,
    roll: Arc<ClusterIndex>,
    delivery: AlertBatch,
    undo: Vec<AlertUndo>,
    rows: Vec<AlertRow>,
    gathered: AlertUpdatesByCluster,
}

impl<'t> AlertMerge<'t> {
    pub(super) fn new(table: &'t AlertTable, now: Time) -> Self {
        Self {
            tally: MergeStats::default(),
            table,
            roll: table.current_cluster_index(),
            delivery: AlertBatch::at(now),
            undo: Vec::new(),
            rows: Vec::new(),
            gathered: AlertUpdatesByCluster::default(),
        }
    }

    /// Merges the alerts of a webhook delivery.
    pub(super) fn merge_delivered(&mut self, incoming: Vec<Incoming>) {
        self.rows.reserve(incoming.len());
        self.undo.reserve(incoming.len());
        let mut incoming = incoming.into_iter();
        while incoming.len() > 0 {
            let (mut steps, roll) = (Vec::with_capacity(ALERTS_PER_LOCK), Arc::clone(&self.roll));
            let mut alerts = self.table.write();
            for incoming in incoming.by_ref().take(ALERTS_PER_LOCK) {
                self.tally.firing += usize::from(incoming.firing);
                let owner = |labels: &Labels| roll.owner_id_for_labels(labels);
                let fold = alerts.observe(&mut self.delivery, incoming, owner);
                push_merge_results(&mut steps, &mut self.delivery, fold);
            }
            drop(alerts);
            self.record_results(steps);
        }
    }

    /// Merges alerts that an Alertmanager lists as firing, and returns the IDs of those that were accepted.
    pub(super) fn merge_listed(
        &mut self,
        incoming: Vec<Incoming>,
        request: ListRequest,
    ) -> BTreeSet<i64> {
        let (mut steps, roll) = (Vec::new(), Arc::clone(&self.roll));
        let mut alerts = self.table.write();
        for incoming in incoming {
            let owner = |labels: &Labels| roll.owner_id_for_labels(labels);
            let fold = alerts.observe_listed(&mut self.delivery, incoming, owner, request);
            push_merge_results(&mut steps, &mut self.delivery, fold);
        }
        drop(alerts);
        steps.into_iter().filter_map(|step| self.record_result(step)).collect()
    }

    /// Resolves these alerts, which are missing from the Alertmanager list requested at `asked`. Skips an alert that
    /// has been seen since then, or that has never appeared in such a list.
    pub(super) fn resolve_unlisted(&mut self, ids: &[i64], asked: Time) {
        let mut alerts = self.table.write();
        let now = self.delivery.at;
        let folds = ids.iter().filter_map(|id| alerts.resolve_unlisted(*id, asked, now));
        let steps: Vec<AlertMergeResult> = folds.map(AlertMergeResult::Folded).collect();
        drop(alerts);
        self.record_results(steps);
    }

    /// Deletes these alerts.
    pub(super) fn delete_alerts(&mut self, ids: &[i64]) {
        let mut alerts = self.table.write();
        let steps: Vec<AlertMergeResult> =
            ids.iter().filter_map(|id| alerts.forget(*id)).map(AlertMergeResult::Forgot).collect();
        drop(alerts);
        self.record_results(steps);
    }

    fn record_results(&mut self, steps: Vec<AlertMergeResult>) {
        for step in steps {
            self.record_result(step);
        }
    }

    /// Records the result for one alert. Returns its ID unless it was deleted or refused.
    fn record_result(&mut self, step: AlertMergeResult) -> Option<i64> {
        match step {
            AlertMergeResult::Folded(fold) => Some(self.record_merged_alert(fold)),
            AlertMergeResult::Forgot(alert) => {
                let id = alert.id;
                self.rows.push(AlertRow { id, body: None });
                if let Some(cluster) = self.roll.name(alert.owner()) {
                    self.gathered.add_deleted_id(cluster, id);
                }
                self.undo.push(AlertUndo { id, before: Some(alert) });
                None
            }
            AlertMergeResult::Refused(full) => {
                self.tally.refused.push(full);
                None
            }
        }
    }

    fn record_merged_alert(
        &mut self,
        AlertUpdate { arrival: seen, alert, before }: AlertUpdate,
    ) -> i64 {
        let id = alert.id;
        let is_stranger = alert.owner() == OwnerId::NONE;
        self.tally.unmatched += usize::from(is_stranger);
        if seen.needs_write() {
            self.tally.changed += 1;
            self.rows.push(AlertRow { id, body: Some(alert.to_row()) });
            self.undo.push(AlertUndo { id, before });
        }
        if seen == AlertArrival::Stale(id) {
            self.tally.old_news.push(alert);
        } else if let Some(cluster) = self.roll.name(alert.owner()) {
            self.gathered.add_alert(cluster, alert);
        } else if seen.needs_write() {
            self.tally.strangers.push(alert);
        }
        id
    }

    /// Returns the rows to write and their entry for the commit queue.
    pub(super) fn finish(self) -> (Vec<AlertRow>, CommitQueueEntry) {
        let hand =
            self.gathered.into_batches(self.delivery.at).flat_map(split_update_batch).collect();
        (self.rows, CommitQueueEntry { undo: self.undo, hand, ..CommitQueueEntry::default() })
    }
}

fn push_merge_results(
    steps: &mut Vec<AlertMergeResult>,
    delivery: &mut AlertBatch,
    fold: Result<AlertUpdate, AlertTableFull>,
) {
    steps.extend(delivery.evicted.drain(..).map(AlertMergeResult::Forgot));
    steps.push(fold.map_or_else(AlertMergeResult::Refused, AlertMergeResult::Folded));
}

/// Splits a message into messages of at most `ALERTS_PER_MESSAGE_MAX` alerts.
fn split_update_batch(handed: AlertUpdateBatch) -> Vec<AlertUpdateBatch> {
    if handed.alerts.len() <= ALERTS_PER_MESSAGE_MAX {
        return vec![handed];
    }
    let AlertUpdateBatch { cluster, alerts, mut forgotten, arrived } = handed;
    let pieces = alerts.chunks(ALERTS_PER_MESSAGE_MAX).map(|alerts| AlertUpdateBatch {
        cluster: cluster.clone(),
        alerts: alerts.into(),
        forgotten: std::mem::take(&mut forgotten),
        arrived,
    });
    pieces.collect()
}
