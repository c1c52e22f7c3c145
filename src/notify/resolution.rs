//! The text of a resolved notification: what is true now, instead of the problem that it first reported.

use crate::{
    notification::{Notification, Subject},
    pages, server,
};
use quorate_domain::{
    base::{id::LossId, text::sentence},
    cell::Cell,
    etcd::recovery::loss::LossState,
    incident::Incident,
    run::state::Run,
};
use quorate_engine::state::EngineState;
use quorate_explain::{RunView, problem, status};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// Describes why a notification is no longer active. Returns `None` for a one-off event, which keeps its text.
pub(crate) fn resolution_text(state: &EngineState, notification: &Notification) -> Option<String> {
    if notification.kind.is_event() {
        return None;
    }
    match notification.subject {
        Subject::Database => return Some(server::rollback_resolved_text(state)),
        Subject::Store => {
            return Some("Resolved: quorate can write to its store again.".to_owned());
        }
        _ => {}
    }
    let cluster = &notification.cluster;
    let Some(cell) =
        state.cell(cluster.as_str()).filter(|cell| !cell.setup.is_removed_from_inventory)
    else {
        return Some(format!("Closed: {cluster} is no longer in the configuration."));
    };
    let run = notification.run(&cell);
    let incident = notification.incident(&cell).filter(|_| run.is_none());
    Some(match (notification.kind, &notification.subject, run, incident) {
        (_, Subject::Group(_), ..) => format!(
            "Closed: no request or problem of this kind is open any more for the nodes in {cluster} that alerted \
             together. Run `quorate why {cluster}` for their state."
        ),
        (Kind::Outage, ..) => pages::resolved_text(&cell, notification.severity, state.now()),
        (Kind::Problem, ..) => pages::resolved_text(&cell, Severity::Warning, state.now()),
        (Kind::Breaker, ..) => format!("Resolved: the circuit breaker of {cluster} was reset."),
        (Kind::Ask, _, Some(run), _) => approval_resolution_text(&cell, run),
        (Kind::Park, _, Some(run), _) if run.parked.is_some() => {
            format!("Update: {} in {cluster} was resumed, and has parked again.", run.id.short())
        }
        (Kind::Park, _, Some(run), _) => {
            let status = status::run_status(&RunView::summary(run));
            format!(
                "{status} The run is no longer parked. {}",
                problem::describe_run_target(&cell, run)
            )
        }
        (Kind::Failed, _, Some(run), _) => failure_resolution_text(&cell, run),
        (.., Some(incident)) => incident_resolution_text(&cell, incident),
        (_, Subject::Loss(id), ..) => loss_resolution_text(&cell, *id),
        (_, Subject::Check(check), ..) => {
            format!("Resolved: the `{check}` check of {cluster} passes again.")
        }
        (Kind::Backup, ..) => format!("Resolved: no scheduled backup of {cluster} is overdue."),
        (Kind::Blind, ..) => {
            format!("Resolved: quorate reaches the control targets of {cluster} again.")
        }
        (Kind::Deaf, ..) => format!("Resolved: heartbeat alerts from {cluster} arrive again."),
        (Kind::History, ..)
            if cell.last_observation().is_some_and(|it| it.judgement.has_quorum()) =>
        {
            format!(
                "Resolved: quorate trusts etcd in {cluster} again, so backups and repairs resume."
            )
        }
        (Kind::Split, ..) => {
            format!(
                "Resolved: only one cluster has a leader now. {}",
                problem::describe_etcd(&cell)
            )
        }
        _ if cell.last_observation().is_some_and(|look| !look.judgement.may_be_down()) => {
            format!("Resolved: etcd in {cluster} has quorum again, and accepts writes.")
        }
        _ => format!(
            "Closed, but etcd may still be down: {} Run `quorate why {cluster}`.",
            problem::describe_etcd(&cell)
        ),
    })
}

fn loss_resolution_text(cell: &Cell, id: LossId) -> String {
    let cluster = cell.name();
    match cell.state.losses.get(&id).map(|loss| &loss.state) {
        Some(LossState::Acknowledged { by, reason, .. }) => format!(
            "Acknowledged: {by} acknowledged the possible data loss in {cluster}. Reason: {}",
            sentence(reason)
        ),
        Some(LossState::Nothing | LossState::Possible) | None => {
            format!("Closed: the loss record of {cluster} is no longer open.")
        }
    }
}

fn incident_resolution_text(cell: &Cell, incident: &Incident) -> String {
    let problem = problem::describe_subject(cell, &incident.subject);
    match (&incident.closed, &incident.decision) {
        (None, _) if incident.open_ask_or_escalation.is_some() => format!(
            "Update: {problem} An operator is still needed, and another notification says why."
        ),
        (None, Some(standing)) if !incident.is_repairing() => format!(
            "Update: {problem} quorate is no longer waiting for an operator. {}",
            sentence(&standing.text)
        ),
        (None, _) => format!("In progress: {problem} A repair has started."),
        (Some(_), _) => format!("Closed: the incident has ended. {problem}"),
    }
}

fn approval_resolution_text(cell: &Cell, run: &Run) -> String {
    let (view, id) = (RunView::summary(run), run.id.short());
    let name = format!("{} in {} ({id})", view.playbook, view.cluster);
    if let Some(approval) = &view.approval {
        return format!(
            "Approved: {} approved {name}. Reason: {} Follow the run with `quorate runs {id}`.",
            approval.by,
            sentence(&approval.reason)
        );
    }
    let status = if view.denied.is_some() || view.ask.as_ref().is_some_and(|ask| ask.expired) {
        status::run_status(&view)
    } else {
        format!("Withdrawn: the approval request for {name} no longer applies.")
    };
    format!(
        "{status} {} Run `quorate why {}`.",
        problem::describe_run_target(cell, run),
        view.cluster
    )
}

fn failure_resolution_text(cell: &Cell, run: &Run) -> String {
    let playbook = &run.plan.playbook;
    let what = match run.incident.and_then(|id| cell.state.incidents.get(&id)) {
        Some(incident) if incident.closed.is_some() => {
            format!("the incident in which {playbook} failed has ended")
        }
        Some(_) => format!("another run has followed the failed run of {playbook}"),
        None => format!("the failed run of {playbook} has no open incident"),
    };
    format!("Closed: {what}. {}", problem::describe_run_target(cell, run))
}
