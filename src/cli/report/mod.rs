//! `quorate report`: reports as Markdown or JSON.

mod incident;
mod period;

use clap::{Args, ValueEnum};

use super::{CliError, client::BlockingApiClient, out::CliOutput};

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// The incident. An id can be full, short, or a unique prefix.
    #[arg(conflicts_with_all = ["since", "cluster"])]
    incident: Option<String>,
    /// Report on the period that starts then: a duration before now, such as 30d, or an RFC 3339 time.
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Limit the period report to this cluster.
    #[arg(long, value_name = "NAME", requires = "since")]
    cluster: Option<String>,
    /// The output format.
    #[arg(short, long, value_enum, default_value = "markdown")]
    output: ReportFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ReportFormat {
    /// A Markdown document.
    Markdown,
    /// The server's response as JSON.
    Json,
}

pub(super) fn print_report(
    client: &BlockingApiClient,
    args: &ReportArgs,
    out: &mut CliOutput,
) -> Result<(), CliError> {
    match (&args.incident, &args.since) {
        (Some(id), _) => incident::print_incident_report(client, id, args.output, out),
        (None, Some(since)) => {
            period::print_period_report(client, since, args.cluster.as_deref(), args.output, out)
        }
        (None, None) => Err(CliError::Usage(
            "Name an incident from `quorate incidents`, or a period such as --since 30d.".into(),
        )),
    }
}
