//! The incidents and runs of all clusters, newest first. The API's lists apply the filters.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
    http::Uri,
};
use maud::{Markup, html};

use super::{
    ListFilters, PERIODS, PageResult, ROWS_MAX, non_empty,
    shards::{self, RenderedRows, ShardListPart, ShardedList},
};
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    routes::lists,
    ui::{
        layout::{NavSection, live_page},
        widgets::{
            badge, cluster_link, empty_placeholder, format_seconds, link, next_page_link,
            percent_encode, relative_time, render_labels, state_label, table,
        },
    },
};
use quorate_domain::base::time::Time;
use quorate_explain::{IncidentView, RunView, queue::QUEUED_STATE};
use quorate_telemetry::metrics::lists::{INCIDENT_OUTCOMES, INCIDENT_PHASES, RUN_STATES};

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
    let states = [&["open"][..], INCIDENT_PHASES, &["closed"], INCIDENT_OUTCOMES].concat();
    let headings = ["Incident", "Cluster", "State", "Opened", "Duration"];
    let body = html! {
        header.title { h1 { "Incidents" } p { "The incidents of all clusters, newest first." } }
        (missing)
        section.card {
            (filter_form(&filters, &responses, &states))
            (results("incidents", headings, &part.rows, &filters))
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
            (filter_form(&filters, &playbooks, &states))
            (results("runs", headings, &part.rows, &filters))
        }
    };
    Ok(live_page(&identity, NavSection::Runs, "Runs", non_empty(&filters.cluster), body))
}

pub(super) async fn incidents_part(
    api: &ApiState,
    filters: &ListFilters,
) -> Result<ShardListPart, Refusal> {
    let uri = api_query(filters)?;
    let Json(page) = lists::list_incidents(api, Query::try_from_uri(&uri)).await?;
    let now = api.handle.state().now();
    let rows = page.items.iter().map(|one| (one.id.to_string(), incident_row(one, now)));
    Ok(RenderedRows::new(0, page.items.len(), rows).into())
}

pub(super) async fn runs_part(
    api: &ApiState,
    filters: &ListFilters,
) -> Result<ShardListPart, Refusal> {
    let uri = api_query(filters)?;
    let Json(page) = lists::list_runs(api, Query::try_from_uri(&uri)).await?;
    let now = api.handle.state().now();
    let rows = page.items.iter().map(|run| (run.id.to_string(), run_row(run, now)));
    Ok(RenderedRows::new(0, page.items.len(), rows).into())
}

/// The filters that are set, under the names that the page and the API share.
fn active_filters(filters: &ListFilters) -> Vec<(&str, &str)> {
    let all = [
        ("cluster", &filters.cluster),
        ("response", &filters.response),
        ("playbook", &filters.playbook),
        ("state", &filters.state),
        ("since", &filters.since),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, non_empty(value)?))).collect()
}

fn query_string(pairs: &[(&str, &str)]) -> String {
    let encoded = pairs.iter().map(|(name, value)| format!("{name}={}", percent_encode(value)));
    encoded.collect::<Vec<_>>().join("&")
}

/// The API query for one page. It asks for one extra row, which shows whether another page follows.
fn api_query(filters: &ListFilters) -> Result<Uri, Refusal> {
    let limit = (ROWS_MAX + 1).to_string();
    let mut pairs = active_filters(filters);
    pairs.push(("limit", limit.as_str()));
    pairs.extend(non_empty(&filters.after).map(|after| ("after", after)));
    let uri = format!("/?{}", query_string(&pairs)).parse::<Uri>();
    uri.map_err(|error| Refusal::Usage(error.to_string()))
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
        badge(run.status_label()),
        html! { (relative_time(run.started_at, now)) small.wrap { "by " (run.by) } },
        duration_cell(run.started_at, run.finished_at, now),
    ]
}

fn duration_cell(start: Time, end: Option<Time>, now: Time) -> Markup {
    let seconds = end.unwrap_or(now).since(start).as_secs();
    html! { (format_seconds(seconds)) @if end.is_none() { span.muted { " so far" } } }
}

fn filter_form(filters: &ListFilters, rule_select: &Markup, states: &[&str]) -> Markup {
    let states = states.iter().map(|state| (*state, state_label(state)));
    let periods = PERIODS.map(|(value, name)| (value, format!("Last {name}")));
    html! {
        form.filters.several role="search" {
            input type="search" name="cluster" value=(filters.cluster) aria-label="Cluster" placeholder="Cluster name";
            (rule_select)
            (select("state", "State", "Any state", &filters.state, states))
            (select("since", "Period", "Any time", &filters.since, periods))
            button { "Filter" }
        }
    }
}

/// A menu of values with their labels. A `chosen` value that it lacks, such as a removed playbook, is added.
fn select<'a>(
    name: &str,
    label: &str,
    unset: &str,
    chosen: &'a str,
    options: impl IntoIterator<Item = (&'a str, String)>,
) -> Markup {
    let mut options: Vec<_> = options.into_iter().collect();
    if !chosen.is_empty() && options.iter().all(|(value, _)| *value != chosen) {
        options.push((chosen, chosen.to_owned()));
    }
    html! {
        select name=(name) aria-label=(label) {
            option value="" { (unset) }
            @for (value, text) in options { option value=(value) selected[value == chosen] { (text) } }
        }
    }
}

fn results(kind: &str, headings: [&str; 5], rows: &RenderedRows, filters: &ListFilters) -> Markup {
    let active = active_filters(filters);
    let is_first_page = non_empty(&filters.after).is_none();
    html! {
        @if rows.total > 0 {
            (table(headings, rows.page(0)))
        } @else if active.is_empty() && is_first_page {
            (empty_placeholder(&format!("No {kind}"), "Finished ones are listed until their retention ends."))
        } @else {
            (empty_placeholder(&format!("No {kind} match"), "Change the filters. A cluster's name must be complete."))
        }
        div.actions {
            @if !is_first_page { a.button href={ "?" (query_string(&active)) } { "First page" } }
            (next_page_link(&active, rows.next_page_cursor()))
        }
    }
}
