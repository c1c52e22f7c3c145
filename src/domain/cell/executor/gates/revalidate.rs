//! Gates that repeat earlier checks after a restart, a stall or an approval.

use std::time::Duration;

use super::{GateBlocked, StepGates};
use crate::{
    base::time::Time,
    cell::{
        effect::CallSite,
        executor::{READING_AGE_MAX, cancel::is_cancellable_rebuild},
    },
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        playbook::model::{Step, StepKind},
    },
    run::{
        state::{StepRun, StepStatus},
        todo::LocatedStep,
    },
    safety::Check,
};

/// The `require` checks that are repeated after an interruption. Playbooks put them before a step that fences a member.
/// The engine does not make these checks itself at that step, so it would otherwise act on old results.
const REPEATED_CHECKS: [Check; 5] = [
    Check::DataExpendable,
    Check::QuorumStillLost,
    Check::NotAVoter,
    Check::SingleCluster,
    Check::QuorumPreserved,
];

/// The maximum age of host readings when a resumed run passes its point of no return. If they are older, operators may
/// have built another cluster on those hosts since.
const HOST_READING_AGE_MAX: Duration = Duration::from_secs(30);
const STALE_HOST_CHECKS_MESSAGE: &str = "the host checks are out of date because quorate was down or its store was slow. The next attempt repeats them";

/// The most times that a step restarts because its probe is too old. Without a limit, a target that is always slow to
/// read would restart the step for ever.
const STALE_PROBE_RESTARTS_MAX: u8 = 3;

impl StepGates<'_, '_> {
    /// After an interruption, repeats the `expect` and `require` steps that ran since the run's last change to the
    /// cluster. Steps before that change are not repeated, because the run itself may have made them false. The recheck
    /// happens only when the run is about to make its first change or to fence a member.
    pub(super) fn recheck_expectations(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, action, .. } = *self;
        let changes_cluster = |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.changes.affects_cluster());
        // If the playbook has no `approve` step, the executor requested approval after every `expect` had run. They may
        // have become false during the wait, so repeat them in that case too.
        let was_approved_without_step = || {
            let cell = &self.executor.draft.cell;
            run.approval.is_some()
                && run.last_approval_digest().is_none()
                && !run.has_changed(ChangeScope::affects_cluster)
                && !cell.subject_of_run(run).about.is_repaired_through_kubernetes()
        };
        if !changes_cluster(at.step)
            || !(self.executor.work.was_interrupted || was_approved_without_step())
        {
            return Ok(());
        }
        let step_runs = || {
            run.steps
                .iter()
                .filter_map(|(path, step_run)| Some((path, step_run, run.plan.step(path)?)))
        };
        let started_changes = step_runs().filter(|(_, step_run, step)| {
            step_run.started && step_run.status != StepStatus::Disproved && changes_cluster(step)
        });
        let last_started_change = started_changes.map(|(_, step_run, _)| step_run.order).max();
        let finished_changes = step_runs()
            .filter(|(_, step_run, step)| step_run.output().is_some() && changes_cluster(step));
        let last_finished_change = finished_changes.map(|(_, step_run, _)| step_run.order).max();
        let is_stale_reading = |(_, step_run, step): (_, &StepRun, &Step)| {
            let has_read = matches!(step.kind, StepKind::Action(_)) && step_run.output().is_some();
            has_read
                && Some(step_run.order) > last_finished_change
                && self.executor.draft.now.since(step_run.at) > HOST_READING_AGE_MAX
        };
        if at.step.irreversible && is_cancellable_rebuild(run) && step_runs().any(is_stale_reading)
        {
            self.executor.cancel(run.id, STALE_HOST_CHECKS_MESSAGE);
            return Err(GateBlocked::Changed);
        }
        if last_started_change.is_some() && !action.traits.fences {
            return Ok(());
        }
        let not_before = run
            .approval
            .iter()
            .map(|approval| approval.at)
            .fold(self.executor.freshness_cutoff(), Time::max)
            .min(self.executor.draft.now);
        for (path, step_run, step) in
            step_runs().filter(|(_, step_run, _)| Some(step_run.order) > last_started_change)
        {
            let earlier = LocatedStep { path: path.clone(), step };
            let Some(message) = step_run
                .output()
                .map_or(Ok(None), |_| self.reevaluate_step(&earlier, not_before))?
            else {
                continue;
            };
            let why = format!(
                "step {path} no longer holds. Check whether someone else has repaired the cluster. {message}"
            );
            if run.point_of_no_return.is_none() {
                self.executor.cancel(run.id, &why);
            } else {
                self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, why));
            }
            return Err(GateBlocked::Changed);
        }
        Ok(())
    }

    /// Evaluates an earlier step again. Returns the reason if it no longer holds.
    fn reevaluate_step(
        &mut self,
        at: &LocatedStep<'_>,
        not_before: Time,
    ) -> Result<Option<String>, GateBlocked> {
        let (executor, run) = (&mut *self.executor, self.run);
        if let StepKind::Expect { that, message } = &at.step.kind {
            return Ok(
                match executor
                    .evaluate_condition(run, Some(at), that, not_before, &[])
                    .ok_or(GateBlocked::Waiting)?
                {
                    Ok(true) => None,
                    Ok(false) => Some(
                        executor
                            .expect_failure_message(run, at, message)
                            .ok_or(GateBlocked::Waiting)?,
                    ),
                    Err(error) => Some(executor.explain_eval_error(&error)),
                },
            );
        }
        let StepKind::Require { check, args } = &at.step.kind else { return Ok(None) };
        if !REPEATED_CHECKS.contains(check) {
            return Ok(None);
        }
        let result =
            executor.evaluate_require_check(run, at, *check, args).ok_or(GateBlocked::Waiting)?;
        Ok(result.err().map(|failure| failure.message))
    }

    /// Restarts a step that fences a member, with all its checks, if the run's last probe is too old, as after a stall
    /// of quorate or its disk. Returns the time by which the call must start.
    pub(super) fn check_probe_freshness(&mut self) -> Result<Option<Time>, GateBlocked> {
        let Self { run, at, action, .. } = *self;
        if !action.traits.changes.affects_cluster()
            || at.step.irreversible
            || self.executor.draft.cell.subject_of_run(run).about.is_repaired_through_kubernetes()
        {
            return Ok(None);
        }
        let in_flight = &mut self.executor.work;
        let is_waiting = in_flight.awaits_probe && in_flight.restarts.contains_key(&at.path);
        let restart_count = in_flight.restarts.entry(at.path.clone()).or_default();
        let is_probe_stale = action.traits.fences
            && self.executor.draft.now.since(in_flight.probe_age_from) > READING_AGE_MAX;
        if is_probe_stale && !is_waiting && *restart_count < STALE_PROBE_RESTARTS_MAX {
            *restart_count += 1;
            in_flight.probe_age_from = self.executor.draft.now;
            self.executor.resume_after_interruption();
            return Err(GateBlocked::Changed);
        }
        let probe = in_flight.probe.as_ref().and_then(|seen| seen.observation.clone());
        if action.traits.fences
            && is_cancellable_rebuild(run)
            && probe.is_some_and(|probe| {
                self.executor.cancel_if_majority_or_other_cluster_runs(run.id, &probe)
            })
        {
            return Err(GateBlocked::Changed);
        }
        Ok(Some(self.executor.call_start_deadline(&CallSite::Step(at.path.clone()))))
    }
}
