//! What a cell works by: its inventory entry, the rules, the actions there are.

use std::{fmt::Debug, sync::Arc, time::Duration};

use crate::{
    inventory::Cluster,
    rules::{
        Rules,
        action::{Call, Catalogue},
    },
};

/// What a cell works by: replaced as a whole by a reload, never changed.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Its inventory entry.
    pub cluster: Arc<Cluster>,
    /// Responses and playbooks.
    pub rules: Arc<Rules>,
    /// The actions there are.
    pub catalogue: Catalogue,
    /// Says what a call comes to, for a person.
    pub commands: Arc<dyn Commands>,
    /// Between two looks at a healthy cluster.
    pub look_every: Duration,
    /// Whether the journal lies in a data directory of the cluster.
    pub store_on_target: bool,
    /// Whether the inventory no longer names the cluster: nothing is looked at or begun any more.
    pub is_retired: bool,
}

/// The exact commands of a call, as its target would carry it out.
pub trait Commands: Send + Sync + Debug {
    /// One line each; holes as `<…>`.
    fn commands(&self, call: &Call) -> Vec<String>;
}
