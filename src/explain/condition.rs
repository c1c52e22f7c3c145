//! Sums up a cluster's problems: how bad its condition is, and which record explains it.

use crate::WhySubject;
use quorate_domain::{
    cell::{
        Cell,
        problems::{Problem, ProblemKind, ProblemSubject},
    },
    rules::response::Impact,
    run::state::Run,
};

/// How bad a cluster's condition is, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionLevel {
    Critical,
    Degraded,
    Unknown,
    Healthy,
}

impl ConditionLevel {
    pub const ALL: [Self; 4] = [Self::Critical, Self::Degraded, Self::Unknown, Self::Healthy];

    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "Critical",
            Self::Degraded => "Degraded",
            Self::Unknown => "Unknown",
            Self::Healthy => "Healthy",
        }
    }

    fn of(problem: &Problem) -> Self {
        match (problem.kind, problem.impact) {
            (ProblemKind::Unmanaged, _) | (_, Impact::Outage) => Self::Critical,
            (ProblemKind::StoreFailing | ProblemKind::KubernetesUnknown, _) => Self::Unknown,
            (kind, _) if kind.is_without_quorum() => Self::Unknown,
            (_, Impact::AtRisk) => Self::Degraded,
            (_, Impact::Upkeep) => Self::Healthy,
        }
    }
}

/// A cluster's condition, as a badge shows it.
#[derive(Clone, Copy, Debug)]
pub struct Condition {
    pub level: ConditionLevel,
    pub title: &'static str,
}

impl Condition {
    /// The condition of a cluster that has these problems.
    pub fn new<'p>(cell: &Cell, problems: impl IntoIterator<Item = &'p Problem>) -> Self {
        let each = problems.into_iter().map(|it| (ConditionLevel::of(it), it.kind));
        let worst = each.filter(|(level, _)| *level != ConditionLevel::Healthy).min();
        let (inventory, probe) = (cell.inventory(), cell.last_observation());
        let is_probed = if inventory.has_etcd() {
            probe.is_some()
        } else {
            cell.last_kubernetes_observation().is_some()
        };
        let (level, title) = match worst {
            _ if cell.setup.is_removed_from_inventory => {
                (ConditionLevel::Unknown, "Not configured")
            }
            Some((level, kind)) => (level, kind.title()),
            None if !is_probed => (ConditionLevel::Unknown, "Not probed"),
            None if probe.is_some_and(|it| it.judgement.voters.len() == 1) => {
                (ConditionLevel::Healthy, "Single voter")
            }
            None => (ConditionLevel::Healthy, "Healthy"),
        };
        Self { level, title }
    }
}

/// The record whose page explains a problem. A run is explained with its incident.
pub fn record_of(cell: &Cell, problem: &Problem) -> Option<WhySubject> {
    match (problem.run.and_then(|id| cell.state.runs.get(&id)), problem.incident, &problem.subject)
    {
        (Some(run), ..) => Some(record_of_run(run)),
        (None, Some(id), _) => Some(WhySubject::Incident(id)),
        (None, None, ProblemSubject::Run(id)) => Some(WhySubject::Run(*id)),
        (None, None, ProblemSubject::Loss(id)) => Some(WhySubject::Loss(*id)),
        (None, None, _) => None,
    }
}

fn record_of_run(run: &Run) -> WhySubject {
    run.incident.map_or(WhySubject::Run(run.id), WhySubject::Incident)
}

/// The record behind a cluster's most urgent problem, or else its latest repair. `None` if the cluster's own page must
/// explain it.
pub(crate) fn most_urgent_record(cell: &Cell, problems: &[Problem]) -> Option<WhySubject> {
    let worst = problems
        .iter()
        .find(|it| it.impact != Impact::Upkeep || it.incident.is_some() || it.run.is_some());
    let is_outage = worst.is_some_and(|it| it.impact == Impact::Outage);
    // A run without an incident comes first. It hides an outage only if it is working on that.
    let standalone = cell.state.open_runs().filter(|run| {
        run.incident.is_none()
            && (!run.plan.is_routine() || run.is_awaiting_approval())
            && (!is_outage
                || worst.is_some_and(|it| it.run == Some(run.id))
                || Some(run.id)
                    == cell
                        .active_repair_run()
                        .filter(|it| it.plan.scope.locks_cluster_or_control_plane())
                        .map(|it| it.id))
    });
    if let Some(run) = standalone.min_by_key(|run| {
        (!run.is_awaiting_approval(), !run.plan.scope.locks_cluster_or_control_plane())
    }) {
        return Some(WhySubject::Run(run.id));
    }
    let Some(worst) = worst else { return latest_record(cell) };
    // The page of a cause lists its symptoms.
    let cause = worst.incident.and_then(|id| cell.open_cause_of(cell.state.incidents.get(&id)?));
    let left = problems.iter().find(|it| it.kind == ProblemKind::ManualWork && !is_outage);
    let cause = cause.map(|it| WhySubject::Incident(it.id));
    cause.or_else(|| record_of(cell, worst)).or_else(|| record_of(cell, left?))
}

/// The newest incident, unless the last repair was still active after it opened. That repair says more than an incident
/// that may only be a false alarm.
fn latest_record(cell: &Cell) -> Option<WhySubject> {
    let incident = cell.state.open_incidents().max_by_key(|it| it.id).or(cell
        .state
        .incidents
        .values()
        .next_back());
    let run = cell.state.runs.values().rfind(|run| !run.plan.is_routine());
    let run = run
        .filter(|run| run.finished.is_none() || incident.is_none_or(|it| run.at >= it.opened_at));
    run.map(record_of_run).or(incident.map(|it| WhySubject::Incident(it.id)))
}
