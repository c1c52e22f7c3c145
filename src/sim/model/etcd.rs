//! Simulated actions that run etcd on a disposable ("scratch") copy of a member's data, take snapshots, choose a
//! survivor and restore.

use std::{collections::BTreeMap, time::Duration};

use super::{
    call_data_path, call_location_key, call_machine_mut, call_member_name, require_stopped_machine,
};
use crate::world::{ETCD_VERSION, SimClusterModel, SimMemberData, SimMembershipEntry};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::recovery::claim::Claim,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
};
use quorate_targets::etcd::{
    actions::force,
    snapshot::choose::{self, SurvivorComparison},
};

pub(super) fn data_hash(data: &SimMemberData) -> i64 {
    data.history * 1_000_003 + data.revision
}

pub(super) fn take_snapshot(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let of = call.text("of").unwrap_or("member");
    let machine = call_machine_mut(world, call)?;
    let speaks = machine.process.as_ref().is_some_and(|process| !process.silent);
    let read = if of == "scratch" {
        machine.scratch.and(machine.places.get("scratch"))
    } else {
        machine.data.as_ref().filter(|_| speaks)
    };
    let data = read
        .cloned()
        .ok_or_else(|| Failure::new(ErrorKind::Unavailable, "etcd is not responding"))?;
    machine.places.insert(format!("/snapshot/{}", call_member_name(call)), data.clone());
    Ok(CallSuccess::new(snapshot_output_fields(call, &data), true))
}

/// The output fields that describe a snapshot.
pub(super) fn snapshot_output_fields(
    call: &Call,
    data: &SimMemberData,
) -> [(&'static str, Value); 14] {
    [
        ("path", Value::str(format!("/snapshot/{}", call_member_name(call)))),
        ("revision", Value::Int(data.revision)),
        ("hash", Value::str(format!("{:08x}", data_hash(data)))),
        ("keys", Value::Int(data.revision)),
        ("bytes", Value::Int(20_480)),
        ("sha256", Value::str("00".repeat(32))),
        ("of", Value::str(call.text("of").unwrap_or("member"))),
        ("member_id", Value::str(data.id.to_string())),
        ("cluster_id", Value::str(data.cluster_id.to_string())),
        ("version", Value::str(ETCD_VERSION)),
        ("index", Value::Int(data.revision + 7)),
        ("term", Value::Int(2)),
        ("hash_kv", Value::Int(data_hash(data))),
        ("compact_revision", Value::Int(-1)),
    ]
}

fn scratch_output(pid: u32, data: &SimMemberData) -> CallSuccess {
    let fields = [
        ("pid", Value::Int(pid.into())),
        ("endpoint", Value::str("http://127.0.0.1:23790")),
        ("cluster_id", Value::str(data.cluster_id.to_string())),
        ("revision", Value::Int(data.revision)),
        ("alone", Value::Bool(true)),
        ("commit_index", Value::Int(data.revision + 7)),
        ("discarded", Value::Int(0)),
    ];
    CallSuccess::new(fields, true)
}

pub(super) fn scratch_start(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let pid = world.next_unique_number();
    let machine = call_machine_mut(world, call)?;
    let data = machine.places.get("scratch").cloned();
    let data = data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no scratch copy"))?;
    machine.scratch = Some(pid);
    Ok(scratch_output(pid, &data))
}

pub(super) fn probe_scratch_start(
    world: &SimClusterModel,
    call: &Call,
    _before: &Value,
) -> InterruptedCallStatus {
    let machine = world.machine_of(call);
    let copy = machine.and_then(|machine| machine.scratch.zip(machine.places.get("scratch")));
    copy.map_or_else(
        || InterruptedCallStatus::not_done("no etcd process is running on the scratch copy"),
        |(pid, data)| InterruptedCallStatus::Done(scratch_output(pid, data)),
    )
}

pub(super) fn scratch_stop(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    let copy = machine.places.remove("scratch");
    let process = machine.scratch.take();
    Ok(CallSuccess::new([], copy.is_some() || process.is_some()))
}

pub(super) fn choose_survivor(
    world: &SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let seen = choose::PreOutageState::from_argument(call.args.get("observed"));
    let among = call.args.get("among").cloned().unwrap_or(Value::Null);
    let mut all = choose::parse_candidates(&among, &world.order)?;
    choose::exclude_ineligible(&mut all, &seen)?;
    let mut checked = false;
    if let Some(ground) = choose::choose_comparison_point(&mut all) {
        let history = |member: &MemberName| {
            let place = world.machines.get(member)?.places.get(&format!("/snapshot/{member}"))?;
            Some(place.history)
        };
        let hashes: BTreeMap<MemberName, i64> = choose::remaining_candidates(&all)
            .map(|candidate| {
                let hash = history(&candidate.member).unwrap_or(0) * 1_000_003 + ground.at;
                (candidate.member.clone(), hash)
            })
            .collect();
        choose::ensure_hashes_match(ground, &hashes)?;
        checked = true;
    }
    let unread = choose::parse_unread_members(call.args.get("unread"), &all);
    let found = SurvivorComparison { candidates: &all, unread: &unread, checked, backups: None };
    Ok(CallSuccess {
        output: choose::choose_survivor_output(&found, &world.order, &seen)?,
        changed: false,
    })
}

/// Reads the last WAL entry. In the model, each write adds an entry and a start does not.
pub(super) fn read_last_wal_entry(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    let data = machine.data.as_ref().or(machine.places.get(&format!("{}/old", call.run)));
    let data = data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "the member has no WAL"))?;
    let id = ("member_id", Value::str(data.id.to_string()));
    let (index, is_clean) =
        (Value::Int(data.revision + 7), Value::Bool(machine.is_stopped_cleanly));
    let fields = [("index", index.clone()), ("applied", index), ("stopped_cleanly", is_clean)];
    Ok(CallSuccess::new(fields.into_iter().chain([("term", Value::Int(2)), id]), false))
}

pub(super) fn check_may_force(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let is_flagged = call_machine_mut(world, call)
        .is_ok_and(|machine| machine.flagged && machine.process.is_some());
    force::reject_force_new_cluster_flag(call, is_flagged.then(|| "in its arguments".into()))?;
    Ok(CallSuccess::new([], false))
}

pub(super) fn restore_snapshot(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let (mark, log) = (world.next_unique_number().into(), world.next_unique_number());
    let id = EtcdId(
        0xb0 + world
            .order
            .iter()
            .zip(1_u64..)
            .find(|(name, _)| **name == call_member_name(call))
            .map_or(0, |(_, n)| n),
    );
    let machine = require_stopped_machine(world, call)?;
    let source = call.text("snapshot").and_then(|path| machine.places.get(path)).cloned();
    let source =
        source.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no such snapshot"))?;
    let to = call_location_key(call).unwrap_or_default();
    let was_swapped = machine.places.contains_key(&format!("{}/old", call.run))
        || machine.restored_by == Some(call.run);
    if machine.data.is_none() && machine.places.contains_key(&to) && was_swapped {
        return Err(Failure::new(
            ErrorKind::Conflict,
            "the destination holds the only copy of the data",
        ));
    }
    if call.text("by") == Some("force") {
        let own = machine.data.clone();
        let own =
            own.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no data to copy"))?;
        machine.places.insert(to, SimMemberData { mark, log, alone: true, ..own.clone() });
        return Ok(restore_output(call, &own));
    }
    // The cluster token is the run's ID, so repeating a restore in the same run gives the same IDs.
    let cluster_id = EtcdId((call.run.0.as_u128() & u128::from(u64::MAX)).try_into().unwrap_or(1));
    let revision = source.revision + call.int("bump").unwrap_or(0);
    let data = SimMemberData {
        cluster_id,
        id,
        revision,
        history: source.history,
        mark,
        log,
        alone: false,
    };
    machine.places.insert(to, data.clone());
    let entry = SimMembershipEntry { name: call_member_name(call), learner: false };
    world.memberships.insert(cluster_id, BTreeMap::from([(id, entry)]));
    world.restored_at.insert(cluster_id, revision);
    // The snapshot carries over the database's size and its alarm.
    let room = world.rooms.get(&source.cluster_id).copied().unwrap_or_default();
    world.rooms.insert(cluster_id, room);
    Ok(restore_output(call, &data))
}

fn restore_output(call: &Call, data: &SimMemberData) -> CallSuccess {
    let fields = [
        ("path", call_data_path(call)),
        ("member_id", Value::str(data.id.to_string())),
        ("cluster_id", Value::str(data.cluster_id.to_string())),
        ("revision", Value::Int(data.revision)),
    ];
    CallSuccess::new(fields, true)
}

pub(super) fn acquire_claim(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let in_force = world.claim_at(call.started_at).filter(Claim::is_in_force);
    if let Some(other) = in_force.filter(|claim| call.is_blocked_by_claim(claim.run)) {
        return Err(Failure::new(ErrorKind::Conflict, other.to_string()));
    }
    let (since, by) = (call.started_at, "the model".to_owned());
    world.claim = Some(Claim { run: call.run, by, since, since_renewal: Duration::ZERO });
    Ok(CallSuccess::new([], true))
}
