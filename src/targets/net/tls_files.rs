//! Caches clients that are built from TLS files, until those files change.
//!
//! The files are read outside the event loop. If reading them hangs, their last known contents are used, so that a
//! fault of quorate's own disk does not make the probes of healthy members fail.

use std::{
    collections::BTreeMap,
    fmt, fs,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use rustls::{
    ClientConfig, RootCertStore,
    client::Resumption,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject as _},
    },
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::certificate::{Validity, is_v1};
use crate::host::storage::files::{blocking_read_with_timeout, io_failure};
use quorate_domain::{
    base::{secret::SecretFormat, time::Time},
    inventory::Tls,
    rules::action::{ErrorKind, Failure},
};

/// How long cached files are used without rereading them. One probe needs them many times.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// The timeout for reading the files.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Why quorate cannot use one of its own certificates, keys or secrets.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CredentialError {
    /// A file could not be read. The failure names it.
    #[error(transparent)]
    Read(Failure),
    /// The crypto provider supports none of the default TLS versions.
    #[error(transparent)]
    ProtocolVersions(rustls::Error),
    /// The client certificate is not valid PEM.
    #[error("invalid client certificate: {0}")]
    ParseCertificate(#[source] Arc<pem::Error>),
    /// The client certificate's key is not valid PEM.
    #[error("invalid client certificate key: {0}")]
    ParseKey(#[source] Arc<pem::Error>),
    /// The key is unsupported or does not belong to the certificate.
    #[error("cannot use the client certificate with its key: {0}")]
    UseKey(#[source] rustls::Error),
}

/// The contents of one inventory entry's TLS files, and the clients built from them.
pub(crate) struct TlsFiles {
    /// The files' paths.
    pub(crate) files: Tls,
    /// The CA certificates, as PEM.
    pub(crate) authorities: Vec<u8>,
    /// quorate's client certificate and key, as PEM.
    pub(crate) own: Option<(Vec<u8>, Vec<u8>)>,
    /// When each certificate in these files expires.
    pub(crate) expiries: Vec<Time>,
    /// The TLS client configuration from these files, or why they are invalid.
    pub config: Result<ClientConfig, CredentialError>,
    /// An HTTP client with that configuration, built on first use.
    pub(crate) http: OnceLock<reqwest::Client>,
}

impl fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Papers").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Each set of TLS files, with the time at which it was last read.
type TlsFilesCache = BTreeMap<Tls, (Instant, Arc<TlsFiles>)>;

/// The cache has one entry for each set of files that an inventory or a playbook has named.
static TLS_FILES_CACHE: Mutex<TlsFilesCache> = Mutex::new(BTreeMap::new());

fn lock_cache() -> MutexGuard<'static, TlsFilesCache> {
    TLS_FILES_CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The cached files, if they were read within `age`.
fn cached_within(files: &Tls, age: Duration) -> Option<Arc<TlsFiles>> {
    let known = lock_cache();
    let (at, papers) = known.get(files)?;
    (at.elapsed() <= age).then(|| papers.clone())
}

impl TlsFiles {
    /// The current contents of the files. The error names the file.
    pub(crate) async fn load(files: &Tls) -> Result<Arc<Self>, CredentialError> {
        if let Some(papers) = cached_within(files, CACHE_TTL) {
            return Ok(papers);
        }
        let wanted = files.clone();
        match blocking_read_with_timeout(&files.ca_file, READ_TIMEOUT, move |_| {
            Ok(Self::reload(&wanted))
        })
        .await
        {
            Ok(papers) => papers.map_err(CredentialError::Read),
            Err(late) => {
                let papers =
                    cached_within(files, Duration::MAX).ok_or(CredentialError::Read(late))?;
                lock_cache().insert(files.clone(), (Instant::now(), papers.clone())); // Spares other callers the same wait.
                Ok(papers)
            }
        }
    }

    /// Rereads the files. If they are unchanged, the existing clients are kept.
    fn reload(files: &Tls) -> Result<Arc<Self>, Failure> {
        if let Some(papers) = cached_within(files, CACHE_TTL) {
            return Ok(papers); // Another task read them while this one was queued.
        }
        let authorities = read_blocking(&files.ca_file)?;
        let own = match files.cert_file.as_ref().zip(files.key_file.as_ref()) {
            Some((cert, key)) => Some((read_blocking(cert)?, read_blocking(key)?)),
            None => None,
        };
        let same = |papers: &Arc<Self>| papers.authorities == authorities && papers.own == own;
        let papers = cached_within(files, Duration::MAX).filter(same).unwrap_or_else(|| {
            let config = build_client_config(Some(&authorities), own.as_ref());
            let mut expiries = pem_expiries(&authorities);
            expiries.extend(own.iter().flat_map(|(cert, _)| pem_expiries(cert)));
            let (files, http) = (files.clone(), OnceLock::new());
            Arc::new(Self { files, authorities, own, expiries, config, http })
        });
        lock_cache().insert(files.clone(), (Instant::now(), papers.clone()));
        Ok(papers)
    }

    /// The validity period of quorate's client certificate.
    pub(crate) fn client_cert_validity(&self) -> Option<Validity> {
        Validity::of_pem(&self.own.as_ref()?.0)
    }
}

fn pem_expiries(text: &[u8]) -> Vec<Time> {
    let all = CertificateDer::pem_slice_iter(text).flatten();
    all.filter_map(|der| Some(Validity::of_der(&der)?.until)).collect()
}

fn read_blocking(path: &Path) -> Result<Vec<u8>, Failure> {
    fs::read(path).map_err(|error| io_failure("reading", path, &error))
}

/// Reads the current token or password from a file.
pub(crate) async fn read_secret(
    path: &Path,
    format: SecretFormat,
) -> Result<String, CredentialError> {
    let contents = read_credential_file(path).await?;
    format.parse(&contents).map(str::to_owned).map_err(|error| {
        let message = format!("cannot use {}: {error}", path.display());
        CredentialError::Read(Failure::new(ErrorKind::Invalid, message))
    })
}

/// Reads the bytes of another credential file, with a timeout.
pub(crate) async fn read_credential_file(path: &Path) -> Result<Vec<u8>, CredentialError> {
    let at = path.to_owned();
    blocking_read_with_timeout(path, READ_TIMEOUT, move |_| read_blocking(&at))
        .await
        .map_err(CredentialError::Read)
}

/// Builds a TLS client configuration. Without `authorities`, it trusts no server. Session resumption is disabled, so
/// that every connection checks the server's current certificate.
pub fn build_client_config(
    authorities: Option<&Vec<u8>>,
    own: Option<&(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, CredentialError> {
    let ring = crate::net::crypto::provider();
    let builder = ClientConfig::builder_with_provider(ring).with_safe_default_protocol_versions();
    let mut roots = RootCertStore::empty();
    let pem = authorities.into_iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem));
    roots.add_parsable_certificates(pem.flatten());
    let builder = builder.map_err(CredentialError::ProtocolVersions)?.with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some((cert, key)) => {
            let chain = CertificateDer::pem_slice_iter(cert).collect::<Result<Vec<_>, _>>();
            let chain = chain.map_err(|error| CredentialError::ParseCertificate(error.into()))?;
            let key = PrivateKeyDer::from_pem_slice(key);
            let key = key.map_err(|error| CredentialError::ParseKey(error.into()))?;
            if chain.first().is_some_and(|own| is_v1(own)) {
                // etcd accepts an X.509 v1 certificate. rustls can present one, but cannot check that it matches the
                // key, so skip that check.
                let key = rustls::crypto::ring::sign::any_supported_type(&key)
                    .map_err(CredentialError::UseKey)?;
                let identity = SingleCertAndKey::from(CertifiedKey::new(chain, key));
                builder.with_client_cert_resolver(Arc::new(identity))
            } else {
                builder.with_client_auth_cert(chain, key).map_err(CredentialError::UseKey)?
            }
        }
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn clients_are_cached_until_files_change() {
        let dir = tempfile::tempdir().unwrap();
        let files = Tls { ca_file: dir.path().join("ca.crt"), cert_file: None, key_file: None };
        assert!(TlsFiles::load(&files).await.unwrap_err().to_string().contains("ca.crt"));
        fs::write(&files.ca_file, "one").unwrap();
        let first = TlsFiles::load(&files).await.unwrap();
        let later = || lock_cache().get_mut(&files).unwrap().0 -= CACHE_TTL * 2;
        later();
        assert!(Arc::ptr_eq(&first, &TlsFiles::load(&files).await.unwrap()));
        fs::write(&files.ca_file, "two").unwrap();
        later();
        assert_eq!(TlsFiles::load(&files).await.unwrap().authorities, b"two");
        fs::remove_file(&files.ca_file).unwrap();
        later();
        assert!(TlsFiles::load(&files).await.is_err(), "it is missing, and not late");
    }

    /// Covers requirement E16 (tests/README.md).
    #[tokio::test]
    async fn hung_disk_uses_cached_files() {
        use rustix::fs::{CWD, FileType, Mode, mknodat};
        let dir = tempfile::tempdir().unwrap();
        let files = Tls { ca_file: dir.path().join("ca.crt"), cert_file: None, key_file: None };
        fs::write(&files.ca_file, "one").unwrap();
        TlsFiles::load(&files).await.unwrap();
        lock_cache().get_mut(&files).unwrap().0 -= CACHE_TTL * 2;
        fs::remove_file(&files.ca_file).unwrap();
        // Reading a FIFO without a writer blocks, like a hung disk.
        mknodat(CWD, &files.ca_file, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
        assert_eq!(TlsFiles::load(&files).await.unwrap().authorities, b"one");
        fs::File::options().write(true).open(&files.ca_file).unwrap(); // Unblocks the reader.
    }
}
