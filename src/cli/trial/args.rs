//! The arguments of `test`, `simulate` and `backtest`.

use std::{path::PathBuf, time::Duration};

use clap::Args;

use crate::{cli::args::OutputFormat, trial::AssumedCondition};
use quorate_domain::base::time::{Time, parse_duration};

#[derive(Debug, Args)]
pub(crate) struct TestArgs {
    /// Files and folders with scenarios and the rules that they test. Defaults to ./rules. If they contain no
    /// response, the sibling folders `responses` and `playbooks` are also read.
    pub(crate) paths: Vec<PathBuf>,
    /// Run only the scenarios whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) run: Option<String>,
    /// List the rungs, guards, steps and undos that no scenario reached.
    #[arg(long)]
    pub(crate) coverage: bool,
    /// Also print the timeline of scenarios that pass.
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Write the results to this file as `JUnit` XML.
    #[arg(long, value_name = "FILE", help = "Write the results to this file as JUnit XML")]
    pub(crate) junit: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct SimulateArgs {
    /// Files of recorded alerts. Each contains a sequence of webhook payloads or /api/v2/alerts responses.
    #[arg(long, value_name = "FILE", num_args = 1.., required_unless_present = "prometheus")]
    pub(crate) alerts: Vec<PathBuf>,
    /// Replay the alerts that this Prometheus has recorded. Uses the credentials of a cluster with the same
    /// `prometheus.url`.
    #[arg(long, value_name = "URL", conflicts_with = "alerts", value_parser = parse_base_url)]
    pub(crate) prometheus: Option<String>,
    /// The length of the period to replay.
    #[arg(long, value_name = "DURATION", default_value = "30d", conflicts_with = "alerts", value_parser = parse_duration)]
    pub(crate) since: Duration,
    /// The end of that period, in RFC 3339. Defaults to now.
    #[arg(long, value_name = "TIME", conflicts_with = "alerts")]
    pub(crate) until: Option<Time>,
    /// The resolution at which alerts and queries are read from Prometheus.
    #[arg(long, value_name = "DURATION", default_value = "1m", conflicts_with = "alerts", value_parser = parse_duration)]
    pub(crate) step: Duration,
    /// An external label of that Prometheus, to add to the alerts that lack it. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", conflicts_with = "alerts", value_parser = parse_label)]
    pub(crate) label: Vec<(String, String)>,
    /// The output format of a replay from Prometheus.
    #[arg(short, long, value_enum, default_value = "table", conflicts_with = "alerts")]
    pub(crate) output: OutputFormat,
    /// The cluster state to assume while an alert that matches a response is firing.
    #[arg(long, value_enum, default_value = "healthy")]
    pub(crate) assume: AssumedCondition,
    /// The configuration file with the clusters and rules. Defaults to ./quorate.yaml. Without one, uses the rules in
    /// ./rules and a three-member cluster in `propose` mode for each value of the `cluster` label.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct BacktestArgs {
    /// Files and folders with the complete set of edited rules. Defaults to ./rules.
    pub(crate) paths: Vec<PathBuf>,
    /// The folder of the store or of a store backup. Safe to use while the server is running.
    #[arg(long, value_name = "FOLDER", default_value = "./data")]
    pub(crate) store: PathBuf,
}

fn parse_base_url(text: &str) -> Result<String, &'static str> {
    let is_base = reqwest::Url::parse(text).is_ok_and(|url| {
        matches!(url.scheme(), "http" | "https") && url.query().or(url.fragment()).is_none()
    });
    is_base
        .then(|| text.trim_end_matches('/').to_owned())
        .ok_or("expected an http or https URL without a query, such as http://localhost:9090")
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("expected NAME=VALUE, such as cluster=prod")
}
