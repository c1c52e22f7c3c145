//! Tests `http.request` against a TLS server that requires a client certificate.

use std::{fs, path::Path, sync::Arc};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::tests::{GENEROUS_TIMEOUT, http_request_call, run_call, sample_cluster};
use crate::cluster::create_target;
use quorate_domain::rules::{
    action::{Call, ErrorKind},
    expr::Value,
    playbook::traits::ActionTraits,
};

const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{\"id\": 7}";

/// Writes a new CA to `NAME-ca.crt`, and a certificate for 127.0.0.1 from that CA to `NAME.crt` and `NAME.key`.
fn write_certificates(dir: &Path, name: &str) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, format!("{name} CA"));
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
    params.subject_alt_names = vec![SanType::IpAddress("127.0.0.1".parse().unwrap())];
    let certificate = params.signed_by(&key, &issuer).unwrap();
    fs::write(dir.join(format!("{name}-ca.crt")), issuer.pem()).unwrap();
    fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
    fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

/// Writes the certificates `server` and `client`, and serves HTTPS to that client until the test ends.
async fn start_server(dir: &Path) -> String {
    write_certificates(dir, "server");
    write_certificates(dir, "client");
    let ring = crate::net::crypto::provider();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("client-ca.crt")).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), ring.clone());
    let config = ServerConfig::builder_with_provider(ring)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(
            vec![CertificateDer::from_pem_file(dir.join("server.crt")).unwrap()],
            PrivateKeyDer::from_pem_file(dir.join("server.key")).unwrap(),
        )
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/jobs", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(serve_connection(acceptor.clone(), tcp));
        }
    });
    url
}

/// Answers one request. The client closes first, because a reset could discard the response or the TLS alert.
async fn serve_connection(acceptor: TlsAcceptor, mut tcp: TcpStream) {
    if let Ok(mut stream) = acceptor.accept(&mut tcp).await {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(stream.read_u8().await.unwrap());
        }
        stream.write_all(RESPONSE).await.unwrap();
        stream.flush().await.unwrap();
    }
    tcp.read_to_end(&mut Vec::new()).await.ok();
}

/// A call with `ca_file`, `cert_file` and `key_file` in `dir`. An empty name omits its argument.
fn call_with_files(url: &str, dir: &Path, files: [&str; 3]) -> Call {
    let named = ["ca_file", "cert_file", "key_file"].into_iter().zip(files);
    let args: Vec<_> = named
        .filter(|(_, file)| !file.is_empty())
        .map(|(name, file)| (name, Value::str(dir.join(file).to_str().unwrap())))
        .collect();
    http_request_call(url, &args)
}

#[tokio::test]
async fn client_certificate_gets_json_reply() {
    let dir = tempfile::tempdir().unwrap();
    let url = start_server(dir.path()).await;
    let call = call_with_files(&url, dir.path(), ["server-ca.crt", "client.crt", "client.key"]);
    let stored = run_call(&call, GENEROUS_TIMEOUT).await.unwrap().output.to_json();
    assert_eq!(stored, serde_json::json!({"code": 200, "body": "{\"id\": 7}"}));
    let output = ActionTraits::from(&super::action().spec).decode_output(&stored);
    assert_eq!(output.unwrap().to_json()["json"]["id"], 7);
    let shown = create_target(sample_cluster().into()).commands(&call).remove(0).text;
    assert!(["--cacert ", "--cert ", "--key "].iter().all(|flag| shown.contains(flag)), "{shown}");
}

#[tokio::test]
async fn tls_failures_name_their_cause() {
    let dir = tempfile::tempdir().unwrap();
    let url = start_server(dir.path()).await;
    for (files, expected) in [
        (["server-ca.crt", "", ""], "requires a client certificate"),
        (["server-ca.crt", "server.crt", "server.key"], "rejects quorate's certificate"),
        (["client-ca.crt", "client.crt", "client.key"], "is not signed by a trusted CA"),
    ] {
        let call = call_with_files(&url, dir.path(), files);
        let failure = run_call(&call, GENEROUS_TIMEOUT).await.unwrap_err();
        assert!(failure.message.contains(expected), "{files:?}: {failure}");
    }
}

#[tokio::test]
async fn unusable_tls_files_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let url = start_server(dir.path()).await;
    let plain = url.replace("https:", "http:");
    for (url, files, expected) in [
        (&url, ["server-ca.crt", "client.crt", ""], "both `cert_file` and `key_file`"),
        (&url, ["", "client.crt", "client.key"], "needs `ca_file`"),
        (&plain, ["server-ca.crt", "", ""], "begins with https://"),
        (&url, ["absent.crt", "", ""], "absent.crt"),
        (&url, ["server-ca.crt", "client.crt", "server.key"], "certificate with its key"),
    ] {
        let call = call_with_files(url, dir.path(), files);
        let failure = run_call(&call, GENEROUS_TIMEOUT).await.unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Invalid, "{files:?}: {failure}");
        assert!(failure.message.contains(expected), "{files:?}: {failure}");
    }
}
