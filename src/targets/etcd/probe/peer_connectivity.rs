//! Checks a member's connections to its peers from its own host.
//!
//! The check connects as the member would, with its certificate and authorities, and asks only for the version. The
//! member's keys never leave the host. Disk writes are timed in an unnamed temporary file, so nothing on the host
//! changes.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write as _},
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use futures::future::join_all;
use rustix::fs::{Mode, OFlags};
use rustls::{AlertDescription, CertificateError, ClientConfig, pki_types::ServerName};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::http_endpoints::parse_member_list;
use crate::{
    etcd::client::member_names::{MemberNameResolver, MemberNamesById},
    host::{
        process::{self, HangCause, member_flags},
        questions::find_member,
        remote::HostRequest,
        service,
        storage::{
            files::{self, io_failure},
            paths::MemberRunPaths,
        },
    },
    net::{
        certificate::Validity,
        http::find_tls_error,
        peer::{REQUEST_TIMEOUT, fetch_members_body, send_raw_get},
        tls_files,
    },
};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    etcd::{
        health::certificate::{CertificateHolder, CertificateValidity},
        probe::{
            evidence::{DataState, Process},
            host_report::{
                CertificateRejection, HostReport, PeerConnectFailure, PeerConnectResult,
            },
        },
    },
    inventory::{Cluster, Member},
    rules::action::{ErrorKind, Failure},
};

/// The timeout for asking the service manager whether the member runs.
const SERVICE_STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of one DNS lookup.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// The connect timeout. The kernel needs three seconds to report an unreachable address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a TLS rejection after the handshake, which takes one round trip.
const TLS_REJECTION_WAIT: Duration = Duration::from_secs(1);
/// The time limit for all test writes. A slower disk counts as hung.
const TEST_WRITES_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum write latency reported when one of the member's threads is blocked on a disk.
const HUNG_DISK_LATENCY_MS: u64 = 3_000;

/// The agent request that checks a member's process, disk, certificates and peer connections.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MemberDiagnosticsRequest(pub(crate) MemberName);

/// The results of `MemberDiagnosticsRequest`, with the host's clock.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MemberDiagnosticsReport {
    pub(crate) now: Time,
    pub(crate) seen: HostReport,
}

impl HostRequest for MemberDiagnosticsRequest {
    const NAME: &'static str = "around";
    type Answer = MemberDiagnosticsReport;

    fn affected_members(&self) -> Vec<MemberName> {
        vec![self.0.clone()]
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<MemberDiagnosticsReport, Failure> {
        let member = find_member(cluster, &self.0)?;
        let now = Time(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let found = service::running_process(member, SERVICE_STATUS_TIMEOUT).await;
        let runs = found.as_ref().ok().map(Option::is_some);
        let process = found.and_then(|found| {
            let down =
                || Failure::new(ErrorKind::Unavailable, format!("{} is not running", member.name));
            found.ok_or_else(down)
        });
        let papers = match &process {
            Ok(process) => load_peer_tls(member, process.clone()).await,
            Err(failure) => Err(failure.message.clone()),
        };
        let config = papers.as_ref().map_err(Clone::clone).and_then(|papers| papers.config.clone());
        let peers = peer_urls_used_by(cluster, member, config.as_ref().ok()).await;
        let others = cluster.etcd.members.iter().filter(|other| other.name != member.name);
        let ways = others.map(|other| probe_peer_member(other, peers.get(&other.name), &config));
        let pid = process.as_ref().ok().map(|process| process.pid);
        let hangs = async { process::detect_hang(pid?).await };
        let places = MemberRunPaths::new(cluster, member, RunId(uuid::Uuid::nil()));
        let log = places.wal();
        let data =
            files::blocking_read_with_timeout(&member.data_dir, REQUEST_TIMEOUT, move |_| {
                files::data_state(&places)
            });
        let (data, hangs, write_ms, ways) =
            futures::join!(data, hangs, slowest_write_ms(&log), join_all(ways));
        // If one of the member's threads is blocked on I/O, report the disk as hung even if the test writes were fast.
        // The thread is usually waiting for the member's own disk.
        let write_ms =
            write_ms.max((hangs == Some(HangCause::Disk)).then_some(HUNG_DISK_LATENCY_MS));
        let hangs = hangs.filter(|hang| *hang == HangCause::Signal).map(|hang| hang.to_string());
        let is_frozen = matches!(pid, Some(pid) if process::is_frozen(pid).await);
        let (certificate, authority) =
            papers.map_or((None, None), |papers| (papers.certificate, papers.authority));
        let seen = HostReport {
            is_running: runs,
            has_no_data: data.is_ok_and(|data| data != DataState::Present),
            hang_cause: hangs
                .or_else(|| is_frozen.then(|| "its cgroup is frozen (`systemctl thaw`)".into())),
            write_ms,
            certificate,
            peer_ca: authority,
            peers,
            peer_connections: ways.into_iter().collect(),
        };
        Ok(MemberDiagnosticsReport { now, seen })
    }
}

/// A member's peer certificate and trusted CA, and a TLS configuration built from them.
struct PeerTls {
    certificate: Option<CertificateValidity>,
    authority: Option<CertificateValidity>,
    config: Result<ClientConfig, String>,
}

/// Reads the peer TLS files that the member's process uses. The error says why they could not be found or read.
async fn load_peer_tls(member: &Member, process: Process) -> Result<PeerTls, String> {
    let at = member.data_dir.join("member"); // The configuration may be on a hung disk.
    let read = files::blocking_read_with_timeout(&at, REQUEST_TIMEOUT, move |_| {
        Ok(read_peer_tls_files(&process))
    })
    .await;
    read.map_err(|failure| failure.message)?
}

fn read_peer_tls_files(process: &Process) -> Result<PeerTls, String> {
    let text = |setting: &str| {
        let Some(file) = member_flags::peer_tls_setting(process, setting) else { return Ok(None) };
        let text = member_flags::read_process_file(process, Path::new(&file));
        text.map(|text| Some((text, file.clone()))).ok_or_else(|| format!("{file} cannot be read"))
    };
    let dated = |(text, file): &(String, String)| {
        let Validity { from, until } = Validity::of_pem(text.as_bytes())?;
        Some(CertificateValidity {
            owner: file.clone(),
            from,
            until,
            holder: CertificateHolder::Other,
        })
    };
    let (own, key) = (text("cert-file")?, text("key-file")?);
    let (certificate, authorities) = (own.as_ref().and_then(dated), text("trusted-ca-file")?);
    // Prefer the separate client certificate for outgoing connections, if there is one.
    let own = text("client-cert-file")?.or(own).zip(text("client-key-file")?.or(key));
    let bytes = |(text, _): (String, String)| text.into_bytes();
    let config = match authorities.clone().map(bytes) {
        Some(authorities) => {
            let own = own.map(|(own, key)| (bytes(own), bytes(key)));
            tls_files::build_client_config(Some(&authorities), own.as_ref())
                .map_err(|error| error.to_string())
        }
        None => Err("the etcd process has no --peer-trusted-ca-file".into()),
    };
    // In a bundle, the first CA's dates say nothing about the others.
    let is_one = |(text, _): &&(String, String)| text.matches("BEGIN CERTIFICATE").count() == 1;
    let authority = authorities.as_ref().filter(is_one).and_then(dated);
    Ok(PeerTls { certificate, authority, config })
}

/// The slowest of a few small synced writes, like those of a WAL. `None` if writing failed.
async fn slowest_write_ms(dir: &Path) -> Option<u64> {
    let at = dir.to_owned();
    let longest = match files::blocking_read_with_timeout(dir, TEST_WRITES_TIMEOUT, move |_| {
        time_synced_writes(&at)
    })
    .await
    {
        Ok(longest) => longest,
        Err(late) if late.kind == ErrorKind::Timeout => TEST_WRITES_TIMEOUT,
        Err(_) => return None,
    };
    u64::try_from(longest.as_millis()).ok()
}

fn time_synced_writes(dir: &Path) -> Result<Duration, Failure> {
    let failed = |error: io::Error| io_failure("writing to", dir, &error);
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let unnamed = rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR);
    let mut unnamed = File::from(unnamed.map_err(|error| failed(error.into()))?);
    let (began, mut longest) = (Instant::now(), Duration::ZERO);
    for _ in 0..5 {
        let start = Instant::now();
        unnamed.write_all(&[0; 4096]).and_then(|()| unnamed.sync_data()).map_err(failed)?;
        longest = longest.max(start.elapsed());
        if began.elapsed() > TEST_WRITES_TIMEOUT / 3 {
            break;
        }
    }
    Ok(longest)
}

/// The peer URLs that the member itself uses for the others. The inventory may spell them differently, and certificates
/// need not cover that spelling.
async fn peer_urls_used_by(
    cluster: &Cluster,
    member: &Member,
    config: Option<&ClientConfig>,
) -> BTreeMap<MemberName, String> {
    let told =
        timeout(REQUEST_TIMEOUT, fetch_members_body(&member.peer, config)).await.ok().flatten();
    let all = told.and_then(|answer| parse_member_list(&answer).ok()).unwrap_or_default();
    let mut names = MemberNameResolver::new(cluster, MemberNamesById::new());
    names.match_by_address(&all).await;
    let called = all
        .iter()
        .filter_map(|one| Some((names.name_or_peer_url(one), one.peer_urls.first()?.clone())));
    called.filter(|(name, _)| *name != member.name).collect()
}

async fn probe_peer_member(
    other: &Member,
    told: Option<&String>,
    config: &Result<ClientConfig, String>,
) -> (MemberName, PeerConnectResult) {
    let way = match (probe_peer_url(told.unwrap_or(&other.peer), config).await, told) {
        (PeerConnectResult::Distrusts(CertificateRejection::Address), None) => {
            PeerConnectResult::Unchecked(format!(
                "the certificate is not valid for {}, and the URL that peers use for the member is unknown",
                other.peer
            ))
        }
        (way, _) => way,
    };
    (other.name.clone(), way)
}

/// Tests the connection to a peer port through DNS, TCP and TLS, up to an answer from etcd.
async fn probe_peer_url(url: &str, config: &Result<ClientConfig, String>) -> PeerConnectResult {
    let Ok(url) = reqwest::Url::parse(url) else {
        return PeerConnectResult::Unchecked(format!("{url} is not a URL"));
    };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let at = (host, url.port_or_known_default().unwrap_or_default());
    if url.domain().is_some() {
        let found = timeout(DNS_TIMEOUT, lookup_host(at)).await;
        if !found.is_ok_and(|found| found.is_ok_and(|mut all| all.next().is_some())) {
            return PeerConnectResult::Closed(PeerConnectFailure::Unresolved);
        }
    }
    let began = Instant::now();
    let tcp = match timeout(CONNECT_TIMEOUT, TcpStream::connect(at)).await {
        Ok(Ok(tcp)) => tcp,
        Ok(Err(error)) => return PeerConnectResult::Closed(classify_connect_error(&error)),
        Err(_) => return PeerConnectResult::Closed(PeerConnectFailure::Dropped),
    };
    let open = PeerConnectResult::Open {
        ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
    };
    if url.scheme() != "https" {
        return match request_version(tcp).await {
            VersionReplyKind::Etcd => open,
            VersionReplyKind::Nothing => {
                PeerConnectResult::Closed(PeerConnectFailure::Unresponsive)
            }
            // A port that expects TLS also answers plain HTTP with an error, or closes the connection.
            VersionReplyKind::Other | VersionReplyKind::Farewell => {
                PeerConnectResult::Closed(PeerConnectFailure::WrongProtocol)
            }
        };
    }
    match (config, ServerName::try_from(host.to_owned())) {
        (Ok(config), Ok(name)) => probe_tls_handshake(tcp, name, config).await.unwrap_or(open),
        (Err(why), _) => PeerConnectResult::Unchecked(why.clone()),
        (_, Err(_)) => {
            PeerConnectResult::Unchecked(format!("{host} is not a valid name for a certificate"))
        }
    }
}

fn classify_connect_error(error: &io::Error) -> PeerConnectFailure {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => PeerConnectFailure::Refused,
        io::ErrorKind::TimedOut => PeerConnectFailure::Dropped,
        _ => PeerConnectFailure::Unrouted,
    }
}

/// Tests the TLS handshake and a request on an open connection. `None` means success.
async fn probe_tls_handshake(
    tcp: TcpStream,
    name: ServerName<'static>,
    config: &ClientConfig,
) -> Option<PeerConnectResult> {
    let shaking = TlsConnector::from(Arc::new(config.clone())).connect(name, tcp);
    let mut stream = match timeout(REQUEST_TIMEOUT, shaking).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Some(classify_handshake_error(&error)),
        Err(_) => return Some(PeerConnectResult::Closed(PeerConnectFailure::Unresponsive)),
    };
    // Under TLS 1.3 a rejection arrives after the handshake, and is lost if the client has already written.
    if let Ok(Err(error)) = timeout(TLS_REJECTION_WAIT, stream.read_u8()).await {
        return Some(match find_tls_error(&error) {
            Some(rustls::Error::AlertReceived(alert)) => classify_tls_alert(*alert),
            Some(_) | None => PeerConnectResult::Refused(CertificateRejection::Unspecified),
        });
    }
    match request_version(stream).await {
        VersionReplyKind::Etcd => None,
        VersionReplyKind::Nothing => {
            Some(PeerConnectResult::Closed(PeerConnectFailure::Unresponsive))
        }
        VersionReplyKind::Farewell => {
            Some(PeerConnectResult::Refused(CertificateRejection::Unspecified))
        }
        VersionReplyKind::Other => {
            Some(PeerConnectResult::Closed(PeerConnectFailure::WrongProtocol))
        }
    }
}

fn classify_handshake_error(error: &io::Error) -> PeerConnectResult {
    let at = |time: rustls::pki_types::UnixTime| {
        Some(Time(0).after(Duration::from_secs(time.as_secs())))
    };
    let untold = || {
        let cause = crate::net::http::ETCD_MEMBER_PEER.explain(&error.to_string());
        PeerConnectResult::Unchecked(format!("quorate's TLS handshake failed: {cause}"))
    };
    match find_tls_error(error) {
        Some(rustls::Error::AlertReceived(alert)) => classify_tls_alert(*alert),
        Some(rustls::Error::InvalidMessage(_)) => {
            PeerConnectResult::Closed(PeerConnectFailure::WrongProtocol)
        }
        Some(rustls::Error::InvalidCertificate(why)) => PeerConnectResult::Distrusts(match why {
            CertificateError::Expired => CertificateRejection::Expired(None),
            CertificateError::ExpiredContext { not_after, .. } => {
                CertificateRejection::Expired(at(*not_after))
            }
            CertificateError::NotValidYet => CertificateRejection::NotYetValid(None),
            CertificateError::NotValidYetContext { not_before, .. } => {
                CertificateRejection::NotYetValid(at(*not_before))
            }
            CertificateError::UnknownIssuer => CertificateRejection::Issuer,
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                CertificateRejection::Address
            }
            // Report any other certificate error as inconclusive. etcd uses a different TLS library, which may accept
            // the certificate.
            _ => return untold(),
        }),
        Some(_) => untold(),
        None => PeerConnectResult::Closed(PeerConnectFailure::Unresponsive),
    }
}

fn classify_tls_alert(alert: AlertDescription) -> PeerConnectResult {
    match alert {
        AlertDescription::CertificateExpired => {
            PeerConnectResult::Refused(CertificateRejection::Expired(None))
        }
        AlertDescription::UnknownCA => PeerConnectResult::Refused(CertificateRejection::Issuer),
        AlertDescription::ProtocolVersion
        | AlertDescription::HandshakeFailure
        | AlertDescription::InsufficientSecurity => PeerConnectResult::Unchecked(format!(
            "quorate and etcd have no TLS version or cipher suite in common ({alert:?})"
        )),
        _ => PeerConnectResult::Refused(CertificateRejection::Unspecified),
    }
}

/// The kind of response to a `/version` request.
enum VersionReplyKind {
    Etcd,
    /// No response arrived before the timeout.
    Nothing,
    /// The connection was closed without a response.
    Farewell,
    Other,
}

/// Requests `/version` to find out whether etcd is listening.
async fn request_version(stream: impl AsyncRead + AsyncWrite + Unpin) -> VersionReplyKind {
    let (answer, in_time) = send_raw_get(stream, "/version").await;
    match String::from_utf8_lossy(&answer) {
        text if text.contains("etcdserver") => VersionReplyKind::Etcd,
        text if !text.is_empty() => VersionReplyKind::Other,
        _ if in_time => VersionReplyKind::Farewell,
        _ => VersionReplyKind::Nothing,
    }
}
