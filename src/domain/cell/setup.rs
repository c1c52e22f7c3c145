//! A cell's configuration: its inventory entry, the rules and the action catalogue.

use std::{fmt::Debug, sync::Arc, time::Duration};

use crate::{
    inventory::Cluster,
    rules::{
        Rules,
        action::{Call, Catalogue},
    },
    run::listing::ListedCommand,
};

/// A cell's configuration. It is immutable, and a reload replaces it as a whole.
#[derive(Clone, Debug)]
pub struct CellConfig {
    /// The cluster's inventory entry.
    pub cluster: Arc<Cluster>,
    /// Responses and playbooks.
    pub rules: Arc<Rules>,
    /// The available actions.
    pub catalogue: Catalogue,
    /// Renders calls as commands for display.
    pub commands: Arc<dyn CommandRenderer>,
    /// The interval between probes of a healthy cluster.
    pub probe_interval: Duration,
    /// Whether the journal lies in a data directory of the cluster.
    pub store_on_target: bool,
    /// Whether the cluster was removed from the inventory. No probe or run starts then.
    pub is_removed_from_inventory: bool,
}

/// Renders a call as the exact commands that its target would run.
pub trait CommandRenderer: Send + Sync + Debug {
    /// The commands. Unknown values appear as `<…>`.
    fn commands(&self, call: &Call) -> Vec<ListedCommand>;
}
