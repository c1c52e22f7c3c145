//! `etcd.compare`, which verifies that all members hold the same data.
//!
//! The expected members must be voters, with the same cluster ID and the same hash of all keys at one revision. A
//! re-added member must also serve a test key from its local store. That key and its value never leave this module,
//! because client data does not belong in the journal.

use std::collections::BTreeSet;

use etcd_client::{GetOptions, KeyValue, SortOrder, SortTarget};
use futures::future::join_all;

use crate::{
    dispatch::action::{Action, ActionContext, ETCD_ID_TYPE, optional_arg},
    etcd::client::{
        EtcdCallError, EtcdConnection, RAFT_CALL_TIMEOUT, call_with_timeout,
        endpoint_choice::connect_to_leader_or_voter,
    },
    host::process::command::DATA_DIR_TIMEOUT,
};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::probe::evidence::{ListedMember, MemberStatus},
    inventory::Cluster,
    rules::{
        action::{ActionSpec, ArgType, Call, CallSuccess, ErrorKind, Failure, Role, string_list},
        expr::{Type, Value},
    },
};

/// The largest database in which the newest key is used for the test read, because etcd loads every key to sort them.
/// Larger databases use the first key.
const SORTABLE_DB_BYTES_MAX: i64 = 512 * 1024 * 1024;

/// One member's status and hash.
struct MemberHashResult {
    name: MemberName,
    status: MemberStatus,
    hash: i64,
    compact_revision: i64,
    /// Whether the member has applied the whole Raft log and is still below the revision being compared, which means
    /// that it has lost writes.
    lacks: bool,
}

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.compare",
        "Checks that the members hold the same data. Compares the hash of all keys at one revision, the \
         cluster and member IDs, and one key read from each member's local store.",
    )
    .with_args(vec![
        optional_arg(
            "cluster_id",
            ArgType::Id,
            "The cluster ID that every member must report.",
        ),
        optional_arg(
            "ids",
            ArgType::list(ArgType::Id),
            "The expected member IDs of all voters.",
        ),
        optional_arg(
            "members",
            ArgType::list(ArgType::Member),
            "The members to compare. Defaults to all voters.",
        ),
        optional_arg(
            "sentinel_on",
            ArgType::Member,
            "The member that must serve a test key from its local store. Defaults to every voter except the \
             leader.",
        ),
    ])
    .with_output(Type::record([
        ("equal", Type::Bool),
        ("revision", Type::Int),
        ("hashes", Type::map(Type::Int)),
        ("cluster_ids", Type::list(ETCD_ID_TYPE)),
        ("ids", Type::list(ETCD_ID_TYPE)),
        ("sentinel_read", Type::Bool),
    ]))
    .verifies_equal_data()
    .with_timeout(DATA_DIR_TIMEOUT)
    .with_role(Role::Compare);
    Action::new(spec, compare_members)
}

async fn compare_members(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let ActionContext { cluster, call } = on;
    let mut endpoint = connect_to_leader_or_voter(cluster, call).await?;
    let failed = |error: EtcdCallError| error.to_failure("comparing the members");
    let revision = endpoint.api.linearizable_read().await.map_err(failed)?;
    let index = endpoint.api.status().await.map_err(failed)?.raft_index;
    let listed = endpoint.api.members().await.map_err(failed)?;
    endpoint.names.match_by_address(&listed).await;
    let voters: Vec<(MemberName, ListedMember)> = listed
        .into_iter()
        .filter(|voter| !voter.learner)
        .map(|voter| (endpoint.names.name_or_peer_url(&voter), voter))
        .collect();
    let wanted = requested_members(call);
    let compared = voters
        .iter()
        .filter(|(name, _)| wanted.as_ref().is_none_or(|names| names.contains(name.as_str())));
    let answers = join_all(
        compared.map(|(name, voter)| read_member_hash(cluster, name, voter, (revision, index))),
    )
    .await;
    let all = answers.into_iter().collect::<Result<Vec<MemberHashResult>, Failure>>()?;
    if let Some(missing) =
        wanted.iter().flatten().find(|name| all.iter().all(|hashed| hashed.name.as_str() != **name))
    {
        return Err(Failure::new(
            ErrorKind::NotFound,
            format!("{missing} is not a voter, so it was not compared"),
        ));
    }
    // Different compaction revisions usually mean that a compaction ran meanwhile, so the error is retryable. But a
    // member that has lost writes may have lost a compaction too. That is a real difference, which no retry would fix.
    let has_all = all.iter().all(|hashed| !hashed.lacks);
    if has_all && all.windows(2).any(|pair| pair[0].compact_revision != pair[1].compact_revision) {
        return Err(Failure::new(
            ErrorKind::Moved,
            "the members were compacted during the comparison",
        ));
    }
    let sentinel_read = has_all
        && members_serve_same_key(
            cluster,
            call,
            &mut endpoint.api,
            &endpoint.status,
            &all,
            revision,
        )
        .await?;
    Ok(CallSuccess {
        output: comparison_output(call, &voters, &all, revision, sentinel_read),
        changed: false,
    })
}

fn requested_members(call: &Call) -> Option<BTreeSet<&str>> {
    let list = call.args.get("members").and_then(Value::as_list)?;
    Some(list.iter().filter_map(Value::as_str).collect())
}

async fn read_member_hash(
    cluster: &Cluster,
    name: &MemberName,
    listed: &ListedMember,
    (revision, index): (i64, u64),
) -> Result<MemberHashResult, Failure> {
    let url = member_client_url(cluster, name, listed)?;
    let failed = |error: EtcdCallError| error.to_failure(&format!("comparing {name}"));
    let mut api = EtcdConnection::connect(&cluster.etcd, &url, true, RAFT_CALL_TIMEOUT)
        .await
        .map_err(failed)?;
    let status = api.status().await.map_err(failed)?;
    // A member that will never reach the revision counts as different, and is not waited for.
    let lacks = status.revision < revision
        && api.lacks_revision_at_index(revision, index).await.map_err(failed)? == Some(true);
    let revision = if lacks { status.revision } else { revision };
    let (hash, compact_revision) = api.hash_kv(revision, &status).await.map_err(failed)?;
    Ok(MemberHashResult { name: name.clone(), status, hash, compact_revision, lacks })
}

pub(crate) fn member_client_url(
    cluster: &Cluster,
    name: &MemberName,
    listed: &ListedMember,
) -> Result<String, Failure> {
    let known = cluster.member(name.as_str()).map(|member| member.client.clone());
    known.or_else(|| listed.client_urls.first().cloned()).ok_or_else(|| {
        Failure::new(
            ErrorKind::Unavailable,
            format!("{name} has no client URL because it has never started"),
        )
    })
}

fn comparison_output(
    call: &Call,
    voters: &[(MemberName, ListedMember)],
    all: &[MemberHashResult],
    revision: i64,
    sentinel_read: bool,
) -> Value {
    let cluster_ids: BTreeSet<EtcdId> = all.iter().map(|hashed| hashed.status.cluster_id).collect();
    let ids: BTreeSet<EtcdId> = voters.iter().map(|(_, listed)| listed.id).collect();
    let parse = |value: &Value| value.as_str().and_then(EtcdId::parse);
    let expected_cluster = call.args.get("cluster_id").map(parse);
    let expected_ids = call.args.get("ids").and_then(Value::as_list);
    let expected_ids =
        expected_ids.map(|list| list.iter().map(parse).collect::<Option<BTreeSet<EtcdId>>>());
    let equal = !all.is_empty()
        && all.windows(2).all(|pair| pair[0].hash == pair[1].hash)
        && cluster_ids.len() == 1
        && all.iter().all(|hashed| ids.contains(&hashed.status.member_id) && !hashed.lacks)
        && expected_cluster.is_none_or(|id| id.is_some_and(|id| cluster_ids.contains(&id)))
        && expected_ids.is_none_or(|list| list.is_some_and(|list| list == ids));
    let shown = |ids: BTreeSet<EtcdId>| string_list(ids);
    Value::map([
        ("equal", Value::Bool(equal)),
        ("revision", Value::Int(revision)),
        (
            "hashes",
            Value::map(all.iter().map(|hashed| (hashed.name.as_str(), Value::Int(hashed.hash)))),
        ),
        ("cluster_ids", shown(cluster_ids)),
        ("ids", shown(ids)),
        ("sentinel_read", Value::Bool(sentinel_read)),
    ])
}

/// Whether each checked member serves the same test key from its local store as the leader. All reads use one revision,
/// so concurrent writes do not matter. If the leader has no keys, the others must have none.
async fn members_serve_same_key(
    cluster: &Cluster,
    call: &Call,
    leader: &mut EtcdConnection,
    leading: &MemberStatus,
    all: &[MemberHashResult],
    revision: i64,
) -> Result<bool, Failure> {
    let options = GetOptions::new().with_all_keys().with_limit(1).with_revision(revision);
    let newest = if leading.db_size <= SORTABLE_DB_BYTES_MAX {
        options.with_sort(SortTarget::Mod, SortOrder::Descend)
    } else {
        options
    };
    let newest = call_with_timeout(RAFT_CALL_TIMEOUT, leader.client().get("", Some(newest)))
        .await
        .map_err(retryable_if_revision_moved)?;
    let there = newest.kvs().first();
    let at = GetOptions::new().with_serializable().with_revision(revision);
    let (key, options) = match there {
        Some(found) => (found.key().to_vec(), at),
        None => (Vec::new(), at.with_all_keys().with_limit(1)),
    };
    let only = call.text("sentinel_on");
    let readers = all.iter().filter(|hashed| match only {
        Some(name) => hashed.name.as_str() == name,
        None => all.len() == 1 || Some(hashed.status.member_id) != leading.leader,
    });
    let mut read_somewhere = false;
    for hashed in readers {
        let Some(member) = cluster.member(hashed.name.as_str()) else { continue };
        let mut api =
            EtcdConnection::connect(&cluster.etcd, &member.client, true, RAFT_CALL_TIMEOUT)
                .await
                .map_err(retryable_if_revision_moved)?;
        let own = call_with_timeout(
            RAFT_CALL_TIMEOUT,
            api.client().get(key.clone(), Some(options.clone())),
        )
        .await;
        let own = own.map_err(retryable_if_revision_moved)?;
        if !is_same_key_value(there, own.kvs().first()) {
            return Ok(false);
        }
        read_somewhere = true;
    }
    Ok(read_somewhere)
}

/// Makes the error retryable (`Moved`) if the member has not reached the revision or has compacted it.
fn retryable_if_revision_moved(mut error: EtcdCallError) -> Failure {
    let moves = ["future revision", "has been compacted"];
    if moves.iter().any(|text| error.detail.contains(text)) {
        error.kind = ErrorKind::Moved;
    }
    error.to_failure("reading a key to compare")
}

fn is_same_key_value(a: Option<&KeyValue>, b: Option<&KeyValue>) -> bool {
    match (a, b) {
        (Some(a), Some(b)) => a.mod_revision() == b.mod_revision() && a.value() == b.value(),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}
