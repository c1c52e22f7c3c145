//! Parses a Node object into the compact form that quorate keeps.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock, Mutex, PoisonError},
};

use jiff::Timestamp;
use serde::Deserialize;
use uuid::Uuid;

use crate::host::identity::parse_id;
use quorate_domain::{
    base::{id::NodeName, time::Time},
    node::{
        conditions::{DEFAULT_REMEDIES, NodeCondition},
        evidence::{Node, NodeReadyCondition, Taint},
        labels::NodeLabels,
        others::is_relevant_annotation,
    },
};

/// The most characters kept of a string. Some kubelets list every volume in a message, and any kubelet can write a
/// megabyte.
const TEXT_MAX: usize = 300;
/// The most addresses kept per node. A cloud machine has a few dozen.
const ADDRESSES_MAX: usize = 256;
/// The most conditions kept per node. The kubelet and node-problem-detector together report about twenty.
const CONDITIONS_MAX: usize = 32;
/// The most labels kept per node. Node Feature Discovery adds about a hundred.
const LABELS_MAX: usize = 1000;
/// The condition types and reasons that healthy nodes report, besides the types in `DEFAULT_REMEDIES`.
const COMMON_CONDITION_TEXTS: &str = "\
    Ready MemoryPressure PIDPressure NetworkUnavailable KubeletUnhealthy ContainerRuntimeUnhealthy KubeletReady \
    KubeletHasSufficientMemory KubeletHasNoDiskPressure KubeletHasSufficientPID NodeStatusUnknown RouteCreated \
    CalicoIsUp CiliumIsUp FlannelIsUp KernelHasNoDeadlock FilesystemIsNotReadOnly NoCorruptDockerOverlay2 \
    NoFrequentContainerdRestart NoFrequentDockerRestart NoFrequentKubeletRestart NoFrequentUnregisterNetDevice \
    XfsHasNotShutDown CperHardwareHasNoFatalError KubeletIsHealthy ContainerRuntimeIsHealthy";
const CONTROL_PLANE_LABELS: [&str; 2] =
    ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
const ZONE_LABELS: [&str; 2] =
    ["topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"];
/// Labels of nodes that cannot or must not run the agent. The agent's `DaemonSet` avoids the same nodes.
const NO_AGENT_LABELS: [(&str, &str); 3] = [
    ("eks.amazonaws.com/compute-type", "fargate"),
    ("quorate.dev/agent", "false"),
    ("type", "virtual-kubelet"),
];

/// The fields of a Node that quorate uses. The rest, mostly its image list, is skipped.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct RawNode {
    pub(super) metadata: RawNodeMeta,
    #[serde(default)]
    spec: RawNodeSpec,
    #[serde(default)]
    status: RawNodeStatus,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RawNodeMeta {
    pub(super) name: String,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    pub(super) resource_version: String,
    creation_timestamp: Option<Timestamp>,
    deletion_timestamp: Option<Timestamp>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct RawNodeSpec {
    #[serde(default)]
    unschedulable: bool,
    taints: Option<Vec<RawTaint>>,
    #[serde(rename = "providerID")]
    provider_id: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct RawTaint {
    key: String,
    effect: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RawNodeStatus {
    conditions: Option<Vec<RawCondition>>,
    addresses: Option<Vec<RawNodeAddress>>,
    node_info: Option<RawNodeInfo>,
    volumes_attached: Option<Vec<RawVolume>>,
}

/// Only the presence of a volume matters.
type RawVolume = serde::de::IgnoredAny;

#[derive(Clone, Debug, Deserialize)]
struct RawCondition {
    r#type: String,
    status: String,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    message: String,
    /// Parsed later, so that one node's unusable time cannot make the whole list unreadable.
    #[serde(rename = "lastTransitionTime")]
    last_transition_time: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
struct RawNodeAddress {
    #[serde(default)]
    r#type: String,
    address: String,
}

#[derive(Clone, Debug, Deserialize)]
struct RawNodeInfo {
    #[serde(rename = "machineID", default)]
    machine_id: String,
    #[serde(rename = "systemUUID", default)]
    system_uuid: String,
    #[serde(rename = "bootID", default)]
    boot_id: String,
    #[serde(rename = "osImage", default)]
    os_image: String,
}

impl RawNode {
    /// Converts to the node's name and its compact form.
    pub(super) fn into_node(self) -> (NodeName, Arc<Node>) {
        let Self { metadata, spec, status } = self;
        let labels = metadata.labels.unwrap_or_default();
        let label = |names: [&str; 2]| names.into_iter().find_map(|name| labels.get(name));
        let marks = metadata.annotations.unwrap_or_default().into_iter();
        let marks = marks.filter(|(key, _)| is_relevant_annotation(key));
        let conditions = status.conditions.unwrap_or_default();
        let ready = conditions.iter().find(|said| said.r#type == "Ready");
        let info = status.node_info.as_ref();
        let taints = spec.taints.into_iter().flatten();
        let taints =
            taints.map(|taint| Taint { key: taint.key.into(), effect: taint.effect.into() });
        let mut addresses = status.addresses.unwrap_or_default();
        addresses.sort_by_key(|one| one.r#type != "InternalIP");
        let node = Node {
            uid: metadata.uid.into(),
            created: Time(metadata.creation_timestamp.map_or(0, Timestamp::as_millisecond)),
            ready: ready.map(RawCondition::to_ready_condition),
            conditions: conditions
                .iter()
                .take(CONDITIONS_MAX)
                .map(RawCondition::to_condition)
                .collect(),
            taints: taints.collect(),
            cordoned: spec.unschedulable,
            deleting: metadata.deletion_timestamp.is_some(),
            has_attached_volumes: status.volumes_attached.is_some_and(|all| !all.is_empty()),
            control_plane: label(CONTROL_PLANE_LABELS).is_some(),
            can_run_agent: can_run_agent(&labels),
            is_locked_down: info.is_some_and(|info| info.os_image.starts_with("Bottlerocket")),
            labels: (labels.len() <= LABELS_MAX).then(|| shared_labels(&labels)),
            zone: label(ZONE_LABELS).map(|zone| zone.as_str().into()),
            machine_id: info.and_then(|info| Uuid::parse_str(&info.machine_id).ok()),
            system_uuid: info.and_then(|info| parse_id(&info.system_uuid)),
            boot_id: info.and_then(|info| parse_id(&info.boot_id)),
            provider_id: spec.provider_id.filter(|id| !id.is_empty()).map(|id| truncate_text(&id)),
            addresses: addresses
                .iter()
                .take(ADDRESSES_MAX)
                .map(|one| truncate_text(&one.address))
                .collect(),
            controller_annotations: marks
                .map(|(key, value)| (key.into(), truncate_text(&value)))
                .collect(),
        };
        (metadata.name.into(), Arc::new(node))
    }
}

impl RawCondition {
    fn holds(&self) -> Option<bool> {
        match self.status.as_str() {
            "True" => Some(true),
            "False" => Some(false),
            _ => None,
        }
    }

    fn to_ready_condition(&self) -> NodeReadyCondition {
        NodeReadyCondition {
            is_true: self.holds(),
            reason: shared_text(&self.reason),
            message: truncate_text(&self.message),
        }
    }

    /// The heartbeat time is left out, so that a node is unchanged by a mere status report.
    fn to_condition(&self) -> NodeCondition {
        let since = self.last_transition_time.as_ref().and_then(|at| at.parse::<Timestamp>().ok());
        NodeCondition {
            name: shared_text(&self.r#type),
            is_true: self.holds(),
            reason: shared_text(&self.reason),
            since: since.map(|at| Time(at.as_millisecond())),
        }
    }
}

/// A condition's type or reason. All nodes share one copy of each common text.
fn shared_text(text: &str) -> Arc<str> {
    static COMMON: LazyLock<BTreeSet<Arc<str>>> = LazyLock::new(|| {
        let problems = DEFAULT_REMEDIES.iter().map(|(name, _)| *name);
        COMMON_CONDITION_TEXTS.split_whitespace().chain(problems).map(Arc::from).collect()
    });
    COMMON.get(text).map_or_else(|| truncate_text(text), Arc::clone)
}

/// A node's labels. Nodes have most keys and values in common, and share one copy of each.
fn shared_labels(labels: &BTreeMap<String, String>) -> NodeLabels {
    /// The texts, and how many there were after those that no node uses were last dropped.
    static POOL: Mutex<(BTreeSet<Arc<str>>, usize)> = Mutex::new((BTreeSet::new(), 0));
    let (texts, in_use) = &mut *POOL.lock().unwrap_or_else(PoisonError::into_inner);
    if texts.len() > 2 * *in_use + LABELS_MAX {
        texts.retain(|text| Arc::strong_count(text) > 1);
        *in_use = texts.len();
    }
    let mut share = |text: &str| {
        texts.get(text).cloned().unwrap_or_else(|| {
            let text: Arc<str> = text.into();
            texts.insert(text.clone());
            text
        })
    };
    labels.iter().map(|(key, value)| (share(key), share(value))).collect()
}

fn can_run_agent(labels: &BTreeMap<String, String>) -> bool {
    let has = |(key, value): &(&str, &str)| labels.get(*key).is_some_and(|found| found == value);
    labels.get("kubernetes.io/os").is_none_or(|os| os == "linux")
        && !NO_AGENT_LABELS.iter().any(has)
}

fn truncate_text(text: &str) -> Arc<str> {
    text.char_indices().nth(TEXT_MAX).map_or(text, |(end, _)| &text[..end]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A Node as a 1.36 kubelet and its controllers write it, without most unused fields.
    const SAMPLE_NODE_JSON: &str = r#"{
      "metadata": {"name": "n1", "uid": "u1", "resourceVersion": "7", "creationTimestamp": "2026-01-02T03:04:05Z",
        "labels": {"topology.kubernetes.io/zone": "a", "node-role.kubernetes.io/control-plane": ""},
        "annotations": {"node.alpha.kubernetes.io/ttl": "0", "weave.works/kured-reboot-in-progress": "x"},
        "managedFields": [{"manager": "kubelet"}]},
      "spec": {"unschedulable": true, "podCIDR": "10.0.0.0/24", "providerID": "kind://n1",
        "taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule", "timeAdded": "2026-01-02T03:04:05Z"}]},
      "status": {"nodeInfo": {"machineID": "0123456789abcdef0123456789abcdef", "kubeletVersion": "v1.36.3"},
        "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "InternalIP", "address": "fd00::1"}],
        "conditions": [{"type": "MemoryPressure", "status": "Unknown"},
          {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown", "message": "Kubelet stopped posting"}],
        "images": [{"names": ["a"], "sizeBytes": 1}]}}"#;

    #[test]
    fn parses_node_fields() {
        let object: RawNode = serde_json::from_str(SAMPLE_NODE_JSON).unwrap();
        let (name, node) = object.into_node();
        assert_eq!(
            (name.as_str(), &*node.uid, node.created),
            ("n1", "u1", Time(1_767_323_045_000))
        );
        assert!(node.cordoned && node.control_plane && !node.deleting);
        let labels = node.labels.as_ref().unwrap();
        assert_eq!(labels.get("node-role.kubernetes.io/control-plane"), Some(""));
        assert_eq!(
            (node.zone.as_deref(), node.provider_id.as_deref()),
            (Some("a"), Some("kind://n1"))
        );
        assert_eq!(
            node.machine_id,
            Some(Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef))
        );
        assert_eq!(
            node.addresses.iter().map(|a| &**a).collect::<Vec<_>>(),
            ["10.0.0.1", "fd00::1"]
        );
        let ready = node.ready.as_ref().unwrap();
        assert_eq!((ready.is_true, &*ready.reason), (None, "NodeStatusUnknown"));
        assert_eq!((node.taints.len(), node.controller_annotations.len()), (1, 1));
        // A newly registered node, with the nulls that some versions write.
        let bare =
            r#"{"metadata": {"name": "n2", "labels": null}, "status": {"conditions": null}}"#;
        let (_, node) = serde_json::from_str::<RawNode>(bare).unwrap().into_node();
        assert!(node.ready.is_none() && node.machine_id.is_none());
    }

    fn node_with_status(status: &serde_json::Value) -> Arc<Node> {
        let object = serde_json::json!({"metadata": {"name": "n1"}, "status": status});
        serde_json::from_value::<RawNode>(object).unwrap().into_node().1
    }

    #[test]
    fn heartbeat_leaves_node_unchanged() {
        let [first, second] = ["2026-01-02T04:00:00Z", "2026-01-02T04:05:00Z"].map(|heartbeat| {
            node_with_status(&serde_json::json!({
                "nodeInfo": {"systemUUID": Uuid::from_u128(1), "bootID": Uuid::from_u128(2)},
                "conditions": [{"type": "KernelDeadlock", "status": "True", "reason": "DockerHung",
                    "lastTransitionTime": "2026-01-02T03:04:05Z", "lastHeartbeatTime": heartbeat}],
            }))
        });
        assert_eq!(first, second);
        let expected = NodeCondition {
            name: "KernelDeadlock".into(),
            is_true: Some(true),
            reason: "DockerHung".into(),
            since: Some(Time(1_767_323_045_000)),
        };
        assert_eq!(first.conditions, [expected]);
        assert!(Arc::ptr_eq(&first.conditions[0].name, &second.conditions[0].name));
        assert_eq!(first.system_uuid, Some(Uuid::from_u128(1)));
        assert_eq!(first.boot_id, Some(Uuid::from_u128(2)));
    }

    #[test]
    fn conditions_are_bounded() {
        let odd = serde_json::json!({"type": "x".repeat(1000), "status": "True", "lastTransitionTime": "never"});
        let mut conditions = vec![odd; 100];
        conditions.push(serde_json::json!({"type": "Ready", "status": "True"}));
        let node = node_with_status(&serde_json::json!({"conditions": conditions}));
        assert_eq!(node.conditions.len(), CONDITIONS_MAX);
        assert_eq!((node.conditions[0].name.len(), node.conditions[0].since), (TEXT_MAX, None));
        assert!(node.ready.is_some());
    }
}
