//! `runs ID`: the status of a run, the next step and its progress.

use super::{
    TextPage, Tone, approval, commands::write_commands, loss, phases, steps, write_next_steps,
};
use quorate_domain::{
    base::{id::IncidentId, text},
    cell::problems::Command,
};
use quorate_explain::{
    ApprovalRequestView, NextStepView, RetainedDataView, RunView, advice, describe_locks, status,
};

pub(in crate::cli) fn render_run(view: &RunView, full: bool) -> String {
    let mut page = TextPage::new();
    page.status_line(tone(view), &status::run_status(view));
    page.status_line(Tone::Plain, &view.problem);
    let mut next = advice::run_steps(view);
    next.extend(view.losses.iter().flat_map(advice::loss_steps));
    let mut notes: Vec<&str> = advice::operator_notes(view).collect();
    notes.retain(|line| !approval::shows_note(open_approval_request(view), line));
    write_next_steps(&next, &advice::idle_run_step(view), &notes, full, &mut page);
    if let Some(ask) = open_approval_request(view) {
        approval::write_approval_request(view, ask, full, &mut page);
    }
    if full || open_approval_request(view).is_none() {
        page.heading(&format!("Run {}", if full { view.id.to_string() } else { view.id.short() }));
        write_fields(view, &mut page);
        for record in &view.losses {
            loss::write_summary(record, &mut page);
        }
    }
    write_progress(view, full, &mut page);
    if let Some(kept) = &view.kept {
        write_retained_data(view, kept, &mut page);
    }
    page.text
}

pub(super) fn open_approval_request(view: &RunView) -> Option<&ApprovalRequestView> {
    view.ask.as_ref().filter(|ask| ask.open)
}

pub(super) fn tone(view: &RunView) -> Tone {
    match view.state.as_str() {
        "succeeded" => Tone::Good,
        "failed" | "parked" | "undoing" | "finalizing" => Tone::Bad,
        _ => Tone::Attention,
    }
}

/// Whether the run's status line already contains a message.
pub(super) fn status_line_mentions(view: &RunView, message: &str) -> bool {
    status::run_status(view).contains(message.trim_end_matches('.'))
}

pub(super) fn write_fields(view: &RunView, page: &mut TextPage) {
    page.field("Playbook", view.playbook.to_string());
    page.optional_field("Action", Some(&view.description).filter(|text| !text.is_empty()));
    page.optional_field("Incident", view.incident.map(IncidentId::short));
    let started = text::time(view.started_at);
    page.field("Started", format!("{started} in mode {}, by {}", view.mode, view.by));
    page.optional_field("Locks", describe_locks(&view.locks));
    page.optional_field("Approved", format_approval(view));
    page.optional_field(
        "Ended",
        view.finished_at.map(|at| {
            format!("{}, after {}", text::time(at), text::duration(at.since(view.started_at)))
        }),
    );
}

pub(super) fn format_approval(view: &RunView) -> Option<String> {
    let approval = view.approval.as_ref()?;
    let at = approval.at.map_or_default(|at| format!("{} ", text::time(at)));
    let limit = approval
        .max_loss
        .map(|most| format!(", accepting a loss of up to {}", text::count(most, "revision")));
    Some(format!("{at}by {}{}: {}", approval.by, limit.unwrap_or_default(), approval.reason))
}

/// The phases and, with `full`, every step and command.
pub(super) fn write_progress(view: &RunView, full: bool, page: &mut TextPage) {
    let left = view
        .remaining_seconds
        .map(|seconds| format!(" ({})", phases::format_time_remaining(seconds)));
    page.heading(&format!("Progress of {}{}", view.playbook, left.unwrap_or_default()));
    phases::write_phases(&view.phases, Some(view), page);
    if let Some(ask) = open_approval_request(view) {
        write_commands("Commands after approval", &ask.command_phases, full, page);
    }
    if let Some(parked) = view.parked.as_ref().filter(|parked| !parked.armed.is_empty()) {
        page.heading("Rollback and cleanup that have not run");
        parked.armed.iter().for_each(|armed| page.line(armed));
    }
    if full {
        steps::write_steps(view, page);
    }
}

fn write_retained_data(view: &RunView, kept: &RetainedDataView, page: &mut TextPage) {
    page.heading(&format!("Old data, copies and snapshots ({})", kept.state));
    for aside in &kept.aside {
        let removed = aside.removed_at.map(|time| format!(" (removed {})", text::time(time)));
        let (member, host, removed) = (&aside.member, &aside.host, removed.unwrap_or_default());
        for folder in &aside.folders {
            page.line(format!("{member} on {host}: {}{removed}", folder.display()));
        }
    }
    page.optional_field("Removal", kept.ordered.as_ref().map(|by| format!("requested by {by}")));
    page.optional_field("Not removed", kept.stopped.as_ref());
    page.optional_field("Why kept", kept.why.as_ref());
    if kept.state == "kept" && kept.why.is_none() {
        page.step("  ", &NextStepView::with("To delete them permanently", Command::Clean(view.id)));
    }
}
