//! `etcd.keep_state`, which keeps a stopped member's database as a backup.
//!
//! A snapshot through the API would miss the writes that follow it. After a clean stop, the database has every write
//! that the member applied, and needs only a checksum to be a snapshot. The safety check `state-kept` decides whether
//! that covers every acknowledged write.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
};

use serde_json::json;

use super::snapshot::{prepare_partial_file, read_contents, snapshot_output_type};
use crate::{
    dispatch::{
        action::{Action, ActionContext, member_arg},
        progress::ByteProgress,
    },
    etcd::snapshot::{
        backups::{BackupMetadata, MemberBackupStore},
        checksum::{CHECKSUM_BYTES, StreamChecksum},
    },
    host::{
        process::command::DATA_DIR_TIMEOUT,
        service::ensure_stopped,
        storage::{
            database::{self, DATABASE_PATH, DatabaseSummary},
            files::{self, run_blocking},
            wal,
        },
    },
};
use quorate_domain::{
    etcd::backups::Verification,
    inventory::platform::PlatformCapability,
    rules::{
        action::{ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume},
        expr::Value,
    },
};

/// The action's name. An agent that has it also applies the tiers of `keep`.
pub(crate) const KEEP_STATE: &str = "etcd.keep_state";
/// The file that receives the copy. Each attempt replaces the remains of the last one.
const PARTIAL_FILE: &str = "state.partial";

pub(crate) fn action() -> Action {
    let spec = ActionSpec::new(
        KEEP_STATE,
        ChangeScope::OwnFiles,
        OnResume::Rerun,
        "Keeps the stopped member's database as the backup of this run, and reads every page of the copy. A \
         playbook that has this step and restores a backup is a roll-back.",
    )
    .needs_capabilities(&[PlatformCapability::ReadData])
    .with_args(vec![member_arg()])
    .with_output(snapshot_output_type())
    .keeps_replaced_state()
    .with_timeout(DATA_DIR_TIMEOUT);
    Action::new(spec, keep_state).optional_for_agents().with_commands(commands)
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let Ok(member) = on.member() else { return Vec::new() };
    let from = member.data_dir.join(DATABASE_PATH);
    let to = MemberBackupStore::for_member(on.cluster, member).backup_path(on.call.run);
    vec![format!("cp {} {} [with its SHA-256 appended]", from.display(), to.display())]
}

async fn keep_state(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (member, paths) = (on.member()?, on.data_paths()?);
    ensure_stopped(member).await?;
    let store = MemberBackupStore::for_member(on.cluster, member);
    let (run, at) = (on.call.run, on.call.started_at);
    let (partial, path) = (store.dir.join(PARTIAL_FILE), store.backup_path(run));
    prepare_partial_file(&store.dir, &partial).await?;
    let (from, to) = (paths.data_dir.join(DATABASE_PATH), partial.clone());
    let copied = async {
        let copy = run_blocking(move |stop| copy_as_snapshot(&from, &to, stop));
        let (summary, sha256) = files::with_writeback(&partial, copy).await?;
        let what = format!("keeping the data of {}", member.name);
        Ok::<_, Failure>((summary, sha256, read_contents(&partial, &what).await?.entries))
    };
    let copied = copied.await;
    run_blocking(move |_| {
        let (summary, sha256, entries) = copied.inspect_err(|_| {
            files::remove_created_path(&partial).ok(); // The disk may be full.
        })?;
        let mut snapshot = json!({
            "path": path.to_string_lossy(),
            "revision": summary.revision,
            "keys": entries,
            "bytes": summary.bytes + CHECKSUM_BYTES as u64,
            "sha256": sha256,
            "of": "member",
            "member_id": wal::member_id(&paths.wal()).unwrap_or_default().to_string(),
            "cluster_id": wal::cluster_id(&paths.wal()).unwrap_or_default().to_string(),
            "version": summary.version,
            "index": summary.index,
            "compact_revision": summary.compact_revision,
            BackupMetadata::VERIFIED_FIELD: Verification::Structure,
        });
        let output = Value::from_json(&snapshot).unwrap_or(Value::Null);
        snapshot[BackupMetadata::REPLACED_FIELD] = true.into();
        files::remove_created_path(&path)?; // An interrupted attempt may have stored it.
        store.put(&partial, &BackupMetadata { run, at, snapshot })?;
        Ok(CallSuccess { output, changed: true })
    })
    .await
}

/// Copies the pages that a database uses, and appends their checksum. Also returns the SHA-256 of the new file.
fn copy_as_snapshot(
    from: &Path,
    to: &Path,
    stop: &AtomicBool,
) -> Result<(DatabaseSummary, String), Failure> {
    let unread = |error: io::Error| files::io_failure("reading", from, &error);
    let unwritten = |error: io::Error| files::io_failure("writing", to, &error);
    let conflict =
        |why: &str| Failure::new(ErrorKind::Conflict, format!("{} {why}", from.display()));
    let source = File::open(from).map_err(unread)?;
    source.try_lock_shared().map_err(|_| conflict("is in use"))?;
    let summary = database::summarize(from).ok_or_else(|| conflict("is damaged"))?;
    // A snapshot has all of the cluster's secrets.
    let mut copy =
        File::options().write(true).create_new(true).mode(0o600).open(to).map_err(unwritten)?;
    let (mut pages, mut chunk) = ((&source).take(summary.bytes), vec![0; 1 << 20]);
    let mut checksum = StreamChecksum::new();
    while pages.limit() > 0 {
        let count = pages.read(&mut chunk).map_err(unread)?;
        if count == 0 || stop.load(Ordering::Relaxed) {
            return Err(conflict("was not read to its end"));
        }
        checksum.update(&chunk[..count]);
        copy.write_all(&chunk[..count]).map_err(unwritten)?;
        ByteProgress::current().add(count as u64);
    }
    let trailer = checksum.trailer();
    checksum.update(trailer.as_ref());
    copy.write_all(trailer.as_ref()).and_then(|()| copy.sync_all()).map_err(unwritten)?;
    Ok((summary, checksum.verify().expect("the stream ends with its checksum")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_of_a_database_is_its_snapshot() {
        let snapshot = include_bytes!("../../../../../tests/fixtures/etcd-snapshot.db");
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("db"), dir.path().join("copy"));
        let pages = &snapshot[..snapshot.len() - CHECKSUM_BYTES];
        std::fs::write(&from, [pages, &[0; 8192]].concat()).unwrap();
        let (summary, _) = copy_as_snapshot(&from, &to, &AtomicBool::new(false)).unwrap();
        assert_eq!((summary.revision, std::fs::read(&to).unwrap()), (9, snapshot.to_vec()));

        let etcd = File::open(&from).unwrap();
        etcd.lock().unwrap();
        let failure = copy_as_snapshot(&from, &to, &AtomicBool::new(false)).unwrap_err();
        assert!(failure.message.ends_with("is in use"), "{failure}");
    }
}
