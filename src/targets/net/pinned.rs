//! TLS for devices with a factory certificate, which names another host and may have expired.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
};

/// Accepts the certificates of a PEM file themselves, whatever their names and dates, and those that they have signed.
#[derive(Debug)]
struct PinOrCaVerifier {
    pinned: Vec<CertificateDer<'static>>,
    by_ca: Arc<WebPkiServerVerifier>,
}

/// Makes `config` accept a server that presents exactly one of the certificates in `pem`.
pub(crate) fn accept_pinned(mut config: ClientConfig, pem: &[u8]) -> ClientConfig {
    let pinned: Vec<_> = CertificateDer::pem_slice_iter(pem).flatten().collect();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(pinned.iter().cloned());
    let provider = config.crypto_provider().clone();
    // This fails only without a usable certificate. The configuration then trusts no server.
    if let Ok(by_ca) =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()
    {
        config.dangerous().set_certificate_verifier(Arc::new(PinOrCaVerifier { pinned, by_ca }));
    }
    config
}

impl ServerCertVerifier for PinOrCaVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.iter().any(|pinned| pinned.as_ref() == own.as_ref()) {
            return Ok(ServerCertVerified::assertion());
        }
        self.by_ca.verify_server_cert(own, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_ca.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ServerConfig, pki_types::PrivateKeyDer};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::net::tls_files::build_client_config;

    #[tokio::test]
    async fn only_the_pinned_certificate_may_have_another_name() {
        let factory = || rcgen::generate_simple_self_signed(["idrac-factory".to_owned()]).unwrap();
        let (own, other) = (factory(), factory());
        let ring = crate::net::crypto::provider();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let server = ServerConfig::builder_with_provider(ring)
            .with_safe_default_protocol_versions()
            .unwrap();
        let server =
            server.with_no_client_auth().with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(server.unwrap()));
        for (trusted, is_accepted) in [(&own, true), (&other, false)] {
            let pem = trusted.cert.pem().into_bytes();
            let config = accept_pinned(build_client_config(Some(&pem), None).unwrap(), &pem);
            let (near, far) = tokio::io::duplex(1 << 16);
            let connect =
                TlsConnector::from(Arc::new(config)).connect("bmc-h1".try_into().unwrap(), near);
            let (connected, _) = tokio::join!(connect, acceptor.accept(far));
            assert_eq!(connected.is_ok(), is_accepted);
        }
    }
}
