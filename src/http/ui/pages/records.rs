//! The incidents and runs of all clusters, newest first. The API's lists apply the filters.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
};
use maud::{Markup, html};
use strum::VariantNames;

use super::{
    ListFilters, PageResult,
    filter::select,
    non_empty,
    shards::{self, RenderedRows, ShardListPart, ShardedList},
};
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    routes::lists,
    ui::{
        layout::{NavSection, live_page},
        widgets::{badge, cluster_link, link, relative_time, render_labels},
    },
};
use quorate_domain::{
    base::{text, time::Time},
    incident::IncidentOutcome,
};
use quorate_explain::{IncidentView, RunView, queue::QUEUED_STATE};
use quorate_telemetry::metrics::lists::{INCIDENT_PHASES, RUN_STATES};

const RETENTION_HINT: &str = "Finished ones are listed until their retention ends.";

pub(super) async fn incidents_page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let own = incidents_part(&api, &filters);
    let (part, missing) =
        shards::collect_from_shards(&api, ShardedList::Incidents, &filters, own).await?;
    let settings = api.handle.state().settings();
    let names = settings.rules.responses.keys().map(|name| (name.as_str(), name.to_string()));
    let responses = select("response", "Response", "Any response", &filters.response, names);
    let states = [&["open"][..], INCIDENT_PHASES, &["closed"], IncidentOutcome::VARIANTS].concat();
    let headings = ["Incident", "Cluster", "State", "Opened", "Duration"];
    let body = html! {
        header.title { h1 { "Incidents" } p { "The incidents of all clusters, newest first." } }
        (missing)
        section.card {
            (filters.form(&[responses, filters.state_menu("Any state", &states), filters.period_menu()]))
            (filters.results("incidents", ["No incidents", RETENTION_HINT], headings, &part.rows))
        }
    };
    Ok(live_page(&identity, NavSection::Incidents, "Incidents", non_empty(&filters.cluster), body))
}

pub(super) async fn runs_page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let own = runs_part(&api, &filters);
    let (part, missing) =
        shards::collect_from_shards(&api, ShardedList::Runs, &filters, own).await?;
    let settings = api.handle.state().settings();
    let names = settings.rules.playbooks.values().filter(|playbook| !playbook.is_helper);
    let names = names.map(|playbook| (playbook.name.as_str(), playbook.name.to_string()));
    let playbooks = select("playbook", "Playbook", "Any playbook", &filters.playbook, names);
    let states = [&[QUEUED_STATE][..], RUN_STATES, &["undone", "abandoned"]].concat();
    let headings = ["Run", "Cluster", "State", "Started", "Duration"];
    let body = html! {
        header.title { h1 { "Runs" } p { "The runs of all clusters, newest first." } }
        (missing)
        section.card {
            (filters.form(&[playbooks, filters.state_menu("Any state", &states), filters.period_menu()]))
            (filters.results("runs", ["No runs", RETENTION_HINT], headings, &part.rows))
        }
    };
    Ok(live_page(&identity, NavSection::Runs, "Runs", non_empty(&filters.cluster), body))
}

pub(super) async fn incidents_part(
    api: &ApiState,
    filters: &ListFilters,
) -> Result<ShardListPart, Refusal> {
    let query = Query::try_from_uri(&filters.api_query()?);
    let Json(page) = lists::list_incidents(api, query, filters.search()).await?;
    let now = api.handle.state().now();
    let rows = page.items.iter().map(|one| (one.id.to_string(), incident_row(one, now)));
    Ok(RenderedRows::new(0, page.items.len(), rows).into())
}

pub(super) async fn runs_part(
    api: &ApiState,
    filters: &ListFilters,
) -> Result<ShardListPart, Refusal> {
    let query = Query::try_from_uri(&filters.api_query()?);
    let Json(page) = lists::list_runs(api, query, filters.search()).await?;
    let now = api.handle.state().now();
    let rows = page.items.iter().map(|run| (run.id.to_string(), run_row(run, now)));
    Ok(RenderedRows::new(0, page.items.len(), rows).into())
}

fn incident_row(incident: &IncidentView, now: Time) -> [Markup; 5] {
    [
        html! {
            (link("incidents", incident.id, incident.response.as_str()))
            (render_labels(&incident.subject))
            small { (incident.id.short()) }
        },
        cluster_link(&incident.cluster),
        badge(incident.status_label()),
        relative_time(incident.opened_at, now),
        duration_cell(incident.opened_at, incident.closed_at, now),
    ]
}

fn run_row(run: &RunView, now: Time) -> [Markup; 5] {
    [
        html! {
            (link("runs", run.id, run.playbook.as_str()))
            (render_labels(&run.subject))
            small { (run.id.short()) }
        },
        cluster_link(&run.cluster),
        badge(run.badge_label()),
        html! { (relative_time(run.started_at, now)) small.wrap { "by " (run.by) } },
        duration_cell(run.started_at, run.finished_at, now),
    ]
}

fn duration_cell(start: Time, end: Option<Time>, now: Time) -> Markup {
    let took = text::duration(end.unwrap_or(now).since(start));
    html! { (took) @if end.is_none() { span.muted { " so far" } } }
}
