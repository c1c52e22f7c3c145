//! Sentences of a diagnosis: what is wrong, and after it what to do.

use std::{collections::BTreeSet, time::Duration};

use super::pairs::Group;
use crate::{
    base::{
        id::MemberName,
        time::{Time, format_duration},
    },
    etcd::probe::host_report::Closed,
    inventory::Cluster,
};

/// Where to look when what was found explains nothing.
pub(super) const NEXT: &str = "look next at what etcd says (\"rejected connection\", \"cluster ID mismatch\", \
    \"took too long\"), at the load of the hosts, and at --heartbeat-interval and --election-timeout, which have \
    to be the same everywhere; a fault that comes and goes is seen only while it lasts: run this again then";

/// `a, b and c`.
pub(super) fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match (names.pop(), names.as_slice()) {
        (None, _) => String::new(),
        (Some(last), []) => last,
        (Some(last), others) => format!("{} and {last}", others.join(", ")),
    }
}

/// How far a clock is off.
pub(super) fn off(ahead_ms: i64) -> String {
    let seconds = ahead_ms.unsigned_abs() / 1_000;
    let exact = match seconds {
        0..600 => 1,
        600..86_400 => 60,
        86_400.. => 3_600,
    };
    let span = format_duration(Duration::from_secs((seconds + exact / 2) / exact * exact));
    let side = if ahead_ms < 0 { "behind" } else { "ahead" };
    format!("{span} {side}")
}

/// Peer URLs without their scheme, after the members' names.
fn places(cluster: &Cluster, names: &[MemberName]) -> String {
    list(names.iter().map(|name| {
        let peer = cluster.member(name.as_str()).map_or("?", |member| member.peer.as_str());
        let place = peer.split_once("://").map_or(peer, |(_, place)| place);
        format!("{name} ({})", place.trim_end_matches('/'))
    }))
}

fn do_not(names: &[MemberName]) -> &'static str {
    if names.len() == 1 { "does not" } else { "do not" }
}

/// Connections that nobody answers. `back`: whether all of the other direction are open.
pub(super) fn closed(cluster: &Cluster, how: Closed, group: &Group, back: bool) -> String {
    if how == Closed::Unresolved {
        return unresolved(cluster, group);
    }
    let what = match group {
        Group::All => "no member gets through to the peer port of any other".into(),
        Group::Between(one, others) => format!(
            "nothing gets through between the peer ports of {} and {}, in either direction",
            places(cluster, std::slice::from_ref(one)),
            places(cluster, others)
        ),
        Group::Towards(from, to) => {
            let (who, places) = (list(from), places(cluster, to));
            let back = if back { ", though the other way is open" } else { "" };
            format!("{who} {} get through to the peer port of {places}{back}", do_not(from))
        }
    };
    let why = match how {
        Closed::Unresolved | Closed::Dropped => {
            "no answer comes (timed out). A firewall drops it, or a route is missing: see `nft list ruleset`, \
             `iptables -S` and `ip route` on both hosts"
        }
        Closed::Refused => {
            "the connection is refused. Nobody listens at that address (--listen-peer-urls; `ss -ltn` there), or \
             a firewall rejects it"
        }
        Closed::Unrouted => "there is no route. See `ip route` and `ip addr` on both hosts",
        Closed::Silent => {
            "the connection is taken, and nobody says anything. Something between them answers in the member's \
             place, or its host has no time for it: see the load there"
        }
        Closed::Foreign => {
            "who answers there does not speak what the peer URL says. Compare http:// and https:// in \
             --listen-peer-urls and in the members' peer URLs"
        }
    };
    format!("{what}: {why}")
}

/// Names that lead nowhere.
fn unresolved(cluster: &Cluster, group: &Group) -> String {
    let all = || cluster.etcd.members.iter().map(|member| member.name.clone()).collect();
    let (from, to): (Vec<_>, Vec<_>) = match group {
        Group::All => (all(), all()),
        Group::Between(one, others) => {
            let both: Vec<_> = std::iter::once(one).chain(others).cloned().collect();
            (both.clone(), both)
        }
        Group::Towards(from, to) => (from.clone(), to.clone()),
    };
    let host = |name: &MemberName| Some(cluster.member(name.as_str())?.host.to_string());
    let hosts: BTreeSet<String> = from.iter().filter_map(host).collect();
    format!(
        "the name in the peer URL of {} does not resolve on {}. Put it into DNS, or into /etc/hosts there; \
         `getent hosts NAME` tries it",
        places(cluster, &to),
        list(hosts)
    )
}

/// A certificate outside of its time.
pub(super) fn dated(what: &str, at: Option<Time>) -> String {
    at.map_or_else(|| what.to_owned(), |at| format!("{what} {at}"))
}

/// The certificates of these are outside of their time.
pub(super) fn renew(whose: &str, what: &str, files: &[String]) -> String {
    let files = if files.is_empty() { "it".to_owned() } else { files.join(", ") };
    format!(
        "the peer certificate of {whose} {what}. Renew {files}: etcd reads it with the next connection, without a \
         restart"
    )
}

/// A clock by which good certificates are bad.
pub(super) fn clock(host: &str, ahead_ms: i64, whose: &str) -> String {
    format!(
        "the clock of {host} is {}: by it the peer certificate of {whose} is not valid now, and it is. Set that clock \
         right: `timedatectl`, `chronyc makestep`",
        off(ahead_ms)
    )
}

/// A clock that is off and explains nothing.
pub(super) fn idle_clock(whose: &str, ahead_ms: i64) -> String {
    format!(
        "the clock of {whose} is {}: no cause, since no leader is elected by a clock; certificates are judged and \
         logs are dated by it",
        off(ahead_ms)
    )
}

/// An authority that is over.
pub(super) fn authority(until: Time, file: &str, hosts: &str) -> String {
    format!(
        "the authority of the peer certificates expired {until}, so nothing that it signed is taken. Make a new one, \
         sign the certificates anew, put both on all hosts ({file} on {hosts}), and restart the members: they read \
         an authority at their start only"
    )
}

/// Certificates whose signer is not known.
pub(super) fn distrusted(group: &Group) -> String {
    let what = match group {
        Group::All => "no member takes the peer certificate of any other".into(),
        Group::Between(one, others) => {
            format!("{one} and {} do not take each other's peer certificates", list(others))
        }
        Group::Towards(from, to) => {
            format!("{} {} take the peer certificate of {}", list(from), do_not(from), list(to))
        }
    };
    format!(
        "{what}: no authority in the other's --peer-trusted-ca-file signed them. Have them signed by the common \
         one (a certificate is read anew with each connection), or add the other authority to that file \
         (which is read at the start only)"
    )
}

/// Certificates that are refused without a word why.
pub(super) fn refused(group: &Group) -> String {
    let (who, whose) = match group {
        Group::All => ("each member".to_owned(), "any other".to_owned()),
        Group::Between(one, others) => (format!("{one} and {}", list(others)), "the other".into()),
        Group::Towards(from, to) => (list(from), list(to)),
    };
    format!(
        "{who} ends the connection of {whose} once it has seen the peer certificate, and does not say why: its log \
         does (\"rejected connection\"). Mostly the certificate does not name the address that the connection comes \
         from, or is none for clients (extendedKeyUsage clientAuth), or is not in --peer-cert-allowed-cn"
    )
}

/// Certificates that are not for the address of their member.
pub(super) fn misnamed(cluster: &Cluster, group: &Group) -> String {
    let what = match group {
        Group::All => "no peer certificate names the address of its member".into(),
        Group::Between(one, others) => format!(
            "the peer certificates of {} and {} do not name their addresses",
            places(cluster, std::slice::from_ref(one)),
            places(cluster, others)
        ),
        Group::Towards(_, to) => {
            format!("the peer certificate of {} does not name that address", places(cluster, to))
        }
    };
    format!(
        "{what}, so others do not take it. Issue it anew with the address among its names (SAN): `openssl x509 \
         -noout -ext subjectAltName -in FILE` shows those it has"
    )
}

/// Connections that stand late.
pub(super) fn slow(group: &Group) -> String {
    let what = match group {
        Group::All => "connections between all members".into(),
        Group::Between(one, others) => format!("connections between {one} and {}", list(others)),
        Group::Towards(from, to) => format!("connections from {} to {}", list(from), list(to)),
    };
    format!(
        "{what} take half a second or more to open: packets are lost, or the line is slow, and a leader is given \
         up after 1 s. See `ip -s link` on the hosts"
    )
}
