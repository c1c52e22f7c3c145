//! Resolves a Prometheus `instance` label to a host, without DNS.

use std::{collections::BTreeSet, net::IpAddr};

use crate::{base::id::HostName, cell::Cell, incident::backoff::Subject};

impl Cell {
    /// The host of an `about: host` subject, from its label `instance` or else its first label.
    pub(in crate::cell) fn host_of_subject(&self, subject: &Subject) -> Result<&HostName, String> {
        self.host_of_instance(instance_of(subject))
    }

    /// The inventory host that `instance` refers to, by the name or address of the host or of its Kubernetes node. A
    /// port is ignored. Fails unless exactly one host matches.
    pub(in crate::cell) fn host_of_instance(&self, instance: &str) -> Result<&HostName, String> {
        let (wanted, hosts) = (without_port(instance), &self.inventory().hosts);
        let named = hosts.keys().find(|name| name.as_str() == wanted);
        if let Some(host) = named.or_else(|| self.node(wanted)?.host.as_ref()) {
            return Ok(host);
        }
        let ip = wanted.parse::<IpAddr>().ok();
        let matches = |address: &str| {
            address.eq_ignore_ascii_case(wanted) || (ip.is_some() && address.parse().ok() == ip)
        };
        let listed = hosts.iter().filter(|(_, host)| host.address.as_deref().is_some_and(matches));
        let nodes = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let of_nodes = nodes
            .into_iter()
            .flat_map(|nodes| nodes.nodes.values())
            .filter(|state| state.node.addresses.iter().any(|address| matches(address)))
            .filter_map(|state| state.host.as_ref());
        let mut found: BTreeSet<_> = listed.map(|(name, _)| name).chain(of_nodes).collect();
        match (found.pop_first(), found.pop_first()) {
            (Some(host), None) => Ok(host),
            (Some(one), Some(other)) => Err(format!("{instance:?} matches both {one} and {other}")),
            (None, _) => Err(format!("no host has the name or address {wanted:?}")),
        }
    }
}

/// The name or address of the host that the subject of a `host` response refers to.
pub fn alerted_host(subject: &Subject) -> &str {
    without_port(instance_of(subject))
}

fn instance_of(subject: &Subject) -> &str {
    let named = subject.labels.iter().find(|(name, _)| name == "instance");
    named.or(subject.labels.first()).map_or("", |(_, value)| value)
}

fn without_port(instance: &str) -> &str {
    let host = match instance.rsplit_once(':') {
        Some((host, port))
            if port.parse::<u16>().is_ok() && instance.parse::<IpAddr>().is_err() =>
        {
            host
        }
        Some(_) | None => instance,
    };
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}
