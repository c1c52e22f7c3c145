//! `quorate dial`, which connects a node's agent to the server and opens no port.
//!
//! It does what sshd does on a host: it authenticates the server, then starts the agent and relays its standard
//! streams. It needs no API server, and reads its credentials from the node. `remote::inbound` describes the handshake.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use rustls::{
    RootCertStore, ServerConfig,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier},
};
use tokio::{
    net::TcpStream,
    process::Command,
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    net::{crypto, dns},
    remote::{
        all_addresses, frame,
        inbound::{ALPN_NAME, HANDSHAKE_TIMEOUT, REDIAL_INTERVAL},
    },
};

/// The interval at which the server's name is resolved again, to follow a pod that moves and to find new replicas.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
/// The most addresses of the server that are connected to.
const SERVERS_MAX: usize = 16;

type DialError = Box<dyn std::error::Error + Send + Sync>;

/// Where to connect, and what to start.
#[derive(Debug)]
pub struct DialSettings {
    /// The server's DNS name. It has an address for each replica.
    pub server: String,
    /// The port of the server's `etcd.agents.listen`.
    pub port: u16,
    /// etcd's CA, which must have signed the server's certificate.
    pub ca_file: PathBuf,
    /// The member's server certificate. A node without this file has no member, and does not connect.
    pub cert_file: PathBuf,
    /// The key of that certificate.
    pub key_file: PathBuf,
    /// The program that starts the agent.
    pub agent: PathBuf,
}

/// Keeps a connection to each address of the server. The last known addresses outlast a failure of DNS.
pub async fn dial_forever(settings: DialSettings) -> ! {
    while !settings.cert_file.exists() {
        sleep(RESOLVE_INTERVAL).await;
    }
    let (settings, known) = (Arc::new(settings), watch::Sender::new(BTreeSet::new()));
    let mut tasks: BTreeMap<SocketAddr, JoinHandle<()>> = BTreeMap::new();
    let mut errors = RepeatedErrors::default();
    loop {
        match dns::resolve((&settings.server, settings.port)).await {
            Ok(found) => drop(known.send_replace(found.take(SERVERS_MAX).collect())),
            Err(error) => errors.log(&settings.server, &error),
        }
        tasks.retain(|_, task| !task.is_finished());
        for server in known.borrow().iter().copied() {
            let start =
                || tokio::spawn(stay_connected(settings.clone(), server, known.subscribe()));
            tasks.entry(server).or_insert_with(start);
        }
        sleep(RESOLVE_INTERVAL).await;
    }
}

/// Logs an error unless it is the same as the last one.
#[derive(Default)]
struct RepeatedErrors(String);

impl RepeatedErrors {
    fn log(&mut self, server: &dyn std::fmt::Display, error: &dyn std::fmt::Display) {
        let text = error.to_string();
        if text != self.0 {
            tracing::warn!(%server, error = text, "cannot connect to quorate; will keep trying");
            self.0 = text;
        }
    }
}

/// Connects again and again, for as long as `known` has the address. An open connection is never ended for that reason.
async fn stay_connected(
    settings: Arc<DialSettings>,
    server: SocketAddr,
    known: watch::Receiver<BTreeSet<SocketAddr>>,
) {
    let mut errors = RepeatedErrors::default();
    while known.borrow().contains(&server) {
        let session = async {
            let Some(stream) = connect(&settings, server).await? else { return Ok(()) };
            tracing::info!(%server, "connected to quorate");
            errors = RepeatedErrors::default();
            relay_to_agent(&settings, stream).await
        };
        if let Err(error) = session.await {
            errors.log(&server, &error);
        }
        sleep(REDIAL_INTERVAL).await;
    }
}

/// An authenticated connection, or `None` if the server does not need this agent now.
async fn connect(
    settings: &DialSettings,
    server: SocketAddr,
) -> Result<Option<TlsStream<TcpStream>>, DialError> {
    let mut stream = timeout(HANDSHAKE_TIMEOUT, TcpStream::connect(server))
        .await
        .map_err(|_| "no answer; a firewall may block the port")??;
    stream.set_nodelay(true)?;
    let (config, addresses) = read_identity(settings)?;
    frame::write(&mut stream, &addresses).await?;
    match timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(Arc::new(config)).accept(stream)).await? {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        accepted => Ok(Some(accepted?)),
    }
}

/// The TLS configuration from the current files, and this machine's addresses that the certificate names.
fn read_identity(settings: &DialSettings) -> Result<(ServerConfig, Vec<IpAddr>), DialError> {
    let DialSettings { ca_file, cert_file, key_file, .. } = settings;
    let unreadable = |file: &PathBuf, error| format!("cannot read {}: {error}", file.display());
    let certificates = |file: &PathBuf| {
        let all =
            CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        all.map_err(|error| unreadable(file, error))
    };
    let chain = certificates(cert_file)?;
    let key =
        PrivateKeyDer::from_pem_file(key_file).map_err(|error| unreadable(key_file, error))?;
    let own = ParsedCertificate::try_from(chain.first().ok_or("the member has no certificate")?)?;
    let mut addresses = all_addresses();
    addresses.retain(|address| verify_server_name(&own, &(*address).into()).is_ok());
    if addresses.is_empty() {
        return Err(format!("{} names no address of this node", cert_file.display()).into());
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates(ca_file)?);
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), crypto::provider());
    let mut config = ServerConfig::builder_with_provider(crypto::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(clients.build()?)
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![ALPN_NAME.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    Ok((config, addresses))
}

/// Starts the agent, and relays bytes until either side closes. The agent then stops its work and exits by itself.
async fn relay_to_agent(
    settings: &DialSettings,
    stream: TlsStream<TcpStream>,
) -> Result<(), DialError> {
    let spawned =
        Command::new(&settings.agent).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut agent =
        spawned.map_err(|error| format!("cannot start {}: {error}", settings.agent.display()))?;
    let pipes = agent.stdin.take().zip(agent.stdout.take());
    let (mut input, mut output) = pipes.ok_or("the agent has no pipes")?;
    tokio::spawn(async move { agent.wait().await });
    let (mut from_server, mut to_server) = tokio::io::split(stream);
    tokio::select! {
        _ = tokio::io::copy(&mut from_server, &mut input) => {}
        _ = tokio::io::copy(&mut output, &mut to_server) => {}
    }
    Ok(())
}
