//! Rates a cluster by its worst part. It reads the cell directly, because the fleet page rates every cluster.

use maud::{Markup, Render, html};

use quorate_domain::cell::Cell;
use quorate_engine::state::State;

/// Worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Critical,
    Degraded,
    Unknown,
    Healthy,
}

impl Severity {
    pub(super) const ALL: [Self; 4] =
        [Self::Critical, Self::Degraded, Self::Unknown, Self::Healthy];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Critical => "Critical",
            Self::Degraded => "Degraded",
            Self::Unknown => "Unknown",
            Self::Healthy => "Healthy",
        }
    }

    pub(super) fn tone(self) -> &'static str {
        match self {
            Self::Critical => "bad",
            Self::Degraded => "warn",
            Self::Unknown => "neutral",
            Self::Healthy => "ok",
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Condition(pub(super) Severity, &'static str);

const HEALTHY: Condition = Condition(Severity::Healthy, "Healthy");
const UNKNOWN: Condition = Condition(Severity::Unknown, "Unknown");

impl Condition {
    pub(super) fn of(state: &State, cell: &Cell) -> Self {
        let parts = [
            state.why_stopped(cell.name()).map(|_| Self(Severity::Critical, "Not managed")),
            cell.setup.is_retired.then_some(Self(Severity::Unknown, "Not configured")),
            cell.inventory().has_etcd().then(|| Self::of_etcd(cell)),
            Self::of_kubernetes(cell),
        ];
        parts
            .into_iter()
            .flatten()
            .min_by_key(|part| part.0)
            .unwrap_or(Self(Severity::Unknown, "Not probed"))
    }

    pub(super) fn of_etcd(cell: &Cell) -> Self {
        let Some(judgement) = cell.look().map(|look| &look.judgement) else { return UNKNOWN };
        match judgement.quorum.label() {
            _ if cell.split().is_some() => Self(Severity::Critical, "Split brain"),
            "lost" => Self(Severity::Critical, "Quorum lost"),
            "leaderless_alive" => Self(Severity::Critical, "No leader"),
            "single" if judgement.is_only_voter_down() => Self(Severity::Critical, "etcd down"),
            _ if judgement.alarms.iter().flatten().next().is_some() => {
                Self(Severity::Critical, "etcd alarm")
            }
            "degraded" => Self(Severity::Degraded, "Degraded"),
            "healthy" | "single" if !cell.not_voting().is_empty() => {
                Self(Severity::Degraded, "Voters missing")
            }
            "single" if judgement.leader.is_some() => Self(Severity::Healthy, "Single voter"),
            "healthy" => HEALTHY,
            "forming" => Self(Severity::Unknown, "Forming"),
            _ => UNKNOWN,
        }
    }

    fn of_kubernetes(cell: &Cell) -> Option<Self> {
        let seen = cell.nodes_seen()?;
        let mut nodes = seen.nodes.iter().flat_map(|judgement| judgement.nodes.values());
        let has_failed_node =
            nodes.any(|node| matches!(node.verdict.label(), "not_ready" | "unreachable"));
        Some(match seen.servers.verdict.label() {
            "down" => Self(Severity::Critical, "API down"),
            "degraded" => Self(Severity::Degraded, "API degraded"),
            _ if has_failed_node => Self(Severity::Degraded, "Nodes not ready"),
            "up" if seen.nodes.as_ref().is_some_and(|nodes| nodes.unread.is_some()) => {
                Self(Severity::Unknown, "Nodes unknown")
            }
            "up" => HEALTHY,
            _ => Self(Severity::Unknown, "API unknown"),
        })
    }
}

impl Render for Condition {
    fn render(&self) -> Markup {
        html! { span.badge.(self.0.tone()) { (self.1) } }
    }
}
