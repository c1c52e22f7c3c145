//! Reads the top level of `quorate.yaml`, other than the clusters.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    api::{self, ApiKeys},
    listener::{self, SelfSignedChoice, TlsKeys, WebhookKeys},
    notify::{self, NotifyKeys},
    postgres::{self, PostgresKeys},
};
use crate::config::{
    Config, Webhook, WebhookAuth, builtin,
    values::{
        field::{normalize_path, read_control_target, read_path},
        forms::{LISTEN_ADDRESS, PATH, URL},
    },
};
use quorate_domain::{
    base::time::DURATION_MAX,
    rules::{
        codes,
        form::ValueSchema,
        keys::{key_of, keys},
        yaml::{
            Node,
            read::{DiagnosticSink, list, suggest},
        },
    },
};
use quorate_targets::monitoring::notify::DEFAULT_RUNBOOK_URL;

keys! {
    pub(in crate::config) struct RootKeys<'n> {
        /// The address on which the server listens. `localhost:PORT` means 127.0.0.1, and `:PORT` means 0.0.0.0. On a
        /// non-loopback address, the webhook requires `auth` and the API requires tokens. A change needs a restart.
        listen: SocketAddr = or(LISTEN_ADDRESS, "127.0.0.1:9912");
        /// TLS settings for the listener: your own files, or `self_signed`. The files are reloaded when they change.
        tls: Option<&'n Node> = optional(Either(TlsKeys::schema, SelfSignedChoice::schema));
        /// Files and folders of rules, `builtin`, or `[]` for none. In a list, `builtin` loads the built-in rules below
        /// your own. The default is `rules/responses` and `rules/playbooks` if there is a `rules` folder beside this
        /// file, and otherwise `builtin`, except with a store that predates the built-in rules.
        rules: Option<&'n Node> = optional(Either([builtin::BUILTIN_KEYWORD].as_slice(), List(PATH)));
        /// Where the journal is kept. A change needs a restart.
        store: StoreKeys<'n> = section();
        /// Retention periods for the journal.
        retention: RetentionKeys = section();
        /// Settings for the webhook that receives alerts.
        webhook: WebhookKeys<'n> = section();
        /// API authentication. If omitted on a loopback address, every local user can read the status. Changes, and the
        /// output of steps and diagnostics, require the `local.token` file in the store's folder.
        api: Option<&'n Node> = optional(ApiKeys::schema);
        /// The address at which people open the web UI, without a path. Notifications link to it, and browsers can send
        /// commands from it.
        external_url: Option<String> = optional(parsed(URL, api::read_external_url));
        /// Notification channels. If omitted, no notifications are sent.
        notify: NotifyKeys = section();
        /// Where you publish `docs/runbooks.md`. `QuorateNotice` alerts link to it. The default is `/ui/runbooks` at
        /// `external_url`, or otherwise the copy that the Debian package installs.
        runbook_url: Option<String> =
            optional(parsed(ValueSchema::Text("a URL", Some("^(https?|file)://")), notify::read_runbook_url));
        /// Periodic probes of every cluster, including healthy ones.
        watch: ProbeScheduleConfig = section();
        /// Limits shared by all runs.
        runs: RunKeys = section();
        /// How long a shutdown waits for runs to reach a point from which they can resume.
        shutdown_grace: Duration = or(Duration::ZERO..=Duration::from_mins(10), "30s");
        /// Endpoints that do not run on any cluster's hosts. quorate probes them to distinguish a cluster outage from
        /// its own network isolation.
        control_targets: Option<Vec<String>> =
            optional(List(parsed(ValueSchema::Text("a URL or host:port", Some(":")), read_control_target)));
        /// Settings that every cluster inherits unless its entry overrides them: the keys of `cluster` except `name`,
        /// `match`, `hosts` and `etcd.members`, and `host` for the settings of each host.
        cluster_defaults: Option<&'n Node> = optional(ANY_MAP);
        /// The inventory: cluster entries, or paths of files and folders that contain them. Such a file contains one
        /// entry, or several under `clusters`.
        clusters: Option<Vec<&'n Node>> = optional(List(Either(part("cluster"), PATH)));
    }

    pub(in crate::config) struct StoreKeys<'n> {
        /// Stores the journal in local files.
        embedded: Option<EmbeddedKeys> = optional(nested());
        /// Stores the journal in PostgreSQL, which lets several replicas share it.
        postgres: Option<&'n Node> = optional(PostgresKeys::schema);
        _etcd: () = Reserved;
    }

    pub(in crate::config) struct EmbeddedKeys {
        /// The store's folder, which must not be inside a member's data directory. Defaults to `data` if `store` is
        /// omitted.
        path: Option<PathBuf> = required(PATH);
    }

    pub(in crate::config) struct RetentionKeys {
        /// How long finished incidents and runs are kept.
        finished: Duration = or(Duration::from_hours(1)..=DURATION_MAX, "90d");
    }

    pub(in crate::config) struct RunKeys {
        /// The maximum number of steps that execute at once across all clusters. Backups, and repairs outside the
        /// control plane, can use at most half of them. Kubernetes actions on worker nodes do not count.
        concurrent: u32 = or(1..=1000, 16);
    }

    /// The settings for the periodic probes of all clusters. The default timeout exceeds the 7 s that etcd's own health
    /// check takes without quorum.
    #[derive(Clone, Copy, Debug)]
    pub struct ProbeScheduleConfig {
        /// The interval between probes. Data loss estimates are based on the most recent probe.
        every: Duration = or(Duration::from_secs(1)..=Duration::from_mins(5), "10s");
        /// The timeout of one probe. Keep it below `grace.max_gap` of every response.
        timeout: Duration = or(Duration::from_secs(1)..=Duration::from_mins(1), "8s");
        /// The maximum number of concurrent routine probes. Clusters with an open incident or run get as many again.
        /// Probes that wait for unresponsive systems do not count.
        concurrent: u32 = or(1..=10_000, 64);
    }
}

impl RootKeys<'_> {
    /// The settings that depend on no other key, with the defaults of the rest.
    pub(in crate::config) fn plain_settings(&self, folder: &Path) -> Config {
        let store = self.store.embedded.as_ref().and_then(|it| it.path.clone());
        let own_runbooks = self.external_url.as_ref().map(|url| format!("{url}/ui/runbooks"));
        let runbook_url = self.runbook_url.clone().or(own_runbooks);
        let (max_body, bodies_max) = self.webhook.body_limits();
        Config {
            listen: self.listen,
            rules: ["rules/responses", "rules/playbooks"].map(|path| folder.join(path)).into(),
            builtin_rules: false,
            store: store.unwrap_or_else(|| folder.join("data")),
            postgres: None,
            retention_finished: self.retention.finished,
            tls: None,
            self_signed: None,
            webhook: Webhook { auth: WebhookAuth::None, max_body, bodies_max },
            tokens: Vec::new(),
            proxy: None,
            external_url: self.external_url.clone(),
            notify: self.notify.channels(),
            pages_by_outage: self.notify.group_by == "outage",
            slack: self.notify.slack.clone(),
            runbook_url: runbook_url.unwrap_or_else(|| DEFAULT_RUNBOOK_URL.to_owned()),
            poll: self.watch,
            runs_concurrent: self.runs.concurrent,
            shutdown_grace: self.shutdown_grace,
            cluster_files: Vec::new(),
            clusters: Vec::new(),
        }
    }

    /// All settings but the clusters. `root` is the map that has these keys.
    pub(in crate::config) fn settings(&self, root: &Node, sink: &mut DiagnosticSink<'_>) -> Config {
        let mut config = self.plain_settings(sink.folder());
        if let Some(node) = self.rules {
            read_rule_sources(node, &mut config, sink);
        }
        config.postgres = self.store.postgres.and_then(|node| postgres::read(node, sink));
        reject_two_stores(root, sink);
        config.store = normalize_path(&config.store);
        keep_misplaced_store(root, &mut config, sink);
        let has_auth = listener::read_webhook(&self.webhook, root, &mut config.webhook, sink);
        if !config.listen.ip().is_loopback() && !has_auth {
            let span = root.get("listen").map_or(0..0, |node| node.span.clone());
            let message = format!("anyone who can reach {} could post alerts", config.listen);
            let help =
                "add `webhook: {auth: {bearer_file: …}}`, or set `auth: none` if this is intended";
            sink.add_help(&codes::OPEN_WEBHOOK, &span, message, help);
        }
        let errors = sink.error_count();
        if let Some(node) = self.api {
            api::read(node, &mut config, sink);
        }
        // An invalid token would otherwise be reported twice: as invalid, and as missing.
        if sink.error_count() == errors {
            warn_if_api_unusable(&config, self.api.or(root.get("listen")), sink);
        }
        if let Some(node) = self.tls {
            listener::read_tls(node, &mut config, sink);
        }
        listener::check_mtls(root, sink);
        config
    }
}

fn reject_two_stores(root: &Node, sink: &mut DiagnosticSink<'_>) {
    let store = root.get("store").filter(|store| store.get("embedded").is_some());
    if let Some(key) = store.and_then(|store| key_of(store, "postgres")) {
        sink.add(&codes::REPLICAS, &key.span, "set either `embedded` or `postgres`, not both");
    }
}

/// Earlier versions dropped a leading `..` from the store's path, so `../data` was created at `./data`. If such a store
/// exists, warns and keeps using it, because a new, empty store would forget runs, losses and pauses.
fn keep_misplaced_store(root: &Node, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    let actual: PathBuf = config.store.iter().skip_while(|part| *part == "..").collect();
    if actual == config.store || !builtin::predates_builtin_rules(&actual) {
        return;
    }
    let (used, meant) = (actual.display(), config.store.display());
    sink.add_help(
        &codes::MISPLACED_STORE,
        &root.get("store").map_or(0..0, |node| node.span.clone()),
        format!("using the store that an earlier version created in ./{used} instead of {meant}"),
        "set `store.embedded.path` to the absolute path of the store that you want",
    );
    config.store = actual;
}

fn read_rule_sources(node: &Node, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    match node.as_str() {
        Some(builtin::BUILTIN_KEYWORD) => (config.rules, config.builtin_rules) = (Vec::new(), true),
        Some(other) => {
            let message =
                format!("{other:?} is neither `builtin` nor a list of paths, such as `[{other}]`");
            sink.push(
                &codes::NOT_A_WORD,
                &node.span,
                message,
                suggest(other, &[builtin::BUILTIN_KEYWORD]),
            );
        }
        None => {
            if let Some(items) = list(node, sink) {
                // A file or folder of that name takes precedence.
                let is_keyword = |item: &&Node| {
                    item.as_str() == Some(builtin::BUILTIN_KEYWORD)
                        && !sink.folder().join(builtin::BUILTIN_KEYWORD).exists()
                };
                let (keywords, paths): (Vec<_>, Vec<_>) = items.iter().partition(is_keyword);
                config.builtin_rules = !keywords.is_empty();
                config.rules =
                    paths.into_iter().filter_map(|item| read_rules_path(item, sink)).collect();
            }
        }
    }
}

fn read_rules_path(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<PathBuf> {
    let path = read_path(node, sink)?;
    if !path.exists() {
        let help = "relative paths start at the folder of this file";
        sink.add_help(
            &codes::FILE_MISSING,
            &node.span,
            format!("{} does not exist", path.display()),
            help,
        );
    }
    Some(path)
}

/// Warns if the API listens on a non-loopback address with no tokens or proxy, so that nobody can use it.
fn warn_if_api_unusable(config: &Config, at: Option<&Node>, sink: &mut DiagnosticSink<'_>) {
    if config.listen.ip().is_loopback() || !config.tokens.is_empty() || config.proxy.is_some() {
        return;
    }
    let span = at.map_or(0..0, |node| node.span.clone());
    let message = format!(
        "nobody can use the API at {}, even from this machine: a non-loopback address requires tokens, so repairs \
         cannot be approved",
        config.listen
    );
    let help = "add `api: {tokens: [{name: …, role: approver, file: …}]}`, or listen on 127.0.0.1";
    sink.add_help(&codes::NO_TOKENS, &span, message, help);
}
