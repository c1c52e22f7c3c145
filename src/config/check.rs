//! `quorate check`: finds all problems in rules and configurations at once.
//!
//! Files are classified by content: a configuration has no `kind`. Rules are checked together with those that a
//! configuration names, as `serve` would load them. Prometheus rule files (`groups`) are skipped.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use super::{
    Loaded, builtin, files,
    inventory::{self, policy, schedule},
    lints::{self, probe_interval},
    load::load_with_resolver,
    rules_files,
    values::{dns::DnsResolver, field::canonicalize_existing},
};
use quorate_domain::{
    cell::admit::policy::lints::override_notes,
    inventory::Cluster,
    rules::{
        self, Rules,
        action::Catalogue,
        diagnostic::{Diagnostic, Severity},
        yaml::documents,
    },
};

#[cfg(test)]
mod tests;

/// The result of a check: the files that were read, their diagnostics and the valid rules.
#[derive(Clone, Debug, Default)]
pub struct CheckResult {
    /// The contents of each file by name, for source excerpts.
    pub files: BTreeMap<String, String>,
    /// All diagnostics, sorted by file and position.
    pub found: Vec<Diagnostic>,
    /// The rules without those that have errors.
    pub rules: Rules,
    /// Files that were not checked, and why.
    pub skipped: Vec<(String, &'static str)>,
    /// The clusters of all configurations, against which the member and host names in rules are checked. Empty if any
    /// configuration could not be read, because the names that it defines would be wrongly reported as unknown.
    pub clusters: Vec<Arc<Cluster>>,
    /// The longest `watch.every` of the configurations.
    pub watch_every: Duration,
}

impl CheckResult {
    /// Counts the diagnostics of one severity.
    pub fn count(&self, severity: Severity) -> usize {
        self.found.iter().filter(|found| found.severity == severity).count()
    }

    /// Every file that was read or that has a diagnostic.
    pub fn paths(&self) -> Vec<PathBuf> {
        let named = self.found.iter().map(|one| &one.file);
        let all: BTreeSet<&String> = self.files.keys().chain(named).collect();
        all.into_iter().map(PathBuf::from).collect()
    }

    /// Adds diagnostics for likely mistakes. `alerts` holds the names and contents of any Prometheus rule files, to
    /// compare with the alerts that the responses expect (their `signals`).
    pub fn lint(&mut self, alerts: &[(String, String)], catalogue: &Catalogue) {
        let mut alerts = (!alerts.is_empty()).then(|| lints::AlertingRules::read(alerts));
        self.skipped.extend(alerts.iter_mut().flat_map(|alerts| alerts.skipped.drain(..)));
        let (clusters, rules) = (&self.clusters, &self.rules);
        let inventory = (!clusters.is_empty())
            .then(|| lints::InventoryLinter::new(clusters, rules, catalogue, self.watch_every));
        let plain = if inventory.is_none() {
            lints::finding_free_playbook_sources(rules)
        } else {
            BTreeSet::new()
        };
        let each = self.files.iter().filter(|(_, text)| !plain.contains(text.trim())).flat_map(
            |(name, text)| lints::check(name, text, rules, alerts.as_ref(), inventory.as_ref()),
        );
        self.found.extend(each);
        // Drop the warnings about a missing Alertmanager if the configuration has errors and uses `cluster_defaults`.
        // It is then unknown whether a cluster inherits one.
        if inventory.is_none()
            && self.files.values().any(|text| text.contains(super::defaults::DEFAULTS_KEY))
        {
            self.found.retain(|one| one.id != rules::codes::NO_ALERTMANAGER.id);
        }
        self.found
            .sort_by(|a, b| (&a.file, a.span.start, a.id).cmp(&(&b.file, b.span.start, b.id)));
    }

    /// Says which playbooks each override makes unattended. These are no warnings, because the override may mean it.
    pub(crate) fn override_notes(&self, catalogue: &Catalogue) -> BTreeSet<String> {
        let notes = |cluster, rules| override_notes(cluster, rules, catalogue).into_iter();
        if !self.clusters.is_empty() {
            let each = self
                .clusters
                .iter()
                .flat_map(|it| notes(Some(&**it), self.rules.for_cluster_ref(&it.name)));
            return each.map(|note| note.text).collect();
        }
        let all = self.rules.overridden_clusters().map(|(_, rules)| &**rules).chain([&self.rules]);
        all.flat_map(|rules| notes(None, rules)).map(|note| note.text).collect()
    }

    /// Lists as skipped the files in these folders that are not read because of their names.
    fn note_unrecognised_files(&mut self, folders: &[PathBuf]) {
        let listed: BTreeSet<_> =
            self.skipped.iter().map(|(name, _)| canonicalize_existing(Path::new(name))).collect();
        let others = files::unrecognised_files(folders).into_iter();
        let others = others.filter(|path| !listed.contains(&canonicalize_existing(path)));
        let why = "the file name does not end in .yaml or .yml";
        self.skipped.extend(others.map(|path| (path.display().to_string(), why)));
    }

    /// The text of a file.
    pub fn text(&self, file: &str) -> &str {
        self.files.get(file).map_or("", String::as_str)
    }
}

/// The kind of a file, as detected from its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DetectedFileKind {
    Rules,
    Config,
    /// A file with one cluster entry of an inventory.
    Cluster,
    /// A Prometheus rule file.
    Alerts,
}

/// Checks folders and files. Defaults to `rules` and `quorate.yaml` in `folder`, if they exist.
pub fn check_paths(paths: &[PathBuf], folder: &Path, catalogue: &Catalogue) -> CheckResult {
    check_paths_with_resolver(paths, folder, catalogue, &DnsResolver::system())
}

fn check_paths_with_resolver(
    paths: &[PathBuf],
    folder: &Path,
    catalogue: &Catalogue,
    asked: &DnsResolver,
) -> CheckResult {
    let mut paths = paths.to_vec();
    if paths.is_empty() {
        let usual = ["rules", "quorate.yaml"].map(|name| folder.join(name));
        paths.extend(usual.into_iter().filter(|path| path.exists()));
    }
    let mut checked = check_files(rules_files(&paths), catalogue, asked);
    checked.note_unrecognised_files(&paths);
    checked
}

/// Checks folders and files together with the built-in scenarios. `checked` is their result without those.
pub(crate) fn check_with_builtin_scenarios(
    paths: &[PathBuf],
    checked: CheckResult,
    catalogue: &Catalogue,
) -> CheckResult {
    let (mut files, found) = rules_files(paths);
    let own =
        checked.files.into_iter().filter(|(name, _)| !name.starts_with(builtin::DISPLAY_FOLDER));
    files.extend(builtin::scenarios_beside(&own.collect::<Vec<_>>()));
    check_files((files, found), catalogue, &DnsResolver::system())
}

/// Checks `text`, reported as the file `name`, together with folders and files.
pub fn check_text(
    name: &str,
    text: String,
    paths: &[PathBuf],
    catalogue: &Catalogue,
) -> CheckResult {
    let (mut files, found) = rules_files(paths);
    files.push((name.to_owned(), text));
    check_files((files, found), catalogue, &DnsResolver::system())
}

fn check_files(
    (files, mut found): (Vec<(String, String)>, Vec<Diagnostic>),
    catalogue: &Catalogue,
    asked: &DnsResolver,
) -> CheckResult {
    let known: BTreeSet<_> =
        files.iter().map(|(name, _)| canonicalize_existing(Path::new(name))).collect();
    let FilesByKind { mut rules, configs, clusters, alerts } = group_by_kind(files);
    let (mut loaded, mut named, mut part_of) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut valid = Vec::new();
    for (name, text) in &configs {
        let folder = Path::new(name).parent().unwrap_or(Path::new(""));
        let Loaded { config, found, files } = load_with_resolver(name, text, folder, asked);
        if let Some(config) = config {
            named.extend(config.rules.clone());
            valid.push((name, text, config));
        }
        part_of.extend(files.iter().map(|(name, _)| canonicalize_existing(Path::new(name))));
        loaded.push((canonicalize_existing(Path::new(name)), found, files));
    }
    let mut checked = CheckResult::default();
    let is_read = |name: &String| {
        valid.iter().any(|(read, ..)| *read == name)
            || part_of.contains(&canonicalize_existing(Path::new(name)))
    };
    if configs.iter().chain(&clusters).all(|(name, _)| is_read(name)) {
        checked.clusters =
            valid.iter().flat_map(|(.., config)| &config.clusters).cloned().collect();
    }
    // Skip files that another configuration includes: a cluster file can look like a configuration.
    for (_, problems, files) in loaded.into_iter().filter(|(path, ..)| !part_of.contains(path)) {
        found.extend(problems);
        checked.files.extend(files);
    }
    // Skip files that a configuration has already read, possibly under another spelling of the path.
    let is_other =
        |(name, _): &(String, String)| !part_of.contains(&canonicalize_existing(Path::new(name)));
    for (name, text) in clusters.iter().filter(|file| is_other(file)) {
        found.extend(inventory::check_standalone_file(name, text, asked));
    }
    let (more, problems) = rules_files(&named);
    found.extend(problems);
    checked.note_unrecognised_files(&named);
    let is_new =
        |(name, _): &(String, String)| !known.contains(&canonicalize_existing(Path::new(name)));
    rules.extend(more.into_iter().filter(is_new));
    let mut configs_in_use = valid
        .iter()
        .filter(|(name, ..)| !part_of.contains(&canonicalize_existing(Path::new(name))));
    if configs_in_use.any(|(.., config)| config.builtin_rules)
        || (valid.is_empty() && builtin::are_extended_by(&rules))
    {
        builtin::add_rules(&mut rules);
    }
    let (all, problems) = rules::load(&rules, catalogue);
    found.extend(problems);
    for (name, text, config) in valid {
        if !part_of.contains(&canonicalize_existing(Path::new(name))) {
            checked.watch_every = checked.watch_every.max(config.poll.every);
            found.extend(probe_interval::check(name, text, config.poll.timeout, &all));
            if !rules::has_errors(&found) {
                found.extend(builtin::warn_if_no_responses(name, text, &config, &all));
            }
            let others = checked.files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
            let files: Vec<_> =
                [(name.as_str(), text.as_str())].into_iter().chain(others).collect();
            found.extend(schedule::check_scheduled_playbooks(&config.clusters, &all, &files));
            found.extend(policy::check_policies(&config.clusters, (&all, catalogue), &files));
        }
    }
    found.sort_by(|a, b| (&a.file, a.span.start, a.id).cmp(&(&b.file, b.span.start, b.id)));
    let skipped = alerts.iter().map(|(name, _)| (name.clone(), "the file is for Prometheus"));
    checked.skipped.extend(skipped);
    let configured = configs.into_iter().chain(clusters).filter(is_other);
    checked.files.extend(configured.chain(rules).chain(alerts));
    CheckResult { found, rules: all, ..checked }
}

fn group_by_kind(files: Vec<(String, String)>) -> FilesByKind {
    let mut by_content = FilesByKind::default();
    for (name, text) in files {
        // A failed `quorate init >quorate.yaml` leaves an empty file, which would pass as rules.
        let is_empty_config = text.trim().is_empty() && Path::new(&name).ends_with("quorate.yaml");
        let content =
            if is_empty_config { DetectedFileKind::Config } else { detect_file_kind(&text) };
        by_content.files_mut(content).push((name, text));
    }
    by_content
}

/// The names and contents of files, grouped by kind.
#[derive(Default)]
struct FilesByKind {
    rules: Vec<(String, String)>,
    configs: Vec<(String, String)>,
    clusters: Vec<(String, String)>,
    alerts: Vec<(String, String)>,
}

impl FilesByKind {
    fn files_mut(&mut self, content: DetectedFileKind) -> &mut Vec<(String, String)> {
        match content {
            DetectedFileKind::Rules => &mut self.rules,
            DetectedFileKind::Config => &mut self.configs,
            DetectedFileKind::Cluster => &mut self.clusters,
            DetectedFileKind::Alerts => &mut self.alerts,
        }
    }
}

fn detect_file_kind(text: &str) -> DetectedFileKind {
    // Fast path: most files are rules, and can be recognised without parsing.
    let may_be_alerts = text.contains("groups") || text.contains("rule_files");
    if !may_be_alerts && text.lines().any(|line| line.starts_with("kind:")) {
        return DetectedFileKind::Rules;
    }
    let (documents, _) = documents(text);
    let has = |key: &str| documents.iter().any(|document| document.root.get(key).is_some());
    // If the YAML does not parse, look for the key at the start of a line.
    let starts = |key: &str| documents.is_empty() && text.lines().any(|line| line.starts_with(key));
    // Prometheus rule files, and promtool's tests of them
    if has("groups") || has("rule_files") {
        DetectedFileKind::Alerts
    } else if has("kind") || has("apiVersion") || starts("kind:") || starts("apiVersion:") {
        DetectedFileKind::Rules
    } else if has("etcd") && has("name") {
        DetectedFileKind::Cluster
    } else if ["clusters", super::defaults::DEFAULTS_KEY, "listen", "store", "rules", "webhook"]
        .iter()
        .any(|key| has(key) || starts(key))
    {
        DetectedFileKind::Config
    } else {
        DetectedFileKind::Rules
    }
}
