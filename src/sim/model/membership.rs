//! Simulated actions that change the membership and compare the members' data.

use std::collections::BTreeSet;

use super::{call_machine_mut, call_member_name, corruption::served_hash};
use crate::{
    look,
    world::{SimClusterModel, SimMemberData, SimMembershipEntry},
};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    rules::{
        action::{
            Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus, int_value, string_list,
        },
        expr::Value,
    },
};

pub(super) fn require_cluster_with_leader(world: &SimClusterModel) -> Result<EtcdId, Failure> {
    world
        .cluster_with_leader()
        .ok_or_else(|| Failure::new(ErrorKind::Unavailable, "the cluster has no leader"))
}

pub(super) fn learner_id(world: &SimClusterModel, call: &Call) -> Option<EtcdId> {
    let members = world.memberships.get(&world.cluster_with_leader()?)?;
    members
        .iter()
        .find(|(_, entry)| entry.learner && entry.name == call_member_name(call))
        .map(|(id, _)| *id)
}

fn find_member_by_id<'w>(
    world: &'w SimClusterModel,
    call: &Call,
) -> Option<(EtcdId, &'w SimMembershipEntry)> {
    let id = EtcdId::parse(call.text("id")?)?;
    Some((id, world.memberships.get(&world.cluster_with_leader()?)?.get(&id)?))
}

fn add_learner_output(world: &SimClusterModel, id: EtcdId, changed: bool) -> CallSuccess {
    let cluster = world.cluster_with_leader().unwrap_or_default();
    let pairs: Vec<String> = look::listed_members(world, cluster)
        .keys()
        .map(|name| format!("{name}={}", look::peer_url(name)))
        .collect();
    CallSuccess::new(
        [("id", Value::str(id.to_string())), ("initial_cluster", Value::str(pairs.join(",")))],
        changed,
    )
}

pub(super) fn add_learner(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    if let Some(id) = learner_id(world, call) {
        return Ok(add_learner_output(world, id, false));
    }
    let id = EtcdId(0xc000 + u64::from(world.next_unique_number()));
    call_machine_mut(world, call)?.directory = true;
    let members = world.memberships.entry(cluster).or_default();
    if members.values().any(|entry| entry.learner) {
        return Err(Failure::new(
            ErrorKind::TooManyLearners,
            "too many learner members in cluster",
        ));
    }
    if members.values().any(|entry| entry.name == call_member_name(call)) {
        return Err(Failure::new(ErrorKind::Conflict, "the member is already a voter"));
    }
    members.insert(id, SimMembershipEntry { name: call_member_name(call), learner: true });
    Ok(add_learner_output(world, id, true))
}

fn is_member_running(world: &SimClusterModel, id: EtcdId, listed: &SimMembershipEntry) -> bool {
    world.machines.get(&listed.name).is_some_and(|machine| {
        machine.process.is_some() && machine.data.as_ref().is_some_and(|data| data.id == id)
    })
}

pub(super) fn promote_learner(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let Some((id, found)) = find_member_by_id(world, call) else {
        return Err(Failure::new(ErrorKind::NotFound, "member not found"));
    };
    let runs = is_member_running(world, id, found);
    let (was_learner, mut found) = (found.learner, found.clone());
    if was_learner && !runs {
        return Err(Failure::new(
            ErrorKind::NotInSync,
            "can only promote a learner member which is in sync with leader",
        ));
    }
    found.learner = false;
    world.memberships.entry(cluster).or_default().insert(id, found);
    Ok(promote_output(world, was_learner))
}

fn promote_output(world: &SimClusterModel, changed: bool) -> CallSuccess {
    let voters =
        require_cluster_with_leader(world).map_or(0, |cluster| world.voters(cluster).len());
    CallSuccess::new([("voters", int_value(voters))], changed)
}

pub(super) fn remove_member(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let Some((id, found)) = find_member_by_id(world, call) else {
        return Ok(CallSuccess::new([], false));
    };
    let is_heard = world.machines.get(&found.name).is_some_and(|machine| machine.reachable);
    if call.text("live") == Some("refuse")
        && !found.learner
        && is_heard
        && is_member_running(world, id, found)
    {
        return Err(Failure::new(ErrorKind::RefusedByGuard, "the member is following the leader")
            .before_any_change());
    }
    world.memberships.entry(cluster).or_default().remove(&id);
    Ok(CallSuccess::new([], true))
}

/// Checks that the cluster that now has a leader is the one to which an interrupted membership change was sent. Another
/// cluster's member list cannot show whether the change took effect.
fn ensure_same_cluster(
    world: &SimClusterModel,
    before: &Value,
) -> Result<(), InterruptedCallStatus> {
    let Some(leading) = world.cluster_with_leader() else {
        return Err(InterruptedCallStatus::Unknown("the cluster has no leader".into()));
    };
    let meant = before.get("cluster_id").and_then(Value::as_str).and_then(EtcdId::parse);
    match meant.filter(|meant| *meant != leading) {
        Some(_) => Err(InterruptedCallStatus::Unknown(
            "the cluster ID has changed since the request".into(),
        )),
        None => Ok(()),
    }
}

pub(super) fn probe_add_learner(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    if let Err(unknown) = ensure_same_cluster(world, before) {
        return unknown;
    }
    learner_id(world, call).map_or_else(
        || InterruptedCallStatus::not_done("no such member is listed"),
        |id| InterruptedCallStatus::Done(add_learner_output(world, id, true)),
    )
}

pub(super) fn probe_promote(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    if let Err(unknown) = ensure_same_cluster(world, before) {
        return unknown;
    }
    match find_member_by_id(world, call).map(|(_, entry)| entry.learner) {
        Some(true) => InterruptedCallStatus::not_done("the member is still listed as a learner"),
        Some(false) => InterruptedCallStatus::Done(promote_output(world, true)),
        None => InterruptedCallStatus::Unknown("the member is no longer listed".into()),
    }
}

pub(super) fn probe_remove(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    if let Err(unknown) = ensure_same_cluster(world, before) {
        return unknown;
    }
    match find_member_by_id(world, call) {
        Some(_) => InterruptedCallStatus::not_done("the member is still listed"),
        None => InterruptedCallStatus::Done(CallSuccess::new([], true)),
    }
}

pub(super) fn compare_members(
    world: &SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let voters = world.voters(cluster);
    let held: Vec<(&MemberName, &SimMemberData)> = voters
        .iter()
        .filter_map(|name| Some((name, world.machines.get(name)?.data.as_ref()?)))
        .collect();
    let same = held.len() == voters.len()
        && held
            .windows(2)
            .all(|pair| served_hash(world, pair[0].1) == served_hash(world, pair[1].1));
    let members = world.memberships.get(&cluster).into_iter().flatten();
    let ids: BTreeSet<EtcdId> =
        members.filter(|(_, entry)| !entry.learner).map(|(id, _)| *id).collect();
    let parse = |value: &Value| value.as_str().and_then(EtcdId::parse);
    let is_cluster = call.args.get("cluster_id").is_none_or(|id| parse(id) == Some(cluster));
    let expected = call.args.get("ids").and_then(Value::as_list);
    let are_ids = expected.is_none_or(|list| {
        list.iter().map(parse).collect::<Option<BTreeSet<_>>>().is_some_and(|list| list == ids)
    });
    let hashes =
        held.iter().map(|(name, data)| (name.as_str(), Value::Int(served_hash(world, data))));
    let fields = [
        ("equal", Value::Bool(same && is_cluster && are_ids)),
        ("revision", Value::Int(held.first().map_or(0, |(_, data)| data.revision))),
        ("hashes", Value::map(hashes)),
        ("cluster_ids", Value::list(vec![Value::str(cluster.to_string())])),
        ("ids", string_list(ids)),
        ("sentinel_read", Value::Bool(same)),
    ];
    Ok(CallSuccess::new(fields, false))
}
