//! Sends queries to Prometheus and compatible servers, and refuses results that may be partial.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use reqwest::{Method, Url};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value as Json;

use crate::net::http::{self, RequestFailure, TimedHttpClient};
use quorate_domain::{base::text, etcd::probe::reading::UnknownReadingCause, inventory::Endpoint};

/// The most characters of the server's error or warnings that are shown.
const MESSAGE_MAX: usize = 300;
/// Makes Thanos fail a query instead of answering from some of its stores.
const NO_PARTIAL_RESPONSE: (&str, &str) = ("partial_response", "false");
/// The prefix of a message that only gives advice about a query, and does not mean that the result is partial.
/// Prometheus 2 and Thanos list such messages under `warnings`, and Prometheus 3 under `infos`.
const PROMQL_INFO_PREFIX: &str = "PromQL info:";

#[derive(Deserialize)]
struct PrometheusResponse<T> {
    status: Option<String>,
    data: T,
    /// Prometheus, Thanos and Mimir report missing data here.
    warnings: Option<Vec<String>>,
    /// True if `VictoriaMetrics` reports that data is missing.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
}

/// Returns the `data` of a complete result that is smaller than `body_max`.
pub(super) async fn instant_query<T: DeserializeOwned>(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    params: &[(&str, &str)],
    body_max: usize,
) -> Result<T, RequestFailure> {
    let (status, body) = fetch(client, endpoint, "query", params, body_max).await?;
    if status == 200 && body.len() == body_max {
        let limit = text::bytes(body_max as u64);
        return Err(unsupported_error(format!(
            "the result has too many series (more than {limit})"
        )));
    }
    parse(status, &body)
}

/// Sends a query to `/api/v1/{route}`. Returns the status, and at most `body_max` bytes of the body.
pub(super) async fn fetch(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    route: &str,
    params: &[(&str, &str)],
    body_max: usize,
) -> Result<(u16, Vec<u8>), RequestFailure> {
    let is_strict = servers_refusing_partial_response().contains(&endpoint.url);
    let extended = [params, &[NO_PARTIAL_RESPONSE]].concat();
    let first = if is_strict { params } else { &extended };
    let (mut status, mut body) = send_query(client, endpoint, route, first, body_max).await?;
    // The server may have rejected `partial_response`, so retry without it. That is safe, because Thanos still reports
    // missing stores as warnings.
    if status == 400 && !is_strict {
        if String::from_utf8_lossy(&body).contains(NO_PARTIAL_RESPONSE.0) {
            servers_refusing_partial_response().insert(endpoint.url.clone());
        }
        (status, body) = send_query(client, endpoint, route, params, body_max).await?;
    }
    Ok((status, body))
}

async fn send_query(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    route: &str,
    params: &[(&str, &str)],
    body_max: usize,
) -> Result<(u16, Vec<u8>), RequestFailure> {
    let url = Url::parse_with_params(&format!("{}/api/v1/{route}", endpoint.url), params)
        .map_err(|error| unsupported_error(format!("`prometheus.url` is invalid: {error}")))?;
    let request = http::with_credentials(client.request(Method::GET, url), endpoint).await;
    http::fetch_status_and_body(
        request.map_err(|why| RequestFailure::of_credentials(UnknownReadingCause::Auth, &why))?,
        body_max,
    )
    .await
}

/// The configured URLs that have refused `partial_response`, as Google Managed Prometheus does.
fn servers_refusing_partial_response() -> MutexGuard<'static, BTreeSet<String>> {
    static REFUSING_SERVER_URLS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    REFUSING_SERVER_URLS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The `data` of a complete result.
pub(super) fn parse<T: DeserializeOwned>(status: u16, body: &[u8]) -> Result<T, RequestFailure> {
    // The body is not quoted, because it can echo the `Authorization` header.
    if matches!(status, 401 | 403) {
        let detail = format!(
            "HTTP {status}. Check `prometheus.auth` and `prometheus.tenant_id`. A server that requires AWS SigV4 \
             needs a signing proxy"
        );
        return Err(RequestFailure::new(UnknownReadingCause::Auth, detail));
    }
    let no_result = || {
        let explanation = message_suffix(&error_reason_from_body(body));
        unsupported_error(format!(
            "Prometheus returned HTTP {status} without a result{explanation}"
        ))
    };
    let response =
        serde_json::from_slice::<PrometheusResponse<T>>(body).map_err(|_| no_result())?;
    if status != 200 || response.status.is_some_and(|status| status != "success") {
        return Err(no_result());
    }
    let mut warnings = response.warnings.unwrap_or_default();
    warnings.retain(|warning| !warning.starts_with(PROMQL_INFO_PREFIX));
    if response.is_partial || !warnings.is_empty() {
        return Err(unsupported_error(format!(
            "the result may be partial{}",
            message_suffix(&warnings.join("; "))
        )));
    }
    Ok(response.data)
}

/// The reason in an error from Prometheus, Google, AWS or a proxy that answers in plain text.
fn error_reason_from_body(body: &[u8]) -> String {
    let Ok(json) = serde_json::from_slice::<Json>(body) else {
        let text = String::from_utf8_lossy(body);
        let is_html = text.trim_start().starts_with('<');
        return if is_html { String::new() } else { text.into_owned() };
    };
    let places = [&json["error"], &json["error"]["message"], &json["message"]];
    places.into_iter().find_map(Json::as_str).unwrap_or_default().to_owned()
}

/// The server's text on one short line after a colon, or nothing if it is empty.
fn message_suffix(message: &str) -> String {
    let words = message.split(|c: char| c.is_whitespace() || c.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    if line.is_empty() { line } else { format!(": {line:.MESSAGE_MAX$}") }
}

fn unsupported_error(detail: String) -> RequestFailure {
    RequestFailure::new(UnknownReadingCause::Unsupported, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_quote_the_reason() {
        for (status, body, ending) in [
            (
                200,
                r#"{"data": 1, "warnings": ["PromQL info: a", "no store"]}"#,
                "partial: no store",
            ),
            (200, r#"{"data": 1, "isPartial": true}"#, "may be partial"),
            (200, r#"{"data": 1, "status": "error", "error": "timed out"}"#, "result: timed out"),
            (429, r#"{"message": "Rate exceeded"}"#, "result: Rate exceeded"),
            (500, "no\r\norg id\n", "result: no org id"),
            (502, "<html>Bad Gateway</html>", "HTTP 502 without a result"),
            (403, r#"{"message": "Authorization=Bearer secret"}"#, "signing proxy"),
        ] {
            let detail = parse::<Json>(status, body.as_bytes()).unwrap_err().detail;
            assert!(detail.ends_with(ending), "{detail}");
        }
    }
}
