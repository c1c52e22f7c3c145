//! Tracks the pods of unreachable nodes. The nodes take turns.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    base::{id::NodeName, time::Time},
    cell::Cell,
    node::{
        evidence::NodePods,
        others::is_stopped_without_volumes,
        verdict::{Judgement, NodeState, NodeVerdictReason, StoppedWorker},
    },
};

/// The most nodes whose pods one probe lists.
const LISTED_NODES_MAX: usize = 8;
/// How long a node's list is used before it is read again.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// The same for an idle worker that the cloud has stopped. There can be hundreds, and they stay so for days.
const IDLE_LIST_INTERVAL: Duration = Duration::from_mins(10);

/// For each node, when its pods were last requested, and the last list that was read.
#[derive(Clone, Debug, Default)]
pub(super) struct PodLists(Arc<BTreeMap<NodeName, (Time, Option<NodePods>)>>);

impl PodLists {
    /// Stores new lists.
    pub(super) fn record(&mut self, read: &[(NodeName, Option<NodePods>)], now: Time) {
        for (name, pods) in read {
            let lists = Arc::make_mut(&mut self.0);
            let before = lists.remove(name).and_then(|(_, pods)| pods);
            lists.insert(name.clone(), (now, pods.clone().or(before)));
        }
    }

    /// Drops the lists of nodes that report again, and adds the stuck pods of the rest to their states.
    pub(super) fn apply_to(&mut self, nodes: &mut Judgement) {
        if self.0.is_empty() {
            return;
        }
        Arc::make_mut(&mut self.0).retain(|name, (_, pods)| {
            let Some(state) = nodes.nodes.get_mut(name) else { return false };
            let is_unresponsive = state.is_kubelet_unresponsive();
            state.stuck_pods =
                pods.as_ref().filter(|_| is_unresponsive).map(|pods| pods.stuck.clone());
            is_unresponsive || is_stopped_without_volumes(&state.node)
        });
    }
}

impl Cell {
    /// The workers that the cloud may have stopped on purpose. One that has a workload or a volume, or whose pods cannot
    /// be listed, is a fault instead. So is one that quorate has taken out of service, and may have switched off itself.
    pub(super) fn stopped_workers(&self) -> BTreeMap<NodeName, StoppedWorker> {
        let nodes = self.probes.nodes.known.iter().flatten();
        let stopped = nodes.filter(|(name, node)| {
            // The last probe's state shows a node's role. A new node has no list yet, so it is not excluded in error.
            let may_be_worker =
                || self.node(name.as_str()).is_none() || self.is_worker(name.as_str());
            is_stopped_without_volumes(node)
                && !self.state.disruptions.nodes.contains_key(*name)
                && may_be_worker()
        });
        let states = stopped.filter_map(|(name, _)| match self.probes.nodes.pods.0.get(name) {
            None => Some((name.clone(), StoppedWorker::Unlisted)),
            Some((_, Some(pods))) if !pods.has_workload => {
                Some((name.clone(), StoppedWorker::Idle))
            }
            Some(_) => None,
        });
        states.collect()
    }

    /// The nodes whose pods the next probe lists: first those that are down, then those with the oldest list.
    pub(super) fn nodes_needing_pod_list(&self, now: Time) -> Vec<NodeName> {
        let listed_at = |name: &str| self.probes.nodes.pods.0.get(name).map(|(at, _)| *at);
        let is_due = |name: &str, interval: Duration| {
            listed_at(name).is_none_or(|at| now.since(at) >= interval)
        };
        let is_stopped = |state: &NodeState| {
            matches!(state.why, NodeVerdictReason::StoppedByCloud | NodeVerdictReason::PodsUnlisted)
        };
        let subjects = self.state.open_incidents().map(|incident| &incident.subject);
        let down = subjects
            .filter(|subject| self.is_about_node(subject))
            .filter_map(|subject| subject.node())
            .chain(self.down_nodes().map(|(name, _)| name.as_str()))
            .filter(|name| {
                self.node(name).is_some_and(|it| it.is_kubelet_unresponsive() && !is_stopped(it))
            })
            .filter(|name| is_due(name, LIST_INTERVAL));
        let nodes = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let stopped = nodes.into_iter().flat_map(|all| &all.nodes);
        let stopped = stopped
            .filter(|(name, state)| is_stopped(state) && is_due(name.as_str(), IDLE_LIST_INTERVAL));
        let mut due: Vec<_> = down.chain(stopped.map(|(name, _)| name.as_str())).collect();
        due.sort_by_key(|name| (self.node(name).is_some_and(is_stopped), listed_at(name), *name));
        due.dedup();
        due.into_iter().take(LISTED_NODES_MAX).map(NodeName::from).collect()
    }
}
