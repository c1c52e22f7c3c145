//! Warns of problems in a cluster or its configuration that do not change the verdict.
//!
//! A warning gives advice and never causes an action. It is logged once when a full probe finds it, and shown until a
//! probe finds it fixed.

use std::collections::BTreeSet;

use crate::{
    base::{id::MemberName, text, time::Time},
    etcd::{
        probe::{
            evidence::{DataState, EtcdEvidence, LastKnownState, ListedMember, MemberEvidence},
            observation::Observation,
            reading::SourceKind,
        },
        verdict::{Quorum, describe_never_started},
    },
    inventory::{Etcd, Member, discovery::Origin},
};

/// The kind of a warning. The values are a label of `quorate_cluster_warnings`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum WarningKind {
    /// The members form two clusters, each with a leader.
    Split,
    /// A voter follows the leader, but its data differs from the others'.
    Diverged,
    /// quorate cannot read the cluster's state, or the reads time out, so it cannot repair the cluster.
    #[strum(serialize = "unread")]
    Unreadable,
    /// A member rejects quorate's requests.
    Refused,
    /// The inventory and the member list differ, or a voter has never started.
    Members,
    /// A source of readings, such as a host or Prometheus, reports a serving member as down, so that source is
    /// misconfigured.
    #[strum(serialize = "vantage")]
    MisconfiguredSource,
    /// A member runs with `--force-new-cluster`.
    ForceNewCluster,
    /// A certificate has expired or expires soon.
    Certificate,
    /// Another quorate server is repairing the cluster.
    Claimed,
    /// A parked run keeps a cluster without a quorum from being repaired.
    #[strum(serialize = "held")]
    Blocked,
    /// An inventory member is not in the cluster, and only a manual run adds it.
    Removed,
    /// A member's data disk is full, or almost.
    DiskSpace,
}

impl WarningKind {
    /// The name used in metric labels and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A problem that does not change the verdict.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Warning {
    /// The kind of problem.
    pub kind: WarningKind,
    /// What is wrong, and what to do.
    pub text: String,
}

/// Collects the warnings from a full probe and the stored state.
pub fn warnings(
    inventory: &Etcd,
    probe: &Observation,
    last_known: Option<&LastKnownState>,
    now: Time,
) -> BTreeSet<Warning> {
    let evidence = &probe.evidence;
    let all = unreadable_voters_warnings(probe)
        .chain(rejection_warnings(probe))
        .chain(membership_warnings(inventory, probe));
    let all = all
        .chain(moved_member_warnings(inventory, probe, last_known))
        .chain(stalled_join_warnings(probe));
    all.chain(untrusted_source_warnings(last_known))
        .chain(force_flag_warnings(evidence))
        .chain(super::disk::disk_space_warnings(evidence))
        .chain(certificate_expiry_warnings(evidence, now))
        .collect()
}

/// Warns if the voter list has never been read, etcd rejects the read, or the members have split into two clusters.
fn unreadable_voters_warnings(probe: &Observation) -> impl Iterator<Item = Warning> {
    let is_forming = probe.judgement.quorum == Quorum::Forming;
    let forming_warning = is_forming.then(|| probe.judgement.reason.clone());
    let is_split = !probe.evidence.split_reads.is_empty();
    let needs_operator = is_split || (probe.evidence.was_read_rejected && !is_forming);
    let read_error = probe.evidence.read_error.clone().filter(|_| needs_operator);
    let kind = if is_split { WarningKind::Split } else { WarningKind::Unreadable };
    let forming_warning =
        forming_warning.map(|text| Warning { kind: WarningKind::Unreadable, text });
    forming_warning.into_iter().chain(read_error.map(|text| Warning { kind, text }))
}

const REVISION_AHEAD_WARNING: &str = "The voters' data has diverged: a voter reported a revision higher than a later linearizable \
    read, so a member may have started without its data. Compare the members with `etcdctl endpoint status`. Save a \
    snapshot of each with `etcdctl snapshot save`, then replace the member whose data you choose to discard.";

/// Warns of voters that have applied as much of the log as another voter but have a lower revision.
///
/// etcd does not sample the index and the revision in a status atomically, so revisions are compared with
/// `earlier_revision`, the revision of an earlier probe's linearizable read. `previous` holds the warnings already
/// reported. Each of those is repeated until all voters report the same index and revision, or the member is replaced.
pub fn divergence_warnings(
    probe: &Observation,
    earlier_revision: Option<i64>,
    previous: &[Warning],
) -> Vec<Warning> {
    let quorum_read =
        probe.evidence.quorum_read.as_ref().filter(|_| probe.judgement.voters_current);
    let Some((quorum_read, earlier_revision)) = quorum_read.zip(earlier_revision) else {
        return previous
            .iter()
            .filter(|warning| warning.kind == WarningKind::Diverged)
            .cloned()
            .collect();
    };
    let index_and_revision = |name, id| {
        let status = probe.evidence.members.get(name)?.client.value()?;
        let has_expected_ids =
            status.member_id == id && status.cluster_id == quorum_read.cluster_id;
        has_expected_ids.then_some((status.applied_index, status.revision))
    };
    let positions: Vec<_> =
        quorum_read.voters().map(|(name, listed)| index_and_revision(name, listed.id)).collect();
    if positions.iter().all(|position| position.is_some() && *position == positions[0]) {
        return Vec::new();
    }
    // Find the lowest applied index at which a voter has reached revision `earlier_revision`. A voter that has applied
    // that index but is still below `earlier_revision` has diverged. `earlier_revision` is one probe old, so under
    // heavy writes this detects only a voter that lacks more revisions than are written between two probes.
    let first_caught_up =
        positions.iter().flatten().filter(|(_, revision)| *revision >= earlier_revision).min();
    let lagging = quorum_read.voters().zip(&positions).filter_map(|((name, listed), position)| {
        let text = format!(
            "{name} (member {}) has applied the same log as the other voters but has a lower revision, so their data \
             has diverged. Each side may hold acknowledged writes that the other lacks, and no loss record covers \
             them. Save a snapshot of each member with `etcdctl snapshot save`, then replace the member whose data \
             you choose to discard.",
            listed.id
        );
        let lacks_revisions = position.zip(first_caught_up).is_some_and(|((applied, revision), (caught_up_index, _))| {
            applied >= *caught_up_index && revision < earlier_revision
        });
        Some(Warning { kind: WarningKind::Diverged, text }).filter(|it| lacks_revisions || previous.contains(it))
    });
    let mut found: Vec<Warning> = lagging.collect();
    // The members' statuses were requested before the linearizable read, so a status with a higher revision shows
    // divergence. The warning names no member, because nothing shows which side has the right data.
    let is_any_ahead_of_read =
        positions.iter().flatten().any(|(_, revision)| *revision > quorum_read.revision);
    let ahead_warning =
        Warning { kind: WarningKind::Diverged, text: REVISION_AHEAD_WARNING.into() };
    if found.is_empty() && (is_any_ahead_of_read || previous.contains(&ahead_warning)) {
        found.push(ahead_warning);
    }
    found
}

/// Warns of members that reject quorate's requests, grouped by message. Skipped while the verdict is `forming`, whose
/// own warning covers them.
fn rejection_warnings(probe: &Observation) -> impl Iterator<Item = Warning> {
    let mut ports_by_reason: Vec<(&str, Vec<String>)> = Vec::new();
    let is_forming = probe.judgement.quorum == Quorum::Forming;
    for (name, member) in probe.evidence.members.iter().filter(|_| !is_forming) {
        for (port, detail) in rejecting_ports(member) {
            let who = format!("{name} ({port})");
            match ports_by_reason.iter_mut().find(|(known, _)| *known == detail) {
                Some((_, sharing)) => sharing.push(who),
                None => ports_by_reason.push((detail, vec![who])),
            }
        }
    }
    ports_by_reason.into_iter().map(|(detail, who)| {
        let text = format!("{} cannot be queried: {}", text::list(who), text::sentence(detail));
        Warning { kind: WarningKind::Refused, text }
    })
}

/// The ports that reject quorate, with the reason. The peer port is left out, since it is meant for peers only.
fn rejecting_ports(member: &MemberEvidence) -> impl Iterator<Item = (&'static str, &str)> {
    let client = member.client.rejection_reason().map(|detail| ("client port", detail));
    let metrics = member.metrics.rejection_reason().map(|detail| ("metrics", detail));
    client.into_iter().chain(metrics)
}

/// Warns of differences between the member list and the inventory, and of voters that never started.
fn membership_warnings(inventory: &Etcd, probe: &Observation) -> impl Iterator<Item = Warning> {
    let read = probe.evidence.quorum_read.as_ref().filter(|_| probe.judgement.voters_current);
    let all = read.into_iter().flat_map(|read| read.members.iter()).flat_map(|(name, listed)| {
        let member = inventory.members.iter().find(|member| member.name == *name);
        let url_mismatch = member.and_then(|member| peer_url_mismatch_warning(name, &member.peer, listed));
        let why_no_host = match member.map(|member| &member.origin) {
            Some(Origin::Discovered { why_no_host }) => why_no_host.as_deref(),
            Some(Origin::Listed) => None,
            None => inventory.discovery.is_none().then_some("it has not been probed"),
        };
        let unknown = why_no_host.map(|why| hostless_member_warning(name, listed, why, probe));
        let unstarted = listed.never_started() && !listed.learner;
        let unstarted = unstarted.then(|| {
            format!(
                "{name} {}. Unless quorate is repairing it, start it with `--initial-cluster-state=existing`, or \
                 remove it with `etcdctl member remove {}`.",
                describe_never_started(listed),
                listed.id
            )
        });
        [url_mismatch, member.and_then(|member| name_mismatch_warning(member, listed)), unknown, unstarted]
    });
    all.flatten().map(|text| Warning { kind: WarningKind::Members, text })
}

/// Warns of a single-member cluster that lost its quorum because an added voter has never started. The warning gives
/// both remedies: start that voter, or rebuild without it.
fn stalled_join_warnings(probe: &Observation) -> impl Iterator<Item = Warning> {
    let cluster = &probe.evidence.cluster;
    probe.judgement.unstarted_voters().into_iter().map(move |name| {
        let text = format!(
            "{name} was added as a voter but has never started, so {cluster} accepts no writes. Start it with \
             `--initial-cluster-state=existing`. Otherwise approve a rebuild from the first voter, which drops {name} \
             and keeps every key. quorate requests that approval after an alert for the lost quorum."
        );
        Warning { kind: WarningKind::Members, text }
    })
}

/// Warns of inventory entries that now point to another machine. The old machine is not probed, and without a current
/// member list no other warning names it.
fn moved_member_warnings(
    inventory: &Etcd,
    probe: &Observation,
    last_known: Option<&LastKnownState>,
) -> Vec<Warning> {
    let Some(last_known) = last_known.filter(|_| !probe.judgement.voters_current) else {
        return Vec::new();
    };
    let warn = |entry: &Member| {
        let (name, cluster) = (&entry.name, &probe.evidence.cluster);
        let state = probe.judgement.members.get(name).filter(|state| state.alive.is_none())?;
        let data_advice = if state.data == Some(DataState::Present) {
            " The new machine has its data: give that machine the old address and start the member, or let a \
             rebuild read the data there."
        } else {
            ""
        };
        let text = format!(
            "{name} last ran at {}, but its inventory entry now names {}, so the old machine is not \
             probed.{data_advice} If the old machine is permanently off, run `quorate attest {cluster} {name} --gone \
             --despite-data --reason '…'`.",
            last_known.quorum_read.members.get(name)?.peer_urls.join(", "),
            entry.peer
        );
        Some(Warning { kind: WarningKind::Members, text })
    };
    inventory
        .members
        .iter()
        .filter(|entry| last_known.has_entry_moved(entry))
        .filter_map(warn)
        .collect()
}

fn hostless_member_warning(
    name: &MemberName,
    listed: &ListedMember,
    why_no_host: &str,
    probe: &Observation,
) -> String {
    let etcd_name: &str = if listed.name.is_empty() { "unnamed" } else { &listed.name };
    let ListedMember { id, .. } = listed;
    let is_gone = probe.judgement.members.get(name).is_some_and(|state| state.permanence.is_some());
    let role = if listed.learner { "learner" } else { "voter" };
    let advice = if listed.learner {
        format!(
            "By default etcd allows one learner, so no other member can join. Add it to `etcd.members`, or remove it \
             with `etcdctl member remove {id}`."
        )
    } else if is_gone {
        format!(
            "The voter is attested as permanently lost, and will be replaced once `etcd.members` lists a member on \
             another host. To remove it without a replacement, run `etcdctl member remove {id}`."
        )
    } else if probe.judgement.leader.as_ref() == Some(name) {
        format!(
            "The voter is the current leader: add it to `etcd.members`, or remove it with \
             `etcdctl member remove {id}`."
        )
    } else {
        format!(
            "quorate cannot repair the voter until you add it to `etcd.members`. If its machine is permanently off, \
             run `quorate attest {} {name} --gone --despite-data --reason '…'`.",
            probe.evidence.cluster
        )
    };
    format!(
        "etcd lists a {role} that is not in the inventory: {etcd_name} ({id}), peer URL {name}. It has no host, \
         because {why_no_host}. {advice}"
    )
}

/// Warns if the inventory has a different peer URL for a member than etcd has.
fn peer_url_mismatch_warning(
    name: &MemberName,
    peer: &str,
    listed: &ListedMember,
) -> Option<String> {
    let trim_slash = |url: &str| url.trim_end_matches('/').to_owned();
    let urls: Vec<String> = listed.peer_urls.iter().map(|url| trim_slash(url)).collect();
    let first = urls.first()?;
    (!urls.contains(&trim_slash(peer))).then(|| {
        format!(
            "etcd lists {name} (member {}) with the peer URL {first}, but the inventory has {peer}. \
             Set `peer: {first}`.",
            listed.id
        )
    })
}

/// Warns if a member's `--name` differs from its inventory name. quorate adds a member back under its inventory name,
/// so it could not rejoin. Members managed by custom commands are exempt, because those commands can set the name, as
/// the ones for k3s do.
fn name_mismatch_warning(member: &Member, listed: &ListedMember) -> Option<String> {
    let (name, etcd_name) = (&member.name, &listed.name);
    let has_service_file = member.service.platform().has_service_file;
    (has_service_file && !etcd_name.is_empty() && etcd_name != name.as_str()).then(|| {
        format!(
            "{name} runs with --name={etcd_name} and cannot rejoin under a different name. Set `name: {etcd_name}` in \
             `etcd.members`."
        )
    })
}

fn untrusted_source_warnings(last_known: Option<&LastKnownState>) -> impl Iterator<Item = Warning> {
    let contradictions = last_known.into_iter().flat_map(LastKnownState::source_contradictions);
    contradictions.map(|contradiction| {
        let (report, member) = (&contradiction.report, &contradiction.member);
        let advice = if contradiction.source == SourceKind::Prometheus {
            "Check the target's error in Prometheus, and etcd's `--listen-metrics-urls`".to_owned()
        } else {
            format!("Check `host`, `service`, `data_dir` and `metrics` of {member} in the inventory")
        };
        let text = format!(
            "{member} is serving, but {report}. quorate ignores this source until that is fixed. {advice}."
        );
        Warning { kind: WarningKind::MisconfiguredSource, text }
    })
}

fn force_flag_warnings(evidence: &EtcdEvidence) -> impl Iterator<Item = Warning> {
    evidence.members.iter().filter_map(|(name, readings)| {
        let flag_source = readings.process.value()?.as_ref()?.forces.as_ref()?;
        let text = format!(
            "{name} runs with --force-new-cluster ({flag_source}). Its next start will remove all other members from \
             its cluster. Remove the flag before {name} restarts."
        );
        Some(Warning { kind: WarningKind::ForceNewCluster, text })
    })
}

fn certificate_expiry_warnings(
    evidence: &EtcdEvidence,
    now: Time,
) -> impl Iterator<Item = Warning> {
    evidence.certificates.iter().filter(move |certificate| certificate.is_renewal_overdue(now)).map(
        move |certificate| {
            let (owner, until) = (&certificate.owner, certificate.until);
            let verb = if until <= now { "expired" } else { "expires" };
            let text =
                format!("The certificate of {owner} {verb} at {}. Renew it.", text::time(until));
            Warning { kind: WarningKind::Certificate, text }
        },
    )
}

#[cfg(test)]
mod tests;
