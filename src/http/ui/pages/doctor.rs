//! The latest preflight results. Opening the page contacts no host; only its button runs the checks again.

use std::{ops::Range, sync::Arc};

use axum::extract::State;
use maud::{Markup, Render as _, html};

use super::{
    Filters, PageResult, ROWS_MAX, non_empty, not_found,
    shards::{self, List, Part, Rows},
};
use crate::{
    ApiState,
    auth::identity::Identity,
    error::Refusal,
    ui::{
        layout::{Section, live_page},
        widgets::{ago, badge, breadcrumbs, empty, encode, next_page, prose, table},
    },
    views::DoctorView,
};
use quorate_domain::{base::text, cell::Cell};
use quorate_engine::state::State as Engine;

/// The most failed checks that the overview shows for one cluster.
const FAILURES_MAX: usize = 3;

pub(super) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: Identity,
    filters: Filters,
) -> PageResult {
    let (offset, cluster) = (filters.offset()?, non_empty(&filters.cluster));
    let body = if let Some(name) = cluster.map(str::to_owned) {
        api.look_long(move |state| findings(state, &name)).await??
    } else {
        let (part, missing) =
            shards::collect(&api, List::Doctor, &filters, part(&api, filters.clone())).await?;
        let replicas = api.replica().map(|replica| replica.fleet.findings()).unwrap_or_default();
        html! {
            (missing)
            @for check in replicas.iter().filter(|check| !check.ok) { p.notice.bad { strong { (check.of) } ": " (check.text) } }
            (overview(&part.rows, offset))
        }
    };
    Ok(live_page(
        &identity,
        Section::Doctor,
        "Doctor",
        cluster,
        html! { (reload_error(&api)) (body) },
    ))
}

pub(super) async fn part(api: &ApiState, filters: Filters) -> Result<Part, Refusal> {
    let window = shards::window(api, filters.offset()?);
    api.look_long(move |state| rows(state, window).into()).await
}

pub(super) fn reload_error(api: &ApiState) -> Markup {
    html! {
        @if let Some(error) = api.refusal() {
            div #reload-error .notice.bad { "The last reload failed, so the previous configuration still applies." pre { (error) } }
        }
    }
}

/// The words sort worst first.
fn result(cell: &Cell) -> &'static str {
    match cell.outcomes() {
        Some(checks) if checks.iter().any(|(_, ok)| !ok) => "failed",
        None => "not_checked",
        Some(_) => "passed",
    }
}

fn rows(state: &Engine, window: Range<usize>) -> Rows {
    let mut cells = state.cells();
    cells.sort_by_cached_key(|cell| result(cell));
    let rows = cells.iter().take(window.end).skip(window.start).map(|cell| {
        let (at, checks) = cell.findings().unzip();
        let checks = checks.unwrap_or_default();
        let failed: Vec<_> = checks.iter().filter(|check| !check.ok).collect();
        let row = [
            html! { a href={ "?cluster=" (encode(cell.name().as_str())) } { (cell.name()) } },
            badge(result(cell)),
            html! {
                @for check in failed.iter().take(FAILURES_MAX) { p.wrap { strong { (check.of) } ": " (prose(&check.text)) } }
                @if at.is_some() { small { (checks.len() - failed.len()) " of " (text::count(checks.len(), "check")) " passed" } }
            },
            at.map(|at| ago(at, state.now())).unwrap_or_default(),
        ];
        (format!("{} {}", result(cell), cell.name()), row)
    });
    Rows::new(window.start, cells.len(), rows)
}

fn overview(rows: &Rows, offset: usize) -> Markup {
    let end = offset.saturating_add(ROWS_MAX);
    html! {
        header.title { h1 { "Doctor" } p { "Checks that quorate has the access and tools to repair each cluster." } }
        section.card {
            @if offset >= rows.total {
                (empty("No clusters to show", "Clusters appear here once they are in quorate.yaml."))
            } @else {
                (table(["Cluster", "Result", "Findings", "Checked"], rows.page(offset)))
                (next_page(&[], (end < rows.total).then_some(end)))
            }
        }
    }
}

fn findings(state: &Engine, name: &str) -> Result<Markup, Refusal> {
    let cell = state.cell(name).ok_or_else(|| not_found("cluster", name))?;
    let (at, checks) =
        DoctorView::of(state, cell.name()).map(|view| (view.at, view.findings)).unzip();
    let mut checks = checks.unwrap_or_default();
    checks.sort_by_key(|check| check.ok);
    let rows = checks.iter().map(|check| {
        let result = badge(if check.ok { "passed" } else { "failed" });
        [check.what.render(), result, check.of.render(), html! { p.wrap { (prose(&check.text)) } }]
    });
    Ok(html! {
        header.title {
            (breadcrumbs(cell.name(), "Doctor"))
            h1 { "Doctor: " (name) } (badge(result(&cell)))
            form.actions method="dialog" data-success="Checks finished." data-check={ "/api/v1/doctor/" (encode(name)) } { button { "Run checks now" } }
            @if let Some(at) = at { p { "Checked " (ago(at, state.now())) "." } }
        }
        section.card {
            @if checks.is_empty() {
                (empty("Not checked yet", "Run the checks to see whether a repair could proceed."))
            } @else {
                (table(["Check", "Result", "Target", "Finding"], rows))
            }
        }
    })
}
