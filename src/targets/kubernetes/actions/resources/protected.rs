//! Keeps the general actions away from static pods and from the objects of an etcd that quorate manages. A change to
//! those would bypass the locks and safety checks that protect the quorum.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::kubernetes::{
    actions::nodes::subject::{MIRROR_ANNOTATION, annotation},
    objects::{KubeObjectClient, validate_object_name},
    statefulset::array_items,
};
use quorate_domain::{
    inventory::{Cluster, Service},
    rules::action::{ErrorKind, Failure, RequiredRbacRule},
};

/// The permission that `ensure_unprotected` needs for objects other than pods.
pub(in crate::kubernetes) const READ_ETCD_SET: RequiredRbacRule =
    RequiredRbacRule::new("apps", "statefulsets", &["get"]);

/// Fails if the object, of the resource `plural`, is protected or if that cannot be determined.
pub(in crate::kubernetes::actions) async fn ensure_unprotected(
    cluster: &Cluster,
    server: &KubeObjectClient,
    plural: &str,
    object: &Json,
) -> Result<(), Failure> {
    let refused = |why: &str| {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        Failure::new(
            ErrorKind::RefusedByGuard,
            format!("{plural}/{name} was left unchanged: {why}"),
        )
    };
    if plural == "pods" && annotation(object, MIRROR_ANNOTATION).is_some() {
        return Err(refused("it is a static pod, which only its manifest on the node controls"));
    }
    // A volume is protected if its claim is.
    let (named_as, metadata) = match plural {
        "persistentvolumes" => ("persistentvolumeclaims", &object["spec"]["claimRef"]),
        _ => (plural, &object["metadata"]),
    };
    let Some((namespace, name)) = metadata["namespace"].as_str().zip(metadata["name"].as_str())
    else {
        return Ok(());
    };
    for set in managed_set_names(cluster, namespace) {
        if is_named_after(set, named_as, name)
            || (plural != "pods"
                && is_used_by(&read_set(server, namespace, set).await?, plural, object))
        {
            return Err(refused(&format!(
                "it belongs to the etcd StatefulSet {namespace}/{set}, which quorate manages. Use the etcd playbooks"
            )));
        }
    }
    Ok(())
}

/// The names of the etcd `StatefulSet`s that may be in a namespace. For a cluster with only endpoints, they are inferred
/// from the members' names and apply to every namespace.
fn managed_set_names<'c>(cluster: &'c Cluster, namespace: &str) -> BTreeSet<&'c str> {
    let listed = cluster.etcd_stateful_sets.as_deref().into_iter().flatten();
    let listed = listed.filter(|(within, _)| within == namespace).map(|(_, name)| name.as_str());
    let own = cluster.etcd.stateful_set().filter(|set| set.namespace == namespace);
    let external = cluster.etcd.members.iter().filter(|member| member.service == Service::External);
    let inferred = external.filter_map(|member| without_ordinal(member.name.as_str()));
    let all = listed.chain(own.map(|set| set.name.as_str())).chain(inferred);
    all.filter(|name| validate_object_name(name).is_ok()).collect()
}

/// `etcd` for `etcd-0`.
fn without_ordinal(name: &str) -> Option<&str> {
    let (stem, ordinal) = name.rsplit_once('-')?;
    ordinal.parse::<u32>().is_ok().then_some(stem)
}

/// Whether the name is that of the set itself, of one of its pods or claims, or of quorate's helper pod or Lease.
fn is_named_after(set: &str, plural: &str, name: &str) -> bool {
    let stem = without_ordinal(name).unwrap_or_default();
    match plural {
        "statefulsets" => name == set,
        "pods" => stem == set || stem.strip_prefix("quorate-") == Some(set),
        "persistentvolumeclaims" => {
            stem.strip_suffix(set).is_some_and(|template| template.ends_with('-'))
        }
        "leases" => name.strip_prefix("quorate-") == Some(set),
        _ => false,
    }
}

/// Reads a `StatefulSet`. Returns null if it does not exist, as when it is in another Kubernetes cluster.
async fn read_set(server: &KubeObjectClient, namespace: &str, name: &str) -> Result<Json, Failure> {
    let path = format!(
        "/apis/apps/v1/namespaces/{}/statefulsets/{name}",
        validate_object_name(namespace)?
    );
    match server.get(&path).await {
        Err(refusal) if refusal.is_not_found() => Ok(Json::Null),
        answer => Ok(answer?),
    }
}

/// Whether the object owns the set, selects its pods by label, or is a `ConfigMap` that they read.
fn is_used_by(set: &Json, plural: &str, object: &Json) -> bool {
    let (template, spec) = (&set["spec"]["template"], &object["spec"]);
    let selects = |labels: &Json| {
        labels.as_object().is_some_and(|wanted| {
            !wanted.is_empty()
                && wanted.iter().all(|(key, value)| template["metadata"]["labels"][key] == *value)
        })
    };
    match plural {
        "configmaps" => reads_config_map(template, &object["metadata"]["name"]),
        "services" => selects(&spec["selector"]),
        "poddisruptionbudgets" => selects(&spec["selector"]["matchLabels"]),
        "networkpolicies" => selects(&spec["podSelector"]["matchLabels"]),
        _ => array_items(&set["metadata"]["ownerReferences"])
            .any(|owner| owner["uid"] == object["metadata"]["uid"]),
    }
}

/// Whether any volume or environment variable in this part of a pod template refers to the `ConfigMap`.
fn reads_config_map(part: &Json, name: &Json) -> bool {
    let mut fields = part.as_object().into_iter().flatten();
    fields.any(|(key, value)| {
        (key.starts_with("configMap") && value["name"] == *name) || reads_config_map(value, name)
    }) || array_items(part).any(|item| reads_config_map(item, name))
}
