//! Applies journal records to a run. [`apply`] is the only function that changes a run.
//!
//! It makes no decisions and does no I/O. Live and replayed records go through the same code, so a recovered run cannot
//! drift from one that was never interrupted. A record that is invalid in the current state is rejected whole.

use std::{mem, sync::Arc};

use serde_json::Value as Json;

pub use super::legal::Illegal;
use super::{
    event::{ApprovalRequest, EntryKey, Outcome, RunEvent, StopRequest},
    legal,
    path::Path,
    resume,
    state::{GrantedApproval, Parked, Run, StepRun, StepStatus, Unwind},
};
use crate::{
    base::{id::MemberName, time::Time},
    etcd::{probe::evidence::MemberEvidence, recovery::loss::Loss},
    rules::{action::Failure, playbook::model::StepKind},
};

/// Applies one record to the run. A rejected record changes nothing.
pub fn apply(run: &mut Run, event: &RunEvent, at: Time) -> Result<(), Illegal> {
    // Do not validate runs from store schema 1. It counted attempts and ordered steps differently, so today's rules
    // would reject their records.
    if !run.plan.is_legacy {
        legal::check_event(run, event)?;
    }
    run.at = at;
    run.version += 1;
    run.apply_checked_event(event, at);
    Ok(())
}

impl Run {
    fn apply_checked_event(&mut self, event: &RunEvent, at: Time) {
        match event {
            RunEvent::RunStarted { .. } => {}
            RunEvent::ForeachStarted { step, items } => {
                self.foreach_items.insert(step.clone(), items.clone());
            }
            RunEvent::ForeachStopped { step, item } => {
                self.stopped_loops.insert(step.clone(), item.clone());
            }
            RunEvent::CallStarted { step, params } => {
                self.call_params.insert(step.clone(), params.clone());
            }
            RunEvent::StepSkipped { step } => self.set_step_status(step, StepStatus::Skipped, at),
            RunEvent::StepStarted { step, attempt, args, before, quiesced, irreversible, loss } => {
                self.begin_step(step, *attempt, (args, before), at);
                self.record_quiesced_member(quiesced.as_ref());
                self.record_expected_loss(loss.as_deref());
                self.set_point_of_no_return(step, *irreversible);
            }
            RunEvent::StepDone { step, output, changed, released, built } => {
                self.mark_step_done(step, output, *changed, at);
                self.built_cluster_id = built.or(self.built_cluster_id);
                self.forget_quiesced_member(released.as_ref());
            }
            RunEvent::StepFailed { step, failure, last } => {
                self.close_approval_request(step, at);
                self.set_step_status(step, failed_status(failure, *last), at);
            }
            RunEvent::StepDisproved { step, .. } => self.mark_step_disproved(step, at),
            RunEvent::StepDoubted { step, why } => {
                self.set_step_status(step, doubted_status(why), at);
            }
            RunEvent::EntryStarted { entry, attempt, args, before } => {
                self.begin_entry(entry, *attempt, (args, before), at);
            }
            RunEvent::EntryDone { entry, changed, released } => {
                self.mark_entry_done(entry, *changed, released.as_ref(), at);
            }
            RunEvent::EntrySkipped { entry, .. } => {
                self.set_entry_status(entry, StepStatus::Skipped, at);
            }
            RunEvent::EntryFailed { entry, failure, last } => {
                self.set_entry_status(entry, failed_status(failure, *last), at);
            }
            RunEvent::EntryDoubted { entry, why } => {
                self.set_entry_status(entry, doubted_status(why), at);
            }
            RunEvent::ApprovalAsked { step, ask } => self.open_approval_request(step, ask, at),
            RunEvent::Approved { by, reason, digest, max_loss } => {
                self.record_approval(by, reason, digest, *max_loss, at);
            }
            RunEvent::Denied { by, reason } => self.record_denial(by, reason, at),
            RunEvent::UnwindStarted { outcome, failure, undo, stop, abandoned: _ } => {
                let (outcome, failure, undo) = (*outcome, failure.clone(), *undo);
                self.start_unwind(Unwind { outcome, failure, undo }, stop.as_ref(), at);
            }
            RunEvent::RunParked { why, pending_cleanup } => {
                let pending_cleanup = pending_cleanup.clone();
                self.park(Parked { why: why.clone(), pending_cleanup, at });
            }
            RunEvent::RunResumed { retry, places, .. } => {
                self.resume_parked(retry, places.as_ref(), at);
            }
            RunEvent::Verified => self.verified = true,
            RunEvent::VerifyFailed { failure } => self.verify_failure = Some(failure.clone()),
            RunEvent::RunFinished { outcome, failure } => {
                self.mark_finished(*outcome, failure.clone(), at);
            }
        }
    }

    /// Marks a step as done. If an earlier attempt may have taken effect, the step counts as `changed` even if this
    /// attempt found nothing to do. Read-only steps are exempt.
    fn mark_step_done(&mut self, step: &Path, output: &Json, changed: bool, at: Time) {
        let earlier_attempt_may_have_acted =
            self.steps.get(step).is_some_and(|state| state.earlier_attempt_may_have_acted);
        let changed = changed || (earlier_attempt_may_have_acted && !self.only_reads(step));
        self.set_step_status(step, StepStatus::Done { output: output.clone(), changed }, at);
    }

    /// Stores the readings of a member that the run is about to stop, mask or move. If a step has done so before, the
    /// earlier readings are kept.
    fn record_quiesced_member(&mut self, quiesced: Option<&(MemberName, Box<MemberEvidence>)>) {
        if let Some((member, readings)) = quiesced {
            self.quiesced.get_or_insert_with(member.clone(), || (**readings).clone());
        }
    }

    fn mark_step_disproved(&mut self, step: &Path, at: Time) {
        self.set_step_status(step, StepStatus::Disproved, at);
        self.set_point_of_no_return(step, /* has_started */ false);
        self.forget_quiesced_member(self.member_left_untouched(step).as_ref());
    }

    /// Given a step that was shown to have had no effect, returns its target member, or `None` if another step may have
    /// stopped, masked or moved that member. The run must drop the readings that it saved for the returned member.
    /// Otherwise it could act on them and stop a member that has recovered since.
    fn member_left_untouched(&self, step: &Path) -> Option<MemberName> {
        let member = self.plan.step(step)?.kind.target_member(&self.steps.get(step)?.args)?;
        let may_have_touched = |(path, state): (&Path, &StepRun)| {
            let Some(kind @ StepKind::Action(call)) = self.plan.step(path).map(|step| &step.kind)
            else {
                return false;
            };
            let did_nothing =
                state.status == StepStatus::Disproved && !state.earlier_attempt_may_have_acted;
            call.traits.takes_member_out_of_service
                && kind.target_member(&state.args) == Some(member)
                && !did_nothing
        };
        (!self.steps.iter().any(may_have_touched)).then(|| member.into())
    }

    fn forget_quiesced_member(&mut self, member: Option<&MemberName>) {
        if let Some(member) = member {
            self.quiesced.remove(member);
        }
    }

    fn open_approval_request(&mut self, step: &Path, request: &ApprovalRequest, at: Time) {
        self.steps.remove_mut(step); // an attempt that failed before the request is not an answer to it
        let is_renewal = self.request_open_since.is_some()
            && self
                .approval_request
                .as_ref()
                .is_some_and(|(requesting_step, _)| requesting_step == step);
        self.approval_request = Some((step.clone(), request.clone()));
        (self.approval, self.denied) = (None, None);
        if is_renewal {
            self.end_approval_wait(at);
        } else {
            self.approval_waited = self.approval_time(at); // This request may replace an open one.
            self.requested_at.push(at);
        }
        self.request_open_since = Some(at);
    }

    fn record_approval(
        &mut self,
        by: &str,
        reason: &str,
        digest: &str,
        max_loss: Option<u64>,
        at: Time,
    ) {
        self.end_approval_wait(at);
        let (by, reason, digest) = (by.to_owned(), reason.to_owned(), digest.to_owned());
        self.approval = Some(GrantedApproval { by, reason, digest, max_loss, at });
    }

    fn record_denial(&mut self, by: &str, reason: &str, at: Time) {
        self.end_approval_wait(at);
        self.denied = Some((by.to_owned(), reason.to_owned()));
    }

    /// Parks the run and withdraws any open approval request. A resumed run requests approval again.
    fn park(&mut self, parked: Parked) {
        if self.request_open_since.is_some() {
            self.approval_request = None;
        }
        self.end_approval_wait(parked.at);
        self.parked = Some(parked);
    }

    /// Closes the approval request of a step that failed while it waited for an answer.
    fn close_approval_request(&mut self, step: &Path, at: Time) {
        if self
            .approval_request
            .as_ref()
            .is_some_and(|(requesting_step, _)| requesting_step == step)
        {
            self.end_approval_wait(at);
        }
    }

    fn end_approval_wait(&mut self, at: Time) {
        if let Some(open_since) = self.request_open_since.take() {
            self.exempt_from_timeout += at.since(open_since);
            self.approval_waited += at.since(open_since);
        }
    }

    /// Records the expected loss. It no longer changes once the point of no return has been attempted.
    fn record_expected_loss(&mut self, loss: Option<&Loss>) {
        if self.point_of_no_return.is_none() {
            self.loss = loss.cloned();
        }
    }

    /// Records whether `step` is a point of no return that has started, and updates `point_of_no_return`. A loop can have
    /// several such steps, and the earliest one rules out a rollback.
    fn set_point_of_no_return(&mut self, step: &Path, has_started: bool) {
        if let Some(state) = self.steps.get_mut(step) {
            state.irreversible = has_started;
        }
        let passed = self.steps.iter().filter(|(_, state)| state.irreversible);
        let first = passed.min_by_key(|(_, state)| state.order);
        self.point_of_no_return = first.map(|(path, _)| path.clone());
    }

    fn begin_step(&mut self, step: &Path, attempt: u32, args_and_before: (&Json, &Json), at: Time) {
        let order = self.next_order;
        let mut state = self.steps.get(step).cloned().unwrap_or_else(|| StepRun::new(at, order));
        state.earlier_attempt_may_have_acted |=
            state.started && matches!(state.status, StepStatus::Failed { .. });
        self.next_order += usize::from(state.begin_attempt(attempt, order, args_and_before, at));
        self.steps.insert_mut(step.clone(), state);
    }

    fn begin_entry(
        &mut self,
        entry: &EntryKey,
        attempt: u32,
        args_and_before: (&Json, &Json),
        at: Time,
    ) {
        let order = self.cleanup_entries.len();
        let state =
            self.cleanup_entries.entry(entry.clone()).or_insert_with(|| StepRun::new(at, order));
        state.begin_attempt(attempt, order, args_and_before, at);
    }

    fn set_step_status(&mut self, step: &Path, status: StepStatus, at: Time) {
        let (order, is_unwinding) = (self.next_order, self.unwind.is_some());
        let mut state = self.steps.get(step).cloned().unwrap_or_else(|| {
            self.next_order += 1;
            StepRun::new(at, order)
        });
        state.checked_in_rollback |= is_unwinding;
        // During a rollback, quorate checks whether a step took effect. If that leaves the step's status unchanged,
        // keep the original time.
        let at = if is_unwinding && state.status == status { state.at } else { at };
        state.end_attempt(status, at, is_unwinding);
        self.steps.insert_mut(step.clone(), state);
    }

    fn set_entry_status(&mut self, entry: &EntryKey, status: StepStatus, at: Time) {
        let order = self.cleanup_entries.len();
        let state =
            self.cleanup_entries.entry(entry.clone()).or_insert_with(|| StepRun::new(at, order));
        state.end_attempt(status, at, /* is_rollback_check */ false);
    }

    fn mark_entry_done(
        &mut self,
        entry: &EntryKey,
        changed: bool,
        released: Option<&MemberName>,
        at: Time,
    ) {
        self.set_entry_status(entry, StepStatus::Done { output: Json::Null, changed }, at);
        self.forget_quiesced_member(released);
    }

    fn mark_finished(&mut self, outcome: Outcome, failure: Option<Failure>, at: Time) {
        self.finished = Some((outcome, failure, at));
        self.end_approval_wait(at);
        self.quiesced.clear();
    }

    fn start_unwind(&mut self, unwind: Unwind, stop: Option<&StopRequest>, at: Time) {
        self.parked = None;
        self.end_approval_wait(at);
        if let (None, Some(stop)) = (&self.denied, stop) {
            self.denied = Some((stop.by.clone(), stop.reason.clone()));
        }
        self.unwind = Some(unwind);
    }

    /// Resumes a parked run and resets its timeout.
    fn resume_parked(&mut self, retry: &[Path], new_locations_digest: Option<&String>, at: Time) {
        // Schema 1 did not record which steps a resume retries.
        let legacy_retry =
            (self.plan.is_legacy && retry.is_empty()).then(|| resume::paths_to_retry(self));
        let retry = legacy_retry.as_deref().unwrap_or(retry);
        if new_locations_digest.is_some() {
            let plan = Arc::make_mut(&mut self.plan);
            (plan.locations_digest, plan.is_legacy) = (new_locations_digest.cloned(), false);
        }
        self.parked = None;
        self.verify_failure = None;
        self.exempt_from_timeout = at.since(self.started_at);
        self.removed_before_resume = self.removed_members().collect();
        for path in retry {
            resume::reset_for_retry(self, path);
        }
    }
}

fn failed_status(failure: &Failure, last: bool) -> StepStatus {
    StepStatus::Failed { failure: failure.clone(), last }
}

fn doubted_status(why: &str) -> StepStatus {
    StepStatus::Doubted { why: why.to_owned() }
}

impl StepRun {
    /// Starts an attempt. Returns `true` if no earlier attempt was started.
    fn begin_attempt(
        &mut self,
        attempt: u32,
        order: usize,
        (args, before): (&Json, &Json),
        at: Time,
    ) -> bool {
        let is_first = !self.started;
        if is_first {
            self.before = before.clone();
            self.started_at = at;
            self.order = order;
        }
        self.started = true;
        self.attempts = attempt;
        self.args = args.clone();
        self.failure = None;
        self.status = StepStatus::Started;
        self.at = at;
        is_first
    }

    /// Ends an attempt. If it failed before its action started, it has not been counted yet, so `attempts` is increased
    /// here. The exception is `is_rollback_check`: the failure then comes from a rollback's check of whether the
    /// step took effect, which is not an attempt.
    fn end_attempt(&mut self, status: StepStatus, at: Time, is_rollback_check: bool) {
        let action_never_started = self.attempts == 0 || self.status != StepStatus::Started;
        // An attempt that was refused is disproved first, and then fails.
        let is_refusal = self.status == StepStatus::Disproved
            && matches!(status, StepStatus::Failed { last: true, .. });
        if matches!(status, StepStatus::Failed { .. })
            && action_never_started
            && !is_rollback_check
            && !is_refusal
        {
            self.attempts += 1;
        }
        let is_transient = matches!(&status, StepStatus::Failed { failure, last: false } if failure.may_be_transient());
        self.transient_since = is_transient.then(|| self.transient_since.unwrap_or(at));
        let previous = mem::replace(&mut self.status, status);
        if let (StepStatus::Failed { failure, .. }, StepStatus::Disproved) =
            (previous, &self.status)
        {
            self.failure = Some(failure);
        }
        self.at = at;
    }
}
