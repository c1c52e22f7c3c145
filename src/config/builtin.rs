//! The rules that are compiled into the program, and when they apply.

use std::{
    collections::BTreeSet, fs::File, io, os::unix::fs::OpenOptionsExt as _, path::Path, slice,
};

use include_dir::{Dir, include_dir};

use super::{Config, files};
use quorate_domain::{
    cell::admit::coverage::uncovered_components,
    rules::{
        Rules, codes,
        diagnostic::Diagnostic,
        yaml::{Node, YamlValue, documents, read::DiagnosticSink},
    },
};

static RULES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/rules");

/// The folders of the rules that a server loads. Each file there has the name of its rule.
const RULE_FOLDERS: [&str; 2] = ["responses", "playbooks"];

/// The value of `rules` that selects the built-in rules.
pub(super) const BUILTIN_KEYWORD: &str = "builtin";

/// The folder name under which diagnostics show built-in files.
pub(crate) const DISPLAY_FOLDER: &str = "<built-in>";

/// The name of an empty file that marks a store as created by a version of quorate that has built-in rules. With an
/// existing store, those rules apply by default only if it has this file: an older installation without rules repaired
/// nothing, and an upgrade must not change that.
pub(crate) const STORE_MARKER: &str = "builtin-rules";

/// The relative path and text of every response, playbook, scenario, schema and Prometheus rule file.
pub(crate) fn shipped_files() -> impl Iterator<Item = (&'static Path, &'static str)> {
    let all = RULES.dirs().flat_map(Dir::files).filter(|file| !files::is_hidden(file.path()));
    all.filter_map(|file| Some((file.path(), file.contents_utf8()?)))
}

/// The responses and playbooks, as the rule loader takes them.
pub(crate) fn rule_files() -> Vec<(String, String)> {
    RULE_FOLDERS.map(files_in).concat()
}

fn files_in(folder: &str) -> Vec<(String, String)> {
    shipped_files()
        .filter(|(path, _)| path.starts_with(folder) && files::is_yaml(path))
        .map(|(path, text)| (format!("{DISPLAY_FOLDER}/{}", path.display()), text.to_owned()))
        .collect()
}

/// Adds the built-in rules to the user's. A response or playbook of the user's replaces the one of the same name.
pub(super) fn add_rules(files: &mut Vec<(String, String)>) {
    let own: BTreeSet<_> =
        files.iter().flat_map(|(_, text)| document_kinds_and_names(text)).collect();
    let is_replaced = |text: &str| {
        !own.is_empty() && document_kinds_and_names(text).iter().any(|head| own.contains(head))
    };
    files.extend(rule_files().into_iter().filter(|(_, text)| !is_replaced(text)));
}

/// Whether files that no configuration names depend on the built-in rules: they have a hook or an override, or name a
/// built-in rule. The folders `responses` and `playbooks` together are a complete copy, which may use the same names.
pub(super) fn are_extended_by(files: &[(String, String)]) -> bool {
    let has_folder = |folder: &str| {
        files
            .iter()
            .any(|(name, _)| Path::new(name).parent().is_some_and(|it| it.ends_with(folder)))
    };
    let is_copy = RULE_FOLDERS.into_iter().all(has_folder);
    let shipped = shipped_files().map(|(path, _)| path);
    let shipped = shipped.filter(|path| RULE_FOLDERS.iter().any(|it| path.starts_with(it)));
    let names: BTreeSet<_> = shipped.filter_map(|path| path.file_stem()?.to_str()).collect();
    parsed_documents(files).any(|root| {
        matches!(text_at(&root, &["kind"]), Some("Hook" | "Override"))
            || (!is_copy && has_any_value(&root, &names))
    })
}

/// The built-in scenarios to run beside those in the user's files. They expect the default settings, so the user's
/// scenarios stand in for those of overridden responses, and for those of the same name.
pub(super) fn scenarios_beside(own: &[(String, String)]) -> Vec<(String, String)> {
    let own: Vec<_> = parsed_documents(own).collect();
    let values = |kind: &str, path: &[&str]| -> BTreeSet<&str> {
        let of_kind = own.iter().filter(|root| text_at(root, &["kind"]) == Some(kind));
        of_kind.filter_map(|root| text_at(root, path)).collect()
    };
    let (name, response) = (["metadata", "name"], ["spec", "response"]);
    let (names, overridden) = (values("Scenario", &name), values("Override", &response));
    let is_replaced = |root: Node| {
        text_at(&root, &name).is_some_and(|it| names.contains(it))
            || text_at(&root, &response).is_some_and(|it| overridden.contains(it))
    };
    let mut files = files_in("scenarios");
    if !names.is_empty() {
        files.retain(|file| !parsed_documents(slice::from_ref(file)).any(is_replaced));
    }
    files
}

fn parsed_documents(files: &[(String, String)]) -> impl Iterator<Item = Node> {
    files.iter().flat_map(|(_, text)| documents(text).0).map(|document| document.root)
}

fn text_at<'n>(root: &'n Node, path: &[&str]) -> Option<&'n str> {
    path.iter().try_fold(root, |node, key| node.get(key))?.as_str()
}

fn has_any_value(node: &Node, values: &BTreeSet<&str>) -> bool {
    match &node.kind {
        YamlValue::Scalar(..) => node.as_str().is_some_and(|text| values.contains(text)),
        YamlValue::Seq(items) => items.iter().any(|item| has_any_value(item, values)),
        YamlValue::Map(pairs) => pairs.iter().any(|(_, value)| has_any_value(value, values)),
    }
}

/// The kind and name of each document.
pub(crate) fn document_kinds_and_names(text: &str) -> Vec<(String, String)> {
    let head = |root: &Node| {
        let (kind, name) = (text_at(root, &["kind"])?, text_at(root, &["metadata", "name"])?);
        Some((kind.to_owned(), name.to_owned()))
    };
    documents(text).0.iter().filter_map(|document| head(&document.root)).collect()
}

/// Chooses the rules of a configuration in `folder` that has no `rules` key.
pub(super) fn choose_default_rules(config: &mut Config, folder: &Path) {
    config.rules.retain(|path| path.exists());
    // A dangling symlink counts as a folder: the built-in rules must not silently replace the user's missing ones.
    let has_folder = folder.join("rules").symlink_metadata().is_ok();
    config.builtin_rules =
        !has_folder && (config.postgres.is_some() || !predates_builtin_rules(&config.store));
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

/// Warns about a configuration that has clusters but loads no response, or none for a cluster's etcd or nodes.
pub(super) fn warn_if_no_responses(
    file: &str,
    text: &str,
    config: &Config,
    rules: &Rules,
) -> Vec<Diagnostic> {
    if config.clusters.is_empty() || config.builtin_rules {
        return Vec::new();
    }
    let uncovered = config
        .clusters
        .iter()
        .find_map(|cluster| Some((uncovered_components(cluster, rules)?, &cluster.name)));
    let effect = match uncovered {
        _ if config.rules.is_empty() || rules.responses.is_empty() => {
            "no alert will lead to a repair".to_owned()
        }
        Some((components, cluster)) => format!("no response covers {components} of {cluster}"),
        None => return Vec::new(),
    };
    let (documents, _) = documents(text);
    let written = documents.first().and_then(|document| document.root.get("rules"));
    let cause = if written.is_some() {
        "`rules` does not include `builtin`"
    } else if Path::new(file).with_file_name("rules").symlink_metadata().is_ok() {
        "the `rules` folder replaces the built-in rules"
    } else {
        "the built-in rules are off because an earlier version created the store"
    };
    let mut sink = DiagnosticSink::new(file, text);
    sink.add_help(
        &codes::NO_RESPONSES,
        &written.map_or(0..0, |node| node.span.clone()),
        format!("{effect}: {cause}"),
        "add `builtin` to `rules`, or list your own responses and playbooks there",
    );
    sink.finish()
}
