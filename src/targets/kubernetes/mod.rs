//! Probes and actions for Kubernetes API servers and nodes.
//!
//! # Design
//!
//! Nodes are watched ([`KubernetesTarget::watch_nodes`]) instead of listed for each probe: five thousand nodes are a
//! hundred megabytes of JSON, and few change between probes. The target's owner runs and stops the watch, and a probe
//! reads the cache. Everything else is requested by each probe over new connections, because a reused one could hide a
//! server's current state.
//!
//! No request uses `resourceVersion=0`. A server whose etcd is dead answers those at once from its cache, which hides
//! the failure.

mod access;
pub(crate) mod actions;
mod api;
mod client;
mod credentials;
pub(crate) mod detect;
mod discovered;
mod events;
mod follow;
pub(crate) mod forward;
mod kubeconfig_error;
mod leases;
pub(crate) mod mirror_pods;
mod node;
mod objects;
pub mod permissions;
pub(crate) mod pod;
mod preflight;
mod proxy;
mod servers;
pub(crate) mod statefulset;

use std::{fmt, net::IpAddr, time::Instant};

use futures::future::{join_all, join3};
use tokio::time::timeout;

pub use self::client::validate_kubeconfig;
pub(crate) use self::preflight::check_api_access;
use self::{
    access::KubeApiAccess,
    client::{ApiServerClients, KubeProbeClock, to_timed_reading},
    follow::WatchedNodeCache,
};
use super::{monitoring::notice::Notice, net::http::RequestFailure};
use quorate_domain::{
    api_server::evidence::{ApiServerEvidence, ApiServerProbe},
    base::id::NodeName,
    etcd::probe::reading::Reading,
    inventory::Cluster,
    node::evidence::{Lease, NodePods, NodesEvidence},
    rules::action::RequiredRbacRule,
};

/// The permissions that quorate needs whatever the playbooks are, for probes and events.
pub const BASE_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["get", "list", "watch"]),
    RequiredRbacRule::new("", "namespaces", &["get"]),
    RequiredRbacRule::new("coordination.k8s.io", "leases", &["list"]),
    RequiredRbacRule::new("events.k8s.io", "events", &["get", "create", "patch"]),
];

/// Publishes a notice as a Kubernetes event. Failures are only logged.
pub(crate) async fn publish_event(cluster: &Cluster, notice: &Notice) {
    if let Err(failure) = events::publish_with_retries(cluster, notice).await {
        tracing::warn!(cluster = %cluster.name, reason = notice.reason, "cannot create a Kubernetes event: {failure}");
    }
}

/// The API access and node cache of one cluster.
pub(crate) struct KubernetesTarget {
    access: KubeApiAccess,
    nodes: WatchedNodeCache,
    /// Held while an event is published, so that events are sent one at a time.
    telling: tokio::sync::Mutex<()>,
}

impl fmt::Debug for KubernetesTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kubernetes").field("way", &self.access.way).finish_non_exhaustive()
    }
}

impl KubernetesTarget {
    /// Returns `None` unless the cluster's entry has a `kubernetes` section.
    pub(crate) fn for_cluster(cluster: &Cluster) -> Option<Self> {
        let access =
            cluster.kubernetes.as_ref().and_then(|_| KubeApiAccess::for_cluster(cluster))?;
        Some(Self {
            access,
            nodes: WatchedNodeCache::default(),
            telling: tokio::sync::Mutex::default(),
        })
    }

    /// Keeps the node cache up to date for as long as the future is polled.
    pub(crate) async fn watch_nodes(&self) {
        self.nodes.watch_forever(&self.access).await;
    }

    /// Probes the API servers, the nodes and optionally the leases, concurrently.
    pub(crate) async fn probe_servers_and_nodes(
        &self,
        leases: bool,
        now: KubeProbeClock<'_>,
    ) -> (ApiServerEvidence, NodesEvidence) {
        let limit = self.access.limit;
        let ways = match self.access.clients().await {
            Ok(ways) => ways,
            Err(RequestFailure { cause, detail, .. }) => {
                let nodes = Reading::unknown(cause, detail.clone(), now(), 0);
                let servers = ApiServerEvidence { servers: Vec::new(), probe_error: Some(detail) };
                return (servers, NodesEvidence { nodes, leases: None });
            }
        };
        let servers = join_all(ways.all().map(|way| servers::probe_api_server(way, limit, now)));
        let began = Instant::now();
        let nodes = async { to_timed_reading(self.nodes.wait_for_nodes(limit).await, began, now) };
        let leases =
            async { if leases { Some(self.probe_leases(&ways, now).await) } else { None } };
        let (servers, mut nodes, leases) = join3(servers, nodes, leases).await;
        let is_ready = |server: &ApiServerProbe| {
            server.ready.value().is_some_and(|readiness| readiness.failing.is_empty())
        };
        if !is_ready(&servers[self.access.current_server_index(&ways)])
            && servers.iter().any(is_ready)
        {
            nodes = to_timed_reading(Err(self.nodes.force_relist()), began, now);
        }
        if servers.iter().any(|server| server.ready.rejection_reason().is_some()) {
            self.access.invalidate_clients();
        }
        (ApiServerEvidence { servers, probe_error: None }, NodesEvidence { nodes, leases })
    }

    /// Lists the pods of an unreachable node. `None` if that fails, as it does without the permission to list pods.
    pub(crate) async fn list_node_pods(&self, node: &NodeName) -> Option<NodePods> {
        let node = objects::validate_object_name(node.as_str()).ok()?;
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
        let read = timeout(self.access.limit, objects::get_via_access(&self.access, &path)).await;
        let (_, list) = read.ok()?.ok()?;
        Some(actions::nodes::pods_gone::classify_pods(list["items"].as_array()?))
    }

    /// An address of a node at which something responds. `None` also if the node cannot be read.
    pub(crate) async fn responding_address(&self, node: &NodeName) -> Option<IpAddr> {
        let path = format!("/api/v1/nodes/{}", objects::validate_object_name(node.as_str()).ok()?);
        let (_, node) = objects::get_via_access(&self.access, &path).await.ok()?;
        actions::nodes::taint::find_responding_address(&node).await
    }

    /// Publishes a notice as an event. Events are sent one at a time, so that a burst does not delay other work.
    pub(crate) async fn publish_event_in_order(&self, cluster: &Cluster, notice: &Notice) {
        let _turn = self.telling.lock().await;
        publish_event(cluster, notice).await;
    }

    async fn probe_leases(
        &self,
        ways: &ApiServerClients,
        now: KubeProbeClock<'_>,
    ) -> Reading<Vec<Lease>> {
        let (began, limit) = (Instant::now(), self.access.limit);
        let leases =
            timeout(limit, leases::list(&self.access.current_server(ways).client, limit)).await;
        to_timed_reading(
            leases.unwrap_or_else(|_| Err(RequestFailure::timed_out(limit))),
            began,
            now,
        )
    }
}

#[cfg(test)]
mod tests;
