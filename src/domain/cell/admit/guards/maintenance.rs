//! Applies maintenance windows to decisions and runs.
//!
//! No repair starts during a window, and a run before its point of no return is cancelled even if it was approved. A
//! pending approval request is withdrawn, because its evidence predates the maintenance. An etcd run that destroys
//! nothing and has already made a change continues, as finishing is its quickest way out. Scheduled playbooks that
//! change nothing are not affected, and a diagnostic that has started may finish.

use crate::{
    base::{text, time::Time},
    cell::Cell,
    maintenance,
    rules::{action::ChangeScope, playbook::model::DestructionLevel},
    run::{plan::Plan, state::Run},
};

impl Plan {
    /// The end of the maintenance window that a manual run has overridden.
    pub(in crate::cell) fn overridden_maintenance_end(&self) -> Option<Time> {
        self.manual_or_scheduled.as_ref()?.overridden_maintenance_end
    }
}

impl Cell {
    /// The author of the pause that follows a rollback of the shared database. No API token can have this name.
    pub const ROLLBACK_PAUSE_AUTHOR: &str = "quorate (database rollback)";

    /// Whether the cluster is paused because the shared database has lost commits.
    pub fn is_paused_by_rollback(&self) -> bool {
        self.state
            .paused
            .as_ref()
            .is_some_and(|it| it.attribution.by == Self::ROLLBACK_PAUSE_AUTHOR)
    }

    /// The end of the current maintenance window, or `None` if there is none. A manual run can override the windows
    /// until `overridden_until`, and the result is `None` until then too.
    pub fn maintenance_end(&self, overridden_until: Option<Time>, now: Time) -> Option<Time> {
        // Check the windows against both quorate's internal clock and the system's wall clock. They differ by
        // `self.skew`, and either may be wrong.
        let end_with_skew = |skew: i64| {
            let end = maintenance::current_window_end(
                &self.inventory().maintenance,
                Time(now.0.saturating_add(skew)),
            )?;
            Some(Time(end.0.saturating_sub(skew)).min(Time::MAX))
        };
        let until = end_with_skew(0).max(end_with_skew(self.skew));
        until.filter(|_| overridden_until.is_none_or(|overridden_until| overridden_until <= now))
    }

    /// Whether operators may be working on the cluster: it is paused or in a maintenance window.
    pub fn is_paused_or_in_maintenance(&self, now: Time) -> bool {
        self.state.pause(now).is_some() || self.maintenance_end(None, now).is_some()
    }

    /// Why a maintenance window cancels this run, if it does.
    pub(in crate::cell) fn maintenance_cancel_reason(
        &self,
        run: &Run,
        now: Time,
    ) -> Option<String> {
        let until = self.maintenance_end(run.plan.overridden_maintenance_end(), now)?;
        let is_read_only = (run.plan.is_routine() && !run.plan.is_scheduled_upkeep())
            || self.state.is_diagnostic(run);
        let can_be_cancelled =
            run.point_of_no_return.is_none() && run.unwind.is_none() && !is_read_only;
        let should_finish = if self.subject_of_run(run).about.is_repaired_through_kubernetes() {
            self.has_called_external_service(run) // As for a pause.
        } else {
            run.plan.destroys == DestructionLevel::Nothing
                && run.has_changed(ChangeScope::affects_cluster)
        };
        (can_be_cancelled && (run.is_awaiting_approval() || !should_finish))
            .then(|| format!("The cluster is in a maintenance window until {}.", text::time(until)))
    }
}
