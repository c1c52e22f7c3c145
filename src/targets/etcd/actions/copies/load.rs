//! `etcd.load_snapshot`, which lets a restore start from a snapshot that quorate did not take.

use super::{
    bucket::{TRANSFER_TIMEOUT, host_backups},
    snapshot::snapshot_output_type,
};
use crate::{
    dispatch::action::{Action, ActionContext, member_arg, required_arg},
    etcd::snapshot::file::{self, SentSnapshot},
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume, RetainedFileKind,
            Role, int_value, string_list,
        },
        expr::Value,
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::new(
        "etcd.load_snapshot",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Copies a snapshot from a file on the quorate server to the member's host, verifies its checksum and \
         structure, and uses it as this run's snapshot. The file may be compressed, and may expand to 16 GiB.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), required_arg("file", ArgType::ServerFile, "The snapshot.")])
    .with_output(snapshot_output_type())
    .supplies_backup_as_survivor()
    .reports_data_size_in("bytes")
    .always_needs_approval()
    .with_timeout(TRANSFER_TIMEOUT)
    .leaves_files(RetainedFileKind::Copy)
    .with_role(Role::TakeBackup);
    Action::new(spec, load_snapshot).on_server().with_commands(commands)
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let (Ok(member), Ok(paths)) = (on.member(), on.data_paths()) else { return Vec::new() };
    let file = on.call.text("file").unwrap_or_default();
    vec![format!("scp {file} {}:{} [decompressed]", member.host, paths.snapshot().display())]
}

async fn load_snapshot(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let path = on.cluster.config_dir.join(on.call.text("file").unwrap_or_default());
    let host = host_backups(on).await?;
    let SentSnapshot { database, sha256, modified_at } =
        Box::pin(file::send(host, on.call.run, &path)).await?;
    let fields = [
        ("path", Value::str(on.data_paths()?.snapshot().to_string_lossy())),
        ("revision", Value::Int(database.revision)),
        ("bytes", int_value(database.bytes)),
        ("sha256", Value::str(sha256)),
        ("version", Value::str(database.version)),
        ("index", int_value(database.index)),
        ("compact_revision", Value::Int(database.compact_revision)),
        ("member_ids", string_list(database.member_ids)),
        ("backup_name", Value::str(path.to_string_lossy())),
        ("backup_of", Value::str(path.to_string_lossy())),
        ("backup_ms", Value::Int(modified_at.0)),
        ("named", Value::Bool(true)),
    ];
    Ok(CallSuccess::new(fields, true))
}
