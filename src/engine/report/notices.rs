//! Builds notices: the Kubernetes events about a repair, which are attached to its node or cluster.
//!
//! A notice is sent after its record is durable, by a separate task with a timeout. It cannot delay or fail a run.

use std::{sync::Arc, time::Duration};

use crate::effects::{EffectRunner, cell_cancel::CellCancelTokens};
use quorate_domain::{
    base::{
        id::{ClusterName, NodeName},
        text,
        time::Time,
    },
    cell::{Cell, input::Input},
    incident::{IncidentEvent, IncidentRecord, reason::Reason},
    journal::record::Record,
    rules::playbook::model::{DestructionLevel, StepKind},
    run::{
        event::{Outcome, RunEvent, RunRecord},
        state::Run,
    },
};
use quorate_targets::{
    Target,
    monitoring::notice::{Notice, NoticeSubject, RecoveryStatus},
};

/// The timeout for sending a batch of Kubernetes events. It gives an API server under repair time to return. An event
/// that arrives later than this is of no use.
const NOTICE_TIMEOUT: Duration = Duration::from_mins(5);

/// Skip reasons that do not mean that quorate is withholding a needed repair. Either the fault is not confirmed, or
/// another incident or run is dealing with it.
const BENIGN_SKIP_REASONS: [Reason; 4] =
    [Reason::NotConfirmed, Reason::Unknown, Reason::Inhibited, Reason::Conflict];

impl EffectRunner {
    /// Sends the notices in order, in a background task.
    pub(crate) fn notify(
        &self,
        name: &ClusterName,
        target: &Arc<dyn Target>,
        notices: Vec<Notice>,
        cell_cancel: &CellCancelTokens,
    ) {
        if notices.is_empty() {
            return;
        }
        let target = target.clone();
        let work = async move {
            for notice in &notices {
                target.announce(notice).await;
            }
            Input::Wake
        };
        self.spawn_cell_task(name, cell_cancel.looks.clone(), NOTICE_TIMEOUT, work, |_| {
            Input::Wake
        });
    }

    /// Writes the progress of a rebuild to the Kubernetes object that hosts the members, such as their `StatefulSet`.
    /// Does nothing if `before`, the cell's previous state, gives the same status.
    pub(crate) fn publish_recovery_status(
        &self,
        before: Option<&Cell>,
        cell: &Cell,
        target: &Arc<dyn Target>,
        cell_cancel: &CellCancelTokens,
    ) {
        if cell.inventory().hosting_cluster.is_none() {
            return;
        }
        let (now, version, target) =
            (recovery_status(cell), cell.state.next_position, target.clone());
        if before.is_some_and(|before| recovery_status(before) == now) {
            return;
        }
        let work = async move {
            target.show(version, &now).await;
            Input::Wake
        };
        self.spawn_cell_task(cell.name(), cell_cancel.looks.clone(), NOTICE_TIMEOUT, work, |_| {
            Input::Wake
        });
    }
}

fn recovery_status(cell: &Cell) -> RecoveryStatus {
    let state = &cell.state;
    let last = state.runs.values().rfind(|run| run.plan.destroys == DestructionLevel::Data);
    let loss = state.rebuild_losses().next_back();
    let is_down = cell.last_observation().is_some_and(|look| look.judgement.lacks_quorum());
    let is_ended = |run: &Run| {
        let mut later = state
            .runs
            .values()
            .filter(|later| later.id > run.id && later.point_of_no_return.is_some());
        later.any(|later| matches!(later.finished, Some((Outcome::Succeeded, ..))))
    };
    let grows = state
        .control_plane_run()
        .is_some_and(|run| run.point_of_no_return.is_some() && run.parked.is_none());
    let phase = match last.map(|run| (run, run.finished.as_ref().map(|(outcome, ..)| *outcome))) {
        Some((run, None)) if run.parked.is_some() => Some("Failed"),
        Some((run, None)) if loss.is_some_and(|loss| loss.run == run.id) => Some("ScalingOut"),
        Some((_, None)) => Some("Rebuilding"),
        // A rebuild that was abandoned past its point of no return can be completed by a later run.
        Some((run, Some(_))) if run.point_of_no_return.is_some() && !is_down && is_ended(run) => {
            Some("Completed")
        }
        Some((run, Some(_))) if run.point_of_no_return.is_some() && !is_down && grows => {
            Some("ScalingOut")
        }
        Some((_, Some(Outcome::Failed | Outcome::Undone | Outcome::Abandoned))) => Some("Failed"),
        Some(_) | None if is_outage(cell) => Some("Detecting"),
        Some(_) | None => loss.map(|_| "Completed"),
    };
    let ended = state.ledgers.values().flat_map(|ledger| ledger.total.values()).sum::<u64>();
    RecoveryStatus {
        phase,
        run: last.map(|run| run.id),
        attempts: ended + u64::from(last.is_some_and(|run| run.finished.is_none())),
        loss: loss.cloned(),
        survivor_index: loss.and_then(|loss| survivor_index(state.runs.get(&loss.run)?)),
        is_loss_open: state.oldest_unacknowledged_loss().is_some(),
    }
}

/// Whether quorum is lost, and an incident is open.
fn is_outage(cell: &Cell) -> bool {
    cell.last_observation().is_some_and(|look| look.judgement.lacks_quorum())
        && cell.state.open_incidents().next().is_some()
}

/// The raft index of the survivor that a run chose. The loss record cannot supply it: it has the restored member's
/// index, which a restore resets.
fn survivor_index(run: &Run) -> Option<u64> {
    run.steps.iter().find_map(|(path, row)| match &run.plan.step(path)?.kind {
        StepKind::Action(call) if call.traits.selects_survivor => row.output()?["index"].as_u64(),
        _ => None,
    })
}

/// Builds the notices for these records.
pub(crate) fn notices_for_records(
    before: &Cell,
    cell: &Cell,
    records: &[Record],
    at: Time,
) -> Vec<Notice> {
    let is_hosted = cell.inventory().hosting_cluster.is_some();
    if cell.inventory().kubernetes.is_none() && !is_hosted {
        return Vec::new();
    }
    let on = |node: Option<NodeName>| {
        if is_hosted { Some(NoticeSubject::Cluster) } else { node.map(NoticeSubject::Node) }
    };
    let notice = |about, (reason, is_warning), note| Notice { about, reason, note, is_warning, at };
    let told = records.iter().filter_map(|record| match record {
        Record::Run(record) => {
            let run =
                cell.state.runs.get(&record.run).filter(|run| !cell.state.is_diagnostic(run))?;
            let (what, note) = run_notice(run, record)?;
            Some(notice(on(repaired_node(cell, run))?, what, note))
        }
        Record::Incident(record) => {
            let (node, words) = skip_notice(cell, record)?;
            Some(notice(on(node)?, ("RepairSkipped", false), words))
        }
        Record::LossRecorded(loss) if loss.needs_acknowledgement() => {
            let (writes, id) = (loss.loss.describe(), loss.id.short());
            let note = format!("Possible data loss: {writes}. Run `quorate why {id}`.");
            Some(notice(NoticeSubject::Cluster, ("PossibleDataLoss", true), note))
        }
        _ => None,
    });
    // A repair stops and starts members, which is no new outage.
    let is_detected = is_hosted
        && is_outage(cell)
        && !is_outage(before)
        && cell.state.control_plane_run().is_none();
    let detection = is_detected.then(|| {
        let note = format!("etcd has no quorum. Run `quorate why {}` for details.", cell.name());
        notice(NoticeSubject::Cluster, ("QuorumLost", true), note)
    });
    detection.into_iter().chain(told).collect()
}

fn run_notice(run: &Run, record: &RunRecord) -> Option<((&'static str, bool), String)> {
    let (reason, is_warning, what) = match &record.event {
        RunEvent::RunStarted { by, .. } => ("RepairStarted", false, format!("was started by {by}")),
        RunEvent::RunFinished { outcome: Outcome::Succeeded, .. } => {
            ("RepairSucceeded", false, "succeeded".into())
        }
        RunEvent::RunFinished { outcome: Outcome::Cancelled, .. } => {
            ("RepairCancelled", false, "was cancelled".into())
        }
        RunEvent::RunFinished { outcome, failure } => {
            let why = failure.as_ref().map_or(outcome.label(), |failure| failure.message.as_str());
            ("RepairFailed", true, format!("failed: {why}"))
        }
        RunEvent::RunParked { why, .. } => ("RepairFailed", true, format!("is parked: {why}")),
        _ => return None,
    };
    let (playbook, what, id) = (&run.plan.playbook, text::sentence(&what), run.id.short());
    Some(((reason, is_warning), format!("{playbook} {what} Run `quorate runs {id}` for details.")))
}

/// The node that a run repairs: the subject of its incident, or else the first node in its plan.
fn repaired_node(cell: &Cell, run: &Run) -> Option<NodeName> {
    let incident = run.incident.and_then(|id| cell.state.incidents.get(&id));
    let subject = incident.and_then(|incident| node_from_labels(&incident.subject.labels));
    subject.or_else(|| run.plan.nodes.keys().next().cloned())
}

fn node_from_labels(labels: &[(String, String)]) -> Option<NodeName> {
    let mut labels = labels.iter().filter(|(name, _)| name == "node");
    labels.next().map(|(_, node)| node.as_str().into())
}

fn skip_notice(cell: &Cell, record: &IncidentRecord) -> Option<(Option<NodeName>, String)> {
    let IncidentEvent::Decided { action, reason, text, .. } = &record.event else { return None };
    let subject = &cell.state.incidents.get(&record.incident)?.subject;
    let reason = reason.as_ref().filter(|_| action == "skip")?;
    if BENIGN_SKIP_REASONS.iter().any(|routine| routine.label() == reason) {
        return None;
    }
    Some((
        node_from_labels(&subject.labels),
        format!("{} was skipped ({reason}): {text}", subject.response),
    ))
}
