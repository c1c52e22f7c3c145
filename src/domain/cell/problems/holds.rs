//! Says when a problem is not yet worth an operator's attention, or has been put on hold by one.

use std::time::Duration;

use super::Problem;
use crate::{base::time::Time, cell::Cell, inventory::Mode, rules::response::Response};

impl Cell {
    /// The response of a problem's incident, or else the shipped one for its kind.
    fn responsible_response(&self, problem: &Problem) -> Option<&Response> {
        let incident = problem.incident.and_then(|id| self.state.incidents.get(&id));
        let name = incident.map(|incident| incident.subject.response.as_str());
        Some(self.response(name.or(problem.kind.responses().first().copied())?)?)
    }

    /// How long a problem's response lets it last before a repair.
    pub fn grace_period_of(&self, problem: &Problem) -> Duration {
        let response = self.responsible_response(problem);
        response.map_or_default(|it| it.grace.r#for + it.guards.tolerance)
    }

    /// Whether an operator has suspended a problem's repair with `observe` mode, a pause, maintenance or a silence of
    /// its alerts. This can be true even of a problem that no playbook repairs.
    pub fn is_on_hold(&self, problem: &Problem, now: Time) -> bool {
        let is_silenced = |response: &Response| {
            self.are_alerts_silenced(response, &self.subject_for_problem(problem, response), now)
        };
        self.inventory().mode == Mode::Observe
            || self.is_paused_or_in_maintenance(now)
            || self.responsible_response(problem).is_some_and(is_silenced)
    }
}
