//! The command line: subcommands and their output.
//!
//! `serve`, `check`, `test`, `simulate`, `backtest`, `rbac`, `store` and `audit` read files. So does `policy
//! --config`. `init` and `doctor --config` contact the cluster directly.
//! The status and repair subcommands call a server over HTTP and change nothing themselves.
//! Results go to standard output, and errors to standard error.
//!
//! | Exit code | Meaning |
//! |---|---|
//! | 0 | Success |
//! | 1 | Problems were found, the command was refused, or the item does not exist |
//! | 2 | Invalid usage |
//! | 3 | The server cannot be reached |
//! | 4 | Permission denied |

mod args;
mod ask;
mod audit;
mod client;
mod contexts;
mod decide;
mod doctor;
mod help;
mod init;
mod lists;
mod local;
mod notify;
mod out;
mod output;
mod policy;
pub mod render;
mod report;
mod rule_files;
mod store;
mod trial;
mod why;

use std::{env, process::ExitCode};

use clap::{Command, CommandFactory as _, FromArgMatches};

use self::rule_files::{check, explain, rbac, rules, schema};
use self::{
    args::{AgentArgs, Cli, CliSubcommand, HostSubcommand, RulesSubcommand, StoreSubcommand},
    out::CliOutput,
};
use quorate_domain::rules::secrets::mask;

/// The failure of a subcommand. Each variant has its own exit code.
#[derive(Debug)]
pub(crate) enum CliError {
    /// The command failed or found problems. An empty message means that the details are already printed.
    No(String),
    /// The arguments are invalid.
    Usage(String),
    /// The server cannot be reached.
    Unreachable(String),
    /// Authentication failed, or permission was denied.
    Denied(String),
}

impl CliError {
    fn process_exit_code(&self) -> u8 {
        match self {
            Self::No(_) => 1,
            Self::Usage(_) => 2,
            Self::Unreachable(_) => 3,
            Self::Denied(_) => 4,
        }
    }

    fn text(&self) -> &str {
        match self {
            Self::No(text) | Self::Usage(text) | Self::Unreachable(text) | Self::Denied(text) => {
                text
            }
        }
    }
}

/// Parses the arguments, runs the subcommand and returns the exit code.
pub fn main() -> ExitCode {
    parse_args_and_run(help::command, |cli: Cli| match &cli.verb {
        CliSubcommand::Child(child) => local::run_child(child),
        _ => report_exit_code(run(cli, &mut CliOutput::stdout())),
    })
}

/// Like `main`, with only the subcommands that a host needs, so that the server and the store are not linked in.
pub fn main_agent() -> ExitCode {
    parse_args_and_run(HostSubcommand::command, |verb| match verb {
        HostSubcommand::Agent(agent) => report_exit_code(local::run_agent(&agent)),
        HostSubcommand::Version => {
            print_version(&mut CliOutput::stdout());
            ExitCode::SUCCESS
        }
        HostSubcommand::Child(child) => local::run_child(&child),
    })
}

fn parse_args_and_run<Args: FromArgMatches>(
    command: fn() -> Command,
    then: impl FnOnce(Args) -> ExitCode,
) -> ExitCode {
    quorate_targets::net::crypto::install_provider();
    // Every host starts the agent this way. Skip building the argument parser to save time and memory.
    if env::args_os().skip(1).eq(["agent"]) {
        return report_exit_code(local::run_agent(&AgentArgs { config: None }));
    }
    match command().try_get_matches().and_then(|matches| Args::from_arg_matches(&matches)) {
        Ok(args) => then(args),
        Err(error) => {
            let (text, is_help) = (error.to_string(), !error.use_stderr());
            if is_help || mask(&text) == text {
                drop(error.print());
            } else {
                out::print_error(mask(&text));
            }
            ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
        }
    }
}

fn print_version(out: &mut CliOutput) {
    out.line(format!("quorate {}", args::version()));
}

fn report_exit_code(result: Result<(), CliError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failed) => {
            if !failed.text().is_empty() {
                out::print_error(mask(failed.text()));
            }
            ExitCode::from(failed.process_exit_code())
        }
    }
}

fn run(cli: Cli, out: &mut CliOutput) -> Result<(), CliError> {
    match cli.verb {
        CliSubcommand::Serve(serve) => local::serve(&serve),
        CliSubcommand::Check(check) => check::check(&check, out),
        CliSubcommand::Init(args) => init::init(&args, out),
        CliSubcommand::Doctor { cluster, config: Some(file), shown } => {
            doctor::doctor(&file, cluster.as_deref(), &shown, out)
        }
        CliSubcommand::Policy(ref args @ args::PolicyArgs { config: Some(ref file), .. }) => {
            policy::print_from_file(file, args, out)
        }
        CliSubcommand::Notify { config, .. } => notify::send_test(&config, out),
        CliSubcommand::Test(test) => trial::run_scenarios(&test, out),
        CliSubcommand::Simulate(simulate) => trial::simulate(&simulate, out),
        CliSubcommand::Backtest(backtest) => trial::backtest(&backtest, out),
        CliSubcommand::Explain { name } => explain::explain(name.as_deref(), out),
        CliSubcommand::Openapi => {
            out.line(quorate_http::openapi_document());
            Ok(())
        }
        CliSubcommand::Schema(asked) => {
            schema::print_schema(&asked, out);
            Ok(())
        }
        CliSubcommand::Audit(audit) => audit::print_audit_log(&audit, out),
        CliSubcommand::Man { folder } => std::fs::create_dir_all(&folder)
            .and_then(|()| clap_mangen::generate_to(help::command(), &folder))
            .map_err(|error| CliError::No(format!("{}: {error}", folder.display()))),
        CliSubcommand::Store(StoreSubcommand::Backup { from, to }) => {
            store::backup(&from.path, &to, out)
        }
        CliSubcommand::Rules(RulesSubcommand::Export { dir, runbook_url, inline }) => {
            rules::export(&dir, runbook_url.as_deref(), inline, out)
        }
        CliSubcommand::Rbac(rbac) => rbac::print_rbac_role(&rbac, out),
        CliSubcommand::Store(StoreSubcommand::Copy(args)) => store::postgres::copy(&args, out),
        CliSubcommand::Store(StoreSubcommand::Move { config }) => {
            store::postgres::move_to_shards(&config, out)
        }
        CliSubcommand::Store(StoreSubcommand::Check(folder)) => store::check(&folder.path, out),
        CliSubcommand::Store(StoreSubcommand::Export(folder)) => store::export(&folder.path, out),
        CliSubcommand::Agent(agent) => local::run_agent(&agent),
        CliSubcommand::Pod(pod) => local::run_pod_relay(pod),
        CliSubcommand::Dial(dial) => local::run_dial(dial),
        CliSubcommand::Idle => local::wait_for_sigterm(),
        CliSubcommand::Version => {
            print_version(out);
            Ok(())
        }
        CliSubcommand::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "quorate", &mut script);
            out.text(String::from_utf8_lossy(&script));
            Ok(())
        }
        verb => ask::run_client_subcommand(&verb, &cli.server, out),
    }
}
