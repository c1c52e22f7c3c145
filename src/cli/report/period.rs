//! `quorate report --since`: the period report.

use super::ReportFormat;
use crate::cli::{
    CliError, ask::ensure_all_shards_listed, client::BlockingApiClient, out::CliOutput,
};
use quorate_domain::base::text;
use quorate_explain::{
    markdown::{escape, format_table},
    period::{PeriodReport, ReportCell, ReportTable},
};

/// Prints the report. If shards are missing, it prints the rest and then fails.
pub(super) fn print_period_report(
    client: &BlockingApiClient,
    since: &str,
    cluster: Option<&str>,
    format: ReportFormat,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let mut query = vec![("since", since)];
    query.extend(cluster.map(|name| ("cluster", name)));
    let json = client.get(&["report"], &query)?;
    let completeness = ensure_all_shards_listed(&json);
    if format == ReportFormat::Json {
        out.line(format!("{json:#}"));
    } else {
        let report: PeriodReport = serde_json::from_value(json).map_err(|error| {
            CliError::Unreachable(format!("unexpected response from the server: {error}"))
        })?;
        out.line(render_markdown(&report));
    }
    completeness
}

fn render_markdown(report: &PeriodReport) -> String {
    let scope = report.cluster.as_ref().map_or("all clusters".into(), |name| escape(name.as_str()));
    let (from, until) = (text::time(report.from), text::time(report.until));
    let mut blocks = vec![
        format!("# Period report for {scope}"),
        format!("Incidents that opened between {from} and {until}."),
    ];
    if !report.missing_shards.is_empty() {
        let shards = escape(&report.missing_shards.join(", "));
        blocks.push(format!("> This report is incomplete. Missing shards: {shards}."));
    }
    blocks.extend(report.retention_warning().map(|warning| format!("> {warning}")));
    blocks.push(report.headline().map(|(name, value)| format!("- {name}: {value}")).join("\n"));
    for section in report.tables() {
        blocks.extend([format!("## {}", section.title), section.note.clone()]);
        if !section.rows.is_empty() {
            blocks.push(render_table(&section));
        }
        if section.omitted > 0 {
            blocks.push(format!("Rows not shown: {}.", section.omitted));
        }
    }
    blocks.join("\n\n")
}

fn render_table(section: &ReportTable) -> String {
    let rows = section.rows.iter().map(|row| {
        let cells = row.iter().map(|cell| match cell {
            ReportCell::Text(text) | ReportCell::Link { text, .. } => text.clone(),
            ReportCell::Count(count) => count.to_string(),
        });
        cells.collect::<Vec<_>>()
    });
    format_table(&section.headings, rows)
}
