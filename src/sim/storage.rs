//! The modelled size of the members' databases and latency of their disks.

use std::collections::BTreeSet;

use crate::{QuotaFullCause, world::SimClusterModel};
use quorate_domain::{
    base::{
        id::{EtcdId, MemberName},
        time::Time,
    },
    etcd::health::storage::LatencyTotals,
};

/// The quota of every member.
pub(super) const DB_QUOTA_BYTES: i64 = 1 << 31;
/// The size of a database with few keys.
const SMALL_DB_BYTES: i64 = 20_480;

/// The storage problems that raise no alarm.
#[derive(Debug, Default)]
pub(super) struct SimStorage {
    /// What takes up 85% of the quota.
    pub(super) nearly_full: QuotaFullCause,
    /// The members that have released their free pages since `nearly_full` was set.
    pub(super) defragmented: BTreeSet<MemberName>,
    pub(super) slow_disks: BTreeSet<MemberName>,
}

impl SimStorage {
    /// The totals of a disk that makes ten operations a second.
    pub(super) fn latency_totals(&self, member: &MemberName, at: Time) -> LatencyTotals {
        let (count, each) = (at.0 / 100, if self.slow_disks.contains(member) { 600 } else { 2 });
        LatencyTotals { count, millis: count * each }
    }
}

/// The sizes of a member's database.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimDatabaseSizes {
    pub(super) file: i64,
    pub(super) used: i64,
    pub(super) live: i64,
}

impl SimClusterModel {
    pub(super) fn database_sizes(&self, cluster: EtcdId, member: &str) -> SimDatabaseSizes {
        let full = self.rooms.get(&cluster).map(|room| room.filled).unwrap_or_default();
        let (cause, large) = if full != QuotaFullCause::No {
            (full, DB_QUOTA_BYTES)
        } else if self.storage.defragmented.contains(member) {
            (QuotaFullCause::No, SMALL_DB_BYTES)
        } else {
            (self.storage.nearly_full, DB_QUOTA_BYTES / 100 * 85)
        };
        let (file, used, live) = match cause {
            QuotaFullCause::No => (SMALL_DB_BYTES, SMALL_DB_BYTES, SMALL_DB_BYTES),
            QuotaFullCause::Pages => (large, SMALL_DB_BYTES, SMALL_DB_BYTES),
            QuotaFullCause::History => (large, large, SMALL_DB_BYTES),
            QuotaFullCause::Keys => (large, large, large),
        };
        SimDatabaseSizes { file, used, live }
    }
}
