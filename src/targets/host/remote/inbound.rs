//! Accepts the agents that connect to the server. `quorate dial` is the other side.
//!
//! An agent opens the TCP connection and names its addresses. If the server is waiting for one of them, it starts TLS
//! as the *client*, just as it would with etcd at that address: the agent must show the member's server certificate, and
//! the server shows its etcd client certificate. Neither side needs a secret of its own, and one node cannot pass for
//! another. Any other connection is closed, and its agent tries again.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;

use super::{
    frame,
    open::{AgentConnection, adopt},
};
use crate::net::{listener, tls_files::TlsFiles};
use quorate_domain::{
    inventory::agents::InboundAgent,
    rules::action::{ErrorKind, Failure},
};

/// The ALPN name of the agent protocol, which keeps a client of etcd from being led to an agent.
pub(crate) const ALPN_NAME: &[u8] = b"quorate-agent";
/// The interval at which an agent without a connection tries again.
pub(crate) const REDIAL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout of each step before an agent has been authenticated.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the server waits for an agent. It is shorter than a probe's timeout, so that the probe can give the reason.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The most connections that have not named their addresses yet.
const UNNAMED_CONNECTIONS_MAX: usize = 64;
/// The most bytes of an agent's list of addresses.
const ADDRESS_LIST_BYTES_MAX: u64 = 4096;

/// Where to hand each agent's next connection, by listener and address. Bounded by the number of members.
type AwaitedAgents = BTreeMap<(SocketAddr, IpAddr), oneshot::Sender<TcpStream>>;

fn awaited_agents() -> MutexGuard<'static, AwaitedAgents> {
    static AWAITED: Mutex<AwaitedAgents> = Mutex::new(BTreeMap::new());
    AWAITED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits for an agent's next connection, and authenticates it.
pub(super) async fn accept(agent: &InboundAgent) -> Result<Arc<AgentConnection>, Failure> {
    let InboundAgent { listen, address, tls } = agent;
    let unavailable = |message: String| Failure::new(ErrorKind::Unavailable, message);
    let config = TlsFiles::load(tls).await.and_then(|files| files.config.clone());
    let mut config = config.map_err(|error| unavailable(error.to_string()))?;
    config.alpn_protocols = vec![ALPN_NAME.to_vec()];

    let (sender, arrival) = oneshot::channel();
    awaited_agents().insert((*listen, *address), sender);
    start_listening(*listen).await.map_err(|error| unavailable(error.to_string()))?;
    let Ok(Ok(stream)) = timeout(ARRIVAL_TIMEOUT, arrival).await else {
        return Err(unavailable(format!(
            "no agent has connected from {address}. Check that the agent's pod runs on that node, and that the node \
             can reach TCP port {} of quorate's node. The pod's log shows its last error",
            listen.port()
        )));
    };
    let handshake = TlsConnector::from(Arc::new(config)).connect((*address).into(), stream);
    let stream =
        timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|late| Err(late.into()));
    adopt(stream.map_err(|error| {
        unavailable(format!("the agent that claims {address} did not prove it with a certificate of etcd's CA: {error}"))
    })?)
    .await
}

/// Opens the port when it is first needed, so that a standby replica keeps it closed.
async fn start_listening(address: SocketAddr) -> std::io::Result<()> {
    static OPEN: tokio::sync::Mutex<BTreeSet<SocketAddr>> =
        tokio::sync::Mutex::const_new(BTreeSet::new());
    let mut open = OPEN.lock().await;
    if !open.contains(&address) {
        tokio::spawn(accept_forever(address, listener::bind(address).await?));
        open.insert(address);
    }
    Ok(())
}

async fn accept_forever(address: SocketAddr, listener: TcpListener) {
    let mut unnamed = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = unnamed.join_next() => {}
            accepted = listener.accept(), if unnamed.len() < UNNAMED_CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(unnamed.spawn(timeout(HANDSHAKE_TIMEOUT, hand_over(address, stream)))),
                Err(error) => {
                    tracing::warn!(%error, "an agent's connection could not be accepted");
                    sleep(REDIAL_INTERVAL).await;
                }
            }
        }
    }
}

/// Reads the addresses that a connection claims, and passes it to whoever waits for one of them.
async fn hand_over(listen: SocketAddr, mut stream: TcpStream) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    let claimed: Vec<IpAddr> =
        frame::read(&mut (&mut stream).take(ADDRESS_LIST_BYTES_MAX)).await.ok()??;
    let mut awaited = awaited_agents();
    let mut waiting = claimed.into_iter().filter_map(|address| awaited.remove(&(listen, address)));
    waiting.find(|sender| !sender.is_closed())?.send(stream).ok()
}
