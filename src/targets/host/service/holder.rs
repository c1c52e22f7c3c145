//! Checks the service manager's report against the lock that a running etcd holds on its database.

use std::{path::Path, time::Duration};

use super::{STATUS_TIMEOUT, platform_of};
use crate::host::{process, storage::files};
use quorate_domain::{
    base::id::MemberName,
    etcd::probe::evidence::Process,
    inventory::{Member, Service},
    rules::action::{ErrorKind, Failure},
};

/// The time within which a started etcd has locked its database.
const DATABASE_LOCK_DELAY: Duration = Duration::from_mins(1);

/// A message if the process that the service manager reported is not the member's. That is the case if nothing holds
/// the lock on the member's database. If the lock cannot be tested, as when there is no database, this checks whether
/// the process's arguments mention etcd.
pub(crate) async fn foreign_process_message(
    member: &Member,
    pid: u32,
    limit: Duration,
) -> Option<String> {
    let database = member.data_dir.join("member/snap/db");
    let (at, service) = (database.clone(), member.service.clone());
    let is_other = files::blocking_read_with_timeout(&at, limit, move |_| {
        let is_unlike =
            || process::read(pid).is_some_and(|one| !may_belong_to_service(&service, &one));
        Ok(is_database_locked(&database).map_or_else(|_| is_unlike(), |used| !used))
    });
    let is_other = is_other.await.unwrap_or(false);
    is_other.then(|| platform_of(&member.service).foreign_process_message(&member.name, pid))
}

/// Whether a process could be the member's. systemd tracks its processes, but a status command may print a pid that was
/// reused.
fn may_belong_to_service(service: &Service, process: &Process) -> bool {
    // A starting or exiting process shows no arguments.
    let is_like = process.argv.is_empty() || process.argv.iter().any(|word| word.contains("etcd"));
    platform_of(service).tracks_processes() || is_like
}

/// Fails if the process is not the member's and so must not be signalled. An attestation that the member is lost does
/// not change that.
pub(in crate::host) async fn ensure_member_process(
    member: &Member,
    process: &Process,
) -> Result<(), Failure> {
    let is_young = process::age(process.pid).is_none_or(|age| age < DATABASE_LOCK_DELAY);
    if is_young && may_belong_to_service(&member.service, process) {
        return Ok(());
    }
    let Some(why) = foreign_process_message(member, process.pid, STATUS_TIMEOUT).await else {
        return Ok(());
    };
    Err(Failure::new(ErrorKind::Conflict, format!("no signal was sent: {why}")))
}

/// A message if a process holds the member's database although the service manager shows none. File locks are visible
/// across a host, even where processes are not.
pub(crate) async fn hidden_process_message(member: &Member, limit: Duration) -> Option<String> {
    let database = member.data_dir.join("member/snap/db");
    let at = database.clone();
    let is_held = files::blocking_read_with_timeout(&at, limit, move |_| {
        Ok(is_database_locked(&database).unwrap_or(false))
    });
    let is_held = is_held.await.unwrap_or(false);
    is_held.then(|| platform_of(&member.service).hidden_process_message(&member.name))
}

/// Whether a process has a member's database open. etcd takes an exclusive lock, and readers such as quorate take a
/// shared one.
fn is_database_locked(database: &Path) -> std::io::Result<bool> {
    match std::fs::File::open(database)?.try_lock_shared() {
        Ok(()) => Ok(false),
        Err(std::fs::TryLockError::WouldBlock) => Ok(true),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Fails where a process has the member's database open.
pub(in crate::host) async fn ensure_database_unused(member: &Member) -> Result<(), Failure> {
    let (name, database) = (member.name.clone(), member.data_dir.join("member/snap/db"));
    files::run_blocking(move |_| check_database_unlocked(&name, &database)).await
}

fn check_database_unlocked(name: &MemberName, database: &Path) -> Result<(), Failure> {
    match is_database_locked(database) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let message = format!(
                "a process outside the service of {name} has its database open, so its data was not touched"
            );
            Err(Failure::new(ErrorKind::Conflict, message))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(files::io_failure("locking", database, &error)),
    }
}
