//! The simulated machines under the members and nodes: their power, boots and power controllers.
//!
//! A machine is identified by its node's name, even in a model without nodes. `m1`, `h-m1` and `n1` all name the same
//! machine. A boot takes no time.

use uuid::Uuid;

use super::{
    services::node_on_host,
    world::{SimClusterModel, SimProcess},
};
use quorate_domain::{
    base::{
        id::{MemberName, NodeName},
        time::Time,
    },
    host::{
        machines::OUT_OF_SERVICE_TAINT,
        power::{ControllerStatus, PowerState},
        trouble::ServiceFailureCause,
    },
    node::conditions::{DEFAULT_REMEDIES, Remedy},
    rules::scenario::state::{
        ControlPlaneState, SimulatedControllerState, SimulatedMachineState, SimulatedNodeState,
    },
};

/// The power controller that is configured for a host.
#[derive(Clone, Debug)]
pub(super) struct SimController {
    pub(super) state: SimulatedControllerState,
    /// The machine that it switches, which may not be its host's.
    pub(super) machine: NodeName,
}

/// The state of one machine.
#[derive(Clone, Debug, Default)]
pub(super) struct SimHardware {
    pub(super) controller: Option<SimController>,
    pub(super) state: SimulatedMachineState,
    /// Whether the machine hangs at every boot.
    is_broken: bool,
    /// The number of boots since the model was created.
    pub(super) boots: u32,
    /// Why quorate must not switch the machine off.
    pub(super) protection: Option<String>,
}

/// The system UUID of a machine.
pub(super) fn system_uuid(machine: &NodeName) -> Uuid {
    let bytes = machine.as_str().bytes();
    Uuid::from_u128(bytes.fold(1, |all: u128, one| all.wrapping_mul(257).wrapping_add(one.into())))
}

/// The boot ID of a machine after this many boots.
pub(super) fn boot_id(machine: &NodeName, boots: u32) -> Uuid {
    Uuid::from_u128(system_uuid(machine).as_u128() ^ ((u128::from(boots) + 1) << 96))
}

impl SimClusterModel {
    pub(super) fn hardware(&self, machine: &NodeName) -> Option<&SimHardware> {
        self.kubernetes.services.hardware.get(machine)
    }

    pub(super) fn hardware_mut(&mut self, machine: &NodeName) -> &mut SimHardware {
        self.kubernetes.services.hardware.entry(machine.clone()).or_default()
    }

    pub(super) fn machine_state(&self, machine: &NodeName) -> SimulatedMachineState {
        self.hardware(machine).map_or_default(|hardware| hardware.state)
    }

    /// Whether the agent on a machine answers.
    pub(super) fn is_machine_answering(&self, machine: &NodeName) -> bool {
        let mut silent = self.kubernetes.services.off.iter();
        self.machine_state(machine) == SimulatedMachineState::Up
            && silent.all(|host| node_on_host(host.as_str()) != *machine)
            && self.members_on(machine).iter().all(|member| self.machines[member].reachable)
    }

    fn members_on(&self, machine: &NodeName) -> Vec<MemberName> {
        let members = self.machines.keys();
        members.filter(|member| node_on_host(member.as_str()) == *machine).cloned().collect()
    }

    /// Asks a host's controller. Returns the machine that it switches and its report, or why there is none.
    pub(super) fn read_controller(
        &self,
        host: &str,
    ) -> Result<(NodeName, ControllerStatus), String> {
        let hardware = self.hardware(&node_on_host(host));
        let controller = hardware.and_then(|hardware| hardware.controller.as_ref());
        let controller = controller.ok_or_else(|| format!("{host} has no power control"))?;
        let system_uuid = match controller.state {
            SimulatedControllerState::Up => Some(system_uuid(&controller.machine)),
            SimulatedControllerState::Unidentified => None,
            SimulatedControllerState::Unreachable => {
                return Err(format!("the power controller of {host} is not responding"));
            }
        };
        let is_off = self.machine_state(&controller.machine) == SimulatedMachineState::Off;
        let state = if is_off { PowerState::Off } else { PowerState::On };
        Ok((controller.machine.clone(), ControllerStatus { state, system_uuid }))
    }

    /// Sets a machine's state. `Up` repairs and boots a machine that is not running.
    pub(super) fn set_machine_state(&mut self, machine: &NodeName, state: SimulatedMachineState) {
        if state != SimulatedMachineState::Up {
            self.hardware_mut(machine).is_broken |= state == SimulatedMachineState::Broken;
            self.halt_machine(machine, state);
        } else if self.machine_state(machine) != state {
            self.hardware_mut(machine).is_broken = false;
            self.boot_machine(machine, Time(0));
        }
    }

    /// Makes a machine and everything on it stop answering. Its members' processes end only if it is off.
    fn halt_machine(&mut self, machine: &NodeName, state: SimulatedMachineState) {
        self.hardware_mut(machine).state = state;
        for member in self.members_on(machine) {
            let Some(host) = self.machines.get_mut(&member) else { continue };
            host.reachable = false;
            if state == SimulatedMachineState::Off {
                (host.process, host.scratch) = (None, None);
            }
        }
        if let Some(node) = self.kubernetes.nodes.get_mut(machine)
            && node.state != SimulatedNodeState::Dead
        {
            node.ended_unready = node.state == SimulatedNodeState::NotReady;
            (node.state, node.since) = (SimulatedNodeState::Dead, None);
        }
        self.switch_api_server(machine, ControlPlaneState::Up, ControlPlaneState::Stopped);
    }

    /// Ends everything on a machine, and starts it again with its data, unless the machine is broken.
    pub(super) fn boot_machine(&mut self, machine: &NodeName, at: Time) {
        self.halt_machine(machine, SimulatedMachineState::Off);
        let hardware = self.hardware_mut(machine);
        if hardware.is_broken {
            hardware.state = SimulatedMachineState::Broken;
            return;
        }
        hardware.state = SimulatedMachineState::Up;
        hardware.boots += 1;
        self.kubernetes.services.off.retain(|host| node_on_host(host.as_str()) != *machine);
        for member in self.members_on(machine) {
            self.boot_member(&member, at);
        }
        self.switch_api_server(machine, ControlPlaneState::Stopped, ControlPlaneState::Up);
        self.boot_node(machine);
    }

    /// Starts a member that has data and is not masked. It answers clients once there is a leader.
    fn boot_member(&mut self, member: &MemberName, at: Time) {
        let (process, log) = (self.new_process(at), self.next_unique_number());
        let Some(host) = self.machines.get_mut(member) else { return };
        (host.reachable, host.is_scraped) = (true, true);
        let Some(data) = host.data.as_mut().filter(|_| !host.masked) else { return };
        data.log = log;
        host.process = Some(SimProcess { silent: true, ..process });
        self.apply_forced_membership(member);
        self.catch_up_members();
    }

    /// Starts the kubelet. As after its restart, the node is ready, whatever its state was. The exception is a host
    /// whose problem is on its disk.
    fn boot_node(&mut self, machine: &NodeName) {
        let is_here = |host: &str| node_on_host(host) == *machine;
        let troubles = &mut self.kubernetes.services.troubles;
        troubles.retain(|host, trouble| {
            !is_here(host.as_str())
                || matches!(
                    trouble,
                    ServiceFailureCause::Off
                        | ServiceFailureCause::DiskFull
                        | ServiceFailureCause::Certificate
                )
        });
        let can_start = !troubles.keys().any(|host| is_here(host.as_str()));
        let Some(node) = self.kubernetes.nodes.get_mut(machine) else { return };
        for (name, holds) in &mut node.conditions {
            *holds &= !DEFAULT_REMEDIES.contains(&(name.as_str(), Remedy::Reboot));
        }
        if can_start {
            (node.state, node.since, node.ended_unready) = (SimulatedNodeState::Ready, None, false);
        }
    }

    fn switch_api_server(
        &mut self,
        machine: &NodeName,
        from: ControlPlaneState,
        to: ControlPlaneState,
    ) {
        for (host, plane) in &mut self.kubernetes.services.planes {
            if plane.state == from && node_on_host(host.as_str()) == *machine {
                plane.state = to;
            }
        }
    }

    /// Records a violation if a machine is on while its node is out of service. Without a controller, the model does
    /// not know whether a machine has power.
    pub(super) fn check_out_of_service_taint(&mut self, machine: &NodeName) {
        let is_on = self.hardware(machine).is_some_and(|hardware| {
            hardware.controller.is_some() && hardware.state != SimulatedMachineState::Off
        });
        if is_on && self.is_out_of_service(machine) {
            self.violations.push(format!("{machine} has the out-of-service taint while it is on"));
        }
    }

    pub(super) fn is_out_of_service(&self, node: &NodeName) -> bool {
        let node = self.kubernetes.nodes.get(node);
        node.is_some_and(|node| node.taints.keys().any(|(key, _)| key == OUT_OF_SERVICE_TAINT))
    }
}
