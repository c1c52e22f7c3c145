//! The requests that probes send to a host, mostly about one member.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    actions::fencing::mask::is_masked_or_blocked,
    connections::{clients, port},
    image_tools,
    process::member_flags,
    remote::HostRequest,
    service,
    storage::{data, files, paths::MemberRunPaths},
};
use crate::net::http;
use quorate_domain::{
    base::id::{MemberName, RunId},
    etcd::probe::{
        evidence::{DataDirReading, Process},
        exit::MemberExit,
    },
    inventory::{Cluster, Member},
    rules::action::{ErrorKind, Failure},
};

/// Looks up the member that a request names.
pub(crate) fn find_member<'c>(
    cluster: &'c Cluster,
    name: &MemberName,
) -> Result<&'c Member, Failure> {
    let found = cluster.member(name.as_str());
    found.ok_or_else(|| {
        Failure::new(ErrorKind::Invalid, format!("{} has no member {name}", cluster.name))
    })
}

/// The member's paths, for requests that belong to no run. The run ID is nil, so use only the paths of the member's own
/// data.
fn member_paths(cluster: &Cluster, member: &Member) -> MemberRunPaths {
    MemberRunPaths::new(cluster, member, RunId(uuid::Uuid::nil()))
}

/// A request for the state of a member's data directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadDataState(pub(crate) MemberName);

impl HostRequest for ReadDataState {
    const NAME: &'static str = "data";
    type Answer = DataDirReading;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<DataDirReading, Failure> {
        let member = find_member(cluster, &self.0)?;
        let places = member_paths(cluster, member);
        files::blocking_read_with_timeout(&member.data_dir, limit, move |_| {
            data::read_data_state(&places)
        })
        .await
    }
}

/// A request for the lower and upper bound of the revision in a stopped member's data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadRevisions(pub(crate) MemberName);

impl HostRequest for ReadRevisions {
    const NAME: &'static str = "revisions";
    type Answer = Option<(i64, i64)>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<Self::Answer, Failure> {
        Ok(data::read_revision_bounds(member_paths(cluster, find_member(cluster, &self.0)?)).await)
    }
}

/// A request for how the last process of a member that is down has ended.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadLastExit(pub(crate) MemberName);

impl HostRequest for ReadLastExit {
    const NAME: &'static str = "exit";
    type Answer = Option<MemberExit>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Self::Answer, Failure> {
        let member = find_member(cluster, &self.0)?;
        service::exit::last_exit(member, member_paths(cluster, member).wal(), limit).await
    }
}

/// A request for a member's process and, optionally, its connected clients.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadProcess {
    pub(crate) member: MemberName,
    /// Whether to also list the clients that are connected to the member.
    pub(crate) clients: bool,
}

impl HostRequest for ReadProcess {
    const NAME: &'static str = "process";
    type Answer = Option<Process>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Self::Answer, Failure> {
        let member = find_member(cluster, &self.member)?;
        let Some(process) = service::running_process_cached(member, limit).await? else {
            return Ok(None);
        };
        // Use a timeout, because the configuration file may be on a hung disk.
        let at = member.data_dir.join("member");
        let mut process = files::blocking_read_with_timeout(&at, limit, move |_| {
            Ok(member_flags::with_force_source(process))
        })
        .await?;
        if self.clients {
            process.clients = clients::describe_clients(cluster, member, process.pid).await;
        }
        // Follow upgrades of etcd. The probe does not wait, and the `tools` check reports a failure.
        if self.clients && cluster.etcd.tools.is_from_image {
            let (member, pid, to) = (member.clone(), process.pid, cluster.etcd.tools.etcd.clone());
            tokio::spawn(async move {
                let at = to.clone();
                let update = move |_: &_| image_tools::update_copy(&member, pid, &to);
                files::blocking_read_with_timeout(&at, limit, update).await
            });
        }
        Ok(Some(process))
    }
}

/// A request to check the service manager's report about an unresponsive member. With `pid`, it verifies that this
/// process is the member's. Without `pid`, it checks whether an unreported process holds the member's database.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VerifyProcessRequest {
    pub(crate) member: MemberName,
    pub(crate) pid: Option<u32>,
}

/// The response to `VerifyProcessRequest`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProcessVerification {
    /// Why the service manager's report about the process is wrong, if it is.
    pub(crate) wrong: Option<String>,
    /// Whether the member leaves connections to its client port unaccepted.
    pub(crate) takes_none: bool,
}

impl HostRequest for VerifyProcessRequest {
    const NAME: &'static str = "closer";
    type Answer = ProcessVerification;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.member.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<ProcessVerification, Failure> {
        let member = find_member(cluster, &self.member)?;
        let Some(pid) = self.pid else {
            return Ok(ProcessVerification {
                wrong: service::hidden_process_message(member, limit).await,
                takes_none: false,
            });
        };
        let wrong = service::foreign_process_message(member, pid, limit).await;
        let port = http::port(&member.client).unwrap_or_default();
        let takes_none = wrong.is_none() && port::is_accept_queue_stuck(pid, port).await;
        Ok(ProcessVerification { wrong, takes_none })
    }
}

/// A request for whether a member is masked.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IsMasked(pub(crate) MemberName);

impl HostRequest for IsMasked {
    const NAME: &'static str = "masked";
    type Answer = Option<bool>;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Self::Answer, Failure> {
        is_masked_or_blocked(&find_member(cluster, &self.0)?.service, limit).await
    }
}

/// A request for the free bytes in the backup directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadBackupFreeSpace;

impl HostRequest for ReadBackupFreeSpace {
    const NAME: &'static str = "free";
    type Answer = u64;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    async fn execute_locally(self, cluster: &Cluster, limit: Duration) -> Result<u64, Failure> {
        let dir = cluster.etcd.backups.dir.clone();
        files::blocking_read_with_timeout(&cluster.etcd.backups.dir, limit, move |_| {
            files::free_bytes(&dir)
        })
        .await
    }
}
