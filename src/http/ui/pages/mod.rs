//! The pages, and the request parsing that they share.

mod attention;
mod audit;
mod charts;
mod clusters;
mod filter;
mod fleet;
mod history;
mod incidents;
mod pending;
mod records;
mod runbooks;
mod runs;
pub(super) mod shards;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::{FromRequestParts, Query},
    http::request::Parts,
    response::Response,
    routing::get,
};
use serde::Deserialize;

use self::clusters::{
    backup_list, backups, cluster, doctor, health_chart, members, nodes, policy, short_names,
};
use self::incidents::{alert_details, alerts, diagnostics, incident, losses, outages, timeline};
pub(super) use self::runs::run_form;
use self::runs::{approval, command_list, progress, queue, requests, run, run_preview};
use crate::{
    ApiState,
    error::{Refusal, truncate_value},
};
use quorate_domain::cell::Cell;
use quorate_explain::{OutputAccess, WhySubject, WhyView};

/// The rows on one page of a list.
const ROWS_MAX: usize = 50;

/// The values of `since` that pages offer, with their names.
const PERIODS: [(&str, &str); 4] =
    [("24h", "24 hours"), ("7d", "7 days"), ("30d", "30 days"), ("90d", "90 days")];

/// The longest query string, in bytes.
const QUERY_BYTES_MAX: usize = 1024;

type PageResult = Result<Response, Refusal>;

pub(super) fn router() -> Router<Arc<ApiState>> {
    Router::new()
        .route("/ui", get(fleet::page).route_layer(Extension(fleet::FleetCache::default())))
        .route("/ui/clusters/{name}", get(cluster::page))
        .route("/ui/clusters/{name}/backups", get(backup_list::page))
        .route("/ui/incidents", get(records::incidents_page))
        .route("/ui/runs", get(records::runs_page))
        .route("/ui/clusters/{name}/run", get(run_form::page))
        .route("/ui/incidents/{id}", get(incident::page))
        .route("/ui/runs/{id}", get(run::page))
        .route("/ui/losses", get(losses::list_page))
        .route("/ui/losses/{id}", get(losses::detail_page))
        .route("/ui/alerts", get(alerts::page))
        .route("/ui/history", get(history::page))
        .route("/ui/doctor", get(doctor::page))
        .route("/ui/audit", get(audit::page))
        .route("/ui/pending", get(pending::count))
        .route("/ui/runbooks", get(runbooks::page))
}

/// The query of a list. Empty means unset, because that is how a form sends a blank field.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
struct ListFilters {
    q: String,
    cluster: String,
    response: String,
    playbook: String,
    state: String,
    since: String,
    after: String,
}

impl<S: Sync> FromRequestParts<S> for ListFilters {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        if parts.uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
            return Err(Refusal::Usage(format!(
                "The query is longer than {QUERY_BYTES_MAX} bytes. Shorten the search."
            )));
        }
        let query = Query::try_from_uri(&parts.uri);
        query.map(|Query(filters)| filters).map_err(|error| Refusal::Usage(error.body_text()))
    }
}

impl ListFilters {
    fn offset(&self) -> Result<usize, Refusal> {
        Ok(self.parse_cursor(|after| after.parse().ok())?.unwrap_or(0))
    }

    fn parse_cursor<T>(&self, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Refusal> {
        let parsed = non_empty(&self.after)
            .map(|after| parse(after).ok_or_else(|| invalid_param_error("after", after)));
        parsed.transpose()
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

fn invalid_param_error(name: &str, value: &str) -> Refusal {
    Refusal::Usage(format!(
        "{:?} is not a valid value for {name:?}. Remove it from the address.",
        truncate_value(value)
    ))
}

fn not_found(kind: &str, id: &str) -> Refusal {
    let hint = if kind == "cluster" { "" } else { ". Finished records expire" };
    Refusal::NotFound(format!("there is no {kind} {}{hint}", truncate_value(id)))
}

/// Explains an incident or run, reading it from the journal if it has ended. Also returns the state that was used.
async fn load_explanation(
    api: &ApiState,
    question: WhySubject,
    access: OutputAccess,
) -> Result<Option<(WhyView, Arc<Cell>)>, Refusal> {
    let mut about = question.resolve(api.handle.state());
    let Some(cell) = about.cell.take() else { return Ok(None) };
    let cell = api.load_cell_history(cell, about.incident, about.run).await?;
    (about.cell, about.access) = (Some(Arc::clone(&cell)), access);
    api.read_state_blocking(move |state| Some((WhyView::new(state, "", &question, &about)?, cell)))
        .await
}
