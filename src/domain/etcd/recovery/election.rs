//! Decides which members can be started without a leader, so that the election loses no writes.
//!
//! Raft elects a member with every acknowledged write only if no voter has lost data. A voter restored to an older
//! state breaks this invisibly, and a write may then exist in only one log. No member votes for a shorter log than its
//! own, so members that may lack entries are started only while they are fewer than a quorum. The rest start once there
//! is a leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Where a log ends, in the order in which raft compares two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct End {
    /// The term of its last entry.
    pub term: i64,
    /// That entry's index.
    pub index: i64,
}

/// The voters of a cluster without a leader, by their names.
#[derive(Clone, Debug, Default)]
pub struct Election<'a> {
    /// How many there are.
    pub voters: usize,
    /// The logs that could be read.
    pub logs: BTreeMap<&'a str, End>,
    /// Who may run, and so may vote.
    pub running: BTreeSet<&'a str>,
    /// Who of those answers.
    pub serving: BTreeSet<&'a str>,
    /// Whose process was stopped, or waited for a disk, before anybody was started: its host said so.
    pub hanging: BTreeSet<&'a str>,
    /// Who is down and is to be started.
    pub down: BTreeSet<&'a str>,
    /// Who is seen to have all that is known to be acknowledged.
    pub whole: BTreeSet<&'a str>,
    /// Who may have more than that.
    pub heeded: BTreeSet<&'a str>,
}

/// Why a member is not started now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outvotes<'a> {
    /// Whose writes could be lost; `None`: those that are known to be acknowledged.
    pub holder: Option<&'a str>,
    /// Whether those before it are enough to elect a leader, after which it may be started.
    pub is_next: bool,
}

impl<'a> Election<'a> {
    /// Whether this one may be started beside all that come before it. The better log comes first; so one that drops out
    /// of `down` makes room, and takes nobody's turn away.
    pub fn admits(&self, member: &'a str) -> Result<(), Outvotes<'a>> {
        let mut turns: Vec<&str> = self.down.iter().copied().filter(|one| *one != member).collect();
        turns.push(member);
        turns.sort_by_key(|one| (Reverse((self.whole.contains(one), self.logs.get(one))), *one));
        // an unread log may be the best of all: it follows the best one that is known
        turns[1..].sort_by_key(|one| self.logs.contains_key(one));
        let mut voting = self.running.clone();
        let mut refusal = None;
        for one in turns {
            let mut with = voting.clone();
            with.insert(one);
            refusal = refusal.or_else(|| {
                let mut holders = [None].into_iter().chain(self.heeded.iter().copied().map(Some));
                let holder = holders.find(|holder| self.is_outvoted(*holder, one, &with))?;
                Some(Outvotes {
                    holder,
                    is_next: voting.iter().filter(|one| !self.is_spared(one)).count()
                        > self.voters / 2,
                })
            });
            if one == member {
                break;
            }
            voting = with;
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Whether its vote is left out of the count, for writes that nobody knows to be acknowledged. A leader that loses its
    /// quorum mostly has such an entry; were one that hangs beside it counted, nobody could ever be started in its place.
    /// Silence alone does not show that: a member that was restarted without a quorum is silent, and votes.
    fn is_spared(&self, one: &str) -> bool {
        let best = self.logs.values().max();
        let is_best =
            |one: &&str| self.whole.contains(one) && best.is_some() && self.logs.get(one) == best;
        self.hanging.contains(one)
            && !self.serving.contains(one)
            && self.serving.iter().any(is_best)
    }

    /// Whether `one` is among so many of the voting that lack what the holder has that they need no other vote.
    fn is_outvoted(&self, holder: Option<&str>, one: &str, voting: &BTreeSet<&str>) -> bool {
        let lacks = |voter: &str| match holder {
            None => !self.whole.contains(voter),
            Some(holder) => {
                let both = self.logs.get(voter).zip(self.logs.get(holder));
                voter != holder && both.is_none_or(|(own, other)| own < other)
            }
        };
        let counts = |voter: &str| lacks(voter) && (holder.is_none() || !self.is_spared(voter));
        lacks(one) && voting.iter().filter(|voter| counts(voter)).count() > self.voters / 2
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    /// All are down, and their logs end at these indexes.
    fn of(indexes: &[i64]) -> Election<'static> {
        let ends = indexes.iter().map(|index| End { term: 2, index: *index });
        let logs: BTreeMap<_, _> = NAMES.into_iter().zip(ends).collect();
        let all: BTreeSet<_> = logs.keys().copied().collect();
        let (down, whole, heeded) = (all.clone(), all.clone(), all);
        Election { voters: indexes.len(), logs, down, whole, heeded, ..Election::default() }
    }

    fn started(election: &Election<'static>) -> String {
        election.down.iter().copied().filter(|one| election.admits(one).is_ok()).collect()
    }

    /// Rows: E7, E19.
    #[test]
    fn those_that_lag_wait_for_a_leader_where_they_would_be_a_quorum() {
        assert_eq!(started(&of(&[5, 5, 5])), "abc");
        assert_eq!(started(&of(&[4, 5, 5])), "abc");
        let mut election = of(&[3, 4, 5]);
        assert_eq!(started(&election), "bc");
        assert_eq!(election.admits("a"), Err(Outvotes { holder: Some("c"), is_next: true }));
        election.down.remove("b");
        assert_eq!(started(&election), "ac", "one that does not start makes room");
        election.down = ["a", "b"].into();
        assert_eq!(election.admits("a"), Err(Outvotes { holder: Some("c"), is_next: false }));
        election.heeded.remove("c");
        assert_eq!(started(&election), "ab", "it was given up");
        election.whole.clear();
        assert_eq!(election.admits("a"), Err(Outvotes { holder: None, is_next: false }));
    }

    /// Rows: E7, E19.
    #[test]
    fn a_later_term_counts_more_than_length_and_an_unread_log_may_be_the_best() {
        let mut election = of(&[9, 9, 5]);
        election.logs.insert("c", End { term: 3, index: 5 });
        assert_eq!(started(&election), "ac");
        election.logs.remove("c");
        assert_eq!(started(&election), "ac");
        election.down.remove("c");
        election.running.insert("c");
        assert_eq!(started(&election), "a");
    }

    /// Rows: E7, E19.
    #[test]
    fn one_that_hangs_counts_as_a_vote_unless_the_best_log_answers() {
        let mut election =
            Election { running: ["a", "b"].into(), down: ["c"].into(), ..of(&[9, 4, 8]) };
        election.serving.insert("a");
        assert_eq!(started(&election), "", "it is only silent");
        election.hanging.insert("b");
        for (serving, expected) in [(&["a"][..], "c"), (&["b"], ""), (&[], ""), (&["a", "b"], "")] {
            election.serving = serving.iter().copied().collect();
            assert_eq!(started(&election), expected, "{serving:?}");
        }
        (election.serving, election.whole) = (["a"].into(), ["a"].into());
        assert_eq!(started(&election), "", "it may wake up, and both lack what was acknowledged");
    }

    proptest! {
        /// Rows: E7, E19.
        #[test]
        fn whoever_is_elected_has_the_longest_log_and_somebody_can_be(
            indexes in prop::collection::vec(0..4_i64, 1..=5), fails in 0..5_usize,
        ) {
            let mut election = of(&indexes);
            let (all, quorum) = (started(&election), indexes.len() / 2 + 1);
            prop_assert!(all.len() >= quorum);
            election.down.remove(NAMES[fails]);
            let rest = started(&election);
            prop_assert!(all.replace(NAMES[fails], "").chars().all(|one| rest.contains(one)));
            let best = election.logs.values().max().unwrap();
            for up in [all, rest] {
                let lag = election.logs.iter().filter(|(name, end)| up.contains(*name) && *end < best);
                prop_assert!(lag.count() < quorum);
            }
        }
    }
}
