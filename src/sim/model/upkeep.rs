//! Simulated maintenance actions: compaction, defragmentation, alarms, leader transfer and test writes.

use super::{action_failure, call_machine_mut, done_with_fields};
use crate::{QuotaFullCause, world::SimClusterModel};
use quorate_domain::{
    base::id::EtcdId,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
    },
};

const DB_QUOTA_BYTES: i64 = 1 << 31;

fn require_cluster_with_leader(world: &SimClusterModel) -> Result<EtcdId, Failure> {
    world
        .cluster_with_leader()
        .ok_or_else(|| action_failure(ErrorKind::Unavailable, "the cluster has no leader"))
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
    let changed = change_fill_state(world, QuotaFullCause::History, QuotaFullCause::Pages)?;
    Ok(done_with_fields([("revision", Value::Int(1))], changed))
}

pub(super) fn defragment(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    call_machine_mut(world, call)?;
    let changed = change_fill_state(world, QuotaFullCause::Pages, QuotaFullCause::No)?;
    Ok(done_with_fields([("bytes", Value::Int(20_480))], changed))
}

pub(super) fn disarm_alarm(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    if call.text("alarm") == Some("CORRUPT") {
        return Ok(done_with_fields([], world.corrupt_alarms.remove(&cluster)));
    }
    let room = world.rooms.get_mut(&cluster).filter(|room| room.alarm);
    Ok(done_with_fields([], room.map(|room| room.alarm = false).is_some()))
}

pub(super) fn move_leader(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let leads = |world: &SimClusterModel| world.leader(cluster).map(|(name, _)| name);
    let before = leads(world);
    if before.as_ref().is_some_and(|name| Some(name.as_str()) == call.text("member")) {
        world.gave_up_the_lead.clone_from(&before);
    }
    let now = leads(world);
    let name = now.as_ref().map_or("", |name| name.as_str());
    Ok(done_with_fields([("leader", Value::str(name))], now != before))
}

pub(super) fn read_space_usage(
    world: &mut SimClusterModel,
    _call: &Call,
) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    let filled = world.rooms.get(&cluster).map(|room| room.filled).unwrap_or_default();
    let is_used = matches!(filled, QuotaFullCause::History | QuotaFullCause::Keys);
    let bytes = if filled == QuotaFullCause::No { 20_480 } else { DB_QUOTA_BYTES };
    let fields = [
        ("bytes", Value::Int(bytes)),
        ("used", Value::Int(if is_used { DB_QUOTA_BYTES } else { 20_480 })),
        ("quota", Value::Int(DB_QUOTA_BYTES)),
    ];
    Ok(done_with_fields(fields, false))
}

pub(super) fn try_write(world: &mut SimClusterModel, _call: &Call) -> Result<CallSuccess, Failure> {
    let cluster = require_cluster_with_leader(world)?;
    if world.try_accept_write(cluster) {
        Ok(done_with_fields([], false))
    } else {
        Err(action_failure(
            ErrorKind::DiskFull,
            "etcd rejects all writes: the database is above its quota",
        ))
    }
}
