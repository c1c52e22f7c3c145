//! The raw results of probing a host's services, disks and certificates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    api_server::evidence::Readiness,
    base::{id::HostName, time::Time},
    etcd::{health::certificate::CertificateValidity, probe::reading::Reading},
};

/// The probe result for each host.
pub type HostReadings = BTreeMap<HostName, Reading<HostObservation>>;

/// The state of a host at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostObservation {
    /// The time of the probe, by the host's clock.
    pub now: Time,
    /// The services by their inventory names. A service that could not be inspected is omitted.
    pub services: BTreeMap<String, ServiceObservation>,
    /// The file systems that services write to.
    pub disks: Vec<DiskSpace>,
    /// The certificates that the services use for authentication.
    pub certificates: Vec<ServiceCertificate>,
    /// Whether any of the API server's etcd endpoints accepts a connection from this host. Probed only on hosts that
    /// should run an API server.
    pub reaches_etcd: Option<bool>,
}

/// The state of one service on a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceObservation {
    /// The main process, if the service is running.
    pub process: Option<MainProcess>,
    /// Whether the service manager is starting or stopping the service.
    #[serde(rename = "changes")]
    pub is_starting_or_stopping: bool,
    /// Whether the process is stopped by a signal or blocked on disk I/O.
    pub hangs: bool,
    /// Whether the service is a static pod, which the kubelet starts.
    pub is_pod: bool,
    /// How an operator has turned the service off, if at all.
    pub off: Option<ServiceOffReason>,
    /// The number of restarts after the process exited on its own.
    pub restarts: u32,
    /// The last log lines, oldest first.
    #[serde(rename = "said")]
    pub log_lines: Vec<String>,
    /// An API server's `/readyz` response when probed from its own host. `None` if there was no response.
    #[serde(rename = "answer")]
    pub readiness: Option<Readiness>,
}

/// The main process of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MainProcess {
    /// The process ID.
    pub pid: u32,
    /// The start time of the process.
    pub began: Option<Time>,
}

/// A way in which a service was deliberately turned off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceOffReason {
    /// The unit is masked and cannot be started.
    Masked,
    /// The unit does not start at boot.
    Disabled,
    /// The static pod's manifest is missing from the kubelet's directory.
    NoManifest,
}

/// The free space on one file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// A path on the file system.
    pub path: String,
    /// The free space, in bytes.
    pub free_bytes: u64,
}

/// A certificate and the service that depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCertificate {
    /// The service's name.
    pub service: String,
    /// The certificate's identity and validity period.
    pub certificate: CertificateValidity,
}

impl HostObservation {
    /// The free space on the disk that has the least.
    pub fn min_free_bytes(&self) -> Option<u64> {
        self.disks.iter().map(|disk| disk.free_bytes).min()
    }
}
