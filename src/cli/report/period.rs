//! `quorate report --since`: the period report.

use super::ReportFormat;
use crate::cli::{
    CliError,
    ask::ensure_all_shards_listed,
    client::BlockingApiClient,
    out::{CliOutput, escape_control_chars},
};
use quorate_domain::base::text;
use quorate_http::views::period::{PeriodReport, ReportCell, ReportTable};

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
    let mut lines = vec![
        format!("| {} |", section.headings.join(" | ")),
        format!("|{}", "---|".repeat(section.headings.len())),
    ];
    for row in &section.rows {
        let cells = row.iter().map(|cell| match cell {
            ReportCell::Text(text) | ReportCell::Link { text, .. } => escape(text),
            ReportCell::Count(count) => count.to_string(),
        });
        lines.push(format!("| {} |", cells.collect::<Vec<_>>().join(" | ")));
    }
    lines.join("\n")
}

/// Escapes text for use inside a line, so that it cannot end a table cell or become markup, HTML or a link.
fn escape(untrusted: &str) -> String {
    let chars: Vec<char> = escape_control_chars(untrusted).chars().collect();
    let is_word = |index: Option<usize>| {
        index.and_then(|index| chars.get(index)).is_some_and(char::is_ascii_alphanumeric)
    };
    let mut escaped = String::new();
    for (index, &current) in chars.iter().enumerate() {
        // An underscore inside a word, as in an ID, has no meaning in Markdown.
        let is_emphasis =
            current == '_' && !(is_word(index.checked_sub(1)) && is_word(Some(index + 1)));
        if is_emphasis || r"\`*[]<>|&~$#@".contains(current) {
            escaped.push('\\');
        }
        escaped.push(current);
    }
    escaped.replace("://", r"\://").replace("www.", r"www\.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_stay_text() {
        assert_eq!(escape("inc_3f9a1c2e node=ip-10.0.0.1"), "inc_3f9a1c2e node=ip-10.0.0.1");
        assert_eq!(escape("a|b\n<i>_c_ [d](http://e)"), r"a\|b\\n\<i\>\_c\_ \[d\](http\://e)");
    }
}
