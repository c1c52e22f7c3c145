//! The guards that depend on a playbook's declarations and its repair component.
//!
//! [`crate::cell`] builds the list of guards that apply, and each carries its own result. The guards that apply to all
//! playbooks are in [`super::decision`].

use std::time::Duration;

use crate::{
    base::{id::LossId, text, time::Time},
    incident::reason::{Decision, DecisionAction, Reason},
    run::reasons::NodeObjection,
};

/// The window of [`Guard::DailyLimit`].
const DAILY_LIMIT_WINDOW: Duration = Duration::from_hours(24);

/// The result of a check that an approver can waive. `Err` has the objection and its explanation.
pub type NodeCheck = Result<(), (NodeObjection, String)>;

/// A precondition of a playbook, with the result of checking it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guard {
    /// etcd has a quorum and accepts writes, which every Kubernetes repair needs. `Err` gives its state.
    Etcd(Result<(), String>),
    /// The node is not excluded from repairs, for example by a cordon. `Err` says why it is.
    NotExcluded(NodeCheck),
    /// The number of unhealthy nodes is within `max_unhealthy_nodes`. `Err` gives the counts.
    Unhealthy(Result<(), String>),
    /// Another API server stays up without the node. `Err` says why none would.
    ControlPlane(NodeCheck),
    /// etcd keeps its quorum without the voters on the node's host; `Err` names them.
    Voter(NodeCheck),
    /// The etcd versions support this repair. `Err` names what is too old, unknown or mixed.
    Version(Result<(), String>),
    /// The required tools, hosts and permissions are available. `Err` names what is missing.
    Capability(Result<(), String>),
    /// A voter has, or may have, the cluster's data.
    Survivor {
        /// Whether there is such a voter.
        exists: bool,
    },
    /// No down member can come back.
    Permanence {
        /// The members that might, each with its state.
        may_return: Vec<String>,
    },
    /// A risk that quorate cannot check, such as members that an operator attested as lost but that may still run. This
    /// guard always requests approval. The text describes the risk.
    UncheckableRisk(String),
    /// The possible loss is within `loss_budget`. `Err` gives the loss and the budget.
    LossBudget(Result<(), String>),
    /// Every earlier loss is acknowledged. Holds the open loss, if any.
    LossOpen(Option<LossId>),
    /// At most one automatic destructive run per day. Holds the time of the last one, if any.
    DailyLimit(Option<Time>),
    /// quorate's journal is not stored in one of the cluster's data directories. If it is, holds the message to show.
    OwnStore(Option<&'static str>),
    /// The playbook would add a member that may have been removed on purpose. The text says what is known.
    Removed(String),
}

impl Guard {
    /// The guard's reason code, and the condition for it to pass.
    pub fn reason_and_condition(&self) -> (Reason, &'static str) {
        match self {
            Self::Etcd(_) => (Reason::Inhibited, "etcd has a quorum and accepts writes"),
            Self::NotExcluded(_) => (Reason::Maintenance, "the node is not excluded from repairs"),
            Self::Unhealthy(_) => {
                (Reason::Budget, "the number of unhealthy nodes is within `max_unhealthy_nodes`")
            }
            Self::ControlPlane(_) => (Reason::Budget, "an API server stays up without the node"),
            Self::Voter(_) => (Reason::Budget, "etcd keeps its quorum without the node"),
            Self::Version(_) => (Reason::Version, "the etcd versions support this repair"),
            Self::Capability(_) => (Reason::Capability, "the required tools are available"),
            Self::Survivor { .. } => (Reason::NoSurvivor, "a voter may still have its data"),
            Self::Permanence { .. } => (Reason::Permanence, "lost members cannot come back"),
            Self::UncheckableRisk(_) => {
                (Reason::Permanence, "attested members are confirmed to be down")
            }
            Self::LossBudget(_) => {
                (Reason::LossBudget, "the possible data loss is within `loss_budget`")
            }
            Self::LossOpen(_) => (Reason::LossOpen, "every earlier loss is acknowledged"),
            Self::DailyLimit(_) => {
                (Reason::DailyLimit, "no automatic destructive repair ran in the last day")
            }
            Self::OwnStore(_) => (Reason::OwnStore, "the journal is not stored in this cluster"),
            Self::Removed(_) => (Reason::Removed, "the member was not removed on purpose"),
        }
    }

    /// This guard's objection to a node's repair, with its explanation. Only a request that shows it can waive it.
    pub fn node_objection(&self) -> Option<&(NodeObjection, String)> {
        let (Self::NotExcluded(check) | Self::ControlPlane(check) | Self::Voter(check)) = self
        else {
            return None;
        };
        check.as_ref().err()
    }

    /// The decision if this guard blocks the playbook, or `None` if it passes.
    pub fn blocking_decision(&self, now: Time) -> Option<Decision> {
        match self {
            Self::Etcd(check) => skip_if_failed(Reason::Inhibited, check),
            Self::NotExcluded(Ok(()))
            | Self::Unhealthy(Ok(()))
            | Self::ControlPlane(Ok(()))
            | Self::Voter(Ok(())) => None,
            Self::NotExcluded(Err((_, why))) => {
                Some(Decision::blocked(DecisionAction::Skip, Reason::Maintenance, why.as_str()))
            }
            Self::Unhealthy(Err(why))
            | Self::ControlPlane(Err((_, why)))
            | Self::Voter(Err((_, why))) => {
                Some(Decision::blocked(DecisionAction::Ask, Reason::Budget, why.as_str()))
            }
            Self::Version(check) => skip_if_failed(Reason::Version, check),
            Self::Capability(check) => skip_if_failed(Reason::Capability, check),
            Self::Survivor { exists } => (!exists).then(no_survivor_decision),
            Self::Permanence { may_return } => permanence_decision(may_return),
            Self::UncheckableRisk(text) => {
                Some(Decision::blocked(DecisionAction::Ask, Reason::Permanence, text.as_str()))
            }
            Self::LossBudget(check) => {
                check.as_ref().err().map(|excess| loss_budget_decision(excess))
            }
            Self::LossOpen(loss) => loss.map(|loss| {
                let text = format!("An earlier data loss, {}, is not acknowledged.", loss.short());
                Decision::blocked(DecisionAction::Ask, Reason::LossOpen, text)
            }),
            Self::DailyLimit(last) => last.and_then(|last| daily_limit_decision(last, now)),
            Self::OwnStore(why) => {
                why.map(|why| Decision::blocked(DecisionAction::Skip, Reason::OwnStore, why))
            }
            Self::Removed(cause) => {
                Some(Decision::blocked(DecisionAction::Skip, Reason::Removed, cause.as_str()))
            }
        }
    }
}

fn skip_if_failed(reason: Reason, check: &Result<(), String>) -> Option<Decision> {
    let why = check.as_ref().err()?;
    Some(Decision::blocked(DecisionAction::Skip, reason, why.as_str()))
}

fn no_survivor_decision() -> Decision {
    let text = "No voter still has its data, so the cluster cannot be rebuilt from a member. First look for data kept \
                by earlier repairs, in `.quorate/*/old` in the data directories and in `etcd.backups.dir`. If there is \
                none, restore a backup.";
    Decision::blocked(DecisionAction::Escalate, Reason::NoSurvivor, text)
}

fn permanence_decision(may_return: &[String]) -> Option<Decision> {
    if may_return.is_empty() {
        return None;
    }
    let text = format!(
        "These members may still come back: {}. Bring them back, or attest that they are permanently lost.",
        may_return.join("; ")
    );
    Some(Decision::blocked(DecisionAction::Ask, Reason::Permanence, text))
}

fn loss_budget_decision(excess: &str) -> Decision {
    let text = format!(
        "The repair needs approval: {} To accept such a loss automatically, set a `loss_budget` that covers it, such \
         as `{{window: 30s}}`, in the cluster's entry under `clusters`. Changes take effect within seconds.",
        text::sentence(excess)
    );
    Decision::blocked(DecisionAction::Ask, Reason::LossBudget, text)
}

fn daily_limit_decision(last: Time, now: Time) -> Option<Decision> {
    let until = last.after(DAILY_LIMIT_WINDOW);
    if until <= now {
        return None;
    }
    let text = format!(
        "The limit of one automatic destructive run per day is reached. Until {}, another needs approval.",
        text::time(until)
    );
    Some(Decision::blocked(DecisionAction::Ask, Reason::DailyLimit, text))
}
