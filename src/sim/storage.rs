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
    /// The member IDs whose WAL is damaged.
    pub(super) damaged: BTreeSet<EtcdId>,
}

impl crate::FakeTarget {
    /// Sets whether a member's present WAL is damaged, so that etcd exits at every start.
    pub fn set_wal_damaged(&self, member: &str, is_damaged: bool) {
        let mut world = self.lock_model();
        let data = world.machines.get(member).and_then(|machine| machine.data.as_ref());
        let Some(id) = data.map(|data| data.id) else { return };
        world.storage.damaged.remove(&id);
        world.storage.damaged.extend(is_damaged.then_some(id));
    }

    /// Stops a member as an operator would, so that its service manager reports a clean stop.
    pub fn stop_member_cleanly(&self, member: &str) {
        self.set_member_state(member, crate::SimulatedMemberState::Stopped);
        if let Some(machine) = self.lock_model().machines.get_mut(member) {
            machine.is_stopped_cleanly = true;
        }
    }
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
        let full = self.rooms.get(&cluster).map_or_default(|room| room.filled);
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
