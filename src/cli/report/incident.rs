//! `quorate report INCIDENT` prints an incident's report. Its text form is Markdown.

use super::ReportFormat;
use crate::cli::{
    CliError,
    args::{OutputArgs, OutputFormat},
    ask::{expand_id, print_if_changed},
    client::BlockingApiClient,
    out::CliOutput,
};
use quorate_explain::incident_report::IncidentReportView;

pub(super) fn print_incident_report(
    client: &BlockingApiClient,
    id: &str,
    format: ReportFormat,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    let json = client.get(&["incidents", &expand_id(client, id)?, "report"], &[])?;
    let output = match format {
        ReportFormat::Markdown => OutputFormat::Table,
        ReportFormat::Json => OutputFormat::Json,
    };
    print_if_changed(json, &OutputArgs { output }, out, |report: IncidentReportView| {
        report.to_markdown()
    })
    .map(drop)
}
