//! The problems that the last probe of the API servers and nodes shows.

use super::{Problem, ProblemKind, ProblemSubject};
use crate::{
    api_server::verdict::ApiServerVerdict,
    base::{id::NodeName, text, time::Time},
    cell::Cell,
    journal::health::ClusterComponent,
    node::verdict::{NodeState, NodeVerdict},
    rules::response::Impact,
};

impl Cell {
    pub(super) fn add_kubernetes_problems(&self, now: Time, all: &mut Vec<Problem>) {
        let Some(seen) = self.last_kubernetes_observation() else { return };
        let name = self.name();
        let read_error = seen
            .nodes
            .as_ref()
            .map_or(Some("they were never listed"), |nodes| nodes.read_error.as_deref());
        // An etcd outage explains why Kubernetes cannot be read.
        let is_explained = all.iter().any(|problem| problem.impact == Impact::Outage);
        let mut add = |kind, since: Option<Time>, summary| {
            if is_explained && kind == ProblemKind::KubernetesUnknown {
                return;
            }
            all.push(Problem::new(kind, ProblemSubject::Cluster, since.unwrap_or(now), summary));
        };
        let record = self.state.health.get(&ClusterComponent::Api);
        let since = record.map(|record| record.verdict_changed_at.unwrap_or(record.since));
        match seen.servers.verdict {
            ApiServerVerdict::Down => {
                add(ProblemKind::ApiDown, since, format!("The Kubernetes API of {name} is down."));
            }
            ApiServerVerdict::Degraded => {
                let summary = format!("The Kubernetes API of {name} is degraded.");
                add(ProblemKind::ApiDegraded, since, summary);
            }
            ApiServerVerdict::Unknown => {
                let why = text::sentence(&seen.servers.reason);
                let summary =
                    format!("The state of the Kubernetes API of {name} is unknown: {why}");
                add(ProblemKind::KubernetesUnknown, None, summary);
            }
            ApiServerVerdict::Up => {}
        }
        if let Some(why) = read_error.filter(|_| seen.servers.is_answering()) {
            let summary = format!("The nodes of {name} cannot be read: {}", text::sentence(why));
            add(ProblemKind::KubernetesUnknown, None, summary);
        }
        let nodes =
            seen.nodes.iter().filter(|_| read_error.is_none()).flat_map(|nodes| &nodes.nodes);
        all.extend(nodes.filter_map(|(node, state)| self.node_problem(node, state, now)));
        all.extend(self.budget_problem(now).filter(|_| read_error.is_none()));
    }

    /// Reports that the next repair would find no room in the disruption budget, and that none will free up by itself.
    fn budget_problem(&self, now: Time) -> Option<Problem> {
        let lasting = self.state.disruptions.nodes.iter().filter(|(name, one)| {
            self.state.runs.get(&one.run).is_none_or(|run| !run.is_active())
                && self.planned_return(name.as_str(), now).flatten().is_none()
                && self.node(name.as_str()).is_some_and(|state| state.node.cordoned)
        });
        let count = lasting.count();
        (count > 0 && count >= self.disruption_status(now).limit).then(|| {
            let summary = format!(
                "The disruption budget of {} is used up by {} out of service, so no other node is repaired unattended.",
                self.name(),
                text::count(count, "node")
            );
            Problem::new(ProblemKind::BudgetUsedUp, ProblemSubject::Cluster, now, summary)
        })
    }

    /// A node that an operator or another controller has taken out of service has no problem.
    pub fn node_problem(&self, node: &NodeName, state: &NodeState, now: Time) -> Option<Problem> {
        let record = || self.state.health.get(&ClusterComponent::Node(node.clone()));
        let down_since = || record().map_or(state.since, |record| record.since);
        let disrupted = self.state.disruptions.nodes.get(node);
        let is_left_by_finished_run = disrupted.is_some_and(|one| {
            self.state.runs.get(&one.run).is_none_or(|run| run.finished.is_some())
        });
        let (kind, since, what) = match state.verdict {
            NodeVerdict::NotReady | NodeVerdict::Unreachable => {
                let verdict = state.verdict.label().replace('_', " ");
                (
                    ProblemKind::NodeDown,
                    down_since(),
                    format!("is {verdict} ({})", state.describe()),
                )
            }
            NodeVerdict::Excluded if disrupted.is_some() => {
                let kind = if is_left_by_finished_run {
                    ProblemKind::NodeOutOfService
                } else {
                    ProblemKind::NodeDown
                };
                let how =
                    if state.node.cordoned { "cordoned it" } else { "taken it out of service" };
                (kind, down_since(), format!("is not ready, and quorate has {how}"))
            }
            NodeVerdict::Unknown if record().is_some() => (
                ProblemKind::NodeDown,
                down_since(),
                format!("was down, and has not been seen ready since ({})", state.why),
            ),
            NodeVerdict::Ready
                if is_left_by_finished_run && !(state.has_own_cordon && state.needs_repair()) =>
            {
                (
                    ProblemKind::NodeOutOfService,
                    now,
                    "is ready, but quorate has left it out of service".into(),
                )
            }
            NodeVerdict::Ready if !state.problems.is_empty() => {
                let names = text::list(state.problems.iter().map(|problem| &problem.name));
                (ProblemKind::NodeCondition, now, format!("is ready, but has {names}"))
            }
            NodeVerdict::Ready | NodeVerdict::Excluded | NodeVerdict::Unknown => return None,
        };
        let pods = state.stuck_pods.as_ref().filter(|pods| !pods.is_empty());
        let impact = if pods.is_some() { Impact::AtRisk } else { kind.impact() };
        let pods =
            pods.map(|pods| format!(", with {} stuck on it", text::count(pods.len(), "pod")));
        let summary = format!("Node {node} in {} {what}{}.", self.name(), pods.unwrap_or_default());
        Some(Problem {
            impact,
            ..Problem::new(kind, ProblemSubject::Node(node.clone()), since, summary)
        })
    }
}
