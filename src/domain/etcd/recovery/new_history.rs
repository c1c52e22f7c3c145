//! Describes a cluster that serves at the known addresses with another history, as after a manual restore, and what is
//! left of the previous cluster.

use crate::{
    base::id::MemberName,
    etcd::{
        probe::{
            evidence::{EtcdEvidence, LastKnownState, MemberEvidence, QuorumRead},
            observation::Observation,
        },
        verdict::is_in_sync_with_leader,
    },
};

/// A cluster that has a leader, but is not trusted to continue the known history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewHistory<'a> {
    /// The read of the new cluster.
    pub(crate) read: &'a QuorumRead,
    /// The last known state of the previous cluster.
    pub(crate) previous: &'a LastKnownState,
    evidence: &'a EtcdEvidence,
}

impl<'a> NewHistory<'a> {
    /// The new history that a probe found, if any.
    pub(crate) fn find(probe: &'a Observation, previous: &'a LastKnownState) -> Option<Self> {
        let read =
            probe.evidence.quorum_read.as_ref().filter(|_| !probe.judgement.voters_current)?;
        Some(Self { read, previous, evidence: &probe.evidence })
    }

    /// The previous voters that answer or run, but not as a part of the new history.
    pub(crate) fn running_old_members(self) -> impl Iterator<Item = &'a MemberName> {
        self.previous.quorum_read.voters().map(|(name, _)| name).filter(move |name| {
            self.evidence.members.get(*name).is_some_and(|it| self.runs_old_history(name, it))
        })
    }

    /// The previous voters whose names the new cluster does not list.
    pub(crate) fn omitted_members(self) -> impl Iterator<Item = &'a MemberName> {
        let names = self.previous.quorum_read.voters().map(|(name, _)| name);
        names.filter(move |name| !self.read.members.contains_key(*name))
    }

    fn runs_old_history(self, name: &MemberName, readings: &MemberEvidence) -> bool {
        let Some(status) = readings.client.value() else {
            // A member that has restarted without a quorum answers no status request. Being listed does not clear it.
            return readings.shows_sign_of_life()
                || matches!(readings.process.value(), Some(Some(_)));
        };
        let is_listed = self.read.members.values().any(|listed| listed.id == status.member_id);
        // A restore with the previous cluster token keeps all IDs, so only the data tells the two apart.
        let last_revision = self.previous.quorum_read.revision;
        let has_old_revision =
            self.read.revision < last_revision && status.revision >= last_revision;
        // An old member that leads the new cluster, or is in sync with its leader, has no other writes.
        let leader = self.read.voters().find(|(_, it)| Some(it.id) == status.leader);
        let has_same_wal = |name: &MemberName| self.previous.has_same_wal(self.evidence, name);
        let has_old_wal = has_same_wal(name) == Some(true)
            && !is_in_sync_with_leader(self.evidence, name, leader.map(|(name, _)| name))
            && self.read.voters().any(|(other, listed)| {
                let old_entry = self.previous.quorum_read.members.get(other);
                old_entry.is_some_and(|it| it.id == listed.id) && has_same_wal(other) == Some(false)
            });
        status.cluster_id != self.read.cluster_id || !is_listed || has_old_revision || has_old_wal
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::id::EtcdId, etcd::verdict::fixtures::*};

    #[test]
    fn finds_members_of_the_previous_cluster() {
        let restored = |revision| running_member(revision).with_leader("m1").with_wal_mark("new");
        let all = ["m1", "m2", "m3"];
        for (what, m3, listed, revision, is_old) in [
            ("restored too", restored(50), 3, 50, false),
            ("stopped", stopped_member(), 2, 50, false),
            ("unreachable", unreachable_member(), 2, 50, false),
            ("hung", unresponsive_member().with_pid(7), 2, 50, true),
            ("not listed", restored(50), 2, 50, true),
            ("other cluster", restored(50).with_cluster_id(EtcdId(9)), 3, 50, true),
            ("old revision", running_member(100).without_host_readings(), 3, 50, true),
            ("old WAL in sync", restored(120).with_wal_mark("wal-m3"), 3, 120, false),
            ("old WAL", running_member(120).with_wal_mark("wal-m3"), 3, 120, true),
        ] {
            let case =
                empty_case().with_members(&all[..2], &restored(revision)).with_member("m3", m3);
            let read = quorum_read_of(&all[..listed], revision);
            let previous = case.observed.as_ref().unwrap();
            let found = NewHistory { read: &read, previous, evidence: &case.evidence };
            let old: Vec<_> = found.running_old_members().map(MemberName::as_str).collect();
            assert_eq!(old, &["m3"][..usize::from(is_old)], "{what}");
            assert_eq!(found.omitted_members().count(), 3 - listed, "{what}");
        }
    }
}
