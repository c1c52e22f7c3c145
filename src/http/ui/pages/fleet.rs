//! The fleet: everything that needs an operator, then all clusters, worst first.

use std::{
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{Extension, extract::State};
use maud::{Markup, Render as _, html};

use super::{
    ListFilters, PageResult, ROWS_MAX, attention, invalid_param_error, non_empty,
    shards::{self, RenderedRows, ShardListPart, ShardedList},
};
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    ui::{
        layout::{NavSection, live_page},
        widgets::{
            badge, card, cluster_link, condition_badge, empty_placeholder, level_css_class, link,
            next_page_link, percent_encode, relative_time, render_labels, table,
            text_with_code_spans,
        },
    },
};
use quorate_domain::cell::{Cell, problems::Problem};
use quorate_engine::state::EngineState;
use quorate_explain::{
    ClusterView,
    condition::{Condition, ConditionLevel},
};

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
        @for problem in api.handle.state().server_problems() {
            p.notice.bad { (text_with_code_spans(&problem.summary)) }
        }
        (super::doctor::reload_error_notice(&api))
        (missing)
        @if part.clusters > 0 || has_no_clusters { (fleet) }
    };
    Ok(live_page(&identity, NavSection::Fleet, "Fleet", None, body))
}

fn severity_filter(filters: &ListFilters) -> Result<Option<ConditionLevel>, Refusal> {
    let severity = non_empty(&filters.state).map(|name| {
        let known =
            ConditionLevel::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(name));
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
fn sort_rank(condition: Condition, cell: &Cell) -> u8 {
    condition.level as u8 * 2 + u8::from(cell.state.open_incidents().next().is_none())
}

fn filter_and_render_clusters(
    state: &EngineState,
    filters: &ListFilters,
    severity: Option<ConditionLevel>,
    window: Range<usize>,
) -> ShardListPart {
    let (cells, search) = (state.cells(), filters.search());
    let found = cells.iter().filter(|cell| {
        search.matches(&[("cluster", cell.name().as_str())], &cell.inventory().labels)
    });
    let mut rated: Vec<_> = found
        .map(|cell| {
            let problems = state.problems(cell);
            (Condition::new(cell, &problems), cell.as_ref(), problems)
        })
        .collect();
    rated.sort_by_cached_key(|(condition, cell, _)| sort_rank(*condition, cell));
    let with = |severity: Option<ConditionLevel>| {
        rated
            .iter()
            .filter(move |(condition, ..)| severity.is_none_or(|wanted| wanted == condition.level))
    };
    let rows =
        with(severity).take(window.end).skip(window.start).map(|(condition, cell, problems)| {
            (
                format!("{}{}", sort_rank(*condition, cell), cell.name()),
                cluster_row(state, *condition, cell, problems),
            )
        });
    ShardListPart {
        rows: RenderedRows::new(window.start, with(severity).count(), rows),
        tasks: attention::fleet_rows(
            rated.iter().map(|(_, cell, problems)| (*cell, &problems[..])),
            state.now(),
        ),
        severities: ConditionLevel::ALL.map(|severity| with(Some(severity)).count()),
        clusters: cells.len(),
    }
}

fn render(
    part: &ShardListPart,
    filters: &ListFilters,
    severity: Option<ConditionLevel>,
    offset: usize,
    has_no_clusters: bool,
) -> Markup {
    let (total, rows) = (part.rows.total, part.rows.page(offset));
    let end = offset.saturating_add(ROWS_MAX).min(total);
    html! {
        (attention::tasks_card(&part.tasks))
        nav #totals .totals aria-label="Filter by status" {
            @for one in [None].into_iter().chain(ConditionLevel::ALL.map(Some)) {
                @let count = one.map_or(part.severities.iter().sum(), |one| part.severities[one as usize]);
                a.card.(one.filter(|_| count > 0).map_or("neutral", level_css_class))
                    href={ "/ui?q=" (percent_encode(&filters.q)) "&state=" (one.map_or("", ConditionLevel::name).to_lowercase()) }
                    aria-current=[(one == severity).then_some("true")] {
                    strong { (count) } " " (one.map_or("All", ConditionLevel::name))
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

fn cluster_row(
    state: &EngineState,
    condition: Condition,
    cell: &Cell,
    problems: &[Problem],
) -> [Markup; 6] {
    let view = ClusterView::summary(state, cell);
    let since = problems.first().map(|problem| problem.since);
    let incident = problems.iter().find_map(|it| cell.state.incidents.get(&it.incident?));
    let incident = incident.or_else(|| cell.state.open_incidents().next());
    let nodes: usize = view.node_counts.values().sum();
    [
        cluster_link(&view.name),
        html! {
            (condition_badge(condition))
            @if let Some(since) = since.filter(|_| condition.level != ConditionLevel::Healthy) {
                " " span.muted { (relative_time(since, state.now())) }
            }
        },
        html! {
            @if cell.inventory().has_etcd() && view.voters > 0 { div { (view.alive) " of " (view.voters) " members" } }
            @if nodes > 0 { div { (view.node_counts.get("ready").unwrap_or(&0)) " of " (nodes) " nodes" } }
        },
        html! {
            @if let Some(run) = cell.state.most_important_open_run() {
                (link("runs", run.id, run.plan.playbook.as_str()))
            } @else if let Some(incident) = incident.map(|it| cell.open_cause_of(it).unwrap_or(it)) {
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
