//! `etcd.prune_backups` frees the space for a backup, and `etcd.keep_backup` stores a run's snapshot as one.
//! `etcd.take_backup` uses a backup as the run's snapshot.

use std::fs;

use serde_json::json;

use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg, required_arg},
    etcd::actions::{rehearse::remove_run_files, snapshot},
    etcd::snapshot::backups::{BackupMetadata, MemberBackupStore, retention_for},
    host::{
        process::command::DATA_DIR_TIMEOUT,
        storage::{
            files::{self, run_blocking},
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    base::{id::RunId, text},
    etcd::{
        backups::{BackupRole, Verification},
        retention::Retention,
    },
    inventory::platform::PlatformCapability,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RetainedFileKind, Role, int_value, string_list,
        },
        expr::{Type, Value},
    },
};

/// The name of [`PruneBackups`]. An agent that has this action also spares pinned backups.
pub(crate) const PRUNE_BACKUPS: &str = "etcd.prune_backups";

/// The output field `removed_runs`.
pub(crate) fn removed_runs_field(removed: &[RunId]) -> (&'static str, Value) {
    ("removed_runs", string_list(removed))
}

/// Multiplies a size by a factor.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rough size"
)]
pub(crate) fn scale_bytes(bytes: u64, factor: f64) -> u64 {
    (bytes as f64 * factor) as u64
}

/// Removes backups until `factor` times the size of the member's data is free, if that is possible.
fn free_space_on_host(
    store: &MemberBackupStore,
    retention: &Retention,
    paths: &MemberRunPaths,
    factor: f64,
) -> Result<Vec<RunId>, Failure> {
    let wal = paths.wal_dir.as_deref().map_or(Ok(0), files::directory_bytes)?;
    let needed = scale_bytes(files::directory_bytes(&paths.data_dir)? + wal, factor);
    let lacking = needed.saturating_sub(files::free_bytes(&store.dir)?);
    Ok(store.free_disk_space(retention, lacking)?.unwrap_or_default())
}

pub(crate) fn prune_backups_action() -> Action {
    let spec = ActionSpec::new(
        PRUNE_BACKUPS,
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Removes just enough of the member's backups for its backup disk to have `etcd.backups.min_free`. \
         Spares the newest backup and the last one of each earlier history, and removes nothing if that \
         would not free enough.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()])
    .with_backup_role(BackupRole::Prune)
    .with_output(Type::record([("removed_runs", Type::list(Type::Str))]));
    Action::new(spec, prune_backups).optional_for_agents().with_commands(prune_backups_commands)
}

async fn prune_backups(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (store, paths) =
        (MemberBackupStore::for_member(on.cluster, on.member()?), on.data_paths()?);
    let (retention, factor) = (retention_for(on), on.cluster.etcd.backups.min_free_factor);
    run_blocking(move |_| {
        let removed = free_space_on_host(&store, &retention, &paths, factor)?;
        Ok(CallSuccess::new([removed_runs_field(&removed)], !removed.is_empty()))
    })
    .await
}

fn prune_backups_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let dir = MemberBackupStore::for_member(on.cluster, member).dir;
    vec![format!("rm {0}/<oldest>.db {0}/<oldest>.json", dir.display())]
}

pub(crate) fn keep_backup_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.keep_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Keeps this run's snapshot as a backup. Removes expired backups, then others until a repair has enough \
         disk space (1.5 times `min_free`). Spares the last backup of each earlier history.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), required_arg("snapshot", ArgType::Any, "The output of etcd.snapshot.")])
    .with_output(Type::record([
        ("path", Type::Str),
        ("backup_bytes", Type::Int),
        ("removed", Type::Int),
        ("removed_for_space", Type::Int),
        ("removed_runs", Type::list(Type::Str)),
    ]))
    .with_backup_role(BackupRole::Store)
    .reports_measurements();
    Action::new(spec, keep_backup).with_commands(keep_backup_commands)
}

async fn keep_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (backups, paths) =
        (MemberBackupStore::for_member(on.cluster, on.member()?), on.data_paths()?);
    let snapshot = on.call.args.get("snapshot").unwrap_or(&Value::Null);
    let bytes = snapshot.get("bytes").cloned();
    let bytes = bytes.ok_or_else(|| {
        Failure::new(ErrorKind::Invalid, "`snapshot` is not the output of etcd.snapshot")
    })?;
    let (run, at) = (on.call.run, on.call.started_at);
    let mut note = BackupMetadata { run, at, snapshot: snapshot.to_json() };
    // Leave 50% more free space than a repair needs, because the data grows and a repair prunes nothing.
    let factor = on.cluster.etcd.backups.min_free_factor * 1.5;
    let retention = retention_for(on);
    run_blocking(move |_| {
        if files::exists(&paths.verified_snapshot_marker())? {
            note.snapshot[BackupMetadata::VERIFIED_FIELD] = json!(Verification::Restore);
        }
        backups.put(&paths.snapshot(), &note)?;
        remove_run_files(&paths)?;
        let mut gone = backups.remove_expired(&retention)?;
        let for_space = free_space_on_host(&backups, &retention, &paths, factor)?;
        gone.extend(&for_space);
        let count = |runs: &[RunId]| int_value(runs.len());
        let fields = [
            ("path", Value::str(backups.backup_path(run).to_string_lossy())),
            ("backup_bytes", bytes),
            ("removed", count(&gone)),
            ("removed_for_space", count(&for_space)),
            removed_runs_field(&gone),
        ];
        Ok(CallSuccess::new(fields, true))
    })
    .await
}

fn keep_backup_commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(paths)) = (on.member(), on.data_paths()) else { return Vec::new() };
    let to = MemberBackupStore::for_member(on.cluster, member).backup_path(on.call.run);
    vec![format!("mv {} {}", paths.snapshot().display(), to.display())]
}

pub(crate) fn take_backup_action() -> Action {
    let help =
        "The full ID of the run that took the backup. If empty, the newest intact backup is used.";
    let spec = ActionSpec::new(
        "etcd.take_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Verifies the checksum of a backup on the member's host, and uses that backup as this run's snapshot.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), optional_arg("backup", ArgType::Text, help)])
    .with_output(snapshot::snapshot_output_type())
    .supplies_backup_as_survivor()
    .reports_data_size_in("bytes")
    .always_needs_approval()
    .with_timeout(DATA_DIR_TIMEOUT)
    .leaves_files(RetainedFileKind::Copy)
    .with_role(Role::TakeBackup);
    Action::new(spec, take_backup).with_commands(take_backup_commands)
}

fn take_backup_commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(paths)) = (on.member(), on.data_paths()) else { return Vec::new() };
    let from = MemberBackupStore::for_member(on.cluster, member).dir;
    vec![format!("cp {}/<backup>.db {}", from.display(), paths.snapshot().display())]
}

async fn take_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (shelf, paths) =
        (MemberBackupStore::for_member(on.cluster, on.member()?), on.data_paths()?);
    let wanted = on.call.text("backup").unwrap_or_default().to_owned();
    run_blocking(move |stop| {
        let (notes, mut spoilt) = (shelf.list_metadata()?, 0);
        let torn = shelf.runs_with_unreadable_metadata(&notes);
        let is_wanted =
            |run: RunId| ["", &run.to_string(), &run.short()].contains(&wanted.as_str());
        for note in notes {
            if !is_wanted(note.run) {
                continue;
            }
            if !shelf.is_intact(&note, stop)? {
                spoilt += 1;
                continue;
            }
            let (from, to) = (shelf.backup_path(note.run), paths.snapshot());
            files::make_dir(paths.backup_dir())?;
            files::remove_created_path(&to)?;
            fs::hard_link(&from, &to)
                .or_else(|_| fs::copy(&from, &to).map(drop))
                .map_err(|error| files::io_failure("copying", &from, &error))?;
            spoilt += torn.iter().filter(|run| wanted.is_empty() && **run > note.run).count();
            let mut remark = if spoilt == 0 {
                String::new()
            } else {
                format!("; skipped {}", text::count(spoilt, "newer corrupt backup"))
            };
            if note.snapshot[BackupMetadata::REPLACED_FIELD] == true {
                remark.push_str("; the state that this roll-back replaced");
            }
            let mut snapshot = note.snapshot;
            snapshot["path"] = to.to_string_lossy().into();
            snapshot["backup_ms"] = note.at.0.into();
            snapshot["backup_name"] = note.run.to_string().into();
            snapshot["named"] = (!wanted.is_empty()).into();
            snapshot["backup_of"] =
                format!("{} ({}{remark})", text::time(note.at), note.run).into();
            return Ok(CallSuccess {
                output: Value::from_json(&snapshot).unwrap_or(Value::Null),
                changed: true,
            });
        }
        let (dir, which) = (shelf.dir.display(), if wanted.is_empty() { "no" } else { "no such" });
        spoilt += torn.iter().filter(|run| is_wanted(**run)).count();
        let message = format!("there is {which} intact backup in {dir} ({spoilt} corrupt)");
        Err(Failure::new(ErrorKind::NotFound, message).before_any_change())
    })
    .await
}
