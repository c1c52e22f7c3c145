//! `quorate agent`, which performs the server's requests on a remote host.
//!
//! The agent is started by ssh, by the command in the inventory or by [`dial`], and communicates over standard input and output. It
//! accepts a fixed list of request types, not shell commands. It is not a daemon: when the connection closes or stays
//! silent, it stops its work and exits.

pub mod dial;

use std::{collections::BTreeMap, io, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    HostAllowlists,
    clock::now,
    dispatch::{
        agent_requests::{handle_request, supported_features},
        progress,
    },
    remote::{
        addresses, boot_id,
        briefing::LoadedAgentCluster,
        frame::{
            self, AgentRequestFrame, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Hello, MAGIC,
            MessageFromAgent, MessageToAgent,
        },
        machine_id,
    },
};
use quorate_domain::rules::action::{ErrorKind, Failure};

/// How long to wait for cancelled work after the connection ends. Work that runs longer keeps its file locks, so the
/// next agent cannot overlap with it.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// Loads the restrictions that the host's administrator currently sets in `agent.yaml`. `None` allows everything.
pub type HostLimitsLoader = dyn Fn() -> Result<Option<HostAllowlists>, Failure> + Send + Sync;

/// Serves requests until the connection ends. Refuses those that the host's `agent.yaml` does not allow.
pub async fn serve(
    allowed: Arc<HostLimitsLoader>,
    from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    to.write_all(MAGIC).await?;
    frame::write(&mut to, &MessageFromAgent::Hello(hello_message())).await?;
    let (sender, outgoing) = mpsc::unbounded_channel();
    let (known, asked) = (BTreeMap::new(), BTreeMap::new());
    let mut agent = AgentConnectionState { allowed, sender, known, answers: JoinSet::new(), asked };
    let result = tokio::select! {
        () = agent.receive_messages(from) => Ok(()),
        result = send_replies(outgoing, to) => result,
    };
    agent.cancel_and_wait().await;
    result
}

fn hello_message() -> Hello {
    Hello {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        machine: machine_id(),
        boot: boot_id(),
        addresses: addresses(),
        now: now(),
        protocol: frame::PROTOCOL_VERSION,
        features: supported_features(),
    }
}

/// The state of one connection.
struct AgentConnectionState {
    allowed: Arc<HostLimitsLoader>,
    /// The queue of messages to the server.
    sender: mpsc::UnboundedSender<MessageFromAgent>,
    /// The configuration that the server sent for each cluster, by name, or why the agent refused it.
    known: BTreeMap<String, Result<LoadedAgentCluster, Failure>>,
    /// The tasks that handle requests.
    answers: JoinSet<()>,
    /// The cancellation token of each running request, by request ID.
    asked: BTreeMap<u64, CancellationToken>,
}

impl AgentConnectionState {
    /// Handles messages until the server disconnects or is silent for too long.
    async fn receive_messages(&mut self, mut from: impl AsyncRead + Unpin) {
        let mut last_received = Instant::now();
        while let Ok(Ok(Some(incoming))) = timeout(HEARTBEAT_TIMEOUT, frame::read(&mut from)).await
        {
            // If this process was suspended, buffered messages are read before the timeout fires. The server has given
            // up on those requests by now, so disconnect instead of running them.
            if std::mem::replace(&mut last_received, Instant::now()).elapsed() > HEARTBEAT_TIMEOUT {
                return;
            }
            match incoming {
                MessageToAgent::Briefing(briefing) => {
                    let name = briefing.name().to_string();
                    let known = LoadedAgentCluster::from_config(*briefing);
                    if known.as_ref().is_err_and(|failure| failure.kind != ErrorKind::Denied) {
                        return; // Force a reconnect, because the server assumes that the configuration was accepted.
                    }
                    self.known.insert(name, known);
                }
                MessageToAgent::Ask(ask) => self.start_request(ask),
                MessageToAgent::Cancel(id) => {
                    self.asked.remove(&id).inspect(CancellationToken::cancel);
                }
                MessageToAgent::Beat => {}
            }
            while self.answers.try_join_next().is_some() {}
            self.asked.retain(|_, cancelled| !cancelled.is_cancelled());
        }
    }

    fn start_request(&mut self, ask: AgentRequestFrame) {
        let (id, sender) = (ask.id, self.sender.clone());
        let known = self.known.get(&ask.cluster).cloned().unwrap_or_else(|| {
            let message =
                format!("the agent has received no configuration for cluster {}", ask.cluster);
            Err(Failure::new(ErrorKind::Invalid, message))
        });
        let known = match known {
            Ok(known) => known,
            Err(failure) => return drop(sender.send(MessageFromAgent::Answer(id, Err(failure)))),
        };
        let cancelled = CancellationToken::new();
        self.asked.insert(id, cancelled.clone());
        let allowed = self.allowed.clone();
        self.answers.spawn(async move {
            let answer = AssertUnwindSafe(async {
                // Reload the restrictions in `agent.yaml` for each request, so that edits take effect. A connection can
                // last as long as the server runs.
                let limits = allowed()?;
                let work = Box::pin(handle_request(&known, limits.as_ref(), ask, cancelled.clone()));
                progress::with_progress_reports(work, |bytes| drop(sender.send(MessageFromAgent::Progress(id, bytes)))).await
            });
            let answer = answer.catch_unwind().await.unwrap_or_else(|_| {
                let broke = "the agent panicked (a bug in quorate); work that it started may still be running";
                Err(Failure { still_running: true, ..Failure::new(ErrorKind::Other, broke) })
            });
            cancelled.cancel(); // Lets `receive_messages` drop the request from `asked`.
            drop(sender.send(MessageFromAgent::Answer(id, answer)));
        });
    }

    /// Cancels all running requests and waits for them.
    async fn cancel_and_wait(mut self) {
        for cancelled in self.asked.values() {
            cancelled.cancel();
        }
        let ended = async { while self.answers.join_next().await.is_some() {} };
        drop(timeout(SHUTDOWN_GRACE, ended).await);
    }
}

/// Sends replies, and heartbeats while idle.
async fn send_replies(
    mut outgoing: mpsc::UnboundedReceiver<MessageFromAgent>,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    loop {
        let next = timeout(HEARTBEAT_INTERVAL, outgoing.recv())
            .await
            .unwrap_or(Some(MessageFromAgent::Beat));
        let Some(next) = next else { return Ok(()) };
        frame::write(&mut to, &next).await?;
    }
}

#[cfg(test)]
mod tests;
