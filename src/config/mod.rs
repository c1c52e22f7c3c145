//! Loads and validates `quorate.yaml` and the rule files.
//!
//! The configuration uses the same YAML parser and diagnostics as the rules, so all problems are reported at once. A
//! relative path starts at the folder of the file that contains it. Secrets are referenced by path (`*_file`), and
//! within this module only `check` reads them. Environment variables are not expanded.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_domain::{inventory::Cluster, rules::response::Role};
use quorate_http::{
    auth::proxy::ProxyConfig,
    server::{self_signed::SelfSigned, tls},
};
use quorate_targets::monitoring::notify::{Channel, DEFAULT_RUNBOOK_URL};

mod agent;
pub(crate) mod builtin;
mod check;
pub(crate) mod defaults;
pub(crate) mod draft;
pub(crate) mod files;
mod grammar;
mod inventory;
mod lints;
mod load;
mod open;
pub(crate) mod reload;
mod retained;
mod server;
mod values;

pub use agent::read_agent_limits;
pub(crate) use check::check_with_builtin_scenarios;
pub use check::{CheckResult, check_paths, check_text};
pub use files::rules_files;
pub use grammar::grammar;
pub(crate) use load::load_startup_settings;
pub use load::{Loaded, load};
pub use open::{ConfigAndRules, open, open_without_secrets};
pub(crate) use open::{open_for_serving, open_retained};
pub use reload::{
    Change, ConfigChangeKind, Reloaded, format_changes, reload, sources::WatchedConfigFiles,
};
pub(crate) use retained::RetainedConfig;
pub(crate) use server::notify::parse_runbook_url;
pub use server::postgres::Postgres;

pub(crate) use values::resolve_path::{resolve_one_path, resolve_paths};

/// The validated configuration of `serve`.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the server listens; default `127.0.0.1:9912`. Port 0 takes a free one.
    pub listen: SocketAddr,
    /// Folders and files of the rules; default `rules/responses` and `rules/playbooks`.
    pub rules: Vec<PathBuf>,
    /// Whether the built-in responses and playbooks apply.
    pub builtin_rules: bool,
    /// Folder of the embedded store; default `data`.
    pub store: PathBuf,
    /// The shared store. If it is set, `store` is not used.
    pub postgres: Option<Postgres>,
    /// How long finished incidents and runs are kept; default 90 d, at least 1 h.
    pub retention_finished: Duration,
    /// The listener's TLS files; none by default.
    pub tls: Option<tls::Files>,
    /// Set if the server issues those files itself.
    pub self_signed: Option<SelfSigned>,
    /// The settings of the alert webhook.
    pub webhook: Webhook,
    /// The API tokens; none by default.
    pub tokens: Vec<Token>,
    /// The single sign-on proxy.
    pub proxy: Option<ProxyConfig>,
    /// The origin at which people reach the web UI.
    pub external_url: Option<String>,
    /// The notification channels; none by default.
    pub notify: Vec<Channel>,
    /// Whether the channels get one page for each outage, instead of a notification for each event.
    pub pages_by_outage: bool,
    /// The Slack app.
    pub slack: Option<quorate_targets::monitoring::slack::SlackSettings>,
    /// The runbook page that notifications link to.
    pub runbook_url: String,
    /// The settings for periodic probes (`watch`).
    pub poll: ProbeScheduleConfig,
    /// The limit on concurrently executing runs; default 16, 1 to 1000. Each run uses tools and data copies on the
    /// hosts.
    pub runs_concurrent: u32,
    /// How long a shutdown waits for runs to reach a resumable point; default 30 s, at most 10 m.
    pub shutdown_grace: Duration,
    /// The files and folders that `clusters` names.
    pub cluster_files: Vec<PathBuf>,
    /// The inventory, in the order written.
    pub clusters: Vec<Arc<Cluster>>,
}

/// The settings of the webhook that receives alerts.
#[derive(Clone, Debug)]
pub struct Webhook {
    /// How alert senders authenticate.
    pub auth: WebhookAuth,
    /// Largest body in bytes; default 10 MiB, 1 KiB to 256 MiB: an Alertmanager group of 10,000
    /// alerts has about 8 MiB.
    pub max_body: u64,
    /// The total size of all bodies in flight, in bytes; 1 KiB to 4 GiB, and at least `max_body`. The default is 64
    /// MiB, or `max_body` if larger, which fits six maximum-size bodies or thousands of typical ones. Above it, the
    /// webhook returns 503 and Alertmanager retries.
    pub bodies_max: u64,
}

/// The webhook's authentication method, with the file that holds its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookAuth {
    /// No authentication: the default on loopback, or an explicit `auth: none`.
    None,
    /// A bearer token.
    Bearer(PathBuf),
    /// HTTP basic authentication, with the username and the password file.
    Basic(String, PathBuf),
    /// A client certificate signed by `tls.client_ca_file`.
    Mtls,
    /// An HMAC signature of the timestamp and the body.
    Hmac(PathBuf),
}

/// The default of `webhook.bodies_max`.
pub(crate) const DEFAULT_TOTAL_BODY_BYTES: u64 = 64 << 20;

/// A token of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The token's owner, as recorded in the journal.
    pub name: String,
    /// The role that the token grants.
    pub role: Role,
    /// The file that contains the token.
    pub file: PathBuf,
}

/// The settings for the periodic probes of all clusters, including healthy ones.
#[derive(Clone, Copy, Debug)]
pub struct ProbeScheduleConfig {
    /// The interval between probes; default 10 s, 1 s to 5 m. Loss estimates are based on the latest probe.
    pub every: Duration,
    /// The timeout of one probe; default 8 s, 1 s to 60 s. etcd's own health check takes 7 s without quorum.
    pub timeout: Duration,
    /// The limit on concurrent cluster probes; default 64, 1 to 10,000.
    pub concurrent: u32,
}

impl Config {
    /// Where the rules come from, for the log.
    pub(crate) fn rules_source(&self) -> String {
        if self.builtin_rules && self.rules.is_empty() {
            return builtin::BUILTIN_KEYWORD.to_owned();
        }
        let paths = self.rules.iter().map(|path| path.display().to_string());
        let builtin = self.builtin_rules.then(|| builtin::BUILTIN_KEYWORD.to_owned());
        let paths: Vec<_> = builtin.into_iter().chain(paths).collect();
        format!("[{}]", paths.join(", "))
    }

    /// The default configuration: a loopback address, no clusters, and paths in `folder` that need not exist.
    pub fn without_file(folder: &Path) -> Self {
        Self {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 9912)),
            rules: ["rules/responses", "rules/playbooks"].map(|path| folder.join(path)).into(),
            builtin_rules: false,
            store: folder.join("data"),
            postgres: None,
            retention_finished: Duration::from_hours(90 * 24),
            tls: None,
            self_signed: None,
            webhook: Webhook {
                auth: WebhookAuth::None,
                max_body: 10 << 20,
                bodies_max: DEFAULT_TOTAL_BODY_BYTES,
            },
            tokens: Vec::new(),
            proxy: None,
            external_url: None,
            notify: Vec::new(),
            pages_by_outage: false,
            slack: None,
            runbook_url: DEFAULT_RUNBOOK_URL.to_owned(),
            poll: ProbeScheduleConfig {
                every: Duration::from_secs(10),
                timeout: Duration::from_secs(8),
                concurrent: 64,
            },
            runs_concurrent: 16,
            shutdown_grace: Duration::from_secs(30),
            cluster_files: Vec::new(),
            clusters: Vec::new(),
        }
    }
}
