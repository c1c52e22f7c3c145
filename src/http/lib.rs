//! The HTTP server: the webhook, the API that the CLI uses, metrics and health checks.
//!
//! This crate uses only the engine's [`Handle`](quorate_engine::Handle), never the store or a target. It decides
//! whether a caller is authorised, and the engine decides whether a command is possible. Text from a request's body or
//! path is never used as a shell command, a file name or a metric label.
//!
//! # Design
//!
//! A response waits for at most [`RESPONSE_TIMEOUT`], or [`FRESH_PROBE_TIMEOUT`] where it needs a fresh probe. A client
//! that disconnects does not cancel the storing of its alerts. A separate task awaits the commit, so a failure is
//! always noticed.

pub mod audit;
pub mod auth;
pub mod chat;
pub mod editor;
pub mod error;
pub mod replicas;
pub mod routes;
pub mod server;
mod state;
mod ui;

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
};

pub use self::routes::{openapi::document as openapi_document, payload::parse_recorded_body};
use self::{error::Refusal, server::request_limits::RequestClass};
pub use self::{
    routes::{payload::parse_recording, plans::FRESH_PROBE_TIMEOUT},
    server::{
        limits::{API_BODY_MAX, RESPONSE_TIMEOUT},
        serve::{TlsProvider, serve},
    },
    state::{ApiState, Settings},
};

/// Builds the router. Each route belongs to a class, such as webhooks or commands, which determines its authentication
/// and concurrency limit.
pub fn router(api: Arc<ApiState>) -> Router {
    routes::all_routes()
        .map(|(class, routes)| with_auth_and_limit(&api, class, routes.into()))
        .fold(Router::new(), Router::merge)
        .merge(ui::router(&api))
        .route(
            replicas::alerts::REPLICA_ALERTS_PATH,
            axum::routing::post(replicas::alerts::receive),
        )
        .route(
            routes::period::REPLICA_REPORT_PATH,
            axum::routing::get(routes::period::serve_shard_part),
        )
        .route(chat::REPLICA_DECISIONS_PATH, axum::routing::post(chat::receive))
        .fallback(handle_not_found)
        .method_not_allowed_fallback(handle_not_found)
        .with_state(api)
}

/// Wraps routes in the authentication and the concurrency limit of their request class, such as webhooks or commands.
fn with_auth_and_limit(
    api: &Arc<ApiState>,
    class: RequestClass,
    routes: Router<Arc<ApiState>>,
) -> Router<Arc<ApiState>> {
    routes
        .route_layer(from_fn_with_state((Arc::clone(api), class), auth::middleware::guard_request))
}

/// Answers 404 for an unknown path or method. A write that looks like a misdirected webhook is counted as a refused
/// one.
async fn handle_not_found(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let is_alert = path == "/" || ["hook", "alert"].iter().any(|word| path.contains(word));
    let missing = format!("there is no {method} {}", error::truncate_value(path));
    if method.is_safe() || !is_alert {
        return Refusal::NotFound(missing).into_response();
    }
    let right = format!(
        "send webhooks to {} and Prometheus alerts to {}",
        routes::webhook::WEBHOOK_PATH,
        routes::webhook::ALERTMANAGER_API_PATH
    );
    routes::webhook::reject_unhandled_request(
        &api,
        Refusal::NotFound(format!("{missing}: {right}")),
        &request,
    )
}
