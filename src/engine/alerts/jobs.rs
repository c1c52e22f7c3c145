//! The intake's background work. It runs in small batches, so that no delivery waits for long.
//!
//! Each batch goes through the commit queue like a delivery, so the cells receive only durable alerts.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
    vec,
};

use super::{
    commit_queue::CommitQueueEntry,
    handed::{AlertUpdateBatch, AlertUpdatesByCluster},
    limits::ALERTS_PER_LOCK,
    merge::AlertMerge,
    orders::PendingIntakeCommands,
    table::AlertTable,
};
use quorate_domain::{
    alert::{Incoming, ListRequest, OwnerId},
    base::{id::ClusterName, time::Time},
};
use quorate_store::AlertRow;
use quorate_targets::AlertState;

/// The number of batches in one message when alerts are resent: 256 alerts in all.
const BATCHES_PER_MESSAGE: usize = 4;

/// How long a polled alert without a cluster must be missing from the lists to count as resolved. Any cluster's
/// Alertmanager may have listed it, so this spans several polls.
const UNMATCHED_RESOLVE_DELAY: Duration = Duration::from_mins(3);

/// The pending background jobs, in order of priority.
#[derive(Debug, Default)]
pub(super) struct IntakeJobs {
    /// The scan that reassigns every alert to its cluster after the matchers changed.
    refile: Option<AlertScanCursor>,
    /// Alertmanager alert lists that wait to be reconciled, each with its request.
    lists: BTreeMap<ClusterName, (ListRequest, Vec<AlertState>)>,
    /// The list that is being reconciled.
    listing: Option<ReconcileProgress>,
    /// The clusters whose alerts wait to be resent to their cells.
    hand_out: BTreeSet<OwnerId>,
    /// The resend in progress.
    handing: Option<(OwnerId, AlertScanCursor)>,
    /// The scan that deletes expired alerts, with their retention time.
    sweep: Option<(Duration, AlertScanCursor)>,
}

/// The position of a scan through the alerts.
#[derive(Clone, Copy, Debug, Default)]
struct AlertScanCursor {
    after: Option<i64>,
}

/// The progress of reconciling one Alertmanager's alert list.
#[derive(Debug)]
struct ReconcileProgress {
    /// The cluster. After its alerts, a list that delivers also resolves those without a cluster.
    owner: OwnerId,
    request: ListRequest,
    listed: vec::IntoIter<AlertState>,
    present: BTreeSet<i64>,
    /// The scan for known alerts that the list lacks.
    missing: AlertScanCursor,
}

/// The result of one batch of background work.
pub(super) struct JobBatchResult {
    pub(super) rows: Vec<AlertRow>,
    pub(super) entry: CommitQueueEntry,
    /// The number of listed alerts that were refused because the alert limit was reached.
    pub(super) refused: usize,
}

impl IntakeJobs {
    pub(super) fn is_empty(&self) -> bool {
        self.refile.is_none()
            && self.lists.is_empty()
            && self.listing.is_none()
            && self.hand_out.is_empty()
            && self.handing.is_none()
            && self.sweep.is_none()
    }

    /// Turns commands into jobs. New matchers take effect immediately.
    pub(super) fn add_commands(&mut self, given: PendingIntakeCommands, table: &AlertTable) {
        if let Some(owners) = given.owners {
            table.replace_cluster_index(table.current_cluster_index().with_owners(owners));
            self.refile = Some(AlertScanCursor::default());
        }
        self.lists.extend(given.lists);
        if let Some(keep) = given.sweep {
            self.sweep = Some((keep, AlertScanCursor::default()));
        }
    }

    /// Schedules a resend of every cluster's alerts.
    pub(super) fn schedule_resend_all(&mut self, table: &AlertTable) {
        self.hand_out.extend(table.read().owners().filter(|owner| *owner != OwnerId::NONE));
    }

    /// Runs one batch of the job with the highest priority.
    pub(super) fn run_next_batch(
        &mut self,
        table: &AlertTable,
        now: Time,
    ) -> Option<JobBatchResult> {
        if let Some(walk) = self.refile.take() {
            return Some(self.reassign_owners_batch(table, walk, now));
        }
        if let Some(listing) = self.listing.take().or_else(|| self.start_next_reconcile(table)) {
            return Some(self.reconcile_batch(table, listing, now));
        }
        let next = || self.hand_out.pop_first().map(|owner| (owner, AlertScanCursor::default()));
        if let Some((owner, walk)) = self.handing.take().or_else(next) {
            return self.resend_batch(table, owner, walk, now);
        }
        let (keep, walk) = self.sweep.take()?;
        Some(self.delete_expired_batch(table, keep, walk, now))
    }

    fn reassign_owners_batch(
        &mut self,
        table: &AlertTable,
        walk: AlertScanCursor,
        now: Time,
    ) -> JobBatchResult {
        let (roll, piece) = (table.current_cluster_index(), table.next_batch(None, walk.after));
        let numbered = piece.iter().map(|alert| (alert, roll.owner_id_for_labels(&alert.labels)));
        let moved: Vec<_> = numbered.filter(|(alert, owner)| alert.owner() != *owner).collect();
        let mut gathered = AlertUpdatesByCluster::default();
        let mut alerts = table.write();
        for (alert, owner) in moved {
            alerts.set_owner(alert.id, owner);
            if let Some(cluster) = roll.name(alert.owner()) {
                gathered.add_deleted_id(cluster, alert.id);
            }
        }
        drop(alerts);
        match piece.last() {
            Some(last) => self.refile = Some(AlertScanCursor { after: Some(last.id) }),
            None => self.schedule_resend_all(table),
        }
        let hand = gathered.into_batches(now).collect();
        JobBatchResult {
            rows: Vec::new(),
            entry: CommitQueueEntry { hand, ..CommitQueueEntry::default() },
            refused: 0,
        }
    }

    fn start_next_reconcile(&mut self, table: &AlertTable) -> Option<ReconcileProgress> {
        let (cluster, (request, listed)) = self.lists.pop_first()?;
        let owner = table.current_cluster_index().owner_id_for_cluster(&cluster)?;
        let (listed, present) = (listed.into_iter(), BTreeSet::new());
        Some(ReconcileProgress {
            owner,
            request,
            listed,
            present,
            missing: AlertScanCursor::default(),
        })
    }

    /// Reconciles one batch: first the listed alerts, then the known alerts that the list lacks.
    fn reconcile_batch(
        &mut self,
        table: &AlertTable,
        mut listing: ReconcileProgress,
        now: Time,
    ) -> JobBatchResult {
        let (mut merge, roll) = (AlertMerge::new(table, now), table.current_cluster_index());
        if listing.listed.len() > 0 {
            let piece = listing.listed.by_ref().take(ALERTS_PER_LOCK);
            let ours = piece.filter(|state| match roll.owner_id_for_labels(&state.labels) {
                // Such an alert opens nothing, but `doctor` names it and the label.
                OwnerId::NONE if listing.request.counts_as_delivery => {
                    !roll.owners.missing_labels(&state.labels).is_empty()
                }
                owner => owner == listing.owner,
            });
            let firing = ours.map(listed_alert_to_incoming).collect();
            listing.present.extend(merge.merge_listed(firing, listing.request));
            self.listing = Some(listing);
        } else {
            let piece = table.next_batch(Some(listing.owner), listing.missing.after);
            let ids = piece.iter().map(|alert| alert.id);
            let missing: Vec<i64> = ids.filter(|id| !listing.present.contains(id)).collect();
            merge.resolve_unlisted(&missing, listing.request.requested_at);
            if let Some(last) = piece.last() {
                listing.missing.after = Some(last.id);
                self.listing = Some(listing);
            } else if listing.request.counts_as_delivery && listing.owner != OwnerId::NONE {
                (listing.owner, listing.missing) = (OwnerId::NONE, AlertScanCursor::default());
                listing.request.requested_at =
                    listing.request.requested_at.before(UNMATCHED_RESOLVE_DELAY);
                self.listing = Some(listing);
            }
        }
        let refused = merge.tally.refused.len();
        let (rows, entry) = merge.finish();
        JobBatchResult { rows, entry, refused }
    }

    fn resend_batch(
        &mut self,
        table: &AlertTable,
        owner: OwnerId,
        mut walk: AlertScanCursor,
        now: Time,
    ) -> Option<JobBatchResult> {
        let mut alerts = Vec::new();
        for _ in 0..BATCHES_PER_MESSAGE {
            let piece = table.next_batch(Some(owner), walk.after);
            let Some(last) = piece.last() else { break };
            walk.after = Some(last.id);
            alerts.extend(piece);
        }
        if alerts.is_empty() {
            return None;
        }
        self.handing = Some((owner, walk));
        let cluster = table.current_cluster_index().name(owner)?.clone();
        let handed = AlertUpdateBatch { cluster, alerts, forgotten: Vec::new(), arrived: now };
        let entry = CommitQueueEntry { hand: vec![handed], ..CommitQueueEntry::default() };
        Some(JobBatchResult { rows: Vec::new(), entry, refused: 0 })
    }

    fn delete_expired_batch(
        &mut self,
        table: &AlertTable,
        keep: Duration,
        walk: AlertScanCursor,
        now: Time,
    ) -> JobBatchResult {
        let (old, next) =
            table.read().expired(walk.after, ALERTS_PER_LOCK * BATCHES_PER_MESSAGE, now, keep);
        let mut merge = AlertMerge::new(table, now);
        merge.delete_alerts(&old);
        self.sweep = next.map(|next| (keep, AlertScanCursor { after: Some(next) }));
        let (rows, entry) = merge.finish();
        JobBatchResult { rows, entry, refused: 0 }
    }
}

fn listed_alert_to_incoming(state: AlertState) -> Incoming {
    Incoming {
        labels: state.labels,
        firing: true,
        starts_at: state.starts_at,
        ends_at: None,
        silenced: Some(state.silenced),
        annotations: state.annotations,
    }
}
