//! What one look at a host shows. Nothing here judges.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    api_server::evidence::Readiness,
    base::{id::HostName, time::Time},
    etcd::{health::certificate::Certificate, probe::reading::Reading},
};

/// What was read of hosts, by name.
pub type Hosts = BTreeMap<HostName, Reading<HostObservation>>;

/// A host at one moment, by its own clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostObservation {
    /// That moment.
    pub now: Time,
    /// Its services by the names of the inventory; one that could not be looked at is missing.
    pub services: BTreeMap<String, ServiceObservation>,
    /// The file systems that services write to.
    pub disks: Vec<Disk>,
    /// The certificates by which its services know others and are known.
    pub certificates: Vec<Dated>,
    /// Whether any member that its API server asks takes a connection from here; asked where one is to run.
    pub reaches_etcd: Option<bool>,
}

/// A service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceObservation {
    /// Its main process, where there is one.
    pub process: Option<Main>,
    /// Whether its manager is about to start or end it.
    pub changes: bool,
    /// Whether that process is stopped by a signal, or waits for a disk.
    pub hangs: bool,
    /// Whether it is a static pod: then the kubelet starts it.
    pub is_pod: bool,
    /// What a person did to keep it down.
    pub off: Option<Off>,
    /// How often it was started again after it had ended by itself.
    pub restarts: u32,
    /// Its last words, the latest last.
    pub said: Vec<String>,
    /// What an API server answers at its own host; none where none answers.
    pub answer: Option<Readiness>,
}

/// A main process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Main {
    /// Its pid.
    pub pid: u32,
    /// When it began.
    pub began: Option<Time>,
}

/// What keeps a service down on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Off {
    /// It is masked: nobody can start it.
    Masked,
    /// No boot starts it.
    Disabled,
    /// A static pod whose manifest is not where the kubelet looks.
    NoManifest,
}

/// A file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// A place on it.
    pub path: String,
    /// What is free there.
    pub free_bytes: u64,
}

/// A certificate, and which service cannot work without it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dated {
    /// The service.
    pub service: String,
    /// From when until when.
    pub certificate: Certificate,
}

impl HostObservation {
    /// The least that is free on any of its disks.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disks.iter().map(|disk| disk.free_bytes).min()
    }
}
