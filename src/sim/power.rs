//! Test controls for the simulated machines and their power controllers, and the replies to power probes.
//!
//! Each control takes the name of a host, or of the member or node on it.

use super::{
    FakeTarget, SimulatedControllerState, SimulatedMachineState,
    hardware::{SimController, system_uuid},
    services::node_on_host,
    world::SimClusterModel,
};
use quorate_domain::{
    base::id::HostName,
    host::power::{HostIdentity, PowerReading},
    inventory::power::{Power, PowerDriver, Redfish},
};

/// The inventory's `power` for a host, if the model has a controller for it. The address is never contacted.
pub(super) fn configured_power(world: &SimClusterModel, host: &HostName) -> Option<Box<Power>> {
    world.hardware(&node_on_host(host.as_str()))?.controller.as_ref()?;
    let driver = PowerDriver::Redfish(Redfish {
        url: format!("https://bmc-{host}.invalid"),
        system: None,
        username: "quorate".into(),
        password_file: "bmc.pass".into(),
        ca_file: None,
        skips_verification: false,
    });
    Some(Box::new(Power { driver, is_verified: false, has_persistent_disks: false }))
}

impl FakeTarget {
    /// Gives each of these hosts a power controller that answers and identifies its machine.
    #[must_use]
    pub fn with_power<const N: usize>(self, hosts: [&str; N]) -> Self {
        for host in hosts {
            self.set_controller_state(host, SimulatedControllerState::Up);
        }
        self
    }

    /// Gives `host` a power controller that switches the machine of `other`.
    #[must_use]
    pub fn with_wrong_controller(self, host: &str, other: &str) -> Self {
        let controller =
            SimController { state: SimulatedControllerState::Up, machine: node_on_host(other) };
        self.lock_model().hardware_mut(&node_on_host(host)).controller = Some(controller);
        self
    }

    /// Sets the state of a host's power controller, and adds the controller if it is missing.
    pub fn set_controller_state(&self, host: &str, state: SimulatedControllerState) {
        let (mut world, machine) = (self.lock_model(), node_on_host(host));
        let controller = &mut world.hardware_mut(&machine).controller;
        controller.get_or_insert(SimController { state, machine }).state = state;
    }

    /// Sets the state of a host's machine.
    pub fn set_machine_state(&self, host: &str, state: SimulatedMachineState) {
        self.lock_model().set_machine_state(&node_on_host(host), state);
    }

    /// The state of a host's machine.
    pub fn machine_state(&self, host: &str) -> SimulatedMachineState {
        self.lock_model().machine_state(&node_on_host(host))
    }

    /// Makes `host.protection` give this reason for a host. No simulated host is protected by default.
    pub fn protect_host(&self, host: &str, reason: &str) {
        self.lock_model().hardware_mut(&node_on_host(host)).protection = Some(reason.into());
    }

    /// Sets a condition of a node.
    pub fn set_node_condition(&self, node: &str, condition: &str, holds: bool) {
        if let Some(node) = self.lock_model().kubernetes.nodes.get_mut(node) {
            node.conditions.insert(condition.into(), holds);
        }
    }

    /// Describes each unsafe state that an action has caused: an out-of-service taint on a machine that is on.
    pub fn violations(&self) -> Vec<String> {
        self.lock_model().violations.clone()
    }

    pub(super) fn probe_controller(&self, host: &HostName, identify: bool) -> PowerReading {
        let (world, machine) = (self.lock_model(), node_on_host(host.as_str()));
        let own = HostIdentity { system_uuid: Some(system_uuid(&machine)), machine_id: None };
        PowerReading {
            controller: world.read_controller(host.as_str()).map(|(_, status)| status),
            host: (identify && world.is_machine_answering(&machine)).then_some(own),
        }
    }
}
