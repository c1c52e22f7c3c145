//! The engine runs the [cells](quorate_domain::cell), the per-cluster state machines that make every decision.
//!
//! It gives each cell its inputs in order and commits the resulting records. Once they are durable it publishes the
//! cell's new state and performs its effects as tasks.
//!
//! One task owns all cells, so they need no locks, and it never waits for a disk or a target. Each cell has at most one
//! pending commit. Inputs that arrive meanwhile are stepped together. If a commit fails, the cell stays as it was and
//! gets its inputs again. Readers use the published state and never reach this task. [`alerts`] has its own task, which
//! passes alerts on once they are durable.

pub mod alerts;
pub mod clock;
pub mod commands;
mod effects;
pub mod handle;
pub mod persistence;
pub mod report;
mod shell;
pub mod state;
pub mod status;

use std::{sync::Arc, time::Duration};

pub use self::persistence::recover::fold::{ReplayedStream, replay_all_streams};
pub use self::{
    handle::Handle,
    persistence::recover::StartError,
    shell::{Engine, Fatal, event::EngineReload, reload::ReloadError},
};
use quorate_domain::{
    alert::labels::Matchers,
    base::id::ClusterName,
    rules::{Rules, action::Catalogue},
};

/// The clusters of other shards. They take part in matching, so that an alert that matches clusters in two shards is
/// ignored in both.
pub type OtherShardClusters = Vec<(ClusterName, Matchers)>;

/// The engine's settings. A reload replaces them.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Responses and playbooks.
    pub rules: Arc<Rules>,
    /// The available actions.
    pub catalogue: Catalogue,
    /// The interval between probes of a healthy cluster.
    pub look_every: Duration,
    /// The most concurrent probes of healthy clusters. Clusters with an open incident or run have a separate limit of
    /// the same size.
    pub looks_concurrent: usize,
    /// The most probes that may wait for unresponsive targets at once. Each holds connections open.
    pub looks_waiting: usize,
    /// The most actions that may run at once.
    pub runs_concurrent: usize,
    /// How long ended incidents, runs and resolved alerts are kept.
    pub retention: Duration,
    /// Whether the journal is inside an etcd member's data directory, which a repair would move aside.
    pub store_on_target: bool,
    /// How long a shutdown waits for running actions to finish and be journaled.
    pub shutdown_grace: Duration,
}

/// An error with all its causes, for a log line.
pub fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
