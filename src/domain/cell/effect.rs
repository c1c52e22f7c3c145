//! The effects that a cell asks the engine to perform. Each request yields exactly one input, even if it fails.

use std::{sync::Arc, time::Duration};

use super::commands::types::{CommandReply, OperatorCommandError, Ticket};
use crate::{
    alert::labels::Labels,
    base::{
        id::{EtcdId, HostName, IncidentId, MemberName, ResponseName, RunId},
        time::Time,
    },
    etcd::health::warnings::Warning,
    incident::{backoff::Subject, reason::Reason},
    journal::{kept::RetainedMemberFiles, record::FollowUp},
    rules::{action::Call, expr::Value},
    run::{event::EntryKey, path::Path},
};

/// Work for the engine, performed once the step's records are durable.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Probes etcd. Yields `EtcdProbed` or `EtcdProbeFailed`.
    ProbeEtcd(EtcdProbeRequest),
    /// Probes the API servers and nodes. Yields `NodesProbed`.
    ProbeNodes(NodeProbeRequest),
    /// Probes power controllers. Yields `PowerProbed`.
    ProbePower(PowerProbeRequest),
    /// Tests the addresses of a node that an operator attests as off. Yields `AddressProbed`.
    ProbeAddress(PendingAttestation),
    /// Runs an incident's Prometheus queries. Yields `Queried`.
    Query {
        /// The incident.
        incident: IncidentId,
        /// The time of this request, which identifies it.
        began: Time,
        /// The queries.
        queries: Vec<NamedPrometheusQuery>,
    },
    /// Probes etcd for the open runs that need it. Yields `ProbedForRuns`.
    ProbeForRuns(ProbePace),
    /// Calls an action. Yields `Called`.
    Call(Box<ActionCallRequest>),
    /// Interrupts a call in flight, which then returns at once.
    InterruptCall(CallKey),
    /// Fetches the alerts from the cluster's Alertmanager, and separately its silences if they matter. Yields
    /// `AlertsFetched`, and `SilencesRead` for the silences.
    FetchAlerts,
    /// Runs the preflight checks, and removes whatever earlier runs left on the listed members. These are healthy
    /// voters that no run is working on. Yields `PreflightDone`.
    Preflight(Vec<MemberName>),
    /// Compares the members' data again after a rebuild. Yields `DataCompared`.
    CompareData(FollowUp, Call),
    /// Removes the cordons, taints and pauses that a run left on Kubernetes objects. Yields `Unmarked`.
    Unmark(FollowUp, Vec<Call>),
    /// Deletes the snapshots and old data that a finished run kept on one member's host. Yields `Input::Cleaned`.
    Clean(RunId, RetainedMemberFiles),
    /// Renews a run's claim: the marker that keeps other quorate servers from rebuilding the cluster at the same time.
    /// Yields only `Wake`.
    Renew(RunId),
    /// Removes the claim of a finished run. Yields only `Wake`.
    Unclaim(RunId),
    /// Replies to an operator's command.
    Answer(Ticket, Result<CommandReply, OperatorCommandError>),
}

/// An operator's statement that a node is off, which gets its reply once the node's addresses are tested.
#[derive(Clone, Debug)]
pub struct PendingAttestation {
    /// The command's ticket.
    pub ticket: Ticket,
    /// The node.
    pub node: crate::base::id::NodeName,
    /// The operator and the reason.
    pub attribution: crate::base::attribution::Attribution,
}

/// One of a response's Prometheus queries.
#[derive(Clone, Debug)]
pub struct NamedPrometheusQuery {
    /// Its name in the response.
    pub name: String,
    /// The query, with the subject's values filled in.
    pub text: String,
}

/// How long a run's probe waits for unresponsive targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbePace {
    /// Uses the normal timeouts.
    Full,
    /// Gives up early on an unresponsive port if the member's other ports have answered.
    FailFast,
    /// Gives up early on every target. Used at the point of no return, which needs fresh readings.
    Brief,
}

/// The options of an etcd probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdProbeRequest {
    /// Whether to probe only the client ports.
    pub is_shallow: bool,
    /// If set, Prometheus is queried for the highest revision in this period, which precedes an outage.
    pub outage: Option<(Time, Time)>,
    /// Whether to check the etcd tools on the hosts.
    pub check_tools: bool,
    /// If set, the keys are hashed after a successful read.
    pub hashes: Option<HashRequest>,
}

/// A request to hash a cluster's keys at their latest revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashRequest {
    /// The revision of the stored checkpoint, at which they are hashed too.
    pub checkpoint: Option<i64>,
}

/// The options of a probe of the API servers and nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProbeRequest {
    /// The hosts whose services to probe.
    pub hosts: Vec<HostName>,
    /// The unreachable nodes whose pods to list.
    pub pods: Vec<crate::base::id::NodeName>,
    /// Whether to list the node leases, which take megabytes with thousands of nodes.
    pub list_leases: bool,
    /// Whether the previous probe was slow, which suggests that a target is unresponsive.
    pub was_last_probe_slow: bool,
}

/// Identifies one call of a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKey {
    /// The run.
    pub run: RunId,
    /// The step, entry or reading that makes the call.
    pub place: CallSite,
}

/// The part of a run that makes a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallSite {
    /// A step.
    Step(Path),
    /// An entry of `undo` or `finally`.
    Entry(EntryKey),
    /// A read-only call that collects evidence for a safety check, identified by a description and the time of the
    /// request. It is not journalled.
    Reading(String, Time),
}

/// A request to call an action.
#[derive(Clone, Debug)]
pub struct ActionCallRequest {
    /// Identifies the call in its result.
    pub key: CallKey,
    /// The action and its evaluated arguments.
    pub call: Call,
    /// Whether to read, act or check.
    pub phase: CallPhase,
    /// The call's timeout.
    pub timeout: Duration,
    /// For the step at the point of no return: the latest time at which the call may start. Any later, the probe that
    /// allowed it is too old.
    pub begin_by: Option<Time>,
    /// The latest time at which the call may start, for a change to etcd other than the point of no return. Any later,
    /// the probe that allowed it is too old. Unlike with `begin_by`, the engine does not connect to the host before it
    /// checks this deadline.
    pub stale_at: Option<Time>,
}

/// The phase of an action to perform.
#[derive(Clone, Debug)]
pub enum CallPhase {
    /// Reads the target's state before acting.
    Before,
    /// Performs the action, given the state that `Before` read.
    Act(Value),
    /// Checks whether an earlier call took effect, given the state before that call.
    Probe(Value),
}

/// An event for logs and metrics. It is not journalled.
#[derive(Clone, Debug)]
pub enum TelemetryEvent {
    /// A new decision not to act.
    Skipped {
        /// The response.
        response: ResponseName,
        /// The reason for not acting.
        reason: Reason,
    },
    /// The time from an alert's arrival, or the end of a wait, to a new decision.
    DecisionLatency(Duration),
    /// An alert was not tracked, because its response has reached the limit on subjects (alerted objects, such as
    /// nodes).
    SubjectRefused {
        /// The subject that was refused.
        subject: Subject,
        /// The labels of its alert.
        alert: Labels,
        /// Whether this is the first refusal since the limit was reached.
        is_first: bool,
    },
    /// A response has too many open incidents.
    IncidentRefused {
        /// The subject without an incident.
        subject: Subject,
        /// Whether this is the first refusal since the limit was reached.
        is_first: bool,
    },
    /// A response is below its limit again.
    BelowLimit {
        /// The response.
        response: ResponseName,
        /// True if the limit counts open incidents, false if it counts subjects (alerted objects, such as nodes).
        incidents: bool,
        /// The current number of incidents or subjects.
        held: usize,
    },
    /// A member answers under another cluster's id.
    ForeignMember {
        /// The member.
        member: MemberName,
        /// The cluster ID that the member reports.
        found: EtcdId,
        /// The expected cluster ID.
        ours: EtcdId,
        /// Whether the member belongs to the cluster that a rebuild replaced.
        is_old: bool,
    },
    /// A new warning.
    Warned(Warning),
    /// A warning has cleared.
    WarningCleared(Warning),
    /// A probe returned no result.
    ProbeFailed(Arc<str>),
}

/// The hosts whose power controllers a probe reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerProbeRequest {
    /// The hosts that do not answer. Only their controllers are asked.
    pub states: Vec<HostName>,
    /// The hosts that are also asked for their own identity.
    pub mappings: Vec<HostName>,
}
