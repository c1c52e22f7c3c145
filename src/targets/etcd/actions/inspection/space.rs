//! `etcd.space`, which reads the database's size, the space in use and the quota.

use crate::{
    dispatch::action::{Action, ActionContext},
    etcd::{
        client::{
            RAFT_CALL_TIMEOUT, call_with_timeout, endpoint_choice::connect_to_leader_or_voter,
        },
        probe::http_endpoints::{ProbeHttpClients, fetch_metrics_view},
    },
};
use quorate_domain::{
    inventory::Cluster,
    rules::{
        action::{ActionSpec, CallSuccess, Failure, Role},
        expr::{Type, Value},
    },
};

pub(crate) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "etcd.space",
        "Reads the size of the leader's database, the space in use, and the quota if etcd reports it.",
    )
    .with_output(Type::record([("bytes", Type::Int), ("used", Type::Int), ("quota", Type::Int)]))
    .with_role(Role::ReadDatabase);
    Action::new(spec, read_database_space)
}

async fn read_database_space(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let mut endpoint = connect_to_leader_or_voter(on.cluster, on.call).await?;
    let sizes = call_with_timeout(RAFT_CALL_TIMEOUT, endpoint.api.client().status()).await;
    let sizes = sizes.map_err(|error| error.to_failure("reading the database size"))?;
    // etcd 3.6 and newer report the quota in their status.
    let quota = match sizes.db_size_quota() {
        quota @ 1.. => Some(quota),
        _ => fetch_backend_quota(on.cluster, &endpoint.name).await,
    };
    let fields =
        [("bytes", Value::Int(sizes.db_size())), ("used", Value::Int(sizes.raft_used_db_size()))];
    let quota = quota.map(|quota| ("quota", Value::Int(quota)));
    Ok(CallSuccess::new(fields.into_iter().chain(quota), false))
}

/// Reads the quota from the member's metrics, which its client port serves too.
async fn fetch_backend_quota(cluster: &Cluster, member: &str) -> Option<i64> {
    let member = cluster.member(member)?;
    let url = member.metrics.as_ref().unwrap_or(&member.client);
    let clients = ProbeHttpClients::for_cluster(cluster).await;
    Box::pin(fetch_metrics_view(&clients, url)).await.ok()?.quota.filter(|bytes| *bytes > 0)
}
