//! The `prometheus.query` action, which runs an instant query on the cluster's Prometheus.

use std::time::Duration;

use crate::{
    dispatch::action::{Action, ActionContext, empty_output, required_arg},
    monitoring::query::{QueryError, Sample, fetch_samples},
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, CallSuccess, ErrorKind, Failure},
    expr::{Type, Value},
};

/// The size limit of a result, which is stored in the journal.
const RESULT_BYTES_MAX: usize = 64 << 10;
/// Prometheus's own default limit for a query. The step's `timeout` usually ends the request earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) fn action() -> Action {
    let series = Type::record([("labels", Type::map(Type::Str)), ("value", Type::Double)]);
    let help = "The PromQL query. `${…}` is allowed only inside quotes, and its value is escaped.";
    let spec = ActionSpec::read_only(
        "prometheus.query",
        "Runs an instant query on the cluster's Prometheus. `series` lists the result, and may be empty. \
         `value` is known only if there is exactly one series with a finite value. A partial result, or one \
         of more than 64 KiB, is an error.",
    )
    .with_args(vec![required_arg("query", ArgType::Text, help)])
    .with_output(Type::record([("value", Type::Double), ("series", Type::list(series))]))
    .runs_query_in("query");
    Action::new(spec, query)
}

async fn query(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let promql = on.call.text("query").unwrap_or_default().trim();
    let samples = fetch_samples(on.cluster, promql, REQUEST_TIMEOUT, RESULT_BYTES_MAX).await;
    let samples = samples.map_err(|error| query_failure(&error))?;
    Ok(CallSuccess { output: query_output(&samples), changed: false })
}

fn query_output(samples: &[Sample]) -> Value {
    let value_field = |sample: &Sample| sample.value.map(|value| ("value", Value::Double(value)));
    let series = samples.iter().map(|sample| {
        let labels = Value::from_json(&sample.labels).unwrap_or_else(empty_output);
        Value::map(value_field(sample).into_iter().chain([("labels", labels)]))
    });
    let only = samples.first().filter(|_| samples.len() == 1).and_then(value_field);
    Value::map(only.into_iter().chain([("series", Value::list(series.collect()))]))
}

fn query_failure(error: &QueryError) -> Failure {
    let kind = match error {
        QueryError::Request(failure) => return failure.to_failure("cannot query Prometheus"),
        QueryError::Unusable(_) => ErrorKind::Other,
        _ => ErrorKind::Invalid,
    };
    Failure::new(kind, format!("the query failed: {error}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    #[test]
    fn only_single_series_gives_value() {
        let sample = |labels: Json, value: Option<f64>| Sample { labels, value };
        let output = |samples: &[Sample]| query_output(samples).to_json();
        assert_eq!(output(&[]), json!({"series": []}));
        assert_eq!(
            output(&[sample(Json::Null, Some(2.0))]),
            json!({"value": 2.0, "series": [{"labels": {}, "value": 2.0}]})
        );
        assert_eq!(
            output(&[sample(json!({"a": "1"}), Some(2.5)), sample(json!({"a": "2"}), None)]),
            json!({"series": [{"labels": {"a": "1"}, "value": 2.5}, {"labels": {"a": "2"}}]})
        );
    }

    #[test]
    fn missing_prometheus_is_explained() {
        let failure = query_failure(&QueryError::NotConfigured);
        assert_eq!(failure.kind, ErrorKind::Invalid);
        assert_eq!(failure.message, "the query failed: the cluster has no `prometheus` section");
    }
}
