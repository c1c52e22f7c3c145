//! Routes operator commands to their cluster, and builds read-only previews of plans.

use std::{collections::BTreeMap, sync::Arc};

use super::state::EngineState;
pub use quorate_domain::cell::commands::types::{
    CommandReply, OperatorCommand, OperatorCommandError,
};
use quorate_domain::{
    base::id::ClusterName,
    cell::{
        Cell,
        executor::approval::command_preview,
        guards::preview::{GuardPreview, preview_guards},
    },
    etcd::probe::observation::Observation,
    incident::{decision::Decision, guard_report::GuardResult},
    rules::{expr::Value, playbook::model::Playbook},
    run::plan::Plan,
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
        "The engine stopped before it responded. The command may have been applied, so check `quorate status` after \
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
            let keeps = || state.cells().iter().find(|it| it.state.kept.contains_key(run)).cloned();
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
        | OperatorCommand::Look(cluster)
        | OperatorCommand::Examine(cluster) => Ok(cluster.clone()),
        OperatorCommand::Run(by_hand) => Ok(by_hand.cluster.clone()),
    }
}

/// A dry run of a playbook: its plan, and the guards that would block it.
#[derive(Clone, Debug)]
pub struct PlaybookPreview {
    /// The resolved plan.
    pub plan: Plan,
    /// The playbook that the plan was built from.
    pub playbook: Arc<Playbook>,
    /// The decision that the guards would give.
    pub decision: Decision,
    /// The result of each guard that the decision is based on.
    pub guards: Vec<GuardResult>,
    /// Guards shown for information only: the response's rate limits, and those that an approver must weigh.
    pub beside: Vec<GuardResult>,
    /// The latest probe results.
    pub look: Option<Arc<Observation>>,
    /// The cluster's cell at the time of the preview.
    pub cell: Arc<Cell>,
    /// The commands that the plan would run, in order. A value that depends on an earlier step's output is shown as
    /// `<…>`.
    pub commands: Vec<String>,
}

/// Previews a playbook against the cluster's current state, without changing anything.
pub fn preview(
    state: &EngineState,
    playbook: &str,
    cluster: &ClusterName,
    params: BTreeMap<String, Value>,
) -> Result<PlaybookPreview, CommandError> {
    let cell = state.cell(cluster.as_str());
    let cell = cell.ok_or_else(|| OperatorCommandError::NotFound(format!("cluster {cluster}")))?;
    let found = cell.setup.rules.playbooks.get(playbook).cloned();
    let playbook =
        found.ok_or_else(|| OperatorCommandError::NotFound(format!("playbook {playbook}")))?;
    let params = cell.setup.rules.manual_params(&playbook.name, params);
    let plan = cell
        .plan(&playbook, params)
        .map_err(|wrong| OperatorCommandError::Invalid(wrong.join("; ")))?;
    let now = state.now();
    let GuardPreview { decision, guards, beside } = preview_guards(&cell, &plan, now);
    let commands = command_preview::preview_commands(&plan, &cell, now);
    let look = cell.sight.look.clone();
    Ok(PlaybookPreview { plan, playbook, decision, guards, beside, look, cell, commands })
}
