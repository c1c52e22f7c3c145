//! Sorts a node's pods into those to evict, those that stay and those that need approval.
//!
//! The rules are those of `kubectl drain`, in its order.

use std::{collections::BTreeSet, time::Duration};

use serde::Deserialize;

use super::own_pod;
use crate::kubernetes::actions::nodes::subject::MIRROR_ANNOTATION;

/// The fields of a pod that a drain needs.
#[derive(Clone, Debug, Deserialize)]
pub(in crate::kubernetes::actions) struct DrainPod {
    pub(in crate::kubernetes::actions) metadata: DrainPodMeta,
    #[serde(default)]
    spec: DrainPodSpec,
    #[serde(default)]
    status: DrainPodStatus,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::kubernetes::actions) struct DrainPodMeta {
    pub(in crate::kubernetes::actions) namespace: String,
    pub(in crate::kubernetes::actions) name: String,
    pub(in crate::kubernetes::actions) uid: String,
    deletion_timestamp: Option<String>,
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
    #[serde(default)]
    owner_references: Vec<PodOwnerReference>,
}

#[derive(Clone, Debug, Deserialize)]
struct PodOwnerReference {
    kind: String,
    name: String,
    #[serde(default)]
    controller: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct DrainPodSpec {
    #[serde(default)]
    volumes: Vec<DrainPodVolume>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DrainPodVolume {
    empty_dir: Option<serde_json::Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct DrainPodStatus {
    #[serde(default)]
    phase: String,
}

/// What a drain does with a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::kubernetes::actions) enum DrainDecision {
    /// The pod is evicted.
    Goes,
    /// The pod is left on the node.
    Stays,
    /// The pod blocks the whole drain until it is allowed. Holds the `allow` value needed and the reason.
    NeedsWord(&'static str, &'static str),
}

/// The values of the `allow` argument.
pub(super) const ALLOW_VALUES: &[&str] = &["unmanaged", "emptydir"];
const ALLOW_UNMANAGED: &str = ALLOW_VALUES[0];
const ALLOW_EMPTYDIR: &str = ALLOW_VALUES[1];

impl DrainPod {
    /// `namespace/name`.
    pub(in crate::kubernetes::actions) fn namespaced_name(&self) -> String {
        format!("{}/{}", self.metadata.namespace, self.metadata.name)
    }

    /// Whether the pod is terminating.
    pub(super) fn is_terminating(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Whether the pod's grace period ended minutes ago, by when a working kubelet would have killed it.
    ///
    /// `told` is how long ago this drain evicted the pod, if it did. It guards against a local clock that is ahead of
    /// the API server's.
    pub(super) fn is_termination_overdue(
        &self,
        now: jiff::Timestamp,
        told: Option<Duration>,
    ) -> bool {
        let due = self.metadata.deletion_timestamp.as_ref().and_then(|at| at.parse().ok());
        due.is_some_and(|due| now.duration_since(due).as_mins() >= 2)
            && told.is_none_or(|ago| ago >= Duration::from_mins(2))
    }

    /// The namespace and name of the pod's `DaemonSet`.
    pub(super) fn daemon_set(&self) -> Option<(&str, &str)> {
        let owner = self.controller().filter(|owner| owner.kind == "DaemonSet")?;
        Some((&self.metadata.namespace, &owner.name))
    }

    fn controller(&self) -> Option<&PodOwnerReference> {
        self.metadata.owner_references.iter().find(|owner| owner.controller)
    }

    fn is_finished(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    /// Decides what a drain does with the pod, given the `allow` values and the `DaemonSet`s that exist.
    pub(super) fn drain_decision(
        &self,
        words: &[&str],
        daemon_sets: &BTreeSet<(&str, &str)>,
    ) -> DrainDecision {
        let said = |word: &&str| words.contains(word);
        if let Some(owner) = self.daemon_set().filter(|_| !self.is_finished()) {
            if daemon_sets.contains(&owner) {
                return DrainDecision::Stays;
            }
            if !said(&ALLOW_UNMANAGED) && !self.is_terminating() {
                return DrainDecision::NeedsWord(
                    ALLOW_UNMANAGED,
                    "its DaemonSet is gone, so it is not recreated",
                );
            }
        }
        if self.metadata.annotations.contains_key(MIRROR_ANNOTATION)
            || own_pod::has_uid(&self.metadata.uid)
        {
            return DrainDecision::Stays;
        }
        self.eviction_decision(words)
    }

    /// Decides whether the pod may be evicted, given the `allow` values.
    pub(super) fn eviction_decision(&self, words: &[&str]) -> DrainDecision {
        let said = |word: &&str| words.contains(word);
        // A Terminating pod is already being deleted, so evicting it loses nothing more.
        if self.is_finished() || self.is_terminating() {
            return DrainDecision::Goes;
        }
        if self.spec.volumes.iter().any(|volume| volume.empty_dir.is_some())
            && !said(&ALLOW_EMPTYDIR)
        {
            return DrainDecision::NeedsWord(ALLOW_EMPTYDIR, "its emptyDir data is deleted");
        }
        if self.controller().is_none() && !said(&ALLOW_UNMANAGED) {
            return DrainDecision::NeedsWord(
                ALLOW_UNMANAGED,
                "it has no controller, so it is not recreated",
            );
        }
        DrainDecision::Goes
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn pod_with_changes(changes: &Json) -> DrainPod {
        let mut pod = json!({
            "metadata": {"namespace": "a", "name": "p", "uid": "u", "ownerReferences":
                [{"kind": "ReplicaSet", "name": "r", "controller": true}]},
            "status": {"phase": "Running"},
        });
        for (key, value) in changes.as_object().unwrap() {
            for (field, value) in value.as_object().unwrap() {
                pod[key][field] = value.clone();
            }
        }
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn pod_is_overdue_after_two_minutes() {
        let ending =
            pod_with_changes(&json!({"metadata": {"deletionTimestamp": "2026-01-02T03:00:00Z"}}));
        let at = |minute: u8| format!("2026-01-02T03:0{minute}:00Z").parse().unwrap();
        assert!(
            !ending.is_termination_overdue(at(1), None)
                && ending.is_termination_overdue(at(2), None)
        );
        assert!(!pod_with_changes(&json!({})).is_termination_overdue(at(9), None));
        assert!(
            !ending.is_termination_overdue(at(9), Some(Duration::from_secs(14))),
            "our clock is ahead"
        );
    }

    #[track_caller]
    fn assert_drain_decision(changes: &Json, words: &[&str], fate: &DrainDecision) {
        let (known, pod) = (BTreeSet::from([("a", "d")]), pod_with_changes(changes));
        assert_eq!(&pod.drain_decision(words, &known), fate, "{pod:?}");
    }

    /// Covers each rule of `kubectl drain`.
    /// Covers requirement A22 (tests/README.md).
    #[test]
    fn pod_fate_matches_kubectl_drain() {
        let of = |kind: &str, name: &str| {
            let owner = json!({"kind": kind, "name": name, "controller": true});
            json!({"metadata": {"ownerReferences": [owner]}})
        };
        let needs = |word: &str| {
            let word = ALLOW_VALUES.iter().find(|known| **known == word).unwrap();
            move |fate: &DrainDecision| matches!(fate, DrainDecision::NeedsWord(said, _) if said == word)
        };
        let fate = |changes: &Json, words: &[&str]| {
            pod_with_changes(changes).drain_decision(words, &BTreeSet::new())
        };
        assert_drain_decision(&json!({}), &[], &DrainDecision::Goes);
        assert_drain_decision(&of("DaemonSet", "d"), &["unmanaged"], &DrainDecision::Stays);
        assert_drain_decision(&of("DaemonSet", "gone"), &["unmanaged"], &DrainDecision::Goes);
        assert!(needs("unmanaged")(&fate(&of("DaemonSet", "gone"), &[])));
        let mut done = of("DaemonSet", "d");
        done["status"] = json!({"phase": "Succeeded"});
        assert_drain_decision(&done, &[], &DrainDecision::Goes);
        let mirror =
            json!({"metadata": {"annotations": {MIRROR_ANNOTATION: "x"}, "ownerReferences": []}});
        assert_drain_decision(&mirror, &[], &DrainDecision::Stays);
        let bare = json!({"metadata": {"ownerReferences": []}});
        assert!(needs("unmanaged")(&fate(&bare, &["emptydir"])));
        assert_drain_decision(&bare, &["unmanaged"], &DrainDecision::Goes);
        let local = json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}});
        assert!(needs("emptydir")(&fate(&local, &["unmanaged"])));
        assert_drain_decision(&local, &["emptydir"], &DrainDecision::Goes);
        let finished = json!({"metadata": {"ownerReferences": []}, "status": {"phase": "Failed"},
            "spec": {"volumes": [{"emptyDir": {"medium": "Memory"}}]}});
        assert_drain_decision(&finished, &[], &DrainDecision::Goes);
        let terminating = json!({"spec": {"volumes": [{"emptyDir": {}}]},
            "metadata": {"ownerReferences": [], "deletionTimestamp": "2026-01-02T03:00:00Z"}});
        assert_drain_decision(&terminating, &[], &DrainDecision::Goes);
    }
}
