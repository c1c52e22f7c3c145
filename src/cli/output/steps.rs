//! Every step of a run, as a tree.

use super::TextPage;
use quorate_domain::base::text;
use quorate_explain::{CleanupEntryView, RunView, StepView};

/// The most lines shown of a failed script's output. The JSON has all that is kept.
const OUTPUT_LINES: usize = 12;

pub(super) fn write_steps(run: &RunView, page: &mut TextPage) {
    if !run.steps.is_empty() {
        page.heading(&format!("Steps of {}", run.id.short()));
    }
    for view in &run.steps {
        write_step(view, page);
    }
}

fn state_symbol(state: &str) -> &'static str {
    match state {
        "done" => "+",
        "running" => ">",
        "failed" | "undo_failed" => "!",
        "in_doubt" => "?",
        "undone" => "<",
        "skipped" => "-",
        _ => " ",
    }
}

fn write_step(view: &StepView, page: &mut TextPage) {
    let indent = "  ".repeat(view.depth);
    let mut notes = Vec::new();
    if view.irreversible {
        notes.push("point of no return".to_owned());
    }
    if view.changed == Some(false) && view.state == "done" {
        notes.push("nothing to do".into());
    }
    if view.attempts > 1 {
        notes.push(format!("{} attempts", view.attempts));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join(", ")) };
    let time = view.at.map_or_default(|time| format!("  {}", text::time(time)));
    let StepView { path, does, state, .. } = view;
    page.line(format!("{indent}{} {path}: {does}: {state}{notes}{time}", state_symbol(state)));
    if let Some(failure) = &view.failure {
        page.line(format!("{indent}    {} ({})", failure.message, failure.kind));
        write_script_output(&format!("{indent}      "), &failure.output, page);
    }
    for line in view.note().into_iter().flat_map(str::lines) {
        page.line(format!("{indent}    {line}"));
    }
    for entry in &view.entries {
        write_cleanup_entry(&indent, entry, page);
    }
}

pub(super) fn write_script_output(indent: &str, output: &str, page: &mut TextPage) {
    let lines: Vec<&str> = output.lines().collect();
    for line in &lines[lines.len().saturating_sub(OUTPUT_LINES)..] {
        page.line(format!("{indent}| {line}"));
    }
}

fn write_cleanup_entry(indent: &str, entry: &CleanupEntryView, page: &mut TextPage) {
    let message = entry.failure.as_ref().map(|failure| format!(": {}", failure.message));
    let message = message.unwrap_or_default();
    let CleanupEntryView { list, does, state, .. } = entry;
    page.line(format!("{indent}    {} {list} {does}: {state}{message}", state_symbol(state)));
    if let Some(failure) = &entry.failure {
        write_script_output(&format!("{indent}      "), &failure.output, page);
    }
}
