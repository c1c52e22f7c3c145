//! Hashes the voters' keys, so that a later probe can tell whether the cluster still has the same history.

use futures::{StreamExt as _, stream::FuturesUnordered};

use crate::etcd::client::{EtcdCallError, EtcdConnection};
use quorate_domain::{
    etcd::{
        health::corruption::StoreHash,
        probe::{
            checkpoint::{HistoryCheckpoint, HistoryHashes},
            evidence::{EtcdEvidence, MemberStatus, QuorumRead},
        },
    },
    inventory::{Cluster, Member},
    rules::action::ErrorKind,
};

/// The hashes at `checkpoint` and at the revision of the probe's read, as soon as a majority of the voters agrees on
/// them. A single voter's hashes would say nothing about the cluster, because that voter may be corrupt.
pub(crate) async fn hash_history(
    cluster: &Cluster,
    evidence: &EtcdEvidence,
    checkpoint: Option<i64>,
) -> Option<HistoryHashes> {
    let read = evidence.quorum_read.as_ref()?;
    let checkpoint = checkpoint.filter(|revision| *revision <= read.revision);
    let mut asked: FuturesUnordered<_> = read
        .voters()
        .filter_map(|(name, listed)| {
            let status = evidence.members.get(name)?.client.value()?;
            let member = cluster.member(name.as_str())?;
            (status.member_id == listed.id && status.leader.is_some())
                .then(|| hash_voter(cluster, member, status, read, checkpoint))
        })
        .collect();
    let agreed = async {
        let mut answers = Vec::new();
        loop {
            let Ok(hashes) = asked.next().await? else { continue };
            if answers.iter().filter(|it| **it == hashes).count() >= read.voters().count() / 2 {
                return Some(hashes);
            }
            answers.push(hashes);
        }
    };
    tokio::time::timeout(cluster.probe_timeout, agreed).await.ok()?
}

async fn hash_voter(
    cluster: &Cluster,
    member: &Member,
    status: &MemberStatus,
    read: &QuorumRead,
    checkpoint: Option<i64>,
) -> Result<HistoryHashes, EtcdCallError> {
    let limit = cluster.probe_timeout;
    let mut api = EtcdConnection::connect(&cluster.etcd, &member.client, true, limit).await?;
    api.linearizable_read().await?; // A follower must first apply the revision.
    let hash = hash_at(&mut api, read.revision, status).await?;
    let earlier = match checkpoint {
        None => None,
        Some(revision) if revision == read.revision => Some(hash),
        Some(revision) => match hash_at(&mut api, revision, status).await {
            Err(error) if error.kind == ErrorKind::Moved => None,
            earlier => Some(earlier?),
        },
    };
    let latest = HistoryCheckpoint { at: read.began, hash, version: status.version.clone() };
    Ok(HistoryHashes { earlier, latest })
}

/// Fails with `ErrorKind::Moved` if the revision is compacted.
async fn hash_at(
    api: &mut EtcdConnection,
    revision: i64,
    status: &MemberStatus,
) -> Result<StoreHash, EtcdCallError> {
    let (hash, compact_revision) = api.hash_kv(revision, status).await?;
    // At exactly the compact revision, etcd may answer with a hash that it cached during the compaction.
    if compact_revision < revision {
        api.ensure_history_before(revision).await?;
    }
    Ok(StoreHash { revision, compact_revision, hash })
}
