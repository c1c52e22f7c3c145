//! Finds the server's backups again after the store's directory was moved aside with them inside.
//!
//! A backup's metadata records the path at which it was saved. That identifies it as this server's, so the backups of
//! another server with a cluster of the same name are never taken. The moved directory is left as it is.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use super::{
    backups::{BackupMetadata, MemberBackupStore},
    space::{DiskSpace, reserve},
};
use crate::host::storage::files::{self, io_failure, sorted_dir_entries};
use quorate_domain::{
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The file that receives a backup that is brought back.
const PARTIAL_FILE: &str = "moved.partial";

/// The backups of a cluster that were moved aside.
#[derive(Debug)]
pub struct MovedBackups {
    store: MemberBackupStore,
    journal_dir: PathBuf,
    /// Each snapshot with its metadata, newest first.
    found: Vec<(PathBuf, BackupMetadata)>,
}

impl MovedBackups {
    /// Searches the directories beside the store's, and those inside it, since a mount point cannot be moved. `None`
    /// unless the cluster's backups belong inside the store's directory and there are none.
    pub fn find(cluster: &Cluster) -> Option<Self> {
        let journal_dir = cluster.etcd.backups.journal_dir.clone()?;
        let store = MemberBackupStore::on_server(cluster);
        let relative = store.dir.strip_prefix(&journal_dir).ok()?;
        if !store.list_metadata().ok()?.is_empty() {
            return None;
        }
        let places = journal_dir.parent().into_iter().chain([journal_dir.as_path()]);
        let candidates = places.flat_map(|dir| sorted_dir_entries(dir).unwrap_or_default());
        let user = rustix::process::geteuid().as_raw();
        let mut found = Vec::new();
        for dir in candidates {
            let moved = MemberBackupStore { dir: dir.join(relative) };
            for note in moved.list_metadata().unwrap_or_default() {
                let (from, to) = (moved.backup_path(note.run), store.backup_path(note.run));
                let was_here = note.snapshot["path"].as_str().map(Path::new) == Some(to.as_path());
                let file = fs::symlink_metadata(&from);
                if was_here && file.is_ok_and(|file| file.is_file() && file.uid() == user) {
                    found.push((from, note));
                }
            }
        }
        found.sort_by_key(|(_, note)| std::cmp::Reverse(note.run));
        found.dedup_by_key(|(_, note)| note.run);
        (!found.is_empty()).then_some(Self { store, journal_dir, found })
    }

    /// Puts the backups in their place again, and logs the result for each. This blocks.
    pub fn bring_back(&self) {
        for (from, note) in &self.found {
            let (dir, backup) = (self.store.dir.display(), from.display());
            match self.link_or_copy(from, note) {
                Ok(()) => {
                    tracing::info!(%backup, %dir, "brought back a backup that was moved aside");
                }
                Err(failure) => tracing::warn!(
                    %backup, %dir, %failure,
                    "cannot bring back a backup that was moved aside: move it and its .json file by hand"
                ),
            }
        }
    }

    fn link_or_copy(&self, from: &Path, note: &BackupMetadata) -> Result<(), Failure> {
        let partial = self.store.dir.join(PARTIAL_FILE);
        files::make_dir(&self.store.dir)?;
        files::remove_created_path(&partial)?;
        // A link fails across mounts, such as those of systemd's sandbox.
        let placed = fs::hard_link(from, &partial).or_else(|_| self.copy(from, &partial));
        let stored = placed.and_then(|()| {
            fs::set_permissions(&partial, fs::Permissions::from_mode(0o600))
                .map_err(|error| io_failure("chmod of", &partial, &error))?;
            self.store.put(&partial, note)
        });
        stored.and(files::remove_created_path(&partial).map(drop))
    }

    fn copy(&self, from: &Path, to: &Path) -> Result<(), Failure> {
        let unread = |error| io_failure("copying", from, &error);
        let bytes = fs::metadata(from).map_err(unread)?.len();
        let admit = |disk: DiskSpace| {
            let fits = disk.free >= disk.promised + disk.for_journal + bytes;
            fits.then_some(()).ok_or_else(|| Failure::new(ErrorKind::DiskFull, "the disk is full"))
        };
        let _reservation = reserve(to, bytes, Some(&self.journal_dir), admit)?;
        fs::copy(from, to).and_then(|_| fs::File::open(to)?.sync_all()).map_err(unread)
    }
}
