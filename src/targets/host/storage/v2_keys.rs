//! Finds keys of etcd's v2 API in a member's files.
//!
//! They are not in the database, so no snapshot has them. etcd keeps them in memory, and rebuilds them at each start
//! from its newest `.snap` file and the WAL. etcd 3.6 refuses to start on such data.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::AtomicBool,
};

use prost::{Message, bytes::Bytes};

use super::{files::sorted_dir_entries, wal_tail, walpb};

/// The directory of the v2 store that holds the clients' keys. etcd itself uses others.
const KEYS_DIR: &str = "1";

/// A `.snap` file.
#[derive(Message)]
struct SnapFile {
    #[prost(message, optional, tag = "2")]
    snapshot: Option<RaftSnapshot>,
}

#[derive(Message)]
struct RaftSnapshot {
    /// The v2 store as JSON.
    #[prost(bytes = "bytes", tag = "1")]
    store: Bytes,
}

/// A WAL entry of the v2 API. Other entries have neither field, or do not decode.
#[derive(Message)]
struct V2Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

/// Whether the newest `.snap` file has a v2 key, or the WAL writes one. Files that cannot be read show none.
pub(crate) fn has_v2_keys(snap_dir: &Path, wal_dir: &Path, stop: &AtomicBool) -> bool {
    let newest = files_with_extension(snap_dir, "snap").pop();
    if newest.as_deref().and_then(has_stored_keys) == Some(true) {
        return true;
    }
    // A file is named after a sequence number or term, and a raft index: its last for `.snap`, its first for `.wal`.
    let index =
        |path: &Path| u64::from_str_radix(path.file_stem()?.to_str()?.split_once('-')?.1, 16).ok();
    let stored = newest.as_deref().and_then(index).unwrap_or(0);
    let mut is_written = false;
    for log in files_with_extension(wal_dir, "wal").iter().rev() {
        let visit = |record| is_written |= key_write_index(record).is_some_and(|at| at > stored);
        wal_tail::read_records(log, stop, visit).ok();
        if is_written || index(log.as_path()).is_some_and(|first| first <= stored) {
            break;
        }
    }
    is_written
}

fn files_with_extension(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut all = sorted_dir_entries(dir).unwrap_or_default();
    all.retain(|path| path.extension().is_some_and(|it| it == extension));
    all
}

fn has_stored_keys(file: &Path) -> Option<bool> {
    let snapshot = SnapFile::decode(Bytes::from(fs::read(file).ok()?)).ok()?.snapshot?;
    let store: serde_json::Value = serde_json::from_slice(&snapshot.store).ok()?;
    Some(!store["Root"]["Children"][KEYS_DIR]["Children"].as_object()?.is_empty())
}

/// The raft index of a WAL record that writes a v2 key.
fn key_write_index(record: Bytes) -> Option<u64> {
    let record =
        walpb::WalRecord::decode(record).ok().filter(|it| it.kind == walpb::ENTRY_RECORD)?;
    let entry = walpb::RaftEntry::decode(record.data).ok()?;
    let request = V2Request::decode(entry.data).ok()?;
    let is_key = request.path.split('/').nth(1) == Some(KEYS_DIR);
    (is_key && ["PUT", "POST"].contains(&request.method.as_str())).then_some(entry.index)
}
