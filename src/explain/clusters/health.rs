//! The API view of a cluster's current and past failures, and of the attempts to repair them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{id::NodeName, time::Time},
    cell::Cell,
    incident::backoff::{Ledger, Subject},
    journal::health::ClusterComponent,
    rules::response::RepairComponent,
    run::event::Outcome,
};

/// A part of a cluster that is unhealthy or has been repaired.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct HealthView {
    /// `etcd`, `api` or `node`.
    pub part: String,
    /// The node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub node: Option<NodeName>,
    /// When it became unhealthy. Null if it is healthy.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub unhealthy_since: Option<Time>,
    /// The last recorded verdict and its reason.
    pub reason: Option<String>,
    /// The total number of repair attempts.
    pub attempts: u64,
    /// When the last attempt ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_attempt: Option<Time>,
    /// When the last successful attempt ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_success: Option<Time>,
}

impl HealthView {
    fn for_part(part: &ClusterComponent) -> Self {
        let (name, node) = match part {
            ClusterComponent::Etcd => ("etcd", None),
            ClusterComponent::Api => ("api", None),
            ClusterComponent::Node(name) => ("node", Some(name.clone())),
        };
        Self { part: name.into(), node, ..Self::default() }
    }

    fn add_attempts(&mut self, ledger: &Ledger) {
        let last = ledger.recent.iter().rev().find(|one| one.outcome != Outcome::Cancelled);
        self.attempts += ledger.total_attempts();
        self.last_attempt = self.last_attempt.max(last.map(|one| one.at));
        self.last_success = self.last_success.max(ledger.last_success());
    }

    /// One row for each part of the cluster that is unhealthy or has had a repair attempt.
    pub fn all(cell: &Cell) -> Vec<Self> {
        let mut all: BTreeMap<ClusterComponent, Self> = BTreeMap::new();
        for (part, ill) in &cell.state.health {
            let row = all.entry(part.clone()).or_insert_with(|| Self::for_part(part));
            row.unhealthy_since = Some(ill.since);
            row.reason = Some(format!("{}: {}", ill.current.verdict, ill.current.why));
        }
        for (subject, ledger) in
            cell.state.ledgers.iter().filter(|(_, one)| one.total_attempts() > 0)
        {
            let Some(part) = part_for_subject(cell, subject) else { continue };
            all.entry(part.clone()).or_insert_with(|| Self::for_part(&part)).add_attempts(ledger);
        }
        all.into_values().collect()
    }
}

/// The part of the cluster that a subject's repairs apply to. If its response is no longer loaded, the subject's labels
/// decide.
fn part_for_subject(cell: &Cell, subject: &Subject) -> Option<ClusterComponent> {
    let response = cell.response(subject.response.as_str());
    let node = subject.node().map(|name| ClusterComponent::Node(name.into()));
    match response.map(|response| response.about) {
        Some(RepairComponent::Api) => Some(ClusterComponent::Api),
        // A network failure shows in the rows of the affected nodes. Hosts and custom subjects are not probed.
        Some(RepairComponent::Network | RepairComponent::Host | RepairComponent::Custom) => None,
        Some(RepairComponent::Etcd) => Some(ClusterComponent::Etcd),
        Some(RepairComponent::Node) | None => node.or(Some(ClusterComponent::Etcd)),
    }
}
