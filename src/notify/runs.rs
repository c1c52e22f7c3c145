//! Notifications about runs: their requests, their parking and the messages of their steps.

use std::time::Duration;

use crate::{
    notification::{Notification, Source, Subject},
    outcome::recent_outcome_notifications,
};
use quorate_domain::{
    base::text::{self, sentence},
    cell::{Cell, problems::Command},
    rules::playbook::model::{ActionCall, StepKind},
    run::{
        event::{CleanupList, RunMode},
        state::{Run, StepRun},
    },
};
use quorate_explain::{ApprovalRequestView, FactKind, RequestFact, RunView, problem, status};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long delivery of a playbook's message is attempted.
const MESSAGE_DELIVERY_WINDOW: Duration = Duration::from_mins(10);

pub(crate) fn notifications(source: Source<'_>) -> impl Iterator<Item = Notification> {
    let runs = source.cell.state.runs.values();
    let recent = runs.filter(move |run| source.now.since(run.at) < MESSAGE_DELIVERY_WINDOW);
    let open = source.cell.state.open_runs();
    open.filter_map(move |run| open_run_notification(source, run))
        .chain(recent.flat_map(move |run| message_notifications(source, run)))
        .chain(recent_outcome_notifications(source))
}

fn open_run_notification(source: Source<'_>, run: &Run) -> Option<Notification> {
    let (cell, subject) = (source.cell, Subject::Run(run.id));
    if let Some(parked) = &run.parked {
        let text = format!(
            "{} {} {}",
            status::run_status(&RunView::summary(run)),
            problem::describe_run_target(cell, run),
            parked_run_effect(cell, run)
        );
        let command = Command::ReviewRun(run.id);
        return Some(
            source.notification(Kind::Park, subject, text, &command).with_instance(parked.at.0),
        );
    }
    let view = run.is_awaiting_approval().then(|| RunView::detailed(cell, run, source.now))?;
    let ask = view.ask.as_ref()?;
    let (text, command) = (approval_request_text(&view, ask), ask.granting_command(&view));
    let expiry = run.first_request_expiry().unwrap_or(ask.until);
    Some(source.notification(Kind::Ask, subject, text, &command).with_instance(expiry.0))
}

/// Says which repairs a parked run is blocking.
fn parked_run_effect(cell: &Cell, run: &Run) -> String {
    let scope = &run.plan.scope;
    if !cell.holds_locks(run) || scope.locks.is_empty() {
        "Resume or abandon this run.".to_owned()
    } else if scope.is_exclusive() {
        "No other repair starts until you resume or abandon this run.".to_owned()
    } else {
        let locks = text::list(&scope.locks);
        format!("No other repair of {locks} starts until you resume or abandon this run.")
    }
}

/// Whether the run would have disrupted its nodes unattended, but requests approval while the circuit breaker is open.
pub(crate) fn is_waiting_on_breaker(cell: &Cell, run: &Run) -> bool {
    cell.state.disruptions.breaker.is_some()
        && run.is_awaiting_approval()
        && matches!(run.mode, RunMode::Auto)
        && !run.plan.scope.disrupts.is_empty()
}

/// The essentials come first, because a pager truncates long messages.
fn approval_request_text(run: &RunView, ask: &ApprovalRequestView) -> String {
    let action = match run.description.trim_end_matches('.') {
        "" => run.playbook.to_string(),
        description => format!("{description} ({})", run.playbook),
    };
    let mut lines =
        vec![format!("Approval needed: {}", run.problem), format!("Proposed action: {action}.")];
    // A rebuild is decided by its survivor and its loss. Its other facts would not fit into a page.
    let is_essential = |fact: &RequestFact| match fact.kind {
        FactKind::Verdict | FactKind::NotServing | FactKind::Duration | FactKind::Query => false,
        FactKind::Subject | FactKind::Warning => {
            ask.survivor.is_none() && !run.problem.contains(&fact.text)
        }
        _ => true,
    };
    let facts = ask.facts().into_iter().filter(is_essential);
    lines.extend(facts.map(|fact| format!("{}: {}", fact.kind.label(), sentence(&fact.text))));
    lines.push(ask.describe_expiry());
    let answer = if ask.attest_off.is_some() {
        "attest that the machine is off, or deny it"
    } else {
        "approve or deny it"
    };
    lines.push(format!("Review it with `{}`, then {answer}.", Command::ReviewRun(run.id).line()));
    lines.join(" ")
}

/// The messages that a run's steps have sent recently.
fn message_notifications(source: Source<'_>, run: &Run) -> impl Iterator<Item = Notification> {
    let cell = source.cell;
    started_action_calls(run).filter_map(move |(place, call, row)| {
        let is_sent = cell.sends_message(&call.action)
            && row.output().is_some()
            && source.now.since(row.at) < MESSAGE_DELIVERY_WINDOW;
        let message = row.args["text"].as_str().filter(|_| is_sent)?;
        let text = format!("Message from {} in {}: {message}", run.plan.playbook, cell.name());
        let command = Command::FollowRun(run.id);
        let mut note = source
            .notification(Kind::Note, Subject::Run(run.id), text, &command)
            .with_instance(place);
        if let Some(channel) = row.args["channel"].as_str() {
            note = note.with_instance(format_args!("to:{channel}"));
            note.only_channel = Some(channel.to_owned());
        }
        if row.args["severity"] == Severity::Critical.label() {
            note.severity = Severity::Critical;
        }
        Some(note)
    })
}

/// The action calls that a run has started, including `undo` and `finally` entries, each with its path.
pub(crate) fn started_action_calls(
    run: &Run,
) -> impl Iterator<Item = (String, &ActionCall, &StepRun)> {
    let steps = run.steps.iter().filter_map(|(path, row)| {
        let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
        Some((path.to_string(), call, row))
    });
    steps.chain(run.cleanup_entries.iter().filter_map(|(key, row)| {
        let step = run.plan.step(&key.step)?;
        let (word, list) = match key.list {
            CleanupList::Undo => ("undo", &step.undo),
            CleanupList::Finally => ("finally", &step.finally),
        };
        Some((format!("{}/{word}/{}", key.step, key.index), &list.get(key.index)?.call, row))
    }))
}
