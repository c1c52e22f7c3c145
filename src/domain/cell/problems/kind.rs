//! The kinds of problem, and how much each matters.

use crate::{
    base::id::ResponseName,
    rules::response::{Impact, RepairComponent},
};

impl Impact {
    /// How much the fault matters that a response of etcd repairs.
    pub(in crate::cell) fn of_response(name: &ResponseName) -> Self {
        use ProblemKind::{Corrupt, MemberDown, NoLeader, NoSpace};
        let mut kinds = [NoLeader, NoSpace, Corrupt, MemberDown].into_iter();
        kinds
            .find(|kind| kind.responses().contains(&name.as_str()))
            .map_or(Self::Upkeep, ProblemKind::impact)
    }
}

/// Declares each kind with its label, its impact and its title.
macro_rules! problem_kinds {
    ($($(#[$doc:meta])* $name:ident $label:literal $impact:ident $title:literal,)*) => {
        /// What is wrong. Among problems of equal impact, an earlier kind is listed first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $($(#[$doc])* $name,)*
        }

        impl ProblemKind {
            /// The name used in JSON and metric labels.
            pub fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)* }
            }

            /// How much a problem of this kind usually matters.
            pub fn impact(self) -> Impact {
                match self { $(Self::$name => Impact::$impact,)* }
            }

            /// What a badge says about a cluster whose worst problem this is.
            pub fn title(self) -> &'static str {
                match self { $(Self::$name => $title,)* }
            }
        }
    };
}

problem_kinds! {
    /// The members form two clusters, each with a leader.
    Split "split" Outage "Split brain",
    /// So many voters are proven down that the others cannot elect a leader.
    QuorumLost "quorum_lost" Outage "Quorum lost",
    /// The voters that answer report no leader.
    NoLeader "no_leader" Outage "No leader",
    /// No voter answers, and no source proves why.
    NoMemberAnswers "no_member_answers" Outage "Not serving",
    /// Members report a leader, but no linearizable read succeeds.
    NotServing "not_serving" Outage "Not serving",
    /// etcd rejects writes because of a `NOSPACE` alarm.
    NoSpace "no_space" Outage "etcd alarm",
    /// etcd rejects writes because of a `CORRUPT` alarm.
    Corrupt "corrupt" Outage "etcd alarm",
    /// No API server is ready.
    ApiDown "api_down" Outage "API down",
    /// quorate has stopped managing the cluster.
    Unmanaged "unmanaged" AtRisk "Not managed",
    /// quorate cannot write to its store.
    StoreFailing "store_failing" AtRisk "Store failing",
    /// The cluster that answers does not continue the history that quorate knows.
    HistoryChanged "history_changed" AtRisk "History changed",
    /// quorate itself may be network-isolated.
    Isolated "isolated" AtRisk "Unknown",
    /// quorate cannot read etcd, which may still serve other clients.
    EtcdUnknown "etcd_unknown" AtRisk "Unknown",
    /// quorate has never seen a quorum in the cluster.
    Forming "forming" AtRisk "Forming",
    /// A voter is not known to follow the leader.
    MemberDown "member_down" AtRisk "Degraded",
    /// A voter keeps dropping out and coming back.
    MemberFlapping "member_flapping" AtRisk "Member flapping",
    /// An inventory member is not a voter.
    MemberMissing "member_missing" AtRisk "Voters missing",
    /// Only some API servers are ready.
    ApiDegraded "api_degraded" AtRisk "API degraded",
    /// quorate cannot read the API servers or the nodes.
    KubernetesUnknown "kubernetes_unknown" AtRisk "Kubernetes unknown",
    /// A run that belongs to no other problem is parked.
    RunParked "run_parked" AtRisk "Run parked",
    /// A node is not ready or unreachable.
    NodeDown "node_down" AtRisk "Nodes not ready",
    /// A node has a condition that calls for a remedy.
    NodeCondition "node_condition" AtRisk "Node problems",
    /// A response confirms a fault that no other kind covers, such as that of a user's own alert.
    Incident "incident" AtRisk "Incident open",
    /// A possible data loss has not been acknowledged.
    DataLoss "data_loss" AtRisk "Possible data loss",
    /// An abandoned run has left work for an operator.
    ManualWork "manual_work" AtRisk "Manual work left",
    /// A check after a run has failed.
    RecoveryCheck "recovery_check" AtRisk "Check failed",
    /// A run that belongs to no other problem awaits approval.
    ApprovalNeeded "approval_needed" Upkeep "Approval needed",
    /// An alert fires, and a reading that would confirm or refute it is missing.
    AlertUnchecked "alert_unchecked" Upkeep "Alert unchecked",
    /// The circuit breaker is open.
    BreakerOpen "breaker_open" Upkeep "Circuit breaker open",
    /// A finished run has left a node cordoned or tainted. It counts against the disruption budget.
    NodeOutOfService "node_out_of_service" Upkeep "Node out of service",
    /// Nodes that stay out of service use all of the disruption budget.
    BudgetUsedUp "budget_used_up" Upkeep "Budget used up",
    /// The quorum has been repaired as often as `guards.attempts` allows, and the repairs go on.
    Recurring "recurring" Upkeep "Recurring outage",
    /// A scheduled backup or drill has failed, or has not succeeded for two intervals.
    Overdue "overdue" Upkeep "Schedule overdue",
    /// A notification channel accepts nothing.
    ChannelFailing "channel_failing" Upkeep "Channel failing",
    /// The cluster has a fault, and no notification channel is configured.
    NoChannel "no_channel" Upkeep "No channel",
    /// The heartbeat alert no longer arrives.
    HeartbeatMissing "heartbeat_missing" Upkeep "Heartbeat missing",
    /// A check of `doctor` has failed.
    CheckFailed "check_failed" Upkeep "Check failed",
    /// A probe has found something that does not change the verdict.
    Warning "warning" Upkeep "Warning",
    /// An operator has paused the cluster's repairs.
    Paused "paused" Upkeep "Paused",
}

impl ProblemKind {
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

    /// Whether quorate neither repairs nor observes the cluster, so that its other problems may be out of date.
    pub fn stops_quorate(self) -> bool {
        matches!(self, Self::Unmanaged | Self::StoreFailing)
    }

    /// Whether the last probe of etcd shows it.
    pub fn is_about_etcd(self) -> bool {
        self == Self::Split || self.component() == Some(RepairComponent::Etcd)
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

    /// The shipped responses that repair it, the most specific first.
    pub fn responses(self) -> &'static [&'static str] {
        self.repair().map_or_default(|(_, responses)| responses)
    }
}
