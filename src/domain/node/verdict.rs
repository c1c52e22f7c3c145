//! The verdict on each node.
//!
//! | API server | `Ready` condition | Lease | Verdict |
//! |---|---|---|---|
//! | down or unknown | any | any | unknown: all data is stale |
//! | recently recovered | any | not observed yet | unknown: the condition may predate the outage |
//! | up | any | not renewed | unreachable |
//! | up | `True` | renewed or not observed | ready |
//! | up | `False` | renewed or not observed | not ready |
//! | up | `Unknown` | renewed | unknown: the kubelet is alive, so the condition is stale |
//! | up | `Unknown` | not observed | unreachable |
//!
//! A node that would be not ready or unreachable is excluded if its absence is expected: it is being deleted, is
//! cordoned, is new, has just reported a graceful shutdown, is marked by another controller, or is an idle worker that
//! the cloud has stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use super::{
    conditions::{ConditionTable, NodeProblem, Remedy},
    evidence::{Node, Nodes, StuckPods},
    heartbeat::{Heartbeats, NodeLeaseState},
    others,
};
use crate::base::{
    id::{HostName, NodeName},
    text,
    time::Time,
};

pub mod fixtures;

/// How long node conditions alone are distrusted after the API server recovers. The node controller marks a dead node
/// only after a new 50 s grace period, and a live node may be marked as lost until its kubelet reports.
pub const API_RECOVERY_SETTLE_TIME: Duration = Duration::from_secs(75);

/// A node is flapping if it has recovered twice within this time.
const FLAPPING_WINDOW: Duration = Duration::from_mins(30);

/// The time that a new node has to become ready. Image pulls and network plugins take minutes.
const NEW_NODE_GRACE: Duration = Duration::from_mins(10);

/// The time that a node has to come back after it reported a graceful shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_mins(10);

/// Unreachable nodes are attributed to one connectivity fault if they are at least three and at least 55 % of the
/// nodes. The node controller uses the same thresholds for an unhealthy zone.
const SHARED_FAULT_MIN_NODES: usize = 3;
const SHARED_FAULT_MIN_PERCENT: usize = 55;

/// The most pods that a message names.
const LISTED_PODS_MAX: usize = 20;

/// The health of one node.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum NodeVerdict {
    /// The node can run pods.
    Ready,
    /// The kubelet reports that the node is not ready.
    NotReady,
    /// The kubelet is not reporting to the API server.
    Unreachable,
    /// The node is down for an expected reason, such as a cordon or deletion.
    Excluded,
    /// The evidence is insufficient.
    Unknown,
}

impl NodeVerdict {
    /// All verdicts.
    pub const ALL: [Self; 5] =
        [Self::Ready, Self::NotReady, Self::Unreachable, Self::Excluded, Self::Unknown];

    /// The name used in expressions, JSON and metrics.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// The reason for a node's verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeVerdictReason {
    /// The kubelet reports `Ready`.
    Ready,
    /// The kubelet reports that the node is not ready, with this reason and message.
    Kubelet(Arc<str>, Arc<str>),
    /// The lease has not been renewed for this long. The flag is true if the node is still marked `Ready`.
    LeaseStale(Duration, bool),
    /// The node controller has stopped hearing from the kubelet.
    KubeletUnresponsive,
    /// The kubelet has never posted a status.
    NeverReported,
    /// Many nodes are unreachable at once. Holds the shared explanation.
    ManyUnreachable(Arc<str>),
    /// The node is being deleted.
    Deleting,
    /// The node is cordoned.
    Cordoned,
    /// The node was created recently and has never been ready.
    RecentlyCreated,
    /// Another remediation controller, upgrader or autoscaler has marked the node.
    HandledElsewhere(&'static str),
    /// The cloud has stopped the worker, which has no workload and no volume.
    StoppedByCloud,
    /// The cloud has stopped the worker, and its pods have yet to be listed.
    PodsUnlisted,
    /// The lease is being renewed, although the `Ready` condition is `Unknown`.
    LeaseRenewed,
    /// The API server recovered recently, so the node's status may be stale.
    ApiJustRecovered,
    /// The current node state cannot be read, for this reason.
    Unreadable(Arc<str>),
}

impl fmt::Display for NodeVerdictReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "the kubelet reports Ready",
            Self::Kubelet(reason, message) => return write!(f, "{reason}: {message}"),
            Self::LeaseStale(span, false) => {
                return write!(f, "the lease has not been renewed for {}", text::duration(*span));
            }
            Self::LeaseStale(span, true) => {
                let span = text::duration(*span);
                return write!(
                    f,
                    "the lease has not been renewed for {span}, but the node is still marked Ready; also check the \
                     controller-manager"
                );
            }
            Self::KubeletUnresponsive => "the kubelet stopped posting node status",
            Self::NeverReported => "the kubelet never posted node status",
            Self::ManyUnreachable(why) | Self::Unreadable(why) => why,
            Self::Deleting => "the node is being deleted",
            Self::Cordoned => "the node is cordoned",
            Self::RecentlyCreated => "the node is new and has not become ready yet",
            Self::HandledElsewhere(who) => who,
            Self::StoppedByCloud => "the cloud has stopped the node, which has no workload or volume",
            Self::PodsUnlisted => "the cloud has stopped the node, and its pods are being listed",
            Self::LeaseRenewed => {
                "the kubelet is renewing its lease, so the node's Ready=Unknown condition is stale"
            }
            Self::ApiJustRecovered => {
                "the API server recovered recently, so the node's status may be stale"
            }
        })
    }
}

/// The assessment of one node.
#[derive(Clone, Debug)]
pub struct NodeState {
    /// The node's verdict.
    pub verdict: NodeVerdict,
    /// The reason for the verdict.
    pub why: NodeVerdictReason,
    /// When this verdict was first seen. For an unhealthy node, the time comes from the journal's health record.
    pub since: Time,
    /// Whether the node was ever seen ready, or is otherwise known not to be new.
    pub was_ready: bool,
    /// When the node was last seen to change from unhealthy to ready. Becoming visible again after a restart of quorate
    /// or the API server does not count.
    pub recovered_at: Option<Time>,
    /// When the node last recovered since it booted, and the time before that.
    pub recoveries: [Option<Time>; 2],
    /// When the kubelet was first seen to report a graceful shutdown, unless the node has been ready since.
    shutdown_at: Option<Time>,
    /// The conditions that call for a remedy, the most serious first.
    pub problems: Vec<NodeProblem>,
    /// Since when the node has been ready, without a problem that needs a repair.
    pub healthy_since: Option<Time>,
    /// Whether its cordon is one that quorate will lift.
    pub has_own_cordon: bool,
    /// The pods that cannot move while the node is unreachable, if they were read.
    pub stuck_pods: Option<StuckPods>,
    /// Whether the lease is being renewed, or `None` if that is unknown.
    pub lease_fresh: Option<bool>,
    /// A time since which the lease has been renewed at least twice.
    pub renewed_twice_since: Option<Time>,
    /// The inventory host that the node runs on.
    pub host: Option<HostName>,
    /// The node, as last read from the API server.
    pub node: Arc<Node>,
}

impl NodeState {
    /// Whether the node is excluded, cordoned (even by quorate), being deleted, or marked by another controller. It may
    /// go down at any moment, even if it is ready now.
    pub fn is_handled_externally(&self) -> bool {
        self.has_own_cordon || self.is_claimed_by_others()
    }

    /// Like [`Self::is_handled_externally`], but a cordon that quorate will lift does not count.
    pub(crate) fn is_claimed_by_others(&self) -> bool {
        let node = &self.node;
        self.verdict == NodeVerdict::Excluded
            || (node.cordoned && !self.has_own_cordon)
            || node.deleting
            || others::other_controller_activity(node).is_some()
    }

    /// Whether the kubelet has stopped reporting, even if the node is excluded from repairs.
    pub(crate) fn is_kubelet_unresponsive(&self) -> bool {
        let has_stopped_reporting = || {
            let has_status = self.node.ready.as_ref().is_some_and(|ready| ready.is_true.is_some());
            self.lease_fresh.map_or(!has_status, |is_fresh| !is_fresh)
        };
        self.verdict == NodeVerdict::Unreachable
            || (self.verdict == NodeVerdict::Excluded && has_stopped_reporting())
    }

    /// Whether it has a problem whose remedy is a reboot or a replacement.
    pub(crate) fn needs_repair(&self) -> bool {
        !matches!(self.remedy(), Remedy::Ignore | Remedy::Diagnose)
    }

    /// A sentence that lists the pods that are stuck on the node, which is called `name`.
    pub fn describe_stuck_pods(&self, name: &NodeName) -> Option<String> {
        let pods = self.stuck_pods.as_ref().filter(|pods| !pods.is_empty())?;
        let mut names: Vec<_> =
            pods.iter().take(LISTED_PODS_MAX).map(ToString::to_string).collect();
        names.extend(
            (pods.len() > names.len()).then(|| format!("{} more", pods.len() - LISTED_PODS_MAX)),
        );
        let verb = if pods.len() == 1 { "is" } else { "are" };
        Some(format!(
            "{} {verb} stuck on {name}: {}.",
            text::count(pods.len(), "pod"),
            text::list(names)
        ))
    }

    /// The remedy for the node's most serious problem.
    pub fn remedy(&self) -> Remedy {
        self.problems.first().map_or(Remedy::Ignore, |problem| problem.remedy)
    }

    /// The reason for the verdict, followed by the node's problems.
    pub fn describe(&self) -> String {
        if self.problems.is_empty() {
            return self.why.to_string();
        }
        let names = text::list(self.problems.iter().map(|problem| &problem.name));
        format!("{}, and the node has {names}", self.why)
    }

    /// Whether the kubelet reports the container runtime as down. This also detects a hung runtime, which still has a
    /// process.
    pub fn is_runtime_down(&self) -> bool {
        matches!(&self.why, NodeVerdictReason::Kubelet(_, message) if message.contains("container runtime is down"))
    }
}

/// The assessment of all nodes of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Judgement {
    /// The state of each node.
    pub nodes: BTreeMap<NodeName, NodeState>,
    /// The reason, if the current node state cannot be read.
    pub read_error: Option<Arc<str>>,
    /// The shared explanation, if many nodes are unreachable at once.
    pub shared_cause: Option<Arc<str>>,
}

/// What is known about the pods of a worker that the cloud has stopped, unless that makes it a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoppedWorker {
    /// They have yet to be listed.
    Unlisted,
    /// It has none apart from static pods and those of `DaemonSets`.
    Idle,
}

/// The inputs for the node verdicts.
#[derive(Clone, Copy, Debug)]
pub struct NodeVerdictInputs<'a> {
    /// The nodes, as last read.
    pub nodes: &'a Nodes,
    /// The reason, if `nodes` is stale.
    pub read_error: Option<&'a str>,
    /// The renewal history of the node leases.
    pub heartbeats: &'a Heartbeats,
    /// Whether the API server has been up long enough to trust the node conditions.
    pub is_settled: bool,
    /// The inventory host of each node.
    pub hosts: &'a BTreeMap<NodeName, HostName>,
    /// The workers that the cloud may have stopped on purpose.
    pub stopped: &'a BTreeMap<NodeName, StoppedWorker>,
    /// The current time.
    pub now: Time,
}

/// Computes the verdict for every node. `before` is the previous result. The cordon of a node in `own_cordons` does not
/// exclude it from repairs.
pub(crate) fn judge(
    inputs: &NodeVerdictInputs<'_>,
    before: Option<&Judgement>,
    own_cordons: &BTreeSet<NodeName>,
) -> Judgement {
    let stale_reason: Option<Arc<str>> = inputs.read_error.map(Arc::from);
    let nodes = inputs.nodes.iter().map(|(name, node)| {
        let last = before.and_then(|before| before.nodes.get(name));
        let last = last.filter(|last| last.node.uid == node.uid);
        let lease_state = inputs.heartbeats.lease_state(name);
        let was_ready = last.is_some_and(|last| last.was_ready);
        let shutdown_at = shutdown_time(node, last.and_then(|last| last.shutdown_at), inputs.now);
        let has_own_cordon = node.cordoned && own_cordons.contains(name);
        let stopped = inputs.stopped.get(name).filter(|_| lease_state != NodeLeaseState::Renewed);
        let (verdict, why) = match (&stale_reason, stopped) {
            (Some(why), _) => (NodeVerdict::Unknown, NodeVerdictReason::Unreadable(why.clone())),
            (None, Some(StoppedWorker::Idle)) => {
                (NodeVerdict::Excluded, NodeVerdictReason::StoppedByCloud)
            }
            (None, Some(StoppedWorker::Unlisted)) => {
                (NodeVerdict::Unknown, NodeVerdictReason::PodsUnlisted)
            }
            (None, None) => {
                assess_node(node, lease_state, (was_ready, has_own_cordon, shutdown_at), inputs)
            }
        };
        let was_unhealthy = last.is_some_and(|last| {
            matches!(last.verdict, NodeVerdict::NotReady | NodeVerdict::Unreachable)
        });
        let recovered_at = (was_unhealthy && verdict == NodeVerdict::Ready).then_some(inputs.now);
        let same_boot = last.filter(|last| last.node.boot_id == node.boot_id);
        let earlier = same_boot.map_or([None; 2], |last| last.recoveries);
        let state = NodeState {
            recoveries: if recovered_at.is_some() { [recovered_at, earlier[0]] } else { earlier },
            shutdown_at,
            problems: Vec::new(),
            healthy_since: (verdict == NodeVerdict::Ready)
                .then(|| same_boot.and_then(|last| last.healthy_since).unwrap_or(inputs.now)),
            has_own_cordon,
            stuck_pods: None,
            recovered_at: recovered_at.or_else(|| last?.recovered_at),
            verdict,
            why,
            since: last
                .filter(|last| last.verdict == verdict)
                .map_or(inputs.now, |last| last.since),
            was_ready: was_ready || verdict == NodeVerdict::Ready,
            lease_fresh: match lease_state {
                _ if stale_reason.is_some() => None,
                NodeLeaseState::Renewed => Some(true),
                NodeLeaseState::Stale(_) => Some(false),
                // A kubelet that never reported has no lease to renew.
                NodeLeaseState::Unobserved if inputs.is_settled && node.ready.is_none() => {
                    Some(false)
                }
                NodeLeaseState::Unobserved => None,
            },
            renewed_twice_since: inputs
                .heartbeats
                .renewed_twice_since(name)
                .filter(|_| stale_reason.is_none()),
            host: inputs.hosts.get(name).cloned(),
            node: node.clone(),
        };
        (name.clone(), state)
    });
    let mut judgement =
        Judgement { nodes: nodes.collect(), read_error: stale_reason, shared_cause: None };
    judgement.mark_shared_fault();
    judgement
}

/// When a graceful shutdown was first reported. It must be remembered, because the node controller replaces the
/// kubelet's message within a minute.
fn shutdown_time(node: &Node, before: Option<Time>, now: Time) -> Option<Time> {
    let ready = node.ready.as_ref().filter(|ready| ready.is_true != Some(true))?;
    before.or(ready.message.contains("node is shutting down").then_some(now))
}

/// Computes one node's verdict while the API server is responding.
fn assess_node(
    node: &Node,
    lease_state: NodeLeaseState,
    (was_ready, has_own_cordon, shutdown_at): (bool, bool, Option<Time>),
    inputs: &NodeVerdictInputs<'_>,
) -> (NodeVerdict, NodeVerdictReason) {
    let ready = node.ready.as_ref();
    let is_ready = ready.and_then(|ready| ready.is_true);
    let (verdict, why) = match (lease_state, is_ready) {
        (NodeLeaseState::Unobserved, _) if !inputs.is_settled => {
            return (NodeVerdict::Unknown, NodeVerdictReason::ApiJustRecovered);
        }
        (NodeLeaseState::Stale(span), _) => {
            // The span counts from when this process first read the lease.
            let ready =
                node.conditions.iter().find(|it| &*it.name == "Ready" && is_ready.is_none());
            let lost_at = ready.and_then(|ready| ready.since);
            let span = lost_at.map_or(span, |at| span.max(inputs.now.since(at)));
            (NodeVerdict::Unreachable, NodeVerdictReason::LeaseStale(span, is_ready == Some(true)))
        }
        (NodeLeaseState::Renewed | NodeLeaseState::Unobserved, Some(true)) => {
            return (NodeVerdict::Ready, NodeVerdictReason::Ready);
        }
        (NodeLeaseState::Renewed | NodeLeaseState::Unobserved, Some(false)) => {
            let field = |text: fn(&_) -> &Arc<str>| ready.map(text).cloned().unwrap_or_default();
            let why = NodeVerdictReason::Kubelet(
                field(|ready| &ready.reason),
                field(|ready| &ready.message),
            );
            (NodeVerdict::NotReady, why)
        }
        (NodeLeaseState::Renewed, None) => {
            return (NodeVerdict::Unknown, NodeVerdictReason::LeaseRenewed);
        }
        (NodeLeaseState::Unobserved, None) if ready.is_none() => {
            (NodeVerdict::Unreachable, NodeVerdictReason::NeverReported)
        }
        (NodeLeaseState::Unobserved, None) => {
            (NodeVerdict::Unreachable, NodeVerdictReason::KubeletUnresponsive)
        }
    };
    let is_shut_down = shutdown_at.is_some_and(|at| inputs.now.since(at) < SHUTDOWN_GRACE);
    exclusion_reason(node, was_ready, inputs.now)
        .filter(|why| !(has_own_cordon && *why == NodeVerdictReason::Cordoned))
        .or(is_shut_down.then_some(NodeVerdictReason::HandledElsewhere(
            "the node has reported a graceful shutdown",
        )))
        .map_or((verdict, why), |why| (NodeVerdict::Excluded, why))
}

/// The reason why the node's absence is expected, if there is one.
fn exclusion_reason(node: &Node, was_ready: bool, now: Time) -> Option<NodeVerdictReason> {
    if node.deleting {
        return Some(NodeVerdictReason::Deleting);
    }
    if let Some(activity) = others::other_controller_activity(node) {
        return Some(NodeVerdictReason::HandledElsewhere(activity));
    }
    if node.cordoned {
        return Some(NodeVerdictReason::Cordoned);
    }
    (!was_ready && now.since(node.created) < NEW_NODE_GRACE)
        .then_some(NodeVerdictReason::RecentlyCreated)
}

impl Judgement {
    /// Whether [`NodeState::is_handled_externally`] holds for this host's node. False while the nodes cannot be read.
    pub fn is_host_handled_externally(&self, host: &HostName) -> bool {
        let is_handled =
            |node: &NodeState| node.host.as_ref() == Some(host) && node.is_handled_externally();
        self.read_error.is_none() && self.nodes.values().any(is_handled)
    }

    /// Looks up the problems of every `ready` or `not_ready` node. An unreachable node's conditions are stale.
    pub(crate) fn find_problems(&mut self, table: &ConditionTable, now: Time) {
        let reporting = self
            .nodes
            .values_mut()
            .filter(|state| matches!(state.verdict, NodeVerdict::Ready | NodeVerdict::NotReady));
        for state in reporting {
            let is_flapping = state.recoveries[1].is_some_and(|at| now.since(at) < FLAPPING_WINDOW);
            state.problems = table.problems_of(&state.node, is_flapping);
            state.healthy_since = state.healthy_since.filter(|_| !state.needs_repair());
        }
    }

    /// The number of nodes with each verdict.
    pub fn counts_by_verdict(&self) -> BTreeMap<NodeVerdict, usize> {
        let mut counts = BTreeMap::new();
        for state in self.nodes.values() {
            *counts.entry(state.verdict).or_default() += 1;
        }
        counts
    }

    /// If many nodes are unreachable at once, gives them all one reason, because the cause is probably shared.
    fn mark_shared_fault(&mut self) {
        let is_unreachable = |state: &&mut NodeState| state.verdict == NodeVerdict::Unreachable;
        let excluded = self.nodes.values().filter(|state| state.verdict == NodeVerdict::Excluded);
        let all = self.nodes.len() - excluded.count();
        let mut unreachable: Vec<&mut NodeState> =
            self.nodes.values_mut().filter(is_unreachable).collect();
        if unreachable.len() < SHARED_FAULT_MIN_NODES
            || unreachable.len() * 100 < all * SHARED_FAULT_MIN_PERCENT
        {
            return;
        }
        let text: Arc<str> = format!(
            "{} of {all} nodes are unreachable at once while the API server responds; first check the kubelets' \
             connection to the API server (load balancer, network, certificates)",
            unreachable.len()
        )
        .into();
        for state in &mut unreachable {
            state.why = NodeVerdictReason::ManyUnreachable(text.clone());
        }
        self.shared_cause = Some(text);
    }
}

#[cfg(test)]
mod tests;
