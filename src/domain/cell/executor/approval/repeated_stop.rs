//! Requests approval before starting a member that someone keeps stopping.

use std::time::Duration;

use crate::{
    base::{text, time::Time},
    cell::Cell,
    run::{event::Outcome, state::Run},
    safety::{ActionHistory, Role},
};

/// For how long after a start a clean stop counts as someone's work.
const REPEATED_STOP_PERIOD: Duration = Duration::from_hours(1);

impl Cell {
    /// Why an incident's run needs approval: its playbook succeeded recently, and a member was then stopped cleanly.
    pub(in crate::cell) fn reason_to_ask_after_stop(&self, run: &Run, now: Time) -> Option<String> {
        let (response, _) = self.run_response_and_subject(run)?;
        if run.incident.is_none() || !response.retries(&run.plan.playbook) {
            return None;
        }
        let history = ActionHistory::of(run, &self.setup.catalogue);
        let stopped: Vec<_> = run
            .plan
            .members
            .iter()
            .filter(|member| {
                history
                    .output(Role::ReadService, member.as_str())
                    .is_some_and(|it| it["stopped"] == true)
            })
            .collect();
        if stopped.is_empty() {
            return None;
        }
        let attempts = self.state.ledgers.values().flat_map(|ledger| &ledger.recent);
        let started_at = attempts
            .filter(|one| one.playbook == run.plan.playbook && one.outcome == Outcome::Succeeded)
            .map(|one| one.at)
            .max()
            .filter(|at| now.since(*at) < REPEATED_STOP_PERIOD)?;
        Some(format!(
            "quorate started members at {}, and someone has stopped {} since. They may be working on the cluster.",
            text::time(started_at),
            text::list(stopped)
        ))
    }
}
