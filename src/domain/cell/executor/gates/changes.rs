//! Keeps a step from overwriting someone else's edit of a Kubernetes object, or deleting what no approver has seen.

use std::sync::Arc;

use super::{GateBlocked, StepGates};
use crate::{
    cell::executor::approval::ApprovalStatus,
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        expr::Value,
        playbook::model::ApprovalSection,
    },
    run::change::{DELETED_FIELD, ObjectChange},
};

impl StepGates<'_, '_> {
    /// Checks the change that the step's `before` state describes. Returns the state with which the step may act.
    pub(in crate::cell::executor) fn check_object_change(
        mut self,
        before: &Value,
    ) -> Result<Value, GateBlocked> {
        let Self { run, at, .. } = self;
        // A retry has the state of the first attempt, which has passed.
        let is_first_attempt = run.steps.get(&at.path).is_none_or(|step_run| !step_run.started);
        let Some(mut change) = is_first_attempt.then(|| ObjectChange::in_state(before)).flatten()
        else {
            return Ok(before.clone());
        };
        let approved_request = run.approval_request.as_ref().filter(|_| run.approval.is_some());
        let approved_change = run.approved_change(&at.path);
        if change.deletes.is_none() {
            let approved_change =
                approved_change.filter(|_| run.last_own_change(&change.uid).is_none());
            let edit = run
                .find_edit_since_read(&change)
                .or_else(|| change.find_edit_since_request(approved_change?));
            return match edit {
                Some(edit) => {
                    Err(self.stop_for_conflict(&format!("{edit}. It was left as it is.")))
                }
                None => Ok(before.clone()),
            };
        }
        let has_objects = change.deletes.as_ref().is_some_and(|all| !all.is_empty());
        if has_objects && self.defers_approval_until_listed() {
            self.check_approval().inspect_err(|blocked| {
                if *blocked == GateBlocked::Changed {
                    self.drop_prepared_call();
                }
            })?;
        }
        let Some((requesting_step, _)) = approved_request else { return Ok(before.clone()) };
        if approved_change.is_none() && *requesting_step != at.path && has_objects {
            return self.request_approval_of_deletion().map(|()| before.clone());
        }
        change.limit_deletions_to(approved_change);
        let (field, limited) = change.to_entry();
        let mut fields = before.as_map().cloned().unwrap_or_default();
        fields.insert(field.into(), limited);
        Ok(Value::Map(Arc::new(fields)))
    }

    /// Whether the step is a deletion that needs no approval if it selects nothing. Its start must then commit the run
    /// to nothing else: no cleanup, and no point of no return.
    pub(super) fn defers_approval_until_listed(&self) -> bool {
        let (run, step) = (self.run, self.at.step);
        let spec = self.executor.draft.cell.setup.catalogue.get(self.action.action.as_str());
        let is_deletion =
            spec.is_some_and(|it| it.describes_change && it.output.field(DELETED_FIELD).is_some());
        let has_requested_approval = run
            .approval_request
            .as_ref()
            .is_some_and(|(requesting_step, _)| *requesting_step == self.at.path);
        let has_cleanup = !step.undo.is_empty() || !step.finally.is_empty();
        is_deletion && !has_requested_approval && !has_cleanup && !step.irreversible
    }

    /// Asks again for a deletion whose objects were not known when the run was approved.
    fn request_approval_of_deletion(&mut self) -> Result<(), GateBlocked> {
        let Self { run, at, .. } = *self;
        if run.point_of_no_return.is_some() {
            return Err(self.stop_for_conflict(
                "Nothing was deleted, because the approval request could not list the objects. Move the step before \
                 the point of no return.",
            ));
        }
        match self.executor.request_or_check_approval(run, at, &ApprovalSection::ALL) {
            ApprovalStatus::Given { .. } => Ok(()),
            ApprovalStatus::NeedsProbe => Err(GateBlocked::Waiting),
            ApprovalStatus::Asked => {
                self.drop_prepared_call();
                Err(GateBlocked::Changed)
            }
        }
    }

    /// Cancels a run that has changed nothing, so that the next one starts from the present state. Fails any other.
    fn stop_for_conflict(&mut self, why: &str) -> GateBlocked {
        let Self { run, at, .. } = *self;
        self.drop_prepared_call();
        if run.has_changed(ChangeScope::affects_cluster) || run.point_of_no_return.is_some() {
            self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::Conflict, why));
        } else {
            self.executor.cancel(run.id, why);
        }
        GateBlocked::Changed
    }
}
