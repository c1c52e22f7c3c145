//! The model's Kubernetes. It keeps all it has in the modelled etcd, so its API server is ready while that has
//! a leader; kubelets renew their leases, and the controllers mark a node that they do not hear from.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::services::{Services, address, node_on};
use quorate_domain::{
    api_server::evidence::{Evidence as Servers, Readiness, Server},
    base::{id::NodeName, time::Time},
    etcd::probe::reading::{Cause, Reading},
    node::{
        evidence::{Evidence as Nodes, Lease, Node, Taint},
        verdict::fixtures::{condition, ready},
    },
    rules::scenario::state::{ApiState, NodeState},
};

/// Between two renewals of a lease.
const RENEWED_EVERY: i64 = 10_000;
/// How long the controllers wait for a kubelet.
const GRACE: Duration = Duration::from_secs(50);

/// A node, and its kubelet.
#[derive(Clone, Debug)]
pub(super) struct Kubelet {
    pub(super) state: NodeState,
    /// Since when; `None` until the first look at it.
    pub(super) since: Option<Time>,
    /// Whether its kubelet was stopped while it said "not ready": that stays its last word.
    pub(super) ended_unready: bool,
    /// How many nodes there were under its name before.
    pub(super) before: u32,
    /// Its zone.
    pub(super) zone: Option<String>,
    /// Who keeps new pods from it.
    pub(super) cordoned_by: Option<String>,
    /// The run that keeps other healers from it.
    pub(super) paused_by: Option<String>,
    /// Who put each taint on it, by key and effect.
    pub(super) taints: BTreeMap<(String, String), String>,
    /// Whether its pods were told to go.
    pub(super) is_drained: bool,
}

impl Kubelet {
    pub(super) fn new(state: NodeState) -> Self {
        Self {
            state,
            since: None,
            ended_unready: false,
            before: 0,
            zone: None,
            cordoned_by: None,
            paused_by: None,
            taints: BTreeMap::new(),
            is_drained: false,
        }
    }
}

/// What the model has of Kubernetes.
#[derive(Clone, Debug, Default)]
pub(super) struct Kubernetes {
    pub(super) nodes: BTreeMap<NodeName, Kubelet>,
    pub(super) api: ApiState,
    pub(super) services: Services,
    /// Since when its API server was seen ready without a break.
    up_since: Option<Time>,
    /// How many follow its nodes.
    pub(super) following: usize,
}

impl Kubernetes {
    /// A node as its API server has it.
    fn node(&self, name: &NodeName, kubelet: &Kubelet, now: Time) -> Node {
        let since = kubelet.since.max(self.up_since).unwrap_or(now);
        let holds = match kubelet.state {
            NodeState::Ready => Some(true),
            NodeState::NotReady => Some(false),
            NodeState::Dead if now.since(since) < GRACE => Some(!kubelet.ended_unready),
            NodeState::Dead => None,
        };
        let taints = kubelet.taints.keys();
        let taints = taints.map(|(key, effect)| Taint {
            key: key.as_str().into(),
            effect: effect.as_str().into(),
        });
        Node {
            uid: format!("uid-{}", kubelet.before).into(),
            ready: condition(holds),
            zone: kubelet.zone.as_deref().map(Arc::from),
            cordoned: kubelet.cordoned_by.is_some(),
            control_plane: self.services.planes.keys().any(|host| node_on(host.as_str()) == *name),
            taints: taints.collect(),
            addresses: vec![address(name.as_str()).into()],
            ..ready()
        }
    }

    fn lease(name: &NodeName, kubelet: &Kubelet, now: Time) -> Lease {
        let at = if kubelet.state == NodeState::Dead { kubelet.since.unwrap_or(now) } else { now };
        let lasts = Duration::from_secs(40);
        Lease { node: name.clone(), renewed: at.0 / RENEWED_EVERY, lasts }
    }
}

/// One look; `has_etcd`: whether the modelled etcd has a leader.
pub(super) fn look(
    kubernetes: &mut Kubernetes,
    has_etcd: bool,
    leases: bool,
    now: Time,
) -> (Servers, Nodes) {
    let hangs = kubernetes.api == ApiState::Hangs;
    let fails = kubernetes.api == ApiState::Fails;
    let is_up = has_etcd && !hangs && !fails && kubernetes.services.is_served();
    kubernetes.up_since = kubernetes.up_since.or(Some(now)).filter(|_| is_up);
    for kubelet in kubernetes.nodes.values_mut() {
        kubelet.since.get_or_insert(now);
    }
    let silence = "no response (simulated)";
    let ready = if hangs || !kubernetes.services.is_served() {
        Reading::unknown(Cause::Timeout, silence, now, 8_000)
    } else {
        let failing = [("etcd", !has_etcd), ("informer-sync", fails)];
        let failing =
            failing.iter().filter(|(_, fails)| *fails).map(|(check, _)| (*check).to_owned());
        Reading::known(Readiness { failing: failing.collect() }, now, 1)
    };
    let server = Server { host: None, url: "https://api:6443".into(), ready, without_etcd: None };
    let nodes = kubernetes.nodes.iter();
    let nodes = nodes.map(|(name, one)| (name.clone(), Arc::new(kubernetes.node(name, one, now))));
    let leases = leases.then(|| {
        let all = kubernetes.nodes.iter().map(|(name, one)| Kubernetes::lease(name, one, now));
        if is_up {
            Reading::known(all.collect(), now, 1)
        } else {
            Reading::unknown(Cause::Timeout, silence, now, 1)
        }
    });
    let nodes = Nodes { nodes: Reading::known(nodes.collect(), now, 1), leases };
    let planes = kubernetes.services.servers(has_etcd, now);
    let servers = std::iter::once(server).chain(planes).collect();
    (Servers { servers, unasked: None }, nodes)
}
