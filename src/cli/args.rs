//! The subcommands and their arguments.

use std::{path::PathBuf, sync::LazyLock};

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::trial::args::{BacktestArgs, SimulateArgs, TestArgs};
use crate::app::{REVISION, VERSION};

/// The version, with the commit that the program was built from.
pub(super) fn version() -> &'static str {
    static VERSION_TEXT: LazyLock<String> = LazyLock::new(|| format!("{VERSION} ({REVISION})"));
    &VERSION_TEXT
}

/// The host agent of quorate. The other commands are in the package `quorate`.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version(), max_term_width = 100)]
pub(crate) enum HostSubcommand {
    /// Run the host agent. The server starts it over SSH.
    Agent(AgentArgs),
    /// Print the version.
    Version,
    /// Started by the agent itself, in place of a tool or a service's command.
    #[command(hide = true)]
    Child(ChildArgs),
}

/// Confirms Prometheus alerts about etcd quorum and node readiness, and repairs the cause.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version(), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) server: ServerArgs,
    #[command(subcommand)]
    pub(crate) verb: CliSubcommand,
}

/// Which server is asked, and as whom.
#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// The server's URL. Defaults to the current context, then `http://127.0.0.1:9912`.
    #[arg(long = "server", global = true, env = "QUORATE_SERVER", value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Use this context from ~/.config/quorate/contexts.yaml.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// A file with your API token. Defaults to the context's token or, without a context, `$QUORATE_TOKEN_FILE`.
    /// A local server without configured tokens uses its own token file, if you can read it.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// A CA certificate (PEM) to verify the server with, instead of the system's trust store.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Send the token to an http:// URL beyond loopback, where others on the network can read it.
    #[arg(long, global = true)]
    pub(crate) allow_plain_http: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliSubcommand {
    /// Print a configuration for a live cluster.
    ///
    /// Changes nothing. Values that could not be detected are marked GUESS or TODO.
    Init(Box<super::init::InitArgs>),
    /// Run the server.
    Serve(ServeArgs),
    /// Validate configuration and rule files.
    Check(CheckArgs),
    /// Run scenarios against a simulated cluster.
    Test(TestArgs),
    /// Show the decisions for recorded alerts, without acting.
    Simulate(SimulateArgs),
    /// Replay past incidents against edited responses.
    ///
    /// Lists the incidents whose decision would change, and exits with 1 if there are any.
    Backtest(BacktestArgs),
    /// Explain a diagnostic, reason code, action, phase, rule key or variable.
    Explain {
        /// For example `Q217`, `permanence` or `etcd.restore`. Omit it to print the whole reference.
        name: Option<String>,
    },
    /// Print the JSON Schema of a kind of file.
    Schema(SchemaArgs),
    /// Export the built-in rules.
    #[command(subcommand)]
    Rules(RulesSubcommand),
    /// Print the minimal Kubernetes role that the rules need.
    ///
    /// With a configuration file, the role follows the modes and settings of its clusters.
    Rbac(RbacArgs),
    /// List clusters, or show one with every probe.
    Clusters(ListOrShowArgs),
    /// List received alerts, or show one by its fingerprint.
    Alerts(ListOrShowArgs),
    /// List incidents, or show one with its timeline.
    Incidents(ListOrShowArgs),
    /// List runs, or show the progress of one.
    Runs {
        #[command(flatten)]
        one: ListOrShowArgs,
        /// Also show all evidence, steps and commands.
        #[arg(long)]
        full: bool,
        /// Permanently delete the old data, copies and snapshots that this run keeps on the hosts.
        #[arg(long, requires_all = ["id", "reason"], conflicts_with = "watch")]
        clean: bool,
        /// Your reason, which is recorded in the journal.
        #[arg(long, requires = "clean", value_name = "TEXT")]
        reason: Option<String>,
    },
    /// List possible data losses, or show one.
    Losses(ListOrShowArgs),
    /// Print a report on one incident, or on a period.
    Report(super::report::ReportArgs),
    /// Show what is wrong, what quorate is doing and what to do next.
    Why {
        /// A cluster, a node (NODE or CLUSTER/NODE), an id (inc_…, run_…, loss_…) or an alert's fingerprint.
        id: String,
        /// Also show every alert, probe, step and command.
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        again: WatchArgs,
        #[command(flatten)]
        shown: OutputArgs,
    },
    /// Preview a playbook without changing anything.
    Plan(PlanArgs),
    /// Run a playbook manually.
    ///
    /// Safety checks still apply, and possible data loss needs approval.
    Run(RunArgs),
    /// Check that everything a repair needs is in place.
    ///
    /// Exits with 1 if a check fails. Warnings do not affect the exit code.
    Doctor {
        /// Check only this cluster.
        cluster: Option<String>,
        /// Check the clusters of this configuration file directly, without a server.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        shown: OutputArgs,
    },
    /// Send a test message through each notification channel.
    ///
    /// Run it where the server runs. It pages, as a warning. Exits with 1 if a channel fails, or if there is none.
    Notify {
        /// Send the test message.
        #[arg(long, required = true)]
        test: bool,
        /// The configuration file.
        #[arg(long, value_name = "FILE", default_value = "quorate.yaml")]
        config: PathBuf,
    },
    /// List the replicas, and check their database, leases and configuration.
    ///
    /// Exits with 1 if a check fails.
    Replicas(OutputArgs),
    /// Show which repairs are automatic, ask or are off, and which setting decided that.
    Policy(PolicyArgs),
    /// List a cluster's backups, and show how to restore one.
    Backups {
        /// The cluster.
        cluster: String,
        #[command(flatten)]
        shown: OutputArgs,
    },
    /// Approve the runs that you name.
    Approve(ApproveArgs),
    /// Deny the requests of the runs that you name, and roll them back.
    Deny(DenyArgs),
    /// Try an incident's repair again now.
    ///
    /// This ends a snooze, and skips the wait after a denial, a cooldown, a backoff and the attempt limit. Unlike a
    /// manual run, the repair gets the incident's alert.
    Retry {
        /// The id of the incident.
        incident: String,
        #[command(flatten)]
        because: ReasonArgs,
    },
    /// Stop a run and roll it back.
    ///
    /// This works until the point of no return. As after a denial, the next attempt needs approval.
    Stop(RunCommandArgs),
    /// Resume a parked run.
    Resume(RunCommandArgs),
    /// Abandon a parked run.
    ///
    /// Before the point of no return, the run is rolled back. After it, only its cleanup steps run.
    Abandon(RunCommandArgs),
    /// Acknowledge a possible data loss.
    Ack {
        /// The id of the loss record.
        loss: String,
        #[command(flatten)]
        because: ReasonArgs,
    },
    /// Attest that a member is permanently lost, or that a node is off.
    Attest(AttestArgs),
    /// Accept a cluster that was restored or recreated outside quorate.
    ///
    /// This gives up the previous data, and resumes backups and repairs. It needs the approver role, and is refused
    /// while a member of the previous cluster still runs.
    AcceptHistory {
        /// The cluster.
        cluster: String,
        /// State that the previous members that quorate cannot observe are permanently off.
        #[arg(long)]
        others_off: bool,
        #[command(flatten)]
        because: ReasonArgs,
    },
    /// Pause repairs of a cluster.
    ///
    /// This also cancels and rolls back most runs that have not passed their point of no return, even approved
    /// ones. The reply says what happens to the open runs.
    Pause(PauseArgs),
    /// Allow repairs of a paused cluster again.
    Unpause {
        /// The cluster.
        cluster: String,
        #[command(flatten)]
        because: ReasonArgs,
    },
    /// Reset a cluster's open circuit breaker.
    ///
    /// New repairs may then cordon, drain or delete nodes without approval again. This needs the approver role.
    ResetBreaker {
        /// The cluster.
        cluster: String,
        #[command(flatten)]
        because: ReasonArgs,
    },
    /// Check, export, back up or convert a store, or move clusters between shards.
    #[command(subcommand)]
    Store(StoreSubcommand),
    /// Show the audit log of operator requests, including refused ones.
    Audit(AuditArgs),
    /// Run the host agent. The server starts it over SSH.
    Agent(AgentArgs),
    /// Print the version.
    Version,
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory.
    Man {
        /// The directory.
        folder: PathBuf,
    },
    /// Started by the server itself, in place of a tool or a service's command.
    #[command(hide = true)]
    Child(ChildArgs),
    /// Started by the server itself, in place of ssh: leads to the agent in a node's pod.
    #[command(hide = true)]
    Pod(PodArgs),
    /// Runs in the chart's agent pods: connects the node's agent to the server.
    #[command(hide = true)]
    Dial(DialArgs),
    /// Print the description of the HTTP API, from which docs/generate writes the reference.
    #[command(hide = true)]
    Openapi,
    /// Keeps a pod on a member's volume running, in which agents are started.
    #[command(hide = true)]
    Idle,
}

#[derive(Debug, Args)]
pub(crate) struct PodArgs {
    #[arg(long)]
    pub(crate) namespace: String,
    #[arg(long, required_unless_present = "volume_of")]
    pub(crate) node: Option<String>,
    #[arg(long, conflicts_with = "node")]
    pub(crate) volume_of: Option<String>,
    /// Defaults to the credentials of the pod that quorate runs in.
    #[arg(long)]
    pub(crate) kubeconfig: Option<PathBuf>,
    #[arg(long)]
    pub(crate) context: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DialArgs {
    #[arg(long)]
    pub(crate) host: String,
    #[arg(long)]
    pub(crate) port: u16,
    /// The directory with etcd's `ca.crt`, and the member's `server.crt` and `server.key`.
    #[arg(long)]
    pub(crate) pki: PathBuf,
    /// The program that starts the agent.
    pub(crate) agent: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct AgentArgs {
    /// The file that restricts what the agent may do. Defaults to /etc/quorate/agent.yaml. If that does not exist,
    /// the agent is unrestricted.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("bond").required(true))]
pub(crate) struct ChildArgs {
    /// Become the command, and end with this process.
    #[arg(long, group = "bond", value_name = "PID")]
    pub(crate) end_with: Option<u32>,
    /// Give it a network of its own, in which there is nobody.
    #[arg(long, requires = "end_with")]
    pub(crate) alone: bool,
    /// Stay with it, and end it with all that it started.
    #[arg(long, requires = "end_with", conflicts_with = "alone")]
    pub(crate) all: bool,
    /// Stay with the command until it ends, for so many seconds at most.
    #[arg(long = "for", group = "bond", value_name = "SECONDS")]
    pub(crate) stay: Option<u64>,
    /// The command.
    #[arg(last = true, required = true)]
    pub(crate) argv: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RulesSubcommand {
    /// Write the built-in responses, playbooks, scenarios, schemas and Prometheus alert rules to a folder.
    Export {
        /// The folder. It is created if needed, and existing files are never overwritten.
        dir: PathBuf,
        /// Where you publish docs/runbooks.md. The alert rules link to it.
        #[arg(long, value_name = "URL", value_parser = crate::config::parse_runbook_url)]
        runbook_url: Option<String>,
        /// Write out the steps of each phase instead of `use`, so that you can edit them.
        #[arg(long)]
        inline: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreSubcommand {
    /// Read the whole store, and report any damage with its location and fix.
    Check(StoreDirArgs),
    /// Print every readable record as one line of JSON.
    Export(StoreDirArgs),
    /// Make a consistent copy of the store, even while the server runs.
    Backup {
        /// The directory to create for the copy. A server can start from it.
        #[arg(long, value_name = "FOLDER")]
        to: PathBuf,
        #[command(flatten)]
        from: StoreDirArgs,
    },
    /// Copy an embedded store into the database or back, and verify the copy.
    ///
    /// Stop all servers first. The source is not changed.
    Copy(super::store::postgres::StoreCopyArgs),
    /// Move each cluster's history to the shard that the configuration names.
    ///
    /// Stop all replicas first.
    Move {
        /// The configuration file that has `store.postgres`.
        #[arg(long, value_name = "FILE", default_value = "quorate.yaml")]
        config: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    /// The store directory, or a rotated audit log.
    #[arg(default_value = "./data")]
    pub(crate) path: PathBuf,
    /// Show only requests made with the token of this name.
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
    /// Show only requests since then: a duration before now, such as 30d, or an RFC 3339 time.
    #[arg(long, value_name = "WHEN")]
    pub(crate) since: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct StoreDirArgs {
    /// The store directory.
    #[arg(default_value = "./data")]
    pub(crate) path: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// The configuration file. Defaults to ./quorate.yaml. If that does not exist, the server listens on loopback,
    /// keeps its store in ./data, and uses ./rules or the built-in rules.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The log filter, such as `info` or `quorate=debug,info`.
    #[arg(long, env = "QUORATE_LOG", default_value = "info", value_name = "FILTER")]
    pub(crate) log: String,
    /// The log format.
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_enum, default_value = "text")]
    pub(crate) log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Files and directories, or - for standard input. Defaults to ./rules and ./quorate.yaml.
    pub(crate) paths: Vec<PathBuf>,
    /// Prometheus rule files or directories to compare the responses' signals with. Include the Prometheus
    /// configuration to take its `external_labels` into account.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub(crate) alerts: Vec<PathBuf>,
    /// The output format.
    #[arg(long, value_enum, default_value = "full")]
    pub(crate) format: CheckFormat,
    /// Treat warnings as errors.
    #[arg(long)]
    pub(crate) strict: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SchemaArgs {
    /// The kind of file.
    pub(crate) kind: FileKind,
    /// Print a Markdown reference instead.
    #[arg(long)]
    pub(crate) markdown: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FileKind {
    Response,
    Playbook,
    Hook,
    Override,
    Scenario,
    Config,
}

#[derive(Debug, Args)]
pub(crate) struct RbacArgs {
    /// Rule files and directories. Defaults to ./rules and ./quorate.yaml.
    pub(crate) paths: Vec<PathBuf>,
    /// Leave out the permissions that only this playbook needs. Can be repeated.
    #[arg(long, value_name = "PLAYBOOK")]
    pub(crate) without: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CheckFormat {
    /// With source excerpts.
    Full,
    /// One line per problem.
    Concise,
    /// A JSON array.
    Json,
    /// SARIF 2.1.0.
    Sarif,
}

#[derive(Debug, Args)]
pub(crate) struct OutputArgs {
    /// The output format.
    #[arg(short, long, value_enum, default_value = "table")]
    pub(crate) output: OutputFormat,
}

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Keep polling, and print again whenever the output changes. `runs RUN` exits once the run has finished.
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Human-readable text.
    Table,
    /// The server's response as JSON.
    Json,
    /// The server's response as YAML.
    Yaml,
}

#[derive(Debug, Args)]
pub(crate) struct ListOrShowArgs {
    /// Show the details of this item. An id can be full, short, or a unique prefix.
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) page: PagingArgs,
    #[command(flatten)]
    pub(crate) again: WatchArgs,
    #[command(flatten)]
    pub(crate) shown: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PagingArgs {
    /// The most items to list (1 to 1000).
    #[arg(long, default_value_t = 100)]
    pub(crate) limit: usize,
    /// Continue from the `next` value of the previous page.
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,
    /// List only the items of this cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// List only the items in this state, as printed in the list.
    #[arg(long, value_name = "WORD")]
    pub(crate) state: Option<String>,
    /// List only the items since then: a duration before now, such as 30d, or an RFC 3339 time. Not for clusters.
    #[arg(long, value_name = "WHEN")]
    pub(crate) since: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// The playbook.
    pub(crate) playbook: String,
    /// The cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// Set a playbook parameter. Can be repeated.
    #[arg(long = "set", alias = "param", value_name = "KEY=VALUE")]
    pub(crate) params: Vec<String>,
    /// Also show every probe and command.
    #[arg(long)]
    pub(crate) full: bool,
    /// Show why each step would run or be skipped, and the result of each guard.
    #[arg(long)]
    pub(crate) explain: bool,
    #[command(flatten)]
    pub(crate) shown: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// The playbook.
    pub(crate) playbook: String,
    /// The cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// Set a playbook parameter. Can be repeated.
    #[arg(long = "set", alias = "param", value_name = "KEY=VALUE")]
    pub(crate) params: Vec<String>,
    /// A guard to override: paused, maintenance, cooldown, tolerance, approval, backoff or attempts.
    #[arg(long = "override", value_name = "GUARD")]
    pub(crate) overrides: Vec<String>,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReasonArgs {
    /// Your reason, which is recorded in the journal.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct RunCommandArgs {
    /// The id of the run.
    pub(crate) run: String,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PolicyArgs {
    /// The cluster.
    pub(crate) cluster: String,
    /// Read this configuration file instead of asking a server.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) shown: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DenyArgs {
    /// The ids of the runs.
    #[arg(required = true, value_name = "RUN")]
    pub(crate) runs: Vec<String>,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
    /// Start and request no repair for their incidents for this long, such as 4h. Also works after a denial.
    #[arg(long, value_name = "DURATION")]
    pub(crate) snooze: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ApproveArgs {
    /// The ids of the runs. RUN@DIGEST is refused if that request has changed.
    #[arg(required = true, value_name = "RUN")]
    pub(crate) runs: Vec<String>,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
    /// The digest of the request that you reviewed. The approval is refused if the request has changed.
    #[arg(long, value_name = "SHA256")]
    pub(crate) digest: Option<String>,
    /// The most revisions that may be lost. Defaults to the upper bound in the request.
    #[arg(long, value_name = "REVISIONS")]
    pub(crate) max_loss: Option<u64>,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct AttestArgs {
    /// The cluster.
    pub(crate) cluster: String,
    /// The member, or with `--off` the node.
    pub(crate) member: String,
    /// State that the member is permanently lost, and that its data may be given up.
    #[arg(long, required_unless_present_any = ["revoke", "off"])]
    pub(crate) gone: bool,
    /// State that you have switched the node's machine off. quorate then moves its pods and detaches their volumes.
    #[arg(long, conflicts_with_all = ["gone", "revoke", "since", "lasts"])]
    pub(crate) off: bool,
    /// Attest even if its data is still readable and would be lost, or quorate cannot see whether it runs.
    #[arg(long, requires = "gone")]
    pub(crate) despite_data: bool,
    /// State that its machine is permanently off and has been replaced. The new machine's readings are then trusted.
    #[arg(long, requires = "gone")]
    pub(crate) new_machine: bool,
    /// Revoke the attestation.
    #[arg(long, conflicts_with_all = ["gone", "since"])]
    pub(crate) revoke: bool,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
    /// How long the attestation is valid.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    pub(crate) lasts: String,
    /// When the member last took part in writes, such as 2026-11-21T03:33:52Z. Used to estimate data loss.
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct PauseArgs {
    /// The cluster.
    pub(crate) cluster: String,
    #[command(flatten)]
    pub(crate) because: ReasonArgs,
    /// How long to pause. Defaults to until `quorate unpause`.
    #[arg(long = "for", value_name = "DURATION")]
    pub(crate) lasts: Option<String>,
}
