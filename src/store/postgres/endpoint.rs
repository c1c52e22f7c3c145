//! Opens a session with whichever configured host accepts writes.

use std::{
    fs,
    future::poll_fn,
    hash::{BuildHasher as _, RandomState},
    path::Path,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_postgres::{AsyncMessage, Client, Config, error::Severity, types::Type};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{Error, Options, error::describe_with_causes, options::host_and_port, verifier};
use quorate_domain::base::secret::SecretFormat;

/// The head start of each host over the next.
const CONNECT_STAGGER: Duration = Duration::from_millis(100);
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub(super) struct PostgresEndpoint {
    pub(super) options: Options,
    /// This program's version.
    pub(super) version: String,
    /// The id of the installation, once it is known.
    pub(super) installation: OnceLock<String>,
}

impl PostgresEndpoint {
    /// Tries all hosts, starting with the one at index `first`.
    pub(super) async fn connect(self: &Arc<Self>, first: usize) -> Result<PostgresSession, Error> {
        let (servers, limit) = (&self.options.url.servers, self.options.timing.timeout);
        let this = Arc::clone(self);
        let files =
            tokio::task::spawn_blocking(move || (this.read_password(), this.tls_connector()));
        let Ok(Ok((password, tls))) = timeout(limit, files).await else {
            return Err(Error::Unreachable("timed out reading the password and CA files".into()));
        };
        let (password, tls) = (password?, tls?);
        let mut attempts = FuturesUnordered::new();
        for (rank, host) in (0..).zip(first..first + servers.len()) {
            let host = host % servers.len();
            let (mut server, tls) = (servers[host].clone(), tls.clone());
            if let Some(password) = &password {
                server.password(password);
            }
            attempts.push(async move {
                sleep(CONNECT_STAGGER * rank).await;
                let reason = match timeout(limit, PostgresSession::open(&server, tls, host)).await {
                    Ok(Ok(session)) => return Ok(session),
                    Ok(Err(error)) => describe_with_causes(&error),
                    Err(_) => "timed out".into(),
                };
                let (name, port) = host_and_port(&server);
                Err(format!("{name}:{port}: {reason}"))
            });
        }
        let mut failures = Vec::new();
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(session) => return Ok(session),
                Err(failure) => failures.push(failure),
            }
        }
        Err(Error::Unreachable(failures.join("; ")))
    }

    fn read_password(&self) -> Result<Option<String>, Error> {
        let Some(path) = &self.options.password_file else { return Ok(None) };
        let contents = read_file(path)?;
        match SecretFormat::Password.parse(&contents).map_err(|error| Error::file(path, &error))? {
            "" => Err(Error::file(path, &"the password file is empty")),
            password => Ok(Some(password.to_owned())),
        }
    }

    fn tls_connector(&self) -> Result<MakeRustlsConnect, Error> {
        let Options { url, ca_file, .. } = &self.options;
        let config = match ca_file {
            Some(path) => {
                let pem = read_file(path)?;
                let trusted: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
                let trusted = trusted.map_err(|error| Error::file(path, &error))?;
                if trusted.is_empty() {
                    return Err(Error::file(path, &"the file contains no PEM certificate"));
                }
                verifier::tls_client_config(trusted, url.verifies_name)
                    .map_err(|_| Error::file(path, &"the file contains a malformed certificate"))?
            }
            None if url.uses_tls() => {
                let missing =
                    |_| Error::Invalid("this system has no CA certificates. Set `ca_file`".into());
                return MakeRustlsConnect::with_native_certs().map(|(tls, _)| tls).map_err(missing);
            }
            None => verifier::tls_client_config(Vec::new(), true)
                .map_err(|error| Error::Invalid(error.to_string()))?,
        };
        Ok(MakeRustlsConnect::new(config))
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, Error> {
    let metadata = fs::metadata(path).map_err(|error| Error::file(path, &error))?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(Error::file(path, &"expected a regular file of at most 1 MiB"));
    }
    fs::read(path).map_err(|error| Error::file(path, &error))
}

/// An open connection. Dropping it closes the socket.
pub(super) struct PostgresSession {
    pub(super) client: Client,
    /// The index of the host in the URL.
    pub(super) host: usize,
    unreplicated: Arc<AtomicBool>,
    server: Config,
    /// A unique `application_name`, which a pooler passes on to the backend.
    name: String,
    tls: MakeRustlsConnect,
    driver: JoinHandle<()>,
}

impl PostgresSession {
    async fn open(
        server: &Config,
        tls: MakeRustlsConnect,
        host: usize,
    ) -> Result<Self, tokio_postgres::Error> {
        let name = format!("quorate-{:016x}", RandomState::new().hash_one(()));
        let mut server = server.clone();
        server.application_name(&name);
        let (client, mut connection) = server.connect(tls.clone()).await?;
        let unreplicated = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&unreplicated);
        let driver = tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                // Detect the warning that a wait for the standby was cancelled. Match its source file, because it has
                // no code of its own and its text is translated.
                if let AsyncMessage::Notice(notice) = message
                    && notice.parsed_severity() == Some(Severity::Warning)
                    && notice.file() == Some("syncrep.c")
                {
                    flag.store(true, Ordering::SeqCst);
                }
            }
        });
        Ok(Self { client, host, unreplicated, server, name, tls, driver })
    }

    /// Whether a wait for the standby was cancelled. The server then reports success, preceded by a warning.
    pub(super) fn has_unreplicated_commit(&self) -> bool {
        self.unreplicated.load(Ordering::SeqCst)
    }

    /// Ends the backend that is running this session's statement. The driver's cancel request does not work through
    /// every pooler, and cannot end a transaction whose request arrived only in part.
    pub(super) async fn abort(self) {
        let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = $1 AND state <> 'idle'";
        let terminate = async {
            let other = Self::open(&self.server, self.tls.clone(), self.host).await?;
            other.client.query_typed(sql, &[(&self.name, Type::TEXT)]).await
        };
        drop(timeout(ABORT_TIMEOUT, terminate).await);
    }
}

impl Drop for PostgresSession {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
