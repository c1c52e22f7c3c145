//! What a cell wants done: a closed list. Each effect that asks something brings back exactly one
//! input, whatever happens to it.

use std::{sync::Arc, time::Duration};

use super::commands::types::{OrderError, Reply, Ticket};
use crate::{
    alert::labels::Labels,
    base::{
        id::{EtcdId, HostName, IncidentId, MemberName, ResponseName, RunId},
        time::Time,
    },
    etcd::health::warnings::Warning,
    incident::{backoff::Subject, decision::Reason},
    journal::{kept::Aside, record::FollowUp},
    rules::{action::Call, expr::Value},
    run::{event::EntryKey, path::Path},
};

/// Something to perform once the step's commit is durable.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Look at the cluster; brings back `Looked` or `LookFailed`.
    Look(LookWanted),
    /// Look at its API servers and nodes; brings back `NodesLooked`.
    LookAtNodes(NodeLookWanted),
    /// Run an incident's queries; brings back `Queried`.
    Query {
        /// The incident.
        incident: IncidentId,
        /// The time of this request, which identifies it.
        began: Time,
        /// The queries.
        queries: Vec<Query>,
    },
    /// Look at it for a run; brings back `RunLooked`.
    RunLook(Pace),
    /// One call of an action; brings back `Called`.
    Call(Box<CallWanted>),
    /// End a call that acts, and changes nothing of the cluster: its answer comes at once.
    CutOff(CallKey),
    /// Ask the cluster's Alertmanager; brings back `Reconciled`.
    Reconcile,
    /// Try what a repair needs; brings back `Examined`. On these members nobody is at work: what a run left there
    /// is taken away.
    Examine(Vec<MemberName>),
    /// Compare all members again; brings back `Proved`.
    Prove(FollowUp, Call),
    /// Take off what a run left on Kubernetes objects; brings back `Unmarked`.
    Unmark(FollowUp, Vec<Call>),
    /// Remove what a run keeps of one member; brings back `Cleaned`.
    Clean(RunId, Aside),
    /// Give a sign of life of a run that has claimed the cluster; brings back nothing but a `Wake`.
    Renew(RunId),
    /// Take back the claim of a run that has finished; likewise.
    Unclaim(RunId),
    /// Answer a person.
    Answer(Ticket, Result<Reply, OrderError>),
}

/// One of a response's Prometheus queries.
#[derive(Clone, Debug)]
pub struct Query {
    /// Its name in the response.
    pub name: String,
    /// The query, with the subject's values filled in.
    pub text: String,
}

/// How long a run's look waits for what is silent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// As long as any look.
    Full,
    /// A port that stays silent although the member's others answered is given up soon.
    FailFast,
    /// Everything is given up soon: for the point of no return, which rests on nothing old.
    Brief,
}

/// A look that is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookWanted {
    /// Whether the client ports are enough.
    pub is_shallow: bool,
    /// The span before an outage in which Prometheus is asked for the last revision.
    pub outage: Option<(Time, Time)>,
    /// Whether the tools are asked.
    pub tools: bool,
}

/// A look at API servers and nodes that is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLookWanted {
    /// The hosts that are asked about their own services.
    pub hosts: Vec<HostName>,
    /// Whether the leases are asked for: with thousands of nodes they are megabytes.
    pub leases: bool,
    /// Whether the last one waited for somebody silent.
    pub was_silent: bool,
}

/// Which call of a run: a step, or an entry of its `undo` or `finally`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKey {
    /// The run.
    pub run: RunId,
    /// The place in it.
    pub place: Place,
}

/// A place in a run that may have a call under way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// A step.
    Step(Path),
    /// An entry of `undo` or `finally`.
    Entry(EntryKey),
    /// A reading for a safety check, and when it was requested. It changes nothing and is not journalled.
    Reading(String, Time),
}

/// One call of an action.
#[derive(Clone, Debug)]
pub struct CallWanted {
    /// Which.
    pub key: CallKey,
    /// The filled call.
    pub call: Call,
    /// What of it.
    pub what: Ask,
    /// Its limit.
    pub timeout: Duration,
    /// What acts does not begin after this: what it was allowed by would be too old.
    pub begin_by: Option<Time>,
    /// The same for what is no point of no return: the way to its host is not waited for first, and does not count.
    pub stale_at: Option<Time>,
}

/// What is asked of an action.
#[derive(Clone, Debug)]
pub enum Ask {
    /// What stands there now.
    Before,
    /// Do it; with what stood there before.
    Act(Value),
    /// Did an earlier one take effect; with what stood there before it.
    Probe(Value),
}

/// What is counted or logged beside the records.
#[derive(Clone, Debug)]
pub enum Note {
    /// A decision not to act is in force from now on.
    Skipped {
        /// The response.
        response: ResponseName,
        /// Why.
        reason: Reason,
    },
    /// From the alert's arrival, or the end of a wait, to a new decision.
    DecisionLatency(Duration),
    /// A response has too many subjects.
    SubjectRefused {
        /// The subject that was not taken.
        subject: Subject,
        /// The alert about it.
        alert: Labels,
        /// Whether it is the first since there was room.
        is_first: bool,
    },
    /// A response has too many open incidents.
    IncidentRefused {
        /// The subject without an incident.
        subject: Subject,
        /// Whether it is the first since there was room.
        is_first: bool,
    },
    /// There is room again.
    Room {
        /// The response.
        response: ResponseName,
        /// Whether for incidents, else for subjects.
        incidents: bool,
        /// How many there are.
        held: usize,
    },
    /// A member answers under another cluster's id.
    Foreign {
        /// The member.
        member: MemberName,
        /// The id that it answers with.
        found: EtcdId,
        /// The cluster's own.
        ours: EtcdId,
        /// Whether a run built the cluster anew, so that this is what was left of the old one.
        is_old: bool,
    },
    /// Something is newly wrong, though it changes no verdict; it says what to do.
    Warned(Warning),
    /// That is over.
    Mended(Warning),
    /// A look brought nothing.
    LookFailed(Arc<str>),
}
