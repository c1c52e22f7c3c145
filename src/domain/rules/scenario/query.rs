//! The `query` event, which scripts the result of a Prometheus query.

use std::collections::BTreeMap;

use super::{ScenarioEventKind, names::read_keyword_value};
use crate::rules::yaml::{
    Node, YamlValue,
    read::{Bounds, DiagnosticSink, MapReader, NamingConvention, number, text},
};

pub(super) const QUERY_VALUE_RANGE: Bounds<f64> = -1e18..=1e18;

/// The results without a value, each with its reason.
pub(super) const QUERY_FAILURES: [(&str, &str); 3] = [
    ("error", "Prometheus returned an error"),
    ("empty", ScriptedQuery::EMPTY),
    ("partial", "the result may be partial"),
];

/// The result that a query has until a later event replaces it.
#[derive(Clone, Debug)]
pub struct ScriptedQuery {
    /// The query's name in its response. If it is empty, the result applies only to playbooks.
    pub name: String,
    /// The result applies only if the interpolated query contains this text, such as one subject's label value.
    pub containing: String,
    /// The value, or the reason why there is none.
    pub result: Result<f64, &'static str>,
}

impl ScriptedQuery {
    /// The reason of an empty result, which is not an error for a playbook.
    pub const EMPTY: &'static str = "the result is empty";
}

/// The labels and the value of each series of a result.
pub type ScriptedSeries = Vec<(BTreeMap<String, String>, f64)>;

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<ScenarioEventKind> {
    let mut fields = MapReader::of(node, sink)?;
    let name = fields.get("name").and_then(|node| NamingConvention::Snake.read(node, sink));
    let containing = fields.get("containing").and_then(|node| text(node, sink));
    let result = fields.require("result", sink);
    fields.finish(sink);
    let query = |result| ScriptedQuery {
        name: name.unwrap_or_default().into(),
        containing: containing.unwrap_or_default().into(),
        result,
    };
    let node = result?;
    if let YamlValue::Seq(items) = &node.kind {
        let series: ScriptedSeries =
            items.iter().filter_map(|item| read_series(item, sink)).collect();
        // A response's query needs exactly one series.
        let result = match series.as_slice() {
            [] => Err(ScriptedQuery::EMPTY),
            [(_, value)] => Ok(*value),
            [_, _, ..] => Err("the result has several series"),
        };
        return Some(ScenarioEventKind::Series(query(result), series));
    }
    let result = match node.as_str() {
        Some(_) => read_keyword_value(node, &QUERY_FAILURES, sink).map(Err),
        None => number(node, &QUERY_VALUE_RANGE, sink).map(Ok),
    };
    Some(ScenarioEventKind::Query(query(result?)))
}

fn read_series(
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) -> Option<(BTreeMap<String, String>, f64)> {
    let mut fields = MapReader::of(node, sink)?;
    let labels = fields.get("labels").and_then(|node| MapReader::of(node, sink));
    let labels = labels.into_iter().flat_map(|mut labels| labels.take_remaining());
    let labels = labels
        .filter_map(|(key, value)| Some((key.name.clone(), text(value, sink)?.to_owned())))
        .collect();
    let value =
        fields.require("value", sink).and_then(|node| number(node, &QUERY_VALUE_RANGE, sink));
    fields.finish(sink);
    Some((labels, value?))
}
