//! `quorate check`: reports every problem in configuration and rule files.

use std::{
    collections::BTreeSet,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use crate::{
    cli::{
        CliError,
        args::{CheckArgs, CheckFormat},
        out::{CliOutput, has_colour, print_error},
        render::diagnostics::{Format, diagnostics, summary},
    },
    config::{self, CheckResult},
};
use quorate_domain::rules::{diagnostic::Severity, yaml::FILE_BYTES_MAX};
use quorate_targets::dispatch::catalogue::catalogue;

pub(crate) fn check(check: &CheckArgs, out: &mut CliOutput) -> Result<(), CliError> {
    let checked = load_and_check(check)?;
    let format = match check.format {
        CheckFormat::Full => Format::Full,
        CheckFormat::Concise => Format::Concise,
        CheckFormat::Json => Format::Json,
        CheckFormat::Sarif => Format::Sarif,
    };
    let text_of = |file: &str| checked.text(file);
    out.text(diagnostics(&checked.found, text_of, format, has_colour(&io::stdout())));
    for (file, why) in &checked.skipped {
        print_error(format!("{file} is not checked: {why}"));
    }
    if checked.files.is_empty() && checked.found.is_empty() {
        return Err(CliError::Usage(
            "No configuration or rules found. Specify the files or folders to check.".into(),
        ));
    }
    if matches!(format, Format::Full | Format::Concise) {
        for note in checked.override_notes(&catalogue()) {
            out.line(format!("note: {note}"));
        }
        let skipped: BTreeSet<&String> = checked.skipped.iter().map(|(file, _)| file).collect();
        let (builtin, own): (Vec<_>, Vec<_>) = checked
            .files
            .keys()
            .partition(|file| file.starts_with(config::builtin::DISPLAY_FOLDER));
        let builtin = if builtin.is_empty() { "" } else { " and the built-in rules" };
        let files = match own.iter().filter(|file| !skipped.contains(**file)).count() {
            1 => "1 file".to_owned(),
            count => format!("{count} files"),
        };
        let summary = Some(summary(&checked.found)).filter(|summary| !summary.is_empty());
        out.line(format!("{files}{builtin}: {}", summary.as_deref().unwrap_or("no problems")));
    }
    let failing = checked.count(Severity::Error) > 0
        || (check.strict && checked.count(Severity::Warning) > 0);
    if failing { Err(CliError::No(String::new())) } else { Ok(()) }
}

fn load_and_check(check: &CheckArgs) -> Result<CheckResult, CliError> {
    let (piped, paths): (Vec<PathBuf>, Vec<PathBuf>) =
        check.paths.iter().cloned().partition(|path| path.as_os_str() == "-");
    if let Some(path) = paths.iter().chain(&check.alerts).find(|path| !path.exists()) {
        return Err(CliError::Usage(format!("{} does not exist", path.display())));
    }
    let mut checked = if piped.is_empty() {
        config::check_paths(&paths, Path::new("."), &catalogue())
    } else {
        let text = io::read_to_string(io::stdin().take(FILE_BYTES_MAX as u64 + 1));
        let text = text.map_err(|error| CliError::Usage(format!("standard input: {error}")))?;
        config::check_text("<stdin>", text, &paths, &catalogue())
    };
    let mut alerts = Vec::new();
    for (name, text) in config::files::alert_files(&check.alerts) {
        match text {
            Ok(text) => alerts.push((name, text)),
            Err(error) => print_error(format!("{name} is not checked: {error}")),
        }
    }
    if alerts.is_empty() && !check.alerts.is_empty() {
        return Err(CliError::Usage("--alerts names no readable file".into()));
    }
    checked.lint(&alerts, &catalogue());
    Ok(checked)
}
