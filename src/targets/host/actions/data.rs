//! `etcd.data_*`: a member's data is renamed or copied, never deleted.

mod repeats;
pub(super) mod restored;
#[cfg(test)]
mod tests;

use std::{path::PathBuf, sync::atomic::AtomicBool};

use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg, required_arg},
    host::{
        process::command::DATA_DIR_TIMEOUT,
        service::ensure_stopped,
        storage::{
            copy::copy,
            files::{self, exists, run_blocking},
            paths::{MemberDataPart, MemberRunPaths, run_dir_from_call},
        },
    },
};
use quorate_domain::{
    etcd::probe::evidence::DataState,
    inventory::platform::PlatformCapability,
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure,
            InterruptedCallStatus, OnResume, RetainedFileKind, Role,
        },
        expr::{Type, Value},
    },
};

use self::restored::{ensure_wal_unchanged, mark_still_running, record_wal_fingerprint};

/// The run directories that data can be moved to and from.
const MOVE_DIRS: [&str; 3] = ["old", "new", "failed"];
/// The run directory that holds restored data.
const RESTORED_DIR: &str = "new";
/// The key in `before`, the state read before an action, for the name of the run's directory that the data moves to or
/// from, such as `old` or `failed.2`.
const CHOSEN_DIR_KEY: &str = "kept";
/// The run directories that data can be copied to.
const COPY_DIRS: [&str; 2] = ["scratch", "backup"];

fn run_dir_argument(name: &'static str, help: &'static str) -> ArgSpec {
    required_arg(name, ArgType::Place, help)
}

pub(super) fn data_copy_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.data_copy",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Copies the whole data directory of a stopped member and verifies the copy.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![
        member_arg(),
        run_dir_argument("to", "The destination: scratch or backup."),
        optional_arg(
            "from",
            ArgType::Word(&["old"]),
            "Set to `old` to copy the data that this run moved aside instead. The member may then be running.",
        ),
    ])
    .with_output(Type::record([
        ("path", Type::Str),
        ("files", Type::Int),
        ("bytes", Type::Int),
        ("sha256", Type::Str),
    ]))
    .with_timeout(DATA_DIR_TIMEOUT)
    .leaves_files(RetainedFileKind::Copy)
    .with_role(Role::CopyData);
    Action::new(spec, data_copy)
        .with_before_state(read_before_data_copy)
        .with_commands(data_copy_commands)
}

async fn read_before_data_copy(on: ActionContext<'_>) -> Result<Value, Failure> {
    read_data_before_state(on, |_| Ok(None)).await
}

async fn data_copy(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (paths, to) = (on.data_paths()?, run_dir_from_call(on.call, "to", &COPY_DIRS)?);
    let from = on.call.text("from").map(|_| "old");
    // The member must be stopped before its current data is copied. A disposable (`scratch`) copy of a
    // `StatefulSet` member is exempt, because one pod cannot be stopped on its own. If the pod writes during
    // the copy, the copy's verification fails.
    let can_stop = on.member()?.service.platform().stops_any_member;
    if from.is_none() && (can_stop || to != "scratch") {
        ensure_stopped(on.member()?).await?;
    }
    run_blocking(move |stop| copy_data(&paths, from, to, stop)).await
}

fn data_copy_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    let to = paths.copied_data(on.call.text("to").unwrap_or("<place>"));
    let from = on.call.text("from").map_or(paths.data_dir.clone(), |from| paths.run_dir(from));
    vec![format!("cp -a {} {}", from.display(), to.display())]
}

pub(super) fn move_data_out_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.data_out",
        ChangeScope::Data,
        OnResume::Probe,
        "Moves a stopped member's data aside, into a directory of this run. Nothing is deleted.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        run_dir_argument("to", "The run's directory for the data: old, new or failed."),
    ])
    .with_output(Type::record([
        ("path", Type::Str),
        ("moved", Type::list(Type::Str)),
        ("had_data", Type::Bool),
    ]))
    .undone_by("etcd.data_in")
    .quiesces_member()
    .fences_member()
    .leaves_files(RetainedFileKind::Data)
    .with_role(Role::MoveOut);
    Action::new(spec, data_out)
        .with_before_state(read_before_move_data_out)
        .with_probe(probe_move_data_out_effect)
        .with_result_without_volume(nothing_moved())
        .with_commands(|on| manual_move_commands(on, "to", |part| (part.home, part.kept)))
}

async fn read_before_move_data_out(on: ActionContext<'_>) -> Result<Value, Failure> {
    let to = run_dir_from_call(on.call, "to", &MOVE_DIRS)?;
    read_data_before_state(on, move |paths| repeats::first_free_dir(paths, to).map(Some)).await
}

async fn data_out(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (paths, to) =
        (on.data_paths()?, chosen_run_dir(before, run_dir_from_call(on.call, "to", &MOVE_DIRS)?));
    let (gone, had_data) = (ensure_stopped(on.member()?).await, had_data_before(before));
    if to == RESTORED_DIR {
        restored::ensure_not_running_restored(on.member()?, paths.clone()).await?;
        gone.map_err(mark_still_running)?;
        return run_blocking(move |stop| {
            ensure_wal_unchanged(&paths, stop).map_err(mark_still_running)?;
            move_data_out(&paths, &to, had_data)
        })
        .await;
    }
    gone?;
    run_blocking(move |_| move_data_out(&paths, &to, had_data)).await
}

async fn probe_move_data_out_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (paths, before) = (on.data_paths()?, before.clone());
    let to = chosen_run_dir(&before, run_dir_from_call(on.call, "to", &MOVE_DIRS)?);
    run_blocking(move |_| probe_earlier_move(&paths, &to, &before, true)).await
}

fn nothing_moved() -> CallSuccess {
    let fields = [
        ("path", Value::str("")),
        ("moved", Value::list(Vec::new())),
        ("had_data", Value::Bool(false)),
    ];
    CallSuccess::new(fields, false)
}

pub(super) fn move_data_in_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.data_in",
        ChangeScope::Data,
        OnResume::Probe,
        "Moves data from a directory of this run into the member's data directory.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        run_dir_argument("from", "The run's directory for the data: old, new or failed."),
    ])
    .with_output(Type::record([("path", Type::Str)]))
    .undone_by("etcd.data_out")
    .quiesces_member()
    .with_role(Role::MoveIn);
    Action::new(spec, data_in)
        .with_before_state(read_before_move_data_in)
        .with_probe(probe_move_data_in_effect)
        .with_commands(|on| manual_move_commands(on, "from", |part| (part.kept, part.home)))
}

async fn read_before_move_data_in(on: ActionContext<'_>) -> Result<Value, Failure> {
    let from = run_dir_from_call(on.call, "from", &MOVE_DIRS)?;
    read_data_before_state(on, move |paths| repeats::last_used_dir(paths, from).map(Some)).await
}

async fn data_in(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (paths, from) =
        (on.data_paths()?, chosen_run_dir(before, run_dir_from_call(on.call, "from", &MOVE_DIRS)?));
    let (at, of) = (paths.clone(), from.clone());
    if run_blocking(move |_| is_all_data_in_place(&at, &of)).await? {
        // Nothing has to move, so it does not matter if the member is already running on its own data.
        return Ok(CallSuccess { output: data_in_output(&paths), changed: false });
    }
    ensure_stopped(on.member()?).await?;
    run_blocking(move |stop| {
        if from == RESTORED_DIR {
            record_wal_fingerprint(&paths, stop)?;
        }
        move_data_in(&paths, &from)
    })
    .await
}

async fn probe_move_data_in_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (paths, before) = (on.data_paths()?, before.clone());
    let from = chosen_run_dir(&before, run_dir_from_call(on.call, "from", &MOVE_DIRS)?);
    run_blocking(move |_| probe_earlier_move(&paths, &from, &before, false)).await
}

fn manual_move_commands(
    on: ActionContext<'_>,
    argument: &str,
    direction: fn(MemberDataPart) -> (PathBuf, PathBuf),
) -> Vec<String> {
    let Ok(paths) = on.data_paths() else { return Vec::new() };
    let place = on.call.text(argument).unwrap_or("<place>");
    let moves = paths.data_parts(place).into_iter().map(direction);
    moves.map(|(from, to)| format!("mv {} {}", from.display(), to.display())).collect()
}

/// Reads the state of the data before an action, and the run directory that it moves to or from.
async fn read_data_before_state(
    on: ActionContext<'_>,
    kept: impl FnOnce(&MemberRunPaths) -> Result<Option<String>, Failure> + Send + 'static,
) -> Result<Value, Failure> {
    let paths = on.data_paths()?;
    run_blocking(move |_| {
        let data = files::data_state(&paths)?;
        let mark =
            (data == DataState::Present).then(|| files::directory_identity(&paths.wal())).flatten();
        let mark = mark.map(|mark| ("mark", Value::str(mark)));
        let kept = kept(&paths)?.map(|kept| (CHOSEN_DIR_KEY, Value::str(kept)));
        let state = [("data", Value::str(data.label()))];
        Ok(Value::map(state.into_iter().chain(mark).chain(kept)))
    })
    .await
}

fn had_data_before(before: &Value) -> bool {
    before.get("data").and_then(Value::as_str) == Some(DataState::Present.label())
}

/// The name of the run's directory that the data moves to or from, as chosen before the first attempt. A retry must use
/// the same one. Defaults to `place`.
fn chosen_run_dir(before: &Value, place: &str) -> String {
    before.get(CHOSEN_DIR_KEY).and_then(Value::as_str).unwrap_or(place).to_owned()
}

/// Checks whether an interrupted `data_out` (`out` is true) or `data_in` (false) took effect. The data must be visible
/// at the source or the destination. If it is at neither, it may be on an unmounted volume, so the result is unknown.
fn probe_earlier_move(
    paths: &MemberRunPaths,
    place: &str,
    before: &Value,
    out: bool,
) -> Result<InterruptedCallStatus, Failure> {
    let was_present = had_data_before(before);
    let parts = paths.data_parts(place);
    let mut stands = parts
        .iter()
        .map(MemberDataPart::location)
        .collect::<Result<Vec<DataPartLocation>, Failure>>()?;
    let both = parts.iter().zip(&stands).find(|(_, stands)| **stands == DataPartLocation::Both);
    let both = both.map(|(part, _)| part);
    if out && !was_present {
        stands.retain(|stands| *stands != DataPartLocation::Nowhere); // there was nothing to move
    }
    let (wanted, other) = if out {
        (DataPartLocation::Kept, DataPartLocation::Home)
    } else {
        (DataPartLocation::Home, DataPartLocation::Kept)
    };
    if stands.iter().all(|stands| *stands == wanted) {
        let output = if out {
            data_out_output(paths, place, &parts, was_present)
        } else {
            data_in_output(paths)
        };
        return Ok(InterruptedCallStatus::Done(CallSuccess {
            output,
            changed: was_present == out,
        }));
    }
    let shown =
        |part: &MemberDataPart| format!("{} and {}", part.home.display(), part.kept.display());
    if stands.iter().all(|stands| *stands == other) {
        let at = if out { &parts[0].home } else { &parts[0].kept };
        return Ok(InterruptedCallStatus::not_done(format!(
            "the data is still at {}",
            at.display()
        )));
    }
    Ok(InterruptedCallStatus::Unknown(match both {
        Some(part) => format!("both {} exist", shown(part)),
        None if stands.iter().all(|stands| *stands == DataPartLocation::Nowhere) => format!(
            "the data is missing from both {}: it may be on a volume that is not mounted",
            shown(&parts[0])
        ),
        None => "only part of the data was moved. Check both the source and the destination".into(),
    }))
}

/// Where one part of a member's data, such as its WAL, exists: in the member's own directory (`Home`), in the directory
/// that the run moves it to or from (`Kept`), in both or in neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DataPartLocation {
    Home,
    Kept,
    Both,
    Nowhere,
}

impl MemberDataPart {
    fn location(&self) -> Result<DataPartLocation, Failure> {
        Ok(match (exists(&self.home)?, exists(&self.kept)?) {
            (true, true) => DataPartLocation::Both,
            (true, false) => DataPartLocation::Home,
            (false, true) => DataPartLocation::Kept,
            (false, false) => DataPartLocation::Nowhere,
        })
    }
}

fn data_out_output(
    paths: &MemberRunPaths,
    place: &str,
    parts: &[MemberDataPart],
    had_data: bool,
) -> Value {
    let moved = parts.iter().map(|part| Value::str(part.kept.to_string_lossy())).collect();
    Value::map([
        ("path", Value::str(paths.run_dir(place).to_string_lossy())),
        ("moved", Value::list(moved)),
        ("had_data", Value::Bool(had_data)),
    ])
}

fn data_in_output(paths: &MemberRunPaths) -> Value {
    Value::map([("path", Value::str(paths.data_dir.join("member").to_string_lossy()))])
}

/// Moves the data aside. All parts are checked first, so that an impossible rename cannot leave the data split. Parts
/// that an earlier attempt moved stay where they are.
fn move_data_out(paths: &MemberRunPaths, to: &str, had_data: bool) -> Result<CallSuccess, Failure> {
    let parts = paths.data_parts(to);
    let mut moving = Vec::new();
    for part in &parts {
        match (exists(&part.home)?, exists(&part.kept)?) {
            (true, true) => return Err(already_exists_failure(&part.kept)),
            (true, false) => moving.push(part),
            (false, _) => {}
        }
    }
    rename_all(&moving, |part| (&part.home, &part.kept))?;
    Ok(CallSuccess {
        output: data_out_output(paths, to, &parts, had_data),
        changed: !moving.is_empty(),
    })
}

/// Renames all parts or none, so that the data is never left split.
fn rename_all(
    parts: &[&MemberDataPart],
    direction: fn(&MemberDataPart) -> (&PathBuf, &PathBuf),
) -> Result<(), Failure> {
    for (index, part) in parts.iter().enumerate() {
        let (from, to) = direction(part);
        if let Err(failure) = files::rename(from, to) {
            for back in parts[..index].iter().rev() {
                let (from, to) = direction(back);
                files::rename(to, from)?;
            }
            return Err(failure);
        }
    }
    Ok(())
}

/// Whether all data is in the member's own directories, and none in the run directory `from`.
fn is_all_data_in_place(paths: &MemberRunPaths, from: &str) -> Result<bool, Failure> {
    for part in paths.data_parts(from) {
        if !exists(&part.home)? || exists(&part.kept)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn move_data_in(paths: &MemberRunPaths, from: &str) -> Result<CallSuccess, Failure> {
    let parts = paths.data_parts(from);
    let mut moving = Vec::new();
    for part in &parts {
        match (exists(&part.home)?, exists(&part.kept)?) {
            (true, true) => return Err(already_exists_failure(&part.home)),
            (false, true) => moving.push(part),
            (true, false) => {}
            (false, false) => {
                let message =
                    format!("neither {} nor {} exists", part.kept.display(), part.home.display());
                return Err(Failure::new(ErrorKind::NotFound, message));
            }
        }
    }
    rename_all(&moving, |part| (&part.kept, &part.home))?;
    Ok(CallSuccess { output: data_in_output(paths), changed: !moving.is_empty() })
}

fn already_exists_failure(path: &std::path::Path) -> Failure {
    let message = format!("{} already exists. Check its contents and move it away", path.display());
    Failure::new(ErrorKind::Conflict, message)
}

fn copy_data(
    paths: &MemberRunPaths,
    from: Option<&str>,
    to: &str,
    stop: &AtomicBool,
) -> Result<CallSuccess, Failure> {
    let (data, wal, has_data) = match from {
        Some(from) => (
            paths.run_dir(from),
            paths.separate_wal_in_run_dir(from),
            exists(&paths.wal_in_run_dir(from))?,
        ),
        None => (
            paths.data_dir.clone(),
            paths.wal_dir.clone(),
            files::data_state(paths)? == DataState::Present,
        ),
    };
    if !has_data {
        let message = format!("{} holds no data to copy", data.display());
        return Err(Failure::new(ErrorKind::NotFound, message));
    }
    let target = paths.backup_dir().join(to);
    let parts: Vec<_> =
        std::iter::once((data, "data")).chain(wal.map(|dir| (dir, "wal"))).collect();
    let (copied, changed) = copy(&parts, &target, stop)?;
    let fields = [
        ("path", Value::str(target.to_string_lossy())),
        ("files", Value::Int(copied.files)),
        ("bytes", Value::Int(copied.bytes)),
        ("sha256", Value::str(copied.sha256)),
    ];
    Ok(CallSuccess::new(fields, changed))
}
