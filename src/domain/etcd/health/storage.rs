//! The size of each member's database and the latency of its disk. Neither affects the verdict.

use serde::{Deserialize, Serialize};

use crate::etcd::probe::{
    evidence::{MemberStatus, MetricsView},
    observation::Observation,
};

/// The count and sum of a latency histogram, since the member started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyTotals {
    /// The number of operations.
    pub count: i64,
    /// Their total duration in milliseconds.
    pub millis: i64,
}

/// The latency of one kind of disk operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskLatency {
    totals: Option<LatencyTotals>,
    /// The mean in milliseconds, over the last interval between two probes that had an operation.
    pub mean_ms: Option<i64>,
}

impl DiskLatency {
    fn updated(self, totals: Option<LatencyTotals>) -> Self {
        let mean = self.totals.zip(totals).and_then(|(old, new)| {
            // The totals fall when the member restarts.
            let (count, millis) = (new.count - old.count, new.millis - old.millis);
            (count > 0 && millis >= 0).then(|| millis / count)
        });
        Self { totals: totals.or(self.totals), mean_ms: mean.or(self.mean_ms) }
    }
}

/// A member's database and disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStorage {
    /// The size of the database file, which is what the quota limits.
    pub size_bytes: i64,
    /// The part of the file that holds keys and their history.
    pub used_bytes: Option<i64>,
    /// The quota.
    pub quota_bytes: Option<i64>,
    /// The free space of its data disk.
    pub disk_free_bytes: Option<u64>,
    /// The latency of syncing the WAL.
    pub fsync: DiskLatency,
    /// The latency of committing to the database.
    pub commit: DiskLatency,
}

impl MemberStorage {
    /// Routine probes read no metrics, so values that come from there are kept from `previous`.
    fn new(status: &MemberStatus, metrics: Option<&MetricsView>, previous: Option<Self>) -> Self {
        let quota = status.db_quota.or_else(|| metrics?.quota).or_else(|| previous?.quota_bytes);
        let (fsync, commit) = previous.map_or_default(|old| (old.fsync, old.commit));
        Self {
            size_bytes: status.db_size,
            used_bytes: status.db_used,
            quota_bytes: quota.filter(|bytes| *bytes > 0),
            disk_free_bytes: previous.and_then(|old| old.disk_free_bytes),
            fsync: fsync.updated(metrics.and_then(|view| view.fsyncs)),
            commit: commit.updated(metrics.and_then(|view| view.commits)),
        }
    }
}

/// Sets `storage` for each member that answered under its own ID. `previous` is the cluster's last probe.
pub(crate) fn add_storage(probe: &mut Observation, previous: Option<&Observation>) {
    let evidence = &probe.evidence;
    for (name, state) in &mut probe.judgement.members {
        let Some(readings) = evidence.members.get(name) else { continue };
        let id = state.id;
        let status = readings.client.value().filter(|status| Some(status.member_id) == id);
        let metrics = readings.metrics.value().or_else(|| evidence.client_metrics.get(name));
        let metrics = metrics.filter(|view| view.member_id == id);
        let old = previous.and_then(|old| old.judgement.members.get(name));
        let old = old.filter(|old| old.id == id).and_then(|old| old.storage);
        state.storage = status.map(|status| MemberStorage::new(status, metrics, old));
        // Routine probes do not ask Prometheus, and keep its last figure.
        if let Some(storage) = &mut state.storage
            && (readings.up.was_attempted() || readings.free_bytes().is_some())
        {
            storage.disk_free_bytes = readings.free_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::EtcdId;

    #[test]
    fn quota_outlasts_probe_without_metrics() {
        let status = MemberStatus {
            member_id: EtcdId(1),
            cluster_id: EtcdId(2),
            leader: None,
            learner: false,
            revision: 1,
            raft_term: 1,
            raft_index: 1,
            applied_index: 1,
            version: "3.5.16".into(),
            db_size: 30,
            db_used: Some(20),
            db_quota: None,
            errors: Vec::new(),
        };
        let unknown = MemberStorage::new(&status, None, None);
        assert_eq!(unknown.quota_bytes, None);
        let known = Some(MemberStorage { quota_bytes: Some(40), ..unknown });
        assert_eq!(MemberStorage::new(&status, None, known).quota_bytes, Some(40));
        let raised = MemberStatus { db_quota: Some(80), ..status };
        assert_eq!(MemberStorage::new(&raised, None, known).quota_bytes, Some(80));
    }

    #[test]
    fn latency_covers_last_active_interval() {
        let mut latency = DiskLatency::default();
        for (totals, expected) in [
            (Some((1000, 900_000)), None),
            (Some((1010, 900_020)), Some(2)),
            (None, Some(2)),
            (Some((1020, 902_020)), Some(200)),
            (Some((1020, 902_020)), Some(200)),
            (Some((5, 5)), Some(200)), // The member has restarted.
            (Some((15, 35)), Some(3)),
        ] {
            let totals = totals.map(|(count, millis)| LatencyTotals { count, millis });
            latency = latency.updated(totals);
            assert_eq!(latency.mean_ms, expected, "{totals:?}");
        }
    }
}
