//! The events that the loop handles.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::{Settings, commands::CommandError, persistence::recover::RecoveredCell};
use quorate_domain::{
    base::id::ClusterName,
    cell::{
        commands::types::{CommandReply, OperatorCommand},
        input::Input,
    },
    inventory::Cluster,
    journal::snapshot::SummarizedIds,
};
use quorate_targets::Target;

/// The new configuration that a reload applies.
#[derive(Debug)]
pub struct EngineReload {
    /// Rules and limits.
    pub settings: Settings,
    /// Each cluster, with the target through which it is probed and repaired.
    pub clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
}

/// The result of writing a snapshot of a cell's state to the store.
#[derive(Debug)]
pub(crate) struct CompletedSnapshot {
    /// The position after the last entry that the snapshot covers.
    pub(crate) upto: u64,
    /// The incidents and runs that the snapshot reduced to summaries.
    pub(crate) rested: SummarizedIds,
}

/// An event for the main loop.
#[derive(Debug)]
pub(crate) enum EngineEvent {
    /// An input for one cluster's cell, usually the result of an effect.
    Input(ClusterName, Input),
    /// An operator command for one cluster, with its reply channel.
    Order(ClusterName, OperatorCommand, oneshot::Sender<Result<CommandReply, CommandError>>),
    /// A snapshot task ended, with `None` if it failed.
    Compacted(ClusterName, Option<CompletedSnapshot>),
    /// A task that deletes expired journal entries has ended. Holds the positions of those that it could not delete.
    Dropped(ClusterName, Vec<u64>),
    /// A request for a cluster's target, for a read that involves no cell. It is dropped if there is no such cluster.
    Target(ClusterName, oneshot::Sender<Arc<dyn Target>>),
    /// quorate is about to stop: no run takes another step.
    Halt,
    /// Applies a new configuration. Includes a cell for each added cluster, already restored from its journal.
    Reload(Box<EngineReload>, Vec<RecoveredCell>, crate::OtherShardClusters, oneshot::Sender<()>),
}
