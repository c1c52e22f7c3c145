//! Reads the voter set with a linearizable read, or reports why that failed.

use std::{collections::BTreeSet, sync::Arc};

use futures::{TryFutureExt as _, future::join_all};

use super::connections::ProbeConnections;
use crate::etcd::client::{
    EtcdCallError,
    hedge::first_success,
    member_names::{MemberNameResolver, MemberNamesById},
};
use quorate_domain::{
    base::{
        id::{EtcdId, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::probe::{
        evidence::{EvidenceByMember, ListedMember, MemberStatus, QuorumRead},
        reading::UnknownReadingCause,
    },
    inventory::{Cluster, Member},
    rules::action::ErrorKind,
};

/// The clock that timestamps a probe's readings.
pub(in crate::etcd) type ProbeClock<'a> = &'a (dyn Fn() -> Time + Send + Sync);

/// The voter sets that one probe read.
#[derive(Default)]
pub(in crate::etcd) struct ObservedVoterSets {
    /// The voter set, if exactly one cluster has a leader.
    pub(in crate::etcd) voters: Option<QuorumRead>,
    /// One voter set per cluster, if several have a leader. The probe does not decide which is the right one.
    pub(in crate::etcd) rivals: Vec<QuorumRead>,
    /// Why there is no voter set although members report a leader.
    pub(in crate::etcd) unread: Option<String>,
    /// True if TLS or authentication refused the read. Unlike a timeout, a refusal tells the operator what to fix.
    pub(in crate::etcd) refused: bool,
}

/// Reads each cluster's voter set from its leader, or else from the first follower that answers.
pub(super) async fn read_voter_sets(
    cluster: &Cluster,
    members: &EvidenceByMember,
    connections: &ProbeConnections<'_>,
    now: ProbeClock<'_>,
) -> ObservedVoterSets {
    let answers = members.iter().filter_map(|(name, member)| Some((name, member.client.value()?)));
    let naming: Vec<_> =
        answers.filter(|(_, status)| status.leader.is_some() && !status.learner).collect();
    let clusters: BTreeSet<EtcdId> = naming.iter().map(|(_, status)| status.cluster_id).collect();
    let read = join_all(
        clusters
            .iter()
            .map(|id| read_cluster_voters(cluster, members, &naming, *id, connections, now)),
    )
    .await;
    let (mut sets, mut unread) = (Vec::new(), None::<VoterReadError>);
    for one in read {
        match one {
            Ok(set) => sets.push(set),
            Err(why) => unread = Some(why),
        }
    }
    if clusters.len() > 1 {
        let unread = Some(describe_rival_clusters(&clusters, &naming));
        return ObservedVoterSets { rivals: sets, unread, ..ObservedVoterSets::default() };
    }
    let refused = unread.as_ref().is_some_and(|unread| unread.refused);
    let unread = unread.map(|unread| unread.why);
    ObservedVoterSets { voters: sets.pop(), rivals: Vec::new(), unread, refused }
}

/// Reads the local member list from the client port of each voter that has no leader and whose peer port gave no
/// answer.
pub(super) async fn read_local_member_lists(
    cluster: &Cluster,
    members: &EvidenceByMember,
    connections: &ProbeConnections<'_>,
) -> SmallMap<MemberName, Vec<ListedMember>> {
    let leaderless = cluster.etcd.members.iter().filter(|member| {
        members.get(&member.name).is_some_and(|readings| {
            let status = readings.client.value();
            status.is_some_and(|status| status.leader.is_none() && !status.learner)
                && readings.peer.was_attempted()
                && readings.peer.value().is_none()
        })
    });
    let lists = leaderless.map(async |member| {
        let limit = cluster.probe_timeout.min(crate::BRIEF_PROBE_TIMEOUT);
        let mut api = connections.connect(&member.client, false, limit).await.ok()?;
        Some((member.name.clone(), api.members().await.ok()?))
    });
    join_all(lists).await.into_iter().flatten().collect()
}

/// Why a cluster with a leader could not be read.
#[derive(Debug, Default)]
struct VoterReadError {
    why: String,
    refused: bool,
}

async fn read_cluster_voters(
    cluster: &Cluster,
    members: &EvidenceByMember,
    naming: &[(&MemberName, &MemberStatus)],
    id: EtcdId,
    connections: &ProbeConnections<'_>,
    now: ProbeClock<'_>,
) -> Result<QuorumRead, VoterReadError> {
    let answers = members.iter().filter_map(|(name, member)| Some((name, member.client.value()?)));
    let is_listed =
        |name: &MemberName| cluster.member(name.as_str()).is_some_and(Member::is_listed);
    let own = answers.filter(|(name, status)| status.cluster_id == id && is_listed(name));
    let ids: MemberNamesById = own.map(|(name, status)| (status.member_id, name.clone())).collect();
    let own = naming.iter().filter(|(_, status)| status.cluster_id == id);
    let mut asked: Vec<_> =
        own.filter_map(|(name, status)| Some((cluster.member(name.as_str())?, *status))).collect();
    asked.sort_by_key(|(_, status)| !is_leader(status));
    let reads = asked.into_iter().map(|(member, status)| {
        read_voters_linearizably(cluster, member, status, ids.clone(), connections, now)
            .map_err(move |trouble| (&member.name, trouble))
    });
    let failures = match first_success(reads.collect()).await {
        Ok(set) => return Ok(set),
        Err(failures) => failures,
    };
    let unread = failures.into_iter().map(|(name, trouble)| {
        let refused = matches!(trouble.cause, UnknownReadingCause::Auth | UnknownReadingCause::Tls);
        (name, VoterReadError { why: describe_read_error(name, &trouble), refused })
    });
    // Pick the error deterministically, because a different message in the next probe would count as a change.
    let told = unread.min_by_key(|(name, unread)| (!unread.refused, *name));
    Err(told.map_or_default(|(_, unread)| unread))
}

fn is_leader(status: &MemberStatus) -> bool {
    status.leader == Some(status.member_id)
}

fn describe_read_error(member: &MemberName, trouble: &EtcdCallError) -> String {
    let detail = &trouble.detail;
    if trouble.cause == UnknownReadingCause::Auth {
        return format!(
            "{member} denied a read ({detail}): etcd requires authentication. Set `etcd.auth` to a user with the root \
             role and its current password (after a restore, the password at the time of the backup), or use a client \
             certificate whose CN is such a user"
        );
    }
    format!("{member}: {detail}")
}

/// The message that lists each cluster's members when several clusters have a leader.
fn describe_rival_clusters(
    clusters: &BTreeSet<EtcdId>,
    naming: &[(&MemberName, &MemberStatus)],
) -> String {
    let one = |id: &EtcdId| {
        let of = naming.iter().filter(|(_, status)| status.cluster_id == *id);
        let names: Vec<_> = of.map(|(name, _)| name.as_str()).collect();
        format!("{id} ({})", names.join(", "))
    };
    let all: Vec<_> = clusters.iter().map(one).collect();
    format!(
        "members of two clusters have a leader each: {}. Clients may be writing to both. Stop the members of the wrong \
         cluster",
        all.join(" and ")
    )
}

async fn read_voters_linearizably(
    cluster: &Cluster,
    member: &Member,
    status: &MemberStatus,
    ids: MemberNamesById,
    connections: &ProbeConnections<'_>,
    now: ProbeClock<'_>,
) -> Result<QuorumRead, EtcdCallError> {
    let mut api = connections.connect(&member.client, true, cluster.probe_timeout).await?;
    let began = now();
    let (revision, term) = api.linearizable_position().await?;
    let listed = api.members().await?;
    // A member that restarted empty under its old ID follows the others' leader, but that leader is missing from its
    // own member list. Check again with a fresh status before reporting this, because the leader in the earlier status
    // may just have been removed from the cluster.
    let is_astray = |status: &MemberStatus| {
        status.leader.is_some_and(|id| listed.iter().all(|one| one.id != id))
    };
    if is_astray(status) && is_astray(&api.status().await?) {
        let detail = "the member follows a leader that is not in its member list, so it may have been \
                      started without its data";
        return Err(EtcdCallError::new(
            UnknownReadingCause::Conflicting,
            ErrorKind::Conflict,
            detail,
        ));
    }
    let mut names = MemberNameResolver::new(cluster, ids);
    names.match_by_address(&listed).await;
    Ok(QuorumRead {
        cluster_id: status.cluster_id,
        members: Arc::new(
            listed.into_iter().map(|one| (names.name_or_peer_url(&one), one)).collect(),
        ),
        began,
        revision,
        index: status.raft_index,
        term: term.max(status.raft_term),
        from: member.name.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirement E16 (tests/README.md).
    #[test]
    fn only_denied_reads_include_advice() {
        let told = |cause, detail: &str| {
            let trouble = EtcdCallError::new(cause, ErrorKind::Other, detail);
            describe_read_error(&MemberName::from("m1"), &trouble)
        };
        let refused = told(UnknownReadingCause::Auth, "user name is empty");
        assert!(refused.starts_with("m1 denied a read (user name is empty): "), "{refused}");
        assert!(refused.contains("`etcd.auth`"), "{refused}");
        assert_eq!(
            told(UnknownReadingCause::Timeout, "no answer within 8 s"),
            "m1: no answer within 8 s"
        );
    }
}
