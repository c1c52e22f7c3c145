//! `etcd.upload_backup` and `etcd.download_backup`. Both run on the server, which has the bucket's credentials.

use std::{path::PathBuf, time::Duration};

use crate::{
    dispatch::action::{Action, ActionContext, ActionFuture, member_arg, optional_arg},
    etcd::actions::backup::open_rebuild_runs,
    etcd::{
        bucket::{download::download, folder_url, upload::upload},
        snapshot::{backups::MemberBackupStore, transfer::HostBackups},
    },
    kubernetes::statefulset::volume,
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume},
        expr::{Type, Value},
    },
};

const TRANSFER_TIMEOUT: Duration = Duration::from_mins(30);

/// The backups of the call's member. For a pod, this starts the helper pod if necessary.
async fn host_backups(on: ActionContext<'_>) -> Result<HostBackups<'_>, Failure> {
    let member = on.member()?;
    if on.cluster.hosting.is_some() && !Box::pin(volume::ensure_target_helper_pod(on)).await? {
        let message = format!("{} has no volume. Check its PersistentVolumeClaim.", member.name);
        return Err(Failure::new(ErrorKind::NotFound, message).before_any_change());
    }
    Ok(HostBackups { cluster: on.cluster, member })
}

/// The `etcd.upload_backup` action.
#[derive(Debug)]
pub(crate) struct UploadBackup(ActionSpec);

impl UploadBackup {
    pub(crate) fn new() -> Self {
        Self(
            ActionSpec::new(
                "etcd.upload_backup",
                ChangeScope::OwnFiles,
                OnResume::Rerun,
                "Uploads the backup that this run kept with `etcd.keep_backup` or `etcd.save_backup` to the bucket in \
                 `etcd.backups.s3`, then deletes the bucket's expired backups. An older backup that cannot be read or \
                 deleted causes only a warning.",
            )
            .with_args(vec![member_arg()])
            .with_output(Type::record([
                ("url", Type::Str),
                ("removed_runs", Type::list(Type::Str)),
                ("warnings", Type::list(Type::Str)),
            ]))
            // `reports_figures` also makes the executor add the `rebuilds` argument to the call. Retention needs that
            // argument to keep the last backup before each rebuild.
            .reports_figures()
            .with_timeout(TRANSFER_TIMEOUT),
        )
    }
}

impl Action for UploadBackup {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn runs_on_member_host(&self) -> bool {
        false
    }

    fn lock_path(&self, _: ActionContext<'_>) -> Result<Option<PathBuf>, Failure> {
        Ok(None)
    }

    fn act<'a>(
        &'a self,
        on: ActionContext<'a>,
        _before: &'a Value,
    ) -> ActionFuture<'a, CallSuccess> {
        Box::pin(async move {
            let uploaded =
                upload(host_backups(on).await?, on.call.run, &open_rebuild_runs(on)).await?;
            let removed = uploaded.removed.iter().map(|run| Value::str(run.to_string())).collect();
            let warnings = uploaded.warnings.into_iter().map(Value::str).collect();
            let fields = [
                ("url", Value::str(uploaded.url)),
                ("removed_runs", Value::list(removed)),
                ("warnings", Value::list(warnings)),
            ];
            Ok(CallSuccess { output: Value::map(fields), changed: true })
        })
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        let Ok(member) = on.member() else { return Vec::new() };
        let url = folder_url(on.cluster).unwrap_or_else(|| "<bucket>".into());
        vec![format!(
            "aws s3 cp {} {url}/",
            MemberBackupStore::for_member(on.cluster, member).backup_path(on.call.run).display()
        )]
    }
}

/// The `etcd.download_backup` action.
#[derive(Debug)]
pub(crate) struct DownloadBackup(ActionSpec);

impl DownloadBackup {
    pub(crate) fn new() -> Self {
        let help =
            "The ID of the run that took the backup. If empty, the newest intact backup is used.";
        Self(
            ActionSpec::new(
                "etcd.download_backup",
                ChangeScope::OwnFiles,
                OnResume::Rerun,
                "Copies a backup from the bucket in `etcd.backups.s3` to the member's host, where `etcd.take_backup` \
                 finds it. Refuses an object with the wrong size or checksum.",
            )
            .needs_capabilities(&[PlatformCapability::ReadData])
            .with_args(vec![member_arg(), optional_arg("backup", ArgType::Text, help)])
            .with_output(Type::record([("url", Type::Str), ("warnings", Type::list(Type::Str))]))
            .with_timeout(TRANSFER_TIMEOUT),
        )
    }
}

impl Action for DownloadBackup {
    fn spec(&self) -> &ActionSpec {
        &self.0
    }

    fn runs_on_member_host(&self) -> bool {
        false
    }

    fn lock_path(&self, _: ActionContext<'_>) -> Result<Option<PathBuf>, Failure> {
        Ok(None)
    }

    fn act<'a>(
        &'a self,
        on: ActionContext<'a>,
        _before: &'a Value,
    ) -> ActionFuture<'a, CallSuccess> {
        Box::pin(async move {
            let wanted = on.call.text("backup").unwrap_or_default();
            let found = download(host_backups(on).await?, wanted).await?;
            let warnings = Value::list(found.warnings.into_iter().map(Value::str).collect());
            let output = Value::map([("url", Value::str(found.url)), ("warnings", warnings)]);
            Ok(CallSuccess { output, changed: found.changed })
        })
    }

    fn equivalent_commands(&self, on: ActionContext<'_>) -> Vec<String> {
        let Ok(member) = on.member() else { return Vec::new() };
        let url = folder_url(on.cluster).unwrap_or_else(|| "<bucket>".into());
        let dir = MemberBackupStore::for_member(on.cluster, member).dir;
        ["db", "json"]
            .map(|end| format!("aws s3 cp {url}/<backup>.{end} {}/", dir.display()))
            .into()
    }
}
