//! Tracks the files that a run leaves on the members' hosts (old data, copies and snapshots), and their cleanup.
//!
//! The record is written when the run ends, and holds the hosts and paths that the inventory had then. Like the files,
//! it remains after the run itself is pruned.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{HostName, MemberName, RunId},
        time::Time,
    },
    inventory::{Cluster, Member},
    rules::action::RetainedFileKind,
};

/// The directories in which a run stores files of this kind for one member. No other run uses them.
pub fn retained_data_dirs(
    cluster: &Cluster,
    member: &Member,
    run: RunId,
    kind: RetainedFileKind,
) -> Vec<PathBuf> {
    let run = run.to_string();
    match kind {
        RetainedFileKind::Copy => {
            vec![cluster.etcd.backups.dir.join(run).join(member.name.as_str())]
        }
        RetainedFileKind::Data => {
            let data = member.data_dir.as_path();
            let wal = member.wal_dir.as_ref().filter(|dir| !dir.starts_with(data.join("member")));
            let wal_parent = wal.and_then(|dir| dir.parent()).filter(|dir| *dir != data);
            std::iter::once(data)
                .chain(wal_parent)
                .map(|dir| dir.join(".quorate").join(&run))
                .collect()
        }
    }
}

/// The files that a run left for one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedMemberFiles {
    /// The member's name.
    pub member: MemberName,
    /// The member's host at the time of the run.
    pub host: HostName,
    /// The directories on that host.
    pub folders: Vec<PathBuf>,
    /// When the directories were removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Time>,
}

impl RetainedMemberFiles {
    /// Whether the current inventory still gives this member the same host, and these directories for `run`.
    pub fn matches_inventory(&self, cluster: &Cluster, run: RunId) -> bool {
        let member = cluster.member(self.member.as_str()).filter(|one| one.host == self.host);
        member.is_some_and(|member| {
            let own = [RetainedFileKind::Data, RetainedFileKind::Copy]
                .map(|it| retained_data_dirs(cluster, member, run, it));
            self.folders.iter().all(|folder| own.iter().any(|own| own.contains(folder)))
        })
    }
}

/// How a run's leftover files may be cleaned up, depending on how the run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionClass {
    /// A successful repair replaced this data. It counts towards `backups.keep`.
    Replaced,
    /// The run succeeded without moving data aside, or failed and left nothing to roll back. Only an operator can
    /// decide to remove the files. They do not count towards `backups.keep`, so failed attempts never evict older data.
    #[serde(rename = "untold")]
    OperatorDecides,
    /// The run was not fully rolled back, so this may be the only copy of a member's data.
    NotPutBack,
}

/// See [`super::record::Record::RetainedFilesChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedFilesChanged {
    /// The run that left the files.
    pub run: RunId,
    /// The change.
    #[serde(flatten)]
    pub event: RetainedFilesEvent,
}

/// A change to the files that a run left on the hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum RetainedFilesEvent {
    /// The run ended and left these files.
    #[serde(rename = "noted")]
    Retained {
        /// The files of each member.
        #[serde(rename = "aside")]
        members: Vec<RetainedMemberFiles>,
        /// How the files may be cleaned up.
        #[serde(rename = "worth")]
        class: RetentionClass,
    },
    /// Removal was requested. Nothing is removed until this record is durable.
    #[serde(rename = "ordered")]
    RemovalRequested {
        /// The requester.
        by: String,
        /// The reason for the request.
        reason: String,
    },
    /// The files of one member were removed.
    Removed {
        /// The member's name.
        member: MemberName,
        /// The size of the removed files.
        bytes: u64,
    },
    /// The removal stopped before all files were gone.
    Stopped {
        /// The reason for stopping.
        why: String,
    },
}

/// The files that one run left on the hosts, and the state of their removal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedRunFiles {
    /// The files of each member.
    #[serde(rename = "aside")]
    pub members: Vec<RetainedMemberFiles>,
    /// How the files may be cleaned up.
    #[serde(rename = "worth")]
    pub class: RetentionClass,
    /// The requester and reason of the last removal request.
    #[serde(rename = "ordered")]
    pub removal_request: Option<(String, String)>,
    /// When and why that removal stopped, if it did not finish.
    #[serde(rename = "stopped")]
    pub removal_stopped: Option<(Time, String)>,
}

impl RetainedRunFiles {
    /// The state after `event`. Returns `None` if the event refers to files that were never recorded.
    pub(super) fn after_event(
        before: Option<&Self>,
        event: &RetainedFilesEvent,
        at: Time,
    ) -> Option<Self> {
        let before = before.cloned();
        Some(match event.clone() {
            RetainedFilesEvent::Retained { members, class } => {
                Self { members, class, removal_request: None, removal_stopped: None }
            }
            RetainedFilesEvent::RemovalRequested { by, reason } => {
                Self { removal_request: Some((by, reason)), removal_stopped: None, ..before? }
            }
            RetainedFilesEvent::Removed { member, .. } => {
                let mut files = before?;
                files.members.iter_mut().find(|one| one.member == member)?.removed_at = Some(at);
                files
            }
            RetainedFilesEvent::Stopped { why } => {
                Self { removal_stopped: Some((at, why)), ..before? }
            }
        })
    }

    /// The members' files that have not been removed.
    pub fn remaining_files(&self) -> impl Iterator<Item = &RetainedMemberFiles> {
        self.members.iter().filter(|one| one.removed_at.is_none())
    }

    /// Whether any files remain.
    pub fn has_remaining_files(&self) -> bool {
        self.remaining_files().next().is_some()
    }

    /// Whether a removal is requested and has neither finished nor stopped.
    pub fn is_removal_pending(&self) -> bool {
        self.removal_request.is_some()
            && self.removal_stopped.is_none()
            && self.has_remaining_files()
    }
}
