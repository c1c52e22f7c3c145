//! Shared readers for the names, enum values, times and JSON values in a scenario.

use std::{ops::Range, time::Duration};

use serde_json::Value as Json;

use crate::{
    base::id::ResponseName,
    rules::{
        action::Catalogue,
        codes,
        document::DocumentKind,
        unread::UnreadableDocuments,
        yaml::{
            Node, ScalarValue, YamlValue,
            read::{Bounds, DiagnosticSink, suggest, text},
        },
    },
};

/// The allowed range of scenario times. Two days is longer than any cooldown or other period in the shipped rules'
/// guards, and takes only seconds to simulate.
pub(super) const SCENARIO_TIME_RANGE: Bounds<Duration> = Duration::ZERO..=Duration::from_hours(48);

/// The names that a scenario may use.
#[derive(Clone, Copy, Debug)]
pub(in crate::rules) struct ScenarioNames<'l> {
    pub responses: &'l [&'l str],
    pub playbooks: &'l [&'l str],
    pub unreadable: &'l UnreadableDocuments,
    pub catalogue: &'l Catalogue,
}

pub(super) fn read_response_name(
    node: &Node,
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<ResponseName> {
    read_document_name(node, (DocumentKind::Response, loaded.responses), loaded, sink)
        .map(ResponseName::from)
}

/// Reads the name of a loaded document. The name of an unreadable one is accepted, because its own file reports the
/// error.
pub(super) fn read_document_name<'n>(
    node: &'n Node,
    (kind, known): (DocumentKind, &[&str]),
    loaded: ScenarioNames<'_>,
    sink: &mut DiagnosticSink<'_>,
) -> Option<&'n str> {
    let unreadable_name = node.as_str().filter(|name| loaded.unreadable.may_contain(kind, name));
    unreadable_name.or_else(|| read_known_name(node, kind.noun(), known, sink))
}

/// Reads a string that must be one of the `known` names.
pub(super) fn read_known_name<'n>(
    node: &'n Node,
    what: &str,
    known: &[impl AsRef<str>],
    sink: &mut DiagnosticSink<'_>,
) -> Option<&'n str> {
    text(node, sink).filter(|name| check_known_name(name, &node.span, what, known, sink))
}

pub(super) fn check_known_name(
    name: &str,
    span: &Range<usize>,
    what: &str,
    known: &[impl AsRef<str>],
    sink: &mut DiagnosticSink<'_>,
) -> bool {
    let known: Vec<&str> = known.iter().map(AsRef::as_ref).collect();
    let is_known = known.contains(&name);
    if !is_known {
        let default_help = || {
            String::from(
                "none is defined: pass its file too, or add it to the scenario's `cluster`",
            )
        };
        let help = suggest(name, &known).unwrap_or_else(default_help);
        sink.add_help(&codes::NOT_IN_SCENARIO, span, format!("there is no {what} `{name}`"), help);
    }
    is_known
}

/// Converts any YAML value to JSON.
pub(super) fn json_value(node: &Node) -> Json {
    match &node.kind {
        YamlValue::Scalar(ScalarValue::Null, _) => Json::Null,
        YamlValue::Scalar(ScalarValue::Bool(flag), _) => Json::from(*flag),
        YamlValue::Scalar(ScalarValue::Int(whole), _) => Json::from(*whole),
        YamlValue::Scalar(ScalarValue::Float(number), _) => Json::from(*number),
        YamlValue::Scalar(ScalarValue::Str(string), _) => Json::from(string.as_str()),
        YamlValue::Seq(items) => items.iter().map(json_value).collect(),
        YamlValue::Map(pairs) => {
            pairs.iter().map(|(key, value)| (key.name.clone(), json_value(value))).collect()
        }
    }
}
