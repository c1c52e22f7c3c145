//! Test controls for the simulated control plane hosts, and their replies to service probes.

use std::time::Duration;

use super::{
    ControlPlaneState, FakeTarget, SimulatedMachineState, SimulatedNodeState,
    power::configured_power,
    services::{SimApiServer, node_address, node_on_host},
    world::SimClusterModel,
};
use quorate_domain::{
    base::{id::HostName, time::Time},
    etcd::probe::reading::{Reading, UnknownReadingCause},
    host::{
        API_SERVER, KUBELET,
        evidence::{HostObservation, HostReadings, MainProcess, ServiceObservation},
        trouble::ServiceFailureCause,
    },
    inventory::{Cluster, Host, Service, Transport},
};

fn probe_host(world: &SimClusterModel, host: &HostName, now: Time) -> HostObservation {
    let process = |runs: bool| ServiceObservation {
        process: runs
            .then_some(MainProcess { pid: 7, began: Some(now.before(Duration::from_hours(1))) }),
        ..ServiceObservation::default()
    };
    let kubernetes = &world.kubernetes;
    let node = kubernetes.nodes.get(&node_on_host(host.as_str()));
    let kubelet = node.map(|node| (KUBELET, process(node.state != SimulatedNodeState::Dead)));
    let changes = kubernetes.services.troubles.get(host) == Some(&ServiceFailureCause::Starts);
    let kubelet = kubelet.map(|(name, seen)| {
        (name, ServiceObservation { is_starting_or_stopping: changes, ..seen })
    });
    let plane = kubernetes.services.planes.get(host);
    let server = plane.map(|plane| (API_SERVER, process(plane.is_running())));
    let services = kubelet.into_iter().chain(server);
    let services = services.map(|(name, seen)| (name.to_owned(), seen)).collect();
    HostObservation { now, services, ..HostObservation::default() }
}

impl FakeTarget {
    /// Makes these hosts control plane hosts, each with a healthy API server.
    #[must_use]
    pub fn with_control_planes<const N: usize>(self, hosts: [&str; N]) -> Self {
        for host in hosts {
            self.set_control_plane_state(host, ControlPlaneState::Up);
        }
        self
    }

    /// Sets the state of a host's API server.
    pub fn set_control_plane_state(&self, host: &str, state: ControlPlaneState) {
        let plane = SimApiServer { state, is_out: false };
        self.lock_model().kubernetes.services.planes.insert(host.into(), plane);
    }

    /// Sets the problem that a host reports when its services are diagnosed.
    pub fn set_host_problem(&self, host: &str, trouble: ServiceFailureCause) {
        self.lock_model().kubernetes.services.troubles.insert(host.into(), trouble);
    }

    /// Makes a host stop answering probes. Its power state does not change.
    pub fn power_off(&self, host: &str) {
        self.lock_model().kubernetes.services.off.push(host.into());
    }

    /// Whether an API server runs on a host.
    pub fn is_api_server_running(&self, host: &str) -> bool {
        let world = self.lock_model();
        world.kubernetes.services.planes.get(host).is_some_and(|plane| plane.is_running())
    }

    /// Updates an inventory entry to match the model: sets each host's address, control plane flag and power
    /// control, and adds hosts for the remaining nodes (`h-n4` for `n4`). Members with kubeadm's certificates become
    /// static pods.
    pub fn sync_inventory_hosts(&self, cluster: &mut Cluster) {
        let world = self.lock_model();
        for member in &mut cluster.etcd.members {
            if world.certificates.members.contains_key(&member.name) {
                member.service = Service::StaticPod("/etc/kubernetes/manifests/etcd.yaml".into());
            }
        }
        let hosts = cluster.hosts.iter_mut().filter(|_| !world.kubernetes.nodes.is_empty());
        for (name, host) in hosts {
            host.address.get_or_insert_with(|| node_address(name.as_str()));
            host.control_plane = world.kubernetes.services.planes.contains_key(name);
        }
        for node in world.kubernetes.nodes.keys() {
            let address = Some(node_address(node.as_str()));
            if cluster.hosts.values().all(|host| host.address != address) {
                let host = Host { address, ..Host::with_transport(Transport::Local) };
                cluster.hosts.insert(format!("h-{node}").into(), host);
            }
        }
        for (name, host) in &mut cluster.hosts {
            host.power = configured_power(&world, name).or(host.power.take());
        }
    }

    pub(super) fn probe_hosts(&self, hosts: &[HostName], now: Time) -> HostReadings {
        let world = self.lock_model();
        let seen = |host: &HostName| {
            let state = world.machine_state(&node_on_host(host.as_str()));
            if state != SimulatedMachineState::Up || world.kubernetes.services.off.contains(host) {
                return Reading::unknown(UnknownReadingCause::Timeout, "no answer", now, 1);
            }
            Reading::known(probe_host(&world, host, now), now, 1)
        };
        hosts.iter().map(|host| (host.clone(), seen(host))).collect()
    }
}
