//! The kinds and severities of notifications. Receivers route by their labels.

use serde::{Deserialize, Serialize};

use quorate_domain::{cell::problems::Problem, rules::response::Impact};

/// The severity of a notification, worst first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Severity {
    /// It needs immediate attention.
    Critical,
    /// It needs attention soon.
    Warning,
    /// It must wake nobody.
    Info,
}

impl Severity {
    /// Every severity, worst first.
    pub const ALL: [Self; 3] = [Self::Critical, Self::Warning, Self::Info];

    /// The severity of a problem. A repair of etcd goes through states in which the quorum is merely unknown.
    pub fn of(problem: &Problem) -> Self {
        if problem.kind.is_without_quorum() { Self::Critical } else { problem.impact.into() }
    }

    /// The value of the label `severity`.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

impl From<Impact> for Severity {
    fn from(impact: Impact) -> Self {
        match impact {
            Impact::Outage => Self::Critical,
            Impact::AtRisk => Self::Warning,
            Impact::Upkeep => Self::Info,
        }
    }
}

/// Declares each kind with its label, its usual severity and what it is sent for.
macro_rules! kinds {
    ($($name:ident $label:literal $severity:ident $about:literal,)*) => {
        /// What a notification reports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum NotificationKind {
            $(#[doc = $about] #[serde(rename = $label)] $name,)*
        }

        /// The label of each kind, and what it is sent for.
        pub const KINDS: &[(&str, &str)] = &[$(($label, $about),)*];

        impl NotificationKind {
            /// The value of the label `kind`.
            pub fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)* }
            }

            /// The severity, unless the subject decides it.
            pub fn usual_severity(self) -> Severity {
                match self { $(Self::$name => Severity::$severity,)* }
            }
        }
    };
}

kinds! {
    Outage "outage" Critical "An outage needs an operator. With `notify.group_by: outage`, it replaces most other kinds.",
    Ask "ask" Critical "A run needs approval, or an incident needs an attestation.",
    Park "park" Critical "A run is parked and needs an operator.",
    Loss "loss" Warning "A possible data loss has not been acknowledged.",
    Escalate "escalate" Critical "quorate has stopped trying to repair an incident.",
    Problem "problem" Warning "A problem has outlasted its grace period, and no repair or other notification covers it.",
    Breaker "breaker" Critical "The circuit breaker is open, so disrupting a node needs approval.",
    Down "down" Critical "etcd has served nobody for 90s: for 5m during a repair, or 30m during a rebuild.",
    Split "split" Critical "The members form two clusters, each with a leader. Clients may write to both.",
    History "history" Warning "etcd was restored or recreated outside quorate, which has stopped its backups.",
    Backup "backup" Warning "A scheduled backup or its upload has failed, or has not succeeded for two intervals.",
    Capability "capability" Warning "A prerequisite for repairs is missing. `quorate doctor` names it.",
    Blind "blind" Critical "quorate may be network-isolated. One notification covers all affected clusters.",
    Deaf "deaf" Critical "No heartbeat alert has arrived for 15m, so the cluster's alerts may not reach quorate.",
    Note "note" Warning "A playbook ran a `notify` step.",
    Failed "failed" Warning "A run failed, was rolled back or was abandoned.",
    Finished "finished" Info "A run succeeded or was cancelled.",
    Database "database" Critical "quorate has been unable to write to its store for 1m, or PostgreSQL has lost records.",
}

impl NotificationKind {
    /// Whether it reports something that happened, as opposed to a condition that is resolved later.
    pub fn is_event(self) -> bool {
        matches!(self, Self::Note | Self::Finished)
    }
}
