//! The guards that a playbook brings along by what it declares: a list, asked in its order.
//!
//! Each carries what it was found to be when the list was made, so that it answers by itself. Who
//! makes the list ([`crate::cell`]) decides which of them a playbook needs; a guard that does
//! not bind is not in it. What binds every playbook alike stands in [`super::decision`].

use std::time::Duration;

use super::reason::{Action, Decision, Reason};
use crate::base::{id::LossId, time::Time};

/// The window of [`Guard::DailyLimit`].
const DAY: Duration = Duration::from_hours(24);

/// One reason not to run a playbook, with what it rests on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The cluster's etcd has a quorum, which all that is repaired in Kubernetes needs; `Err` says what is
    /// known of it.
    Etcd(Result<(), String>),
    /// Nobody keeps the node away on purpose; `Err` says who does.
    LeftAlone(Result<(), String>),
    /// No more nodes are unhealthy than single faults explain; `Err` counts them.
    Unhealthy(Result<(), String>),
    /// Others of the control plane go on without the node; `Err` says why they would not.
    ControlPlane(Result<(), String>),
    /// etcd keeps its quorum without the voters on the node's host; `Err` names them.
    Voter(Result<(), String>),
    /// The versions found can be repaired this way; `Err` names what is too old, unknown or mixed.
    Version(Result<(), String>),
    /// Tools, hosts and rights are there; `Err` names what is missing.
    Capability(Result<(), String>),
    /// Some voter holds the data.
    Survivor {
        /// Whether one does.
        is_there: bool,
    },
    /// Nobody who is dead can come back.
    Permanence {
        /// Those who might, with what would settle it.
        may_return: Vec<String>,
    },
    /// Nobody sees whether members are off that a person gave up: what that may lead to.
    Unseen(String),
    /// No more is lost than the cluster allows; `Err` says what may be, and what is allowed.
    LossBudget(Result<(), String>),
    /// Every earlier loss is acknowledged; else the one that is not.
    LossOpen(Option<LossId>),
    /// One automatic destructive run per day; the last one, if any.
    DailyLimit(Option<Time>),
    /// The cluster does not hold our own journal; else how that is known.
    OwnStore(Option<&'static str>),
}

impl Guard {
    /// The reason that it gives, and what has to be so for it to pass.
    pub fn about(&self) -> (Reason, &'static str) {
        match self {
            Self::Etcd(_) => (Reason::Inhibited, "etcd has a quorum and takes writes"),
            Self::LeftAlone(_) => (Reason::Maintenance, "nobody keeps the node away on purpose"),
            Self::Unhealthy(_) => {
                (Reason::Budget, "no more nodes are unwell than single faults explain")
            }
            Self::ControlPlane(_) => (Reason::Budget, "an API server goes on without the node"),
            Self::Voter(_) => (Reason::Budget, "etcd keeps its quorum without the node"),
            Self::Version(_) => {
                (Reason::Version, "these versions of etcd can be repaired this way")
            }
            Self::Capability(_) => (Reason::Capability, "the tools are there"),
            Self::Survivor { .. } => (Reason::NoSurvivor, "a voter holds the data, or may"),
            Self::Permanence { .. } => (Reason::Permanence, "nobody who is given up can come back"),
            Self::Unseen(_) => (Reason::Permanence, "who is given up is seen to be off"),
            Self::LossBudget(_) => {
                (Reason::LossBudget, "no more is lost than `loss_budget` allows")
            }
            Self::LossOpen(_) => (Reason::LossOpen, "every earlier loss is acknowledged"),
            Self::DailyLimit(_) => {
                (Reason::DailyLimit, "nothing was destroyed unasked within a day")
            }
            Self::OwnStore(_) => (Reason::OwnStore, "the journal is not in this cluster's data"),
        }
    }

    /// What it says now, if it holds the playbook back.
    pub fn decision(&self, now: Time) -> Option<Decision> {
        match self {
            Self::Etcd(found) => refused(Reason::Inhibited, found),
            Self::LeftAlone(found) => refused(Reason::Maintenance, found),
            Self::Unhealthy(found) | Self::ControlPlane(found) | Self::Voter(found) => {
                let why = found.as_ref().err()?;
                Some(Decision::blocked(Action::Ask, Reason::Budget, why.as_str()))
            }
            Self::Version(found) => refused(Reason::Version, found),
            Self::Capability(found) => refused(Reason::Capability, found),
            Self::Survivor { is_there } => (!is_there).then(no_survivor),
            Self::Permanence { may_return } => permanence(may_return),
            Self::Unseen(text) => {
                Some(Decision::blocked(Action::Ask, Reason::Permanence, text.as_str()))
            }
            Self::LossBudget(found) => found.as_ref().err().map(|over| loss_budget(over)),
            Self::LossOpen(loss) => loss.map(|loss| {
                let text = format!("{loss} is not acknowledged: `quorate ack {loss}` first");
                Decision::blocked(Action::Ask, Reason::LossOpen, text)
            }),
            Self::DailyLimit(last) => last.and_then(|last| daily_limit(last, now)),
            Self::OwnStore(why) => {
                why.map(|why| Decision::blocked(Action::Skip, Reason::OwnStore, why))
            }
        }
    }
}

fn refused(reason: Reason, found: &Result<(), String>) -> Option<Decision> {
    let why = found.as_ref().err()?;
    Some(Decision::blocked(Action::Skip, reason, why.as_str()))
}

fn no_survivor() -> Decision {
    let text = "no voter holds its data any more: nothing can be rebuilt from a member. Look first for what \
                a repair put aside: `.quorate/*/old` in the data directories, and the newest copies in \
                `etcd.backups.dir`; where there is nothing, `quorate run etcd-restore-backup` finds the newest backup and asks";
    Decision::blocked(Action::Escalate, Reason::NoSurvivor, text)
}

fn permanence(may_return: &[String]) -> Option<Decision> {
    if may_return.is_empty() {
        return None;
    }
    let text = format!(
        "these may still come back: {}; bring them back, or `quorate attest` that they are gone",
        may_return.join("; ")
    );
    Some(Decision::blocked(Action::Ask, Reason::Permanence, text))
}

fn loss_budget(over: &str) -> Decision {
    let text = format!(
        "{over}, so a person is asked; to let that be lost unasked, give the cluster's entry of `clusters` a \
         `loss_budget` that allows it, as `{{window: 30s}}`; a changed file is in force within seconds"
    );
    Decision::blocked(Action::Ask, Reason::LossBudget, text)
}

fn daily_limit(last: Time, now: Time) -> Option<Decision> {
    let until = last.after(DAY);
    if until <= now {
        return None;
    }
    let text = format!(
        "one automatic destructive run per day, and there was one; until {until} a person is asked"
    );
    Some(Decision::blocked(Action::Ask, Reason::DailyLimit, text))
}
