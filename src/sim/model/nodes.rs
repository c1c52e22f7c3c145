//! Simulated actions on Kubernetes nodes and their workloads.

use crate::{SimulatedApiState, SimulatedNodeState, kubernetes::SimNode, world::SimClusterModel};
use quorate_domain::{
    base::id::NodeName,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
};

pub(super) fn require_api_server(world: &SimClusterModel) -> Result<(), Failure> {
    // The API server needs an etcd leader only if the model has both members and nodes. Without nodes, it belongs to a
    // separate Kubernetes cluster that hosts the members, and does not store its data in them.
    let has_store = world.order.is_empty()
        || world.cluster_with_leader().is_some()
        || world.kubernetes.nodes.is_empty();
    if world.kubernetes.api == SimulatedApiState::Runs && has_store {
        return Ok(());
    }
    Err(Failure::new(ErrorKind::Unavailable, "the API server is not responding"))
}

fn call_node_name(call: &Call) -> NodeName {
    call.text("node").unwrap_or("-").into()
}

fn call_node_mut<'w>(
    world: &'w mut SimClusterModel,
    call: &Call,
) -> Result<&'w mut SimNode, Failure> {
    require_api_server(world)?;
    let name = call_node_name(call);
    let node = world.kubernetes.nodes.get_mut(&name);
    node.ok_or_else(|| Failure::new(ErrorKind::NotFound, format!("there is no node {name}")))
}

fn uid_field(call: &Call) -> (&'static str, Value) {
    ("uid", Value::str(call_node_name(call).as_str()))
}

pub(super) fn cordon(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (node, run) = (call_node_mut(world, call)?, call.run.to_string());
    let by = node.cordoned_by.get_or_insert_with(|| run.clone());
    Ok(CallSuccess::new([uid_field(call)], *by == run))
}

pub(super) fn uncordon(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (node, run) = (call_node_mut(world, call)?, call.run.to_string());
    let is_ours = node.cordoned_by.take_if(|by| *by == run).is_some();
    node.is_cleared &= !is_ours;
    Ok(CallSuccess::new([], is_ours))
}

fn taint_key_and_effect(call: &Call) -> (String, String) {
    let text = |name| call.text(name).unwrap_or_default().to_owned();
    (text("key"), text("effect"))
}

pub(super) fn taint(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (node, run) = (call_node_mut(world, call)?, call.run.to_string());
    let by = node.taints.entry(taint_key_and_effect(call)).or_insert_with(|| run.clone());
    let is_ours = *by == run;
    world.check_out_of_service_taint(&call_node_name(call));
    Ok(CallSuccess::new([uid_field(call)], is_ours))
}

/// Succeeds if the node has the out-of-service taint, which removes its pods at once. They stay gone, even without the
/// taint, until the run uncordons the node.
pub(super) fn await_pods_gone(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let is_out_of_service = world.is_out_of_service(&call_node_name(call));
    let node = call_node_mut(world, call)?;
    node.is_cleared |= is_out_of_service;
    if node.is_cleared {
        return Ok(CallSuccess::new([], false));
    }
    Err(Failure::new(ErrorKind::Timeout, "the node still has pods"))
}

pub(super) fn untaint(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let (node, run) = (call_node_mut(world, call)?, call.run.to_string());
    let is_ours = node.taints.get(&taint_key_and_effect(call)) == Some(&run);
    if is_ours {
        node.taints.remove(&taint_key_and_effect(call));
    }
    Ok(CallSuccess::new([], is_ours))
}

/// Evicts the node's one pod. The pod stays stuck if the node's kubelet is dead.
pub(super) fn drain(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let node = call_node_mut(world, call)?;
    let had = std::mem::replace(&mut node.is_drained, true);
    let never_ends = node.has_stateful_pod && node.conditions.values().any(|holds| *holds);
    if never_ends && call.text("overdue") != Some("stuck") {
        return Err(Failure::new(ErrorKind::Timeout, "default/pod is still Terminating"));
    }
    let is_stuck = never_ends || node.state == SimulatedNodeState::Dead;
    let stuck = is_stuck.then(|| Value::str("default/pod")).into_iter().collect();
    let evicted = Value::Int(i64::from(!had));
    Ok(CallSuccess::new(
        [uid_field(call), ("evicted", evicted), ("stuck", Value::list(stuck))],
        !had,
    ))
}

/// Modelled pods have controllers, no local data and no disruption budgets.
pub(super) fn check_drain(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    call_node_mut(world, call)?;
    Ok(CallSuccess::new(
        [
            ("at_risk", Value::list(Vec::new())),
            ("warning", Value::str("")),
            ("runs_quorate", Value::Bool(false)),
        ],
        false,
    ))
}

/// Restarts the network pods, which fixes every not-ready node whose kubelet runs.
pub(super) fn rollout_restart(world: &mut SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    for node in world
        .kubernetes
        .nodes
        .values_mut()
        .filter(|node| node.state == SimulatedNodeState::NotReady)
    {
        node.state = SimulatedNodeState::Ready;
    }
    Ok(CallSuccess::new([], true))
}

/// Reports the same change for every manifest: a new image for the network plugin.
pub(super) fn diff_manifest(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    let diff = Value::str("DaemonSet kube-system/calico-node .image: 1 -> 2");
    let spaces = Value::map([("calico-node", Value::str("kube-system"))]);
    require_api_server(world)
        .map(|()| CallSuccess::new([("diff", diff), ("namespaces", spaces)], false))
}

pub(super) fn apply_manifest(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    rollout_restart(world).map(|_| CallSuccess::new([("at", Value::Time(call.started_at.0))], true))
}

/// The model has no machine health checks to pause.
pub(super) fn pause_health_checks(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| {
        CallSuccess::new([("paused", Value::list(Vec::new())), ("any", Value::Bool(false))], false)
    })
}

/// Nothing in the model is deployed from Git, so there is nothing to pause.
pub(super) fn pause_gitops(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world)
        .map(|()| CallSuccess::new([("paused", Value::list(Vec::new()))], false))
}

pub(super) fn resume_noop(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| CallSuccess::new([], false))
}

pub(super) fn inspect_network(
    world: &SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let names = ["calico-node", "kube-proxy"];
    let spaces = Value::map(names.map(|name| (name, Value::str("kube-system"))));
    let names = Value::list(names.map(Value::str).into());
    Ok(CallSuccess::new(
        [("names", names), ("namespaces", spaces), ("at", Value::Time(call.started_at.0))],
        false,
    ))
}

pub(super) fn check_remediation_controllers(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let run = call.run.to_string();
    if call_node_mut(world, call)?.paused_by.as_ref().is_some_and(|by| *by != run) {
        return Err(Failure::new(ErrorKind::Conflict, "another controller is repairing the node"));
    }
    Ok(CallSuccess::new([("has_machine", Value::Bool(true))], false))
}

pub(super) fn pause_remediation_controllers(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let run = call.run.to_string();
    let by = call_node_mut(world, call)?.paused_by.get_or_insert_with(|| run.clone());
    if *by != run {
        return Err(Failure::new(ErrorKind::Conflict, "another controller is repairing the node"));
    }
    world.kubernetes.shared_pause.insert(call.run);
    let paused = Value::list(vec![Value::str("medik8s"), Value::str("cluster-api")]);
    Ok(CallSuccess::new([("paused", paused), ("until", Value::Time(call.started_at.0))], true))
}

pub(super) fn resume_remediation_controllers(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let run = call.run.to_string();
    require_api_server(world)?;
    world.kubernetes.shared_pause.remove(&call.run);
    let node = world.kubernetes.nodes.get_mut(&call_node_name(call));
    Ok(CallSuccess::new(
        [],
        node.is_some_and(|node| node.paused_by.take_if(|by| *by == run).is_some()),
    ))
}

fn delete_output(call: &Call) -> CallSuccess {
    let path = Value::str(format!("/api/v1/nodes/{}", call_node_name(call)));
    CallSuccess::new([uid_field(call), ("path", path)], true)
}

pub(super) fn delete_node(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let changed = world.kubernetes.nodes.remove(&call_node_name(call)).is_some();
    Ok(CallSuccess { changed, ..delete_output(call) })
}

pub(super) fn probe_delete(
    world: &SimClusterModel,
    call: &Call,
    _: &Value,
) -> InterruptedCallStatus {
    if require_api_server(world).is_err() {
        return InterruptedCallStatus::Unknown("the API server is not responding".into());
    }
    if world.kubernetes.nodes.contains_key(&call_node_name(call)) {
        return InterruptedCallStatus::not_done("the node still exists");
    }
    InterruptedCallStatus::Done(delete_output(call))
}

pub(super) fn read_node(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let node = world.kubernetes.nodes.get(call.text("name").unwrap_or_default());
    let fields = [
        ("there", Value::Bool(node.is_some())),
        ("on_host", Value::Bool(node.is_some())),
        ("ready", Value::Bool(node.is_some_and(|node| node.state == SimulatedNodeState::Ready))),
        ("keeps_services", Value::Bool(false)),
        ("made_at", Value::Time(call.started_at.0)),
    ];
    Ok(CallSuccess::new(fields, false))
}

pub(super) fn forget_node(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    Ok(CallSuccess::new(
        [],
        world.kubernetes.nodes.remove(call.text("name").unwrap_or_default()).is_some(),
    ))
}
