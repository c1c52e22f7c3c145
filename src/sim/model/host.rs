//! Simulated actions on a member's process, arguments and data directories.

use std::collections::BTreeMap;

use super::{
    before_flag, call_data_path, call_location_key, call_machine_mut, call_member_name, membership,
    require_stopped_machine,
};
use crate::world::{SimClusterModel, SimMachine, SimMemberData};
use quorate_domain::{
    etcd::probe::evidence::DataState,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
};

/// Reads the state that an action records before it changes a machine.
pub(super) fn read_before_state(
    machine: &SimMachine,
    call: &Call,
) -> impl Iterator<Item = (&'static str, Value)> {
    let place = call_location_key(call).is_some_and(|place| machine.places.contains_key(&place));
    let args = machine.args.iter().flatten();
    let args = args.map(|(name, value)| (name.as_str(), Value::str(value.as_str())));
    let fields = [
        ("running", Value::Bool(machine.process.is_some())),
        ("data", Value::Bool(machine.data.is_some())),
        ("place", Value::Bool(place)),
        ("kept", Value::str(unused_quarantine_key(machine, call))),
        ("args", Value::map(args)),
    ];
    fields.into_iter().chain(wal_fingerprint(machine).map(|log| ("log", log)))
}

/// The fingerprint of a stopped member's WAL.
fn wal_fingerprint(machine: &SimMachine) -> Option<Value> {
    let data = machine.data.as_ref().filter(|_| machine.process.is_none());
    data.map(|data| Value::Int(data.log.into()))
}

pub(super) fn free_space_output() -> CallSuccess {
    let fields = [
        ("free_bytes", Value::Int(1 << 40)),
        ("data_bytes", Value::Int(1 << 26)),
        ("data_free_bytes", Value::Int(1 << 40)),
        ("enough", Value::Bool(true)),
        ("backups_enough", Value::Bool(true)),
    ];
    CallSuccess::new(fields, false)
}

fn move_output(call: &Call, had_data: bool) -> CallSuccess {
    let moved = ("moved", Value::list(vec![call_data_path(call)]));
    CallSuccess::new(
        [("path", call_data_path(call)), moved, ("had_data", Value::Bool(had_data))],
        had_data,
    )
}

pub(super) fn copy_data(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let moved = call.text("from").map(|from| format!("{}/{from}", call.run));
    let machine = if moved.is_some() {
        call_machine_mut(world, call)?
    } else {
        require_stopped_machine(world, call)?
    };
    let data = moved
        .map_or(machine.data.clone(), |place| machine.places.get(&place).cloned())
        .ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no data to copy"))?;
    let before = machine.places.insert(call_location_key(call).unwrap_or_default(), data.clone());
    let fields = [
        ("path", call_data_path(call)),
        ("files", Value::Int(3)),
        ("bytes", Value::Int(1 << 26)),
        ("sha256", Value::str("00".repeat(32))),
    ];
    Ok(CallSuccess::new(fields, before != Some(data)))
}

pub(super) fn check_data(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let id = call_machine_mut(world, call)?.data.as_ref().map(|data| data.id);
    let id = id.ok_or_else(|| Failure::new(ErrorKind::NotFound, "there is no data to copy"))?;
    let error = world.storage.damaged.contains(&id).then(|| Value::str("walpb: crc mismatch"));
    let fields =
        [("opens", Value::Bool(error.is_none())), ("version", Value::str(world.tools.as_str()))];
    Ok(CallSuccess::new(fields.into_iter().chain(error.map(|it| ("error", it))), false))
}

/// The key in `SimMachine::places` under which data is moved aside. A member may fail to join several times in one run,
/// so keys that end in `/failed` get a numeric suffix if they are taken.
fn unused_quarantine_key(machine: &SimMachine, call: &Call) -> String {
    let place = call_location_key(call).unwrap_or_default();
    let repeats =
        (2..).map(|n| format!("{place}.{n}")).take(if place.ends_with("/failed") { 98 } else { 0 });
    let mut all = std::iter::once(place.clone()).chain(repeats);
    all.find(|place| !machine.places.contains_key(place)).unwrap_or(place)
}

pub(super) fn move_data_out(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let takes_back = call.text("to") == Some("new");
    let unlooked = |failure| Failure { still_running: takes_back, ..failure };
    let machine = require_stopped_machine(world, call).map_err(unlooked)?;
    let place = unused_quarantine_key(machine, call);
    let Some(data) = machine.data.take() else { return Ok(move_output(call, false)) };
    let was_used = machine.restored.is_some_and(|log| log != data.log);
    if machine.places.contains_key(&place) || (takes_back && was_used) {
        machine.data = Some(data);
        let why = if was_used {
            "a member was started on this data"
        } else {
            "the destination already exists"
        };
        return Err(unlooked(Failure::new(ErrorKind::Conflict, why)));
    }
    machine.places.insert(place, data);
    Ok(move_output(call, true))
}

pub(super) fn probe_move_out(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    match data_presence(world, call, before) {
        (true, false) => InterruptedCallStatus::not_done("the data has not been moved"),
        (false, true) => {
            InterruptedCallStatus::Done(move_output(call, before_flag(before, "data")))
        }
        (false, false) if !before_flag(before, "data") => {
            InterruptedCallStatus::Done(move_output(call, false))
        }
        _ => InterruptedCallStatus::Unknown(
            "the data is at both the source and the destination, or at neither".into(),
        ),
    }
}

/// Whether there is data in the member's data directory, and whether there is data in the place that the call moves it
/// to or from.
fn data_presence(world: &SimClusterModel, call: &Call, before: &Value) -> (bool, bool) {
    let machine = world.machine_of(call);
    let kept = before.get("kept").and_then(Value::as_str);
    let kept = kept
        .filter(|_| call.text("to").is_some())
        .map(str::to_owned)
        .or_else(|| call_location_key(call));
    let placed = |machine: &SimMachine| {
        kept.as_ref().is_some_and(|place| machine.places.contains_key(place))
    };
    (machine.is_some_and(|machine| machine.data.is_some()), machine.is_some_and(placed))
}

pub(super) fn move_data_in(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let place = call_location_key(call).unwrap_or_default();
    let is_home =
        |machine: &SimMachine| machine.data.is_some() && !machine.places.contains_key(&place);
    if is_home(call_machine_mut(world, call)?) {
        return Ok(CallSuccess::new([("path", call_data_path(call))], false));
    }
    let machine = require_stopped_machine(world, call)?;
    if machine.data.is_some() {
        return Err(Failure::new(ErrorKind::Conflict, "the data directory is not empty"));
    }
    let data = machine.places.remove(&place);
    let data =
        data.ok_or_else(|| Failure::new(ErrorKind::NotFound, "the source directory has no data"))?;
    machine.restored = (call.text("from") == Some("new")).then_some(data.log).or(machine.restored);
    machine.restored_by = (call.text("from") == Some("new")).then_some(call.run);
    machine.data = Some(data);
    Ok(CallSuccess::new([("path", call_data_path(call))], true))
}

pub(super) fn probe_move_in(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    match data_presence(world, call, before) {
        (true, false) => InterruptedCallStatus::Done(CallSuccess::new(
            [("path", call_data_path(call))],
            !before_flag(before, "data"),
        )),
        (false, true) => InterruptedCallStatus::not_done("the data has not been moved"),
        _ => InterruptedCallStatus::Unknown(
            "the data is at both the source and the destination, or at neither".into(),
        ),
    }
}

pub(super) fn start_member(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    if call.text("masked") == Some("unmask") {
        set_masked(world, call, false)?;
    }
    let running = world.new_process(call.started_at);
    let (mark, log) = (world.next_unique_number().into(), world.next_unique_number());
    let learner = membership::learner_id(world, call);
    let (leading, damaged) = (world.cluster_with_leader(), world.storage.damaged.clone());
    let machine = call_machine_mut(world, call)?;
    let started = |pid: u32, changed| {
        CallSuccess::new(
            [("pid", Value::Int(pid.into())), ("started_at", Value::Time(call.started_at.0))],
            changed,
        )
    };
    if let Some(process) = &machine.process {
        return Ok(started(process.pid, false));
    }
    if machine.masked {
        return Err(Failure::new(ErrorKind::Tool, "the service is masked"));
    }
    if machine.data.as_ref().is_some_and(|data| damaged.contains(&data.id)) {
        return Err(Failure::new(ErrorKind::Tool, "etcd exited: walpb: crc mismatch"));
    }
    machine.is_stopped_cleanly = false;
    let joins = machine.args.as_ref().is_some_and(|args| {
        args.get("initial-cluster-state").is_some_and(|state| state == "existing")
    });
    if machine.data.is_none() {
        if !joins {
            return Err(Failure::new(
                ErrorKind::Invalid,
                "the data directory is empty and initial-cluster-state=existing is not set",
            ));
        }
        machine.directory = true;
        machine.data = leading.zip(learner).map(|(cluster_id, id)| SimMemberData {
            cluster_id,
            id,
            revision: 0,
            history: 0,
            mark,
            log,
            alone: false,
        });
    }
    machine.data.iter_mut().for_each(|data| data.log = log);
    let pid = running.pid;
    machine.process = Some(running);
    world.apply_forced_membership(&call_member_name(call));
    world.catch_up_members();
    if world.cluster_with_leader().is_none() {
        let machine = call_machine_mut(world, call)?;
        machine.process.iter_mut().for_each(|process| process.silent = true);
    }
    Ok(started(pid, true))
}

pub(super) fn probe_start(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    let Some(machine) = world.machine_of(call) else {
        return InterruptedCallStatus::Unknown("there is no such member".into());
    };
    if let Some(process) = &machine.process {
        let at = Value::Time(process.started_at.0);
        let fields = [("pid", Value::Int(process.pid.into())), ("started_at", at)];
        return InterruptedCallStatus::Done(CallSuccess::new(
            fields,
            !before_flag(before, "running"),
        ));
    }
    if before_flag(before, "running") {
        return InterruptedCallStatus::Unknown(
            "the member was running before, but is not running now".into(),
        );
    }
    match (before.get("log"), wal_fingerprint(machine)) {
        (Some(was), Some(now)) if *was == now => {
            InterruptedCallStatus::not_done("the member's WAL is unchanged since before the start")
        }
        (None, None) if machine.args.is_some() => {
            InterruptedCallStatus::not_done("the member still has no WAL")
        }
        _ => InterruptedCallStatus::Unknown(
            "the member is not running, but its WAL may have changed".into(),
        ),
    }
}

pub(super) fn kill_hung_member(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let process = &mut call_machine_mut(world, call)?.process;
    let hung = process.take_if(|process| process.hung);
    Ok(CallSuccess::new([("spared", Value::Bool(process.is_some()))], hung.is_some()))
}

pub(super) fn stop_member(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    if machine.process.as_ref().is_some_and(|process| process.hung) {
        return Err(Failure::new(
            ErrorKind::Conflict,
            "the process is hung, so no stop signal was sent",
        ));
    }
    let process = machine.process.take();
    machine.is_stopped_cleanly |= process.is_some();
    let ended_by = Value::str(if process.is_some() { "term" } else { "was_gone" });
    let changed = process.is_some();
    let pid = process.map(|process| ("pid", Value::Int(process.pid.into())));
    Ok(CallSuccess::new([("ended_by", ended_by)].into_iter().chain(pid), changed))
}

pub(super) fn probe_stop(
    world: &SimClusterModel,
    call: &Call,
    before: &Value,
) -> InterruptedCallStatus {
    match world.machine_of(call).and_then(|machine| machine.process.as_ref()) {
        Some(_) => InterruptedCallStatus::not_done("the member is still running"),
        None => InterruptedCallStatus::Done(CallSuccess::new(
            [("ended_by", Value::str("term"))],
            before_flag(before, "running"),
        )),
    }
}

pub(super) fn inspect_member(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    let data = match (&machine.data, machine.directory) {
        (Some(_), _) => DataState::Present,
        (None, true) => DataState::Empty,
        (None, false) => DataState::Missing,
    };
    let hangs = machine.process.as_ref().is_some_and(|process| process.hung);
    let on = [("hangs_on", "signal"), ("why", "the process is stopped by a signal")]
        .into_iter()
        .filter(|_| hangs);
    let fields = [
        ("running", Value::Bool(machine.process.is_some())),
        ("answers", Value::Bool(machine.process.is_some())),
        ("hangs", Value::Bool(hangs)),
        ("crashing", Value::Bool(false)),
        ("stopped", Value::Bool(machine.is_stopped_cleanly && machine.process.is_none())),
        ("maskable", Value::Bool(!machine.masked)),
        ("on_demand", Value::Bool(!machine.masked)),
        ("masked", Value::Bool(machine.masked)),
        ("data", Value::str(data.label())),
    ];
    let left_by = machine.masked_by.filter(|run| machine.masked && *run != call.run);
    let fields = fields.into_iter().chain(on.map(|(name, text)| (name, Value::str(text))));
    let fields = fields.chain(left_by.map(|run| ("left_by", Value::str(run.to_string()))));
    Ok(CallSuccess::new(fields, false))
}

pub(super) fn set_masked(
    world: &mut SimClusterModel,
    call: &Call,
    masked: bool,
) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    if call.text("whose") == Some("ours") && machine.masked_by != Some(call.run) {
        return Ok(CallSuccess::new([], false));
    }
    if masked && machine.restored_by == Some(call.run) && machine.process.is_some() {
        let failure = Failure::new(
            ErrorKind::Conflict,
            "the member was already started on the restored data",
        );
        return Err(Failure { still_running: true, ..failure });
    }
    let changed = machine.masked != masked;
    let was_left = machine.masked_by.is_some_and(|run| run != call.run);
    machine.masked = masked;
    if changed || was_left {
        let is_by_hand = call.run.0.is_nil(); // Tests use a nil run ID for an operator's manual action.
        machine.masked_by = (masked && !is_by_hand).then_some(call.run);
    }
    let put = masked.then_some(("put", Value::Bool(changed || was_left)));
    Ok(CallSuccess::new(put, changed))
}

pub(super) fn reset_args(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    Ok(CallSuccess::new([], call_machine_mut(world, call)?.args.take().is_some()))
}

pub(super) fn set_args(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let machine = call_machine_mut(world, call)?;
    let given = call.args.get("args").and_then(Value::as_map).into_iter().flatten();
    let wanted: BTreeMap<String, String> = given
        .map(|(name, value)| (name.to_string(), value.to_text().unwrap_or_default()))
        .collect();
    let changed = machine.args.as_ref() != Some(&wanted);
    machine.args = Some(wanted);
    Ok(CallSuccess::new([("residue", Value::list(vec![Value::str("args")]))], changed))
}
