//! A single open connection to an agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Stdio,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use serde_json::Value as Json;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, BufReader},
    process::{Child, Command},
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    HostRequest, MachineIdentity,
    briefing::AgentClusterConfig,
    frame::{
        self, AgentRequestFrame, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Hello, MessageFromAgent,
        MessageToAgent, PROTOCOL_VERSION,
    },
    refusal,
};
use crate::{
    dispatch::{
        deadline::{self, RunningWorkGuard, track_remote_work},
        progress::ByteProgress,
    },
    host::process::command::spawn_failure,
};
use quorate_domain::{
    base::id::ClusterName,
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

/// The idle time after which a connection is closed, because its host may have left the inventory.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// How long a cluster's `AgentClusterConfig` is cached before its credential files are read again.
const CLUSTER_CONFIG_TTL: Duration = Duration::from_secs(10);
/// The extra time allowed for a response, because the agent enforces the same timeout and then stops its work. If a
/// response is later than that, the connection is closed.
const RESPONSE_TIMEOUT_MARGIN: Duration = Duration::from_secs(2);
/// How long to wait for a failed transport command to exit.
const TRANSPORT_EXIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The most bytes kept of the transport command's output.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

type FromAgent = BufReader<Box<dyn AsyncRead + Send + Unpin>>;
type ToAgent = Box<dyn AsyncWrite + Send + Unpin>;

/// The outcome of a request.
#[derive(Debug)]
pub(super) enum AgentRequestOutcome {
    /// The agent's answer.
    Answer(Result<Json, Failure>),
    /// No response will come. A request that makes changes may still be running.
    Nothing(Option<RunningWorkGuard>),
}

/// An open connection to an agent.
#[derive(Debug)]
pub(super) struct AgentConnection {
    /// The machine at the other end.
    pub(super) machine: Option<MachineIdentity>,
    /// When the connection was established.
    pub(super) since: Instant,
    version: String,
    features: BTreeSet<String>,
    to: mpsc::UnboundedSender<MessageToAgent>,
    /// The pending requests by ID; `None` once the connection has ended.
    waiting: Mutex<Option<BTreeMap<u64, PendingAgentRequest>>>,
    /// The ID of the next request.
    next: AtomicU64,
    /// When the last request was sent, for the idle timeout.
    asked: Mutex<Instant>,
    /// The cached agent configuration of each cluster, with the time when it was built.
    read: Mutex<BTreeMap<ClusterName, (Instant, AgentClusterConfig)>>,
    /// The configuration last sent to the agent for each cluster.
    told: Mutex<BTreeMap<ClusterName, AgentClusterConfig>>,
}

#[derive(Debug)]
struct PendingAgentRequest {
    answer: oneshot::Sender<AgentRequestOutcome>,
    until: Instant,
    progress: ByteProgress,
    /// Marks a change as in progress until the agent responds.
    under_way: Option<RunningWorkGuard>,
}

impl PendingAgentRequest {
    fn complete(self, answer: Option<Result<Json, Failure>>) {
        let heard = match answer {
            Some(answer) => {
                RunningWorkGuard::mark_ended(self.under_way);
                AgentRequestOutcome::Answer(answer)
            }
            None => AgentRequestOutcome::Nothing(self.under_way),
        };
        drop(self.answer.send(heard)); // a cancelled request has no receiver
    }
}

/// A guard that cancels a pending request on the agent when it is dropped.
struct CancelRequestOnDrop<'o>(&'o AgentConnection, u64);

impl Drop for CancelRequestOnDrop<'_> {
    fn drop(&mut self) {
        let waits = self.0.pending_requests().as_ref().is_some_and(|all| all.contains_key(&self.1));
        if waits {
            drop(self.0.to.send(MessageToAgent::Cancel(self.1)));
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AgentConnection {
    fn pending_requests(&self) -> MutexGuard<'_, Option<BTreeMap<u64, PendingAgentRequest>>> {
        lock(&self.waiting)
    }

    /// Fails if the agent lacks one of these features.
    pub(super) fn require_features(
        &self,
        features: impl IntoIterator<Item = String>,
    ) -> Result<(), Failure> {
        let mut features = features.into_iter();
        let Some(missing) = features.find(|one| !self.features.contains(one)) else {
            return Ok(());
        };
        let message = format!(
            "its agent, version {}, does not support `{missing}`. Upgrade quorate on that host to {}",
            self.version,
            env!("CARGO_PKG_VERSION")
        );
        Err(Failure::new(ErrorKind::Tool, message).before_any_change())
    }

    pub(super) fn is_alive(&self) -> bool {
        self.pending_requests().is_some()
    }

    /// The cluster's agent configuration, from the cache if that is recent and still matches the inventory.
    async fn cached_cluster_config(&self, cluster: &Cluster) -> AgentClusterConfig {
        let known = lock(&self.read).get(&cluster.name).cloned();
        if let Some((at, briefing)) = known
            && at.elapsed() < CLUSTER_CONFIG_TTL
            && briefing.matches_cluster(cluster)
        {
            return briefing;
        }
        let briefing = AgentClusterConfig::for_cluster(cluster).await;
        lock(&self.read).insert(cluster.name.clone(), (Instant::now(), briefing.clone()));
        briefing
    }

    /// Sends a request and waits for its outcome.
    pub(super) async fn send_request<Q: HostRequest>(
        &self,
        cluster: &Cluster,
        (request, with): (&str, Json),
        limit: Duration,
    ) -> AgentRequestOutcome {
        let briefing = self.cached_cluster_config(cluster).await;
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let under_way = if Q::HAS_SIDE_EFFECTS {
            track_remote_work(format!("the `{}` request on a remote agent", Q::NAME))
        } else {
            None
        };
        let until = Instant::now() + limit + deadline::CANCELLATION_GRACE + RESPONSE_TIMEOUT_MARGIN;
        let waiting =
            PendingAgentRequest { answer, until, progress: ByteProgress::current(), under_way };
        if let Some(all) = self.pending_requests().as_mut() {
            all.insert(id, waiting);
        } else {
            RunningWorkGuard::mark_ended(waiting.under_way); // the request was never sent
            return AgentRequestOutcome::Nothing(None);
        }
        *lock(&self.asked) = Instant::now();
        let _cancels = CancelRequestOnDrop(self, id);
        let (name, question) = (cluster.name.to_string(), request.to_owned());
        let ask = AgentRequestFrame { id, cluster: name, question, with, limit };
        {
            // Send the configuration and the request under one lock, because the agent answers a request with the
            // latest configuration that it received.
            let mut told = lock(&self.told);
            if told.get(&cluster.name) != Some(&briefing) {
                drop(self.to.send(MessageToAgent::Briefing(Box::new(briefing.clone()))));
                told.insert(cluster.name.clone(), briefing);
            }
            drop(self.to.send(MessageToAgent::Ask(ask))); // if this fails, the connection is ending
        }
        answered.await.unwrap_or(AgentRequestOutcome::Nothing(None))
    }

    /// Delivers responses to their callers until the connection ends.
    async fn receive_loop(&self, mut from: FromAgent) {
        while let Ok(Ok(Some(said))) = timeout(HEARTBEAT_TIMEOUT, frame::read(&mut from)).await {
            match said {
                MessageFromAgent::Answer(id, answer) => {
                    let waiting = self.pending_requests().as_mut().and_then(|all| all.remove(&id));
                    if let Some(waiting) = waiting {
                        waiting.complete(Some(answer));
                    }
                }
                MessageFromAgent::Progress(id, bytes) => {
                    if let Some(waiting) =
                        self.pending_requests().as_ref().and_then(|all| all.get(&id))
                    {
                        waiting.progress.set(bytes);
                    }
                }
                MessageFromAgent::Hello(_) | MessageFromAgent::Beat => {}
            }
        }
    }

    /// Sends queued messages, and heartbeats in between.
    async fn send_loop(&self, mut told: mpsc::UnboundedReceiver<MessageToAgent>, mut to: ToAgent) {
        loop {
            let next = timeout(HEARTBEAT_INTERVAL, told.recv())
                .await
                .unwrap_or(Some(MessageToAgent::Beat));
            let Some(next) = next else { return };
            if self.has_overdue_request()
                || (matches!(next, MessageToAgent::Beat) && self.is_idle())
            {
                return;
            }
            if !matches!(timeout(HEARTBEAT_TIMEOUT, frame::write(&mut to, &next)).await, Ok(Ok(())))
            {
                return;
            }
        }
    }

    fn has_overdue_request(&self) -> bool {
        let now = Instant::now();
        self.pending_requests().iter().flat_map(BTreeMap::values).any(|waiting| waiting.until < now)
    }

    fn is_idle(&self) -> bool {
        let asked = lock(&self.asked).elapsed();
        asked > IDLE_TIMEOUT && self.pending_requests().as_ref().is_none_or(BTreeMap::is_empty)
    }
}

/// An agent that has sent its greeting. Dropping this value kills the transport command, if there is one.
pub(super) struct HandshakenAgent {
    child: Option<Child>,
    to: ToAgent,
    from: FromAgent,
    hello: Hello,
}

/// Starts the transport command and waits for the agent's greeting.
pub(super) async fn spawn_and_handshake(command: &[String]) -> Result<HandshakenAgent, Failure> {
    let Some(program) = command.first().map(String::as_str) else {
        return Err(Failure::new(ErrorKind::Unavailable, "it has no `transport`"));
    };
    let mut child = Command::new(program)
        .args(command.iter().skip(1))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .process_group(0) // Ctrl-C must reach only quorate, which closes this later
        .spawn()
        .map_err(|error| spawn_failure(program, &error))?;
    let pipes = child.stdin.take().zip(child.stdout.take()).zip(child.stderr.take());
    let Some(((to, from), errors)) = pipes else {
        return Err(Failure::new(ErrorKind::Other, format!("cannot open pipes to {program}")));
    };
    let mut from = FromAgent::new(Box::new(from));
    let complaints = tokio::spawn(drain(Some(errors))); // keep reading, so that stderr never blocks
    let Some(hello) = read_hello(&mut from).await else {
        drop((from, to));
        let code = timeout(TRANSPORT_EXIT_TIMEOUT, child.wait()).await;
        let code = code.ok().and_then(Result::ok).and_then(|status| status.code());
        drop(child);
        let complaints = timeout(TRANSPORT_EXIT_TIMEOUT, complaints).await;
        let complaints = complaints.ok().and_then(Result::ok).unwrap_or_default();
        return Err(refusal::transport_failure(
            program,
            code,
            &String::from_utf8_lossy(&complaints),
        ));
    };
    check_protocol(&hello)?;
    Ok(HandshakenAgent { child: Some(child), to: Box::new(to), from, hello })
}

/// Like `spawn_and_handshake`, but keeps the connection open for requests.
pub(super) async fn connect(command: &[String]) -> Result<Arc<AgentConnection>, Failure> {
    spawn_and_handshake(command).await.map(start_connection)
}

/// Waits for the greeting of an agent that has connected by itself, and keeps the connection open for requests.
pub(super) async fn adopt(
    stream: impl AsyncRead + AsyncWrite + Send + 'static,
) -> Result<Arc<AgentConnection>, Failure> {
    let (from, to) = tokio::io::split(stream);
    let mut from = FromAgent::new(Box::new(from));
    let hello = read_hello(&mut from).await.ok_or_else(|| {
        let message =
            "its agent did not start, or does not accept quorate's certificate. See the log of the agent's pod";
        Failure::new(ErrorKind::Unavailable, message)
    })?;
    check_protocol(&hello)?;
    Ok(start_connection(HandshakenAgent { child: None, to: Box::new(to), from, hello }))
}

fn start_connection(agent: HandshakenAgent) -> Arc<AgentConnection> {
    let HandshakenAgent { child, to, from, hello } = agent;
    // With aliases and jump hosts, only this log line shows which machine was reached.
    tracing::info!(machine = ?hello.machine, boot = ?hello.boot, addresses = ?hello.addresses, "connected to agent");
    let (tell, listens) = mpsc::unbounded_channel();
    let open = Arc::new(AgentConnection {
        machine: MachineIdentity::parse(&hello.machine, &hello.boot),
        since: Instant::now(),
        version: hello.version,
        features: hello.features,
        to: tell,
        waiting: Mutex::new(Some(BTreeMap::new())),
        next: AtomicU64::new(0),
        asked: Mutex::new(Instant::now()),
        read: Mutex::default(),
        told: Mutex::default(),
    });
    tokio::spawn(drive_connection(open.clone(), child, to, from, listens));
    open
}

/// Runs the connection until it ends, then fails all pending requests.
async fn drive_connection(
    open: Arc<AgentConnection>,
    child: Option<Child>,
    to: ToAgent,
    from: FromAgent,
    told: mpsc::UnboundedReceiver<MessageToAgent>,
) {
    tokio::select! {
        () = open.receive_loop(from) => {}
        () = open.send_loop(told, to) => {}
    }
    let left = open.pending_requests().take();
    left.into_iter().flat_map(BTreeMap::into_values).for_each(|waiting| waiting.complete(None));
    drop(child);
}

/// Reads the agent's greeting; `None` if something else arrives.
async fn read_hello(from: &mut FromAgent) -> Option<Hello> {
    if !frame::read_until_magic(from).await.ok()? {
        return None;
    }
    match frame::read(from).await.ok()?? {
        MessageFromAgent::Hello(hello) => Some(hello),
        MessageFromAgent::Answer(..) | MessageFromAgent::Progress(..) | MessageFromAgent::Beat => {
            None
        }
    }
}

fn check_protocol(hello: &Hello) -> Result<(), Failure> {
    if hello.protocol == PROTOCOL_VERSION {
        return Ok(());
    }
    let message = format!(
        "its agent, version {}, uses protocol {}, but this server uses protocol {PROTOCOL_VERSION}. Install quorate {} on \
         that host",
        hello.version,
        hello.protocol,
        env!("CARGO_PKG_VERSION")
    );
    Err(Failure::new(ErrorKind::Tool, message))
}

/// Keeps the start of a command's output, and reads the rest so that the command does not block.
pub(super) async fn drain(from: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let Some(mut from) = from else { return Vec::new() };
    let (mut kept, mut chunk) = (Vec::new(), [0; 1024]);
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        let room = OUTPUT_BYTES_MAX.saturating_sub(kept.len()).min(count);
        kept.extend_from_slice(&chunk[..room]);
    }
    kept
}
