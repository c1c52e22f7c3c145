//! The replicas that share a PostgreSQL store.

use serde::{Deserialize, Serialize};

use super::PreflightCheckView;

/// The running replicas and their health.
#[derive(Clone, Debug, Default, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicasView {
    /// The replicas that have reported to the database recently.
    pub replicas: Vec<ReplicaView>,
    /// Checks of the database, the leases and the configuration.
    pub findings: Vec<PreflightCheckView>,
}

/// One server process.
#[derive(Clone, Debug, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaView {
    /// The address at which other replicas reach it.
    pub address: String,
    /// The shard that it leads. A standby has none.
    pub shard: Option<String>,
    /// The epoch of its lease.
    pub epoch: Option<u64>,
    /// Its quorate version.
    pub version: String,
    /// A digest of its inventory and rules.
    pub configuration: String,
}
