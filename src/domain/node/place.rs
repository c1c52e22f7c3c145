//! Maps nodes to inventory hosts: by machine ID, then by provider ID, then by address.
//!
//! Machines cloned from one image may share a machine ID, and the machine ID of a host that was never reached is
//! unknown. In both cases, the next identifier is used. A node without any unique identifier has no host.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::evidence::Nodes;
use crate::base::id::{HostName, NodeName};

/// A host's identifiers: its name, the machine ID that it reported, and its configured address and provider ID.
pub type HostIdentifiers<'a> = (&'a HostName, Option<Uuid>, Option<&'a str>, Option<&'a str>);

/// The host of each node that has one.
pub fn match_nodes_to_hosts<'a>(
    nodes: &Nodes,
    hosts: impl Iterator<Item = HostIdentifiers<'a>> + Clone,
) -> BTreeMap<NodeName, HostName> {
    let host_by_machine_id =
        index_unique(hosts.clone().filter_map(|(name, machine, ..)| Some((machine?, name))));
    let host_by_provider_id =
        index_unique(hosts.clone().filter_map(|(name, .., id)| Some((id?, name))));
    let node_by_provider_id = index_unique(
        nodes.iter().filter_map(|(name, node)| Some((node.provider_id.as_deref()?, name))),
    );
    let host_by_address =
        index_unique(hosts.filter_map(|(name, _, address, _)| Some((address?, name))));
    let node_by_machine_id =
        index_unique(nodes.iter().filter_map(|(name, node)| Some((node.machine_id?, name))));
    // Match by an address only if exactly one node has it: a machine that rejoined under a new name shares its address
    // with its old node object.
    let pairs = nodes
        .iter()
        .flat_map(|(name, node)| node.addresses.iter().map(move |address| (&**address, name)));
    let node_by_address = index_unique(pairs.collect::<BTreeSet<_>>().into_iter());
    let by_machine = |name: &NodeName| {
        let machine = nodes
            .get(name)?
            .machine_id
            .filter(|machine| node_by_machine_id.get(machine) == Some(&Some(name)));
        *host_by_machine_id.get(&machine?)?
    };
    let found = nodes.iter().filter_map(|(name, node)| {
        let id = node
            .provider_id
            .as_deref()
            .filter(|id| node_by_provider_id.get(id) == Some(&Some(name)));
        let by_provider = id.and_then(|id| *host_by_provider_id.get(id)?);
        let unique_addresses = node
            .addresses
            .iter()
            .filter(|address| node_by_address.get(&***address) == Some(&Some(name)));
        let mut by_address =
            unique_addresses.filter_map(|address| *host_by_address.get(&**address)?);
        Some((
            name.clone(),
            by_machine(name).or(by_provider).or_else(|| by_address.next())?.clone(),
        ))
    });
    let mut found: BTreeMap<NodeName, HostName> = found.collect();
    // A kubelet can report any address. If several nodes map to one host, keep only a match by machine ID.
    let claimed_hosts = nodes.iter().filter_map(|(name, node)| {
        let host = found.get(name).or_else(|| *host_by_machine_id.get(&node.machine_id?)?)?;
        Some((host.clone(), ()))
    });
    let claimed_hosts = index_unique(claimed_hosts);
    found.retain(|name, host| {
        by_machine(name).is_some() || claimed_hosts.get(host) == Some(&Some(()))
    });
    found
}

/// Maps each key to its value, or to `None` if the key occurs more than once.
fn index_unique<K: Ord, V>(pairs: impl Iterator<Item = (K, V)>) -> BTreeMap<K, Option<V>> {
    let mut all = BTreeMap::new();
    for (key, value) in pairs {
        all.entry(key).and_modify(|only| *only = None).or_insert(Some(value));
    }
    all
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::node::verdict::fixtures::ready_node;

    /// Checks that node `n1` maps to the host `at`. `n1` has the machine ID `machine` and the addresses 10.0.0.1 and
    /// `fd00::1`. A second node, `n2`, has the machine ID 2.
    #[track_caller]
    fn check_matched_host(
        machine: Option<u128>,
        hosts: &[(&str, Option<u128>, Option<&str>)],
        at: Option<&str>,
    ) {
        let node = |machine: Option<u128>, addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| Arc::from(*address)).collect();
            Arc::new(super::super::evidence::Node {
                machine_id: machine.map(Uuid::from_u128),
                addresses,
                ..ready_node()
            })
        };
        let nodes: Nodes = [
            ("n1".into(), node(machine, &["10.0.0.1", "fd00::1"])),
            ("n2".into(), node(Some(2), &["10.0.0.2"])),
        ]
        .into_iter()
        .collect();
        let names: Vec<HostName> = hosts.iter().map(|(name, ..)| (*name).into()).collect();
        let known = names.iter().zip(hosts);
        let known = known.map(|(name, (_, id, at))| (name, id.map(Uuid::from_u128), *at, None));
        let found = match_nodes_to_hosts(&nodes, known);
        assert_eq!(found.get("n1").map(HostName::as_str), at, "{machine:?} {hosts:?}");
    }

    /// Node `n1` reports the address of a host whose machine ID belongs to `n2`.
    #[test]
    fn node_cannot_claim_another_nodes_host() {
        check_matched_host(Some(2), &[("b", Some(2), Some("10.0.0.1"))], None);
        check_matched_host(None, &[("b", Some(2), Some("10.0.0.1"))], None);
    }

    #[test]
    fn prefers_machine_then_provider_then_address() {
        let node = super::super::evidence::Node {
            machine_id: Some(Uuid::from_u128(1)),
            provider_id: Some("lab://n1".into()),
            addresses: vec!["10.0.0.1".into()],
            ..ready_node()
        };
        let nodes: Nodes = [("n1".into(), Arc::new(node))].into_iter().collect();
        let names = ["machine", "provider", "address"].map(HostName::from);
        let hosts = [
            (&names[0], Some(Uuid::from_u128(1)), None, None),
            (&names[1], None, None, Some("lab://n1")),
            (&names[2], None, Some("10.0.0.1"), None),
        ];
        for (first, name) in names.iter().enumerate() {
            assert_eq!(
                match_nodes_to_hosts(&nodes, hosts[first..].iter().copied()).get("n1"),
                Some(name)
            );
        }
    }

    #[test]
    fn shared_address_matches_no_node() {
        let node = || {
            Arc::new(super::super::evidence::Node {
                addresses: vec!["10.0.0.1".into(), "10.0.0.1".into()],
                ..ready_node()
            })
        };
        let host = HostName::from("a");
        let hosts = || [(&host, None, Some("10.0.0.1"), None)].into_iter();
        let one: Nodes = [("n1".into(), node())].into_iter().collect();
        assert_eq!(match_nodes_to_hosts(&one, hosts()).len(), 1);
        let two: Nodes = [("n1".into(), node()), ("n2".into(), node())].into_iter().collect();
        assert_eq!(match_nodes_to_hosts(&two, hosts()), BTreeMap::new());
    }

    #[test]
    fn matches_by_machine_then_address() {
        let (one, other) = (Some("10.0.0.1"), Some("10.0.0.2"));
        check_matched_host(Some(1), &[("a", Some(1), None)], Some("a"));
        check_matched_host(Some(1), &[("a", Some(1), other), ("b", None, one)], Some("a"));
        check_matched_host(Some(1), &[("a", None, Some("fd00::1"))], Some("a"));
        check_matched_host(None, &[("a", Some(1), one)], Some("a"));
        check_matched_host(Some(1), &[("a", Some(3), Some("10.0.0.3"))], None);
        // Two hosts, then two nodes, share a machine ID because they were cloned from one image.
        check_matched_host(Some(1), &[("a", Some(1), one), ("b", Some(1), other)], Some("a"));
        check_matched_host(Some(2), &[("a", Some(2), other), ("b", None, one)], Some("b"));
        // Two hosts have the same address.
        check_matched_host(None, &[("a", None, one), ("b", None, one)], None);
    }
}
