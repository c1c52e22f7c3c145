//! Finds the etcd members that run on a node or a host.
//!
//! The inventory may name a member's host. Otherwise the address in its peer URL decides. A node whose role suggests
//! etcd, and that matches no member, may run any voter that is not known to be elsewhere.

use std::net::IpAddr;

use super::machines::Machines;
use crate::{
    base::id::{HostName, MemberName},
    etcd::verdict::Judgement,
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

    /// Whether a member is known to run on a machine.
    pub(crate) fn runs_member(self, place: Place<'_>, name: &MemberName) -> bool {
        let member = self.cluster.member(name.as_str());
        if member.is_some_and(|member| place.host == Some(member.host.as_str())) {
            return true;
        }
        // A member outside the inventory is named by its peer URL.
        let peer = member.map_or(name.as_str(), |member| &member.peer);
        let Some(peer) = remote_address(peer) else { return false };
        let listed = place.host.and_then(|host| self.cluster.hosts.get(host)?.address.as_deref());
        let reported = place.node.into_iter().flat_map(|node| &node.addresses);
        reported.map(|address| &**address).chain(listed).any(|own| is_same_address(own, peer))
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
            let mut nodes = self.nodes.into_iter().flat_map(|all| all.nodes.values());
            (member_host.is_some_and(is_listed) && place.host.is_some_and(is_listed))
                || nodes.any(|other| self.runs_member(Place::of_node(other), name))
        };
        let importance = |name: &&MemberName| {
            etcd.members.get(*name).map(|it| (it.follows == Some(true), it.alive != Some(false)))
        };
        let assumed = etcd.voters.iter().filter(|name| !is_elsewhere(name)).max_by_key(importance);
        LocalVoters { names: assumed.into_iter().collect(), is_assumed: true }
    }
}

/// The host name or IP address in a URL, unless it is one that every machine has.
fn remote_address(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.split('/').next()?;
    let address = authority.rsplit_once(':').map_or(authority, |(address, _)| address);
    let address = address.trim_matches(['[', ']']);
    let is_local = address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
    (!is_local && address != "localhost").then_some(address)
}

fn is_same_address(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || one.parse().is_ok_and(|ip: IpAddr| other.parse() == Ok(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_url_matches_a_node_address() {
        for (peer, address, expected) in [
            ("https://10.0.0.1:2380", "10.0.0.1", true),
            ("https://10.0.0.11:2380", "10.0.0.1", false),
            ("https://[fd00:0::1]:2380/", "fd00::1", true),
            ("https://N1.example:2380", "n1.example", true),
            ("http://127.0.0.1:2380", "127.0.0.1", false),
        ] {
            let is_match = remote_address(peer).is_some_and(|it| is_same_address(address, it));
            assert_eq!(is_match, expected, "{peer}");
        }
    }
}
