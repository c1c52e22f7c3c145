//! Scripted results of Prometheus queries.

use std::collections::BTreeMap;

use crate::{FakeTarget, world::SimClusterModel};
use quorate_domain::{
    cell::effect::NamedPrometheusQuery,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
        scenario::{ScriptedQuery, ScriptedSeries},
    },
};

impl FakeTarget {
    /// Sets the result of the matching queries from now on.
    pub fn script_query(&self, script: ScriptedQuery) {
        self.lock_model().queries.push((script, None));
    }

    /// Like [`FakeTarget::script_query`], and a playbook's query gets these series.
    pub fn script_series(&self, script: ScriptedQuery, series: ScriptedSeries) {
        self.lock_model().queries.push((script, Some(series)));
    }

    pub(crate) fn query_result(&self, query: &NamedPrometheusQuery) -> Result<f64, String> {
        let matches = |scripted: &&ScriptedQuery| {
            scripted.name == query.name && query.text.contains(&scripted.containing)
        };
        let result = self
            .lock_model()
            .queries
            .iter()
            .map(|(scripted, _)| scripted)
            .rfind(matches)
            .map(|scripted| scripted.result);
        result.unwrap_or(Err("no result is scripted")).map_err(str::to_owned)
    }
}

/// Answers a playbook's query. It has no name, so the latest script applies whose `containing` matches.
pub(crate) fn run_query(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let promql = call.text("query").unwrap_or_default();
    let series =
        match world.queries.iter().rfind(|(scripted, _)| promql.contains(&scripted.containing)) {
            Some((_, Some(series))) => series.clone(),
            None | Some((ScriptedQuery { result: Err(ScriptedQuery::EMPTY), .. }, _)) => Vec::new(),
            Some((ScriptedQuery { result: Err(why), .. }, _)) => {
                return Err(Failure::new(ErrorKind::Other, format!("the query failed: {why}")));
            }
            Some((ScriptedQuery { result: Ok(value), .. }, _)) => vec![(BTreeMap::new(), *value)],
        };
    let only =
        if let [(_, value)] = series[..] { Some(("value", Value::Double(value))) } else { None };
    let series = series.into_iter().map(|(labels, value)| {
        let labels = Value::map(labels.into_iter().map(|(name, value)| (name, Value::str(value))));
        Value::map([("value", Value::Double(value)), ("labels", labels)])
    });
    let fields = only.into_iter().chain([("series", Value::list(series.collect()))]);
    Ok(CallSuccess::new(fields, false))
}
