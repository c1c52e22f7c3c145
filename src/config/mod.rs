//! Loads and validates `quorate.yaml` and the rule files.
//!
//! The configuration uses the same YAML parser and diagnostics as the rules, so all problems are reported at once. A
//! relative path starts at the folder of the file that contains it. Secrets are referenced by path (`*_file`), and
//! within this module only `check` reads them. Environment variables are not expanded.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_domain::{inventory::Cluster, rules::response::Role};
use quorate_http::{
    auth::proxy::ProxyConfig,
    server::{self_signed::SelfSigned, tls},
};
use quorate_targets::monitoring::notify::Channel;

use self::server::root::RootKeys;
use quorate_domain::rules::keys::Keys as _;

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
pub use server::{postgres::Postgres, root::ProbeScheduleConfig};

pub(crate) use values::resolve_path::{resolve_one_path, resolve_paths};

/// The validated configuration of `serve`.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the server listens. Port 0 takes a free one.
    pub listen: SocketAddr,
    /// Folders and files of the rules; default `rules/responses` and `rules/playbooks`.
    pub rules: Vec<PathBuf>,
    /// Whether the built-in responses and playbooks apply.
    pub builtin_rules: bool,
    /// Folder of the embedded store; default `data`.
    pub store: PathBuf,
    /// The shared store. If it is set, `store` is not used.
    pub postgres: Option<Postgres>,
    /// How long finished incidents and runs are kept.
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
    /// The limit on concurrently executing runs. Each run uses tools and data copies on the hosts.
    pub runs_concurrent: u32,
    /// How long a shutdown waits for runs to reach a resumable point.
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
    /// The largest body in bytes. An Alertmanager group of 10,000 alerts has about 8 MiB.
    pub max_body: u64,
    /// The total size of all bodies in flight, in bytes. Above it, the webhook returns 503 and Alertmanager retries.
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
        RootKeys::omitted().plain_settings(folder)
    }
}
