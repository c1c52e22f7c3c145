//! A simulated Kubernetes cluster, backed by the simulated etcd.
//!
//! The API server is ready while etcd has a leader. Kubelets renew their leases, and a node's status becomes unknown
//! when its kubelet stops reporting.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    hardware::{boot_id, system_uuid},
    services::{SimHostServices, node_address, node_on_host},
};
use quorate_domain::{
    api_server::evidence::{ApiServerEvidence, ApiServerProbe, Readiness},
    base::{
        id::{NodeName, RunId},
        time::Time,
    },
    etcd::probe::reading::{Reading, UnknownReadingCause},
    node::{
        conditions::NodeCondition,
        evidence::{Lease, Node, NodesEvidence, Taint},
        verdict::fixtures::{ready_condition, ready_node},
    },
    rules::scenario::state::{SimulatedApiState, SimulatedNodeState},
};

/// The interval between lease renewals, in milliseconds.
const LEASE_RENEWAL_INTERVAL_MS: i64 = 10_000;
/// How long the node controller waits for a kubelet before it marks the node's status unknown.
const NODE_MONITOR_GRACE: Duration = Duration::from_secs(50);

/// A simulated node and its kubelet.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a state of its own")]
pub(super) struct SimNode {
    pub(super) state: SimulatedNodeState,
    /// When the node entered this state. `None` until the next probe.
    pub(super) since: Option<Time>,
    /// Whether the node was not ready when its kubelet was stopped. If so, the API server keeps reporting it as not
    /// ready until its status becomes unknown.
    pub(super) ended_unready: bool,
    /// The number of earlier nodes with this name, from which the UID is derived.
    pub(super) before: u32,
    pub(super) labels: quorate_domain::node::labels::NodeLabels,
    /// The node's topology zone.
    pub(super) zone: Option<String>,
    /// The run or operator that cordoned the node.
    pub(super) cordoned_by: Option<String>,
    /// The run that paused other remediation controllers for this node.
    pub(super) paused_by: Option<String>,
    /// The run that added each taint, by key and effect.
    pub(super) taints: BTreeMap<(String, String), String>,
    /// Whether the node's pods were evicted.
    pub(super) is_drained: bool,
    /// Whether the out-of-service taint has removed the node's pods.
    pub(super) is_cleared: bool,
    /// Whether it has a pod that cannot end while the node is unreachable or broken.
    pub(super) has_stateful_pod: bool,
    /// The address at which its machine responds although its kubelet and its agent do not.
    pub(super) responding_address: Option<std::net::IpAddr>,
    /// The status of each condition other than `Ready`.
    pub(super) conditions: BTreeMap<String, bool>,
}

impl SimNode {
    pub(super) fn new(state: SimulatedNodeState) -> Self {
        Self {
            state,
            since: None,
            ended_unready: false,
            before: 0,
            labels: quorate_domain::node::labels::NodeLabels::default(),
            zone: None,
            cordoned_by: None,
            paused_by: None,
            taints: BTreeMap::new(),
            is_drained: false,
            is_cleared: false,
            has_stateful_pod: false,
            responding_address: None,
            conditions: BTreeMap::new(),
        }
    }
}

/// The state of the simulated Kubernetes cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct SimKubernetes {
    pub(super) nodes: BTreeMap<NodeName, SimNode>,
    pub(super) api: SimulatedApiState,
    pub(super) services: SimHostServices,
    /// The runs that share the cluster-wide pause of other controllers, such as kured's lock. It ends with the last one.
    pub(super) shared_pause: BTreeSet<RunId>,
    /// Since when the API server has been seen continuously ready.
    up_since: Option<Time>,
    /// When it was last probed, by quorate's clock.
    probed_at: Option<Time>,
    /// The number of active node watches.
    pub(super) following: usize,
}

impl SimKubernetes {
    /// Keeps the age of each state if quorate's clock was set back, because a real node controller has its own clock.
    fn follow_clock(&mut self, now: Time) {
        let step = self.probed_at.replace(now).map_or(Duration::ZERO, |last| last.since(now));
        if step > NODE_MONITOR_GRACE {
            self.up_since = self.up_since.map(|at| at.before(step));
            for kubelet in self.nodes.values_mut() {
                kubelet.since = kubelet.since.map(|at| at.before(step));
            }
        }
    }

    /// The node as the API server reports it.
    fn reported_node(&self, name: &NodeName, kubelet: &SimNode, now: Time) -> Node {
        let since = kubelet.since.max(self.up_since).unwrap_or(now);
        let holds = match kubelet.state {
            SimulatedNodeState::Ready => Some(true),
            SimulatedNodeState::NotReady => Some(false),
            SimulatedNodeState::Dead if now.since(since) < NODE_MONITOR_GRACE => {
                Some(!kubelet.ended_unready)
            }
            SimulatedNodeState::Dead => None,
        };
        let taints = kubelet.taints.keys();
        let taints = taints.map(|(key, effect)| Taint {
            key: key.as_str().into(),
            effect: effect.as_str().into(),
        });
        let others = kubelet.conditions.iter().map(|(kind, status)| (kind.as_str(), Some(*status)));
        let conditions =
            std::iter::once(("Ready", holds)).chain(others).map(|(kind, holds)| NodeCondition {
                name: kind.into(),
                is_true: holds,
                reason: "Simulated".into(),
                since: None,
            });
        let boots = self.services.hardware.get(name).map_or(0, |hardware| hardware.boots);
        Node {
            uid: format!("uid-{}", kubelet.before).into(),
            ready: ready_condition(holds),
            conditions: conditions.collect(),
            system_uuid: Some(system_uuid(name)),
            boot_id: Some(boot_id(name, boots)),
            labels: Some(kubelet.labels.clone()),
            zone: kubelet.zone.as_deref().map(Arc::from),
            cordoned: kubelet.cordoned_by.is_some(),
            control_plane: self
                .services
                .planes
                .keys()
                .any(|host| node_on_host(host.as_str()) == *name),
            taints: taints.collect(),
            addresses: vec![node_address(name.as_str()).into()],
            ..ready_node()
        }
    }

    fn node_lease(name: &NodeName, kubelet: &SimNode, now: Time) -> Lease {
        let at = if kubelet.state == SimulatedNodeState::Dead {
            kubelet.since.unwrap_or(now)
        } else {
            now
        };
        let lasts = Duration::from_secs(40);
        Lease {
            node: name.clone(),
            renewal_digest: at.0 / LEASE_RENEWAL_INTERVAL_MS,
            duration: lasts,
        }
    }
}

/// Probes the API servers and nodes. `has_etcd` is whether the simulated etcd has a leader.
pub(super) fn probe_api_and_nodes(
    kubernetes: &mut SimKubernetes,
    has_etcd: bool,
    leases: bool,
    now: Time,
) -> (ApiServerEvidence, NodesEvidence) {
    kubernetes.follow_clock(now);
    let hangs = kubernetes.api == SimulatedApiState::Hangs;
    let fails = kubernetes.api == SimulatedApiState::Fails;
    let is_up = has_etcd && !hangs && !fails && kubernetes.services.has_running_api_server();
    kubernetes.up_since = kubernetes.up_since.or(Some(now)).filter(|_| is_up);
    for kubelet in kubernetes.nodes.values_mut() {
        kubelet.since.get_or_insert(now);
    }
    let silence = "no response (simulated)";
    let ready = if hangs || !kubernetes.services.has_running_api_server() {
        Reading::unknown(UnknownReadingCause::Timeout, silence, now, 8_000)
    } else {
        let failing = [("etcd", !has_etcd), ("informer-sync", fails)];
        let failing =
            failing.iter().filter(|(_, fails)| *fails).map(|(check, _)| (*check).to_owned());
        Reading::known(Readiness { failing: failing.collect() }, now, 1)
    };
    let server =
        ApiServerProbe { host: None, url: "https://api:6443".into(), ready, without_etcd: None };
    let nodes = kubernetes.nodes.iter();
    let nodes =
        nodes.map(|(name, one)| (name.clone(), Arc::new(kubernetes.reported_node(name, one, now))));
    let leases = leases.then(|| {
        let all =
            kubernetes.nodes.iter().map(|(name, one)| SimKubernetes::node_lease(name, one, now));
        if is_up {
            Reading::known(all.collect(), now, 1)
        } else {
            Reading::unknown(UnknownReadingCause::Timeout, silence, now, 1)
        }
    });
    let nodes = NodesEvidence { nodes: Reading::known(nodes.collect(), now, 1), leases };
    let planes = kubernetes.services.probe_api_servers(has_etcd, now);
    let servers = std::iter::once(server).chain(planes).collect();
    (ApiServerEvidence { servers, probe_error: None }, nodes)
}
