//! One cluster: its members, nodes and recent history.

use std::{collections::BTreeSet, sync::Arc};

use axum::extract::{Path, State};
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    ui::{
        commands,
        layout::{NavSection, live_page},
        pages::{
            ListFilters, PageResult, ROWS_MAX, attention, backups,
            health_chart::{self, ChartWindow},
            members,
            nodes::render_details,
            not_found, outages, policy, queue, requests, run, run_form,
        },
        widgets::{
            badge, card, condition_badge, definition_entry, empty_placeholder, link,
            percent_encode, relative_time, render_labels, state_css_class, table,
            text_with_code_spans, timestamp,
        },
    },
};
use quorate_domain::{base::time::Time, cell::Cell};
use quorate_engine::state::EngineState;
use quorate_explain::{
    ClusterView, IncidentView, PolicyView, RunView, condition::Condition, problem,
};

/// The most closed incidents, and the most finished runs, that are listed.
const HISTORY_MAX: usize = 10;

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(name): Path<String>,
    filters: ListFilters,
) -> PageResult {
    api.read_state_blocking(move |state| {
        let cell = state.cell(&name).ok_or_else(|| not_found("cluster", &name))?;
        let window = ChartWindow::parse(&filters.since, state.now())?;
        Ok(live_page(
            &identity,
            NavSection::Fleet,
            &name,
            Some(&name),
            render(&identity, state, &cell, &window),
        ))
    })
    .await?
}

fn render(
    identity: &CallerIdentity,
    state: &EngineState,
    cell: &Cell,
    window: &ChartWindow<'_>,
) -> Markup {
    let (view, now) = (ClusterView::detailed(state, cell), state.now());
    let problems = state.problems(cell);
    let finished = cell.state.runs.values().rev().filter(|run| run.finished.is_some());
    let runs: Vec<_> = finished.take(HISTORY_MAX).map(RunView::summary).collect();
    html! {
        header.title {
            nav.crumbs aria-label="Breadcrumbs" { a href="/ui" { "Fleet" } (view.name) }
            h1 { (view.name) } (condition_badge(Condition::new(cell, &problems)))
            div.actions { (run_form::button(&view.name)) (commands::pause_controls(identity, cell, &view)) }
            p { (problem::describe_etcd(cell)) }
        }
        @if let Some(breaker) = &view.disruption.breaker {
            div #breaker .notice.stack.bad {
                p { (text_with_code_spans(&breaker.text)) }
                div.actions { (commands::reset_breaker_control(identity, &view)) }
            }
        }
        (render_notices(&view))
        (requests::request_groups_card(identity, &view.request_groups))
        (attention::cluster_card(cell, problems, now))
        div #overview .columns {
            div.stack {
                (members::members_card(identity, cell, &view))
                (queue::open_runs_card(&view))
                (queue::queue_card(&view, now))
                (kubernetes_card(&view, now))
                (health_chart::health_card(cell, window))
                (incidents_card(cell, &view, now))
                (run::runs_card(&runs, now))
                (policy::policy_card(&PolicyView::for_cell(cell)))
            }
            div.stack {
                (members::quorum_diagram(cell, &view))
                (details_card(cell, &view, now))
                (backups::backups_card(cell, now))
            }
        }
    }
}

fn render_notices(view: &ClusterView) -> Markup {
    html! {

        @if let Some(cause) = &view.blind { p.notice.bad { "quorate may be network-isolated: " (cause) } }
        @if let Some(pause) = &view.paused {
            p.notice.warn {
                "Repairs paused by " (pause.by)
                @if let Some(until) = pause.until { " until " (timestamp(until)) }
                ": " (pause.reason)
            }
        }
        @if let Some(until) = view.maintenance_until { p.notice.info { "In maintenance until " (timestamp(until)) "." } }
        @for warning in &view.warnings { p.notice.warn { (text_with_code_spans(warning)) } }
        @for finding in &view.findings {
            p.notice.warn { "After " (link("runs", finding.run, finding.run.short())) ": " (text_with_code_spans(&finding.text)) }
        }
    }
}

fn details_card(cell: &Cell, view: &ClusterView, now: Time) -> Markup {
    let body = html! {
        dl.facts {
            (definition_entry("Mode", Some(&view.mode)))
            (definition_entry("etcd", cell.inventory().has_etcd().then(|| text_with_code_spans(&view.reason))))
            (definition_entry("Disruption budget", view.disruption.describe_use()))
            (definition_entry("Last probe", view.looked_at.map(|at| relative_time(at, now))))
            (definition_entry("Labels", (!view.labels.is_empty()).then(|| render_labels(&view.labels))))
        }
        div.actions {
            @for page in ["Incidents", "Runs", "Alerts", "Doctor"].into_iter().chain(cell.inventory().has_etcd().then_some("Losses")) {
                a.button href={ "/ui/" (page.to_lowercase()) "?cluster=" (percent_encode(view.name.as_str())) } { (page) }
            }
        }
    };
    card("Details", body)
}

fn kubernetes_card(view: &ClusterView, now: Time) -> Markup {
    let Some(api) = &view.api else { return html! {} };
    let mut nodes: Vec<_> = view.nodes.iter().collect();
    nodes.sort_by_key(|(_, node)| {
        (state_css_class(&node.verdict) != "bad", node.verdict == "ready" && !node.has_problems())
    });
    let rows = nodes.iter().take(ROWS_MAX).map(|(name, node)| {
        [
            html! { strong { (name) } @if node.control_plane { small { "Control plane" } } },
            html! {
                (badge(&node.verdict))
                @if node.has_problems() { " " span.badge.warn { "Problems" } }
                @if node.cordoned { " " (badge("cordoned")) }
            },
            relative_time(node.since, now),
            html! { (node.why) (render_details(node, now)) },
        ]
    });
    let body = html! {
        p { "API " (badge(&api.verdict)) " " span.muted { (api.reason) } }
        @if let Some(reason) = &view.nodes_reason { p.notice.warn { (reason) } }
        @if !nodes.is_empty() { (table(["Node", "Status", "Changed", "Reason"], rows)) }
        @if nodes.len() > ROWS_MAX {
            small { (ROWS_MAX) " of " (nodes.len()) " nodes, worst first. See also " code { "quorate clusters " (view.name) } }
        }
    };
    card("Kubernetes", body)
}

fn incidents_card(cell: &Cell, view: &ClusterView, now: Time) -> Markup {
    if cell.state.incidents.is_empty() {
        return card(
            "Incidents",
            empty_placeholder(
                "No incidents",
                "An incident opens when an alert matches a response.",
            ),
        );
    }
    let nested: BTreeSet<_> =
        view.outages.iter().flat_map(|outage| &outage.incidents).map(|one| one.id).collect();
    let mut open: Vec<_> =
        cell.state.open_incidents().filter(|one| !nested.contains(&one.id)).collect();
    let outage_of = |id| view.outages.iter().find(|outage| outage.cause == Some(id));
    open.sort_by_key(|one| outage_of(one.id).is_none());
    let groups = view.outages.iter().filter(|outage| outage.cause.is_none()).map(|group| {
        [
            html! { strong { (group.problem) } (outages::incident_list(group)) },
            badge("open"),
            relative_time(group.since, now),
        ]
    });
    let closed = cell.state.incidents.values().rev().filter(|one| one.closed.is_some());
    let shown = open.iter().copied().take(ROWS_MAX).chain(closed.take(HISTORY_MAX));
    let rows = shown.map(|one| IncidentView::summary(cell, one)).map(|one| {
        [
            html! {
                (link("incidents", one.id, one.response.as_str())) (render_labels(&one.subject))
                @if let Some(outage) = outage_of(one.id) { (outages::incident_list(outage)) }
            },
            badge(one.status_label()),
            relative_time(one.opened_at, now),
        ]
    });
    let body = html! {
        (table(["Incident", "State", "Opened"], groups.chain(rows)))
        @if open.len() > ROWS_MAX { small { (ROWS_MAX) " of " (open.len()) " open incidents" } }
    };
    card("Incidents", body)
}
