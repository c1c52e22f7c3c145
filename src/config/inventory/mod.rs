//! Reads `clusters`: inline entries, or files and folders that hold them.
//!
//! A file holds one entry, or several under `clusters`. A folder stands for its `*.yaml` and `*.yml` files in name
//! order, without subfolders. Relative paths start at the file's own folder.
//!
//! Each thread parses and drops one file at a time, so a large inventory is never in memory as YAML. The size and depth
//! limits apply to each file.

pub(super) mod cluster;
mod conditions;
pub(super) mod discovery;
pub(super) mod endpoint;
pub(super) mod etcd;
mod host_services;
pub(super) mod hosts;
mod keep;
mod kubernetes;
mod maintenance;
pub(super) mod policy;
pub(super) mod power;
mod s3;
pub(super) mod schedule;
pub(super) mod service;
pub(super) mod shared;
mod stateful_set;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use self::shared::ClusterReadContext;
use super::{
    Config, RetainedConfig,
    defaults::ClusterDefaults,
    files::{self, is_hidden, is_yaml},
    lints::local_checks::CertificateCache,
    values::{
        dns::DnsResolver,
        field::{canonicalize_existing, read_path},
    },
};
use quorate_domain::{
    base::id::ClusterName,
    inventory::Cluster,
    rules::{
        codes,
        diagnostic::{Diagnostic, line_and_column},
        yaml::{
            Node,
            read::{DiagnosticSink, MapReader, list},
        },
    },
};

#[cfg(test)]
mod tests;

/// The most cluster files: twice the largest inventory that one server is designed for.
const FILES_MAX: usize = 20_000;
/// The minimum number of files per thread. Fewer do not justify starting one.
const FILES_PER_THREAD_MIN: usize = 8;

/// The result of reading `clusters`.
#[derive(Debug, Default)]
pub(super) struct ParsedInventory<'t> {
    /// The clusters, ordered by list item, then file name, then position in the file.
    pub(super) clusters: Vec<Arc<Cluster>>,
    /// The files and folders that the items name.
    pub(super) named: Vec<PathBuf>,
    /// Name and text of every file that was read.
    pub(super) files: Vec<(String, String)>,
    /// The diagnostics for the cluster files.
    pub(super) found: Vec<Diagnostic>,
    /// Name and text of the configuration itself.
    config: (&'t str, &'t str),
    /// The file index and byte offset at which each cluster name was first defined. `None` is the main configuration.
    names: BTreeMap<ClusterName, (Option<usize>, usize)>,
}

/// Reads the items of `clusters`. Diagnostics for the main configuration file go to `sink`.
pub(super) fn read<'t>(
    items: &[&Node],
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'t>,
) -> ParsedInventory<'t> {
    let config = (sink.file(), sink.text());
    let mut inventory = ParsedInventory { config, ..ParsedInventory::default() };
    let mut sources = Vec::new();
    let mut seen = BTreeSet::new();
    for &item in items {
        if item.as_str().is_none() {
            sources.push(ClusterSource::Entry(item));
            continue;
        }
        let Some(path) = read_path(item, sink) else { continue };
        let files = shared
            .retained
            .map_or_else(|| expand_cluster_path(&path, item, sink), |it| it.cluster_files(&path));
        inventory.named.push(path);
        for path in files {
            if !seen.insert(canonicalize_existing(&path)) {
                let message = format!("{} is listed twice", path.display());
                sink.add(&codes::NOT_UNIQUE, &item.span, message);
            } else if seen.len() > FILES_MAX {
                let message = format!("more than {FILES_MAX} cluster files");
                sink.add(&codes::TOO_LARGE, &item.span, message);
                break;
            } else {
                sources.push(ClusterSource::File(path));
            }
        }
    }
    let shared = &ClusterReadContext { alone: sources.len() == 1, ..*shared };
    let paths = sources.iter().filter_map(|source| match source {
        ClusterSource::Entry(_) => None,
        ClusterSource::File(path) => Some(path.as_path()),
    });
    let mut files = read_cluster_files(&paths.collect::<Vec<_>>(), shared).into_iter();
    for source in &sources {
        match source {
            ClusterSource::Entry(node) => {
                let entry = ClusterDefaults::apply(shared.defaults, node);
                if let Some(cluster) = cluster::read(&entry, shared, sink) {
                    inventory.add_cluster(cluster, None, sink);
                }
            }
            ClusterSource::File(_) => inventory.add_file(files.next()),
        }
    }
    stateful_set::share_managed_sets(&mut inventory.clusters);
    inventory
}

enum ClusterSource<'n> {
    Entry(&'n Node),
    File(PathBuf),
}

/// A cluster and the source span of its name.
type SpannedCluster = (Cluster, Range<usize>);

/// The clusters and diagnostics of one file. `text` is `None` if the file could not be read.
struct ClusterFile {
    name: String,
    text: Option<String>,
    clusters: Vec<SpannedCluster>,
    found: Vec<Diagnostic>,
}

/// Reads the files in parallel. One thread would take seconds for ten thousand files.
fn read_cluster_files(paths: &[&Path], shared: &ClusterReadContext<'_>) -> Vec<ClusterFile> {
    let workers = thread::available_parallelism().map_or(1, usize::from);
    let each = paths.len().div_ceil(workers).max(FILES_PER_THREAD_MIN);
    let read = |paths: &[&Path]| paths.iter().map(|path| ClusterFile::read(path, shared)).collect();
    thread::scope(|scope| {
        let mut parts = paths.chunks(each);
        let first = parts.next().unwrap_or_default();
        let others: Vec<_> = parts.map(|part| (part, scope.spawn(|| read(part)))).collect();
        let mut files: Vec<ClusterFile> = read(first);
        for (part, other) in others {
            files.extend(other.join().unwrap_or_else(|_| read(part)));
        }
        files
    })
}

impl ClusterFile {
    fn read(path: &Path, shared: &ClusterReadContext<'_>) -> Self {
        let name = path.display().to_string();
        let text = match RetainedConfig::read(shared.retained, path) {
            Ok(text) => text,
            Err(error) => {
                let found = vec![files::unreadable_diagnostic(path, &error)];
                return Self { name, text: None, clusters: Vec::new(), found };
            }
        };
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut sink = DiagnosticSink::new(&name, &text).in_folder(folder);
        let read =
            |root: &Node, sink: &mut DiagnosticSink<'_>| read_cluster_entries(root, shared, sink);
        let (clusters, mut found) =
            match (files::parse_single_document(&mut sink, "a cluster file"), shared.defaults) {
                (Some(root), Some(defaults)) => defaults.apply_to_cluster_file(&sink, root, read),
                (Some(root), None) => (read(&root, &mut sink), Vec::new()),
                (None, _) => (Vec::new(), Vec::new()),
            };
        found.extend(sink.finish());
        Self { name, text: Some(text), clusters, found }
    }
}

/// The entries of a file: one, or several under `clusters`.
fn read_cluster_entries(
    root: &Node,
    shared: &ClusterReadContext<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<SpannedCluster> {
    if root.get("clusters").is_none() {
        return cluster::read(root, shared, sink).into_iter().collect();
    }
    let Some(mut fields) = MapReader::of(root, sink) else { return Vec::new() };
    let items = fields.get("clusters").and_then(|node| list(node, sink)).unwrap_or_default();
    fields.finish(sink);
    let shared = &ClusterReadContext { alone: shared.alone && items.len() == 1, ..*shared };
    let mut clusters = Vec::new();
    for item in items {
        if item.as_str().is_some() {
            let message = "a cluster file cannot include other files";
            let help = "list the path under `clusters` in the main configuration file";
            sink.add_help(&codes::WRONG_TYPE, &item.span, message, help);
        } else {
            clusters.extend(cluster::read(item, shared, sink));
        }
    }
    clusters
}

/// Expands a path in `clusters` into its files, and reports a path that cannot be read.
fn expand_cluster_path(path: &Path, item: &Node, sink: &mut DiagnosticSink<'_>) -> Vec<PathBuf> {
    yaml_files_at(path).unwrap_or_else(|error| {
        let message = format!("cannot read clusters from {}: {error}", path.display());
        let help = "each item of `clusters` is a cluster entry, or the path of a file or folder with entries; \
            relative paths start at the folder of this file";
        sink.add_help(&codes::FILE_MISSING, &item.span, message, help);
        Vec::new()
    })
}

/// The file at `path`, or the YAML files directly in that folder, sorted by name.
pub(super) fn yaml_files_at(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if is_yaml(&path) && !is_hidden(&path) && !path.is_dir() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Checks a file of clusters that no configuration names.
pub(super) fn check_standalone_file(
    name: &str,
    text: &str,
    names: &DnsResolver,
) -> Vec<Diagnostic> {
    let mut sink = DiagnosticSink::new(name, text);
    let defaults = Config::without_file(sink.folder());
    let shared = ClusterReadContext {
        config_dir: sink.folder(),
        control_targets: None,
        probe_timeout: defaults.poll.timeout,
        names,
        certificates: &CertificateCache::default(),
        store: &canonicalize_existing(&defaults.store),
        backups_root: &discovery::server_backups_root(&defaults),
        alone: true,
        defaults: None,
        retained: None,
        unusable: None,
    };
    let mut inventory = ParsedInventory::default();
    let root = files::parse_single_document(&mut sink, "a cluster file");
    for cluster in root.map_or_default(|root| read_cluster_entries(&root, &shared, &mut sink)) {
        inventory.add_cluster(cluster, Some(0), &mut sink);
    }
    sink.finish()
}

impl ParsedInventory<'_> {
    /// Adds the clusters and diagnostics of one file.
    fn add_file(&mut self, file: Option<ClusterFile>) {
        let Some(ClusterFile { name, text, clusters, mut found }) = file else { return };
        let Some(text) = text else { return self.found.extend(found) };
        let mut sink = DiagnosticSink::new(&name, &text);
        for cluster in clusters {
            self.add_cluster(cluster, Some(self.files.len()), &mut sink);
        }
        found.extend(sink.finish());
        found.sort_by_key(|one| one.span.start);
        self.found.extend(found);
        self.files.push((name, text));
    }

    fn add_cluster(
        &mut self,
        (cluster, span): SpannedCluster,
        file: Option<usize>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        if let Some(first) = self.names.get(&cluster.name) {
            let first = self.format_position(*first, file, sink);
            let message = format!("cluster `{}` is already defined at {first}", cluster.name);
            sink.add(&codes::NOT_UNIQUE, &span, message);
        } else {
            self.names.insert(cluster.name.clone(), (file, span.start));
        }
        self.clusters.push(Arc::new(cluster));
    }

    /// Formats a position as `file:line:column`. `current` is the index of the sink's file, which is not yet in
    /// `files`.
    fn format_position(
        &self,
        (file, at): (Option<usize>, usize),
        current: Option<usize>,
        sink: &DiagnosticSink<'_>,
    ) -> String {
        let (name, text) = match file {
            None => self.config,
            Some(_) if file == current => (sink.file(), sink.text()),
            Some(file) => {
                let (name, text) = &self.files[file];
                (name.as_str(), text.as_str())
            }
        };
        let (line, column) = line_and_column(text, at);
        format!("{name}:{line}:{column}")
    }
}
