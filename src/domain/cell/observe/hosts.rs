//! Selects the hosts whose services are probed: those that an incident or a run concerns, and those of nodes that
//! are down.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::Observer;
use crate::{
    base::{
        id::{HostName, NodeName},
        time::Time,
    },
    cell::Cell,
    host::evidence::HostReadings,
    incident::backoff::Subject,
    node::verdict::{NodeState, NodeVerdict},
    rules::response::RepairComponent,
    run::state::Run,
};

/// The most hosts in one probe for node incidents, and also for all other incidents together. The hosts of node
/// incidents take turns, so that a whole zone can be down without hiding the nodes that a restart would repair.
const PROBED_HOSTS_MAX: usize = 16;
/// How long a host's reading stays in use while other hosts have their turn.
const CARRIED_READING_AGE_MAX: Duration = Duration::from_mins(5);

impl Observer<'_> {
    /// The host readings after a probe that began at `began`: its own, and the recent ones of the hosts that wait for
    /// their turn.
    pub(super) fn merge_host_readings(
        &mut self,
        mut readings: HostReadings,
        began: Time,
    ) -> HostReadings {
        let cell = &self.draft.cell;
        let mut times: BTreeMap<_, _> = readings.keys().map(|host| (host.clone(), began)).collect();
        let before = cell.last_kubernetes_observation().map(|seen| &seen.hosts);
        for host in cell.hosts_taking_turns() {
            let at = cell.probes.nodes.hosts_probed_at.get(&host).copied();
            let at = at.filter(|at| {
                began.since(*at) < CARRIED_READING_AGE_MAX && !readings.contains_key(&host)
            });
            if let Some((at, reading)) = at.zip(before.and_then(|before| before.get(&host))) {
                times.insert(host.clone(), at);
                readings.insert(host, reading.clone());
            }
        }
        self.draft.cell.probes.nodes.hosts_probed_at = Arc::new(times);
        readings
    }
}

impl Cell {
    /// The hosts that the open runs and incidents concern, including the control planes for an API incident. The hosts
    /// of working runs are always among them.
    pub(super) fn hosts_to_probe(&self) -> Vec<HostName> {
        let working = self
            .state
            .open_runs()
            .filter(|run| !run.waits_for_operator() && !self.needs_admission(run));
        let mut hosts: BTreeSet<_> = working.flat_map(|run| self.hosts_of_run(run)).collect();
        let others = self
            .state
            .open_incidents()
            .map(|one| &one.subject)
            .filter(|one| !self.is_about_node(one));
        hosts.extend(
            others.flat_map(|subject| self.hosts_affected_by(subject)).take(PROBED_HOSTS_MAX),
        );
        let mut taking_turns: Vec<_> =
            self.hosts_taking_turns().into_iter().filter(|host| !hosts.contains(host)).collect();
        taking_turns.sort_by_key(|host| self.probes.nodes.hosts_probed_at.get(host).copied());
        hosts.into_iter().chain(taking_turns.into_iter().take(PROBED_HOSTS_MAX)).collect()
    }

    /// Whether the last probe kept this host's reading from an earlier one.
    pub(in crate::cell) fn is_host_reading_carried_over(&self, host: &HostName) -> bool {
        let at = self.probes.nodes.hosts_probed_at.get(host);
        at.zip(self.last_kubernetes_observation()).is_some_and(|(at, seen)| *at < seen.began)
    }

    /// The hosts that take turns: those of node incidents, of nodes that are down, and of all open runs.
    fn hosts_taking_turns(&self) -> BTreeSet<HostName> {
        let subjects = self
            .state
            .open_incidents()
            .map(|one| &one.subject)
            .filter(|one| self.is_about_node(one));
        let of_runs = self.state.open_runs().flat_map(|run| self.hosts_of_run(run));
        let of_nodes = self.down_nodes().filter_map(|(_, state)| state.host.clone());
        subjects
            .flat_map(|subject| self.hosts_affected_by(subject))
            .chain(of_runs)
            .chain(of_nodes)
            .collect()
    }

    /// The nodes that are down, unless someone else has taken them out of service. They need advice even without an
    /// incident.
    pub(super) fn down_nodes(&self) -> impl Iterator<Item = (&NodeName, &NodeState)> {
        let all = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        all.into_iter().flat_map(|all| &all.nodes).filter(|(name, state)| match state.verdict {
            NodeVerdict::NotReady | NodeVerdict::Unreachable => true,
            NodeVerdict::Excluded => self.state.disruptions.nodes.contains_key(*name),
            NodeVerdict::Ready | NodeVerdict::Unknown => false,
        })
    }

    pub(super) fn is_about_node(&self, subject: &Subject) -> bool {
        self.response(subject.response.as_str())
            .is_some_and(|one| one.about == RepairComponent::Node)
    }

    fn hosts_of_run(&self, run: &Run) -> Vec<HostName> {
        let named =
            run.plan.params.values().filter_map(|value| self.resolve_host_name(value.as_str()?));
        let subject =
            self.run_response_and_subject(run).map(|(_, subject)| self.hosts_affected_by(&subject));
        named.chain(run.plan.locked_hosts().cloned()).chain(subject.unwrap_or_default()).collect()
    }

    fn hosts_affected_by(&self, subject: &Subject) -> Vec<HostName> {
        let about = self.response(subject.response.as_str()).map(|response| response.about);
        match about {
            Some(RepairComponent::Node) => {
                let labels = subject.labels.iter();
                labels.filter_map(|(_, value)| self.node(value)?.host.clone()).collect()
            }
            Some(RepairComponent::Host) => {
                self.host_of_subject(subject).into_iter().cloned().collect()
            }
            Some(RepairComponent::Api) => {
                let control_plane_hosts =
                    self.inventory().hosts.iter().filter(|(_, host)| host.control_plane);
                control_plane_hosts.map(|(name, _)| name.clone()).collect()
            }
            Some(RepairComponent::Etcd | RepairComponent::Network | RepairComponent::Custom)
            | None => Vec::new(),
        }
    }

    /// The host of this name, or that of a node of this name.
    fn resolve_host_name(&self, name: &str) -> Option<HostName> {
        let own = self.inventory().hosts.keys().find(|host| host.as_str() == name).cloned();
        own.or_else(|| self.node(name)?.host.clone())
    }
}
