//! The commands that operators can give, with their replies and errors.
//!
//! A command names its target by id. The engine finds the cell.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    base::{
        attribution::Attribution,
        id::{ClusterName, IncidentId, LossId, MemberName, NodeName, RunId},
        time::Time,
    },
    cell::problems::Command,
    incident::reason::Reason,
    rules::expr::Value,
};

/// Identifies the caller that waits for a reply. The engine assigns it.
pub type Ticket = u64;

/// A request to run a playbook manually.
#[derive(Clone, Debug)]
pub struct ManualRunRequest {
    /// The target cluster.
    pub cluster: ClusterName,
    /// The playbook's name.
    pub playbook: String,
    /// The playbook's parameters.
    pub params: BTreeMap<String, Value>,
    /// The operator and the reason.
    pub attribution: Attribution,
    /// The guards to override.
    pub overrides: Vec<Reason>,
}

/// An operator's command for one cluster.
#[derive(Clone, Debug)]
pub enum OperatorCommand {
    /// Approves a run's pending request.
    Approve {
        /// The run.
        run: RunId,
        /// The operator and the reason.
        attribution: Attribution,
        /// The digest of the plan and cluster state that the operator reviewed. If given, it must match the digest in
        /// the approval request.
        digest: Option<String>,
        /// The most revisions that may be lost. Defaults to the upper bound in the request.
        max_loss: Option<u64>,
    },
    /// Denies a run's pending request.
    Deny(RunId, Attribution),
    /// Denies a run's request, and snoozes its incident for this long.
    Snooze(RunId, Attribution, Duration),
    /// Tries an incident's repair again now.
    Retry(IncidentId, Attribution),
    /// Stops a run before its point of no return, and rolls it back.
    Stop(RunId, Attribution),
    /// Resumes a parked run.
    Resume(RunId, Attribution),
    /// Abandons a parked run. Its `finally` entries run, and before the point of no return it is rolled back.
    Abandon(RunId, Attribution),
    /// Removes the files that a run keeps on the hosts.
    Clean(RunId, Attribution),
    /// Acknowledges a loss record.
    Ack(LossId, Attribution),
    /// Attests that a member is permanently lost.
    Attest {
        /// The cluster.
        cluster: ClusterName,
        /// The member.
        member: MemberName,
        /// The operator and the reason.
        attribution: Attribution,
        /// The attestation's options.
        terms: AttestationOptions,
    },
    /// Attests that a node's machine is off, which releases its pods.
    AttestOff(ClusterName, NodeName, Attribution),
    /// Withdraws a member's attestation.
    Revoke(ClusterName, MemberName, Attribution),
    /// Accepts the cluster that now answers, although it does not continue the known history.
    AcceptHistory {
        /// The cluster.
        cluster: ClusterName,
        /// The operator and the reason.
        attribution: Attribution,
        /// Whether the operator states that the previous members that quorate cannot observe are off.
        are_others_off: bool,
    },
    /// Pauses repairs of a cluster.
    Pause {
        /// The cluster.
        cluster: ClusterName,
        /// The operator and the reason.
        attribution: Attribution,
        /// The length of the pause. `None` means indefinite.
        duration: Option<Duration>,
    },
    /// Ends a pause.
    Unpause(ClusterName, Attribution),
    /// Closes the circuit breaker, so that runs may disrupt nodes without approval again.
    ResetBreaker(ClusterName, Attribution),
    /// Runs a playbook manually.
    Run(Box<ManualRunRequest>),
    /// Runs a full probe, and replies when it has finished.
    Probe(ClusterName),
    /// Runs the preflight checks, and replies when they have finished.
    Preflight(ClusterName),
}

/// The options of an attestation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttestationOptions {
    /// How long the attestation is valid.
    pub duration: Duration,
    /// When the member stopped taking part in writes, if the operator knows.
    pub since: Option<Time>,
    /// Whether the attestation applies even if the member's data is readable.
    pub despite_data: bool,
    /// Whether to trust a new machine that has replaced the member's host.
    pub new_machine: bool,
}

impl AttestationOptions {
    /// The default options, valid for `duration`.
    pub fn valid_for(duration: Duration) -> Self {
        Self { duration, since: None, despite_data: false, new_machine: false }
    }
}

/// The reply to a successful command.
#[derive(Clone, Debug, PartialEq)]
pub struct CommandReply {
    /// What has happened.
    pub text: String,
    /// The run that the command has started.
    pub started: Option<RunId>,
    /// What the operator may do next, and the words that lead to it.
    pub next: Option<(&'static str, Command)>,
}

impl CommandReply {
    pub(super) fn then(self, lead: &'static str, command: Command) -> Self {
        Self { next: Some((lead, command)), ..self }
    }

    pub(super) fn then_watch(self, run: RunId) -> Self {
        self.then("Follow it with", Command::WatchRun(run))
    }

    /// The text, followed by the next command as a terminal needs it.
    pub fn message(&self) -> String {
        let next =
            self.next.as_ref().map(|(lead, command)| format!(" {lead} `{}`.", command.line()));
        format!("{}{}", self.text, next.unwrap_or_default())
    }
}

impl From<String> for CommandReply {
    fn from(text: String) -> Self {
        Self { text, started: None, next: None }
    }
}

/// Why a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperatorCommandError {
    /// The target does not exist.
    #[error("there is no {0}")]
    NotFound(String),
    /// The current state does not allow the command.
    #[error("{message}")]
    Conflict {
        /// The explanation for the operator.
        message: String,
        /// The run involved, if any.
        run: Option<RunId>,
    },
    /// The approval request has expired, changed or been withdrawn.
    #[error("{0}")]
    Gone(String),
    /// An argument is invalid, or the evidence contradicts it.
    #[error("{0}")]
    Invalid(String),
}
