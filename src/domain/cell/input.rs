//! What comes into a cell: a closed list.

use std::sync::Arc;

use super::{
    Setup,
    commands::types::{Order, Ticket},
    effect::{CallKey, Query},
};
use crate::{
    alert::Alert,
    api_server::evidence::Evidence as Servers,
    base::{
        id::{IncidentId, MemberName, RunId},
        time::Time,
    },
    etcd::{
        health::{preflight::Finding, versions::Toolsets},
        probe::evidence::Evidence,
    },
    host::evidence::Hosts,
    journal::{record::FollowUp, snapshot::Rested},
    node::evidence::Evidence as Nodes,
    rules::{
        action::{Done, Failure, Probed},
        expr::Value,
    },
};

/// Something that a cell takes in.
#[derive(Clone, Debug)]
pub enum Input {
    /// Alerts about the cluster, new, changed, repeated or handed out again; and those that are gone.
    Alerts {
        /// The alerts.
        alerts: Vec<Arc<Alert>>,
        /// Rows that were dropped.
        forgotten: Vec<i64>,
        /// When they arrived.
        arrived: Time,
    },
    /// A look is complete.
    Looked(Box<Looked>),
    /// A look brought nothing.
    LookFailed(String),
    /// A look at API servers and nodes is complete; `None` where it brought nothing.
    NodesLooked(Option<Box<NodesLooked>>),
    /// An incident's queries have finished.
    Queried {
        /// The incident.
        incident: IncidentId,
        /// The time of the request.
        began: Time,
        /// The result of each query.
        results: Vec<QueryResult>,
    },
    /// A look for a run is complete; `None` where it brought nothing.
    RunLooked(Box<RunLooked>),
    /// A call's answer.
    Called(Box<Answer>),
    /// The cluster's Alertmanager was asked, whatever it said.
    Reconciled,
    /// What a repair needs was tried; nothing where it did not come to an end.
    Examined(Vec<Finding>),
    /// A follow-up's repeated proof is complete: whether all members hold the same, if it can be told.
    Proved(FollowUp, Option<bool>),
    /// Whether all that a run had left on Kubernetes objects is taken off now.
    Unmarked(FollowUp, bool),
    /// What a run kept of a member is removed, and was so many bytes; or why not.
    Cleaned(RunId, MemberName, Result<u64, String>),
    /// A person wants something.
    Ordered(Ticket, Order),
    /// Works by something else from now on.
    Reload(Arc<Setup>),
    /// A snapshot holds these in brief: so does the cell from now on.
    Compacted(Rested),
    /// Forgets what ended before this time.
    Sweep(Time),
    /// The wall clock is so many milliseconds ahead of ours from now on; negative where it is behind.
    Skew(i64),
    /// The first input after a start.
    Started,
    /// Quorate stops: nothing is begun any more.
    Stopping,
    /// Nothing but time.
    Wake,
}

/// A query with its value, or the reason why it has none.
pub type QueryResult = (Query, Result<f64, String>);

/// What a look brings back.
#[derive(Clone, Debug)]
pub struct Looked {
    /// When it began.
    pub began: Time,
    /// The readings.
    pub evidence: Evidence,
    /// Whether only the client ports were asked.
    pub is_shallow: bool,
    /// The highest revision in Prometheus before the outage, where it was asked.
    pub prometheus_max: Option<i64>,
    /// The tools of a repair or why they cannot be used, where they were asked.
    pub tools: Option<Result<Toolsets, String>>,
}

/// What a look at API servers and nodes brings back.
#[derive(Clone, Debug)]
pub struct NodesLooked {
    /// When it began.
    pub began: Time,
    /// What the API servers said.
    pub servers: Servers,
    /// What they have of the nodes.
    pub nodes: Nodes,
    /// What hosts say of their own services, where they were asked.
    pub hosts: Hosts,
}

/// What a run's own look brings back.
#[derive(Clone, Debug)]
pub struct RunLooked {
    /// When it began.
    pub began: Time,
    /// The readings; `None` where there are none.
    pub evidence: Option<Evidence>,
}

/// What a call brings back.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Which call.
    pub key: CallKey,
    /// What came of it.
    pub result: Answered,
}

/// What came of one call.
#[derive(Clone, Debug)]
pub enum Answered {
    /// What stands there now.
    Before(Result<Value, Failure>),
    /// It was done, or not.
    Acted(Result<Done, Failure>),
    /// It never began, and why: nothing of it was done.
    Unbegun(String),
    /// What reality says of an earlier call.
    Probed(Probed),
}
