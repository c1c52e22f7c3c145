//! Parses a scenario's expectations. Enum values and expressions are validated, so that a typo cannot produce an
//! expectation that always passes.

use std::time::Duration;

use strum::VariantNames;

use super::{
    Expectation, ExpectedFact, SampledValue, ScenarioCluster, Series,
    names::{
        SCENARIO_TIME_RANGE, ScenarioNames, json_value, read_document_name, read_known_name,
        read_response_name,
    },
};
use crate::{
    base::id::ResponseName,
    incident::{IncidentOutcome, reason::Reason},
    rules::{
        codes,
        diagnostic::line_and_column,
        document::DocumentKind,
        expr::{Expr, Type},
        playbook::parse::literal_value,
        vocabulary::{RUN_STATES, response_schema},
        yaml::{
            Key, Node,
            read::{
                Bounds, DiagnosticSink, MapReader, count, duration, first_line_span, list, number,
                read_keyword, read_string_list, text,
            },
        },
    },
};

/// The expectation keys whose value is one of a fixed set. Each entry has the key, a function that lists the allowed
/// values, and the constructor of the expected fact.
#[expect(clippy::type_complexity, reason = "a table")]
pub(super) const ENUM_FACTS: [(&str, fn() -> Vec<&'static str>, fn(String) -> ExpectedFact); 5] = [
    ("decision", || vec!["run", "wait", "skip", "ask", "escalate", "none"], ExpectedFact::Decision),
    ("reason", || Reason::VARIANTS.into(), ExpectedFact::Reason),
    ("run", || [RUN_STATES, &["undone"]].concat(), ExpectedFact::Run),
    ("incident", || INCIDENT_PHASES.into(), ExpectedFact::Incident),
    ("outcome", || IncidentOutcome::VARIANTS.into(), ExpectedFact::Outcome),
];

/// The allowed range of a metric's expected value. quorate's metrics are never negative.
pub(super) const METRIC_VALUE_RANGE: Bounds<f64> = 0.0..=1e15;

const INCIDENT_PHASES: [&str; 6] =
    ["pending", "confirmed", "repairing", "quarantine", "closed", "none"];

pub(super) fn parse_expectations(
    node: &Node,
    response_and_cluster: (&ResponseName, &ScenarioCluster),
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<Expectation> {
    let Some(items) = list(node, sink) else { return Vec::new() };
    if items.is_empty() {
        let message = "`expect` is empty, so the scenario tests nothing";
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &node.span,
            message,
            "for example, add `{at: 5m, runs: 0}`",
        );
    }
    items
        .iter()
        .filter_map(|node| parse_expectation(node, response_and_cluster, loaded, sink))
        .collect()
}

fn parse_expectation(
    node: &Node,
    (default_response, cluster): (&ResponseName, &ScenarioCluster),
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<Expectation> {
    let errors_before = sink.error_count();
    let mut fields = MapReader::of(node, sink)?;
    let window = parse_time_window(&mut fields, sink);
    let response = fields.get("response").and_then(|node| read_response_name(node, loaded, sink));
    let node_name =
        fields.get("node").and_then(|node| read_known_name(node, "node", &cluster.nodes, sink));
    let facts = parse_facts(&mut fields, loaded, sink);
    let mut readings = fields.get("state").map_or_default(|node| parse_expected_state(node, sink));
    readings.extend(parse_expected_metric(&mut fields, sink));
    fields.finish(sink);
    if facts.is_empty() && readings.is_empty() && sink.error_count() == errors_before {
        let (message, help) = ("this expectation is empty", "add `decision`, `run` or `state`");
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &first_line_span(sink.text(), &node.span),
            message,
            help,
        );
    }
    let (from, until) = window?;
    if from.is_zero()
        && from < until
        && readings.is_empty()
        && !facts.is_empty()
        && facts.iter().all(holds_initially)
    {
        let (message, help) =
            ("this is already true at the start, so `by` always passes", "use `at` instead");
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &first_line_span(sink.text(), &node.span),
            message,
            help,
        );
    } else if from < until && !facts.is_empty() && !readings.is_empty() {
        let message = "`state` and `metric` cannot be combined with other keys under `by`";
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &first_line_span(sink.text(), &node.span),
            message,
            "split the expectation in two, or use `at`",
        );
    }
    Some(Expectation {
        line: line_and_column(sink.text(), node.span.start).0,
        from,
        until,
        response: response.unwrap_or_else(|| default_response.clone()),
        node: node_name.map(str::to_owned),
        facts,
        readings,
    })
}

fn holds_initially(fact: &ExpectedFact) -> bool {
    matches!(fact, ExpectedFact::Runs(0) | ExpectedFact::Incidents(0))
        || matches!(fact, ExpectedFact::Decision(word) | ExpectedFact::Incident(word) if word == "none")
}

fn parse_time_window(
    fields: &mut MapReader<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(Duration, Duration)> {
    let nodes = ["at", "from", "by"].map(|key| fields.get(key));
    match nodes.map(|node| node.map(|node| (node, duration(node, &SCENARIO_TIME_RANGE, sink)))) {
        [Some((_, at)), None, None] => at.zip(at),
        [None, None, Some((_, by))] => Some((Duration::ZERO, by?)),
        [None, Some((node, from)), Some((_, by))] => {
            let (from, by) = from.zip(by)?;
            if from > by {
                sink.add(&codes::OUT_OF_RANGE, &node.span, "`from` is later than `by`");
            }
            Some((from, by))
        }
        _ => {
            let message = "one of `at` and `by` was expected here";
            let help = "use `at` for an exact time, or `by` for any time between `from` and `by`";
            sink.add_help(
                &codes::MISSING_KEY,
                &first_line_span(sink.text(), &fields.span),
                message,
                help,
            );
            None
        }
    }
}

fn parse_facts(
    fields: &mut MapReader<'_>,
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<ExpectedFact> {
    let mut facts = Vec::new();
    for (key, words, fact) in ENUM_FACTS {
        let got = fields.get(key).and_then(|node| read_keyword(node, &words(), sink));
        facts.extend(got.map(|word| fact(word.to_owned())));
    }
    let playbook = fields.get("playbook");
    let playbook = playbook.and_then(|node| {
        read_document_name(node, (DocumentKind::Playbook, loaded.playbooks), loaded, sink)
    });
    facts.extend(playbook.map(|name| ExpectedFact::Playbook(name.to_owned())));
    facts.extend(
        fields.get("steps").and_then(|node| parse_step_names(node, sink)).map(ExpectedFact::Steps),
    );
    facts.extend(
        fields
            .get("undone")
            .and_then(|node| parse_step_names(node, sink))
            .map(ExpectedFact::Undone),
    );
    let by_step: [(&str, StepFact); 2] =
        [("args", ExpectedFact::Args), ("outputs", ExpectedFact::Output)];
    for (key, fact) in by_step {
        facts.extend(fields.get(key).map_or_default(|node| parse_step_values(node, fact, sink)));
    }
    let mut read_count = |key| {
        let got = fields.get(key).and_then(|node| count(node, &(0..=u32::MAX), sink));
        got.map(|count| count as usize)
    };
    facts.extend(read_count("runs").map(ExpectedFact::Runs));
    facts.extend(read_count("incidents").map(ExpectedFact::Incidents));
    facts
}

fn parse_step_names(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Vec<String>> {
    let names = read_string_list(node, sink)?;
    if names.is_empty() {
        let message = "an empty list of steps always matches";
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &node.span,
            message,
            "name at least one step",
        );
    }
    Some(names)
}

type StepFact = fn(String, serde_json::Value) -> ExpectedFact;

/// Reads `args` or `outputs`: a map from step names to some of their arguments or output fields.
fn parse_step_values(
    node: &Node,
    fact: StepFact,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<ExpectedFact> {
    let steps = read_non_empty_map(node, sink).into_iter();
    let steps = steps.filter(|(_, args)| !read_non_empty_map(args, sink).is_empty());
    steps.map(|(step, args)| fact(step.name.clone(), json_value(args))).collect()
}

fn read_non_empty_map<'n>(
    node: &'n Node,
    sink: &mut DiagnosticSink<'_>,
) -> Vec<(&'n Key, &'n Node)> {
    let Some(mut fields) = MapReader::of(node, sink) else { return Vec::new() };
    let pairs = fields.take_remaining();
    if pairs.is_empty() {
        let help = "name a step and an argument, as in `args: {restart: {host: web1}}`";
        sink.add_help(
            &codes::INVALID_SCENARIO_ENTRY,
            &node.span,
            "an empty map always matches",
            help,
        );
    }
    pairs
}

fn parse_expected_metric(
    fields: &mut MapReader<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(SampledValue, String)> {
    let node = fields.get("metric")?;
    let value =
        fields.require("value", sink).and_then(|node| number(node, &METRIC_VALUE_RANGE, sink));
    let series = Series::parse(text(node, sink)?);
    if series.is_none() {
        let help = "write the name and all labels as shown at /metrics: name{label=\"value\"}";
        sink.add_help(&codes::BAD_MATCHER, &node.span, "invalid metric series", help);
    }
    Some((SampledValue::Metric(series?), value?.to_string()))
}

/// Reads `state`, a map from expressions to their expected values. `unknown` expects an absent reading.
fn parse_expected_state(node: &Node, sink: &mut DiagnosticSink<'_>) -> Vec<(SampledValue, String)> {
    let Some(mut fields) = MapReader::of(node, sink) else { return Vec::new() };
    let schema = response_schema([], ["cluster"]);
    let mut readings = Vec::new();
    for (key, value) in fields.take_remaining() {
        let expr = Expr::compile(&key.name, &schema).map_err(|problems| {
            for problem in problems {
                sink.push(&codes::BAD_EXPRESSION, &key.span, problem.message, problem.help);
            }
        });
        let Ok(expr) = expr else { continue };
        let expected = if let Type::Word(words) = expr.ty() {
            let unknown = Some("unknown").filter(|unknown| !words.contains(unknown));
            let words: Vec<&str> = words.iter().copied().chain(unknown).collect();
            read_keyword(value, &words, sink).map(str::to_owned)
        } else {
            read_scalar_text(value, sink)
        };
        readings.extend(expected.map(|expected| (SampledValue::State(expr), expected)));
    }
    readings
}

fn read_scalar_text(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let found = node.as_str().map(str::to_owned).or_else(|| literal_value(node)?.to_text());
    if found.is_none() {
        sink.report_wrong_type(node, "a string, a number, `true` or `false`");
    }
    found
}
