//! Agent requests that move a backup between a member's host and the server, in chunks.
//!
//! Every request can be repeated. None names a path, so only the member's backups can be read or written.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    time::Duration,
};

use base64::{
    Engine as _,
    engine::{Simd, general_purpose::PAD},
};
use rustix::fs::OFlags;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use tokio::io::{AsyncReadExt, DuplexStream};

use super::backups::{BackupMetadata, MemberBackupStore, are_kept_on_server, matches_checksum};
use crate::dispatch::progress::ByteProgress;
use crate::host::{
    process::command::DATA_DIR_TIMEOUT,
    questions::find_member,
    remote::{HostRequest, request_on_host},
    storage::files::{self, run_blocking},
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    inventory::{Cluster, Member},
    rules::action::Failure,
};

/// The size of a chunk. It is small enough not to hold up heartbeats on a slow connection.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
const CHUNK_TIMEOUT: Duration = Duration::from_mins(1);
/// The file that receives a download. Each download replaces the remains of the last one.
pub(super) const PARTIAL_DOWNLOAD_FILE: &str = "download.partial";

/// The server's access to one member's backups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostBackups<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) member: &'c Member,
}

impl HostBackups<'_> {
    /// Performs a request where the backups are.
    pub(super) async fn send<Q: HostRequest>(
        self,
        request: Q,
        limit: Duration,
    ) -> Result<Q::Answer, Failure> {
        if are_kept_on_server(self.cluster) {
            return request.execute_locally(self.cluster, limit).await;
        }
        request_on_host(self.cluster, &self.member.host, request, limit).await
    }

    /// A backup's metadata, if the backup exists and matches its checksum.
    pub(crate) async fn verified_metadata(
        self,
        run: RunId,
    ) -> Result<Option<BackupMetadata>, Failure> {
        let request = VerifyBackup { member: self.member.name.clone(), run, skip_checksum: false };
        self.send(request, DATA_DIR_TIMEOUT).await
    }

    /// A backup's metadata, if the backup exists. The caller must compare the checksum of what it reads.
    pub(crate) async fn metadata(self, run: RunId) -> Result<Option<BackupMetadata>, Failure> {
        let request = VerifyBackup { member: self.member.name.clone(), run, skip_checksum: true };
        self.send(request, DATA_DIR_TIMEOUT).await
    }

    /// Reads one chunk of a backup.
    pub(crate) async fn read(self, run: RunId, offset: u64) -> Result<Vec<u8>, Failure> {
        let request = ReadBackup { member: self.member.name.clone(), run, offset };
        Ok(self.send(request, CHUNK_TIMEOUT).await?.0)
    }

    /// Replaces the last download with what comes through a pipe. It stops within a chunk after `bytes_max`.
    pub(crate) async fn receive(
        self,
        mut from: DuplexStream,
        bytes_max: u64,
    ) -> Result<(), Failure> {
        let mut offset = 0;
        loop {
            let chunk = Chunk(read_up_to(&mut from, CHUNK_BYTES).await);
            let (member, bytes) = (self.member.name.clone(), chunk.0.len());
            self.send(WriteBackup { member, offset, chunk }, CHUNK_TIMEOUT).await?;
            offset += bytes as u64;
            ByteProgress::current().set(offset);
            if bytes < CHUNK_BYTES || offset > bytes_max {
                return Ok(());
            }
        }
    }

    /// Keeps the download as a backup if it matches its checksum, and deletes it otherwise. Returns whether it matched.
    pub(crate) async fn commit_download(self, note: BackupMetadata) -> Result<bool, Failure> {
        let request = CommitBackup { member: self.member.name.clone(), note };
        self.send(request, DATA_DIR_TIMEOUT).await
    }
}

/// The next `bytes` from a pipe, or fewer at its end.
pub(crate) async fn read_up_to(pipe: &mut DuplexStream, bytes: usize) -> Vec<u8> {
    let mut read = Vec::with_capacity(bytes);
    let mut next = AsyncReadExt::take(pipe, bytes as u64);
    next.read_to_end(&mut read).await.expect("a pipe in memory has no read errors");
    read
}

/// Bytes that travel as base64. There is no `Debug`, because they contain the cluster's secrets.
pub(crate) struct Chunk(Vec<u8>);

impl Serialize for Chunk {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&Simd::standard(PAD).encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Chunk {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Simd::standard(PAD).decode(String::deserialize(from)?).map(Self).map_err(D::Error::custom)
    }
}

/// Opens a file without following a symbolic link, because the directory may belong to etcd's user, who could plant
/// one.
fn open_no_follow(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path)
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VerifyBackup {
    member: MemberName,
    run: RunId,
    #[serde(default)]
    skip_checksum: bool,
}

impl HostRequest for VerifyBackup {
    const NAME: &'static str = "verify_backup";
    type Answer = Option<BackupMetadata>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<Option<BackupMetadata>, Failure> {
        let kept = MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?);
        run_blocking(move |stop| {
            match kept.list_metadata()?.into_iter().find(|note| note.run == self.run) {
                Some(note) if self.skip_checksum => {
                    Ok(kept.backup_path(note.run).exists().then_some(note))
                }
                Some(note) => Ok(kept.is_intact(&note, stop)?.then_some(note)),
                None => Ok(None),
            }
        })
        .await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ReadBackup {
    member: MemberName,
    run: RunId,
    offset: u64,
}

impl HostRequest for ReadBackup {
    const NAME: &'static str = "read_backup";
    type Answer = Chunk;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(self, cluster: &Cluster, _: Duration) -> Result<Chunk, Failure> {
        let path = MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?)
            .backup_path(self.run);
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        run_blocking(move |_| {
            let read = open_no_follow(File::options().read(true), &path).and_then(|mut file| {
                file.seek(SeekFrom::Start(self.offset))?;
                file.take(CHUNK_BYTES as u64).read_to_end(&mut bytes)
            });
            read.map(|_| Chunk(bytes)).map_err(|error| files::io_failure("reading", &path, &error))
        })
        .await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WriteBackup {
    member: MemberName,
    offset: u64,
    chunk: Chunk,
}

impl HostRequest for WriteBackup {
    const NAME: &'static str = "write_backup";
    const HAS_SIDE_EFFECTS: bool = true;
    type Answer = ();

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(self, cluster: &Cluster, _: Duration) -> Result<(), Failure> {
        let dir = MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?).dir;
        run_blocking(move |_| {
            let (path, is_first) = (dir.join(PARTIAL_DOWNLOAD_FILE), self.offset == 0);
            if is_first {
                files::make_dir(&dir)?;
                files::remove_created_path(&path)?;
            }
            let file = open_no_follow(File::options().write(true).create_new(is_first), &path);
            file.and_then(|file| file.write_all_at(&self.chunk.0, self.offset)).map_err(|error| {
                files::remove_created_path(&path).ok(); // The disk may be full.
                files::io_failure("writing", &path, &error)
            })
        })
        .await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CommitBackup {
    member: MemberName,
    note: BackupMetadata,
}

impl HostRequest for CommitBackup {
    const NAME: &'static str = "commit_backup";
    const HAS_SIDE_EFFECTS: bool = true;
    type Answer = bool;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(self, cluster: &Cluster, _: Duration) -> Result<bool, Failure> {
        let kept = MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?);
        run_blocking(move |stop| {
            let path = kept.dir.join(PARTIAL_DOWNLOAD_FILE);
            if !matches_checksum(&path, &self.note, stop)? {
                files::remove_created_path(&path)?;
                return kept.is_intact(&self.note, stop); // The request may be a repeat.
            }
            files::sync_tree(&path, stop)?;
            files::remove_created_path(&kept.backup_path(self.note.run))?;
            kept.put(&path, &self.note).map(|()| true)
        })
        .await
    }
}
