//! `quorate report`: reports as Markdown or JSON.

mod period;

use clap::{Args, ValueEnum};

use super::{CliError, client::BlockingApiClient, out::CliOutput};

#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Report on the period that starts then: a duration before now, such as 30d, or an RFC 3339 time.
    #[arg(long, value_name = "WHEN")]
    since: String,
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
    period::print_period_report(client, &args.since, args.cluster.as_deref(), args.output, out)
}
