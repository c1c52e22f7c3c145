//! Remembers which sources saw each member while it served, and where its data was.
//!
//! This is the stored state. `source_trust` draws the conclusions from it.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::base::{
    id::{EtcdId, RunId},
    time::Time,
};

/// A log that a run has moved out of a member's data directory, to its place `old`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aside {
    /// The run; it may be another quorate's, or long forgotten.
    pub run: RunId,
    /// The member that it belongs to, by its own word, where that can be read.
    pub owner: Option<EtcdId>,
    /// Identity of its directory, which a move does not change.
    pub mark: String,
}

/// A file system, as far as it can be told from others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileSystem {
    /// By what stands on it: the same after a reboot and on another device.
    Lasting(String),
    /// By what the kernel calls it until it is unmounted or the host boots.
    Passing(String),
}

/// Where a directory lies: which file system, mounted where.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Volume {
    /// The nearest mount point above it; with the part of the file system that is mounted there,
    /// where that is not the whole.
    pub mount: String,
    /// What is mounted there.
    pub file_system: FileSystem,
}

impl Volume {
    /// The volume that a pod's claim is bound to.
    pub fn of_claim(claim: &str, bound: &str) -> Self {
        Self { mount: format!("claim {claim}"), file_system: FileSystem::Lasting(bound.to_owned()) }
    }

    /// Whether it is such a one: any other is known by a path.
    pub fn is_claim(&self) -> bool {
        self.mount.starts_with("claim")
    }
}

/// How a vantage stands about a member, by what it said while that member served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing<T> {
    /// It showed the member: a later no counts.
    Earned {
        /// What it showed last.
        saw: T,
        /// Since when it does.
        since: Time,
    },
    /// It denied the member, so it looks elsewhere.
    Wrong {
        /// What it said last, for people.
        said: String,
        /// Since when it does.
        since: Time,
    },
}

/// How the vantages stand about one member. `None`: nothing was heard while it served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vantages {
    /// The host, about its process: the pid.
    pub process: Option<Standing<u32>>,
    /// The host, about its data: where the directory and the log lie.
    pub data: Option<Standing<Vec<Volume>>>,
    /// The metrics listener.
    pub metrics: Option<Standing<()>>,
    /// Prometheus.
    pub up: Option<Standing<()>>,
    /// The machine that its host was when it showed the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Uuid>,
}

impl<T> Standing<T> {
    fn since(&mut self) -> &mut Time {
        match self {
            Self::Earned { since, .. } | Self::Wrong { since, .. } => since,
        }
    }

    /// Takes the place of an earlier one, and its age where nothing but details changed.
    fn after(mut self, earlier: Option<Self>) -> Self {
        let is_earned = |standing: &Self| matches!(standing, Self::Earned { .. });
        if let Some(mut earlier) = earlier.filter(|one| is_earned(one) == is_earned(&self)) {
            *self.since() = *earlier.since();
        }
        self
    }
}

impl Vantages {
    /// Whether the host showed the member's data while it served.
    pub fn shows_data(&self) -> bool {
        matches!(self.data, Some(Standing::Earned { .. }))
    }

    /// Folds in what was said in a later look; who said nothing stands as before.
    pub fn fold(&mut self, later: Self) {
        fn one<T>(known: &mut Option<Standing<T>>, later: Option<Standing<T>>) {
            if let Some(later) = later {
                *known = Some(later.after(known.take()));
            }
        }
        let Self { process, data, metrics, up, machine } = later;
        self.machine = machine.or(self.machine);
        one(&mut self.process, process);
        one(&mut self.data, data);
        one(&mut self.metrics, metrics);
        one(&mut self.up, up);
    }
}
