//! What a run keeps on the members' hosts: old data, copies, snapshots; and who had that removed.
//!
//! It is written down when the run ends, with hosts and paths as they were then, and outlives the run's own records:
//! the files do, too.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{HostName, MemberName, RunId},
        time::Time,
    },
    inventory::{Cluster, Member},
    rules::action::Keeps,
};

/// The folders that one run has of one member, and no other run.
pub fn folders(cluster: &Cluster, member: &Member, run: RunId, keeps: Keeps) -> Vec<PathBuf> {
    let run = run.to_string();
    match keeps {
        Keeps::Copy => vec![cluster.etcd.backups.dir.join(run).join(member.name.as_str())],
        Keeps::Data => {
            let data = member.data_dir.as_path();
            let wal = member.wal_dir.as_ref().filter(|dir| !dir.starts_with(data.join("member")));
            let beside = wal.and_then(|dir| dir.parent()).filter(|dir| *dir != data);
            std::iter::once(data).chain(beside).map(|dir| dir.join(".quorate").join(&run)).collect()
        }
    }
}

/// What a run keeps of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aside {
    /// The member.
    pub member: MemberName,
    /// Its host.
    pub host: HostName,
    /// The folders there.
    pub folders: Vec<PathBuf>,
    /// When they were removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Time>,
}

impl Aside {
    /// Whether this entry of the inventory names these very folders as the run's own, on the same host.
    pub fn is_of(&self, cluster: &Cluster, run: RunId) -> bool {
        let member = cluster.member(self.member.as_str()).filter(|one| one.host == self.host);
        member.is_some_and(|member| {
            let own = [Keeps::Data, Keeps::Copy].map(|it| folders(cluster, member, run, it));
            self.folders.iter().all(|folder| own.iter().any(|own| own.contains(folder)))
        })
    }
}

/// What it is worth, by how its run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Worth {
    /// A repair succeeded and put other data in its place: it counts for `backups.keep`.
    Replaced,
    /// Only a person can tell: no number of attempts that came to nothing pushes anything out.
    Untold,
    /// The run did not take back all that it did: this may be a member's only data.
    NotPutBack,
}

/// See [`super::record::Record::KeptChanged`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptChanged {
    /// The run.
    pub run: RunId,
    /// What became of it.
    #[serde(flatten)]
    pub event: KeptEvent,
}

/// What becomes of what a run keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum KeptEvent {
    /// The run ends, and keeps this.
    Noted {
        /// By member.
        aside: Vec<Aside>,
        /// What it is worth.
        worth: Worth,
    },
    /// It is to be removed. Nothing is, before this is durable.
    Ordered {
        /// By whom.
        by: String,
        /// Why.
        reason: String,
    },
    /// That of one member is gone.
    Removed {
        /// The member.
        member: MemberName,
        /// How much it was.
        bytes: u64,
    },
    /// The order ends, and something is still there.
    Stopped {
        /// Why.
        why: String,
    },
}

/// What one run keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// By member.
    pub aside: Vec<Aside>,
    /// What it is worth.
    pub worth: Worth,
    /// Who last had it removed, and why.
    pub ordered: Option<(String, String)>,
    /// When and why that came to an end before all was gone.
    pub stopped: Option<(Time, String)>,
}

impl Kept {
    /// What it is after an event; nothing where it was never noted.
    pub(super) fn after(before: Option<&Self>, event: &KeptEvent, at: Time) -> Option<Self> {
        let before = before.cloned();
        Some(match event.clone() {
            KeptEvent::Noted { aside, worth } => {
                Self { aside, worth, ordered: None, stopped: None }
            }
            KeptEvent::Ordered { by, reason } => {
                Self { ordered: Some((by, reason)), stopped: None, ..before? }
            }
            KeptEvent::Removed { member, .. } => {
                let mut kept = before?;
                kept.aside.iter_mut().find(|one| one.member == member)?.removed_at = Some(at);
                kept
            }
            KeptEvent::Stopped { why } => Self { stopped: Some((at, why)), ..before? },
        })
    }

    /// What is not removed.
    pub fn left(&self) -> impl Iterator<Item = &Aside> {
        self.aside.iter().filter(|one| one.removed_at.is_none())
    }

    /// Whether anything is not removed.
    pub fn is_there(&self) -> bool {
        self.left().next().is_some()
    }

    /// Whether an order to remove it stands.
    pub fn is_going(&self) -> bool {
        self.ordered.is_some() && self.stopped.is_none() && self.is_there()
    }
}
