//! The request handlers. Each declares its method, path and role for the router and the `OpenAPI` document.

pub(crate) mod alert_names;
pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod commands;
pub(crate) mod doctor;
pub(crate) mod health;
pub(crate) mod ids;
pub(crate) mod incident_report;
pub(crate) mod lists;
pub(crate) mod me;
pub(crate) mod openapi;
pub(crate) mod payload;
pub(crate) mod period;
pub(crate) mod plans;
pub(crate) mod policy;
pub mod reload;
pub(crate) mod rules;
pub(crate) mod stream;
pub(crate) mod webhook;
pub(crate) mod why;

use std::sync::Arc;

use utoipa_axum::{
    router::{OpenApiRouter, UtoipaMethodRouter},
    routes,
};

use crate::{ApiState, server::request_limits::RequestClass};

type Route = UtoipaMethodRouter<Arc<ApiState>>;

/// Every route of the API, with its request class.
pub(crate) fn all_routes() -> impl Iterator<Item = (RequestClass, OpenApiRouter<Arc<ApiState>>)> {
    let classes = [
        (RequestClass::Webhook, vec![routes!(webhook::receive), routes!(webhook::receive_posted)]),
        (RequestClass::Order, command_routes()),
        (RequestClass::Read, read_routes()),
        (
            RequestClass::Plan,
            vec![routes!(plans::plan), routes!(doctor::doctor), routes!(backups::backups)],
        ),
        (RequestClass::Stream, vec![routes!(stream::stream)]),
        (
            RequestClass::Editor,
            vec![routes!(rules::check), routes!(rules::scenarios), routes!(rules::backtest)],
        ),
        (RequestClass::Scrape, vec![routes!(health::metrics), routes!(openapi::openapi)]),
        (RequestClass::Probe, vec![routes!(health::healthy), routes!(health::ready)]),
        (RequestClass::Reload, vec![routes!(reload::reload)]),
    ];
    classes.into_iter().map(|(class, routes)| {
        (class, routes.into_iter().fold(OpenApiRouter::default(), OpenApiRouter::routes))
    })
}

fn read_routes() -> Vec<Route> {
    vec![
        routes!(lists::clusters),
        routes!(lists::cluster),
        routes!(policy::policy),
        routes!(lists::alerts),
        routes!(lists::alert),
        routes!(lists::incidents),
        routes!(lists::incident),
        routes!(incident_report::incident_report),
        routes!(lists::runs),
        routes!(lists::run),
        routes!(lists::losses),
        routes!(lists::loss),
        routes!(why::why),
        routes!(me::me),
        routes!(period::period_report),
        routes!(crate::replicas::status::replicas),
        routes!(audit::audit),
        routes!(rules::rules),
    ]
}

fn command_routes() -> Vec<Route> {
    vec![
        routes!(plans::run),
        routes!(commands::approve),
        routes!(commands::deny),
        routes!(commands::retry),
        routes!(commands::stop),
        routes!(commands::resume),
        routes!(commands::abandon),
        routes!(commands::clean),
        routes!(commands::ack),
        routes!(commands::attest),
        routes!(commands::accept_history),
        routes!(commands::pause),
        routes!(commands::unpause),
        routes!(commands::reset_breaker),
    ]
}
