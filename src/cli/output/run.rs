//! A run: its steps as a tree, what it asks, why it is parked.

use super::{Page, at, question};
use quorate_http::views::{EntryView, KeptView, RunView, StepView};

/// Most lines shown of what a script said before it failed: half a screen.
const SAID_LINES: usize = 12;

/// Of a run that asks only what its question needs, unless it is wanted in `full`.
pub(in crate::cli) fn text(view: &RunView, full: bool) -> String {
    let mut page = Page::default();
    if let Some(ask) = view.ask.as_ref().filter(|ask| ask.open && !full) {
        question::short(view, ask, &mut page);
        return page.text;
    }
    page.head(&format!("run {}", view.id));
    facts(view, &mut page);
    if !view.steps.is_empty() {
        page.head("steps");
        for step in &view.steps {
            self::step(step, &mut page);
        }
    }
    if let Some(ask) = view.ask.as_ref().filter(|ask| ask.open) {
        question::whole(view, ask, &mut page);
    }
    if let Some(parked) = &view.parked {
        page.head("parked: a person must look");
        page.line(&parked.why);
        for armed in &parked.armed {
            page.line(format!("still armed or changed: {armed}"));
        }
        page.line(format!("let it go on:  quorate resume {} --reason '…'", view.id));
        page.line(format!("give it up:    quorate abandon {} --reason '…'", view.id));
    }
    leftovers(view, &mut page);
    if let Some(kept) = &view.kept {
        self::kept(view, kept, &mut page);
    }
    page.text
}

fn kept(view: &RunView, kept: &KeptView, page: &mut Page) {
    page.head(&format!("old data, copies and snapshots: {}", kept.state));
    for aside in &kept.aside {
        let gone = aside.removed_at.map(|time| format!(" (removed {})", at(time)));
        let (member, host, gone) = (&aside.member, &aside.host, gone.unwrap_or_default());
        for folder in &aside.folders {
            page.line(format!("{member} on {host}: {}{gone}", folder.display()));
        }
    }
    page.maybe("removal", kept.ordered.as_ref().map(|by| format!("by {by}")));
    page.maybe("stopped", kept.stopped.as_ref());
    page.maybe("stays", kept.why.as_ref());
    if kept.state == "kept" && kept.why.is_none() {
        page.line(format!("remove it for good:  quorate runs {} --clean --reason '…'", view.id));
    }
}

/// What is left to do by hand.
pub(super) fn leftovers(view: &RunView, page: &mut Page) {
    if view.leftovers.is_empty() {
        return;
    }
    page.head("given up: this is left to do by hand");
    for left in &view.leftovers {
        page.line(&left.what);
        for command in &left.commands {
            page.line(format!("  {command}"));
        }
    }
}

/// Where it stands.
pub(super) fn facts(view: &RunView, page: &mut Page) {
    page.field("playbook", view.playbook.to_string());
    page.field("cluster", view.cluster.to_string());
    page.maybe("incident", view.incident.map(|incident| incident.to_string()));
    page.field("state", view.word());
    page.field("mode", format!("{}, by {}", view.mode, view.by));
    page.field("started", at(view.started_at));
    page.maybe("ended", view.finished_at.map(at));
    page.maybe("no return", view.past_return.as_ref().map(|step| format!("passed at {step}")));
    page.maybe("waits", view.waits.as_ref());
    page.maybe("error", view.failure.as_ref().map(|f| format!("{} ({})", f.message, f.kind)));
    page.maybe(
        "approved",
        view.approval.as_ref().map(|yes| {
            let most = yes.max_loss.map(|most| format!(", up to {most} revisions may be lost"));
            format!("by {}{}: {}", yes.by, most.unwrap_or_default(), yes.reason)
        }),
    );
    page.maybe("denied", view.denied.as_ref().map(|no| format!("by {}: {}", no.by, no.reason)));
}

/// A sign that can be read without colours.
fn sign(state: &str) -> &'static str {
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

pub(super) fn step(view: &StepView, page: &mut Page) {
    let indent = "  ".repeat(view.depth);
    let name = view.path.rsplit('.').next().unwrap_or(&view.path);
    let name = if view.depth > 0 { view.path.as_str() } else { name };
    let mut notes = Vec::new();
    if view.irreversible {
        notes.push("point of no return".to_owned());
    }
    if view.changed == Some(false) && view.state == "done" {
        notes.push("nothing to do".into());
    }
    if view.attempts > 1 {
        notes.push(format!("{} tries", view.attempts));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join(", ")) };
    let time = view.at.map(|time| format!("  {}", at(time))).unwrap_or_default();
    let (sign, does, state) = (sign(&view.state), &view.does, &view.state);
    page.line(format!("{indent}{sign} {name}: {does}: {state}{notes}{time}"));
    if let Some(failure) = &view.failure {
        page.line(format!("{indent}    {} ({})", failure.message, failure.kind));
        said(&format!("{indent}      "), &failure.output, page);
    }
    for line in view.note().into_iter().flat_map(str::lines) {
        page.line(format!("{indent}    {line}"));
    }
    for entry in &view.entries {
        self::entry(&indent, entry, page);
    }
}

/// The end of what a script said; all that is kept of it stands in the JSON.
fn said(indent: &str, output: &str, page: &mut Page) {
    let lines: Vec<&str> = output.lines().collect();
    for line in &lines[lines.len().saturating_sub(SAID_LINES)..] {
        page.line(format!("{indent}| {line}"));
    }
}

fn entry(indent: &str, entry: &EntryView, page: &mut Page) {
    let message = entry.failure.as_ref().map(|failure| format!(": {}", failure.message));
    let message = message.unwrap_or_default();
    let (list, does, state) = (&entry.list, &entry.does, &entry.state);
    page.line(format!("{indent}    {} {list} {does}: {state}{message}", sign(state)));
    if let Some(failure) = &entry.failure {
        said(&format!("{indent}      "), &failure.output, page);
    }
}
