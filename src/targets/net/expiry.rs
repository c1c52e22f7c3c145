//! Checks when quorate's certificates and those of the members expire.
//!
//! Certificates are not verified, because peers may use their own authority and an expired one must still be reported.
//! Only the dates are read from a port, and no request is sent.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use futures::future::join_all;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{
    certificate::Validity,
    tls_files::{self, TlsFiles},
};
use quorate_domain::{
    base::time::Time,
    etcd::health::certificate::{CertificateHolder, CertificateValidity},
    inventory::Cluster,
};

/// How often the certificates are read again. A long interval delays only the detection of a renewal, because an expiry
/// date is known in advance.
const REFRESH_INTERVAL: Duration = Duration::from_mins(10);
/// How often they are read while one is due for renewal. A run that renews it waits for the new reading.
const DUE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// A cache of a cluster's certificate dates.
#[derive(Clone, Debug, Default)]
pub(crate) struct CertificateExpiryCache {
    known: Arc<Mutex<(Option<Instant>, Vec<CertificateValidity>)>>,
}

impl CertificateExpiryCache {
    /// The certificates that a cluster depends on. One that cannot be read keeps its last reading.
    pub(crate) async fn for_cluster(&self, cluster: &Cluster) -> Vec<CertificateValidity> {
        {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            let now = Time(jiff::Timestamp::now().as_millisecond());
            let is_due = known.1.iter().any(|one| one.is_renewal_due(now));
            let interval = if is_due { DUE_REFRESH_INTERVAL } else { REFRESH_INTERVAL };
            if known.0.is_some_and(|at| at.elapsed() < interval) {
                return known.1.clone();
            }
            known.0 = Some(Instant::now());
        }
        let read = read_cluster_certificates(cluster).await;
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.1.retain(|old| read.iter().all(|new| new.owner != old.owner));
        known.1.extend(read);
        known.1.clone()
    }

    /// The last readings, however old they are.
    pub(crate) fn last_read(&self) -> Vec<CertificateValidity> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner).1.clone()
    }
}

async fn read_cluster_certificates(cluster: &Cluster) -> Vec<CertificateValidity> {
    let papers = match &cluster.etcd.tls {
        Some(tls) => TlsFiles::load(tls).await.ok(),
        None => None,
    };
    let mut all: Vec<CertificateValidity> =
        papers.iter().flat_map(|papers| own_certificates(papers)).collect();
    let config = papers.and_then(|papers| papers.config.clone().ok());
    let Some(config) = config.or_else(|| tls_files::build_client_config(None, None).ok()) else {
        return all;
    };
    let ports = cluster.etcd.members.iter().flat_map(|member| {
        let name = &member.name;
        let port = |url: &String, port: &str| {
            (url.clone(), format!("the {port} port of {name}"), name.clone())
        };
        let peer = member.has_host().then(|| port(&member.peer, "peer"));
        std::iter::once(port(&member.client, "client")).chain(peer)
    });
    let ports =
        ports.filter(|(url, ..)| url.starts_with("https://")).map(async |(url, whose, name)| {
            let der =
                timeout(cluster.probe_timeout, fetch_server_certificate(&url, config.clone()))
                    .await
                    .ok()??;
            let Validity { from, until } = Validity::of_der(&der)?;
            Some(CertificateValidity {
                owner: whose,
                from,
                until,
                holder: CertificateHolder::Member(name),
            })
        });
    all.extend(join_all(ports).await.into_iter().flatten());
    all
}

/// The certificates in quorate's own TLS files.
fn own_certificates(papers: &TlsFiles) -> Vec<CertificateValidity> {
    let own = papers.files.cert_file.iter().zip(papers.own.iter().map(|(cert, _)| cert));
    let read = |(path, pem): (&PathBuf, &Vec<u8>)| {
        first_certificate_in_pem(pem, &format!("{} (quorate's file)", path.display()))
    };
    let own = own
        .filter_map(read)
        .map(|one| CertificateValidity { holder: CertificateHolder::Quorate, ..one });
    own.chain(read((&papers.files.ca_file, &papers.authorities))).collect()
}

/// The certificate that a port presents, whoever signed it.
async fn fetch_server_certificate(url: &str, mut config: ClientConfig) -> Option<Vec<u8>> {
    let url = reqwest::Url::parse(url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let name = ServerName::try_from(host).ok()?.to_owned();
    let shown = Arc::new(RecordingCertVerifier::default());
    config.dangerous().set_certificate_verifier(shown.clone());
    let connector = TlsConnector::from(Arc::new(config));
    // Ignore a failed handshake: a port presents its certificate before it rejects the client.
    if let Some(port) = crate::kubernetes::forward::pod_port_for_url(url.as_str()) {
        connector.connect(name, Box::pin(port.open()).await.ok()?).await.ok();
    } else {
        let tcp = super::dns::connect((host, url.port_or_known_default()?)).await.ok()?;
        connector.connect(name, tcp).await.ok();
    }
    shown.0.get().cloned()
}

/// A verifier that records the server's certificate and accepts any. Use it only for connections that carry nothing
/// sensitive.
#[derive(Debug, Default)]
pub(crate) struct RecordingCertVerifier(OnceLock<Vec<u8>>);

impl ServerCertVerifier for RecordingCertVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.get_or_init(|| own.to_vec());
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut all =
            super::crypto::provider().signature_verification_algorithms.supported_schemes();
        // The key type that etcd generates with `--peer-auto-tls`.
        all.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        all
    }
}

/// The first certificate of a PEM file, or `None` if none can be read.
pub fn first_certificate_in_file(path: &Path, whose: &str) -> Option<CertificateValidity> {
    first_certificate_in_pem(&std::fs::read(path).ok()?, whose)
}

fn first_certificate_in_pem(pem: &[u8], whose: &str) -> Option<CertificateValidity> {
    let Validity { from, until } = Validity::of_pem(pem)?;
    Some(CertificateValidity {
        owner: whose.to_owned(),
        from,
        until,
        holder: CertificateHolder::Other,
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use rustls::{
        RootCertStore, ServerConfig, pki_types::PrivateKeyDer, server::WebPkiClientVerifier,
        version,
    };
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    /// Serves a port that requires a client certificate and presents an expired, untrusted one.
    async fn serve_expired_certificate(version: &'static rustls::SupportedProtocolVersion) -> u16 {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(2020, 1, 2);
        let cert = params.self_signed(&key).unwrap().der().clone();
        let provider = crate::net::crypto::provider();
        let mut roots = RootCertStore::empty();
        roots.add(cert.clone()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(vec![cert], PrivateKeyDer::try_from(key.serialize_der()).unwrap());
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                acceptor.accept(tcp).await.ok();
            }
        });
        port
    }

    /// The peers use their own CA, and the clients use plain HTTP.
    /// Covers requirements E10, E16 (tests/README.md).
    #[tokio::test]
    async fn reads_expired_untrusted_peer_certificate() {
        for version in [&version::TLS12, &version::TLS13] {
            let mut cluster = mk_cluster(Path::new("/x"), &[1, 2, 3], missing_tools());
            cluster.etcd.members[0].peer =
                format!("https://127.0.0.1:{}", serve_expired_certificate(version).await);
            let read = CertificateExpiryCache::default().for_cluster(&cluster).await;
            let [one] = read.as_slice() else { panic!("{version:?}: {read:?}") };
            let until = Time(date_time_ymd(2020, 1, 2).unix_timestamp() * 1000);
            assert_eq!((one.owner.as_str(), one.until), ("the peer port of m1", until));
        }
    }
}
