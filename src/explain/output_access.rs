//! Withholds what steps and diagnostics have read from callers without credentials.
//!
//! Steps run as root, and read files, logs and objects that a local user may have no access to. Their arguments are
//! withheld too, because they can contain the output of earlier steps.

use serde_json::Value as Json;

use super::{FailureView, IncidentDiagnosticView, IncidentView, RunView};

/// Stands in for each withheld value.
const NOTICE: &str = "Withheld. Log in, or run the CLI as the server's user or as root.";

/// Whether a caller may see the output of steps and diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputAccess {
    /// The caller is authenticated.
    Granted,
    /// The caller is an anonymous local reader.
    Withheld,
}

impl OutputAccess {
    pub fn restrict_run(self, run: &mut RunView) {
        if self == Self::Granted {
            return;
        }
        withhold_failure(run.failure.as_mut());
        if let Some(ask) = &mut run.ask {
            self.restrict_diagnostics(&mut ask.diagnostics);
        }
        for step in &mut run.steps {
            for value in [&mut step.args, &mut step.output] {
                if !value.is_null() {
                    *value = Json::from(NOTICE);
                }
            }
            withhold_failure(step.failure.as_mut());
            for entry in &mut step.entries {
                withhold_failure(entry.failure.as_mut());
            }
        }
    }

    pub fn restrict_runs(self, runs: &mut [RunView]) {
        for run in runs {
            self.restrict_run(run);
        }
    }

    pub fn restrict_incident(self, incident: &mut IncidentView) {
        self.restrict_diagnostics(&mut incident.diagnostics);
    }

    pub(crate) fn restrict_diagnostics(self, diagnostics: &mut [IncidentDiagnosticView]) {
        if self == Self::Withheld {
            for diagnostic in diagnostics {
                withhold_text(&mut diagnostic.output);
            }
        }
    }
}

fn withhold_failure(failure: Option<&mut FailureView>) {
    if let Some(failure) = failure {
        withhold_text(&mut failure.output);
    }
}

fn withhold_text(text: &mut String) {
    if !text.is_empty() {
        NOTICE.clone_into(text);
    }
}
