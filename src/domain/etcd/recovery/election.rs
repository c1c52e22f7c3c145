//! Decides which stopped members can be started while the cluster has no leader, so that the election loses no writes.
//!
//! Raft elects a member with every acknowledged write only if no voter has lost data. A voter restored to an older
//! state breaks this invisibly, and a write may then exist in only one log. No member votes for a shorter log than its
//! own, so members that may lack entries are started only while they are fewer than a quorum. The rest start once there
//! is a leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// The position of a log's last entry. Ordered as raft compares logs: by term, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The term of its last entry.
    pub term: i64,
    /// That entry's index.
    pub index: i64,
}

/// The state of a leaderless cluster's voters, by name.
#[derive(Clone, Debug, Default)]
pub struct Election<'a> {
    /// The number of voters.
    pub voters: usize,
    /// The end of each log that could be read.
    pub logs: BTreeMap<&'a str, LogEnd>,
    /// The voters that may be running, and so may vote.
    pub running: BTreeSet<&'a str>,
    /// The running voters that answer.
    pub serving: BTreeSet<&'a str>,
    /// The voters whose host reported a suspended process or a disk stall before any member was started.
    pub hanging: BTreeSet<&'a str>,
    /// The voters that are down and are to be started.
    pub down: BTreeSet<&'a str>,
    /// The voters that are seen to have every write known to be acknowledged.
    pub complete: BTreeSet<&'a str>,
    /// The voters that may have writes beyond those known to be acknowledged. The election must not discard them.
    pub possibly_ahead: BTreeSet<&'a str>,
}

/// Why a member cannot be started yet: it could help to elect a leader that lacks writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartRefusal<'a> {
    /// The member whose writes could be lost. `None` if the writes at risk are those known to be acknowledged.
    pub holder: Option<&'a str>,
    /// True if the members that are running or start before this one are enough to elect a leader. This member may then
    /// start after that election.
    pub may_start_after_election: bool,
}

impl<'a> Election<'a> {
    /// Checks that starting `member`, and all down members that come before it in the start order, cannot elect a
    /// leader that lacks writes. Members with more recent logs come first, so removing a member from `down` never
    /// causes another to be refused.
    pub fn check_safe_to_start(&self, member: &'a str) -> Result<(), StartRefusal<'a>> {
        let mut start_order: Vec<&str> =
            self.down.iter().copied().filter(|voter| *voter != member).collect();
        start_order.push(member);
        start_order.sort_by_key(|voter| {
            (Reverse((self.complete.contains(voter), self.logs.get(voter))), *voter)
        });
        // A log that could not be read may be the most recent. Move such members forward in the start order, to just
        // after the first member.
        start_order[1..].sort_by_key(|voter| self.logs.contains_key(voter));
        let mut voting = self.running.clone();
        let mut refusal = None;
        for voter in start_order {
            let mut voting_after_start = voting.clone();
            voting_after_start.insert(voter);
            refusal = refusal.or_else(|| {
                let mut holders =
                    [None].into_iter().chain(self.possibly_ahead.iter().copied().map(Some));
                let holder = holders.find(|holder| {
                    self.could_outvote_holder(*holder, voter, &voting_after_start)
                })?;
                Some(StartRefusal {
                    holder,
                    may_start_after_election: voting
                        .iter()
                        .filter(|voter| !self.is_hung_vote_ignored(voter))
                        .count()
                        > self.voters / 2,
                })
            });
            if voter == member {
                break;
            }
            voting = voting_after_start;
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Whether `voter` is hung and can be left out when counting the votes that could discard writes. This applies only
    /// to writes that are not known to be acknowledged, and only while a serving member has the most recent log.
    ///
    /// A leader that loses its quorum usually has an unacknowledged entry that the others lack, so counting a hung
    /// member's vote would block every other start. Being unresponsive does not make a member hung: a member restarted
    /// without a quorum does not answer, but votes.
    fn is_hung_vote_ignored(&self, voter: &str) -> bool {
        let latest_log = self.logs.values().max();
        let has_latest_log = |voter: &&str| {
            self.complete.contains(voter)
                && latest_log.is_some()
                && self.logs.get(voter) == latest_log
        };
        self.hanging.contains(voter)
            && !self.serving.contains(voter)
            && self.serving.iter().any(has_latest_log)
    }

    /// Whether `starting` lacks the writes of `holder`, and the members in `voting` that lack them form a majority.
    /// With no `holder`, this is about the writes that are known to be acknowledged.
    fn could_outvote_holder(
        &self,
        holder: Option<&str>,
        starting: &str,
        voting: &BTreeSet<&str>,
    ) -> bool {
        let lacks_writes = |voter: &str| match holder {
            None => !self.complete.contains(voter),
            Some(holder) => {
                let both = self.logs.get(voter).zip(self.logs.get(holder));
                voter != holder && both.is_none_or(|(voter_log, holder_log)| voter_log < holder_log)
            }
        };
        let could_vote_against = |voter: &str| {
            lacks_writes(voter) && (holder.is_none() || !self.is_hung_vote_ignored(voter))
        };
        lacks_writes(starting)
            && voting.iter().filter(|voter| could_vote_against(voter)).count() > self.voters / 2
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const VOTER_NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    /// An election in which all voters are down, with logs that end at these indexes.
    fn all_down_election(indexes: &[i64]) -> Election<'static> {
        let ends = indexes.iter().map(|index| LogEnd { term: 2, index: *index });
        let logs: BTreeMap<_, _> = VOTER_NAMES.into_iter().zip(ends).collect();
        let all: BTreeSet<_> = logs.keys().copied().collect();
        let (down, whole, heeded) = (all.clone(), all.clone(), all);
        Election {
            voters: indexes.len(),
            logs,
            down,
            complete: whole,
            possibly_ahead: heeded,
            ..Election::default()
        }
    }

    fn startable_members(election: &Election<'static>) -> String {
        election
            .down
            .iter()
            .copied()
            .filter(|one| election.check_safe_to_start(one).is_ok())
            .collect()
    }

    /// Covers requirements E7, E19 (tests/README.md).
    #[test]
    fn lagging_majority_waits_for_leader() {
        assert_eq!(startable_members(&all_down_election(&[5, 5, 5])), "abc");
        assert_eq!(startable_members(&all_down_election(&[4, 5, 5])), "abc");
        let mut election = all_down_election(&[3, 4, 5]);
        assert_eq!(startable_members(&election), "bc");
        assert_eq!(
            election.check_safe_to_start("a"),
            Err(StartRefusal { holder: Some("c"), may_start_after_election: true })
        );
        election.down.remove("b");
        assert_eq!(startable_members(&election), "ac", "one that does not start makes room");
        election.down = ["a", "b"].into();
        assert_eq!(
            election.check_safe_to_start("a"),
            Err(StartRefusal { holder: Some("c"), may_start_after_election: false })
        );
        election.possibly_ahead.remove("c");
        assert_eq!(startable_members(&election), "ab", "it was given up");
        election.complete.clear();
        assert_eq!(
            election.check_safe_to_start("a"),
            Err(StartRefusal { holder: None, may_start_after_election: false })
        );
    }

    /// Covers requirements E7, E19 (tests/README.md).
    #[test]
    fn later_and_unread_logs_start_early() {
        let mut election = all_down_election(&[9, 9, 5]);
        election.logs.insert("c", LogEnd { term: 3, index: 5 });
        assert_eq!(startable_members(&election), "ac");
        election.logs.remove("c");
        assert_eq!(startable_members(&election), "ac");
        election.down.remove("c");
        election.running.insert("c");
        assert_eq!(startable_members(&election), "a");
    }

    /// Covers requirements E7, E19 (tests/README.md).
    #[test]
    fn hung_vote_counts_without_best_log() {
        let mut election = Election {
            running: ["a", "b"].into(),
            down: ["c"].into(),
            ..all_down_election(&[9, 4, 8])
        };
        election.serving.insert("a");
        assert_eq!(startable_members(&election), "", "it is only silent");
        election.hanging.insert("b");
        for (serving, expected) in [(&["a"][..], "c"), (&["b"], ""), (&[], ""), (&["a", "b"], "")] {
            election.serving = serving.iter().copied().collect();
            assert_eq!(startable_members(&election), expected, "{serving:?}");
        }
        (election.serving, election.complete) = (["a"].into(), ["a"].into());
        assert_eq!(
            startable_members(&election),
            "",
            "it may wake up, and both lack what was acknowledged"
        );
    }

    proptest! {
        /// Covers requirements E7, E19 (tests/README.md).
        #[test]
        fn started_quorum_elects_longest_log(
            indexes in prop::collection::vec(0..4_i64, 1..=5), fails in 0..5_usize,
        ) {
            let mut election = all_down_election(&indexes);
            let (all, quorum) = (startable_members(&election), indexes.len() / 2 + 1);
            prop_assert!(all.len() >= quorum);
            election.down.remove(VOTER_NAMES[fails]);
            let rest = startable_members(&election);
            prop_assert!(all.replace(VOTER_NAMES[fails], "").chars().all(|one| rest.contains(one)));
            let best = election.logs.values().max().unwrap();
            for up in [all, rest] {
                let lag = election.logs.iter().filter(|(name, end)| up.contains(*name) && *end < best);
                prop_assert!(lag.count() < quorum);
            }
        }
    }
}
