//! Restored data that was put in place of the member's own, and may have been used since: only what is
//! still what the restore made is moved aside again.

use std::sync::atomic::AtomicBool;

use crate::host::{
    service::{STATUS, status},
    storage::{
        files::{blocking, exists, failure, write_atomic},
        paths::Paths,
        wal,
    },
};
use quorate_domain::{
    inventory::Member,
    rules::action::{ErrorKind, Failure},
};

/// Notes what the restored log holds before it is put in.
pub(super) fn record_log(places: &Paths, stop: &AtomicBool) -> Result<(), Failure> {
    match wal::mark_in(&places.wal_in(super::RESTORED), stop)? {
        Some(mark) => write_atomic(&places.restored_note(), &mark),
        None => Ok(()), // moved already, by an earlier try, which noted it
    }
}

/// Whether what this run restored stands in the place of the member's own data.
pub(in crate::host::actions) fn is_in_place(places: &Paths) -> Result<bool, Failure> {
    Ok(exists(&places.restored_note())? && exists(&places.wal_in("old"))?)
}

/// Fails where the member runs on what this run restored, and the run is about to take that back: somebody else has
/// started it, and it may be the cluster by now.
pub(in crate::host::actions) async fn must_not_run(
    member: &Member,
    places: Paths,
) -> Result<(), Failure> {
    let is_put_in = move |_: &_| {
        Ok(exists(&places.restored_note())? && !exists(&places.wal_in(super::RESTORED))?)
    };
    if !blocking(is_put_in).await? || status(member, STATUS).await?.is_none() {
        return Ok(());
    }
    let message = format!(
        "{} was started on the restored data outside this run, so the restore is not rolled back. Do not put the old \
         data back. While the member is responding, run `quorate abandon RUN --reason '…'`, which changes nothing and \
         records the loss",
        member.name
    );
    Err(unlooked(Failure::new(ErrorKind::Conflict, message)))
}

/// Fails where a member was started on the restored data since it was put in: that may hold what
/// clients were told is kept.
pub(super) fn must_be_unused_since(places: &Paths, stop: &AtomicBool) -> Result<(), Failure> {
    let note = places.restored_note();
    if !exists(&note)? || !exists(&places.wal())? {
        return Ok(());
    }
    let noted = std::fs::read_to_string(&note);
    let noted = noted.map_err(|error| failure("reading", &note, &error))?;
    if wal::mark(places, stop)?.as_deref() == Some(noted.trim()) {
        return Ok(());
    }
    let message = format!(
        "the WAL in {} has changed since the restore, so it is not moved aside. A member was started on it and may \
         have served clients",
        places.wal().display()
    );
    Err(Failure::new(ErrorKind::Conflict, message))
}

/// What stands in the way of taking restored data back is for a person to look at: whoever went on
/// with the rest would start the old members beside a new cluster.
pub(super) fn unlooked(failure: Failure) -> Failure {
    Failure { still_running: true, ..failure }
}
