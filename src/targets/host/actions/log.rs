//! `etcd.log` reads the end of a member's WAL, so that later writes can be detected.

use crate::{
    dispatch::action::{Action, ActionContext, member_arg},
    host::storage::{
        database::{DATABASE_PATH, summarize},
        files::{exists, run_blocking, sorted_dir_entries},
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
         the WAL. Also finds a WAL that this run moved to `old`. `applied` is the last entry in the database. \
         If the member `stopped_cleanly`, it has acknowledged no later one.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .for_member_repair()
    .with_args(vec![member_arg()])
    .with_output(Type::record([
        ("index", Type::Int),
        ("term", Type::Int),
        ("member_id", Type::Str),
        ("stopped_cleanly", Type::Bool),
        ("applied", Type::Int),
    ]))
    .with_role(Role::ReadWal);
    Action::new(spec, read_member_wal).on_host()
}

async fn read_member_wal(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let paths = on.data_paths()?;
    run_blocking(move |stop| {
        let dir = current_wal_dir(&paths)?;
        let WalPosition { index, term } =
            wal_tail::last_position(&dir, stop)?.ok_or_else(|| {
                let message = format!("the WAL in {} has no entries", dir.display());
                Failure::new(ErrorKind::NotFound, message)
            })?;
        // A running etcd keeps its next WAL file ready, and removes it when it shuts down.
        let is_spare = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "tmp");
        let fields = [
            ("index", int_value(index)),
            ("term", int_value(term)),
            ("member_id", Value::str(wal::member_id(&dir).map_or_default(|id| id.to_string()))),
            ("stopped_cleanly", Value::Bool(!sorted_dir_entries(&dir)?.iter().any(is_spare))),
        ];
        let database = summarize(&paths.data_dir.join(DATABASE_PATH));
        let applied = database.map(|database| ("applied", int_value(database.index)));
        Ok(CallSuccess::new(fields.into_iter().chain(applied), false))
    })
    .await
}

/// The WAL's directory: the member's own, or `old` if this run moved the data aside.
fn current_wal_dir(paths: &MemberRunPaths) -> Result<std::path::PathBuf, Failure> {
    let home = paths.wal();
    Ok(if exists(&home)? { home } else { paths.wal_in_run_dir("old") })
}
