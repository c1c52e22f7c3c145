//! Checks that a member without data cannot bootstrap an empty cluster.
//!
//! At startup, such a member asks its peers for their member lists. It bootstraps a new cluster unless one answers
//! within a second and lists it as already started. An open peer port does not prove that an answer will come, because
//! etcd listens and completes TLS handshakes before it has loaded its database. This module therefore sends the same
//! request, from the member's host and with its certificate.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{STATUS_TIMEOUT, ServiceOperation, manual_command, platform_of};
use crate::{
    dispatch::action::ActionContext,
    host::storage::files,
    net::{http, peer, tls_files},
};
use quorate_domain::{
    etcd::probe::evidence::DataState,
    inventory::Member,
    rules::{
        action::{ErrorKind, Failure},
        expr::Value,
    },
};

/// How long a starting etcd waits for each peer.
const PEER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a peer that was just started may take to answer. This is less than the step's timeout.
const PEER_STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between two rounds of requests.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How a peer URL responds to the request for its member list. The order matters: among several peers, the variant
/// declared last wins, so that another cluster's answer (`Unlisted`) cannot hide a survivor that is still loading
/// (`Silent`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::host) enum PeerResponseKind {
    /// Nothing accepts the connection, or whatever does returns no member list.
    Closed,
    /// The peer answers, but lists no started member with this name or peer URL. It may belong to another cluster.
    Unlisted,
    /// The peer accepts the connection but does not answer in time, as while it loads its database.
    Silent,
    /// The peer requires a certificate that is not in the member's service settings, as when a script sets it. Whether
    /// it would answer is unknown.
    Refuses,
    /// The peer lists this member as started, which keeps the member from bootstrapping an empty cluster.
    Answers,
}

impl PeerResponseKind {
    /// Whether this response prevents an empty bootstrap at least as well as `heard`, the peers' response at the time
    /// when quorate masked the member.
    fn is_as_good_as(self, heard: Self) -> bool {
        match self {
            Self::Answers => true,
            // The same rejection as before is accepted here. The caller also checks, with `has_peer_loaded_database`,
            // that the peer is not still starting up.
            Self::Refuses => heard == Self::Refuses,
            // A peer that is still loading its database would not answer the member in time. Always wait for it, even
            // if no peer was running when the member was masked.
            Self::Silent => false,
            Self::Unlisted | Self::Closed => heard <= self,
        }
    }
}

/// If the member has no data, the peers' response that best keeps it from bootstrapping an empty cluster. `None` if it
/// has data. Unreadable data is treated as missing, so that a read error cannot disable this check.
pub(in crate::host) async fn peer_response_if_no_data(
    on: ActionContext<'_>,
) -> Option<PeerResponseKind> {
    let began = Instant::now();
    while has_no_data(on).await.unwrap_or(true) {
        match best_peer_response(on).await {
            Err(_) => return Some(PeerResponseKind::Unlisted),
            Ok(PeerResponseKind::Silent) if began.elapsed() < PEER_STARTUP_TIMEOUT / 2 => {}
            Ok(peer) => return Some(peer),
        }
    }
    None
}

/// Waits until a masked member without data can be unmasked with no added risk of bootstrapping an empty cluster. Its
/// peers must respond at least as well as they did when it was masked (`heard`), or this fails after a timeout. Returns
/// at once for any other member.
pub(in crate::host) async fn wait_for_peer_response(
    on: ActionContext<'_>,
    heard: PeerResponseKind,
) -> Result<(), Failure> {
    let began = Instant::now();
    while platform_of(&on.member()?.service).is_blocked().await? && has_no_data(on).await? {
        let now = best_peer_response(on).await?;
        if now.is_as_good_as(heard)
            && (now != PeerResponseKind::Refuses || has_peer_loaded_database(on).await?)
        {
            break;
        }
        if began.elapsed() >= PEER_STARTUP_TIMEOUT {
            let remedy = match now {
                PeerResponseKind::Silent => {
                    "A peer is listening but not responding. Wait for it to load its database, or restart it if it is \
                     hung"
                }
                PeerResponseKind::Refuses => &format!(
                    "A peer is listening, but it requires a certificate that is not in this member's service settings, \
                     so quorate cannot confirm that the peer has loaded its database. Wait until the peer has logged \
                     `serving peer traffic` since its last start. Then unblock this member and run `quorate resume {} \
                     --reason '…'`. To unblock it: {}",
                    on.call.run.short(),
                    manual_command(on.member()?, ServiceOperation::Unmask).unwrap_or_default()
                ),
                _ => "Bring up a member that has its data",
            };
            let message = format!(
                "{} was not unblocked: it has no data and no other member answers at its peer URL any more, so \
                 starting it could form an empty cluster. {remedy}",
                on.member()?.name
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message).before_any_change());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether a peer that rejects the TLS connection has loaded its database. The rejection looks the same while it is
/// loading, so this checks its metrics endpoint, which etcd serves only once it serves its peers.
async fn has_peer_loaded_database(on: ActionContext<'_>) -> Result<bool, Failure> {
    let (member, config) = (on.member()?, tls_files::build_client_config(None, None).ok());
    for other in on.cluster.etcd.members.iter().filter(|other| other.name != member.name) {
        if let Some(url) = &other.metrics
            && let Ok(Some(page)) = timeout(
                PEER_RESPONSE_TIMEOUT,
                peer::fetch_body_unverified(url, "/metrics", config.as_ref()),
            )
            .await
            && String::from_utf8_lossy(&page).contains("# HELP")
            && query_peer(member, None, &other.peer).await == PeerResponseKind::Refuses
        {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn has_no_data(on: ActionContext<'_>) -> Result<bool, Failure> {
    let places = on.data_paths()?;
    let state =
        files::blocking_read_with_timeout(&on.member()?.data_dir, STATUS_TIMEOUT, move |_| {
            files::data_state(&places)
        });
    Ok(state.await? != DataState::Present)
}

/// Queries all other members and returns the best response.
async fn best_peer_response(on: ActionContext<'_>) -> Result<PeerResponseKind, Failure> {
    let member = on.member()?;
    let own = platform_of(&member.service).peer_cert_and_key(member).await?;
    let others = on.cluster.etcd.members.iter().filter(|other| other.name != member.name);
    let hung = on.call.args.get("hung").and_then(Value::as_list).unwrap_or_default();
    let asked = others.map(|other| {
        // Count a hung peer as closed, or the wait would never end.
        let hangs = hung.iter().any(|name| name.as_str() == Some(other.name.as_str()));
        query_peer(member, own.as_ref(), &other.peer).map(move |peer| {
            if hangs && peer == PeerResponseKind::Silent { PeerResponseKind::Closed } else { peer }
        })
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    let mut best = PeerResponseKind::Closed;
    while best != PeerResponseKind::Answers
        && let Some(peer) = asked.next().await
    {
        best = best.max(peer);
    }
    Ok(best)
}

async fn query_peer(
    member: &Member,
    own: Option<&(Vec<u8>, Vec<u8>)>,
    url: &str,
) -> PeerResponseKind {
    let own = own.and_then(|own| tls_files::build_client_config(None, Some(own)).ok());
    let may_be_refused = own.is_none() && url.starts_with("https://");
    let config = own.or_else(|| tls_files::build_client_config(None, None).ok());
    if !matches!(
        timeout(PEER_RESPONSE_TIMEOUT * 2, TcpStream::connect(http::authority(url))).await,
        Ok(Ok(_))
    ) {
        return PeerResponseKind::Closed;
    }
    match timeout(PEER_RESPONSE_TIMEOUT, peer::fetch_members_body(url, config.as_ref())).await {
        Ok(Some(told)) if lists_member_as_started(&told, member) => PeerResponseKind::Answers,
        Ok(Some(told)) if String::from_utf8_lossy(&told).contains("peerURLs") => {
            PeerResponseKind::Unlisted
        }
        Ok(None) if may_be_refused => PeerResponseKind::Refuses,
        Ok(_) => PeerResponseKind::Closed,
        Err(_) => PeerResponseKind::Silent,
    }
}

/// Whether a member list contains this member with client URLs, by which etcd knows that it has run before.
fn lists_member_as_started(told: &[u8], member: &Member) -> bool {
    let all: Vec<serde_json::Value> = serde_json::from_slice(told).unwrap_or_default();
    all.iter().filter(|one| one["clientURLs"][0].is_string()).any(|one| {
        let mut urls = one["peerURLs"].as_array().into_iter().flatten();
        one["name"] == member.name.as_str() || urls.any(|url| *url == member.peer)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::{ServerConfig, pki_types::PrivateKeyDer};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::testing::{missing_tools, mk_call, mk_cluster, run_action_with_before};
    use quorate_domain::inventory::{Service, sample};

    const FOREIGN_CLUSTER_RESPONSE: &str = "HTTP/1.0 200 OK\r\n\r\n[{\"peerURLs\":[]}]";

    /// Starts a peer with a self-signed certificate that sends this response to each request and keeps connections
    /// open.
    async fn spawn_fake_peer(says: Option<&'static str>) -> String {
        let own = rcgen::generate_simple_self_signed(["peer".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(crate::net::crypto::provider());
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = config.with_single_cert(vec![own.cert.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut open = Vec::new();
            while let Ok((tcp, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(tcp).await else { continue };
                stream.read_u8().await.ok();
                let Some(says) = says else { return std::future::pending().await };
                stream.write_all(says.as_bytes()).await.ok();
                open.push(stream);
            }
        });
        url
    }

    /// Covers requirement E7 (tests/README.md).
    #[tokio::test]
    async fn tls_handshake_alone_is_silent() {
        let member = sample::member("m1");
        assert_eq!(
            query_peer(&member, None, &spawn_fake_peer(None).await).await,
            PeerResponseKind::Silent
        );
        assert_eq!(
            query_peer(&member, None, "https://127.0.0.1:1").await,
            PeerResponseKind::Closed
        );
        let url = spawn_fake_peer(Some(FOREIGN_CLUSTER_RESPONSE)).await;
        let answered = async {
            while query_peer(&member, None, &url).await != PeerResponseKind::Unlisted {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(PEER_STARTUP_TIMEOUT, answered).await.unwrap();
    }

    /// Covers requirement E7 (tests/README.md).
    #[test]
    fn peer_must_list_the_started_member() {
        let member = sample::member("m1");
        let check = |name: &str, peer: &str, clients: &[&str]| {
            let one =
                serde_json::json!([{"name": name, "peerURLs": [peer], "clientURLs": clients}]);
            lists_member_as_started(one.to_string().as_bytes(), &member)
        };
        assert!(check("m1", "other", &["url"]) && check("other", &member.peer, &["url"]));
        assert!(!check("other", "other", &["url"]) && !check("m1", &member.peer, &[]));
    }

    /// Covers requirement E7 (tests/README.md).
    #[test]
    fn weaker_peer_response_is_insufficient() {
        for heard in
            [PeerResponseKind::Silent, PeerResponseKind::Refuses, PeerResponseKind::Answers]
        {
            assert!(!PeerResponseKind::Unlisted.is_as_good_as(heard), "{heard:?}");
        }
        for heard in [
            PeerResponseKind::Closed,
            PeerResponseKind::Unlisted,
            PeerResponseKind::Silent,
            PeerResponseKind::Answers,
        ] {
            assert!(!PeerResponseKind::Refuses.is_as_good_as(heard), "{heard:?}");
        }
    }

    /// A member of another cluster answers throughout the test. Covers requirement E7 (tests/README.md).
    #[tokio::test]
    async fn unmask_awaits_loading_not_hung_peer() {
        let dir = tempfile::tempdir().unwrap();
        let survivor = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ports = [1, 1, 1, 1, 1, 1, 1, survivor.local_addr().unwrap().port(), 1];
        let mut cluster = mk_cluster(dir.path(), &ports, missing_tools());
        cluster.etcd.members[1].peer = spawn_fake_peer(Some(FOREIGN_CLUSTER_RESPONSE)).await;
        let Service::Command(commands) = &mut cluster.etcd.members[0].service else { panic!() };
        commands.is_masked = Some(vec!["/bin/true".into()]);
        let act = async |action, heard: &'static str, hung: &'static str| {
            let call = mk_call(
                action,
                &[
                    ("member", Value::str("m1")),
                    ("blank", Value::str(heard)),
                    ("hung", Value::list(vec![Value::str(hung)])),
                ],
            );
            let done = run_action_with_before(
                &cluster,
                &call,
                &Value::map([("masked", Value::Bool(true))]),
            )
            .await;
            done.map(|done| done.output.get("blank").cloned()).map_err(|failure| failure.kind)
        };
        let (loads, hangs, still, since) = tokio::join!(
            act("host.service.mask", "any", "m2"),
            act("host.service.unmask", "closed", "m3"),
            act("host.service.unmask", "silent", "m2"),
            act("host.service.unmask", "closed", "m2"),
        );
        assert_eq!([loads, hangs], [Ok(Some(Value::str("silent"))), Ok(None)]);
        assert_eq!([still.err(), since.err()], [Some(ErrorKind::RefusedByGuard); 2]);
        drop(survivor);
        assert_eq!(act("host.service.unmask", "closed", "m2").await, Ok(None));
    }

    /// Covers requirement E7 (tests/README.md).
    #[tokio::test]
    async fn refusing_peer_must_serve_metrics() {
        let dir = tempfile::tempdir().unwrap();
        let refuser = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1; 9], missing_tools());
        cluster.etcd.members[1].peer = format!("https://{}", refuser.local_addr().unwrap());
        tokio::spawn(async move { while refuser.accept().await.is_ok() {} });
        let Service::Command(commands) = &mut cluster.etcd.members[0].service else { panic!() };
        commands.is_masked = Some(vec!["/bin/true".into()]);
        let args = [("member", Value::str("m1")), ("blank", Value::str("refused"))];
        let call = mk_call("host.service.unmask", &args);
        let page = format!("HTTP/1.0 200 OK\r\n\r\n{}", "# HELP\n".repeat(3000)).leak();
        for (whose, refusal) in [(2, Some(ErrorKind::RefusedByGuard)), (1, None)] {
            cluster.etcd.members[whose].metrics = Some(spawn_fake_peer(Some(page)).await);
            let done = run_action_with_before(
                &cluster,
                &call,
                &Value::map([("masked", Value::Bool(true))]),
            )
            .await;
            assert_eq!(done.err().map(|failure| failure.kind), refusal);
        }
    }
}
