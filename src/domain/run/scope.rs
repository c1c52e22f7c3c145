//! What a run may change: its locks, and the nodes that it may disrupt. Both are derived from the plan when the run is
//! created, and stored with it.

use std::{collections::BTreeSet, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use super::{plan::Plan, state::Run};
use crate::{
    base::{
        id::{HostName, NodeName},
        time::Time,
    },
    rules::{
        action::ChangeScope,
        playbook::model::{ActionCall, StepKind},
    },
};

/// A part of a cluster that only one run at a time may change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lock {
    /// The whole cluster. It conflicts with every other lock.
    Cluster,
    /// etcd, the API servers and their hosts.
    ControlPlane,
    /// One Kubernetes node.
    Node(NodeName),
    /// One host.
    Host(HostName),
    /// The subject of a `custom` response, identified by its labels.
    Subject(Vec<(String, String)>),
    /// Shared by all `host` and `custom` responses that have no `concurrency`, so that they run one at a time.
    Serial,
}

impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the whole cluster"),
            Self::ControlPlane => f.write_str("the control plane"),
            Self::Serial => f.write_str("the turn of responses without `concurrency`"),
            Self::Node(name) => write!(f, "node {name}"),
            Self::Host(name) => write!(f, "host {name}"),
            Self::Subject(labels) => {
                f.write_str("the subject")?;
                labels.iter().try_for_each(|(name, value)| write!(f, " {name}={value:?}"))
            }
        }
    }
}

/// The locks that a run needs, and the nodes that it may disrupt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunScope {
    /// The locks. Empty if the run only reads. They include the control plane whenever the run may touch etcd, even if
    /// it also locks the whole cluster.
    pub locks: BTreeSet<Lock>,
    /// The nodes that the run may cordon, taint, drain or delete.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub disrupts: BTreeSet<NodeName>,
    /// Whether quorate returns the run's node to service afterwards. False for a run that an earlier version started.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "returns_node")]
    pub returns_node_to_service: bool,
}

impl Default for RunScope {
    /// The scope of a run whose targets are unknown, such as one that quorate 0.2.0 started.
    fn default() -> Self {
        Self {
            locks: [Lock::Cluster, Lock::ControlPlane].into(),
            disrupts: BTreeSet::new(),
            returns_node_to_service: false,
        }
    }
}

impl RunScope {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the run may change etcd, an API server or one of their hosts.
    pub fn includes_control_plane(&self) -> bool {
        self.locks.contains(&Lock::ControlPlane)
    }

    /// Whether the run needs the cluster to itself.
    pub fn is_exclusive(&self) -> bool {
        self.locks.contains(&Lock::Cluster)
    }

    /// Whether the run locks the whole cluster or the control plane.
    pub fn locks_cluster_or_control_plane(&self) -> bool {
        self.is_exclusive() || self.includes_control_plane()
    }

    /// A lock of this scope that keeps a run with the scope `other` from starting.
    pub fn conflicting_lock(&self, other: &Self) -> Option<&Lock> {
        let either_locks_cluster = self.is_exclusive() || other.is_exclusive();
        self.locks.iter().find(|lock| {
            (either_locks_cluster && !other.locks.is_empty()) || other.locks.contains(lock)
        })
    }
}

impl ActionCall {
    /// Whether the call needs its run's locks. Reading does not, and nor do notifications and silences.
    pub(crate) fn needs_lock(&self) -> bool {
        self.traits.changes != ChangeScope::Nothing && !self.traits.only_affects_notifications
    }
}

impl Plan {
    /// The hosts that the run locks.
    pub(crate) fn locked_hosts(&self) -> impl Iterator<Item = &HostName> {
        self.scope.locks.iter().filter_map(|lock| match lock {
            Lock::Host(host) => Some(host),
            Lock::Cluster
            | Lock::ControlPlane
            | Lock::Node(_)
            | Lock::Subject(_)
            | Lock::Serial => None,
        })
    }
}

impl Run {
    /// Whether the run has started a step that needs its locks, or whose `undo` or `finally` needs them. From then on,
    /// it keeps its locks until it ends.
    pub(crate) fn has_used_locks(&self) -> bool {
        let started = self.steps.iter().filter(|(_, state)| state.started);
        started.filter_map(|(path, _)| self.plan.step(path)).any(|step| {
            matches!(&step.kind, StepKind::Action(call) if call.needs_lock())
                || step.undo.iter().chain(&step.finally).any(|entry| entry.call.needs_lock())
        })
    }

    /// When a run that waits for its locks was approved, or else started.
    pub(crate) fn queued_since(&self) -> Time {
        self.approval.as_ref().map_or(self.started_at, |approval| approval.at)
    }

    /// The time between the run's start and its first step, and between its approval and the step that acted on it. The
    /// run spent that time in the queue, so it does not count against its timeout.
    pub(crate) fn queued_time(&self, now: Time) -> Duration {
        let first_step = self.steps.values().map(|state| state.started_at).min();
        let approved_request = self.approval_request.as_ref().zip(self.approval.as_ref());
        let after_approval = approved_request.map_or(Duration::ZERO, |((path, _), approval)| {
            self.steps.get(path).map_or(now, |state| state.started_at).since(approval.at)
        });
        let began = first_step.unwrap_or(now);
        // If the first step is the one that requested approval, its wait is already part of the other two times.
        let is_after_request = self.approval.as_ref().is_some_and(|approval| approval.at <= began);
        after_approval
            + if is_after_request { Duration::ZERO } else { began.since(self.started_at) }
    }

    /// Whether the run cannot continue without an operator: it is parked, or waits for approval.
    pub fn waits_for_operator(&self) -> bool {
        self.parked.is_some() || self.is_awaiting_approval()
    }
}
