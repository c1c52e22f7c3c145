//! Evaluates the Prometheus queries of responses and playbooks. Only a complete result with exactly one finite number
//! has a value.

use std::time::Duration;

use serde_json::Value as Json;

use super::query_api;
use crate::net::http::{self, RequestFailure};
use quorate_domain::{etcd::probe::reading::UnknownReadingCause, inventory::Cluster};

/// The most bytes of a result that are read. One series is far smaller.
const BODY_MAX: usize = 256 << 10;

/// Why a query has no value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("the cluster has no `prometheus` section")]
    NotConfigured,
    #[error("cannot query Prometheus: {}", .0.detail)]
    Request(RequestFailure),
    /// The query or its response is unusable. The detail is a complete message.
    #[error("{}", .0.detail)]
    Unusable(RequestFailure),
    #[error("the result is empty")]
    Empty,
    #[error("the result has {0} series; select one, or aggregate with min() or max()")]
    SeveralSeries(usize),
    #[error(
        "the result has the label {0}={1:?}, which contradicts `prometheus.selector`; add the selector's matchers to \
         the query"
    )]
    OtherCluster(String, String),
    #[error("the result is not a scalar or an instant vector")]
    WrongType,
    #[error("the result is not a finite number")]
    NotFinite,
}

impl From<RequestFailure> for QueryError {
    fn from(silence: RequestFailure) -> Self {
        if silence.cause == UnknownReadingCause::Unsupported {
            Self::Unusable(silence)
        } else {
            Self::Request(silence)
        }
    }
}

/// One series of an instant query's result.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The labels, as a JSON object. A scalar has none.
    pub(crate) labels: Json,
    /// The value, if it is a finite number.
    pub(crate) value: Option<f64>,
}

/// Runs an instant query that must have exactly one value.
pub(crate) async fn evaluate(cluster: &Cluster, promql: &str) -> Result<f64, QueryError> {
    match fetch_samples(cluster, promql, cluster.probe_timeout, BODY_MAX).await?.as_slice() {
        [] => Err(QueryError::Empty),
        [sample] => sample.value.ok_or(QueryError::NotFinite),
        several => Err(QueryError::SeveralSeries(several.len())),
    }
}

/// Runs an instant query whose result is smaller than `body_max`. Fails if it has a series of another cluster.
pub(crate) async fn fetch_samples(
    cluster: &Cluster,
    promql: &str,
    timeout: Duration,
    body_max: usize,
) -> Result<Vec<Sample>, QueryError> {
    let endpoint = cluster.prometheus.as_ref().ok_or(QueryError::NotConfigured)?;
    let client = http::client_for(endpoint, timeout).await?;
    let params = [("query", promql)];
    let samples =
        parse_samples(&query_api::instant_query(&client, endpoint, &params, body_max).await?)?;
    let labels = samples.iter().filter_map(|sample| sample.labels.as_object()).flatten();
    for (name, value) in labels {
        let value = value.as_str().unwrap_or_default();
        if endpoint.selector.as_ref().is_some_and(|it| it.is_contradicted_by(name, value)) {
            return Err(QueryError::OtherCluster(name.clone(), value.to_owned()));
        }
    }
    Ok(samples)
}

fn parse_samples(data: &Json) -> Result<Vec<Sample>, QueryError> {
    let sample = |labels: &Json, point: &Json| {
        let number = point[1].as_str().and_then(|text| text.parse::<f64>().ok());
        Sample { labels: labels.clone(), value: number.filter(|number| number.is_finite()) }
    };
    let result = &data["result"];
    match data["resultType"].as_str() {
        Some("scalar") => Ok(vec![sample(&Json::Null, result)]),
        Some("vector") => {
            let series = result.as_array().into_iter().flatten();
            Ok(series.map(|one| sample(&one["metric"], &one["value"])).collect())
        }
        _ => Err(QueryError::WrongType),
    }
}
