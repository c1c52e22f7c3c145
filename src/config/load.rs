//! Reads `quorate.yaml`. Cluster entries are passed on to the `inventory` module.

use std::{net::SocketAddr, path::Path, time::Duration};

use super::{
    Config, DEFAULT_TOTAL_BODY_BYTES, ProbeScheduleConfig, RetainedConfig, Webhook, WebhookAuth,
    builtin,
    defaults::{self, ClusterDefaults},
    files,
    inventory::{
        self, ParsedInventory,
        shared::{ClusterReadContext, UnusableClusters},
    },
    lints::local_checks::CertificateCache,
    server::{api, listener, notify, postgres},
    values::{
        dns::DnsResolver,
        field::{
            BaseDir, canonicalize_existing, normalize_path, read_byte_size, read_control_target,
        },
    },
};
use quorate_domain::{
    base::time::DURATION_MAX,
    rules::{
        codes,
        diagnostic::Diagnostic,
        has_errors,
        yaml::{
            Node,
            read::{Bounds, DiagnosticSink, MapReader, count, duration, list, suggest, text},
        },
    },
};

#[cfg(test)]
mod tests;

pub(super) const PROBE_INTERVAL_RANGE: Bounds<Duration> =
    Duration::from_secs(1)..=Duration::from_mins(5);
pub(super) const PROBE_TIMEOUT_RANGE: Bounds<Duration> =
    Duration::from_secs(1)..=Duration::from_mins(1);
pub(super) const RETENTION_RANGE: Bounds<Duration> = Duration::from_hours(1)..=DURATION_MAX;
pub(super) const SHUTDOWN_GRACE_RANGE: Bounds<Duration> = Duration::ZERO..=Duration::from_mins(10);
pub(super) const CONCURRENT_RUNS_RANGE: Bounds<u32> = 1..=1000;
pub(super) const CONCURRENT_PROBES_RANGE: Bounds<u32> = 1..=10_000;
/// The range of `webhook.max_body`. 256 MiB holds more alerts than one server is designed for.
pub(super) const BODY_SIZE_RANGE: Bounds<u64> = (1 << 10)..=(256 << 20);
pub(super) const TOTAL_BODY_SIZE_RANGE: Bounds<u64> = (1 << 10)..=(4 << 30);

/// A configuration that was read, with the files of clusters that it names.
#[derive(Debug)]
pub struct Loaded {
    /// The configuration, or `None` if there are errors. Warnings do not prevent loading.
    pub config: Option<Config>,
    /// All problems, file by file.
    pub found: Vec<Diagnostic>,
    /// Name and text of every further file that was read.
    pub files: Vec<(String, String)>,
}

/// Reads a configuration. `file` is the name shown in diagnostics, and relative paths start at `folder`.
pub fn load(file: &str, source: &str, folder: &Path) -> Loaded {
    load_with_resolver(file, source, folder, &DnsResolver::without_lookups())
}

/// Like `load`, but resolves host names with `names`, which may wait for DNS.
pub(super) fn load_with_resolver(
    file: &str,
    source: &str,
    folder: &Path,
    names: &DnsResolver,
) -> Loaded {
    load_despite_errors(file, source, folder, names, (None, None)).drop_config_if_invalid()
}

/// Like `load`, but a cluster whose kubeconfig, key or other file is missing is only added to `unusable`.
pub(super) fn load_tolerantly(
    file: &str,
    source: &str,
    folder: &Path,
    unusable: &UnusableClusters,
) -> Loaded {
    load_despite_errors(
        file,
        source,
        folder,
        &DnsResolver::without_lookups(),
        (None, Some(unusable)),
    )
    .drop_config_if_invalid()
}

/// Like `load`, but secrets, keys and certificates may be missing. For callers that contact no cluster.
pub(super) fn load_without_secrets(file: &str, source: &str, folder: &Path) -> Loaded {
    let mut loaded =
        load_despite_errors(file, source, folder, &DnsResolver::without_lookups(), (None, None));
    let mut read = loaded.config.iter().flat_map(|it| it.rules.iter().chain(&it.cluster_files));
    if read.all(|path| path.exists()) {
        loaded.found.retain(|one| one.id != codes::FILE_MISSING.id);
    }
    loaded.drop_config_if_invalid()
}

/// Like `load`, but uses the copies of the configuration files that were saved at the last successful load. It is not
/// an error if a file that they refer to, such as a secret, has been removed since.
pub(super) fn load_retained(
    file: &str,
    source: &str,
    folder: &Path,
    retained: &RetainedConfig,
) -> Loaded {
    let mut loaded = load_despite_errors(
        file,
        source,
        folder,
        &DnsResolver::without_lookups(),
        (Some(retained), Some(&UnusableClusters::default())),
    );
    loaded.found.retain(|one| one.id != codes::FILE_MISSING.id);
    if let Some(config) = &mut loaded.config {
        (config.rules, config.builtin_rules) = (retained.rules.clone(), retained.builtin_rules);
    }
    loaded.drop_config_if_invalid()
}

/// Parses the saved copy of the main configuration file as it was when an operator started the server, before any
/// reload. The clusters in separate files are not loaded.
pub(crate) fn load_startup_settings(file: &Path, retained: &RetainedConfig) -> Option<Config> {
    let folder = file.parent().unwrap_or(Path::new(""));
    load_despite_errors(
        "",
        &retained.first,
        folder,
        &DnsResolver::without_lookups(),
        (Some(&RetainedConfig::default()), None),
    )
    .config
}

impl Loaded {
    fn drop_config_if_invalid(self) -> Self {
        Self { config: self.config.filter(|_| !has_errors(&self.found)), ..self }
    }
}

/// The saved files to read instead of those on disk, and where to note the clusters that lack a file.
type Leniency<'a> = (Option<&'a RetainedConfig>, Option<&'a UnusableClusters>);

/// Reads a configuration, and returns it even if it has errors.
fn load_despite_errors(
    file: &str,
    source: &str,
    folder: &Path,
    names: &DnsResolver,
    leniency: Leniency<'_>,
) -> Loaded {
    let mut sink = DiagnosticSink::new(file, source);
    let root = files::parse_single_document(&mut sink, "a configuration");
    let mut config = Config::without_file(folder);
    let rules_named = root.as_ref().is_some_and(|root| root.get("rules").is_some());
    let mut inventory = ParsedInventory::default();
    match &root {
        Some(root) => {
            inventory =
                read_root(root, (&BaseDir(folder), names, leniency), &mut config, &mut sink);
        }
        None if sink.error_count() > 0 => {} // a syntax error, already reported
        // A partly written file can be empty. Treating it as all defaults would drop the tokens and clusters.
        None => sink.add(
            &codes::WRONG_TYPE,
            &(0..0),
            "the file is empty; to use only the defaults, write `{}`",
        ),
    }
    if !rules_named {
        builtin::choose_default_rules(&mut config, folder);
    }
    (config.clusters, config.cluster_files) = (inventory.clusters, inventory.named);
    if let Some(root) = root.as_ref().filter(|_| sink.error_count() == 0) {
        postgres::check(root, &config, &mut sink);
    }
    let (files, mut found) = (inventory.files, sink.finish());
    for too_large in found.iter_mut().filter(|one| one.id == codes::TOO_LARGE.id) {
        let help = "move clusters into separate files: `clusters: [clusters.d]`";
        too_large.help.get_or_insert_with(|| help.to_owned());
    }
    found.extend(inventory.found);
    defaults::deduplicate(&mut found);

    Loaded { config: Some(config), found, files }
}

fn read_root<'t>(
    root: &Node,
    (folder, names, (retained, unusable)): (&BaseDir<'_>, &DnsResolver, Leniency<'_>),
    config: &mut Config,
    sink: &mut DiagnosticSink<'t>,
) -> ParsedInventory<'t> {
    let Some(mut fields) = MapReader::of(root, sink) else { return ParsedInventory::default() };
    let listening = fields.get("listen");
    if let Some(address) = listening.and_then(|node| read_listen_address(node, sink)) {
        config.listen = address;
    }
    if let Some(node) = fields.get("rules") {
        read_rule_sources(node, folder, config, sink);
    }
    if let Some(path) = fields.get("store").and_then(|node| read_store(node, folder, config, sink))
    {
        config.store = path;
    }
    config.store = normalize_path(&config.store);
    keep_misplaced_store(root, config, sink);
    read_retention(&mut fields, config, sink);
    let has_auth =
        fields.get("webhook").is_some_and(|node| read_webhook(node, folder, config, sink));
    if !config.listen.ip().is_loopback() && !has_auth {
        let span = listening.map_or(0..0, |node| node.span.clone());
        let message = format!("anyone who can reach {} could post alerts", config.listen);
        let help =
            "add `webhook: {auth: {bearer_file: …}}`, or set `auth: none` if this is intended";
        sink.add_help(&codes::OPEN_WEBHOOK, &span, message, help);
    }
    let (api, errors) = (fields.get("api"), sink.error_count());
    if let Some(node) = api {
        api::read(node, folder, config, sink);
    }
    // Warn that nobody can use the API only if the `api` section had no errors. Otherwise an invalid token would be
    // reported twice: as invalid, and as missing.
    if sink.error_count() == errors {
        warn_if_api_unusable(config, api.or(listening), sink);
    }
    if let Some(node) = fields.get("watch") {
        read_watch_settings(node, &mut config.poll, sink);
    }
    read_run_limits(&mut fields, config, sink);
    let grace =
        fields.get("shutdown_grace").and_then(|node| duration(node, &SHUTDOWN_GRACE_RANGE, sink));
    config.shutdown_grace = grace.unwrap_or(config.shutdown_grace);
    let targets = fields.get("control_targets").and_then(|node| list(node, sink));
    let targets =
        targets.unwrap_or_default().iter().filter_map(|item| read_control_target(item, sink));
    let control_targets: Vec<String> = targets.collect();
    let defaults = fields
        .get(defaults::DEFAULTS_KEY)
        .and_then(|node| ClusterDefaults::read(node, folder.0, sink));
    let clusters = fields.get("clusters").and_then(|node| list(node, sink));
    if let Some(node) = fields.get("tls") {
        listener::read_tls(node, folder, config, sink);
    }
    listener::check_mtls(root, sink);
    if let Some(node) = fields.get("notify") {
        notify::read(node, folder, config, sink);
    }
    read_link_urls(&mut fields, config, sink);
    fields.finish(sink);
    let shared = ClusterReadContext {
        folder,
        config_dir: folder.0,
        control_targets: Some(&control_targets),
        probe_timeout: config.poll.timeout,
        names,
        certificates: &CertificateCache::default(),
        store: &canonicalize_existing(&config.store),
        backups_root: &inventory::discovery::server_backups_root(config),
        alone: true,
        defaults: defaults.as_ref(),
        retained,
        unusable,
    };
    inventory::read(clusters.unwrap_or_default(), &shared, sink)
}

fn read_retention(fields: &mut MapReader<'_>, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    if let Some(node) = fields.get("retention")
        && let Some(mut inner) = MapReader::of(node, sink)
    {
        let finished =
            inner.get("finished").and_then(|node| duration(node, &RETENTION_RANGE, sink));
        config.retention_finished = finished.unwrap_or(config.retention_finished);
        inner.finish(sink);
    }
}

fn read_run_limits(fields: &mut MapReader<'_>, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    if let Some(node) = fields.get("runs")
        && let Some(mut inner) = MapReader::of(node, sink)
    {
        let concurrent =
            inner.get("concurrent").and_then(|node| count(node, &CONCURRENT_RUNS_RANGE, sink));
        config.runs_concurrent = concurrent.unwrap_or(config.runs_concurrent);
        inner.finish(sink);
    }
}

fn read_link_urls(fields: &mut MapReader<'_>, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    config.external_url =
        fields.get("external_url").and_then(|node| api::read_external_url(node, sink));
    if let Some(url) = &config.external_url {
        config.runbook_url = format!("{url}/ui/runbooks");
    }
    if let Some(url) =
        fields.get("runbook_url").and_then(|node| notify::read_runbook_url(node, sink))
    {
        config.runbook_url = url;
    }
}

/// Earlier versions dropped a leading `..` from the store's path, so `../data` was created at `./data`. If such a store
/// exists, warns and keeps using it, because a new, empty store would forget runs, losses and pauses.
fn keep_misplaced_store(root: &Node, config: &mut Config, sink: &mut DiagnosticSink<'_>) {
    let actual: std::path::PathBuf = config.store.iter().skip_while(|part| *part == "..").collect();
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

fn read_rule_sources(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) {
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
                        && !folder.0.join(builtin::BUILTIN_KEYWORD).exists()
                };
                let (keywords, paths): (Vec<_>, Vec<_>) = items.iter().partition(is_keyword);
                config.builtin_rules = !keywords.is_empty();
                config.rules = paths
                    .into_iter()
                    .filter_map(|item| read_rules_path(item, folder, sink))
                    .collect();
            }
        }
    }
}

fn read_rules_path(
    node: &Node,
    folder: &BaseDir<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<std::path::PathBuf> {
    let path = folder.read_path(node, sink)?;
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

fn read_listen_address(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<SocketAddr> {
    let got = text(node, sink)?;
    let address = match got.rsplit_once(':') {
        Some(("", port)) => format!("0.0.0.0:{port}").parse().ok(),
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            format!("127.0.0.1:{port}").parse().ok()
        }
        _ => got.parse::<SocketAddr>().ok(),
    };
    if address.is_none() {
        let message = format!("{got:?} is not a valid listen address");
        sink.add_help(
            &codes::BAD_URL,
            &node.span,
            message,
            "write ip:port, such as 127.0.0.1:9912, localhost:9912, or :9912 for all IPv4 addresses",
        );
    }
    address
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

fn read_store(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) -> Option<std::path::PathBuf> {
    let mut fields = MapReader::of(node, sink)?;
    fields.reject_unsupported(&["etcd"], sink);
    let embedded = fields.get("embedded");
    if let Some((key, node)) = fields.entry("postgres") {
        config.postgres = postgres::read(node, folder, sink);
        if embedded.is_some() {
            sink.add(&codes::REPLICAS, &key.span, "set either `embedded` or `postgres`, not both");
        }
    }
    fields.finish(sink);
    let path = super::values::field::read_sole_key(embedded?, "path", sink)?;
    folder.read_path(path, sink)
}

/// Reads `webhook`. Returns whether `auth` was set explicitly, which includes `none`.
fn read_webhook(
    node: &Node,
    folder: &BaseDir<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    let Some(mut fields) = MapReader::of(node, sink) else { return false };
    let auth = fields.get("auth");
    let max_body =
        fields.get("max_body").and_then(|node| read_byte_size(node, &BODY_SIZE_RANGE, sink));
    let max_body = max_body.unwrap_or(config.webhook.max_body);
    let bodies = fields.get("bodies_max");
    let bodies_max = bodies.and_then(|node| read_byte_size(node, &TOTAL_BODY_SIZE_RANGE, sink));
    if let (Some(node), Some(bodies_max)) = (bodies, bodies_max)
        && bodies_max < max_body
    {
        let message = "`bodies_max` is less than `max_body`: the largest body would never fit";
        sink.add(&codes::OUT_OF_RANGE, &node.span, message);
    }
    fields.finish(sink);
    let way = auth.and_then(|node| listener::read_webhook_auth(node, folder, sink));
    // An `auth` map counts as set even if it is invalid, so that it is not also reported as missing. An unknown keyword
    // does not count as set.
    let is_decided = way.is_some() || auth.is_some_and(|node| node.as_str().is_none());
    let bodies_max = bodies_max.unwrap_or_else(|| DEFAULT_TOTAL_BODY_BYTES.max(max_body));
    config.webhook = Webhook { auth: way.unwrap_or(WebhookAuth::None), max_body, bodies_max };
    is_decided
}

fn read_watch_settings(node: &Node, poll: &mut ProbeScheduleConfig, sink: &mut DiagnosticSink<'_>) {
    let Some(mut fields) = MapReader::of(node, sink) else { return };
    let every = fields.get("every").and_then(|node| duration(node, &PROBE_INTERVAL_RANGE, sink));
    let timeout = fields.get("timeout").and_then(|node| duration(node, &PROBE_TIMEOUT_RANGE, sink));
    let concurrent =
        fields.get("concurrent").and_then(|node| count(node, &CONCURRENT_PROBES_RANGE, sink));
    fields.finish(sink);
    poll.every = every.unwrap_or(poll.every);
    poll.timeout = timeout.unwrap_or(poll.timeout);
    poll.concurrent = concurrent.unwrap_or(poll.concurrent);
}
