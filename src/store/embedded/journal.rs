//! The writer thread's database operations. Each group of batches is one transaction.
//!
//! A refused batch leaves no trace and does not affect the others. An I/O error rolls back the whole group, and later
//! commits fail until the caller calls `Store::heal`. A failed sync is permanent: the kernel has dropped what it could
//! not write, and reads return whatever is left in memory.

use std::{sync::Arc, time::Instant};

use rusqlite::{Connection, ErrorCode, OptionalExtension, ffi};

use super::{
    alerts,
    folder::LockedStoreDir,
    mark::{JournalProgressMark, MarkerFile},
    schema::{
        OpenedDatabase, SCHEMA_VERSION, classify_read_error, corruption_error, read_meta_value,
        u64_column,
    },
    write::EmbeddedWrite,
};
use crate::{
    AlertRow, Append, Batch, Fence, ObservedRow, StoreError, StoreErrorSource, StreamName,
    position::{check_append_position, check_compaction_range, check_fence},
};

/// The open database, owned by the writer thread.
#[derive(Debug)]
pub(super) struct SqliteJournal {
    // Declared first, so that it is closed before the directory's locks are released.
    pub(super) conn: Connection,
    pub(super) folder: LockedStoreDir,
    pub(super) mark: MarkerFile,
    seq: u64,
    /// Whether there are commits after the last recorded `JournalProgressMark`.
    pub(super) is_ahead: bool,
    /// The time of the last successful transaction.
    pub(super) wrote_at: Instant,
    /// Since when the WAL has held commits that are not checkpointed into the database.
    pub(super) alone_since: Option<Instant>,
    /// Whether the last checkpoint failed, so that the warning is logged only once.
    pub(super) is_stuck: bool,
    /// The number of the last write failure, and the error that commits get until `Store::heal` clears it.
    pub(super) failed: Option<(u64, StoreError)>,
    /// The permanent error, once the store is broken.
    pub(super) broken: Option<StoreError>,
    /// This program's version, until the first write has recorded it in the database.
    version: Option<String>,
}

/// Why a batch was not applied.
enum BatchApplyError {
    /// This batch is refused. The rest of its group is unaffected.
    Refused(StoreError),
    /// A database error, which fails the whole group.
    Broken(rusqlite::Error),
}

impl From<rusqlite::Error> for BatchApplyError {
    fn from(error: rusqlite::Error) -> Self {
        match error.sqlite_error_code() {
            Some(ErrorCode::ConstraintViolation) => Self::Refused(corruption_error(&format!(
                "the next journal position already has an entry: {error}"
            ))),
            _ => Self::Broken(error),
        }
    }
}

impl SqliteJournal {
    pub(super) fn new(
        opened: OpenedDatabase,
        folder: LockedStoreDir,
        mark: MarkerFile,
        version: &str,
    ) -> Self {
        Self {
            conn: opened.conn,
            folder,
            mark,
            seq: opened.seq,
            // The previous process may have left commits in the WAL without recording a progress mark.
            is_ahead: opened.has_log,
            wrote_at: Instant::now(),
            alone_since: opened.has_log.then(Instant::now),
            is_stuck: false,
            failed: None,
            broken: None,
            version: Some(version.into()),
        }
    }

    /// Writes a group of requests in one transaction, with one sync. Returns a result for each, in order: the last
    /// sequence number for a batch, or the new fencing token for a stream claim. The outer error fails the whole group.
    pub(super) fn write_group(
        &mut self,
        group: &[EmbeddedWrite],
    ) -> Result<Vec<Result<u64, StoreError>>, StoreError> {
        let is_barrier =
            |one: &EmbeddedWrite| matches!(one, EmbeddedWrite::Batch(batch) if batch.is_empty());
        if group.iter().all(is_barrier) || self.ensure_writable().is_err() {
            return Ok(group.iter().map(|_| self.ensure_writable().map(|()| self.seq)).collect());
        }
        let before = self.seq;
        let makes = self.mark.needs_new_state();
        let written = self.transact(|journal| {
            journal.record_writer_version()?;
            let answers: rusqlite::Result<Vec<_>> =
                group.iter().map(|one| journal.apply_write(one)).collect();
            Ok((answers?, makes.then(|| journal.record_next_mark()).transpose()?))
        });
        match written {
            Ok((answers, made)) => {
                self.version = None;
                self.note_committed_mark(made);
                if made.is_some() {
                    self.release_exclusive_lock();
                }
                self.check_files_unchanged().map(|()| answers)
            }
            Err(error) => {
                self.seq = before;
                Err(error)
            }
        }
    }

    /// Records the next `JournalProgressMark` in the current transaction.
    pub(super) fn record_next_mark(&self) -> rusqlite::Result<JournalProgressMark> {
        let number = self.mark.state.number + 1;
        let make = "INSERT OR REPLACE INTO meta VALUES ('state', ?1)";
        self.conn.prepare_cached(make)?.execute([number.cast_signed()])?;
        Ok(JournalProgressMark { number, seq: self.seq })
    }

    /// Passes a committed transaction's `JournalProgressMark`, if it recorded one, to the marker file.
    pub(super) fn note_committed_mark(&mut self, state: Option<JournalProgressMark>) {
        if let Some(state) = state {
            self.mark.set_pending_state(state);
            self.is_ahead = false;
        }
    }

    /// Accepts commits again after the write failure `number`, unless a later one has occurred. Failures are numbered
    /// in order.
    pub(super) fn clear_failure(&mut self, number: u64) {
        self.failed.take_if(|(failed, _)| *failed <= number);
    }

    /// Returns the store's error if it is failed or broken.
    pub(super) fn ensure_writable(&self) -> Result<(), StoreError> {
        let failed = self.failed.as_ref().map(|(_, error)| error);
        self.broken.as_ref().or(failed).map_or(Ok(()), |error| Err(error.clone()))
    }

    pub(super) fn transact<T>(
        &mut self,
        work: impl FnOnce(&mut Self) -> rusqlite::Result<T>,
    ) -> Result<T, StoreError> {
        let done = self.begin_transaction().and_then(|()| match work(self) {
            Ok(done) => self
                .execute_sql("COMMIT")
                .map(|()| done)
                .map_err(|error| self.classify_commit_error(error)),
            Err(error) => Err(self.classify_write_error(error)),
        });
        if done.is_ok() {
            (self.is_ahead, self.wrote_at) = (true, Instant::now());
            self.alone_since.get_or_insert_with(Instant::now);
        } else if !self.conn.is_autocommit() {
            // If the rollback fails too, the next BEGIN fails and reports the error to its caller.
            drop(self.execute_sql("ROLLBACK"));
        }
        done
    }

    /// Begins a transaction. Marks the store as permanently broken if the database's progress mark has gone backwards,
    /// as when an older copy is restored over it. Writing on would record a new mark, and so hide the lost commits from
    /// the next startup.
    fn begin_transaction(&mut self) -> Result<(), StoreError> {
        let found = self
            .execute_sql("BEGIN IMMEDIATE")
            .and_then(|()| read_meta_value::<i64>(&self.conn, "state"));
        let found =
            found.map_err(|error| self.classify_write_error(error))?.unwrap_or(0).cast_unsigned();
        let known = self.mark.state.number;
        if found >= known {
            return Ok(());
        }
        let source = Arc::new(corruption_error(&format!(
            "the database went back from state {known} to {found}"
        )));
        Err(self.broken.get_or_insert(StoreError::Broken { source }).clone())
    }

    /// Classifies a failed `COMMIT`. The outcome is `Unknown`, because its last page may have reached the file, where
    /// crash recovery would find it. A full disk is the exception, since it did not accept that page.
    fn classify_commit_error(&mut self, error: rusqlite::Error) -> StoreError {
        let is_full = error.sqlite_error_code() == Some(ErrorCode::DiskFull);
        match self.classify_write_error(error) {
            StoreError::Failed { source } if !is_full => StoreError::Unknown { source },
            error => error,
        }
    }

    /// Classifies a database error as `Failed`. A failed sync of any file instead gives `Unknown`, and breaks the
    /// store.
    pub(super) fn classify_write_error(&mut self, error: rusqlite::Error) -> StoreError {
        let is_sync = is_fsync_error(&error);
        let source: StoreErrorSource = Arc::new(error);
        if !is_sync {
            return StoreError::Failed { source };
        }
        let broken = StoreError::Broken { source: Arc::clone(&source) };
        self.broken.get_or_insert(broken);
        StoreError::Unknown { source }
    }

    fn execute_sql(&self, sql: &str) -> rusqlite::Result<()> {
        self.conn.prepare_cached(sql)?.execute([]).map(drop)
    }

    /// Applies one write of a group. The outer error fails the whole group, and the inner one only this write.
    fn apply_write(&mut self, one: &EmbeddedWrite) -> rusqlite::Result<Result<u64, StoreError>> {
        let batch = match one {
            EmbeddedWrite::Batch(batch) => batch,
            EmbeddedWrite::Claim(stream) => return self.claim(stream).map(|fence| Ok(fence.0)),
        };
        if batch.appends.is_empty() {
            // Only appends can be refused, so this batch needs no savepoint.
            self.write_rows(&batch.alerts, &batch.observed)?;
            return Ok(Ok(self.seq));
        }
        self.execute_sql("SAVEPOINT batch")?;
        let before = self.seq;
        let applied = self.apply(batch);
        match applied {
            Ok(()) => self.execute_sql("RELEASE batch")?,
            Err(BatchApplyError::Broken(error)) => return Err(error),
            Err(BatchApplyError::Refused(error)) => {
                self.execute_sql("ROLLBACK TO batch")?;
                self.execute_sql("RELEASE batch")?;
                self.seq = before;
                return Ok(Err(error));
            }
        }
        Ok(Ok(self.seq))
    }

    /// The fencing token that a claim would get.
    pub(super) fn next_fence(&self, stream: &StreamName) -> Result<Fence, StoreError> {
        Ok(self.head(&stream.to_string()).map_err(classify_read_error)?.1.next())
    }

    fn claim(&self, stream: &StreamName) -> rusqlite::Result<Fence> {
        let stream = stream.to_string();
        let (n, fence, compacted) = self.head(&stream)?;
        self.set_head(&stream, (n, fence.next(), compacted))?;
        Ok(fence.next())
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), BatchApplyError> {
        for append in &batch.appends {
            self.append(append)?;
        }
        self.write_rows(&batch.alerts, &batch.observed)?;
        Ok(())
    }

    fn append(&mut self, append: &Append) -> Result<(), BatchApplyError> {
        let stream = append.stream.to_string();
        let (next, fence, compacted) = self.head(&stream)?;
        let found = (next, fence);
        check_append_position(&append.stream, (append.expected_n, append.fence), found)
            .map_err(BatchApplyError::Refused)?;
        let mut insert = self.conn.prepare_cached(
            "INSERT INTO journal (seq, stream, n, fence, kind, ver, at, body)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8)",
        )?;
        let fence = append.fence.0.cast_signed();
        let mut n = next;
        for new in &append.entries {
            let seq = (self.seq + 1).cast_signed();
            let (at, ver) = (new.at.0, new.ver);
            insert.execute((seq, &stream, n.cast_signed(), fence, new.kind, ver, at, &new.body))?;
            self.seq += 1;
            n += 1;
        }
        self.set_head(&stream, (n, append.fence, compacted))?;
        Ok(())
    }

    /// A stream's next position, its fencing token, and the position up to which its snapshot covers it. All are zero
    /// for a new stream.
    fn head(&self, stream: &str) -> rusqlite::Result<(u64, Fence, u64)> {
        let head = "SELECT n, fence, compacted FROM head WHERE stream = ?1";
        let head = self.conn.prepare_cached(head)?.query_row([stream], |row| {
            Ok((u64_column(row, 0)?, Fence(u64_column(row, 1)?), u64_column(row, 2)?))
        });
        Ok(head.optional()?.unwrap_or_default())
    }

    fn set_head(&self, stream: &str, head: (u64, Fence, u64)) -> rusqlite::Result<()> {
        let (n, fence, compacted) = head;
        let values = (stream, n.cast_signed(), fence.0.cast_signed(), compacted.cast_signed());
        let mut set = self.conn.prepare_cached(
            "INSERT INTO head (stream, n, fence, compacted) VALUES (?1, ?2, ?3, ?4)
             ON CONFLICT (stream) DO UPDATE
             SET n = excluded.n, fence = excluded.fence, compacted = excluded.compacted",
        )?;
        set.execute(values).map(drop)
    }

    fn write_rows(&self, alerts: &[AlertRow], observed: &[ObservedRow]) -> rusqlite::Result<()> {
        alerts::write_alert_rows(&self.conn, alerts)?;
        for row in observed {
            let mut upsert = self.conn.prepare_cached(
                "INSERT INTO observed (cluster, body) VALUES (?1, ?2)
                 ON CONFLICT (cluster) DO UPDATE SET body = excluded.body",
            )?;
            upsert.execute((row.cluster.as_str(), &row.body))?;
        }
        Ok(())
    }

    /// Records this program's version and schema with the first write. This is not done at startup, because a program
    /// that then rejects the journal must not overwrite the version that wrote it.
    fn record_writer_version(&self) -> rusqlite::Result<()> {
        let Some(version) = &self.version else { return Ok(()) };
        let sign = "INSERT OR REPLACE INTO meta VALUES ('written_by', ?1), ('schema', ?2)";
        self.conn.execute(sign, (version, SCHEMA_VERSION)).map(drop)
    }

    /// See [`crate::Store::compact`].
    pub(super) fn compact(
        &mut self,
        name: &StreamName,
        upto: u64,
        claimed: Fence,
        snapshot: &[u8],
    ) -> Result<(), StoreError> {
        let stream = name.to_string();
        let head = self.head(&stream).map_err(classify_read_error)?;
        let (next, fence, compacted) = head;
        self.ensure_writable()?;
        check_fence(name, claimed, fence)?;
        check_compaction_range(name, upto, (compacted, next))?;
        self.transact(|journal| {
            let replace = "INSERT OR REPLACE INTO snapshot VALUES (?1, ?2)";
            journal.conn.prepare_cached(replace)?.execute((&stream, snapshot))?;
            journal.set_head(&stream, (next, fence, upto))
        })
    }

    /// See [`crate::Store::drop_entries`].
    pub(super) fn drop_entries(&mut self, name: &StreamName, ns: &[u64]) -> Result<(), StoreError> {
        self.ensure_writable()?;
        let stream = name.to_string();
        self.transact(|journal| {
            let delete = "DELETE FROM journal WHERE stream = ?1 AND n = ?2";
            let mut delete = journal.conn.prepare_cached(delete)?;
            for n in ns {
                delete.execute((&stream, n.cast_signed()))?;
            }
            drop(delete);
            journal.save_last_seq()
        })
    }

    /// Saves the last sequence number, so that it is not reused if its entry is dropped.
    fn save_last_seq(&self) -> rusqlite::Result<()> {
        let keep = "INSERT OR REPLACE INTO meta VALUES ('seq', ?1)";
        self.conn.execute(keep, [self.seq.cast_signed()]).map(drop)
    }
}

/// Whether the error is a failed sync of the WAL, the database or their directory.
fn is_fsync_error(error: &rusqlite::Error) -> bool {
    let code = error.sqlite_extended_error_code();
    matches!(code, Some(ffi::SQLITE_IOERR_FSYNC | ffi::SQLITE_IOERR_DIR_FSYNC))
}
