//! `etcd.find_corrupt`, which finds the voter whose data differs from a majority.
//!
//! `etcd.compare` hashes every member at the leader's revision. Here the leader may be the corrupt member, so each
//! voter is hashed at its own latest revision. A `CORRUPT` alarm blocks writes and compactions, which keeps it stable.

use futures::future::join_all;

use crate::{
    dispatch::action::{Action, ActionContext},
    etcd::actions::compare::member_client_url,
    etcd::client::{
        EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT,
        endpoint_choice::connect_to_leader_or_voter,
    },
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::id::MemberName,
    etcd::{
        health::corruption::{StoreHash, VoterHashes, judge_hashes},
        probe::evidence::ListedMember,
    },
    inventory::Cluster,
    rules::{
        action::{ActionSpec, CallSuccess, ErrorKind, Failure, Role},
        expr::Type,
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.find_corrupt",
        "Hashes every voter's keys twice. `member` is the only voter that differs from a majority, or empty \
         if all agree. Fails if there is no majority, several voters differ, or the one that differs has a \
         higher revision. `hashes` describes the readings.",
    )
    .with_output(Type::record([("member", Type::Str), ("hashes", Type::Str)]))
    .with_timeout(DATA_DIR_TIMEOUT)
    .with_role(Role::FindCorrupt);
    Action::new(spec, find_corrupt_member)
        .with_commands(|_| vec!["etcdctl endpoint hashkv --cluster --write-out json".into()])
}

async fn find_corrupt_member(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let first = hash_voters(on).await?;
    judge_hashes(&first, &hash_voters(on).await?)
}

/// Hashes every voter. Learners refuse the request, and do not count.
async fn hash_voters(on: ActionContext<'_>) -> Result<VoterHashes, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let listed = endpoint.members().await?;
    let voters = listed.iter().filter(|voter| !voter.learner);
    let hashes =
        voters.map(|voter| hash_voter(on.cluster, endpoint.names.name_or_peer_url(voter), voter));
    join_all(hashes).await.into_iter().collect()
}

async fn hash_voter(
    cluster: &Cluster,
    name: MemberName,
    listed: &ListedMember,
) -> Result<(MemberName, StoreHash), Failure> {
    let url = member_client_url(cluster, &name, listed)?;
    let what = format!("hashing {name}");
    let failed = |error: EtcdCallError| error.to_failure(&what);
    let api = EtcdConnection::connect(&cluster.etcd, &url, true, RAFT_CALL_TIMEOUT).await;
    let mut api = api.map_err(failed)?;
    // The read waits until this member has applied every committed entry, so lag cannot look like a lost write.
    let revision = api.linearizable_read().await.map_err(failed)?;
    let status = api.status().await.map_err(failed)?;
    // Behind a load balancer, one member could be counted twice.
    if status.member_id != listed.id {
        let message =
            format!("{what}: member {} answers at {url}, not {}", status.member_id, listed.id);
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let (hash, compact_revision) = api.hash_kv(revision, &status).await.map_err(failed)?;
    Ok((name, StoreHash { revision, compact_revision, hash }))
}
