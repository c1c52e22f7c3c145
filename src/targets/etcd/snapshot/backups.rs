//! Stores backups as `<backups.dir>/kept/<cluster>/<member>/<run>.db`, each with a metadata file beside it.
//!
//! Only a snapshot with a metadata file counts as a backup. The metadata is written first and removed last, so no
//! snapshot is orphaned.
//!
//! If quorate cannot reach the members' data, the backups are on the server, as `<backups.dir>/kept/<cluster>/<run>.db`.
//! All members share that folder, because each run backs up only one of them.

use std::{
    cmp::Reverse,
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::dispatch::action::ActionContext;
use crate::host::{
    questions::find_member,
    remote::HostRequest,
    storage::files::{
        blocking_read_with_timeout, exists, io_failure, remove_created_path, rename,
        sorted_dir_entries, write_atomic,
    },
};
use quorate_domain::{
    base::{
        id::{EtcdId, MemberName, RunId},
        time::Time,
    },
    etcd::retention::{BackupState, Retention, StoredBackup},
    inventory::{Cluster, Member, platform::PlatformCapability},
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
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

impl BackupMetadata {
    /// The field of [`Self::snapshot`] that says how the backup was verified.
    pub(crate) const VERIFIED_FIELD: &str = "verified";
    /// The field of [`Self::snapshot`] that is true for the state that a roll-back replaced.
    pub(crate) const REPLACED_FIELD: &str = "replaced_state";

    /// The size of the snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        self.snapshot["bytes"].as_u64().unwrap_or(0)
    }

    /// The state of a backup whose snapshot exists.
    pub(crate) fn state(&self) -> BackupState {
        let revision = self.snapshot["revision"].as_i64().unwrap_or(0);
        BackupState::Intact { at: self.at, revision }
    }
}

/// Whether a cluster's backups are on the server instead of its members' hosts or volumes.
pub(crate) fn are_kept_on_server(cluster: &Cluster) -> bool {
    !cluster.etcd.capabilities().contains(&PlatformCapability::ReadData)
}

/// The cluster's retention for a call, with the limits of its local backups. The executor adds the arguments.
pub(crate) fn retention_for(on: ActionContext<'_>) -> Retention {
    let arg = |name: &str| on.call.args.get(name);
    let list = |name: &str| arg(name).and_then(Value::as_list).unwrap_or_default().iter();
    let time = |value: &Value| if let Value::Time(at) = value { Some(Time(*at)) } else { None };
    let interval = if let Some(Value::Duration(millis)) = arg("interval") {
        Some(Duration::from_millis(millis.unsigned_abs()))
    } else {
        None
    };
    Retention {
        run: on.call.run,
        now: arg("now").and_then(time).unwrap_or(on.call.started_at),
        keep: on.cluster.etcd.backups.keep,
        tiers: arg("tiers").and_then(|tiers| serde_json::from_value(tiers.to_json()).ok()),
        max_age: on.cluster.etcd.backups.max_age,
        interval,
        rebuilds: list("rebuilds").filter_map(|id| RunId::parse(id.as_str()?)).collect(),
        pins: list("pins").filter_map(time).collect(),
    }
}

/// The backups of one member, or all those of a cluster on the server.
#[derive(Clone, Debug)]
pub(crate) struct MemberBackupStore {
    pub(crate) dir: PathBuf,
}

impl MemberBackupStore {
    pub(crate) fn for_member(cluster: &Cluster, member: &Member) -> Self {
        let mut store = Self::on_server(cluster);
        if !are_kept_on_server(cluster) {
            store.dir.push(member.name.as_str());
        }
        store
    }

    /// The store of a cluster whose backups are kept on the server.
    pub(crate) fn on_server(cluster: &Cluster) -> Self {
        Self { dir: cluster.etcd.backups.dir.join("kept").join(cluster.name.as_str()) }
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

    /// Removes the expired backups, and returns their runs.
    pub(crate) fn remove_expired(&self, retention: &Retention) -> Result<Vec<RunId>, Failure> {
        self.remove(retention.expired(&self.list()?))
    }

    /// Removes just enough backups to free `lacking` more bytes, and returns their runs. Removes nothing, and returns
    /// `None`, if the retention does not allow that many.
    pub(crate) fn free_disk_space(
        &self,
        retention: &Retention,
        lacking: u64,
    ) -> Result<Option<Vec<RunId>>, Failure> {
        retention.to_free(&self.list()?, lacking).map(|runs| self.remove(runs)).transpose()
    }

    /// The backups as the retention sees them, newest first.
    pub(crate) fn list(&self) -> Result<Vec<StoredBackup>, Failure> {
        let notes = self.list_metadata()?;
        let state = BackupState::Unreadable { is_transient: false };
        let unreadable = self.runs_with_unreadable_metadata(&notes).into_iter();
        let mut all: Vec<_> = unreadable.map(|run| StoredBackup { run, bytes: 0, state }).collect();
        for note in notes {
            let path = self.backup_path(note.run);
            let (bytes, state) = match fs::metadata(&path) {
                // A restore links to the backup, which then frees nothing.
                Ok(file) => (if file.nlink() > 1 { 0 } else { file.len() }, note.state()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => (0, BackupState::Damaged),
                Err(error) => return Err(io_failure("stat of", &path, &error)),
            };
            all.push(StoredBackup { run: note.run, bytes, state });
        }
        all.sort_by_key(|backup| Reverse(backup.run));
        Ok(all)
    }

    /// Removes the backups of these runs. Returns those whose snapshot existed.
    fn remove(&self, runs: Vec<RunId>) -> Result<Vec<RunId>, Failure> {
        let mut removed = Vec::new();
        for run in runs {
            removed.extend(remove_created_path(&self.backup_path(run))?.then_some(run));
            remove_created_path(&self.backup_path(run).with_extension("json"))?;
        }
        Ok(removed)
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
    has_sha256(path, note.snapshot["sha256"].as_str().unwrap_or_default(), stop)
}

/// Whether a file can be read and has this SHA-256.
pub(super) fn has_sha256(path: &Path, sha256: &str, stop: &AtomicBool) -> Result<bool, Failure> {
    let Ok(mut file) = File::open(path) else { return Ok(false) };
    let (mut sum, mut chunk) = (Context::new(&SHA256), vec![0; 1 << 20]);
    while !stop.load(Ordering::Relaxed) {
        match file.read(&mut chunk) {
            Ok(0) => return Ok(sha256 == hex::encode(sum.finish())),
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
    use crate::testing::{missing_tools, mk_call, mk_cluster};

    fn run(number: u128) -> RunId {
        RunId(uuid::Uuid::from_u128(number))
    }

    /// Stores a backup of four bytes as the call's run, applies the retention, and returns the runs that are left.
    fn keep(cluster: &Cluster, args: &[(&str, Value)], number: u128, hour: i64) -> Vec<u128> {
        let store = MemberBackupStore::for_member(cluster, &cluster.etcd.members[0]);
        let mut call = mk_call("etcd.keep_backup", args);
        (call.run, call.started_at) = (run(number), Time(hour * 3_600_000));
        let from = cluster.etcd.backups.dir.with_file_name("snapshot");
        fs::write(&from, "keys").unwrap();
        let note = BackupMetadata { run: call.run, at: call.started_at, snapshot: Json::Null };
        store.put(&from, &note).unwrap();
        store.remove_expired(&retention_for(ActionContext { cluster, call: &call })).unwrap();
        store.list_metadata().unwrap().iter().map(|note| note.run.0.as_u128()).collect()
    }

    #[test]
    fn retention_applies_count_age_and_space() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        cluster.etcd.backups.keep = 3;
        cluster.etcd.backups.max_age = Some(Duration::from_hours(10));
        let (cluster, member) = (&cluster, &cluster.etcd.members[0]);
        let store = MemberBackupStore::for_member(cluster, member);
        keep(cluster, &[], 11, 1);
        fs::write(store.dir.join("by-hand.db"), "somebody's").unwrap();
        keep(cluster, &[], 12, 2);
        keep(cluster, &[], 13, 3);
        assert_eq!(keep(cluster, &[], 14, 4), [14, 13, 12]);
        assert_eq!(keep(cluster, &[], 15, 14), [15, 14]);
        assert_eq!(keep(cluster, &[], 16, 99), [16]);
        assert_eq!(keep(cluster, &[], 1, 0), [16, 1], "the clock was put back");
        let rebuilds = [("rebuilds", Value::list(vec![Value::str(run(19).to_string())]))];
        assert_eq!(keep(cluster, &rebuilds, 20, 200), [20, 16], "a loss is open");
        let pins = [("pins", Value::list(vec![Value::Time(200 * 3_600_000)]))];
        assert_eq!(keep(cluster, &pins, 25, 300), [25, 20], "the history is in doubt");
        assert_eq!(keep(cluster, &[], 30, 301), [30, 25]);

        let call = mk_call("etcd.prune_backups", &[]);
        let retention = retention_for(ActionContext { cluster, call: &call });
        assert_eq!(store.free_disk_space(&retention, 0), Ok(Some(Vec::new())));
        assert_eq!(store.free_disk_space(&retention, 5), Ok(None), "it would not help");
        assert_eq!(store.free_disk_space(&retention, 4), Ok(Some(vec![run(25)])));
        assert!(store.dir.join("by-hand.db").exists());
        assert_eq!(store.runs_with_unreadable_metadata(&store.list_metadata().unwrap()), []);
        fs::write(store.backup_path(run(30)).with_extension("json"), "{").unwrap();
        assert_eq!(store.runs_with_unreadable_metadata(&store.list_metadata().unwrap()), [run(30)]);
    }
}
