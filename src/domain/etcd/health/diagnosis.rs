//! Explains why running members have no leader, from their hosts' reports.
//!
//! No decision depends on the diagnosis. An election needs one member that reaches a majority. Two members reach each
//! other if either can connect to the other, because a connection carries messages both ways. If some member still
//! reaches a majority, faults are reported, but not as the cause of the missing leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{
    pairs::{ConnectionGroup, MemberPair, group_connections},
    words::join_names,
};
use crate::{
    base::{id::MemberName, text, time::Time},
    etcd::probe::host_report::{
        CertificateRejection, HostReport, PeerConnectFailure, PeerConnectResult,
    },
    inventory::Cluster,
};

mod pairs;
#[cfg(test)]
mod tests;
mod words;

/// The latency that is reported as slow: half of etcd's default election timeout. A member that stalls this long once
/// will at times stall longer.
const SLOW_LATENCY_MS: u64 = 500;
/// The disk latency at which a member counts as stalled: etcd's default election timeout.
const STALLED_DISK_MS: u64 = 1_000;
/// The largest clock skew that is not reported. Up to this skew, log timestamps from different hosts are comparable.
const TOLERATED_SKEW_MS: u64 = 2_000;

/// The report from one member's host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimedHostReport {
    /// How far the host's clock is ahead of quorate's. Negative if it is behind.
    pub ahead_ms: i64,
    /// The host's readings of the member and its peer connections.
    pub report: HostReport,
}

/// The result of a diagnosis.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// Each fault with its remedy, the likeliest cause first.
    pub causes: Vec<String>,
    /// The full report, one finding per line, the most important first.
    pub page: String,
}

/// A fault: the number of peer connections that it breaks, and its description.
struct DiagnosedFault(usize, String);

/// Diagnoses a leaderless cluster. `reports` has each host's report, or why the host could not be queried.
pub fn diagnose(
    cluster: &Cluster,
    reports: &BTreeMap<MemberName, Result<TimedHostReport, String>>,
    now: Time,
) -> Diagnosis {
    let known = reports.iter().filter_map(|(name, reports)| Some((name, reports.as_ref().ok()?)));
    let known: BTreeMap<&MemberName, &TimedHostReport> = known.collect();
    let mut cluster = cluster.clone();
    for (name, url) in known.values().flat_map(|reports| &reports.report.peers) {
        let named = cluster.etcd.members.iter_mut().filter(|member| member.name == *name);
        named.for_each(|member| member.peer.clone_from(url));
    }
    let ours_ahead = -median_clock_offset(known.values().map(|reports| reports.ahead_ms).collect());
    let now = Time(now.0 - ours_ahead);
    let view = Diagnoser { cluster: &cluster, reports: known, now, own_clock_ahead_ms: ours_ahead };
    let (certificates, off) = view.certificate_faults();
    let all = [
        view.process_faults(),
        view.disk_faults(),
        certificates,
        view.connection_faults(),
        view.slow_connection_faults(),
    ];
    let mut all: Vec<DiagnosedFault> = all.into_iter().flatten().collect();
    all.sort_by_key(|cause| Reverse(cause.0));
    let causes: Vec<String> = all.into_iter().map(|cause| cause.1).collect();

    let can_elect = view.can_elect();
    let mut lines = match causes.split_first() {
        Some((first, rest)) => {
            let first = if can_elect {
                format!(
                    "Enough members can reach each other to elect a leader, but a fault was found. {first}"
                )
            } else {
                format!("No leader can be elected. {first}")
            };
            let rest = rest.iter().map(|cause| format!("Also: {cause}"));
            std::iter::once(first).chain(rest).collect()
        }
        None => vec![format!("No cause was found. {}", view.passed_checks_summary())],
    };
    if can_elect {
        lines.push(words::NO_CAUSE_ADVICE.into());
    }
    let silent = reports.iter().filter_map(|(name, reports)| Some((name, reports.as_ref().err()?)));
    lines.extend(silent.map(|(name, why)| {
        format!("Could not check the connections from {name}: {}", text::sentence(why))
    }));
    lines.extend(view.unchecked_certificate_notes());
    lines.extend(view.clock_skew_notes(&off));
    Diagnosis { causes, page: lines.join("\n") }
}

/// The median offset of the hosts' clocks from quorate's. With fewer than three hosts it is 0, so quorate's clock is
/// trusted.
fn median_clock_offset(mut ahead_ms: Vec<i64>) -> i64 {
    ahead_ms.sort_unstable();
    let middle = ahead_ms.get(ahead_ms.len() / 2).filter(|_| ahead_ms.len() > 2);
    middle.copied().unwrap_or_default()
}

struct Diagnoser<'a> {
    cluster: &'a Cluster,
    /// The reports of the hosts that could be queried, by member.
    reports: BTreeMap<&'a MemberName, &'a TimedHostReport>,
    /// The current time by the median clock.
    now: Time,
    /// How many milliseconds quorate's clock is ahead of the median.
    own_clock_ahead_ms: i64,
}

impl<'a> Diagnoser<'a> {
    fn member_names(&self) -> impl Iterator<Item = &'a MemberName> {
        self.cluster.etcd.members.iter().map(|member| &member.name)
    }

    fn host_reports(&self) -> impl Iterator<Item = (&'a MemberName, &'a HostReport)> {
        self.reports.iter().map(|(name, reports)| (*name, &reports.report))
    }

    fn peer_connections(&self) -> impl Iterator<Item = (MemberPair, &'a PeerConnectResult)> {
        self.host_reports().flat_map(|(from, seen)| {
            seen.peer_connections
                .iter()
                .map(|(to, connection)| ((from.clone(), to.clone()), connection))
        })
    }

    fn host_name(&self, name: &MemberName) -> &'a str {
        self.cluster.member(name.as_str()).map_or("its host", |member| member.host.as_str())
    }

    /// The number of peer connections of one member, counting both directions.
    fn connections_per_member(&self) -> usize {
        2 * self.cluster.etcd.members.len().saturating_sub(1)
    }

    /// True unless the member is known to be stopped, hung or stalled on its disk.
    fn appears_working(&self, name: &MemberName) -> bool {
        self.reports.get(name).is_none_or(|TimedHostReport { report: seen, .. }| {
            let halts = seen.write_ms.is_some_and(|ms| ms >= STALLED_DISK_MS);
            seen.runs != Some(false) && seen.hang_cause.is_none() && !halts
        })
    }

    fn process_faults(&self) -> Vec<DiagnosedFault> {
        let wrong = self.host_reports().filter_map(|(name, seen)| {
            let host = self.host_name(name);
            if let Some(why) = &seen.hang_cause {
                let text = format!("{name} hangs: {why}. Check its process and the kernel log on {host}.");
                return Some(DiagnosedFault(self.connections_per_member(), text));
            }
            if seen.is_blank && seen.runs == Some(false) {
                let text = format!(
                    "{name} is not running and has no data. Do not start it without its data. Mount its volume on \
                     {host}, or replace it once the other members have a leader."
                );
                return Some(DiagnosedFault(0, text)); // Ranked last: any other fault is quicker to fix.
            }
            let text = || {
                format!(
                    "{name} is not running. Start it with `quorate run etcd-start-members --cluster {} --reason '…'`.",
                    self.cluster.name
                )
            };
            (seen.runs == Some(false)).then(|| DiagnosedFault(self.connections_per_member(), text()))
        });
        wrong.collect()
    }

    fn disk_faults(&self) -> Vec<DiagnosedFault> {
        let slow = self.host_reports().filter_map(|(name, seen)| {
            let ms = seen.write_ms.filter(|ms| *ms >= SLOW_LATENCY_MS)?;
            Some(format!(
                "The disk of {name} takes {} for a small write. A member that waits for its disk misses heartbeats, \
                 and the default election timeout is 1s. Check the disk load with `iostat -x 1` on {}.",
                text::duration(Duration::from_millis(ms)),
                self.host_name(name)
            ))
        });
        slow.map(|text| DiagnosedFault(self.connections_per_member(), text)).collect()
    }

    /// The certificate rejections, keyed by the rejecting member and the certificate's owner.
    fn certificate_rejections(&self) -> BTreeMap<MemberPair, CertificateRejection> {
        let mut all = BTreeMap::new();
        for ((from, to), connection) in self.peer_connections() {
            match connection {
                // Both members may report the same rejection. The one that rejected the certificate knows the reason
                // best, so its report takes precedence.
                PeerConnectResult::Distrusts(doubt) => drop(all.insert((from, to), doubt.clone())),
                PeerConnectResult::Refused(doubt) => {
                    let doubt = self.refine_with_validity(&from, doubt);
                    all.entry((to, from)).or_insert(doubt);
                }
                PeerConnectResult::Open { .. }
                | PeerConnectResult::Closed(_)
                | PeerConnectResult::Untold(_) => {}
            }
        }
        all
    }

    /// Adds detail to a peer's rejection (`doubt`) of the certificate of member `whose`. The validity period that the
    /// member's own host reports shows whether the certificate has expired or is not valid yet.
    fn refine_with_validity(
        &self,
        whose: &MemberName,
        doubt: &CertificateRejection,
    ) -> CertificateRejection {
        let own = self.reports.get(whose).and_then(|reports| reports.report.certificate.as_ref());
        let Some(own) = own else { return doubt.clone() };
        match doubt {
            CertificateRejection::Expired(None) | CertificateRejection::Unsaid
                if self.now < own.from =>
            {
                CertificateRejection::NotYet(Some(own.from))
            }
            CertificateRejection::Unsaid if own.until <= self.now => {
                CertificateRejection::Expired(Some(own.until))
            }
            CertificateRejection::Expired(None) => CertificateRejection::Expired(Some(own.until)),
            CertificateRejection::Expired(_)
            | CertificateRejection::NotYet(_)
            | CertificateRejection::Issuer
            | CertificateRejection::Address
            | CertificateRejection::Unsaid => doubt.clone(),
        }
    }

    /// The certificate faults, and the members that reject valid certificates because their clocks are wrong.
    fn certificate_faults(&self) -> (Vec<DiagnosedFault>, BTreeSet<MemberName>) {
        let mut dated = BTreeMap::<String, BTreeSet<MemberName>>::new();
        let mut off = BTreeMap::<MemberName, BTreeSet<MemberName>>::new();
        let (mut issuers, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        let mut unexplained = BTreeSet::new();
        for ((who, whose), doubt) in self.certificate_rejections() {
            match doubt {
                CertificateRejection::Expired(Some(until)) if until > self.now => {
                    off.entry(who).or_default().insert(whose);
                }
                CertificateRejection::NotYet(Some(from)) if from <= self.now => {
                    off.entry(who).or_default().insert(whose);
                }
                CertificateRejection::Expired(until) => {
                    dated
                        .entry(words::describe_invalid_dates("expired", "at", until))
                        .or_default()
                        .insert(whose);
                }
                CertificateRejection::NotYet(from) => {
                    dated
                        .entry(words::describe_invalid_dates(
                            "is not valid yet",
                            "and starts at",
                            from,
                        ))
                        .or_default()
                        .insert(whose);
                }
                CertificateRejection::Issuer => drop(issuers.insert((who, whose))),
                CertificateRejection::Address => drop(addresses.insert((who, whose))),
                CertificateRejection::Unsaid => drop(unexplained.insert((who, whose))),
            }
        }
        let dated = dated.into_iter().map(|(what, whose)| {
            DiagnosedFault(
                self.connections_per_member() * whose.len(),
                self.renewal_advice(&whose, &what),
            )
        });
        let mut causes: Vec<DiagnosedFault> = dated.collect();
        causes.extend(off.iter().map(|(who, whose)| {
            let (host, ahead) = (self.host_name(who), self.clock_offset_ms(who));
            DiagnosedFault(
                2 * whose.len(),
                words::describe_harmful_skew(host, ahead, &join_names(whose)),
            )
        }));
        causes.extend(self.expired_ca_faults());
        causes.extend(self.grouped_faults(&issuers, words::describe_untrusted_issuer));
        causes.extend(self.grouped_faults(&addresses, |group| {
            words::describe_address_mismatch(self.cluster, group)
        }));
        causes.extend(self.grouped_faults(&unexplained, words::describe_unexplained_rejection));
        (causes, off.into_keys().collect())
    }

    /// Reports expired CA certificates, which invalidate all that they signed.
    fn expired_ca_faults(&self) -> Vec<DiagnosedFault> {
        let mut over = BTreeMap::<(Time, &str), BTreeSet<&str>>::new();
        for (name, seen) in self.host_reports() {
            if let Some(one) = seen.authority.as_ref().filter(|one| one.until <= self.now) {
                over.entry((one.until, &one.owner)).or_default().insert(self.host_name(name));
            }
        }
        let descriptions = over.into_iter().map(|((until, file), hosts)| {
            DiagnosedFault(
                hosts.len() * self.connections_per_member(),
                words::describe_expired_ca(until, file, &join_names(hosts)),
            )
        });
        descriptions.collect()
    }

    fn renewal_advice(&self, whose: &BTreeSet<MemberName>, what: &str) -> String {
        let file = |name: &MemberName| {
            let own = self.reports.get(name)?.report.certificate.as_ref()?;
            Some(format!("{} on {}", own.owner, self.host_name(name)))
        };
        let files: Vec<String> = whose.iter().filter_map(file).collect();
        words::advise_renewal(&join_names(whose), what, &files)
    }

    fn grouped_faults(
        &self,
        pairs: &BTreeSet<MemberPair>,
        describe: impl Fn(&ConnectionGroup) -> String,
    ) -> Vec<DiagnosedFault> {
        let size = |group: &ConnectionGroup| match group {
            ConnectionGroup::All => self.connections_per_member() * self.cluster.etcd.members.len(),
            ConnectionGroup::Between(_, others) => 2 * others.len(),
            ConnectionGroup::Towards(from, to) => from.len() * to.len(),
        };
        let groups = group_connections(pairs, self.cluster.etcd.members.len());
        groups.iter().map(|group| DiagnosedFault(size(group), describe(group))).collect()
    }

    /// Reports failed connections to members that appear to be working.
    fn connection_faults(&self) -> Vec<DiagnosedFault> {
        let mut all = BTreeMap::<PeerConnectFailure, BTreeSet<MemberPair>>::new();
        for (pair, connection) in self.peer_connections() {
            if let PeerConnectResult::Closed(how) = connection
                && self.appears_working(&pair.1)
            {
                all.entry(*how).or_default().insert(pair);
            }
        }
        let describe = |(how, pairs): (PeerConnectFailure, BTreeSet<MemberPair>)| {
            self.grouped_faults(&pairs, |group| {
                words::describe_failed_connections(
                    self.cluster,
                    how,
                    group,
                    self.is_reverse_open(group),
                )
            })
        };
        all.into_iter().flat_map(describe).collect()
    }

    /// Whether every connection in the group works in the reverse direction.
    fn is_reverse_open(&self, group: &ConnectionGroup) -> bool {
        let ConnectionGroup::Towards(from, to) = group else { return false };
        let mut back = to.iter().flat_map(|to| from.iter().map(move |from| (to, from)));
        back.all(|(to, from)| self.can_connect(to, from) == Some(true))
    }

    fn slow_connection_faults(&self) -> Vec<DiagnosedFault> {
        let is_slow = |connection: &PeerConnectResult| matches!(connection, PeerConnectResult::Open { ms } if *ms >= SLOW_LATENCY_MS);
        let slow = self
            .peer_connections()
            .filter(|(_, connection)| is_slow(connection))
            .map(|(pair, _)| pair);
        self.grouped_faults(&slow.collect(), words::describe_slow_connections)
    }

    /// Whether `from` can connect to `to`. `None` if that was not tested.
    fn can_connect(&self, from: &MemberName, to: &MemberName) -> Option<bool> {
        let connection = self.reports.get(from)?.report.peer_connections.get(to)?;
        let authorities = [from, to].map(|name| self.reports.get(name)?.report.authority.as_ref());
        let is_over = authorities.into_iter().flatten().any(|one| one.until <= self.now);
        Some(
            matches!(connection, PeerConnectResult::Open { .. } | PeerConnectResult::Untold(_))
                && !is_over,
        )
    }

    /// Whether some working member can reach a majority. Untested connections are assumed to work.
    fn can_elect(&self) -> bool {
        let hears = |one: &MemberName, other: &MemberName| {
            let directions = [self.can_connect(one, other), self.can_connect(other, one)];
            one == other || directions.contains(&Some(true)) || !directions.contains(&Some(false))
        };
        let all: Vec<&MemberName> =
            self.member_names().filter(|name| self.appears_working(name)).collect();
        let reach = |one: &&MemberName| all.iter().filter(|other| hears(one, other)).count();
        all.iter().any(|one| reach(one) > self.cluster.etcd.members.len() / 2)
    }

    /// Lists what was checked, for a report that found no fault.
    fn passed_checks_summary(&self) -> String {
        let write = self.host_reports().filter_map(|(_, seen)| seen.write_ms).max();
        let write = write.map_or(String::new(), |ms| {
            format!(" Disk writes take at most {}.", text::duration(Duration::from_millis(ms)))
        });
        let asked: BTreeSet<MemberName> = self.reports.keys().map(|name| (*name).clone()).collect();
        if asked.is_empty() {
            return "No host could be queried.".into();
        }
        format!(
            "Processes, name resolution, peer connections and peer certificates were checked on {}.{write}",
            join_names(&asked)
        )
    }

    fn unchecked_certificate_notes(&self) -> BTreeSet<String> {
        let untested =
            self.peer_connections().filter_map(|((from, to), connection)| match connection {
                PeerConnectResult::Untold(why) => Some(format!(
                    "Could not check whether {from} and {to} accept each other's certificates: {}",
                    text::sentence(why)
                )),
                PeerConnectResult::Open { .. }
                | PeerConnectResult::Closed(_)
                | PeerConnectResult::Distrusts(_)
                | PeerConnectResult::Refused(_) => None,
            });
        untested.collect()
    }

    /// How many milliseconds the clock of a member's host is ahead of the median of all hosts' clocks.
    fn clock_offset_ms(&self, name: &MemberName) -> i64 {
        self.reports.get(name).map_or(0, |reports| reports.ahead_ms + self.own_clock_ahead_ms)
    }

    /// Reports skewed clocks. Skips the members in `explained`, whose skew is already reported as the cause of a certificate
    /// rejection.
    fn clock_skew_notes(&self, explained: &BTreeSet<MemberName>) -> BTreeSet<String> {
        let theirs = self.reports.keys().filter(|name| !explained.contains(**name));
        let theirs = theirs.map(|name| (self.host_name(name), self.clock_offset_ms(name)));
        let all = theirs.chain([("quorate's own machine", self.own_clock_ahead_ms)]);
        let off = all.filter(|(_, ahead)| ahead.unsigned_abs() > TOLERATED_SKEW_MS);
        off.map(|(whose, ahead)| words::describe_harmless_skew(whose, ahead)).collect()
    }
}
