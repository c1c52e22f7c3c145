//! Tests that commits which `SQLite` loses silently are detected at the next startup.

use tempfile::TempDir;

use super::*;
use crate::embedded::{
    folder::{LockedStoreDir, MARKER_FILE},
    mark::{self, JournalProgressMark},
    schema,
    upkeep::CHECKPOINT_INTERVAL,
    write::EmbeddedWrite,
};

const WAL_FILE: &str = "journal.db-wal";

/// Opens a journal without a writer thread, so that all commits stay in the WAL.
fn open_journal(dir: &Path) -> SqliteJournal {
    let mut folder = LockedStoreDir::open(dir).unwrap();
    let opened = schema::open(&folder.file_path(DATABASE_FILE), "1.0.0", None, None).unwrap();
    let mark = MarkerFile::open(&folder.file_path(MARKER_FILE), opened.state).unwrap();
    folder.record_inodes().unwrap();
    SqliteJournal::new(opened, folder, mark, "1.0.0")
}

/// Commits 200 alerts and a pause, then records a numbered progress mark and copies it to the marker file. On a slow
/// disk, other marks may have been recorded before, so the last mark's number varies.
fn populated_journal(dir: &Path) -> SqliteJournal {
    let mut journal = open_journal(dir);
    for id in 0..200 {
        let mut answers =
            journal.write_group(&[EmbeddedWrite::Batch(batch().alert(id, "fires"))]).unwrap();
        answers.remove(0).unwrap();
    }
    let pause = EmbeddedWrite::Batch(batch().append(&prod_stream(), 0, 0, &["pause"]));
    journal.write_group(&[pause]).unwrap().remove(0).unwrap();
    let made = journal.transact(|journal| journal.record_next_mark());
    journal.note_committed_mark(made.ok());
    journal.mark.write_pending_state().unwrap();
    journal
}

/// Copies the store's files as `kill -9` would leave them, and applies `change` to the copy.
fn copy_as_crashed(dir: &Path, change: impl FnOnce(&Path)) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for name in [DATABASE_FILE, WAL_FILE, MARKER_FILE] {
        fs::copy(dir.join(name), copy.path().join(name)).unwrap();
    }
    change(copy.path());
    copy
}

fn flip_wal_bit(dir: &Path) {
    let mut log = fs::read(dir.join(WAL_FILE)).unwrap();
    let page = 8192;
    log[32 + 5 * (page + 24) + 1000] ^= 4;
    fs::write(dir.join(WAL_FILE), log).unwrap();
}

async fn stored_alert_count(dir: &Path) -> usize {
    open_embedded(dir, "1.0.0").unwrap().alerts().await.unwrap().len()
}

/// Asserts that opening `dir` fails because its database is behind the progress mark in the marker file of `journal`.
#[track_caller]
fn assert_behind_marker(dir: &Path, journal: &SqliteJournal) {
    let error = open_embedded(dir, "1.0.0").unwrap_err();
    let said = error.to_string();
    let StoreError::Shorter { known, known_seq, found, .. } = error else { panic!("{said}") };
    assert_eq!(JournalProgressMark { number: known, seq: known_seq }, journal.mark.state, "{said}");
    assert!(found < known && known_seq == 1, "{said}");
    assert!(said.contains("quorate store check") && said.contains(MARKER_FILE), "{said}");
}

/// After a crash, deleting the WAL, flipping one of its bits or deleting the database must make the next startup fail.
/// Without the marker file, the lost commits would go unnoticed.
/// Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn lost_wal_commits_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    let journal = populated_journal(dir.path());
    assert_eq!(stored_alert_count(copy_as_crashed(dir.path(), |_| {}).path()).await, 200);
    assert_behind_marker(
        copy_as_crashed(dir.path(), |dir| fs::remove_file(dir.join(WAL_FILE)).unwrap()).path(),
        &journal,
    );
    assert_behind_marker(copy_as_crashed(dir.path(), flip_wal_bit).path(), &journal);
    assert_behind_marker(
        copy_as_crashed(dir.path(), |dir| fs::remove_file(dir.join(DATABASE_FILE)).unwrap()).path(),
        &journal,
    );
    drop(journal);
}

#[tokio::test]
async fn refused_journal_is_left_unmodified() {
    let dir = tempfile::tempdir().unwrap();
    let journal = populated_journal(dir.path());
    let hurt = copy_as_crashed(dir.path(), flip_wal_bit);
    assert_behind_marker(hurt.path(), &journal);
    assert_behind_marker(hurt.path(), &journal);
    // Flipping the bit back restores everything.
    flip_wal_bit(hurt.path());
    assert_eq!(stored_alert_count(hurt.path()).await, 200);
    drop(journal);
}

#[tokio::test]
async fn deleting_marker_accepts_the_loss() {
    let dir = tempfile::tempdir().unwrap();
    let journal = populated_journal(dir.path());
    let hurt = copy_as_crashed(dir.path(), flip_wal_bit);
    assert_behind_marker(hurt.path(), &journal);
    fs::remove_file(hurt.path().join(MARKER_FILE)).unwrap();
    assert!(stored_alert_count(hurt.path()).await < 10);
    assert!(stored_alert_count(hurt.path()).await < 10, "it counts on from what is there");
    drop(journal);
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn reverted_database_refuses_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = populated_journal(dir.path());
    let older = "DELETE FROM alerts; DELETE FROM meta WHERE key = 'state'";
    Connection::open(dir.path().join(DATABASE_FILE)).unwrap().execute_batch(older).unwrap();
    let refused =
        journal.write_group(&[EmbeddedWrite::Batch(batch().alert(200, "fires"))]).unwrap_err();
    assert!(matches!(refused, StoreError::Broken { .. }), "{refused}");
    journal.run_idle_maintenance();
    assert_behind_marker(copy_as_crashed(dir.path(), |_| {}).path(), &journal);
}

/// Covers requirement E22 (tests/README.md).
#[test]
fn damaged_page_is_detected_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let journal = populated_journal(dir.path());
    let root = "SELECT rootpage FROM sqlite_schema WHERE name = 'alerts'";
    let root: u16 = journal.conn.query_row(root, [], |row| row.get(0)).unwrap();
    journal.close();
    let mut file = fs::read(dir.path().join(DATABASE_FILE)).unwrap();
    let rows = &mut file[usize::from(root - 1) * 8192 + 4];
    assert_eq!(*rows, 200);
    *rows ^= 128;
    fs::write(dir.path().join(DATABASE_FILE), file).unwrap();
    let refused = open_embedded(dir.path(), "1.0.0").unwrap_err();
    assert!(matches!(refused, StoreError::Corrupt { .. }), "{refused}");
}

/// The log output of opening the store in `dir`.
fn log_output_on_open(dir: &Path) -> String {
    let kept = tempfile::NamedTempFile::new().unwrap();
    let to = kept.reopen().unwrap();
    let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(to).finish();
    // Keep a second subscriber alive. With only one, tracing disables a log statement globally if a thread without a
    // subscriber, such as another test, reaches it first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    tracing::subscriber::with_default(lines, || drop(open_embedded(dir, "1.0.0").unwrap()));
    fs::read_to_string(kept.path()).unwrap()
}

/// Losing both the WAL and the marker file leaves a valid but truncated journal, so the loss cannot be detected. The
/// store must open, and warn once about the missing marker file.
/// Covers requirement E22 (tests/README.md).
#[test]
fn missing_marker_logs_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let journal = populated_journal(dir.path());
    let whole = copy_as_crashed(dir.path(), |_| {});
    assert!(!log_output_on_open(whole.path()).contains(MARKER_FILE));
    let hurt = copy_as_crashed(dir.path(), |dir| {
        fs::remove_file(dir.join(WAL_FILE)).unwrap();
        fs::remove_file(dir.join(MARKER_FILE)).unwrap();
    });
    assert!(log_output_on_open(hurt.path()).contains(MARKER_FILE));
    assert!(!log_output_on_open(hurt.path()).contains(MARKER_FILE), "once");
    drop(journal);
}

#[tokio::test]
async fn older_database_copy_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    drop(open_embedded(dir.path(), "1.0.0").unwrap());
    let older = fs::read(dir.path().join(DATABASE_FILE)).unwrap();
    let store = open_embedded(dir.path(), "1.0.0").unwrap();
    store.commit(batch().append(&prod_stream(), 0, 0, &["pause"])).await.unwrap();
    drop(store);
    fs::write(dir.path().join(DATABASE_FILE), older).unwrap();
    let error = open_embedded(dir.path(), "1.0.0").unwrap_err();
    assert!(matches!(error, StoreError::Shorter { found_seq: 0, known_seq: 1, .. }), "{error}");
}

/// Commits that exist only in the WAL are lost with it, so an idle store checkpoints them all.
#[tokio::test]
async fn idle_store_checkpoints_its_wal() {
    let dir = tempfile::tempdir().unwrap();
    let store = open_embedded(dir.path(), "1.0.0").unwrap();
    for id in 0..200 {
        store.commit(batch().alert(id, "fires")).await.unwrap();
    }
    store.commit(batch().append(&prod_stream(), 0, 0, &["pause"])).await.unwrap();
    let until = Instant::now() + Duration::from_mins(1);
    // The last commit may record a progress mark itself, so the marker file can name it before any checkpoint.
    let without = loop {
        let copy = copy_as_crashed(dir.path(), |dir| fs::remove_file(dir.join(WAL_FILE)).unwrap());
        let marked = mark::read_marker_file(&copy.path().join(MARKER_FILE)).unwrap();
        let opened = open_embedded(copy.path(), "1.0.0").map(drop);
        if opened.is_ok() && marked.is_some_and(|state| state.seq == 1) {
            break copy;
        }
        assert!(Instant::now() < until, "no checkpoint: {marked:?}, {opened:?}");
        store.commit(batch()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert_eq!(stored_alert_count(without.path()).await, 200);
    drop(store);
    // A closed store leaves an empty WAL, or none.
    assert_eq!(fs::metadata(dir.path().join(WAL_FILE)).map_or(0, |log| log.len()), 0);
}

/// With a steady trickle of commits the store is never idle, so the WAL's age must trigger a checkpoint.
#[test]
fn old_wal_content_is_checkpointed() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = populated_journal(dir.path());
    journal.checkpoint_if_due();
    assert!(journal.alone_since.is_some());
    journal.alone_since = Instant::now().checked_sub(CHECKPOINT_INTERVAL);
    journal.checkpoint_if_due();
    assert!(journal.alone_since.is_none());
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn deleted_last_entries_are_detected() {
    let dir = tempfile::tempdir().unwrap();
    populated_journal(dir.path()).conn.execute("DELETE FROM journal", []).unwrap();
    let error = open_embedded(dir.path(), "1.0.0").unwrap_err();
    assert!(matches!(error, StoreError::Shorter { found_seq: 0, known_seq: 1, .. }), "{error}");
}

#[test]
fn broken_store_is_never_checkpointed() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = populated_journal(dir.path());
    let read = || fs::read(dir.path().join(DATABASE_FILE)).unwrap();
    let before = read();
    journal.alone_since = Instant::now().checked_sub(CHECKPOINT_INTERVAL);
    for broken in [Some(StoreError::Closed), None] {
        journal.broken = broken;
        journal.checkpoint_if_due();
        assert_eq!(read() == before, journal.broken.is_some());
    }
}
