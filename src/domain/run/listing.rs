//! The commands that a plan would run, as they are stored with an approval request.

use serde::{Deserialize, Serialize};

/// The equivalent commands of a plan, or of the rest of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandListing {
    /// Every command, with comments that give each phase, step and condition.
    #[serde(rename = "commands", skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
    /// The index of the line that names the point of no return.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_return_at: Option<usize>,
    /// The commands by phase, without the comments.
    #[serde(rename = "command_phases", skip_serializing_if = "Vec::is_empty")]
    pub phases: Vec<CommandPhase>,
}

/// Consecutive commands of one phase. A phase that contains the point of no return is split there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandPhase {
    /// The title of the phase or hook.
    pub title: String,
    /// Whether the point of no return is just before the first command.
    pub point_of_no_return: bool,
    /// The commands, in order.
    pub commands: Vec<ListedCommand>,
}

/// A command that a run will or may perform.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedCommand {
    /// The equivalent shell command. A value that is unknown until the run appears as `<…>`.
    pub text: String,
    /// Whether it runs only under a condition that the run evaluates when it gets there.
    pub conditional: bool,
    /// Whether it runs only if a step fails, to clean up after a member that did not join.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_on_failure: bool,
    /// Lines that belong to the command, such as the diff of a manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
}

impl ListedCommand {
    /// The command, followed by its details as shell comments.
    pub fn lines(&self) -> Vec<String> {
        let details = self.details.iter().map(|detail| format!("#   {detail}"));
        [self.text.clone()].into_iter().chain(details).collect()
    }
}

impl From<String> for ListedCommand {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}
