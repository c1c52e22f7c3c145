//! Recognises the actions, playbooks and schedules that take backups.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{MemberName, PlaybookName},
        text,
    },
    etcd::retention::StoredBackup,
    inventory::Cluster,
    rules::Rules,
};

/// What an action does with backups. All but `List` may also delete some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupRole {
    /// Stores a new backup.
    Store,
    /// Frees disk space for a new backup.
    Prune,
    /// Copies a backup to the bucket.
    Upload,
    /// Lists a member's backups.
    List,
}

/// How thoroughly a backup was verified when it was taken. Each level includes those before it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Verification {
    /// It matched its checksum. Nothing more is recorded.
    Checksum,
    /// Every page of its database was read.
    Structure,
    /// A restored copy had the member's data.
    Restore,
}

/// Where backups are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupPlace {
    /// A member's host or volume.
    Member(MemberName),
    /// The quorate server.
    Server,
    /// The cluster's bucket.
    Bucket,
}

/// The backups in one place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupListing {
    /// The place.
    pub place: BackupPlace,
    /// Its backups, newest first, or why they could not be listed.
    pub backups: Result<Vec<ListedBackup>, String>,
}

/// One copy of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBackup {
    /// What the retention knows of it.
    pub stored: StoredBackup,
    /// Its path or URL.
    pub path: String,
    /// The size of its snapshot, if its metadata is readable.
    pub snapshot_bytes: Option<u64>,
    /// Likewise, how it was verified.
    pub verified: Option<Verification>,
}

/// What a roll-back does to the keys under one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixChanges {
    /// The prefix. Empty for all keys outside the listed prefixes.
    pub prefix: String,
    /// The keys that only the backup has.
    pub added: u64,
    /// The keys that have another value in the backup.
    pub changed: u64,
    /// The keys that the backup lacks.
    pub removed: u64,
}

impl PrefixChanges {
    /// The number of affected keys.
    pub fn total(&self) -> u64 {
        self.added + self.changed + self.removed
    }

    /// The sum of several prefixes' counts.
    pub fn sum<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        all.into_iter().fold(Self::default(), |sum, one| Self {
            added: sum.added + one.added,
            changed: sum.changed + one.changed,
            removed: sum.removed + one.removed,
            ..sum
        })
    }

    /// The counts, as in `2 keys would be added, 0 changed, 1 removed`.
    pub fn describe_counts(&self) -> String {
        let Self { added, changed, removed, .. } = self;
        format!(
            "{} would be added, {changed} changed, {removed} removed",
            text::count(added, "key")
        )
    }
}

/// Whether a playbook stores backups. It can have any name.
pub(crate) fn takes_backups(rules: &Rules, playbook: &PlaybookName) -> bool {
    let calls = rules.playbooks.get(playbook).map(|playbook| playbook.action_calls());
    calls.iter().flatten().any(|call| call.traits.backup_role == Some(BackupRole::Store))
}

/// The interval of the cluster's scheduled backups. If there are several schedules, it is the longest.
pub(crate) fn backup_interval(cluster: &Cluster, rules: &Rules) -> Option<Duration> {
    let scheduled = cluster.schedule.iter().filter(|(name, _)| takes_backups(rules, name));
    scheduled.map(|(_, every)| *every).max()
}

/// The warning for a cluster with etcd whose schedule takes no backups.
pub fn unscheduled_warning(cluster: &Cluster, rules: &Rules) -> Option<&'static str> {
    (cluster.has_etcd() && backup_interval(cluster, rules).is_none()).then_some(
        "No backups are scheduled. Add `schedule: {etcd-backup: 24h}` to the cluster's entry.",
    )
}

/// What else a restore needs, if the cluster's etcd stores a Kubernetes cluster.
pub fn snapshot_omissions(cluster: &Cluster) -> Option<&'static str> {
    let distribution = cluster.etcd.discovery.as_ref().and_then(|it| it.distribution);
    let is_kubernetes = cluster.kubernetes.is_some()
        || cluster.etcd.layout() == "static_pods"
        || matches!(distribution, Some("rke2" | "talos"));
    is_kubernetes.then_some(
        "A snapshot holds only etcd's data. The cluster also needs the files that it had at the time: its PKI \
         (/etc/kubernetes/pki), the API servers' encryption configuration, and with k3s or RKE2 the server token. \
         Back those up separately.",
    )
}
