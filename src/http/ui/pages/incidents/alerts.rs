//! Received alerts, each with its incident or the reason why it has none.

use std::sync::Arc;

use axum::extract::State;
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    ui::{
        layout::{NavSection, live_page},
        pages::{
            ListFilters, PageResult, ROWS_MAX, alert_details, invalid_param_error, non_empty,
            shards::{self, RenderedRows, ShardListPart, ShardedList},
        },
        widgets::{
            badge, card, cluster_link, empty_placeholder, link, next_page_link, relative_time,
            render_labels, table, text_with_code_spans,
        },
    },
};
use quorate_domain::{alert::Alert, base::time::Time};
use quorate_engine::{
    alerts::table::{AlertOwnerFilter, Filter},
    state::EngineState,
};
use quorate_explain::{AlertView, IncidentView, WhySubject, WhyView, status};

const STATES: [(&str, &str); 5] = [
    ("", "Firing"),
    ("silenced", "Silenced"),
    ("resolved", "Resolved"),
    ("unmatched", "No cluster"),
    ("all", "All"),
];

/// This shard's clusters that a search selects: the one with this name, or else all whose name contains it.
fn matching_owners(api: &ApiState, search: &str) -> Vec<Option<AlertOwnerFilter>> {
    let state = api.handle.state();
    let is_on_a_shard = api.replica().is_some_and(|it| it.fleet.placement().has_cluster(search));
    if is_on_a_shard || state.cell(search).is_some() {
        return vec![Some(AlertOwnerFilter::To(search.into()))];
    }
    let (cells, search) = (state.cells(), search.to_lowercase());
    let found = cells.iter().filter(|cell| cell.name().as_str().to_lowercase().contains(&search));
    found.map(|cell| Some(AlertOwnerFilter::To(cell.name().clone()))).collect()
}

pub(crate) async fn shard_part(
    api: &ApiState,
    filters: ListFilters,
) -> Result<ShardListPart, Refusal> {
    let mut owners =
        non_empty(&filters.cluster).map_or(vec![None], |search| matching_owners(api, search));
    let mut filter = Filter::default();
    match filters.state.as_str() {
        "" | "firing" => filter.firing = Some(true),
        "silenced" => (filter.firing, filter.silenced) = (Some(true), true),
        "resolved" => filter.firing = Some(false),
        "unmatched" => owners = vec![Some(AlertOwnerFilter::ToNobody)],
        "all" => {}
        other => return Err(invalid_param_error("state", other)),
    }
    // Each shard numbers its own alerts. To be unique across shards, a cursor is the alert's number times the shard
    // count, plus the shard's index.
    let (index, count) =
        api.replica().map_or((0, 1), crate::replicas::Replica::shard_index_and_count);
    let [index, count] = [index, count].map(|n| (n as u64).cast_signed());
    let after = filters.parse_cursor(|after| {
        Some(after.parse::<i64>().ok()?.checked_sub(index)?.div_euclid(count))
    })?;
    let mut alerts = Vec::new();
    for owner in owners {
        filter.owner = owner;
        alerts.extend(api.handle.state().alerts.page(after, ROWS_MAX + 1, &filter).await.alerts);
        alerts.sort_by_key(|alert| alert.id);
        alerts.truncate(ROWS_MAX + 1);
    }
    api.read_state_blocking(move |state| {
        let rows = alerts
            .iter()
            .map(|alert| (format!("{:015}", alert.id * count + index), alert_row(state, alert)));
        RenderedRows::new(0, alerts.len(), rows).into()
    })
    .await
}

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let (part, missing) = shards::collect_from_shards(
        &api,
        ShardedList::Alerts,
        &filters,
        shard_part(&api, filters.clone()),
    )
    .await?;
    let cluster =
        non_empty(&filters.cluster).filter(|name| api.handle.state().cell(name).is_some());
    let (rows, next) = (part.rows.page(0), part.rows.next_page_cursor());
    let body = html! {
        header.title { h1 { "Alerts" } p { "The alerts that quorate has received, and the result of each." } }
        (missing)
        section.card {
            form.filters role="search" {
                input type="search" name="cluster" value=(filters.cluster) aria-label="Cluster" placeholder="Part of a cluster name";
                select name="state" aria-label="State" {
                    @for (value, name) in STATES { option value=(value) selected[value == filters.state] { (name) } }
                }
                button { "Filter" }
            }
            @if part.rows.total == 0 {
                (empty_placeholder("No alerts match", "If you expected one, change the filter or check Alertmanager's route to quorate."))
            } @else {
                (table(["Alert", "State", "Cluster", "Result"], rows))
                (next_page_link(&[("cluster", &filters.cluster), ("state", &filters.state)], next))
            }
        }
    };
    Ok(live_page(&identity, NavSection::Alerts, "Alerts", cluster, body))
}

fn alert_row(state: &EngineState, alert: &Alert) -> [Markup; 4] {
    let view = AlertView::new(state, alert);
    let about = WhySubject::Alert(alert.fingerprint()).resolve(state);
    let incident = about
        .cell
        .zip(about.incident)
        .and_then(|(cell, id)| Some(IncidentView::summary(&cell, cell.state.incidents.get(&id)?)));
    let result = html! {
        @if let Some(incident) = incident {
            (link("incidents", incident.id, incident.response.as_str())) " "
            (badge(incident.status_label()))
            @if incident.runs.is_empty() { p { (text_with_code_spans(&status::incident_status(&incident))) } }
        } @else {
            (status::alert_status(&view, !view.responses.is_empty()))
        }
    };
    [
        alert_name_and_labels(&view),
        firing_state_badge(&view, state.now()),
        view.cluster.as_ref().map(cluster_link).unwrap_or_default(),
        result,
    ]
}

fn alert_name_and_labels(alert: &AlertView) -> Markup {
    let mut others = alert.labels.clone();
    let name = others.remove("alertname").unwrap_or_else(|| alert.fingerprint.clone());
    html! { p.wrap { strong { (name) } } (alert_details::render(alert, &name)) (render_labels(&others)) }
}

fn firing_state_badge(alert: &AlertView, now: Time) -> Markup {
    let state = if alert.silenced && alert.state == "firing" { "silenced" } else { &alert.state };
    html! { (badge(state)) small { (relative_time(alert.changed_at, now)) } }
}

/// The card with an incident's alerts. Renders nothing if none is stored.
pub(crate) fn incident_alerts_card(why: &WhyView, now: Time) -> Markup {
    let body = html! {
        ul.rows { @for alert in &why.alerts { li.row { div { (alert_name_and_labels(alert)) } span { (firing_state_badge(alert, now)) } } } }
        @if why.alerts_total > why.alerts.len() { small { (why.alerts.len()) " of " (why.alerts_total) " alerts" } }
    };
    html! { @if !why.alerts.is_empty() { (card("Alerts", body)) } }
}
