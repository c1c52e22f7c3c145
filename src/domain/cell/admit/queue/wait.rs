//! The reasons for which a repair waits in the queue, and the queue as operators see it.

use std::fmt;

use super::budget::BudgetShortage;
use crate::{
    base::{
        id::{IncidentId, ResponseName, RunId},
        text,
        time::Time,
    },
    incident::reason::{Decision, DecisionAction, Reason},
    run::scope::Lock,
};

/// Something that waits in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Waiter {
    /// A run that has changed nothing yet: it was approved, started manually or interrupted.
    Run(RunId),
    /// An incident whose next run has not been created yet.
    Incident(IncidentId),
}

impl Waiter {
    /// The short ID of the incident or run.
    pub fn short(self) -> String {
        match self {
            Self::Run(id) => id.short(),
            Self::Incident(id) => id.short(),
        }
    }
}

/// The kind of limit that keeps a repair in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum QueueReason {
    /// Another run holds a lock or the subject, or is ahead in the queue for it.
    Lock,
    /// The response's `concurrency`.
    Concurrency,
    /// The cluster's `disruption_budget`.
    Budget,
}

impl QueueReason {
    /// All reasons.
    pub const ALL: [Self; 3] = [Self::Lock, Self::Concurrency, Self::Budget];

    /// The name used in JSON and metric labels.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// One place in the queue.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueEntry {
    /// The position, counted from 1.
    pub position: usize,
    /// The incident or run that waits.
    pub waiter: Waiter,
    /// Its response.
    pub response: ResponseName,
    /// When it joined the queue.
    pub since: Time,
    pub(super) wait: Wait,
    /// Whether later entries may take its locks meanwhile.
    pub(super) may_be_overtaken: bool,
}

impl QueueEntry {
    /// The kind of limit that it waits for.
    pub fn reason(&self) -> QueueReason {
        match self.wait {
            Wait::Subject(_) | Wait::Lock { .. } | Wait::Behind { .. } | Wait::Probe => {
                QueueReason::Lock
            }
            Wait::Concurrency { .. } => QueueReason::Concurrency,
            Wait::Budget { .. } => QueueReason::Budget,
        }
    }

    /// Sentences that name the lock or budget that it waits for.
    pub fn text(&self) -> String {
        self.wait.to_string()
    }
}

/// Why a repair cannot start now.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Wait {
    /// An open run has the same subject.
    Subject(RunId),
    /// An open run holds a conflicting lock.
    Lock { lock: Lock, run: RunId },
    /// An earlier entry of the queue needs a conflicting lock.
    Behind { lock: Lock, waiter: Waiter },
    /// The response already has this many runs at work.
    Concurrency { limit: usize },
    /// The disruption budget has no room. `needs_operator` is true if no open run could free any.
    Budget { shortage: BudgetShortage, needs_operator: bool },
    /// A run has changed the control plane or the whole cluster since the incident's last probe.
    Probe,
}

impl Wait {
    /// The action and reason of the decision for an incident that waits like this.
    pub(super) fn action_and_reason(&self) -> (DecisionAction, Reason) {
        match self {
            Self::Budget { needs_operator: true, .. } => (DecisionAction::Ask, Reason::Budget),
            Self::Budget { .. } => (DecisionAction::Skip, Reason::Budget),
            Self::Subject(_)
            | Self::Lock { .. }
            | Self::Behind { .. }
            | Self::Concurrency { .. }
            | Self::Probe => (DecisionAction::Skip, Reason::Conflict),
        }
    }

    pub(super) fn decision(&self) -> Decision {
        let (action, reason) = self.action_and_reason();
        Decision { action, reason: Some(reason), text: self.to_string() }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Subject(run) => write!(
                f,
                "A repair is already in progress for the same subject. See `quorate runs {}`.",
                run.short()
            ),
            Self::Lock { lock, run } => write!(
                f,
                "A repair is already in progress and has locked {lock}. See `quorate runs {}`.",
                run.short()
            ),
            Self::Behind { lock, waiter } => {
                let id = waiter.short();
                write!(f, "Another repair takes priority ({id}) and needs the lock on {lock}.")
            }
            Self::Concurrency { limit } => write!(
                f,
                "The response is at its `concurrency` limit of {} at once.",
                text::count(limit, "run")
            ),
            Self::Budget { shortage, needs_operator: false } => shortage.fmt(f),
            Self::Budget { shortage, needs_operator: true } => write!(
                f,
                "{shortage} Check that the alerts are true. Then uncordon or delete those nodes, or start this repair with `quorate run`, which requests \
                 approval."
            ),
            Self::Probe => {
                f.write_str("Another repair has just ended, so quorate probes again first.")
            }
        }
    }
}
