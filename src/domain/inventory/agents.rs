//! The agents through which quorate repairs single members of a cluster with `etcd.endpoints`.
//!
//! They connect to the server, because a node whose etcd member is down may have no API server to authorise an exec.
//! Their hosts are kept apart from [`Cluster::hosts`], so that no repair of a node or a host reaches a control plane
//! through them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use super::{Cluster, Etcd, Member, Tls, Transport, address};
use crate::base::id::HostName;

/// `etcd.agents`, and the hosts that it has given to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAgents {
    /// Where the server accepts the agents.
    pub listen: SocketAddr,
    /// The transport to each host. A host has the name of its member.
    pub hosts: BTreeMap<HostName, Transport>,
}

/// An agent that connects to the server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InboundAgent {
    /// Where the server accepts it.
    pub listen: SocketAddr,
    /// The address that its certificate must name.
    pub address: IpAddr,
    /// The CA of that certificate, and quorate's own.
    pub tls: Tls,
}

impl Etcd {
    /// The members' agents, if the entry has `etcd.agents`.
    pub fn member_agents(&self) -> Option<&MemberAgents> {
        self.discovery.as_ref()?.agents.as_ref()
    }

    /// The transport to the agent at the address of a peer URL.
    pub(super) fn inbound_transport(&self, peer: &str) -> Option<Transport> {
        let (listen, tls) = (self.member_agents()?.listen, self.tls.clone()?);
        let address = address::remote_address(peer)?.parse().ok()?;
        Some(Transport::Inbound(Box::new(InboundAgent { listen, address, tls })))
    }
}

impl Cluster {
    /// How a listed host, or that of a member's agent, is reached.
    pub fn transport_to(&self, host: &HostName) -> Option<&Transport> {
        let listed = self.hosts.get(host).map(|host| &host.transport);
        listed.or_else(|| self.etcd.member_agents()?.hosts.get(host))
    }

    /// The names of the listed hosts, and of those of the members' agents.
    pub fn host_names(&self) -> impl Iterator<Item = &HostName> {
        let of_agents = self.etcd.member_agents().into_iter().flat_map(|all| all.hosts.keys());
        self.hosts.keys().chain(of_agents)
    }

    /// Adds a discovered member in place of any other with its peer URL, and its agent's host if it has one.
    pub fn insert_member(&mut self, member: Member) {
        let transport = self.etcd.inbound_transport(&member.peer).filter(|_| member.has_host());
        let agents = self.etcd.discovery.as_mut().and_then(|it| it.agents.as_mut());
        if let Some((agents, transport)) = agents.zip(transport) {
            agents.hosts.insert(member.host.clone(), transport);
        }
        self.etcd.members.retain(|other| other.peer != member.peer);
        self.etcd.members.push(member);
        self.etcd.members.sort_by_key(|member| !member.has_host());
    }
}
