//! Repeats a probe that missed a voter, when an approval or a fence depends on it.
//!
//! One that has missed a voter would void the yes or keep the verdict unknown, and a rebuild might learn that only with
//! its survivor stopped. So it waits for a better one.

use std::time::Duration;

use super::{
    Draft, Moved, POLL,
    approval::asks_later,
    cancel::gives_back,
    in_flight::{Missed, Need},
    variables::MaybeLook,
};
use crate::{
    base::{id::MemberName, time::Time},
    cell::effect::Place,
    etcd::{
        probe::{
            evidence::{DataState, MemberEvidence},
            observation::Observation,
            reading::Cause,
        },
        verdict::MemberState,
    },
    rules::action::{Call, ErrorKind, Failure},
    run::{state::Run, todo::At},
};

/// How long looks may miss a member: longer than a container that keeps crashing is in doubt.
const MISSED_MAX: Duration = Duration::from_secs(20);

/// Whether a look tells too little of a voter: not whether it lives, or of a dead one neither that it has its data nor
/// that it is gone for good.
fn is_missed(state: &MemberState) -> bool {
    let has_fate = state.data == Some(DataState::Present) || state.permanence.is_some();
    state.voter && !state.quiesced && state.alive.is_none_or(|alive| !alive && !has_fate)
}

impl Draft {
    /// The look for a question, or for taking the yes to this digest; `None`: come again.
    pub(super) fn look_for_consent(
        &mut self,
        run: &Run,
        at: &At<'_>,
        not_before: Time,
        approved: Option<&str>,
    ) -> Option<MaybeLook> {
        let need = Need::Consent(at.path.clone());
        let look = self.look_until(run, &need, not_before, |draft, look| {
            let is_settled = || {
                look.judgement.is_majority_alive()
                    || draft.guards(run, look, Self::chosen(run).as_ref(), true).is_ok()
            };
            (!look.judgement.members.values().any(is_missed)
                && (approved.is_some() || is_settled()))
                || approved.is_some_and(|digest| draft.has_digest(run, look, digest))
        })?;
        self.cell.driving.missed.remove(&need);
        Some(look)
    }

    /// The readings of the member that a call is about to stop, mask or move; nothing where the run quiesced it
    /// already. `Err`: come again.
    pub(super) fn quiesced_by(
        &mut self,
        run: &Run,
        at: &At<'_>,
        call: &Call,
    ) -> Result<Option<(MemberName, Box<MemberEvidence>)>, Moved> {
        let member = call.text("member").map(MemberName::from);
        let need = Need::Readings(at.path.clone());
        let is_open = |member: &MemberName| {
            !run.quiesced.contains_key(member)
                || self.cell.driving.missed.contains_key(&need)
                || self.may_be_spared(run, at, member)
        };
        let Some(member) = member.filter(is_open) else {
            return Ok(None);
        };
        let shows = |look: &Observation| {
            // another member's data in its place is an answer, and the playbook's to tell
            let cause = look.evidence.members.get(&member).and_then(|one| one.data.cause());
            cause == Some(Cause::Unearned)
                || !look.judgement.members.get(&member).is_some_and(is_missed)
        };
        let is_good = |draft: &Self, look: &Observation| {
            shows(look)
                && (look.judgement.is_majority_alive()
                    || draft.doom(run, at, &member, look).is_none())
        };
        let look = self.look_until(run, &need, self.fresh(), is_good).ok_or(false)?;
        if let Some(look) = &look
            && let Some(failure) = self.doom(run, at, &member, look)
        {
            self.cell.driving.under_way.remove(&Place::Step(at.path.clone()));
            if !self.give_back(run.id, look) {
                self.fail_unstarted(run, at, failure);
            }
            return Err(true);
        }
        let will_do = |look: &Observation| {
            let is_same = |digest| self.has_digest(run, look, digest);
            shows(look) || (!look.judgement.is_unknown() && run.passed_digest().is_none_or(is_same))
        };
        if gives_back(run) && !look.as_deref().is_some_and(will_do) {
            let seen = look.as_ref().map_or("no look comes in", |look| &look.judgement.reason);
            let why = format!(
                "{member} was not taken down, for too little is seen of it: {seen}. See that its host or its API server answers; `quorate clusters {}` has every reading",
                self.cell.name()
            );
            self.cancel(run.id, &why);
            return Err(true);
        }
        let missed = self.cell.driving.missed.get_mut(&need);
        if missed.and_then(|missed| missed.next.take()).is_some() {
            // what was asked before this step is as old as the wait was long
            self.take_up();
            return Err(true);
        }
        let readings = look.and_then(|look| look.evidence.members.get(&member).cloned());
        Ok(readings.map(|readings| (member, Box::new(readings))))
    }

    /// Why the point of no return would be refused, where a member that lives is to be taken down for it. Started again
    /// without a quorum, that one would serve nobody.
    fn doom(
        &self,
        run: &Run,
        at: &At<'_>,
        member: &MemberName,
        look: &Observation,
    ) -> Option<Failure> {
        let lives = look.judgement.members.get(member)?.alive == Some(true);
        let is_decided = run.passed_digest().is_some() && !asks_later(run, &at.path);
        if !(gives_back(run) && lives && is_decided) {
            return None;
        }
        match self.unheard_fence(run, look) {
            Some(why) => Some(Failure::new(ErrorKind::RefusedByGuard, why)),
            None => self.recheck(run, Some(look)).err(),
        }
    }

    /// Whether a member that is masked still serves, and by the last look would be stopped for nothing.
    fn may_be_spared(&self, run: &Run, at: &At<'_>, member: &MemberName) -> bool {
        let look = self.cell.driving.look.as_ref().and_then(|seen| seen.look.as_deref());
        look.is_some_and(|look| {
            let serves =
                look.evidence.members.get(member).is_some_and(|one| one.client.value().is_some());
            serves && self.doom(run, at, member, look).is_some()
        })
    }

    fn has_digest(&self, run: &Run, look: &Observation, digest: &str) -> bool {
        self.digest(run, look, Self::chosen(run).as_ref()) == digest
    }

    /// The first look that is good, or the last one when the time is up; `None`: come again. Only a run that is about to
    /// destroy data waits.
    fn look_until(
        &mut self,
        run: &Run,
        need: &Need,
        not_before: Time,
        is_good: impl Fn(&Self, &Observation) -> bool,
    ) -> Option<MaybeLook> {
        let next = self.cell.driving.missed.get(need).and_then(|missed| missed.next);
        if next.is_some_and(|next| !self.is_time(next)) {
            return None;
        }
        let look = self.look_since(run, next.map_or(not_before, |next| next.max(not_before)))?;
        if !gives_back(run) || look.as_ref().is_some_and(|look| is_good(self, look)) {
            return Some(look);
        }
        let (now, next) = (self.now, self.now.after(POLL));
        let missed = self.cell.driving.missed.entry(need.clone());
        let missed = missed.or_insert(Missed { since: now, next: None });
        if now.since(missed.since) >= MISSED_MAX {
            return Some(look);
        }
        missed.next = Some(next);
        self.wake_at(next);
        None
    }
}
