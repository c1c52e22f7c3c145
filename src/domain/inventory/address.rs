//! Matches etcd members to machines, by the address in their peer URLs.
//!
//! A check that protects a member asks [`is_peer_at`], and so counts every machine that may run it. Anything that acts
//! on a member asks [`machine_of`], which gives a machine only if no other matches.

use std::{fmt::Display, net::IpAddr};

use crate::base::text;

/// Why a member has no machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoMachine {
    /// No machine has its address.
    Unmatched,
    /// These machines all have its address.
    Ambiguous(String),
}

/// The name of the one machine that has the address of `peer`.
pub fn machine_of<'a, Name: Display, Addresses: IntoIterator<Item = &'a str>>(
    peer: &str,
    machines: impl IntoIterator<Item = (Name, Addresses)>,
) -> Result<Name, NoMachine> {
    let matching = machines.into_iter();
    let mut matching: Vec<Name> =
        matching.filter_map(|(name, own)| is_peer_at(peer, own).then_some(name)).collect();
    if matching.len() > 1 {
        return Err(NoMachine::Ambiguous(text::list(&matching)));
    }
    matching.pop().ok_or(NoMachine::Unmatched)
}

/// Whether a peer URL points to one of a machine's addresses.
pub fn is_peer_at<'a>(peer: &str, addresses: impl IntoIterator<Item = &'a str>) -> bool {
    let Some(peer) = remote_address(peer) else { return false };
    addresses.into_iter().any(|own| {
        own.eq_ignore_ascii_case(peer) || own.parse().is_ok_and(|ip: IpAddr| peer.parse() == Ok(ip))
    })
}

/// The host name or IP address in a URL, unless it is one that every machine has.
pub(super) fn remote_address(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.split('/').next()?;
    let address = authority.rsplit_once(':').map_or(authority, |(address, _)| address);
    let address = address.trim_matches(['[', ']']);
    let is_local = address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified());
    (!is_local && address != "localhost").then_some(address)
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
            assert_eq!(is_peer_at(peer, [address]), expected, "{peer}");
        }
    }

    #[test]
    fn shared_address_gives_no_machine() {
        let machines = [("a", ["10.0.0.1"]), ("b", ["10.0.0.2"]), ("c", ["10.0.0.2"])];
        let of = |address: &str| machine_of(&format!("https://{address}:2380"), machines);
        assert_eq!(of("10.0.0.1"), Ok("a"));
        assert_eq!(of("10.0.0.2"), Err(NoMachine::Ambiguous("b and c".into())));
        assert_eq!(of("10.0.0.3"), Err(NoMachine::Unmatched));
    }
}
