//! Reads the IDs of a host's machine and of its current boot.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::{fs, time::timeout};
use uuid::Uuid;

use super::remote::{self, Access, HostRequest, Requirement};
use quorate_domain::{
    base::{
        id::{HostName, MemberName},
        text,
    },
    host::power::HostIdentity,
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The system UUID from the firmware. Only root can read it.
const SYSTEM_UUID_PATH: &str = "/sys/class/dmi/id/product_uuid";

/// A request for a host's IDs. Unlike the IDs from the agent's handshake, an answer shows that the host runs now.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadIdentity;

/// The IDs of a host. Each is `None` if it cannot be read.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostIds {
    system: Option<Uuid>,
    machine: Option<Uuid>,
    boot: Option<Uuid>,
}

impl HostRequest for ReadIdentity {
    const NAME: &'static str = "identity";
    const REQUIREMENT: Requirement = Requirement::Never;
    type Answer = HostIds;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    fn access(&self) -> Access {
        Access::Nothing
    }

    async fn execute_locally(self, _: &Cluster, _: Duration) -> Result<HostIds, Failure> {
        Ok(HostIds {
            system: fs::read_to_string(SYSTEM_UUID_PATH).await.ok().and_then(|id| parse_id(&id)),
            machine: parse_id(&remote::machine_id()),
            boot: own_boot_id(),
        })
    }
}

/// Asks a host for its system UUID and machine ID, within the probe timeout.
pub(crate) async fn read_identity(
    cluster: &Cluster,
    host: &HostName,
) -> Result<HostIdentity, Failure> {
    let ids = read_ids(cluster, host, cluster.probe_timeout).await?;
    Ok(HostIdentity { system_uuid: ids.system, machine_id: ids.machine })
}

/// Asks a host for the ID of its current boot.
pub(super) async fn read_boot_id(
    cluster: &Cluster,
    host: &HostName,
    limit: Duration,
) -> Result<Uuid, Failure> {
    read_ids(cluster, host, limit).await?.boot.ok_or_else(|| {
        let message =
            format!("the agent on {host} cannot read the boot ID. Check that /proc is mounted");
        Failure::new(ErrorKind::NotFound, message)
    })
}

async fn read_ids(cluster: &Cluster, host: &HostName, limit: Duration) -> Result<HostIds, Failure> {
    let request = Box::pin(remote::request_on_host(cluster, host, ReadIdentity, limit));
    timeout(limit, request).await.unwrap_or_else(|_| {
        let message = format!("{host} did not answer within {}", text::duration(limit));
        Err(Failure::new(ErrorKind::Timeout, message))
    })
}

/// The boot ID of the machine that this process runs on.
pub(super) fn own_boot_id() -> Option<Uuid> {
    parse_id(&remote::boot_id())
}

/// Parses an ID. Firmware that has none reports all zeros or all ones.
pub(crate) fn parse_id(text: &str) -> Option<Uuid> {
    Uuid::parse_str(text.trim()).ok().filter(|id| !id.is_nil() && !id.is_max())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholder_ids_are_ignored() {
        assert_eq!(parse_id("00000000-0000-0000-0000-00000000000A\n"), Some(Uuid::from_u128(10)));
        for placeholder in ["0".repeat(32), "F".repeat(32), "Not Settable".into(), String::new()] {
            assert_eq!(parse_id(&placeholder), None, "{placeholder}");
        }
    }
}
