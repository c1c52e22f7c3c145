//! The readings that stand for a member from when a run stops, masks or moves it.
//!
//! They are never read again. From a look that has missed the member they would keep the verdict unknown, and a rebuild
//! would learn that at its last look, with its survivor stopped. So it waits for a better one.

use std::time::Duration;

use super::{Draft, Moved, POLL, cancel::gives_back, driving::Missed};
use crate::domain::{
    base::id::MemberName,
    etcd::{evidence::MemberEvidence, observation::Observation},
    rules::action::Call,
    run::state::Run,
};

/// How long looks may miss a member: longer than a container that keeps crashing is in doubt.
const MISSED_MAX: Duration = Duration::from_secs(20);

/// Whether a look tells too little of a voter: not whether it lives, or of a dead one nothing of its data.
fn misses(look: &Observation, member: &MemberName) -> bool {
    let state = look.judgement.members.get(member).filter(|state| state.voter);
    state.is_some_and(|state| {
        state.alive.is_none_or(|alive| !alive && state.data.is_none() && state.permanence.is_none())
    })
}

impl Draft {
    /// The readings of the member that a call is about to stop, mask or move; nothing where the run quiesced it
    /// already. `Err`: come again.
    pub(super) fn quiesced_by(
        &mut self,
        run: &Run,
        call: &Call,
    ) -> Result<Option<(MemberName, Box<MemberEvidence>)>, Moved> {
        let member = call.text("member").map(MemberName::from);
        let Some(member) = member.filter(|member| !run.quiesced.contains_key(member)) else {
            return Ok(None);
        };
        let next = self.cell.driving.missed.get(&member).and_then(|missed| missed.next);
        if next.is_some_and(|next| !self.is_time(next)) {
            return Err(false);
        }
        let not_before = next.map_or(self.fresh(), |next| next.max(self.fresh()));
        let look = self.look_since(run, not_before).ok_or(false)?;
        if gives_back(run) && look.as_ref().is_none_or(|look| misses(look, &member)) {
            self.look_again(run, &member, look.as_deref())?;
        }
        let missed = self.cell.driving.missed.get_mut(&member);
        if missed.and_then(|missed| missed.next.take()).is_some() {
            // what was asked before this step is as old as the wait was long
            self.take_up();
            return Err(true);
        }
        self.cell.driving.missed.remove(&member);
        let readings = look.and_then(|look| look.evidence.members.get(&member).cloned());
        Ok(readings.map(|readings| (member, Box::new(readings))))
    }

    /// Waits for the next look. Once that is given up, the run goes on only where the verdict does without this member.
    fn look_again(
        &mut self,
        run: &Run,
        member: &MemberName,
        look: Option<&Observation>,
    ) -> Result<(), Moved> {
        let (now, next) = (self.now, self.now.after(POLL));
        let missed = self.cell.driving.missed.entry(member.clone());
        let missed = missed.or_insert(Missed { since: now, next: None });
        if now.since(missed.since) < MISSED_MAX {
            missed.next = Some(next);
            self.wake_at(next);
            return Err(false);
        }
        let reason = match look {
            Some(look) if !look.judgement.is_unknown() => return Ok(()),
            Some(look) => look.judgement.reason.as_str(),
            None => "the cluster could not be looked at",
        };
        let why = format!(
            "{member} was not taken down, for it is not known any more that quorum is lost: {reason}"
        );
        self.cancel(run.id, &why);
        Err(true)
    }
}
