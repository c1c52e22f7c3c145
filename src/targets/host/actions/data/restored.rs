//! Guards the rollback of restored data, which may have been used since it was moved in. It is moved aside again only
//! if it is unchanged.

use std::sync::atomic::AtomicBool;

use crate::host::{
    service::{STATUS_TIMEOUT, running_process},
    storage::{
        files::{exists, io_failure, run_blocking, write_atomic},
        paths::MemberRunPaths,
        wal,
    },
};
use quorate_domain::{
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// Records the fingerprint of the restored WAL before it is moved in.
pub(super) fn record_wal_fingerprint(
    places: &MemberRunPaths,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    match wal::fingerprint_of_dir(&places.wal_in_run_dir(super::RESTORED_DIR), stop)? {
        Some(mark) => write_atomic(&places.restored_fingerprint_file(), &mark),
        None => Ok(()), // an earlier attempt recorded and moved it
    }
}

/// Whether this run's restored data has replaced the member's own.
pub(in crate::host::actions) fn is_in_place(places: &MemberRunPaths) -> Result<bool, Failure> {
    Ok(exists(&places.restored_fingerprint_file())? && exists(&places.wal_in_run_dir("old"))?)
}

/// Fails if the member is running on restored data that this run is about to roll back. In that case someone else
/// started the member, and it may be serving clients as the new cluster.
pub(in crate::host::actions) async fn ensure_not_running_restored(
    member: &Member,
    places: MemberRunPaths,
) -> Result<(), Failure> {
    let is_put_in = move |_: &_| {
        Ok(exists(&places.restored_fingerprint_file())?
            && !exists(&places.wal_in_run_dir(super::RESTORED_DIR))?)
    };
    if !run_blocking(is_put_in).await? || running_process(member, STATUS_TIMEOUT).await?.is_none() {
        return Ok(());
    }
    let message = format!(
        "{} was started on the restored data outside this run, so the restore is not rolled back. Do not put the old \
         data back. While the member is responding, abandon this run, which changes nothing and \
         records the loss",
        member.name
    );
    Err(mark_still_running(Failure::new(ErrorKind::Conflict, message)))
}

/// Fails if the WAL has changed since the restored data was moved in, because it may hold acknowledged writes.
pub(super) fn ensure_wal_unchanged(
    places: &MemberRunPaths,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let note = places.restored_fingerprint_file();
    if !exists(&note)? || !exists(&places.wal())? {
        return Ok(());
    }
    let noted = std::fs::read_to_string(&note);
    let noted = noted.map_err(|error| io_failure("reading", &note, &error))?;
    if wal::fingerprint(places, stop)?.as_deref() == Some(noted.trim()) {
        return Ok(());
    }
    let message = format!(
        "the WAL in {} has changed since the restore, so it is not moved aside. A member was started on it and may \
         have served clients",
        places.wal().display()
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// Marks a failure as `still_running`, so that the rollback stops for an operator. Continuing would start the old
/// members beside a new cluster.
pub(super) fn mark_still_running(failure: Failure) -> Failure {
    Failure { still_running: true, ..failure }
}
