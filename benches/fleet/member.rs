//! Three stateless mock etcd members that answer probes over TLS, shared by all clusters. A second port accepts
//! connections and never responds.

use std::{fs, net::TcpListener as Silent, path::Path, sync::Arc};

use anyhow::{Context, Result};
use axum::{
    body::Bytes,
    http::{HeaderMap, HeaderValue, Response},
};
use quorate_targets::net::crypto::provider;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::{
    ServerConfig,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

const CLUSTER_ID: u64 = 0xc1;
const LEADER_ID: u64 = 1;
const REVISION: u64 = 4711;

/// The responding port and the unresponsive port. Members share both and differ by IP address.
pub(crate) struct MockMemberPorts {
    pub(crate) answers: u16,
    pub(crate) silent: u16,
    /// Kept open, but `accept` is never called.
    _silence: Silent,
}

/// A member's client, peer or metrics URL, for `what` 0, 1 or 2. Each has its own loopback address.
pub(crate) fn member_url(what: usize, member: usize, port: u16) -> String {
    format!("https://127.0.0.{}:{port}", what * 3 + member)
}

/// Writes the CA certificate and a client certificate and key to `dir`, then serves in the background.
pub(crate) async fn start_mock_members(dir: &Path) -> Result<MockMemberPorts> {
    let acceptor = TlsAcceptor::from(Arc::new(generate_tls_config(dir)?));
    let listener = TcpListener::bind("0.0.0.0:0").await?;
    let silence = Silent::bind("0.0.0.0:0")?;
    let (answers, silent) = (listener.local_addr()?.port(), silence.local_addr()?.port());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            // Errors are ignored, because a client may disconnect at any time.
            tokio::spawn(async move { drop(serve_connection(stream, acceptor, answers).await) });
        }
    });
    Ok(MockMemberPorts { answers, silent, _silence: silence })
}

fn generate_tls_config(dir: &Path) -> Result<ServerConfig> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(dir.join("ca.crt"), issuer.pem())?;
    let (mut own, key) = (CertificateParams::default(), KeyPair::generate()?);
    own.subject_alt_names = (1..=9).map(|n| SanType::IpAddress([127, 0, 0, n].into())).collect();
    let own = own.signed_by(&key, &issuer)?;
    let client = KeyPair::generate()?;
    let shown = CertificateParams::default().signed_by(&client, &issuer)?;
    fs::write(dir.join("client.crt"), shown.pem())?;
    fs::write(dir.join("client.key"), client.serialize_pem())?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(issuer.der().clone())?;
    let clients =
        rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()?;
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients);
    let mut config = config.with_single_cert(vec![own.der().clone()], key)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

async fn serve_connection(stream: TcpStream, acceptor: TlsAcceptor, port: u16) -> Result<()> {
    stream.set_nodelay(true)?;
    let address = stream.local_addr()?.ip().to_string();
    let host: u64 = address.rsplit('.').next().context("no address")?.parse()?;
    let member = (host - 1) % 3 + 1;
    let stream = acceptor.accept(stream).await?;
    if stream.get_ref().1.alpn_protocol() == Some(b"h2") {
        answer_grpc(stream, member, port).await
    } else {
        answer_http1(stream, member, port).await
    }
}

async fn answer_grpc(stream: TlsStream<TcpStream>, member: u64, port: u16) -> Result<()> {
    let mut connection = h2::server::handshake(stream).await?;
    while let Some(request) = connection.accept().await {
        let (request, mut respond) = request?;
        let message = match request.uri().path() {
            "/etcdserverpb.Maintenance/Status" => status_response(member),
            "/etcdserverpb.Cluster/MemberList" => member_list_response(member, port),
            _ => ProtobufMessage::default().with_message_field(1, &response_header(member)),
        };
        let (mut head, mut trailers) = (Response::new(()), HeaderMap::new());
        let grpc = HeaderValue::from_static("application/grpc");
        head.headers_mut().insert("content-type", grpc);
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        let mut sent = respond.send_response(head, false)?;
        let mut frame = vec![0];
        frame.extend(u32::try_from(message.0.len())?.to_be_bytes());
        frame.extend(message.0);
        sent.send_data(Bytes::from(frame), false)?;
        sent.send_trailers(trailers)?;
    }
    Ok(())
}

async fn answer_http1(mut stream: TlsStream<TcpStream>, member: u64, port: u16) -> Result<()> {
    let mut request = Vec::new();
    while stream.read_buf(&mut request).await? > 0 {
        if !request.ends_with(b"\r\n\r\n") {
            continue;
        }
        let path = String::from_utf8_lossy(&request).split(' ').nth(1).unwrap_or("").to_owned();
        let body = match path.as_str() {
            "/version" => r#"{"etcdserver":"3.5.16","etcdcluster":"3.5.0"}"#.to_owned(),
            "/members" => {
                let one = |id| {
                    let (peer, client) = (member_url(1, id, port), member_url(0, id, port));
                    format!(
                        r#"{{"id":{id},"name":"m{id}","peerURLs":["{peer}"],"clientURLs":["{client}"]}}"#
                    )
                };
                format!("[{}]", [1, 2, 3].map(one).join(","))
            }
            _ => format!(
                "etcd_server_id{{server_id=\"{member:x}\"}} 1\netcd_server_has_leader 1\n\
                 etcd_server_is_learner 0\netcd_debugging_mvcc_current_revision {REVISION}\n"
            ),
        };
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all((head + &body).as_bytes()).await?;
        request.clear();
    }
    Ok(())
}

/// An encoded protobuf message. Omitted fields are zero.
#[derive(Default)]
struct ProtobufMessage(Vec<u8>);

impl ProtobufMessage {
    fn varint(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push((number & 0x7f) as u8 | 0x80);
            number >>= 7;
        }
        self.0.push((number & 0x7f) as u8);
    }

    fn with_varint_field(mut self, field: u64, number: u64) -> Self {
        self.varint(field << 3);
        self.varint(number);
        self
    }

    fn with_bytes_field(mut self, field: u64, bytes: &[u8]) -> Self {
        self.varint(field << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend(bytes);
        self
    }

    fn with_message_field(self, field: u64, inner: &Self) -> Self {
        self.with_bytes_field(field, &inner.0)
    }
}

fn response_header(member: u64) -> ProtobufMessage {
    let header =
        ProtobufMessage::default().with_varint_field(1, CLUSTER_ID).with_varint_field(2, member);
    header.with_varint_field(3, REVISION).with_varint_field(4, 2)
}

fn status_response(member: u64) -> ProtobufMessage {
    let status = ProtobufMessage::default()
        .with_message_field(1, &response_header(member))
        .with_bytes_field(2, b"3.5.16");
    let status = status
        .with_varint_field(3, 1 << 20)
        .with_varint_field(4, LEADER_ID)
        .with_varint_field(5, 9000)
        .with_varint_field(6, 2);
    status.with_varint_field(7, 9000)
}

fn member_list_response(member: u64, port: u16) -> ProtobufMessage {
    [1, 2, 3].into_iter().fold(
        ProtobufMessage::default().with_message_field(1, &response_header(member)),
        |list, id| {
            let at = usize::try_from(id).unwrap_or_default();
            let one = ProtobufMessage::default()
                .with_varint_field(1, id)
                .with_bytes_field(2, format!("m{id}").as_bytes());
            let one = one.with_bytes_field(3, member_url(1, at, port).as_bytes());
            list.with_message_field(2, &one.with_bytes_field(4, member_url(0, at, port).as_bytes()))
        },
    )
}
