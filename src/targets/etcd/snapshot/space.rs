//! Shares the server's disks between the snapshots that are being received, and the journal.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
};

use crate::host::storage::files::{free_bytes, io_failure};
use quorate_domain::rules::action::Failure;

/// The space that backups leave free on the journal's disk. Without it, quorate could record no repair.
const JOURNAL_RESERVE_BYTES: u64 = 64 << 20;

type Reservations = Mutex<Vec<Weak<Reservation>>>;

/// The reservations on each device. A device that hangs holds up only its own lock.
static DEVICES: Mutex<BTreeMap<u64, Arc<Reservations>>> = Mutex::new(BTreeMap::new());

/// Space that is promised to a file until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    file: PathBuf,
    bytes: u64,
}

impl Reservation {
    fn unwritten_bytes(&self) -> u64 {
        self.bytes.saturating_sub(fs::metadata(&self.file).map_or(0, |file| file.len()))
    }
}

/// The state of a disk when space is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskSpace {
    pub(crate) free: u64,
    /// The part of `free` that other snapshots will fill.
    pub(crate) promised: u64,
    /// The part of `free` that must be left for the journal.
    pub(crate) for_journal: u64,
}

/// Reserves `bytes` for `file`, whose directory must exist, if `admit` accepts the disk's state. No other reservation
/// on that disk is made meanwhile, so `admit` may free space. This blocks.
pub(crate) fn reserve<T>(
    file: &Path,
    bytes: u64,
    journal_dir: Option<&Path>,
    admit: impl FnOnce(DiskSpace) -> Result<T, Failure>,
) -> Result<(Arc<Reservation>, T), Failure> {
    let dir = file.parent().unwrap_or(file);
    let device = fs::metadata(dir).map_err(|error| io_failure("stat of", dir, &error))?.dev();
    let journal = journal_dir.and_then(|dir| fs::metadata(dir).ok());
    let has_journal = journal.is_some_and(|journal| journal.dev() == device);
    let shared =
        DEVICES.lock().unwrap_or_else(PoisonError::into_inner).entry(device).or_default().clone();
    let mut others = shared.lock().unwrap_or_else(PoisonError::into_inner);
    others.retain(|other| other.strong_count() > 0);
    // Count the promises before the free space, so that bytes written in between count twice and not never.
    let promised = others.iter().filter_map(Weak::upgrade).map(|it| it.unwritten_bytes()).sum();
    let for_journal = if has_journal { JOURNAL_RESERVE_BYTES } else { 0 };
    let admitted = admit(DiskSpace { free: free_bytes(dir)?, promised, for_journal })?;
    let reservation = Arc::new(Reservation { file: file.to_owned(), bytes });
    others.push(Arc::downgrade(&reservation));
    Ok((reservation, admitted))
}
