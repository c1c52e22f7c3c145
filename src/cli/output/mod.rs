//! Formats one incident, run, plan or cluster for the terminal.
//!
//! The default pages show the status, the next step, the evidence and the progress, in that order. `--full` adds
//! every probe, step and command.

mod approval;
pub(super) mod backups;
pub(super) mod cluster;
mod commands;
mod diagnostics;
pub(super) mod doctor;
mod health;
pub(super) mod incident;
pub(super) mod loss;
mod nodes;
mod page;
mod phases;
pub(super) mod plan;
pub(super) mod policy;
pub(super) mod problems;
mod repairs;
pub(super) mod replicas;
pub(super) mod run;
mod steps;
pub(super) mod why;

use self::page::{TextPage, Tone};
use quorate_explain::NextStepView;

fn format_labels(labels: &std::collections::BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    format!("{{{}}}", pairs.join(", "))
}

/// Prints the operator's next steps, or `idle` if there are none, and then the playbook's notes.
fn write_next_steps(
    steps: &[NextStepView],
    idle: &NextStepView,
    notes: &[&str],
    full: bool,
    page: &mut TextPage,
) {
    /// The most playbook notes that are shown without `--full`, to leave room for the rest of the page.
    const NOTES_MAX: usize = 8;
    page.heading("What to do");
    for step in if steps.is_empty() { std::slice::from_ref(idle) } else { steps } {
        page.step("  ", step);
    }
    if !notes.is_empty() {
        let shown = if full { notes.len() } else { NOTES_MAX };
        page.heading("Notes from the playbook");
        notes.iter().take(shown).for_each(|note| page.line(note));
        page.note_omitted_items(notes.len(), shown, "--full");
    }
}
