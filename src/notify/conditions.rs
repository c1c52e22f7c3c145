//! The conditions of a cluster that need an operator now. Each message names the cluster, the problem and the next step.

use std::time::Duration;

use crate::{
    down::down_notification,
    memory::NotificationTracker,
    notification::{Notification, Source, Subject, short_list},
    runs, unhandled,
};
use quorate_domain::{
    base::text::{self, sentence},
    cell::{
        Cell,
        problems::{Command, Problem, ProblemKind, ProblemSubject},
    },
    etcd::recovery::loss::LossRecord,
    incident::Incident,
    rules::response::{Impact, RepairComponent},
};
use quorate_engine::state::EngineState;
use quorate_explain::problem::describe_subject;
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// How long a condition that may be transient must last before it is reported.
const TRANSIENT_DELAY: Duration = Duration::from_mins(2);
/// How long a cluster must serve with a new history before that is reported. A host that misses a probe can delay the
/// proof that the history is the known one.
const NEW_HISTORY_DELAY: Duration = Duration::from_secs(30);

/// A notification, and how long its condition must last before it is sent.
pub(crate) type Condition = (Notification, Duration);

/// The conditions that follow from a cluster's problems and runs.
pub(crate) fn cluster_conditions(
    state: &EngineState,
    cell: &Cell,
    problems: &[Problem],
    memory: &NotificationTracker,
) -> Vec<Condition> {
    let source = Source { cell, epoch: memory.epoch, now: state.now() };
    let calls = cell.state.open_incidents().filter_map(|one| operator_call(source, one));
    // The previous process has reported the runs that ended in its time.
    let is_news = |it: &Notification| {
        it.kind != Kind::Finished || it.run(cell).is_some_and(|run| run.at >= state.started_at)
    };
    // A reload discards the results of the checks, which does not mean that they pass.
    let unchecked = memory
        .active_of_kind(Kind::Capability, cell.name())
        .filter(|_| cell.preflight_findings_are_pending());
    let mut all: Vec<_> =
        (runs::notifications(source).filter(is_news).chain(calls).chain(unchecked.cloned()))
            .map(|one| (one, Duration::ZERO))
            .chain(problems.iter().filter_map(|problem| problem_condition(source, problem)))
            .chain(down_notification(source, problems, memory))
            .chain(new_history_notification(source).map(|one| (one, NEW_HISTORY_DELAY)))
            .collect();
    all.extend(unhandled::conditions(source, problems, &all, memory, state.is_store_failing()));
    all
}

/// The condition for a problem that has a kind of notification to itself. No hold suppresses these.
fn problem_condition(source: Source<'_>, problem: &Problem) -> Option<Condition> {
    let cell = source.cell;
    let transient = |kind, subject, command: Command| {
        Some((
            source.notification(kind, subject, problem.summary.clone(), &command),
            TRANSIENT_DELAY,
        ))
    };
    let notification = match (problem.kind, &problem.subject) {
        (ProblemKind::Split, _) => {
            let (name, evidence) = (cell.name(), sentence(cell.split_brain_description()?));
            let text = format!("Split cluster in {name}: {evidence}");
            let command = Command::InspectCluster(name.clone());
            source.notification(Kind::Split, Subject::Cluster, text, &command)
        }
        (ProblemKind::DataLoss, ProblemSubject::Loss(id)) => {
            loss_notification(source, cell.state.losses.get(id)?, problem)
        }
        (ProblemKind::BreakerOpen, _) => breaker_notification(source)?,
        (ProblemKind::Overdue, ProblemSubject::Playbook(name))
            if problem.impact == Impact::AtRisk =>
        {
            return transient(Kind::Backup, Subject::Playbook(name.clone()), source.review());
        }
        (ProblemKind::CheckFailed, ProblemSubject::Check(check)) => {
            return transient(
                Kind::Capability,
                Subject::Check(check.label().into()),
                Command::Doctor(cell.name().clone()),
            );
        }
        (ProblemKind::HeartbeatMissing, _) => {
            return transient(Kind::Deaf, Subject::Cluster, Command::Doctor(cell.name().clone()));
        }
        _ => return None,
    };
    Some((notification, Duration::ZERO))
}

fn loss_notification(source: Source<'_>, loss: &LossRecord, problem: &Problem) -> Notification {
    let cause = match loss.loss.kept_backup {
        Some(_) => Some(" etcd was rolled back to a backup.".to_owned()),
        None => {
            loss.is_from_rebuild().then(|| format!(" etcd was rebuilt from {}.", loss.survivor))
        }
    };
    let text = format!(
        "{}{} Restart the clients that cache etcd data. Review the loss with `{}`, then acknowledge it.",
        problem.summary,
        cause.unwrap_or_default(),
        Command::ReviewLoss(loss.id).line()
    );
    source.notification(Kind::Loss, Subject::Loss(loss.id), text, &Command::Acknowledge(loss.id))
}

/// The notification for an open circuit breaker. It stands in for the approval requests that the breaker causes.
fn breaker_notification(source: Source<'_>) -> Option<Notification> {
    let cell = source.cell;
    let (name, (since, why)) = (cell.name(), cell.disruption_status(source.now).breaker?);
    let waiting = cell.state.open_runs().filter(|run| runs::is_waiting_on_breaker(cell, run));
    let nodes: Vec<_> = waiting.map(|run| text::list(&run.plan.scope.disrupts)).collect();
    let requests = (!nodes.is_empty()).then(|| {
        let (nodes, review) = (short_list(nodes.into_iter()), source.review().line());
        format!(" Approval is needed for {nodes}. Run `{review}` to decide together.")
    });
    let text = format!("Circuit breaker open in {name}: {why}{}", requests.unwrap_or_default());
    let (source, command) =
        (Source { epoch: since, ..source }, Command::ResetBreaker(name.clone()));
    Some(source.notification(Kind::Breaker, Subject::Cluster, text, &command))
}

/// The notification for a cluster that was restored or recreated. No hold suppresses it, because backups stay off when
/// the hold ends.
fn new_history_notification(source: Source<'_>) -> Option<Notification> {
    let text = format!("Operator needed: {}", source.cell.describe_new_history()?);
    let command = Command::AcceptHistory(source.cell.name().clone());
    Some(source.notification(Kind::History, Subject::Cluster, text, &command))
}

/// The notification for an incident whose guards call for an operator.
fn operator_call(source: Source<'_>, incident: &Incident) -> Option<Notification> {
    let (cell, decision) = (source.cell, incident.open_ask_or_escalation.as_ref()?);
    let (kind, label, effect) = match decision.action.as_str() {
        "escalate" => (Kind::Escalate, "Escalated", "quorate cannot repair this by itself"),
        "ask" => (Kind::Ask, "Operator needed", "The repair is waiting for you"),
        _ => return None,
    };
    let problem = describe_subject(cell, &incident.subject);
    // A guard's advice assumes that no cluster serves, and could overwrite one that was restored on purpose.
    let text = match cell.describe_new_history().filter(|_| is_about_etcd(cell, incident)) {
        Some(history) => format!("{label}: {history}"),
        None => format!("{label}: {problem} {effect}. {}", sentence(&decision.text)),
    };
    let command = Command::ReviewIncident(incident.id);
    Some(source.notification(kind, Subject::Incident(incident.id), text, &command))
}

pub(crate) fn is_about_etcd(cell: &Cell, incident: &Incident) -> bool {
    cell.response(incident.subject.response.as_str())
        .is_some_and(|it| it.about == RepairComponent::Etcd)
}
