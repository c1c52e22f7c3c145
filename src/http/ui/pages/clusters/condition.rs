//! Rates a cluster's condition by its worst part, such as etcd or Kubernetes. The fleet page rates every cluster, so
//! this reads the cell directly instead of building a full view of it.

use maud::{Markup, Render, html};

use quorate_domain::cell::{Cell, problems::Impact};
use quorate_engine::state::EngineState;

/// How bad a cluster's condition is. The variants are ordered worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ConditionSeverity {
    Critical,
    Degraded,
    Unknown,
    Healthy,
}

impl ConditionSeverity {
    pub(crate) const ALL: [Self; 4] =
        [Self::Critical, Self::Degraded, Self::Unknown, Self::Healthy];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Critical => "Critical",
            Self::Degraded => "Degraded",
            Self::Unknown => "Unknown",
            Self::Healthy => "Healthy",
        }
    }

    pub(crate) fn css_class(self) -> &'static str {
        match self {
            Self::Critical => "bad",
            Self::Degraded => "warn",
            Self::Unknown => "neutral",
            Self::Healthy => "ok",
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ClusterCondition(pub(crate) ConditionSeverity, &'static str);

const HEALTHY: ClusterCondition = ClusterCondition(ConditionSeverity::Healthy, "Healthy");
const UNKNOWN: ClusterCondition = ClusterCondition(ConditionSeverity::Unknown, "Unknown");

impl ClusterCondition {
    pub(crate) fn of_cluster(state: &EngineState, cell: &Cell) -> Self {
        let parts = [
            state
                .why_stopped(cell.name())
                .map(|_| Self(ConditionSeverity::Critical, "Not managed")),
            cell.setup.is_retired.then_some(Self(ConditionSeverity::Unknown, "Not configured")),
            cell.inventory().has_etcd().then(|| Self::of_etcd(cell)),
            Self::of_kubernetes(cell),
            Self::of_own_alerts(cell),
        ];
        parts
            .into_iter()
            .flatten()
            .min_by_key(|part| part.0)
            .unwrap_or(Self(ConditionSeverity::Unknown, "Not probed"))
    }

    pub(crate) fn of_etcd(cell: &Cell) -> Self {
        let Some(look) = cell.last_observation() else { return UNKNOWN };
        let judgement = &look.judgement;
        let has_outage = || {
            let mut problems = cell.problems(look.evidence.at).into_iter();
            problems.any(|one| one.kind.is_without_quorum() && one.impact == Impact::Outage)
        };
        match judgement.quorum.label() {
            _ if cell.split_brain_description().is_some() => {
                Self(ConditionSeverity::Critical, "Split brain")
            }
            "lost" => Self(ConditionSeverity::Critical, "Quorum lost"),
            "leaderless_alive" => Self(ConditionSeverity::Critical, "No leader"),
            "single" if judgement.is_only_voter_down() => {
                Self(ConditionSeverity::Critical, "etcd down")
            }
            _ if judgement.alarms.iter().flatten().next().is_some() => {
                Self(ConditionSeverity::Critical, "etcd alarm")
            }
            "degraded" => Self(ConditionSeverity::Degraded, "Degraded"),
            "healthy" | "single" if !cell.non_voting_members().is_empty() => {
                Self(ConditionSeverity::Degraded, "Voters missing")
            }
            "single" if judgement.leader.is_some() => {
                Self(ConditionSeverity::Healthy, "Single voter")
            }
            "healthy" => HEALTHY,
            _ if has_outage() => Self(ConditionSeverity::Critical, "Not serving"),
            "forming" => Self(ConditionSeverity::Unknown, "Forming"),
            _ => UNKNOWN,
        }
    }

    fn of_own_alerts(cell: &Cell) -> Option<Self> {
        let confirmed = cell.state.open_incidents().filter(|one| one.confirmed_at.is_some());
        let mut responses = confirmed.filter_map(|one| cell.own_alert_response(one));
        responses
            .any(|response| response.impact != Impact::Upkeep)
            .then_some(Self(ConditionSeverity::Degraded, "Alerts confirmed"))
    }

    fn of_kubernetes(cell: &Cell) -> Option<Self> {
        let seen = cell.last_nodes_observation()?;
        let nodes = || seen.nodes.iter().flat_map(|judgement| judgement.nodes.values());
        let has_failed_node =
            nodes().any(|node| matches!(node.verdict.label(), "not_ready" | "unreachable"));
        Some(match seen.servers.verdict.label() {
            "down" => Self(ConditionSeverity::Critical, "API down"),
            "degraded" => Self(ConditionSeverity::Degraded, "API degraded"),
            _ if has_failed_node => Self(ConditionSeverity::Degraded, "Nodes not ready"),
            _ if nodes().any(|node| !node.problems.is_empty()) => {
                Self(ConditionSeverity::Degraded, "Node problems")
            }
            "up" if seen.nodes.as_ref().is_some_and(|nodes| nodes.unread.is_some()) => {
                Self(ConditionSeverity::Unknown, "Nodes unknown")
            }
            "up" => HEALTHY,
            _ => Self(ConditionSeverity::Unknown, "API unknown"),
        })
    }
}

impl Render for ClusterCondition {
    fn render(&self) -> Markup {
        html! { span.badge.(self.0.css_class()) { (self.1) } }
    }
}
