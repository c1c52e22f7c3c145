//! Remembers which sources of readings (host, metrics, Prometheus) saw each member while it served, and which volumes
//! held its data.
//!
//! This is the stored state. `source_trust` draws the conclusions from it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::base::{
    id::{EtcdId, RunId},
    time::Time,
};

/// A WAL that a run has moved from a member's data directory into the run's `old` directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantinedWal {
    /// The run that moved it. It may belong to another server, or be gone from the journal.
    pub run: RunId,
    /// The member ID recorded in the WAL, if readable.
    pub owner: Option<EtcdId>,
    /// The WAL directory's inode and birth time, as in `DataDirReading::wal_identity`. A move does not change them.
    #[serde(rename = "mark")]
    pub wal_identity: String,
}

/// The identity of a file system.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileSystemId {
    /// A persistent ID stored in the file system. It survives a reboot or a move to another device.
    #[serde(rename = "lasting")]
    Persistent(String),
    /// A kernel-assigned ID, valid only until the next unmount or reboot.
    #[serde(rename = "passing")]
    Transient(String),
}

/// The file system and mount point that hold a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Volume {
    /// The nearest mount point above the directory. Includes the mounted subtree if that is not the whole file system.
    pub mount: String,
    /// What is mounted there.
    pub file_system: FileSystemId,
}

impl Volume {
    /// The volume that a pod's claim is bound to.
    pub fn of_claim(claim: &str, volume_id: &str) -> Self {
        Self {
            mount: format!("claim {claim}"),
            file_system: FileSystemId::Persistent(volume_id.to_owned()),
        }
    }

    /// Whether this volume comes from a pod's `PersistentVolumeClaim`. Its `mount` then starts with `claim`, and is not
    /// a path.
    pub fn is_claim(&self) -> bool {
        self.mount.starts_with("claim")
    }
}

/// Whether a source can be trusted about a member, based on what it reported while that member served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceTrust<T> {
    /// The source saw the member while it served, so it is trusted if it later reports the member as gone.
    #[serde(rename = "earned")]
    Trusted {
        /// The source's last reading.
        #[serde(rename = "saw")]
        reading: T,
        /// Since when the source has seen the member.
        since: Time,
    },
    /// The source reported a serving member as absent, so it is misconfigured.
    #[serde(rename = "wrong")]
    Misconfigured {
        /// The source's last report, for operators.
        #[serde(rename = "said")]
        report: String,
        /// Since when the source has been wrong.
        since: Time,
    },
}

/// The trust in each source for one member. `None` means that the source gave no reading while the member served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSourceTrust {
    /// The host's process reading, with the last PID.
    pub process: Option<SourceTrust<u32>>,
    /// The host's data reading, with the volumes of the data and WAL directories.
    pub data: Option<SourceTrust<Vec<Volume>>>,
    /// The metrics listener.
    pub metrics: Option<SourceTrust<()>>,
    /// Prometheus.
    pub up: Option<SourceTrust<()>>,
    /// The host's machine ID when it saw the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Uuid>,
}

impl<T> SourceTrust<T> {
    fn since_mut(&mut self) -> &mut Time {
        match self {
            Self::Trusted { since, .. } | Self::Misconfigured { since, .. } => since,
        }
    }

    /// Returns `self` as the successor of `earlier`. If both are the same variant, `since` keeps its earlier value.
    fn superseding(mut self, earlier: Option<Self>) -> Self {
        let is_earned = |trust: &Self| matches!(trust, Self::Trusted { .. });
        if let Some(mut earlier) = earlier.filter(|trust| is_earned(trust) == is_earned(&self)) {
            *self.since_mut() = *earlier.since_mut();
        }
        self
    }
}

impl MemberSourceTrust {
    /// Whether the host showed the member's data while it served.
    pub fn is_data_source_trusted(&self) -> bool {
        matches!(self.data, Some(SourceTrust::Trusted { .. }))
    }

    /// Merges in a later probe. A source without a new reading keeps its state.
    pub fn merge_later(&mut self, later: Self) {
        fn merge_trust<T>(known: &mut Option<SourceTrust<T>>, later: Option<SourceTrust<T>>) {
            if let Some(later) = later {
                *known = Some(later.superseding(known.take()));
            }
        }
        let Self { process, data, metrics, up, machine } = later;
        self.machine = machine.or(self.machine);
        merge_trust(&mut self.process, process);
        merge_trust(&mut self.data, data);
        merge_trust(&mut self.metrics, metrics);
        merge_trust(&mut self.up, up);
    }
}
