//! Starts a playbook's steps, records their results, and handles steps that started but have no known outcome. The
//! `undo` module does the same for rollback and cleanup.

use std::{collections::BTreeMap, time::Duration};

use serde_json::Value as Json;

use super::{
    ConditionWaitState, InFlightCall, MadeProgress, POLL_INTERVAL, RunExecutor, WaitKey,
    gates::{GateBlocked, StepClearance, StepGates},
};
use crate::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    cell::{
        effect::{ActionCallRequest, CallKey, CallPhase, CallSite, Effect},
        respond::variables::missing_reading_or_error,
    },
    rules::{
        action::{
            Call, CallSuccess, ChangeScope, ErrorKind, Failure, InterruptedCallStatus, OnResume,
        },
        expr::Value,
        playbook::{
            model::{ActionCall, CleanupEntry, StepKind},
            traits::ActionTraits,
        },
    },
    run::{
        event::{CleanupList, EntryKey, RunEvent},
        path::Path,
        plan::Plan,
        state::{Run, StepRun, StepStatus},
        todo::LocatedStep,
    },
    safety::ActionHistory,
};

/// How long a step's `when` condition is retried while it evaluates to unknown. A host that is unreachable for longer
/// has not just missed a probe.
const UNKNOWN_WHEN_TIMEOUT: Duration = Duration::from_secs(10);

impl RunExecutor<'_> {
    /// Starts or retries a step, as far as is possible now.
    pub(super) fn begin_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        is_retry: bool,
    ) -> MadeProgress {
        let place = CallSite::Step(at.path.clone());
        if run.is_awaiting_approval() {
            return false; // No step starts while an approval request is open.
        }
        match self.work.call_at(&place) {
            Some(InFlightCall::Ready { call, before, since }) => {
                return self.start_action(run, at, (&call, &before), since);
            }
            Some(InFlightCall::Reading(_) | InFlightCall::Acting | InFlightCall::Probing(_)) => {
                return false;
            }
            None => {}
        }
        if !is_retry && let Some(failure) = self.run_timeout_failure(run) {
            self.fail_unstarted(run, at, failure);
            return true;
        }
        // Evaluate `when` again if the step never started. An earlier attempt may have failed because `when` was
        // unknown.
        let is_first_attempt = run.steps.get(&at.path).is_none_or(|step_run| !step_run.started);
        if (is_first_attempt || run.may_skip_again(&at.path)) && !self.has_pending_wait(&place) {
            match self.evaluate_step_condition(run, at) {
                Some(true) => {}
                Some(false) => return true,
                None => return false,
            }
        }
        match &at.step.kind {
            StepKind::Action(action) => {
                match (StepGates { executor: self, run, at, action }).check_before_read() {
                    Ok(()) => self.prepare_call(run, at, action),
                    Err(blocked) => blocked == GateBlocked::Changed,
                }
            }
            StepKind::Wait { until, r#for, timeout, poll, message } => self.execute_wait_step(
                run,
                at,
                (until, message.as_ref()),
                [*r#for, *timeout, *poll],
            ),
            StepKind::Require { check, args } => self.execute_require_step(run, at, *check, args),
            StepKind::Expect { that, message } => self.execute_expect_step(run, at, that, message),
            StepKind::RecordLoss { survivor, rebuilt } => {
                self.record_loss(run, at, survivor, rebuilt)
            }
            StepKind::RecordNote(text) => {
                let Some(note) = self.evaluate_template(run, at, text) else { return false };
                let note =
                    note.unwrap_or_else(|error| Value::str(missing_reading_or_error(&error)));
                self.record_unchanged_success(run, at, &Value::map([("note", note)]));
                true
            }
            StepKind::Approve(show) => self.execute_approve_step(run, at, show),
            StepKind::Foreach { .. } | StepKind::Call { .. } => false, // These steps are expanded instead.
        }
    }

    fn has_pending_wait(&self, place: &CallSite) -> bool {
        self.work.waits.contains_key(&WaitKey::At(place.clone()))
            || matches!(place, CallSite::Step(path) if self.work.evaluations.contains_key(path))
    }

    /// Evaluates `when`. `Some(false)` means that the step was recorded as skipped, or as failed if `when` stayed
    /// unknown. `None` while waiting.
    pub(super) fn evaluate_step_condition(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
    ) -> Option<bool> {
        let Some(when) = &at.step.when else { return Some(true) };
        let (wait, timeout) =
            (WaitKey::When(at.path.clone()), UNKNOWN_WHEN_TIMEOUT.min(at.step.timeout));
        match self.evaluate_until_known(run, at, (wait, timeout), when.source(), |bindings| {
            when.eval_bool(bindings)
        })? {
            Ok(true) => Some(true),
            Ok(false) => {
                self.record_run_event(run.id, RunEvent::StepSkipped { step: at.path.clone() });
                Some(false)
            }
            Err(error) => {
                let text = format!(
                    "cannot tell whether the step is needed: {}",
                    self.explain_eval_error(&error)
                );
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, text));
                Some(false)
            }
        }
    }

    /// Records the final failure of a step without calling its action.
    pub(super) fn fail_unstarted(&mut self, run: &Run, at: &LocatedStep<'_>, failure: Failure) {
        let event = RunEvent::StepFailed { step: at.path.clone(), failure, last: true };
        self.record_run_event(run.id, event);
    }

    /// Records the success of a step that changed nothing.
    pub(super) fn record_unchanged_success(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        output: &Value,
    ) {
        let event = RunEvent::StepDone {
            step: at.path.clone(),
            output: output.to_json(),
            changed: false,
            released: None,
            built: None,
        };
        self.record_run_event(run.id, event);
    }

    /// Evaluates the arguments, and requests a read of the target's state.
    fn prepare_call(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        action: &ActionCall,
    ) -> MadeProgress {
        let Some(args) = self.evaluate_step_args(run, at, action) else { return false };
        let args = match args {
            Ok(args) => args,
            Err(failure) => {
                self.fail_unstarted(run, at, failure);
                return true;
            }
        };
        let step_run = run.steps.get(&at.path);
        let mut call = self.make_call(run, action, args, step_run);
        self.draft.cell.add_retention_args(&mut call, self.draft.now);
        let approved = run.approved_change(&at.path).and_then(|change| change.deletes.as_ref());
        call.approved_uids = approved.map(|all| all.iter().map(|(_, uid)| uid.clone()).collect());
        if action.traits.selects_survivor {
            self.add_last_known_state(&mut call);
        } else if action.traits.has_no_rollback && action.traits.changes == ChangeScope::Membership
        {
            self.add_follower_ids(&mut call);
        }
        let place = CallSite::Step(at.path.clone());
        // On a retry, reuse the target's state as journalled before the first attempt. A new reading would include that
        // attempt's effects.
        let journalled_before = step_run
            .filter(|step_run| step_run.started)
            .and_then(|step_run| Value::from_json(&step_run.before));
        if let Some(before) = journalled_before {
            let ready = InFlightCall::Ready { call, before, since: self.draft.now };
            self.work.calls.insert(place, ready);
            return true;
        }
        self.request_call(run.id, place, &call, CallPhase::Before, at.step.timeout);
        false
    }

    /// Applies the result of reading the target's state.
    pub(super) fn apply_target_reading(
        &mut self,
        run: RunId,
        place: CallSite,
        call: Call,
        result: Result<Value, Failure>,
    ) {
        match (result, place) {
            (Ok(before), place) => {
                let ready = InFlightCall::Ready { call, before, since: self.draft.now };
                self.work.calls.insert(place, ready);
            }
            (Err(failure), CallSite::Step(step)) => {
                self.record_failed_attempt(
                    run, &step, failure, /* failed_before_start */ true,
                );
            }
            (Err(failure), CallSite::Entry(entry)) => {
                self.record_entry_failure(
                    run, &entry, failure, /* failed_before_start */ true,
                );
            }
            (Err(_), CallSite::Reading(..)) => {}
        }
    }

    /// Journals the step as started and issues its call, if the gates allow it.
    fn start_action(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        (call, before): (&Call, &Value),
        since: Time,
    ) -> MadeProgress {
        let StepKind::Action(action) = &at.step.kind else { return false };
        let before =
            &match (StepGates { executor: self, run, at, action }).check_object_change(before) {
                Ok(before) => before,
                Err(blocked) => return blocked == GateBlocked::Changed,
            };
        let gates = StepGates { executor: self, run, at, action };
        let StepClearance { begin_by, stale_at, quiesced, wal } =
            match gates.check_before_start(call, since) {
                Ok(clearance) => clearance,
                Err(blocked) => return blocked == GateBlocked::Changed,
            };
        if self.draft.cell.is_disruptive(action) {
            self.draft.record_disruption(run, call);
        }
        let mut journalled = before.to_json();
        if let (Some(wal), Some(fields)) = (wal, journalled.as_object_mut()) {
            fields.insert(ActionHistory::WAL_FIELD.into(), wal.to_json());
        }
        // Estimate the loss at the first attempt and journal it. A retry would already see the rebuilt cluster.
        let passes_point_of_no_return = at.step.irreversible && run.point_of_no_return.is_none();
        let chosen = Self::chosen_survivor(run).filter(|_| passes_point_of_no_return);
        let loss = self.estimate_loss(chosen.as_ref()).map(Box::new);
        let started = RunEvent::StepStarted {
            step: at.path.clone(),
            attempt: run.steps.get(&at.path).map_or(0, |step_run| step_run.attempts) + 1,
            args: args_to_json(call),
            before: journalled,
            quiesced,
            irreversible: at.step.irreversible,
            loss,
        };
        self.record_run_event(run.id, started);
        if action.traits.returns_member_to_service {
            self.work.passed_safety_checks.remove(&at.path); // A retry checks the fences again.
        }
        let (key, phase) = (
            CallKey { run: run.id, place: CallSite::Step(at.path.clone()) },
            CallPhase::Act(before.clone()),
        );
        let (call, timeout) = (call.clone(), at.step.timeout);
        self.emit_call_effect(ActionCallRequest { key, call, phase, timeout, begin_by, stale_at });
        true
    }

    /// Requests a call without a start deadline. The result arrives as an input.
    pub(super) fn request_call(
        &mut self,
        run: RunId,
        place: CallSite,
        call: &Call,
        phase: CallPhase,
        timeout: Duration,
    ) {
        let (key, call) = (CallKey { run, place }, call.clone());
        self.emit_call_effect(ActionCallRequest {
            key,
            call,
            phase,
            timeout,
            begin_by: None,
            stale_at: None,
        });
    }

    pub(super) fn emit_call_effect(&mut self, request: ActionCallRequest) {
        let in_flight = match &request.phase {
            CallPhase::Before => InFlightCall::Reading(request.call.clone()),
            CallPhase::Act(_) => InFlightCall::Acting,
            CallPhase::Probe(_) => InFlightCall::Probing(request.call.clone()),
        };
        self.work.calls.insert(request.key.place.clone(), in_flight);
        self.draft.effects.push(Effect::Call(Box::new(request)));
    }

    /// Records that a call which was journalled as started never began. It can then be retried without first checking
    /// whether it took effect.
    pub(super) fn record_call_not_started(&mut self, run: RunId, place: CallSite, why: String) {
        let event = match place {
            CallSite::Step(step) => RunEvent::StepDisproved { step, finding: why },
            CallSite::Entry(entry) => {
                let failure = Failure::new(ErrorKind::Unavailable, why);
                RunEvent::EntryFailed { entry, failure, last: false }
            }
            CallSite::Reading(..) => return,
        };
        self.record_run_event(run, event);
    }

    /// Records the result of an action. If the call may still be running after its timeout, its outcome is unknown, and
    /// it is neither retried nor rolled back until it has been checked.
    pub(super) fn record_action_result(
        &mut self,
        run: RunId,
        place: &CallSite,
        result: Result<CallSuccess, Failure>,
    ) {
        let Some(result) = self.retry_if_connection_lost(run, place, result) else { return };
        let result =
            result.map_err(|failure| self.clear_still_running_of_notification(run, place, failure));
        match (place, result) {
            (_, Err(failure))
                if failure.still_running
                    && self.is_checkable_when_host_returns(run, place, &failure) => {}
            (CallSite::Step(step), Ok(done)) => {
                if let Some((traits, call)) = self.stored_call(run, place) {
                    let done = self.with_expected_loss(&traits, done);
                    let event = self
                        .unmet_until_event(run, step, &traits, &done.output)
                        .unwrap_or_else(|| step_done_event(step.clone(), &traits, &call, &done));
                    self.record_run_event(run, event);
                }
            }
            (CallSite::Step(step), Err(failure)) if failure.still_running => {
                let (step, why) = (step.clone(), failure.message);
                self.record_run_event(run, RunEvent::StepDoubted { step, why });
            }
            (CallSite::Entry(entry), Err(failure)) if failure.still_running => {
                let (entry, why) = (entry.clone(), failure.message);
                self.record_run_event(run, RunEvent::EntryDoubted { entry, why });
            }
            (CallSite::Step(step), Err(failure)) => {
                self.record_refusal_or_failure(run, step, failure);
            }
            (CallSite::Entry(entry), Ok(done)) => self.record_entry_done(run, entry, &done),
            (CallSite::Entry(entry), Err(failure)) => {
                self.record_entry_failure(
                    run, entry, failure, /* failed_before_start */ false,
                );
            }
            (CallSite::Reading(..), _) => {}
        }
    }

    /// Resolves a step that started but has no result, as its action's `on_resume` prescribes.
    pub(super) fn resolve_in_doubt_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
    ) -> MadeProgress {
        let place = CallSite::Step(at.path.clone());
        // Drop a retry that was prepared but not started. A rollback never starts it, and would wait for it forever.
        if self.is_call_prepared(&place) {
            self.work.calls.remove(&place);
        }
        if let Some(in_flight) = self.work.calls.get(&place) {
            if matches!(in_flight, InFlightCall::Acting)
                && run.unwind.is_some()
                && is_interruptible_by_rollback(at)
            {
                self.draft.effects.push(Effect::InterruptCall(CallKey { run: run.id, place }));
            }
            return false;
        }
        let Some(step_run) = run.steps.get(&at.path) else { return false };
        let StepKind::Action(action) = &at.step.kind else {
            let finding = "the step has no side effects".to_owned();
            let event = RunEvent::StepDisproved { step: at.path.clone(), finding };
            self.record_run_event(run.id, event);
            return true;
        };
        // A step whose outcome only an operator can check is repeated once an operator resumes the run. A rollback
        // proceeds without waiting for that check.
        let is_resumed_or_unwinding = run.unwind.is_some() || step_run.is_resumed_since_attempt();
        match action.traits.on_resume {
            OnResume::Park if !is_resumed_or_unwinding => {
                let why =
                    "quorate cannot check this step and never repeats it automatically. Check the result yourself, \
                     because resuming the run repeats the step".to_owned();
                self.record_run_event(run.id, RunEvent::StepDoubted { step: at.path.clone(), why });
                true
            }
            OnResume::Rerun | OnResume::Park => {
                // The step is repeated, or rolled back as if it had completed.
                let failure = if let StepStatus::Failed { failure, .. } = &step_run.status {
                    failure.clone() // Keep the original failure during a rollback.
                } else {
                    let text = "The step was interrupted before its result was known.";
                    Failure::new(ErrorKind::Other, text)
                };
                let is_last_attempt = run.unwind.is_some();
                let event =
                    RunEvent::StepFailed { step: at.path.clone(), failure, last: is_last_attempt };
                self.record_run_event(run.id, event);
                true
            }
            OnResume::Probe => {
                let now = self.draft.now;
                let waits = &mut self.work.waits;
                let wait = waits.entry(WaitKey::Probe(place.clone()));
                let next = wait.or_insert_with(|| ConditionWaitState::starting_at(now)).next;
                if !self.is_due_else_schedule(next) {
                    return false;
                }
                let call =
                    self.make_call(run, action, args_from_json(&step_run.args), Some(step_run));
                let before = Value::from_json(&step_run.before).unwrap_or(Value::Null);
                self.request_call(run.id, place, &call, CallPhase::Probe(before), at.step.timeout);
                false
            }
        }
    }

    /// Applies the result of checking whether an interrupted call took effect.
    pub(super) fn apply_effect_check(
        &mut self,
        run: RunId,
        place: &CallSite,
        call: &Call,
        probed: InterruptedCallStatus,
    ) {
        let CallSite::Step(step) = place else {
            self.apply_entry_effect_check(run, place, call, probed);
            return;
        };
        let Some(run_state) = self.draft.cell.state.runs.get(&run).cloned() else { return };
        let event = match probed {
            InterruptedCallStatus::Done(done) => {
                let Some((traits, call)) = self.stored_call(run, place) else { return };
                step_done_event(step.clone(), &traits, &call, &done)
            }
            InterruptedCallStatus::NotDone { finding } => {
                RunEvent::StepDisproved { step: step.clone(), finding }
            }
            InterruptedCallStatus::Unknown(why) if run_state.unwind.is_some() => {
                // During a rollback, undo any step that may have taken effect.
                let failure = Failure::new(ErrorKind::Other, why);
                RunEvent::StepFailed { step: step.clone(), failure, last: true }
            }
            InterruptedCallStatus::Unknown(why) => {
                match self.handle_unknown_outcome(&run_state, step, why) {
                    Some(event) => event,
                    None => return,
                }
            }
        };
        self.work.waits.remove(&WaitKey::Probe(place.clone()));
        self.record_run_event(run, event);
    }

    /// Handles an interrupted step after a check could not tell whether it took effect. The step is retried if that is
    /// harmless. Otherwise the check is repeated until the step's timeout, because the usual causes, a booting host or
    /// an election, end soon.
    fn handle_unknown_outcome(&mut self, run: &Run, step: &Path, why: String) -> Option<RunEvent> {
        let was_resumed = run.steps.get(step).is_some_and(StepRun::is_resumed_since_attempt);
        if run.repeats_automatically(step) || (was_resumed && run.repeats_on_resume(step)) {
            let failure = Failure::new(ErrorKind::Other, why);
            return Some(RunEvent::StepFailed { step: step.clone(), failure, last: false });
        }
        let (now, wait) = (self.draft.now, WaitKey::Probe(CallSite::Step(step.clone())));
        let waits = &mut self.work.waits;
        let mut waiting =
            waits.remove(&wait).unwrap_or_else(|| ConditionWaitState::starting_at(now));
        self.suspend_wait_timeout(run, &mut waiting);
        waiting.next = now.after(POLL_INTERVAL);
        self.work.waits.insert(wait, waiting.clone());
        let has_timed_out = run
            .plan
            .step(step)
            .is_none_or(|planned| now >= waiting.timeout_from.after(planned.timeout));
        has_timed_out.then(|| RunEvent::StepDoubted { step: step.clone(), why })
    }

    /// The action's traits and the journalled call of the step or cleanup entry at `place`.
    pub(super) fn stored_call(&self, run: RunId, place: &CallSite) -> Option<(ActionTraits, Call)> {
        let run = self.draft.cell.state.runs.get(&run)?;
        let (action, step_run) = match place {
            CallSite::Step(step) => {
                let StepKind::Action(action) = &run.plan.step(step)?.kind else { return None };
                (action, run.steps.get(step)?)
            }
            CallSite::Entry(key) => {
                (&find_cleanup_entry(&run.plan, key)?.call, run.cleanup_entries.get(key)?)
            }
            CallSite::Reading(..) => return None,
        };
        let call = self.make_call(run, action, args_from_json(&step_run.args), Some(step_run));
        Some((action.traits.clone(), call))
    }
}

/// Whether a rollback interrupts this step instead of waiting for it. Such a step touches only quorate's files,
/// Kubernetes objects or stateless services. A copy can take minutes, a drain half an hour, and a host may be off.
fn is_interruptible_by_rollback(at: &LocatedStep<'_>) -> bool {
    let StepKind::Action(ActionCall { traits, .. }) = &at.step.kind else { return false };
    let is_harmless = !traits.changes.affects_cluster() || traits.changes == ChangeScope::Nodes;
    traits.stateless || (traits.on_resume == OnResume::Rerun && is_harmless)
}

/// Looks up an `undo` or `finally` entry.
pub(super) fn find_cleanup_entry<'p>(plan: &'p Plan, key: &EntryKey) -> Option<&'p CleanupEntry> {
    let step = plan.step(&key.step)?;
    let entries = match key.list {
        CleanupList::Undo => &step.undo,
        CleanupList::Finally => &step.finally,
    };
    entries.get(key.index)
}

/// Converts a call's arguments to JSON for the journal.
pub(super) fn args_to_json(call: &Call) -> Json {
    Value::map(call.args.iter().map(|(name, value)| (name.as_str(), value.clone()))).to_json()
}

/// Converts journalled arguments back to values. A `null` is kept, so that a retry sends the same JSON body.
pub(in crate::cell) fn args_from_json(args: &Json) -> BTreeMap<String, Value> {
    let fields = args.as_object().into_iter().flatten();
    fields.map(|(name, json)| (name.clone(), Value::from_json_with_nulls(json))).collect()
}

fn step_done_event(step: Path, traits: &ActionTraits, call: &Call, done: &CallSuccess) -> RunEvent {
    RunEvent::StepDone {
        step,
        output: done.output.to_json(),
        changed: done.changed,
        released: restarted_member(traits, call),
        built: traits.built_cluster_id(&done.output),
    }
}

/// The member that a successful call starts again.
pub(super) fn restarted_member(traits: &ActionTraits, call: &Call) -> Option<MemberName> {
    call.text("member").filter(|_| traits.returns_member_to_service).map(MemberName::from)
}
