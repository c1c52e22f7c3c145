//! The events that the loop handles.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::{Settings, commands::CommandError, persistence::recover::Recovered};
use quorate_domain::{
    base::id::ClusterName,
    cell::{
        commands::types::{Order, Reply},
        input::Input,
    },
    inventory::Cluster,
    journal::snapshot::Rested,
};
use quorate_targets::Target;

/// What a reload brings.
#[derive(Debug)]
pub struct Reload {
    /// Rules and limits.
    pub settings: Settings,
    /// The clusters with their systems.
    pub clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
}

/// A snapshot that was taken.
#[derive(Debug)]
pub(crate) struct Compacted {
    /// The position behind the last entry that it stands for.
    pub(crate) upto: u64,
    /// What it holds in brief.
    pub(crate) rested: Rested,
}

/// Something the shell handles.
#[derive(Debug)]
pub(crate) enum Event {
    /// Something came in for one cluster: the answer of an effect, as a rule.
    Input(ClusterName, Input),
    /// A person wants something of one cluster.
    Order(ClusterName, Order, oneshot::Sender<Result<Reply, CommandError>>),
    /// A snapshot was taken, or not.
    Compacted(ClusterName, Option<Compacted>),
    /// Entries were dropped, but for these.
    Dropped(ClusterName, Vec<u64>),
    /// quorate is about to stop: no run takes another step.
    Halt,
    /// Works by something else from now on; with the cells of the clusters that are new.
    Reload(Box<Reload>, Vec<Recovered>, crate::Foreign, oneshot::Sender<()>),
}
