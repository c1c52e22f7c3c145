//! `etcd.upload_backup` and `etcd.download_backup`. Both run on the server, which has the bucket's credentials.

use std::time::Duration;

use crate::{
    dispatch::action::{Action, ActionContext, member_arg, optional_arg},
    etcd::actions::backup::removed_runs_field,
    etcd::{
        bucket::{download::download, folder_url, upload::upload},
        snapshot::{
            backups::{MemberBackupStore, retention_for},
            transfer::HostBackups,
        },
    },
    kubernetes::statefulset::volume,
};
use quorate_domain::{
    base::id::RunId,
    etcd::backups::BackupRole,
    inventory::platform::PlatformCapability,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            string_list,
        },
        expr::{Type, Value},
    },
};

pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_mins(30);

/// The backups of the call's member. For a pod, this starts the helper pod if necessary.
pub(super) async fn host_backups(on: ActionContext<'_>) -> Result<HostBackups<'_>, Failure> {
    let member = on.member()?;
    if on.cluster.hosting_cluster.is_some()
        && !Box::pin(volume::ensure_target_helper_pod(on)).await?
    {
        let message = format!("{} has no volume. Check its PersistentVolumeClaim.", member.name);
        return Err(Failure::new(ErrorKind::NotFound, message).before_any_change());
    }
    Ok(HostBackups { cluster: on.cluster, member })
}

/// The run whose backup the call uploads.
fn uploaded_run(on: ActionContext<'_>) -> Result<RunId, Failure> {
    let Some(text) = on.call.text("backup") else { return Ok(on.call.run) };
    RunId::parse(text).ok_or_else(|| {
        let message = format!("`backup` must be the full ID of a run, not {text:?}");
        Failure::new(ErrorKind::Invalid, message).before_any_change()
    })
}

pub(crate) fn upload_backup_action() -> Action {
    let spec = ActionSpec::new(
        "etcd.upload_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Uploads a backup that `etcd.keep_backup` or `etcd.save_backup` kept to the bucket in \
         `etcd.backups.s3`, then deletes the bucket's expired backups. An older backup that cannot be read or \
         deleted causes only a warning.",
    )
    .with_args(vec![member_arg(), optional_arg("backup", ArgType::Text, "The full ID of the run that took the backup. By default, this run.")])
    .with_output(Type::record([
        ("url", Type::Str),
        ("removed_runs", Type::list(Type::Str)),
        ("warnings", Type::list(Type::Str)),
    ]))
    .with_backup_role(BackupRole::Upload)
    .reports_measurements()
    .with_timeout(TRANSFER_TIMEOUT);
    Action::new(spec, upload_backup).on_server().with_commands(upload_backup_commands)
}

async fn upload_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let run = uploaded_run(on)?;
    let uploaded = Box::pin(upload(host_backups(on).await?, run, retention_for(on))).await?;
    let warnings = uploaded.warnings.into_iter().map(Value::str).collect();
    let fields = [
        ("url", Value::str(uploaded.url)),
        removed_runs_field(&uploaded.removed),
        ("warnings", Value::list(warnings)),
    ];
    Ok(CallSuccess::new(fields, true))
}

fn upload_backup_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let url = folder_url(on.cluster).unwrap_or_else(|| "<bucket>".into());
    let run = uploaded_run(on).unwrap_or(on.call.run);
    let path = MemberBackupStore::for_member(on.cluster, member).backup_path(run);
    let path = path.display();
    vec![if on.cluster.etcd.backups.s3.as_ref().is_some_and(|s3| s3.age.is_some()) {
        format!("zstd < {path} | age -r <recipient> | aws s3 cp - {url}/{run}.db.zst.age")
    } else {
        format!("aws s3 cp {path} {url}/")
    }]
}

pub(crate) fn download_backup_action() -> Action {
    let help =
        "The ID of the run that took the backup. If empty, the newest intact backup is used.";
    let spec = ActionSpec::new(
        "etcd.download_backup",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Copies a backup from the bucket in `etcd.backups.s3` to the member's host, where `etcd.take_backup` \
         finds it. Refuses an object with the wrong size or checksum. If the private key for an encrypted backup is \
         missing or wrong, nothing is copied and `locked` says so.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg(), optional_arg("backup", ArgType::Text, help)])
    .with_output(Type::record([("url", Type::Str), ("warnings", Type::list(Type::Str)), ("locked", Type::Str)]))
    .with_timeout(TRANSFER_TIMEOUT);
    Action::new(spec, download_backup).on_server().with_commands(download_backup_commands)
}

async fn download_backup(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let wanted = on.call.text("backup").unwrap_or_default();
    let found = download(host_backups(on).await?, wanted).await?;
    let fields = [("url", Value::str(found.url)), ("warnings", string_list(found.warnings))];
    let locked = found.locked.map(|why| ("locked", Value::str(why)));
    Ok(CallSuccess::new(fields.into_iter().chain(locked), found.changed))
}

fn download_backup_commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let url = folder_url(on.cluster).unwrap_or_else(|| "<bucket>".into());
    let dir = MemberBackupStore::for_member(on.cluster, member).dir;
    ["db", "json"].map(|end| format!("aws s3 cp {url}/<backup>.{end} {}/", dir.display())).into()
}
