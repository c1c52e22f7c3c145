//! Recognises the actions, playbooks and schedules that take backups.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{base::id::PlaybookName, inventory::Cluster, rules::Rules};

/// What an action does with backups. Each of these may also delete some.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupRole {
    /// Stores a new backup.
    Store,
    /// Frees disk space for a new backup.
    Prune,
    /// Copies a backup to the bucket.
    Upload,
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
