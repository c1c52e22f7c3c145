//! Reloads the configuration, inventory and rules while the server runs.
//!
//! A reload is triggered by SIGHUP, by `POST /-/reload` or by a change to the files. It is atomic: any error leaves the
//! current configuration in effect. A single task performs all reloads, so they never overlap.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    replica::process::ReplicaRole,
    settings::{
        TargetFactory, api_settings, browser_settings, declare_metrics, engine_settings,
        renew_own_certificate,
    },
};
use crate::{
    config::{
        self, Change, CheckResult, Config, ConfigAndRules, ConfigChangeKind, Reloaded,
        RetainedConfig, WatchedConfigFiles,
    },
    editor::RuleEditor,
};
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    inventory::Cluster,
    rules::{Rules, action::Catalogue, diagnostic::Severity},
};
use quorate_engine::{Handle, clock::Clock, format_error_chain};
use quorate_http::{
    ApiState,
    auth::identity::BrowserSettings,
    routes::reload::{ReloadOutcome, ReloadRequest},
};
use quorate_store::Store;
use quorate_targets::{Target, net::expiry};
use quorate_telemetry::metrics::Metrics;

/// The interval at which the files are polled, with one `stat` each.
///
/// A change is applied once two consecutive polls agree, because a half-written file may be valid but lack clusters. It
/// therefore takes effect after 5 to 10 s.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The delay before a failed reload is retried.
const RETRY_DELAY: Duration = Duration::from_mins(1);

/// The maximum number of problems listed in the log and the HTTP response. `quorate check` lists them all.
const PROBLEMS_MAX: usize = 20;

/// Where the configuration is read from.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The configuration file. Without one, the defaults apply.
    pub file: Option<PathBuf>,
    /// The directory in which rules are found if there is no configuration file.
    pub folder: PathBuf,
}

/// The configuration, rules and targets currently in effect.
#[derive(Debug)]
pub(super) struct ActiveConfig {
    pub(super) config: Config,
    pub(super) rules: Arc<Rules>,
    pub(super) clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
}

/// The components that a reload updates.
#[derive(Debug)]
pub(super) struct ReloadableComponents {
    pub(super) handle: Handle,
    pub(super) api: Arc<ApiState>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) clock: Clock,
    pub(super) store: Arc<dyn Store>,
    /// The port that the server listens on.
    pub(super) port: u16,
    pub(super) channels: watch::Sender<quorate_notify::NotifySettings>,
}

/// The task that performs reloads.
#[derive(Debug)]
pub(super) struct Reloader {
    pub(super) origin: Origin,
    pub(super) catalogue: Catalogue,
    pub(super) targets: TargetFactory,
    pub(super) in_force: Arc<ActiveConfig>,
    pub(super) reach: ReloadableComponents,
    pub(super) role: Option<ReplicaRole>,
    /// The watched files. `None` while a blocking task is polling them.
    pub(super) sources: Option<WatchedConfigFiles>,
    /// Whether the last poll found a change.
    pub(super) is_changing: bool,
    /// When the last reload failed, if it did.
    pub(super) refused_at: Option<Instant>,
}

/// A validated configuration that is ready to be applied.
struct PreparedReload {
    config: Config,
    settings: quorate_engine::Settings,
    /// The new set of files to watch, if it has changed.
    sources: Option<WatchedConfigFiles>,
    api: quorate_http::Settings,
    browser: BrowserSettings,
    editor: RuleEditor,
    lines: Vec<String>,
    warnings: Vec<String>,
    /// Clusters whose entry is new or different.
    changed: BTreeSet<String>,
}

/// A failed reload: its error messages, and additional files to watch for a fix.
struct RejectedReload {
    lines: Vec<String>,
    paths: Vec<PathBuf>,
}

impl Reloader {
    /// Reloads on request or when the files change, until cancelled.
    pub(super) async fn run(
        mut self,
        mut asked: mpsc::Receiver<ReloadRequest>,
        cancel: CancellationToken,
    ) {
        let mut looks = tokio::time::interval(FILE_POLL_INTERVAL);
        looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut warned, mut renewal_error) = (None, None);
        let work = async {
            loop {
                tokio::select! {
                    Some(asked) = asked.recv() => {
                        let outcome = self.reload().await;
                        asked.send(outcome).unwrap_or_default(); // the requester may have gone
                    }
                    _ = looks.tick() => {
                        self.poll_files().await;
                        self.renew_certificate(&mut renewal_error).await;
                        self.warn_if_certificate_expiring(&mut warned).await;
                    }
                }
            }
        };
        cancel.run_until_cancelled(work).await;
    }

    /// Renews a self-signed certificate when that is due. `last_error` keeps a lasting failure from being logged again.
    async fn renew_certificate(&self, last_error: &mut Option<String>) {
        if self.in_force.config.self_signed.is_none() {
            return;
        }
        let in_force = self.in_force.clone();
        let renewed = spawn_blocking(move || renew_own_certificate(&in_force.config)).await;
        let error = renewed.ok().and_then(Result::err).map(|error| error.to_string());
        if error.is_some() && error != *last_error {
            tracing::error!(error, "cannot renew the listener's certificate; retrying");
        }
        *last_error = error;
    }

    /// Warns daily while the listener's certificate is expired or about to expire. It is checked on a timer, because it
    /// is renewed in place and no reload need happen before it expires.
    ///
    /// `warned` holds the expiry that was last reported, and the time of the next warning.
    async fn warn_if_certificate_expiring(&self, warned: &mut Option<(Time, Time)>) {
        let Some(path) = self.in_force.config.tls.as_ref().map(|tls| tls.cert.clone()) else {
            return;
        };
        let (file, now) = (path.display().to_string(), self.reach.clock.now());
        let read = spawn_blocking(move || expiry::first_certificate_in_file(&path, ""))
            .await
            .ok()
            .flatten();
        if let Some(until) = read.filter(|one| one.is_renewal_overdue(now)).map(|one| one.until)
            && warned.is_none_or(|(end, again)| end != until || again <= now)
        {
            let tomorrow = now.after(Duration::from_hours(24));
            *warned = Some((until, if until > now { tomorrow.min(until) } else { tomorrow }));
            if until <= now {
                tracing::error!(file, %until,
                    "the listener's certificate has expired: no alerts can be delivered until it is renewed");
            } else {
                tracing::warn!(file, %until,
                    "the listener's certificate expires soon: renew it, or alert delivery will fail");
            }
        }
    }

    async fn poll_files(&mut self) {
        if self.have_files_changed().await {
            self.is_changing = true;
        } else if self.is_changing {
            tracing::info!("configuration files changed");
            drop(self.reload().await);
        } else if self.refused_at.is_some_and(|at| at.elapsed() >= RETRY_DELAY) {
            // Retry the failed reload although no watched file has changed. Its cause may have been fixed in a file
            // that is not watched, such as a secret.
            drop(self.reload().await);
        }
    }

    /// Whether the files have changed since the last call.
    async fn have_files_changed(&mut self) -> bool {
        self.with_sources(WatchedConfigFiles::is_changed).await.unwrap_or_default()
    }

    /// Runs `work` on the state of the watched configuration files. It uses a blocking thread, because there may be
    /// many files, or the disk may hang.
    async fn with_sources<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut WatchedConfigFiles) -> T + Send + 'static,
    ) -> Option<T> {
        let (file, in_force) = (self.origin.file.clone(), self.in_force.clone());
        let begin = move || WatchedConfigFiles::from_config(file.as_deref(), &in_force.config);
        with_sources_blocking(&mut self.sources, begin, work).await
    }

    async fn reload(&mut self) -> ReloadOutcome {
        // Record the files' current state, so that the next poll reports only changes made from here on.
        self.have_files_changed().await;
        self.is_changing = false;
        let taken = self.load_and_apply().await;
        self.refused_at = taken.is_err().then(Instant::now);
        match taken {
            Ok(lines) => {
                let at = self.reach.clock.now();
                self.reach.metrics.config_loaded(Some(at));
                self.reach.api.set_reload_error(None);
                for line in &lines {
                    tracing::info!("reload: {line}");
                }
                tracing::info!(changes = lines.len(), "the configuration was reloaded");
                Ok(lines)
            }
            Err(RejectedReload { lines, paths }) => {
                self.reach.metrics.config_loaded(None);
                self.reach.api.set_reload_error(lines.first().cloned());
                for line in &lines {
                    tracing::error!("reload: {line}");
                }
                tracing::error!("reload failed; the previous configuration stays in effect");
                self.with_sources(|sources| sources.poll_also(paths)).await;
                Err(lines.join("\n"))
            }
        }
    }

    async fn load_and_apply(&mut self) -> Result<Vec<String>, RejectedReload> {
        let (origin, catalogue) = (self.origin.clone(), self.catalogue.clone());
        let (in_force, port) = (self.in_force.clone(), self.reach.port);
        let store = self.reach.store.clone();
        let ready =
            spawn_blocking(move || prepare_reload(&origin, &catalogue, &in_force, port, store))
                .await;
        let ready = ready.map_err(|_| {
            rejection_with_message(
                "loading the configuration panicked; this is a bug in quorate".into(),
            )
        })?;
        let PreparedReload {
            config,
            settings,
            sources,
            api,
            browser,
            editor,
            lines,
            warnings,
            changed,
        } = ready?;
        for warning in &warnings {
            tracing::warn!("reload: {warning}");
        }
        if let Some(role) = &self.role {
            role.bind_clusters_to_shard(&config)
                .await
                .map_err(|error| rejection_with_message(error.to_string()))?;
        }
        let foreign = self.role.as_ref().map_or_default(|role| role.foreign_clusters(&config));
        let clusters = self.clusters_with_targets(&config, &changed);
        let rules = settings.rules.clone();
        let reload = quorate_engine::EngineReload { settings, clusters: clusters.clone() };
        let taken = self.reach.handle.reload(reload, foreign).await;
        taken.map_err(|error| rejection_with_message(format_error_chain(&error)))?;
        if let Some(role) = &self.role {
            role.process.clone().publish_reloaded_config(config.clone(), rules.clone()).await;
        }
        self.reach.api.replace_settings(api);
        self.reach.api.set_browser_settings(browser);
        self.reach.api.set_rule_tools(Arc::new(editor));
        self.reach.channels.send_replace(super::settings::notify_settings(&config));
        declare_metrics(&self.reach.metrics, &clusters, &rules);
        if let Some(sources) = sources {
            self.sources = Some(sources);
            self.is_changing = true; // reload again: the files were read before they were watched
        } else {
            self.with_sources(|sources| sources.poll_also(Vec::new())).await;
        }
        self.in_force = Arc::new(ActiveConfig { config, rules, clusters });
        Ok(lines)
    }

    /// Pairs each cluster with its target. A cluster whose entry is unchanged keeps its existing target.
    fn clusters_with_targets(
        &self,
        config: &Config,
        changed: &BTreeSet<String>,
    ) -> Vec<(Arc<Cluster>, Arc<dyn Target>)> {
        let same =
            self.in_force.clusters.iter().filter(|(c, _)| !changed.contains(c.name.as_str()));
        let same: BTreeMap<&ClusterName, _> = same.map(|both| (&both.0.name, both)).collect();
        let both = |cluster: &Arc<Cluster>| match same.get(&cluster.name) {
            Some(both) => (*both).clone(),
            None => (cluster.clone(), (self.targets.0)(cluster.clone())),
        };
        config
            .clusters
            .iter()
            .filter(|cluster| self.role.as_ref().is_none_or(|role| role.owns(cluster)))
            .map(both)
            .collect()
    }
}

/// Runs `work` on `sources` in a blocking task. A panic is logged, and the next call recreates the sources with
/// `begin`, so that watching never stops.
async fn with_sources_blocking<S: Send + 'static, T: Send + 'static>(
    sources: &mut Option<S>,
    begin: impl FnOnce() -> S + Send + 'static,
    work: impl FnOnce(&mut S) -> T + Send + 'static,
) -> Option<T> {
    let known = sources.take();
    let done = spawn_blocking(move || {
        let mut sources = known.unwrap_or_else(begin);
        let done = work(&mut sources);
        (sources, done)
    });
    let Ok((looked_at, done)) = done.await else {
        tracing::error!(
            "checking the configuration files for changes panicked; this is a bug in quorate"
        );
        return None;
    };
    *sources = Some(looked_at);
    Some(done)
}

/// Reads and validates the configuration and rules without applying them.
fn prepare_reload(
    origin: &Origin,
    catalogue: &Catalogue,
    in_force: &ActiveConfig,
    port: u16,
    store: Arc<dyn Store>,
) -> Result<PreparedReload, RejectedReload> {
    let old = (&in_force.config, in_force.rules.as_ref());
    let reloaded = config::reload(origin.file.as_deref(), &origin.folder, catalogue, old);
    let reloaded = reloaded.map_err(|checked| rejection_from_diagnostics(&checked))?;
    let Reloaded { mut config, rules, changes, warnings } = reloaded;
    let mut lines = config::format_changes(&changes);
    lines.extend(pin_restart_only_settings(&mut config, &in_force.config)?);
    let api = api_settings(&config, port)
        .map_err(|error| rejection_with_message(format!("{error:#}")))?;
    let browser =
        browser_settings(&config).map_err(|error| rejection_with_message(format!("{error:#}")))?;
    let changed = changes.into_iter().filter_map(|change| match change {
        Change::Cluster(name, ConfigChangeKind::Added | ConfigChangeKind::Changed(_)) => Some(name),
        _ => None,
    });
    let changed = changed.collect();
    let warnings = warnings.iter().take(PROBLEMS_MAX).map(ToString::to_string).collect();
    let are_same = (&config.rules, &config.cluster_files) == (&old.0.rules, &old.0.cluster_files);
    let sources =
        (!are_same).then(|| WatchedConfigFiles::from_config(origin.file.as_deref(), &config));
    let settings = engine_settings(&config, Arc::new(rules), catalogue.clone());
    let editor = RuleEditor::open(&config, settings.rules.clone(), catalogue.clone(), store);
    Ok(PreparedReload { config, settings, sources, api, browser, editor, lines, warnings, changed })
}

/// Keeps the current values of the settings that only a restart can change. Returns a message if further changes are
/// deferred with them.
///
/// If `listen` changed, the access settings are deferred too. They were validated for the new address, and on the old
/// one they could admit everyone.
fn pin_restart_only_settings(
    config: &mut Config,
    in_force: &Config,
) -> Result<Option<String>, RejectedReload> {
    if config.postgres.is_none() && in_force.postgres.is_some() {
        // The running replica would keep using PostgreSQL, but without that section the new configuration was not
        // validated for use with replicas.
        return Err(rejection_with_message("removing `store.postgres` requires a restart".into()));
    }
    config.store.clone_from(&in_force.store);
    let latest = config.postgres.take().and_then(|postgres| postgres.retained);
    config.postgres.clone_from(&in_force.postgres);
    let retained = config.postgres.as_mut().and_then(|postgres| postgres.retained.as_mut());
    if let Some((retained, mut latest)) = retained.zip(latest) {
        Arc::make_mut(&mut latest).first.clone_from(&retained.first);
        *retained = latest;
    }
    if config.listen == in_force.listen {
        return Ok(None);
    }
    config.listen = in_force.listen;
    config.tls.clone_from(&in_force.tls);
    config.self_signed.clone_from(&in_force.self_signed);
    config.webhook.auth.clone_from(&in_force.webhook.auth);
    // The old `tls` settings stay in effect until the restart, and their client CA may be the one that signs the
    // certificates of alert senders. If `api.proxy` switched to mTLS now, those senders could authenticate as the
    // proxy.
    let uses_mtls =
        |config: &Config| config.proxy.as_ref().is_some_and(|proxy| proxy.secret_file.is_none());
    if uses_mtls(config) && !uses_mtls(in_force) {
        return Err(rejection_with_message(
            "changing `listen` together with `api.proxy.auth: mtls` requires a restart".into(),
        ));
    }
    // Revoked tokens stop working now. New tokens wait for the restart, unless the highest role would otherwise have no
    // token left.
    let is_old = |token: &config::Token| in_force.tokens.contains(token);
    let left = config.tokens.iter().filter(|token| is_old(token)).map(|token| token.role).max();
    let is_exchanged = left < in_force.tokens.iter().map(|token| token.role).max();
    if is_exchanged && config.tokens.is_empty() && config.listen.ip().is_loopback() {
        return Err(rejection_with_message("changing `listen` requires a restart, and removing all API tokens before then would give \
            every local user read access; restart quorate".into()));
    }
    config.tokens.retain(|token| is_exchanged || is_old(token));
    let waiting =
        if is_exchanged { "tls and webhook.auth" } else { "tls, webhook.auth and new api.tokens" };
    Ok(Some(format!(
        "changes to {waiting} take effect at the next restart, together with the new `listen`"
    )))
}

/// Loads the configuration that was in effect before a replica restarted itself.
pub(super) fn load_retained_config(
    file: &Path,
    retained: RetainedConfig,
    catalogue: &Catalogue,
) -> ConfigAndRules {
    let mut opened = config::open_retained(file, &retained, catalogue);
    let first = config::load_startup_settings(file, &retained);
    if let Some(((config, _), mut first)) = opened.valid.as_mut().zip(first) {
        if let Some(postgres) = &mut first.postgres {
            postgres.retained = Some(Arc::new(retained));
        }
        if pin_restart_only_settings(config, &first).is_err() {
            tracing::warn!(
                "the changes that waited for a restart are partly in effect: restart quorate"
            );
        }
    }
    opened
}

fn rejection_with_message(line: String) -> RejectedReload {
    RejectedReload { lines: vec![line], paths: Vec::new() }
}

fn rejection_from_diagnostics(checked: &CheckResult) -> RejectedReload {
    let errors = checked.found.iter().filter(|one| one.severity == Severity::Error);
    let mut lines: Vec<String> = errors.take(PROBLEMS_MAX).map(ToString::to_string).collect();
    let all = checked.count(Severity::Error);
    if all > lines.len() {
        lines.push(format!(
            "and {} more; run `quorate check` to list all errors",
            all - lines.len()
        ));
    }
    RejectedReload { lines, paths: checked.paths() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_watching_survives_a_panic() {
        let mut sources = Some(7);
        let broken = with_sources_blocking(
            &mut sources,
            || 0,
            |_: &mut i32| -> i32 { panic!("for the test") },
        );
        assert_eq!(broken.await, None);
        let next = with_sources_blocking(&mut sources, || 1, |begun| *begun + 1);
        assert_eq!(next.await, Some(2), "from the beginning");
    }
}
