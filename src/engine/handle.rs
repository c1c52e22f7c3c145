//! The handle through which the HTTP server uses the engine.

use std::sync::Arc;

use tokio::sync::{Mutex, mpsc, oneshot};

pub use super::alerts::{Receipt, SubmitAlertsError};
use super::{
    alerts::IntakeHandle,
    commands::{CommandError, CommandReply, OperatorCommand, cluster_of},
    shell::event::EngineEvent,
    state::EngineState,
};
use quorate_domain::{alert::Incoming, base::id::ClusterName, etcd::backups::BackupListing};
use quorate_store::Store;

/// The capacity of the main loop's event queue. It exceeds what effects and operators can have in flight, so a full
/// queue means that the loop hangs. Senders then wait.
pub const EVENT_QUEUE_CAPACITY: usize = 4096;
/// The capacity of the queue from the intake to the cells. When it is full, the intake waits and then refuses
/// deliveries.
pub const ALERT_QUEUE_CAPACITY: usize = 1024;

/// A cheaply cloned handle for sending alerts and commands to the engine, and for reading its state.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) events: mpsc::Sender<EngineEvent>,
    /// Used to load the clusters that a reload adds, and finished incidents and runs.
    pub(super) store: Arc<dyn Store>,
    /// Allows only one reload at a time.
    pub(super) reloading: Arc<Mutex<()>>,
    intake: IntakeHandle,
    state: Arc<EngineState>,
}

impl Handle {
    pub(super) fn new(
        events: mpsc::Sender<EngineEvent>,
        intake: IntakeHandle,
        state: Arc<EngineState>,
        store: Arc<dyn Store>,
    ) -> Self {
        Self { events, store, reloading: Arc::default(), intake, state }
    }

    /// Submits alerts, and returns once all changes are durable.
    pub async fn submit_alerts(&self, alerts: Vec<Incoming>) -> Result<Receipt, SubmitAlertsError> {
        self.intake.submit_alerts(alerts).await
    }

    /// Probes a cluster from every source and waits for the results. Returns immediately for an unknown cluster.
    pub async fn probe_now(&self, cluster: ClusterName) {
        drop(self.command(OperatorCommand::Probe(cluster)).await);
    }

    /// Lists a cluster's backups from their places. `None` for an unknown cluster, or if the engine has stopped.
    pub async fn list_backups(&self, cluster: ClusterName) -> Option<Vec<BackupListing>> {
        let (reply, target) = oneshot::channel();
        self.events.send(EngineEvent::Target(cluster, reply)).await.ok()?;
        Some(target.await.ok()?.list_backups().await)
    }

    /// Reads the published state without involving the main loop. Returns `None` if the engine has stopped.
    #[expect(clippy::unused_async, reason = "many replicas will have to ask for what is elsewhere")]
    pub async fn read<T>(&self, look: impl FnOnce(&EngineState) -> T) -> Option<T> {
        self.is_running().then(|| look(&self.state))
    }

    /// Whether the store is healthy, so that new alerts and commands can be expected to become durable.
    pub fn is_store_healthy(&self) -> bool {
        self.state.is_journal_healthy()
    }

    /// The published state.
    pub fn state(&self) -> &Arc<EngineState> {
        &self.state
    }

    /// Whether the engine's main loop is still running.
    pub fn is_running(&self) -> bool {
        !self.events.is_closed()
    }

    /// Prevents all runs from taking another step until the next startup.
    pub async fn halt(&self) {
        self.events.send(EngineEvent::Halt).await.ok();
    }

    /// Executes an operator command and waits for its reply.
    pub async fn command(&self, order: OperatorCommand) -> Result<CommandReply, CommandError> {
        let cluster = cluster_of(&order, &self.state)?;
        let (reply, answer) = oneshot::channel();
        let event = EngineEvent::Order(cluster, order, reply);
        self.events.send(event).await.map_err(|_| CommandError::Stopped)?;
        answer.await.unwrap_or(Err(CommandError::Unanswered))
    }
}
