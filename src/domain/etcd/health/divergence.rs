//! Decides from the voters' hashes which of them a backup may come from.
//!
//! Unlike `corruption`, this works while clients write and some voters are down, and it justifies no repair.

use std::collections::BTreeMap;

use super::corruption::{StoreHash, VoterHashes};
use crate::{
    base::{
        id::{EtcdId, MemberName},
        text,
    },
    rules::{
        action::{CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

/// The voters that are compared, with their IDs.
pub type ComparedVoters = BTreeMap<MemberName, EtcdId>;

/// The revision at which to hash each voter, given its revisions at two consecutive linearizable reads.
///
/// Voters with the same history get the same revision. One that lacks a revision which a majority had before, or had
/// one which a majority lacks afterwards, gets its own.
pub fn revisions_to_hash(reads: &[(i64, i64)]) -> Vec<i64> {
    let median = |mut revisions: Vec<i64>| {
        revisions.sort_unstable();
        revisions.get(revisions.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    };
    let (first_reads, second_reads) = reads.iter().copied().unzip();
    let (median_first, median_second) = (median(first_reads), median(second_reads));
    let revision_for_voter = |&(first, second): &(i64, i64)| {
        if first > median_second { first } else { second.min(median_first) }
    };
    reads.iter().map(revision_for_voter).collect()
}

/// Whether every voter that was hashed has the same data.
pub fn is_unanimous(hashes: &VoterHashes) -> bool {
    hashes.values().all(|hash| Some(hash) == hashes.values().next())
}

/// Judges two rounds of hashes. A difference counts only if both show it, because a compaction can fall into one.
pub fn judge_rounds(
    voters: &ComparedVoters,
    first: &VoterHashes,
    second: &VoterHashes,
) -> Result<CallSuccess, Failure> {
    let differ = |a: &MemberName, b: &MemberName| {
        [first, second]
            .iter()
            .all(|round| round.get(a).zip(round.get(b)).is_some_and(is_other_data))
    };
    let majority = [second, first].into_iter().find_map(|round| majority_of(round, voters.len()));
    let Some(majority) = majority else {
        if second.keys().any(|a| second.keys().any(|b| differ(a, b))) {
            let hashes = second.iter().map(|(name, store_hash)| {
                format!("{name} has hash {} at revision {}", store_hash.hash, store_hash.revision)
            });
            let message = format!(
                "the voters hold different data, and no majority agrees: {}. Save a snapshot of each member with \
                 `etcdctl snapshot save`, and decide which data to keep",
                text::list(hashes)
            );
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
        return Ok(uncompared("too few of them gave a comparable hash"));
    };
    let excluded: Vec<_> = voters.keys().filter(|name| !majority.contains(name)).collect();
    let (divergent, unknown): (Vec<&MemberName>, Vec<_>) =
        excluded.iter().copied().partition(|name| majority.iter().any(|other| differ(name, other)));
    let warn = |names: &[&MemberName], verb: &str| {
        let list = (!names.is_empty()).then(|| text::list(names))?;
        Some(format!("The data of {list} {verb} that of the majority, and is not backed up."))
    };
    let warnings = [warn(&divergent, "differs from"), warn(&unknown, "could not be compared with")];
    let warnings: Vec<_> = warnings.into_iter().flatten().collect();
    let ids = divergent.iter().filter_map(|name| voters.get(*name));
    Ok(output([
        ("compared", Value::Bool(true)),
        ("excluded", Value::list(excluded.iter().map(|name| Value::str(name.as_str())).collect())),
        ("divergent_ids", Value::list(ids.map(|id| Value::str(id.to_string())).collect())),
        ("warning", Value::str(warnings.join(" "))),
    ]))
}

/// The result if nothing is known about the voters' data. An unchecked backup is better than none.
pub fn uncompared(why: &str) -> CallSuccess {
    output([
        ("compared", Value::Bool(false)),
        ("excluded", Value::list(Vec::new())),
        ("divergent_ids", Value::list(Vec::new())),
        (
            "warning",
            Value::str(format!("The voters' data was not compared: {}", text::sentence(why))),
        ),
    ])
}

fn output(fields: [(&str, Value); 4]) -> CallSuccess {
    CallSuccess { output: Value::map(fields), changed: false }
}

/// Whether two hashes prove different data. Equal data has different hashes after different compactions.
fn is_other_data((a, b): (&StoreHash, &StoreHash)) -> bool {
    a.revision != b.revision || (a.compact_revision == b.compact_revision && a.hash != b.hash)
}

/// The voters that share a hash, if they are more than half of all `voters`.
fn majority_of(round: &VoterHashes, voters: usize) -> Option<Vec<&MemberName>> {
    let sharing = |hash: &StoreHash| {
        round.iter().filter(|(_, other)| *other == hash).map(|(name, _)| name).collect::<Vec<_>>()
    };
    round.values().map(sharing).find(|names| names.len() > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: StoreHash = StoreHash { revision: 100, compact_revision: 50, hash: 1 };
    const BAD: StoreHash = StoreHash { hash: 2, ..GOOD };
    const COMPACTED: StoreHash = StoreHash { compact_revision: 90, ..BAD };

    /// Judges the hashes of the first of three voters. Returns how many are excluded and divergent, if compared.
    fn judge(first: &[StoreHash], second: &[StoreHash]) -> Result<Option<[usize; 2]>, ErrorKind> {
        let names = ["m1", "m2", "m3"].map(MemberName::from);
        let round =
            |hashes: &[StoreHash]| names.iter().cloned().zip(hashes.iter().copied()).collect();
        let voters = names.iter().cloned().zip((1..).map(EtcdId)).collect();
        let output =
            judge_rounds(&voters, &round(first), &round(second)).map_err(|it| it.kind)?.output;
        let count = |field| output.get(field).and_then(Value::as_list).unwrap().len();
        let is_compared = output.get("compared") == Some(&Value::Bool(true));
        Ok(is_compared.then(|| [count("excluded"), count("divergent_ids")]))
    }

    #[test]
    fn only_the_majority_is_backed_up() {
        let ahead = StoreHash { revision: 101, ..GOOD };
        for (hashes, expected) in [
            (&[GOOD, GOOD, GOOD][..], Ok(Some([0, 0]))),
            (&[BAD, GOOD, GOOD], Ok(Some([1, 1]))),
            (&[GOOD, GOOD, ahead], Ok(Some([1, 1]))),
            (&[GOOD, GOOD, COMPACTED], Ok(Some([1, 0]))),
            (&[GOOD, GOOD], Ok(Some([1, 0]))),
            (&[GOOD, COMPACTED], Ok(None)),
            (&[GOOD], Ok(None)),
            (&[GOOD, BAD], Err(ErrorKind::Conflict)),
        ] {
            assert_eq!(judge(hashes, hashes), expected, "{hashes:?}");
        }
    }

    #[test]
    fn one_round_proves_no_divergence() {
        assert_eq!(judge(&[GOOD, GOOD, BAD], &[GOOD; 3]), Ok(Some([0, 0])));
        assert_eq!(judge(&[GOOD, GOOD, COMPACTED], &[GOOD, GOOD, BAD]), Ok(Some([1, 0])));
    }

    #[test]
    fn writes_do_not_separate_equal_voters() {
        assert_eq!(revisions_to_hash(&[(10, 14), (12, 13), (13, 20)]), [12, 12, 12]);
        assert_eq!(revisions_to_hash(&[(7, 7), (10, 10), (10, 10)]), [7, 10, 10]);
        assert_eq!(revisions_to_hash(&[(15, 15), (10, 10), (10, 10)]), [15, 10, 10]);
    }
}
