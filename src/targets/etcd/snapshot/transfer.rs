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

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustix::fs::OFlags;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::backups::{Note, Shelf, matches_checksum};
use crate::host::{
    process::command::BULK,
    questions::named,
    remote::{Question, ask},
    storage::files::{self, blocking},
};
use quorate_domain::{
    base::id::{MemberName, RunId},
    inventory::{Cluster, Member},
    rules::action::Failure,
};

/// Small enough not to hold up heartbeats on a slow connection.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
const CHUNK_TIMEOUT: Duration = Duration::from_mins(1);
/// The file that receives a download. Each download replaces the remains of the last one.
const PARTIAL: &str = "download.partial";

/// The server's access to one member's backups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostBackups<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) member: &'c Member,
}

impl HostBackups<'_> {
    /// The description of a backup, if the backup exists and matches its checksum.
    pub(crate) async fn verified(self, run: RunId) -> Result<Option<Note>, Failure> {
        let request = VerifyBackup { member: self.member.name.clone(), run };
        ask(self.cluster, &self.member.host, request, BULK).await
    }

    /// Reads one chunk of a backup.
    pub(crate) async fn read(self, run: RunId, offset: u64) -> Result<Vec<u8>, Failure> {
        let request = ReadBackup { member: self.member.name.clone(), run, offset };
        Ok(ask(self.cluster, &self.member.host, request, CHUNK_TIMEOUT).await?.0)
    }

    /// Writes one chunk of a download. Offset 0 starts a new download.
    pub(crate) async fn write(self, offset: u64, bytes: Vec<u8>) -> Result<(), Failure> {
        let request = WriteBackup { member: self.member.name.clone(), offset, chunk: Chunk(bytes) };
        ask(self.cluster, &self.member.host, request, CHUNK_TIMEOUT).await
    }

    /// Keeps the download as a backup if it matches its checksum, and deletes it otherwise. Returns whether it matched.
    pub(crate) async fn commit(self, note: Note) -> Result<bool, Failure> {
        let request = CommitBackup { member: self.member.name.clone(), note };
        ask(self.cluster, &self.member.host, request, BULK).await
    }
}

/// Bytes that travel as base64. There is no `Debug`, because they contain the cluster's secrets.
pub(crate) struct Chunk(Vec<u8>);

impl Serialize for Chunk {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Chunk {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        STANDARD.decode(String::deserialize(from)?).map(Self).map_err(D::Error::custom)
    }
}

/// The directory may belong to etcd's user, so a link in it is not followed.
fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.mode(0o600).custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path)
}

#[derive(Serialize, Deserialize)]
pub(crate) struct VerifyBackup {
    member: MemberName,
    run: RunId,
}

impl Question for VerifyBackup {
    const NAME: &'static str = "verify_backup";
    type Answer = Option<Note>;

    fn members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn answer(self, cluster: &Cluster, _: Duration) -> Result<Option<Note>, Failure> {
        let kept = Shelf::of(cluster, named(cluster, &self.member)?);
        blocking(move |stop| match kept.notes()?.into_iter().find(|note| note.run == self.run) {
            Some(note) => Ok(kept.is_whole(&note, stop)?.then_some(note)),
            None => Ok(None),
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

impl Question for ReadBackup {
    const NAME: &'static str = "read_backup";
    type Answer = Chunk;

    fn members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn answer(self, cluster: &Cluster, _: Duration) -> Result<Chunk, Failure> {
        let path = Shelf::of(cluster, named(cluster, &self.member)?).file(self.run);
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        blocking(move |_| {
            let read = open(File::options().read(true), &path).and_then(|mut file| {
                file.seek(SeekFrom::Start(self.offset))?;
                file.take(CHUNK_BYTES as u64).read_to_end(&mut bytes)
            });
            read.map(|_| Chunk(bytes)).map_err(|error| files::failure("reading", &path, &error))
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

impl Question for WriteBackup {
    const NAME: &'static str = "write_backup";
    const ACTS: bool = true;
    type Answer = ();

    fn members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn answer(self, cluster: &Cluster, _: Duration) -> Result<(), Failure> {
        let dir = Shelf::of(cluster, named(cluster, &self.member)?).dir;
        blocking(move |_| {
            let (path, is_first) = (dir.join(PARTIAL), self.offset == 0);
            if is_first {
                files::make_dir(&dir)?;
                files::remove_own(&path)?;
            }
            let file = open(File::options().write(true).create_new(is_first), &path);
            file.and_then(|file| file.write_all_at(&self.chunk.0, self.offset)).map_err(|error| {
                files::remove_own(&path).ok(); // The disk may be full.
                files::failure("writing", &path, &error)
            })
        })
        .await
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CommitBackup {
    member: MemberName,
    note: Note,
}

impl Question for CommitBackup {
    const NAME: &'static str = "commit_backup";
    const ACTS: bool = true;
    type Answer = bool;

    fn members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn answer(self, cluster: &Cluster, _: Duration) -> Result<bool, Failure> {
        let kept = Shelf::of(cluster, named(cluster, &self.member)?);
        blocking(move |stop| {
            let path = kept.dir.join(PARTIAL);
            if !matches_checksum(&path, &self.note, stop)? {
                files::remove_own(&path)?;
                return kept.is_whole(&self.note, stop); // The request may be a repeat.
            }
            files::sync_all(&path, stop)?;
            files::remove_own(&kept.file(self.note.run))?;
            kept.put(&path, &self.note).map(|()| true)
        })
        .await
    }
}
