//! A simulated `StatefulSet`, whose pods are the model's machines. All pods share the arguments in its template.

use super::{call_machine_mut, call_member_name, host};
use crate::world::SimClusterModel;
use quorate_domain::{
    base::id::MemberName,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

pub(super) fn inspect_pods(world: &SimClusterModel, call: &Call) -> CallSuccess {
    let others = world.order.iter().filter(|name| Some(name.as_str()) != call.text("around"));
    let names: Vec<&str> = others.map(MemberName::as_str).collect();
    let turns = |names: Vec<&str>| {
        Value::map(
            (1..).zip(names).map(|(turn, name)| (format!("{turn}-{name}"), Value::str(name))),
        )
    };
    let inward = turns(names.iter().rev().copied().collect());
    let [namespace, own] = ["namespace", "name"].map(|key| (key, Value::str("etcd")));
    // `held` means that an earlier run left the `StatefulSet` partly repaired. The model infers this from a missing
    // voter, which only an abandoned run can cause.
    let lacks =
        world.cluster_with_leader().is_some_and(|id| world.voters(id).len() < world.order.len());
    let held = ("held", Value::Bool(lacks));
    CallSuccess::new([namespace, own, held, ("inward", inward), ("outward", turns(names))], false)
}

pub(super) fn open_volume(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let there = call_machine_mut(world, call)?.directory;
    Ok(CallSuccess::new([("there", Value::Bool(there))], there))
}

pub(super) fn set_args(world: &mut SimClusterModel, joins: bool) -> CallSuccess {
    let args = joins.then(|| [("initial-cluster-state".to_owned(), "existing".to_owned())].into());
    let changed = world.machines.values().any(|machine| machine.args != args);
    world.machines.values_mut().for_each(|machine| machine.args.clone_from(&args));
    CallSuccess::new([], changed)
}

pub(super) fn start_pod(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    if let Some(other) = call.text("beside")
        && world.machines.get(other).is_none_or(|other| other.process.is_none())
    {
        return Err(Failure::new(
            ErrorKind::Timeout,
            format!(
                "{} cannot start because its peer {other} is not running",
                call_member_name(call)
            ),
        ));
    }
    if call.text("beside").or(call.text("state")).is_some() {
        let own = call_machine_mut(world, call)?;
        if own.data.is_none() && own.args.is_none() {
            return Ok(CallSuccess::new([], true)); // The pod is in a crash loop.
        }
    }
    host::start_member(world, call).map(|started| CallSuccess::new([], started.changed))
}
