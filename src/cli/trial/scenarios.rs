//! `quorate test`: runs scenarios, and prints the expected and actual results of those that fail.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{
    args::TestArgs,
    count_with_noun,
    junit::{self, JunitCase},
    load_rules, paths_or_default, require_valid_rules,
};
use crate::{
    cli::{
        CliError,
        out::{CliOutput, escape_control_chars},
    },
    config,
    trial::{Coverage, RuleElementKind, ScenarioResult, configured_cluster, run_scenario},
};
use quorate_domain::rules::has_errors;
use quorate_domain::{base::time::format_duration, rules::scenario::Scenario};
use quorate_targets::dispatch::catalogue::catalogue;

pub(in crate::cli) fn run_scenarios(args: &TestArgs, out: &mut CliOutput) -> Result<(), CliError> {
    // Remove the old report first. If no scenario runs, it must not pass for this run's report.
    if let Some(path) = args.junit.as_ref().filter(|path| path.is_file()) {
        drop(fs::remove_file(path));
    }
    let is_builtin = |name: &String| name.starts_with(config::builtin::DISPLAY_FOLDER);
    let (mut paths, mut checked) = (paths_or_default(&args.paths), load_rules(&args.paths)?);
    let own = checked.files.iter().filter(|(name, _)| !is_builtin(name));
    let mut heads = own.flat_map(|(_, text)| config::builtin::document_kinds_and_names(text));
    if !args.paths.is_empty() && !heads.any(|(kind, _)| kind == "Response") {
        paths = with_sibling_rule_folders(&args.paths);
    }
    if paths.len() > args.paths.len().max(1) {
        checked = load_rules(&paths)?;
    }
    if checked.files.keys().any(is_builtin) && !has_errors(&checked.found) {
        checked = config::check_with_builtin_scenarios(&paths, checked, &catalogue());
    }
    let clusters = std::mem::take(&mut checked.clusters);
    let rules = require_valid_rules(checked)?;
    let is_meant = |one: &&Scenario| args.run.as_ref().is_none_or(|part| one.name.contains(part));
    let (mut coverage, mut cases) = (Coverage::of(&rules), Vec::new());
    for scenario in rules.scenarios.iter().map(AsRef::as_ref).filter(is_meant) {
        let began = Instant::now();
        let entry = configured_cluster(scenario, &clusters);
        let played = run_scenario(scenario, entry, &rules, &mut coverage)
            .map_err(|error| super::to_cli_error(&error))?;
        let settings = entry.map_or_else(String::new, |entry| {
            format!(
                " (with the configured settings of {}: mode {})",
                entry.name,
                entry.mode.label()
            )
        });
        let failure = (!played.misses.is_empty())
            .then(|| format_unmet_expectations(scenario, &played) + &format_timeline(&played));
        out.line(format!(
            "{} {}{settings}",
            if failure.is_some() { "FAILED" } else { "ok    " },
            scenario.name
        ));
        out.text(
            failure
                .clone()
                .or_else(|| args.verbose.then(|| format_timeline(&played)))
                .unwrap_or_default(),
        );
        cases.push(JunitCase { scenario, took: began.elapsed(), failure });
    }
    if cases.is_empty() {
        return Err(CliError::Usage("No matching scenarios found, so nothing was tested.".into()));
    }
    let failed = cases.iter().filter(|case| case.failure.is_some()).count();
    out.line(format!(
        "{}: {} passed, {failed} failed",
        count_with_noun(cases.len(), "scenario"),
        cases.len() - failed
    ));
    print_coverage(&coverage, args.coverage, out);
    if let Some(path) = &args.junit {
        let written = fs::write(path, junit::render_suite(&cases));
        written
            .map_err(|error| CliError::No(format!("cannot write {}: {error}", path.display())))?;
    }
    if failed == 0 { Ok(()) } else { Err(CliError::No(String::new())) }
}

/// Adds the `responses` and `playbooks` folders that are siblings of the scenarios' folder.
fn with_sibling_rule_folders(paths: &[PathBuf]) -> Vec<PathBuf> {
    let folder =
        if paths[0].is_dir() { &paths[0] } else { paths[0].parent().unwrap_or(Path::new("")) };
    let beside = ["responses", "playbooks"].map(|kind| folder.join("..").join(kind));
    let is_named = |path: &PathBuf| {
        paths.iter().any(|own| own.canonicalize().ok() == path.canonicalize().ok())
    };
    let beside = beside.into_iter().filter(|path| path.is_dir() && !is_named(path));
    paths.iter().cloned().chain(beside).collect()
}

fn format_unmet_expectations(scenario: &Scenario, played: &ScenarioResult) -> String {
    let lines = played.misses.iter().flat_map(|miss| {
        [
            format!("  {}:{}: {}", scenario.file, miss.line, miss.when),
            format!("    exp: {}", miss.expected),
            format!("    got: {}", miss.got),
        ]
    });
    lines.map(|line| escape_control_chars(&line) + "\n").collect()
}

fn format_timeline(played: &ScenarioResult) -> String {
    let lines = played.story.iter().map(|(at, line)| {
        let at = format_duration(Duration::from_secs(at.as_secs()));
        format!("    {at:>8}  {}: {}", line.about, line.text)
    });
    let head = if played.story.is_empty() { "  no incident was opened" } else { "  timeline:" };
    std::iter::once(head.to_owned())
        .chain(lines)
        .map(|line| escape_control_chars(&line) + "\n")
        .collect()
}

fn print_coverage(coverage: &Coverage, in_full: bool, out: &mut CliOutput) {
    let counts = RuleElementKind::ALL.map(|part| {
        let (reached, all) = coverage.reached_and_total(part);
        format!("{reached} of {all} {part}s")
    });
    out.line(format!("reached: {}", counts.join(", ")));
    for (part, of, name) in coverage.missed().filter(|_| in_full) {
        out.line(format!("  not reached: {part} {name} of {of}"));
    }
}
