//! The API view of an incident's diagnostic.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{
        id::{PlaybookName, RunId},
        time::Time,
    },
    incident::diagnostic::IncidentDiagnostic,
    run::event::Outcome,
};

/// The result of a diagnostic rung.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentDiagnosticView {
    /// Its playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// Its run. Null if the playbook could not be planned.
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
    /// How it ended. Null while it runs.
    pub outcome: Option<String>,
    /// When it ended, or else when it started.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Its output as text of at most 32 KiB, beginning with the cause of any failure. Omitted in lists.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
}

impl IncidentDiagnosticView {
    pub fn summary(diagnostic: &IncidentDiagnostic) -> Self {
        Self {
            playbook: diagnostic.playbook.clone(),
            run: diagnostic.run,
            outcome: diagnostic.outcome.map(|outcome| outcome.label().into()),
            at: diagnostic.at,
            output: String::new(),
        }
    }

    pub fn detailed(diagnostic: &IncidentDiagnostic) -> Self {
        Self { output: diagnostic.output.clone(), ..Self::summary(diagnostic) }
    }

    /// The display name of the outcome, or `running`.
    pub fn status_label(&self) -> &str {
        self.outcome.as_deref().map_or("running", Outcome::display_name)
    }
}
