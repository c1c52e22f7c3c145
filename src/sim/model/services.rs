//! Simulated actions on host services other than etcd: the kubelet, container runtime and API server.

use crate::{
    ControlPlaneState, SimulatedMachineState, SimulatedNodeState,
    kubernetes::SimNode,
    services::{SimApiServer, node_on_host},
    world::SimClusterModel,
};
use quorate_domain::{
    base::id::HostName,
    host::{API_SERVER, KUBELET, RUNTIME, trouble::ServiceFailureCause},
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
};

/// The host and the service that a call names.
fn call_host_and_service(call: &Call) -> (String, String) {
    let text = |name: &str| call.text(name).unwrap_or_default().to_owned();
    (text("host"), text("service"))
}

/// Reads the state that an action records before it restarts a service or moves its manifest.
pub(super) fn read_before_state(
    world: &SimClusterModel,
    call: &Call,
) -> impl Iterator<Item = (&'static str, Value)> {
    let (host, service) = call_host_and_service(call);
    let services = &world.kubernetes.services;
    let starts = services.starts.get(&(host.clone(), service)).copied().unwrap_or_default();
    let plane = services.planes.get(host.as_str());
    let in_use = plane.map(|plane| ("in_use", Value::Bool(!plane.is_out)));
    [("starts", Value::Int(starts.into()))].into_iter().chain(in_use)
}

pub(super) fn restart_service(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let (host, service) = call_host_and_service(call);
    if world.machine_state(&node_on_host(&host)) != SimulatedMachineState::Up {
        return Err(Failure::new(ErrorKind::Unavailable, "the host is not responding"));
    }
    if service == API_SERVER {
        let plane = api_server_mut(world, &host)?;
        start_api_server(plane);
    } else if service == KUBELET {
        let node = world.kubernetes.nodes.entry(node_on_host(&host));
        let node = node.or_insert_with(|| SimNode::new(SimulatedNodeState::Ready)); // A restarted kubelet registers its node.
        (node.state, node.since) = (SimulatedNodeState::Ready, None);
    } else if service == RUNTIME {
        let troubles = &mut world.kubernetes.services.troubles;
        troubles.retain(|of, error| of.as_str() != host || *error != ServiceFailureCause::Runtime);
    }
    *world.kubernetes.services.starts.entry((host, service)).or_default() += 1;
    Ok(restart_output(call))
}

pub(super) fn halt_service(world: &mut SimClusterModel, call: &Call) -> CallSuccess {
    let node = world.kubernetes.nodes.get_mut(&node_on_host(&call_host_and_service(call).0));
    let was = node.map(|node| {
        node.ended_unready |= node.state == SimulatedNodeState::NotReady;
        std::mem::replace(&mut node.state, SimulatedNodeState::Dead)
    });
    CallSuccess::new([], was.is_some_and(|was| was != SimulatedNodeState::Dead))
}

fn restart_output(call: &Call) -> CallSuccess {
    CallSuccess::new([("pid", Value::Int(7)), ("at", Value::Time(call.started_at.0))], true)
}

pub(super) fn probe_restart(
    world: &SimClusterModel,
    call: &Call,
    was: &Value,
) -> InterruptedCallStatus {
    let now = read_before_state(world, call).next().map(|(_, starts)| starts);
    if now.as_ref() == was.get("starts") {
        return InterruptedCallStatus::not_done("the service has not been restarted");
    }
    InterruptedCallStatus::Done(restart_output(call))
}

fn api_server_mut<'w>(
    world: &'w mut SimClusterModel,
    host: &str,
) -> Result<&'w mut SimApiServer, Failure> {
    let plane = world.kubernetes.services.planes.get_mut(&HostName::from(host));
    plane.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no API server"))
}

fn start_api_server(plane: &mut SimApiServer) {
    if plane.state == ControlPlaneState::Stopped {
        plane.state = ControlPlaneState::Up;
    }
}

pub(super) fn await_ready(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let (host, service) = call_host_and_service(call);
    if service == API_SERVER && !api_server_mut(world, &host)?.is_running() {
        return Err(Failure::new(ErrorKind::Timeout, "the API server did not become ready"));
    }
    Ok(CallSuccess::new([], false))
}

pub(super) fn move_manifest(
    world: &mut SimClusterModel,
    call: &Call,
    out: bool,
) -> Result<CallSuccess, Failure> {
    let plane = api_server_mut(world, &call_host_and_service(call).0)?;
    let changed = plane.is_out != out;
    plane.is_out = out;
    if changed && !out {
        start_api_server(plane);
    }
    Ok(CallSuccess::new([], changed))
}

pub(super) fn probe_manifest_move(
    world: &SimClusterModel,
    call: &Call,
    was: &Value,
    out: bool,
) -> InterruptedCallStatus {
    let Some(plane) = world.kubernetes.services.planes.get(call_host_and_service(call).0.as_str())
    else {
        return InterruptedCallStatus::Unknown("there is no API server".into());
    };
    if plane.is_out != out {
        return InterruptedCallStatus::not_done("the manifest has not been moved");
    }
    let was_in_use = was.get("in_use").and_then(Value::as_bool) == Some(true);
    InterruptedCallStatus::Done(CallSuccess::new([], was_in_use == out))
}

pub(super) fn diagnose_service(
    world: &SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let (host, service) = call_host_and_service(call);
    let found = if service == API_SERVER {
        let plane = world.kubernetes.services.planes.get(host.as_str());
        let plane = plane
            .ok_or_else(|| Failure::new(ErrorKind::Unavailable, "the host is not responding"))?;
        match plane.state {
            ControlPlaneState::Up => ServiceFailureCause::None,
            ControlPlaneState::Stopped => ServiceFailureCause::Stopped,
            ControlPlaneState::Broken => ServiceFailureCause::Crashes,
        }
    } else {
        let node = world.kubernetes.nodes.get(&node_on_host(&host));
        let is_dead = node.is_some_and(|node| node.state == SimulatedNodeState::Dead)
            || (node.is_none() && service == KUBELET);
        if is_dead { ServiceFailureCause::Stopped } else { ServiceFailureCause::None }
    };
    let found = world.kubernetes.services.troubles.get(host.as_str()).copied().unwrap_or(found);
    let fields = [
        ("trouble", Value::str(found.label())),
        ("why", Value::str(format!("{service}: {}", found.label()))),
        ("running", Value::Bool(found == ServiceFailureCause::None)),
        ("pod", Value::Bool(service == API_SERVER)),
    ];
    Ok(CallSuccess::new(fields, false))
}
