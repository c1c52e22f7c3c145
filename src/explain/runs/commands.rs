//! The commands of a plan or an approval request, grouped by phase and without the checks between them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::run::listing::{CommandListing, CommandPhase, ListedCommand};

/// Consecutive commands of one phase. A phase that contains the point of no return is split there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommandPhaseView {
    /// The title of the phase or hook.
    pub title: String,
    /// Whether the point of no return is just before the first command.
    pub point_of_no_return: bool,
    /// The commands, in order.
    pub commands: Vec<CommandView>,
}

/// A command that a run will or may perform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommandView {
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

impl CommandPhaseView {
    /// The limits of a list of commands, to be shown with it.
    pub const NOTE: &str = "Members and hosts are those of the last probe, and the run probes them again. \
                            Waits, checks and rollback are not listed.";

    /// The phases of a listing. Earlier releases stored only its lines, which then form one phase.
    pub(crate) fn all(listing: &CommandListing) -> Vec<Self> {
        let phases = listing.phases.clone();
        let command = |ListedCommand { text, conditional, only_on_failure, details }| CommandView {
            text,
            conditional,
            only_on_failure,
            details,
        };
        let phase = |CommandPhase { title, point_of_no_return, commands }| Self {
            title,
            point_of_no_return,
            commands: commands.into_iter().map(command).collect(),
        };
        phases.into_iter().map(phase).collect()
    }

    /// The commands as lines of text. Conditions and details are shell comments.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for command in &self.commands {
            let condition = match (command.only_on_failure, command.conditional) {
                (true, _) => "  # only if a step fails",
                (false, true) => "  # if needed",
                (false, false) => "",
            };
            lines.push(format!("{}{condition}", command.text));
            lines.extend(command.details.iter().map(|detail| format!("#   {detail}")));
        }
        lines
    }
}
