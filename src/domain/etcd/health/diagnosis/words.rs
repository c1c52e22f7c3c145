//! The texts of a diagnosis. Each states a fault and then its remedy.

use std::{collections::BTreeSet, time::Duration};

use super::pairs::ConnectionGroup;
use crate::{
    base::{
        id::MemberName,
        text,
        time::{Time, format_duration},
    },
    etcd::probe::host_report::PeerConnectFailure,
    inventory::Cluster,
};

/// The advice for when no finding explains the missing leader.
pub(super) const NO_CAUSE_ADVICE: &str = "Next, check the load on the hosts, and search the etcd logs for \"rejected \
    connection\", \"cluster ID mismatch\" and \"took too long\". Make sure that --heartbeat-interval and \
    --election-timeout are the same on all members. If the fault is intermittent, run this diagnosis again while it \
    occurs.";

/// Joins names as `a, b and c`.
pub(super) fn join_names(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match (names.pop(), names.as_slice()) {
        (None, _) => String::new(),
        (Some(last), []) => last,
        (Some(last), others) => format!("{} and {last}", others.join(", ")),
    }
}

/// Formats a clock offset, such as `5m ahead`.
pub(super) fn format_clock_offset(ahead_ms: i64) -> String {
    let seconds = ahead_ms.unsigned_abs() / 1_000;
    let precision = match seconds {
        0..600 => 1,
        600..86_400 => 60,
        86_400.. => 3_600,
    };
    let span =
        format_duration(Duration::from_secs((seconds + precision / 2) / precision * precision));
    let side = if ahead_ms < 0 { "behind" } else { "ahead" };
    format!("{span} {side}")
}

/// Lists members as `name (host:port)`, from their peer URLs.
fn format_peer_addresses(cluster: &Cluster, names: &[MemberName]) -> String {
    join_names(names.iter().map(|name| {
        let peer = cluster.member(name.as_str()).map_or("?", |member| member.peer.as_str());
        let address = peer.split_once("://").map_or(peer, |(_, address)| address);
        format!("{name} ({})", address.trim_end_matches('/'))
    }))
}

fn do_or_does_not(names: &[MemberName]) -> &'static str {
    if names.len() == 1 { "does not" } else { "do not" }
}

/// Describes failed connections. `is_reverse_open` means that all of them work in the reverse direction.
pub(super) fn describe_failed_connections(
    cluster: &Cluster,
    failure: PeerConnectFailure,
    group: &ConnectionGroup,
    is_reverse_open: bool,
) -> String {
    if failure == PeerConnectFailure::Unresolved {
        return describe_unresolved_hosts(cluster, group);
    }
    let what = match group {
        ConnectionGroup::All => "No member can reach the peer port of any other member".into(),
        ConnectionGroup::Between(one, others) => format!(
            "Connections fail in both directions between the peer ports of {} and {}",
            format_peer_addresses(cluster, std::slice::from_ref(one)),
            format_peer_addresses(cluster, others)
        ),
        ConnectionGroup::Towards(from, to) => {
            let (who, addresses) = (join_names(from), format_peer_addresses(cluster, to));
            let reverse_note =
                if is_reverse_open { ", although the reverse direction works" } else { "" };
            format!(
                "{who} {} reach the peer port of {addresses}{reverse_note}",
                do_or_does_not(from)
            )
        }
    };
    let why = match failure {
        PeerConnectFailure::Unresolved | PeerConnectFailure::Dropped => {
            "the connection timed out. A firewall may be dropping packets, or a route may be missing. Check \
             `nft list ruleset`, `iptables -S` and `ip route` on both hosts."
        }
        PeerConnectFailure::Refused => {
            "the connection is refused. Either nothing listens on that address or a firewall rejects it. Check \
             --listen-peer-urls and `ss -ltn` on the target host."
        }
        PeerConnectFailure::Unrouted => {
            "there is no route. Check `ip route` and `ip addr` on both hosts."
        }
        PeerConnectFailure::Unresponsive => {
            "the connection is accepted, but there is no response. A proxy may be intercepting it, or the target host \
             may be overloaded. Check the load on that host."
        }
        PeerConnectFailure::WrongProtocol => {
            "the listener does not use the protocol of the peer URL. Compare http:// and https:// in \
             --listen-peer-urls and in the members' peer URLs."
        }
    };
    format!("{what}: {why}")
}

/// Describes peer hostnames that do not resolve.
fn describe_unresolved_hosts(cluster: &Cluster, group: &ConnectionGroup) -> String {
    let all = || cluster.etcd.members.iter().map(|member| member.name.clone()).collect();
    let (from, to): (Vec<_>, Vec<_>) = match group {
        ConnectionGroup::All => (all(), all()),
        ConnectionGroup::Between(one, others) => {
            let both: Vec<_> = std::iter::once(one).chain(others).cloned().collect();
            (both.clone(), both)
        }
        ConnectionGroup::Towards(from, to) => (from.clone(), to.clone()),
    };
    let host = |name: &MemberName| Some(cluster.member(name.as_str())?.host.to_string());
    let hosts: BTreeSet<String> = from.iter().filter_map(host).collect();
    format!(
        "The hostname in the peer URL of {} does not resolve on {}. Add it to DNS or /etc/hosts, and test it with \
         `getent hosts NAME`.",
        format_peer_addresses(cluster, &to),
        join_names(hosts)
    )
}

/// Builds a phrase about a certificate's validity, such as "expired at TIME": `problem`, then `time_prefix` and the
/// time. Returns only `problem` if the time is unknown.
pub(super) fn describe_invalid_dates(problem: &str, time_prefix: &str, at: Option<Time>) -> String {
    at.map_or_else(
        || problem.to_owned(),
        |at| format!("{problem} {time_prefix} {}", text::time(at)),
    )
}

/// Advises renewing the peer certificates of `owners`.
pub(super) fn advise_renewal(owners: &str, problem: &str, files: &[String]) -> String {
    let files = if files.is_empty() { "it".to_owned() } else { files.join(", ") };
    format!(
        "The peer certificate of {owners} {problem}. Renew {files}. etcd reloads the certificate on the next \
         connection, without a restart."
    )
}

/// Describes a skewed clock that makes a host reject valid certificates.
pub(super) fn describe_harmful_skew(host: &str, ahead_ms: i64, owners: &str) -> String {
    format!(
        "The clock of {host} is {}, so that host rejects the valid peer certificate of {owners}. Correct the clock \
         with `timedatectl` or `chronyc makestep`.",
        format_clock_offset(ahead_ms)
    )
}

/// Describes a skewed clock that does not prevent an election.
pub(super) fn describe_harmless_skew(machine: &str, ahead_ms: i64) -> String {
    format!(
        "The clock of {machine} is {}. This does not prevent an election, but affects certificate checks and log \
         timestamps.",
        format_clock_offset(ahead_ms)
    )
}

/// Describes an expired CA certificate.
pub(super) fn describe_expired_ca(until: Time, file: &str, hosts: &str) -> String {
    format!(
        "The peer CA certificate expired at {}, so all certificates that it signed are rejected. Create a new CA, \
         reissue the peer certificates and install both on all hosts ({file} on {hosts}). Then restart the members, \
         because etcd loads the CA only at startup.",
        text::time(until)
    )
}

/// Describes certificates from an untrusted issuer.
pub(super) fn describe_untrusted_issuer(group: &ConnectionGroup) -> String {
    let what = match group {
        ConnectionGroup::All => "No member trusts the peer certificate of any other member".into(),
        ConnectionGroup::Between(one, others) => {
            format!(
                "{one} does not trust the peer certificate of {}, and vice versa",
                join_names(others)
            )
        }
        ConnectionGroup::Towards(from, to) => {
            format!(
                "{} {} trust the peer certificate of {}",
                join_names(from),
                do_or_does_not(from),
                join_names(to)
            )
        }
    };
    format!(
        "{what}: the issuer is not in --peer-trusted-ca-file. Reissue the certificates from the shared CA (no restart \
         needed), or add the issuer to that file and restart the members."
    )
}

/// Describes certificates that are rejected without a reason.
pub(super) fn describe_unexplained_rejection(group: &ConnectionGroup) -> String {
    let (rejecters, owners) = match group {
        ConnectionGroup::All => ("every member".to_owned(), "every other member".to_owned()),
        ConnectionGroup::Between(one, others) => {
            (format!("{one}, and vice versa"), join_names(others))
        }
        ConnectionGroup::Towards(from, to) => (join_names(from), join_names(to)),
    };
    format!(
        "The peer certificate of {owners} is rejected by {rejecters}. Search the etcd log for \"rejected connection\" \
         to see why. Usually the certificate does not include the connection's source address, lacks extendedKeyUsage \
         clientAuth, or does not match --peer-cert-allowed-cn."
    )
}

/// Describes certificates that lack their member's address.
pub(super) fn describe_address_mismatch(cluster: &Cluster, group: &ConnectionGroup) -> String {
    let what = match group {
        ConnectionGroup::All => "No peer certificate includes the address of its member".into(),
        ConnectionGroup::Between(one, others) => format!(
            "The peer certificates of {} and {} do not include their addresses",
            format_peer_addresses(cluster, std::slice::from_ref(one)),
            format_peer_addresses(cluster, others)
        ),
        ConnectionGroup::Towards(_, to) => {
            format!(
                "The peer certificate of {} does not include that address",
                format_peer_addresses(cluster, to)
            )
        }
    };
    format!(
        "{what}, so peer connections are rejected. Reissue the certificate with the address as a subject alternative \
         name (SAN). To list the current names, run `openssl x509 -noout -ext subjectAltName -in FILE`."
    )
}

/// Describes connections that are slow to open.
pub(super) fn describe_slow_connections(group: &ConnectionGroup) -> String {
    let what = match group {
        ConnectionGroup::All => "Connections between all members".into(),
        ConnectionGroup::Between(one, others) => {
            format!("Connections between {one} and {}", join_names(others))
        }
        ConnectionGroup::Towards(from, to) => {
            format!("Connections from {} to {}", join_names(from), join_names(to))
        }
    };
    format!(
        "{what} take 500ms or more to open, and the default election timeout is 1s. The network is slow or is losing \
         packets. Check `ip -s link` on the hosts."
    )
}
