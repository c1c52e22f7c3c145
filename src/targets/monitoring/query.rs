//! Evaluates a response's query. Only a complete result with exactly one finite number has a value.

use reqwest::{Method, Url};
use serde_json::Value as Json;

use crate::net::http;
use quorate_domain::inventory::Cluster;

/// The most bytes of a result that are read. One series is far smaller.
const BODY_MAX: usize = 256 << 10;
/// The most characters of the server's error or warning that are shown.
const MESSAGE_MAX: usize = 300;
const AGGREGATE: &str = "select one, or aggregate with min() or max()";

/// Runs an instant query. The error says why the value is unknown.
pub(crate) async fn evaluate(cluster: &Cluster, promql: &str) -> Result<f64, String> {
    let endpoint = cluster.prometheus.as_ref().ok_or("the cluster has no `prometheus` section")?;
    let unreachable = |error: http::Silence| format!("cannot query Prometheus: {}", error.detail);
    let client = http::client_for(endpoint, cluster.probe_timeout).await.map_err(unreachable)?;
    let params = [("query", promql), ("partial_response", "false")];
    let url = Url::parse_with_params(&format!("{}/api/v1/query", endpoint.url), params)
        .map_err(|error| format!("`prometheus.url` is invalid: {error}"))?;
    let request = http::admitted(client.request(Method::GET, url), endpoint).await?;
    let (status, body) = http::answered(request, BODY_MAX).await.map_err(unreachable)?;
    if status == 200 && body.len() == BODY_MAX {
        return Err(format!("the result has too many series; {AGGREGATE}"));
    }
    value(status, &serde_json::from_slice(&body).unwrap_or_default())
}

fn value(status: u16, body: &Json) -> Result<f64, String> {
    let detail = |message: &Json| {
        message.as_str().map(|text| format!(": {text:.MESSAGE_MAX$}")).unwrap_or_default()
    };
    if status != 200 || body["status"] != "success" {
        return Err(format!(
            "Prometheus returned HTTP {status} without a result{}",
            detail(&body["error"])
        ));
    }
    // Prometheus, Thanos and Mimir report missing data as warnings. VictoriaMetrics sets `isPartial`.
    if body["isPartial"] == true || !body["warnings"][0].is_null() {
        return Err(format!("the result may be partial{}", detail(&body["warnings"][0])));
    }
    let result = &body["data"]["result"];
    let sample = match (body["data"]["resultType"].as_str(), result.as_array().map_or(0, Vec::len))
    {
        (Some("scalar"), _) => result,
        (Some("vector"), 0) => return Err("the result is empty".into()),
        (Some("vector"), 1) => &result[0]["value"],
        (Some("vector"), count) => {
            return Err(format!("the result has {count} series; {AGGREGATE}"));
        }
        _ => return Err("the result is not a scalar or an instant vector".into()),
    };
    let number = sample[1].as_str().and_then(|text| text.parse::<f64>().ok());
    number
        .filter(|number| number.is_finite())
        .ok_or_else(|| "the result is not a finite number".into())
}
