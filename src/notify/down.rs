//! The `down` page for an etcd that serves nobody, or rejects all writes.
//!
//! No other notification lasts for the whole outage, so this one stays active until etcd serves again, whatever quorate
//! decides meanwhile. A pause, a silence, a snooze, maintenance or `observe` mode prevents it, but does not resolve an
//! open page.

use std::time::Duration;

use crate::{
    conditions::{Condition, is_about_etcd},
    memory::NotificationTracker,
    notification::{Source, Subject},
};
use quorate_domain::{
    base::{text::sentence, time::Time},
    cell::{
        Cell,
        problems::{Command, Problem, ProblemKind},
    },
    inventory::Mode,
    rules::{
        playbook::model::{DestructionLevel, collect_action_calls},
        response::Impact,
    },
    run::{
        event::RunMode,
        state::{Run, StepRun, StepStatus},
    },
};
use quorate_explain::{RunView, next::describe_next_step, status};
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// How long a cluster must serve nobody before the page is sent. It exceeds the grace period, so a repair starts first.
pub(crate) const OUTAGE_DELAY: Duration = Duration::from_secs(90);
/// Replaces `OUTAGE_DELAY` while a repair is progressing. It still pages if the run hangs.
const REPAIRING_DELAY: Duration = Duration::from_mins(5);
/// The same for a rebuild, which may have a large database to restore.
const REBUILDING_DELAY: Duration = Duration::from_mins(30);

/// The cluster's `down` notification, and how long its condition must last before it is sent.
pub(crate) fn down_notification(
    source: Source<'_>,
    problems: &[Problem],
    memory: &NotificationTracker,
) -> Option<Condition> {
    let Source { cell, now, .. } = source;
    let problem = problems.iter().find(|one| one.kind.stops_etcd())?;
    let judgement = &cell.last_observation()?.judgement;
    if !judgement.may_be_down() && judgement.alarms.iter().flatten().next().is_none() {
        return None;
    }
    let is_due = is_worth_a_page(cell, problem) && !is_held(cell, now);
    if !is_due && !memory.is_open(&source.key(Kind::Down, &Subject::Cluster)) {
        return None;
    }
    let run = cell.state.control_plane_run().filter(|run| !run.plan.is_routine());
    let next = if let Some(run) = run {
        status::run_status(&RunView::with_locks_and_queue(cell, run))
    } else {
        describe_next_step(cell, problem, now)
    };
    let (summary, evidence) = (&problem.summary, sentence(&judgement.reason));
    let text = format!("Not repaired yet: {summary} Evidence: {evidence} {next}");
    let command = run.map_or_else(|| source.review(), |run| Command::ReviewRun(run.id));
    let wait = match run.filter(|run| is_progressing(cell, run)) {
        Some(run) if run.plan.destroys == DestructionLevel::Data => REBUILDING_DELAY,
        Some(_) => REPAIRING_DELAY,
        None => OUTAGE_DELAY,
    };
    Some((source.notification(Kind::Down, Subject::Cluster, text, &command), wait))
}

/// Whether the problem is certain enough. Members that do not answer may still serve others, so they page only with
/// probe triggers or an incident. An alarm pages only with probe triggers, and only if nothing else reports it.
fn is_worth_a_page(cell: &Cell, problem: &Problem) -> bool {
    if matches!(problem.kind, ProblemKind::NoSpace | ProblemKind::Corrupt) {
        let incident = problem.incident.and_then(|id| cell.state.incidents.get(&id));
        return cell.inventory().has_probe_trigger()
            && problem.run.is_none()
            && incident.is_none_or(|one| one.open_ask_or_escalation.is_none());
    }
    if problem.kind == ProblemKind::HistoryChanged {
        return problem.impact == Impact::Outage; // Otherwise it has only its own notification.
    }
    let is_proven = matches!(problem.kind, ProblemKind::QuorumLost | ProblemKind::NoLeader);
    let is_likely = matches!(problem.kind, ProblemKind::NoMemberAnswers | ProblemKind::NotServing);
    is_proven
        || (is_likely && cell.inventory().has_probe_trigger())
        || problem.incident.is_some()
        || cell.state.open_incidents().any(|one| !one.alert.is_empty() && is_about_etcd(cell, one))
}

/// Whether an operator has chosen to hold the outage. Maintenance counts only if the last quorum was seen during it.
fn is_held(cell: &Cell, now: Time) -> bool {
    let is_in_maintenance = |at| cell.maintenance_end(None, at).is_some();
    let last_quorum = cell.probes.last_known.as_ref().map_or(now, |row| row.at);
    cell.inventory().mode == Mode::Observe
        || cell.state.pause(now).is_some()
        || (is_in_maintenance(now) && is_in_maintenance(last_quorum))
        || cell.is_quorum_loss_silenced(now)
        || cell
            .state
            .open_incidents()
            .any(|one| one.snooze_at(now).is_some() && cell.is_quorum_outage(one))
}

/// Whether the run is a repair that is not waiting for an operator, a host or a retry, and is not preparing a request.
fn is_progressing(cell: &Cell, run: &Run) -> bool {
    let is_retried = |row: &StepRun| matches!(row.status, StepStatus::Failed { last: false, .. });
    run.state() == "running"
        && (matches!(run.mode, RunMode::Auto) || run.approval.is_some())
        && collect_action_calls(&run.plan.steps)
            .iter()
            .any(|it| it.traits.changes.affects_cluster())
        && cell.describe_host_wait(run).is_none()
        && !run.steps.values().any(is_retried)
}
