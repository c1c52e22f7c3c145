//! Reads the quota and disk latency of a serving member that has no working `metrics` URL. The sources are its client
//! port, `etcd.scrape_port` and Prometheus, in this order. The verdict uses none of these readings.

use std::time::Duration;

use futures::future::join_all;

use super::http_endpoints::{ProbeHttpClients, fetch_metrics_view};
use crate::{
    monitoring::prometheus::{self, ScrapeTargets, matching::MemberIds},
    net::http,
};
use quorate_domain::{
    base::id::MemberName,
    etcd::probe::evidence::{MemberStatus, MetricsView},
    inventory::{Cluster, Member},
};

/// The timeout at `etcd.scrape_port`, where a firewall may admit only Prometheus.
const SCRAPE_PORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Members with the status that each has just reported.
pub(in crate::etcd) type ServingMembers<'a> = [(&'a Member, &'a MemberStatus)];

/// The metrics of those members that serve them to quorate.
pub(in crate::etcd) async fn read_from_members(
    cluster: &Cluster,
    clients: &ProbeHttpClients<'_>,
    members: &ServingMembers<'_>,
) -> Vec<(MemberName, MetricsView)> {
    let reads =
        members.iter().map(|(member, status)| read_from_member(cluster, clients, member, status));
    let reads: Vec<_> = reads.collect();
    join_all(reads).await.into_iter().flatten().collect()
}

async fn read_from_member(
    cluster: &Cluster,
    clients: &ProbeHttpClients<'_>,
    member: &Member,
    status: &MemberStatus,
) -> Option<(MemberName, MetricsView)> {
    let own = |view: MetricsView| {
        (view.member_id == Some(status.member_id)).then(|| (member.name.clone(), view))
    };
    if let Some(found) = fetch_metrics_view(clients, &member.client).await.ok().and_then(own) {
        return Some(found);
    }
    // A discovered member's `instance` is its host and `etcd.scrape_port`. An outage's probes do not wait for it.
    let is_asked = cluster.etcd.discovery.is_some() && status.leader.is_some();
    let address = member.instance.as_ref().filter(|_| is_asked)?;
    let at_scrape_port = async {
        match fetch_metrics_view(clients, &format!("http://{address}")).await {
            Err(_) if member.client.starts_with("https://") => {
                fetch_metrics_view(clients, &format!("https://{address}")).await
            }
            view => view,
        }
    };
    own(tokio::time::timeout(SCRAPE_PORT_TIMEOUT, Box::pin(at_scrape_port)).await.ok()?.ok()?)
}

/// The metrics of those members that have a leader and that Prometheus scrapes.
pub(in crate::etcd) async fn read_from_prometheus(
    cluster: &Cluster,
    targets: &ScrapeTargets,
    members: &ServingMembers<'_>,
) -> Vec<(MemberName, MetricsView)> {
    let led = members.iter().filter(|(_, status)| status.leader.is_some());
    let ids: MemberIds =
        led.map(|(member, status)| (member.name.clone(), status.member_id)).collect();
    let Some(endpoint) = cluster.prometheus.as_ref().filter(|_| !ids.is_empty()) else {
        return Vec::new();
    };
    match http::client_for(endpoint, cluster.probe_timeout).await {
        Ok(client) => prometheus::query_storage_metrics(&client, endpoint, targets, &ids).await,
        Err(_) => Vec::new(),
    }
}
