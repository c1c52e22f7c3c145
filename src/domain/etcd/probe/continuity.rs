//! Recognises a cluster with a different history when it answers again, by its voters' IDs.
//!
//! The cluster ID is not enough: a member started alone on an empty directory can get the old cluster ID.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::id::EtcdId;

/// A cluster's identity, independent of its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The cluster ID.
    pub cluster_id: EtcdId,
    /// The voters' member IDs.
    pub voters: BTreeSet<EtcdId>,
}

impl ClusterIdentity {
    /// Whether the cluster that answers in this probe (`current`) descends from `self` and not from `managed`.
    /// `managed` is the cluster that quorate manages. `self` is one with a different history that was seen earlier at
    /// the same addresses.
    ///
    /// False if `self` had the cluster ID and all voter IDs of `managed`. The two are then one raft group, in which one
    /// history overwrites the other.
    pub fn is_continued_by(&self, current: &Self, managed: &Self) -> bool {
        if current.cluster_id != self.cluster_id {
            return false;
        }
        let mut only_in_managed = managed.voters.difference(&self.voters).peekable();
        self.cluster_id != managed.cluster_id
            || (only_in_managed.peek().is_some()
                && !only_in_managed.any(|id| current.voters.contains(id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_identity<const N: usize>(cluster: u64, voters: [u64; N]) -> ClusterIdentity {
        ClusterIdentity { cluster_id: EtcdId(cluster), voters: voters.map(EtcdId).into() }
    }

    /// Covers requirements E4, E7 (tests/README.md).
    #[test]
    fn recognises_foreign_history_by_members() {
        let ours = cluster_identity(1, [1, 2, 3]);
        for (other, now, expected) in [
            (cluster_identity(1, [1]), cluster_identity(1, [1]), true),
            (cluster_identity(1, [9]), cluster_identity(1, [9, 8]), true),
            (cluster_identity(2, [1, 2, 3]), cluster_identity(2, [1, 2, 3]), true),
            (cluster_identity(1, [1]), cluster_identity(1, [1, 2, 3]), false),
            (cluster_identity(1, [1]), cluster_identity(1, [7, 3]), false),
            (cluster_identity(2, [9]), cluster_identity(1, [1, 2, 3]), false),
            (cluster_identity(1, [1, 2, 3]), cluster_identity(1, [1, 2, 3]), false),
        ] {
            assert_eq!(other.is_continued_by(&now, &ours), expected, "{other:?}, {now:?}");
        }
    }
}
