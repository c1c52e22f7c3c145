//! The web UI: server-rendered pages under `/ui`.
//!
//! Pages only read. Their forms send commands to the JSON API, which checks roles and writes the audit log.

mod assets;
mod commands;
mod editor;
mod events;
pub(crate) mod layout;
mod login;
mod pages;
mod repairs;
mod steps;
mod widgets;

use std::sync::Arc;

use axum::{Router, middleware::map_response, response::Redirect, routing::get};

use crate::{ApiState, error::Refusal, server::request_limits::RequestClass, with_auth_and_limit};

pub(crate) fn router(api: &Arc<ApiState>) -> Router<Arc<ApiState>> {
    let home = get(async || Redirect::to("/ui"));
    let missing = get(async || Refusal::NotFound("there is no such page".into()));
    Router::new()
        .route("/", home.clone())
        .route("/ui/", home)
        .route("/ui/assets/{name}", get(assets::serve_asset))
        .route("/ui/{*unknown}", missing)
        .merge(with_auth_and_limit(
            api,
            RequestClass::Page,
            pages::router().route("/ui/playbooks", get(editor::page)),
        ))
        .merge(with_auth_and_limit(
            api,
            RequestClass::Stream,
            Router::new().route("/ui/events", get(events::stream)),
        ))
        .merge(login::router(api))
        .route_layer(map_response(layout::finalize_ui_response))
        .merge(pages::shards::router())
}
