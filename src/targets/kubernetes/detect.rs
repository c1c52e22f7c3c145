//! Finds control plane nodes and etcd pods in the Kubernetes API, for `quorate init`.

use std::{collections::BTreeSet, path::Path, time::Duration};

use futures::future::join;
use kube::config::Kubeconfig;
use serde_json::Value as Json;

use super::{
    access::KubeApiAccess,
    objects::{self, KubeObjectClient, KubeRequestError},
};
use crate::detect::{
    DetectedMember, Error,
    pod::{EtcdContainer, array_items},
    stateful_set,
};
use crate::net::error_chain::format_error_chain;
use quorate_domain::{inventory::Kubernetes, rules::action::ErrorKind};

const CONTROL_PLANE_NODES_PATH: &str =
    "/api/v1/nodes?labelSelector=node-role.kubernetes.io%2Fcontrol-plane";
pub(super) const ETCD_PODS_PATH: &str =
    "/api/v1/namespaces/kube-system/pods?labelSelector=component%3Detcd";
const STATEFUL_SETS_PATH: &str = "/apis/apps/v1/statefulsets?limit=1000";
const STATEFUL_PODS_PATH: &str =
    "/api/v1/pods?limit=1000&labelSelector=statefulset.kubernetes.io%2Fpod-name";

/// What the API shows of a cluster. All lists are empty on a managed cluster without etcd workloads.
#[derive(Debug, Default)]
pub struct ApiObjects {
    /// The name and internal address of each control plane node.
    pub control_planes: Vec<(String, String)>,
    /// The members that run as static pods.
    pub static_pods: Vec<DetectedMember>,
    /// The members of each etcd `StatefulSet`.
    pub stateful_sets: Vec<Vec<DetectedMember>>,
    /// Searches that failed or were incomplete.
    pub warnings: Vec<String>,
}

/// The requested context, or else the kubeconfig's current one.
pub fn current_context(file: &Path, requested: Option<&str>) -> Result<String, Error> {
    let invalid = |why| Error::Invalid(format!("Cannot use {}: {why}.", file.display()));
    let config =
        Kubeconfig::read_from(file).map_err(|error| invalid(format_error_chain(&error)))?;
    let names: Vec<&str> = config.contexts.iter().map(|one| one.name.as_str()).collect();
    let current = config.current_context.as_deref().filter(|name| !name.is_empty());
    let problem = match (requested.or(current), &names[..]) {
        (_, []) => return Err(invalid("it is not a kubeconfig with a context".into())),
        (Some(name), _) if !names.contains(&name) => format!("it has no context {name:?}"),
        (Some(name), _) | (None, &[name]) => return Ok(name.to_owned()),
        (None, _) => "it has no current context".to_owned(),
    };
    Err(invalid(format!("{problem}. Select one with --context: {}", names.join(", "))))
}

/// Searches the whole cluster, or reads `only` the `StatefulSet` with this namespace and name.
pub async fn discover_api_objects(
    way: Kubernetes,
    only: Option<&(String, String)>,
    timeout: Duration,
) -> Result<ApiObjects, Error> {
    let access = KubeApiAccess::for_kubeconfig(way, timeout);
    let ways = access.clients().await.map_err(|silence| Error::Denied(silence.detail))?;
    let failed = |refusal: KubeRequestError| {
        let error = match refusal.failure.kind {
            ErrorKind::Denied => Error::Denied,
            ErrorKind::NotFound | ErrorKind::Invalid => Error::Invalid,
            _ => Error::Unreachable,
        };
        error(format!(
            "Cannot read the Kubernetes API at {}: {}. Test the kubeconfig with kubectl.",
            ways.named.url, refusal.failure.message
        ))
    };
    let (server, _) = objects::get_via_access(&access, "/version").await.map_err(failed)?;
    let mut found = ApiObjects::default();
    if let Some((namespace, name)) = only {
        let set = get_stateful_set(&server, namespace, name).await.map_err(failed)?;
        found.stateful_sets.push(stateful_set::members(&set).ok_or_else(|| {
            Error::Invalid(format!("The StatefulSet {namespace}/{name} runs no etcd members."))
        })?);
        return Ok(found);
    }
    for node in server.list(CONTROL_PLANE_NODES_PATH).await.map_err(failed)? {
        let address =
            array_items(&node["status"]["addresses"]).find(|it| it["type"] == "InternalIP");
        let address = address.and_then(|it| it["address"].as_str()).map(str::to_owned);
        let name = node["metadata"]["name"].as_str().map(str::to_owned);
        found.control_planes.extend(name.zip(address));
    }
    let (pods, sets) =
        join(server.list(ETCD_PODS_PATH), list_stateful_sets(&server, &mut found.warnings)).await;
    let mut or_warn = |what: &str, listed: Result<Vec<Json>, KubeRequestError>| {
        listed.unwrap_or_else(|refusal| {
            found.warnings.push(format!("Cannot search for {what}: {}.", refusal.failure.message));
            Vec::new()
        })
    };
    let (pods, sets) = (or_warn("etcd static pods", pods), or_warn("etcd StatefulSets", sets));
    let is_static =
        |pod: &&Json| pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string();
    let containers = pods.iter().filter(is_static).filter_map(EtcdContainer::find);
    found.static_pods = containers.filter_map(|etcd| etcd.static_pod_member()).collect();
    found.stateful_sets = sets.iter().filter_map(stateful_set::members).collect();
    Ok(found)
}

async fn get_stateful_set(
    server: &KubeObjectClient,
    namespace: &str,
    name: &str,
) -> Result<Json, KubeRequestError> {
    let [namespace, name] = [namespace, name]
        .map(|it| objects::validate_object_name(it).map_err(KubeRequestError::from_local_failure));
    server.get(&format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", namespace?, name?)).await
}

async fn list_stateful_sets(
    server: &KubeObjectClient,
    warnings: &mut Vec<String>,
) -> Result<Vec<Json>, KubeRequestError> {
    // quorate's own role may not list StatefulSets, only get them by name. If the list is denied, find them through
    // their pods.
    let list = match server.get(STATEFUL_SETS_PATH).await {
        Err(refusal) if refusal.code() == 403 => server.get(STATEFUL_PODS_PATH).await?,
        list => list?,
    };
    if list["metadata"]["continue"].as_str().is_some_and(|token| !token.is_empty()) {
        let text = "The search for etcd StatefulSets stopped after 1,000 objects. Select one with --statefulset.";
        warnings.push(text.into());
    }
    if list["kind"] != "PodList" {
        return Ok(array_items(&list["items"]).cloned().collect());
    }
    let pods = array_items(&list["items"]).filter(|pod| EtcdContainer::find(pod).is_some());
    let owners = pods.filter_map(|pod| {
        let mut owners = array_items(&pod["metadata"]["ownerReferences"]);
        let owner = owners.find(|owner| owner["kind"] == "StatefulSet")?;
        pod["metadata"]["namespace"].as_str().zip(owner["name"].as_str())
    });
    let mut sets = Vec::new();
    for (namespace, name) in owners.collect::<BTreeSet<_>>() {
        sets.push(get_stateful_set(server, namespace, name).await?);
    }
    Ok(sets)
}
