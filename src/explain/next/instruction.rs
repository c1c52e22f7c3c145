//! One sentence of advice.

use quorate_domain::cell::problems::{Command, ManualStart};

/// A sentence for an operator, with the command that carries it out.
#[derive(Clone, Debug, PartialEq)]
pub struct Instruction {
    /// What to do. If there is a command, the text leads up to it and has no final punctuation.
    pub text: String,
    /// The command, if there is one.
    pub command: Option<Command>,
}

impl Instruction {
    /// An instruction without a command.
    pub fn say(text: impl Into<String>) -> Self {
        Self { text: text.into(), command: None }
    }

    /// An instruction to start a playbook.
    pub(super) fn start(text: impl Into<String>, start: ManualStart) -> Self {
        Self::with(text, Command::Run(start))
    }

    /// An instruction with a command.
    pub fn with(text: impl Into<String>, command: Command) -> Self {
        Self { text: text.into(), command: Some(command) }
    }

    /// The instruction as lines of text. A command ends its line, so that it can be pasted.
    pub fn lines(&self) -> Vec<String> {
        match &self.command {
            None => vec![self.text.clone()],
            Some(Command::Shell(lines)) => {
                let indented = lines.iter().map(|line| format!("  {line}"));
                [self.text.clone()].into_iter().chain(indented).collect()
            }
            Some(command) => vec![format!("{}: {}", self.text, command.line())],
        }
    }
}
