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
#[doc(hidden)]
pub mod editor;
pub mod error;
#[doc(hidden)]
pub mod replicas;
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
};

#[doc(hidden)]
pub use self::routes::openapi::document as openapi_document;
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
    routes::all()
        .map(|(class, routes)| gated(&api, class, routes.into()))
        .fold(Router::new(), Router::merge)
        .merge(ui::router(&api))
        .route(replicas::alerts::PATH, axum::routing::post(replicas::alerts::receive))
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
