//! TLS access to a scratch copy, for a user who authenticates by certificate.
//!
//! A plain socket carries no certificate, so the copy speaks TLS on its socket. Both ends use quorate's certificate and
//! accept only that one.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use crate::net::tls_files;
use quorate_domain::inventory::Tls;

/// The prefix of a copy's TLS endpoint. The socket path follows.
pub(in crate::etcd) const TLS_SOCKET_SCHEME: &str = "unixs:";

/// The TLS flags to start a copy with. `None` if quorate has no client certificate.
pub(in crate::etcd) fn server_tls_flags(files: &Tls) -> Option<Vec<String>> {
    let absolute = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
    let (cert, key) = (absolute(&files.cert_file)?, absolute(&files.key_file)?);
    let (cert, key) = (cert.display(), key.display());
    Some(vec![
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={cert}"),
        "--client-cert-auth".into(),
    ])
}

/// A channel to a copy that was started with the flags from `server_tls_flags`.
pub(in crate::etcd) async fn channel(
    files: &Tls,
    socket: &str,
    limit: Duration,
) -> io::Result<Channel> {
    let config = Arc::new(config(files).await?);
    let (connector, socket) = (TlsConnector::from(config), PathBuf::from(socket));
    let connect = tower::service_fn(move |_| {
        let (connector, socket) = (connector.clone(), socket.clone());
        async move {
            let name = ServerName::try_from("copy").map_err(io::Error::other)?;
            let stream = UnixStream::connect(socket).await?;
            connector.connect(name, stream).await.map(TokioIo::new)
        }
    });
    let endpoint = Endpoint::from_static("http://copy").connect_timeout(limit);
    Ok(endpoint.connect_with_connector_lazy(connect))
}

async fn config(files: &Tls) -> io::Result<ClientConfig> {
    let paths = files.cert_file.as_ref().zip(files.key_file.as_ref());
    let (cert, key) = paths.ok_or(io::ErrorKind::NotFound)?;
    let read = async |path: &std::path::Path| {
        tls_files::read_credential_file(path).await.map_err(io::Error::other)
    };
    let (certs, key) = (read(cert).await?, read(key).await?);
    let own: Vec<_> = CertificateDer::pem_slice_iter(&certs).flatten().collect();
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(io::Error::other)?;
    let provider = crate::net::crypto::provider();
    let only = OwnCertificateVerifier { own: own.first().cloned(), provider: provider.clone() };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(only));
    let mut config = builder.with_client_auth_cert(own, key).map_err(io::Error::other)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Accepts only a server that presents quorate's own certificate and proves that it has the key.
#[derive(Debug)]
struct OwnCertificateVerifier {
    own: Option<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for OwnCertificateVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.own.as_ref() == Some(shown) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(Error::General("the copy presented a certificate other than quorate's".into()))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, signed, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, signed, known)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
