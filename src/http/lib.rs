//! HTTP: the webhook, the API that the command line speaks, metrics and health.
//!
//! It talks to [`Handle`](quorate_engine::Handle) and to nothing below it: no store, no target. Who may
//! do what is decided here; whether it can be done, by the engine. The one thing to know: nothing that
//! came in a body or a path is ever a command, a file name or a metric label.
//!
//! # Design
//!
//! An answer never waits longer than [`ANSWER_WITHIN`] (a plan's look has [`LOOK_WITHIN`]), and a request that is dropped half-way
//! (its client went away) never takes its alerts with it: what was handed to the engine is waited
//! for by a task of its own, so that a commit that fails is always noticed.

pub mod audit;
pub mod auth;
pub mod error;
pub mod routes;
pub mod server;
mod state;
mod ui;
pub mod views;

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
    routing::{get, post},
};

use self::{error::Refusal, server::request_limits::Class};
pub use self::{
    routes::{alert_names::HEARTBEAT, payload::recorded, plans::LOOK_WITHIN},
    server::{
        limits::{ANSWER_WITHIN, API_BODY_MAX},
        serve::{Entrance, serve},
    },
    state::{ApiState, Settings},
};

/// All routes, each behind the gate of its class.
pub fn router(api: Arc<ApiState>) -> Router {
    let gated = |class, routes| gated(&api, class, routes);
    let webhook = post(routes::webhook::receive).put(routes::webhook::receive);
    let webhook = Router::new()
        .route(routes::webhook::PATH, webhook)
        .route(routes::webhook::POSTED, post(routes::webhook::receive));
    let probes = Router::new()
        .route("/-/healthy", get(routes::health::healthy))
        .route("/-/ready", get(routes::health::ready));
    let scrapes = Router::new().route("/metrics", get(routes::health::metrics));
    let streams = Router::new().route("/api/v1/stream", get(routes::stream::stream));
    let plans = Router::new()
        .route("/api/v1/plans", post(routes::plans::plan))
        .route("/api/v1/doctor/{cluster}", get(routes::doctor::doctor));
    let reloads = post(routes::reload::reload).put(routes::reload::reload);
    let reloads = Router::new().route("/-/reload", reloads);
    Router::new()
        .merge(gated(Class::Webhook, webhook))
        .merge(gated(Class::Order, orders()))
        .merge(gated(Class::Read, reads()))
        .merge(gated(Class::Plan, plans))
        .merge(gated(Class::Stream, streams))
        .merge(gated(Class::Scrape, scrapes))
        .merge(gated(Class::Probe, probes))
        .merge(gated(Class::Reload, reloads))
        .merge(ui::router(&api))
        .fallback(nothing)
        .method_not_allowed_fallback(nothing)
        .with_state(api)
}

/// Applies the authentication and the concurrency limit of a class to some routes.
fn gated(
    api: &Arc<ApiState>,
    class: Class,
    routes: Router<Arc<ApiState>>,
) -> Router<Arc<ApiState>> {
    routes.route_layer(from_fn_with_state((Arc::clone(api), class), auth::middleware::pass))
}

fn reads() -> Router<Arc<ApiState>> {
    Router::new()
        .route("/api/v1/clusters", get(routes::lists::clusters))
        .route("/api/v1/clusters/{name}", get(routes::lists::cluster))
        .route("/api/v1/alerts", get(routes::lists::alerts))
        .route("/api/v1/alerts/{fingerprint}", get(routes::lists::alert))
        .route("/api/v1/incidents", get(routes::lists::incidents))
        .route("/api/v1/incidents/{id}", get(routes::lists::incident))
        .route("/api/v1/runs", get(routes::lists::runs))
        .route("/api/v1/runs/{id}", get(routes::lists::run))
        .route("/api/v1/losses", get(routes::lists::losses))
        .route("/api/v1/losses/{id}", get(routes::lists::loss))
        .route("/api/v1/why/{id}", get(routes::why::why))
        .route("/api/v1/me", get(routes::me::me))
        .route("/api/v1/audit", get(routes::audit::audit))
}

fn orders() -> Router<Arc<ApiState>> {
    Router::new()
        .route("/api/v1/runs", post(routes::plans::run))
        .route("/api/v1/runs/{id}/approve", post(routes::commands::approve))
        .route("/api/v1/runs/{id}/deny", post(routes::commands::deny))
        .route("/api/v1/runs/{id}/resume", post(routes::commands::resume))
        .route("/api/v1/runs/{id}/abandon", post(routes::commands::abandon))
        .route("/api/v1/runs/{id}/clean", post(routes::commands::clean))
        .route("/api/v1/losses/{id}/ack", post(routes::commands::ack))
        .route("/api/v1/clusters/{name}/attest", post(routes::commands::attest))
        .route("/api/v1/clusters/{name}/pause", post(routes::commands::pause))
        .route("/api/v1/clusters/{name}/unpause", post(routes::commands::unpause))
}

/// What is not there, and what is there but not with this method. Alerts that knock at a wrong door are counted.
async fn nothing(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let is_alert = path == "/" || ["hook", "alert"].iter().any(|word| path.contains(word));
    let missing = format!("there is no {method} {}", error::shown(path));
    if method.is_safe() || !is_alert {
        return Refusal::NotFound(missing).into_response();
    }
    let right = format!(
        "send webhooks to {} and Prometheus alerts to {}",
        routes::webhook::PATH,
        routes::webhook::POSTED
    );
    routes::webhook::refused(&api, Refusal::NotFound(format!("{missing}: {right}")), &request)
}
