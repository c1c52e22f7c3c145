//! Continues a run after an interruption: a restart, a stall or a broken connection.
//!
//! Operators may have finished the repair by hand in the meantime. If a step had started and is no longer needed, it
//! fails instead of being skipped: its first attempt may still take effect, so its `undo` and `finally` actions must
//! stay registered. Only a removal, which registers none, can be skipped.

use super::{READING_AGE_MAX, RunExecutor};
use crate::{
    base::{
        id::{EtcdId, RunId},
        time::Time,
    },
    cell::effect::CallSite,
    journal::record::{AttestationEnded, Record},
    rules::{
        action::{CallSuccess, ErrorKind, Failure, Role},
        playbook::model::{Step, StepKind},
    },
    run::{event::RunEvent, path::Path, state::Run},
};

/// The most attempts of a step that is retried automatically after its connection broke.
const CONNECTION_LOSS_ATTEMPTS_MAX: u32 = 3;

impl RunExecutor<'_> {
    /// Handles a broken connection like a crash: the step is retried with all its gates, if it had no effect or is safe
    /// to repeat. Returns `None` in that case, and otherwise the result.
    pub(super) fn retry_if_connection_lost(
        &mut self,
        id: RunId,
        place: &CallSite,
        result: Result<CallSuccess, Failure>,
    ) -> Option<Result<CallSuccess, Failure>> {
        let failure = match result {
            Err(failure) if failure.connection_was_lost => {
                Failure { connection_was_lost: false, ..failure }
            }
            result => return Some(result),
        };
        let (CallSite::Step(step), Some(run)) = (place, self.draft.cell.state.runs.get(&id)) else {
            return Some(Err(failure));
        };
        let has_attempts_left = run
            .steps
            .get(step)
            .is_some_and(|step_run| step_run.attempts <= CONNECTION_LOSS_ATTEMPTS_MAX);
        if !has_attempts_left || (failure.still_running && !run.repeats_automatically(step)) {
            return Some(Err(failure));
        }
        let step = step.clone();
        let event = if failure.still_running {
            let failure = Failure::new(ErrorKind::Other, failure.message);
            RunEvent::StepFailed { step, failure, last: false }
        } else {
            RunEvent::StepDisproved { step, finding: failure.message }
        };
        self.record_run_event(id, event);
        None
    }

    /// Records a failed step. If the irreversible action at the point of no return refuses without having done
    /// anything, the run has not passed that point and can still roll back.
    pub(super) fn record_refusal_or_failure(&mut self, id: RunId, step: &Path, failure: Failure) {
        let run = self.draft.cell.state.runs.get(&id).filter(|run| run.unwind.is_none());
        let is_irreversible = |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.has_no_rollback);
        let is_at_point_of_no_return = run.is_some_and(|run| {
            run.point_of_no_return.as_ref() == Some(step)
                && run.plan.step(step).is_some_and(is_irreversible)
        });
        let is_refused = failure.did_nothing && failure.kind == ErrorKind::RefusedByGuard;
        // A controller or an API server that turns the first request down has changed nothing either.
        let is_first_request_rejected = (failure.did_nothing || failure.kind == ErrorKind::Denied)
            && !failure.may_be_transient()
            && run.is_some_and(|run| {
                run.point_of_no_return.as_ref() == Some(step)
                    && run.steps.get(step).is_some_and(|step_run| step_run.attempts == 1)
                    && run.plan.step(step).is_some_and(|step| {
                        matches!(&step.kind, StepKind::Action(call)
                            if matches!(self.draft.cell.role_of(call), Some(Role::PowerOff | Role::Taint)))
                    })
            });
        if is_refused {
            self.end_attestation_of_live_member(id, step, &failure.message);
        }
        if !(is_first_request_rejected || (is_at_point_of_no_return && is_refused)) {
            return self
                .record_failed_attempt(id, step, failure, /* failed_before_start */ false);
        }
        let (step, finding) = (step.clone(), failure.message.clone());
        self.record_run_event(id, RunEvent::StepDisproved { step: step.clone(), finding });
        self.record_run_event(id, RunEvent::StepFailed { step, failure, last: true });
    }

    /// Revokes a member's attestation if the step that removes it from etcd finds it alive. Probes may not have
    /// noticed that yet.
    fn end_attestation_of_live_member(&mut self, run: RunId, step: &Path, why: &str) {
        let Some((traits, call)) = self.stored_call(run, &CallSite::Step(step.clone())) else {
            return;
        };
        let Some(id) = call.text("id").filter(|_| traits.has_no_rollback).and_then(EtcdId::parse)
        else {
            return;
        };
        if let Some((member, _)) = self
            .draft
            .cell
            .state
            .attested
            .iter()
            .find(|(_, attestation)| attestation.id == Some(id))
        {
            self.draft.apply_record(Record::AttestationEnded(AttestationEnded {
                member: member.clone(),
                why: why.to_owned(),
            }));
        }
    }

    /// The deadline for starting a call that is decided now. The time allowed grows whenever the call misses its
    /// deadline, so that a slow disk cannot block the call for ever.
    pub(super) fn call_start_deadline(&self, place: &CallSite) -> Time {
        self.draft.now.after(
            READING_AGE_MAX * (self.work.missed_start_deadlines.get(place).unwrap_or(&0) + 1),
        )
    }

    /// Treats a long gap between calls of `Cell::step` as an interruption. While a run is working, those calls come
    /// every few seconds, so a gap means that quorate stalled, or its disk hung or was full.
    pub(super) fn detect_stall(&mut self) {
        if self
            .work
            .last_working_at
            .take()
            .is_some_and(|at| self.draft.now.since(at) > READING_AGE_MAX)
        {
            self.resume_after_interruption();
        }
    }

    /// Records the time at the end of `Cell::step` for [`Self::detect_stall`], and schedules the next call.
    pub(super) fn update_stall_timer(&mut self) {
        // A run that waits for approval or in the queue needs no stall detection, because it probes again afterwards.
        let is_working =
            |run: &Run| !run.is_awaiting_approval() && !self.draft.cell.needs_admission(run);
        if self.active_run().is_some_and(is_working) {
            self.work.last_working_at = Some(self.draft.now);
            self.draft.wake_at(self.draft.now.after(READING_AGE_MAX / 2));
        }
    }

    /// Continues as after a restart: every step that was about to start passes its gates again.
    pub(in crate::cell) fn resume_after_interruption(&mut self) {
        self.forget_readings();
        let in_flight = &mut self.work;
        in_flight.was_interrupted = true;
        in_flight.evaluations.clear();
        in_flight.previews = None;
        in_flight.passed_safety_checks.clear();
        // No condition was evaluated during the interruption, so restart each wait's timeout, and the time for which
        // its condition has held.
        for waiting in in_flight.waits.values_mut() {
            (waiting.timeout_from, waiting.true_since) = (self.draft.now, None);
        }
        let unstarted = in_flight.calls.iter().filter(|(_, one)| one.is_not_started());
        in_flight.outdated.extend(unstarted.map(|(place, _)| place.clone()));
    }
}
