//! Reaches the nodes that the inventory does not list, through the host template.

use futures::future::join_all;

use super::KubernetesTarget;
use crate::{etcd::preflight, host::remote};
use quorate_domain::{
    base::id::HostName,
    etcd::health::preflight::{Capability, Finding},
    inventory::{Cluster, Transport},
    node::{discovered, evidence::Node},
    rules::action::{ErrorKind, Failure},
};

/// How many nodes `quorate doctor` connects to. All nodes share one template, so a sample is enough.
const NODE_SAMPLE_SIZE: usize = 3;

impl KubernetesTarget {
    /// An inventory entry with only this node's host. It has no etcd, so workers never receive etcd's credentials.
    pub(crate) fn node_inventory_entry(&self, cluster: &Cluster, name: &str) -> Option<Cluster> {
        let host =
            discovered::host_from_template(cluster, name, self.nodes.last_known().get(name)?)?;
        Some(Cluster {
            hosts: [(HostName::from(name), host)].into_iter().collect(),
            probe_timeout: cluster.probe_timeout,
            ..Cluster::placeholder(cluster.name.clone())
        })
    }

    /// Connects to a node's host, and returns an inventory entry with only that host. Fails if the host's machine ID
    /// differs from the node's, because the address may have been reassigned to another machine.
    pub(crate) async fn connect_to_node(
        &self,
        cluster: &Cluster,
        name: &str,
    ) -> Result<Cluster, Failure> {
        // Just after a restart, the nodes have not been listed yet.
        let nodes = self.nodes.wait_for_nodes(self.access.limit).await;
        let nodes = nodes.unwrap_or_else(|_| self.nodes.last_known());
        let Some((node, entry)) = nodes.get(name).zip(self.node_inventory_entry(cluster, name))
        else {
            let message = format!("{name} is not a known node of {}", cluster.name);
            return Err(Failure::new(ErrorKind::Unavailable, message).before_any_change());
        };
        let found = remote::identify_machine(&entry, &name.into()).await?;
        if let Some((expected, found)) = node.machine_id.zip(found)
            && expected != found.id
        {
            let message = format!(
                "another machine answers at the address of node {name}: its machine ID is {}, not {}. Check the \
                 node's addresses, or delete the node if its machine is gone",
                found.id.simple(),
                expected.simple()
            );
            return Err(Failure::new(ErrorKind::Denied, message).before_any_change());
        }
        Ok(entry)
    }

    /// Tests the host template on the newest ready nodes, which are the likeliest to lack quorate's SSH key.
    pub(crate) async fn preflight_sample_nodes(&self, cluster: &Cluster) -> Vec<Finding> {
        let note = |result| vec![Finding::new(Capability::Host, &cluster.name, result)];
        if cluster.node_template.as_ref().is_some_and(|host| host.transport == Transport::NONE) {
            let text = "nodes can be fenced and drained. To restart kubelets too, set `kubernetes.nodes.transport`";
            return note(Ok(text.into()));
        }
        if cluster.node_template.is_none() {
            let text = "no host access is configured, so nodes are repaired through the API only. To restart \
                        kubelets too, set `kubernetes.nodes`";
            return if cluster.hosts.is_empty() { note(Ok(text.into())) } else { Vec::new() };
        }
        // The `kubernetes` check reports a failure to list the nodes.
        let Ok(nodes) = self.nodes.wait_for_nodes(self.access.limit).await else {
            return Vec::new();
        };
        let is_ready =
            |node: &Node| node.ready.as_ref().is_some_and(|one| one.is_true == Some(true));
        let mut sample: Vec<_> = nodes
            .iter()
            .filter(|(name, node)| {
                is_ready(node)
                    && !node.is_locked_down
                    && discovered::host_template_applies(cluster, name.as_str(), node)
            })
            .collect();
        if sample.is_empty() {
            let text = "`kubernetes.nodes` was not tested, because no unlisted worker is ready, has an address and can run the agent";
            return note(Ok(text.into()));
        }
        sample.sort_by_key(|(_, node)| std::cmp::Reverse(node.created));
        let names: Vec<HostName> =
            sample.iter().take(NODE_SAMPLE_SIZE).map(|(name, _)| name.as_str().into()).collect();
        let checks = names.iter().map(|name| self.preflight_node(cluster, name));
        join_all(checks).await.into_iter().flatten().collect()
    }

    async fn preflight_node(&self, cluster: &Cluster, name: &HostName) -> Vec<Finding> {
        match self.connect_to_node(cluster, name.as_str()).await {
            Ok(entry) => preflight::host_findings(&entry, name, &[]).await,
            Err(failure) => vec![Finding::new(Capability::Host, name, Err(failure.message))],
        }
    }
}
