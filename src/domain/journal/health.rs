//! The health record: which components of a cluster are unhealthy, since when, and why.
//!
//! Only changes are journalled, and an unknown verdict is not a change. The record therefore survives API server
//! outages and restarts. Repair attempts are recorded separately, in the ledgers.

use serde::{Deserialize, Serialize};

use crate::base::{id::NodeName, time::Time};

/// A component of a cluster whose health is tracked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClusterComponent {
    /// The etcd cluster.
    Etcd,
    /// The API servers.
    Api,
    /// One Kubernetes node.
    Node(NodeName),
}

/// The verdict on an unhealthy component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnhealthyVerdict {
    /// The name of the verdict, such as `degraded`.
    pub verdict: String,
    /// A human-readable explanation.
    pub why: String,
}

/// A change in a component's health: it became unhealthy, got a different verdict, or recovered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentHealthChange {
    /// The component that changed.
    #[serde(rename = "part")]
    pub component: ClusterComponent,
    /// The new verdict. `None` if the component recovered or no longer exists.
    #[serde(rename = "ill", default, skip_serializing_if = "Option::is_none")]
    pub unhealthy: Option<UnhealthyVerdict>,
}

/// See [`Record::HealthChanged`](super::record::Record::HealthChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthChanged {
    /// All changes found by one probe.
    pub changes: Vec<ComponentHealthChange>,
}

/// The state of an unhealthy component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnhealthyState {
    /// When the component became unhealthy.
    pub since: Time,
    /// When the verdict last changed, if it has changed since `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "changed")]
    pub verdict_changed_at: Option<Time>,
    /// The last recorded verdict.
    #[serde(rename = "is")]
    pub current: UnhealthyVerdict,
}
