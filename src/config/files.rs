//! Finds and reads rule and configuration files.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use quorate_domain::rules::{
    codes,
    diagnostic::Diagnostic,
    yaml::{FILE_BYTES_MAX, Node, documents, read::DiagnosticSink},
};
use quorate_http::auth::secret::read_regular;

/// Reads the given files, and the `*.yaml` and `*.yml` files under the given folders, sorted by name.
///
/// An unreadable path produces a diagnostic. Paths are kept as given, so that the user can open the file that a
/// diagnostic names. Hidden files are skipped.
pub fn rules_files(paths: &[PathBuf]) -> (Vec<(String, String)>, Vec<Diagnostic>) {
    let (names, mut problems) = expand_yaml_paths(paths);
    let mut files = Vec::new();
    for path in names {
        match read(&path) {
            Ok(text) => files.push((path.display().to_string(), text)),
            Err(error) => problems.push(unreadable_diagnostic(&path, &error)),
        }
    }
    (files, problems)
}

/// The factor by which the size limits for quorate's own YAML files are raised for Prometheus rule files.
pub(super) const ALERT_FILE_SCALE: usize = 32;

/// Reads every file under the paths of `check --alerts`, whatever its name, with the error of each that is unreadable.
pub(crate) fn alert_files(paths: &[PathBuf]) -> Vec<(String, io::Result<String>)> {
    let (mut names, mut files) = (Vec::new(), Vec::new());
    for path in paths {
        if let Err(error) = collect_files(path, &|_| true, &mut names) {
            files.push((path.display().to_string(), Err(error)));
        }
    }
    names.sort();
    names.dedup();
    let limit = (FILE_BYTES_MAX * ALERT_FILE_SCALE) as u64;
    files.extend(names.iter().map(|path| (path.display().to_string(), read_regular(path, limit))));
    files
}

/// Expands folders into their YAML files, and sorts all files by name.
pub(super) fn expand_yaml_paths(paths: &[PathBuf]) -> (Vec<PathBuf>, Vec<Diagnostic>) {
    let (mut names, mut problems) = (Vec::new(), Vec::new());
    for path in paths {
        if let Err(error) = collect_files(path, &is_yaml, &mut names) {
            problems.push(unreadable_diagnostic(path, &error));
        }
    }
    names.sort();
    names.dedup();
    (names, problems)
}

/// The files in these folders that are not YAML, Markdown or JSON Schemas.
pub(super) fn unrecognised_files(paths: &[PathBuf]) -> Vec<PathBuf> {
    let is_other = |path: &Path| {
        let name = path.as_os_str().as_encoded_bytes();
        !is_yaml(path) && !name.ends_with(b".md") && !name.ends_with(b".schema.json")
    };
    let mut names = Vec::new();
    for folder in paths.iter().filter(|path| path.is_dir()) {
        // Ignore an error: `expand_yaml_paths` reports the same one.
        collect_files(folder, &is_other, &mut names).unwrap_or_default();
    }
    names.sort();
    names
}

/// The text of one file.
pub(super) fn read(path: &Path) -> io::Result<String> {
    read_regular(path, FILE_BYTES_MAX as u64)
}

/// The diagnostic for a path that cannot be read.
pub(super) fn unreadable_diagnostic(path: &Path, error: &io::Error) -> Diagnostic {
    let code = &codes::UNREADABLE;
    Diagnostic {
        meant_key: None,
        id: code.id,
        severity: code.severity,
        message: format!("cannot be read: {error}"),
        file: path.display().to_string(),
        span: 0..0,
        line: 1,
        column: 1,
        help: None,
    }
}

/// Parses the sink's text as a single YAML document and reports its problems. Returns `None` if there is no content.
pub(super) fn parse_single_document(sink: &mut DiagnosticSink<'_>, what: &str) -> Option<Node> {
    let (documents, found) = documents(sink.text());
    for (code, span, message, help) in found {
        sink.push(code, &span, message, help);
    }
    if let Some(second) = documents.get(1) {
        sink.add(
            &codes::WRONG_TYPE,
            &second.root.span,
            format!("{what} must be a single YAML document"),
        );
    }
    let root = documents.into_iter().next().map(|first| first.root);
    root.inspect(|root| super::lints::shell_syntax::check(root, sink))
}

/// Whether a file's name says that it is YAML, in upper or lower case.
pub(super) fn is_yaml(path: &Path) -> bool {
    path.extension().is_some_and(|ending| {
        ending.eq_ignore_ascii_case("yaml") || ending.eq_ignore_ascii_case("yml")
    })
}

/// Whether a file's name starts with a dot, as do editors' temporary files and the `..data` entry of a mounted
/// `ConfigMap`.
pub(super) fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn collect_files(
    path: &Path,
    is_wanted: &dyn Fn(&Path) -> bool,
    names: &mut Vec<PathBuf>,
) -> io::Result<()> {
    if !fs::metadata(path)?.is_dir() {
        names.push(path.to_path_buf());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let path = entry.path();
        if is_hidden(&path) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect_files(&path, is_wanted, names)?;
        } else if is_wanted(&path) {
            names.push(path);
        }
    }
    Ok(())
}
