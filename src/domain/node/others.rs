//! Detects autoscalers, upgraders and other remediation controllers by the taints and annotations that they put on a
//! node.
//!
//! Such a controller may take the node down on purpose, so quorate leaves the node alone. The marks that quorate itself
//! sets are defined elsewhere.

use super::evidence::Node;

/// The label of the nodes that Karpenter manages.
pub const KARPENTER_POOL_LABEL: &str = "karpenter.sh/nodepool";

/// The taint by which a cloud provider reports that the machine is off.
pub const CLOUD_SHUTDOWN_TAINT: &str = "node.cloudprovider.kubernetes.io/shutdown";

/// Taints that show another controller at work, each with an explanation. They include those that the shipped alert
/// rules exempt.
const CONTROLLER_TAINTS: &[(&str, &str)] = &[
    ("ToBeDeletedByClusterAutoscaler", "the cluster autoscaler is removing the node"),
    ("karpenter.sh/disrupted", "karpenter is removing the node"),
    ("karpenter.sh/rebooting", "karpenter is rebooting the node"),
    ("cloud.google.com/impending-node-termination", "the cloud is reclaiming the node"),
    ("aws-node-termination-handler/spot-itn", "the cloud is reclaiming the node"),
    ("medik8s.io/drain", "the node maintenance operator is draining the node"),
    ("remediation.medik8s.io/self-node-remediation", "self node remediation is rebooting the node"),
];

/// Annotations that show another controller at work, as `(key, idle value, explanation)`. Any other value means busy.
const CONTROLLER_ANNOTATIONS: &[(&str, &str, &str)] = &[
    ("weave.works/kured-reboot-in-progress", "", "kured is rebooting the node"),
    ("machineconfiguration.openshift.io/state", "Done", MACHINE_CONFIG_UPDATE_REASON),
    ("karpenter.sh/nodeclaim-termination-timestamp", "", "karpenter is removing the node"),
];

/// The machine config operator's current and desired configuration. They differ before its `state` annotation changes.
const MACHINE_CONFIG_ANNOTATIONS: [&str; 2] = [
    "machineconfiguration.openshift.io/currentConfig",
    "machineconfiguration.openshift.io/desiredConfig",
];
const MACHINE_CONFIG_UPDATE_REASON: &str = "the machine config operator is updating the node";

/// Whether quorate needs this annotation. Others are dropped, because they would dominate memory use with thousands of
/// nodes.
pub fn is_relevant_annotation(annotation: &str) -> bool {
    CONTROLLER_ANNOTATIONS.iter().any(|(key, ..)| *key == annotation)
        || MACHINE_CONFIG_ANNOTATIONS.contains(&annotation)
}

/// Describes the work that another controller is doing on the node, if any.
pub fn other_controller_activity(node: &Node) -> Option<&'static str> {
    let has_taint = |key: &str| node.taints.iter().any(|taint| &*taint.key == key);
    let is_marked = |key: &str, idle: &str| {
        node.controller_annotations.iter().any(|(name, value)| &**name == key && &**value != idle)
    };
    let taint =
        CONTROLLER_TAINTS.iter().find(|(key, _)| has_taint(key)).map(|(_, activity)| *activity);
    let mark = || CONTROLLER_ANNOTATIONS.iter().find(|(key, idle, _)| is_marked(key, idle));
    let [current, desired] = MACHINE_CONFIG_ANNOTATIONS.map(|key| {
        node.controller_annotations.iter().find(|(name, _)| &**name == key).map(|(_, value)| value)
    });
    let is_config_update_due =
        current.zip(desired).is_some_and(|(current, desired)| current != desired);
    taint
        .or_else(|| mark().map(|(_, _, activity)| *activity))
        .or(is_config_update_due.then_some(MACHINE_CONFIG_UPDATE_REASON))
}

/// Whether the cloud reports the node's machine as off, its kubelet does not report, and no volume is attached to it.
pub(crate) fn is_stopped_without_volumes(node: &Node) -> bool {
    node.taints.iter().any(|taint| &*taint.key == CLOUD_SHUTDOWN_TAINT)
        && node.ready.as_ref().is_none_or(|ready| ready.is_true.is_none())
        && !node.has_attached_volumes
}
