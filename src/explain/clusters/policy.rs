//! The API view of how each repair of a cluster starts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    cell::{Cell, admit::policy::table::policy_rows},
    inventory::{Cluster, Mode},
    node::{labels::LabelSelector, verdict::Judgement},
    rules::{Rules, action::Catalogue},
};

/// How each repair of a cluster starts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PolicyView {
    /// The cluster.
    pub cluster: String,
    /// The cluster's mode.
    pub mode: String,
    /// The available repairs, by playbook.
    pub repairs: Vec<RepairPolicyView>,
}

/// How one playbook starts, on some or all nodes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepairPolicyView {
    /// The playbook.
    pub playbook: String,
    /// The responses that start it, and `schedule`.
    pub started_by: Vec<String>,
    /// The selector of the nodes that the row is for. A playbook's first row that matches applies.
    pub nodes: Option<String>,
    /// How many nodes match that selector now, if they have been read.
    pub matching_nodes: Option<usize>,
    /// `automatic`, `asks` or `off`.
    pub runs: String,
    /// The setting that decided it.
    pub decided_by: String,
    /// When an automatic repair asks nevertheless.
    pub asks_if: Option<String>,
}

pub(crate) fn count_matching(all: &Judgement, selector: &LabelSelector) -> usize {
    let labels = all.nodes.values().filter_map(|state| state.node.labels.as_ref());
    labels.filter(|labels| selector.matches(labels)).count()
}

impl PolicyView {
    /// The cases in which any automatic repair asks.
    pub const NOTE: &str = "An automatic repair also asks after a denial, and when a safety check or a silence leaves \
                            doubt. The label `quorate.dev/repair=false` turns off all repairs of a node.";

    /// The table for a cluster's entry. With `nodes`, it counts those that each selector matches.
    pub fn new(
        cluster: &Arc<Cluster>,
        rules: &Rules,
        catalogue: &Catalogue,
        nodes: Option<&Judgement>,
    ) -> Self {
        let repairs =
            policy_rows(cluster, rules, catalogue).into_iter().map(|row| RepairPolicyView {
                playbook: row.playbook.to_string(),
                started_by: row.started_by,
                matching_nodes: row
                    .nodes
                    .as_ref()
                    .zip(nodes)
                    .map(|(it, all)| count_matching(all, it)),
                nodes: row.nodes.as_ref().map(ToString::to_string),
                runs: match row.mode {
                    Mode::Auto => "automatic",
                    Mode::Propose => "asks",
                    Mode::Observe => "off",
                }
                .into(),
                decided_by: row.decided_by,
                asks_if: row.exception.map(str::to_owned),
            });
        Self {
            cluster: cluster.name.to_string(),
            mode: cluster.mode.label().into(),
            repairs: repairs.collect(),
        }
    }

    pub fn for_cell(cell: &Cell) -> Self {
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        Self::new(cell.inventory(), &cell.setup.rules, &cell.setup.catalogue, nodes)
    }

    /// Says what a row is for, if its playbook has several: some nodes, or some responses.
    pub fn scope_of(&self, row: &RepairPolicyView) -> String {
        let rows = self.repairs.iter().filter(|other| other.playbook == row.playbook);
        let nodes = match (&row.nodes, row.matching_nodes) {
            (Some(selector), Some(count)) => Some(format!("nodes {selector} ({count})")),
            (Some(selector), None) => Some(format!("nodes {selector}")),
            (None, _) => {
                rows.clone().any(|it| it.nodes.is_some()).then(|| "other nodes".to_owned())
            }
        };
        let differs = rows.clone().any(|other| other.started_by != row.started_by);
        let starters = differs.then(|| row.started_by.join(", "));
        nodes.into_iter().chain(starters).collect::<Vec<_>>().join("; ")
    }
}
