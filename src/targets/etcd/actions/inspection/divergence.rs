//! `etcd.compare_hashes`, which finds the voters that a backup must not come from.

use futures::future::join_all;

use crate::{
    BRIEF_PROBE_TIMEOUT,
    dispatch::action::{Action, ActionContext, ETCD_ID_TYPE, optional_arg},
    etcd::actions::compare::member_client_url,
    etcd::{
        client::{EtcdConnection, RAFT_CALL_TIMEOUT, endpoint_choice::connect_to_leader_or_voter},
        probe::fetch_member_status,
    },
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::{
        health::{
            corruption::{StoreHash, VoterHashes},
            divergence::{
                ComparedVoters, is_unanimous, judge_rounds, revisions_to_hash, uncompared,
            },
        },
        probe::evidence::ListedMember,
    },
    inventory::Cluster,
    rules::{
        action::{ActionSpec, ArgType, CallSuccess, Failure, Role},
        expr::{Type, Value},
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.compare_hashes",
        "Hashes the keys of every answering voter at one revision, also while clients write. If a majority \
         agrees, `excluded` lists the other voters, and those with different data raise the warning \
         `diverged`. Fails if the voters differ and no majority agrees. If too few answer, `compared` is false.",
    )
    .with_args(vec![optional_arg(
        "ignore",
        ArgType::list(ArgType::Member),
        "Voters that are neither hashed nor counted, because their data is known to be wrong.",
    )])
    .with_output(Type::record([
        ("compared", Type::Bool),
        ("excluded", Type::list(Type::Str)),
        ("divergent_ids", Type::list(ETCD_ID_TYPE)),
        ("warning", Type::Str),
    ]))
    .with_timeout(DATA_DIR_TIMEOUT)
.with_role(Role::FindDivergent);
    Action::new(spec, compare_hashes).with_commands(|_| {
        vec!["etcdctl endpoint hashkv --cluster --rev <revision> --write-out json".into()]
    })
}

async fn compare_hashes(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (cluster_id, listed) = match list_voters(on).await {
        Ok(found) => found,
        Err(failure) => return Ok(uncompared(&failure.message)),
    };
    let voters: ComparedVoters =
        listed.iter().map(|(name, voter)| (name.clone(), voter.id)).collect();
    let first = hash_voters(on.cluster, cluster_id, &listed).await;
    if first.len() == voters.len() && is_unanimous(&first) {
        return judge_rounds(&voters, &first, &first);
    }
    judge_rounds(&voters, &first, &hash_voters(on.cluster, cluster_id, &listed).await)
}

/// The cluster's ID, and its voters that are not ignored.
async fn list_voters(
    on: ActionContext<'_>,
) -> Result<(EtcdId, Vec<(MemberName, ListedMember)>), Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let ignored = on.call.args.get("ignore").and_then(Value::as_list).unwrap_or_default();
    let voters = endpoint.members().await?.into_iter().filter(|voter| !voter.learner);
    let named = voters.map(|voter| (endpoint.names.name_or_peer_url(&voter), voter));
    let counted = named.filter(|(name, _)| {
        ignored.iter().all(|ignored_name| ignored_name.as_str() != Some(name.as_str()))
    });
    Ok((endpoint.status.cluster_id, counted.collect()))
}

/// A voter that has answered a linearizable read at `revision`.
struct CaughtUpVoter {
    name: MemberName,
    api: EtcdConnection,
    revision: i64,
}

/// One hash of each voter that answers.
async fn hash_voters(
    cluster: &Cluster,
    cluster_id: EtcdId,
    voters: &[(MemberName, ListedMember)],
) -> VoterHashes {
    let first: Vec<_> =
        voters.iter().map(|(name, voter)| catch_up(cluster, cluster_id, name, voter)).collect();
    // All first reads have ended before a second one begins.
    let second: Vec<_> = join_all(first).await.into_iter().flatten().map(read_again).collect();
    let read: Vec<_> = join_all(second).await.into_iter().flatten().collect();
    let reads: Vec<_> = read.iter().map(|(voter, second)| (voter.revision, *second)).collect();
    let hashes = read.into_iter().zip(revisions_to_hash(&reads));
    let hashes: Vec<_> = hashes.map(|((voter, _), revision)| hash_at(voter, revision)).collect();
    join_all(hashes).await.into_iter().flatten().collect()
}

async fn catch_up(
    cluster: &Cluster,
    cluster_id: EtcdId,
    name: &MemberName,
    listed: &ListedMember,
) -> Option<CaughtUpVoter> {
    let url = member_client_url(cluster, name, listed).ok()?;
    let status = fetch_member_status(cluster, &url, BRIEF_PROBE_TIMEOUT).await.ok()?;
    // Behind a load balancer, one member could be counted twice.
    if (status.cluster_id, status.member_id) != (cluster_id, listed.id) || status.leader.is_none() {
        return None;
    }
    let mut api =
        EtcdConnection::connect(&cluster.etcd, &url, true, RAFT_CALL_TIMEOUT).await.ok()?;
    let revision = api.linearizable_read().await.ok()?;
    Some(CaughtUpVoter { name: name.clone(), api, revision })
}

async fn read_again(mut voter: CaughtUpVoter) -> Option<(CaughtUpVoter, i64)> {
    let revision = voter.api.linearizable_read().await.ok()?;
    Some((voter, revision))
}

async fn hash_at(mut voter: CaughtUpVoter, revision: i64) -> Option<(MemberName, StoreHash)> {
    let status = voter.api.status().await.ok()?;
    let (hash, compact_revision) = voter.api.hash_kv(revision, &status).await.ok()?;
    Some((voter.name, StoreHash { revision, compact_revision, hash }))
}
