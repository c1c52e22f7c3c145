//! Continues a run after an interruption: a restart, a stall or a broken connection.
//!
//! Operators may have finished the repair by hand in the meantime. A step that has started then fails instead of being
//! skipped, because it may still take effect and its undo and finalizers must stay armed. Only a removal, which has
//! neither, can be skipped.

use super::{AGE_MAX, Executor};
use crate::{
    base::{
        id::{EtcdId, RunId},
        time::Time,
    },
    cell::effect::Place,
    journal::record::{Record, WordEnded},
    rules::{
        action::{Done, ErrorKind, Failure},
        playbook::model::{Step, StepKind},
    },
    run::{event::RunEvent, path::Path},
};

/// Tries of a step up to which a broken connection counts as chance.
const LOST_MAX: u32 = 3;

impl Executor<'_> {
    /// A step whose connection broke goes on as after a crash: it is done again, with all that is asked before that,
    /// where it took no effect or may be repeated. Any other result is handed back.
    pub(super) fn unless_lost(
        &mut self,
        id: RunId,
        place: &Place,
        result: Result<Done, Failure>,
    ) -> Option<Result<Done, Failure>> {
        let failure = match result {
            Err(failure) if failure.was_lost => Failure { was_lost: false, ..failure },
            result => return Some(result),
        };
        let (Place::Step(step), Some(run)) = (place, self.draft.cell.state.runs.get(&id)) else {
            return Some(Err(failure));
        };
        let is_chance = run.steps.get(step).is_some_and(|row| row.attempts <= LOST_MAX);
        if !is_chance || (failure.still_running && !run.repeats(step)) {
            return Some(Err(failure));
        }
        let step = step.clone();
        let event = if failure.still_running {
            let failure = Failure::new(ErrorKind::Other, failure.message);
            RunEvent::StepFailed { step, failure, last: false }
        } else {
            RunEvent::StepDisproved { step, finding: failure.message }
        };
        self.record(id, event);
        None
    }

    /// A point of no return that its target refuses, having found that nothing was done, is not passed: the run goes back.
    pub(super) fn refused_or_failed(&mut self, id: RunId, step: &Path, failure: Failure) {
        let run = self.draft.cell.state.runs.get(&id).filter(|run| run.unwind.is_none());
        let is_final =
            |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.is_final);
        let is_return = run.is_some_and(|run| {
            run.past_return.as_ref() == Some(step) && run.plan.step(step).is_some_and(is_final)
        });
        let is_refused = failure.did_nothing && failure.kind == ErrorKind::RefusedByGuard;
        if is_refused {
            self.end_word_on_spared(id, step, &failure.message);
        }
        if !(is_return && is_refused) {
            return self.failed_try(id, step, failure, false);
        }
        let (step, finding) = (step.clone(), failure.message.clone());
        self.record(id, RunEvent::StepDisproved { step: step.clone(), finding });
        self.record(id, RunEvent::StepFailed { step, failure, last: true });
    }

    /// Ends a member's attestation when its removal finds it alive. Probes cannot see a member outside the inventory.
    fn end_word_on_spared(&mut self, run: RunId, step: &Path, why: &str) {
        let Some((traits, call)) = self.stored_call(run, &Place::Step(step.clone())) else {
            return;
        };
        let Some(id) = call.text("id").filter(|_| traits.is_final).and_then(EtcdId::parse) else {
            return;
        };
        if let Some((member, _)) =
            self.draft.cell.state.attested.iter().find(|(_, word)| word.id == Some(id))
        {
            self.draft.write(Record::WordEnded(WordEnded {
                member: member.clone(),
                why: why.to_owned(),
            }));
        }
    }

    /// Until when a call has to begin that is decided now. A disk that is always slow gets through.
    pub(super) fn begin_within(&self, place: &Place) -> Time {
        self.draft.now.after(AGE_MAX * (self.draft.cell.driving.late.get(place).unwrap_or(&0) + 1))
    }

    /// While its run is at work the cell is stepped every few seconds. Where it was not, quorate stood still, or its
    /// disk hung or was full.
    pub(super) fn notice_standstill(&mut self) {
        if self
            .draft
            .cell
            .driving
            .expectant_at
            .take()
            .is_some_and(|at| self.draft.now.since(at) > AGE_MAX)
        {
            self.take_up();
        }
    }

    /// See [`Self::notice_standstill`]; at the end of a step.
    pub(super) fn keep_time(&mut self) {
        // what a person approves is compared with what is there then
        if self.draft.cell.state.open_run().is_some_and(|run| run.is_active() && !run.is_asking()) {
            self.draft.cell.driving.expectant_at = Some(self.draft.now);
            self.draft.wake_at(self.draft.now.after(AGE_MAX / 2));
        }
    }

    /// Continues as after a restart: every step that was about to start passes its gates again.
    pub(in crate::cell) fn take_up(&mut self) {
        self.forget_readings();
        let driving = &mut self.draft.cell.driving;
        driving.is_taken_up = true;
        driving.evaluations.clear();
        driving.cleared.clear();
        // nothing was read meanwhile: that time counts neither against a condition nor for it
        for waiting in driving.waits.values_mut() {
            (waiting.began, waiting.holds) = (self.draft.now, None);
        }
        let unbegun = driving.under_way.iter().filter(|(_, one)| one.is_unbegun());
        driving.outdated.extend(unbegun.map(|(place, _)| place.clone()));
    }
}
