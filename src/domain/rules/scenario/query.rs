//! The `query` event, which scripts the result of a Prometheus query.

use std::collections::BTreeMap;

use super::ScenarioEventKind;
use crate::rules::{
    keys::{Keys as _, forms::Form as _, keys},
    yaml::{
        Node, YamlValue,
        read::{Bounds, DiagnosticSink},
    },
};

const QUERY_VALUE_RANGE: Bounds<f64> = -1e18..=1e18;

/// The results without a value, each with its reason.
const QUERY_FAILURES: [(&str, &str); 3] = [
    ("error", "Prometheus returned an error"),
    ("empty", ScriptedQuery::EMPTY),
    ("partial", "the result may be partial"),
];

keys! {
    pub(super) struct QueryKeys<'n> {
        /// The name of the query in its response. Omit it for a playbook's queries, which get the latest result that
        /// `containing` allows.
        name: Option<&'n str> = optional(SNAKE_NAME);
        /// Applies only if the query contains this text, such as a label value.
        containing: Option<String> = optional(TEXT);
        /// The query's value, the way in which it fails, or a list of series.
        result: Option<&'n Node> =
            required(Either(QUERY_VALUE_RANGE, Either(QUERY_FAILURES, List(SeriesKeys::schema))));
    }

    struct SeriesKeys {
        /// The labels of the series.
        labels: Option<BTreeMap<String, String>> = optional(Map(TEXT));
        /// The value of the series.
        value: Option<f64> = required(QUERY_VALUE_RANGE);
    }
}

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
    let QueryKeys { name, containing, result } = QueryKeys::read(node, sink)?;
    let query = |result| ScriptedQuery {
        name: name.unwrap_or_default().into(),
        containing: containing.unwrap_or_default(),
        result,
    };
    let node = result?;
    if let YamlValue::Seq(items) = &node.kind {
        let series = items.iter().filter_map(|item| SeriesKeys::read(item, sink));
        let series: ScriptedSeries =
            series.filter_map(|it| Some((it.labels.unwrap_or_default(), it.value?))).collect();
        // A response's query needs exactly one series.
        let result = match series.as_slice() {
            [] => Err(ScriptedQuery::EMPTY),
            [(_, value)] => Ok(*value),
            [_, _, ..] => Err("the result has several series"),
        };
        return Some(ScenarioEventKind::Series(query(result), series));
    }
    let result = match node.as_str() {
        Some(_) => QUERY_FAILURES.read(node, sink).map(Err),
        None => QUERY_VALUE_RANGE.read(node, sink).map(Ok),
    };
    Some(ScenarioEventKind::Query(query(result?)))
}
