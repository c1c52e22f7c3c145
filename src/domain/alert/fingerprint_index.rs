//! Looks up an alert's row ID by its fingerprint.
//!
//! This is the only hash table in `domain`. It is never iterated, so its order cannot affect results. With a million
//! fingerprints, a tree took over a microsecond per lookup. The cost is that one delivery waits for a rehash each time
//! the table doubles.

use std::collections::BTreeSet;

/// A map from fingerprints to row IDs.
#[derive(Clone, Debug, Default)]
pub(super) struct FingerprintIndex {
    #[expect(clippy::disallowed_types, reason = "it is never walked")]
    first: std::collections::HashMap<u64, i64>,
    /// Entries whose fingerprint collided with one in `first`.
    collisions: BTreeSet<(u64, i64)>,
}

impl FingerprintIndex {
    pub(super) fn reserve(&mut self, more: usize) {
        self.first.reserve(more);
    }

    pub(super) fn insert(&mut self, fingerprint: u64, id: i64) {
        if *self.first.entry(fingerprint).or_insert(id) != id {
            self.collisions.insert((fingerprint, id));
        }
    }

    pub(super) fn remove(&mut self, fingerprint: u64, id: i64) {
        if !self.collisions.remove(&(fingerprint, id)) {
            self.first.remove(&fingerprint);
        }
    }

    pub(super) fn row_ids(&self, fingerprint: u64) -> impl Iterator<Item = i64> {
        let collided = self.collisions.range((fingerprint, i64::MIN)..=(fingerprint, i64::MAX));
        self.first.get(&fingerprint).copied().into_iter().chain(collided.map(|(_, id)| *id))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn colliding_fingerprints_stay_independent(
            turns in prop::collection::vec((0..2_u64, 0..4_i64), 0..40),
        ) {
            let (mut prints, mut held) = (FingerprintIndex::default(), BTreeSet::new());
            for (print, id) in turns {
                if held.remove(&(print, id)) {
                    prints.remove(print, id);
                } else {
                    held.insert((print, id));
                    prints.insert(print, id);
                }
                let mut found: Vec<_> = (0..2).flat_map(|of| prints.row_ids(of).map(move |id| (of, id))).collect();
                found.sort_unstable();
                prop_assert!(found.iter().eq(&held));
            }
        }
    }
}
