//! Probes and actions for the systems that quorate repairs, behind the [`Target`] trait.
//!
//! A probe ([`Target::assess`]) never changes anything, and an action ([`Target::act`]) never decides anything.
//! `etcd`, `host` and `kubernetes` each hold one system's probes, with its playbook actions in an `actions` folder.

pub(crate) mod actions;
pub mod agent;
mod clock;
pub mod cluster;
pub mod detect;
pub mod dispatch;
pub mod epoch;
pub mod etcd;
mod host;
mod kubernetes;
pub mod monitoring;
pub mod net;
mod power;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub use self::{
    dispatch::deadline::Deadline,
    host::{
        process::{child::set_supervisor_program, supervisor as child},
        remote::{self, HostAllowlists},
    },
    kubernetes::{
        BASE_PERMISSIONS,
        pod::{AgentPodSelector, relay as relay_to_pod},
    },
};

pub use self::host::actions::protection::set_database_hosts;
pub use self::kubernetes::{permissions, validate_kubeconfig};

// For the fuzz targets.
pub use self::host::storage::{
    wal::member_id as wal_member_id,
    wal_tail::{WalPosition, last_position as last_wal_position},
};

// The simulator shares these with the real actions.
pub use self::{
    actions::request::{describe_request, interpret_response},
    host::actions::script::interpret_exit,
    kubernetes::actions::{
        resources::{
            delete::deletion_result,
            events::{ObjectEvent, events_result},
            list::Listing,
            patch::restoring_patch,
            scale::scale_change,
            selection::{SELECTED_MAX, Selection},
        },
        workloads::undo::{plan_rollback, rollback_patch, rollback_result},
    },
};

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;

pub use quorate_domain::etcd::health::versions::{Tool, Toolset, Toolsets};
use quorate_domain::{
    alert::{labels::Labels, silence::Silence},
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{HostName, MemberName, RunId},
        time::Time,
    },
    cell::{admit::coverage::MonitoringSurvey, effect::NamedPrometheusQuery},
    etcd::{health::preflight::Finding, probe::evidence::EtcdEvidence},
    host::evidence::HostReadings,
    inventory::discovery::DiscoveredMembers,
    journal::kept::RetainedMemberFiles,
    node::evidence::NodesEvidence,
    rules::{
        action::{Call, CallSuccess, Failure, InterruptedCallStatus},
        expr::Value,
    },
    run::listing::ListedCommand,
};

/// How thorough a probe is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The routine probe of a healthy cluster: only the client ports, the state of the data directories, and a
    /// linearizable read of the voters. All other sources are reported as not configured.
    Shallow,
    /// Every source, with the full timeout.
    Full,
    /// Every source, for a run that waits for members it has started. A silent client port is abandoned early if the
    /// member's other ports answer, because a joining member ignores clients for seven seconds. A host that has not
    /// answered since the last full probe is also abandoned early.
    FailFast,
    /// Every source, each limited to [`BRIEF_PROBE_TIMEOUT`], for evidence that must be fresh.
    Brief,
}

/// The timeout of each source in a brief probe. A run may pass its point of no return only on readings that are at most
/// five seconds old. This leaves two seconds to write the journal and start the action.
pub const BRIEF_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The probes and actions for one cluster's systems.
///
/// *Guarantees*: `assess` and `before` change nothing. An unresponsive system delays an answer by at most the probe
/// timeout. Errors say what failed, where, and what to do, and never contain a secret.
///
/// *Assumptions*: the caller journals before and after `act`.
pub trait Target: Send + Sync + Debug {
    /// Probes every member and host in parallel. `now` timestamps each reading.
    fn assess<'a>(
        &'a self,
        depth: Depth,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, EtcdEvidence>;

    /// Sets the journaled members of a cluster with only `etcd.endpoints`, which later probes and calls work on.
    fn set_discovered_members(&self, _known: &Arc<DiscoveredMembers>) {}

    /// Reads the state that a call is about to change. The result is journaled before the call acts.
    fn before<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Value, Failure>>;

    /// Connects to the call's host in advance, so that the action itself is not delayed.
    fn reach<'a>(&'a self, _: &'a Call) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Performs a call. The result's `changed` is false if the state that `before` read was already the desired one.
    ///
    /// At the deadline the work is cancelled, and the future returns once all of it has ended. The failure names any
    /// work that could not be stopped. Dropping the future also stops what it can, but does not wait.
    fn act<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<CallSuccess, Failure>>;

    /// Checks whether an earlier `act` with no recorded result took effect.
    fn probe<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
    ) -> BoxFuture<'a, InterruptedCallStatus>;

    /// Renews a run's claim on the cluster.
    fn renew(&self, run: RunId) -> BoxFuture<'_, ()>;

    /// Releases a run's claim wherever it can be reached.
    fn unclaim(&self, run: RunId) -> BoxFuture<'_, ()>;

    /// Removes the data that a run kept for one member, and returns the bytes freed. Succeeds if it is already gone.
    fn clean<'a>(
        &'a self,
        run: RunId,
        aside: &'a RetainedMemberFiles,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<u64, Failure>>;

    /// Lists the backups in each place that can be read without changing anything.
    fn list_backups(&self) -> BoxFuture<'_, Vec<quorate_domain::etcd::backups::BackupListing>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// The equivalent shell commands of a call, for the approver. Values that are not known yet appear as `<…>`.
    fn commands(&self, call: &Call) -> Vec<ListedCommand>;

    /// Hashes the keys of the cluster that a probe has just read, also at the revision `checkpoint`. `None` unless a
    /// majority of the voters agrees.
    fn hash_history<'a>(
        &'a self,
        _evidence: &'a EtcdEvidence,
        _checkpoint: Option<i64>,
    ) -> BoxFuture<'a, Option<quorate_domain::etcd::probe::checkpoint::HistoryHashes>> {
        Box::pin(std::future::ready(None))
    }

    /// The highest revision any member showed in Prometheus in `[from, until]`; `None` where there
    /// is no Prometheus or no sample.
    fn revision_max(&self, from: Time, until: Time) -> BoxFuture<'_, Option<i64>>;

    /// The value of a response's Prometheus query, or the reason why it is unknown.
    fn query<'a>(&'a self, _query: &'a NamedPrometheusQuery) -> BoxFuture<'a, Result<f64, String>> {
        Box::pin(std::future::ready(Err("this target has no Prometheus".into())))
    }

    /// The tools for a repair, if they are installed and new enough, and the data can be moved. `Err` names the
    /// obstacle, its location and the fix.
    fn tools(&self) -> BoxFuture<'_, Result<Toolsets, String>>;

    /// Keeps a cache of the Kubernetes nodes up to date while it is polled. Returns only if the cluster has no
    /// Kubernetes.
    fn follow(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Probes the API servers, the nodes and optionally their leases. `None` if the inventory configures no Kubernetes.
    fn look_at_nodes<'a>(
        &'a self,
        _leases: bool,
        _now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Option<(ApiServerEvidence, NodesEvidence)>> {
        Box::pin(std::future::ready(None))
    }

    /// Probes the services other than etcd on these hosts.
    fn look_at_hosts<'a>(
        &'a self,
        _hosts: &'a [HostName],
        _now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, HostReadings> {
        Box::pin(std::future::ready(HostReadings::new()))
    }

    /// Lists the pods of an unreachable node. `None` if they cannot be listed.
    fn node_pods<'a>(
        &'a self,
        _node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<quorate_domain::node::evidence::NodePods>> {
        Box::pin(std::future::ready(None))
    }

    /// An address of an unreachable node at which something responds, so that its machine may still run.
    fn responding_address<'a>(
        &'a self,
        _node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<std::net::IpAddr>> {
        Box::pin(std::future::ready(None))
    }

    /// Reads a host's power controller. If `identify` is true, then also asks the host for its identity.
    fn probe_power<'a>(
        &'a self,
        _host: &'a HostName,
        _identify: bool,
    ) -> BoxFuture<'a, quorate_domain::host::power::PowerReading> {
        let controller = Err("this target has no power control".to_owned());
        Box::pin(std::future::ready(quorate_domain::host::power::PowerReading {
            controller,
            host: None,
        }))
    }

    /// Publishes a notice on the affected object, as a Kubernetes event, if possible. This may take long, and failures
    /// are not returned.
    fn announce<'a>(&'a self, _notice: &'a monitoring::notice::Notice) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Publishes the repair's status on the members' `StatefulSet`, if there is one. Of two updates, the higher
    /// `version` wins.
    fn show<'a>(
        &'a self,
        _version: u64,
        _recovery: &'a monitoring::notice::RecoveryStatus,
    ) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Runs the preflight checks of everything that a repair needs. Returns nothing if the target has no checks.
    /// `at_rest` lists the members that no run is working on. What earlier runs left behind on those members is also
    /// removed.
    fn examine(&self, _at_rest: Vec<MemberName>) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Checks that the Kubernetes role grants these permissions. Returns `None` if there is no API to ask.
    fn review_permissions(
        &self,
        _needed: BTreeSet<quorate_domain::rules::action::RequiredRbacRule>,
    ) -> BoxFuture<'_, Option<Finding>> {
        Box::pin(std::future::ready(None))
    }

    /// Finds out which alerting rules, scrape targets and metrics the cluster has.
    fn survey_monitoring(&self) -> BoxFuture<'_, MonitoringSurvey> {
        Box::pin(std::future::ready(MonitoringSurvey::default()))
    }

    /// The firing and suppressed alerts (`GET /api/v2/alerts`). `None` if the cluster has no Alertmanager.
    fn alerts(&self) -> BoxFuture<'_, Option<Result<Vec<AlertState>, Failure>>>;

    /// The active and pending silences in the cluster's Alertmanager. The error is `Unavailable` only if it is down.
    fn silences(&self) -> BoxFuture<'_, Result<Vec<Silence>, Failure>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The labels of the members' Prometheus targets, as far as they can be read.
    fn target_labels(&self) -> BoxFuture<'_, BTreeMap<MemberName, Labels>> {
        Box::pin(std::future::ready(BTreeMap::new()))
    }
}

/// The current state of one alert in Alertmanager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertState {
    /// The alert's labels.
    pub labels: Labels,
    /// When the alert started to fire, according to Alertmanager.
    pub starts_at: Time,
    /// Whether the alert is silenced, inhibited or muted.
    pub silenced: bool,
    /// The alert's annotations and links, if it has any.
    pub annotations: Option<Labels>,
}
