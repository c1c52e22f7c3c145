//! Checks a run's alert again before the run's first change, because its approval may be hours old.

use super::{GateBlocked, StepGates};
use crate::rules::action::ChangeScope;

impl StepGates<'_, '_> {
    /// Cancels a run that would act on an alert that no longer fires.
    pub(super) fn check_alert_current(&mut self) -> Result<(), GateBlocked> {
        let Self { run, action, .. } = *self;
        if !action.traits.changes.affects_cluster() || run.point_of_no_return.is_some() {
            return Ok(());
        }
        let Some(why) = self.executor.why_alert_is_outdated(run) else { return Ok(()) };
        self.executor.cancel(run.id, &why);
        Err(GateBlocked::Changed)
    }

    /// Cancels the run of a `host` or `custom` response unless the latest query results confirm its alert.
    pub(super) fn check_alert_confirmed(&mut self) -> Result<(), GateBlocked> {
        let Self { run, action, .. } = *self;
        let (cell, now) = (&self.executor.draft.cell, self.executor.draft.now);
        let is_incident_open = run
            .incident
            .and_then(|id| cell.state.incidents.get(&id))
            .is_some_and(|one| one.closed.is_none());
        let run_subject = cell.subject_of_run(run);
        let Some(response) =
            run_subject.response.filter(|one| is_incident_open && one.about.uses_custom_evidence())
        else {
            return Ok(());
        };
        if !action.traits.changes.affects_cluster()
            || run.point_of_no_return.is_some()
            || run.has_changed(ChangeScope::affects_cluster)
        {
            return Ok(());
        }
        cell.fresh_sample(&run_subject.subject, now).ok_or(GateBlocked::Waiting)?;
        if cell.is_fault_confirmed(response, &run_subject.subject, None, now) {
            return Ok(());
        }
        let (_, why) = run_subject.component().verdict(cell, &run_subject.subject);
        self.executor.cancel(run.id, &format!("The alert is no longer confirmed: {why}."));
        Err(GateBlocked::Changed)
    }
}
