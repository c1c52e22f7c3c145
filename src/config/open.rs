//! Loads the configuration and its rules for startup and reload. An error in either rejects both.

use std::{
    path::Path,
    sync::{Arc, PoisonError},
};

use super::{
    CheckResult, Config, Loaded, RetainedConfig, builtin, files,
    inventory::{policy, schedule, shared::UnusableClusters},
    lints::probe_interval,
    load::{load, load_retained, load_tolerantly, load_without_secrets},
    rules_files,
};
use quorate_domain::{
    inventory::Cluster,
    rules::{self, Rules, action::Catalogue, has_errors},
};

/// Configuration and rules that were read together.
#[derive(Debug)]
pub struct ConfigAndRules {
    /// The configuration and rules, unless either has errors. Warnings do not prevent loading.
    pub valid: Option<(Config, Rules)>,
    /// Every file that was read and every problem.
    pub checked: CheckResult,
}

/// Reads a configuration file and the rules that it names. Without a file, uses the defaults with the rules in `folder`
/// or the built-in ones.
///
/// Relative paths in the file start at the file's own folder.
pub fn open(file: Option<&Path>, folder: &Path, catalogue: &Catalogue) -> ConfigAndRules {
    open_with_loader(load, file, folder, catalogue, None)
}

/// Like [`open`], but one cluster's missing file does not keep the others from being served. That cluster is served too:
/// its files are read at each use, so its checks fail until they are back.
///
/// It is still an error if every cluster lacks a file, or if `is_tolerated` is false for one that does.
pub(crate) fn open_for_serving(
    file: Option<&Path>,
    folder: &Path,
    catalogue: &Catalogue,
    is_tolerated: impl Fn(&Cluster) -> bool,
) -> ConfigAndRules {
    let unusable = UnusableClusters::default();
    let load =
        |name: &str, text: &str, folder: &Path| load_tolerantly(name, text, folder, &unusable);
    let opened = open_with_loader(load, file, folder, catalogue, None);
    let unusable = unusable.into_inner().unwrap_or_else(PoisonError::into_inner);
    let is_servable = |(config, _): &(Config, Rules)| {
        let mut affected =
            config.clusters.iter().filter(|cluster| unusable.contains(&cluster.name));
        unusable.len() < config.clusters.len() && affected.all(|cluster| is_tolerated(cluster))
    };
    if unusable.is_empty() || opened.valid.as_ref().is_some_and(is_servable) {
        opened
    } else {
        open(file, folder, catalogue)
    }
}

/// Like `open`, but secrets, keys and certificates may be missing. For simulations and offline store commands.
pub fn open_without_secrets(
    file: Option<&Path>,
    folder: &Path,
    catalogue: &Catalogue,
) -> ConfigAndRules {
    open_with_loader(load_without_secrets, file, folder, catalogue, None)
}

/// Like [`open`], but reads the copies of the files that were saved at an earlier load, not the files on disk.
pub(crate) fn open_retained(
    file: &Path,
    retained: &RetainedConfig,
    catalogue: &Catalogue,
) -> ConfigAndRules {
    let load = |name: &str, text: &str, folder: &Path| load_retained(name, text, folder, retained);
    open_with_loader(load, Some(file), Path::new(""), catalogue, Some(retained))
}

fn open_with_loader(
    load: impl Fn(&str, &str, &Path) -> Loaded,
    file: Option<&Path>,
    folder: &Path,
    catalogue: &Catalogue,
    retained: Option<&RetainedConfig>,
) -> ConfigAndRules {
    let mut checked = CheckResult::default();
    let config = match file {
        None => {
            let mut config = Config::without_file(folder);
            builtin::choose_default_rules(&mut config, folder);
            Some(config)
        }
        Some(path) => match RetainedConfig::read(retained, path) {
            Ok(text) => {
                let name = path.display().to_string();
                let folder = path.parent().unwrap_or(Path::new(""));
                let loaded = load(&name, &text, folder);
                checked.files.insert(name, text);
                checked.files.extend(loaded.files);
                checked.found.extend(loaded.found);
                loaded.config
            }
            Err(error) => {
                checked.found.push(files::unreadable_diagnostic(path, &error));
                None
            }
        },
    };
    let Some(mut config) = config else { return ConfigAndRules { valid: None, checked } };
    let (mut texts, found) =
        retained.map_or_else(|| rules_files(&config.rules), |it| (it.rule_files(), Vec::new()));
    if config.builtin_rules {
        builtin::add_rules(&mut texts);
    }
    checked.found.extend(found);
    let (rules, found) = rules::load(&texts, catalogue);
    checked.found.extend(found);
    if let Some(name) = file.map(|path| path.display().to_string()) {
        let slow = probe_interval::check(&name, checked.text(&name), config.poll.timeout, &rules);
        checked.found.extend(slow);
        let others = checked.files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        let files: Vec<_> =
            [(name.as_str(), checked.text(&name))].into_iter().chain(others).collect();
        let unfit = schedule::check_scheduled_playbooks(&config.clusters, &rules, &files);
        let idle_entries = policy::check_policies(&config.clusters, (&rules, catalogue), &files);
        checked.found.extend(unfit.into_iter().chain(idle_entries));
        if !has_errors(&checked.found) {
            let idle = builtin::warn_if_no_responses(&name, checked.text(&name), &config, &rules);
            checked.found.extend(idle);
        }
    }
    checked.files.extend(texts);
    if let (Some(main), Some(mut postgres)) = (file, config.postgres.take()) {
        let retained = RetainedConfig::new(&main.display().to_string(), &checked.files, &config);
        postgres.retained = Some(Arc::new(retained));
        config.postgres = Some(postgres);
    }
    let valid = (!has_errors(&checked.found)).then_some((config, rules));
    ConfigAndRules { valid, checked }
}
