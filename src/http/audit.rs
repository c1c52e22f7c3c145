//! The audit log: every order with who gave it and what it was answered, one line of JSON each.
//!
//! The journal has what was done. This has what was asked for, too, and what was refused. It is opened for each line,
//! so it may be moved away at any time. No order waits long for it, and none fails by it.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    net::IpAddr,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use crate::domain::base::time::Time;

/// Its file in the folder of the store.
pub const FILE: &str = "audit.jsonl";

/// Beyond this it takes the place of the one before it, as `audit.jsonl.1`: it shares its disk with the journal. Some
/// hundred thousand orders.
const BYTES_MAX: u64 = 32 << 20;

/// How long an answer waits for its line.
const WITHIN: Duration = Duration::from_millis(500);

/// One order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// When it came.
    pub at: Time,
    /// The name of its token; none where its sender was not let in.
    pub by: Option<String>,
    /// The address that it came from.
    pub from: Option<IpAddr>,
    /// Where it was posted.
    pub path: String,
    /// Why, as its sender said.
    pub reason: Option<String>,
    /// The rest of its body.
    pub terms: Option<String>,
    /// The HTTP status of the answer; none where its sender did not wait for that.
    pub status: Option<u16>,
    /// What it was told.
    pub answer: String,
    /// Orders of senders that may give none, refused alike since the last line of that kind.
    pub suppressed: u64,
}

impl Entry {
    /// Has it written, and does not wait.
    pub(super) fn send(self, file: PathBuf) -> JoinHandle<()> {
        tokio::task::spawn_blocking(move || {
            if let Err(error) = self.append(&file) {
                tracing::error!(%error, file = %file.display(), entry = ?self, "the audit log lacks this order");
            }
        })
    }

    /// Writes it.
    pub(super) async fn write(self, file: PathBuf) {
        drop(tokio::time::timeout(WITHIN, self.send(file)).await);
    }

    fn append(&self, path: &Path) -> io::Result<()> {
        // two that found it full would put a file of one line in the place of the full one
        static ALONE: Mutex<()> = Mutex::new(());
        let alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        if fs::metadata(path).is_ok_and(|full| full.len() > BYTES_MAX) {
            fs::rename(path, path.with_added_extension("1"))?;
        }
        let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
        file.write_all((serde_json::to_string(self)? + "\n").as_bytes())?;
        drop(alone);
        file.sync_data()
    }
}
