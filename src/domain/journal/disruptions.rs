//! The nodes that quorate has taken out of service, and the circuit breaker that limits how many it takes unattended.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::base::{
    attribution::Attribution,
    id::{HostName, NodeName, RunId},
    time::Time,
};

/// The period over which the circuit breaker counts nodes.
const BREAKER_WINDOW: Duration = Duration::from_hours(1);

/// A node that counts against the disruption budget until it is restored or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisruptedNode {
    /// The last run that disrupted it.
    pub run: RunId,
    /// The node's UID, which tells it from a replacement with the same name.
    pub uid: Arc<str>,
    /// The node's host, by which `taints` is looked up while the nodes cannot be read from the API server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
    /// The node's zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Arc<str>>,
    /// Whether the node was ready before quorate disrupted it.
    pub was_ready: bool,
    /// Whether quorate switched its machine off. The node then still looks ready for a while.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_switched_off: bool,
    /// The keys of the taints that quorate put on it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub taints: BTreeSet<String>,
}

/// An open circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenBreaker {
    /// When it tripped.
    pub at: Time,
    /// The hourly limit that a run would have exceeded.
    pub limit: usize,
}

/// See [`super::record::Record::DisruptionChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum DisruptionEvent {
    /// A run is about to cordon, taint, drain or delete a node.
    NodeDisrupted {
        /// The node's name.
        node: NodeName,
        /// What is known about the disruption.
        disruption: DisruptedNode,
        /// Whether an operator approved the run.
        approved: bool,
    },
    /// A disrupted node is back in service, or was deleted.
    NodeReleased {
        /// The node's name.
        node: NodeName,
    },
    /// The circuit breaker tripped.
    BreakerTripped {
        /// The hourly limit that a run would have exceeded.
        limit: usize,
    },
    /// An operator reset the circuit breaker.
    BreakerReset(Attribution),
}

/// The state that the disruption budget and the circuit breaker are checked against.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disruptions {
    /// The nodes that are out of service because of quorate.
    pub nodes: BTreeMap<NodeName, DisruptedNode>,
    /// When each node was last disrupted without approval. Old entries are dropped when a new one is added.
    unattended: BTreeMap<NodeName, Time>,
    /// The circuit breaker, while it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub breaker: Option<OpenBreaker>,
}

impl Disruptions {
    pub(super) fn apply(&mut self, event: &DisruptionEvent, at: Time) {
        match event {
            DisruptionEvent::NodeDisrupted { node, disruption, approved } => {
                self.nodes.insert(node.clone(), disruption.clone());
                if !approved {
                    self.unattended.retain(|_, then| at.since(*then) < BREAKER_WINDOW);
                    self.unattended.insert(node.clone(), at);
                }
            }
            DisruptionEvent::NodeReleased { node } => drop(self.nodes.remove(node)),
            DisruptionEvent::BreakerTripped { limit } => {
                self.breaker = Some(OpenBreaker { at, limit: *limit });
            }
            DisruptionEvent::BreakerReset(_) => {
                self.breaker = None;
                self.unattended.clear();
            }
        }
    }

    /// The nodes that were disrupted without approval in the last hour, and since the last reset.
    pub fn recently_unattended(&self, now: Time) -> impl Iterator<Item = &NodeName> {
        let recent = self.unattended.iter().filter(move |(_, at)| now.since(**at) < BREAKER_WINDOW);
        recent.map(|(node, _)| node)
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
