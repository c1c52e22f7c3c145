//! The writer thread's maintenance: checking the store's files, checkpointing the WAL and updating the marker file.
//!
//! Commits that exist only in the WAL are lost if that file is deleted or damaged, so they are checkpointed soon. No
//! acknowledgement depends on maintenance, so most errors can wait for the next attempt. A failed sync or a missing
//! file breaks the store.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rusqlite::{Connection, config::DbConfig};

use super::{folder::DATABASE_FILE, journal::SqliteJournal, schema};
use crate::{StoreError, StoreErrorSource};

/// The WAL size in pages that triggers a checkpoint: 16 MiB, which takes 20 to 50 ms. A larger WAL would delay the next
/// group for longer, and startup after `kill -9` must read all of it.
const CHECKPOINT_WAL_PAGES: i64 = 2048;

/// The maximum time between checkpoints while commits keep arriving. It is about a hundred times the duration of a
/// checkpoint, and limits how many commits are lost if the WAL file is deleted or damaged.
pub(super) const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

impl SqliteJournal {
    /// Breaks the store if its files were deleted or replaced. The next startup would not find them, so even synced
    /// commits would vanish with this process.
    pub(super) fn check_files_unchanged(&mut self) -> Result<(), StoreError> {
        let Err(gone) = self.folder.check_inodes() else { return Ok(()) };
        let source: StoreErrorSource = Arc::new(gone);
        let broken = StoreError::Broken { source: Arc::clone(&source) };
        self.broken.get_or_insert(broken);
        Err(StoreError::Unknown { source })
    }

    /// Connects again if the database was opened on a full disk, so that backups can read it. Call this right after a
    /// commit: the WAL then ends with that commit, and the new connection recovers exactly the current state.
    pub(super) fn release_exclusive_lock(&mut self) {
        if !schema::is_exclusive(&self.conn) {
            return;
        }
        let connected = Connection::open_in_memory().and_then(|placeholder| {
            self.conn = placeholder; // closes the old connection
            schema::connect(&self.folder.file_path(DATABASE_FILE), None)
        });
        match connected {
            Ok(conn) => self.conn = conn,
            Err(error) => self.broken = Some(StoreError::Broken { source: Arc::new(error) }),
        }
    }

    /// The size on disk.
    pub(super) fn size_on_disk(&self) -> u64 {
        self.folder.size_on_disk()
    }

    /// Idle maintenance: checks the files and checkpoints the whole WAL.
    pub(super) fn run_idle_maintenance(&mut self) {
        // No caller is waiting for this error. The writer reports a broken store afterwards.
        if self.check_files_unchanged().is_ok() && self.broken.is_none() {
            self.checkpoint_and_mark("passive");
        }
    }

    /// Checkpoints the WAL if it is large or old, and updates the marker file.
    pub(super) fn checkpoint_if_due(&mut self) {
        let pages = self.conn.prepare_cached("PRAGMA wal_checkpoint(noop)");
        let pages = pages.and_then(|mut pages| pages.query_row([], |row| row.get::<_, i64>(1)));
        let is_old = self.alone_since.is_some_and(|since| since.elapsed() >= CHECKPOINT_INTERVAL);
        if self.broken.is_none() && (pages.unwrap_or(0) > CHECKPOINT_WAL_PAGES || is_old) {
            self.checkpoint("passive");
        }
        self.write_mark();
    }

    /// Checkpoints the WAL and closes the database.
    pub(super) fn close(mut self) {
        if self.broken.is_none() {
            self.checkpoint_and_mark("truncate");
            let delete_log =
                self.conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false);
            // If this fails, an empty WAL is left behind.
            drop(delete_log);
        }
    }

    /// Records a progress mark for the latest commits, checkpoints the WAL and updates the marker file. On a full disk
    /// this is left for the next call, because no acknowledgement depends on it.
    fn checkpoint_and_mark(&mut self, how: &str) {
        if self.is_ahead {
            let made = self.transact(|journal| journal.record_next_mark());
            self.note_committed_mark(made.ok());
        }
        if self.alone_since.is_some() && self.broken.is_none() {
            self.checkpoint(how);
        }
        self.write_mark();
    }

    /// Writes the latest progress mark to the marker file. An error breaks the store, because a disk that cannot sync
    /// one line cannot be trusted.
    fn write_mark(&mut self) {
        if self.broken.is_none()
            && let Err(error) = self.mark.write_pending_state()
        {
            self.broken = Some(StoreError::Broken { source: Arc::new(error) });
        }
    }

    /// Checkpoints the WAL in mode `how`. A failed sync breaks the store. Any other error loses nothing: the WAL
    /// remains, and the next commit will detect a faulty disk.
    fn checkpoint(&mut self, how: &str) {
        let sql = format!("PRAGMA wal_checkpoint({how})");
        let done = self.conn.query_row(&sql, [], |row| {
            let (busy, pages, copied) =
                (row.get::<_, i64>(0)?, row.get::<_, i64>(1)?, row.get::<_, i64>(2)?);
            Ok(busy == 0 && pages == copied)
        });
        let is_stuck = done.is_err();
        if let Err(error) = &done
            && !self.is_stuck
        {
            tracing::warn!(error = %error, "WAL checkpoint of the store failed; will retry");
        }
        self.is_stuck = is_stuck;
        match done {
            // An external reader can block part of the checkpoint. The rest is left for the next one.
            Ok(is_whole) => self.alone_since = (!is_whole).then(Instant::now),
            Err(error) => drop(self.classify_write_error(error)),
        }
    }
}
