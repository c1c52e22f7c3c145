//! Verifies the server's certificate against `ca_file`.
//!
//! Beyond the usual rules, it accepts what libpq does and the PostgreSQL manual's recipes produce: a certificate that
//! is itself in the file, and with `sslmode=verify-ca`, an X.509 v1 certificate or one for another name.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime},
    server::ParsedCertificate,
};

use quorate_domain::base::{
    time::Time,
    x509::{Certificate, public_key},
};

#[derive(Debug)]
struct PostgresCertVerifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    verifies_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

/// A TLS configuration that accepts a server certificate if it is one of `trusted`, or is signed by one of them.
pub(super) fn tls_client_config(
    trusted: Vec<CertificateDer<'static>>,
    verifies_name: bool,
) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in &trusted {
        roots.add(certificate.clone())?;
    }
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    let provider = Arc::new(crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let verifier = Arc::new(PostgresCertVerifier { trusted, roots, verifies_name, algorithms });
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

impl PostgresCertVerifier {
    /// Checks that a CA in `ca_file` directly signed this X.509 v1 certificate, which rustls cannot parse. A v1
    /// certificate has no extensions to check.
    fn verify_v1_issuer(&self, certificate: &Certificate<'_>) -> Result<(), Error> {
        let algorithms = self.algorithms.all.iter().copied();
        let algorithms =
            algorithms.filter(|it| *it.signature_alg_id() == *certificate.signature_algorithm);
        let is_trusted = self.roots.roots.iter().any(|root| {
            let key = &root.subject_public_key_info;
            *root.subject == *certificate.issuer
                && root.name_constraints.is_none()
                && is_signature_valid(
                    key,
                    algorithms.clone(),
                    certificate.signed,
                    certificate.signature,
                )
        });
        if is_trusted { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

fn is_signature_valid(
    key_info: &[u8],
    algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some((kind, key)) = public_key(key_info) else { return false };
    algorithms
        .filter(|it| *it.public_key_alg_id() == *kind)
        .any(|it| it.verify_signature(key, message, signature).is_ok())
}

fn verify_dates(certificate: &Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = Time(now.as_secs().cast_signed().saturating_mul(1000));
    match certificate.validity() {
        None => Err(CertificateError::BadEncoding.into()),
        Some((from, _)) if now < from => Err(CertificateError::NotValidYet.into()),
        Some((_, until)) if until < now => Err(CertificateError::Expired.into()),
        Some(_) => Ok(()),
    }
}

impl ServerCertVerifier for PostgresCertVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = Certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
        let is_pinned = self.trusted.iter().any(|trusted| trusted[..] == der[..]);
        verify_dates(&certificate, now)?;
        if certificate.is_v1 {
            if !is_pinned {
                self.verify_v1_issuer(&certificate)?;
            }
            if self.verifies_name && !is_pinned {
                let (expected, presented) = (name.to_owned(), Vec::new());
                return Err(CertificateError::NotValidForNameContext { expected, presented }.into());
            }
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(der)?;
        if !is_pinned {
            let (roots, all) = (&self.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        }
        match verify_server_name(&parsed, name) {
            // A certificate without names is accepted if it is itself in `ca_file`, which identifies the server.
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            })) if is_pinned && presented.is_empty() => {}
            Err(error) if self.verifies_name => return Err(error),
            _ => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = Certificate::parse(der).filter(|it| it.is_v1) else {
            return crypto::verify_tls12_signature(message, der, signature, &self.algorithms);
        };
        let schemes = self.algorithms.mapping.iter().filter(|it| it.0 == signature.scheme);
        let algorithms = schemes.flat_map(|it| it.1.iter().copied());
        if is_signature_valid(certificate.key_info, algorithms, message, signature.signature()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match Certificate::parse(der).filter(|it| it.is_v1) {
            Some(certificate) => {
                let key = certificate.encoded_key_info.into();
                crypto::verify_tls13_signature_with_raw_key(
                    message,
                    &key,
                    signature,
                    &self.algorithms,
                )
            }
            None => crypto::verify_tls13_signature(message, der, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
