//! Gates that keep a run within its locks and the disruption budget.

use super::{GateBlocked, StepGates};
use crate::{
    base::time::Time,
    rules::action::{Call, ErrorKind, Failure},
};

impl StepGates<'_, '_> {
    /// Whether the step would disrupt a node although the budget or the circuit breaker requires an approval first.
    ///
    /// A run cannot request approval during a rollback or past its point of no return. So a step also counts if its
    /// `undo` or `finally` disrupts, or if it is the point of no return.
    pub(super) fn needs_approval_to_disrupt(&mut self) -> Result<bool, GateBlocked> {
        let Self { run, at, action, .. } = *self;
        let can_request_approval = action.traits.changes.affects_cluster()
            && run.approval.is_none()
            && run.point_of_no_return.is_none()
            && run.steps.get(&at.path).is_none_or(|step_run| !step_run.started);
        let mut calls =
            at.step.undo.iter().chain(&at.step.finally).map(|entry| &entry.call).chain([action]);
        let leads_to_disruption =
            at.step.irreversible || calls.any(|call| self.executor.draft.cell.is_disruptive(call));
        if !can_request_approval || !leads_to_disruption || run.plan.scope.disrupts.is_empty() {
            return Ok(false);
        }
        // The limits depend on the number of nodes, which is unknown just after a restart.
        self.executor.ensure_nodes_probed_since(Time::default()).ok_or(GateBlocked::Waiting)?;
        let cell = &self.executor.draft.cell;
        cell.node_count().ok_or(GateBlocked::Waiting)?;
        Ok(cell.disruption_objection(run, self.executor.draft.now).is_some())
    }

    /// Sends the step back to request approval if other runs have used up the budget while its target was read.
    pub(super) fn recheck_disruption_budget(&mut self) -> Result<(), GateBlocked> {
        if !self.needs_approval_to_disrupt()? {
            return Ok(());
        }
        self.drop_prepared_call();
        Err(GateBlocked::Changed)
    }

    /// Fails a step that would change a host which the run has not locked.
    pub(super) fn check_host_locked(&mut self, call: &Call) -> Result<(), GateBlocked> {
        let Self { run, at, action, .. } = *self;
        let Some(host) = self.executor.draft.cell.uncovered_host(&run.plan.scope, action, call)
        else {
            return Ok(());
        };
        let message = format!(
            "{host} was not changed, because the run has not locked it. The step named another host when the run was \
             planned. A new run plans its locks again."
        );
        self.drop_prepared_call();
        self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, message));
        Err(GateBlocked::Changed)
    }
}
