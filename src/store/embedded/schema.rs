//! The embedded store's tables and `SQLite` settings, and the checks that a database must pass at startup.
//!
//! The kinds and versions of entries are not checked here, but by the code that decodes them.

use std::{path::Path, sync::Arc};

use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension, Row, config::DbConfig, ffi};

use super::{folder::MARKER_FILE, mark::JournalProgressMark};
use crate::StoreError;

/// The highest schema version that this program knows. Raise it with every change that an older program would misread.
/// The versions differ in row encoding, not in their tables: schema 1 stored every alert as JSON, and schema 3
/// introduced version 2 of the journal's record format.
pub(super) const SCHEMA_VERSION: u32 = 3;

// Rows have no checksums, so damage that leaves a page well-formed can go unnoticed.
/// The largest database whose pages are all checked at startup. A larger one would take seconds, and is left to
/// `quorate store check`.
const INTEGRITY_CHECK_BYTES_MAX: i64 = 32 << 20;

// Snapshots have their own table, because in `head` they would be rewritten with every append.
const CREATE_TABLES_SQL: &str = "
    CREATE TABLE meta (key TEXT PRIMARY KEY, value) WITHOUT ROWID;
    CREATE TABLE journal (
        seq INTEGER PRIMARY KEY, stream TEXT NOT NULL, n INTEGER NOT NULL, fence INTEGER NOT NULL,
        kind TEXT NOT NULL, ver INTEGER NOT NULL, at INTEGER NOT NULL, body TEXT NOT NULL,
        UNIQUE (stream, n));
    CREATE TABLE head (
        stream TEXT PRIMARY KEY, n INTEGER NOT NULL, fence INTEGER NOT NULL,
        compacted INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE snapshot (stream TEXT PRIMARY KEY, body BLOB NOT NULL);
    CREATE TABLE alerts (id INTEGER PRIMARY KEY, body BLOB NOT NULL);
    CREATE TABLE observed (cluster TEXT PRIMARY KEY, body TEXT NOT NULL);";

/// An open database that has passed the startup checks.
#[derive(Debug)]
pub(super) struct OpenedDatabase {
    pub(super) conn: Connection,
    /// The last sequence number that was assigned.
    pub(super) seq: u64,
    /// The last progress mark recorded in the database. See [`super::mark`].
    pub(super) state: JournalProgressMark,
    /// Whether the WAL holds commits that may not have been checkpointed.
    pub(super) has_log: bool,
    pub(super) written_by: Option<String>,
    /// Whether the database has schema 1, which had no marker file.
    pub(super) predates_marks: bool,
}

/// Opens or creates the database. `pages_max` limits its size. `known` is the progress mark from the marker file: a
/// database that is behind it has lost commits, and is refused. A refused database is not modified.
pub(super) fn open(
    path: &Path,
    version: &str,
    pages_max: Option<u32>,
    known: Option<JournalProgressMark>,
) -> Result<OpenedDatabase, StoreError> {
    let failed = |error| classify_open_error(path, error);
    let conn = connect(path, pages_max).map_err(failed)?;
    let tables = "SELECT count(*) FROM sqlite_schema WHERE name = 'meta'";
    if conn.query_row(tables, [], |row| row.get::<_, u32>(0)).map_err(failed)? == 0 {
        check_reached_marker(JournalProgressMark::default(), known, path)?;
        create_tables(&conn, version).map_err(failed)?;
        return Ok(OpenedDatabase {
            conn,
            seq: 0,
            state: JournalProgressMark::default(),
            has_log: true,
            written_by: None,
            predates_marks: false,
        });
    }
    let number = |key| read_meta_value::<u32>(&conn, key).map_err(failed);
    let found =
        number("schema")?.ok_or_else(|| corruption_error("the database has no schema version"))?;
    let written_by = read_meta_value::<String>(&conn, "written_by").map_err(failed)?;
    if found > SCHEMA_VERSION {
        let written_by = written_by.unwrap_or_else(|| "(unknown version)".into());
        return Err(StoreError::NewerSchema { found, known: SCHEMA_VERSION, written_by });
    }
    let kept = read_meta_value::<i64>(&conn, "seq").map_err(failed)?.unwrap_or(0);
    let last = "SELECT coalesce(max(seq), 0) FROM journal";
    let last: i64 = conn.query_row(last, [], |row| row.get(0)).map_err(failed)?;
    let seq = last.max(kept).cast_unsigned();
    let number =
        read_meta_value::<i64>(&conn, "state").map_err(failed)?.unwrap_or(0).cast_unsigned();
    let state = JournalProgressMark { number, seq };
    check_reached_marker(state, known, path)?;
    check_stream_heads(&conn, path)?;
    if let Some(damage) = first_integrity_problem(&conn).map_err(failed)? {
        return Err(corruption_error(&format!("{}: {damage}", path.display())));
    }
    let pages = "PRAGMA wal_checkpoint(noop)";
    let pages: i64 = conn.query_row(pages, [], |row| row.get(1)).map_err(failed)?;
    Ok(OpenedDatabase {
        conn,
        seq,
        state,
        has_log: pages > 0,
        written_by,
        predates_marks: found == 1,
    })
}

/// Fails if commits were lost: the database's progress mark `found` is behind `known`, the one in the marker file.
pub(super) fn check_reached_marker(
    found: JournalProgressMark,
    known: Option<JournalProgressMark>,
    path: &Path,
) -> Result<(), StoreError> {
    match known {
        Some(known) if known.number > found.number || known.seq > found.seq => {
            Err(StoreError::Shorter {
                dir: path.parent().unwrap_or(path).into(),
                found: found.number,
                found_seq: found.seq,
                known: known.number,
                known_seq: known.seq,
                mark: MARKER_FILE,
            })
        }
        _ => Ok(()),
    }
}

/// Connects to the database. If the disk has no space for the WAL index, `SQLite` keeps the index in memory. That needs
/// an exclusive lock, so other processes cannot read the database then.
pub(super) fn connect(path: &Path, pages_max: Option<u32>) -> rusqlite::Result<Connection> {
    connect_with_locking(path, "normal", pages_max).or_else(|error| {
        if error.sqlite_extended_error_code() != Some(ffi::SQLITE_IOERR_SHMSIZE) {
            return Err(error);
        }
        connect_with_locking(path, "exclusive", pages_max)
    })
}

/// Whether [`connect`] had to lock out other processes.
pub(super) fn is_exclusive(conn: &Connection) -> bool {
    conn.pragma_query_value(None, "locking_mode", |row| row.get::<_, String>(0))
        .is_ok_and(|mode| mode == "exclusive")
}

fn connect_with_locking(
    path: &Path,
    mode: &str,
    pages_max: Option<u32>,
) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
        | OpenFlags::SQLITE_OPEN_CREATE
        | OpenFlags::SQLITE_OPEN_NOFOLLOW
        | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let conn = Connection::open_with_flags(path, flags)?;
    // Do not checkpoint on close, so that a database that fails the startup checks is left as it was found. A partly
    // readable WAL is evidence of what went wrong.
    conn.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    conn.pragma_update_and_check(None, "locking_mode", mode, |_| Ok(()))?;
    // The page size is in bytes. Writing groups of 500-byte rows takes a third less CPU time than with 4096-byte pages.
    conn.pragma_update(None, "page_size", 8192)?;
    conn.pragma_update_and_check(None, "journal_mode", "wal", |_| Ok(()))?;
    // FULL syncs the WAL at every commit. Acknowledgements depend on that.
    conn.pragma_update(None, "synchronous", "full")?;
    // The writer checkpoints after it has answered, so that no commit waits for a checkpoint.
    conn.pragma_update_and_check(None, "wal_autocheckpoint", 0, |_| Ok(()))?;
    // A negative cache size is in KiB. 2 MiB is enough, because the rows that are overwritten most often lie together
    // at the end of their table.
    conn.pragma_update(None, "cache_size", -2048)?;
    conn.pragma_update(None, "temp_store", "memory")?;
    if let Some(pages) = pages_max {
        conn.pragma_update_and_check(None, "max_page_count", pages, |_| Ok(()))?;
    }
    conn.set_prepared_statement_cache_capacity(32);
    Ok(conn)
}

fn create_tables(conn: &Connection, version: &str) -> rusqlite::Result<()> {
    let tx = conn.unchecked_transaction()?;
    tx.execute_batch(CREATE_TABLES_SQL)?;
    tx.execute(
        "INSERT INTO meta VALUES ('schema', ?1), ('written_by', ?2)",
        (SCHEMA_VERSION, version),
    )?;
    tx.commit()
}

pub(super) fn read_meta_value<T: rusqlite::types::FromSql>(
    conn: &Connection,
    key: &str,
) -> rusqlite::Result<Option<T>> {
    let mut value = conn.prepare_cached("SELECT value FROM meta WHERE key = ?1")?;
    value.query_row([key], |row| row.get(0)).optional()
}

/// The first problem that an integrity check finds. A damaged page can hide rows from a query without an error. Large
/// databases are not checked.
fn first_integrity_problem(conn: &Connection) -> rusqlite::Result<Option<String>> {
    let bytes = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size";
    if conn.query_row(bytes, [], |row| row.get::<_, i64>(0))? > INTEGRITY_CHECK_BYTES_MAX {
        return Ok(None);
    }
    let found: String = conn.query_row("PRAGMA integrity_check(1)", [], |row| row.get(0))?;
    Ok((found != "ok").then(|| found.replace('\n', " ")))
}

/// Fails if a stream has an entry at or beyond its head position, with which a later append would collide.
fn check_stream_heads(conn: &Connection, path: &Path) -> Result<(), StoreError> {
    let beyond = "SELECT stream FROM head
        WHERE n <= (SELECT max(n) FROM journal WHERE journal.stream = head.stream) LIMIT 1";
    let beyond = conn.query_row(beyond, [], |row| row.get::<_, String>(0)).optional();
    match beyond.map_err(|error| classify_open_error(path, error))? {
        Some(stream) => {
            Err(corruption_error(&format!("stream {stream} has entries beyond its end")))
        }
        None => Ok(()),
    }
}

pub(super) fn classify_open_error(path: &Path, error: rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => {
            corruption_error(&format!("{}: {error}", path.display()))
        }
        _ => StoreError::Open { path: path.into(), source: Arc::new(error) },
    }
}

/// The error for an inconsistent database.
pub(super) fn corruption_error(what: &str) -> StoreError {
    StoreError::Corrupt { what: what.into() }
}

/// Reads a `u64` from a column, in which it is stored as an `i64`.
pub(super) fn u64_column(row: &Row<'_>, column: usize) -> rusqlite::Result<u64> {
    row.get::<_, i64>(column).map(i64::cast_unsigned)
}

pub(super) fn classify_read_error(error: rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(ErrorCode::NotADatabase | ErrorCode::DatabaseCorrupt) => {
            corruption_error(&error.to_string())
        }
        _ => StoreError::Read { source: Arc::new(error) },
    }
}
