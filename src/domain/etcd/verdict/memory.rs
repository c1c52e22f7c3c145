//! Checks whether a voter still has the data that it voted with.
//!
//! Raft is safe only while it does. A voter that lost its data can elect a lagging member, which overwrites
//! acknowledged writes.

use crate::{
    base::id::MemberName,
    etcd::probe::evidence::{LastKnownState, MemberEvidence, QuorumRead},
};

/// A voter's current readings, compared with the stored state from when it was last healthy.
pub(super) struct VoterHistoryCheck<'a> {
    readings: &'a MemberEvidence,
    /// The revision of the last linearizable read.
    last_read_revision: i64,
    /// Whether the voter's WAL directory is a different one than when it was last healthy.
    has_new_wal_directory: bool,
    /// Whether its ID was seen as a voter of a cluster with a different history.
    was_in_foreign_cluster: bool,
    /// Whether its revision was seen to go backwards on the same directory, as after a disk rollback.
    was_rolled_back: bool,
}

impl<'a> VoterHistoryCheck<'a> {
    /// Compares the readings with `last_known`. `is_rebuilt` means that the cluster was rebuilt since.
    pub(super) fn compare(
        name: &MemberName,
        readings: &'a MemberEvidence,
        last_known: &LastKnownState,
        member_list: Option<&QuorumRead>,
        is_rebuilt: bool,
    ) -> Self {
        let id = |member_list: &QuorumRead| member_list.members.get(name).map(|listed| listed.id);
        let wal_identity = readings.data.value().and_then(|data| data.wal_identity.as_ref());
        let is_other_wal = last_known
            .wal_identities
            .get(name)
            .zip(wal_identity)
            .is_some_and(|(known, wal_identity)| known != wal_identity);
        let is_same_member = !is_rebuilt && id(&last_known.quorum_read) == member_list.and_then(id);
        let has_new_wal_directory = is_same_member && is_other_wal;
        Self {
            readings,
            last_read_revision: last_known.quorum_read.revision,
            has_new_wal_directory,
            was_in_foreign_cluster: last_known.was_in_foreign_cluster(name),
            was_rolled_back: is_same_member
                && wal_identity.is_some()
                && last_known.has_revision_regressed(name),
        }
    }

    /// Why a running voter counts as having lost its data, if it does. An example is a recreated volume under the old
    /// member ID.
    ///
    /// - Its revision is 1 although the cluster was further: its store is empty.
    /// - It runs on a different directory than when it was last healthy, and has not reached the revision of the last
    ///   linearizable read. With that revision, the directory was only moved or copied. A lower one is not enough,
    ///   because an emptied member may have been written to again.
    ///
    /// A different directory proves nothing about a stopped member, since it may hold a copy. A new directory is also
    /// expected for a member that was added again under a new ID, and for the survivor of a rebuild, even with its old
    /// ID.
    pub(super) fn data_loss_reason(
        &self,
        revision: Option<i64>,
        has_sign_of_life: bool,
    ) -> Option<String> {
        let last_revision = self.last_read_revision;
        if revision == Some(1) && last_revision > 1 {
            return Some(format!(
                "its store is empty, but the cluster reached revision {last_revision}"
            ));
        }
        let is_running = matches!(self.readings.process.value(), Some(Some(_))) || has_sign_of_life;
        let caught_up = revision.is_some_and(|revision| revision >= last_revision && revision > 1);
        (is_running && self.has_new_wal_directory && !caught_up)
            .then(|| self.describe_with_revisions("its data directory was recreated", revision))
    }

    /// Why a voter's data may have been restored or recreated, if so. This does not make the voter down, but the
    /// `own-data` safety check then refuses to start it, or to start other members while there is no quorum.
    ///
    /// Data in a new directory is accepted as a copy if it is at exactly the last known revision. A higher revision is
    /// not accepted, because it may come from writes that are not part of the known history.
    pub(super) fn data_replaced_reason(&self, reported: Option<i64>) -> Option<String> {
        let lower_bound =
            self.readings.data.value()?.revision_bounds.map(|(lower_bound, _)| lower_bound);
        let revision = reported.or(lower_bound);
        let is_copy = revision == Some(self.last_read_revision) && !self.was_in_foreign_cluster;
        (self.was_rolled_back || (self.has_new_wal_directory && !is_copy))
            .then(|| self.describe_with_revisions("its data was replaced", revision))
    }

    fn describe_with_revisions(&self, what: &str, revision: Option<i64>) -> String {
        let at = revision.map_or("unknown".into(), |revision| revision.to_string());
        format!("{what} (revision {at}, cluster last seen at {})", self.last_read_revision)
    }
}
