//! Finds the etcd members that run on a node or a host.
//!
//! The inventory may name a member's host. Otherwise the address in its peer URL decides. A node whose role suggests
//! etcd, and that matches no member, may run any voter that is not known to be elsewhere.

use super::machines::Machines;
use crate::{
    base::id::{HostName, MemberName, NodeName},
    etcd::verdict::Judgement,
    inventory::address::{self, NoMachine},
    node::{evidence::Node, verdict::NodeState},
};

/// The label of the nodes that run etcd in RKE2 and k3s. They need not be control plane nodes.
const ETCD_ROLE_LABEL: &str = "node-role.kubernetes.io/etcd";

/// A machine, known by its host, its node or both.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'a> {
    host: Option<&'a str>,
    node: Option<&'a Node>,
}

impl<'a> Place<'a> {
    pub(crate) fn of_node(state: &'a NodeState) -> Self {
        Self { host: state.host.as_ref().map(HostName::as_str), node: Some(&state.node) }
    }

    /// Whether its node is labelled as running etcd.
    pub(crate) fn has_etcd_role(self) -> bool {
        let labels = self.node.and_then(|node| node.labels.as_ref());
        labels.is_some_and(|labels| labels.get(ETCD_ROLE_LABEL).is_some())
    }
}

/// The voters that stop if a machine goes down.
#[derive(Debug)]
pub(crate) struct LocalVoters<'j> {
    pub(crate) names: Vec<&'j MemberName>,
    /// Whether no voter is known to run there, but the node's role suggests one. `names` then has at most one voter
    /// that is not known to be elsewhere, preferably one that follows the leader.
    pub(crate) is_assumed: bool,
}

impl<'a> Machines<'a> {
    pub(crate) fn place_of(self, host: &'a str) -> Place<'a> {
        Place { host: Some(host), node: self.node_of(host).map(|(_, state)| &*state.node) }
    }

    /// A member's peer URL. One that is not probed is named by it.
    fn peer_of<'n>(self, name: &'n MemberName) -> &'n str
    where
        'a: 'n,
    {
        self.cluster.member(name.as_str()).map_or(name.as_str(), |member| &member.peer)
    }

    /// The addresses that a machine's node reports, and the one that the inventory gives its host.
    fn addresses_of<'p>(self, place: Place<'p>) -> Vec<&'p str>
    where
        'a: 'p,
    {
        let listed = place.host.and_then(|host| self.cluster.hosts.get(host)?.address.as_deref());
        let reported = place.node.into_iter().flat_map(|node| &node.addresses);
        reported.map(|address| &**address).chain(listed).collect()
    }

    /// Whether a member runs on a machine, or may because the machine shares its address with another.
    fn runs_member(self, place: Place<'_>, name: &MemberName) -> bool {
        let member = self.cluster.member(name.as_str());
        member.is_some_and(|member| place.host == Some(member.host.as_str()))
            || address::is_peer_at(self.peer_of(name), self.addresses_of(place))
    }

    /// The node that a member runs on: that of its host, or else the only one with its address.
    pub(crate) fn node_of_member(self, name: &MemberName) -> Result<&'a NodeName, NoMachine> {
        let host = self.cluster.member(name.as_str()).map(|member| member.host.as_str());
        if let Some((node, _)) = host.and_then(|host| self.node_of(host)) {
            return Ok(node);
        }
        let nodes = self.nodes.into_iter().flat_map(|all| &all.nodes);
        let nodes = nodes.map(|(node, state)| (node, self.addresses_of(Place::of_node(state))));
        address::machine_of(self.peer_of(name), nodes)
    }

    /// Whether a machine runs a member of the inventory, or is labelled as running one.
    pub(crate) fn runs_etcd(self, place: Place<'_>) -> bool {
        let mut members = self.cluster.etcd.members.iter();
        place.has_etcd_role() || members.any(|member| self.runs_member(place, &member.name))
    }

    /// The voters that run on a machine, or may.
    pub(crate) fn voters_at<'j>(self, place: Place<'_>, etcd: &'j Judgement) -> LocalVoters<'j> {
        let names: Vec<_> = etcd.voters.iter().filter(|it| self.runs_member(place, it)).collect();
        let has_role = place.has_etcd_role() || place.node.is_some_and(|node| node.control_plane);
        if !names.is_empty() || !has_role {
            return LocalVoters { names, is_assumed: false };
        }
        let is_listed = |host: &str| self.cluster.hosts.contains_key(host);
        let is_elsewhere = |name: &MemberName| {
            let member_host = self.cluster.member(name.as_str()).map(|it| it.host.as_str());
            (member_host.is_some_and(is_listed) && place.host.is_some_and(is_listed))
                || self.node_of_member(name) != Err(NoMachine::Unmatched)
        };
        let importance = |name: &&MemberName| {
            etcd.members.get(*name).map(|it| (it.follows == Some(true), it.alive != Some(false)))
        };
        let assumed = etcd.voters.iter().filter(|name| !is_elsewhere(name)).max_by_key(importance);
        LocalVoters { names: assumed.into_iter().collect(), is_assumed: true }
    }
}
