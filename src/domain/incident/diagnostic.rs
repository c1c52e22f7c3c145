//! The diagnostics of an incident: the runs of its diagnostic rungs, and their output.
//!
//! They are kept apart from [`Incident::runs`], so that they affect neither its phase, its outcome nor its attempts.

use serde::{Deserialize, Serialize};

use super::Incident;
use crate::{
    base::{
        id::{PlaybookName, RunId},
        time::Time,
    },
    run::event::Outcome,
};

/// One diagnostic of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentDiagnostic {
    /// The playbook. It identifies the diagnostic within its incident, even if the ladder is edited.
    pub playbook: PlaybookName,
    /// The run. `None` if the playbook could not be planned.
    pub run: Option<RunId>,
    /// The outcome, once the diagnostic has ended.
    pub outcome: Option<Outcome>,
    /// When it ended, or else when it started.
    pub at: Time,
    /// The output as text. Empty in an incident's summary.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
}

impl IncidentDiagnostic {
    pub(super) fn without_output(&self) -> Self {
        Self { playbook: self.playbook.clone(), output: String::new(), ..*self }
    }
}

impl Incident {
    /// Whether one of its diagnostics has not ended.
    pub(crate) fn is_diagnosing(&self) -> bool {
        self.diagnostics.iter().any(|one| one.outcome.is_none())
    }

    /// Whether this diagnostic has been started, and has not failed before an operator's retry.
    pub(crate) fn has_tried_diagnostic(&self, playbook: &PlaybookName) -> bool {
        let is_retried = |one: &IncidentDiagnostic| {
            one.outcome.is_some_and(|it| it != Outcome::Succeeded)
                && self.retried_at.is_some_and(|at| one.at < at)
        };
        self.diagnostics.iter().any(|one| one.playbook == *playbook && !is_retried(one))
    }

    /// The runs of its diagnostics, oldest first.
    pub fn diagnostic_runs(&self) -> impl Iterator<Item = RunId> {
        self.diagnostics.iter().filter_map(|one| one.run)
    }

    /// Adds a diagnostic, and returns the line for the timeline.
    pub(super) fn start_diagnostic(
        &mut self,
        playbook: &PlaybookName,
        run: RunId,
        at: Time,
    ) -> String {
        self.diagnostics.push(IncidentDiagnostic {
            playbook: playbook.clone(),
            run: Some(run),
            outcome: None,
            at,
            output: String::new(),
        });
        format!("{} started: {playbook} (diagnostic)", run.short())
    }

    /// Stores a diagnostic's result, and returns the line for the timeline.
    pub(super) fn end_diagnostic(
        &mut self,
        playbook: &PlaybookName,
        outcome: Outcome,
        output: &str,
        at: Time,
    ) -> String {
        let started = self.diagnostics.pop_if(|one| one.playbook == *playbook);
        self.diagnostics.push(IncidentDiagnostic {
            playbook: playbook.clone(),
            run: started.and_then(|one| one.run),
            outcome: Some(outcome),
            at,
            output: output.to_owned(),
        });
        format!("diagnostic {playbook} {}", Outcome::display_name(outcome.label()))
    }
}
