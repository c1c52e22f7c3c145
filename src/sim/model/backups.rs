//! Simulated backup and drill actions.

use super::{
    call_machine_mut, call_member_name, etcd::snapshot_output_fields, require_stopped_machine,
};
use crate::world::SimClusterModel;
use quorate_domain::rules::{
    action::{Call, CallSuccess, ErrorKind, Failure},
    expr::Value,
};

/// The path of the newest backup, which is on a different disk from the data.
const BACKUP_PATH: &str = "/kept";
const BACKUP_OBJECT_URL: &str = "s3://bucket/backup.db";

pub(crate) fn back_up(world: &mut SimClusterModel, member: &str) {
    if let Some(machine) = world.machines.get_mut(member) {
        machine.places.extend(machine.data.clone().map(|data| (BACKUP_PATH.to_owned(), data)));
    }
}

/// The model's disks are never full.
pub(super) fn prune(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    call_machine_mut(world, call)?;
    Ok(CallSuccess::new([("removed_runs", Value::list(Vec::new()))], false))
}

pub(super) fn keep_backup(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let places = &mut call_machine_mut(world, call)?.places;
    let snapshot = places.remove(&format!("/snapshot/{}", call_member_name(call)));
    places.extend(snapshot.map(|data| (BACKUP_PATH.to_owned(), data)));
    let (bytes, removed) = (("backup_bytes", Value::Int(20_480)), ("removed", Value::Int(0)));
    let for_space = ("removed_for_space", Value::Int(0));
    Ok(CallSuccess::new([("path", Value::str(BACKUP_PATH)), bytes, removed, for_space], true))
}

/// The model has no server disk, so the backup is stored with the member, where `upload` finds it.
pub(super) fn save_backup(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    if call.text("from") == Some("endpoints") {
        return Err(Failure::new(ErrorKind::NotFound, "no voter follows a leader"));
    }
    let machine = call_machine_mut(world, call)?;
    let is_serving = machine.process.as_ref().is_some_and(|process| !process.silent);
    let data = machine.data.clone().filter(|_| is_serving);
    let data =
        data.ok_or_else(|| Failure::new(ErrorKind::Unavailable, "etcd is not responding"))?;
    let fields = [
        ("path", Value::str(BACKUP_PATH)),
        ("revision", Value::Int(data.revision)),
        ("backup_bytes", Value::Int(20_480)),
        ("removed_runs", Value::list(Vec::new())),
        ("removed_for_space", Value::Int(0)),
    ];
    machine.places.insert(BACKUP_PATH.to_owned(), data);
    Ok(CallSuccess::new(fields, true))
}

pub(super) fn keep_state(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let machine = require_stopped_machine(world, call)?;
    let data = machine.data.clone();
    let data = data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "the member has no data"))?;
    let fields = snapshot_output_fields(call, &data);
    machine.places.insert(format!("{BACKUP_PATH}/{}", call.run), data);
    Ok(CallSuccess::new(fields, true))
}

/// The model has each member's newest backup, and the states that roll-backs have kept. Only those can be named.
pub(super) fn take_backup(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let named = call.text("backup").filter(|run| !run.is_empty());
    let path = named.map_or(BACKUP_PATH.to_owned(), |run| format!("{BACKUP_PATH}/{run}"));
    let places = &mut call_machine_mut(world, call)?.places;
    let data = places.get(&path).cloned();
    let data = data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no backup"))?;
    places.insert(format!("/snapshot/{}", call_member_name(call)), data.clone());
    let fields = snapshot_output_fields(call, &data)
        .into_iter()
        .chain([("backup_of", Value::str("before")), ("named", Value::Bool(named.is_some()))]);
    Ok(CallSuccess::new(fields, true))
}

pub(super) fn upload(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let data = call_machine_mut(world, call)?.places.get(BACKUP_PATH).cloned();
    world.bucket =
        Some(data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no backup"))?);
    let none = || Value::list(Vec::new());
    Ok(CallSuccess::new(
        [("url", Value::str(BACKUP_OBJECT_URL)), ("removed_runs", none()), ("warnings", none())],
        true,
    ))
}

pub(super) fn download(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let data = world
        .bucket
        .clone()
        .ok_or_else(|| Failure::new(ErrorKind::NotFound, "the bucket has no backup"))?;
    let kept = call_machine_mut(world, call)?
        .places
        .entry(BACKUP_PATH.to_owned())
        .or_insert_with(|| data.clone());
    if kept.revision < data.revision {
        *kept = data;
    }
    Ok(CallSuccess::new(
        [("url", Value::str(BACKUP_OBJECT_URL)), ("warnings", Value::list(Vec::new()))],
        true,
    ))
}

pub(super) fn run_drill(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    call_machine_mut(world, call)?;
    Ok(CallSuccess::new(
        [("recovery_ms", Value::Int(7_000)), ("loss_revisions", Value::Int(0))],
        false,
    ))
}
