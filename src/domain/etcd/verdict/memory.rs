//! Whether a voter still has the data that it voted with. Raft is safe only while that is so: one that has forgotten gives
//! its vote to a member that lags, and what the others acknowledged is overwritten.

use crate::{
    base::id::MemberName,
    etcd::probe::evidence::{MemberEvidence, Observed, VoterSet},
};

/// A voter's readings beside what it was last seen healthy with.
pub(super) struct Memory<'a> {
    readings: &'a MemberEvidence,
    /// The revision of the last linearizable read.
    seen: i64,
    /// Whether it stands on another directory than then.
    has_moved: bool,
    /// Whether it was seen as a voter of another history.
    has_strayed: bool,
    /// Whether it was seen to lack what it had, on the same directory.
    was_rolled_back: bool,
}

impl<'a> Memory<'a> {
    /// `is_anew`: the cluster was built anew since it was observed.
    pub(super) fn of(
        name: &MemberName,
        readings: &'a MemberEvidence,
        observed: &Observed,
        set: Option<&VoterSet>,
        is_anew: bool,
    ) -> Self {
        let id = |set: &VoterSet| set.members.get(name).map(|listed| listed.id);
        let mark = readings.data.value().and_then(|data| data.mark.as_ref());
        let is_other =
            observed.marks.get(name).zip(mark).is_some_and(|(known, mark)| known != mark);
        let is_same = !is_anew && id(&observed.voters) == set.and_then(id);
        let has_moved = is_same && is_other;
        Self {
            readings,
            seen: observed.voters.revision,
            has_moved,
            has_strayed: observed.has_strayed(name),
            was_rolled_back: is_same && mark.is_some() && observed.was_rolled_back(name),
        }
    }

    /// Whether a voter lives without the memory it voted with (a recreated volume under an old id).
    ///
    /// - Its own revision is 1 while the cluster was seen further on: it is empty, whatever it calls
    ///   itself.
    /// - It lives on another directory than the one it was last seen healthy on. It is still trusted
    ///   if its own revision is at least that of the last linearizable read: then it holds all that
    ///   was acknowledged by then, so its directory was moved or copied, not emptied. A lower revision
    ///   does not suffice: an emptied member that was written to again has one, too.
    ///
    /// Both speak of a member that *runs*. Of a stopped one another directory proves nothing: it may
    /// hold a copy, and only its revision could tell. A mark counts only for the id it was taken with:
    /// a member that was removed and added again rightly stands on a new directory. So does the survivor that a
    /// cluster was built of anew, also where it kept its id.
    pub(super) fn amnesia(&self, revision: Option<i64>, answers: bool) -> Option<String> {
        let seen = self.seen;
        if revision == Some(1) && seen > 1 {
            return Some(format!("its store is empty, but the cluster reached revision {seen}"));
        }
        let runs = matches!(self.readings.process.value(), Some(Some(_))) || answers;
        let caught_up = revision.is_some_and(|revision| revision >= seen && revision > 1);
        (runs && self.has_moved && !caught_up)
            .then(|| self.told("its data directory was recreated", revision))
    }

    /// Why the data of a voter may not be what it ran on: it was restored, or made anew. That proves no death, and keeps
    /// members from being started unseen. A copy that holds just what the cluster was seen with is as good; one that
    /// is further may have got there by other writes.
    pub(super) fn replaced(&self, told: Option<i64>) -> Option<String> {
        let least = self.readings.data.value()?.holds.map(|(least, _)| least);
        let revision = told.or(least);
        let is_copy = revision == Some(self.seen) && !self.has_strayed;
        (self.was_rolled_back || (self.has_moved && !is_copy))
            .then(|| self.told("its data was replaced", revision))
    }

    fn told(&self, what: &str, revision: Option<i64>) -> String {
        let at = revision.map_or("unknown".into(), |revision| revision.to_string());
        format!("{what} (revision {at}, cluster last seen at {})", self.seen)
    }
}
