//! The period report, with charts. It is not live, because each load reads every incident of the period.

use std::sync::Arc;

use axum::extract::{Query, State, rejection::QueryRejection};
use maud::{Markup, html};

use super::{PERIODS, PageResult, charts, shards::missing_shards_notice};
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    routes::period::{PeriodQuery, collect_report},
    ui::{
        layout::{NavSection, render_page},
        widgets::{card, link, text_with_code_spans, timestamp},
    },
};
use quorate_explain::period::{ReportCell, ReportTable};

pub(super) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    query: Result<Query<PeriodQuery>, QueryRejection>,
) -> PageResult {
    let query = PeriodQuery::from_query(query)?;
    let report = collect_report(&api, &query).await?;
    let body = html! {
        link rel="stylesheet" href="/ui/assets/history.css";
        div.stack.history {
            header.title {
                h1 { "History" @if let Some(cluster) = &report.cluster { " of " (cluster.as_str()) } }
                p { "Incidents that opened between " (timestamp(report.from)) " and " (timestamp(report.until)) "." }
            }
            (filter_form(&query))
            (missing_shards_notice(&report.missing_shards))
            @if let Some(warning) = report.retention_warning() {
                p #retention .notice.warn { (text_with_code_spans(&warning)) }
            }
            dl #headline {
                @for (name, value) in report.headline() { div.card { dt { (name) } dd { (value) } } }
            }
            @if report.incidents.total > 0 { (charts::render_charts(&report)) }
            @for section in report.tables() { (table_card(&section)) }
        }
    };
    Ok(render_page(Some(&identity), NavSection::History, "History", body))
}

fn filter_form(query: &PeriodQuery) -> Markup {
    let since = query.since();
    let is_custom = PERIODS.iter().all(|(value, _)| *value != since);
    html! {
        form.filters role="search" {
            select name="since" aria-label="Period" {
                @for (value, name) in PERIODS { option value=(value) selected[value == since] { "Last " (name) } }
                @if is_custom { option value=(since) selected { "Since " (since) } }
            }
            input type="search" name="cluster" value=[query.cluster()] aria-label="Cluster" placeholder="All clusters";
            button { "Show" }
        }
    }
}

fn table_card(section: &ReportTable) -> Markup {
    let body = html! {
        p.muted { (text_with_code_spans(&section.note)) }
        @if !section.rows.is_empty() {
            table.records {
                thead { tr { @for heading in &section.headings { th scope="col" { (heading) } } } }
                tbody {
                    @for row in &section.rows {
                        tr {
                            @for (heading, cell) in section.headings.iter().zip(row) {
                                td data-label=(heading) { (render_cell(cell)) }
                            }
                        }
                    }
                }
            }
        }
        @if section.omitted > 0 { small { "Rows not shown: " (section.omitted) "." } }
    };
    card(section.title, body)
}

/// A count of zero is left blank, so that the stacked layout on phones hides it.
fn render_cell(cell: &ReportCell) -> Markup {
    match cell {
        ReportCell::Text(text) => html! { (text) },
        ReportCell::Count(0) => html! {},
        ReportCell::Count(count) => html! { (count) },
        ReportCell::Link { collection, id, text } => link(collection, id, text.as_str()),
    }
}
