//! The audit log: one JSON line for each command, with its caller and its result.
//!
//! Unlike the journal, it includes refused commands. The file is opened for each line, so it can be rotated at any
//! time. A write cannot fail a command or delay it for long.

pub(crate) mod list;
pub(crate) mod middleware;
pub(crate) mod refusal_log;

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use crate::replicas::SharedState;
use quorate_domain::base::time::Time;

/// The name of the audit log in the store directory.
pub const FILE: &str = "audit.jsonl";

/// The size at which the log is rotated to `audit.jsonl.1`: on the order of 100,000 commands. It is bounded because it
/// shares a disk with the journal.
const ROTATE_AT_BYTES: u64 = 32 << 20;

/// The minimum age of the rotated file before another rotation may replace it.
const MIN_ROTATED_FILE_AGE: Duration = Duration::from_hours(7 * 24);

/// How long a response waits for its audit entry to be written.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// A command, login or logout in the audit log.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Entry {
    /// When the request arrived.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The user, if authenticated.
    pub by: Option<String>,
    /// The client's IP address.
    #[schema(value_type = Option<String>)]
    pub from: Option<IpAddr>,
    /// The request's path.
    pub path: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// The rest of the request body.
    pub terms: Option<String>,
    /// The HTTP status, unless the client disconnected first.
    pub status: Option<u16>,
    /// The message of the response.
    pub answer: String,
    /// The number of similar refusals that were not recorded since the last such entry.
    pub suppressed: u64,
}

/// Where entries are written.
#[derive(Clone)]
pub(crate) enum AuditDestination {
    File(PathBuf),
    Shared(Arc<dyn SharedState>),
}

impl Entry {
    /// Writes the entry in the background.
    pub(super) fn spawn_write(self, log: AuditDestination) -> JoinHandle<()> {
        match log {
            AuditDestination::File(file) => self.spawn_file_write(file),
            AuditDestination::Shared(shared) => tokio::spawn(async move {
                let line = serde_json::json!(self).to_string();
                if let Err(error) = shared.append_audit(self.by.clone(), line).await {
                    tracing::error!(error = &*error.message(), entry = ?self, "cannot write to the audit log");
                }
            }),
        }
    }

    fn spawn_file_write(self, file: PathBuf) -> JoinHandle<()> {
        // Limits the blocking threads that a hung disk can occupy, so that `/metrics` can still get one.
        static WRITER_PERMITS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(16);
        let write = move || {
            if let Err(error) = self.append(&file) {
                tracing::error!(%error, file = %file.display(), entry = ?self, "cannot write to the audit log");
            }
        };
        tokio::spawn(async {
            let _turn = WRITER_PERMITS.acquire().await;
            tokio::task::spawn_blocking(write).await.ok();
        })
    }

    /// Writes the entry, and waits for at most `WRITE_TIMEOUT`.
    pub(super) async fn write(self, log: AuditDestination) {
        drop(tokio::time::timeout(WRITE_TIMEOUT, self.spawn_write(log)).await);
    }

    fn append(&self, path: &Path) -> io::Result<()> {
        // Two writers that both found the log full would rotate it twice, replacing the full file with a single line.
        static APPEND_LOCK: Mutex<()> = Mutex::new(());
        let alone = APPEND_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        if fs::metadata(path).is_ok_and(|full| full.len() > ROTATE_AT_BYTES) {
            self.rotate_log(path)?;
        }
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
        let mut last = *b"\n";
        file.read_at(&mut last, file.metadata()?.len().saturating_sub(1))?;
        // Start a new line if a crash left a partial one, so that this entry stays readable.
        let apart = if last == *b"\n" { "" } else { "\n" };
        file.write_all(format!("{apart}{}\n", serde_json::to_string(self)?).as_bytes())?;
        drop(alone);
        file.sync_data()
    }

    /// Rotates the full log, unless the rotated file is younger than `MIN_ROTATED_FILE_AGE`.
    ///
    /// While the log is full and cannot be rotated, refused commands go only to the server log, because anyone can send
    /// enough of them to displace a whole file. Successful commands are still appended, since they grow the journal
    /// just as much.
    fn rotate_log(&self, full: &Path) -> io::Result<()> {
        let before = full.with_added_extension("1");
        let age = fs::metadata(&before)
            .and_then(|meta| meta.modified())
            .ok()
            .and_then(|at| at.elapsed().ok());
        if age.is_none_or(|age| age >= MIN_ROTATED_FILE_AGE) {
            fs::rename(full, before)
        } else if self.status.is_some_and(|status| status < 300) {
            Ok(())
        } else {
            Err(io::Error::other(
                "the audit log is full and was last rotated less than 7d ago; until it can be rotated again, \
                 only successful commands are recorded",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_flood_keeps_recent_entries() {
        let folder = tempfile::tempdir().unwrap();
        let (path, before) = (folder.path().join(FILE), folder.path().join("audit.jsonl.1"));
        let entry = |status: u16| {
            let entry = serde_json::json!({"at": Time(0), "path": "/", "status": status, "answer": "", "suppressed": 0});
            serde_json::from_value::<Entry>(entry).unwrap()
        };
        let fill =
            |bytes: u64| fs::File::create(&path).unwrap().set_len(ROTATE_AT_BYTES + bytes).unwrap();
        fill(1);
        entry(400).append(&path).unwrap();
        fill(2);
        assert!(entry(400).append(&path).is_err());
        entry(200).append(&path).unwrap();
        assert_eq!(fs::metadata(before).unwrap().len(), ROTATE_AT_BYTES + 1);
    }
}
