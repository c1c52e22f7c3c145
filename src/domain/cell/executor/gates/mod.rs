//! The checks that an action step must pass, whatever its playbook says.
//!
//! A step passes [`StepGates::check_before_read`], has its target's state read, passes
//! [`StepGates::check_before_start`], and then acts.

mod changes;
mod confirmation;
mod fencing;
mod limits;
mod no_return;
mod revalidate;
mod safety;

use super::{
    RunExecutor,
    approval::{ApprovalStatus, needs_approval_before},
};
use crate::{
    base::{id::MemberName, time::Time},
    cell::effect::CallSite,
    etcd::probe::evidence::MemberEvidence,
    inventory::Mode,
    rules::{
        action::{Call, ChangeScope},
        expr::Value,
        playbook::model::{ActionCall, ApprovalSection, DestructionLevel},
    },
    run::{state::Run, todo::LocatedStep},
};

/// Why a step does not proceed in this turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GateBlocked {
    /// It waits for a probe or a timer.
    Waiting,
    /// The gate changed the run, for example by cancelling it. The executor must work out the run's next step again.
    Changed,
}

/// The terms on which a step may start.
pub(super) struct StepClearance {
    /// At the point of no return: when the final probe becomes too old.
    pub(super) begin_by: Option<Time>,
    /// The deadline for starting a call that changes etcd but is not the point of no return. After it, the checks that
    /// allowed the call are too old.
    pub(super) stale_at: Option<Time>,
    /// The last readings of the member that the step takes down.
    pub(super) quiesced: Option<(MemberName, Box<MemberEvidence>)>,
    /// The WAL position of the member whose data the step copies, if the playbook did not read it.
    pub(super) wal: Option<Value>,
}

/// The gates of one action step.
pub(super) struct StepGates<'s, 'd> {
    pub(super) executor: &'s mut RunExecutor<'d>,
    pub(super) run: &'s Run,
    pub(super) at: &'s LocatedStep<'s>,
    pub(super) action: &'s ActionCall,
}

impl StepGates<'_, '_> {
    /// The gates before the step's arguments are evaluated and its target is read.
    pub(super) fn check_before_read(mut self) -> Result<(), GateBlocked> {
        self.check_run_still_allowed()?;
        self.check_alert_current()?;
        self.check_alert_confirmed()?;
        self.recheck_expectations()?;
        self.check_fenced_hosts()?;
        self.check_no_second_cluster()?;
        if !self.defers_approval_until_listed() {
            self.check_approval()?;
        }
        self.check_fence()
    }

    /// The gates just before the step is journalled as started.
    pub(super) fn check_before_start(
        mut self,
        call: &Call,
        target_read_at: Time,
    ) -> Result<StepClearance, GateBlocked> {
        // Reading the target may have taken long.
        self.check_run_still_allowed().inspect_err(|_| self.drop_prepared_call())?;
        self.check_host_locked(call)?;
        self.refuse_fence_on_weak_evidence(call)?;
        let stale_at = self.check_probe_freshness()?;
        let wal = self.check_safety(call)?;
        let begin_by = self.check_final_probe(target_read_at)?;
        self.recheck_disruption_budget()?;
        let Self { executor, run, at, action } = self;
        let quiesced = if action.traits.takes_member_out_of_service {
            executor.readings_before_quiesce(run, at, call)?
        } else {
            None
        };
        Ok(StepClearance { begin_by, stale_at, quiesced, wal })
    }

    /// Drops the call that was prepared for this step.
    fn drop_prepared_call(&mut self) {
        self.executor.work.calls.remove(&CallSite::Step(self.at.path.clone()));
    }

    /// Cancels a run that is no longer allowed, for example after a pause or a change of mode, because whoever paused
    /// the cluster may be working on its members. A non-destructive run is cancelled only before its first change.
    fn check_run_still_allowed(&mut self) -> Result<(), GateBlocked> {
        let Self { run, action, .. } = *self;
        if run.point_of_no_return.is_some()
            || self.executor.draft.cell.subject_of_run(run).about.is_repaired_through_kubernetes()
        {
            return Ok(());
        }
        let has_left_auto_mode = run.plan.destroys != DestructionLevel::Nothing
            && run.incident.is_some()
            && run.effective_approval().is_none()
            && Mode::from(run.mode) == Mode::Auto
            && self.executor.draft.cell.decide_run_mode(run).mode != Mode::Auto;
        let mode_change_reason = || {
            has_left_auto_mode.then(|| {
                "the mode changed to `propose`, so the next run needs an approval".to_owned()
            })
        };
        let is_first_change = action.traits.changes.affects_cluster()
            && !run.has_changed(ChangeScope::affects_cluster);
        let reason_not_to_begin = || {
            let draft = &self.executor.draft;
            let missed_window = || draft.cell.missed_window_reason(run, draft.now);
            self.executor
                .why_paused_or_observing(run)
                .or_else(missed_window)
                .filter(|_| is_first_change)
        };
        let Some(why) = self
            .executor
            .why_run_is_unwanted(run)
            .or_else(mode_change_reason)
            .or_else(reason_not_to_begin)
        else {
            return Ok(());
        };
        self.executor.cancel(run.id, &why);
        Err(GateBlocked::Changed)
    }

    /// Requests approval before the first change to the cluster, if the playbook does not request it itself, and before
    /// a disruption that exceeds the budget.
    fn check_approval(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, action, .. } = *self;
        let draft = &self.executor.draft;
        let needs_approval_in_any_mode = self.executor.denial_in_this_outage(run).is_some()
            || draft.cell.reason_to_ask_after_stop(run.incident, &run.plan, draft.now).is_some();
        if !needs_approval_before(run, at, action, needs_approval_in_any_mode)
            && !self.needs_approval_to_disrupt()?
        {
            return Ok(());
        }
        match self.executor.request_or_check_approval(run, at, &ApprovalSection::ALL) {
            ApprovalStatus::Given { .. } => Ok(()),
            ApprovalStatus::Asked => Err(GateBlocked::Changed),
            ApprovalStatus::NeedsProbe => Err(GateBlocked::Waiting),
        }
    }
}
