//! The API view of an incident: its subject, phase, decision and runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{IncidentDiagnosticView, QueueEntryView, RunView, labels_to_map};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, PlaybookName, ResponseName, RunId},
        time::Time,
    },
    cell::{Cell, admit::queue::Waiter},
    incident::{Incident, correlation::Signal},
};

/// An incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: IncidentId,
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// `pending`, `confirmed`, `repairing`, `quarantine` or `closed`.
    pub phase: String,
    /// Whether its open run is `awaiting_approval` or `parked`. `phase` is `repairing` in both cases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_state: Option<String>,
    /// Whether the incident is open for a current loss of quorum.
    pub quorum_lost: bool,
    /// How it ended.
    pub outcome: Option<String>,
    /// When it was opened.
    #[schema(value_type = String, format = DateTime)]
    pub opened_at: Time,
    /// When it was confirmed, while it is.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub confirmed_at: Option<Time>,
    /// Whether it was ever confirmed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_confirmed: bool,
    /// When it was closed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub closed_at: Option<Time>,
    /// When its snooze ends, while an operator holds it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub snoozed_until: Option<Time>,
    /// The decision in force.
    pub decision: Option<DecisionView>,
    /// Its place in the queue, or that of its open run, while it waits for a lock or a budget.
    pub queue: Option<QueueEntryView>,
    /// The incident that explains this one.
    #[schema(value_type = Option<String>)]
    pub cause: Option<IncidentId>,
    /// The incidents that this one explains, open or closed.
    #[schema(value_type = Vec<String>)]
    pub symptoms: Vec<IncidentId>,
    /// When the running grace period ends.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub grace_until: Option<Time>,
    /// Its runs, except those of diagnostic rungs.
    pub runs: Vec<RunLink>,
    /// The results of its diagnostic rungs, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<IncidentDiagnosticView>,
    /// The labels of the alert that opened it. Omitted in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub alert: BTreeMap<String, String>,
    /// Its signals now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signals: Vec<SignalView>,
    /// Its events, oldest first, including the changes in its subject's health and the approvals of its runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<TimelineEntryView>,
}

/// A decision.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DecisionView {
    /// `run`, `wait`, `skip`, `ask` or `escalate`.
    pub action: String,
    /// The reason code, if no run starts.
    pub reason: Option<String>,
    /// The explanation.
    pub text: String,
    /// When the decision was made.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Time>,
    /// When a `wait` is re-evaluated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
}

/// A run of an incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RunLink {
    /// Its id.
    #[schema(value_type = String)]
    pub id: RunId,
    /// Its playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// How it ended.
    pub outcome: Option<String>,
}

/// The alerts that match one signal of a response.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SignalView {
    /// Its name in the response.
    pub name: String,
    /// Alerts that fire.
    pub firing: usize,
    /// Alerts that fire and are silenced.
    pub silenced: usize,
    /// Alerts that resolved a while ago.
    pub resolved: usize,
    /// When the oldest firing alert started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
}

/// A line of a timeline.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Line)]
pub struct TimelineEntryView {
    /// The time.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The description.
    pub text: String,
    /// In a report, whether it is an action or decision of quorate. Other entries quote alerts, operators and output.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_quorate: bool,
}

impl IncidentView {
    /// The summary view, for lists.
    pub fn summary(cell: &Cell, incident: &Incident) -> Self {
        let response = cell.response(incident.subject.response.as_str());
        let open = incident.closed.is_none() && incident.confirmed_at.is_none();
        let streaks = cell.streaks_of(incident.id);
        let due = response.filter(|_| open).and_then(|r| streaks.confirming.grace_end(&r.grace));
        let queue = find_queue_entry(cell, incident);
        let last_run = incident.runs.last().and_then(|(id, ..)| cell.state.runs.get(id));
        // The journal records why an incident waits only when the kind of reason changes.
        let current_text = queue.as_ref().filter(|it| it.run.is_none()).map(|it| it.text.clone());
        Self {
            id: incident.id,
            cluster: incident.subject.cluster.clone(),
            response: incident.subject.response.clone(),
            subject: incident.subject.labels.iter().cloned().collect(),
            phase: incident.phase().into(),
            run_state: last_run
                .filter(|run| run.waits_for_operator())
                .map(|run| run.state().into()),
            quorum_lost: cell.is_quorum_outage(incident),
            outcome: incident.closed.map(|(outcome, _)| outcome.label().into()),
            opened_at: incident.opened_at,
            confirmed_at: incident.confirmed_at,
            was_confirmed: incident.was_confirmed,
            closed_at: incident.closed.map(|(_, at)| at),
            decision: incident.decision.as_ref().map(|standing| DecisionView {
                action: standing.action.clone(),
                reason: standing.reason.clone(),
                text: current_text.unwrap_or_else(|| standing.text.clone()),
                at: Some(standing.at),
                until: None,
            }),
            snoozed_until: incident.snooze.as_ref().map(|it| it.until).filter(|until| {
                incident.closed.is_none()
                    && incident.decision.as_ref().is_some_and(|it| it.until == Some(*until))
            }),
            queue,
            cause: incident.cause,
            symptoms: cell.state.symptoms_of(incident.id).map(|one| one.id).collect(),
            grace_until: due,
            runs: incident
                .runs
                .iter()
                .map(|(id, playbook, outcome)| RunLink {
                    id: *id,
                    playbook: playbook.clone(),
                    outcome: outcome.map(|outcome| outcome.label().into()),
                })
                .collect(),
            diagnostics: incident.diagnostics.iter().map(IncidentDiagnosticView::summary).collect(),
            alert: BTreeMap::new(),
            signals: Vec::new(),
            timeline: Vec::new(),
        }
    }

    /// The state that a badge shows: the outcome, or else what the incident waits for, or else its phase.
    pub fn status_label(&self) -> &str {
        let queued = self.queue.as_ref().map(|_| crate::queue::QUEUED_STATE);
        let snoozed = self.snoozed_until.map(|_| "snoozed");
        self.outcome
            .as_deref()
            .or(queued)
            .or(self.run_state.as_deref())
            .or(snoozed)
            .unwrap_or(&self.phase)
    }

    /// Whether the incident is in its grace period although the last probe did not show the failure.
    pub fn awaits_evidence(&self) -> bool {
        let reason = self.decision.as_ref().and_then(|decision| decision.reason.as_deref());
        self.phase == "pending" && reason == Some("grace") && self.grace_until.is_none()
    }

    /// Whether the incident is still open, although probes have stopped showing the fault that they had confirmed.
    pub fn is_no_longer_confirmed(&self) -> bool {
        let reason = self.decision.as_ref().and_then(|decision| decision.reason.as_deref());
        self.outcome.is_none() && self.was_confirmed && reason == Some("not_confirmed")
    }

    /// The last run, if it succeeded and no further repair is needed.
    pub fn finished_repair(&self) -> Option<&RunLink> {
        let reason = self.decision.as_ref().and_then(|decision| decision.reason.as_deref());
        let is_settled = self.outcome.is_some() || reason == Some("not_confirmed");
        self.runs.last().filter(|run| is_settled && run.outcome.as_deref() == Some("succeeded"))
    }

    /// The full view, including the opening alert, the signals, the timeline and the output of diagnostics.
    pub fn detailed(now: Time, cell: &Cell, incident: &Incident) -> Self {
        let mut view = Self::summary(cell, incident);
        view.diagnostics =
            incident.diagnostics.iter().map(IncidentDiagnosticView::detailed).collect();
        view.alert = labels_to_map(&incident.alert);
        view.timeline = merged_timeline(cell, incident);
        let subject = &incident.subject;
        if let Some(response) = cell.response(subject.response.as_str()) {
            let signals = cell.signals.signals(subject, response, now);
            view.signals = signals.iter().map(SignalView::new).collect();
        }
        view
    }
}

/// Merges an incident's own timeline with the approval requests of its runs, and the last answer to each run.
fn merged_timeline(cell: &Cell, incident: &Incident) -> Vec<TimelineEntryView> {
    let (mut answers, mut requests) = (Vec::new(), Vec::new());
    for run in incident.runs.iter().filter_map(|(id, ..)| cell.state.runs.get(id)) {
        let (id, view) = (run.id.short(), RunView::summary(run));
        let times = run.approval_request_times().iter();
        requests.extend(times.map(|at| (*at, format!("{id} requested approval"))));
        for (verb, answer) in
            [("approved", view.approval), ("denied", view.denied), ("stopped", view.stopped)]
        {
            let Some(answer) = answer else { continue };
            let text = format!("{id} {verb} by {}: {}", answer.by, answer.reason);
            answers.push((answer.at.unwrap_or(run.at), text));
        }
    }
    // The sort is stable. In the same millisecond, a denial precedes its run's end and a request follows its run's start.
    let mut lines = [answers, incident.timeline.clone(), requests].concat();
    lines.sort_by_key(|(at, _)| *at);
    lines.into_iter().map(|(at, text)| TimelineEntryView { at, text, by_quorate: false }).collect()
}

fn find_queue_entry(cell: &Cell, incident: &Incident) -> Option<QueueEntryView> {
    let waiter = match incident.runs.last() {
        _ if incident.closed.is_some() => return None,
        Some((run, _, None)) => Waiter::Run(*run),
        Some(_) | None => Waiter::Incident(incident.id),
    };
    QueueEntryView::find(cell, waiter)
}

impl SignalView {
    fn new(signal: &Signal) -> Self {
        Self {
            name: signal.name.clone(),
            firing: signal.firing,
            silenced: signal.silenced,
            resolved: signal.resolved,
            since: signal.since,
        }
    }
}
