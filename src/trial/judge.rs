//! Checks one expectation of a scenario, and describes the actual result if it is not met.

use std::{collections::BTreeMap, time::Duration};

use super::{
    arguments,
    stage::{SCENARIO_START_TIME, TrialError, TrialHarness},
};
use quorate_domain::{
    base::time::{Time, format_duration},
    cell::response_bindings,
    incident::{Incident, IncidentEvent, backoff::Subject},
    journal::{cluster::ClusterState, record::Record},
    rules::scenario::{Event, Expectation, ExpectedFact, SampledValue, Series},
    run::{
        event::CleanupList,
        path::Path,
        state::{Run, StepRun},
    },
};

/// The value shown when there is no incident, run or decision.
const NONE_TEXT: &str = "none";

/// An expectation that was not met, or a timeline event that had no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmetExpectation {
    /// The line in the scenario file.
    pub line: usize,
    /// The scenario time, such as `at 30s`.
    pub when: String,
    /// What was expected.
    pub expected: String,
    /// The actual result at the end of that time.
    pub got: String,
}

impl UnmetExpectation {
    pub(super) fn for_refused_event(event: &Event, got: String) -> Self {
        let when = format!("at {}", format_duration(event.at));
        Self { line: event.line, when, expected: "the event takes effect".into(), got }
    }
}

/// Whether part of an expectation is met, and the last values observed for it.
#[derive(Clone, Debug, Default)]
struct ExpectationMatch {
    is_met: bool,
    got: String,
}

/// The evaluation state of one expectation.
pub(super) struct ExpectationTracker<'e> {
    expected: &'e Expectation,
    facts: ExpectationMatch,
    readings: ExpectationMatch,
    /// Whether an expectation with a time range was true from the start and never changed. It then tests nothing, and
    /// fails.
    is_idle: bool,
}

impl<'e> ExpectationTracker<'e> {
    pub(super) fn new(expected: &'e Expectation) -> Self {
        let readings =
            ExpectationMatch { is_met: expected.readings.is_empty(), got: String::new() };
        let facts = match_expected_facts(expected, &ClusterState::default());
        let is_idle = expected.from < expected.until && facts.is_met;
        Self { expected, facts, readings, is_idle }
    }

    /// Checks the expectation against the state after a record. It is met if it holds at the start of its time range,
    /// or in any later state up to the end of that range.
    pub(super) fn evaluate_after_record(
        &mut self,
        record: &Record,
        at: Time,
        state: &ClusterState,
    ) {
        let Expectation { from, until, .. } = *self.expected;
        if at > SCENARIO_START_TIME.after(until) || is_mid_dispatch(record) {
            return;
        }
        // With `at`, only the last state at that instant counts.
        let is_within = from < until && at >= SCENARIO_START_TIME.after(from);
        if !(self.facts.is_met && is_within) {
            self.facts = match_expected_facts(self.expected, state);
            self.is_idle &= self.facts.is_met;
        }
    }

    /// Samples the expected readings if their time range includes `now`. Also samples outside the range while the
    /// expectation has held since the start, to detect one that never changes.
    pub(super) fn sample_readings(
        &mut self,
        stage: &TrialHarness,
        now: Duration,
    ) -> Result<(), TrialError> {
        let is_within = (self.expected.from..=self.expected.until).contains(&now);
        if self.readings.is_met || !(is_within || self.is_idle) {
            return Ok(());
        }
        let mut got = Vec::new();
        for (reading, _) in &self.expected.readings {
            got.push((
                reading.clone(),
                sample_reading(reading, stage, SCENARIO_START_TIME.after(now))?,
            ));
        }
        let mut both = got.iter().zip(&self.expected.readings);
        let is_met = both.all(|((_, got), (_, expected))| got == expected);
        self.is_idle &= is_met;
        self.readings =
            ExpectationMatch { is_met: is_met && is_within, got: format_readings(&got) };
        Ok(())
    }

    /// Samples the readings before the timeline starts, to detect an expectation that is already true.
    pub(super) fn sample_initial_readings(
        &mut self,
        stage: &TrialHarness,
    ) -> Result<(), TrialError> {
        if self.is_idle { self.sample_readings(stage, Duration::ZERO) } else { Ok(()) }
    }

    /// The next time at which the simulation must pause for this expectation.
    pub(super) fn next_sample_time(&self, now: Duration, every: Duration) -> Option<Duration> {
        let Expectation { from, until, .. } = *self.expected;
        let to_read = match (now < from, self.is_idle) {
            (true, false) => from,
            (true, true) => from.min(now + every),
            (false, _) => until.min(now + every),
        };
        let next = if self.readings.is_met { until } else { to_read };
        Some(next).filter(|next| *next > now)
    }

    pub(super) fn into_unmet(mut self) -> Option<UnmetExpectation> {
        if self.is_idle {
            self.readings.got =
                "the expectation was true from the start and never changed; use `at` instead of `by`"
                    .into();
        } else if self.facts.is_met && self.readings.is_met {
            return None;
        }
        let Expectation { line, from, until, .. } = *self.expected;
        let when = match (format_duration(from), format_duration(until)) {
            (_, at) if from == until => format!("at {at}"),
            (_, by) if from.is_zero() => format!("by {by}"),
            (from, by) => format!("from {from} by {by}"),
        };
        let facts: Vec<_> = self.expected.facts.iter().map(format_fact).collect();
        let expected = join_non_empty([facts.join(", "), format_readings(&self.expected.readings)]);
        Some(UnmetExpectation {
            line,
            when,
            expected,
            got: join_non_empty([self.facts.got, self.readings.got]),
        })
    }
}

fn join_non_empty(parts: [String; 2]) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}

/// Whether this record is the decision to run a playbook, or the dispatch that follows it. Both are committed together
/// with the run's start. The states in between still show the previous run, so expectations must not be checked there.
fn is_mid_dispatch(record: &Record) -> bool {
    let Record::Incident(record) = record else { return false };
    matches!(
        &record.event,
        IncidentEvent::Dispatched { .. } | IncidentEvent::DiagnosticStarted { .. }
    ) || matches!(&record.event, IncidentEvent::Decided { action, .. } if action == "run")
}

/// Whether the latest incident of any matching subject meets the expected facts. If none does, describes the incident
/// that comes closest.
fn match_expected_facts(expected: &Expectation, state: &ClusterState) -> ExpectationMatch {
    let is_meant = |incident: &&Incident| {
        incident.subject.response == expected.response
            && expected.node.as_deref().is_none_or(|node| incident.subject.node() == Some(node))
    };
    let all: Vec<&Incident> = state.incidents.values().filter(is_meant).collect();
    let last: BTreeMap<&Subject, &Incident> = all.iter().map(|one| (&one.subject, *one)).collect();
    let of = |incident: Option<&Incident>| {
        let run = incident
            .and_then(|one| state.runs.get(&one.diagnostic_runs().chain(one.current_run()).max()?));
        let got: Vec<ExpectedFact> =
            expected.facts.iter().map(|fact| actual_fact(fact, &all, incident, run)).collect();
        let missed =
            expected.facts.iter().zip(&got).filter(|(wanted, got)| !fact_satisfies(got, wanted));
        (missed.count(), got)
    };
    let nearest = last.into_values().map(Some).map(of).min_by_key(|(missed, _)| *missed);
    let (missed, got) = nearest.unwrap_or_else(|| of(None));
    ExpectationMatch {
        is_met: missed == 0,
        got: got.iter().map(format_fact).collect::<Vec<_>>().join(", "),
    }
}

/// The actual fact of the same kind as the expected `fact`.
fn actual_fact(
    fact: &ExpectedFact,
    all: &[&Incident],
    incident: Option<&Incident>,
    run: Option<&Run>,
) -> ExpectedFact {
    let word = |word: Option<&str>| word.unwrap_or(NONE_TEXT).to_owned();
    let standing =
        incident.filter(|one| one.closed.is_none()).and_then(|one| one.decision.as_ref());
    match fact {
        ExpectedFact::Decision(_) => {
            ExpectedFact::Decision(word(standing.map(|one| one.action.as_str())))
        }
        ExpectedFact::Reason(_) => {
            ExpectedFact::Reason(word(standing.and_then(|one| one.reason.as_deref())))
        }
        ExpectedFact::Playbook(_) => {
            ExpectedFact::Playbook(word(run.map(|run| run.plan.playbook.as_str())))
        }
        ExpectedFact::Run(_) => ExpectedFact::Run(word(run.map(|run| {
            run.finished.as_ref().map_or(run.state(), |(outcome, ..)| outcome.label())
        }))),
        ExpectedFact::Steps(_) => {
            ExpectedFact::Steps(completed_step_names(run.into_iter().flat_map(|run| &run.steps)))
        }
        ExpectedFact::Undone(_) => {
            let entries = run.into_iter().flat_map(|run| &run.cleanup_entries);
            let undos = entries.filter(|(key, _)| key.list == CleanupList::Undo);
            ExpectedFact::Undone(completed_step_names(undos.map(|(key, row)| (&key.step, row))))
        }
        ExpectedFact::Incident(_) => ExpectedFact::Incident(word(incident.map(Incident::phase))),
        ExpectedFact::Outcome(_) => ExpectedFact::Outcome(word(
            incident.and_then(|one| one.closed).map(|(how, _)| how.label()),
        )),
        ExpectedFact::Runs(_) => ExpectedFact::Runs(
            all.iter().map(|one| one.runs.len() + one.diagnostic_runs().count()).sum(),
        ),
        ExpectedFact::Incidents(_) => ExpectedFact::Incidents(all.len()),
        ExpectedFact::Args(step, wanted) => {
            let args = run.map(|run| arguments::step_arguments(run, step, wanted));
            ExpectedFact::Args(step.clone(), args.unwrap_or_default())
        }
        ExpectedFact::Output(step, wanted) => {
            let output = run.map(|run| arguments::step_output(run, step, wanted));
            ExpectedFact::Output(step.clone(), output.unwrap_or_default())
        }
    }
}

/// The names of the completed steps, in order. A loop or call is listed before its first step.
fn completed_step_names<'r>(rows: impl Iterator<Item = (&'r Path, &'r StepRun)>) -> Vec<String> {
    let mut rows: Vec<_> = rows.filter(|(_, row)| row.output().is_some()).collect();
    rows.sort_by_key(|(_, row)| (row.started_at, row.order));
    let (mut names, mut before) = (Vec::new(), &[][..]);
    for (path, _) in rows {
        let same = path.segs().iter().zip(before).take_while(|(own, other)| own == other).count();
        names.extend(path.segs()[same..].iter().map(|seg| seg.name.to_string()));
        before = path.segs();
    }
    names
}

fn fact_satisfies(got: &ExpectedFact, wanted: &ExpectedFact) -> bool {
    match (got, wanted) {
        (ExpectedFact::Steps(got), ExpectedFact::Steps(wanted))
        | (ExpectedFact::Undone(got), ExpectedFact::Undone(wanted)) => {
            let mut rest = got.iter();
            wanted.iter().all(|name| rest.any(|done| done == name))
        }
        (ExpectedFact::Args(_, got), ExpectedFact::Args(_, wanted))
        | (ExpectedFact::Output(_, got), ExpectedFact::Output(_, wanted)) => {
            arguments::contains(got, wanted)
        }
        // A run that was rolled back also counts as failed.
        (ExpectedFact::Run(got), ExpectedFact::Run(wanted))
            if got == "undone" && wanted == "failed" =>
        {
            true
        }
        _ => got == wanted,
    }
}

fn format_fact(fact: &ExpectedFact) -> String {
    match fact {
        ExpectedFact::Decision(word) => format!("decision: {word}"),
        ExpectedFact::Reason(word) => format!("reason: {word}"),
        ExpectedFact::Playbook(name) => format!("playbook: {name}"),
        ExpectedFact::Run(word) => format!("run: {word}"),
        ExpectedFact::Steps(names) => format!("steps: [{}]", names.join(", ")),
        ExpectedFact::Undone(names) => format!("undone: [{}]", names.join(", ")),
        ExpectedFact::Incident(word) => format!("incident: {word}"),
        ExpectedFact::Outcome(word) => format!("outcome: {word}"),
        ExpectedFact::Runs(count) => format!("runs: {count}"),
        ExpectedFact::Incidents(count) => format!("incidents: {count}"),
        ExpectedFact::Args(step, args) if args.is_null() => {
            format!("args of {step}: no action step with this name has started")
        }
        ExpectedFact::Args(step, args) => format!("args of {step}: {args}"),
        ExpectedFact::Output(step, output) if output.is_null() => {
            format!("output of {step}: no step with this name has succeeded")
        }
        ExpectedFact::Output(step, output) => format!("output of {step}: {output}"),
    }
}

fn format_readings(all: &[(SampledValue, String)]) -> String {
    let each = all.iter().map(|(reading, value)| match reading {
        SampledValue::Metric(series) => format!("{series}: {value}"),
        SampledValue::State(expr) => format!("{}: {value}", expr.source()),
    });
    each.collect::<Vec<_>>().join(", ")
}

fn sample_reading(
    reading: &SampledValue,
    stage: &TrialHarness,
    now: Time,
) -> Result<String, TrialError> {
    Ok(match reading {
        SampledValue::Metric(wanted) => {
            let page = stage.metrics()?;
            let lines = page.lines().filter(|line| line.starts_with(&wanted.name));
            let mut samples = lines.filter_map(|line| line.rsplit_once(' '));
            let found = samples.find(|(series, _)| Series::parse(series).as_ref() == Some(wanted));
            let value = found.and_then(|(_, value)| value.parse::<f64>().ok());
            value.map_or_else(|| "no such series".into(), |value| value.to_string())
        }
        SampledValue::State(expr) => {
            let (cell, cluster) = (stage.cell()?, stage.cluster_name().clone());
            let subject = Subject { cluster, response: "".into(), labels: Vec::new() };
            let value = expr.eval(&response_bindings(&cell, &subject, &[], now));
            value.map_or_else(
                |_| "unknown".into(),
                |value| value.to_text().unwrap_or_else(|| value.to_json().to_string()),
            )
        }
    })
}
