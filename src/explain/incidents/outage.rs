//! The API view of open incidents that belong together: a cause with its symptoms, or nodes that alerted together.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    problem,
    queue::{QUEUED_STATE, displayed_state},
};
use quorate_domain::{
    base::{
        id::{IncidentId, ResponseName, RunId},
        time::Time,
    },
    cell::{Cell, admit::queue::Waiter},
    incident::Incident,
};

/// The state that is shown for an incident that cannot continue without an operator.
const OPERATOR_NEEDED_STATE: &str = "operator_needed";

/// Open incidents that are shown as one.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OutageView {
    /// The incident that explains the others. Null for nodes that alerted together in one zone.
    #[schema(value_type = Option<String>)]
    pub cause: Option<IncidentId>,
    /// What is wrong, in one sentence.
    pub problem: String,
    /// When the cause, or else the first of the incidents, was opened.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The symptoms, or the nodes' incidents. Those that need an operator come first, then the oldest.
    pub incidents: Vec<OutageIncidentView>,
}

/// An open incident that is part of an outage.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OutageIncidentView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: IncidentId,
    /// Its response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// The state of its open run. Without one, `operator_needed`, `queued` or its phase.
    pub state: String,
    /// Its open run.
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
}

impl OutageView {
    /// The cluster's outages: first the causes that have open symptoms, then the groups of nodes.
    pub fn all(cell: &Cell) -> Vec<Self> {
        let mut by_cause: BTreeMap<IncidentId, (&Incident, Vec<&Incident>)> = BTreeMap::new();
        for incident in cell.state.open_incidents() {
            if let Some(cause) = cell.open_cause_of(incident) {
                by_cause.entry(cause.id).or_insert((cause, Vec::new())).1.push(incident);
            }
        }
        let causes = by_cause.into_values().map(|(cause, symptoms)| Self {
            cause: Some(cause.id),
            problem: problem::describe_subject(cell, &cause.subject),
            since: cause.opened_at,
            incidents: OutageIncidentView::sorted(cell, symptoms),
        });
        let groups = cell.node_groups().into_iter().filter_map(|group| {
            let zone = group.zone.map_or(String::new(), |zone| format!("zone {zone} of "));
            let count = group.incidents.len();
            Some(Self {
                cause: None,
                problem: format!("{count} nodes in {zone}{} alerted together.", cell.name()),
                since: group.incidents.first()?.opened_at,
                incidents: OutageIncidentView::sorted(cell, group.incidents),
            })
        });
        causes.chain(groups).collect()
    }

    /// Whether the incident is this outage's cause, or is listed beneath it.
    pub fn includes(&self, id: IncidentId) -> bool {
        self.cause == Some(id) || self.incidents.iter().any(|one| one.id == id)
    }
}

impl OutageIncidentView {
    fn sorted(cell: &Cell, mut incidents: Vec<&Incident>) -> Vec<Self> {
        incidents.sort_by_key(|one| (one.opened_at, one.id));
        let mut all: Vec<Self> = incidents.into_iter().map(|one| Self::new(cell, one)).collect();
        all.sort_by_key(|one| (!one.needs_operator(), one.run.is_none()));
        all
    }

    fn new(cell: &Cell, incident: &Incident) -> Self {
        let run = incident.current_run().and_then(|id| cell.state.runs.get(&id));
        let run = run.filter(|run| run.finished.is_none());
        let state = match run {
            Some(run) => displayed_state(cell, run),
            None if incident.open_ask_or_escalation.is_some() => OPERATOR_NEEDED_STATE,
            None if cell.queue_entry(Waiter::Incident(incident.id)).is_some() => QUEUED_STATE,
            None => incident.phase(),
        };
        Self {
            id: incident.id,
            response: incident.subject.response.clone(),
            subject: incident.subject.labels.iter().cloned().collect(),
            state: state.into(),
            run: run.map(|run| run.id),
        }
    }

    /// Whether the incident or its run waits for an operator.
    pub fn needs_operator(&self) -> bool {
        matches!(self.state.as_str(), "awaiting_approval" | "parked" | OPERATOR_NEEDED_STATE)
    }
}
