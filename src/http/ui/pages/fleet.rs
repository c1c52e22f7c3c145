//! The fleet: everything that needs an operator, then all clusters, worst first.

use std::{
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{Extension, extract::State};
use maud::{Markup, Render as _, html};

use super::{
    ListFilters, PageResult, ROWS_MAX, attention,
    condition::{ClusterCondition, ConditionSeverity},
    invalid_param_error, non_empty,
    shards::{self, RenderedRows, ShardListPart, ShardedList},
};
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    ui::{
        layout::{NavSection, live_page},
        widgets::{
            badge, card, cluster_link, empty_placeholder, link, next_page_link, percent_encode,
            relative_time, render_labels, table,
        },
    },
};
use quorate_domain::cell::Cell;
use quorate_engine::state::EngineState;
use quorate_explain::ClusterView;

/// The rendered cluster list is cached for this many times as long as it took to render, up to `CACHE_TTL_MAX`. A small
/// fleet renders quickly, so its page is practically always current.
const CACHE_TTL_FACTOR: u32 = 50;
const CACHE_TTL_MAX: Duration = Duration::from_secs(1);

/// The cached rendering of the unfiltered cluster list, and when it expires. The list is the same for all users, so
/// open pages share one pass over the clusters.
#[derive(Clone, Default)]
pub(super) struct FleetCache(Arc<Mutex<Option<(ShardListPart, Instant)>>>);

impl FleetCache {
    fn get_or_render(&self, render: impl FnOnce() -> ShardListPart) -> ShardListPart {
        let mut entry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let started = Instant::now();
        if let Some((part, _)) = entry.as_ref().filter(|(_, expiry)| started < *expiry) {
            return part.clone();
        }
        let part = render();
        *entry = Some((
            part.clone(),
            Instant::now() + CACHE_TTL_MAX.min(started.elapsed() * CACHE_TTL_FACTOR),
        ));
        part
    }
}

pub(super) async fn page(
    State(api): State<Arc<ApiState>>,
    Extension(cache): Extension<FleetCache>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let (part, missing) = shards::collect_from_shards(
        &api,
        ShardedList::Fleet,
        &filters,
        shard_part(&api, filters.clone(), cache),
    )
    .await?;
    let has_no_clusters = part.clusters == 0 && missing.0.is_empty();
    let fleet =
        render(&part, &filters, severity_filter(&filters)?, filters.offset()?, has_no_clusters);
    let body = html! {
        header.title { h1 { "Fleet" } }
        @if api.handle.state().is_store_failing() {
            p.notice.bad { "quorate cannot write to its store, so it repairs nothing. Check the store's disk." }
        }
        (super::doctor::reload_error_notice(&api))
        (missing)
        @if part.clusters > 0 || has_no_clusters { (fleet) }
    };
    Ok(live_page(&identity, NavSection::Fleet, "Fleet", None, body))
}

fn severity_filter(filters: &ListFilters) -> Result<Option<ConditionSeverity>, Refusal> {
    let severity = non_empty(&filters.state).map(|name| {
        let known =
            ConditionSeverity::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(name));
        known.ok_or_else(|| invalid_param_error("state", name))
    });
    severity.transpose()
}

pub(super) async fn shard_part(
    api: &ApiState,
    filters: ListFilters,
    cache: FleetCache,
) -> Result<ShardListPart, Refusal> {
    let (window, severity) =
        (shards::row_window(api, filters.offset()?), severity_filter(&filters)?);
    api.read_state_blocking(move |state| {
        let fresh = || filter_and_render_clusters(state, &filters, severity, window);
        if filters == ListFilters::default() { cache.get_or_render(fresh) } else { fresh() }
    })
    .await
}

/// Worst first, and within a severity the clusters with incidents.
fn sort_rank(condition: ClusterCondition, cell: &Cell) -> u8 {
    condition.0 as u8 * 2 + u8::from(cell.state.open_incidents().next().is_none())
}

fn filter_and_render_clusters(
    state: &EngineState,
    filters: &ListFilters,
    severity: Option<ConditionSeverity>,
    window: Range<usize>,
) -> ShardListPart {
    let (cells, search) = (state.cells(), filters.search());
    let found = cells.iter().filter(|cell| {
        search.matches(&[("cluster", cell.name().as_str())], &cell.inventory().labels)
    });
    let mut rated: Vec<_> =
        found.map(|cell| (ClusterCondition::of_cluster(state, cell), cell.as_ref())).collect();
    rated.sort_by_cached_key(|(condition, cell)| sort_rank(*condition, cell));
    let with = |severity: Option<ConditionSeverity>| {
        rated
            .iter()
            .filter(move |(condition, _)| severity.is_none_or(|wanted| wanted == condition.0))
    };
    let rows = with(severity).take(window.end).skip(window.start).map(|&(condition, cell)| {
        (
            format!("{}{}", sort_rank(condition, cell), cell.name()),
            cluster_row(state, condition, cell),
        )
    });
    ShardListPart {
        rows: RenderedRows::new(window.start, with(severity).count(), rows),
        tasks: attention::task_rows(state, rated.iter().map(|(_, cell)| *cell)),
        severities: ConditionSeverity::ALL.map(|severity| with(Some(severity)).count()),
        clusters: cells.len(),
    }
}

fn render(
    part: &ShardListPart,
    filters: &ListFilters,
    severity: Option<ConditionSeverity>,
    offset: usize,
    has_no_clusters: bool,
) -> Markup {
    let (total, rows) = (part.rows.total, part.rows.page(offset));
    let end = offset.saturating_add(ROWS_MAX).min(total);
    html! {
        (attention::tasks_card(&part.tasks))
        nav #totals .totals aria-label="Filter by status" {
            @for one in [None].into_iter().chain(ConditionSeverity::ALL.map(Some)) {
                @let count = one.map_or(part.severities.iter().sum(), |one| part.severities[one as usize]);
                a.card.(one.filter(|_| count > 0).map_or("neutral", ConditionSeverity::css_class))
                    href={ "/ui?q=" (percent_encode(&filters.q)) "&state=" (one.map_or("", ConditionSeverity::name).to_lowercase()) }
                    aria-current=[(one == severity).then_some("true")] {
                    strong { (count) } " " (one.map_or("All", ConditionSeverity::name))
                }
            }
        }
        (card("Clusters", html! {
            (filters.form(&[html! { input type="hidden" name="state" value=(filters.state); }]))
            @if has_no_clusters {
                (empty_placeholder("No clusters yet", "Add a cluster to quorate.yaml. quorate reloads the file within seconds."))
            } @else if offset >= total {
                (empty_placeholder("No clusters match", "Change the search or the status filter."))
            } @else {
                (table(["Cluster", "Status", "Available", "Activity", "Mode", "Labels"], rows))
                small { (offset + 1) "–" (end) " of " (total) ", worst first" }
                (next_page_link(&[("q", &filters.q), ("state", &filters.state)], (end < total).then_some(end)))
            }
        }))
    }
}

fn cluster_row(state: &EngineState, condition: ClusterCondition, cell: &Cell) -> [Markup; 6] {
    let view = ClusterView::summary(state, cell);
    let since = cell.state.health.values().map(|part| part.since).min();
    let nodes: usize = view.node_counts.values().sum();
    [
        cluster_link(&view.name),
        html! {
            (condition)
            @if let Some(since) = since.filter(|_| condition.0 != ConditionSeverity::Healthy) {
                " " span.muted { (relative_time(since, state.now())) }
            }
        },
        html! {
            @if cell.inventory().has_etcd() && view.voters > 0 { div { (view.alive) " of " (view.voters) " members" } }
            @if nodes > 0 { div { (view.node_counts.get("ready").unwrap_or(&0)) " of " (nodes) " nodes" } }
        },
        html! {
            @if let Some(run) = cell.state.open_run() {
                (link("runs", run.id, run.plan.playbook.as_str()))
            } @else if let Some(incident) = attention::main_incident(cell) {
                (link("incidents", incident.id, incident.subject.response.as_str()))
            }
            @if view.runs.len() > 1 { small { (view.runs.len()) " open runs" } }
            @if !view.queue.is_empty() { small { (view.queue.len()) " queued" } }
            @if view.incidents.len() > 1 { small { (view.incidents.len()) " open incidents" } }
            @if view.disruption.breaker.is_some() { " " span.badge.bad { "Circuit breaker open" } }
            @if view.paused.is_some() { " " (badge("paused")) }
            @if view.maintenance_until.is_some() { " " (badge("maintenance")) }
            @if !view.warnings.is_empty() { " " span.badge.warn { "Warnings" } }
        },
        view.mode.render(),
        render_labels(&view.labels),
    ]
}
