//! `quorate simulate --prometheus`: shows the incidents and runs that past alerts would have led to.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use super::{args::SimulateArgs, to_cli_error};
use crate::{
    cli::{
        CliError,
        args::OutputFormat,
        out::{CliOutput, escape_control_chars, format_table, print_error},
    },
    trial::history::{
        HistoryReport, HistoryRequest, ReplayError, ReplayPhase, ReplayedIncident, replay_history,
    },
};
use quorate_domain::{
    base::{text, time::Time},
    inventory::{Cluster, Mode},
    rules::Rules,
};
use quorate_targets::monitoring::history::{HistoryError, TimeGrid};

const STEP_RANGE: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_hours(1);

pub(super) fn replay(
    url: &str,
    args: &SimulateArgs,
    (clusters, rules): (Vec<Arc<Cluster>>, Arc<Rules>),
    now: Time,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let grid = time_grid(args, now)?;
    let (labels, assumed) = (args.label.clone(), args.assume);
    let request = HistoryRequest { url: url.to_owned(), grid, labels, clusters, rules, assumed };
    let mut shown = None;
    let progress = |phase: ReplayPhase, done: u32| {
        let percent = u64::from(done) * 10 / u64::from(grid.points) * 10;
        if shown.replace((phase, percent)) != Some((phase, percent)) {
            print_error(match phase {
                ReplayPhase::ReadingAlerts => format!("Reading alerts: {percent}%"),
                ReplayPhase::Replaying => format!("Replaying: {percent}%"),
            });
        }
    };
    let report = replay_history(&request, progress).map_err(|error| explain_error(url, &error))?;
    let serialized = match args.output {
        OutputFormat::Table => {
            print_report(&report, out);
            return Ok(());
        }
        OutputFormat::Json => serde_json::to_string_pretty(&report).map_err(|it| it.to_string()),
        OutputFormat::Yaml => serde_yaml::to_string(&report).map_err(|it| it.to_string()),
    };
    out.line(serialized.map_err(CliError::No)?.trim_end());
    Ok(())
}

/// The times to read. They are multiples of the step, because caching query frontends round to those.
fn time_grid(args: &SimulateArgs, now: Time) -> Result<TimeGrid, CliError> {
    let step = args.step;
    if !STEP_RANGE.contains(&step) {
        return Err(CliError::Usage("--step must be between 1s and 1h.".into()));
    }
    let points = u32::try_from(args.since.as_millis() / step.as_millis()).unwrap_or(u32::MAX);
    if points == 0 {
        return Err(CliError::Usage("--since must be at least as long as --step.".into()));
    }
    let (Time(until), Time(step_ms)) = (args.until.unwrap_or(now), Time(0).after(step));
    let from = Time(until - until.rem_euclid(step_ms)).before(step * points);
    if from < Time(0) {
        return Err(CliError::Usage("The period must not begin before 1970.".into()));
    }
    Ok(TimeGrid { from, step, points })
}

fn explain_error(url: &str, error: &ReplayError) -> CliError {
    let error = match error {
        ReplayError::Prometheus(error) => error,
        ReplayError::Simulation(error) => return to_cli_error(error),
    };
    let message = text::sentence(&format!("Cannot read the history from {url}: {error}"));
    match error {
        HistoryError::Unavailable(_) => CliError::Unreachable(message),
        HistoryError::Denied(_) => CliError::Denied(format!(
            "{message} Credentials are taken from the cluster whose `prometheus.url` is this URL."
        )),
        HistoryError::TooLarge(_) => CliError::No(format!(
            "{message} Even a single point in time is too much. Raise the server's limit, or load fewer responses."
        )),
        HistoryError::Rejected(_) => CliError::No(format!(
            "{message} Check that the URL is the base of a Prometheus API, without /api/v1."
        )),
    }
}

fn print_report(report: &HistoryReport, out: &mut CliOutput) {
    let mut counts = BTreeMap::<&str, [usize; 3]>::new();
    for incident in &report.incidents {
        out.line(format_incident(incident));
        let [opened, confirmed, runs] = counts.entry(incident.response.as_str()).or_default();
        *opened += 1;
        *confirmed += usize::from(incident.confirmed_at.is_some());
        *runs += incident.runs.len();
    }
    if !counts.is_empty() {
        let row = |(response, counts): (&&str, &[usize; 3])| -> Vec<String> {
            std::iter::once((*response).to_owned()).chain(counts.map(|n| n.to_string())).collect()
        };
        let rows: Vec<_> = counts.iter().map(row).collect();
        out.line(format_table(&["RESPONSE", "INCIDENTS", "CONFIRMED", "RUNS"], &rows));
    }
    let total = |column: usize| counts.values().map(|row| row[column]).sum::<usize>();
    out.line(format!(
        "From {} to {}, {} matched a response: {}, {} confirmed, {}.",
        text::time(report.from),
        text::time(report.until),
        text::count(report.alerts, "alert"),
        text::count(total(0), "incident"),
        total(1),
        text::count(total(2), "run")
    ));
    if let Some(first) = report.first_alert_at {
        out.line(format!("The first of these alerts was recorded at {}.", text::time(first)));
    }
    for (title, lines) in [("Warnings", &report.warnings), ("Assumptions", &report.assumptions)] {
        if !lines.is_empty() {
            out.line(format!("\n{title}:"));
        }
        for line in lines {
            out.line(format!("- {}", escape_control_chars(line)));
        }
    }
}

/// A heading and one line for each event.
fn format_incident(incident: &ReplayedIncident) -> String {
    let ReplayedIncident { cluster, response, subject, alert, .. } = incident;
    let cause = if alert.is_empty() { "a probe" } else { alert.get("alertname") };
    let mut events = vec![(incident.opened_at, format!("opened by {cause}"))];
    let confirmation = incident.confirmed_at.zip(incident.evidence.as_ref());
    events.extend(confirmation.map(|(at, evidence)| (at, format!("confirmed: {evidence}"))));
    events.extend(incident.runs.iter().map(|run| {
        let mode = Mode::from(run.mode).label();
        (run.at, format!("run ({mode}): {} {}", run.playbook, run.params))
    }));
    let decisions = incident.decisions.iter();
    events
        .extend(decisions.map(|it| (it.at, format!("{} ({}): {}", it.action, it.reason, it.text))));
    let end = incident.closed_at.zip(incident.outcome);
    events.extend(end.map(|(at, outcome)| (at, format!("closed: {}", outcome.label()))));
    events.sort_by_key(|(at, _)| *at);
    let labels = if subject.is_empty() { String::new() } else { format!(" {subject}") };
    let state = if end.is_none() { " (still open)" } else { "" };
    let lines = events.iter().map(|(at, event)| format!("  {}  {event}", text::time(*at)));
    std::iter::once(format!("{response} {cluster}{labels}{state}"))
        .chain(lines)
        .map(|line| escape_control_chars(&line) + "\n")
        .collect()
}
