//! Identifies a corrupt member by a majority of hashes.
//!
//! The member ID in a `CORRUPT` alarm is not used, because it can be zero or name a healthy member. The leader has no
//! special weight either, because it may be the corrupt one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    base::{id::MemberName, text},
    rules::{
        action::{CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

/// The hash of a voter's keys at its latest revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHash {
    /// The voter's revision after it applied every committed entry.
    pub revision: i64,
    /// The revision of its last compaction. Equal data has different hashes if this differs.
    pub compact_revision: i64,
    /// The hash.
    pub hash: i64,
}

/// One hash of every voter.
pub type VoterHashes = BTreeMap<MemberName, StoreHash>;

/// Judges two consecutive rounds of hashes. The output's `member` is the corrupt voter, or empty if all voters agree.
///
/// The rounds must be identical. That rules out a write or a compaction between the readings of two voters.
pub fn judge_hashes(first: &VoterHashes, second: &VoterHashes) -> Result<CallSuccess, Failure> {
    if first != second {
        let message = "the voters' hashes changed between two readings, so they cannot be compared";
        return Err(Failure::new(ErrorKind::Moved, message));
    }
    let hashes = text::list(first.iter().map(|(name, store_hash)| {
        let StoreHash { revision, compact_revision, hash } = store_hash;
        format!("{name} has hash {hash} (revision {revision}, compact revision {compact_revision})")
    }));
    let member = outvoted_member(first).map_err(|why| {
        let message = format!(
            "{why}: {hashes}. Save a snapshot of each member, and decide which data to keep"
        );
        Failure::new(ErrorKind::RefusedByGuard, message)
    })?;
    let member = Value::str(member.map_or("", MemberName::as_str));
    let output = Value::map([("member", member), ("hashes", Value::str(hashes))]);
    Ok(CallSuccess { output, changed: false })
}

/// The only voter that differs from a majority. `None` if all agree, and an error if the hashes do not settle it.
fn outvoted_member(hashes: &VoterHashes) -> Result<Option<&MemberName>, String> {
    if hashes.len() < 2 {
        return Err("There is no second voter to compare with".into());
    }
    let count_equal = |hash: &StoreHash| hashes.values().filter(|other| *other == hash).count();
    let Some(majority) = hashes.values().find(|hash| count_equal(hash) > hashes.len() / 2) else {
        return Err("No majority of the voters has the same data".into());
    };
    let mut dissenters = hashes.iter().filter(|(_, hash)| *hash != majority);
    let Some((name, outvoted)) = dissenters.next() else { return Ok(None) };
    if dissenters.next().is_some() {
        Err("More than one voter differs from the majority".into())
    } else if outvoted.revision > majority.revision {
        Err(format!("{name} is ahead of the majority, so it may have writes that the others lost"))
    } else if outvoted.revision == majority.revision
        && outvoted.compact_revision != majority.compact_revision
    {
        Err(format!("{name} was compacted at another revision, so its hash cannot be compared"))
    } else {
        Ok(Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: StoreHash = StoreHash { revision: 100, compact_revision: 50, hash: 1 };
    const BAD: StoreHash = StoreHash { hash: 2, ..GOOD };

    fn round(hashes: &[StoreHash]) -> VoterHashes {
        let names = ["m1", "m2", "m3", "m4", "m5"].map(MemberName::from);
        names.into_iter().zip(hashes.iter().copied()).collect()
    }

    #[test]
    fn majority_names_sole_dissenter() {
        let behind = StoreHash { revision: 99, compact_revision: 40, ..BAD };
        let cases: [(&[StoreHash], &str); 5] = [
            (&[BAD, GOOD, GOOD], "m1"),
            (&[GOOD, GOOD, behind], "m3"),
            (&[GOOD, BAD, GOOD, GOOD, GOOD], "m2"),
            (&[GOOD, GOOD, GOOD], ""),
            (&[GOOD, GOOD], ""),
        ];
        for (hashes, expected) in cases {
            let output = judge_hashes(&round(hashes), &round(hashes)).unwrap().output;
            assert_eq!(output.get("member").and_then(Value::as_str), Some(expected), "{hashes:?}");
        }
    }

    #[test]
    fn unclear_hashes_are_refused() {
        let cases: [(&[StoreHash], &str); 7] = [
            (&[GOOD], "no second voter"),
            (&[GOOD, BAD], "No majority"),
            (&[GOOD, BAD, StoreHash { hash: 3, ..GOOD }], "No majority"),
            (&[GOOD, GOOD, BAD, BAD], "No majority"),
            (&[GOOD, GOOD, GOOD, BAD, BAD], "More than one"),
            (&[GOOD, GOOD, StoreHash { revision: 101, ..BAD }], "m3 is ahead"),
            (&[GOOD, GOOD, StoreHash { compact_revision: 40, ..BAD }], "m3 was compacted"),
        ];
        for (hashes, expected) in cases {
            let failure = judge_hashes(&round(hashes), &round(hashes)).unwrap_err();
            assert_eq!(failure.kind, ErrorKind::RefusedByGuard);
            assert!(failure.message.contains(expected), "{}", failure.message);
        }
    }

    #[test]
    fn difference_must_be_seen_twice() {
        let failure = judge_hashes(&round(&[GOOD, GOOD, BAD]), &round(&[GOOD; 3])).unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Moved);
    }
}
