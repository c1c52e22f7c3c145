//! The machine that Cluster API has for a node.

use serde_json::Value as Json;

use super::subject::{Subject, annotation};
use crate::{
    domain::{
        inventory::Cluster,
        rules::action::{ErrorKind, Failure},
    },
    targets::kubernetes::objects::{Server, find_above, name},
};

const GROUP: &str = "/apis/cluster.x-k8s.io";
/// What it notes on a node.
const MACHINE: &str = "cluster.x-k8s.io/machine";
const NAMESPACE: &str = "cluster.x-k8s.io/cluster-namespace";

/// Where a node's machine is.
pub(super) enum Machine {
    /// Cluster API knows nothing of the node.
    None,
    /// A cluster manages it that the inventory does not name.
    Elsewhere,
    /// This is it.
    Found(Subject),
}

/// Who has the machines, and the path below which they stand; none where there is no Cluster API.
async fn group(cluster: &Cluster) -> Result<Option<(Server, String)>, Failure> {
    let (server, group) = match find_above(cluster, GROUP).await {
        Err(refusal) if refusal.is_absent() => return Ok(None),
        found => found?,
    };
    let version = group["preferredVersion"]["version"].as_str().unwrap_or("v1beta2");
    Ok(Some((server, format!("{GROUP}/{version}"))))
}

impl Machine {
    pub(super) async fn of(cluster: &Cluster, node: &Subject) -> Result<Self, Failure> {
        let noted = |key| annotation(&node.object, key);
        let Some((machine, namespace)) = noted(MACHINE).zip(noted(NAMESPACE)) else {
            return Ok(Self::None);
        };
        let Some((server, group)) = group(cluster).await? else { return Ok(Self::Elsewhere) };
        let path = format!("{group}/namespaces/{}/machines/{}", name(namespace)?, name(machine)?);
        let object = match server.get(&path).await {
            Err(refusal) if refusal.is_absent() => return Ok(Self::Elsewhere),
            object => object?,
        };
        // a kubelet may write on its own node whatever it likes
        let id = |object: &Json| object["spec"]["providerID"].clone();
        if object["status"]["nodeRef"]["name"] != node.name() || id(&object) != id(&node.object) {
            let message = format!(
                "{} names {path} as its machine, whose providerID or nodeRef is another: neither is touched",
                node.name()
            );
            return Err(Failure::new(ErrorKind::Conflict, message));
        }
        Ok(Self::Found(Subject { server, path, object }))
    }

    /// All there are: a node that is gone names its machine no more.
    pub(super) async fn all(cluster: &Cluster) -> Result<Vec<Subject>, Failure> {
        let Some((server, group)) = group(cluster).await? else { return Ok(Vec::new()) };
        let all = server.list(&format!("{group}/machines")).await?.into_iter();
        all.map(|object| Subject::listed(&server, &group, "machines", object)).collect()
    }
}
