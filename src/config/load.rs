//! Reads `quorate.yaml`. Cluster entries are passed on to the `inventory` module.

use std::path::Path;

use super::{
    Config, RetainedConfig, builtin,
    defaults::{self, ClusterDefaults},
    files,
    inventory::{
        self, ParsedInventory,
        shared::{ClusterReadContext, UnusableClusters},
    },
    lints::local_checks::CertificateCache,
    server::{postgres, root::RootKeys},
    values::{dns::DnsResolver, field::canonicalize_existing},
};
use quorate_domain::rules::{
    codes,
    diagnostic::Diagnostic,
    has_errors,
    keys::Keys as _,
    yaml::{Node, read::DiagnosticSink},
};

#[cfg(test)]
mod tests;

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
    let mut sink = DiagnosticSink::new(file, source).in_folder(folder);
    let root = files::parse_single_document(&mut sink, "a configuration");
    let mut config = Config::without_file(folder);
    let rules_named = root.as_ref().is_some_and(|root| root.get("rules").is_some());
    let mut inventory = ParsedInventory::default();
    match &root {
        Some(root) => {
            inventory = read_root(root, names, leniency, &mut config, &mut sink);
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
    names: &DnsResolver,
    (retained, unusable): Leniency<'_>,
    config: &mut Config,
    sink: &mut DiagnosticSink<'t>,
) -> ParsedInventory<'t> {
    let Some(keys) = RootKeys::read(root, sink) else { return ParsedInventory::default() };
    *config = keys.settings(root, sink);
    let defaults = keys.cluster_defaults.and_then(|node| ClusterDefaults::read(node, sink));
    let shared = ClusterReadContext {
        config_dir: sink.folder(),
        control_targets: Some(&keys.control_targets.unwrap_or_default()),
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
    inventory::read(&keys.clusters.unwrap_or_default(), &shared, sink)
}
