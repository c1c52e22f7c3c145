//! Records each change between healthy and unhealthy.

use super::Observer;
use crate::{
    base::id::NodeName,
    cell::{Cell, respond::fault::component_for},
    journal::{
        health::{ClusterComponent, ComponentHealthChange, HealthChanged, UnhealthyVerdict},
        record::Record,
    },
    node::verdict::{Judgement, NodeState, NodeVerdict, NodeVerdictReason},
    rules::response::RepairComponent,
};

impl Observer<'_> {
    /// Records a change in the health of etcd.
    pub(super) fn record_etcd_health(&mut self) {
        let change =
            self.draft.cell.component_health_change(ClusterComponent::Etcd, RepairComponent::Etcd);
        self.write_health_changes(change.into_iter().collect());
    }

    /// Records changes in the health of the API servers and nodes.
    pub(super) fn record_kubernetes_health(&mut self) {
        let mut changes = self.draft.cell.node_health_changes();
        changes.extend(
            self.draft.cell.component_health_change(ClusterComponent::Api, RepairComponent::Api),
        );
        self.write_health_changes(changes);
    }

    fn write_health_changes(&mut self, changes: Vec<ComponentHealthChange>) {
        if !changes.is_empty() {
            self.draft.apply_record(Record::HealthChanged(HealthChanged { changes }));
        }
    }
}

impl Cell {
    /// Backdates each node's verdict to when it was first recorded, so that a period without readings does not restart
    /// its duration.
    pub(super) fn backdate_node_verdicts(&self, mut nodes: Judgement) -> Judgement {
        for (part, unhealthy) in &self.state.health {
            let since = unhealthy.verdict_changed_at.unwrap_or(unhealthy.since);
            if let ClusterComponent::Node(name) = part
                && let Some(state) = nodes.nodes.get_mut(name)
                && state.node.created <= since
            {
                // A node that is still joining is never recorded as unhealthy, so this one is past that stage. Set
                // `was_ready`, which a restart of quorate loses, so that it is not treated as a new node again.
                state.was_ready = true;
                // The verdict was reached without that knowledge. An exclusion would cancel the node's open repair.
                if matches!(state.why, NodeVerdictReason::RecentlyCreated) {
                    state.verdict = NodeVerdict::Unknown;
                    state.why =
                        NodeVerdictReason::Unreadable("the node is being probed again".into());
                }
                if state.verdict.label() == unhealthy.current.verdict {
                    state.since = state.since.min(since);
                }
            }
        }
        nodes
    }

    /// The change in health of etcd or the API servers, if any. An unknown verdict is not a change.
    fn component_health_change(
        &self,
        part: ClusterComponent,
        about: RepairComponent,
    ) -> Option<ComponentHealthChange> {
        let (component, subject) = (component_for(about), self.build_subject("", Vec::new()));
        let recorded = self.state.health.get(&part);
        if component.is_healthy(self, &subject)? {
            return recorded.map(|_| ComponentHealthChange { component: part, unhealthy: None });
        }
        let (verdict, why) = component.verdict(self, &subject);
        let is_recorded = recorded.is_some_and(|unhealthy| unhealthy.current.verdict == verdict);
        (!is_recorded).then_some(ComponentHealthChange {
            component: part,
            unhealthy: Some(UnhealthyVerdict { verdict, why }),
        })
    }

    /// The changes in the nodes' health. An excluded node keeps its recorded state.
    fn node_health_changes(&self) -> Vec<ComponentHealthChange> {
        let seen = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let Some(seen) = seen.filter(|nodes| nodes.read_error.is_none()) else { return Vec::new() };
        let is_new = |(name, state): &(&NodeName, &NodeState)| {
            let recorded = self.state.health.get(&ClusterComponent::Node((*name).clone()));
            recorded.is_none_or(|unhealthy| unhealthy.current.verdict != state.verdict.label())
        };
        let unhealthy = seen.nodes.iter().filter(|(_, state)| {
            matches!(state.verdict, NodeVerdict::NotReady | NodeVerdict::Unreachable)
        });
        let unhealthy = unhealthy.filter(is_new).map(|(name, state)| {
            let (verdict, why) = (state.verdict.label().to_owned(), state.why.to_string());
            ComponentHealthChange {
                component: ClusterComponent::Node(name.clone()),
                unhealthy: Some(UnhealthyVerdict { verdict, why }),
            }
        });
        let is_resolved = |part: &&ClusterComponent| match part {
            ClusterComponent::Node(name) => {
                seen.nodes.get(name).is_none_or(|state| state.verdict == NodeVerdict::Ready)
            }
            ClusterComponent::Etcd | ClusterComponent::Api => false,
        };
        let resolved = self.state.health.keys().filter(is_resolved);
        unhealthy
            .chain(
                resolved
                    .map(|part| ComponentHealthChange { component: part.clone(), unhealthy: None }),
            )
            .collect()
    }
}
