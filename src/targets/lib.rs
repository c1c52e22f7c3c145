//! Probes and actions for the systems that quorate repairs, behind the [`Target`] trait.
//!
//! A probe ([`Target::assess`]) never changes anything, and an action ([`Target::act`]) never decides anything.
//! `etcd`, `host` and `kubernetes` each hold one system's probes, with its playbook actions in an `actions` folder.

pub(crate) mod actions;
pub mod agent;
pub mod cluster;
#[doc(hidden)]
pub mod detect;
pub mod dispatch;
#[doc(hidden)]
pub mod epoch;
pub mod etcd;
mod host;
mod kubernetes;
pub mod monitoring;
pub mod net;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use self::{
    dispatch::deadline::Deadline,
    host::{
        process::{child::bind_children_by, supervisor as child},
        remote::{self, Limits},
    },
    kubernetes::{
        ALWAYS as KUBERNETES_ALWAYS,
        pod::{Agent as AgentInPod, relay as relay_to_pod},
    },
};

pub use self::kubernetes::{check as inspect_kubeconfig, permissions};

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use futures::future::BoxFuture;

pub use quorate_domain::etcd::health::versions::{Tool, Toolset, Toolsets};
use quorate_domain::{
    alert::labels::Matchers,
    api_server::evidence::Evidence as Servers,
    base::{
        id::{HostName, MemberName, RunId},
        time::Time,
    },
    cell::effect::Query,
    etcd::{health::preflight::Finding, probe::evidence::Evidence},
    host::evidence::Hosts,
    journal::kept::Aside,
    node::evidence::Evidence as Nodes,
    rules::{
        action::{Call, Done, Failure, Probed},
        expr::Value,
    },
};

/// Whether a kubeconfig leads to a cluster; the error says why not.
pub fn check_kubeconfig(way: &quorate_domain::inventory::Kubernetes) -> Result<(), String> {
    kubernetes::check(way).map(drop)
}

/// What one look must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Client ports, the data directories' marks and the linearizable voter set only: the watch of
    /// a healthy cluster. All else reads as not configured.
    Shallow,
    /// Every vantage.
    Full,
    /// Every vantage, but a client port that stays silent although its member's other ports answered
    /// is given up soon: for a run that waits for members it started itself. A member that joins is
    /// silent there for seven seconds. A host of which nothing has answered since a full look is given up soon, too.
    FailFast,
    /// Every vantage, and each is given up after [`BRIEF`]: for evidence that may not be old.
    Brief,
}

/// How long a vantage may take in a brief look: below the five seconds that evidence for a point of no
/// return may be old, with time left for the commit and for the act's turn.
pub const BRIEF: Duration = Duration::from_secs(3);

/// One cluster's systems.
///
/// *Guarantees*: `assess` and `before` change nothing. A silent system delays an answer by no more
/// than the probe timeout. Errors carry what failed, on what, and what to do; never a secret.
/// *Assumptions*: the caller journals before and after `act`.
pub trait Target: Send + Sync + Debug {
    /// One look, every member and host in parallel. `now` is asked for each reading's time.
    fn assess<'a>(
        &'a self,
        depth: Depth,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Evidence>;

    /// The call's own reading of what it is about to change; journalled before it acts.
    fn before<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Value, Failure>>;

    /// Gets to where a call acts, so that the act itself is not late.
    fn reach<'a>(&'a self, _: &'a Call) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Does it. `changed` of the result is `before` ≠ wanted. At the deadline the effect is cut off, and
    /// the answer comes when all of it has ended; what could not be ended, the failure tells. One that is
    /// dropped instead ends what it can, and nobody knows when.
    fn act<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<Done, Failure>>;

    /// Asks reality whether an earlier, unrecorded `act` took effect.
    fn probe<'a>(&'a self, call: &'a Call, before: &'a Value) -> BoxFuture<'a, Probed>;

    /// Gives a sign of life of a run that has claimed the cluster.
    fn renew(&self, run: RunId) -> BoxFuture<'_, ()>;

    /// Takes back the claim of a run, where it can be reached.
    fn unclaim(&self, run: RunId) -> BoxFuture<'_, ()>;

    /// Removes what a run keeps of one member, and tells how many bytes that was. Fine where it is gone already.
    fn clean<'a>(
        &'a self,
        run: RunId,
        aside: &'a Aside,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<u64, Failure>>;

    /// The exact commands of a call, for a person who approves; holes as `<…>`.
    fn commands(&self, call: &Call) -> Vec<String>;

    /// The highest revision any member showed in Prometheus in `[from, until]`; `None` where there
    /// is no Prometheus or no sample.
    fn revision_max(&self, from: Time, until: Time) -> BoxFuture<'_, Option<i64>>;

    /// The value of a response's Prometheus query, or the reason why it is unknown.
    fn query<'a>(&'a self, _query: &'a Query) -> BoxFuture<'a, Result<f64, String>> {
        Box::pin(std::future::ready(Err("this target has no Prometheus".into())))
    }

    /// The tools of a repair, where they can be used: there, new enough, and on data that can be
    /// moved. `Err` says what is in the way, where, and what to do.
    fn tools(&self) -> BoxFuture<'_, Result<Toolsets, String>>;

    /// Keeps at hand what Kubernetes has of its nodes, for as long as it is polled. It ends by itself only where
    /// there is nothing to follow.
    fn follow(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// One look at the API servers and the nodes, with their leases where these are asked for; `None` where the
    /// inventory names no Kubernetes.
    fn look_at_nodes<'a>(
        &'a self,
        _leases: bool,
        _now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Option<(Servers, Nodes)>> {
        Box::pin(std::future::ready(None))
    }

    /// What these hosts say of their services that are no members of etcd.
    fn look_at_hosts<'a>(
        &'a self,
        _hosts: &'a [HostName],
        _now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Hosts> {
        Box::pin(std::future::ready(Hosts::new()))
    }

    /// Tells people beside what it is about, where that can be: it may take long, and fails in silence.
    fn announce<'a>(&'a self, _notice: &'a monitoring::notice::Notice) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Has the object that holds the members say how their repair stands, where there is one. Of two the one with
    /// the higher version stays.
    fn show<'a>(
        &'a self,
        _version: u64,
        _recovery: &'a monitoring::notice::Recovery,
    ) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// What a repair needs, tried now; nothing where nobody can tell. What a run left on members `at_rest` is
    /// taken away.
    fn examine(&self, _at_rest: Vec<MemberName>) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Checks that the Kubernetes role grants these permissions. Returns `None` if there is no API to ask.
    fn review_permissions(
        &self,
        _needed: BTreeSet<quorate_domain::rules::action::Verbs>,
    ) -> BoxFuture<'_, Option<Finding>> {
        Box::pin(std::future::ready(None))
    }

    /// What fires and what is suppressed (`GET /api/v2/alerts`); `None` where there is no Alertmanager.
    fn alerts(&self) -> BoxFuture<'_, Option<Result<Vec<AlertState>, Failure>>>;

    /// The matchers of each active silence in the cluster's Alertmanager.
    fn active_silences(&self) -> BoxFuture<'_, Result<Vec<Matchers>, Failure>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// One alert as its Alertmanager has it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertState {
    /// Its labels.
    pub labels: quorate_domain::alert::labels::Labels,
    /// When it started to fire, as that Alertmanager has it.
    pub starts_at: Time,
    /// Whether it is suppressed: silenced, inhibited or muted.
    pub silenced: bool,
}
