//! The arguments of the verbs that try rules.

use std::path::PathBuf;

use clap::Args;

use crate::trial::Assumed;

#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Files and folders of scenarios and of the rules that they are about; without any ./rules. Where they hold no
    /// response, the folders `responses` and `playbooks` beside theirs are read too.
    pub(crate) paths: Vec<PathBuf>,
    /// Only the scenarios whose names hold this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) run: Option<String>,
    /// List the rungs, guards, steps and undos that no scenario reached.
    #[arg(long)]
    pub(crate) coverage: bool,
    /// Tell what happened in scenarios that pass, too.
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Write the results there as `JUnit` XML.
    #[arg(long, value_name = "FILE", help = "Write the results there as JUnit XML")]
    pub(crate) junit: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Files of recorded alerts: bodies of webhooks, or lists as /api/v2/alerts has them, one after the other.
    #[arg(long, value_name = "FILE", num_args = 1.., required = true)]
    pub(crate) alerts: Vec<PathBuf>,
    /// What the probes find while an alert fires that a response listens to.
    #[arg(long, value_enum, default_value = "healthy")]
    pub(crate) assume: Assumed,
    /// Whose clusters and rules. Without it ./quorate.yaml; else the rules in ./rules, and a cluster of three
    /// members in mode `propose` for each value of the label `cluster`.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Backtest {
    /// Files and folders of the edited rules, all of them; without any ./rules.
    pub(crate) paths: Vec<PathBuf>,
    /// The folder of the store, or of a backup of it. A server may be running on it.
    #[arg(long, value_name = "FOLDER", default_value = "./data")]
    pub(crate) store: PathBuf,
}
