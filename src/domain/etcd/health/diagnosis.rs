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
    pub full_report: String,
}

/// A possible cause of the missing leader. Faults that break more peer connections are listed first.
struct DiagnosedFault {
    broken_connections: usize,
    description: String,
}

/// Diagnoses a leaderless cluster. `reports` has each host's report, or why the host could not be queried.
pub fn diagnose(
    cluster: &Cluster,
    reports: &BTreeMap<MemberName, Result<TimedHostReport, String>>,
    now: Time,
) -> Diagnosis {
    let host_reports =
        reports.iter().filter_map(|(name, reports)| Some((name, reports.as_ref().ok()?)));
    let host_reports: BTreeMap<&MemberName, &TimedHostReport> = host_reports.collect();
    let mut cluster = cluster.clone();
    for (name, url) in host_reports.values().flat_map(|reports| &reports.report.peers) {
        let named = cluster.etcd.members.iter_mut().filter(|member| member.name == *name);
        named.for_each(|member| member.peer.clone_from(url));
    }
    let own_clock_ahead_ms =
        -median_clock_offset(host_reports.values().map(|reports| reports.ahead_ms).collect());
    let now = Time(now.0 - own_clock_ahead_ms);
    let diagnoser = Diagnoser { cluster: &cluster, reports: host_reports, now, own_clock_ahead_ms };
    let (certificate_faults, skewed_members) = diagnoser.certificate_faults();
    let faults = [
        diagnoser.process_faults(),
        diagnoser.disk_faults(),
        certificate_faults,
        diagnoser.connection_faults(),
        diagnoser.slow_connection_faults(),
    ];
    let mut faults: Vec<DiagnosedFault> = faults.into_iter().flatten().collect();
    faults.sort_by_key(|cause| Reverse(cause.broken_connections));
    let causes: Vec<String> = faults.into_iter().map(|cause| cause.description).collect();

    let can_elect = diagnoser.can_elect();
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
        None => vec![format!("No cause was found. {}", diagnoser.passed_checks_summary())],
    };
    if can_elect {
        lines.push(words::NO_CAUSE_ADVICE.into());
    }
    let unqueried =
        reports.iter().filter_map(|(name, reports)| Some((name, reports.as_ref().err()?)));
    lines.extend(unqueried.map(|(name, why)| {
        format!("Could not check the connections from {name}: {}", text::sentence(why))
    }));
    lines.extend(diagnoser.unchecked_certificate_notes());
    lines.extend(diagnoser.clock_skew_notes(&skewed_members));
    Diagnosis { causes, full_report: lines.join("\n") }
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
        self.host_reports().flat_map(|(from, report)| {
            report
                .peer_connections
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
        self.reports.get(name).is_none_or(|TimedHostReport { report, .. }| {
            let is_disk_stalled = report.write_ms.is_some_and(|ms| ms >= STALLED_DISK_MS);
            report.is_running != Some(false) && report.hang_cause.is_none() && !is_disk_stalled
        })
    }

    fn process_faults(&self) -> Vec<DiagnosedFault> {
        let faults = self.host_reports().filter_map(|(name, report)| {
            let host = self.host_name(name);
            if let Some(why) = &report.hang_cause {
                let text = format!("{name} hangs: {why}. Check its process and the kernel log on {host}.");
                return Some(DiagnosedFault {
                    broken_connections: self.connections_per_member(),
                    description: text,
                });
            }
            if report.has_no_data && report.is_running == Some(false) {
                let text = format!(
                    "{name} is not running and has no data. Do not start it without its data. Mount its volume on \
                     {host}, or replace it once the other members have a leader."
                );
                // Ranked last: any other fault is quicker to fix.
                return Some(DiagnosedFault { broken_connections: 0, description: text });
            }
            let text = || {
                format!(
                    "{name} is not running. Start it with `quorate run etcd-start-members --cluster {} --reason '…'`.",
                    self.cluster.name
                )
            };
            (report.is_running == Some(false)).then(|| DiagnosedFault {
                broken_connections: self.connections_per_member(),
                description: text(),
            })
        });
        faults.collect()
    }

    fn disk_faults(&self) -> Vec<DiagnosedFault> {
        let slow = self.host_reports().filter_map(|(name, report)| {
            let ms = report.write_ms.filter(|ms| *ms >= SLOW_LATENCY_MS)?;
            Some(format!(
                "The disk of {name} takes {} for a small write. A member that waits for its disk misses heartbeats, \
                 and the default election timeout is 1s. Check the disk load with `iostat -x 1` on {}.",
                text::duration(Duration::from_millis(ms)),
                self.host_name(name)
            ))
        });
        slow.map(|text| DiagnosedFault {
            broken_connections: self.connections_per_member(),
            description: text,
        })
        .collect()
    }

    /// The certificate rejections, keyed by the rejecting member and the certificate's owner.
    fn certificate_rejections(&self) -> BTreeMap<MemberPair, CertificateRejection> {
        let mut rejections = BTreeMap::new();
        for ((from, to), connection) in self.peer_connections() {
            match connection {
                // Both members may report the same rejection. The one that rejected the certificate knows the reason
                // best, so its report takes precedence.
                PeerConnectResult::Distrusts(rejection) => {
                    rejections.insert((from, to), rejection.clone());
                }
                PeerConnectResult::Refused(rejection) => {
                    let rejection = self.refine_with_validity(&from, rejection);
                    rejections.entry((to, from)).or_insert(rejection);
                }
                PeerConnectResult::Open { .. }
                | PeerConnectResult::Closed(_)
                | PeerConnectResult::Unchecked(_) => {}
            }
        }
        rejections
    }

    /// Adds detail to a peer's rejection of the certificate of member `owner`. The validity period that the
    /// member's own host reports shows whether the certificate has expired or is not valid yet.
    fn refine_with_validity(
        &self,
        owner: &MemberName,
        rejection: &CertificateRejection,
    ) -> CertificateRejection {
        let validity =
            self.reports.get(owner).and_then(|reports| reports.report.certificate.as_ref());
        let Some(validity) = validity else { return rejection.clone() };
        match rejection {
            CertificateRejection::Expired(None) | CertificateRejection::Unspecified
                if self.now < validity.from =>
            {
                CertificateRejection::NotYetValid(Some(validity.from))
            }
            CertificateRejection::Unspecified if validity.until <= self.now => {
                CertificateRejection::Expired(Some(validity.until))
            }
            CertificateRejection::Expired(None) => {
                CertificateRejection::Expired(Some(validity.until))
            }
            CertificateRejection::Expired(_)
            | CertificateRejection::NotYetValid(_)
            | CertificateRejection::Issuer
            | CertificateRejection::Address
            | CertificateRejection::Unspecified => rejection.clone(),
        }
    }

    /// The certificate faults, and the members that reject valid certificates because their clocks are wrong.
    fn certificate_faults(&self) -> (Vec<DiagnosedFault>, BTreeSet<MemberName>) {
        let mut invalid_dates = BTreeMap::<String, BTreeSet<MemberName>>::new();
        let mut rejected_by_skewed_member = BTreeMap::<MemberName, BTreeSet<MemberName>>::new();
        let (mut untrusted_issuers, mut address_mismatches) = (BTreeSet::new(), BTreeSet::new());
        let mut unexplained = BTreeSet::new();
        for ((rejecter, owner), rejection) in self.certificate_rejections() {
            match rejection {
                CertificateRejection::Expired(Some(until)) if until > self.now => {
                    rejected_by_skewed_member.entry(rejecter).or_default().insert(owner);
                }
                CertificateRejection::NotYetValid(Some(from)) if from <= self.now => {
                    rejected_by_skewed_member.entry(rejecter).or_default().insert(owner);
                }
                CertificateRejection::Expired(until) => {
                    invalid_dates
                        .entry(words::describe_invalid_dates("expired", "at", until))
                        .or_default()
                        .insert(owner);
                }
                CertificateRejection::NotYetValid(from) => {
                    invalid_dates
                        .entry(words::describe_invalid_dates(
                            "is not valid yet",
                            "and starts at",
                            from,
                        ))
                        .or_default()
                        .insert(owner);
                }
                CertificateRejection::Issuer => drop(untrusted_issuers.insert((rejecter, owner))),
                CertificateRejection::Address => drop(address_mismatches.insert((rejecter, owner))),
                CertificateRejection::Unspecified => drop(unexplained.insert((rejecter, owner))),
            }
        }
        let invalid_dates = invalid_dates.into_iter().map(|(problem, owners)| DiagnosedFault {
            broken_connections: self.connections_per_member() * owners.len(),
            description: self.renewal_advice(&owners, &problem),
        });
        let mut causes: Vec<DiagnosedFault> = invalid_dates.collect();
        causes.extend(rejected_by_skewed_member.iter().map(|(rejecter, owners)| {
            let (host, ahead) = (self.host_name(rejecter), self.clock_offset_ms(rejecter));
            DiagnosedFault {
                broken_connections: 2 * owners.len(),
                description: words::describe_harmful_skew(host, ahead, &join_names(owners)),
            }
        }));
        causes.extend(self.expired_ca_faults());
        causes.extend(self.grouped_faults(&untrusted_issuers, words::describe_untrusted_issuer));
        causes.extend(self.grouped_faults(&address_mismatches, |group| {
            words::describe_address_mismatch(self.cluster, group)
        }));
        causes.extend(self.grouped_faults(&unexplained, words::describe_unexplained_rejection));
        (causes, rejected_by_skewed_member.into_keys().collect())
    }

    /// Reports expired CA certificates, which invalidate all that they signed.
    fn expired_ca_faults(&self) -> Vec<DiagnosedFault> {
        let mut hosts_by_expired_ca = BTreeMap::<(Time, &str), BTreeSet<&str>>::new();
        for (name, report) in self.host_reports() {
            if let Some(ca) = report.peer_ca.as_ref().filter(|ca| ca.until <= self.now) {
                hosts_by_expired_ca
                    .entry((ca.until, &ca.owner))
                    .or_default()
                    .insert(self.host_name(name));
            }
        }
        let descriptions =
            hosts_by_expired_ca.into_iter().map(|((until, file), hosts)| DiagnosedFault {
                broken_connections: hosts.len() * self.connections_per_member(),
                description: words::describe_expired_ca(until, file, &join_names(hosts)),
            });
        descriptions.collect()
    }

    fn renewal_advice(&self, owners: &BTreeSet<MemberName>, problem: &str) -> String {
        let file = |name: &MemberName| {
            let certificate = self.reports.get(name)?.report.certificate.as_ref()?;
            Some(format!("{} on {}", certificate.owner, self.host_name(name)))
        };
        let files: Vec<String> = owners.iter().filter_map(file).collect();
        words::advise_renewal(&join_names(owners), problem, &files)
    }

    fn grouped_faults(
        &self,
        pairs: &BTreeSet<MemberPair>,
        describe: impl Fn(&ConnectionGroup) -> String,
    ) -> Vec<DiagnosedFault> {
        let connection_count = |group: &ConnectionGroup| match group {
            ConnectionGroup::All => self.connections_per_member() * self.cluster.etcd.members.len(),
            ConnectionGroup::Between(_, others) => 2 * others.len(),
            ConnectionGroup::Towards(from, to) => from.len() * to.len(),
        };
        let groups = group_connections(pairs, self.cluster.etcd.members.len());
        groups
            .iter()
            .map(|group| DiagnosedFault {
                broken_connections: connection_count(group),
                description: describe(group),
            })
            .collect()
    }

    /// Reports failed connections to members that appear to be working.
    fn connection_faults(&self) -> Vec<DiagnosedFault> {
        let mut pairs_by_failure = BTreeMap::<PeerConnectFailure, BTreeSet<MemberPair>>::new();
        for ((from, to), connection) in self.peer_connections() {
            if let PeerConnectResult::Closed(failure) = connection
                && self.appears_working(&to)
            {
                pairs_by_failure.entry(*failure).or_default().insert((from, to));
            }
        }
        let describe = |(failure, pairs): (PeerConnectFailure, BTreeSet<MemberPair>)| {
            self.grouped_faults(&pairs, |group| {
                words::describe_failed_connections(
                    self.cluster,
                    failure,
                    group,
                    self.is_reverse_open(group),
                )
            })
        };
        pairs_by_failure.into_iter().flat_map(describe).collect()
    }

    /// Whether every connection in the group works in the reverse direction.
    fn is_reverse_open(&self, group: &ConnectionGroup) -> bool {
        let ConnectionGroup::Towards(from, to) = group else { return false };
        let mut reversed = to.iter().flat_map(|to| from.iter().map(move |from| (to, from)));
        reversed.all(|(to, from)| self.can_connect(to, from) == Some(true))
    }

    fn slow_connection_faults(&self) -> Vec<DiagnosedFault> {
        let is_slow = |connection: &PeerConnectResult| matches!(connection, PeerConnectResult::Open { ms } if *ms >= SLOW_LATENCY_MS);
        let slow = self
            .peer_connections()
            .filter(|(_, connection)| is_slow(connection))
            .map(|(pair, _)| pair);
        self.grouped_faults(&slow.collect(), words::describe_slow_connections)
    }

    /// Whether `from` can connect to `to`, and the CA of neither has expired. A test that could not be completed counts
    /// as a success. `None` if no test was made.
    fn can_connect(&self, from: &MemberName, to: &MemberName) -> Option<bool> {
        let connection = self.reports.get(from)?.report.peer_connections.get(to)?;
        let authorities = [from, to].map(|name| self.reports.get(name)?.report.peer_ca.as_ref());
        let has_expired_ca = authorities.into_iter().flatten().any(|ca| ca.until <= self.now);
        Some(
            matches!(connection, PeerConnectResult::Open { .. } | PeerConnectResult::Unchecked(_))
                && !has_expired_ca,
        )
    }

    /// Whether some working member can reach a majority. Untested connections are assumed to work.
    fn can_elect(&self) -> bool {
        let are_connected = |member: &MemberName, other: &MemberName| {
            let directions = [self.can_connect(member, other), self.can_connect(other, member)];
            member == other
                || directions.contains(&Some(true))
                || !directions.contains(&Some(false))
        };
        let working: Vec<&MemberName> =
            self.member_names().filter(|name| self.appears_working(name)).collect();
        let reachable_count = |member: &&MemberName| {
            working.iter().filter(|other| are_connected(member, other)).count()
        };
        working.iter().any(|member| reachable_count(member) > self.cluster.etcd.members.len() / 2)
    }

    /// Lists what was checked, for a report that found no fault.
    fn passed_checks_summary(&self) -> String {
        let slowest_write = self.host_reports().filter_map(|(_, report)| report.write_ms).max();
        let slowest_write = slowest_write.map_or(String::new(), |ms| {
            format!(" Disk writes take at most {}.", text::duration(Duration::from_millis(ms)))
        });
        let queried: BTreeSet<MemberName> =
            self.reports.keys().map(|name| (*name).clone()).collect();
        if queried.is_empty() {
            return "No host could be queried.".into();
        }
        format!(
            "Processes, name resolution, peer connections and peer certificates were checked on {}.{slowest_write}",
            join_names(&queried)
        )
    }

    fn unchecked_certificate_notes(&self) -> BTreeSet<String> {
        let untested =
            self.peer_connections().filter_map(|((from, to), connection)| match connection {
                PeerConnectResult::Unchecked(why) => Some(format!(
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

    /// Reports skewed clocks. Skips the members in `explained`, whose skew is already reported as the cause of a
    /// certificate rejection.
    fn clock_skew_notes(&self, explained: &BTreeSet<MemberName>) -> BTreeSet<String> {
        let host_offsets = self.reports.keys().filter(|name| !explained.contains(**name));
        let host_offsets =
            host_offsets.map(|name| (self.host_name(name), self.clock_offset_ms(name)));
        let offsets = host_offsets.chain([("quorate's own machine", self.own_clock_ahead_ms)]);
        let skewed = offsets.filter(|(_, ahead)| ahead.unsigned_abs() > TOLERATED_SKEW_MS);
        skewed.map(|(machine, ahead)| words::describe_harmless_skew(machine, ahead)).collect()
    }
}
