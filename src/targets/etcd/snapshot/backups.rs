//! Stores backups as `<backups.dir>/kept/<cluster>/<member>/<run>.db`, each with a metadata file beside it.
//!
//! Only a snapshot with a metadata file counts as a backup. The metadata is written first and removed last, so no
//! snapshot is orphaned.
//!
//! If quorate cannot reach the members' data, the backups are on the server, as `<backups.dir>/kept/<cluster>/<run>.db`.
//! All members share that folder, because each run backs up only one of them.

use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::host::{
    questions::find_member,
    remote::HostRequest,
    storage::{
        copy::hex,
        files::{
            blocking_read_with_timeout, exists, free_bytes, remove_created_path, rename,
            sorted_dir_entries, write_atomic,
        },
    },
};
use quorate_domain::{
    base::{
        id::{EtcdId, MemberName, RunId},
        time::Time,
    },
    inventory::{Backups, Cluster, Member, platform::PlatformCapability},
    rules::action::{ErrorKind, Failure},
};

/// The description stored beside a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BackupMetadata {
    /// The run that took the backup.
    pub(crate) run: RunId,
    /// When the backup was stored.
    pub(crate) at: Time,
    /// The output of `etcd.snapshot` for the backup.
    pub(crate) snapshot: Json,
}

/// Whether a cluster's backups are on the server instead of its members' hosts or volumes.
pub(crate) fn are_kept_on_server(cluster: &Cluster) -> bool {
    !cluster.etcd.capabilities().contains(&PlatformCapability::ReadData)
}

/// The backups of one member, or all those of a cluster on the server.
#[derive(Clone, Debug)]
pub(crate) struct MemberBackupStore {
    pub(crate) dir: PathBuf,
    limits: Backups,
}

impl MemberBackupStore {
    pub(crate) fn for_member(cluster: &Cluster, member: &Member) -> Self {
        let limits = cluster.etcd.backups.clone();
        let mut dir = limits.dir.join("kept").join(cluster.name.as_str());
        if !are_kept_on_server(cluster) {
            dir.push(member.name.as_str());
        }
        Self { dir, limits }
    }

    /// The path of the backup that a run stored.
    pub(crate) fn backup_path(&self, run: RunId) -> PathBuf {
        self.dir.join(format!("{run}.db"))
    }

    /// Moves a snapshot in as a backup. Safe to repeat.
    pub(crate) fn put(&self, snapshot: &Path, note: &BackupMetadata) -> Result<(), Failure> {
        let file = self.backup_path(note.run);
        if exists(&file)? {
            return Ok(());
        }
        let text = serde_json::to_string(note).expect("a note is plain data");
        write_atomic(&file.with_extension("json"), &text)?;
        rename(snapshot, &file)
    }

    /// All readable descriptions, newest first. Run IDs sort by time.
    pub(crate) fn list_metadata(&self) -> Result<Vec<BackupMetadata>, Failure> {
        if !exists(&self.dir)? {
            return Ok(Vec::new());
        }
        let read = |path: &PathBuf| {
            let note: BackupMetadata = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
            (self.backup_path(note.run).with_extension("json") == *path).then_some(note)
        };
        let all = sorted_dir_entries(&self.dir)?;
        let notes = all.iter().rev().filter(|path| path.extension().is_some_and(|it| it == "json"));
        Ok(notes.filter_map(read).collect())
    }

    /// The runs whose snapshot exists but whose metadata file is unreadable.
    pub(crate) fn runs_with_unreadable_metadata(&self, notes: &[BackupMetadata]) -> Vec<RunId> {
        let all = sorted_dir_entries(&self.dir).unwrap_or_default();
        let own = all.iter().filter(|path| path.extension().is_some_and(|it| it == "json"));
        let runs = own.filter_map(|path| RunId::parse(path.file_stem()?.to_str()?));
        runs.filter(|run| {
            self.backup_path(*run).exists() && notes.iter().all(|note| note.run != *run)
        })
        .collect()
    }

    /// The runs whose backup has a lower revision than the one before it, as after the cluster restarted empty. The
    /// retention can treat them as rebuilds, to spare what may be the last copy of the old data.
    pub(crate) fn runs_after_revision_drops(&self) -> Result<Vec<RunId>, Failure> {
        let mut notes = self.list_metadata()?;
        notes.retain(|note| self.backup_path(note.run).exists());
        let revision = |note: &BackupMetadata| note.snapshot["revision"].as_i64();
        let drops = notes.windows(2).filter(|pair| revision(&pair[0]) < revision(&pair[1]));
        Ok(drops.map(|pair| pair[0].run).collect())
    }

    /// Removes the backups beyond `keep` and `max_age`, and returns their runs. The backup of the current run, `own`,
    /// stays. So does the last one before each of the `rebuilds`, which may be the only copy of what that rebuild lost.
    pub(crate) fn apply_retention(
        &self,
        own: RunId,
        rebuilds: &[RunId],
        now: Time,
    ) -> Result<Vec<RunId>, Failure> {
        let (mut stay, mut gone) = (1, Vec::new());
        for note in self.removable_backups(own, rebuilds)? {
            let is_young = self.limits.max_age.is_none_or(|age| now.since(note.at) <= age);
            if stay < self.limits.keep && is_young && exists(&self.backup_path(note.run))? {
                stay += 1;
            } else {
                gone.extend(self.remove(note.run)?);
            }
        }
        Ok(gone)
    }

    /// Removes the oldest backups until `bytes` are free for a repair, and returns their runs. Spares the same backups
    /// as `apply_retention`, and removes nothing if removing all the others would still not free enough.
    pub(crate) fn free_disk_space(
        &self,
        own: RunId,
        rebuilds: &[RunId],
        bytes: u64,
    ) -> Result<Vec<RunId>, Failure> {
        let (mut notes, mut gone) = (self.removable_backups(own, rebuilds)?, Vec::new());
        let sizes = notes.iter().filter_map(|note| fs::metadata(self.backup_path(note.run)).ok());
        if free_bytes(&self.dir)? + sizes.map(|file| file.len()).sum::<u64>() < bytes {
            return Ok(gone);
        }
        while free_bytes(&self.dir)? < bytes
            && let Some(note) = notes.pop()
        {
            gone.extend(self.remove(note.run)?);
        }
        Ok(gone)
    }

    /// The metadata of the backups that may be removed, newest first.
    fn removable_backups(
        &self,
        own: RunId,
        rebuilds: &[RunId],
    ) -> Result<Vec<BackupMetadata>, Failure> {
        let mut notes = self.list_metadata()?;
        let there =
            || notes.iter().map(|note| note.run).filter(|run| self.backup_path(*run).exists());
        let before = rebuilds.iter().filter_map(|rebuild| there().find(|run| run < rebuild));
        let spared: Vec<RunId> = before.chain([own]).collect();
        notes.retain(|note| !spared.contains(&note.run));
        Ok(notes)
    }

    /// Removes a run's backup. Returns the run if its snapshot existed.
    fn remove(&self, run: RunId) -> Result<Option<RunId>, Failure> {
        let was_there = remove_created_path(&self.backup_path(run))?;
        remove_created_path(&self.backup_path(run).with_extension("json"))?;
        Ok(was_there.then_some(run))
    }

    /// Whether a backup still matches its checksum.
    pub(crate) fn is_intact(
        &self,
        note: &BackupMetadata,
        stop: &AtomicBool,
    ) -> Result<bool, Failure> {
        matches_checksum(&self.backup_path(note.run), note, stop)
    }
}

/// Whether a file can be read and has the SHA-256 recorded in the backup's metadata.
pub(super) fn matches_checksum(
    path: &Path,
    note: &BackupMetadata,
    stop: &AtomicBool,
) -> Result<bool, Failure> {
    let Ok(mut file) = File::open(path) else { return Ok(false) };
    let (mut sum, mut chunk) = (Context::new(&SHA256), vec![0; 1 << 20]);
    while !stop.load(Ordering::Relaxed) {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(note.snapshot["sha256"] == hex(sum.finish().as_ref())),
            Ok(count) => sum.update(&chunk[..count]),
            Err(_) => return Ok(false), // Perhaps a bad sector. An older backup may be intact.
        }
    }
    Err(Failure::new(ErrorKind::Timeout, format!("reading {} was cancelled", path.display())))
}

/// The agent request for the metadata of a member's newest backup with this cluster ID.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NewestBackup {
    pub(crate) member: MemberName,
    pub(crate) cluster_id: EtcdId,
}

impl HostRequest for NewestBackup {
    const NAME: &'static str = "backup";
    type Answer = Option<BackupMetadata>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Option<BackupMetadata>, Failure> {
        let kept = MemberBackupStore::for_member(cluster, find_member(cluster, &self.member)?);
        let (dir, id) = (kept.dir.clone(), self.cluster_id.to_string());
        blocking_read_with_timeout(&dir, limit, move |_| {
            let is_ours = |note: &BackupMetadata| {
                note.snapshot["cluster_id"] == id && kept.backup_path(note.run).exists()
            };
            Ok(kept.list_metadata()?.into_iter().find(is_ours))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    #[test]
    fn backup_before_reset_is_spared() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        cluster.etcd.backups.keep = 1;
        let store = MemberBackupStore::for_member(&cluster, &cluster.etcd.members[0]);
        for (number, revision) in [(1, 800), (2, 900), (3, 1), (4, 5)] {
            let (run, from) = (RunId(uuid::Uuid::from_u128(number)), dir.path().join("snapshot"));
            fs::write(&from, "keys").unwrap();
            let snapshot = serde_json::json!({"revision": revision});
            store.put(&from, &BackupMetadata { run, at: Time(0), snapshot }).unwrap();
            let drops = store.runs_after_revision_drops().unwrap();
            store.apply_retention(run, &drops, Time(0)).unwrap();
        }
        let left = store.list_metadata().unwrap();
        assert_eq!(left.iter().map(|note| note.run.0.as_u128()).collect::<Vec<_>>(), [4, 2]);
    }

    #[test]
    fn retention_applies_count_age_and_space() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        cluster.etcd.backups.keep = 3;
        cluster.etcd.backups.max_age = Some(Duration::from_hours(10));
        let shelf = MemberBackupStore::for_member(&cluster, &cluster.etcd.members[0]);
        let run = |number| RunId(uuid::Uuid::from_u128(number));
        let keep = |number: u128, hour: i64| {
            let (from, at) = (dir.path().join("snapshot"), Time(hour * 3_600_000));
            fs::write(&from, "keys").unwrap();
            shelf
                .put(&from, &BackupMetadata { run: run(number), at, snapshot: Json::Null })
                .unwrap();
            let rebuilds = if (20..30).contains(&number) { vec![run(19)] } else { Vec::new() };
            shelf.apply_retention(run(number), &rebuilds, at).unwrap();
            shelf
                .list_metadata()
                .unwrap()
                .iter()
                .map(|note| note.run.0.as_u128())
                .collect::<Vec<_>>()
        };
        keep(11, 1);
        fs::write(shelf.dir.join("by-hand.db"), "somebody's").unwrap();
        keep(12, 2);
        keep(13, 3);
        assert_eq!(keep(14, 4), [14, 13, 12]);
        assert_eq!(keep(15, 14), [15, 14]);
        assert_eq!(keep(16, 99), [16]);
        assert_eq!(keep(1, 0), [16, 1], "the clock was put back");
        assert_eq!(keep(20, 200), [20, 16], "a loss is open");
        assert_eq!(keep(30, 201), [30, 20]);
        assert_eq!(shelf.free_disk_space(run(30), &[], 1).unwrap(), []);
        let more = free_bytes(&shelf.dir).unwrap() + (1 << 38);
        assert_eq!(shelf.free_disk_space(run(30), &[], more).unwrap(), [], "it would not help");
        File::create(shelf.backup_path(run(20))).unwrap().set_len(1 << 39).unwrap();
        assert_eq!(shelf.free_disk_space(run(30), &[run(25)], more).unwrap(), []);
        assert_eq!(shelf.free_disk_space(run(30), &[], more).unwrap(), [run(20)]);
        assert!(shelf.dir.join("by-hand.db").exists());
        assert_eq!(shelf.runs_with_unreadable_metadata(&shelf.list_metadata().unwrap()), []);
        fs::write(shelf.backup_path(run(30)).with_extension("json"), "{").unwrap();
        assert_eq!(shelf.runs_with_unreadable_metadata(&shelf.list_metadata().unwrap()), [run(30)]);
    }
}
