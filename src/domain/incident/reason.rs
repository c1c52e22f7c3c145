//! The parts of a decision: the action, and the reasons for not acting.

use std::fmt;

use crate::base::time::Time;

/// Why quorate does not act. The values are the label `reason` of `quorate_repair_skips_total`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    strum::IntoStaticStr,
    strum::EnumIter,
    strum::EnumString,
    strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum Reason {
    /// The mode is `observe`.
    Observe,
    /// quorate has never read the cluster's voters, so the cluster may still be forming.
    Forming,
    /// The grace period, or a rung's `after` delay, has not ended.
    Grace,
    /// The probes contradict the alert.
    NotConfirmed,
    /// The probes are inconclusive.
    Unknown,
    /// quorate appears to be network-isolated.
    #[strum(serialize = "blind")]
    Isolated,
    /// Another incident of the cluster, such as a quorum loss, takes priority.
    Inhibited,
    /// An operator has paused the cluster.
    Paused,
    /// A maintenance window is open, or the node is excluded from repairs.
    Maintenance,
    /// Every alert of the trigger is silenced.
    Silenced,
    /// Another run has the subject or a lock, or the response is at its `concurrency` limit.
    Conflict,
    /// Too soon after a success.
    Cooldown,
    /// Not unhealthy for long enough.
    Tolerance,
    /// Too soon after a failure.
    Backoff,
    /// Too many attempts.
    Attempts,
    /// Too many nodes are unhealthy or disrupted, or the control plane cannot spare this one.
    Budget,
    /// The etcd versions do not support this repair.
    Version,
    /// A tool, a host or a permission is missing.
    Capability,
    /// A dead member may still come back.
    Permanence,
    /// No voter still has its data.
    NoSurvivor,
    /// More could be lost than the cluster allows.
    LossBudget,
    /// An earlier loss is not acknowledged.
    LossOpen,
    /// An automatic destructive run has already taken place in the last day.
    DailyLimit,
    /// The last approval request was denied or expired, and the next is not due yet.
    Approval,
    /// quorate's journal is in one of the cluster's data directories.
    OwnStore,
    /// The ladder has no playbook for this.
    NoPlaybook,
    /// The missing member may have been removed on purpose.
    Removed,
}

impl Reason {
    /// A sort key for a cluster's open incidents. The smallest belongs to the incident that best describes the
    /// cluster's state.
    pub fn incident_sort_key(reason: Option<Self>, is_repairing: bool) -> impl Ord {
        let is = |one| reason == Some(one);
        (
            !is_repairing,
            is(Self::Inhibited),
            is(Self::NotConfirmed),
            is(Self::Conflict),
            is(Self::Grace),
        )
    }

    /// The name used in metric labels, JSON and scenarios.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Whether the reason comes from a playbook's own guards, and so applies to one rung only.
    pub fn is_playbook_specific(self) -> bool {
        (Self::Version..=Self::DailyLimit).contains(&self)
            || matches!(self, Self::OwnStore | Self::Removed)
    }

    /// The reason with this label.
    pub fn parse(word: &str) -> Option<Self> {
        word.parse().ok()
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// What to do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum DecisionAction {
    /// Dispatch the rung.
    Run,
    /// Decide again at this time.
    Wait(Time),
    /// Do not run.
    Skip,
    /// An operator must decide or attest something first.
    Ask,
    /// quorate cannot proceed, and an operator must take over.
    Escalate,
}

impl DecisionAction {
    /// The name used in JSON and scenarios.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// An action, with its reason and an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// What to do.
    pub action: DecisionAction,
    /// The reason for not running. `None` only for `run`.
    pub reason: Option<Reason>,
    /// The explanation for operators: what blocks the repair, and what would change that.
    pub text: String,
}

impl Decision {
    /// A decision not to run, for this reason.
    pub(crate) fn blocked(action: DecisionAction, reason: Reason, text: impl Into<String>) -> Self {
        Self { action, reason: Some(reason), text: text.into() }
    }
}
