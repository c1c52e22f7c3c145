//! Finds the controller that owns a node's machine: Cluster API or Karpenter.

use serde_json::Value as Json;

use crate::kubernetes::{
    actions::nodes::subject::{FetchedObject, annotation},
    objects::{
        KubeObjectClient, get_from_any_server, get_from_management_cluster, validate_object_name,
    },
};
use quorate_domain::{
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

const CLUSTER_API_PATH: &str = "/apis/cluster.x-k8s.io";
/// The annotations that Cluster API sets on a node.
const MACHINE_ANNOTATION: &str = "cluster.x-k8s.io/machine";
const NAMESPACE_ANNOTATION: &str = "cluster.x-k8s.io/cluster-namespace";
/// The request for a sample of nodes in which to look for a Cluster API machine. The sample is large enough to include
/// workers, because in some clusters only the workers have machines.
const NODE_SAMPLE_PATH: &str = "/api/v1/nodes?limit=50";
/// The most nodes whose Cluster API machine is looked up. One is not enough, because the machine that a node names may
/// be gone or may belong to another node.
const MAX_NODES_TRIED: usize = 5;

/// The finalizer with which Karpenter ends the machine of a deleted Node. A kubelet can set labels, but not this.
const KARPENTER_FINALIZER: &str = "karpenter.sh/termination";

/// Whether deleting the Node makes Karpenter end its machine.
pub(in crate::kubernetes::actions) fn is_terminated_by_karpenter(node: &FetchedObject) -> bool {
    let finalizers = node.object["metadata"]["finalizers"].as_array();
    finalizers.into_iter().flatten().any(|name| name == KARPENTER_FINALIZER)
}

/// The result of looking up a node's machine.
pub(in crate::kubernetes::actions) enum MachineLookup {
    /// Cluster API does not manage the node.
    None,
    /// The machine is in a management cluster that the inventory does not name.
    Elsewhere,
    /// The node's `Machine` object.
    Found(FetchedObject),
}

/// The API server that has the machines, and their API path. `None` if Cluster API is not installed.
async fn find_cluster_api(
    cluster: &Cluster,
) -> Result<Option<(KubeObjectClient, String)>, Failure> {
    let (server, group) = match get_from_management_cluster(cluster, CLUSTER_API_PATH).await {
        Err(refusal) if refusal.is_not_found() => return Ok(None),
        found => found?,
    };
    let version = group["preferredVersion"]["version"].as_str().unwrap_or("v1beta2");
    Ok(Some((server, format!("{CLUSTER_API_PATH}/{version}"))))
}

impl MachineLookup {
    pub(in crate::kubernetes::actions) async fn for_node(
        cluster: &Cluster,
        node: &FetchedObject,
    ) -> Result<Self, Failure> {
        let noted = |key| annotation(&node.object, key);
        let Some((machine, namespace)) = noted(MACHINE_ANNOTATION).zip(noted(NAMESPACE_ANNOTATION))
        else {
            return Ok(Self::None);
        };
        let Some((server, group)) = find_cluster_api(cluster).await? else {
            return Ok(Self::Elsewhere);
        };
        let path = format!(
            "{group}/namespaces/{}/machines/{}",
            validate_object_name(namespace)?,
            validate_object_name(machine)?
        );
        let object = match server.get(&path).await {
            Err(refusal) if refusal.is_not_found() => return Ok(Self::Elsewhere),
            object => object?,
        };
        // A kubelet can write any annotation on its own node, so check that the annotated Machine refers back to this
        // node.
        let id = |object: &Json| object["spec"]["providerID"].clone();
        if object["status"]["nodeRef"]["name"] != node.name() || id(&object) != id(&node.object) {
            let message = format!(
                "{} refers to the Machine {path}, but that Machine's providerID or nodeRef does not match the node. \
                 Neither was changed",
                node.name()
            );
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
        Ok(Self::Found(FetchedObject { server, path, object }))
    }

    /// Finds the machine of any one node. Any will do, because all machines name the same Cluster API cluster.
    pub(super) async fn for_any_node(cluster: &Cluster) -> Result<Self, Failure> {
        let (server, nodes) = get_from_any_server(cluster, NODE_SAMPLE_PATH).await?;
        let nodes = nodes["items"].as_array().into_iter().flatten();
        let mut found = Ok(Self::None);
        for object in nodes
            .filter(|node| annotation(node, MACHINE_ANNOTATION).is_some())
            .take(MAX_NODES_TRIED)
        {
            let node = FetchedObject {
                server: server.clone(),
                path: String::new(),
                object: object.clone(),
            };
            found = Self::for_node(cluster, &node).await;
            if matches!(found, Ok(Self::Found(_))) {
                break;
            }
        }
        found
    }

    /// The node's Cluster API machine, if it has one. Fails if the machine is in a management cluster that the
    /// inventory does not name, unless `despite` contains `cluster-api`.
    pub(super) fn require_reachable(
        self,
        despite: &[&str],
    ) -> Result<Option<FetchedObject>, Failure> {
        match self {
            Self::Found(machine) => Ok(Some(machine)),
            Self::Elsewhere if !despite.contains(&"cluster-api") => Err(Failure::new(
                ErrorKind::Conflict,
                "Cluster API manages the nodes from another cluster. Set `kubernetes.management` to that cluster, or \
                 pause the health checks there and set `despite: [cluster-api]`",
            )),
            Self::Elsewhere | Self::None => Ok(None),
        }
    }
}
