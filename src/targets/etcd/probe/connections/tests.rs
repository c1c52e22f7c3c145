//! Tests when probes reuse a connection, against a mock member that counts its connections.

use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use hyper::{HeaderMap, Response, body::Bytes, header::HeaderValue};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType, date_time_ymd,
};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Notify,
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use super::*;
use crate::testing::{missing_tools, mk_cluster};
use quorate_domain::{etcd::probe::reading::UnknownReadingCause, inventory::Tls};

const LIMIT: Duration = Duration::from_mins(10);

/// Controls a mock member's connections.
#[derive(Default)]
struct MockControls {
    /// Calls on this many of the first connections are reset.
    broken: AtomicUsize,
    /// While this is set, calls get no answer.
    frozen: AtomicBool,
    /// Makes a connection send GOAWAY, as etcd does when it stops.
    stop: Notify,
    /// Reports that the connection has closed after that.
    stopped: Notify,
}

/// Answers every gRPC call with an empty message.
async fn serve_grpc(
    tcp: TcpStream,
    acceptor: Option<TlsAcceptor>,
    number: usize,
    controls: Arc<MockControls>,
) -> Option<()> {
    let stream = match acceptor {
        Some(acceptor) => Either::Left(acceptor.accept(tcp).await.ok()?),
        None => Either::Right(tcp),
    };
    let mut connection = h2::server::handshake(stream).await.ok()?;
    loop {
        let call = tokio::select! {
            call = connection.accept() => call?.ok()?,
            () = controls.stop.notified() => break,
        };
        let (_request, mut respond) = call;
        if controls.frozen.load(Relaxed) {
            std::future::pending::<()>().await;
        }
        if number < controls.broken.load(Relaxed) {
            respond.send_reset(h2::Reason::INTERNAL_ERROR);
            continue;
        }
        let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
        head.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        let mut body = respond.send_response(head, false).ok()?;
        body.send_data(Bytes::from_static(&[0; 5]), false).ok()?;
        body.send_trailers(trailers).ok()?;
    }
    connection.graceful_shutdown();
    while let Some(Ok(_)) = connection.accept().await {}
    controls.stopped.notify_one();
    Some(())
}

/// Writes a CA's certificate, and returns an acceptor with a certificate from that CA. Each expires at the start of its
/// year.
fn tls_acceptor(ca_file: &Path, ca_year: i32, member_year: i32) -> TlsAcceptor {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.not_after = date_time_ymd(ca_year, 1, 1);
    let issuer = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    fs::write(ca_file, issuer.pem()).unwrap();
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.subject_alt_names = vec![SanType::IpAddress("127.0.0.1".parse().unwrap())];
    params.not_after = date_time_ymd(member_year, 1, 1);
    let chain = vec![params.signed_by(&key, &issuer).unwrap().der().clone()];
    let provider = crate::net::crypto::provider();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::try_from(key.serialize_der()).unwrap())
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

fn start_of(year: i32) -> Time {
    Time(date_time_ymd(year, 1, 1).unix_timestamp() * 1000)
}

struct MockMember {
    dir: TempDir,
    etcd: Etcd,
    url: String,
    accepted: Arc<AtomicUsize>,
    controls: Arc<MockControls>,
    server: JoinHandle<()>,
    kept: KeptConnections,
}

impl MockMember {
    async fn start() -> Self {
        Self::with_expiries("https", 2090, 2090).await
    }

    async fn with_and_without_tls() -> [Self; 2] {
        [Self::start().await, Self::with_expiries("http", 2090, 2090).await]
    }

    async fn with_expiries(scheme: &str, ca_year: i32, member_year: i32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ca_file = dir.path().join("ca.crt");
        let acceptor = (scheme == "https").then(|| tls_acceptor(&ca_file, ca_year, member_year));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let accepted = Arc::new(AtomicUsize::new(0));
        let controls = Arc::new(MockControls::default());
        let shared = (accepted.clone(), controls.clone());
        let server = tokio::spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((tcp, _)) = listener.accept().await {
                tcp.set_nodelay(true).unwrap();
                let number = shared.0.fetch_add(1, Relaxed);
                tasks.spawn(serve_grpc(tcp, acceptor.clone(), number, shared.1.clone()));
            }
        });
        let mut etcd = mk_cluster(dir.path(), &[], missing_tools()).etcd;
        etcd.tls = (scheme == "https").then_some(Tls { ca_file, cert_file: None, key_file: None });
        let kept = KeptConnections::with_slots(Arc::new(Semaphore::new(1)));
        Self { dir, etcd, url, accepted, controls, server, kept }
    }

    /// Runs the calls of one probe, and returns how many connections it opened.
    async fn probe(&self, depth: Depth) -> Result<usize, RequestFailure> {
        let before = self.accepted.load(Relaxed);
        let connections = self.kept.begin_probe(&self.etcd, depth);
        connections.status(&self.url, LIMIT).await?;
        let mut api = connections.connect(&self.url, true, LIMIT).await?;
        api.linearizable_read().await?;
        self.kept.end_probe(&connections);
        Ok(self.accepted.load(Relaxed) - before)
    }

    async fn connected_channel(&self) -> MemberChannel {
        let connections = ProbeConnections::new(&self.etcd);
        connections.status(&self.url, LIMIT).await.unwrap();
        let mut channels = std::mem::take(&mut *lock(&connections.answered));
        channels.remove(&self.url).unwrap()
    }
}

#[tokio::test]
async fn only_shallow_probes_reuse_connections() {
    for member in MockMember::with_and_without_tls().await {
        let probes = [
            (Depth::Shallow, 1),
            (Depth::Shallow, 0),
            (Depth::Full, 1),
            (Depth::Shallow, 0),
            (Depth::Brief, 1),
            (Depth::Shallow, 1),
            (Depth::FailFast, 1),
            (Depth::Shallow, 1),
            (Depth::Full, 1),
            (Depth::Full, 1),
            (Depth::Shallow, 1),
        ];
        for (step, (depth, opened)) in probes.into_iter().enumerate() {
            assert_eq!(member.probe(depth).await, Ok(opened), "probe {step}");
        }
    }
}

#[tokio::test]
async fn connections_are_renewed_regularly() {
    let member = MockMember::start().await;
    for round in 0..=2 * PROBES_PER_CONNECTION {
        let is_due = round.is_multiple_of(PROBES_PER_CONNECTION);
        assert_eq!(member.probe(Depth::Shallow).await, Ok(usize::from(is_due)), "probe {round}");
    }
}

#[tokio::test]
async fn kept_connection_hides_no_exit() {
    for mut member in MockMember::with_and_without_tls().await {
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
        member.server.abort();
        (&mut member.server).await.unwrap_err();
        let failure = member.probe(Depth::Shallow).await.unwrap_err();
        assert_eq!(failure.cause, UnknownReadingCause::Refused, "{failure:?}");
    }
}

#[tokio::test]
async fn kept_connection_hides_no_freeze() {
    for member in MockMember::with_and_without_tls().await {
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
        member.controls.frozen.store(true, Relaxed);
        let connections = member.kept.begin_probe(&member.etcd, Depth::Shallow);
        let failure = connections.status(&member.url, Duration::from_millis(80)).await.unwrap_err();
        assert_eq!(failure.cause, UnknownReadingCause::Timeout, "{failure:?}");
    }
}

#[tokio::test]
async fn idle_connection_allows_graceful_stop() {
    for member in MockMember::with_and_without_tls().await {
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
        member.controls.stop.notify_one();
        tokio::time::timeout(LIMIT, member.controls.stopped.notified()).await.unwrap();
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
    }
}

#[tokio::test]
async fn broken_connection_is_not_evidence() {
    for member in MockMember::with_and_without_tls().await {
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
        member.controls.broken.store(1, Relaxed);
        assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
        assert_eq!(member.probe(Depth::Shallow).await, Ok(0));
    }
}

#[tokio::test]
async fn kept_connections_are_limited() {
    let (first, mut second) = (MockMember::start().await, MockMember::start().await);
    second.kept = KeptConnections::with_slots(first.kept.slots.clone());
    assert_eq!(first.probe(Depth::Shallow).await, Ok(1));
    assert_eq!(second.probe(Depth::Shallow).await, Ok(1));
    assert_eq!(second.probe(Depth::Shallow).await, Ok(1), "the only slot is taken");
    drop(first);
    assert_eq!(second.probe(Depth::Shallow).await, Ok(1));
    assert_eq!(second.probe(Depth::Shallow).await, Ok(0));
}

#[tokio::test]
async fn changed_tls_files_end_reuse() {
    let mut member = MockMember::start().await;
    assert_eq!(member.probe(Depth::Shallow).await, Ok(1));
    let ca_file = member.dir.path().join("other.crt");
    tls_acceptor(&ca_file, 2090, 2090);
    member.etcd.tls = Some(Tls { ca_file, cert_file: None, key_file: None });
    let failure = member.probe(Depth::Shallow).await.unwrap_err();
    assert_eq!(failure.cause, UnknownReadingCause::Tls, "{failure:?}");
}

#[tokio::test]
async fn expiry_or_move_ends_reuse() {
    for (ca_year, member_year) in [(2090, 2080), (2080, 2090)] {
        let member = MockMember::with_expiries("https", ca_year, member_year).await;
        let (handshake, tls) =
            (member.connected_channel().await.handshake, member.etcd.tls.as_ref());
        assert!(handshake.is_current(tls, &member.url, start_of(2079)).await);
        assert!(!handshake.is_current(tls, &member.url, start_of(2081)).await);
        let moved = member.url.replace("127.0.0.1", "127.0.0.2");
        assert!(!handshake.is_current(tls, &moved, start_of(2079)).await);
    }
}

#[tokio::test]
async fn move_ends_reuse_without_tls() {
    let [_, member] = MockMember::with_and_without_tls().await;
    let handshake = member.connected_channel().await.handshake;
    assert!(handshake.is_current(None, &member.url, start_of(2079)).await);
    let moved = member.url.replace("127.0.0.1", "127.0.0.2");
    assert!(!handshake.is_current(None, &moved, start_of(2079)).await);
}
