//! Simulated maintenance actions: compaction, defragmentation, alarms, leader transfer and test writes.

use super::{call_machine_mut, call_member_name, membership::require_cluster_with_leader};
use crate::{QuotaFullCause, storage::DB_QUOTA_BYTES, world::SimClusterModel};
use quorate_domain::{
    base::id::MemberName,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

/// Enforces the argument `wait_for: voters`.
fn require_voters_in_sync(world: &SimClusterModel, call: &Call) -> Result<(), Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let is_whole = world.voters(cluster).iter().all(|name| world.is_member_serving(name, cluster));
    if is_whole || call.text("wait_for") != Some("voters") {
        return Ok(());
    }
    Err(Failure::new(ErrorKind::NotInSync, "a voter is down or behind the leader"))
}

/// Changes the reason why the serving cluster's database is full from `from` to `to`. Returns false, and changes
/// nothing, if the reason was not `from`.
fn change_fill_state(
    world: &mut SimClusterModel,
    from: QuotaFullCause,
    to: QuotaFullCause,
) -> Result<bool, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let room = world.rooms.get_mut(&cluster).filter(|room| room.filled == from);
    Ok(room.map(|room| room.filled = to).is_some())
}

pub(super) fn compact(world: &mut SimClusterModel, _call: &Call) -> Result<CallSuccess, Failure> {
    let mut changed = change_fill_state(world, QuotaFullCause::History, QuotaFullCause::Pages)?;
    if world.storage.nearly_full == QuotaFullCause::History {
        world.storage.nearly_full = QuotaFullCause::Pages;
        changed = true;
    }
    Ok(CallSuccess::new([("revision", Value::Int(1))], changed))
}

pub(super) fn defragment(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    call_machine_mut(world, call)?;
    require_voters_in_sync(world, call)?;
    let (cluster, member) = (require_cluster_with_leader(world)?, call_member_name(call));
    let before = world.database_sizes(cluster, member.as_str()).file;
    let mut changed = change_fill_state(world, QuotaFullCause::Pages, QuotaFullCause::No)?;
    if world.storage.nearly_full == QuotaFullCause::Pages {
        changed |= world.storage.defragmented.insert(member.clone());
    }
    let after = world.database_sizes(cluster, member.as_str()).file;
    let fields = [("bytes", Value::Int(after)), ("freed", Value::Int((before - after).max(0)))];
    Ok(CallSuccess::new(fields, changed))
}

pub(super) fn disarm_alarm(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    if call.text("alarm") == Some("CORRUPT") {
        return Ok(CallSuccess::new([], world.corrupt_alarms.remove(&cluster)));
    }
    let room = world.rooms.get_mut(&cluster).filter(|room| room.alarm);
    Ok(CallSuccess::new([], room.map(|room| room.alarm = false).is_some()))
}

pub(super) fn move_leader(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let leads = |world: &SimClusterModel| world.leader(cluster).map(|(name, _)| name);
    let before = leads(world);
    if before.as_ref().is_some_and(|name| Some(name.as_str()) == call.text("member")) {
        require_voters_in_sync(world, call)?;
        let among = call.args.get("among").and_then(Value::as_list).unwrap_or_default();
        let mut candidates = among.iter().filter_map(Value::as_str).map(MemberName::from);
        world.chosen_leader = candidates.find(|name| Some(name) != before.as_ref());
        world.gave_up_the_lead.clone_from(&before);
    }
    let now = leads(world);
    let name = now.as_ref().map_or("", |name| name.as_str());
    Ok(CallSuccess::new([("leader", Value::str(name))], now != before))
}

pub(super) fn read_space_usage(
    world: &mut SimClusterModel,
    _call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let leader = world.leader(cluster);
    let sizes =
        world.database_sizes(cluster, leader.as_ref().map_or("", |(name, _)| name.as_str()));
    let fields = [
        ("bytes", Value::Int(sizes.file)),
        ("used", Value::Int(sizes.used)),
        ("quota", Value::Int(DB_QUOTA_BYTES)),
    ];
    Ok(CallSuccess::new(fields, false))
}

pub(super) fn read_key_usage(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    call_machine_mut(world, call)?;
    let cluster = require_cluster_with_leader(world)?;
    let live = world.database_sizes(cluster, call_member_name(call).as_str()).live;
    let largest =
        format!("/registry/events/ ({})", quorate_domain::base::text::bytes(live.unsigned_abs()));
    Ok(CallSuccess::new([("bytes", Value::Int(live)), ("largest", Value::str(largest))], false))
}

pub(super) fn try_write(world: &mut SimClusterModel, _call: &Call) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    if world.try_accept_write(cluster) {
        Ok(CallSuccess::new([], false))
    } else {
        Err(Failure::new(
            ErrorKind::DiskFull,
            "etcd rejects all writes: the database is above its quota",
        ))
    }
}
