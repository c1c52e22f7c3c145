//! What a maintenance window does to a cell.
//!
//! No repair begins, and one that has got no yes and changed nothing makes way. A question is taken back, too: what
//! it shows is from before people began their work, and it comes again afterwards. A run that is at work goes on,
//! but not past its point of no return. What is scheduled changes nothing of the cluster, and goes on as ever.

use super::Cell;
use crate::domain::{
    base::time::Time,
    maintenance,
    rules::action::Changes,
    run::{plan::Plan, state::Run},
};

impl Plan {
    /// The end of the window that a person passed over.
    pub(super) fn despite_maintenance(&self) -> Option<Time> {
        self.ordered.as_ref()?.maintenance
    }
}

impl Cell {
    /// When the maintenance ends that is under way, unless that is passed over until a later time than now.
    pub fn maintenance(&self, despite: Option<Time>, now: Time) -> Option<Time> {
        let until = maintenance::until(&self.inventory().maintenance, now);
        until.filter(|_| despite.is_none_or(|despite| despite <= now))
    }

    /// Whether people may be at work on the cluster: it is paused, or in a window.
    pub(super) fn is_left_to_people(&self, now: Time) -> bool {
        self.state.pause(now).is_some() || self.maintenance(None, now).is_some()
    }

    /// Why a run makes way for a window.
    pub(super) fn makes_way(&self, run: &Run, now: Time) -> Option<String> {
        let until = self.maintenance(run.plan.despite_maintenance(), now)?;
        let may_turn = run.past_return.is_none() && run.unwind.is_none() && !run.plan.is_routine();
        let is_at_work = run.approval.is_some() || run.has_changed(Changes::is_of_cluster);
        (may_turn && (run.is_asking() || !is_at_work))
            .then(|| format!("a maintenance window has begun, and lasts until {until}"))
    }
}
