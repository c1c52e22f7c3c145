//! Executes `undo` and `finally` entries. Each is journalled and has its own timeout.

use super::{
    InFlightCall, MadeProgress, RunExecutor,
    step::{args_to_json, find_cleanup_entry, restarted_member},
};
use crate::{
    base::id::RunId,
    cell::{
        effect::{ActionCallRequest, CallKey, CallPhase, CallSite},
        respond::variables::no_value_reason,
    },
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus, OnResume},
        expr::Value,
        playbook::{arguments, model::CleanupEntry},
    },
    run::{
        event::{CleanupList, EntryKey, RunEvent},
        state::{Run, StepRun, StepStatus, Unwind},
        todo::LocatedStep,
    },
    safety,
};

/// The most attempts of an `undo` or `finally` action whose target is unreachable. Each attempt waits for the host.
///
/// The limit is high because these actions are safe to repeat, giving up leaves a member stopped, and the outage that
/// caused a rollback often continues during it.
const UNREACHABLE_ATTEMPTS_MAX: u32 = 15;
/// Replaces `UNREACHABLE_ATTEMPTS_MAX` once the run is abandoned or the member is attested as lost. The run has already
/// waited for the host, and the next repair is waiting.
const ABANDONED_ATTEMPTS_MAX: u32 = 2;

impl RunExecutor<'_> {
    /// Advances one cleanup entry: evaluates `when` and the arguments, reads the target, then acts.
    pub(super) fn advance_entry(
        &mut self,
        run: &Run,
        key: EntryKey,
        at: &LocatedStep<'_>,
        entry: &CleanupEntry,
    ) -> MadeProgress {
        let place = CallSite::Entry(key.clone());
        match self.work.call_at(&place) {
            Some(InFlightCall::Ready { call, before, .. }) => {
                self.start_entry_call(run, key, place, entry, call, before);
                return true;
            }
            Some(InFlightCall::Reading(_) | InFlightCall::Acting | InFlightCall::Probing(_)) => {
                return false;
            }
            None => {}
        }
        if !run.cleanup_entries.contains_key(&key)
            && self.draft.cell.keeps_cordon(run, &key.step, key.list)
        {
            let why = "the node stays cordoned until it is healthy".to_owned();
            self.record_run_event(run.id, RunEvent::EntrySkipped { entry: key, why });
            return true;
        }
        let self_value = entry_self_value(run, at);
        if let Some(when) = &entry.when {
            match self.evaluate_entry_condition(run, at, &place, (when, &self_value), entry.timeout)
            {
                None => return false,
                Some(Ok(true)) => {}
                Some(Ok(false)) => {
                    let why = "`when` is false".to_owned();
                    self.record_run_event(run.id, RunEvent::EntrySkipped { entry: key, why });
                    return true;
                }
                Some(Err(unknown)) => {
                    self.record_entry_in_doubt(run, key, unknown.message);
                    return true;
                }
            }
        }
        let Some(filled) = self.evaluate_args(run, at, &entry.call.args, &[("self", self_value)])
        else {
            return false;
        };
        let args = match filled {
            Ok(args) => args,
            Err(error) => {
                self.record_entry_in_doubt(run, key, no_value_reason(&error));
                return true;
            }
        };
        let (action, traits) = (&entry.call.action, &entry.call.traits);
        if let Err(error) = arguments::check_call(action, traits, &args, &run.plan) {
            self.record_entry_in_doubt(run, key, error);
            return true;
        }
        // Skip a cleanup entry whose node was deleted or replaced. The exception is a `finally` entry that removes only
        // this run's own cordons, taints and pauses. That is safe on a new node, and some of those are on other
        // objects.
        let removes_own_mark =
            self.draft.cell.mark_removal_call(run, &(key.clone(), entry), self.draft.now).is_some();
        let node = traits.node_argument().and_then(|name| args.get(name)?.as_str());
        let node = node.filter(|_| !removes_own_mark || key.list == CleanupList::Undo);
        if let Some(why) =
            node.and_then(|node| self.draft.cell.node_replaced_reason(&run.plan, node))
        {
            self.record_run_event(run.id, RunEvent::EntrySkipped { entry: key, why });
            return true;
        }
        let call = self.make_call(run, &entry.call, args, run.cleanup_entries.get(&key));
        if let Some(why) = safety::cleanup_refusal(&call, &self.draft.cell.setup.catalogue) {
            self.record_entry_in_doubt(run, key, why.to_owned());
            return true;
        }
        self.request_call(run.id, place, &call, CallPhase::Before, entry.timeout);
        false
    }

    /// Records that a cleanup entry has started, then requests its action. `before` is the target's state as just read.
    fn start_entry_call(
        &mut self,
        run: &Run,
        key: EntryKey,
        place: CallSite,
        entry: &CleanupEntry,
        call: Call,
        before: Value,
    ) {
        if self.draft.cell.is_disruptive(&entry.call) {
            self.draft.record_disruption(run, &call);
        }
        let attempt = run.cleanup_entries.get(&key).map_or(0, |entry_run| entry_run.attempts) + 1;
        let started = RunEvent::EntryStarted {
            attempt,
            entry: key,
            args: args_to_json(&call),
            before: before.to_json(),
        };
        self.record_run_event(run.id, started);
        let stale_at = entry.when.as_ref().map(|_| self.call_start_deadline(&place));
        let (key, phase, timeout) =
            (CallKey { run: run.id, place }, CallPhase::Act(before), entry.timeout);
        self.emit_call_effect(ActionCallRequest {
            key,
            call,
            phase,
            timeout,
            begin_by: None,
            stale_at,
        });
    }

    /// Handles a cleanup entry that started but has no recorded result, as its action's `on_resume` prescribes.
    pub(super) fn resolve_in_doubt_entry(
        &mut self,
        run: &Run,
        key: EntryKey,
        at: &LocatedStep<'_>,
        entry: &CleanupEntry,
    ) -> MadeProgress {
        let place = CallSite::Entry(key.clone());
        if self.work.calls.contains_key(&place) {
            return self.is_call_prepared(&place) && self.advance_entry(run, key, at, entry);
        }
        match entry.call.traits.on_resume {
            OnResume::Rerun => return self.advance_entry(run, key, at, entry),
            OnResume::Park => {
                let why = "the step was interrupted, and quorate never repeats it automatically. Check the result yourself, \
                     because resuming the run repeats the step";
                self.record_entry_in_doubt(run, key, why.to_owned());
                return true;
            }
            OnResume::Probe => {}
        }
        let Some(entry_run) = run.cleanup_entries.get(&key) else { return false };
        let Some((_, call)) = self.stored_call(run.id, &place) else { return false };
        let before = Value::from_json(&entry_run.before).unwrap_or(Value::Null);
        self.request_call(run.id, place, &call, CallPhase::Probe(before), entry.timeout);
        false
    }

    pub(super) fn is_call_prepared(&self, place: &CallSite) -> bool {
        matches!(self.work.calls.get(place), Some(InFlightCall::Ready { .. }))
    }

    /// Retries an interrupted cleanup entry unless the check found that it took effect. The retry evaluates `when`
    /// again, because the entry may no longer be safe: a learner that it was to stop may have been promoted since.
    pub(super) fn apply_entry_effect_check(
        &mut self,
        run: RunId,
        place: &CallSite,
        call: &Call,
        probed: InterruptedCallStatus,
    ) {
        let CallSite::Entry(key) = place else { return };
        match probed {
            InterruptedCallStatus::Done(done) => self.record_entry_done(run, key, &done),
            InterruptedCallStatus::NotDone { finding: why }
            | InterruptedCallStatus::Unknown(why) => {
                let run_state = self.draft.cell.state.runs.get(&run);
                let Some(entry) = run_state.and_then(|run| find_cleanup_entry(&run.plan, key))
                else {
                    return;
                };
                if entry.when.is_some() {
                    self.record_call_not_started(run, place.clone(), why);
                } else {
                    self.request_call(run, place.clone(), call, CallPhase::Before, entry.timeout);
                }
            }
        }
    }

    pub(super) fn record_entry_done(&mut self, run: RunId, key: &EntryKey, done: &CallSuccess) {
        let stored = self.stored_call(run, &CallSite::Entry(key.clone()));
        let Some((traits, call)) = stored else { return };
        let released = restarted_member(&traits, &call);
        let event = RunEvent::EntryDone { entry: key.clone(), changed: done.changed, released };
        self.record_run_event(run, event);
    }

    /// Records a failed attempt of a cleanup entry, and decides whether another follows.
    pub(super) fn record_entry_failure(
        &mut self,
        run: RunId,
        key: &EntryKey,
        failure: Failure,
        failed_before_start: bool,
    ) {
        let Some(run_state) = self.draft.cell.state.runs.get(&run) else { return };
        let Some(entry) = find_cleanup_entry(&run_state.plan, key) else { return };
        if entry.call.traits.only_affects_notifications {
            self.record_run_event(
                run,
                RunEvent::EntrySkipped { entry: key.clone(), why: failure.message },
            );
            return;
        }
        let next_attempt =
            run_state.cleanup_entries.get(key).map_or(1, StepRun::next_attempt_number);
        let attempts = if failed_before_start { next_attempt } else { next_attempt - 1 };
        // A booting host may answer the read and then refuse the action.
        let was_refused =
            failure.kind == ErrorKind::Unavailable && entry.call.traits.on_resume != OnResume::Park;
        let is_target_unavailable =
            if failed_before_start { failure.may_be_transient() } else { was_refused };
        let may_wait_for_host = is_target_unavailable && !entry.call.traits.stateless;
        let has_used_up_retries = entry.retry.is_final_attempt(attempts, &failure);
        let is_abandoned_or_attested = run_state.unwind.as_ref().is_some_and(Unwind::is_abandoned)
            || self.draft.cell.is_attested_since_step(run_state, key, self.draft.now);
        let attempts_max = if is_abandoned_or_attested {
            ABANDONED_ATTEMPTS_MAX
        } else {
            UNREACHABLE_ATTEMPTS_MAX
        };
        let is_last_attempt =
            has_used_up_retries && !(may_wait_for_host && attempts < attempts_max);
        let event = RunEvent::EntryFailed { entry: key.clone(), failure, last: is_last_attempt };
        self.record_run_event(run, event);
    }

    /// Records that a cleanup entry cannot be evaluated and needs an operator. An entry that only sends a note or
    /// changes a silence is skipped instead.
    fn record_entry_in_doubt(&mut self, run: &Run, key: EntryKey, why: String) {
        let event = if find_cleanup_entry(&run.plan, &key)
            .is_some_and(|it| it.call.traits.only_affects_notifications)
        {
            RunEvent::EntrySkipped { entry: key, why }
        } else {
            RunEvent::EntryDoubted { entry: key, why }
        };
        self.record_run_event(run.id, event);
    }
}

/// The variable `self` in a cleanup entry's expressions: the output of the step that registered the entry, and whether
/// that step changed anything.
fn entry_self_value(run: &Run, at: &LocatedStep<'_>) -> Value {
    let step_run = run.steps.get(&at.path);
    let output = step_run.and_then(StepRun::output_for_cleanup);
    let output = output.and_then(|stored| at.step.kind.cleanup_output(stored));
    let mut fields: Vec<_> = output.map(|output| ("output", output)).into_iter().collect();
    if let Some(StepStatus::Done { changed, .. }) = step_run.map(|step_run| &step_run.status) {
        fields.push(("changed", Value::Bool(*changed)));
    }
    Value::map(fields)
}
