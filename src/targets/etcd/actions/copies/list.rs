//! `etcd.list_backups`, which puts the backups on a pod's volume on record while its helper pod runs.

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    etcd::snapshot::{listing::list_on_host, transfer::HostBackups},
};
use quorate_domain::{
    etcd::backups::BackupRole,
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, CallSuccess, Failure},
        expr::{Type, Value},
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.list_backups",
        "Lists the backups on the member's host or volume. For a volume, `quorate backups` shows the last such list.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()])
    .with_output(Type::record([("backups", Type::Any)]))
    .with_backup_role(BackupRole::List);
    Action::new(spec, list_backups)
}

async fn list_backups(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let backups = list_on_host(HostBackups { cluster: on.cluster, member: on.member()? }).await?;
    let backups = Value::from_json(&serde_json::json!(backups));
    Ok(CallSuccess::new(backups.map(|backups| ("backups", backups)), false))
}
