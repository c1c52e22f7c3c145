//! `runs ID`: the status of a run, the next step and its progress.

use super::{Page, Tone, approval, loss, next_steps, phases, steps};
use quorate_domain::base::{id::IncidentId, text};
use quorate_http::views::{AskView, KeptView, RunView, advice, status};

pub(in crate::cli) fn text(view: &RunView, full: bool) -> String {
    let mut page = Page::new();
    page.status(tone(view), &status::of_run(view));
    page.status(Tone::Plain, &view.problem);
    let mut next = advice::for_run(view);
    next.extend(view.losses.iter().flat_map(advice::for_loss));
    let next: Vec<&str> = next.iter().map(String::as_str).collect();
    let notes: Vec<&str> = advice::notes(view).collect();
    next_steps(&next, &advice::when_run_is_idle(view), &notes, full, &mut page);
    if let Some(ask) = open_request(view) {
        approval::request(view, ask, full, &mut page);
    }
    if full || open_request(view).is_none() {
        page.head(&format!("Run {}", if full { view.id.to_string() } else { view.id.short() }));
        facts(view, &mut page);
        for record in &view.losses {
            loss::summary(record, &mut page);
        }
    }
    progress(view, full, &mut page);
    if let Some(kept) = &view.kept {
        self::kept(view, kept, &mut page);
    }
    page.text
}

pub(super) fn open_request(view: &RunView) -> Option<&AskView> {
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
pub(super) fn mentions(view: &RunView, message: &str) -> bool {
    status::of_run(view).contains(message.trim_end_matches('.'))
}

pub(super) fn facts(view: &RunView, page: &mut Page) {
    page.field("Playbook", view.playbook.to_string());
    page.maybe("Action", Some(&view.description).filter(|text| !text.is_empty()));
    page.maybe("Incident", view.incident.map(IncidentId::short));
    let started = text::time(view.started_at);
    page.field("Started", format!("{started} in mode {}, by {}", view.mode, view.by));
    page.maybe("Approved", approver(view));
    page.maybe(
        "Ended",
        view.finished_at.map(|at| {
            format!("{}, after {}", text::time(at), text::duration(at.since(view.started_at)))
        }),
    );
}

pub(super) fn approver(view: &RunView) -> Option<String> {
    let approval = view.approval.as_ref()?;
    let at = approval.at.map(|at| format!("{} ", text::time(at))).unwrap_or_default();
    let limit = approval
        .max_loss
        .map(|most| format!(", accepting a loss of up to {}", text::count(most, "revision")));
    Some(format!("{at}by {}{}: {}", approval.by, limit.unwrap_or_default(), approval.reason))
}

/// The phases and, with `full`, every step and command.
pub(super) fn progress(view: &RunView, full: bool, page: &mut Page) {
    let left = view.remaining_seconds.map(|seconds| format!(" ({})", phases::remaining(seconds)));
    page.head(&format!("Progress of {}{}", view.playbook, left.unwrap_or_default()));
    phases::list(&view.phases, Some(view), page);
    match open_request(view) {
        Some(ask) if full => approval::commands(ask, page),
        Some(ask) => phases::few_commands(&ask.commands, page),
        None => {}
    }
    if let Some(parked) = view.parked.as_ref().filter(|parked| !parked.armed.is_empty()) {
        page.head("Rollback and cleanup that have not run");
        parked.armed.iter().for_each(|armed| page.line(armed));
    }
    if full {
        steps::list(view, page);
    }
}

fn kept(view: &RunView, kept: &KeptView, page: &mut Page) {
    page.head(&format!("Old data, copies and snapshots ({})", kept.state));
    for aside in &kept.aside {
        let removed = aside.removed_at.map(|time| format!(" (removed {})", text::time(time)));
        let (member, host, removed) = (&aside.member, &aside.host, removed.unwrap_or_default());
        for folder in &aside.folders {
            page.line(format!("{member} on {host}: {}{removed}", folder.display()));
        }
    }
    page.maybe("Removal", kept.ordered.as_ref().map(|by| format!("requested by {by}")));
    page.maybe("Not removed", kept.stopped.as_ref());
    page.maybe("Why kept", kept.why.as_ref());
    if kept.state == "kept" && kept.why.is_none() {
        let id = view.id.short();
        page.advice(&format!("To delete them permanently: quorate runs {id} --clean --reason '…'"));
    }
}
