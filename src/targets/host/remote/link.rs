//! The connection to one host's agent. It is shared by all callers and opened on demand.
//!
//! A connection can break, or go silent without closing. In both cases, waiting callers learn that no response will
//! come. Their requests may have taken effect, which they can check over a new connection.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use tokio::time::timeout;

use super::{
    HostRequest, MachineIdentity,
    frame::LOGIN,
    inbound,
    open::{AgentConnection, AgentRequestOutcome, connect, spawn_and_handshake},
    push,
};
use crate::{
    dispatch::deadline::RunningWorkGuard,
    epoch::{self, StampedRequest},
};
use quorate_domain::{
    base::{id::HostName, text},
    inventory::{Cluster, Transport},
    rules::action::{ErrorKind, Failure},
};

/// How long a connection failure is cached, because one probe sends several requests to a host.
const FAILURE_CACHE_TTL: Duration = Duration::from_secs(1);

/// How long a successful login counts as proof that another would succeed.
const LOGIN_PROOF_TTL: Duration = Duration::from_secs(10);

/// Why a request produced no result.
#[derive(Debug)]
pub(crate) enum AgentRequestError {
    /// The request was never sent.
    Unasked(Failure),
    /// The request was sent, but its outcome is unknown. It may still be running.
    Lost(Failure, Option<RunningWorkGuard>),
    /// The request was answered with this failure.
    Failed(Failure),
}

impl AgentRequestError {
    /// Adds the host's name to a connection failure.
    pub(super) fn with_host_name(self, host: &HostName) -> Self {
        let named = |what: String, failure: Failure| Failure {
            message: format!("{what}: {}", failure.message),
            ..failure
        };
        match self {
            Self::Unasked(failure) => Self::Unasked(named(format!("cannot reach {host}"), failure)),
            Self::Lost(failure, under_way) => {
                Self::Lost(named(format!("{host} did not answer"), failure), under_way)
            }
            Self::Failed(failure) => Self::Failed(failure),
        }
    }

    /// Converts to a plain failure, for requests that are safe to repeat whatever their outcome.
    pub(crate) fn into_failure(self) -> Failure {
        match self {
            Self::Unasked(failure) | Self::Failed(failure) => failure,
            Self::Lost(failure, under_way) => {
                RunningWorkGuard::mark_ended(under_way);
                failure
            }
        }
    }
}

/// A shared connection attempt. It yields the time until which a failure is cached, and the result. It continues even
/// if the caller that started it times out.
type SharedConnectAttempt =
    Shared<BoxFuture<'static, (Instant, Result<Arc<AgentConnection>, Failure>)>>;

/// The reconnecting link to one host's agent.
#[derive(Debug)]
pub(super) struct AgentLink {
    /// How the host's agent is reached.
    way: Transport,
    /// The latest connection attempt, whether pending, successful or failed.
    last: Mutex<Option<SharedConnectAttempt>>,
    /// The machine at the other end of the last successful connection.
    machine: Mutex<Option<MachineIdentity>>,
}

/// The link for this transport, shared by all clusters with members on that host.
pub(super) fn link_for_transport(way: &Transport) -> Arc<AgentLink> {
    /// Bounded by the number of transports that inventories name.
    static LINKS: Mutex<BTreeMap<Transport, Arc<AgentLink>>> = Mutex::new(BTreeMap::new());
    let mut links = lock(&LINKS);
    if let Some(link) = links.get(way) {
        return link.clone();
    }
    let link =
        Arc::new(AgentLink { way: way.clone(), last: Mutex::default(), machine: Mutex::default() });
    links.insert(way.clone(), link.clone());
    link
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AgentLink {
    /// Sends a request and waits for the response.
    pub(super) async fn send_request<Q: HostRequest>(
        &self,
        cluster: &Cluster,
        question: &Q,
        limit: Duration,
    ) -> Result<Q::Answer, AgentRequestError> {
        let garbled = |error: serde_json::Error| {
            let message =
                format!("cannot encode the `{}` request or decode its response: {error}", Q::NAME);
            Failure::new(ErrorKind::Other, message)
        };
        let with =
            serde_json::to_value(question).map_err(garbled).map_err(AgentRequestError::Unasked)?;
        let open = self.connection_within(limit).await?;
        let features = question.required_features().into_iter().chain([Q::NAME.to_owned()]);
        open.require_features(features).map_err(AgentRequestError::Unasked)?;
        let request = match epoch::leader().filter(|_| question.requires_leadership()) {
            Some(leader) => {
                open.require_features([epoch::EPOCH_REQUEST_NAME.to_owned()])
                    .map_err(AgentRequestError::Unasked)?;
                let stamped = StampedRequest {
                    stamp: leader.stamp(&cluster.name),
                    question: Q::NAME.into(),
                    with,
                };
                (epoch::EPOCH_REQUEST_NAME, serde_json::json!(stamped))
            }
            None => (Q::NAME, with),
        };
        match open.send_request::<Q>(cluster, request, limit).await {
            AgentRequestOutcome::Answer(Ok(answer)) => {
                serde_json::from_value(answer).map_err(garbled).map_err(AgentRequestError::Failed)
            }
            AgentRequestOutcome::Answer(Err(failure)) => Err(AgentRequestError::Failed(failure)),
            AgentRequestOutcome::Nothing(under_way) => {
                let broke = Failure::new(ErrorKind::Unavailable, "the connection broke");
                Err(AgentRequestError::Lost(broke, under_way))
            }
        }
    }

    /// Like [`Self::get_or_connect`], with a timeout.
    pub(super) async fn connection_within(
        &self,
        limit: Duration,
    ) -> Result<Arc<AgentConnection>, AgentRequestError> {
        let open = timeout(limit, self.get_or_connect()).await;
        open.unwrap_or_else(|_| Err(timeout_failure(limit))).map_err(AgentRequestError::Unasked)
    }

    /// The current connection, or a new one if there is none.
    pub(super) async fn get_or_connect(&self) -> Result<Arc<AgentConnection>, Failure> {
        let attempt = {
            let mut last = lock(&self.last);
            let serves = |attempt: &SharedConnectAttempt| match attempt.peek() {
                None => true, // still connecting
                Some((_, Ok(open))) => open.is_alive(),
                Some((until, Err(_))) => Instant::now() < *until,
            };
            match last.as_ref().filter(|attempt| serves(attempt)) {
                Some(attempt) => attempt.clone(),
                None => last.insert(spawn_connect_attempt(self.way.clone())).clone(),
            }
        };
        let open = attempt.await.1;
        if let Ok(open) = &open {
            *lock(&self.machine) = open.machine;
        }
        open
    }

    /// Checks that a new connection could be opened. An existing connection does not prove that: it keeps working after
    /// sshd stops, or after quorate's SSH key or sudoers entry is removed.
    pub(super) async fn check_can_reconnect(&self, limit: Duration) -> Result<(), Failure> {
        if self.get_or_connect().await?.since.elapsed() < LOGIN_PROOF_TTL {
            return Ok(());
        }
        let command = match &self.way {
            Transport::Agent(command) => command.clone(),
            Transport::Push(way) => push::pushed_agent_command(way).await?,
            Transport::Pod(_) | Transport::Inbound(_) | Transport::Local => return Ok(()),
        };
        timeout(limit, spawn_and_handshake(&command))
            .await
            .map_err(|_| timeout_failure(limit))?
            .map(drop)
    }

    /// The machine of the last connection; `None` if it did not identify itself. The value outlives the connection, so
    /// that a response can still be attributed to it.
    pub(super) fn machine(&self) -> Option<MachineIdentity> {
        *lock(&self.machine)
    }
}

fn spawn_connect_attempt(way: Transport) -> SharedConnectAttempt {
    let connects = crate::net::connection_runtime::background_runtime().spawn(async move {
        let mut holds = FAILURE_CACHE_TTL;
        let connected = match &way {
            Transport::Agent(command) | Transport::Pod(command) => {
                let connected = timeout(LOGIN, connect(command)).await;
                connected.unwrap_or_else(|_| Err(timeout_failure(LOGIN)))
            }
            Transport::Push(way) => push::connect_or_copy(way).await.map_err(|(failure, again)| {
                holds = again.unwrap_or(FAILURE_CACHE_TTL);
                failure
            }),
            Transport::Inbound(agent) => {
                let connected = timeout(LOGIN, inbound::accept(agent)).await;
                connected.unwrap_or_else(|_| Err(timeout_failure(LOGIN)))
            }
            Transport::Local => {
                Err(Failure::new(ErrorKind::Invalid, "the host is local and has no agent"))
            }
        };
        (Instant::now() + holds, connected)
    });
    let ended = |error: tokio::task::JoinError| {
        let failure = Failure::new(
            ErrorKind::Unavailable,
            format!("the connection attempt was aborted: {error}"),
        );
        (Instant::now() + FAILURE_CACHE_TTL, Err(failure))
    };
    connects.map(move |connected| connected.unwrap_or_else(ended)).boxed().shared()
}

fn timeout_failure(limit: Duration) -> Failure {
    Failure::new(ErrorKind::Timeout, format!("no answer within {}", text::duration(limit)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::{
        questions::ReadBackupFreeSpace,
        remote::frame::{HEARTBEAT_TIMEOUT, MAGIC},
    };
    use quorate_domain::inventory::sample;

    /// A connection attempt must complete even if the Tokio runtime of the probe that started it is no longer running.
    #[tokio::test]
    async fn connection_outlives_probe_runtime() {
        let asks = crate::net::connection_runtime::with_caller_runtime(async {
            Some(spawn_connect_attempt(Transport::Local))
        });
        let routine = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let begun = std::thread::spawn(move || routine.block_on(asks)).join().unwrap();
        assert_eq!(
            begun.unwrap().await.1.err().unwrap().message,
            "the host is local and has no agent"
        );
    }

    async fn request_error_from_script(script: &str, limit: Duration) -> AgentRequestError {
        let command = ["/bin/sh", "-c", script].map(str::to_owned);
        let cluster = sample::cluster(["m1"]);
        link_for_transport(&Transport::Agent(command.into()))
            .send_request(&cluster, &ReadBackupFreeSpace, limit)
            .await
            .unwrap_err()
    }

    #[tokio::test]
    async fn hung_login_respects_caller_timeout() {
        let unanswered =
            request_error_from_script("exec sleep 1000", Duration::from_millis(100)).await;
        let AgentRequestError::Unasked(failure) = unanswered else { panic!("{unanswered:?}") };
        assert_eq!(failure.kind, ErrorKind::Timeout);
    }

    #[tokio::test]
    async fn login_may_exceed_heartbeat_timeout() {
        let script = format!("sleep {}; echo 'at last' >&2", HEARTBEAT_TIMEOUT.as_secs() + 1);
        let unanswered = request_error_from_script(&script, LOGIN).await;
        let AgentRequestError::Unasked(failure) = unanswered else { panic!("{unanswered:?}") };
        assert_eq!(failure.message, "at last");
    }

    #[tokio::test]
    async fn transport_stderr_is_reported() {
        let script =
            "echo welcome; echo 'ssh: connect to host h: Connection refused' >&2; exit 255";
        let unanswered = request_error_from_script(script, Duration::from_secs(10)).await;
        let AgentRequestError::Unasked(failure) = unanswered else { panic!("{unanswered:?}") };
        assert!(failure.message.contains("start sshd"), "{failure}");
    }

    #[tokio::test]
    async fn agent_gets_only_supported_requests() {
        for (advertised, refusal) in [
            (r#","protocol":3"#, Some("uses protocol 3")),
            (r#","protocol":2,"features":["data"]"#, Some("does not support `free`")),
            (r#","protocol":2,"features":["free"]"#, None),
            (r#","protocol":2"#, Some("does not support `free`")),
            ("", Some("Install quorate")),
        ] {
            let hello = format!(
                r#"{{"Hello":{{"version":"0.1.0","machine":"","boot":"","now":"2026-01-01T00:00:00Z"{advertised}}}}}"#
            );
            let magic = String::from_utf8_lossy(MAGIC);
            // This agent exits at the first byte that it is sent.
            let length = hello.len();
            let script = format!(r"printf '{magic}\0\0\0\{length:o}{hello}'; head -c 1 >/dev/null");
            match (request_error_from_script(&script, Duration::from_secs(10)).await, refusal) {
                (AgentRequestError::Unasked(failure), Some(text)) => {
                    assert!(failure.message.contains(text), "{failure}");
                }
                (AgentRequestError::Lost(..), None) => {}
                (other, _) => panic!("{advertised}: {other:?}"),
            }
        }
    }
}
