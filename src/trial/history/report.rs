//! The result of a replay, collected from the records that the cells write.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Serialize;

use quorate_domain::{
    alert::labels::Labels,
    base::{
        id::{ClusterName, IncidentId, PlaybookName, ResponseName},
        text,
        time::{self, Time},
    },
    cell::effect::TelemetryEvent,
    incident::{IncidentEvent, IncidentOutcome, IncidentRecord, backoff::Subject, reason::Reason},
    journal::record::Record,
    run::event::{RunEvent, RunMode, RunRecord},
};
use quorate_targets::monitoring::history::TimeGrid;

/// The reasons for which a run only waits its turn.
const ROUTINE_REASONS: [Reason; 3] = [Reason::Grace, Reason::Cooldown, Reason::Conflict];

/// The result of a replay. Its fields are those of the JSON output.
#[derive(Debug, Serialize)]
pub(crate) struct HistoryReport {
    pub(crate) from: Time,
    pub(crate) until: Time,
    #[serde(with = "time::duration")]
    step: Duration,
    /// The number of alert series that a response matches.
    pub(crate) alerts: usize,
    /// How many of those do not match exactly one cluster.
    unmatched_alerts: usize,
    pub(crate) first_alert_at: Option<Time>,
    /// The incidents, oldest first.
    pub(crate) incidents: Vec<ReplayedIncident>,
    pub(crate) assumptions: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// An incident that would have opened.
#[derive(Debug, Serialize)]
pub(crate) struct ReplayedIncident {
    pub(crate) cluster: ClusterName,
    pub(crate) response: ResponseName,
    pub(crate) subject: Labels,
    /// The labels of the alert that opened it.
    pub(crate) alert: Labels,
    pub(crate) opened_at: Time,
    /// The time of its first confirmation.
    pub(crate) confirmed_at: Option<Time>,
    /// The readings that confirmed it.
    pub(crate) evidence: Option<String>,
    pub(crate) runs: Vec<ReplayedRun>,
    /// The first decision for each reason that held a run back.
    pub(crate) decisions: Vec<ReplayedDecision>,
    pub(crate) closed_at: Option<Time>,
    pub(crate) outcome: Option<IncidentOutcome>,
}

/// A run that would have started.
#[derive(Debug, Serialize)]
pub(crate) struct ReplayedRun {
    pub(crate) at: Time,
    pub(crate) playbook: PlaybookName,
    pub(crate) params: serde_json::Value,
    pub(crate) mode: RunMode,
}

/// A decision not to start a run.
#[derive(Debug, Serialize)]
pub(crate) struct ReplayedDecision {
    pub(crate) at: Time,
    pub(crate) action: String,
    pub(crate) reason: &'static str,
    pub(crate) text: String,
}

impl HistoryReport {
    pub(super) fn new(grid: TimeGrid, assumptions: Vec<String>) -> Self {
        Self {
            from: grid.from,
            until: grid.end(),
            step: grid.step,
            alerts: 0,
            unmatched_alerts: 0,
            first_alert_at: None,
            incidents: Vec::new(),
            assumptions,
            warnings: Vec::new(),
        }
    }

    pub(super) fn note_unmatched(&mut self, alerts: &[Labels]) {
        self.unmatched_alerts = alerts.len();
        self.warnings.extend(alerts.first().map(|example| {
            format!(
                "{} did not match exactly one cluster, such as {example}. If Prometheus has external labels, pass them \
                 with --label NAME=VALUE.",
                text::count(alerts.len(), "alert")
            )
        }));
    }
}

/// The incidents of one cluster.
#[derive(Default)]
pub(super) struct IncidentLog {
    incidents: Vec<ReplayedIncident>,
    /// The position of each open incident.
    open: BTreeMap<IncidentId, usize>,
    /// The responses that reached their limit on subjects or incidents.
    limited: BTreeSet<(ClusterName, ResponseName)>,
}

impl IncidentLog {
    /// Applies the records of one step. Returns whether an incident closed.
    pub(super) fn apply(&mut self, records: &[Record], at: Time) -> bool {
        let mut has_closed = false;
        for record in records {
            match record {
                Record::Incident(IncidentRecord { incident, event }) => {
                    if let IncidentEvent::IncidentOpened { subject, alert } = event {
                        self.open.insert(*incident, self.incidents.len());
                        self.incidents.push(ReplayedIncident::new(subject, alert, at));
                    } else if let Some(open) = self.open_incident(*incident) {
                        open.apply(event, at);
                    }
                    if matches!(event, IncidentEvent::IncidentClosed { .. }) {
                        self.open.remove(incident);
                        has_closed = true;
                    }
                }
                Record::Run(RunRecord {
                    event: RunEvent::RunStarted { incident: Some(id), plan, mode, .. },
                    ..
                }) => {
                    let params = plan.params.iter().map(|(k, v)| (k.clone(), v.to_json()));
                    let (playbook, params) = (plan.playbook.clone(), params.collect());
                    if let Some(open) = self.open_incident(*id) {
                        open.runs.push(ReplayedRun { at, playbook, params, mode: *mode });
                    }
                }
                _ => {}
            }
        }
        has_closed
    }

    fn open_incident(&mut self, id: IncidentId) -> Option<&mut ReplayedIncident> {
        self.incidents.get_mut(*self.open.get(&id)?)
    }

    pub(super) fn note_refusals(&mut self, notes: &[TelemetryEvent]) {
        for note in notes {
            if let TelemetryEvent::SubjectRefused { subject, .. }
            | TelemetryEvent::IncidentRefused { subject, .. } = note
            {
                self.limited.insert((subject.cluster.clone(), subject.response.clone()));
            }
        }
    }

    pub(super) fn add_to(self, report: &mut HistoryReport) {
        report.incidents.extend(self.incidents);
        report.warnings.extend(self.limited.iter().map(|(cluster, response)| {
            format!(
                "{response} reached its limit on subjects or open incidents in {cluster}, so some alerts opened an \
                 incident late or not at all."
            )
        }));
    }
}

impl ReplayedIncident {
    fn new(subject: &Subject, alert: &Labels, at: Time) -> Self {
        Self {
            cluster: subject.cluster.clone(),
            response: subject.response.clone(),
            subject: Labels::new(subject.labels.iter().cloned()),
            alert: alert.clone(),
            opened_at: at,
            confirmed_at: None,
            evidence: None,
            runs: Vec::new(),
            decisions: Vec::new(),
            closed_at: None,
            outcome: None,
        }
    }

    fn apply(&mut self, event: &IncidentEvent, at: Time) {
        match event {
            IncidentEvent::IncidentConfirmed { text, .. } if self.confirmed_at.is_none() => {
                (self.confirmed_at, self.evidence) = (Some(at), Some(text.clone()));
            }
            IncidentEvent::Decided { action, reason: Some(reason), text, .. } => {
                if let Some(reason) = Reason::parse(reason).filter(|it| self.is_worth_listing(*it))
                {
                    let (action, text) = (action.clone(), text.clone());
                    self.decisions.push(ReplayedDecision {
                        at,
                        action,
                        reason: reason.label(),
                        text,
                    });
                }
            }
            IncidentEvent::IncidentClosed { outcome, .. } => {
                (self.closed_at, self.outcome) = (Some(at), Some(*outcome));
            }
            _ => {}
        }
    }

    fn is_worth_listing(&self, reason: Reason) -> bool {
        // Every confirmed incident stops being confirmed before it closes.
        let is_ending = reason == Reason::NotConfirmed && self.confirmed_at.is_some();
        !is_ending
            && !ROUTINE_REASONS.contains(&reason)
            && self.decisions.iter().all(|listed| listed.reason != reason.label())
    }
}
