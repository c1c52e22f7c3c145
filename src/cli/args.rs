//! The verbs and their arguments.

use std::{path::PathBuf, sync::LazyLock};

use clap::{Args, Parser, Subcommand, ValueEnum};

use super::trial::args::{Backtest, Simulate, Test};
use crate::app::{REVISION, VERSION};

/// With the commit that it was built from.
pub(super) fn version() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{VERSION} ({REVISION})"));
    &TEXT
}

/// What quorate needs on a host that it reaches over ssh. All other verbs are in the package `quorate`.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version(), max_term_width = 100)]
pub(crate) enum HostVerb {
    /// Answer a quorate on another machine, over standard input and output. It starts this by itself.
    Agent(Agent),
    /// Print the version.
    Version,
    /// Started by the agent itself, in place of a tool or a service's command.
    #[command(hide = true)]
    Child(Child),
}

/// Answers Prometheus alerts about quorum and node readiness with repairs it can prove safe.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = version(), max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) server: Server,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// Which server is asked, and as whom.
#[derive(Debug, Args)]
pub(crate) struct Server {
    /// The server to ask; else that of the current context, or `http://127.0.0.1:9912`.
    #[arg(long = "server", global = true, env = "QUORATE_SERVER", value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Ask the server that has this name in ~/.config/quorate/contexts.yaml.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// A file that holds your API token; else that of the context, or without one `$QUORATE_TOKEN_FILE`. An order to a server on this machine that has no tokens
    /// configured finds the server's own, where you may read it.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// The CA that signed the server's certificate (PEM), instead of the system's.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run the responder.
    Serve(Serve),
    /// Check responses, playbooks, scenarios and configurations: all problems at once.
    Check(Check),
    /// Play scenarios on a modelled cluster, in virtual time.
    Test(Test),
    /// Show what would have been decided about recorded alerts. Acts on nothing.
    Simulate(Simulate),
    /// Show the incidents of a journal that edited responses would have decided otherwise. Exits 1 if there are any.
    Backtest(Backtest),
    /// Say what a diagnostic, a reason, an action, a key of rules or a name in expressions means; without one, all of them.
    Explain {
        /// As `Q217`, `permanence` or `etcd.restore`.
        name: Option<String>,
    },
    /// Print what a kind of file may hold, as a JSON Schema for editors.
    Schema(Schema),
    /// Work with the built-in rules.
    #[command(subcommand)]
    Rules(RulesVerb),
    /// Print the least role that quorate needs in a cluster's Kubernetes, for these rules.
    Rbac(Rbac),
    /// Show the clusters and their verdicts, or one with every member's readings.
    Clusters(One),
    /// Show the alerts that are known, or one by its fingerprint.
    Alerts(One),
    /// Show the incidents, or one with its timeline.
    Incidents(One),
    /// Show the runs, or one with its steps and what it asks.
    Runs {
        #[command(flatten)]
        one: One,
        /// Of a run that asks, also all evidence, its steps so far and the checks between its commands.
        #[arg(long)]
        full: bool,
        /// Remove for good what this run keeps on the hosts: old data, copies and snapshots.
        #[arg(long, requires_all = ["id", "reason"], conflicts_with = "watch")]
        clean: bool,
        /// Why; kept in the journal.
        #[arg(long, requires = "clean", value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Show what may have been lost.
    Losses(One),
    /// Tell the whole story of an incident, run, loss, alert or cluster, and what to do next.
    Why {
        /// An id (inc_…, run_…, loss_…) or how it begins, an alert's fingerprint, or a cluster.
        id: String,
        #[command(flatten)]
        again: Again,
        #[command(flatten)]
        shown: Shown,
    },
    /// Show what a playbook would do to a cluster now. Changes nothing.
    Plan(Plan),
    /// Run a playbook manually. Safety checks still apply, and possible data loss needs approval.
    Run(Run),
    /// Try now what a repair would need, and tell what to do about each thing that is not well. Exits 1 if
    /// any is not.
    Doctor {
        /// Only this cluster.
        cluster: Option<String>,
        #[command(flatten)]
        shown: Shown,
    },
    /// Approve a run that is waiting for approval.
    Approve(Approve),
    /// Deny an approval request and roll the run back.
    Deny(OfRun),
    /// Resume a parked run.
    Resume(OfRun),
    /// Abandon a parked run. Before the point of no return it is rolled back; after that, only its
    /// finalizers run.
    Abandon(OfRun),
    /// Acknowledge a possible data loss.
    Ack {
        /// The loss.
        loss: String,
        #[command(flatten)]
        because: Because,
    },
    /// Attest that a member is permanently lost.
    Attest(Attest),
    /// Do nothing to a cluster for now.
    Pause(Pause),
    /// End a pause.
    Unpause {
        /// The cluster.
        cluster: String,
        #[command(flatten)]
        because: Because,
    },
    /// Look into a store's folder, also one that no start accepts. Changes nothing.
    #[command(subcommand)]
    Store(StoreVerb),
    /// Show the orders that a server was given, refused ones too.
    Audit(Audit),
    /// Answer a quorate on another machine, over standard input and output. It starts this by itself.
    Agent(Agent),
    /// Print the version.
    Version,
    /// Print what makes a shell complete these verbs.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the man pages into a folder.
    Man {
        /// The folder.
        folder: PathBuf,
    },
    /// Started by the server itself, in place of a tool or a service's command.
    #[command(hide = true)]
    Child(Child),
    /// Started by the server itself, in place of ssh: leads to the agent in a node's pod.
    #[command(hide = true)]
    Pod(Pod),
    /// Keeps a pod on a member's volume running, in which agents are started.
    #[command(hide = true)]
    Idle,
}

#[derive(Debug, Args)]
pub(crate) struct Pod {
    #[arg(long)]
    pub(crate) namespace: String,
    #[arg(long, required_unless_present = "volume_of")]
    pub(crate) node: Option<String>,
    #[arg(long, conflicts_with = "node")]
    pub(crate) volume_of: Option<String>,
    /// Without one: what a pod of the cluster is given.
    #[arg(long)]
    pub(crate) kubeconfig: Option<PathBuf>,
    #[arg(long)]
    pub(crate) context: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Agent {
    /// What of this host may be touched. By default /etc/quorate/agent.yaml, and a host without that has no
    /// limits.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("bond").required(true))]
pub(crate) struct Child {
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
pub(crate) enum RulesVerb {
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
pub(crate) enum StoreVerb {
    /// Read everything and show what cannot be read, where, and the way out.
    Check(Folder),
    /// Print everything that can be read as JSON, one line each.
    Export(Folder),
    /// Copy the store as it is at one moment, also beside a server that runs.
    Backup {
        /// The folder of the copy, which is made. A server can start on it.
        #[arg(long, value_name = "FOLDER")]
        to: PathBuf,
        #[command(flatten)]
        from: Folder,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Audit {
    /// The store's folder, or an audit log that was rotated.
    #[arg(default_value = "./data")]
    pub(crate) path: PathBuf,
    /// Only those given with the token of this name.
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Folder {
    /// The store's folder.
    #[arg(default_value = "./data")]
    pub(crate) path: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// The configuration. Without it ./quorate.yaml; else loopback, ./rules or the built-in rules, the store in ./data.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// What is logged, as `info` or `quorate=debug,info`.
    #[arg(long, env = "QUORATE_LOG", default_value = "info", value_name = "FILTER")]
    pub(crate) log: String,
    /// How a log line looks.
    #[arg(long, env = "QUORATE_LOG_FORMAT", value_enum, default_value = "text")]
    pub(crate) log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Files and folders, and - for standard input; without any ./rules and ./quorate.yaml.
    pub(crate) paths: Vec<PathBuf>,
    /// Rule files of Prometheus, or folders of them, to hold the signals of responses against. Its
    /// configuration may be among them, for its `external_labels`.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub(crate) alerts: Vec<PathBuf>,
    /// How problems are printed.
    #[arg(long, value_enum, default_value = "full")]
    pub(crate) format: CheckFormat,
    /// Warnings fail too.
    #[arg(long)]
    pub(crate) strict: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Schema {
    /// The kind of file.
    pub(crate) kind: FileKind,
    /// As a reference page for people.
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
pub(crate) struct Rbac {
    /// Files and folders of rules; without any ./rules and ./quorate.yaml.
    pub(crate) paths: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CheckFormat {
    /// With the lines they are about.
    Full,
    /// One line each.
    Concise,
    /// A JSON array.
    Json,
    /// SARIF 2.1.0.
    Sarif,
}

#[derive(Debug, Args)]
pub(crate) struct Shown {
    /// How the answer is printed.
    #[arg(short, long, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct Again {
    /// Go on asking, and print the answer again whenever it is another.
    #[arg(short, long)]
    pub(crate) watch: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// For people.
    Table,
    /// What the server said.
    Json,
    /// The same as YAML.
    Yaml,
}

#[derive(Debug, Args)]
pub(crate) struct One {
    /// Only this one, with everything about it; of an id its beginning is enough.
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) page: Paging,
    #[command(flatten)]
    pub(crate) again: Again,
    #[command(flatten)]
    pub(crate) shown: Shown,
}

#[derive(Debug, Args)]
pub(crate) struct Paging {
    /// At most so many (1 to 1000).
    #[arg(long, default_value_t = 100)]
    pub(crate) limit: usize,
    /// Go on after this page's `next`.
    #[arg(long, value_name = "NEXT")]
    pub(crate) after: Option<String>,
    /// Only those of one cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Only those in one state, as the list prints it.
    #[arg(long, value_name = "WORD")]
    pub(crate) state: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Plan {
    /// The playbook.
    pub(crate) playbook: String,
    /// The cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// A parameter.
    #[arg(long = "set", alias = "param", value_name = "KEY=VALUE")]
    pub(crate) params: Vec<String>,
    /// In place of the commands: why each step would run or not, and what each guard says.
    #[arg(long)]
    pub(crate) explain: bool,
    #[command(flatten)]
    pub(crate) shown: Shown,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// The playbook.
    pub(crate) playbook: String,
    /// The cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: String,
    /// A parameter.
    #[arg(long = "set", alias = "param", value_name = "KEY=VALUE")]
    pub(crate) params: Vec<String>,
    /// A guard to pass over, by its reason: paused, maintenance, cooldown, tolerance, approval, backoff or attempts.
    #[arg(long = "override", value_name = "GUARD")]
    pub(crate) overrides: Vec<String>,
    #[command(flatten)]
    pub(crate) because: Because,
}

#[derive(Debug, Args)]
pub(crate) struct Because {
    /// Why; kept in the journal.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
pub(crate) struct OfRun {
    /// The run.
    pub(crate) run: String,
    #[command(flatten)]
    pub(crate) because: Because,
}

#[derive(Debug, Args)]
pub(crate) struct Approve {
    #[command(flatten)]
    pub(crate) of: OfRun,
    /// What you saw: refused if something changed since.
    #[arg(long, value_name = "SHA256")]
    pub(crate) digest: Option<String>,
    /// The most that may be lost, in revisions. Without it: the upper bound that was shown.
    #[arg(long, value_name = "REVISIONS")]
    pub(crate) max_loss: Option<u64>,
}

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct Attest {
    /// The cluster.
    pub(crate) cluster: String,
    /// The member.
    pub(crate) member: String,
    /// It is gone for good: its data may be given up.
    #[arg(long, required_unless_present = "revoke")]
    pub(crate) gone: bool,
    /// Also where its data can still be read, and would be lost, or where nobody sees whether it runs.
    #[arg(long, requires = "gone")]
    pub(crate) despite_data: bool,
    /// Another machine has replaced its own, which is off for good: what that one shows is believed.
    #[arg(long, requires = "gone")]
    pub(crate) new_machine: bool,
    /// Revoke the attestation.
    #[arg(long, conflicts_with_all = ["gone", "since"])]
    pub(crate) revoke: bool,
    #[command(flatten)]
    pub(crate) because: Because,
    /// How long the attestation is valid.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h")]
    pub(crate) lasts: String,
    /// When the member last took part in writes, such as 2026-11-21T03:33:52Z. Used to estimate data loss.
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// The cluster.
    pub(crate) cluster: String,
    #[command(flatten)]
    pub(crate) because: Because,
    /// How long; without it until unpaused.
    #[arg(long = "for", value_name = "DURATION")]
    pub(crate) lasts: Option<String>,
}
