//! `quorate test`, `simulate` and `backtest`, which try out rules without touching a cluster.

pub(super) mod args;
mod backtest;
mod history;
mod junit;
mod scenarios;
mod simulate;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

pub(super) use self::{backtest::backtest, scenarios::run_scenarios, simulate::simulate};
use super::{
    CliError,
    out::{has_colour, print_raw_diagnostics},
    render::diagnostics::{Format, diagnostics, summary},
};
use crate::{
    config::{self, CheckResult},
    trial::TrialError,
};
use quorate_domain::rules::{Rules, diagnostic::Severity};
use quorate_engine::format_error_chain;
use quorate_targets::dispatch::catalogue::catalogue;

fn to_cli_error(error: &TrialError) -> CliError {
    CliError::No(format_error_chain(error))
}

fn paths_or_default(paths: &[PathBuf]) -> Vec<PathBuf> {
    if paths.is_empty() { vec![PathBuf::from("rules")] } else { paths.to_vec() }
}

/// Loads and checks the rules in these paths, or in `./rules` if none are given.
fn load_rules(paths: &[PathBuf]) -> Result<CheckResult, CliError> {
    let paths = &paths_or_default(paths);
    if let Some(path) = paths.iter().find(|path| !path.exists()) {
        return Err(CliError::Usage(format!(
            "{} does not exist. Specify the rule files or folders, or create them with `quorate rules export DIR`.",
            path.display()
        )));
    }
    Ok(config::check_paths(paths, Path::new("."), &catalogue()))
}

/// Returns the rules, or prints their errors and fails.
fn require_valid_rules(checked: CheckResult) -> Result<Arc<Rules>, CliError> {
    let errors = checked.found.iter().filter(|one| one.severity == Severity::Error);
    let errors: Vec<_> = errors.cloned().collect();
    if errors.is_empty() {
        return Ok(Arc::new(checked.rules));
    }
    let text_of = |file: &str| checked.text(file);
    print_raw_diagnostics(&diagnostics(&errors, text_of, Format::Full, has_colour(&io::stderr())));
    Err(CliError::No(summary(&errors)))
}

/// Formats a count with its noun, as in `1 run` and `2 runs`.
fn count_with_noun(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
