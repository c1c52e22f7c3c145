//! The assumed state of a cluster, which stands in for the probes that nobody recorded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::trial::{
    AssumedCondition,
    simulate::{HEALTHY_NODES_PER_ALERTED, simulated_entry},
    stage::build_model,
};
use quorate_domain::{
    base::{id::HostName, time::Time},
    cell::{Cell, alerted_host, effect::NodeProbeRequest, input::Input},
    incident::backoff::Subject,
    inventory::{Cluster, Host, Transport},
    rules::response::RepairComponent,
};
use quorate_sim::{FakeTarget, SimulatedNodeState};
use quorate_targets::Target as _;

/// A simulated cluster that has the assumed fault while an alert about etcd or Kubernetes fires.
pub(super) struct AssumedCluster {
    model: FakeTarget,
    /// The entry that a healthy model is built from.
    entry: Cluster,
    members: Vec<String>,
    assumed: AssumedCondition,
    has_fault: bool,
    /// The nodes in the model, and whether each is down. Only the nodes that matter now are present, because the cost of
    /// a probe grows with their number.
    nodes: BTreeMap<String, bool>,
}

impl AssumedCluster {
    /// Creates the model, and the inventory entry that describes it. `subjects` are those of all the cluster's alerts.
    pub(super) fn new(
        configured: &Cluster,
        has_unlisted_hosts: bool,
        subjects: &BTreeMap<Subject, RepairComponent>,
        assumed: AssumedCondition,
    ) -> (Self, Arc<Cluster>) {
        let (entry, members) = simulated_entry(configured);
        let probed = || subjects.iter().filter(|(_, about)| !about.uses_custom_evidence());
        let mut nodes: BTreeMap<String, bool> =
            probed().filter_map(|(subject, _)| Some((subject.node()?.to_owned(), false))).collect();
        if probed().any(|(_, about)| about.is_repaired_through_kubernetes()) {
            add_healthy_nodes(&mut nodes, 1);
        }
        let planes = if probed().next().is_some() { members.as_slice() } else { &[] };
        let mut cluster = entry.clone();
        let model = build_model(&mut cluster, &nodes.keys().cloned().collect::<Vec<_>>(), planes);
        let of_hosts = subjects.iter().filter(|(_, about)| **about == RepairComponent::Host);
        let alerted: BTreeSet<&str> = of_hosts.map(|(subject, _)| alerted_host(subject)).collect();
        if !alerted.is_empty() {
            add_hosts(&mut cluster, configured, has_unlisted_hosts.then_some(&alerted));
        }
        (Self { model, entry, members, assumed, has_fault: false, nodes }, Arc::new(cluster))
    }

    /// Whether the last probe found the assumed fault.
    pub(super) fn has_fault(&self) -> bool {
        self.has_fault
    }

    pub(super) fn probe_etcd(&mut self, cell: &Cell, now: Time) -> Input {
        self.follow_alerts(cell);
        self.model.set_discovered_members(&cell.state.discovered);
        self.model.answer_etcd_probe(now)
    }

    pub(super) fn probe_nodes(
        &mut self,
        cell: &Cell,
        request: &NodeProbeRequest,
        now: Time,
    ) -> Input {
        self.follow_alerts(cell);
        let open = cell.state.open_incidents().map(|incident| (&incident.subject, false));
        let is_down = self.assumed == AssumedCondition::NodesDown;
        let mut nodes: BTreeMap<String, bool> = open
            .chain(firing_subjects(cell).map(|subject| (subject, is_down)))
            .filter(|(subject, _)| needs_probes(cell, subject))
            .filter_map(|(subject, is_down)| Some((subject.node()?.to_owned(), is_down)))
            .collect();
        let alerted = nodes.len();
        add_healthy_nodes(&mut nodes, alerted.max(1));
        for name in self.nodes.keys().filter(|name| !nodes.contains_key(*name)) {
            self.model.delete_node(name);
        }
        for (name, is_down) in nodes.iter().filter(|(name, is)| self.nodes.get(*name) != Some(*is))
        {
            let state =
                if *is_down { SimulatedNodeState::NotReady } else { SimulatedNodeState::Ready };
            self.model.set_node(name, state);
        }
        self.nodes = nodes;
        self.model.answer_node_probe(request, now)
    }

    fn follow_alerts(&mut self, cell: &Cell) {
        let changes = self.assumed.model_changes(&self.members, true);
        let has_fault =
            !changes.is_empty() && firing_subjects(cell).any(|subject| needs_probes(cell, subject));
        if has_fault && !self.has_fault {
            for change in &changes {
                self.model.change(change);
            }
        } else if self.has_fault && !has_fault {
            // No run repairs the model, and some faults do not end by themselves.
            self.model = build_model(&mut self.entry.clone(), &[], &self.members);
            self.nodes.clear();
        }
        self.has_fault = has_fault;
    }
}

/// The subjects that have a firing alert.
pub(super) fn firing_subjects(cell: &Cell) -> impl Iterator<Item = &Subject> {
    cell.signals.subjects().filter(|subject| cell.signals.latest_firing_start(subject).is_some())
}

/// Whether probes confirm and close the subject's incidents.
pub(super) fn needs_probes(cell: &Cell, subject: &Subject) -> bool {
    cell.response(subject.response.as_str()).is_some_and(|one| !one.about.uses_custom_evidence())
}

fn add_healthy_nodes(nodes: &mut BTreeMap<String, bool>, alerted: usize) {
    let count = alerted * HEALTHY_NODES_PER_ALERTED;
    nodes.extend((1..=count).map(|nth| (format!("other-{nth}"), false)));
}

/// Adds the hosts that `host` responses look for: the configured ones, and any others in `alerted`.
fn add_hosts(cluster: &mut Cluster, configured: &Cluster, alerted: Option<&BTreeSet<&str>>) {
    let host = |address: Option<String>| Host { address, ..Host::with_transport(Transport::Local) };
    let addresses: BTreeSet<&str> =
        configured.hosts.values().filter_map(|one| one.address.as_deref()).collect();
    let unlisted = alerted.into_iter().flatten().copied();
    let unlisted = unlisted.filter(|name| !name.is_empty() && !addresses.contains(name));
    let listed = configured.hosts.iter().map(|(name, one)| {
        (name.clone(), Host { zone: one.zone.clone(), ..host(one.address.clone()) })
    });
    let modelled = cluster.hosts.iter().map(|(name, one)| (name.clone(), one.clone()));
    // The last entry for a name wins.
    cluster.hosts = unlisted
        .map(|name| (HostName::from(name), host(None)))
        .chain(listed)
        .chain(modelled)
        .collect();
}
