//! Sends requests to local and remote hosts.
//!
//! Code that reads or changes a host runs *on* that host: in the server, or in `quorate agent`, which runs the same
//! code behind its standard input and output. Callers use `request_on_host` and need not know which. The set of
//! requests is fixed, and none is a shell command.

mod addresses;
pub mod briefing;
pub(crate) mod features;
pub mod frame;
pub(crate) mod inbound;
mod limits;
mod link;
mod open;
pub mod push;
mod refusal;

use std::{fs, future::Future, sync::OnceLock, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

pub use self::{addresses::addresses, limits::HostAllowlists};
pub(crate) use self::{
    addresses::all_addresses, features::Requirement, limits::Access, link::AgentRequestError,
};
use crate::dispatch::deadline::RunningWorkGuard;
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{Cluster, Transport},
    rules::action::{ErrorKind, Failure},
};

/// A request that reads or changes something on a host.
///
/// An implementation may use only the cluster's inventory entry and the host that it runs on. An agent answers it
/// once it is listed in `dispatch::agent_requests`.
pub(crate) trait HostRequest: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The request's name in the agent protocol.
    const NAME: &'static str;
    /// Whether the request changes something. If so, the response comes only after everything that it started has
    /// ended.
    const HAS_SIDE_EFFECTS: bool = false;
    /// When an agent that lacks the request counts as outdated.
    const REQUIREMENT: Requirement = Requirement::Always;
    /// The response type.
    type Answer: Serialize + DeserializeOwned + Send;

    /// The members whose files and processes the request touches.
    fn affected_members(&self) -> Vec<MemberName>;

    /// What the host's `agent.yaml` must allow.
    fn access(&self) -> Access {
        Access::ETCD
    }

    /// The features (action, argument and keyword names) that an agent must support, besides the request's name.
    fn required_features(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether only the quorate replica that currently leads may send the request.
    fn requires_leadership(&self) -> bool {
        Self::HAS_SIDE_EFFECTS
    }

    /// Performs the request on this machine.
    fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> impl Future<Output = Result<Self::Answer, Failure>> + Send;
}

/// How many times a request is sent if its response is lost. Connections drop occasionally, but not repeatedly.
const MAX_SEND_ATTEMPTS: u8 = 3;

/// Performs a request on a local or remote host. The request must be safe to repeat.
pub(crate) async fn request_on_host<Q: HostRequest>(
    cluster: &Cluster,
    host: &HostName,
    request: Q,
    limit: Duration,
) -> Result<Q::Answer, Failure> {
    try_request_on_host(cluster, host, request, limit)
        .await
        .map_err(AgentRequestError::into_failure)
}

/// Like `request_on_host`, but the error tells whether the host was reached.
pub(crate) async fn try_request_on_host<Q: HostRequest>(
    cluster: &Cluster,
    host: &HostName,
    request: Q,
    limit: Duration,
) -> Result<Q::Answer, AgentRequestError> {
    // A member without a host must not be mistaken for one on this machine.
    if host.as_str().is_empty() {
        let message = "quorate has no access to the member's host";
        return Err(AgentRequestError::Unasked(Failure::new(ErrorKind::Invalid, message)));
    }
    if remote_transport(cluster, host).is_none() {
        return request.execute_locally(cluster, limit).await.map_err(AgentRequestError::Failed);
    }
    for _ in 1..MAX_SEND_ATTEMPTS {
        match send(cluster, host, &request, limit).await {
            Err(AgentRequestError::Lost(_, under_way)) => RunningWorkGuard::mark_ended(under_way),
            answer => return answer,
        }
    }
    send(cluster, host, &request, limit).await
}

/// Opens the connection to a host's agent in advance, ignoring errors.
pub(crate) async fn connect(cluster: &Cluster, host: &HostName) {
    if let Some(transport) = remote_transport(cluster, host) {
        link::link_for_transport(transport).get_or_connect().await.ok();
    }
}

/// Fails if a new connection to the host could not be opened.
pub(crate) async fn check_can_connect(cluster: &Cluster, host: &HostName) -> Result<(), Failure> {
    let Some(transport) = remote_transport(cluster, host) else { return Ok(()) };
    // Allow for a slow login, but stay bounded, because the preflight check has its own timeout.
    link::link_for_transport(transport)
        .check_can_reconnect(cluster.probe_timeout * 2 + Duration::from_secs(20))
        .await
}

/// Fails if the agent of a host lacks one of these features.
pub(crate) async fn require_features(
    cluster: &Cluster,
    host: &HostName,
    features: impl IntoIterator<Item = String>,
) -> Result<(), Failure> {
    let Some(transport) = remote_transport(cluster, host) else { return Ok(()) };
    link::link_for_transport(transport).get_or_connect().await?.require_features(features)
}

/// The identity of a running machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MachineIdentity {
    /// The machine ID. Hosts made from one image may share it.
    pub(crate) id: Uuid,
    /// The boot ID, which differs for each boot and each machine.
    pub(crate) boot: Uuid,
}

impl MachineIdentity {
    fn parse(id: &str, boot: &str) -> Option<Self> {
        Some(Self {
            id: Uuid::parse_str(id).ok()?,
            boot: Uuid::parse_str(boot).unwrap_or_default(),
        })
    }
}

/// The identity of a host's machine; `None` if it is unknown.
pub(crate) fn machine_identity(cluster: &Cluster, host: &HostName) -> Option<MachineIdentity> {
    static LOCAL_MACHINE: OnceLock<Option<MachineIdentity>> = OnceLock::new();
    match remote_transport(cluster, host) {
        Some(transport) => link::link_for_transport(transport).machine(),
        None => *LOCAL_MACHINE.get_or_init(|| MachineIdentity::parse(&machine_id(), &boot_id())),
    }
}

/// Connects to a host within the probe timeout, and returns the machine that answered.
pub(crate) async fn identify_machine(
    cluster: &Cluster,
    host: &HostName,
) -> Result<Option<MachineIdentity>, Failure> {
    let Some(transport) = remote_transport(cluster, host) else {
        return Ok(machine_identity(cluster, host));
    };
    let open = link::link_for_transport(transport).connection_within(cluster.probe_timeout).await;
    Ok(open
        .map_err(|failed| failed.with_host_name(host).into_failure().before_any_change())?
        .machine)
}

/// The kernel's unique ID for the current boot of this machine.
pub(crate) fn boot_id() -> String {
    let read = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    read.unwrap_or_default().trim().to_owned()
}

/// This machine's `/etc/machine-id`; empty if it has none.
pub(crate) fn machine_id() -> String {
    fs::read_to_string("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

/// The transport to a host's agent; `None` if the host is this machine.
pub(crate) fn remote_transport<'c>(cluster: &'c Cluster, host: &HostName) -> Option<&'c Transport> {
    cluster.transport_to(host).filter(|transport| **transport != Transport::Local)
}

/// Sends a request to a host's agent, without retries.
pub(crate) async fn send<Q: HostRequest>(
    cluster: &Cluster,
    host: &HostName,
    request: &Q,
    limit: Duration,
) -> Result<Q::Answer, AgentRequestError> {
    let Some(transport) = remote_transport(cluster, host) else {
        let message = format!("{host} has no agent");
        return Err(AgentRequestError::Unasked(Failure::new(ErrorKind::Invalid, message)));
    };
    let link = link::link_for_transport(transport);
    crate::epoch::while_leading(std::pin::pin!(link.send_request(cluster, request, limit)))
        .await
        .map_err(|failed| failed.with_host_name(host))
}
