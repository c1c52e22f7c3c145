//! Checks that each host has the tools for a repair, and that its data can be moved.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::{
    Toolset, Toolsets,
    etcd::snapshot::etcdutl::toolset,
    host::{
        image_tools,
        remote::{HostRequest, remote_transport, request_on_host},
        storage::{
            files::{blocking_read_with_timeout, exists},
            mounts,
        },
    },
};
use quorate_domain::{
    base::id::{HostName, MemberName},
    inventory::{Cluster, Member, Transport},
    rules::action::Failure,
};

/// A problem that prevents a repair on a host.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostToolsProblem {
    pub(in crate::etcd) why: String,
    /// Whether the host has, or may have, a member's data. That member could be the survivor.
    holds_data: bool,
}

/// The agent request that reads a host's tools and checks that these members' data can be moved.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadTools(Vec<MemberName>);

impl HostRequest for ReadTools {
    const NAME: &'static str = "tools";
    /// `Err` means that the host answered and reported a problem.
    type Answer = Result<Toolset, HostToolsProblem>;

    fn affected_members(&self) -> Vec<MemberName> {
        self.0.clone()
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        limit: Duration,
    ) -> Result<Self::Answer, Failure> {
        Ok(check_host_tools(cluster, &self.0, limit).await)
    }
}

pub(in crate::etcd) async fn check_host_tools(
    cluster: &Cluster,
    own: &[MemberName],
    limit: Duration,
) -> Result<Toolset, HostToolsProblem> {
    let why = match toolset_for(cluster, own, limit).await {
        Ok(tools) => return Ok(tools),
        Err(why) => why,
    };
    let mut holds_data = false;
    for member in own.iter().filter_map(|name| cluster.member(name.as_str())) {
        let data = member.data_dir.join("member");
        let is_bare = blocking_read_with_timeout(&member.data_dir, limit, move |_| exists(&data))
            .await
            == Ok(false);
        holds_data |= !is_bare;
    }
    Err(HostToolsProblem { why, holds_data })
}

async fn toolset_for(
    cluster: &Cluster,
    own: &[MemberName],
    limit: Duration,
) -> Result<Toolset, String> {
    let own: Vec<&Member> = own.iter().filter_map(|name| cluster.member(name.as_str())).collect();
    let etcd = &cluster.etcd.tools.etcd;
    if let Some(member) = own.first().filter(|_| cluster.etcd.tools.is_from_image) {
        image_tools::require_copy(member, etcd, limit).await.map_err(|failure| failure.message)?;
    }
    let at = etcd.clone();
    let is_there =
        blocking_read_with_timeout(etcd, limit, move |_| Ok(at.metadata().is_ok())).await;
    if !is_there.map_err(|failure| failure.message)? {
        return Err(format!("etcd was not found at {} (`etcd.tools.etcd`)", etcd.display()));
    }
    let tools = toolset(cluster).await.map_err(|failure| failure.message)?;
    let found = mounts::rename_obstacles(cluster, &own, limit).await;
    if found.is_empty() { Ok(tools) } else { Err(found.join("; ")) }
}

/// Why the hosts' tools cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ToolsError {
    /// These problems prevent a repair.
    #[error("{}", .0.iter().map(|amiss| amiss.why.as_str()).collect::<Vec<_>>().join("; "))]
    Unfit(Vec<HostToolsProblem>),
    /// No host answered.
    #[error("{}", .0.iter().map(|failure| failure.message.as_str()).collect::<Vec<_>>().join("; "))]
    Unreachable(Vec<Failure>),
}

/// Reads the tools that a repair would use. An unreachable host is ignored, because a repair proceeds without it. So is
/// a reinstalled host with no data and no tools, as long as another host has them.
pub(crate) async fn read_cluster_toolsets(cluster: &Cluster) -> Result<Toolsets, ToolsError> {
    // The local machine is asked once, even if it has several host names.
    let mut hosts: BTreeMap<Option<&Transport>, (&HostName, Vec<MemberName>)> = BTreeMap::new();
    for member in cluster.etcd.hosted_members() {
        let way = remote_transport(cluster, &member.host);
        let (_, members) = hosts.entry(way).or_insert_with(|| (&member.host, Vec::new()));
        members.push(member.name.clone());
    }
    let asked = hosts.into_iter().map(async |(way, (host, members))| {
        let read =
            request_on_host(cluster, host, ReadTools(members.clone()), cluster.probe_timeout).await;
        let on = |amiss: HostToolsProblem| match way {
            Some(_) => HostToolsProblem { why: format!("{host}: {}", amiss.why), ..amiss },
            None => amiss,
        };
        read.map(|read| read.map(|tools| tools.assign_to_members(&members)).map_err(on))
    });
    let (mut all, mut wrong, mut silent) = (Toolsets::new(), Vec::new(), Vec::new());
    for read in join_all(asked).await {
        match read {
            Ok(Ok(tools)) => all.extend(tools),
            Ok(Err(amiss)) => wrong.push(amiss),
            Err(failure) => silent.push(failure),
        }
    }
    wrong.retain(|amiss| amiss.holds_data || all.is_empty());
    if !wrong.is_empty() {
        return Err(ToolsError::Unfit(wrong));
    }
    if all.is_empty() { Err(ToolsError::Unreachable(silent)) } else { Ok(all) }
}
