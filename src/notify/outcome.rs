//! Announces how each run ended.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    notification::{Notification, Source, Subject},
    runs::started_action_calls,
};
use quorate_domain::{
    cell::{Cell, problems::Command},
    incident::Incident,
    rules::playbook::model::{ActionCall, DestructionLevel, collect_action_calls},
    run::{
        change::CHANGE_FIELD,
        event::Outcome,
        state::{Run, StepRun, StepStatus},
    },
};
use quorate_explain::{RunView, problem, status};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long the notification of a run's outcome stays active. A failure stays active for longer if its incident is
/// still open and has no later run.
const ANNOUNCED_FOR: Duration = Duration::from_mins(10);

/// The minimum time that the notification of a failed run stays active, even if its incident has closed or been
/// repaired since.
const ANNOUNCED_AT_LEAST: Duration = Duration::from_mins(1);

/// The most notes of a successful run that its notification quotes.
const NOTES_MAX: usize = 5;

/// The outcomes of a cluster's recent runs. Scheduled runs are announced only if they fail, and diagnostics only
/// if they fail and should have sent a message.
pub(crate) fn recent_outcome_notifications(
    source: Source<'_>,
) -> impl Iterator<Item = Notification> {
    let Source { cell, now, .. } = source;
    let is_recent = move |run: &Run| now.since(run.at) < ANNOUNCED_FOR;
    // Runs do not end in the order in which they started.
    let recent = cell.state.runs.values().filter(move |run| is_recent(run));
    let last_runs = cell.state.open_incidents().filter_map(|incident| incident.runs.last());
    let unresolved = last_runs.filter_map(|(id, ..)| cell.state.runs.get(id));
    let older = unresolved
        .filter(move |run| !is_recent(run))
        .filter_map(move |run| outcome_notification(source, run));
    let is_settled = move |run: &Run| {
        let incident = run.incident.and_then(|id| cell.state.incidents.get(&id));
        let is_repaired = |one: &Incident| {
            let last = one.runs.last();
            last.is_some_and(|(id, _, outcome)| {
                *id > run.id && *outcome == Some(Outcome::Succeeded)
            })
        };
        now.since(run.at) >= ANNOUNCED_AT_LEAST
            && incident.map_or_else(
                || is_superseded(cell, run) || has_outlived_its_faults(cell, run),
                |one| one.closed.is_some() || is_repaired(one),
            )
    };
    let recent = recent.filter_map(move |run| {
        outcome_notification(source, run).filter(|one| one.kind.is_event() || !is_settled(run))
    });
    recent.chain(older.filter(|one| !one.kind.is_event()))
}

/// Whether a backup or drill has been followed by one that succeeded.
fn is_superseded(cell: &Cell, run: &Run) -> bool {
    let mut later = cell.state.runs.values().filter(|other| other.id > run.id);
    run.plan.is_routine()
        && later.any(|other| {
            other.plan.playbook == run.plan.playbook
                && matches!(other.finished, Some((Outcome::Succeeded, ..)))
        })
}

/// Whether an operator started the run while incidents were open, and all of those have closed since it ended.
pub(crate) fn has_outlived_its_faults(cell: &Cell, run: &Run) -> bool {
    let was_open = |incident: &&Incident| {
        incident.opened_at <= run.started_at && incident.closed.is_none_or(|(_, at)| at > run.at)
    };
    let mut incidents = cell.state.incidents.values().filter(was_open).peekable();
    run.incident.is_none()
        && !run.plan.is_routine()
        && incidents.peek().is_some()
        && incidents.all(|incident| incident.closed.is_some())
}

fn outcome_notification(source: Source<'_>, run: &Run) -> Option<Notification> {
    let cell = source.cell;
    let is_diagnostic = cell.state.is_diagnostic(run);
    let kind = match run.finished.as_ref()?.0 {
        Outcome::Succeeded | Outcome::Cancelled => Kind::Finished,
        // A diagnostic pages nobody.
        _ if is_diagnostic => Kind::Finished,
        Outcome::Undone | Outcome::Failed | Outcome::Abandoned => Kind::Failed,
    };
    // The incident's escalation carries the run's message.
    let has_escalated = run.incident.is_some() && !is_diagnostic && run.escalation().is_some();
    if has_escalated
        || (kind == Kind::Finished && run.plan.is_routine())
        || (is_diagnostic && !failed_before_its_message(cell, run))
    {
        return None;
    }
    let losses = cell.state.losses.values().filter(|loss| loss.run == run.id);
    let losses = losses.map(|loss| format!("Data loss: {}.", loss.loss.describe()));
    // Only the steps show what was rolled back or changed, and which message was not sent.
    let is_eventful = |row: &StepRun| {
        matches!(row.status, StepStatus::Failed { .. }) || row.before.get(CHANGE_FIELD).is_some()
    };
    let view = if run.cleanup_entries.is_empty() && !run.steps.values().any(is_eventful) {
        RunView::summary(run)
    } else {
        RunView::detailed(cell, run, run.at)
    };
    let lines = [status::run_status(&view), problem::describe_run_target(cell, run)];
    let text =
        lines.into_iter().chain(result_notes(run)).chain(losses).collect::<Vec<_>>().join(" ");
    let command = Command::ReviewRun(run.id);
    let mut notification = source.notification(kind, Subject::Run(run.id), text, &command);
    if kind == Kind::Failed && run.plan.destroys == DestructionLevel::Data {
        notification.severity = Severity::Critical;
    }
    Some(notification)
}

/// Whether a run should have sent a message, but failed without sending any.
fn failed_before_its_message(cell: &Cell, run: &Run) -> bool {
    let sends = |call: &ActionCall| cell.sends_message(&call.action);
    !matches!(run.finished, Some((Outcome::Succeeded | Outcome::Cancelled, ..)))
        && collect_action_calls(&run.plan.steps).into_iter().any(sends)
        && !started_action_calls(run).any(|(_, call, row)| sends(call) && row.output().is_some())
}

/// What a successful run that destroys nothing has recorded since its first change, such as the space that it freed.
fn result_notes(run: &Run) -> impl Iterator<Item = String> {
    let has_result = matches!(run.finished, Some((Outcome::Succeeded, ..)))
        && run.plan.destroys == DestructionLevel::Nothing;
    let changes = run
        .steps
        .values()
        .filter(|row| has_result && matches!(row.status, StepStatus::Done { changed: true, .. }));
    let first_change = changes.map(|row| row.order).min();
    let rows = run.steps.values().filter(|row| first_change.is_some_and(|first| row.order > first));
    let notes: BTreeMap<_, _> =
        rows.filter_map(|row| Some((row.order, row.output()?.get("note")?.as_str()?))).collect();
    notes.into_values().take(NOTES_MAX).map(str::to_owned)
}
