//! The inputs of a cell.

use std::sync::Arc;

use super::{
    CellConfig,
    commands::types::{OperatorCommand, Ticket},
    effect::{CallKey, NamedPrometheusQuery, PendingAttestation},
};
use crate::{
    alert::Alert,
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{IncidentId, MemberName, RunId},
        time::Time,
    },
    etcd::{
        health::{preflight::Finding, versions::Toolsets},
        probe::evidence::EtcdEvidence,
    },
    host::evidence::HostReadings,
    journal::{record::FollowUp, snapshot::SummarizedIds},
    node::evidence::NodesEvidence,
    rules::{
        action::{CallSuccess, Failure, InterruptedCallStatus},
        expr::Value,
    },
};

/// An event for a cell to process.
#[derive(Clone, Debug)]
pub enum Input {
    /// New, changed or repeated alerts for the cluster, and the IDs of deleted ones.
    Alerts {
        /// The alerts.
        alerts: Vec<Arc<Alert>>,
        /// The IDs of alerts that were deleted from the store.
        forgotten: Vec<i64>,
        /// When they arrived.
        arrived: Time,
    },
    /// An etcd probe has finished.
    EtcdProbed(Box<EtcdProbeResult>),
    /// An etcd probe returned no result, for this reason.
    EtcdProbeFailed(String),
    /// A probe of the API servers and nodes has finished. `None` if it returned no result.
    NodesProbed(Option<Box<NodeProbeResult>>),
    /// A probe of power controllers has finished.
    PowerProbed(Vec<(crate::base::id::HostName, crate::host::power::PowerReading)>),
    /// The addresses of an attested node were tested. Holds one at which something responds.
    AddressProbed(PendingAttestation, Option<std::net::IpAddr>),
    /// An incident's queries have finished.
    Queried {
        /// The incident.
        incident: IncidentId,
        /// The time of the request.
        began: Time,
        /// The result of each query.
        results: Vec<QueryResult>,
    },
    /// A run's probe has finished.
    ProbedForRuns(Box<RunProbeResult>),
    /// The result of an action call.
    Called(Box<ActionCallResult>),
    /// The request for the alerts in the cluster's Alertmanager has finished, successfully or not.
    AlertsFetched,
    /// The request for its silences has finished.
    SilencesRead(crate::alert::silence::SilenceReading),
    /// The results of the preflight checks. Empty if they timed out.
    PreflightDone(Vec<Finding>),
    /// What the preflight checks found out about the cluster's monitoring. It precedes their results.
    MonitoringSurveyed(Box<super::admit::coverage::MonitoringSurvey>),
    /// The data comparison after a rebuild has finished. True if all members have the same data, false if they differ,
    /// `None` if they could not be compared.
    DataCompared(FollowUp, Option<bool>),
    /// The removal of a run's cordons, taints and pauses has finished. True if all are gone, false if it must be
    /// retried.
    Unmarked(FollowUp, bool),
    /// The removal of a run's files for one member has finished: the bytes freed, or the error.
    Cleaned(RunId, MemberName, Result<u64, String>),
    /// An operator's command.
    OperatorCommand(Ticket, OperatorCommand),
    /// A new configuration.
    Reload(Arc<CellConfig>),
    /// A journal snapshot stores these incidents and runs as summaries, so the cell drops their details too.
    Compacted(SummarizedIds),
    /// Drops the incidents and runs that ended before this time.
    Sweep(Time),
    /// Drops the health records up to and including this journal position.
    HealthRecordsExpired(u64),
    /// How many milliseconds the system's wall clock is now ahead of quorate's internal clock. Negative if it is
    /// behind.
    Skew(i64),
    /// The first input after a start.
    Started,
    /// quorate is shutting down, so no new work may start.
    Stopping,
    /// A timer has fired.
    Wake,
}

/// A query with its value, or the reason why it has none.
pub type QueryResult = (NamedPrometheusQuery, Result<f64, String>);

/// The result of an etcd probe.
#[derive(Clone, Debug)]
pub struct EtcdProbeResult {
    /// When it began.
    pub began: Time,
    /// The readings.
    pub evidence: EtcdEvidence,
    /// Whether only the client ports were probed.
    pub is_shallow: bool,
    /// The highest revision in Prometheus before the outage, if it was queried.
    pub prometheus_max: Option<i64>,
    /// The etcd tools on the hosts, or why they are unusable. `None` if not checked.
    pub tools: Option<Result<Toolsets, String>>,
}

/// The result of a probe of the API servers and nodes.
#[derive(Clone, Debug)]
pub struct NodeProbeResult {
    /// When it began.
    pub began: Time,
    /// The readings of the API servers.
    pub servers: ApiServerEvidence,
    /// The nodes and their leases.
    pub nodes: NodesEvidence,
    /// The state of the services on the hosts that were probed.
    pub hosts: HostReadings,
    /// The pods of each node that was asked for, if they could be listed.
    pub pods: Vec<(crate::base::id::NodeName, Option<crate::node::evidence::NodePods>)>,
}

/// The result of a run's own probe.
#[derive(Clone, Debug)]
pub struct RunProbeResult {
    /// When it began.
    pub began: Time,
    /// The readings; `None` where there are none.
    pub evidence: Option<EtcdEvidence>,
}

/// The result of an action call.
#[derive(Clone, Debug)]
pub struct ActionCallResult {
    /// Identifies the call.
    pub key: CallKey,
    /// The call's outcome.
    pub result: ActionPhaseOutcome,
}

/// The outcome of one phase of an action.
#[derive(Clone, Debug)]
pub enum ActionPhaseOutcome {
    /// The target's state before the action.
    Before(Result<Value, Failure>),
    /// The action's result.
    Acted(Result<CallSuccess, Failure>),
    /// The action never started, for this reason, and had no effect.
    NotStarted(String),
    /// Whether an earlier call took effect.
    Probed(InterruptedCallStatus),
}
