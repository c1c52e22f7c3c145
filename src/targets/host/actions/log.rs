//! `etcd.log` reads the end of a member's WAL, so that later writes can be detected.

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    host::storage::{
        files::{exists, run_blocking},
        paths::MemberRunPaths,
        wal,
        wal_tail::{self, WalPosition},
    },
};
use quorate_domain::{
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, CallSuccess, ErrorKind, Failure, Role, int_value},
        expr::{Type, Value},
    },
};

pub(super) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.log",
        "Reads the index and term of the last entry in the member's WAL, and the ID of the member that wrote \
         the WAL. Also finds a WAL that this run moved to `old`.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([
        ("index", Type::Int),
        ("term", Type::Int),
        ("member_id", Type::Str),
    ]))
    .with_role(Role::ReadWal);
    Action::new(spec, read_member_wal).on_host()
}

async fn read_member_wal(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let paths = on.data_paths()?;
    let last = run_blocking(move |stop| {
        let dir = current_wal_dir(&paths)?;
        let last = wal_tail::last_position(&dir, stop)?.ok_or_else(|| {
            let message = format!("the WAL in {} has no entries", dir.display());
            Failure::new(ErrorKind::NotFound, message)
        })?;
        Ok((last, wal::member_id(&dir)))
    });
    let (WalPosition { index, term }, owner) = last.await?;
    let id = Value::str(owner.map_or_default(|id| id.to_string()));
    Ok(CallSuccess::new(
        [("index", int_value(index)), ("term", int_value(term)), ("member_id", id)],
        false,
    ))
}

/// The WAL's directory: the member's own, or `old` if this run moved the data aside.
fn current_wal_dir(paths: &MemberRunPaths) -> Result<std::path::PathBuf, Failure> {
    let home = paths.wal();
    Ok(if exists(&home)? { home } else { paths.wal_in_run_dir("old") })
}
