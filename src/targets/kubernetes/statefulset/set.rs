//! Reads the `StatefulSet` and the objects that belong to it.

use std::{ops::Range, path::Path, time::Duration};

use serde_json::Value as Json;

use crate::{
    dispatch::deadline,
    kubernetes::objects::{KubeObjectClient, get_from_any_server, validate_object_name},
};
use quorate_domain::{
    inventory::{Cluster, Member, StatefulSet},
    rules::action::{ErrorKind, Failure},
};

/// The annotation in which a run saves the set's original settings.
pub(super) const HELD_ANNOTATION: &str = "quorate.dev/held";
/// The polling interval while waiting for a controller or a kubelet.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A wait gives up this long before the deadline, so that it can report what it was waiting for.
const DEADLINE_MARGIN: Duration = Duration::from_secs(8);

/// The `StatefulSet`'s API path.
pub(in crate::kubernetes) fn statefulset_api_path(named: &StatefulSet) -> String {
    format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", named.namespace, named.name)
}

/// The `StatefulSet` that the inventory names.
pub(super) fn configured_statefulset(cluster: &Cluster) -> Result<&StatefulSet, Failure> {
    cluster.etcd.stateful_set().ok_or_else(|| {
        let message = format!("the members of {} are not pods of a StatefulSet", cluster.name);
        Failure::new(ErrorKind::Invalid, message).before_any_change()
    })
}

/// The ordinals that a set runs.
pub(super) fn ordinal_range(object: &Json) -> Range<u64> {
    let start = object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    start..start + object["spec"]["replicas"].as_u64().unwrap_or(1)
}

/// The items of a JSON array, or none if it is missing.
pub(in crate::kubernetes) fn array_items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// The index of the etcd container in the pod template: the one that the inventory names, or else the first. While a
/// run holds the set (see the `hold` module), the name saved in the hold annotation is used instead of the first
/// container, because someone may have added a container since.
pub(super) fn etcd_container_index(object: &Json, named: &StatefulSet) -> Result<usize, Failure> {
    let mut all = array_items(&object["spec"]["template"]["spec"]["containers"]);
    let noted = object["metadata"]["annotations"][HELD_ANNOTATION].as_str().unwrap_or_default();
    let noted: Json = serde_json::from_str(noted).unwrap_or_default();
    let own = named.container.as_deref().or(noted["name"].as_str());
    let found = all.position(|one| own.is_none_or(|own| one["name"] == own));
    found.ok_or_else(|| {
        let own = own.unwrap_or_default();
        Failure::new(ErrorKind::Invalid, format!("{} has no container {own}", named.name))
    })
}

/// A `StatefulSet`, with the API server that it was read from.
pub(super) struct LiveStatefulSet<'c> {
    /// The set's entry in the inventory.
    pub(super) named: &'c StatefulSet,
    pub(super) server: KubeObjectClient,
    pub(super) object: Json,
}

impl<'c> LiveStatefulSet<'c> {
    pub(super) async fn fetch(cluster: &'c Cluster) -> Result<Self, Failure> {
        let named = configured_statefulset(cluster)?;
        let (server, object) = get_from_any_server(cluster, &statefulset_api_path(named)).await?;
        etcd_container_index(&object, named)?;
        Ok(Self { named, server, object })
    }

    /// The etcd container in the pod template.
    pub(super) fn etcd_container(&self) -> &Json {
        let at = etcd_container_index(&self.object, self.named).unwrap_or_default();
        &self.object["spec"]["template"]["spec"]["containers"][at]
    }

    /// The API path of a core resource in the set's namespace.
    pub(super) fn collection_path(&self, resource: &str) -> String {
        format!("/api/v1/namespaces/{}/{resource}", self.named.namespace)
    }

    /// Reads an object in the set's namespace, if it exists.
    pub(super) async fn find_object(
        &self,
        resource: &str,
        own: &str,
    ) -> Result<Option<Json>, Failure> {
        self.find_at(&format!("{}/{}", self.collection_path(resource), validate_object_name(own)?))
            .await
    }

    pub(super) async fn find_at(&self, path: &str) -> Result<Option<Json>, Failure> {
        match self.server.get(path).await {
            Err(refusal) if refusal.is_not_found() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    pub(super) fn ordinal(&self, member: &Member) -> u64 {
        self.named.ordinal(member.name.as_str()).unwrap_or_default().into()
    }

    /// The name of the `PersistentVolumeClaim` with a member's data. The error says where the data is instead.
    pub(super) fn volume_claim_name(&self, member: &Member) -> Result<String, String> {
        let mut claims = member.dirs().map(|dir| self.claim_template_for_dir(dir));
        let first = claims.next().unwrap_or(Ok(""))?;
        if claims.any(|other| other != Ok(first)) {
            return Err("`wal_dir` and `data_dir` are on different volumes".into());
        }
        Ok(format!("{first}-{}", member.name))
    }

    fn claim_template_for_dir(&self, dir: &Path) -> Result<&str, String> {
        let at = |mount: &Json| mount["mountPath"].as_str().unwrap_or_default().to_owned();
        let mounts = array_items(&self.etcd_container()["volumeMounts"]);
        let mount = mounts.filter(|one| dir.starts_with(at(one))).max_by_key(|one| at(one).len());
        let dir = dir.display();
        let Some(mount) = mount else {
            return Err(format!(
                "{dir} is in the container's writable layer, so it is lost whenever the container restarts. Put it on \
                 a volumeClaimTemplate"
            ));
        };
        let is_it = |name: &Json| *name == mount["name"];
        let mut templates = array_items(&self.object["spec"]["volumeClaimTemplates"]);
        if templates.any(|one| is_it(&one["metadata"]["name"])) && mount["subPathExpr"].is_null() {
            return Ok(mount["name"].as_str().unwrap_or_default());
        }
        let mut volumes = array_items(&self.object["spec"]["template"]["spec"]["volumes"]);
        if volumes.any(|one| is_it(&one["name"]) && one["emptyDir"].is_object()) {
            return Err(format!(
                "{dir} is on an emptyDir volume, so it is lost with its pod. Put it on a volumeClaimTemplate"
            ));
        }
        Err(format!("{dir} is not on a volumeClaimTemplate, or is mounted with a subPathExpr"))
    }

    /// Deletes the current pod with this name and waits until it is gone. Returns whether it existed.
    pub(super) async fn delete_pod(&self, own: &str) -> Result<bool, Failure> {
        let Some(pod) = self.find_object("pods", own).await? else { return Ok(false) };
        let uid = &pod["metadata"]["uid"];
        let path = format!("{}/{own}", self.collection_path("pods"));
        match self.server.delete(&path, uid.as_str().unwrap_or_default()).await {
            Err(refusal) if !refusal.is_not_found() && refusal.code() != 409 => Err(refusal.into()),
            Ok(()) | Err(_) => {
                wait_until_unblocked(|| async {
                    let now = self.find_object("pods", own).await?;
                    let is_there = now.is_some_and(|now| now["metadata"]["uid"] == *uid);
                    Ok(is_there.then(|| format!("pod {own} has not terminated. Check its node")))
                })
                .await?;
                Ok(true)
            }
        }
    }

    /// Waits until the `StatefulSet` controller has observed the latest change, and returns the object.
    pub(super) async fn wait_until_observed(&self) -> Result<Json, Failure> {
        let at = statefulset_api_path(self.named);
        wait_until_unblocked(|| async {
            let now = self.server.get(&at).await?;
            let seen = now["status"]["observedGeneration"].as_i64();
            let is_behind = seen < now["metadata"]["generation"].as_i64();
            Ok(is_behind.then(|| {
                "the StatefulSet controller has not observed the latest change".to_owned()
            }))
        })
        .await?;
        Ok(self.server.get(&at).await?)
    }
}

/// Polls until `in_the_way` reports no obstacle. Near the call's deadline, fails with the remaining obstacle.
pub(super) async fn wait_until_unblocked<F: Future<Output = Result<Option<String>, Failure>>>(
    in_the_way: impl Fn() -> F,
) -> Result<(), Failure> {
    loop {
        let why = match in_the_way().await {
            Ok(None) => return Ok(()),
            Ok(Some(why)) => why,
            Err(failure) if failure.may_be_transient() => failure.message,
            Err(failure) => return Err(failure),
        };
        if deadline::effect_time_remaining().is_some_and(|left| left < DEADLINE_MARGIN) {
            return Err(Failure::new(ErrorKind::Timeout, why));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The status of one container of a pod.
pub(super) fn container_status<'p>(pod: &'p Json, container: &Json) -> &'p Json {
    let mut all = array_items(&pod["status"]["containerStatuses"]);
    all.find(|one| one["name"] == container["name"]).unwrap_or(&Json::Null)
}

/// Explains from its status why a pod is not running.
pub(in crate::kubernetes) fn why_not_running(pod: &Json) -> String {
    let status = &pod["status"];
    let containers = array_items(&status["initContainerStatuses"])
        .chain(array_items(&status["containerStatuses"]));
    let troubles =
        containers.flat_map(|one| [&one["state"]["waiting"], &one["lastState"]["terminated"]]);
    let unmet = array_items(&status["conditions"]).filter(|one| one["type"] == "PodScheduled");
    let said = [status].into_iter().chain(unmet).chain(troubles);
    let said = said.filter_map(|one| one["message"].as_str().or(one["reason"].as_str()));
    let said: Vec<&str> = said.collect();
    let own = pod["metadata"]["name"].as_str().unwrap_or_default();
    format!(
        "pod {own} is not running ({}). Run `kubectl describe pod {own}` for details",
        said.join("; ")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Covers requirement E18 (tests/README.md).
    #[test]
    fn added_sidecar_is_not_etcd() {
        let (namespace, name, agent_image) = (String::new(), String::new(), String::new());
        let named = StatefulSet { namespace, name, container: None, agent_image };
        let containers = json!([{"name": "sidecar"}, {"name": "etcd"}]);
        let mut object = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        assert_eq!(etcd_container_index(&object, &named), Ok(0));
        object["metadata"]["annotations"][HELD_ANNOTATION] = json!(r#"{"name": "etcd"}"#);
        assert_eq!(etcd_container_index(&object, &named), Ok(1));
    }
}
