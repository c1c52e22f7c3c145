//! `quorate rules export`: writes the built-in rules out for editing.

use std::{fs, io, path::Path};

use crate::{
    cli::{CliError, out::CliOutput},
    config::builtin,
};
use quorate_domain::rules::playbook::phases;
use quorate_targets::monitoring::notify::DEFAULT_RUNBOOK_URL;

/// Exports the built-in rule files to `dir`, skipping those that are already there. If an existing file has different
/// content, it fails and writes nothing.
pub(crate) fn export(
    dir: &Path,
    runbook_url: Option<&str>,
    inline: bool,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let mut missing = Vec::new();
    for (name, text) in builtin::shipped_files() {
        let path = dir.join(name);
        let text = text.replace(DEFAULT_RUNBOOK_URL, runbook_url.unwrap_or(DEFAULT_RUNBOOK_URL));
        let text = if inline { phases::inline_phases(&text) } else { text };
        match fs::read(&path) {
            Ok(existing) if existing == text.as_bytes() => {}
            Ok(_) => {
                return Err(CliError::No(format!(
                    "{} exists with different content. Nothing was written. Export to a new folder and compare the two.",
                    path.display()
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push((path, text)),
            Err(error) => return Err(write_error(&path, &error)),
        }
    }
    for (path, text) in &missing {
        fs::create_dir_all(path.parent().unwrap_or(dir))
            .and_then(|()| fs::write(path, text))
            .map_err(|error| write_error(path, &error))?;
    }
    out.line(format!(
        "Exported the built-in rules to {} (new files: {}).",
        dir.display(),
        missing.len()
    ));
    out.line("A folder named `rules` beside quorate.yaml is loaded unless that file sets `rules`.");
    out.line("To use another folder, list its `responses` and `playbooks` folders under `rules`.");
    Ok(())
}

fn write_error(path: &Path, error: &io::Error) -> CliError {
    CliError::No(format!("cannot write {}: {error}. Choose a writable folder.", path.display()))
}
