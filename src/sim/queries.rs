//! Scripted results of Prometheus queries.

use super::{FakeTarget, world::SimClusterModel};
use quorate_domain::{
    cell::effect::NamedPrometheusQuery,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
        scenario::ScriptedQuery,
    },
};

impl FakeTarget {
    /// Sets the result of the matching queries from now on.
    pub fn script_query(&self, script: ScriptedQuery) {
        self.lock_model().queries.push(script);
    }

    pub(super) fn query_result(&self, query: &NamedPrometheusQuery) -> Result<f64, String> {
        let matches =
            |one: &&ScriptedQuery| one.name == query.name && query.text.contains(&one.containing);
        let result = self.lock_model().queries.iter().rfind(matches).map(|one| one.result);
        result.unwrap_or(Err("no result is scripted")).map_err(str::to_owned)
    }
}

/// Answers a playbook's query. It has no name, so the latest script applies whose `containing` matches.
pub(super) fn run_query(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    let promql = call.text("query").unwrap_or_default();
    let script = world.queries.iter().rfind(|one| promql.contains(&one.containing));
    let output = match script.map(|one| one.result) {
        None | Some(Err(ScriptedQuery::EMPTY)) => Value::map([("series", Value::list(Vec::new()))]),
        Some(Err(why)) => {
            return Err(Failure::new(ErrorKind::Other, format!("the query failed: {why}")));
        }
        Some(Ok(number)) => {
            let value = ("value", Value::Double(number));
            let series = Value::map([value.clone(), ("labels", Value::map::<&str>([]))]);
            Value::map([value, ("series", Value::list(vec![series]))])
        }
    };
    Ok(CallSuccess { output, changed: false })
}
