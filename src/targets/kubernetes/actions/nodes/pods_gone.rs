//! `kubernetes.await_pods_gone` waits until Kubernetes has cleared a node that has the out-of-service taint.
//!
//! The machine must stay off until then, or its kubelet could start the pods again and mount their volumes.

use std::{collections::BTreeSet, time::Duration};

use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};

use super::subject::{
    FetchedObject, MIRROR_ANNOTATION, annotation, display_object_name, node_arg, uid_arg,
};
use crate::{
    dispatch::{
        action::{Action, ActionContext, done_without_output},
        deadline,
    },
    kubernetes::api::list_paginated,
};
use quorate_domain::{
    base::text,
    host::machines::OUT_OF_SERVICE_TAINT,
    node::evidence::NodePods,
    rules::action::{ActionSpec, CallSuccess, ErrorKind, Failure, RequiredRbacRule, Role},
};

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long before the deadline to stop waiting, so that the failure can name what is left.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);
/// The most objects that a failure names.
const NAMES_MAX: usize = 5;
/// The API cannot filter these by node, so the whole cluster's are listed.
const ATTACHMENTS_PATH: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const PAGE_SIZE: u32 = 500;
const REQUIRED_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["get"]),
    RequiredRbacRule::new("", "pods", &["list"]),
    RequiredRbacRule::new("storage.k8s.io", "volumeattachments", &["list"]),
];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.await_pods_gone",
        "Waits until the pods that do not tolerate a node's out-of-service taint are gone, and their volumes \
         are detached. Fails if any remain and the node does not have that taint.",
    )
    .with_args(vec![node_arg(), uid_arg()])
    .with_timeout(DEFAULT_TIMEOUT)
    .with_role(Role::AwaitPodsGone)
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, await_pods_gone)
}

async fn await_pods_gone(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let left = deadline::effect_time_remaining().unwrap_or(DEFAULT_TIMEOUT);
    let mut last_seen = "The API server did not answer.".to_owned();
    let wait = wait_until_cleared(on, &mut last_seen);
    let result = timeout(left.saturating_sub(DEADLINE_MARGIN), wait).await;
    result.unwrap_or_else(|_| {
        let node = on.call.text("node").unwrap_or_default();
        let message = format!("Kubernetes did not clear {node} in time. {last_seen}");
        Err(Failure::new(ErrorKind::Timeout, message))
    })?;
    Ok(done_without_output(false))
}

/// What a node still holds.
#[derive(Debug, PartialEq, Eq)]
enum Remains {
    Nothing,
    /// Only attachments that can belong to the pods that stay.
    ExpectedAttachments,
    /// These objects have yet to go.
    Pending(Vec<String>),
}

/// Polls the node until it is cleared. `last_seen` describes the last poll.
async fn wait_until_cleared(on: ActionContext<'_>, last_seen: &mut String) -> Result<(), Failure> {
    let mut was_expected = false;
    loop {
        let remains = read_remains(on).await;
        let is_expected = remains == Ok(Remains::ExpectedAttachments);
        *last_seen = match remains {
            Ok(Remains::Nothing) => return Ok(()),
            // Look twice, because the detach of a pod's volume starts a moment after the pod is deleted.
            Ok(Remains::ExpectedAttachments) if was_expected => return Ok(()),
            Ok(Remains::ExpectedAttachments) => "Volumes are still attached.".to_owned(),
            Ok(Remains::Pending(names)) => describe_pending(names),
            Err(failure) if failure.may_be_transient() => text::sentence(&failure.message),
            Err(failure) => return Err(failure),
        };
        was_expected = is_expected;
        sleep(POLL_INTERVAL).await;
    }
}

fn describe_pending(mut names: Vec<String>) -> String {
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX).len();
        names.push(format!("{others} more"));
    }
    format!(
        "Still there: {}. Check their finalizers, the controller manager and the CSI driver.",
        text::list(names)
    )
}

async fn read_remains(on: ActionContext<'_>) -> Result<Remains, Failure> {
    let node = FetchedObject::read_node(on).await?;
    let name = node.name();
    let taints: Vec<&Json> = items(&node.object["spec"]["taints"])
        .iter()
        .filter(|taint| taint["key"] == OUT_OF_SERVICE_TAINT)
        .collect();
    if !taints.is_empty() {
        return list_remains(on, &node, &taints).await;
    }
    // A resumed run repeats this step, possibly after the pods have gone and the taint was removed.
    // So check whether the taint, with its usual value and effect, would still remove anything.
    let remains = list_remains(on, &node, &[&standard_taint()]).await?;
    if matches!(remains, Remains::Pending(_)) {
        let message = format!(
            "{name} does not have the taint {OUT_OF_SERVICE_TAINT}, so its pods are not deleted. Check who removed it"
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    Ok(remains)
}

fn standard_taint() -> Json {
    json!({"key": OUT_OF_SERVICE_TAINT, "value": "nodeshutdown", "effect": "NoExecute"})
}

/// Finds the pods that could run elsewhere, which those of a `DaemonSet` cannot.
pub(in crate::kubernetes) fn classify_pods(pods: &[Json]) -> NodePods {
    let taint = standard_taint();
    let is_daemon = |pod: &Json| {
        items(&pod["metadata"]["ownerReferences"]).iter().any(|owner| owner["kind"] == "DaemonSet")
    };
    let workload: Vec<_> = pods.iter().filter(|pod| is_movable(pod) && !is_daemon(pod)).collect();
    let stuck = workload.iter().filter(|pod| must_leave(pod, &[&taint]));
    let name =
        |pod: &Json| ["namespace", "name"].map(|key| text_field(&pod["metadata"], key)).join("/");
    NodePods {
        stuck: stuck.map(|pod| name(pod).into()).collect(),
        has_workload: !workload.is_empty(),
    }
}

/// Lists the node's pods and volume attachments that these taints have yet to remove.
async fn list_remains(
    on: ActionContext<'_>,
    node: &FetchedObject,
    taints: &[&Json],
) -> Result<Remains, Failure> {
    let name = node.name();
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{name}");
    let pods = node.server.list(&path).await?;
    let leaving: Vec<String> = pods
        .iter()
        .filter(|pod| must_leave(pod, taints))
        .map(|pod| display_object_name("Pod", pod))
        .collect();
    if !leaving.is_empty() {
        return Ok(Remains::Pending(leaving));
    }
    let mut attachments = Vec::new();
    let keep = |attachment: VolumeAttachment| {
        if attachment.spec.node_name == name {
            attachments.push(attachment.metadata);
        }
    };
    let limit = on.cluster.probe_timeout;
    list_paginated(&node.server.client, ATTACHMENTS_PATH, PAGE_SIZE, limit, keep)
        .await
        .map_err(|failure| failure.to_failure("cannot list volumeattachments"))?;
    Ok(remaining_attachments(&attachments, &pods))
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or_default(Vec::as_slice)
}

fn is_finished(pod: &Json) -> bool {
    matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))
}

fn is_movable(pod: &Json) -> bool {
    annotation(pod, MIRROR_ANNOTATION).is_none() && !is_finished(pod)
}

fn must_leave(pod: &Json, taints: &[&Json]) -> bool {
    is_movable(pod) && !taints.iter().all(|taint| tolerates_forever(pod, taint))
}

/// Whether the pod tolerates the taint without a time limit. As in Kubernetes, the first matching toleration applies.
fn tolerates_forever(pod: &Json, taint: &Json) -> bool {
    let matching = items(&pod["spec"]["tolerations"]).iter().find(|toleration| {
        let is_equal = |field: &str| text_field(toleration, field) == text_field(taint, field);
        let covers = |field: &str| text_field(toleration, field).is_empty() || is_equal(field);
        covers("key")
            && covers("effect")
            && (toleration["operator"] == "Exists" || is_equal("value"))
    });
    matching.is_some_and(|toleration| toleration["tolerationSeconds"].is_null())
}

fn text_field<'o>(object: &'o Json, field: &str) -> &'o str {
    object[field].as_str().unwrap_or_default()
}

#[derive(Debug, Deserialize)]
struct VolumeAttachment {
    metadata: AttachmentMeta,
    spec: AttachmentSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AttachmentMeta {
    name: String,
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AttachmentSpec {
    node_name: String,
}

/// Judges a node's attachments once only the pods that stay are left.
///
/// Matching an attachment to a pod would need permission to read every claim. Instead, one attachment may remain for
/// each claim of those pods, provided that none is being detached.
fn remaining_attachments(attachments: &[AttachmentMeta], pods: &[Json]) -> Remains {
    if attachments.is_empty() {
        return Remains::Nothing;
    }
    let has_excess = attachments.len() > count_claims(pods);
    let pending: Vec<String> = attachments
        .iter()
        .filter(|attachment| has_excess || attachment.deletion_timestamp.is_some())
        .map(|attachment| format!("VolumeAttachment {}", attachment.name))
        .collect();
    if pending.is_empty() { Remains::ExpectedAttachments } else { Remains::Pending(pending) }
}

/// The number of distinct claims that these pods keep in use.
fn count_claims(pods: &[Json]) -> usize {
    let is_live = |pod: &&Json| !is_finished(pod) && pod["metadata"]["deletionTimestamp"].is_null();
    let mut claims = BTreeSet::new();
    for pod in pods.iter().filter(is_live) {
        let [namespace, name] = ["namespace", "name"].map(|key| text_field(&pod["metadata"], key));
        for volume in items(&pod["spec"]["volumes"]) {
            if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
                claims.insert(format!("{namespace}/{claim}"));
            } else if volume["ephemeral"].is_object() {
                claims.insert(format!("{namespace}/{name}-{}", text_field(volume, "name")));
            }
        }
    }
    claims.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_lasting_tolerations_keep_pods() {
        let key = OUT_OF_SERVICE_TAINT;
        let taint = json!({"key": key, "value": "nodeshutdown", "effect": "NoExecute"});
        for (toleration, leaves) in [
            (json!({"operator": "Exists"}), false),
            (json!({"key": key, "value": "nodeshutdown", "effect": "NoExecute"}), false),
            (json!({"key": key, "value": "other"}), true),
            (json!({"key": key, "operator": "Exists", "tolerationSeconds": 60}), true),
            (json!({"operator": "Exists", "effect": "NoSchedule"}), true),
            (json!({"key": "node.kubernetes.io/unreachable", "operator": "Exists"}), true),
        ] {
            let pod = json!({"spec": {"tolerations": [toleration]}});
            assert_eq!(must_leave(&pod, &[&taint]), leaves, "{pod}");
        }
    }

    #[test]
    fn mirror_and_finished_pods_stay() {
        let taint = json!({"key": OUT_OF_SERVICE_TAINT, "effect": "NoExecute"});
        let pods = [
            json!({"metadata": {"annotations": {MIRROR_ANNOTATION: "x"}}}),
            json!({"status": {"phase": "Failed"}}),
            json!({"status": {"phase": "Running"}}),
        ];
        assert_eq!(pods.map(|pod| must_leave(&pod, &[&taint])), [false, false, true]);
    }

    #[test]
    fn staying_pods_keep_their_attachments() {
        let attached = |name: &str| AttachmentMeta { name: name.into(), deletion_timestamp: None };
        let pod = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "c"}}]}});
        let pods = [pod.clone(), pod];
        assert_eq!(remaining_attachments(&[], &pods), Remains::Nothing);
        assert_eq!(remaining_attachments(&[attached("a")], &pods), Remains::ExpectedAttachments);
        let pending = Remains::Pending(vec!["VolumeAttachment a".into()]);
        assert_eq!(remaining_attachments(&[attached("a")], &[]), pending);
        let detaching = AttachmentMeta { deletion_timestamp: Some("x".into()), ..attached("a") };
        assert_eq!(remaining_attachments(&[detaching], &pods), pending);
        let both = remaining_attachments(&[attached("a"), attached("b")], &pods);
        assert!(matches!(both, Remains::Pending(_)), "two pods share one claim");
    }
}
