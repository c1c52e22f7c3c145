//! The long-running subcommands `serve` and `agent`, and their internal helpers `child`, `pod`, `dial` and `idle`.

use std::{
    fs::File,
    io,
    os::fd::{AsFd as _, BorrowedFd},
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use tokio::io::BufReader;

use super::{
    CliError,
    args::{AgentArgs, ChildArgs, DialArgs, LogFormat, PodArgs, ServeArgs},
    out::{has_colour, print_raw_diagnostics},
    render::diagnostics::{render_at_most, summary},
};
use crate::{
    app::{self, Origin},
    config::{self, Config, ConfigAndRules},
};
use quorate_domain::{
    inventory::Kubernetes,
    rules::{
        Rules,
        action::{ErrorKind, Failure},
        diagnostic::Diagnostic,
    },
};
use quorate_targets::agent::dial::{DialSettings, dial_forever};
use quorate_telemetry::log;

/// The running executable, even if its file was replaced after startup.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// The default file that restricts what the agent may do on its host.
const AGENT_LIMITS_FILE: &str = "/etc/quorate/agent.yaml";

/// The most diagnostics shown at startup. Thousands of clusters may have the same one, and printing them all is slow.
const DIAGNOSTICS_SHOWN_MAX: usize = 50;

/// Runs the server until it is asked to shut down.
pub(super) fn serve(serve: &ServeArgs) -> Result<(), CliError> {
    let format = match serve.log_format {
        LogFormat::Text => log::Format::Text,
        LogFormat::Json => log::Format::Json,
    };
    log::init(format, &serve.log).map_err(|error| CliError::Usage(error.to_string()))?;
    app::survive_hangups().map_err(|error| CliError::No(error.to_string()))?;
    app::raise_open_files();
    let file = config_file_path(serve.config.as_deref()).map(Path::to_owned);
    let origin = Origin { file, folder: ".".into() };
    let (config, rules) = require_valid_config(app::load_config(&origin))?;
    quorate_targets::set_supervisor_program(OWN_EXECUTABLE.into());
    app::serve(origin, config, rules).map_err(|error| CliError::No(format!("{error:#}")))
}

/// Runs a command that contacts clusters directly.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    quorate_targets::set_supervisor_program(OWN_EXECUTABLE.into());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::No(error.to_string()))?;
    let result = runtime.block_on(work);
    runtime.shutdown_background(); // a disk or a resolver may hang
    result
}

/// Serves a quorate server's requests on standard input and output until the connection closes.
pub(super) fn run_agent(agent: &AgentArgs) -> Result<(), CliError> {
    quorate_targets::remote::push::reject_pushed_agent_with_limits(Path::new(AGENT_LIMITS_FILE))
        .map_err(CliError::No)?;
    quorate_targets::set_supervisor_program(OWN_EXECUTABLE.into());
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| CliError::No(error.to_string()))?;
    let (from, to) = unbuffered_stdio()?;
    let named = agent.config.clone();
    let allowed = Arc::new(move || {
        let limits =
            config::read_agent_limits(named.as_deref().unwrap_or(Path::new(AGENT_LIMITS_FILE)));
        let limits = limits.map_err(|found| invalid_config_failure(&found))?;
        match &named {
            Some(file) if limits.is_none() => {
                let message =
                    format!("the agent denies all requests because {} is missing", file.display());
                Err(Failure::new(ErrorKind::Denied, message))
            }
            Some(_) | None => Ok(limits),
        }
    });
    let served = runtime.block_on(quorate_targets::agent::serve(allowed, BufReader::new(from), to));
    // Do not wait: a read of standard input may still be pending, and a disk may hang.
    runtime.shutdown_background();
    served.map_err(|error| CliError::No(format!("connection lost: {error}")))
}

/// The error that the agent returns for every request while its configuration is invalid.
fn invalid_config_failure(found: &[Diagnostic]) -> Failure {
    let found: Vec<String> = found.iter().map(ToString::to_string).collect();
    let message = format!(
        "the agent denies all requests because its configuration is invalid: {}",
        found.join("; ")
    );
    Failure::new(ErrorKind::Denied, message)
}

/// The configuration file to use: the named one, or else `quorate.yaml` if it exists.
pub(super) fn config_file_path(named: Option<&Path>) -> Option<&Path> {
    // A dangling symlink counts as present. Falling back to the defaults would let every local user in.
    named.or_else(|| {
        Some(Path::new("quorate.yaml")).filter(|usual| usual.symlink_metadata().is_ok())
    })
}

/// Prints the diagnostics, and returns the configuration and rules if they are valid. Frees the files' text, which only
/// diagnostics need, because an inventory may have thousands of files.
pub(super) fn require_valid_config(opened: ConfigAndRules) -> Result<(Config, Rules), CliError> {
    let found = &opened.checked.found;
    if !found.is_empty() {
        let colour = has_colour(&io::stderr());
        let text_of = |file: &str| opened.checked.text(file);
        print_raw_diagnostics(&render_at_most(DIAGNOSTICS_SHOWN_MAX, found, text_of, colour));
    }
    opened.valid.ok_or_else(|| CliError::No(summary(found)))
}

/// `quorate child`: runs a command with its lifetime tied to a parent process or to a time limit.
pub(super) fn run_child(child: &ChildArgs) -> ExitCode {
    match (child.end_with, child.stay) {
        (Some(parent), _) if child.all => {
            quorate_targets::child::supervise_process_tree(parent, &child.argv)
        }
        (Some(parent), _) => {
            quorate_targets::child::exec_bound_to_parent(parent, child.alone, &child.argv)
        }
        (None, seconds) => {
            let limit = Duration::from_secs(seconds.unwrap_or_default());
            quorate_targets::child::supervise_until_exit(limit, &child.argv)
        }
    }
}

/// `quorate pod`: relays standard input and output to an agent in a pod.
pub(super) fn run_pod_relay(
    PodArgs { namespace, node, volume_of, kubeconfig, context }: PodArgs,
) -> Result<(), CliError> {
    let of_node = quorate_targets::AgentPodSelector::OfNode(node.as_deref().unwrap_or_default());
    let meant = volume_of.as_deref().map_or(of_node, quorate_targets::AgentPodSelector::OnVolumeOf);
    let way =
        kubeconfig.map_or(Kubernetes::InCluster, |file| Kubernetes::Kubeconfig { file, context });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| CliError::No(error.to_string()))?;
    let (from, to) = unbuffered_stdio()?;
    let ended = runtime.block_on(quorate_targets::relay_to_pod(way, (&namespace, meant), from, to));
    runtime.shutdown_background(); // a read of the standard input may never end
    ended.map_err(|failure| CliError::No(failure.message))
}

/// `quorate dial`: keeps this node's agent connected to the server, until the process is ended.
pub(super) fn run_dial(DialArgs { host, port, pki, agent }: DialArgs) -> Result<(), CliError> {
    log::init(log::Format::Json, "info").map_err(|error| CliError::Usage(error.to_string()))?;
    let [ca_file, cert_file, key_file] =
        ["ca.crt", "server.crt", "server.key"].map(|it| pki.join(it));
    let settings = DialSettings { server: host, port, ca_file, cert_file, key_file, agent };
    block_on(async { dial_forever(settings).await })
}

/// `quorate idle`: waits for SIGTERM. The handler is needed because PID 1 of a container ignores unhandled signals.
pub(super) fn wait_for_sigterm() -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.and_then(|runtime| {
        runtime.block_on(async {
            use tokio::signal::unix::{SignalKind, signal};
            signal(SignalKind::terminate())?.recv().await;
            Ok(())
        })
    });
    ended.map_err(|error| CliError::No(error.to_string()))
}

/// Standard input and output, without buffers.
fn unbuffered_stdio() -> Result<(tokio::fs::File, tokio::fs::File), CliError> {
    let pipe = |fd: BorrowedFd<'_>| {
        fd.try_clone_to_owned().map(|fd| tokio::fs::File::from(File::from(fd)))
    };
    let pipes = pipe(io::stdin().as_fd()).and_then(|from| Ok((from, pipe(io::stdout().as_fd())?)));
    pipes.map_err(|error| CliError::No(error.to_string()))
}
