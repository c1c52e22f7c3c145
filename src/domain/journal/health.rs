//! The health record: what of a cluster is not well, since when, and why.
//!
//! Only a change is written down, and what is not known is none: so it outlives an outage of the API server, and
//! a restart. What was tried stands in the ledgers.

use serde::{Deserialize, Serialize};

use crate::base::{id::NodeName, time::Time};

/// What of a cluster is well, or not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// Its etcd.
    Etcd,
    /// Its API servers.
    Api,
    /// One of its nodes.
    Node(NodeName),
}

/// What one look says of a part that is not well.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The word.
    pub verdict: String,
    /// Why.
    pub why: String,
}

/// A part that is not well any more, or is it in another way, or is well again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Which.
    pub part: Part,
    /// What it is now; none where it is well, or is not there any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ill: Option<Verdict>,
}

/// See [`Record::HealthChanged`](super::record::Record::HealthChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthChanged {
    /// All that one look changed.
    pub changes: Vec<Change>,
}

/// A part that is not well.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ill {
    /// Since when, in whatever way.
    pub since: Time,
    /// Since when in this way, where it was in another one before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<Time>,
    /// What was last written down.
    pub is: Verdict,
}
