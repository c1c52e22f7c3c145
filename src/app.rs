//! The composition root: builds the server's components in order, and shuts them down.
//!
//! Startup opens the store, replays the journal into the engine, binds the listener and logs `ready`.
//!
//! Shutdown first keeps runs from starting another step. Intake stops next, so that no alert is acknowledged and then
//! left unprocessed. Then the engine waits for running actions to finish and be journaled, and closes the store. A
//! second signal ends the process at once, which is safe because the journal always holds everything needed to resume.

mod reload;
mod replica;
mod settings;
mod signals;
mod threads;

use std::{net::SocketAddr, sync::Arc};

use anyhow::Context;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::{
    net::TcpListener,
    runtime,
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::replica::process::check_shard_bindings;
pub(crate) use self::settings::notify_settings;
pub use self::{reload::Origin, settings::TargetFactory};
use self::{
    reload::{ActiveConfig, ReloadableComponents, Reloader},
    replica::process::ReplicaRole,
    settings::{
        api_settings, browser_settings, declare_metrics, engine_settings, log_access, log_rules,
    },
    signals::Signals,
};
use crate::{
    config::{self, Config, ConfigAndRules, WatchedConfigFiles, builtin},
    editor::RuleEditor,
};
use quorate_domain::{
    inventory::Cluster,
    rules::{Rules, action::Catalogue},
};
use quorate_engine::{Engine, Fatal, Handle, clock::Clock};
use quorate_http::{
    ApiState,
    auth::session::Sessions,
    routes::reload::{QUEUED_RELOADS_MAX, ReloadSender},
};
use quorate_store::{Store, embedded_exists, open_embedded};
use quorate_targets::{
    Target, cluster::target_factory, dispatch::catalogue::catalogue,
    etcd::snapshot::moved::MovedBackups, net::listener,
};
use quorate_telemetry::metrics::Metrics;

/// This program's version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The Git commit of this build, if `QUORATE_REVISION` was set at compile time.
pub const REVISION: &str = match option_env!("QUORATE_REVISION") {
    Some(revision) => revision,
    None => "unknown",
};

/// The inputs of an `App`. Tests substitute an in-memory store and their own targets.
#[derive(Debug)]
pub struct AppParts {
    /// The configuration.
    pub config: Config,
    /// Responses and playbooks.
    pub rules: Rules,
    /// The available actions.
    pub catalogue: Catalogue,
    /// The journal.
    pub store: Arc<dyn Store>,
    /// The location of the configuration and rules, for reloads.
    pub origin: Origin,
    /// The state of the configuration and rule files at load time, for detecting changes.
    pub sources: WatchedConfigFiles,
    /// Creates a cluster's target, through which it is probed and repaired.
    pub targets: TargetFactory,
    /// Each cluster with its target.
    pub clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
    /// The clock.
    pub clock: Clock,
}

impl AppParts {
    /// Opens the embedded store and creates the real targets.
    pub fn open(origin: Origin, config: Config, rules: Rules) -> anyhow::Result<Self> {
        anyhow::ensure!(
            config.postgres.is_none(),
            "`store.postgres` is only supported by `app::serve`"
        );
        let sources = WatchedConfigFiles::from_config(origin.file.as_deref(), &config);
        let is_new = !embedded_exists(&config.store);
        let store = open_embedded(&config.store, VERSION)?;
        if is_new {
            builtin::mark_new_store(&config.store)
                .with_context(|| format!("cannot write to {}", config.store.display()))?;
        }
        Ok(Self::assemble(origin, sources, config, rules, store, |_| true))
    }

    fn assemble(
        origin: Origin,
        sources: WatchedConfigFiles,
        config: Config,
        rules: Rules,
        store: Arc<dyn Store>,
        is_own: impl Fn(&Cluster) -> bool,
    ) -> Self {
        let target = target_factory();
        let clusters = config.clusters.iter().filter(|cluster| is_own(cluster));
        // Search before the first backup is taken. Copying can take long, so it does not hold up the start.
        let moved: Vec<_> = clusters.clone().filter_map(|it| MovedBackups::find(it)).collect();
        if !moved.is_empty() {
            std::thread::spawn(move || moved.iter().for_each(MovedBackups::bring_back));
        }
        let clusters = clusters.map(|cluster| (cluster.clone(), target(cluster.clone()))).collect();
        let (catalogue, clock) = (catalogue(), Clock::start());
        let targets = TargetFactory(Arc::new(target));
        Self { config, rules, catalogue, store, origin, sources, targets, clusters, clock }
    }
}

/// The runtimes on which the engine runs.
#[derive(Clone, Copy)]
struct EngineRuntimes<'t> {
    cells: &'t runtime::Handle,
    effects: &'t runtime::Handle,
    /// Runs the probes that are not urgent.
    routine: &'t runtime::Handle,
}

/// A started server.
#[derive(Debug)]
pub struct App {
    address: SocketAddr,
    handle: Handle,
    api: Arc<ApiState>,
    store: Arc<dyn Store>,
    intake: CancellationToken,
    work: CancellationToken,
    reload: ReloadSender,
    reloading: JoinHandle<()>,
    serving: JoinHandle<std::io::Result<()>>,
    working: JoinHandle<Result<(), Fatal>>,
}

impl App {
    /// Replays the journal, listens, and logs `ready`.
    pub async fn start(parts: AppParts) -> anyhow::Result<Self> {
        let here = runtime::Handle::current();
        Self::start_with(
            parts,
            EngineRuntimes { cells: &here, effects: &here, routine: &here },
            None,
        )
        .await
    }

    /// Like `start`, but runs cells and their effects on `threads`. Webhooks, intake and the API stay on the caller's
    /// runtime.
    async fn start_with(
        parts: AppParts,
        threads: EngineRuntimes<'_>,
        role: Option<ReplicaRole>,
    ) -> anyhow::Result<Self> {
        let AppParts { config, rules, catalogue, store, origin, sources, targets, clusters, clock } =
            parts;
        let metrics = Arc::new(Metrics::new(VERSION, REVISION));
        declare_metrics(&metrics, &clusters, &rules);
        metrics.config_loaded(Some(clock.now()));

        log_rules(&config, &rules);
        let rules = Arc::new(rules);
        let settings = engine_settings(&config, rules.clone(), catalogue.clone());
        let (bytes, kept, named) = (store.clone(), store.clone(), clusters.clone());
        let foreign = role.as_ref().map_or_default(|role| role.foreign_clusters(&config));
        let (counted, ticking) = (metrics.clone(), clock.clone());
        let started = Engine::start(settings, named, foreign, store, counted, ticking).await;
        let (mut engine, handle) = started.context("the journal could not be replayed")?;
        if let Some(role) = &role {
            role.guard_effects_with_lease(&handle).await?;
        }
        let (listener, sessions) = listen(&config, role.as_ref()).await?;
        let address = listener.local_addr()?;
        let api_settings = api_settings(&config, address.port())?;
        let browser = browser_settings(&config)?;
        log_access(&config, &api_settings.access);
        let (intake, work) = (CancellationToken::new(), CancellationToken::new());
        engine.set_effect_runtimes(threads.effects.clone(), threads.routine.clone());
        let working = threads.cells.spawn(engine.run(work.clone()));
        let bytes = Box::new(move || bytes.bytes());
        let (reload, asked) = mpsc::channel(QUEUED_RELOADS_MAX);
        let (counted, ticking, asking) = (metrics.clone(), clock.clone(), reload.clone());
        let api = ApiState::new(handle.clone(), counted, ticking, api_settings, asking, bytes);
        api.set_browser_settings(browser);
        api.enable_sessions(sessions);
        if let Some(role) = &role {
            api.set_replica(role.replica());
        }
        let editor = RuleEditor::open(&config, rules.clone(), catalogue.clone(), kept.clone());
        api.set_rule_tools(Arc::new(editor));
        let router = quorate_http::router(api.clone());
        let serving =
            tokio::spawn(quorate_http::serve(listener, api.clone(), router, intake.clone()));
        let (port, (channels, named)) = (address.port(), watch::channel(notify_settings(&config)));
        let lease = role.as_ref().and_then(|role| role.lease.clone());
        if role.is_none() || lease.is_some() {
            let (handle, folder) = (handle.clone(), config.store.clone());
            let notifying =
                quorate_notify::run(handle, api.clone(), metrics.clone(), named, folder, lease);
            threads.effects.spawn(intake.clone().run_until_cancelled_owned(notifying));
        }
        log_ready(&config, &rules, clusters.len(), address);
        let reach = {
            let (handle, store, api) = (handle.clone(), kept.clone(), api.clone());
            ReloadableComponents { handle, api, metrics, clock, store, port, channels }
        };
        let reloader = Reloader {
            origin,
            catalogue,
            targets,
            in_force: Arc::new(ActiveConfig { config, rules, clusters }),
            reach,
            sources: Some(sources),
            refused_at: None,
            role,
            is_changing: false,
        };
        let reloading = tokio::spawn(reloader.run(asked, intake.clone()));

        let store = kept;
        Ok(Self { address, handle, api, store, intake, work, reload, reloading, serving, working })
    }

    /// The address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The handle to the server's engine.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Requests a reload without waiting for it. The result is logged.
    pub fn reload_soon(&self) {
        if self.reload.try_send(oneshot::channel().0).is_err() {
            tracing::warn!(
                "reload request ignored: {QUEUED_RELOADS_MAX} reloads are already queued"
            );
        }
    }

    /// Shuts down gracefully, in the order that the module documentation describes.
    pub async fn stop(self) -> anyhow::Result<()> {
        let Self { handle, api, intake, work, reloading, serving, working, .. } = self;
        intake.cancel();
        handle.halt().await; // no new steps: nobody can pause a run while requests drain
        handle.state().feed.close(); // event streams would otherwise keep their connections open
        reloading.await.context("the reload task crashed")?;
        serving.await.context("the HTTP server crashed")?.context("the HTTP server failed")?;
        api.wait_for_pending_commits().await;
        work.cancel();
        working.await.context("the engine crashed")?.context("the engine failed")
    }

    /// Resolves when the engine, the reload task or the HTTP server ends unexpectedly, or the store can no longer be
    /// trusted.
    pub async fn wait_for_failure(&mut self) -> anyhow::Error {
        tokio::select! {
            error = self.store.fatal() => error.into(),
            ended = &mut self.working => match ended {
                Ok(Err(fatal)) => fatal.into(),
                Ok(Ok(())) | Err(_) => anyhow::anyhow!("the engine stopped unexpectedly"),
            },
            _ = &mut self.reloading => anyhow::anyhow!("the reload task stopped unexpectedly"),
            _ = &mut self.serving => anyhow::anyhow!("the HTTP server stopped unexpectedly"),
        }
    }
}

/// Opens the HTTP listener and the store of browser sessions. A replica reuses those of its process, so that both
/// survive a change from standby to leader.
async fn listen(
    config: &Config,
    role: Option<&ReplicaRole>,
) -> anyhow::Result<(TcpListener, Sessions)> {
    if let Some(ReplicaRole { process, .. }) = role {
        return Ok((process.listener()?, process.sessions.clone()));
    }
    let listener = listener::bind(config.listen).await?;
    Ok((listener, Sessions::open(&config.store)?))
}

fn log_ready(config: &Config, rules: &Rules, clusters: usize, address: SocketAddr) {
    if config.clusters.is_empty() {
        tracing::warn!(
            "no clusters are configured, so nothing will be repaired: add them under `clusters` in quorate.yaml"
        );
    }
    let (responses, playbooks) = (rules.responses.len(), rules.playbooks.len());
    tracing::info!(listen = %address, clusters, responses, playbooks, version = VERSION, "ready");
}

/// Raises the soft limit on open files to the hard limit.
///
/// The usual 1024 is too low for the server's connections plus those to a few hundred members. A higher limit is safe
/// because nothing here uses `select`.
pub fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    let before = limit.current;
    limit.current = limit.maximum;
    match setrlimit(Resource::Nofile, limit) {
        Ok(()) => tracing::debug!(?before, now = ?limit.current, "raised the open file limit"),
        Err(error) => tracing::warn!(%error, ?before, "failed to raise the open file limit"),
    }
}

/// Keeps SIGHUP from killing the process during startup, which takes a while with a large inventory. The effect is
/// permanent, because tokio never removes a signal handler.
pub fn survive_hangups() -> std::io::Result<()> {
    let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async { signal(SignalKind::hangup()).map(drop) })
}

/// Loads the configuration to serve. A replica that has restarted itself keeps the configuration that was in effect
/// before, even if the files have changed since.
pub(crate) fn load_config(origin: &Origin) -> ConfigAndRules {
    let (file, catalogue) = (origin.file.as_deref(), catalogue());
    match file.zip(replica::restart::retained_config()) {
        Some((file, retained)) => reload::load_retained_config(file, retained, &catalogue),
        None => config::open_for_serving(file, &origin.folder, &catalogue, |_| true),
    }
}

/// Serves until SIGTERM or SIGINT. SIGHUP reloads.
///
/// Effects have their own runtime. Thousands of probes keep it busy with handshakes, and on a shared runtime each
/// webhook or decision would queue behind them several times. Routine probes are limited to half of the processors,
/// because a large inventory would otherwise use them all.
pub fn serve(origin: Origin, config: Config, rules: Rules) -> anyhow::Result<()> {
    let (intake, effects) = (
        threads::named_runtime_builder("intake").build()?,
        threads::named_runtime_builder("effects").build()?,
    );
    let cells = threads::named_runtime_builder("cells").worker_threads(1).build()?;
    let routine = threads::runtime_on_half_cpus("routine")?;
    let threads = EngineRuntimes {
        cells: cells.handle(),
        effects: effects.handle(),
        routine: routine.handle(),
    };
    let result = intake.block_on(serve_until_stopped(origin, config, rules, threads));
    // Do not wait for threads that may be blocked on a hung disk.
    cells.shutdown_background();
    effects.shutdown_background();
    routine.shutdown_background();
    intake.shutdown_background();
    result
}

async fn serve_until_stopped(
    origin: Origin,
    config: Config,
    rules: Rules,
    threads: EngineRuntimes<'_>,
) -> anyhow::Result<()> {
    // Install the handlers first, so that a signal during startup is not lost.
    let mut signals = Signals::listen()?;
    if let Some(postgres) = config.postgres.clone() {
        return replica::serve(origin, (config, rules), postgres, threads, &mut signals).await;
    }
    let start = async {
        let parts = tokio::task::spawn_blocking(|| AppParts::open(origin, config, rules)).await??;
        App::start_with(parts, threads, None).await
    };
    // Startup can block on a hung disk. Aborting it is safe, because no alert has been acknowledged yet.
    let mut app = tokio::select! {
        app = start => app?,
        () = signals.stop_requested() => return Ok(()),
    };
    signals.serve_until(&mut app, std::future::pending::<()>()).await?;
    signals.shut_down_app(app).await
}
