//! Creates hosts for the nodes that the inventory does not list, from the template in `kubernetes.nodes`.
//!
//! A discovered host has its node's name. A kubelet can report any address, so only an IP address is used, and only if
//! no listed host has it.

use std::net::IpAddr;

use super::evidence::Node;
use crate::inventory::{Cluster, Host, Transport};

/// The placeholder for the node's name in the template's command.
pub const NAME_PLACEHOLDER: &str = "${node}";
/// The placeholder for the node's IP address in the template's command.
pub const ADDRESS_PLACEHOLDER: &str = "${address}";
/// The label whose value `false` declares that a node has no power controller.
pub const POWER_LABEL: &str = "quorate.dev/power";

/// Whether the host template in `kubernetes.nodes` applies to a node. It never applies to control plane nodes: they may
/// run etcd voters, so the inventory must list them.
pub fn host_template_applies(cluster: &Cluster, name: &str, node: &Node) -> bool {
    let Some(template) = &cluster.node_template else { return false };
    let is_listed = cluster.hosts.iter().any(|(listed, host)| {
        listed.as_str() == name
            || node.addresses.iter().any(|address| host.address.as_deref() == Some(address))
    });
    let needs_address = match &template.transport {
        Transport::Agent(argv) | Transport::Push(argv) | Transport::Pod(argv) => {
            argv.iter().any(|argument| argument.contains(ADDRESS_PLACEHOLDER))
        }
        Transport::Local | Transport::Inbound(_) => return false,
    };
    let is_reachable = node.can_run_agent && (!needs_address || first_ip_address(node).is_some());
    if node.is_locked_down && !cluster.has_node_power() {
        return false; // Its host has no transport, so it would serve only for fencing.
    }
    (is_reachable || template.transport == Transport::NONE) && !node.control_plane && !is_listed
}

/// The host of a node, if the template applies to it.
pub fn host_from_template(cluster: &Cluster, name: &str, node: &Node) -> Option<Host> {
    let mut host = cluster
        .node_template
        .as_deref()
        .filter(|_| host_template_applies(cluster, name, node))?
        .clone();
    let power = cluster.node_power.get(name).or(host.power.as_deref());
    let power = power.filter(|_| !declares_no_controller(node));
    host.power =
        power.and_then(|power| power.for_node(name, node.provider_id.as_deref())).map(Box::new);
    if node.is_locked_down {
        host.transport = Transport::NONE;
    }
    host.address = first_ip_address(node).map(|address| address.to_string());
    if let Transport::Agent(argv) | Transport::Push(argv) | Transport::Pod(argv) =
        &mut host.transport
    {
        let address = host.address.as_deref().unwrap_or_default();
        for argument in argv {
            *argument =
                argument.replace(ADDRESS_PLACEHOLDER, address).replace(NAME_PLACEHOLDER, name);
        }
    }
    Some(host)
}

/// Whether a node's label exempts it from the template's `power`.
pub fn declares_no_controller(node: &Node) -> bool {
    node.labels.as_ref().and_then(|labels| labels.get(POWER_LABEL)) == Some("false")
}

fn first_ip_address(node: &Node) -> Option<IpAddr> {
    node.addresses.iter().find_map(|address| address.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{inventory::sample, node::verdict::fixtures::ready_node};

    fn discovered_transport(name: &str, node: &Node) -> Option<Transport> {
        let mut cluster = sample::cluster(["m1"]);
        let listed =
            Host { address: Some("192.0.2.1".into()), ..Host::with_transport(Transport::Local) };
        cluster.hosts.insert("listed".into(), listed);
        let template = Transport::Agent(vec![NAME_PLACEHOLDER.into(), ADDRESS_PLACEHOLDER.into()]);
        cluster.node_template = Some(Box::new(Host::with_transport(template)));
        host_from_template(&cluster, name, node).map(|host| host.transport)
    }

    fn node_with_addresses(addresses: &[&str]) -> Node {
        Node {
            addresses: addresses.iter().map(|&address| address.into()).collect(),
            ..ready_node()
        }
    }

    #[test]
    fn command_accepts_only_ip_addresses() {
        let expected = Transport::Agent(vec!["n1".into(), "192.0.2.7".into()]);
        assert_eq!(
            discovered_transport("n1", &node_with_addresses(&["-oProxyCommand=x", "192.0.2.7"])),
            Some(expected)
        );
        assert_eq!(
            discovered_transport("n1", &node_with_addresses(&["n1.example", "$(id)"])),
            None
        );
    }

    #[test]
    fn skips_listed_hosts_and_control_planes() {
        assert_eq!(discovered_transport("n1", &node_with_addresses(&["192.0.2.1"])), None);
        assert_eq!(discovered_transport("listed", &node_with_addresses(&["192.0.2.7"])), None);
        assert_eq!(
            discovered_transport(
                "n1",
                &Node { control_plane: true, ..node_with_addresses(&["192.0.2.7"]) }
            ),
            None
        );
    }
}
