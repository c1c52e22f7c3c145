//! The API view of a cluster's backups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{
        id::{ClusterName, PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        problems::{Command, ManualStart},
    },
    etcd::{
        backups::{BackupListing, BackupPlace, ListedBackup, snapshot_omissions},
        retention::{BackupState, PinReason, run_start},
    },
    inventory::platform::PlatformCapability,
    rules::expr::Value,
};

const NO_RESTORE_NOTE: &str = "quorate cannot restore a cluster that has only `etcd.endpoints`. Pass a snapshot to your \
    platform's procedure or to `etcdutl snapshot restore`.";
const VOLUMES_NOTE: &str = "The backups on a pod's volume are listed as of that pod's last backup.";

/// A cluster's backups.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupsView {
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The backups, newest first.
    pub backups: Vec<BackupView>,
    /// The playbook that restores one in the cluster's present state. Null if quorate cannot restore this cluster.
    #[schema(value_type = Option<String>)]
    pub playbook: Option<PlaybookName>,
    /// The places that could not be read, each with the cause.
    pub unread: Vec<String>,
    /// What else to know before a restore, such as what a snapshot lacks.
    pub notes: Vec<String>,
}

/// The backup that one run took.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupView {
    /// The run, which names the backup.
    #[schema(value_type = String)]
    pub run: RunId,
    /// When it was taken.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The highest revision among its copies. Null if none is intact.
    pub revision: Option<i64>,
    /// The size of that snapshot.
    pub bytes: Option<u64>,
    /// How it was verified when it was taken: `restore`, `structure` or `checksum`. Null if no copy is intact.
    pub verified: Option<String>,
    /// Why the retention spares it: `newest`, `replaced_state`, `before_rebuild`, `end_of_history`, `revision_drop` or
    /// `unreadable`.
    pub pinned: Option<String>,
    /// That reason in words.
    pub pinned_because: Option<String>,
    /// Its copies.
    pub copies: Vec<BackupCopyView>,
    /// The command that restores it. Null if there is none.
    pub restore: Option<String>,
}

/// One copy of a backup.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupCopyView {
    /// A member's name, `server` or `bucket`.
    pub place: String,
    /// Its path in that place, or its URL.
    pub path: String,
    /// `intact` if its snapshot and metadata exist, or else `damaged` or `unreadable`.
    pub state: String,
}

/// A copy with its place, and the reason why it is pinned there.
type PlacedCopy = (String, ListedBackup, Option<PinReason>);

impl BackupsView {
    /// Merges the listings of the places that were read with those of pods' volumes, which are in the journal.
    pub fn new(cell: &Cell, listings: Vec<BackupListing>, now: Time) -> Self {
        let cluster = cell.inventory();
        let is_in_pods = cluster.hosting_cluster.is_some();
        let on_volumes = cell.state.volume_backups.iter();
        let on_volumes =
            on_volumes.filter(|(name, _)| is_in_pods && cluster.member(name.as_str()).is_some());
        let on_volumes = on_volumes.map(|(name, backups)| BackupListing {
            place: BackupPlace::Member(name.clone()),
            backups: Ok(backups.clone()),
        });
        let retention = cell.backup_retention(RunId(uuid::Uuid::max()), now);
        let (mut by_run, mut unread) = (BTreeMap::<RunId, Vec<PlacedCopy>>::new(), Vec::new());
        for BackupListing { place, backups } in on_volumes.chain(listings) {
            let (name, owner) = match &place {
                BackupPlace::Member(name) => (name.as_str(), format!("of {name}")),
                BackupPlace::Server => ("server", "on the server".to_owned()),
                BackupPlace::Bucket => ("bucket", "in the bucket".to_owned()),
            };
            let backups = backups.unwrap_or_else(|why| {
                unread.push(format!(
                    "The backups {owner} could not be listed: {}",
                    text::sentence(&why)
                ));
                Vec::new()
            });
            let pins = retention.pinned(&backups.iter().map(|it| it.stored).collect::<Vec<_>>());
            for backup in backups {
                let run = backup.stored.run;
                by_run.entry(run).or_default().push((
                    name.to_owned(),
                    backup,
                    pins.get(&run).copied(),
                ));
            }
        }
        let playbook = restoring_playbook(cell);
        let notes = [
            is_in_pods.then_some(VOLUMES_NOTE),
            playbook.is_none().then_some(NO_RESTORE_NOTE),
            snapshot_omissions(cluster),
        ];
        let backups = by_run.into_iter().rev();
        Self {
            cluster: cluster.name.clone(),
            backups: backups
                .map(|(run, copies)| BackupView::new(cell, run, copies, playbook.as_ref()))
                .collect(),
            playbook,
            unread,
            notes: notes.into_iter().flatten().map(str::to_owned).collect(),
        }
    }
}

fn restoring_playbook(cell: &Cell) -> Option<PlaybookName> {
    let cluster = cell.inventory();
    let has_quorum = cell.last_observation().is_some_and(|probe| probe.judgement.has_quorum());
    let name = match (has_quorum, cluster.hosting_cluster.is_some()) {
        (true, false) => "etcd-roll-back",
        (true, true) => "etcd-roll-back-statefulset",
        (false, false) => "etcd-restore-backup",
        (false, true) => "etcd-restore-statefulset",
    };
    cluster.etcd.capabilities().contains(&PlatformCapability::ReadData).then(|| name.into())
}

impl BackupView {
    fn new(
        cell: &Cell,
        run: RunId,
        copies: Vec<PlacedCopy>,
        playbook: Option<&PlaybookName>,
    ) -> Self {
        let intact = copies.iter().filter_map(|(_, copy, _)| match copy.stored.state {
            BackupState::Intact { at, revision } => {
                Some((revision, at, copy.snapshot_bytes, copy.verified))
            }
            BackupState::Damaged | BackupState::Unreadable { .. } => None,
        });
        let best = intact.max();
        let pin =
            copies.iter().filter_map(|(.., pin)| *pin).max_by_key(|pin| *pin != PinReason::Newest);
        let restore = playbook.filter(|_| best.is_some()).map(|playbook| ManualStart {
            cluster: cell.name().clone(),
            playbook: playbook.clone(),
            params: [("backup".to_owned(), Value::str(run.short()))].into(),
            overrides: Vec::new(),
        });
        let copies = copies.into_iter().map(|(place, copy, _)| {
            let state = match copy.stored.state {
                BackupState::Intact { .. } => "intact",
                BackupState::Damaged => "damaged",
                BackupState::Unreadable { .. } => "unreadable",
            };
            BackupCopyView { place, path: copy.path, state: state.to_owned() }
        });
        Self {
            run,
            at: best.map_or(run_start(run), |(_, at, ..)| at),
            revision: best.map(|(revision, ..)| revision),
            bytes: best.and_then(|(_, _, bytes, _)| bytes),
            verified: best
                .and_then(|(.., verified)| verified)
                .map(|it| <&str>::from(it).to_owned()),
            pinned: pin.map(|pin| <&str>::from(pin).to_owned()),
            pinned_because: pin.map(|pin| pin.describe().to_owned()),
            copies: copies.collect(),
            restore: restore.map(|start| Command::Run(start).line()),
        }
    }

    /// The places of its copies, as in `m1, m2 (damaged), bucket`.
    pub fn describe_places(&self) -> String {
        let places = self.copies.iter().map(|BackupCopyView { place, state, .. }| {
            if state == "intact" { place.clone() } else { format!("{place} ({state})") }
        });
        places.collect::<Vec<_>>().join(", ")
    }
}
