//! Manages the helper pod that a run starts on a member's volume.
//!
//! The pod uses the member's image, user and mounts, so its etcd and etcdutl are the ones that wrote the data. It has
//! none of the member's labels, so no Service routes to it.

use serde_json::{Value as Json, json};

use super::set::{LiveStatefulSet, array_items, wait_until_unblocked, why_not_running};
use crate::dispatch::action::ActionContext;
use quorate_domain::{
    base::id::RunId,
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// The path of the quorate binary in the helper pod.
pub(in crate::kubernetes) const HELPER_BINARY_PATH: &str = "/quorate/quorate";
const RUN_ID_LABEL: &str = "quorate.dev/run";
/// The pod spec fields that the helper pod copies from the members' template.
const COPIED_POD_FIELDS: [&str; 9] = [
    "dnsConfig",
    "dnsPolicy",
    "hostNetwork",
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "runtimeClassName",
    "securityContext",
    "tolerations",
];

/// The name of a member's helper pod.
pub(in crate::kubernetes) fn helper_pod_name(member: &str) -> String {
    format!("quorate-{member}")
}

/// Ensures that the helper pod of the call's member is running. Returns `false` if the member has no volume.
pub(crate) async fn ensure_target_helper_pod(on: ActionContext<'_>) -> Result<bool, Failure> {
    LiveStatefulSet::fetch(on.cluster).await?.ensure_helper_pod(on.member()?, on.call.run).await
}

impl LiveStatefulSet<'_> {
    /// The manifest of a member's helper pod. `node` is the node of the member's own pod, if it has one.
    pub(super) fn helper_pod_manifest(&self, member: &Member, node: &Json, run: RunId) -> Json {
        let (like, own) = (&self.object["spec"]["template"]["spec"], self.etcd_container());
        let claims = array_items(&self.object["spec"]["volumeClaimTemplates"]).map(|one| {
            let name = one["metadata"]["name"].as_str().unwrap_or_default();
            json!({"name": name, "persistentVolumeClaim": {"claimName": format!("{name}-{}", member.name)}})
        });
        let is_mounted =
            |one: &Json| array_items(&own["volumeMounts"]).any(|it| it["name"] == one["name"]);
        let volumes = claims.chain(array_items(&like["volumes"]).cloned()).filter(is_mounted);
        let volumes: Json = volumes.chain([json!({"name": "quorate", "emptyDir": {}})]).collect();
        let program = json!({"name": "quorate", "mountPath": "/quorate"});
        let mounts: Json =
            array_items(&own["volumeMounts"]).cloned().chain([program.clone()]).collect();
        // Request little, so that a full node still admits the pod.
        let resources = json!({"requests": {"cpu": "10m", "memory": "32Mi"}, "limits": own["resources"]["limits"]});
        let mut spec = json!({
            "nodeName": node, "affinity": {"nodeAffinity": like["affinity"]["nodeAffinity"]},
            "restartPolicy": "Never", "automountServiceAccountToken": false, "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 5, "volumes": volumes,
            "initContainers": [{
                "name": "program", "image": self.named.agent_image, "imagePullPolicy": "IfNotPresent",
                "command": ["cp", "/usr/bin/quorate", HELPER_BINARY_PATH], "volumeMounts": [program],
                "securityContext": own["securityContext"], "resources": resources,
            }],
            "containers": [{
                "name": "agent", "image": own["image"], "imagePullPolicy": own["imagePullPolicy"],
                "command": [HELPER_BINARY_PATH, "idle"], "volumeMounts": mounts,
                "securityContext": own["securityContext"], "resources": resources,
            }],
        });
        for key in COPIED_POD_FIELDS {
            spec[key] = like[key].clone();
        }
        let labels =
            json!({"app.kubernetes.io/name": "quorate-volume", RUN_ID_LABEL: run.to_string()});
        json!({"metadata": {"name": helper_pod_name(member.name.as_str()), "labels": labels}, "spec": spec})
    }

    /// Whether the member's `PersistentVolumeClaim` exists and is bound.
    pub(super) async fn has_bound_volume(&self, member: &Member) -> Result<bool, Failure> {
        let claim =
            self.volume_claim_name(member).map_err(|why| Failure::new(ErrorKind::Invalid, why))?;
        let claim = self.find_object("persistentvolumeclaims", &claim).await?;
        Ok(claim.is_some_and(|claim| claim["status"]["phase"] == "Bound"))
    }

    /// Ensures that the member's helper pod is running. Returns `false` if the member has no volume.
    async fn ensure_helper_pod(&self, member: &Member, run: RunId) -> Result<bool, Failure> {
        if !self.has_bound_volume(member).await? {
            return Ok(false);
        }
        let own = helper_pod_name(member.name.as_str());
        let is_of_use = |pod: Json| {
            pod["metadata"]["labels"][RUN_ID_LABEL] == run.to_string()
                && pod["metadata"]["deletionTimestamp"].is_null()
                && matches!(pod["status"]["phase"].as_str(), Some("Pending" | "Running"))
        };
        if !self.find_object("pods", &own).await?.is_some_and(is_of_use) {
            self.delete_helper_pod(member, None).await?;
            let beside = self.find_object("pods", member.name.as_str()).await?.unwrap_or_default();
            let pod = self.helper_pod_manifest(member, &beside["spec"]["nodeName"], run);
            self.server.create(&self.collection_path("pods"), &pod).await?;
        }
        wait_until_unblocked(|| async {
            let pod = self.find_object("pods", &own).await?.unwrap_or_default();
            match pod["status"]["phase"].as_str() {
                Some("Running") => Ok(None),
                Some("Pending") => Ok(Some(why_not_running(&pod))),
                Some(_) | None => Err(Failure::new(ErrorKind::Tool, why_not_running(&pod))),
            }
        })
        .await?;
        Ok(true)
    }

    /// Deletes the member's helper pod if the run `of` created it, or if any run did when `of` is `None`. Returns
    /// whether it was deleted. A pod with that name that no run created is kept. Fails if the member's
    /// `PersistentVolumeClaim` is terminating, because deleting the last pod that uses it could destroy the volume.
    pub(super) async fn delete_helper_pod(
        &self,
        member: &Member,
        of: Option<RunId>,
    ) -> Result<bool, Failure> {
        let own = helper_pod_name(member.name.as_str());
        let pod = self.find_object("pods", &own).await?.unwrap_or_default();
        let run = pod["metadata"]["labels"][RUN_ID_LABEL].as_str();
        if run.is_none_or(|run| of.is_some_and(|of| of.to_string() != run)) {
            return Ok(false);
        }
        if let Some(claim) = self.terminating_volume_claim(member).await? {
            let message = format!(
                "someone has deleted the PersistentVolumeClaim {claim}, so its volume will be deleted with the last \
                 pod that uses it. Set the volume's reclaim policy to Retain, or copy its data, then delete the pod \
                 {own}"
            );
            return Err(Failure::new(ErrorKind::Conflict, message).before_any_change());
        }
        self.delete_pod(&own).await
    }

    /// The member's `PersistentVolumeClaim`, if it was deleted and only remains because pods still use it.
    pub(super) async fn terminating_volume_claim(
        &self,
        member: &Member,
    ) -> Result<Option<String>, Failure> {
        let Ok(own) = self.volume_claim_name(member) else { return Ok(None) };
        let claim = self.find_object("persistentvolumeclaims", &own).await?.unwrap_or_default();
        Ok(claim["metadata"]["deletionTimestamp"].is_string().then_some(own))
    }
}
