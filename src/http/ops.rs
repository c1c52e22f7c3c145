//! Metrics and health, open to whoever can reach the port, as Prometheus does it.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::State,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};

use super::{ApiState, error::Refusal};
use crate::telemetry::metrics::{CLASSIC, OPEN_METRICS, Scrape};

/// An engine that takes longer is not ready; probes have a limit of a second by custom.
const READY_WITHIN: Duration = Duration::from_millis(900);

/// Current counts are read from the engine at this moment. One that does not answer leaves the last
/// ones on the page: the counters on it are what explains why.
pub(super) async fn metrics(State(api): State<Arc<ApiState>>, headers: HeaderMap) -> Response {
    let bytes = (api.store_bytes)();
    if let Ok(scrape) = api.look(move |state| state.scrape(bytes)).await {
        let scrape = Scrape { heartbeats: api.heartbeats().into_iter().collect(), ..scrape };
        *api.scraped.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = scrape;
    }
    let accepted = headers.get(header::ACCEPT).and_then(|accepted| accepted.to_str().ok());
    if accepted.is_some_and(|accepted| accepted.contains("application/openmetrics-text")) {
        return ([(header::CONTENT_TYPE, OPEN_METRICS)], api.metrics.render()).into_response();
    }
    ([(header::CONTENT_TYPE, CLASSIC)], api.metrics.render_classic()).into_response()
}

/// The process serves.
pub(super) async fn healthy() -> &'static str {
    "quorate is healthy\n"
}

/// The journal was replayed (there is no engine before that), takes what is written, and the engine
/// answers and comes round.
pub(super) async fn ready(State(api): State<Arc<ApiState>>) -> Result<&'static str, Refusal> {
    match tokio::time::timeout(READY_WITHIN, api.handle.read(|_| ())).await {
        Ok(Some(())) if !api.handle.is_durable() => Err(Refusal::Unavailable(
            "the journal takes nothing at the moment: alerts are refused, nothing is repaired"
                .into(),
        )),
        Ok(Some(())) if !api.handle.state().is_beating() => Err(Refusal::Unavailable(
            "the engine hangs: nothing is decided; restart quorate".into(),
        )),
        Ok(Some(())) => Ok("quorate is ready\n"),
        Ok(None) => Err(Refusal::Unavailable("the engine has stopped".into())),
        Err(_) => Err(Refusal::Unavailable("the engine does not answer".into())),
    }
}
