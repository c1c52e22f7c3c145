//! The latest preflight results. Opening the page contacts no host; only its button runs the checks again.

use std::{ops::Range, sync::Arc};

use axum::extract::State;
use maud::{Markup, Render as _, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::Refusal,
    ui::{
        layout::{NavSection, live_page},
        pages::{
            ListFilters, PageResult, ROWS_MAX, non_empty, not_found,
            shards::{self, RenderedRows, ShardListPart, ShardedList},
        },
        widgets::{
            badge, breadcrumbs, empty_placeholder, next_page_link, percent_encode, relative_time,
            table, text_with_code_spans,
        },
    },
};
use quorate_domain::{base::text, cell::Cell};
use quorate_engine::state::EngineState;
use quorate_explain::{DoctorReport, DoctorWarningView};

/// The most failed checks that the overview shows for one cluster.
const FAILURES_MAX: usize = 3;

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let (offset, cluster) = (filters.offset()?, non_empty(&filters.cluster));
    let body = if let Some(name) = cluster.map(str::to_owned) {
        api.read_state_blocking(move |state| render_findings(state, &name)).await??
    } else {
        let (part, missing) = shards::collect_from_shards(
            &api,
            ShardedList::Doctor,
            &filters,
            shard_part(&api, filters.clone()),
        )
        .await?;
        let replicas = api.replica().map_or_default(|replica| replica.fleet.findings());
        html! {
            (missing)
            @for problem in api.handle.state().server_problems() { p.notice.bad { (problem.summary) } }
            @for check in replicas.iter().filter(|check| !check.ok) { p.notice.bad { strong { (check.of) } ": " (check.text) } }
            (render_overview(&part.rows, offset))
        }
    };
    Ok(live_page(
        &identity,
        NavSection::Doctor,
        "Doctor",
        cluster,
        html! { (reload_error_notice(&api)) (body) },
    ))
}

pub(crate) async fn shard_part(
    api: &ApiState,
    filters: ListFilters,
) -> Result<ShardListPart, Refusal> {
    let window = shards::row_window(api, filters.offset()?);
    api.read_state_blocking(move |state| cluster_rows(state, window).into()).await
}

pub(crate) fn reload_error_notice(api: &ApiState) -> Markup {
    html! {
        @if let Some(error) = api.reload_error() {
            div #reload-error .notice.bad { "The last reload failed, so the previous configuration still applies." pre { (error) } }
        }
    }
}

/// The overall result of a cluster's preflight checks: its rank, worst first, and its label.
fn preflight_result(cell: &Cell) -> (u8, &'static str) {
    match cell.preflight_outcomes() {
        Some(checks) if checks.iter().any(|(_, ok)| !ok) => (0, "failed"),
        None => (1, "not_checked"),
        Some(_) if !DoctorWarningView::for_cell(cell).is_empty() => (2, "warning"),
        Some(_) => (3, "passed"),
    }
}

fn cluster_rows(state: &EngineState, window: Range<usize>) -> RenderedRows {
    let mut cells = state.cells();
    cells.sort_by_cached_key(|cell| preflight_result(cell));
    let rows = cells.iter().take(window.end).skip(window.start).map(|cell| {
        let (at, checks) = cell.preflight_findings().unzip();
        let checks = checks.unwrap_or_default();
        let failed: Vec<_> = checks.iter().filter(|check| !check.ok).collect();
        let (warnings, (rank, result)) = (DoctorWarningView::for_cell(cell), preflight_result(cell));
        let row = [
            html! { a href={ "?cluster=" (percent_encode(cell.name().as_str())) } { (cell.name()) } },
            badge(result),
            html! {
                @for check in failed.iter().take(FAILURES_MAX) { p.wrap { strong { (check.target) } ": " (text_with_code_spans(&check.text)) } }
                @if at.is_some() { small { (checks.len() - failed.len()) " of " (text::count(checks.len(), "check")) " passed" @if !warnings.is_empty() { ", " (text::count(warnings.len(), "warning")) } } }
            },
            at.map_or_default(|at| relative_time(at, state.now())),
        ];
        (format!("{rank} {}", cell.name()), row)
    });
    RenderedRows::new(window.start, cells.len(), rows)
}

fn render_overview(rows: &RenderedRows, offset: usize) -> Markup {
    let end = offset.saturating_add(ROWS_MAX);
    html! {
        header.title { h1 { "Doctor" } p { "Checks that quorate has the access and tools to repair each cluster." } }
        section.card {
            @if offset >= rows.total {
                (empty_placeholder("No clusters to show", "Clusters appear here once they are in quorate.yaml."))
            } @else {
                (table(["Cluster", "Result", "Findings", "Checked"], rows.page(offset)))
                (next_page_link(&[], (end < rows.total).then_some(end)))
            }
        }
    }
}

fn render_findings(state: &EngineState, name: &str) -> Result<Markup, Refusal> {
    let cell = state.cell(name).ok_or_else(|| not_found("cluster", name))?;
    let report = DoctorReport::for_cluster(state, cell.name());
    let at = report.as_ref().map(|report| report.checks.at);
    let (checks, warnings) = report.map_or_default(|it| (it.checks.findings, it.warnings));
    let row = |result, what: &str, of: &str, text: &str| {
        [
            what.render(),
            badge(result),
            of.render(),
            html! { p.wrap { (text_with_code_spans(text)) } },
        ]
    };
    let (passed, failed): (Vec<_>, Vec<_>) = checks.iter().partition(|check| check.ok);
    let rows = (failed.iter().map(|it| row("failed", &it.what, &it.of, &it.text)))
        .chain(warnings.iter().map(|it| row("warning", &it.what, &it.of, &it.text)))
        .chain(passed.iter().map(|it| row("passed", &it.what, &it.of, &it.text)));
    Ok(html! {
        header.title {
            (breadcrumbs(cell.name(), "Doctor"))
            h1 { "Doctor: " (name) } (badge(preflight_result(&cell).1))
            form.actions method="dialog" data-success="Checks finished." data-check={ "/api/v1/doctor/" (percent_encode(name)) } { button { "Run checks now" } }
            @if let Some(at) = at { p { "Checked " (relative_time(at, state.now())) "." } }
        }
        section.card {
            @if at.is_none() {
                (empty_placeholder("Not checked yet", "Run the checks to see whether a repair could proceed."))
            } @else {
                (table(["Check", "Result", "Target", "Finding"], rows))
            }
        }
    })
}
