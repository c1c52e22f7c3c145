//! Received alerts, each with its incident or the reason why it has none.

use std::sync::Arc;

use axum::extract::State;
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    routes::period::parse_since,
    ui::{
        layout::{NavSection, live_page},
        pages::{
            ListFilters, PageResult, ROWS_MAX, alert_details,
            filter::select,
            invalid_param_error, non_empty,
            shards::{self, RenderedRows, ShardListPart, ShardedList},
        },
        widgets::{
            badge, card, cluster_link, link, relative_time, render_labels, text_with_code_spans,
        },
    },
};
use quorate_domain::{alert::Alert, base::time::Time, incident::owners::Owner};
use quorate_engine::{
    alerts::table::{AlertOwnerFilter, Filter},
    state::EngineState,
};
use quorate_explain::{AlertView, IncidentView, WhySubject, WhyView, status};

pub(crate) async fn shard_part(
    api: &ApiState,
    filters: ListFilters,
) -> Result<ShardListPart, Refusal> {
    let (state, search) = (api.handle.state(), filters.search());
    let mut filter = Filter {
        owner: non_empty(&filters.cluster).map(|name| AlertOwnerFilter::To(name.into())),
        since: non_empty(&filters.since).map(|text| parse_since(text, state.now())).transpose()?,
        ..Filter::default()
    };
    match filters.state.as_str() {
        "" | "firing" => filter.firing = Some(true),
        "silenced" => (filter.firing, filter.silenced) = (Some(true), true),
        "resolved" => filter.firing = Some(false),
        "unmatched" => filter.owner = Some(AlertOwnerFilter::ToNobody),
        "all" => {}
        other => return Err(invalid_param_error("state", other)),
    }
    // The sort key counts down, so that the latest change comes first. Each shard numbers its own alerts, so the key
    // also has the shard's index.
    let (index, count) =
        api.replica().map_or((0, 1), crate::replicas::Replica::shard_index_and_count);
    let [index, count] = [index, count].map(|n| (n as u64).cast_signed());
    let key = move |alert: &Alert| {
        [alert.changed_at.0, alert.id * count + index].map(|n| i64::MAX.abs_diff(n))
    };
    let after = filters.parse_cursor(|after| {
        let (time, id) = after.split_once('-')?;
        Some([time.parse::<u64>().ok()?, id.parse().ok()?])
    })?;
    let mut alerts = state.alerts.page(None, usize::MAX, &filter).await.alerts;
    api.read_state_blocking(move |state| {
        alerts.sort_unstable_by_key(|alert| key(alert));
        let found = alerts.iter().filter(|alert| {
            Some(key(alert)) > after
                && match state.alerts.owner(alert) {
                    Owner::Cluster(name) => {
                        search.matches(&[("cluster", name.as_str())], alert.labels.iter())
                    }
                    _ => search.matches(&[], alert.labels.iter()),
                }
        });
        let found: Vec<_> = found.take(ROWS_MAX + 1).collect();
        let rows = found.iter().map(|alert| {
            let [time, id] = key(alert);
            (format!("{time:020}-{id:020}"), alert_row(state, alert))
        });
        RenderedRows::new(0, found.len(), rows).into()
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
    let states = [
        ("silenced", "Silenced"),
        ("resolved", "Resolved"),
        ("unmatched", "No cluster"),
        ("all", "All"),
    ];
    let states = select(
        "state",
        "State",
        "Firing",
        &filters.state,
        states.map(|(value, name)| (value, name.into())),
    );
    let empty =
        ["No alerts are firing", "If you expected one, check Alertmanager's route to quorate."];
    let body = html! {
        header.title { h1 { "Alerts" } p { "The alerts that quorate has received, newest first, and the result of each." } }
        (missing)
        section.card {
            (filters.form(&[states, filters.period_menu()]))
            (filters.results("alerts", empty, ["Alert", "State", "Cluster", "Result"], &part.rows))
        }
    };
    Ok(live_page(&identity, NavSection::Alerts, "Alerts", cluster, body))
}

fn alert_row(state: &EngineState, alert: &Alert) -> [Markup; 4] {
    let view = AlertView::new(state, alert);
    // Without a matching response, the search would read the cluster's whole history and find nothing.
    let incident = view.responses.first().and_then(|_| {
        let about = WhySubject::Alert(alert.fingerprint()).resolve(state);
        let cell = about.cell?;
        Some(IncidentView::summary(&cell, cell.state.incidents.get(&about.incident?)?))
    });
    let result = html! {
        @if let Some(incident) = incident {
            (link("incidents", incident.id, incident.response.as_str())) " "
            (badge(incident.status_label()))
            @if incident.runs.is_empty() { p { (text_with_code_spans(&status::incident_status(&incident).without_code())) } }
        } @else {
            (status::alert_status(&view, !view.responses.is_empty()))
        }
    };
    [
        alert_name_and_labels(&view),
        firing_state_badge(&view, state.now()),
        view.cluster.as_ref().map_or_default(cluster_link),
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
