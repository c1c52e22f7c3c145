//! Sends a snapshot file from the server to a member's host, and verifies it on the way and on arrival.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::Path,
    time::Duration,
};

use futures::future::try_join;
use serde::{Deserialize, Serialize};
use tokio_util::io::SyncIoBridge;

use super::{
    backups::{MemberBackupStore, has_sha256},
    checksum::{CHECKSUM_BYTES, StreamChecksum},
    encoding::{BUFFER_BYTES, DecodeError, PrivateKeys, decode_file},
    transfer::{HostBackups, PARTIAL_DOWNLOAD_FILE},
};
use crate::host::{
    process::command::DATA_DIR_TIMEOUT,
    questions::find_member,
    remote::{HostRequest, Requirement},
    storage::{
        database::{self, DatabaseSummary},
        files::{self, run_blocking},
        paths::MemberRunPaths,
    },
};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        text,
        time::Time,
    },
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The largest snapshot, which is twice the size that etcd recommends at most.
const SNAPSHOT_BYTES_MAX: u64 = 16 << 30;
/// The length of the page header and meta page that begin a database.
const HEAD_BYTES: usize = 80;

/// A snapshot that has become a run's own.
pub(crate) struct SentSnapshot {
    pub(crate) database: DatabaseSummary,
    pub(crate) sha256: String,
    pub(crate) modified_at: Time,
}

/// Makes the snapshot in the file at `path` the one that `run` restores on a member.
pub(crate) async fn send(
    host: HostBackups<'_>,
    run: RunId,
    path: &Path,
) -> Result<SentSnapshot, Failure> {
    let (keys, from) = (PrivateKeys::read(host.cluster).await, path.to_owned());
    let (to, snapshot) = tokio::io::duplex(BUFFER_BYTES);
    let to = SyncIoBridge::new(to);
    let decode = run_blocking(move |_| {
        let (file, modified_at) = open_regular_file(&from)?;
        let sha256 = unpack(file, keys, to, SNAPSHOT_BYTES_MAX);
        Ok((sha256.map_err(|why| refusal(&from, &why)), modified_at))
    });
    let ((sha256, modified_at), ()) = try_join(decode, host.receive(snapshot, u64::MAX)).await?;
    // Without a checksum, the host removes what it has received.
    let request =
        AdoptSnapshot { member: host.member.name.clone(), run, sha256: sha256.clone().ok() };
    let database = host.send(request, DATA_DIR_TIMEOUT).await;
    let sha256 = sha256?;
    let database = database?.ok_or_else(|| refusal(path, "its database is damaged"))?;
    Ok(SentSnapshot { database, sha256, modified_at })
}

fn refusal(path: &Path, why: &str) -> Failure {
    let message = format!("{} cannot be restored: {why}", path.display());
    Failure::new(ErrorKind::Invalid, message)
}

/// Opens a file, and returns when it was last modified. A pipe or a device could block for ever.
fn open_regular_file(path: &Path) -> Result<(File, Time), Failure> {
    let unread =
        |error: io::Error| refusal(path, &format!("{error}. Name a file on the quorate server"));
    let metadata = path.metadata().map_err(unread)?;
    if !metadata.is_file() {
        return Err(refusal(path, "it is not a regular file"));
    }
    let modified = metadata.modified().ok().and_then(|at| jiff::Timestamp::try_from(at).ok());
    Ok((File::open(path).map_err(unread)?, Time(modified.unwrap_or_default().as_millisecond())))
}

/// Writes out the snapshot in a file. Returns its SHA-256, or why it is refused.
fn unpack(
    file: impl io::Read + io::Seek,
    keys: Result<PrivateKeys, DecodeError>,
    to: impl Write,
    bytes_max: u64,
) -> Result<String, String> {
    let to = BufWriter::with_capacity(BUFFER_BYTES, to);
    let mut checked = CheckedSnapshot {
        to,
        bytes_max,
        head: Vec::new(),
        bytes: 0,
        checksum: StreamChecksum::new(),
        refusal: None,
    };
    let decoded = decode_file(file, keys, &mut checked).and_then(|()| Ok(checked.flush()?));
    let declared = database::declared_bytes(&checked.head);
    match (checked.refusal, decoded) {
        (Some(why), _) | (None, Err(DecodeError::Locked(why))) => Err(why),
        (None, Err(DecodeError::Damaged(error))) => Err(format!("it is truncated or damaged ({error}). Copy it again")),
        (None, Ok(())) => checked.checksum.verify().filter(|_| declared.is_some()).ok_or_else(|| match declared {
            None => NOT_A_SNAPSHOT.to_owned(),
            Some(declared) if checked.bytes < declared => format!(
                "it is truncated: it has {} of its {}. Copy it again",
                text::bytes(checked.bytes),
                text::bytes(declared)
            ),
            Some(_) => "it does not end with its checksum, so it is truncated, damaged or a copy of a member's `db` \
                        file. Use a file of `etcdctl snapshot save`"
                .to_owned(),
        }),
    }
}

const NOT_A_SNAPSHOT: &str =
    "it is not an etcd snapshot. It may be plain, or compressed with zip, gzip, zlib, LZW or zstd";

/// Passes a snapshot on, until it turns out to be something else or too large.
struct CheckedSnapshot<W> {
    to: W,
    bytes_max: u64,
    head: Vec<u8>,
    bytes: u64,
    checksum: StreamChecksum,
    refusal: Option<String>,
}

impl<W: Write> Write for CheckedSnapshot<W> {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        self.head.extend(chunk.iter().take(HEAD_BYTES - self.head.len()));
        self.bytes += chunk.len() as u64;
        // A snapshot ends where its first page says, so a file that expands further is refused before it fills a disk.
        self.refusal = match database::declared_bytes(&self.head) {
            None => (self.head.len() == HEAD_BYTES).then(|| NOT_A_SNAPSHOT.to_owned()),
            Some(declared) if declared > self.bytes_max => Some(format!(
                "it expands to {}, and the limit is {}",
                text::bytes(declared),
                text::bytes(self.bytes_max)
            )),
            Some(declared) => (self.bytes > declared + CHECKSUM_BYTES as u64).then(|| {
                format!(
                    "it expands past the {} of its database. Use a file of `etcdctl snapshot save`",
                    text::bytes(declared)
                )
            }),
        };
        if self.refusal.is_some() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.checksum.update(chunk);
        self.to.write_all(chunk).map(|()| chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// The agent request that makes the last download a run's snapshot, if it has this SHA-256 and its database is intact.
/// Otherwise the download is removed.
#[derive(Serialize, Deserialize)]
pub(crate) struct AdoptSnapshot {
    member: MemberName,
    run: RunId,
    sha256: Option<String>,
}

impl HostRequest for AdoptSnapshot {
    const NAME: &'static str = "adopt_snapshot";
    const HAS_SIDE_EFFECTS: bool = true;
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = Option<DatabaseSummary>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<Self::Answer, Failure> {
        let member = find_member(cluster, &self.member)?;
        let download =
            MemberBackupStore::for_member(cluster, member).dir.join(PARTIAL_DOWNLOAD_FILE);
        let snapshot = MemberRunPaths::new(cluster, member, self.run).snapshot();
        run_blocking(move |stop| {
            // If the download is gone, the request is a repeat.
            if files::exists(&download)? {
                files::remove_created_path(&snapshot)?;
                files::rename(&download, &snapshot)?;
            }
            let is_whole =
                self.sha256.map_or(Ok(false), |sum| has_sha256(&snapshot, &sum, stop))?;
            if !is_whole || database::read_snapshot(&snapshot, stop).is_none() {
                return files::remove_created_path(&snapshot).map(|_| None);
            }
            files::sync_tree(&snapshot, stop)?;
            Ok(database::summarize(&snapshot))
        })
        .await
    }
}

#[cfg(test)]
mod tests;
