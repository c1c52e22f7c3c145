//! The repairs of a cluster: its outages, its open runs and its queue.

use std::collections::BTreeMap;

use super::{TextPage, Tone};
use crate::cli::lists::EMPTY_CELL;
use quorate_domain::{
    base::id::{IncidentId, RunId},
    cell::problems::Command,
};
use quorate_explain::{
    ClusterView, NextStepView, OpenRunView, OutageView, QueueEntryView, describe_locks,
};

/// The most rows of a list.
const ROWS_MAX: usize = 10;

fn format_subject(labels: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    if pairs.is_empty() { EMPTY_CELL.into() } else { pairs.join(" ") }
}

/// An outage with its symptoms or nodes beneath it. With `full`, none is left out.
pub(super) fn write_outage(outage: &OutageView, full: bool, page: &mut TextPage) {
    page.heading(&match outage.cause {
        Some(cause) => format!("Symptoms of {}: {}", cause.short(), outage.problem),
        None => outage.problem.clone(),
    });
    let shown = if full { outage.incidents.len() } else { ROWS_MAX };
    let rows = outage.incidents.iter().take(shown).map(|one| {
        let review = one.run.map_or(Command::ReviewIncident(one.id), Command::ReviewRun);
        vec![
            one.id.short(),
            one.response.to_string(),
            format_subject(&one.subject),
            one.state.clone(),
            if one.needs_operator() { review.line() } else { String::new() },
        ]
    });
    let head = ["INCIDENT", "RESPONSE", "SUBJECT", "STATE", "REVIEW"];
    page.table(&head, &rows.collect::<Vec<_>>(), |_| Tone::Plain);
    page.note_omitted_items(outage.incidents.len(), shown, "--full");
}

/// Each group of requests, with everything that an approval accepts, and the commands that decide them all.
pub(super) fn write_request_groups(cluster: &ClusterView, page: &mut TextPage) {
    for group in &cluster.request_groups {
        page.heading(&format!(
            "{} requests for {}: {}",
            group.total, group.playbook, group.description
        ));
        let is_common =
            |note: &&String| group.requests.iter().all(|other| other.notes.contains(note));
        for request in &group.requests {
            page.line(format!("{} {}", request.run.short(), request.problem));
            for note in request.notes.iter().filter(|note| !is_common(note)) {
                page.line(format!("  {note}"));
            }
        }
        for note in group.requests.iter().take(1).flat_map(|first| &first.notes).filter(is_common) {
            page.line(format!("For each: {note}"));
        }
        page.step(
            "  ",
            &NextStepView::with(
                format!("To approve these {}", group.requests.len()),
                group.approve_command(),
            ),
        );
        page.step("  ", &NextStepView::with("To deny them", group.deny_command()));
    }
}

/// The open runs that `is_listed` accepts, with their locks. Each one that waits for an operator has its command.
pub(super) fn write_open_runs(
    cluster: &ClusterView,
    title: &str,
    is_listed: impl Fn(RunId) -> bool,
    page: &mut TextPage,
) {
    let runs: Vec<&OpenRunView> =
        cluster.run_details.iter().filter(|run| is_listed(run.id)).collect();
    if runs.is_empty() {
        return;
    }
    let rows = runs.iter().take(ROWS_MAX).map(|run| {
        let id = run.id.short();
        let review = run.waits_for_operator().then(|| Command::ReviewRun(run.id).line());
        vec![
            id,
            run.playbook.to_string(),
            format_subject(&run.subject),
            run.state.clone(),
            describe_locks(&run.locks).unwrap_or_else(|| EMPTY_CELL.into()),
            review.unwrap_or_default(),
        ]
    });
    page.heading(title);
    let head = ["RUN", "PLAYBOOK", "SUBJECT", "STATE", "LOCKS", "REVIEW"];
    page.table(&head, &rows.collect::<Vec<_>>(), |_| Tone::Plain);
    let all = format!("`{}`", Command::ListRuns(cluster.name.clone()).line());
    page.note_omitted_items(runs.len(), ROWS_MAX, &all);
}

pub(super) fn write_queue(cluster: &ClusterView, page: &mut TextPage) {
    if cluster.queue.is_empty() {
        return;
    }
    let row = |entry: &QueueEntryView| {
        let id = entry.run.map(RunId::short).or_else(|| entry.incident.map(IncidentId::short));
        vec![
            entry.position.to_string(),
            id.unwrap_or_default(),
            entry.response.to_string(),
            format_subject(&entry.subject),
            entry.text.clone(),
        ]
    };
    let rows: Vec<_> = cluster.queue.iter().take(ROWS_MAX).map(row).collect();
    page.heading("Queue");
    page.table(&["POSITION", "ID", "RESPONSE", "SUBJECT", "REASON"], &rows, |_| Tone::Plain);
    let all = format!("`quorate clusters {} -o json`", cluster.name);
    page.note_omitted_items(cluster.queue.len(), ROWS_MAX, &all);
}
