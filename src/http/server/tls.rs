//! TLS for the listener. Changed files are read again, so a renewed certificate needs no reload.
//!
//! A client certificate is optional in the handshake, because probes, scrapes and operators have none. Each route
//! decides whether it needs one.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use rustls::{
    RootCertStore, ServerConfig,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::auth::secret::{SecretFileVersion, file_version, read_regular};

/// The maximum size of a PEM file. A bundle of all public CAs is a quarter of this.
const PEM_BYTES_MAX: u64 = 1 << 20;

/// The paths of the listener's PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The server's certificate chain.
    pub cert: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
    /// The CA bundle for verifying client certificates.
    pub client_ca: Option<PathBuf>,
}

/// The error for an unusable TLS file.
#[derive(Debug, thiserror::Error)]
#[error("{path} cannot be used for TLS: {why}", path = path.display())]
pub struct TlsError {
    /// The file's path.
    pub path: PathBuf,
    why: String,
}

/// The listener's TLS configuration, which follows changes to its files.
#[derive(Debug)]
pub struct Tls {
    files: Files,
    kept: Mutex<CachedTlsConfig>,
    is_optional: bool,
}

#[derive(Debug)]
struct CachedTlsConfig {
    config: Arc<ServerConfig>,
    /// The versions of the certificate, key and CA files from which `config` was built.
    read: [Option<SecretFileVersion>; 3],
    /// Their versions at the last attempt to load them, so that a failure is logged only once.
    tried: [Option<SecretFileVersion>; 3],
}

impl Tls {
    /// Reads the files.
    pub fn open(files: Files) -> Result<Self, TlsError> {
        let stamps = files.stamps();
        Ok(Self {
            kept: Mutex::new(CachedTlsConfig {
                config: files.load_server_config()?,
                read: stamps,
                tried: stamps,
            }),
            files,
            is_optional: false,
        })
    }

    /// Also serves plain HTTP on the same port, for senders of alerts and for scrapers that cannot verify the certificate.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Whether the port also serves plain HTTP.
    pub(crate) fn is_optional(&self) -> bool {
        self.is_optional
    }

    /// The current version of the client CA file.
    pub(crate) fn client_ca_stamp(&self) -> Option<SecretFileVersion> {
        self.files.client_ca.as_deref().and_then(file_version)
    }

    /// Performs the handshake. If the client's certificate was verified against the current CA file, also returns that
    /// file's [version](Self::client_ca_stamp).
    pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, Option<SecretFileVersion>)> {
        let (config, authority) = self.current_config();
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let certified_by = authority.filter(|_| stream.get_ref().1.peer_certificates().is_some());
        Ok((stream, certified_by))
    }

    /// The current configuration, reloaded if the files have changed. Also returns the version of the client CA file,
    /// if the configuration is up to date with it.
    ///
    /// A certificate and its key are replaced one after the other, so the previous pair stays in use while they do not
    /// match.
    fn current_config(&self) -> (Arc<ServerConfig>, Option<SecretFileVersion>) {
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let stamps = self.files.stamps();
        if kept.read != stamps {
            match self.files.load_server_config() {
                Ok(config) => (kept.config, kept.read) = (config, stamps),
                Err(error) if kept.tried != stamps => {
                    tracing::warn!(%error, "cannot reload the TLS files; keeping the previous server certificate");
                }
                Err(_) => {}
            }
            // Load a new client CA even if the server's new key pair is unusable. Otherwise senders with certificates
            // from that CA would get a 401, after which they do not retry.
            if kept.read[2] != stamps[2]
                && let Ok(config) =
                    self.files.build_server_config(Arc::clone(&kept.config.cert_resolver))
            {
                (kept.config, kept.read[2]) = (config, stamps[2]);
            }
            kept.tried = stamps;
        }
        (Arc::clone(&kept.config), stamps[2].filter(|_| kept.read[2] == stamps[2]))
    }
}

pub(super) fn tls_error_for<E: ToString>(path: &Path) -> impl Fn(E) -> TlsError {
    |why| TlsError { path: path.into(), why: why.to_string() }
}

pub(super) fn read_pem(path: &Path) -> Result<String, TlsError> {
    read_regular(path, PEM_BYTES_MAX).map_err(tls_error_for(path))
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange")]
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

pub(crate) fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read_pem(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.map_err(tls_error_for(path))?;
    if all.is_empty() { Err(tls_error_for(path)("no certificate found")) } else { Ok(all) }
}

impl Files {
    fn stamps(&self) -> [Option<SecretFileVersion>; 3] {
        [
            file_version(&self.cert),
            file_version(&self.key),
            self.client_ca.as_deref().and_then(file_version),
        ]
    }

    fn load_server_config(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let key = read_pem(&self.key)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
        let key = key.map_err(|_| tls_error_for(&self.key)("no private key found"))?;
        let own = CertifiedKey::from_der(read_certificates(&self.cert)?, key, &crypto_provider());
        self.build_server_config(Arc::new(SingleCertAndKey::from(
            own.map_err(tls_error_for(&self.key))?,
        )))
    }

    /// Builds a configuration from the server certificate `own` and the current client CA file.
    fn build_server_config(
        &self,
        own: Arc<dyn ResolvesServerCert>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let provider = crypto_provider();
        let mut clients = WebPkiClientVerifier::no_client_auth();
        if let Some(path) = &self.client_ca {
            let mut roots = RootCertStore::empty();
            read_certificates(path)?
                .into_iter()
                .try_for_each(|one| roots.add(one))
                .map_err(tls_error_for(path))?;
            let builder =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
            clients = builder.allow_unauthenticated().build().map_err(tls_error_for(path))?;
        }
        let builder =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder =
            builder.map_err(tls_error_for(&self.cert))?.with_client_cert_verifier(clients);
        let mut config = builder.with_cert_resolver(own);
        // Disable resumption. A resumed session presents no certificate, so it could outlive the certificate's expiry.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Arc::new(config))
    }
}
