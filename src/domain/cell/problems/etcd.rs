//! The problems that the last etcd probe shows.

use std::time::Duration;

use super::{Problem, ProblemKind, ProblemSubject};
use crate::{
    base::{text, time::Time},
    cell::Cell,
    etcd::{
        health::{alarm, warnings::WarningKind},
        probe::{observation::Observation, reading::UnknownReadingCause},
    },
    journal::health::ClusterComponent,
    rules::response::Impact,
};

/// How long the first probe of a cluster may take before the lack of a result is a problem.
const FIRST_PROBE_PATIENCE: Duration = Duration::from_secs(30);

impl Cell {
    pub(super) fn add_etcd_problems(&self, now: Time, all: &mut Vec<Problem>) {
        if !self.inventory().has_etcd() {
            return;
        }
        let (name, probe) = (self.name(), self.last_observation());
        let cluster_problem =
            |kind, summary| Problem::new(kind, ProblemSubject::Cluster, now, summary);
        let quorum = probe.and_then(|probe| self.quorum_problem(probe));
        let quorum = quorum.or_else(|| self.unprobed_problem(now));
        // The known cluster may be lost although another history serves in its place.
        let is_lost = probe.is_some_and(|probe| probe.judgement.lacks_quorum());
        all.extend(quorum.map(|(kind, summary)| Problem {
            impact: if is_lost { Impact::Outage } else { kind.impact() },
            ..cluster_problem(kind, summary)
        }));
        for warning in &self.probes.warnings {
            match warning.kind {
                WarningKind::Split => all.push(cluster_problem(
                    ProblemKind::Split,
                    format!("etcd in {name} has split into two clusters, each with a leader."),
                )),
                topic @ WarningKind::DiskSpace => {
                    let (subject, summary) = (ProblemSubject::Topic(topic), warning.text.clone());
                    let problem = Problem::new(ProblemKind::Warning, subject, now, summary);
                    all.push(Problem { impact: Impact::AtRisk, ..problem });
                }
                // The missing member and the parked run are problems of their own.
                WarningKind::Removed | WarningKind::Blocked => {}
                topic @ (WarningKind::Diverged
                | WarningKind::Unreadable
                | WarningKind::Refused
                | WarningKind::Members
                | WarningKind::MisconfiguredSource
                | WarningKind::ForceNewCluster
                | WarningKind::Certificate
                | WarningKind::Claimed) => {
                    let (subject, summary) = (ProblemSubject::Topic(topic), warning.text.clone());
                    all.push(Problem::new(ProblemKind::Warning, subject, now, summary));
                }
            }
        }
        let Some(probe) = probe else { return };
        for kind in probe.judgement.alarms.iter().flatten() {
            let (kind, cause) = match kind.as_str() {
                alarm::NOSPACE => (ProblemKind::NoSpace, "its database is full"),
                alarm::CORRUPT => (ProblemKind::Corrupt, "a member's data is corrupt"),
                _ => continue,
            };
            all.push(cluster_problem(
                kind,
                format!("etcd in {name} rejects writes, because {cause}."),
            ));
        }
        if probe.judgement.has_quorum() {
            self.add_member_problems(probe, now, all);
            all.extend(
                probe.judgement.voters.iter().filter_map(|it| self.flapping_problem(it, now)),
            );
        }
    }

    /// The summary of the most urgent problem that keeps etcd from serving writes, or from being trusted.
    pub fn describe_etcd_failure(&self) -> Option<String> {
        let mut all = Vec::new();
        self.add_etcd_problems(self.last_observation()?.evidence.at, &mut all);
        all.retain(|one| one.impact == Impact::Outage || one.kind.is_without_quorum());
        all.into_iter().min_by_key(|one| one.kind).map(|one| one.summary)
    }

    /// Why a probe proves no quorum. `None` if it proves one.
    fn quorum_problem(&self, probe: &Observation) -> Option<(ProblemKind, String)> {
        let (name, judgement) = (self.name(), &probe.judgement);
        let kind = match judgement {
            it if it.is_forming() => ProblemKind::Forming,
            it if it.may_be_down() && self.describe_new_history().is_some() => {
                ProblemKind::HistoryChanged
            }
            it if it.is_leaderless_alive() => ProblemKind::NoLeader,
            it if it.lacks_quorum() => ProblemKind::QuorumLost,
            it if it.may_be_down() => classify_unproven(probe),
            _ => return None,
        };
        let voters = judgement.voters.iter().filter_map(|name| judgement.members.get(name));
        let down = voters.filter(|member| member.alive == Some(false)).count();
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other kind is chosen above")]
        let summary = match kind {
            ProblemKind::Forming => format!("etcd in {name} has never been seen with quorum."),
            ProblemKind::QuorumLost if judgement.voters.len() == 1 => {
                format!("etcd in {name} is down: its only voter is not running.")
            }
            ProblemKind::QuorumLost => format!(
                "etcd in {name} has lost quorum ({down} of {} members down).",
                judgement.voters.len()
            ),
            ProblemKind::NoLeader => {
                format!("etcd in {name} accepts no writes: the members that answer have no leader.")
            }
            ProblemKind::NoMemberAnswers => format!("No etcd member in {name} answers."),
            ProblemKind::NotServing => {
                format!("etcd in {name} serves no reads, although its members report a leader.")
            }
            ProblemKind::HistoryChanged => {
                format!("etcd in {name} answers, but may not have the data that quorate last saw.")
            }
            ProblemKind::Isolated => {
                format!("The state of etcd in {name} is unknown: quorate may be network-isolated.")
            }
            _ => format!("The state of etcd in {name} is unknown."),
        };
        Some((kind, summary))
    }

    /// The problem of a cluster whose last probe failed, or that has none although it is late or was unhealthy.
    fn unprobed_problem(&self, now: Time) -> Option<(ProblemKind, String)> {
        let (name, probes) = (self.name(), &self.probes);
        if let Some(why) = &probes.last_error {
            let summary = format!("etcd in {name} could not be probed: {}", text::sentence(why));
            return Some((ProblemKind::EtcdUnknown, summary));
        }
        let is_late = now.since(probes.probe_requested_at.unwrap_or(probes.probe_due))
            >= FIRST_PROBE_PATIENCE;
        let was_unhealthy = probes.onsets.was_without_quorum()
            || self.state.health.contains_key(&ClusterComponent::Etcd);
        (probes.observation.is_none() && (is_late || was_unhealthy))
            .then(|| (ProblemKind::EtcdUnknown, format!("etcd in {name} has not been probed yet.")))
    }

    fn add_member_problems(&self, probe: &Observation, now: Time, all: &mut Vec<Problem>) {
        let cluster = self.name();
        for (name, member) in &probe.judgement.members {
            let (kind, state) = match (member.voter, member.alive) {
                (true, _) if member.follows == Some(true) && !member.quiesced => continue,
                (true, _) if probe.judgement.is_degraded() != Some(true) => continue,
                (true, _) if member.quiesced => {
                    (ProblemKind::MemberDown, "is stopped for a repair")
                }
                (true, Some(false)) => (ProblemKind::MemberDown, "is down"),
                (true, Some(true)) => (ProblemKind::MemberDown, "does not follow the leader"),
                (true, None) => (ProblemKind::MemberDown, "does not answer"),
                (false, _) if member.host.as_str().is_empty() => continue,
                (false, _) if member.learner == Some(true) => {
                    (ProblemKind::MemberMissing, "is a learner, and does not vote")
                }
                (false, _) => (ProblemKind::MemberMissing, "is not in the member list"),
            };
            let summary = format!("etcd member {name} in {cluster} {state}.");
            all.push(Problem::new(kind, ProblemSubject::Member(name.clone()), now, summary));
        }
    }
}

/// Tells an outage from a fault of quorate's own view, when the verdict proves neither.
fn classify_unproven(probe: &Observation) -> ProblemKind {
    let (evidence, judgement) = (&probe.evidence, &probe.judgement);
    if judgement.isolation.is_some() && probe.leaderless_voters().is_empty() {
        return ProblemKind::Isolated;
    }
    if evidence.quorum_read.is_some() {
        // A read has succeeded. It is either not trusted, or one of two clusters answered it.
        let is_trusted = judgement.voters_current;
        return if is_trusted { ProblemKind::EtcdUnknown } else { ProblemKind::HistoryChanged };
    }
    let voters = || judgement.voters.iter().filter_map(|name| evidence.members.get(name));
    let statuses = || voters().filter_map(|readings| readings.client.value());
    if statuses().any(|status| status.leader.is_some()) {
        return if evidence.was_read_rejected {
            ProblemKind::EtcdUnknown
        } else {
            ProblemKind::NotServing
        };
    }
    let has_leader_metrics =
        || voters().filter_map(|readings| readings.metrics.value()?.has_leader);
    if has_leader_metrics().any(|has_leader| has_leader) {
        return ProblemKind::EtcdUnknown;
    }
    if statuses().next().is_some() || has_leader_metrics().next().is_some() {
        return ProblemKind::NoLeader;
    }
    let is_rejected = voters().any(|readings| {
        use UnknownReadingCause::{Auth, LocalFault, Tls};
        matches!(readings.client.cause(), Some(Tls | Auth | LocalFault))
    });
    if is_rejected { ProblemKind::EtcdUnknown } else { ProblemKind::NoMemberAnswers }
}
