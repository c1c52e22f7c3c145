//! The API views of a cluster's open runs, its queue and its disruption budget.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{
        id::{IncidentId, NodeName, PlaybookName, ResponseName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        admit::queue::{QueueEntry, Waiter},
    },
    run::{scope::Lock, state::Run},
};

/// The state that is shown for a run or incident in the queue.
pub const QUEUED_STATE: &str = "queued";

/// A repair that waits for a lock or a budget.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct QueueEntryView {
    /// Its position, counted from 1.
    pub position: usize,
    /// The length of the queue.
    pub length: usize,
    /// Its incident. Null for a manual run.
    #[schema(value_type = Option<String>)]
    pub incident: Option<IncidentId>,
    /// The run that waits. Null if the run has not been created yet.
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
    /// Its response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// When it joined the queue.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// `lock`, `concurrency` or `budget`.
    pub reason: String,
    /// The explanation, which names the lock or budget.
    pub text: String,
}

impl QueueEntryView {
    pub fn new(cell: &Cell, entry: &QueueEntry) -> Self {
        let (incident, run, subject) = match entry.waiter {
            Waiter::Incident(id) => (Some(id), None, Some(incident_subject(cell, id))),
            Waiter::Run(id) => {
                let run = cell.state.runs.get(&id);
                (run.and_then(|run| run.incident), Some(id), run.map(|run| run_subject(cell, run)))
            }
        };
        Self {
            position: entry.position,
            length: cell.queue().len(),
            incident,
            run,
            response: entry.response.clone(),
            subject: subject.unwrap_or_default(),
            since: entry.since,
            reason: entry.reason().label().into(),
            text: entry.text(),
        }
    }

    /// The entry of an incident or run, if it is in the queue.
    pub fn find(cell: &Cell, waiter: Waiter) -> Option<Self> {
        cell.queue_entry(waiter).map(|entry| Self::new(cell, entry))
    }

    /// Sentences that give the position and the reason.
    pub fn describe(&self) -> String {
        format!("Waiting at position {} of {}. {}", self.position, self.length, self.text)
    }
}

/// A run that has not ended, as its cluster lists it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OpenRunView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: RunId,
    /// Its playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// The values of its subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// Its state, or `queued` while it waits for a lock or a budget.
    pub state: String,
    /// The locks that it holds now.
    pub locks: Vec<String>,
    /// Whether it needs the control plane or the whole cluster, and not only a node, a host or a custom subject.
    pub cluster_wide: bool,
}

impl OpenRunView {
    /// The cluster's open runs. Those that wait for an operator come first, then the oldest.
    pub fn all(cell: &Cell) -> Vec<Self> {
        let view = |run: &Run| Self {
            id: run.id,
            playbook: run.plan.playbook.clone(),
            subject: run_subject(cell, run),
            state: displayed_state(cell, run).into(),
            locks: held_locks(cell, run),
            cluster_wide: run.plan.scope.is_exclusive() || run.plan.scope.includes_control_plane(),
        };
        let mut all: Vec<Self> = cell.state.open_runs().map(view).collect();
        all.sort_by_key(|run| !run.waits_for_operator());
        all
    }

    /// Whether the run is parked or waits for approval.
    pub fn waits_for_operator(&self) -> bool {
        matches!(self.state.as_str(), "awaiting_approval" | "parked")
    }
}

/// The use of a cluster's disruption budget.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DisruptionView {
    /// The nodes that are out of service because of quorate.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeName>,
    /// How many there may be without approval.
    pub limit: usize,
    /// How many nodes were disrupted without approval in the last hour.
    pub last_hour: usize,
    /// How many that may be before the circuit breaker trips.
    pub hourly_limit: usize,
    /// The circuit breaker, while it is open.
    pub breaker: Option<BreakerView>,
}

/// An open circuit breaker.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BreakerView {
    /// When it tripped.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Why it tripped, and how to reset it.
    pub text: String,
}

impl DisruptionView {
    pub fn new(cell: &Cell, now: Time) -> Self {
        let status = cell.disruption_status(now);
        Self {
            nodes: status.nodes,
            limit: status.limit,
            last_hour: status.last_hour,
            hourly_limit: status.hourly_limit,
            breaker: status.breaker.map(|(since, text)| BreakerView { since, text }),
        }
    }

    /// The use of the budget in one line. `None` if it is unused.
    pub fn describe_use(&self) -> Option<String> {
        /// The most nodes that are named.
        const NAMED_MAX: usize = 5;
        if self.nodes.is_empty() && self.last_hour == 0 {
            return None;
        }
        let more = self.nodes.len().saturating_sub(NAMED_MAX);
        let names = self.nodes.iter().take(NAMED_MAX).map(ToString::to_string);
        let names = text::list(names.chain((more > 0).then(|| format!("{more} more"))));
        Some(format!(
            "out of service: {names} (limit {}); disrupted without approval in the last hour: {} (limit {})",
            self.limit, self.last_hour, self.hourly_limit
        ))
    }
}

/// Lists locks for people. A lock on the whole cluster includes the others. `None` without locks.
pub fn describe_locks(locks: &[String]) -> Option<String> {
    let whole = Lock::Cluster.to_string();
    (!locks.is_empty()).then(|| if locks.contains(&whole) { whole } else { text::list(locks) })
}

pub(crate) fn held_locks(cell: &Cell, run: &Run) -> Vec<String> {
    let is_held = cell.holds_locks(run);
    run.plan.scope.locks.iter().filter(|_| is_held).map(ToString::to_string).collect()
}

/// The state of an open run, or `queued` while it waits in the queue.
pub(crate) fn displayed_state(cell: &Cell, run: &Run) -> &'static str {
    if cell.queue_entry(Waiter::Run(run.id)).is_some() { QUEUED_STATE } else { run.state() }
}

fn incident_subject(cell: &Cell, id: IncidentId) -> BTreeMap<String, String> {
    let incident = cell.state.incidents.get(&id);
    incident.into_iter().flat_map(|one| &one.subject.labels).cloned().collect()
}

/// The subject labels of a run's incident, or those that a manual run was started for.
pub fn run_subject(cell: &Cell, run: &Run) -> BTreeMap<String, String> {
    match run.incident {
        Some(id) => incident_subject(cell, id),
        None => {
            run.plan.manual_or_scheduled.iter().flat_map(|order| &order.labels).cloned().collect()
        }
    }
}
