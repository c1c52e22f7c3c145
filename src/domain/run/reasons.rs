//! Why a run requests approval.

use serde::{Deserialize, Serialize};

use crate::base::{id::MemberName, text};

/// What makes an approval necessary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalCause {
    /// A guard objects, such as the loss budget.
    Guard,
    /// The disruption budget is used up, or the circuit breaker is open.
    Budget,
    /// A power action may reach the wrong machine, or one that is off on purpose.
    Power,
    /// A defragmentation is risky.
    Defragmentation,
    /// The members may have been stopped on purpose.
    Stopped,
    /// The monitoring is down.
    Monitoring,
    /// An Alertmanager silence may cover the incident's alerts.
    Silence,
    /// The alert may be about another cluster.
    AlertOrigin,
    /// The repair affects a member that `etcd.members` does not list.
    Discovered,
    /// A backup has newer data than the survivor.
    NewerBackup,
    /// An operator has denied an earlier request.
    Denial,
    /// An earlier release stored only the explanation.
    Unrecorded,
}

/// One reason for an approval request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovalReason {
    /// Its kind.
    pub cause: ApprovalCause,
    /// The explanation.
    pub text: String,
}

impl ApprovalReason {
    /// The reasons among these checks that have an explanation.
    pub fn collect(checks: impl IntoIterator<Item = (ApprovalCause, Option<String>)>) -> Vec<Self> {
        checks.into_iter().filter_map(|(cause, text)| Some(Self { cause, text: text? })).collect()
    }

    /// The explanations as one paragraph. `None` if there are no reasons.
    pub fn describe_all(reasons: &[Self]) -> Option<String> {
        text::paragraph(reasons.iter().map(|reason| &reason.text))
    }
}

/// Why a guard objects to the repair of a node. An approval waives the objections that its request showed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum NodeObjection {
    /// The node is excluded from repairs.
    Excluded {
        /// What excludes it, such as a cordon.
        by: String,
    },
    /// The node has a problem, but someone else is working on it.
    Claimed,
    /// It is the only known control plane node.
    OnlyControlPlane,
    /// No other API server is ready.
    NoOtherApiServer,
    /// It may run a voter, but its host is unknown.
    UnknownHost,
    /// It runs etcd, but the voters are unknown.
    UnknownVoters,
    /// etcd needs its voters for quorum.
    NeededVoters {
        /// The voters on the node's machine.
        needed: Vec<MemberName>,
        /// How many voters would stay alive without them.
        staying: usize,
        /// How many voters the cluster has.
        voters: usize,
    },
}
