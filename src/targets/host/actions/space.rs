//! `host.file.free_space`.

use quorate_domain::{
    base::text,
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, Failure, Role, int_value},
        expr::{Type, Value},
    },
};
use std::path::Path;

use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    host::storage::{
        files::{self, run_blocking},
        mounts::{NEW_WAL_MB, is_read_only},
        paths::MemberRunPaths,
    },
};

const MB: u64 = 1_000_000;

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "host.file.free_space",
        "Reads the free space on the member's data and backup disks. `enough` is true if both have \
         `etcd.backups.min_free` times the size of the data free. `backups_enough` checks only the backup \
         disk, which counts as full if it is read-only. If the data disk is too small for `database`, `lacks` \
         describes the shortfall.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![
        member_arg(),
        optional_arg(
            "database",
            ArgType::Int,
            "The size in bytes of the database that the member will receive when it joins.",
        ),
    ])
    .with_output(Type::record([
        ("free_bytes", Type::Int),
        ("data_bytes", Type::Int),
        ("data_free_bytes", Type::Int),
        ("enough", Type::Bool),
        ("backups_enough", Type::Bool),
        ("lacks", Type::Str),
    ]))
    .reports_data_size_in("data_bytes")
    .with_role(Role::ReadSpace);
    Action::new(spec, read_free_space).on_host()
}

async fn read_free_space(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let paths = on.data_paths()?;
    let backups = &on.cluster.etcd.backups;
    let (dir, factor) = (backups.dir.clone(), backups.min_free_factor);
    let database = on.call.int("database").map(|bytes| bytes.try_into().unwrap_or(0));
    run_blocking(move |_| free_space(&paths, &dir, factor, database)).await
}

/// Measures free space. A copy goes to the backup disk and a restore to the data disk, so the smaller value counts.
fn free_space(
    paths: &MemberRunPaths,
    backups: &Path,
    factor: f64,
    database: Option<u64>,
) -> Result<CallSuccess, Failure> {
    let beside = files::free_bytes(&paths.data_dir)?;
    let for_backups = if is_read_only(backups) { 0 } else { files::free_bytes(backups)? };
    let free = for_backups.min(beside);
    let wal = paths.wal_dir.as_deref().map_or(Ok(0), files::directory_bytes)?;
    let data = files::directory_bytes(&paths.data_dir)?.saturating_add(wal);
    #[expect(clippy::cast_precision_loss, reason = "a comparison of sizes needs no last byte")]
    let enough = |free: u64| Value::Bool(free as f64 >= data as f64 * factor);
    let fields = [
        ("free_bytes", int_value(free)),
        ("data_bytes", int_value(data)),
        ("data_free_bytes", int_value(beside)),
        ("enough", enough(free)),
        ("backups_enough", enough(for_backups)),
    ];
    let lacks = database
        .and_then(|database| describe_space_shortfall(beside, database))
        .map(|text| ("lacks", Value::str(text)));
    Ok(CallSuccess::new(fields.into_iter().chain(lacks), false))
}

/// Describes the shortfall if a joining member's disk is too small for the database. The leader would send such a
/// learner the database again and again, and no other member could join meanwhile.
fn describe_space_shortfall(free: u64, database: u64) -> Option<String> {
    let needed = database.saturating_add(NEW_WAL_MB * MB);
    (free <= needed).then(|| {
        let (free, needed) = (text::bytes(free), text::bytes(needed));
        format!("its disk has {free} free, but it needs more than {needed}")
    })
}
