//! Reads a member's peer port and metrics listener over HTTP.

use std::borrow::Cow;

use futures::future::join;
use serde::Deserialize;

use super::metrics;
use crate::{
    kubernetes::forward,
    net::http::{self, RequestFailure, TrustedCas},
};
use quorate_domain::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{ListedMember, MetricsView, PeerPortReading},
        reading::UnknownReadingCause,
    },
    inventory::{Cluster, Member},
};

/// The HTTP clients for probing a cluster's members.
pub(in crate::etcd) struct ProbeHttpClients<'c> {
    cluster: &'c Cluster,
    /// The client for `http://` URLs.
    pub(in crate::etcd) plain: Result<http::TimedHttpClient, RequestFailure>,
    /// The client for `https://` URLs, with etcd's TLS files.
    peers: Result<http::TimedHttpClient, RequestFailure>,
}

impl<'c> ProbeHttpClients<'c> {
    pub(in crate::etcd) async fn for_cluster(cluster: &'c Cluster) -> Self {
        let ports = cluster.etcd.tls.as_ref().map_or(TrustedCas::Nobody, TrustedCas::Files);
        let [plain, peers] =
            [TrustedCas::Nobody, ports].map(|trust| http::client(trust, cluster.probe_timeout));
        let (plain, peers) = join(plain, peers).await;
        Self { cluster, plain, peers }
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, RequestFailure> {
        if let Some(port) = forward::pod_port_for_url(url) {
            let asked = Box::pin(async {
                port.get(url, http::member_tls_config(self.cluster.etcd.tls.as_ref()).await?).await
            });
            let late = |_| RequestFailure::timed_out(self.cluster.probe_timeout);
            return tokio::time::timeout(self.cluster.probe_timeout, asked).await.map_err(late)?;
        }
        let client = if url.starts_with("https://") { &self.peers } else { &self.plain };
        http::get(client.as_ref().map_err(Clone::clone)?, url, &[]).await
    }

    /// Gets two pages from the same port. The first page's error takes precedence.
    async fn get_pair(&self, first: &str, second: &str) -> Result<[Vec<u8>; 2], RequestFailure> {
        if first.starts_with("https://") && forward::pod_port_for_url(first).is_none() {
            let (files, limit) = (self.cluster.etcd.tls.as_ref(), self.cluster.probe_timeout);
            return Box::pin(http::get_pair(files, limit, [first, second])).await;
        }
        let pages = join(self.get(first), self.get(second)).await;
        Ok([pages.0?, pages.1?])
    }
}

/// Whether a member's peer port answers. A TLS or authentication refusal counts, because the port may accept only
/// peers.
pub(crate) async fn check_peer_port(
    cluster: &Cluster,
    member: &Member,
) -> Result<(), RequestFailure> {
    match ProbeHttpClients::for_cluster(cluster)
        .await
        .get(&format!("{}/version", member.peer))
        .await
    {
        Err(silence)
            if !matches!(silence.cause, UnknownReadingCause::Tls | UnknownReadingCause::Auth) =>
        {
            Err(silence)
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The member list from a member's peer port, which is what a joining member reads.
pub(crate) async fn peer_port_member_list(
    cluster: &Cluster,
    member: &Member,
) -> Option<Vec<ListedMember>> {
    let answer =
        ProbeHttpClients::for_cluster(cluster).await.get(&format!("{}/members", member.peer)).await;
    parse_member_list(&answer.ok()?).ok()
}

/// Whether a member may not know the cluster version yet: its `/version` reports none, or times out. This asks the peer
/// port first, as a joining member does. It falls back to the client port, because the peer port may refuse quorate.
pub(crate) async fn may_lack_cluster_version(cluster: &Cluster, member: &Member) -> bool {
    let clients = ProbeHttpClients::for_cluster(cluster).await;
    let (peer, client) = (format!("{}/version", member.peer), format!("{}/version", member.client));
    let says_so = |answer: Vec<u8>| {
        let named =
            serde_json::from_slice(&answer).ok().and_then(|it: EtcdVersionResponse| it.etcdcluster);
        named.is_some_and(|named| !named.starts_with(|first: char| first.is_ascii_digit()))
    };
    match clients.get(&peer).await {
        Ok(answer) => says_so(answer),
        Err(_) => clients
            .get(&client)
            .await
            .map_or_else(|why| why.cause == UnknownReadingCause::Timeout, says_so),
    }
}

#[derive(Deserialize)]
struct EtcdVersionResponse {
    etcdserver: String,
    etcdcluster: Option<String>,
}

#[derive(Deserialize)]
struct PeerMemberEntry {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "peerURLs")]
    urls: Vec<String>,
    #[serde(default, rename = "clientURLs")]
    clients: Vec<String>,
    #[serde(default, rename = "isLearner")]
    learner: bool,
}

/// Reads the version and member list from a peer port.
pub(in crate::etcd) async fn fetch_peer_view(
    clients: &ProbeHttpClients<'_>,
    url: &str,
) -> Result<PeerPortReading, RequestFailure> {
    let (version_url, members_url) = (format!("{url}/version"), format!("{url}/members"));
    let [version, members] = clients.get_pair(&version_url, &members_url).await?;
    let garbled = |error: serde_json::Error| {
        RequestFailure::new(
            UnknownReadingCause::Unsupported,
            format!("cannot parse the response: {error}"),
        )
    };
    let version: EtcdVersionResponse = serde_json::from_slice(&version).map_err(garbled)?;
    let members = parse_member_list(&members).map_err(garbled)?;
    Ok(PeerPortReading { version: version.etcdserver, members })
}

/// Parses a peer port's `/members` response.
pub(crate) fn parse_member_list(answer: &[u8]) -> serde_json::Result<Vec<ListedMember>> {
    let members: Vec<PeerMemberEntry> = serde_json::from_slice(answer)?;
    let listed = |peer: PeerMemberEntry| ListedMember {
        id: EtcdId(peer.id),
        name: peer.name,
        peer_urls: peer.urls,
        client_urls: peer.clients,
        learner: peer.learner,
    };
    Ok(members.into_iter().map(listed).collect())
}

/// Reads and parses a member's metrics.
pub(in crate::etcd) async fn fetch_metrics_view(
    clients: &ProbeHttpClients<'_>,
    url: &str,
) -> Result<MetricsView, RequestFailure> {
    let page = clients.get(&format!("{url}/metrics")).await?;
    // On a 200 kB page, the strict conversion is many times faster than the lossy one.
    let text = str::from_utf8(&page).map_or_else(|_| String::from_utf8_lossy(&page), Cow::from);
    Ok(metrics::parse_metrics_page(&text))
}
