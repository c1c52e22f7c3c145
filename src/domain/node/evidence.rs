//! Nodes and their leases, as read from the API server.

use std::{sync::Arc, time::Duration};

use uuid::Uuid;

use crate::{
    base::{id::NodeName, shared::SharedMap, time::Time},
    etcd::probe::reading::Reading,
};

/// The fields of a Kubernetes node that quorate uses. They take under 1 KB, where a full object takes 20 KB.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Node {
    /// The UID, which distinguishes nodes that reuse a name.
    pub uid: Arc<str>,
    /// The creation time, by the API server's clock.
    pub created: Time,
    /// The `Ready` condition, or `None` if it was never posted.
    pub ready: Option<NodeReadyCondition>,
    /// All conditions, including `Ready`.
    pub conditions: Vec<super::conditions::NodeCondition>,
    /// The node's taints.
    pub taints: Vec<Taint>,
    /// Whether the node is marked unschedulable.
    pub cordoned: bool,
    /// Whether the node is being deleted.
    pub deleting: bool,
    /// Whether any volume is attached to the node.
    pub has_attached_volumes: bool,
    /// Whether this is a control plane node.
    pub control_plane: bool,
    /// Whether quorate's agent can run on the node: it runs Linux, and no label excludes it.
    pub can_run_agent: bool,
    /// Whether the operating system keeps the agent from restarting anything, as Bottlerocket does.
    pub is_locked_down: bool,
    /// The node's labels. `None` if there are too many to keep.
    pub labels: Option<super::labels::NodeLabels>,
    /// The node's availability zone.
    pub zone: Option<Arc<str>>,
    /// The ID of the machine that the node runs on.
    pub machine_id: Option<Uuid>,
    /// The system UUID that the machine's firmware reports.
    pub system_uuid: Option<Uuid>,
    /// The kernel's boot ID, which changes at every boot.
    pub boot_id: Option<Uuid>,
    /// The node's `spec.providerID`.
    pub provider_id: Option<Arc<str>>,
    /// Its addresses and host names, internal IP addresses first.
    pub addresses: Vec<Arc<str>>,
    /// The annotations that show another controller working on the node (see [`others`](super::others)).
    pub controller_annotations: Vec<(Arc<str>, Arc<str>)>,
}

/// A node's `Ready` condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReadyCondition {
    /// Whether the status is `True`. `None` is `Unknown`: the node controller has not heard from the kubelet.
    pub is_true: Option<bool>,
    /// The machine-readable reason, such as `KubeletNotReady`.
    pub reason: Arc<str>,
    /// The human-readable message.
    pub message: Arc<str>,
}

/// A node taint, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taint {
    /// The taint's key.
    pub key: Arc<str>,
    /// `NoSchedule`, `PreferNoSchedule` or `NoExecute`.
    pub effect: Arc<str>,
}

/// The pods, as `namespace/name`, that cannot move while their node is unreachable.
pub type StuckPods = Arc<[Arc<str>]>;

/// The pods of an unreachable node.
#[derive(Clone, Debug)]
pub struct NodePods {
    /// Those that the out-of-service taint would free.
    pub stuck: StuckPods,
    /// Whether any has not finished, and is neither a static pod nor that of a `DaemonSet`.
    pub has_workload: bool,
}

/// All nodes by name. Clones share unchanged entries.
pub type Nodes = SharedMap<NodeName, Arc<Node>>;

/// A node's lease, which its kubelet renews every few seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The node's name.
    pub node: NodeName,
    /// A digest of the last renewal time. That time comes from the node's clock, so it is only compared for equality
    /// with earlier values.
    pub renewal_digest: i64,
    /// The lease duration.
    pub duration: Duration,
}

/// The results of one probe of a cluster's nodes.
#[derive(Clone, Debug)]
pub struct NodesEvidence {
    /// All nodes, if their current state is known.
    pub nodes: Reading<Nodes>,
    /// All node leases, or `None` if this probe did not need them.
    pub leases: Option<Reading<Vec<Lease>>>,
}
