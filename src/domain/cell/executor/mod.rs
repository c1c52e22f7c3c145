//! Executes an open run: does whatever `next_work` says can be done now.
//!
//! Each action step passes the `gates`, is journalled as started, acts, and has its result journalled. The executor
//! never waits: it requests a call, a probe or a timer, and continues when the answer arrives as an input. It remembers
//! only the work in flight and reads everything else from the run, so a resumed run proceeds just like one that was
//! never interrupted.

pub mod approval;
mod calls;
mod cancel;
mod checks;
mod control;
mod gates;
pub(super) mod in_flight;
mod incidental;
mod interruption;
mod legacy;
mod loss;
mod observation_retry;
mod step;
mod undo;
mod unreachable_hosts;
mod until;
mod variables;
mod withdrawal;

use std::time::Duration;

pub use self::approval::evidence_lines;
use self::in_flight::{ConditionWaitState, InFlightCall, InFlightRunWork, RunObservation, WaitKey};
pub(super) use self::step::args_from_json;
use super::{
    CellDraft,
    cleanup::follow_ups,
    effect::{CallKey, CallSite},
    input::{ActionCallResult, ActionPhaseOutcome},
    respond::decide::is_destructive,
};
use crate::{
    base::{
        id::RunId,
        time::{Time, format_duration},
    },
    etcd::probe::observation::Observation,
    journal::record::{FollowUpKind, Record},
    rules::{
        action::{ErrorKind, Failure},
        playbook::model::DestructionLevel,
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        next, parking,
        state::{Run, Unwind},
        todo::WorkItem,
    },
};

/// How old a reading may be when it is used to pass the point of no return, or by a playbook expression that is not
/// part of a `wait` step.
const READING_AGE_MAX: Duration = Duration::from_secs(5);
/// The interval between retries of a condition or check whose result is still unknown.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most calls of `take_turn` in one `Cell::step`, so that a playbook loop that never waits does not delay other
/// clusters.
const TURNS_PER_STEP_MAX: usize = 8;
/// The most calls of `take_turn` without the run waiting for anything, far more than any playbook needs. Exceeding it
/// is a bug, and stops the cell with a panic.
const TURNS_MAX: usize = 1_000_000;

/// Whether the run's state changed, so that its next work must be computed again.
type MadeProgress = bool;

/// Executes one run.
pub(super) struct RunExecutor<'d> {
    pub(super) draft: &'d mut CellDraft,
    run: RunId,
    /// The run's work in flight. It returns to the cell when the executor is dropped.
    work: InFlightRunWork,
}

impl Drop for RunExecutor<'_> {
    fn drop(&mut self) {
        if self.active_run().is_some() {
            self.draft.cell.in_flight.runs.insert_mut(self.run, std::mem::take(&mut self.work));
        } else {
            self.draft.cell.in_flight.runs.remove_mut(&self.run);
        }
    }
}

impl CellDraft {
    /// Advances the open runs as far as they can go now. Does nothing during shutdown: if a step were journalled as
    /// started but never executed, its outcome would be unknown after the restart.
    pub(super) fn advance_open_runs(&mut self) {
        if self.cell.is_stopping {
            return;
        }
        let is_active = |id: &&RunId| self.cell.state.runs.get(id).is_some_and(Run::is_active);
        let stopped = self.cell.in_flight.runs.keys().filter(|id| !is_active(id));
        for id in stopped.copied().collect::<Vec<_>>() {
            self.cell.in_flight.runs.remove_mut(&id);
        }
        for id in self.active_run_ids() {
            let mut executor = self.executor(id);
            executor.detect_stall();
            executor.take_turns();
            executor.update_stall_timer();
        }
        self.incident_handler().abandon_parked_diagnostics();
    }
}

impl<'d> RunExecutor<'d> {
    pub(super) fn new(draft: &'d mut CellDraft, run: RunId) -> Self {
        let work =
            draft.cell.in_flight.runs.get(&run).cloned().unwrap_or_else(|| InFlightRunWork {
                was_interrupted: draft
                    .cell
                    .state
                    .runs
                    .get(&run)
                    .is_some_and(|run| !run.steps.is_empty()),
                ..InFlightRunWork::default()
            });
        Self { draft, run, work }
    }

    /// The executor's run, unless it has ended or is parked.
    fn active_run(&self) -> Option<&Run> {
        self.draft.cell.state.runs.get(&self.run).filter(|run| run.is_active())
    }

    fn take_turns(&mut self) {
        for _ in 0..TURNS_PER_STEP_MAX {
            let Some(run) = self.active_run().cloned() else { return };
            if !self.take_turn(&run) {
                self.work.turns = 0;
                return;
            }
            self.work.turns += 1;
        }
        assert!(self.work.turns < TURNS_MAX, "the run {} never rests", self.run);
        self.draft.wake_at(self.draft.now);
    }

    fn take_turn(&mut self, run: &Run) -> MadeProgress {
        // An abandoned run must end even if its cluster was removed from the inventory. Its calls then simply fail.
        let is_abandoned = run.unwind.as_ref().is_some_and(Unwind::is_abandoned);
        if self.draft.cell.setup.is_removed_from_inventory && !is_abandoned {
            let why = format!(
                "Cluster {} is no longer in the inventory, so the run cannot continue. Restore its inventory entry, \
                 then resume or abandon the run.",
                self.draft.cell.name()
            );
            let pending_cleanup = parking::pending_cleanup_lines(run);
            self.record_run_event(run.id, RunEvent::RunParked { why, pending_cleanup });
            return true;
        }
        if self.halt_legacy_run(run) || self.cut_rollback_short(run) {
            return true;
        }
        if let Some(why) = self.draft.cell.maintenance_cancel_reason(run, self.draft.now) {
            self.cancel(run.id, &why);
            return true;
        }
        if self.draft.cell.needs_admission(run) {
            return self.cancel_if_queued_too_long(run);
        }
        let checked_iterations = self.work.checked_iterations.clone();
        let todos = next::next_work(run, &checked_iterations);
        todos.into_iter().any(|todo| self.execute_todo(run, todo))
            || self.cancel_on_orphaned_request(run)
    }

    fn execute_todo(&mut self, run: &Run, todo: WorkItem<'_>) -> MadeProgress {
        match todo {
            WorkItem::Begin(at) => self.begin_step(run, &at, /* is_retry */ false),
            WorkItem::Retry(at, not_before) => {
                self.is_due_else_schedule(Self::next_retry_time(run, &at, not_before))
                    && self.begin_step(run, &at, /* is_retry */ true)
            }
            WorkItem::Resolve(at) => self.resolve_in_doubt_step(run, &at),
            WorkItem::Expand(at) => self.expand_step(run, &at),
            WorkItem::Until(at, until, item) => self.check_loop_until(run, &at, until, &item),
            WorkItem::Await(at, until) => self.await_approval(run, &at, until),
            WorkItem::Entry(key, at, entry) => self.advance_entry(run, key, &at, entry),
            WorkItem::RetryEntry(key, at, entry, not_before) => {
                self.is_due_else_schedule(not_before) && self.advance_entry(run, key, &at, entry)
            }
            WorkItem::ResolveEntry(key, at, entry) => {
                self.resolve_in_doubt_entry(run, key, &at, entry)
            }
            WorkItem::Unwind(outcome, failure) => self.start_rollback(run, outcome, failure),
            WorkItem::Park(parking) => {
                let parts = [
                    self.draft.cell.describe_unstarted_voters(),
                    self.restored_member_warning(run),
                    Some(parking.why),
                ];
                let parts: Vec<String> = parts.into_iter().flatten().collect();
                let (why, pending_cleanup) = (parts.join(". "), parking.pending_cleanup);
                self.record_run_event(run.id, RunEvent::RunParked { why, pending_cleanup });
                true
            }
            WorkItem::Verify(verify) => self.execute_verify(run, verify),
            WorkItem::Finish(outcome, failure) => {
                self.finish_run(run, outcome, failure);
                true
            }
        }
    }

    /// The warning for a run that parks while its restored member is not serving.
    fn restored_member_warning(&self, run: &Run) -> Option<String> {
        run.point_of_no_return.as_ref().and(run.built_cluster_id)?;
        let survivor = Self::chosen_survivor(run)?.member;
        let run_probe = self.work.probe.as_ref().and_then(|seen| seen.observation.as_deref());
        let status = || {
            run_probe
                .or(self.draft.cell.last_observation())?
                .evidence
                .members
                .get(&survivor)?
                .client
                .value()
        };
        status().is_none_or(|status| status.leader.is_none()).then(|| {
            format!(
                "{survivor} holds the rebuilt cluster. Do not build another until {survivor} is down and cannot start, \
                 including at boot"
            )
        })
    }

    /// Whether the time `at` has come. If not, schedules the cell to wake up then.
    fn is_due_else_schedule(&mut self, at: Time) -> bool {
        if self.draft.now < at {
            self.draft.wake_at(at);
        }
        self.draft.now >= at
    }

    /// Journals a run event.
    fn record_run_event(&mut self, run: RunId, event: RunEvent) {
        self.draft.apply_record(Record::Run(RunRecord { run, event }));
    }

    /// The failure for a run that has exceeded its timeout. After the point of no return, it affects only steps that
    /// have not started.
    fn run_timeout_failure(&self, run: &Run) -> Option<Failure> {
        let limit = run.plan.timeout;
        let worked =
            run.working_time(self.draft.now).saturating_sub(run.queued_time(self.draft.now));
        (worked > limit).then(|| {
            let text = format!("The run exceeded its timeout of {}.", format_duration(limit));
            Failure::new(ErrorKind::Timeout, text)
        })
    }

    /// Starts the rollback. The outcome is `cancelled` instead of `undone` if approval was denied or expired, the
    /// subject has recovered, or another server has claimed the cluster.
    fn start_rollback(&mut self, run: &Run, outcome: Outcome, failure: Failure) -> MadeProgress {
        let mut outcome = outcome;
        if outcome == Outcome::Undone && run.approval_failure().is_some() {
            outcome = Outcome::Cancelled;
        } else if outcome == Outcome::Undone {
            let not_before = self.freshness_cutoff();
            let Some(probe) = self.probe_since(run, not_before) else { return false };
            let run_subject = self.draft.cell.subject_of_run(run);
            let has_recovered = |probe: &Observation| {
                run_subject.component().has_recovered(
                    &self.draft.cell,
                    Some(probe),
                    &run_subject.subject,
                ) && !self.is_fault_still_confirmed(run.id, Some(probe))
            };
            let is_claimed_by_other_server =
                |probe: &Observation| self.draft.cell.foreign_claim(probe).is_some();
            if probe
                .is_some_and(|probe| has_recovered(&probe) || is_claimed_by_other_server(&probe))
            {
                outcome = Outcome::Cancelled;
            }
        }
        self.record_rollback_start(run.id, outcome, failure);
        true
    }

    /// Records the start of the rollback. The failure message names any step whose changes cannot be rolled back.
    fn record_rollback_start(&mut self, id: RunId, mut outcome: Outcome, mut failure: Failure) {
        let has_lasting_writes = self.note_lasting_changes(id, &mut failure.message);
        if has_lasting_writes && outcome == Outcome::Undone {
            outcome = Outcome::Failed;
        }
        self.record_run_event(
            id,
            RunEvent::UnwindStarted { outcome, failure, undo: true, stop: None, abandoned: None },
        );
    }

    /// If the run has a step whose changes a rollback cannot undo, appends a sentence that names it to `message`.
    /// Returns whether the run may have called an action whose writes are known to survive a rollback.
    fn note_lasting_changes(&self, id: RunId, message: &mut String) -> bool {
        let run = self.draft.cell.state.runs.get(&id);
        let Some((step, is_known_to_last)) =
            run.and_then(|run| self.draft.cell.lasting_change(run))
        else {
            return false;
        };
        let cause = message.trim_end_matches('.');
        *message = format!("{cause}. The changes of step {step} cannot be rolled back.");
        is_known_to_last
    }

    fn finish_run(&mut self, run: &Run, outcome: Outcome, failure: Option<Failure>) {
        if is_destructive(run) && outcome == Outcome::Succeeded {
            let follow_up =
                follow_ups::follow_up_record(run, FollowUpKind::DataComparison, self.draft.now);
            if let Some(follow_up) = follow_up {
                self.draft.apply_record(follow_up);
            }
        }
        self.record_remaining_losses(run);
        self.draft.cleaner().track_manual_work(run);
        self.draft.cleaner().schedule_mark_removal(run);
        self.draft.cleaner().schedule_return_to_service(run, outcome);
        self.draft.cleaner().record_retained_files(run, outcome);
        self.record_run_event(run.id, RunEvent::RunFinished { outcome, failure });
        self.draft.incident_handler().handle_run_end(run.id, outcome);
        self.draft.observer().schedule_full_probe();
    }

    /// Whether the run's response still confirms the fault, by `probe` or else the last probe. A manual run counts as
    /// confirmed if it destroys nothing, or if it has no response and is not a rebuild. So does every roll-back.
    fn is_fault_still_confirmed(&self, run: RunId, probe: Option<&Observation>) -> bool {
        let Some(run) = self.draft.cell.state.runs.get(&run) else { return false };
        let is_harmless = run.incident.is_none() && run.plan.destroys == DestructionLevel::Nothing;
        if is_harmless || run.plan.is_roll_back() {
            return true; // Trust the operator who started it.
        }
        let Some((response, subject)) = self.draft.cell.run_response_and_subject(run) else {
            return run.incident.is_none() && run.plan.destroys != DestructionLevel::Data;
        };
        self.draft.cell.is_fault_confirmed(response, &subject, probe, self.draft.now)
    }

    /// Applies the result of a call.
    pub(super) fn apply_call_result(&mut self, answer: &ActionCallResult) {
        let ActionCallResult { key: CallKey { run, place }, result } = answer.clone();
        if matches!(place, CallSite::Reading(..)) {
            self.store_preview(&place, &result);
            return self.store_reading(&place, result);
        }
        // A result from a finished run, or from before a restart, matches no call. The call is requested again if needed.
        let Some(in_flight) = self.work.calls.remove(&place) else { return };
        if matches!(in_flight, InFlightCall::Reading(_)) && !self.is_still_due(run, &place) {
            return; // The run has moved on since the read was requested.
        }
        match (in_flight, result) {
            (InFlightCall::Reading(call), ActionPhaseOutcome::Before(result)) => {
                self.apply_target_reading(run, place, call, result);
            }
            (InFlightCall::Acting, ActionPhaseOutcome::Acted(result)) => {
                self.forget_readings();
                self.record_action_result(run, &place, result);
            }
            (InFlightCall::Acting, ActionPhaseOutcome::NotStarted(why)) => {
                self.resume_after_interruption();
                *self.work.missed_start_deadlines.entry(place.clone()).or_default() += 1;
                self.record_call_not_started(run, place, why);
            }
            (InFlightCall::Probing(call), ActionPhaseOutcome::Probed(probed)) => {
                self.forget_readings();
                self.apply_effect_check(run, &place, &call, probed);
            }
            // The result does not match the request, so the call is requested again.
            (
                InFlightCall::Reading(_)
                | InFlightCall::Acting
                | InFlightCall::Probing(_)
                | InFlightCall::Ready { .. },
                _,
            ) => {}
        }
    }

    /// Whether the step or entry at `place` is still due.
    fn is_still_due(&self, run: RunId, place: &CallSite) -> bool {
        let Some(run) = self.draft.cell.state.runs.get(&run) else { return false };
        next::next_work(run, &self.work.checked_iterations).iter().any(|todo| match place {
            CallSite::Step(step) => todo.step_to_begin() == Some(step),
            CallSite::Entry(entry) => todo.entry() == Some(entry),
            CallSite::Reading(..) => false,
        })
    }

    /// Discards earlier readings, because an action may have changed the cluster.
    pub(super) fn forget_readings(&mut self) {
        self.work.probe = None;
        self.work.readings_valid_from = self.draft.now;
    }
}
