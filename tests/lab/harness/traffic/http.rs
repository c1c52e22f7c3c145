//! HTTP requests with a timeout, and a parser for metrics.

use std::{sync::LazyLock, time::Duration};

use reqwest::{Client, Method, RequestBuilder};
use serde_json::Value;

use crate::harness::block_on_shared_runtime;

const TIMEOUT: Duration = Duration::from_secs(15);

/// An HTTP response. If the request failed, `code` is 0 and `text` is the error.
#[derive(Clone, Debug)]
pub(crate) struct LabHttpResponse {
    /// HTTP status, or 0.
    pub(crate) code: u16,
    /// The body as text.
    pub(crate) text: String,
}

impl LabHttpResponse {
    /// The body as JSON.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text)
            .unwrap_or_else(|error| panic!("no JSON ({error}): {} {}", self.code, self.text))
    }
}

pub(crate) fn get(url: &str) -> LabHttpResponse {
    send(request(Method::GET, url))
}

/// POST with a JSON body.
pub(crate) fn post(url: &str, body: &Value) -> LabHttpResponse {
    send(request(Method::POST, url).json(body))
}

/// A request builder, for requests that need headers or a body that is not JSON.
pub(crate) fn request(method: Method, url: &str) -> RequestBuilder {
    static CLIENT: LazyLock<Client> = LazyLock::new(|| {
        quorate_targets::net::crypto::install_provider();
        // No trust roots, because this client uses only plain HTTP. No connection pool, because tests kill the servers.
        let client = Client::builder().timeout(TIMEOUT).no_proxy().tls_certs_only([]);
        client.pool_max_idle_per_host(0).build().unwrap()
    });
    CLIENT.request(method, url)
}

/// Sends a request and reads the whole response.
pub(crate) fn send(request: RequestBuilder) -> LabHttpResponse {
    block_on_shared_runtime(async {
        let answer = async {
            let response = request.send().await?;
            let code = response.status().as_u16();
            Ok::<_, reqwest::Error>(LabHttpResponse { code, text: response.text().await? })
        };
        answer.await.unwrap_or_else(|error| LabHttpResponse { code: 0, text: format!("{error:?}") })
    })
}

/// Whether `url` answers 200 now.
pub(crate) fn is_ready(url: &str) -> bool {
    // This client has no certificate, so a TLS server counts as ready once it listens.
    if let Some(rest) = url.strip_prefix("https://") {
        return std::net::TcpStream::connect(rest.split('/').next().unwrap()).is_ok();
    }
    get(url).code == 200
}

/// The value of the only series of `name` that has all of `labels`.
///
/// # Panics
///
/// If several series match, which means that the test needs more labels.
#[track_caller]
pub(crate) fn series_value(metrics: &str, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let wanted: Vec<String> =
        labels.iter().map(|(key, value)| format!("{key}=\"{value}\"")).collect();
    let mut found = metrics.lines().filter_map(|line| {
        let (series, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
        let of_this_name = series.is_empty() || series.starts_with('{');
        let matches = of_this_name && wanted.iter().all(|label| has_label(series, label));
        matches.then(|| value.parse::<f64>().unwrap())
    });
    let first = found.next();
    assert!(found.next().is_none(), "several series of {name} carry {labels:?}");
    first
}

fn has_label(series: &str, label: &str) -> bool {
    series.match_indices(label).any(|(at, _)| series[..at].ends_with(['{', ',']))
}
