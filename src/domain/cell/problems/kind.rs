//! The kinds of problem, and how much each matters.

use crate::{base::id::ResponseName, rules::response::RepairComponent};

/// How much a problem matters, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// Clients of etcd or the Kubernetes API are failing.
    Outage,
    /// The cluster has lost redundancy or capacity, or quorate cannot tell that it serves.
    AtRisk,
    /// Nothing is failing, but something needs an operator in time.
    Upkeep,
}

impl Impact {
    /// Every impact, worst first.
    pub const ALL: [Self; 3] = [Self::Outage, Self::AtRisk, Self::Upkeep];

    /// How much the fault matters that a response of etcd repairs.
    pub(in crate::cell) fn of_response(name: &ResponseName) -> Self {
        use ProblemKind::{Corrupt, MemberDown, NoLeader, NoSpace};
        let mut kinds = [NoLeader, NoSpace, Corrupt, MemberDown].into_iter();
        kinds
            .find(|kind| kind.responses().contains(&name.as_str()))
            .map_or(Self::Upkeep, ProblemKind::impact)
    }

    /// The name used in JSON and metric labels.
    pub fn label(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::AtRisk => "at_risk",
            Self::Upkeep => "upkeep",
        }
    }
}

/// What is wrong. Among problems of equal impact, an earlier kind is listed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The members form two clusters, each with a leader.
    Split,
    /// So many voters are proven down that the others cannot elect a leader.
    QuorumLost,
    /// The voters that answer report no leader.
    NoLeader,
    /// No voter answers, and no source proves why.
    NoMemberAnswers,
    /// Members report a leader, but no linearizable read succeeds.
    NotServing,
    /// etcd rejects writes because of a `NOSPACE` alarm.
    NoSpace,
    /// etcd rejects writes because of a `CORRUPT` alarm.
    Corrupt,
    /// No API server is ready.
    ApiDown,
    /// The cluster that answers does not continue the history that quorate knows.
    HistoryChanged,
    /// quorate itself may be network-isolated.
    Isolated,
    /// quorate cannot read etcd, which may still serve other clients.
    EtcdUnknown,
    /// quorate has never seen a quorum in the cluster.
    Forming,
    /// A voter is not known to follow the leader.
    MemberDown,
    /// A voter keeps dropping out and coming back.
    MemberFlapping,
    /// An inventory member is not a voter.
    MemberMissing,
    /// Only some API servers are ready.
    ApiDegraded,
    /// quorate cannot read the API servers or the nodes.
    KubernetesUnknown,
    /// A run that belongs to no other problem is parked.
    RunParked,
    /// A node is not ready or unreachable.
    NodeDown,
    /// A node has a condition that calls for a remedy.
    NodeCondition,
    /// A response confirms a fault that no other kind covers, such as that of a user's own alert.
    Incident,
    /// A possible data loss has not been acknowledged.
    DataLoss,
    /// An abandoned run has left work for an operator.
    ManualWork,
    /// A check after a run has failed.
    RecoveryCheck,
    /// A run that belongs to no other problem awaits approval.
    ApprovalNeeded,
    /// An alert fires, and a reading that would confirm or refute it is missing.
    AlertUnchecked,
    /// The circuit breaker is open.
    BreakerOpen,
    /// A finished run has left a node cordoned or tainted. It counts against the disruption budget.
    NodeOutOfService,
    /// Nodes that stay out of service use all of the disruption budget.
    BudgetUsedUp,
    /// The quorum has been repaired as often as `guards.attempts` allows, and the repairs go on.
    Recurring,
    /// A scheduled backup or drill has failed, or has not succeeded for two intervals.
    Overdue,
    /// A probe has found something that does not change the verdict.
    Warning,
    /// An operator has paused the cluster's repairs.
    Paused,
}

impl ProblemKind {
    /// The name used in JSON and metric labels.
    pub fn label(self) -> &'static str {
        match self {
            Self::Split => "split",
            Self::QuorumLost => "quorum_lost",
            Self::NoLeader => "no_leader",
            Self::NoMemberAnswers => "no_member_answers",
            Self::NotServing => "not_serving",
            Self::NoSpace => "no_space",
            Self::Corrupt => "corrupt",
            Self::ApiDown => "api_down",
            Self::HistoryChanged => "history_changed",
            Self::Isolated => "isolated",
            Self::EtcdUnknown => "etcd_unknown",
            Self::Forming => "forming",
            Self::MemberDown => "member_down",
            Self::MemberFlapping => "member_flapping",
            Self::MemberMissing => "member_missing",
            Self::ApiDegraded => "api_degraded",
            Self::KubernetesUnknown => "kubernetes_unknown",
            Self::RunParked => "run_parked",
            Self::NodeDown => "node_down",
            Self::NodeCondition => "node_condition",
            Self::Incident => "incident",
            Self::DataLoss => "data_loss",
            Self::ManualWork => "manual_work",
            Self::RecoveryCheck => "recovery_check",
            Self::ApprovalNeeded => "approval_needed",
            Self::AlertUnchecked => "alert_unchecked",
            Self::BreakerOpen => "breaker_open",
            Self::NodeOutOfService => "node_out_of_service",
            Self::BudgetUsedUp => "budget_used_up",
            Self::Recurring => "recurring",
            Self::Overdue => "overdue",
            Self::Warning => "warning",
            Self::Paused => "paused",
        }
    }

    /// How much a problem of this kind matters.
    pub fn impact(self) -> Impact {
        match self {
            Self::Split
            | Self::QuorumLost
            | Self::NoLeader
            | Self::NoMemberAnswers
            | Self::NotServing
            | Self::NoSpace
            | Self::Corrupt
            | Self::ApiDown => Impact::Outage,
            Self::HistoryChanged
            | Self::Isolated
            | Self::EtcdUnknown
            | Self::Forming
            | Self::MemberDown
            | Self::MemberFlapping
            | Self::MemberMissing
            | Self::ApiDegraded
            | Self::KubernetesUnknown
            | Self::RunParked
            | Self::NodeDown
            | Self::NodeCondition
            | Self::Incident
            | Self::DataLoss
            | Self::ManualWork
            | Self::RecoveryCheck => Impact::AtRisk,
            Self::ApprovalNeeded
            | Self::AlertUnchecked
            | Self::BreakerOpen
            | Self::NodeOutOfService
            | Self::BudgetUsedUp
            | Self::Recurring
            | Self::Overdue
            | Self::Warning
            | Self::Paused => Impact::Upkeep,
        }
    }

    /// Whether this kind explains why the last probe proved no quorum. A cluster has at most one such problem.
    pub fn is_without_quorum(self) -> bool {
        matches!(
            self,
            Self::QuorumLost
                | Self::NoLeader
                | Self::NoMemberAnswers
                | Self::NotServing
                | Self::HistoryChanged
                | Self::Isolated
                | Self::EtcdUnknown
                | Self::Forming
        )
    }

    /// Whether etcd may serve nobody, or rejects all writes.
    pub fn stops_etcd(self) -> bool {
        self.is_without_quorum() || matches!(self, Self::NoSpace | Self::Corrupt)
    }

    /// The component that a response would repair, and the shipped responses that do so, the most specific first.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most kinds have no response")]
    fn repair(self) -> Option<(RepairComponent, &'static [&'static str])> {
        use RepairComponent::{Api, Etcd, Node};
        Some(match self {
            Self::NoMemberAnswers | Self::NoLeader | Self::NotServing => {
                (Etcd, &["etcd-quorum-lost", "etcd-leaderless"])
            }
            Self::QuorumLost
            | Self::HistoryChanged
            | Self::Isolated
            | Self::EtcdUnknown
            | Self::Forming => (Etcd, &["etcd-quorum-lost"]),
            Self::NoSpace => (Etcd, &["etcd-no-space"]),
            Self::Corrupt => (Etcd, &["etcd-corrupt"]),
            Self::MemberDown | Self::MemberMissing => (Etcd, &["etcd-member-down"]),
            Self::ApiDown => (Api, &["api-server-down"]),
            Self::ApiDegraded => (Api, &["api-server-degraded", "api-server-down"]),
            Self::NodeDown => (Node, &["node-not-ready"]),
            Self::NodeCondition => (Node, &["node-problem"]),
            _ => return None,
        })
    }

    pub(super) fn component(self) -> Option<RepairComponent> {
        self.repair().map(|(component, _)| component)
    }

    pub(super) fn responses(self) -> &'static [&'static str] {
        self.repair().map(|(_, responses)| responses).unwrap_or_default()
    }
}
