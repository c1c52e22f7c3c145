//! Tracks the pods that are stuck on unreachable nodes. The nodes take turns.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    base::{id::NodeName, time::Time},
    cell::Cell,
    node::{
        evidence::StuckPods,
        verdict::{Judgement, NodeState},
    },
};

/// The most nodes whose pods one probe lists.
const LISTED_NODES_MAX: usize = 8;
/// How long a node's list is used before it is read again.
const LIST_INTERVAL: Duration = Duration::from_secs(30);

/// For each node, when its pods were last requested, and the last list that was read.
#[derive(Clone, Debug, Default)]
pub(super) struct PodLists(Arc<BTreeMap<NodeName, (Time, Option<StuckPods>)>>);

impl PodLists {
    /// Stores new lists, drops those of nodes that report again, and adds the rest to the nodes' states.
    pub(super) fn update(
        &mut self,
        read: &[(NodeName, Option<StuckPods>)],
        nodes: &mut Judgement,
        now: Time,
    ) {
        if self.0.is_empty() && read.is_empty() {
            return;
        }
        let lists = Arc::make_mut(&mut self.0);
        for (name, pods) in read {
            let before = lists.remove(name).and_then(|(_, pods)| pods);
            lists.insert(name.clone(), (now, pods.clone().or(before)));
        }
        lists.retain(|name, (_, pods)| {
            let state = nodes.nodes.get_mut(name).filter(|state| state.is_kubelet_unresponsive());
            state.map(|state| state.stuck_pods.clone_from(pods)).is_some()
        });
    }
}

impl Cell {
    /// The nodes whose pods the next probe lists, those with the oldest list first.
    pub(super) fn nodes_needing_pod_list(&self, now: Time) -> Vec<NodeName> {
        let listed_at = |name: &str| self.probes.nodes.pods.0.get(name).map(|(at, _)| *at);
        let subjects = self.state.open_incidents().map(|incident| &incident.subject);
        let mut due: Vec<_> = subjects
            .filter(|subject| self.is_about_node(subject))
            .filter_map(|subject| subject.node())
            .chain(self.down_nodes().map(|(name, _)| name.as_str()))
            .filter(|name| self.node(name).is_some_and(NodeState::is_kubelet_unresponsive))
            .filter(|name| listed_at(name).is_none_or(|at| now.since(at) >= LIST_INTERVAL))
            .collect();
        due.sort_by_key(|name| (listed_at(name), *name));
        due.dedup();
        due.into_iter().take(LISTED_NODES_MAX).map(NodeName::from).collect()
    }
}
