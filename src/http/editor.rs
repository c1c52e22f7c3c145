//! The interface between the playbook editor and the root crate, which has the checker and the scenario player.

use std::{collections::BTreeMap, time::Instant};

use crate::error::Refusal;
use quorate_explain::draft::{BacktestView, Draft, DraftCheckView, ScenarioView};

/// Checks and tests the editor's unsaved rule files (drafts) together with the loaded rules. The methods block. None of
/// them may open a file or connection that a draft names.
pub trait RuleTools: Send + Sync {
    /// The text of each rule file, by name.
    fn files(&self) -> &BTreeMap<String, String>;

    /// The name of the file that defines the document of this kind, such as `Playbook`, and this name.
    fn file_of(&self, _kind: &str, _name: &str) -> Option<&str> {
        None
    }

    /// Validates a draft.
    fn check(&self, draft: &Draft) -> DraftCheckView;

    /// Plays the scenarios that a draft affects.
    fn run_scenarios(&self, draft: &Draft, deadline: Instant)
    -> Result<Vec<ScenarioView>, Refusal>;

    /// Re-evaluates the journal's decisions.
    fn backtest(&self, draft: &Draft, deadline: Instant) -> Result<BacktestView, Refusal>;
}
