//! A doubt about a cluster's history: it was seen to serve data that may not continue what quorate last saw.
//!
//! Most signs of that disappear as clients write, so the doubt is journalled and outlasts them. `verdict::lineage`
//! finds the signs, and `journal::doubts` says how a doubt ends.

use serde::{Deserialize, Serialize};

use super::{
    continuity::ClusterIdentity,
    evidence::{DataState, EtcdEvidence, LastKnownState, QuorumRead},
};
use crate::base::{id::MemberName, time::Time};

/// The evidence that a cluster does not continue the known history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DoubtSign {
    /// A linearizable read had a lower revision than an earlier one.
    LowerRevision,
    /// A linearizable read had a lower raft term than an earlier one.
    LowerTerm,
    /// A majority of the voters has its old IDs, but new WAL directories.
    NewWals,
    /// A majority of the voters has other keys at a revision that was hashed before.
    OtherHash,
    /// The raft log cannot be a continuation of the old one.
    OtherLog,
    /// No voter has its old data, and the cluster ID has changed.
    OtherClusterId,
    /// No voter has its old data, and at least half of the previous voters are gone.
    ExcludesHalf,
    /// It was restored without a voter that still has its data.
    ExcludesVoterWithData,
    /// It was restored without at least half of the voters, which cannot be checked.
    ExcludesUncheckedVoters,
    /// The only old voters left did not follow the leader at the last read, as after `--force-new-cluster` on one.
    Lagging,
    /// It descends from a cluster that was not trusted, or its data cannot be checked.
    Unconfirmed,
}

impl DoubtSign {
    /// The evidence as a clause about the cluster.
    pub fn describe(self) -> &'static str {
        match self {
            Self::LowerRevision => "its revision went backwards",
            Self::LowerTerm => "its raft term went backwards",
            Self::NewWals => "most voters vote under their old IDs on new data directories",
            Self::OtherHash => "its keys at an earlier revision are not those that it had then",
            Self::OtherLog => "its raft log does not continue the old log",
            Self::OtherClusterId => "it has a different cluster ID",
            Self::ExcludesHalf => "it excludes at least half of the previous voters",
            Self::ExcludesVoterWithData => "it excludes a voter that still has the old data",
            Self::ExcludesUncheckedVoters => {
                "the voters that it excludes cannot be checked and may still be serving"
            }
            Self::Lagging => "it continues from members that lagged",
            Self::Unconfirmed => "nothing confirms that it runs on the old data",
        }
    }
}

/// A cluster that was seen to serve a history other than the known one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryDoubt {
    /// The evidence.
    pub sign: DoubtSign,
    /// When the doubt arose.
    pub since: Time,
    /// When the former history was last seen.
    pub last_seen: Time,
    /// The former history's revision at that time.
    pub last_revision: i64,
    /// The doubted cluster.
    pub cluster: ClusterIdentity,
    /// Its revision when the doubt arose.
    pub revision: i64,
    /// Whether most of the former voters were seen without their WAL directories. Only then does a return of those
    /// directories show that the former history is back, because a disk that is rolled back keeps them.
    pub has_new_wals: bool,
}

impl HistoryDoubt {
    /// The doubt that `sign` raises about the cluster of `read`.
    pub(crate) fn new(
        sign: DoubtSign,
        read: &QuorumRead,
        evidence: &EtcdEvidence,
        last_known: &LastKnownState,
        now: Time,
    ) -> Self {
        // Hashes are not compared in every probe, so the reads since the checkpoint may be of the new history.
        let checkpoint = last_known.checkpoint.as_deref().filter(|_| sign == DoubtSign::OtherHash);
        let (last_seen, last_revision) = checkpoint
            .map_or((last_known.at, last_known.quorum_read.revision), |it| {
                (it.at, it.hash.revision)
            });
        Self {
            sign,
            since: now,
            last_seen,
            last_revision,
            cluster: read.cluster_identity(),
            revision: read.revision,
            has_new_wals: last_known
                .is_majority(|name| last_known.has_same_wal(evidence, name) == Some(false)),
        }
    }

    /// Whether the doubt applies to the cluster of `read`. It does not if the former cluster answers again.
    pub(crate) fn applies_to(
        &self,
        read: &QuorumRead,
        evidence: &EtcdEvidence,
        last_known: &LastKnownState,
    ) -> bool {
        let former = last_known.quorum_read.cluster_identity();
        if read.cluster_id != former.cluster_id {
            return true;
        }
        if self.cluster.cluster_id != former.cluster_id
            || !former.voters.is_subset(&self.cluster.voters)
        {
            return self.cluster.is_continued_by(&read.cluster_identity(), &former);
        }
        // The two histories have the same IDs, so only the data directories tell them apart.
        !(self.has_new_wals
            && last_known.is_majority(|name| last_known.has_same_wal(evidence, name) == Some(true)))
    }
}

impl LastKnownState {
    /// Whether a member has the WAL directory that it last served with. `None` if unknown.
    pub(crate) fn has_same_wal(&self, evidence: &EtcdEvidence, name: &MemberName) -> Option<bool> {
        let (known, data) =
            (self.wal_identities.get(name)?, evidence.members.get(name)?.data.value()?);
        Some(data.state == DataState::Present && data.wal_identity.as_ref()? == known)
    }

    fn is_majority(&self, predicate: impl Fn(&MemberName) -> bool) -> bool {
        let voters = || self.quorum_read.voters();
        voters().filter(|(name, _)| predicate(name)).count() > voters().count() / 2
    }
}
