//! The API views of a cluster's API servers and nodes. They use the same terms as rule expressions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::PowerView;
use quorate_domain::{
    base::{
        id::{HostName, NodeName},
        time::Time,
    },
    cell::KubernetesObservation,
    node::verdict::{Judgement, NodeState, NodeVerdict},
};

/// The Kubernetes API servers.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ApiView)]
pub struct ApiServersView {
    /// `up`, `degraded`, `down` or `unknown`.
    pub verdict: String,
    /// The reason.
    pub reason: String,
    /// The probed endpoints.
    pub servers: Vec<ApiEndpointView>,
}

/// An API server endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ServerView)]
pub struct ApiEndpointView {
    /// The control plane host. Null for the endpoint in the kubeconfig.
    #[schema(value_type = Option<String>)]
    pub host: Option<HostName>,
    /// Whether it is ready, where that is known.
    pub ready: Option<bool>,
    /// The reason.
    pub why: String,
}

/// A Kubernetes node.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeView {
    /// `ready`, `not_ready`, `unreachable`, `excluded` or `unknown`.
    pub verdict: String,
    /// The reason.
    pub why: String,
    /// Since when this verdict was seen.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// Whether its lease is being renewed. Null unless leases are being probed.
    pub lease_fresh: Option<bool>,
    /// Whether it takes no new pods.
    pub cordoned: bool,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// Whether it is a control plane node.
    pub control_plane: bool,
    /// Its zone.
    pub zone: Option<String>,
    /// Its host in the inventory.
    #[schema(value_type = Option<String>)]
    pub host: Option<HostName>,
    /// Its conditions, as last read.
    pub conditions: Vec<NodeConditionView>,
    /// The conditions that call for a remedy, the most serious first. A ready node may have some.
    pub problems: Vec<NodeProblemView>,
    /// The power state of its host. Null unless the host's controller was asked recently.
    pub power: Option<PowerView>,
}

/// An entry of a node's `status.conditions`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeConditionView {
    /// Its type, such as `DiskPressure`.
    #[serde(rename = "type")]
    pub name: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// The machine-readable reason.
    pub reason: String,
    /// When the status last changed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
}

/// A condition that calls for a remedy.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct NodeProblemView {
    /// The condition's type, or `ReadinessFlapping`, which quorate detects itself.
    pub condition: String,
    /// `diagnose`, `reboot` or `replace`.
    pub remedy: String,
}

impl ApiServersView {
    /// Builds the view from the latest Kubernetes probe.
    pub fn new(seen: &KubernetesObservation) -> Self {
        let servers = seen.servers.servers.iter().map(|server| ApiEndpointView {
            host: server.host.clone(),
            ready: server.status.is_ready(),
            why: server.why.clone(),
        });
        Self {
            verdict: seen.servers.verdict.label().into(),
            reason: seen.servers.reason.clone(),
            servers: servers.collect(),
        }
    }
}

impl NodeView {
    fn new(state: &NodeState) -> Self {
        let node = &state.node;
        let conditions = node.conditions.iter().map(|condition| NodeConditionView {
            name: condition.name.as_ref().to_owned(),
            status: condition.status().to_owned(),
            reason: condition.reason.as_ref().to_owned(),
            since: condition.since,
        });
        let problems = state.problems.iter().map(|problem| NodeProblemView {
            condition: problem.name.as_ref().to_owned(),
            remedy: problem.remedy.label().to_owned(),
        });
        Self {
            verdict: state.verdict.label().into(),
            why: state.why.to_string(),
            since: state.since,
            lease_fresh: state.lease_fresh,
            cordoned: node.cordoned,
            deleting: node.deleting,
            control_plane: node.control_plane,
            zone: node.zone.as_deref().map(str::to_owned),
            host: state.host.clone(),
            conditions: conditions.collect(),
            problems: problems.collect(),
            power: None,
        }
    }

    /// Whether any condition calls for a remedy.
    pub fn has_problems(&self) -> bool {
        !self.problems.is_empty()
    }

    /// The condition behind a problem. Flapping has none.
    pub fn condition_of(&self, problem: &NodeProblemView) -> Option<&NodeConditionView> {
        self.conditions.iter().find(|condition| condition.name == problem.condition)
    }

    /// The power state to display. A ready node is on, even if a reading from before its return says otherwise.
    pub fn relevant_power(&self) -> Option<&PowerView> {
        self.power.as_ref().filter(|_| self.verdict != "ready")
    }

    /// The views of all nodes, by name. They have no `power`, because only the cluster's cell knows it.
    pub fn all(judgement: &Judgement) -> BTreeMap<NodeName, Self> {
        judgement.nodes.iter().map(|(name, state)| (name.clone(), Self::new(state))).collect()
    }
}

/// How many nodes there are of each verdict.
pub(crate) fn count_by_verdict(judgement: &Judgement) -> BTreeMap<String, usize> {
    let counts = judgement.counts_by_verdict().into_iter();
    counts.map(|(verdict, count): (NodeVerdict, _)| (verdict.label().to_owned(), count)).collect()
}
