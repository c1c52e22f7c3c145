//! Checks whether the cluster that a probe has read continues the known history.
//!
//! IDs do not show that, because members that start empty or from a snapshot can get their old ones again. A lower
//! revision does, but only until clients have written past it, and the probes may miss that. So the cluster is also
//! checked against raft's invariants, the voters' WAL directories and the last hash of its keys. Members that are
//! replaced one at a time change none of these for a majority.

use super::is_same_history;
use crate::{
    base::id::MemberName,
    etcd::probe::{
        doubt::{DoubtSign, HistoryDoubt},
        evidence::{DataState, EtcdEvidence, LastKnownState, MemberStatus, QuorumRead},
    },
};

/// How the probed cluster relates to the stored one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lineage {
    /// Nothing shows that the cluster was recreated.
    Unbroken,
    /// The cluster may have been recreated, and the readings that could rule that out are missing.
    Unknown,
    /// The cluster has another history, by this evidence.
    Broken(DoubtSign),
}

impl Lineage {
    /// Compares the cluster that this probe read with `last_known`. One of the open `doubts` may decide.
    pub(crate) fn classify(
        evidence: &EtcdEvidence,
        last_known: &LastKnownState,
        doubts: &[HistoryDoubt],
    ) -> Self {
        let Some(read) = &evidence.quorum_read else { return Self::Unbroken };
        if let Some(doubt) = doubts.iter().find(|it| it.applies_to(read, evidence, last_known)) {
            return Self::Broken(doubt.sign);
        }
        if read.revision < last_known.quorum_read.revision {
            return Self::Broken(DoubtSign::LowerRevision);
        }
        match Self::of_voters(evidence, last_known, read) {
            broken @ Self::Broken(_) => broken,
            undecided @ (Self::Unbroken | Self::Unknown) => {
                sign_of_other_data(evidence, last_known, read).map_or(undecided, Self::Broken)
            }
        }
    }

    /// Judges a cluster by which of the old voters it has, and whether they serve on their old data.
    fn of_voters(evidence: &EtcdEvidence, last_known: &LastKnownState, read: &QuorumRead) -> Self {
        let serving = || serving_voters(evidence, read);
        // If a majority serves on new data with a different raft log, the cluster was recreated, even if a member with
        // the old data follows that majority.
        let on_new_data = serving().filter(|(name, status)| {
            status.revision > last_known.quorum_read.revision
                && has_different_raft_log(status, &last_known.quorum_read)
                && has_old_data(evidence, last_known, name, status) == Some(false)
        });
        if on_new_data.count() > read.voters().count() / 2 {
            return Self::Broken(DoubtSign::OtherLog);
        }
        let furthest = serving().map(|(_, status)| status).max_by_key(|status| status.raft_index);
        // The cluster came up between the status requests and the read.
        if furthest.is_none() && read.cluster_id != last_known.quorum_read.cluster_id {
            return Self::Unknown;
        }
        let if_not_recreated = if only_absent_voters_remain(last_known, read) {
            Self::Broken(DoubtSign::Lagging)
        } else {
            Self::Unbroken
        };
        let Some(sign) =
            furthest.and_then(|status| recreation_evidence(evidence, last_known, read, status))
        else {
            return if_not_recreated;
        };
        let old_data_states =
            || serving().map(|(name, status)| has_old_data(evidence, last_known, name, status));
        if old_data_states().any(|state| state == Some(true)) {
            if_not_recreated
        } else if old_data_states().any(|state| state.is_none()) {
            Self::Unknown
        } else {
            Self::Broken(sign)
        }
    }
}

/// The voters of `read` that answered under their own IDs.
fn serving_voters<'a>(
    evidence: &'a EtcdEvidence,
    read: &'a QuorumRead,
) -> impl Iterator<Item = (&'a MemberName, &'a MemberStatus)> {
    read.voters().filter_map(move |(name, listed)| {
        let status = evidence.members.get(name)?.client.value()?;
        (status.member_id == listed.id).then_some((name, status))
    })
}

/// Evidence that a cluster at or above the last known revision has other data, whichever voters it has.
fn sign_of_other_data(
    evidence: &EtcdEvidence,
    last_known: &LastKnownState,
    read: &QuorumRead,
) -> Option<DoubtSign> {
    let old_read = &last_known.quorum_read;
    // Count against the longer voter list: an operator may have reduced the cluster to one member on purpose.
    let is_old_majority = |predicate: &dyn Fn(&MemberName) -> bool| {
        let old = read.voters().filter(|(name, now)| {
            old_read.members.get(*name).is_some_and(|it| it.id == now.id) && predicate(name)
        });
        old.count() > read.voters().count().max(old_read.voters().count()) / 2
    };
    let has_new_wal = |name: &MemberName| {
        let wal_identity =
            evidence.members.get(name).and_then(|it| it.data.value()?.wal_identity.as_ref());
        last_known
            .wal_identities
            .get(name)
            .zip(wal_identity)
            .is_some_and(|(known, wal_identity)| known != wal_identity)
    };
    // A later revision takes a later log entry, unless the log began again on a snapshot.
    let has_shorter_log = |status: &MemberStatus| {
        status.revision > old_read.revision && status.raft_index < old_read.index
    };
    // The member that was read reports the term of the last entry that it applied, which can lag after a snapshot.
    let following = serving_voters(evidence, read).filter(|(_, status)| status.leader.is_some());
    let term = following.map(|(_, status)| status.raft_term).fold(read.term, u64::max);
    let hashes = last_known.checkpoint.as_deref().zip(evidence.hashes.as_deref());
    if is_old_majority(&|name| last_known.has_revision_regressed(name)) {
        Some(DoubtSign::LowerRevision)
    } else if is_old_majority(&has_new_wal) {
        Some(DoubtSign::NewWals)
    } else if term < old_read.term && read.began >= last_known.at {
        Some(DoubtSign::LowerTerm)
    } else if serving_voters(evidence, read).filter(|(_, it)| has_shorter_log(it)).count()
        > read.voters().count() / 2
    {
        Some(DoubtSign::OtherLog)
    } else if hashes.is_some_and(|(known, now)| known.is_contradicted_by(now)) {
        Some(DoubtSign::OtherHash)
    } else {
        (!is_same_history(read, Some(last_known))).then_some(DoubtSign::Unconfirmed)
    }
}

/// Whether the log of the cluster began on a restored snapshot.
pub(super) fn is_restored(evidence: &EtcdEvidence, read: &QuorumRead) -> bool {
    let reader = evidence.members.get(&read.from).and_then(|it| it.client.value());
    reader.is_some_and(|status| non_writing_entries(status.raft_index, status.revision) < 0)
}

/// Whether the only old voters left are ones that did not follow the leader at the last read.
fn only_absent_voters_remain(last_known: &LastKnownState, read: &QuorumRead) -> bool {
    let ids = last_known.quorum_read.voters().map(|(_, old)| old.id);
    let (non_following, following): (Vec<_>, Vec<_>) =
        ids.partition(|id| last_known.non_following_voters.contains(id));
    let has_any = |ids: &[_]| read.voters().any(|(_, listed)| ids.contains(&listed.id));
    has_any(&non_following) && !following.is_empty() && !has_any(&following)
}

/// Whether a member follows `leader`, and both have the same gap between applied index and revision. Members with the
/// same history have the same gap, unless a write happens during the probe.
pub(crate) fn is_in_sync_with_leader(
    evidence: &EtcdEvidence,
    name: &MemberName,
    leader: Option<&MemberName>,
) -> bool {
    let status = |name: &MemberName| evidence.members.get(name)?.client.value();
    status(name).zip(leader.and_then(status)).is_some_and(|(member, leader)| {
        member.leader == Some(leader.member_id)
            && non_writing_entries(member.applied_index, member.revision)
                == non_writing_entries(leader.applied_index, leader.revision)
    })
}

/// Whether a member serves on the data that it had before. `None` if its data directory could not be read or has no
/// data. If the identity of its WAL directory is not known, matching member and cluster IDs are enough.
fn has_old_data(
    evidence: &EtcdEvidence,
    last_known: &LastKnownState,
    name: &MemberName,
    status: &MemberStatus,
) -> Option<bool> {
    let old_entry =
        last_known.quorum_read.members.iter().find(|(_, old)| old.id == status.member_id);
    let Some((old_name, _)) =
        old_entry.filter(|_| status.cluster_id == last_known.quorum_read.cluster_id)
    else {
        return Some(false);
    };
    let Some(known_wal) = last_known.wal_identities.get(old_name) else { return Some(true) };
    let data = evidence.members.get(name)?.data.value()?;
    (data.state == DataState::Present)
        .then(|| data.wal_identity.as_ref().is_none_or(|wal_identity| wal_identity == known_wal))
}

/// Evidence that the cluster was recreated, and not just moved or replaced member by member. `None` if there is none.
fn recreation_evidence(
    evidence: &EtcdEvidence,
    last_known: &LastKnownState,
    new_read: &QuorumRead,
    status: &MemberStatus,
) -> Option<DoubtSign> {
    let old_read = &last_known.quorum_read;
    let lists_id = |read: &QuorumRead, id| read.members.values().any(|listed| listed.id == id);
    // If all members were replaced one by one, no old ID remains, so compare them by name.
    let has_old_id = new_read.voters().any(|(_, listed)| lists_id(old_read, listed.id));
    // Find the old voters that are no longer in the cluster. Known limitation: a cluster left by an abandoned rebuild
    // cannot be told from a manual restore here, so `quorate why` and `quorate attest` may give advice that conflicts
    // with that run's remaining steps.
    let left_out = old_read.voters().filter(|(name, listed)| {
        let is_still_member = if has_old_id {
            lists_id(new_read, listed.id)
        } else {
            new_read.members.contains_key(*name)
        };
        evidence.members.contains_key(*name) && !is_still_member
    });
    if non_writing_entries(status.raft_index, status.revision) < 0 {
        let wal_identity =
            |name: &MemberName| evidence.members.get(name)?.data.value()?.wal_identity.as_ref();
        let left_out: Vec<&MemberName> = left_out.map(|(name, _)| name).collect();
        if left_out.iter().any(|name| {
            wal_identity(name).is_some()
                && wal_identity(name) == last_known.wal_identities.get(*name)
        }) {
            return Some(DoubtSign::ExcludesVoterWithData);
        }
        let readings = left_out.iter().filter_map(|name| evidence.members.get(*name));
        let unchecked = readings.filter(|member| member.data.value().is_none());
        (unchecked.count() * 2 >= old_read.voters().count())
            .then_some(DoubtSign::ExcludesUncheckedVoters)
    } else if new_read.cluster_id != old_read.cluster_id {
        Some(DoubtSign::OtherClusterId)
    } else if left_out.count() * 2 >= old_read.voters().count() {
        Some(DoubtSign::ExcludesHalf)
    } else {
        has_different_raft_log(status, old_read).then_some(DoubtSign::OtherLog)
    }
}

/// Whether a member's raft log cannot be a continuation of the one at the last read (`old_read`). Within one history,
/// neither the term nor the number of entries that wrote nothing decreases. A log that began on a restored snapshot
/// gives false.
fn has_different_raft_log(status: &MemberStatus, old_read: &QuorumRead) -> bool {
    let non_writing = non_writing_entries(status.raft_index, status.revision);
    non_writing >= 0
        && (status.raft_term < old_read.term
            || non_writing < non_writing_entries(old_read.index, old_read.revision))
}

/// Raft index minus revision, which measures the log entries that wrote nothing. It never decreases, because an entry
/// adds at most one revision. A negative value means that the log began on a restored snapshot.
fn non_writing_entries(index: u64, revision: i64) -> i128 {
    i128::from(index) - i128::from(revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::id::EtcdId,
        etcd::{
            probe::observation::{Observation, VerdictContext},
            recovery::loss::WriteHints,
            verdict::fixtures::*,
        },
    };

    const ALL_MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

    /// A probe in which `m1` leads these voters. The stored revision is 100, and the raft index is still 500.
    fn case_with_leader(m1: MemberReadingsBuilder, names: &[&str]) -> VerdictCase {
        let status = m1.0.client.value().unwrap();
        let set =
            QuorumRead { cluster_id: status.cluster_id, ..quorum_read_of(names, status.revision) };
        let others = empty_case()
            .with_member("m2", stopped_member().with_wal_mark("wal-m2"))
            .with_member("m3", stopped_member());
        others.with_member("m1", m1.with_leader("m1")).with_quorum_read(set)
    }

    /// Like `case_with_leader`, where `m1` runs on a new WAL at this revision.
    fn case_on_new_wal(revision: i64, names: &[&str]) -> VerdictCase {
        case_with_leader(running_member(revision).with_wal_mark("new"), names)
    }

    #[test]
    fn only_overtaken_read_may_lag() {
        for (head_start, is_trusted) in [(1, true), (0, false)] {
            let mut case =
                case_with_leader(running_member(99).with_wal_mark("wal-m1"), &ALL_MEMBERS);
            let (row, read) =
                (case.observed.as_ref().unwrap(), case.evidence.quorum_read.as_mut().unwrap());
            read.began = row.at.before(std::time::Duration::from_millis(head_start));
            row.update_overtaken_read(read);
            assert_eq!(case.assess().voters_current, is_trusted, "{head_start}");
        }
    }

    /// Covers requirements E4, E7 (tests/README.md).
    #[test]
    fn recreated_cluster_is_not_trusted() {
        let (alone, other) = (&ALL_MEMBERS[..1], EtcdId(0xc2));
        let mut later = case_on_new_wal(100, &ALL_MEMBERS);
        later.observed.as_mut().unwrap().quorum_read.term = 8;
        let behind =
            |revision, mark| running_member(revision).with_leader("m1").with_wal_mark(mark);
        let followed = case_on_new_wal(160, &ALL_MEMBERS)
            .with_member("m2", behind(160, "new"))
            .with_member("m3", behind(100, "wal-m3"));
        let mut regrown = case_on_new_wal(100, &ALL_MEMBERS[..2]);
        let listed = &mut regrown.evidence.quorum_read.as_mut().unwrap().members;
        std::sync::Arc::make_mut(listed).get_mut("m2").unwrap().id = EtcdId(22);
        let lagged = |revision| {
            let mut case =
                case_with_leader(running_member(revision).with_wal_mark("wal-m1"), alone);
            case.observed.as_mut().unwrap().non_following_voters.push(member_id_of("m1"));
            case
        };
        let restored = || {
            case_with_leader(
                running_member(9000).with_wal_mark("new").with_cluster_id(other),
                alone,
            )
        };
        let all_moved = case_on_new_wal(100, &ALL_MEMBERS).with_member("m2", behind(100, "new"));
        let mut bumped = restored().with_member("m2", member_without_data(DataState::Empty));
        bumped.observed.as_mut().unwrap().quorum_read.index = 501;
        let unread = || running_member(100).without_host_readings();
        let cases = vec![
            ("forced on one that lagged", lagged(100), Some("that lagged")),
            ("the same after an earlier rebuild", lagged(9000), Some("that lagged")),
            ("followed by an old one", followed, Some("raft log")),
            ("grown again", regrown, Some("excludes at least half")),
            ("shrunk", case_with_leader(running_member(100).with_wal_mark("wal-m1"), alone), None),
            ("moved", case_on_new_wal(100, &ALL_MEMBERS), None),
            ("all moved at once", all_moved, Some("under their old IDs")),
            ("restored with a bump", bumped, Some("raft log")),
            ("restored", restored().with_member("m2", member_without_data(DataState::Empty)), None),
            (
                "beside unseen ones",
                restored()
                    .with_members(&ALL_MEMBERS[1..], &stopped_member().without_host_readings()),
                Some("may still be serving"),
            ),
            (
                "only just up",
                restored().with_member("m1", stopped_member()),
                Some("have been recreated"),
            ),
            ("restored beside one", restored(), Some("still has the old data")),
            (
                "beside two",
                restored().with_member("m3", stopped_member().with_wal_mark("wal-m3")),
                Some("still has the old data"),
            ),
            ("alone", case_on_new_wal(100, alone), Some("excludes at least half")),
            (
                "other",
                case_with_leader(unread().with_cluster_id(other), alone),
                Some("different cluster ID"),
            ),
            ("fewer entries", case_on_new_wal(101, &ALL_MEMBERS), Some("raft log")),
            ("earlier term", later, Some("raft log")),
            ("unread", case_with_leader(unread(), alone), Some("quorate doctor")),
        ];
        for (what, case, said) in cases {
            let found = case.assess();
            assert_eq!(found.voters_current, said.is_none(), "{what}: {}", found.reason);
            assert!(found.reason.contains(said.unwrap_or_default()), "{what}: {}", found.reason);
        }
    }

    /// Otherwise it would count towards the quorum and be backed up.
    #[test]
    fn diverged_member_is_not_a_follower() {
        for (revision, follows) in [(120, true), (160, false)] {
            let found = empty_case()
                .with_member("m1", running_member(revision).with_leader("m2").with_wal_mark("new"))
                .with_members(&ALL_MEMBERS[1..], &running_member(120).with_leader("m2"))
                .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 120))
                .assess();
            assert_eq!((found.members["m1"].follows, found.is_healthy()), (Some(follows), follows));
        }
    }

    /// m1 runs on a new WAL directory. That directory must be remembered only if m1 is in sync with the leader.
    /// Otherwise the next probe would take it for the old data.
    #[test]
    fn diverged_member_mark_is_not_stored() {
        for (m1, is_kept) in [
            (running_member(120).with_leader("m2"), true),
            (running_member(120).with_leader("m1"), false),
            (running_member(160).with_leader("m2"), false),
            (running_member(110).with_leader("m2"), false),
        ] {
            let case = empty_case()
                .with_member("m1", m1.with_wal_mark("new"))
                .with_members(&ALL_MEMBERS[1..], &running_member(120).with_leader("m2"))
                .with_quorum_read(quorum_read_of(&ALL_MEMBERS, 120));
            let (last_known, attested) = (case.observed.as_ref(), &case.attested);
            let known = VerdictContext {
                last_known,
                attested,
                writes: WriteHints::default(),
                doubts: &[],
                rebuilt_cluster_id: None,
            };
            let probe = Observation::from_evidence(case.evidence, &case.quiesced, known, NOW);
            assert_eq!(probe.retained_readings.wal_identities.contains_key("m1"), is_kept);
        }
    }
}
