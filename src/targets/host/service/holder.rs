//! Who holds a member's data, whatever its manager says: a running etcd has a lock on its database.

use std::{path::Path, time::Duration};

use super::STATUS;
use crate::host::{process, storage::files};
use quorate_domain::{
    base::id::MemberName,
    etcd::probe::evidence::Process,
    inventory::{Member, Service},
    rules::action::{ErrorKind, Failure},
};

/// By then an etcd that was started has locked its database.
const OPENS: Duration = Duration::from_mins(1);

/// Why a process is none of the member's, whatever its manager says: a running etcd holds the lock on its
/// database, and nobody holds it. Where there is no database, the process itself has to tell.
pub(crate) async fn stranger(member: &Member, pid: u32, limit: Duration) -> Option<String> {
    let database = member.data_dir.join("member/snap/db");
    let (at, service) = (database.clone(), member.service.clone());
    let is_other = files::looked(&at, limit, move |_| {
        let is_unlike = || process::read(pid).is_some_and(|one| !may_be_of(&service, &one));
        Ok(is_used(&database).map_or_else(|_| is_unlike(), |used| !used))
    });
    let name = &member.name;
    is_other.await.unwrap_or(false).then(|| match &member.service {
        Service::Command(_) => format!(
            "the status command of {name} prints process {pid}, which does not use the data of {name}. The pid file \
             may be stale. Make the command print nothing when etcd is not running"
        ),
        Service::Systemd(unit) => format!(
            "{} runs process {pid}, which does not use the data of {name}. If etcd has exited and its wrapper is still \
             running, stop the unit. Otherwise, correct `service` or `data_dir` in the inventory",
            unit.name
        ),
        Service::StaticPod(_) | Service::StatefulSet(_) => format!(
            "the pod of {name} runs process {pid}, which does not use the data of {name}. Set `data_dir` in the \
             inventory to the directory on the host (the `hostPath` in the manifest)"
        ),
    })
}

/// systemd knows its processes; a command may print a number that was given to another one since.
fn may_be_of(service: &Service, process: &Process) -> bool {
    // one that begins or ends shows no arguments
    let is_like = process.argv.is_empty() || process.argv.iter().any(|word| word.contains("etcd"));
    matches!(service, Service::Systemd(_)) || is_like
}

/// Fails where a signal would reach somebody else's process. A person's word that the member is gone says
/// nothing about that one.
pub(in crate::host) async fn must_be_own(
    member: &Member,
    process: &Process,
) -> Result<(), Failure> {
    let is_young = process::age(process.pid).is_none_or(|age| age < OPENS);
    if is_young && may_be_of(&member.service, process) {
        return Ok(());
    }
    let Some(why) = stranger(member, process.pid, STATUS).await else { return Ok(()) };
    Err(Failure::new(ErrorKind::Conflict, format!("no signal was sent: {why}")))
}

/// What is wrong where its manager shows no process and one uses the member's data all the same:
/// locks are seen from everywhere on a host, processes are not.
pub(crate) async fn hidden(member: &Member, limit: Duration) -> Option<String> {
    let database = member.data_dir.join("member/snap/db");
    let at = database.clone();
    let is_held = files::looked(&at, limit, move |_| Ok(is_used(&database).unwrap_or(false)));
    let name = &member.name;
    is_held.await.unwrap_or(false).then(|| match &member.service {
        Service::Command(_) => format!(
            "the status command of {name} shows no process, but a process holds the lock on its database. The member \
             is running but hidden from quorate (another pid namespace, as in a container, or /proc mounted with \
             hidepid). Run quorate where the process is visible"
        ),
        Service::Systemd(unit) => format!(
            "{} has no process, but a process started outside the unit holds the lock on the database of {name}. Stop \
             that process, or correct `service` in the inventory",
            unit.name
        ),
        Service::StaticPod(_) | Service::StatefulSet(_) => format!(
            "no pod runs {name}, but a process started outside the pod holds the lock on its database. Stop that \
             process, or correct `service` in the inventory"
        ),
    })
}

/// Whether a process has a member's database open: etcd locks it for itself alone, and whoever only reads
/// it, as we do, shares it.
fn is_used(database: &Path) -> std::io::Result<bool> {
    match std::fs::File::open(database)?.try_lock_shared() {
        Ok(()) => Ok(false),
        Err(std::fs::TryLockError::WouldBlock) => Ok(true),
        Err(std::fs::TryLockError::Error(error)) => Err(error),
    }
}

/// Fails where a process has the member's database open.
pub(in crate::host) async fn must_be_unused(member: &Member) -> Result<(), Failure> {
    let (name, database) = (member.name.clone(), member.data_dir.join("member/snap/db"));
    files::blocking(move |_| unused(&name, &database)).await
}

fn unused(name: &MemberName, database: &Path) -> Result<(), Failure> {
    match is_used(database) {
        Ok(false) => Ok(()),
        Ok(true) => {
            let message = format!(
                "a process outside the service of {name} has its database open, so its data was not touched"
            );
            Err(Failure::new(ErrorKind::Conflict, message))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(files::failure("locking", database, &error)),
    }
}
