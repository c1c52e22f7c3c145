//! Schedules probes of API servers and nodes, and applies their results.
//!
//! These probes are separate from etcd's, so a hung API server does not delay those. Node status is stale while the API
//! server is down, and is not used. Shortly after it recovers, a node's verdict stays unknown until its lease is
//! seen renewing or stalled.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{Observer, pods::PodLists};
use crate::{
    api_server::verdict::{self as servers, Judgement as Servers},
    base::{
        id::{HostName, NodeName},
        time::Time,
    },
    cell::{
        Cell,
        effect::{Effect, NodeProbeRequest},
        input::NodeProbeResult,
    },
    etcd::probe::{evidence::EtcdEvidence, isolation, observation::Observation},
    host::evidence::HostReadings,
    node::{
        discovered,
        evidence::{Nodes, NodesEvidence},
        heartbeat::Heartbeats,
        place,
        verdict::{self, API_RECOVERY_SETTLE_TIME, Judgement, NodeState, NodeVerdictInputs},
    },
    rules::{bindings, expr::Value, response::RepairComponent},
    run::plan::Plan,
};

/// How long a host's readings from an etcd probe are used to judge its API server.
const HOST_READING_AGE_MAX: Duration = Duration::from_secs(30);
/// A probe that takes longer than this has waited for an unresponsive target.
const SLOW_PROBE_THRESHOLD: Duration = Duration::from_secs(1);

/// The last probe of the API servers and nodes, with its verdicts.
#[derive(Debug)]
pub struct KubernetesObservation {
    /// When the probe began.
    pub began: Time,
    /// When the probe finished.
    pub at: Time,
    /// The verdict on the API servers.
    pub servers: Servers,
    /// The verdicts on the nodes. `None` if they were never read.
    pub nodes: Option<Judgement>,
    /// The state of the services on the hosts that were probed.
    pub hosts: HostReadings,
    /// The expression variables for this probe, built on first use.
    values: OnceLock<BTreeMap<String, Value>>,
}

impl KubernetesObservation {
    /// `api` and `nodes`, as expressions see them.
    pub fn expression_values(&self) -> &BTreeMap<String, Value> {
        self.values.get_or_init(|| {
            let api = ("api".to_owned(), bindings::api_value(&self.servers, self.nodes.as_ref()));
            let nodes = self.nodes.as_ref().map(bindings::nodes_value);
            let nodes = nodes.map(|nodes| ("nodes".to_owned(), nodes));
            std::iter::once(api).chain(nodes).collect()
        })
    }
}

/// The probe state of a cluster's API servers and nodes.
#[derive(Clone, Debug, Default)]
pub struct NodeProbeState {
    /// The last probe.
    pub observation: Option<Arc<KubernetesObservation>>,
    /// The nodes as they were last read.
    pub(super) known: Option<Nodes>,
    heartbeats: Arc<Heartbeats>,
    /// When the API server recovered from its last observed outage.
    api_recovered_at: Option<Time>,
    probe_requested_at: Option<Time>,
    /// When each host reading in `observation` was taken.
    pub(super) hosts_probed_at: Arc<BTreeMap<HostName, Time>>,
    pub(super) pods: PodLists,
    /// When the next probe is due.
    pub(in crate::cell) due: Time,
}

impl NodeProbeState {
    /// Discards the results after an inventory change. A probe in flight is still awaited.
    pub(in crate::cell) fn discard_results(&mut self) {
        *self = Self { probe_requested_at: self.probe_requested_at, ..Self::default() };
    }
}

impl Cell {
    /// Whether a response about this kind of subject is sampled by node probes instead of etcd probes.
    pub(in crate::cell) fn is_sampled_by_node_probes(&self, about: RepairComponent) -> bool {
        match about {
            RepairComponent::Etcd | RepairComponent::Host | RepairComponent::Custom => false,
            RepairComponent::Node | RepairComponent::Api | RepairComponent::Network => {
                self.inventory().kubernetes.is_some()
            }
        }
    }

    /// What was last seen of the API servers and nodes.
    pub fn last_kubernetes_observation(&self) -> Option<&KubernetesObservation> {
        self.probes.nodes.observation.as_deref()
    }

    /// Explains that a plan's node was deleted or replaced. `None` if it was not, or if that is unknown.
    pub(in crate::cell) fn node_replaced_reason(&self, plan: &Plan, name: &str) -> Option<String> {
        let nodes = self
            .last_kubernetes_observation()?
            .nodes
            .as_ref()
            .filter(|nodes| nodes.read_error.is_none())?;
        let uid = plan.nodes.get(name)?;
        match nodes.nodes.get(name) {
            Some(state) if state.node.uid == *uid => None,
            Some(_) => Some(format!("the node {name} was replaced by another with the same name")),
            None => Some(format!("the node {name} was deleted")),
        }
    }

    /// Why Kubernetes cannot write leases or evictions even though its API servers answer: etcd has an alarm.
    pub(in crate::cell) fn write_refusal_reason(&self) -> Option<String> {
        let alarm = self.last_observation()?.judgement.alarms.as_ref()?.first()?;
        Some(format!("etcd refuses writes (alarm {alarm}), so no node lease can be renewed"))
    }

    /// What was last seen of one node.
    pub fn node(&self, name: &str) -> Option<&NodeState> {
        self.last_kubernetes_observation()?.nodes.as_ref()?.nodes.get(name)
    }
}

/// The hosts that returned a reading. `HostEvidence::reachable` is not enough, because it is also true for a host that
/// was not probed.
fn responding_hosts(evidence: &EtcdEvidence) -> BTreeSet<HostName> {
    let members = evidence.members.values().filter(|member| member.process.value().is_some());
    let hosts = evidence.hosts.iter().filter(|(_, host)| host.free_bytes.is_some());
    members.map(|member| &member.host).chain(hosts.map(|(name, _)| name)).cloned().collect()
}

impl Observer<'_> {
    /// Starts a probe of the API servers and nodes if one is due.
    pub(super) fn start_node_probe(&mut self) {
        let (now, has_open_incident_or_run) =
            (self.draft.now, self.draft.cell.has_open_incident_or_run());
        let probes = &mut self.draft.cell.probes.nodes;
        if self.draft.cell.setup.cluster.kubernetes.is_none()
            || probes.probe_requested_at.is_some()
            || probes.due > now
        {
            return;
        }
        let has_api_just_recovered =
            probes.api_recovered_at.is_some_and(|at| now.since(at) < API_RECOVERY_SETTLE_TIME);
        let seen = probes.observation.as_ref();
        let was_last_probe_slow =
            seen.is_some_and(|seen| seen.at.since(seen.began) > SLOW_PROBE_THRESHOLD);
        probes.probe_requested_at = Some(now);
        let hosts = self.draft.cell.hosts_to_probe();
        let pods = self.draft.cell.nodes_needing_pod_list(now);
        let request = NodeProbeRequest {
            hosts,
            pods,
            list_leases: has_open_incident_or_run || has_api_just_recovered,
            was_last_probe_slow,
        };
        self.draft.effects.push(Effect::ProbeNodes(request));
    }

    /// Schedules a step for the next node probe.
    pub(super) fn schedule_node_probe_wakeup(&mut self) {
        let probes = &self.draft.cell.probes.nodes;
        if self.draft.cell.setup.cluster.kubernetes.is_some() && probes.probe_requested_at.is_none()
        {
            self.draft.wake_at(probes.due);
        }
    }

    /// Applies a probe of the API servers and nodes. `None` means that it returned no result.
    pub(in crate::cell) fn apply_node_probe(&mut self, result: Option<&NodeProbeResult>) {
        let now = self.draft.now;
        let requested_at = self.draft.cell.probes.nodes.probe_requested_at.take().unwrap_or(now);
        let began = result.map_or(requested_at, |result| result.began);
        if began < self.draft.cell.probes.inventory_changed_at {
            return; // The probe used an old inventory entry, and the next one is already due.
        }
        let servers = match result {
            Some(result) => self.assess_api_servers(result),
            None => Servers::unknown("the probe returned no result"),
        };
        if !servers.is_answering() {
            // Make the next etcd probe a full one, which shows whether the hosts are up.
            self.draft.cell.probes.full_due = now;
        }
        let pods = result.map_or_default(|result| result.pods.as_slice());
        self.draft.cell.probes.nodes.pods.record(pods, now);
        let nodes = self.assess_nodes(&servers, result.map(|result| &result.nodes), began);
        let mut nodes = nodes.map(|nodes| self.draft.cell.backdate_node_verdicts(nodes));
        if let Some(nodes) = &mut nodes {
            self.draft.cell.probes.nodes.pods.apply_to(nodes);
        }
        let hosts =
            result.map_or_default(|result| self.merge_host_readings(result.hosts.clone(), began));
        let seen = KubernetesObservation {
            began,
            at: now,
            servers,
            nodes,
            hosts,
            values: OnceLock::new(),
        };
        let probes = &mut self.draft.cell.probes.nodes;
        probes.observation = Some(Arc::new(seen));
        if probes.due <= requested_at {
            probes.due = now.after(self.draft.cell.setup.probe_interval);
        }
        self.record_kubernetes_health();
        self.draft.release_restored_nodes();
        self.draft.cleaner().end_outdated_node_runs();
        for id in self.draft.active_run_ids() {
            self.draft.executor(id).end_if_node_gone();
        }
        self.draft.incident_handler().open_alerted_incidents();
        self.draft
            .incident_handler()
            .open_probe_triggered_incidents(/* after a node probe */ true);
        self.draft.incident_handler().sample_open_incidents(/* after a node probe */ true);
        let gap = self.smallest_max_gap(/* for_node_probes */ true);
        let probes = &mut self.draft.cell.probes.nodes;
        probes.due =
            gap.map_or(probes.due, |gap| probes.due.min(requested_at.after(gap / 2).max(now)));
    }

    fn assess_api_servers(&self, result: &NodeProbeResult) -> Servers {
        let probe = self.draft.cell.last_observation();
        let recent =
            probe.filter(|probe| self.draft.now.since(probe.evidence.at) < HOST_READING_AGE_MAX);
        let reachable = recent.map_or_default(|probe| responding_hosts(&probe.evidence));
        let isolation = probe.and_then(|probe| probe.judgement.isolation.as_deref());
        let judge =
            |isolation| servers::judge(&result.servers, isolation, &reachable, &result.hosts);
        // Without etcd, only the API servers can show that quorate reaches the cluster.
        let inventory = self.draft.cell.inventory();
        let can_api_refute_isolation = |probe: &Observation| {
            !inventory.has_etcd()
                && isolation::is_only_monitoring_silent(&probe.evidence, inventory)
        };
        let ignoring_isolation = (isolation.is_some()
            && probe.is_some_and(can_api_refute_isolation))
        .then(|| judge(None));
        ignoring_isolation.filter(Servers::is_answering).unwrap_or_else(|| judge(isolation))
    }

    /// The verdicts on the nodes; none where they were never read.
    fn assess_nodes(
        &mut self,
        servers: &Servers,
        evidence: Option<&NodesEvidence>,
        began: Time,
    ) -> Option<Judgement> {
        let read = evidence.map(|evidence| &evidence.nodes);
        let probes = &mut self.draft.cell.probes.nodes;
        probes.known = read.and_then(|read| read.value()).cloned().or(probes.known.take());
        let (now, hosts) = (self.draft.now, self.hosts_of_nodes());
        let write_refusal = self.draft.cell.write_refusal_reason();
        let own_cordons = self.draft.cell.nodes_with_own_cordon();
        let stopped = self.draft.cell.stopped_workers();
        let probes = &mut self.draft.cell.probes.nodes;
        let before = probes.observation.clone();
        let was_api_unresponsive = before.as_ref().is_some_and(|seen| !seen.servers.is_answering());
        let heartbeats = Arc::make_mut(&mut probes.heartbeats);
        if !servers.is_answering() {
            heartbeats.clear_history();
        } else if was_api_unresponsive || write_refusal.is_some() {
            heartbeats.clear_history();
            probes.api_recovered_at = Some(now);
        }
        let leases = evidence.and_then(|evidence| evidence.leases.as_ref());
        match leases.map(|read| read.value().filter(|_| servers.is_answering())) {
            Some(Some(leases)) => heartbeats.record_leases(leases, began, now),
            Some(None) => heartbeats.clear_if_stale(began),
            None => heartbeats.clear_history(), // Leases are no longer listed, so the old readings would never expire.
        }
        let read_error = match read {
            _ if !servers.is_answering() => Some(servers.reason.clone()),
            _ if write_refusal.is_some() => write_refusal,
            // Also treat the nodes as unread if the leases cannot be listed. An API server that cannot serve a current
            // list may still serve stale nodes to a watch.
            Some(read) => read.detail().map(str::to_owned).or_else(|| {
                leases?.detail().map(|why| format!("the node leases cannot be listed: {why}"))
            }),
            None => None,
        };
        let inputs = NodeVerdictInputs {
            nodes: probes.known.as_ref()?,
            read_error: read_error.as_deref(),
            heartbeats: &probes.heartbeats,
            is_settled: probes
                .api_recovered_at
                .is_none_or(|at| now.since(at) >= API_RECOVERY_SETTLE_TIME),
            hosts: &hosts,
            stopped: &stopped,
            now,
        };
        let mut nodes = verdict::judge(
            &inputs,
            before.as_ref().and_then(|seen| seen.nodes.as_ref()),
            &own_cordons,
        );
        nodes.find_problems(&self.draft.cell.inventory().node_conditions, now);
        Some(nodes)
    }

    /// Maps each last known node to its host.
    fn hosts_of_nodes(&self) -> BTreeMap<NodeName, HostName> {
        let Some(nodes) = &self.draft.cell.probes.nodes.known else { return BTreeMap::new() };
        let probe = self.draft.cell.last_observation();
        let hosts = self.draft.cell.inventory().hosts.iter().map(|(name, host)| {
            let seen = probe.and_then(|probe| probe.evidence.hosts.get(name));
            (
                name,
                seen.and_then(|seen| seen.machine),
                host.address.as_deref(),
                host.provider_id.as_deref(),
            )
        });
        let mut found = place::match_nodes_to_hosts(nodes, hosts);
        for (name, node) in nodes {
            if discovered::host_template_applies(self.draft.cell.inventory(), name.as_str(), node) {
                found.entry(name.clone()).or_insert_with(|| name.as_str().into());
            }
        }
        found
    }
}
