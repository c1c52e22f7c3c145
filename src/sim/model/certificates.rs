//! Simulated actions on kubeadm's certificates.

use super::{call_machine_mut, call_member_name};
use crate::{
    SimulatedCertificateState, SimulatedNodeState, certificates::expiry, look::host_name_of,
    services::node_on_host, world::SimClusterModel,
};
use quorate_domain::{
    host::API_SERVER,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

fn call_certificates_mut<'w>(
    world: &'w mut SimClusterModel,
    call: &Call,
) -> Result<&'w mut SimulatedCertificateState, Failure> {
    call_machine_mut(world, call)?;
    let found = world.certificates.members.get_mut(&call_member_name(call));
    found.ok_or_else(|| Failure::new(ErrorKind::NotFound, "kubeadm manages no certificates here"))
}

pub(super) fn inspect(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let until = expiry(*call_certificates_mut(world, call)?, call.started_at);
    let host = host_name_of(&call_member_name(call));
    let plane = world.kubernetes.services.planes.get(&host);
    let node = world.kubernetes.nodes.get(&node_on_host(host.as_str()));
    let fields = [
        ("expires", Value::Time(until.0)),
        ("summary", Value::str(format!("The earliest expiry on {host} is {until}."))),
        ("services", Value::list(plane.map(|_| Value::str(API_SERVER)).into_iter().collect())),
        ("kubelet", Value::Bool(node.is_none_or(|node| node.state != SimulatedNodeState::Dead))),
    ];
    Ok(CallSuccess::new(fields, false))
}

pub(super) fn renew(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    *call_certificates_mut(world, call)? = SimulatedCertificateState::Valid;
    Ok(CallSuccess::new([("old_files", Value::str(format!("/certificates-{}", call.run)))], true))
}
