//! Test controls for the simulated Kubernetes cluster, and its replies to probes.

use std::time::Duration;

use super::{
    FakeTarget, SimulatedApiState, SimulatedNodeState,
    kubernetes::{SimNode, probe_api_and_nodes},
    services::node_on_host,
};
use quorate_domain::{
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{NodeName, RunId},
        time::Time,
    },
    node::evidence::{NodePods, NodesEvidence, StuckPods},
};
use quorate_targets::monitoring::notice::NoticeSubject;

/// Counts as one active node watch until it is dropped.
struct NodeWatchGuard(FakeTarget);

impl Drop for NodeWatchGuard {
    fn drop(&mut self) {
        self.0.lock_model().kubernetes.following -= 1;
    }
}

/// How long a probe waits for a hung API server.
const API_PROBE_TIMEOUT: Duration = Duration::from_secs(8);

impl FakeTarget {
    /// Adds these Kubernetes nodes, all ready.
    #[must_use]
    pub fn nodes<const N: usize>(self, names: [&str; N]) -> Self {
        for name in names {
            self.set_node(name, SimulatedNodeState::Ready);
        }
        self
    }

    /// Sets a node's state, and adds the node if it is missing.
    pub fn set_node(&self, name: &str, state: SimulatedNodeState) {
        let mut world = self.lock_model();
        let node = world.kubernetes.nodes.entry(name.into()).or_insert_with(|| SimNode::new(state));
        (node.state, node.since, node.ended_unready) = (state, None, false);
    }

    /// Puts these nodes in a zone.
    #[must_use]
    pub fn zone<const N: usize>(self, zone: &str, names: [&str; N]) -> Self {
        for name in names {
            self.set_node_zone(name, zone);
        }
        self
    }

    /// Puts a node in a zone.
    pub fn set_node_zone(&self, name: &str, zone: &str) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            node.zone = Some(zone.into());
        }
    }

    /// Replaces a node's labels.
    pub fn set_node_labels<'l>(
        &self,
        name: &str,
        labels: impl IntoIterator<Item = (&'l str, &'l str)>,
    ) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            node.labels = labels.into_iter().collect();
        }
    }

    /// Taints a node, as a cloud's controller would.
    pub fn taint(&self, name: &str, key: &str) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            node.taints.insert((key.into(), "NoSchedule".into()), "a controller".into());
        }
    }

    /// Uncordons a node, as an operator would.
    pub fn uncordon(&self, name: &str) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            (node.cordoned_by, node.is_drained) = (None, false);
        }
    }

    /// The nodes that runs have cordoned, each with its run.
    pub fn cordons_by_runs(&self) -> Vec<(NodeName, RunId)> {
        let world = self.lock_model();
        let nodes = world.kubernetes.nodes.iter();
        nodes
            .filter_map(|(name, node)| {
                Some((name.clone(), RunId::parse(node.cordoned_by.as_deref()?)?))
            })
            .collect()
    }

    /// The runs that share the cluster-wide pause of other controllers. Empty if nothing is paused.
    pub fn shared_pause_holders(&self) -> Vec<RunId> {
        self.lock_model().kubernetes.shared_pause.iter().copied().collect()
    }

    /// Sets whether a node has a pod that cannot end while the node is unreachable or broken.
    pub fn set_stateful_pod(&self, name: &str, has_pod: bool) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            node.has_stateful_pod = has_pod;
        }
    }

    /// Sets the address at which a node's machine responds although its kubelet and its agent do not.
    pub fn set_responding_address(&self, name: &str, address: Option<std::net::IpAddr>) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(name) {
            node.responding_address = address;
        }
    }

    /// Whether a node's kubelet reports it as ready.
    pub fn is_node_ready(&self, name: &str) -> bool {
        let world = self.lock_model();
        world.kubernetes.nodes.get(name).is_some_and(|node| node.state == SimulatedNodeState::Ready)
    }

    /// The pods that are stuck on a node.
    pub fn pods_stuck_on(&self, name: &str) -> Option<StuckPods> {
        let world = self.lock_model();
        let node = world.kubernetes.nodes.get(name)?;
        let is_stuck =
            node.has_stateful_pod && node.state == SimulatedNodeState::Dead && !node.is_cleared;
        Some(is_stuck.then(|| "default/pod".into()).into_iter().collect())
    }

    pub(super) fn pods_on(&self, name: &str) -> Option<NodePods> {
        self.pods_stuck_on(name).map(|stuck| NodePods { has_workload: !stuck.is_empty(), stuck })
    }

    /// Cordons a node, as an operator would.
    pub fn cordon(&self, name: &str) {
        self.lock_model().kubernetes.nodes.entry(name.into()).and_modify(|node| {
            node.cordoned_by = Some("a person".into());
        });
    }

    /// Replaces a node with a new, ready node of the same name.
    pub fn replace_node(&self, name: &str) {
        self.set_node(name, SimulatedNodeState::Ready);
        let mut world = self.lock_model();
        world.kubernetes.nodes.entry(name.into()).and_modify(|node| node.before += 1);
    }

    /// Deletes a node.
    pub fn delete_node(&self, name: &str) {
        self.lock_model().kubernetes.nodes.remove(name);
    }

    /// Sets the API server's state.
    pub fn set_api_server_state(&self, state: SimulatedApiState) {
        self.lock_model().kubernetes.api = state;
    }

    /// Describes all cordons, taints, paused remediation controllers and moved API server manifests.
    pub fn node_restrictions(&self) -> Vec<String> {
        let (world, mut all) = (self.lock_model(), Vec::new());
        for (name, node) in &world.kubernetes.nodes {
            all.extend(node.cordoned_by.iter().map(|_| format!("{name} is cordoned")));
            all.extend(node.paused_by.iter().map(|_| format!("the healers of {name} are paused")));
            all.extend(node.taints.keys().map(|(key, _)| format!("{name} has the taint {key}")));
        }
        let out = world.kubernetes.services.planes.iter().filter(|(_, plane)| plane.is_out);
        all.extend(out.map(|(host, _)| format!("the manifest of {host} is out")));
        all
    }

    /// Whether the model has any Kubernetes nodes.
    pub fn has_nodes(&self) -> bool {
        !self.lock_model().kubernetes.nodes.is_empty()
    }

    /// The reason and subject of each notice that was sent about a node or the cluster.
    pub fn sent_notifications(&self) -> Vec<(&'static str, NoticeSubject)> {
        self.lock_model().told.iter().map(|notice| (notice.reason, notice.about.clone())).collect()
    }

    /// The number of active node watches.
    pub fn active_node_watches(&self) -> usize {
        self.lock_model().kubernetes.following
    }

    /// Simulates a node watch, which never ends. It only adds to the count of open watches, and delivers no updates
    /// because the model's nodes are always current.
    pub(super) async fn simulate_node_watch(&self) {
        self.lock_model().kubernetes.following += 1;
        let _following = NodeWatchGuard(self.clone());
        futures::future::pending::<()>().await;
    }

    /// Probes the API servers and nodes.
    pub(super) async fn probe_kubernetes(
        &self,
        leases: bool,
        now: impl Fn() -> Time,
    ) -> (ApiServerEvidence, NodesEvidence) {
        if self.lock_model().kubernetes.api == SimulatedApiState::Hangs {
            tokio::time::sleep(API_PROBE_TIMEOUT).await;
        }
        let mut world = self.lock_model();
        // In a model without etcd members, the API server's storage is assumed to work.
        let has_etcd = world.order.is_empty() || world.cluster_with_leader().is_some();
        let down = world.machines.iter().filter(|(_, machine)| !machine.reachable);
        let down: Vec<NodeName> = down.map(|(member, _)| node_on_host(member.as_str())).collect();
        for (name, node) in &mut world.kubernetes.nodes {
            if node.state != SimulatedNodeState::Dead && down.contains(name) {
                (node.state, node.since) = (SimulatedNodeState::Dead, None); // The node's host is off.
            }
        }
        probe_api_and_nodes(&mut world.kubernetes, has_etcd, leases, now())
    }
}
