//! `store check`, `store export` and `store backup`.

use std::{fs, path::Path};

use quorate::{
    domain::{
        base::{attribution::Attribution, time::Time},
        journal::{
            cluster::ClusterState,
            record::{Paused, Record},
            snapshot::Snapshot,
        },
    },
    sim::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind},
    store::{Append, Batch, Fence, NewEntry, StoreError, StreamName, open_embedded},
};
use rusqlite::Connection;

use crate::harness::{run_quorate, short_id};

const RECORD_TIME: Time = Time(1_795_000_000_000);

fn pause_entry(reason: &str) -> NewEntry {
    let said = Attribution { by: "anna".into(), reason: reason.into() };
    NewEntry::from_record(&Record::Paused(Paused { attribution: said, until: None }), RECORD_TIME)
        .unwrap()
}

/// Creates a store in `dir` with `pauses` pause records.
async fn create_store_with_pauses(dir: &Path, pauses: usize) {
    let store = open_embedded(dir, "1.0.0").unwrap();
    let stream = StreamName::Cluster("c1".into());
    let entries = (0..pauses).map(|n| pause_entry(&format!("{n} {}", "x".repeat(200)))).collect();
    let append = Append { stream, expected_n: 0, fence: Fence(1), entries };
    store.commit(Batch { appends: vec![append], ..Batch::default() }).await.unwrap();
    store.close().await.unwrap();
}

fn execute_sql(dir: &Path, sql: &str) {
    Connection::open(dir.join("journal.db")).unwrap().execute_batch(sql).unwrap();
}

async fn run_store_subcommand(verb: &str, dir: &Path) -> crate::harness::CliTestOutput {
    run_quorate(&["store", verb, dir.to_str().unwrap()], &[]).await
}

#[tokio::test]
async fn backup_includes_wal_and_never_overwrites() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_store_with_pauses(dir.path(), 3).await;
    let (store, stream) =
        (open_embedded(dir.path(), "1.0.0").unwrap(), StreamName::Cluster("c1".into()));
    let append =
        Append { stream, expected_n: 3, fence: Fence(1), entries: vec![pause_entry("last")] };
    store.commit(Batch { appends: vec![append], ..Batch::default() }).await.unwrap();
    let to = other.path().join("copy");
    let backup = ["store", "backup", dir.path().to_str().unwrap(), "--to", to.to_str().unwrap()];
    let made = run_quorate(&backup, &[]).await;
    assert_eq!(made.code, 0, "{made:?}");
    assert_eq!(run_quorate(&backup, &[]).await.code, 1);
    assert_eq!(
        run_store_subcommand("export", &to).await.stdout,
        run_store_subcommand("export", dir.path()).await.stdout
    );
    assert_eq!(run_store_subcommand("check", &to).await.code, 0);
}

#[tokio::test]
async fn backup_parks_runs_and_copies_audit() {
    let (app, run) = crate::api::start_awaiting_approval().await;
    app.patient.add_fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.restore",
        FaultBehavior::Hangs(FaultTiming::Before),
    ));
    assert_eq!(app.cli(&["approve", &run, "--reason", "go"]).await.code, 0);
    app.patient.wait_for_hung_call().await;
    let dir = crate::cli::trial::copy_journal_to_store(&app).await;
    fs::copy(app.path("audit.jsonl"), dir.path().join("audit.jsonl")).unwrap();
    let to = dir.path().join("copy");
    let made = run_quorate(
        &["store", "backup", dir.path().to_str().unwrap(), "--to", to.to_str().unwrap()],
        &[],
    )
    .await;
    assert!(made.stdout.contains(&format!("{} is in progress", short_id(&run))), "{made:?}");
    let copied = run_store_subcommand("export", &to).await.stdout;
    let last = copied.lines().rfind(|line| line.contains(&run)).unwrap();
    assert!(last.contains("run_parked") && last.contains("restored from a backup"), "{last}");
    assert!(!run_store_subcommand("export", dir.path()).await.stdout.contains("run_parked"));
    assert_eq!(run_store_subcommand("check", &to).await.code, 0);
    assert!(run_quorate(&["audit", to.to_str().unwrap()], &[]).await.stdout.contains("approve"));
    drop(app.try_stop().await); // Ignore the shutdown result, because the hung action never returns.
}

#[tokio::test]
async fn failed_backup_leaves_no_folder() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    create_store_with_pauses(dir.path(), 2_000).await;
    let to = other.path().join("copy");
    let backup = ["store", "backup", dir.path().to_str().unwrap(), "--to", to.to_str().unwrap()];
    // A file size limit simulates a disk that fills up after a few pages.
    let mut small = tokio::process::Command::new("sh");
    small.args([
        "-c",
        r#"trap "" XFSZ; ulimit -f 128; exec "$@""#,
        "sh",
        env!("CARGO_BIN_EXE_quorate"),
    ]);
    let full = small.args(backup).output().await.unwrap();
    let told = String::from_utf8_lossy(&full.stderr);
    assert!(full.status.code() == Some(1) && told.contains("copy/journal.db"), "{full:?}");
    assert!(!to.exists());
    // Corrupt the store so that it can still be copied, but the server would refuse to start from it. The backup must
    // fail and leave no copy.
    execute_sql(dir.path(), "UPDATE head SET n = 1");
    let refused = run_quorate(&backup, &[]).await;
    assert!(refused.code == 1 && refused.stderr.contains("beyond its end"), "{refused:?}");
    assert!(!to.exists());
}

#[tokio::test]
async fn healthy_open_store_passes_check() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_pauses(dir.path(), 3).await;
    let store = open_embedded(dir.path(), "1.0.0").unwrap();
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!((checked.code, checked.stderr.as_str()), (0, ""), "{}", checked.stdout);
    let text = "journal.db: 3 entries in 1 stream, 0 alerts, last written by quorate 1.0.0: no";
    assert!(checked.stdout.contains(text), "{}", checked.stdout);
    let exported = run_store_subcommand("export", dir.path()).await;
    assert_eq!(exported.code, 0, "{}", exported.stderr);
    let lines: Vec<serde_json::Value> =
        exported.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((lines[0]["row"].as_str(), lines[0]["n"].as_u64()), (Some("stream"), Some(3)));
    assert_eq!(lines[3]["body"]["by"], "anna");
    assert_eq!(lines[3]["at"], RECORD_TIME.to_string());
    drop(store);
}

/// Compacting the store writes a snapshot to speed up startup, but keeps the journal records. `store check` and
/// `store export` must still cover those records.
#[tokio::test]
async fn check_and_export_cover_compacted_records() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_pauses(dir.path(), 3).await;
    let compact = async |upto, snapshot| {
        let (store, stream) = (open_embedded(dir.path(), "1.0.0").unwrap(), "c1".into());
        let stream = StreamName::Cluster(stream);
        store.compact(&stream, upto, Fence(1), snapshot).await.unwrap();
        store.close().await.unwrap();
    };
    compact(2, Snapshot::capture(&ClusterState::default(), RECORD_TIME).encode().unwrap()).await;
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!((checked.code, checked.stderr.as_str()), (0, ""), "{}", checked.stdout);
    let exported = run_store_subcommand("export", dir.path()).await;
    assert_eq!((exported.code, exported.stdout.lines().count()), (0, 4), "{}", exported.stderr);
    assert!(exported.stdout.contains(r#""compacted":2"#), "{}", exported.stdout);
    compact(3, b"none".to_vec()).await;
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!(checked.code, 1);
    let lines: Vec<&str> = checked.stdout.lines().collect();
    assert!(lines[0].starts_with("cluster/c1: unreadable snapshot: "), "{}", lines[0]);
    assert!(lines[1].contains("none needed; the next start replays the journal"), "{}", lines[1]);
    assert_eq!(run_store_subcommand("export", dir.path()).await.stdout.lines().count(), 4);
}

/// A pause record with an invalid end time would prevent startup. `store check` must report it and a record of an
/// unknown kind, and the SQL that it suggests must repair the store.
/// Covers requirement B18 (tests/README.md).
#[tokio::test]
async fn unreadable_record_is_reported_with_fix() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_pauses(dir.path(), 3).await;
    let bad = r#"{"by":"anna","reason":"x","until":"863999913600000ms"}"#;
    execute_sql(dir.path(), &format!("UPDATE journal SET body = '{bad}' WHERE seq = 2"));
    execute_sql(dir.path(), "UPDATE journal SET kind = 'teleported', ver = 3 WHERE seq = 3");
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!(checked.code, 1);
    let lines: Vec<&str> = checked.stdout.lines().collect();
    assert!(lines[0].starts_with("cluster/c1 at 1 (entry 2, paused, "), "{}", checked.stdout);
    assert!(lines[0].contains("is not an RFC 3339 time"), "{}", lines[0]);
    assert!(lines[1].contains("DELETE FROM journal WHERE seq = 2"), "{}", lines[1]);
    assert!(lines[2].starts_with("cluster/c1 at 2 (entry 3, teleported, "), "{}", lines[2]);
    assert!(lines[3].contains("wrote the store (1.0.0) or a later one"), "{}", lines[3]);
    assert!(lines[4].ends_with("2 problems"), "{}", lines[4]);
    // The damaged store can still be exported.
    let exported = run_store_subcommand("export", dir.path()).await;
    assert_eq!((exported.code, exported.stdout.lines().count()), (0, 4), "{}", exported.stderr);
    // The suggested fix works.
    execute_sql(dir.path(), &lines[1].split('"').nth(1).unwrap().replace("= 2", "IN (2, 3)"));
    assert_eq!(run_store_subcommand("check", dir.path()).await.code, 0);
}

/// Only the records on the damaged page are lost.
#[tokio::test]
async fn export_continues_past_damaged_page() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_pauses(dir.path(), 2_000).await;
    let conn = Connection::open(dir.path().join("journal.db")).unwrap();
    let middle = "SELECT pageno FROM dbstat WHERE name = 'journal' AND pagetype = 'leaf'";
    let page: Option<i64> = conn.query_row(middle, [], |row| row.get(0)).ok();
    drop(conn);
    let path = dir.path().join("journal.db");
    let mut bytes = fs::read(&path).unwrap();
    let at = match page {
        Some(page) => usize::try_from(page - 1).unwrap() * 8192,
        None => bytes.len() / 8192 / 2 * 8192,
    };
    bytes[at..at + 8192].fill(0);
    fs::write(&path, bytes).unwrap();
    let exported = run_store_subcommand("export", dir.path()).await;
    assert_eq!(exported.code, 1);
    let read = exported.stdout.lines().count();
    assert!((1_500..2_001).contains(&read), "{read}: {}", exported.stderr);
    assert!(exported.stderr.contains("cannot be read: "), "{}", exported.stderr);
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!(checked.code, 1);
    assert!(checked.stdout.contains("restore a backup of the folder"), "{}", checked.stdout);
}

#[tokio::test]
async fn check_and_startup_detect_lost_commits() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_pauses(dir.path(), 3).await;
    execute_sql(
        dir.path(),
        "DELETE FROM journal; DELETE FROM head; DELETE FROM meta WHERE key = 'state'",
    );
    let checked = run_store_subcommand("check", dir.path()).await;
    assert_eq!(checked.code, 1);
    assert!(checked.stdout.contains("has lost commits"), "{}", checked.stdout);
    let refused = open_embedded(dir.path(), "1.0.0").unwrap_err();
    assert!(matches!(refused, StoreError::Shorter { .. }), "{refused}");
}

#[tokio::test]
async fn missing_or_invalid_store_exits_1() {
    let dir = tempfile::tempdir().unwrap();
    let nothing = run_store_subcommand("check", dir.path()).await;
    assert_eq!((nothing.code, nothing.stdout.as_str()), (1, ""));
    assert!(nothing.stderr.contains("cannot open the store"), "{}", nothing.stderr);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is made");
    fs::write(dir.path().join("journal.db"), "no database, ".repeat(1000)).unwrap();
    let none = run_store_subcommand("check", dir.path()).await;
    assert_eq!(none.code, 1);
    assert!(none.stderr.contains("fix: restore a backup"), "{}", none.stderr);
    assert_eq!(run_quorate(&["store"], &[]).await.code, 2);
}
