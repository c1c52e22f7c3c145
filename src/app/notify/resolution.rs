//! The text of a resolved notification: what is true now, instead of the problem that it first reported.

use quorate_domain::{
    base::id::{IncidentId, LossId, RunId},
    cell::Cell,
    etcd::recovery::loss::LossState,
    run::state::Run,
};
use quorate_engine::state::State;
use quorate_targets::monitoring::notify::Notification;

/// Describes why a notification is no longer active. Events keep their text.
pub(super) fn describe(state: &State, told: &Notification) -> Option<String> {
    if told.is_event() {
        return None;
    }
    let cell = state.cell(told.cluster.as_str()).filter(|cell| !cell.setup.is_retired);
    let Some(cell) = cell else {
        return Some("The cluster is no longer in the configuration.".into());
    };
    // A key is `quorate/KIND/ID`, sometimes with further parts.
    let id = told.key.split('/').nth(2).unwrap_or_default();
    let run = RunId::parse(id).and_then(|id| cell.state.runs.get(&id));
    let incident = IncidentId::parse(id).and_then(|id| cell.state.incidents.get(&id));
    Some(match (told.kind, run, incident) {
        ("ask", Some(run), _) => answer(run),
        ("park", Some(run), _) => {
            format!("{} is no longer parked. Its state is `{}`.", run.plan.playbook, run.word())
        }
        ("failed", Some(run), _) => after_failure(&cell, run),
        (_, _, Some(incident)) => match (&incident.closed, &incident.standing) {
            (None, Some(standing)) if !incident.is_repairing() => {
                format!(
                    "{} no longer needs an operator: {}",
                    incident.subject.response, standing.text
                )
            }
            (None, _) => format!("A repair by {} is in progress.", incident.subject.response),
            (Some(_), _) => format!("The incident of {} is closed.", incident.subject.response),
        },
        ("loss", ..) => {
            match LossId::parse(id).and_then(|id| Some(&cell.state.losses.get(&id)?.state)) {
                Some(LossState::Acknowledged { by, reason, .. }) => {
                    format!("{by} acknowledged the possible data loss: {reason}")
                }
                Some(LossState::Nothing | LossState::Possible) | None => {
                    "The loss record is closed.".into()
                }
            }
        }
        ("capability", ..) => {
            format!("The `{}` check passes again.", told.key.rsplit('/').next().unwrap_or_default())
        }
        ("blind", ..) => "quorate reaches its control targets again.".into(),
        ("deaf", ..) => "Heartbeat alerts arrive again.".into(),
        ("split", ..) => format!("Only one cluster has a leader now. {}", etcd_status(&cell)),
        _ => etcd_status(&cell),
    })
}

fn answer(run: &Run) -> String {
    let playbook = &run.plan.playbook;
    match (&run.approval, &run.denied, run.refusal()) {
        (Some(approval), ..) => format!("{} approved {playbook}: {}", approval.by, approval.reason),
        (None, Some((by, reason)), _) => format!("{by} denied {playbook}: {reason}"),
        (None, None, Some(_)) => format!("The approval request for {playbook} expired."),
        (None, None, None) => format!("The approval request for {playbook} was withdrawn."),
    }
}

fn after_failure(cell: &Cell, run: &Run) -> String {
    let playbook = &run.plan.playbook;
    match run.incident.and_then(|id| cell.state.incidents.get(&id)) {
        Some(incident) if incident.closed.is_some() => {
            format!("The incident in which {playbook} failed is closed. {}", etcd_status(cell))
        }
        Some(_) => {
            format!("Another run has followed the failed run of {playbook}. {}", etcd_status(cell))
        }
        None => format!("The failed run of {playbook} has no open incident. {}", etcd_status(cell)),
    }
}

fn etcd_status(cell: &Cell) -> String {
    match cell.look().map(|look| &look.judgement) {
        Some(judgement) if !judgement.may_be_down() => "etcd has quorum.".into(),
        Some(judgement) => {
            format!(
                "etcd may still be down (verdict `{}`): run `quorate why {}`.",
                judgement.quorum,
                cell.name()
            )
        }
        None => "etcd has not been probed yet.".into(),
    }
}
