//! Who else is at work on a node: autoscalers, upgraders and other healers leave marks on it.
//!
//! A node with such a mark goes away or comes back by their hand, and is left alone. What they are told when
//! quorate works on a node stands elsewhere.

use super::evidence::Node;

/// Taints that say so by being there.
const TAINTS: &[(&str, &str)] = &[
    ("ToBeDeletedByClusterAutoscaler", "the cluster autoscaler is removing the node"),
    ("karpenter.sh/disrupted", "karpenter is removing the node"),
    ("medik8s.io/drain", "the node maintenance operator is draining the node"),
    ("remediation.medik8s.io/self-node-remediation", "self node remediation is rebooting the node"),
];

/// Annotations that say so by being there, with any value but this one.
const ANNOTATIONS: &[(&str, &str, &str)] = &[
    ("weave.works/kured-reboot-in-progress", "", "kured is rebooting the node"),
    ("machineconfiguration.openshift.io/state", "Done", UPDATED),
    ("karpenter.sh/nodeclaim-termination-timestamp", "", "karpenter is removing the node"),
];

/// What the machine config operator has done to a node and what it is to do: they differ before its state says so.
const CONFIGS: [&str; 2] = [
    "machineconfiguration.openshift.io/currentConfig",
    "machineconfiguration.openshift.io/desiredConfig",
];
const UPDATED: &str = "the machine config operator is updating the node";

/// Whether an annotation is kept of a node: of thousands of nodes they are most of what would be kept.
pub fn is_mark(annotation: &str) -> bool {
    ANNOTATIONS.iter().any(|(key, ..)| *key == annotation) || CONFIGS.contains(&annotation)
}

/// Who is at work on a node, in words.
pub fn at_work(node: &Node) -> Option<&'static str> {
    let has_taint = |key: &str| node.taints.iter().any(|taint| &*taint.key == key);
    let is_marked = |key: &str, idle: &str| {
        node.marks.iter().any(|(name, value)| &**name == key && &**value != idle)
    };
    let taint = TAINTS.iter().find(|(key, _)| has_taint(key)).map(|(_, who)| *who);
    let mark = || ANNOTATIONS.iter().find(|(key, idle, _)| is_marked(key, idle));
    let [current, desired] = CONFIGS
        .map(|key| node.marks.iter().find(|(name, _)| &**name == key).map(|(_, value)| value));
    let is_due = current.zip(desired).is_some_and(|(current, desired)| current != desired);
    taint.or_else(|| mark().map(|(_, _, who)| *who)).or(is_due.then_some(UPDATED))
}
