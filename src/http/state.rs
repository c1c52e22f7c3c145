//! The state that all routes share, and reads of the engine's state with a timeout.

use std::{
    collections::BTreeMap,
    fmt, io,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock},
};

use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::{
    audit::{AuditDestination, refusal_log::RefusalLog},
    auth::{
        AccessPolicy,
        identity::BrowserSettings,
        login::LoginRateLimiter,
        session::Sessions,
        webhook::{SignatureReplayCache, WebhookCredentials},
    },
    editor::RuleTools,
    error::Refusal,
    replicas::Replica,
    routes::alert_names::AlertNameTracker,
    server::{
        body_budget::BodyBudget,
        limits::RESPONSE_TIMEOUT,
        request_limits::RequestLimits,
        serve::{ClientIp, TlsProvider},
        tls::Tls,
    },
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, RunId},
        time::Time,
        tls::TlsErrorContext,
    },
    cell::Cell,
    journal::record::Record,
};
use quorate_engine::{Handle, clock::Clock, format_error_chain, state::EngineState};
use quorate_explain::PreflightCheckView;
use quorate_telemetry::{labels, metrics::Metrics};

/// The result of a reload: one line for each change, or the error.
pub type ReloadOutcome = Result<Vec<String>, String>;

/// A reload request: the channel on which its outcome is returned.
pub type ReloadRequest = oneshot::Sender<ReloadOutcome>;

/// The sending end of the reload task's queue.
pub type ReloadSender = mpsc::Sender<ReloadRequest>;

/// The HTTP server's authentication settings and size limits. A reload replaces them.
#[derive(Debug)]
pub struct Settings {
    /// The listener's TLS configuration.
    pub tls: Option<Arc<Tls>>,
    /// The credentials that webhook senders must present.
    pub sender: WebhookCredentials,
    /// The file of the audit log.
    pub audit: PathBuf,
    /// Whether the server listens on loopback only.
    pub webhook_is_local: bool,
    /// The largest webhook body, in bytes.
    pub webhook_body_max: u64,
    /// The largest size of all webhook bodies in flight together, in bytes.
    pub webhook_bodies_max: u64,
    /// The access policy for reads and commands.
    pub access: AccessPolicy,
}

/// The state that all routes share.
pub struct ApiState {
    pub(super) handle: Handle,
    pub(super) metrics: Arc<Metrics>,
    pub(super) clock: Clock,
    pub(super) settings: RwLock<Arc<Settings>>,
    browser_settings: RwLock<Arc<BrowserSettings>>,
    pub(super) sessions: OnceLock<Sessions>,
    pub(super) login_limit: LoginRateLimiter,
    replica: OnceLock<Replica>,
    rule_tools: RwLock<Option<Arc<dyn RuleTools>>>,
    /// Locked while the playbook editor's worker runs, so that only one draft is handled at a time.
    pub(super) editing: Arc<tokio::sync::Mutex<()>>,
    pub(super) reload: ReloadSender,
    /// The first error of the last reload, if it failed.
    refusal: Mutex<Option<String>>,
    /// The state of the connection to Slack, if there is one.
    chat_check: Mutex<Option<PreflightCheckView>>,
    /// Held while the metrics are rendered, which takes much memory with thousands of clusters.
    pub(super) scraping: Arc<tokio::sync::Mutex<()>>,
    pub(super) request_limits: RequestLimits,
    pub(super) body_budget: BodyBudget,
    pub(super) refusal_log: RefusalLog,
    pub(super) signatures: SignatureReplayCache,
    pub(super) alert_names: AlertNameTracker,
    pub(super) tasks: TaskTracker,
}

impl TlsProvider for ApiState {
    fn tls(&self) -> Option<Arc<Tls>> {
        self.settings().tls.clone()
    }

    /// Logs TLS protocol errors only. A health check that just connects and closes is routine.
    fn turned_away(&self, from: Option<IpAddr>, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            let client = TlsErrorContext { name: "the client", trust: "`tls.client_ca_file`" };
            let cause = client.explain(&error.to_string());
            let refusal = Refusal::Unauthorized(format!("TLS handshake failed: {cause}"));
            self.refusal_log.log("connection", None, from.map(ClientIp), &refusal);
        }
    }
}

impl ApiState {
    /// Creates the state. `store_bytes` is called at every scrape, and `reload` is the reload task's queue.
    pub fn new(
        handle: Handle,
        metrics: Arc<Metrics>,
        clock: Clock,
        settings: Settings,
        reload: ReloadSender,
        store_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    ) -> Arc<Self> {
        let api = Arc::new(Self {
            handle,
            metrics,
            clock,
            body_budget: BodyBudget::new(settings.webhook_bodies_max),
            settings: RwLock::new(Arc::new(settings)),
            browser_settings: RwLock::default(),
            sessions: OnceLock::new(),
            replica: OnceLock::new(),
            rule_tools: RwLock::default(),
            editing: Arc::default(),
            login_limit: LoginRateLimiter::default(),
            reload,
            refusal: Mutex::default(),
            chat_check: Mutex::default(),
            scraping: Arc::default(),
            request_limits: RequestLimits::default(),
            refusal_log: RefusalLog::default(),
            signatures: SignatureReplayCache::default(),
            alert_names: AlertNameTracker::default(),
            tasks: TaskTracker::new(),
        });
        let source = Arc::downgrade(&api);
        api.metrics.set_scrape(Box::new(move |to| {
            let Some(api) = source.upgrade() else { return };
            api.handle.state().scrape(to);
            to.store_bytes.set(labels!(), store_bytes());
            for (cluster, at) in api.heartbeats() {
                to.last_heartbeat_timestamp_seconds.set(labels!(cluster: cluster), at);
            }
            if let Some(replica) = api.replica() {
                replica.scrape(to);
            }
        }));
        api
    }

    /// The current settings.
    pub(super) fn settings(&self) -> Arc<Settings> {
        self.settings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn browser_settings(&self) -> Arc<BrowserSettings> {
        self.browser_settings.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the settings for browser users.
    pub fn set_browser_settings(&self, settings: BrowserSettings) {
        *self.browser_settings.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    /// Makes this server one of several replicas.
    pub fn set_replica(&self, replica: Replica) {
        self.replica.get_or_init(|| replica);
    }

    pub(super) fn replica(&self) -> Option<&Replica> {
        self.replica.get()
    }

    pub(super) fn audit_log(&self) -> AuditDestination {
        match self.replica() {
            Some(replica) => AuditDestination::Shared(replica.fleet.shared.clone()),
            None => AuditDestination::File(self.settings().audit.clone()),
        }
    }

    /// Lets browser users log in.
    pub fn enable_sessions(&self, sessions: Sessions) {
        self.sessions.get_or_init(|| sessions);
    }

    pub(super) fn rule_tools(&self) -> Result<Arc<dyn RuleTools>, Refusal> {
        let tools = self.rule_tools.read().unwrap_or_else(PoisonError::into_inner).clone();
        tools.ok_or_else(|| Refusal::Unavailable("This server has no playbook editor.".into()))
    }

    /// Sets the functions with which the playbook editor tries out drafts against the rules that were just loaded.
    pub fn set_rule_tools(&self, tools: Arc<dyn RuleTools>) {
        *self.rule_tools.write().unwrap_or_else(PoisonError::into_inner) = Some(tools);
    }

    /// The time of the last heartbeat of each cluster that has sent one since startup.
    pub fn heartbeats(&self) -> BTreeMap<ClusterName, Time> {
        self.alert_names.heartbeats(self.handle.state())
    }

    /// The first error of the last reload, if it failed.
    pub(super) fn reload_error(&self) -> Option<String> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the error of a failed reload, or clears it after a successful one.
    pub fn set_reload_error(&self, why: Option<String>) {
        *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = why;
    }

    pub(super) fn chat_check(&self) -> Option<PreflightCheckView> {
        self.chat_check.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets what `doctor` says about Slack.
    pub fn set_chat_check(&self, check: Option<PreflightCheckView>) {
        *self.chat_check.lock().unwrap_or_else(PoisonError::into_inner) = check;
    }

    /// Replaces the settings. Requests in progress keep the old ones.
    pub fn replace_settings(&self, settings: Settings) {
        self.body_budget.resize(settings.webhook_bodies_max);
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings);
    }

    /// Waits for the alert commits of clients that have disconnected. It gives up after the response timeout, so that a
    /// hung disk cannot block shutdown.
    pub async fn wait_for_pending_commits(&self) {
        self.tasks.close();
        if tokio::time::timeout(RESPONSE_TIMEOUT, self.tasks.wait()).await.is_err() {
            let deliveries = self.tasks.len();
            tracing::warn!(
                deliveries,
                "the journal is not responding at shutdown; the most recent alerts may not be stored"
            );
        }
        self.refusal_log.log_suppressed_counts();
    }

    /// Reads the engine's published state, with a timeout of [`RESPONSE_TIMEOUT`].
    pub(super) async fn read_state<T: Send + 'static>(
        &self,
        look: impl FnOnce(&EngineState) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, self.handle.read(look)).await;
        match answer {
            Ok(Some(seen)) => Ok(seen),
            Ok(None) => Err(Refusal::Unavailable("the engine has stopped".into())),
            Err(_) => Err(Refusal::Unavailable("the engine is not responding".into())),
        }
    }

    /// Like `read_state`, but on a blocking thread, so that it does not occupy an async worker. Use it for long scans,
    /// such as filling a page of a filtered list.
    pub(super) async fn read_state_blocking<T: Send + 'static>(
        &self,
        look: impl FnOnce(&EngineState) -> T + Send + 'static,
    ) -> Result<T, Refusal> {
        let state = Arc::clone(self.handle.state());
        if !self.handle.is_running() {
            return Err(Refusal::Unavailable("the engine has stopped".into()));
        }
        let looked = tokio::task::spawn_blocking(move || look(&state));
        match tokio::time::timeout(RESPONSE_TIMEOUT, looked).await {
            Ok(Ok(seen)) => Ok(seen),
            Ok(Err(_)) => Err(Refusal::Unavailable("the query panicked: a bug in quorate".into())),
            Err(_) => {
                Err(Refusal::Unavailable("the query timed out: too many entries to search".into()))
            }
        }
    }
}

impl ApiState {
    /// Returns the cell with the full details of the given incident, its runs, and the given run. The details of
    /// finished incidents and runs are read from the journal.
    pub(super) async fn load_cell_history(
        &self,
        cell: Arc<Cell>,
        incident: Option<IncidentId>,
        run: Option<RunId>,
    ) -> Result<Arc<Cell>, Refusal> {
        await_journal(self.handle.load_full_history(cell, incident, run)).await
    }

    /// Reads the records at these positions of a cluster's journal.
    pub(super) async fn load_records(
        &self,
        cluster: &ClusterName,
        positions: &[u64],
    ) -> Result<Vec<(Time, Record)>, Refusal> {
        await_journal(self.handle.load_records(cluster, positions)).await
    }
}

async fn await_journal<T, E: std::error::Error + 'static>(
    read: impl Future<Output = Result<T, E>>,
) -> Result<T, Refusal> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, read).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(error)) => Err(Refusal::Unavailable(format_error_chain(&error))),
        Err(_) => Err(Refusal::Unavailable("the journal is not responding".into())),
    }
}

impl fmt::Debug for ApiState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiState").field("settings", &self.settings()).finish_non_exhaustive()
    }
}
