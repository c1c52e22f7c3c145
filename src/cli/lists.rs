//! Formats lists of clusters, alerts, incidents, runs and losses as tables.

use super::out::format_table;
use quorate_domain::{
    base::{
        id::RunId,
        text::{duration, time},
    },
    cell::problems::ProblemKind,
};
use quorate_explain::{
    AlertView, ClusterView, IncidentView, LossBounds, LossView, RunView,
    status::{HEARTBEAT_ALERT, NOTIFICATION_ALERT},
};

/// The placeholder for an empty table cell.
pub(super) const EMPTY_CELL: &str = "-";

pub(super) fn or_empty_cell<T: ToString>(value: Option<&T>) -> String {
    value.map_or(EMPTY_CELL.into(), ToString::to_string)
}

/// Formats an upper bound, or `unknown` if there is none.
pub(super) fn format_upper_bound(upper: Option<u64>) -> String {
    upper.map_or("unknown".into(), |upper| upper.to_string())
}

pub(super) fn clusters_table(items: &[ClusterView]) -> String {
    let row = |one: &ClusterView| {
        let pause =
            one.paused.as_ref().map(|pause| format!("paused by {}: {}", pause.by, pause.reason));
        let mut problems = one.problems.iter().filter(|problem| !problem.is(ProblemKind::Paused));
        let worst = problems.next().map(|problem| {
            match one.problems_total.saturating_sub(1 + usize::from(pause.is_some())) {
                0 => problem.summary.clone(),
                more => format!("{} (+{more} more)", problem.summary),
            }
        });
        let notes: Vec<_> = pause.into_iter().chain(worst).collect();
        let note = if notes.is_empty() { one.reason.clone() } else { notes.join("; ") };
        vec![
            one.name.to_string(),
            if one.has_etcd() { one.verdict.clone() } else { EMPTY_CELL.into() },
            if one.has_etcd() {
                format!("{}/{}", one.alive, one.voters)
            } else {
                EMPTY_CELL.into()
            },
            or_empty_cell(one.leader.as_ref()),
            one.mode.clone(),
            match (one.run, one.runs.len()) {
                (Some(run), open @ 2..) => format!("{}+{}", run.short(), open - 1),
                (run, _) => run.map_or(EMPTY_CELL.into(), RunId::short),
            },
            note,
        ]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(&["CLUSTER", "VERDICT", "ALIVE", "LEADER", "MODE", "RUN", "REASON"], &rows)
}

pub(super) fn alerts_table(items: &[AlertView]) -> String {
    let row = |one: &AlertView| {
        let name = one.labels.get("alertname").map_or(EMPTY_CELL, String::as_str).to_owned();
        let rest = one.labels.iter().filter(|(name, _)| *name != "alertname");
        let rest: Vec<_> = rest.map(|(name, value)| format!("{name}={value:?}")).collect();
        let state = if one.silenced { "silenced".into() } else { one.state.clone() };
        let several = !one.ambiguous.is_empty();
        let cluster = if several { "several".into() } else { or_empty_cell(one.cluster.as_ref()) };
        let changed = time(one.changed_at);
        let unmatched = match name.as_str() {
            HEARTBEAT_ALERT => "(heartbeat)",
            NOTIFICATION_ALERT => "(sent by quorate)",
            _ => EMPTY_CELL,
        };
        let responses =
            if one.responses.is_empty() { unmatched.into() } else { one.responses.join(",") };
        vec![one.fingerprint.clone(), state, cluster, changed, name, responses, rest.join(" ")]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(
        &["FINGERPRINT", "STATE", "CLUSTER", "SINCE", "ALERT", "RESPONSES", "LABELS"],
        &rows,
    )
}

pub(super) fn incidents_table(items: &[IncidentView]) -> String {
    let row = |one: &IncidentView| {
        let phase = match &one.outcome {
            Some(outcome) => format!("{}: {outcome}", one.phase),
            None => one.phase.clone(),
        };
        let decision = one.decision.as_ref().filter(|_| one.finished_repair().is_none());
        let decision = decision.map(|decision| match &decision.reason {
            Some(_) if one.is_no_longer_confirmed() => "no longer confirmed".into(),
            Some(reason) => format!("{} ({reason})", decision.action),
            None => decision.action.clone(),
        });
        let subject: Vec<_> = one.subject.iter().map(|(n, v)| format!("{n}={v}")).collect();
        vec![
            one.id.short(),
            one.cluster.to_string(),
            if subject.is_empty() { EMPTY_CELL.into() } else { subject.join(" ") },
            one.response.to_string(),
            phase,
            or_empty_cell(decision.as_ref()),
            time(one.opened_at),
        ]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    let head = ["INCIDENT", "CLUSTER", "SUBJECT", "RESPONSE", "PHASE", "DECISION", "OPENED"];
    format_table(&head, &rows)
}

pub(super) fn runs_table(items: &[RunView]) -> String {
    let row = |one: &RunView| {
        let subject: Vec<&str> = one.subject.values().map(String::as_str).collect();
        let playbook = if subject.is_empty() {
            one.playbook.to_string()
        } else {
            format!("{} ({})", one.playbook, subject.join(", "))
        };
        vec![
            one.id.short(),
            one.cluster.to_string(),
            playbook,
            one.badge_label().into(),
            time(one.started_at),
            one.finished_at.map_or(EMPTY_CELL.into(), time),
            one.failure.as_ref().map_or(String::new(), |failure| failure.message.clone()),
        ]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(&["RUN", "CLUSTER", "PLAYBOOK", "STATE", "STARTED", "ENDED", "ERROR"], &rows)
}

/// Formats the length of the period whose writes may be lost.
fn format_loss_window(bounds: &LossBounds) -> String {
    match (bounds.from, bounds.until) {
        _ if bounds.upper == Some(0) => EMPTY_CELL.into(),
        (Some(from), Some(until)) => duration(until.since(from)),
        (None, _) | (_, None) => "unknown".into(),
    }
}

pub(super) fn losses_table(items: &[LossView]) -> String {
    let row = |one: &LossView| {
        vec![
            one.id.short(),
            one.cluster.to_string(),
            one.state.clone(),
            one.bounds.lower.to_string(),
            format_upper_bound(one.bounds.upper),
            format_loss_window(&one.bounds),
            one.survivor.to_string(),
            time(one.at),
        ]
    };
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(
        &["LOSS", "CLUSTER", "STATE", "AT LEAST", "AT MOST", "WINDOW", "SURVIVOR", "RECORDED"],
        &rows,
    )
}
