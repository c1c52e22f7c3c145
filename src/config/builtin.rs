//! The rules that are compiled into the program, and when they apply.

use std::{fs::File, io, os::unix::fs::OpenOptionsExt as _, path::Path};

use include_dir::{Dir, include_dir};

use super::{Config, files};
use quorate_domain::rules::{
    Rules, codes,
    diagnostic::Diagnostic,
    yaml::{documents, read::Sink},
};

static RULES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/rules");

/// The value of `rules` that selects the built-in rules.
pub(super) const KEYWORD: &str = "builtin";

/// The folder name under which diagnostics show built-in files.
pub(crate) const FOLDER: &str = "<built-in>";

/// An empty file in every store created by a version with built-in rules. An older installation without
/// rules repaired nothing, and an upgrade must not change that.
pub(crate) const STORE_MARKER: &str = "builtin-rules";

/// The relative path and text of every response, playbook, scenario, schema and Prometheus rule file.
pub(crate) fn shipped() -> impl Iterator<Item = (&'static Path, &'static str)> {
    let all = RULES.dirs().flat_map(Dir::files).filter(|file| !files::is_hidden(file.path()));
    all.filter_map(|file| Some((file.path(), file.contents_utf8()?)))
}

/// The responses and playbooks, as the rule loader takes them.
pub(crate) fn rule_files() -> Vec<(String, String)> {
    shipped()
        .filter(|(path, _)| path.starts_with("responses") || path.starts_with("playbooks"))
        .filter(|(path, _)| files::is_yaml(path))
        .map(|(path, text)| (format!("{FOLDER}/{}", path.display()), text.to_owned()))
        .collect()
}

/// Chooses the rules of a configuration in `folder` that has no `rules` key.
pub(super) fn apply_default(config: &mut Config, folder: &Path) {
    config.rules.retain(|path| path.exists());
    // A dangling link counts as a folder: the user's own rules are missing, and ours are no substitute.
    let has_folder = folder.join("rules").symlink_metadata().is_ok();
    config.builtin_rules = !has_folder && !predates_builtin_rules(&config.store);
}

pub(super) fn predates_builtin_rules(store: &Path) -> bool {
    quorate_store::embedded_exists(store) && !store.join(STORE_MARKER).exists()
}

/// Lets the built-in rules apply by default to a store that was just created.
pub(crate) fn mark_new_store(store: &Path) -> io::Result<()> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(store.join(STORE_MARKER))?
        .sync_all()?;
    File::open(store)?.sync_all()
}

/// Warns about a configuration that has clusters but loads no response.
pub(super) fn check_responses(
    file: &str,
    text: &str,
    config: &Config,
    rules: &Rules,
) -> Vec<Diagnostic> {
    let has_own = !config.rules.is_empty() && !rules.responses.is_empty();
    if config.clusters.is_empty() || config.builtin_rules || has_own {
        return Vec::new();
    }
    let (documents, _) = documents(text);
    let written = documents.first().and_then(|document| document.root.get("rules"));
    let cause = if written.is_some() {
        "`rules` names no response"
    } else if Path::new(file).with_file_name("rules").symlink_metadata().is_ok() {
        "the `rules` folder replaces the built-in rules, and `rules/responses` has no response"
    } else {
        "the built-in rules are off because an earlier version created the store"
    };
    let mut sink = Sink::new(file, text);
    sink.add_help(
        &codes::NO_RESPONSES,
        &written.map_or(0..0, |node| node.span.clone()),
        format!("no alert will lead to a repair: {cause}"),
        "set `rules: builtin`, or list your responses and playbooks under `rules`",
    );
    sink.finish()
}
