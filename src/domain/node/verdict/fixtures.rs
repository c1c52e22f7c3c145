//! Sample nodes for tests in this and other modules.

use std::sync::Arc;

use super::super::evidence::{Node, NodeReadyCondition};
use crate::base::time::Time;

/// A ready node that was created at the Unix epoch.
pub fn ready_node() -> Node {
    Node {
        uid: "uid-1".into(),
        created: Time(0),
        ready: ready_condition(Some(true)),
        conditions: Vec::new(),
        taints: Vec::new(),
        cordoned: false,
        deleting: false,
        has_attached_volumes: false,
        control_plane: false,
        can_run_agent: true,
        is_locked_down: false,
        labels: Some(crate::node::labels::NodeLabels::default()),
        zone: None,
        machine_id: None,
        system_uuid: None,
        boot_id: None,
        provider_id: None,
        addresses: Vec::new(),
        controller_annotations: Vec::new(),
    }
}

/// A `Ready` condition with this status and its typical reason and message.
pub fn ready_condition(holds: Option<bool>) -> Option<NodeReadyCondition> {
    let (reason, message) = match holds {
        Some(true) => ("KubeletReady", "kubelet is posting ready status"),
        Some(false) => ("KubeletNotReady", "container runtime network not ready"),
        None => ("NodeStatusUnknown", "Kubelet stopped posting node status."),
    };
    Some(NodeReadyCondition {
        is_true: holds,
        reason: Arc::from(reason),
        message: Arc::from(message),
    })
}
