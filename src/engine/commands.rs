//! Routes operator commands to their cluster.

use super::state::EngineState;
use quorate_domain::base::id::ClusterName;
pub use quorate_domain::cell::commands::types::{
    CommandReply, OperatorCommand, OperatorCommandError,
};

/// Why an operator command failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommandError {
    /// The command is invalid, or not allowed in the cluster's current state.
    #[error(transparent)]
    Refused(OperatorCommandError),
    /// The command could not be stored, so it had no effect.
    #[error("cannot record the command in the journal: {0}")]
    Store(String),
    /// The engine has stopped.
    #[error("the engine has stopped")]
    Stopped,
    /// The engine stopped after it received the command, which may have been applied.
    #[error(
        "The engine stopped before it responded. The command may have been applied, so check the cluster after \
         the next start."
    )]
    Unanswered,
    /// The engine has stopped managing this one cluster.
    #[error("quorate has stopped managing cluster {cluster}: {why}")]
    ClusterStopped {
        /// The cluster.
        cluster: ClusterName,
        /// The cause, and what the operator should do.
        why: String,
    },
}

impl From<OperatorCommandError> for CommandError {
    fn from(error: OperatorCommandError) -> Self {
        Self::Refused(error)
    }
}

/// Finds the cluster that a command applies to.
pub(super) fn cluster_of(
    order: &OperatorCommand,
    state: &EngineState,
) -> Result<ClusterName, OperatorCommandError> {
    let missing = |what: String| OperatorCommandError::NotFound(what);
    match order {
        OperatorCommand::Approve { run, .. }
        | OperatorCommand::Deny(run, _)
        | OperatorCommand::Snooze(run, ..)
        | OperatorCommand::Stop(run, _)
        | OperatorCommand::Resume(run, _)
        | OperatorCommand::Abandon(run, _) => {
            let cell =
                state.cell_of_run(*run).ok_or_else(|| missing(format!("run {}", run.short())))?;
            Ok(cell.name().clone())
        }
        OperatorCommand::Clean(run, _) => {
            // The data that a run kept on the hosts can outlive the run's records.
            let keeps = || {
                state.cells().iter().find(|it| it.state.retained_files.contains_key(run)).cloned()
            };
            let cell = state.cell_of_run(*run).or_else(keeps);
            Ok(cell.ok_or_else(|| missing(format!("run {}", run.short())))?.name().clone())
        }
        OperatorCommand::Retry(incident, _) => {
            let cell = state.cell_of_incident(*incident);
            Ok(cell
                .ok_or_else(|| missing(format!("incident {}", incident.short())))?
                .name()
                .clone())
        }
        OperatorCommand::Ack(loss, _) => {
            let cell = state
                .cell_of_loss(*loss)
                .ok_or_else(|| missing(format!("loss {}", loss.short())))?;
            Ok(cell.name().clone())
        }
        OperatorCommand::Attest { cluster, .. }
        | OperatorCommand::AttestOff(cluster, ..)
        | OperatorCommand::Revoke(cluster, ..)
        | OperatorCommand::AcceptHistory { cluster, .. }
        | OperatorCommand::Pause { cluster, .. }
        | OperatorCommand::Unpause(cluster, _)
        | OperatorCommand::ResetBreaker(cluster, _)
        | OperatorCommand::Probe(cluster)
        | OperatorCommand::Preflight(cluster) => Ok(cluster.clone()),
        OperatorCommand::Run(by_hand) => Ok(by_hand.cluster.clone()),
    }
}
