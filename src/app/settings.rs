//! Derives each component's settings from the configuration, at startup and on every reload.

use std::{env, fmt, sync::Arc, time::Duration};

use rustix::process::{Resource, getrlimit};

use crate::config::{self, Config, Token as TokenFile, WebhookAuth};
use quorate_domain::{
    base::time::{Time, parse_duration},
    inventory::{Cluster, Member},
    rules::{Rules, action::Catalogue},
};
use quorate_engine::Settings;
use quorate_http::{
    auth::{
        AccessPolicy, Token, identity::BrowserSettings, local_token::LocalToken, proxy::Proxy,
        secret::Secret, webhook::WebhookCredentials,
    },
    server::tls::{Tls, TlsError},
};
use quorate_notify::NotifySettings;
use quorate_targets::Target;
use quorate_targets::monitoring::notify::Destinations;
use quorate_telemetry::metrics::Metrics;

/// A factory for a cluster's target, through which it is probed and repaired.
#[derive(Clone)]
pub struct TargetFactory(pub Arc<dyn Fn(Arc<Cluster>) -> Arc<dyn Target> + Send + Sync>);

impl fmt::Debug for TargetFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Targets").finish_non_exhaustive()
    }
}

/// The file descriptors that one pending probe of a cluster holds: about four connections to each of three members,
/// plus a few others.
const FILES_PER_PROBE: u64 = 16;

/// How many probes may wait for unresponsive systems at once. Together they use at most half of the open file limit.
fn max_waiting_probes() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 2 / FILES_PER_PROBE).unwrap_or(usize::MAX)
}

/// Replaces `retention.finished` in `benches/run soak`, which needs many sweeps within an hour. The configuration does
/// not allow less than an hour, because guards and notifications read recently finished runs.
const BENCHMARK_RETENTION_ENV_VAR: &str = "QUORATE_BENCH_RETENTION";

fn benchmark_retention() -> Option<Duration> {
    if !cfg!(feature = "bench-retention") {
        return None;
    }
    let text = env::var(BENCHMARK_RETENTION_ENV_VAR).ok()?;
    let retention = parse_duration(&text).ok()?;
    tracing::warn!(
        "{BENCHMARK_RETENTION_ENV_VAR} sets the retention to {text}; this is unsafe outside benchmarks"
    );
    Some(retention)
}

pub(super) fn declare_metrics(
    metrics: &Metrics,
    clusters: &[(Arc<Cluster>, Arc<dyn Target>)],
    rules: &Rules,
) {
    let clusters: Vec<_> =
        clusters.iter().map(|(it, _)| (it.name.clone(), it.has_etcd())).collect();
    metrics.declare(&clusters, rules.ladders());
}

pub(super) fn engine_settings(
    config: &Config,
    rules: Arc<Rules>,
    catalogue: Catalogue,
) -> Settings {
    Settings {
        rules,
        catalogue,
        look_every: config.poll.every,
        // Routine probes and probes of clusters with an open incident or run each get this many slots, so together they
        // use at most a quarter of the open file limit. Probes that wait for unresponsive systems may use another half,
        // and connections that are kept between probes an eighth.
        looks_concurrent: (config.poll.concurrent as usize).min(max_waiting_probes() / 4),
        looks_waiting: max_waiting_probes(),
        runs_concurrent: config.runs_concurrent as usize,
        retention: benchmark_retention().unwrap_or(config.retention_finished),
        store_on_target: config.postgres.is_none() && is_store_in_member_data(config),
        shutdown_grace: config.shutdown_grace,
    }
}

pub(super) fn api_settings(config: &Config, port: u16) -> anyhow::Result<quorate_http::Settings> {
    let sender = match &config.webhook.auth {
        WebhookAuth::None => WebhookCredentials::Anybody,
        WebhookAuth::Bearer(file) => WebhookCredentials::Bearer(Secret::open(file)?),
        WebhookAuth::Basic(user, file) => {
            WebhookCredentials::Basic(user.clone(), Secret::open(file)?)
        }
        WebhookAuth::Mtls => WebhookCredentials::Certified,
        WebhookAuth::Hmac(file) => WebhookCredentials::Signed(Secret::open(file)?),
    };
    let access = access_policy(config, port)?;
    warn_of_shared_secrets(&sender, &access);
    Ok(quorate_http::Settings {
        tls: open_tls(config)?.map(Arc::new),
        sender,
        audit: config.store.join(quorate_http::audit::FILE),
        webhook_is_local: config.listen.ip().is_loopback(),
        webhook_body_max: config.webhook.max_body,
        webhook_bodies_max: config.webhook.bodies_max,
        access,
    })
}

/// Adds a name to `tls.self_signed.names`, so that a pod can list its node's address.
const TLS_NAME_ENV_VAR: &str = "QUORATE_TLS_NAME";

/// Issues or renews the listener's certificate, if it is self-signed and that is due.
pub(super) fn renew_own_certificate(config: &Config) -> Result<(), TlsError> {
    let Some(mut own) = config.self_signed.clone() else { return Ok(()) };
    own.names.extend(env::var(TLS_NAME_ENV_VAR).ok().filter(|name| !name.is_empty()));
    own.issue_if_due(Time(jiff::Timestamp::now().as_millisecond()))
}

fn open_tls(config: &Config) -> Result<Option<Tls>, TlsError> {
    let Some(files) = config.tls.clone() else { return Ok(None) };
    if config.self_signed.is_none() {
        return Tls::open(files).map(Some);
    }
    // A failed renewal, as on a full disk, must not keep the server from starting with its present certificate.
    let renewed = renew_own_certificate(config);
    Tls::open(files).map(|tls| Some(tls.optional())).map_err(|error| renewed.err().unwrap_or(error))
}

pub(super) fn browser_settings(config: &Config) -> anyhow::Result<BrowserSettings> {
    let proxy = config.proxy.clone().map(Proxy::open).transpose()?;
    Ok(BrowserSettings { origin: config.external_url.clone(), proxy })
}

/// Warns if two credentials share a secret, because its holder can then authenticate as either.
fn warn_of_shared_secrets(sender: &WebhookCredentials, access: &AccessPolicy) {
    let AccessPolicy::Tokens(tokens) = access else { return };
    let mut all: Vec<_> = tokens.iter().map(|token| (token.name.as_str(), &token.secret)).collect();
    if let WebhookCredentials::Bearer(secret)
    | WebhookCredentials::Basic(_, secret)
    | WebhookCredentials::Signed(secret) = sender
    {
        all.push(("the webhook", secret));
    }
    for (at, (one, secret)) in all.iter().enumerate() {
        for (other, _) in all[..at].iter().filter(|(_, other)| other.shares_secret_with(secret)) {
            tracing::warn!(
                "{other} and {one} have the same secret, so each can act as the other: use separate secrets"
            );
        }
    }
}

pub(super) fn log_rules(config: &Config, rules: &Rules) {
    let (responses, playbooks) = (rules.responses.len(), rules.playbooks.len());
    tracing::info!(source = config.rules_source(), responses, playbooks, "rules loaded");
    if responses == 0 && !config.clusters.is_empty() {
        tracing::warn!(
            "no response is loaded, so no alert will lead to a repair: set `rules: builtin`, or list your own under `rules`"
        );
    }
}

pub(super) fn log_access(config: &Config, access: &AccessPolicy) {
    let has_secrets = !config.tokens.is_empty()
        || config.proxy.is_some()
        || matches!(config.webhook.auth, WebhookAuth::Bearer(_) | WebhookAuth::Basic(..));
    if has_secrets && config.tls.is_none() && !config.listen.ip().is_loopback() {
        tracing::warn!(
            "`tls` is not configured: tokens and passwords are sent in plain text unless a proxy or the network \
             encrypts them"
        );
    }
    match access {
        AccessPolicy::Local(token) if config.proxy.is_some() => {
            tracing::info!(file = %token.path().display(),
            "no api.tokens configured: requests that do not come through the proxy require the token in this file");
        }
        AccessPolicy::Local(token) => tracing::info!(file = %token.path().display(),
            "no api.tokens configured: every local user can read the status; changes and step output require the token in this file"),
        AccessPolicy::Tokens(tokens) if tokens.is_empty() && config.proxy.is_none() => {
            tracing::warn!(
                "no api.tokens configured: nobody can use the API, because a non-loopback address requires tokens"
            );
        }
        AccessPolicy::Tokens(_) => {}
    }
}

/// Builds the API's access policy. A single server on loopback without tokens lets anyone read, and requires the local
/// token for commands.
fn access_policy(config: &Config, port: u16) -> anyhow::Result<AccessPolicy> {
    if config.tokens.is_empty() && config.listen.ip().is_loopback() && config.postgres.is_none() {
        return Ok(AccessPolicy::Local(LocalToken::open(&config.store, port)?));
    }
    let token = |file: &TokenFile| {
        let secret = Secret::open(&file.file)?;
        anyhow::Ok(Token { name: file.name.clone(), role: file.role, secret })
    };
    Ok(AccessPolicy::Tokens(config.tokens.iter().map(token).collect::<Result<_, _>>()?))
}

/// Whether the store is inside a member's data directory, which a repair would move aside. Resolving the store's path
/// cannot hang, because the store has already been opened.
fn is_store_in_member_data(config: &Config) -> bool {
    let store = config::resolve_one_path(&config.store);
    let members = config.clusters.iter().flat_map(|cluster| &cluster.etcd.members);
    config::resolve_paths(members.flat_map(Member::dirs)).iter().any(|dir| store.starts_with(dir))
}

pub(crate) fn notify_settings(config: &Config) -> NotifySettings {
    NotifySettings {
        channels: config.notify.clone(),
        destinations: Destinations::read(&config.notify, config.slack.is_some()),
        pages_by_outage: config.pages_by_outage,
        slack: config.slack.clone(),
        runbook_url: config.runbook_url.clone(),
        external_url: config.external_url.clone(),
    }
}
