//! `etcd.check_data`, which finds out whether a member's data is what keeps it from starting.
//!
//! The copy is started without the member's flags, so a bad flag plays no part. Its failure counts only if etcd logs a
//! fatal error, and if the same program then starts on an empty directory beside it.

use std::{fs, iter, path::Path};

use super::rehearse::RehearsalDir;
use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    etcd::snapshot::{etcdutl, scratch::ScratchCopy},
    host::{
        process::command::DATA_DIR_TIMEOUT,
        storage::{
            copy::copy,
            files::{self, run_blocking},
            mounts,
            paths::MemberRunPaths,
        },
    },
};
use quorate_domain::{
    etcd::health::damage::exit_error,
    inventory::{Cluster, platform::PlatformCapability},
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, Role},
        expr::{Type, Value},
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::new(
        "etcd.check_data",
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Starts etcd on an isolated copy of the data of a member that is down, then removes the copy. If `opens` is \
         false, `error` is what etcd logged. `version` is that of `etcd.tools.etcd`. Fails if the result would say \
         nothing about the data, as on a full disk.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([
        ("opens", Type::Bool),
        ("error", Type::Str),
        ("version", Type::Str),
    ]))
    .safe_to_repeat()
    .with_timeout(DATA_DIR_TIMEOUT)
    .with_role(Role::CheckData);
    Action::new(spec, check_data).optional_for_agents()
}

async fn check_data(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (name, paths) = (on.member()?.name.as_str(), on.data_paths()?);
    let version = etcdutl::toolset(on.cluster).await?.etcd.version;
    let dir = RehearsalDir::create(on).await?;
    let (data, empty) = (dir.path().join("copy"), dir.path().join("empty"));
    let with_data = ScratchCopy {
        wal: paths.wal_dir.as_ref().map(|_| data.join("wal")),
        force: true,
        ..ScratchCopy::in_dir(&data, name)
    };
    let without_data = ScratchCopy::in_dir(&empty, name);
    run_blocking(move |stop| {
        ensure_writable(&paths)?;
        let wal = paths.wal_dir.map(|wal| (wal, "wal"));
        copy(&iter::once((paths.data_dir, "data")).chain(wal).collect::<Vec<_>>(), &data, stop)?;
        files::make_dir(&empty)
    })
    .await?;
    let error = match start_and_stop(on.cluster, &with_data).await {
        Ok(()) => None,
        Err(failure) => {
            let error = logged_exit_error(&with_data.log).await.ok_or(failure)?;
            start_and_stop(on.cluster, &without_data).await.map_err(|failure| {
                let message = format!("etcd fails without any data too: {}", failure.message);
                Failure { message, ..failure }
            })?;
            Some(error)
        }
    };
    dir.clear().await?;
    let fields = [("opens", Value::Bool(error.is_none())), ("version", Value::str(version))];
    let error = error.map(|error| ("error", Value::str(error)));
    Ok(CallSuccess::new(fields.into_iter().chain(error), false))
}

/// Fails if the member's own disk is full or read-only. A new member could not start there either.
fn ensure_writable(paths: &MemberRunPaths) -> Result<(), Failure> {
    mounts::unwritable_reason(paths)
        .map_or(Ok(()), |why| Err(Failure::new(ErrorKind::DiskFull, why)))
}

async fn start_and_stop(cluster: &Cluster, copy: &ScratchCopy) -> Result<(), Failure> {
    let _running = Box::pin(copy.start_until_dropped(cluster, copy.lock().await?)).await?;
    copy.stop_process().await.map(drop)
}

async fn logged_exit_error(log: &Path) -> Option<String> {
    let log = log.to_owned();
    let bytes = run_blocking(move |_| Ok(fs::read(log))).await.ok()?.ok()?;
    exit_error(String::from_utf8_lossy(&bytes).lines())
}
