//! Simulated actions on whole machines: power control, reboots and logs.

use std::borrow::Cow;

use uuid::Uuid;

use crate::{SimulatedMachineState, hardware, services::node_on_host, world::SimClusterModel};
use quorate_domain::{
    base::id::NodeName,
    host::power::{ControllerStatus, PowerState},
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

const BOOT_ID: &str = "boot_id";

fn call_host(call: &Call) -> &str {
    call.text("host").unwrap_or("-")
}

fn read_controller(
    world: &SimClusterModel,
    call: &Call,
) -> Result<(NodeName, ControllerStatus), Failure> {
    world.read_controller(call_host(call)).map_err(|why| Failure::new(ErrorKind::Unavailable, why))
}

fn answering_machine(world: &SimClusterModel, call: &Call) -> Result<NodeName, Failure> {
    let machine = node_on_host(call_host(call));
    if world.is_machine_answering(&machine) {
        return Ok(machine);
    }
    Err(Failure::new(ErrorKind::Unavailable, format!("{} is unreachable", call_host(call))))
}

fn current_boot_id(world: &SimClusterModel, machine: &NodeName) -> Value {
    let boots = world.hardware(machine).map_or(0, |state| state.boots);
    Value::str(hardware::boot_id(machine, boots).to_string())
}

fn time_field(call: &Call) -> (&'static str, Value) {
    ("at", Value::Time(call.started_at.0))
}

/// Reads the boot ID that a reboot records before it starts.
pub(super) fn read_boot_id(world: &SimClusterModel, call: &Call) -> (&'static str, Value) {
    (BOOT_ID, current_boot_id(world, &node_on_host(call_host(call))))
}

/// Adds the boot ID in `before` to a call's arguments, because simulated actions receive only the call.
pub(crate) fn with_earlier_boot_id<'c>(call: &'c Call, before: &Value) -> Cow<'c, Call> {
    let mut call = Cow::Borrowed(call);
    if let Some(id) = before.get(BOOT_ID) {
        call.to_mut().args.insert(BOOT_ID.to_owned(), id.clone());
    }
    call
}

pub(super) fn read_status(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (_, status) = read_controller(world, call)?;
    let fields =
        [("host", Value::str(call_host(call))), ("state", Value::str(status.state.label()))];
    let uuid = status.system_uuid.map(|id| ("system_uuid", Value::str(id.to_string())));
    Ok(CallSuccess::new(fields.into_iter().chain(uuid), false))
}

pub(super) fn switch_off(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (machine, status) = read_controller(world, call)?;
    world.set_machine_state(&machine, SimulatedMachineState::Off);
    Ok(CallSuccess::new([time_field(call)], status.state != PowerState::Off))
}

pub(super) fn switch_on(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (machine, status) = read_controller(world, call)?;
    let was_off = status.state == PowerState::Off;
    if was_off {
        world.boot_machine(&machine, call.started_at);
        world.check_out_of_service_taint(&machine);
    }
    Ok(CallSuccess::new([time_field(call)], was_off))
}

pub(super) fn read_protection(world: &SimClusterModel, call: &Call) -> CallSuccess {
    let state = world.hardware(&node_on_host(call_host(call)));
    let reason = state.and_then(|state| state.protection.as_deref());
    let reason = reason.map(|reason| ("reason", Value::str(reason)));
    let own = [("own_boot_id", Value::str(Uuid::nil().to_string()))];
    CallSuccess::new(own.into_iter().chain(reason), false)
}

/// Reboots a machine, unless it has booted since the first attempt.
pub(super) fn reboot(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let machine = answering_machine(world, call)?;
    let is_due = call.args.get(BOOT_ID).is_none_or(|id| *id == current_boot_id(world, &machine));
    if is_due {
        world.boot_machine(&machine, call.started_at);
    }
    Ok(CallSuccess::new([time_field(call), (BOOT_ID, current_boot_id(world, &machine))], is_due))
}

pub(super) fn read_logs(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    answering_machine(world, call)?;
    let logs = ["kernel", "kubelet"].map(|log| (log, Value::str(format!("the {log} log"))));
    Ok(CallSuccess::new(logs, false))
}
