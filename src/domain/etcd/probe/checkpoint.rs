//! Recognises a history by the hash of its keys, which needs no access to the members' hosts.
//!
//! A cluster that restarts empty gets its old IDs again, and may pass the old revision and term unobserved. It does
//! not get the old keys: at a revision that was hashed before, it has another hash.

use serde::{Deserialize, Serialize};

use crate::{base::time::Time, etcd::health::corruption::StoreHash};

/// A hash on which a majority of the voters agreed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCheckpoint {
    /// When the cluster was last seen at the hashed revision.
    pub at: Time,
    /// The hash.
    pub hash: StoreHash,
    /// The etcd version that computed it. Another version may hash the same keys differently.
    pub version: String,
}

/// The hashes that a majority of the voters reported in one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryHashes {
    /// The hash at the stored checkpoint's revision. `None` if there is none, or if that revision is compacted.
    pub earlier: Option<StoreHash>,
    /// The next checkpoint, at the revision of this probe's linearizable read.
    pub latest: HistoryCheckpoint,
}

impl HistoryCheckpoint {
    /// Whether `hashes` are of another history. Equal keys hash differently after a later compaction, which therefore
    /// proves nothing. But a compaction is never undone.
    pub(crate) fn is_contradicted_by(&self, hashes: &HistoryHashes) -> bool {
        let stored = self.hash;
        hashes.earlier.filter(|rehashed| rehashed.revision == stored.revision).is_some_and(
            |rehashed| {
                let is_comparable = rehashed.compact_revision == stored.compact_revision
                    && hashes.latest.version == self.version;
                (is_comparable && rehashed.hash != stored.hash)
                    || rehashed.compact_revision.max(0) < stored.compact_revision
            },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_comparable_hashes_contradict() {
        let hash = StoreHash { revision: 100, compact_revision: 50, hash: 1 };
        let known = HistoryCheckpoint { at: Time(0), hash, version: "3.5.16".into() };
        let other = StoreHash { hash: 2, ..hash };
        for (what, earlier, version, expected) in [
            ("same", Some(hash), "3.5.16", false),
            ("other keys", Some(other), "3.5.16", true),
            ("upgraded", Some(other), "3.6.1", false),
            ("compacted since", Some(StoreHash { compact_revision: 90, ..other }), "3.5.16", false),
            ("compacted away", None, "3.5.16", false),
            ("never compacted", Some(StoreHash { compact_revision: -1, ..other }), "3.6.1", true),
            ("another checkpoint", Some(StoreHash { revision: 90, ..other }), "3.5.16", false),
        ] {
            let latest = HistoryCheckpoint { version: version.into(), ..known.clone() };
            let hashes = HistoryHashes { earlier, latest };
            assert_eq!(known.is_contradicted_by(&hashes), expected, "{what}");
        }
    }
}
