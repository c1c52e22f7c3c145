//! Tests each kind of rejection against real TLS 1.2 and 1.3 servers.

use std::{fs, net::SocketAddr, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType, date_time_ymd,
};
use rustls::{
    RootCertStore, ServerConfig, SupportedProtocolVersion,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::WebPkiClientVerifier,
    version,
};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn new_test_ca() -> Issuer {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a certificate and key that are valid until the end of `year`.
fn issue_certificate(
    dir: &Path,
    issuer: &Issuer,
    name: &str,
    year: i32,
) -> (std::path::PathBuf, std::path::PathBuf) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::IpAddress("127.0.0.1".parse().unwrap())];
    params.not_after = date_time_ymd(year, 12, 31);
    let files = (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
    fs::write(&files.0, params.signed_by(&key, issuer).unwrap().pem()).unwrap();
    fs::write(&files.1, key.serialize_pem()).unwrap();
    files
}

/// Serves TLS with mandatory client certificates until the test ends.
async fn serve_mutual_tls(
    dir: &Path,
    issuer: &Issuer,
    versions: &[&'static SupportedProtocolVersion],
) -> SocketAddr {
    let (cert, key) = issue_certificate(dir, issuer, "server", 2090);
    let ring = crate::net::crypto::provider();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(issuer.pem().as_bytes()).unwrap()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), ring.clone());
    let config = ServerConfig::builder_with_provider(ring)
        .with_protocol_versions(versions)
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(
            vec![CertificateDer::from_pem_file(cert).unwrap()],
            PrivateKeyDer::from_pem_file(key).unwrap(),
        )
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let shaken = acceptor.accept(tcp).await;
            if let Ok(mut stream) = shaken {
                stream.read_u8().await.ok();
            }
        }
    });
    at
}

async fn diagnose_broken_connection(files: Option<&Tls>, url: &str) -> RequestFailure {
    let broke = async { Err(RequestFailure::new(UnknownReadingCause::Refused, "broken pipe")) };
    with_failure_diagnosis::<()>(files, url, DIAGNOSIS_STEP_TIMEOUT, broke).await.unwrap_err()
}

/// Covers requirement E16 (tests/README.md).
#[tokio::test]
async fn diagnoses_lost_tls_rejections() {
    let dir = tempfile::tempdir().unwrap();
    let (ours, other) = (new_test_ca(), new_test_ca());
    let ca_file = dir.path().join("ca.crt");
    fs::write(&ca_file, ours.pem()).unwrap();
    let client = |issuer, name, year| {
        let (cert, key) = issue_certificate(dir.path(), issuer, name, year);
        Tls { ca_file: ca_file.clone(), cert_file: Some(cert), key_file: Some(key) }
    };
    let none = Tls { ca_file: ca_file.clone(), cert_file: None, key_file: None };
    let old = client(&ours, "old", 2020);
    let expired = format!(
        "quorate's client certificate {} expired on 2020-12-31",
        dir.path().join("old.crt").display()
    );
    let stranger = client(&other, "stranger", 2090);
    for versions in [&[&version::TLS13][..], &[&version::TLS12]] {
        let at = serve_mutual_tls(dir.path(), &ours, versions).await;
        let url = format!("https://{at}");
        for (files, says) in [
            (&old, expired.as_str()),
            (&none, "set `etcd.tls.cert_file`"),
            (&stranger, "stranger.crt"),
        ] {
            let silence = diagnose_broken_connection(Some(files), &url).await;
            assert_eq!(silence.cause, UnknownReadingCause::Tls, "{}", silence.detail);
            assert!(silence.detail.contains(says), "{}", silence.detail);
        }
        let welcome = diagnose_broken_connection(Some(&client(&ours, "new", 2090)), &url).await;
        assert_eq!(
            welcome.cause,
            UnknownReadingCause::Refused,
            "it refuses nobody: {}",
            welcome.detail
        );
        let distrusted = diagnose_broken_connection(None, &url).await;
        assert!(distrusted.detail.contains("set `etcd.tls.ca_file`"), "{}", distrusted.detail);
        let plain = diagnose_broken_connection(None, &format!("http://{at}")).await;
        assert!(plain.detail.contains("use https://"), "{}", plain.detail);
    }
}

#[tokio::test]
async fn distinguishes_plain_http_from_closed_port() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let served = tokio::spawn(async move {
        for _ in 0..2 {
            let (mut tcp, _) = listener.accept().await.unwrap();
            let mut start = [0; 4];
            tcp.read_exact(&mut start).await.unwrap();
            if start == *b"GET " {
                tcp.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.unwrap();
            }
        }
    });
    let silence = diagnose_broken_connection(None, &url).await;
    assert!(silence.detail.contains("use http://"), "{}", silence.detail);
    served.await.unwrap();
    assert_eq!(diagnose_broken_connection(None, &url).await.cause, UnknownReadingCause::Refused);
}

/// The request never reached the member, so the failure is not evidence about it.
/// Covers requirement E9 (tests/README.md).
#[tokio::test]
async fn unresolved_name_is_a_local_fault() {
    let ask = |url: &'static str| {
        let silence = RequestFailure::new(UnknownReadingCause::Timeout, "no answer");
        with_failure_diagnosis::<()>(None, url, Duration::from_secs(1), async { Err(silence) })
    };
    let unknown = ask("http://m1.invalid:2379").await.unwrap_err();
    assert_eq!(unknown.cause, UnknownReadingCause::LocalFault);
    assert!(unknown.detail.contains("m1.invalid does not resolve"), "{}", unknown.detail);
    assert_eq!(ask("http://127.0.0.1:1").await.unwrap_err().cause, UnknownReadingCause::Timeout);
    assert_eq!(ask("http://localhost:1").await.unwrap_err().cause, UnknownReadingCause::Timeout);
}
