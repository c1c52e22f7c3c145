//! Finds earlier approval requests that were denied, so that they can be shown with a repeated request.

use std::time::Duration;

use crate::{
    cell::Cell,
    run::{event::Outcome, state::Run},
};

/// How long a denial stays relevant outside its own incident.
const DENIAL_RELEVANCE_PERIOD: Duration = Duration::from_hours(24);

impl Cell {
    /// The denied runs for the same subject since the run's playbook last succeeded there, newest first.
    pub fn earlier_denials<'c>(&'c self, run: &'c Run) -> impl Iterator<Item = &'c Run> {
        let run_subject = self.subject_of_run(run);
        // All runs of playbooks that no response uses share one subject. For those, only runs of the same playbook are
        // related.
        let has_response = run_subject.response.is_some();
        let is_same_playbook = move |earlier: &Run| earlier.plan.playbook == run.plan.playbook;
        let attempts = self.state.ledgers.get(&run_subject.subject).into_iter();
        attempts
            .flat_map(|ledger| ledger.recent.iter().rev())
            .take_while(move |attempt| {
                attempt.outcome != Outcome::Succeeded || attempt.playbook != run.plan.playbook
            })
            .filter_map(move |attempt| self.state.runs.get(&attempt.run))
            .filter(move |earlier| {
                let is_same_incident = run.incident.is_some() && earlier.incident == run.incident;
                earlier.denied.is_some()
                    && (has_response || is_same_playbook(earlier))
                    && (is_same_incident
                        || run.started_at.since(earlier.at) < DENIAL_RELEVANCE_PERIOD)
            })
    }
}
