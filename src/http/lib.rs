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

mod arrivals;
pub mod audit;
pub mod auth;
mod bodies;
mod bounds;
mod doctor;
pub mod error;
mod gate;
mod lists;
pub mod local;
mod ops;
mod orders;
mod payload;
mod places;
mod plans;
mod refusals;
pub mod reload;
mod seats;
pub mod secret;
pub mod sender;
mod serve;
mod state;
mod stream;
pub mod tls;
pub mod views;
mod webhook;
mod why;
mod witness;

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
    routing::{get, post},
};

pub use self::{
    arrivals::HEARTBEAT,
    bounds::{ANSWER_WITHIN, API_BODY_MAX},
    payload::recorded,
    plans::LOOK_WITHIN,
    serve::{Entrance, serve},
    state::{ApiState, Settings},
};
use self::{error::Refusal, places::Class};

/// All routes, each behind the gate of its class.
pub fn router(api: Arc<ApiState>) -> Router {
    let gated = |class: Class, routes: Router<Arc<ApiState>>| {
        routes.route_layer(from_fn_with_state((Arc::clone(&api), class), gate::pass))
    };
    let webhook = post(webhook::receive).put(webhook::receive);
    let webhook =
        Router::new().route(webhook::PATH, webhook).route(webhook::POSTED, post(webhook::receive));
    let probes =
        Router::new().route("/-/healthy", get(ops::healthy)).route("/-/ready", get(ops::ready));
    let scrapes = Router::new().route("/metrics", get(ops::metrics));
    let streams = Router::new().route("/api/v1/stream", get(stream::stream));
    let plans = Router::new()
        .route("/api/v1/plans", post(plans::plan))
        .route("/api/v1/doctor/{cluster}", get(doctor::doctor));
    let reloads = post(reload::reload).put(reload::reload);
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
        .fallback(nothing)
        .method_not_allowed_fallback(nothing)
        .with_state(api)
}

fn reads() -> Router<Arc<ApiState>> {
    Router::new()
        .route("/api/v1/clusters", get(lists::clusters))
        .route("/api/v1/clusters/{name}", get(lists::cluster))
        .route("/api/v1/alerts", get(lists::alerts))
        .route("/api/v1/alerts/{fingerprint}", get(lists::alert))
        .route("/api/v1/incidents", get(lists::incidents))
        .route("/api/v1/incidents/{id}", get(lists::incident))
        .route("/api/v1/runs", get(lists::runs))
        .route("/api/v1/runs/{id}", get(lists::run))
        .route("/api/v1/losses", get(lists::losses))
        .route("/api/v1/losses/{id}", get(lists::loss))
        .route("/api/v1/why/{id}", get(why::why))
}

fn orders() -> Router<Arc<ApiState>> {
    Router::new()
        .route("/api/v1/runs", post(plans::run))
        .route("/api/v1/runs/{id}/approve", post(orders::approve))
        .route("/api/v1/runs/{id}/deny", post(orders::deny))
        .route("/api/v1/runs/{id}/resume", post(orders::resume))
        .route("/api/v1/runs/{id}/abandon", post(orders::abandon))
        .route("/api/v1/runs/{id}/clean", post(orders::clean))
        .route("/api/v1/losses/{id}/ack", post(orders::ack))
        .route("/api/v1/clusters/{name}/attest", post(orders::attest))
        .route("/api/v1/clusters/{name}/pause", post(orders::pause))
        .route("/api/v1/clusters/{name}/unpause", post(orders::unpause))
}

/// What is not there, and what is there but not with this method. Alerts that knock at a wrong door are counted.
async fn nothing(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let (method, path) = (request.method(), request.uri().path());
    let is_alert = path == "/" || ["hook", "alert"].iter().any(|word| path.contains(word));
    let missing = format!("there is no {method} {}", error::shown(path));
    if method.is_safe() || !is_alert {
        return Refusal::NotFound(missing).into_response();
    }
    let right =
        format!("webhooks go to {}, alerts of Prometheus to {}", webhook::PATH, webhook::POSTED);
    webhook::refused(&api, Refusal::NotFound(format!("{missing}: {right}")), &request)
}
