//! Waits for unreachable hosts after the point of no return and during a rollback.
//!
//! Most hosts return after a reboot or a network fault. Until then, steps that need the host are retried and their
//! timeouts are suspended, up to a limit. The run then parks. Before the point of no return, a run rolls back instead,
//! and the rollback waits for a shorter time.

use std::{collections::BTreeSet, time::Duration};

use super::{ConditionWaitState, RunExecutor, step::find_cleanup_entry};
use crate::{
    base::{
        id::{HostName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, commands::attestations, effect::CallSite},
    inventory::Member,
    rules::{
        action::{ErrorKind, Failure, OnResume},
        playbook::model::{DestructionLevel, StepKind},
    },
    run::{
        event::{EntryKey, RunEvent},
        path::Path,
        state::{Run, StepRun, StepStatus},
        todo::LocatedStep,
    },
};

/// How long one step waits for its host. A large server boots within this time.
const HOST_WAIT_MAX: Duration = Duration::from_mins(15);
/// The interval between attempts while a step waits for its host.
const HOST_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The member that an entry acts on, taken from its step.
fn entry_member<'r>(run: &'r Run, key: &EntryKey) -> Option<&'r str> {
    find_cleanup_entry(&run.plan, key)?.call.args.get("member")?;
    run.plan.step(&key.step)?.kind.target_member(&run.steps.get(&key.step)?.args)
}

impl Cell {
    /// An unreachable host whose member the run has worked on. `None` before the point of no return.
    fn awaited_unreachable_host(&self, run: &Run) -> Option<&HostName> {
        let no_return_order = run.steps.get(run.point_of_no_return.as_ref()?)?.order;
        let hosts = &self.last_observation()?.evidence.hosts;
        let mut unreachable = hosts.iter().filter(|(_, host)| !host.reachable).peekable();
        unreachable.peek()?;
        let has_failed_past_no_return = |step_run: &StepRun| {
            step_run.order > no_return_order
                && matches!(step_run.status, StepStatus::Failed { last: true, .. })
        };
        if run.steps.values().any(has_failed_past_no_return) {
            return None; // The run has already waited for it, and continues without it.
        }
        let started = run.steps.iter().filter(|(_, step_run)| step_run.started);
        let members = started
            .filter_map(|(path, step_run)| run.plan.step(path)?.kind.target_member(&step_run.args));
        let members: BTreeSet<&str> = members.collect();
        let inventory_members = &self.inventory().etcd.members;
        let has_worked_on = |host: &HostName| {
            inventory_members
                .iter()
                .any(|one| one.host == *host && members.contains(one.name.as_str()))
        };
        unreachable.map(|(host, _)| host).find(|host| has_worked_on(host))
    }

    /// Whether a cleanup entry's member was attested as lost after the step that registered the entry ran. An earlier
    /// attestation does not count: it may be about a lost disk, on a host that is now only rebooting.
    pub(super) fn is_attested_since_step(&self, run: &Run, key: &EntryKey, now: Time) -> bool {
        let attestation = entry_member(run, key).and_then(|member| self.state.attested.get(member));
        let attestation = attestation.filter(|attestation| now < attestation.until);
        attestation
            .zip(run.steps.get(&key.step))
            .is_some_and(|(attestation, step)| attestation.at > step.at)
    }

    /// Names the host that the rollback waits for, and how an operator can end the wait.
    fn describe_rollback_host_wait(&self, run: &Run) -> Option<String> {
        let probe = self.last_observation()?;
        run.cleanup_entries.iter().find_map(|(key, entry_run)| {
            matches!(entry_run.status, StepStatus::Failed { last: false, .. }).then_some(())?;
            let Member { name, host, .. } = self.inventory().member(entry_member(run, key)?)?;
            if probe.evidence.hosts.get(host)?.reachable
                || self.is_attested_since_step(run, key, entry_run.at)
            {
                return None;
            }
            let remedy = if attestations::is_member_unresponsive(probe, name) {
                let attestation =
                    format!("quorate attest {} {name} --gone --despite-data", self.name());
                format!("If the machine is permanently off, run `{attestation} --reason '…'`.")
            } else {
                format!("{name} itself is running, so restore quorate's access to the host.")
            };
            let waits = "is unreachable. The rest of the rollback waits a few minutes for it";
            Some(format!("{host} {waits}. {remedy}"))
        })
    }

    /// Describes a run's wait for an unreachable host. `None` if it is not waiting for one.
    pub fn describe_host_wait(&self, run: &Run) -> Option<String> {
        if let Some(unwind) = &run.unwind {
            return self
                .describe_rollback_host_wait(run)
                .filter(|_| run.is_active() && !unwind.is_abandoned());
        }
        run.point_of_no_return.as_ref().filter(|_| run.is_active())?;
        let retry_text = run.steps.iter().find_map(|(path, step_run)| {
            let StepStatus::Failed { failure, last: false } = &step_run.status else { return None };
            let retry = &run.plan.step(path)?.retry;
            let until = step_run
                .transient_since
                .filter(|_| step_run.next_attempt_number() > retry.attempts)?
                .after(HOST_WAIT_MAX);
            let (cause, until) = (text::sentence(&failure.message), text::time(until));
            Some(format!("{cause} Step {path} is retried until {until}"))
        });
        let wait_text = || {
            let since = self
                .in_flight
                .runs
                .get(&run.id)?
                .waits
                .values()
                .map(|waiting| waiting.since)
                .min()?;
            let (host, until) = (self.awaited_unreachable_host(run)?, since.after(HOST_WAIT_MAX));
            Some(format!("{host} is unreachable. The run waits for it until {}", text::time(until)))
        };
        let text = retry_text.or_else(wait_text)?;
        Some(format!("{text}. After that, an operator is needed."))
    }
}

impl RunExecutor<'_> {
    /// Records a failed attempt of a step, and decides whether another follows. `failed_before_start` means that the
    /// attempt was never journalled as started, as when reading its target failed.
    pub(super) fn record_failed_attempt(
        &mut self,
        run: RunId,
        step: &Path,
        failure: Failure,
        failed_before_start: bool,
    ) {
        let Some(run_state) = self.draft.cell.state.runs.get(&run) else { return };
        let Some(planned) = run_state.plan.step(step) else { return };
        let step_run = run_state.steps.get(step);
        let next_attempt = step_run.map_or(1, StepRun::next_attempt_number);
        let attempts = if failed_before_start { next_attempt } else { next_attempt - 1 };
        // Steps are not retried during a rollback.
        let is_last_attempt = run_state.unwind.is_some()
            || (planned.retry.is_final_attempt(attempts, &failure)
                && !self.should_wait_for_host(run_state, step, &failure, failed_before_start));
        let event = RunEvent::StepFailed { step: step.clone(), failure, last: is_last_attempt };
        self.record_run_event(run, event);
    }

    /// Whether a step that has used up its retries waits for its host instead of failing. A step that has started
    /// qualifies only if its action can be repeated without an operator.
    fn should_wait_for_host(
        &self,
        run: &Run,
        step: &Path,
        failure: &Failure,
        failed_before_start: bool,
    ) -> bool {
        let since = run
            .steps
            .get(step)
            .and_then(|step_run| step_run.transient_since)
            .unwrap_or(self.draft.now);
        let is_repeatable = matches!(run.plan.step(step).map(|step| &step.kind),
            Some(StepKind::Action(call)) if call.traits.on_resume != OnResume::Park);
        let is_host_unavailable = if failed_before_start {
            failure.may_be_transient()
        } else {
            is_repeatable && failure.kind == ErrorKind::Unavailable
        };
        // The step at the point of no return needs fresh evidence, so it never waits for a host. Nor does a run that is
        // holding up the repair of a lost quorum.
        is_host_unavailable
            && run.point_of_no_return.as_ref().is_some_and(|no_return_step| no_return_step != step)
            && !self.is_blocking_quorum_repair(run)
            && self.draft.now.since(since) < HOST_WAIT_MAX
            && self.run_timeout_failure(run).is_none()
    }

    /// When to retry a failed step. A step that only waits for its host is retried at most every `HOST_RETRY_INTERVAL`.
    pub(super) fn next_retry_time(run: &Run, at: &LocatedStep<'_>, not_before: Time) -> Time {
        let step_run = run.steps.get(&at.path);
        let waiting_for_host = step_run.filter(|step_run| {
            step_run.transient_since.is_some()
                && step_run.next_attempt_number() > at.step.retry.attempts
        });
        waiting_for_host
            .map_or(not_before, |step_run| not_before.max(step_run.at.after(HOST_RETRY_INTERVAL)))
    }

    /// Whether quorate can wait for an unreachable host and then check a failed call's outcome itself, without an
    /// operator. The call may still be running there. That is safe because the host does not let the next call overlap
    /// with it.
    pub(super) fn is_checkable_when_host_returns(
        &self,
        run: RunId,
        place: &CallSite,
        failure: &Failure,
    ) -> bool {
        let Some(run_state) = self.draft.cell.state.runs.get(&run) else { return false };
        let Some((traits, call)) = self.stored_call(run, place) else { return false };
        let member = call.text("member").and_then(|name| self.draft.cell.inventory().member(name));
        // Only the member's own host matters. If it is reachable and the call merely hung, there is no host to wait
        // for.
        let is_host_unreachable = || {
            let host = self.draft.cell.last_observation()?.evidence.hosts.get(&member?.host)?;
            Some(!host.reachable)
        };
        let is_host_unavailable =
            failure.kind == ErrorKind::Unavailable || is_host_unreachable() == Some(true);
        run_state.point_of_no_return.is_some()
            && is_host_unavailable
            && traits.on_resume != OnResume::Park
    }

    /// Whether the cluster has lost its quorum and this run cannot restore it. Only a rebuild can, and not if a voter
    /// was attested as lost after the rebuild passed its point of no return.
    fn is_blocking_quorum_repair(&self, run: &Run) -> bool {
        let Some(judgement) = self.draft.cell.last_observation().map(|probe| &probe.judgement)
        else {
            return false;
        };
        if run.plan.destroys != DestructionLevel::Data {
            return judgement.lacks_quorum();
        }
        let no_return_step = run.point_of_no_return.as_ref().and_then(|step| run.steps.get(step));
        let is_attested_since_no_return = |voter| {
            let attestation = self
                .draft
                .cell
                .state
                .attested
                .get(voter)
                .filter(|attestation| attestation.is_valid_at(self.draft.now));
            attestation
                .zip(no_return_step)
                .is_some_and(|(attestation, no_return_step)| attestation.at > no_return_step.at)
        };
        !judgement.voters_current && judgement.voters.iter().any(is_attested_since_no_return)
    }

    /// Suspends a wait's timeout while a host is unreachable, for up to `HOST_WAIT_MAX`.
    pub(super) fn suspend_wait_timeout(&self, run: &Run, waiting: &mut ConditionWaitState) {
        if self.draft.now.since(waiting.since) < HOST_WAIT_MAX
            && !self.is_blocking_quorum_repair(run)
            && self.draft.cell.awaited_unreachable_host(run).is_some()
        {
            waiting.timeout_from = self.draft.now;
        }
    }
}
