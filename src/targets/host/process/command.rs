//! Runs one command without a shell, with a timeout and a limit on captured output.
//!
//! A command counts as finished when it exits, not when its output is closed. A start command, for example, may leave a
//! daemon behind that keeps the output open.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::{ChildStderr, ChildStdout},
    time::timeout,
};

use super::{
    child::{ChildLifetime, ChildSpawnOptions, ManagedChild},
    refusal::parse_supervisor_failure,
};
use quorate_domain::{
    base::text,
    rules::action::{ErrorKind, Failure},
};

/// The timeout for one attempt to copy or read a whole data directory.
pub(crate) const DATA_DIR_TIMEOUT: Duration = Duration::from_mins(10);
/// The most bytes kept of each output stream, half from the start and half from the end. The rest is read and
/// discarded, so that the command never blocks on a full pipe.
const OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// The extra time allowed for a command that runs under the supervisor (`quorate child`). The supervisor enforces the
/// same timeout, and needs time to report it.
const SUPERVISOR_TIMEOUT_MARGIN: Duration = Duration::from_secs(2);
/// How long to keep reading output after the command exits.
const OUTPUT_DRAIN_TIME: Duration = Duration::from_millis(200);

/// The exit code and output of a finished command.
#[derive(Debug)]
pub(crate) struct FinishedCommand {
    /// The exit code; `None` if a signal killed the command.
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl FinishedCommand {
    /// Returns `self` if the command exited with 0. Otherwise fails with the program's name and its last output line.
    pub(crate) fn require_success(self, argv: &[String]) -> Result<Self, Failure> {
        if self.code == Some(0) {
            return Ok(self);
        }
        let code = self.code.map_or_else(
            || "was killed by a signal".into(),
            |code| format!("exited with code {code}"),
        );
        let words = [&self.stderr, &self.stdout].into_iter().find_map(|text| last_line(text));
        let words = words.map_or_default(|words| format!(": {words}"));
        Err(Failure::new(ErrorKind::Tool, format!("{} {code}{words}", program_name(argv))))
    }
}

fn program_name(argv: &[String]) -> &str {
    argv.first().map_or("an empty command", String::as_str)
}

/// Formats a command for display, with shell quoting so that each argument is unambiguous.
pub(crate) fn format_shell_command(argv: &[String]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "._-/=:@%+,".contains(c);
    let typed = argv.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            word.clone()
        } else if let Some(quoted) =
            shlex::try_quote(word).ok().filter(|_| !word.contains(char::is_control))
        {
            quoted.into_owned()
        } else {
            // shlex would pass control characters through to the terminal.
            format!("$'{}'", word.escape_default())
        }
    });
    typed.collect::<Vec<_>>().join(" ")
}

/// The last non-empty line, cut to 300 characters.
pub(crate) fn last_line(text: &str) -> Option<String> {
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    Some(line.trim().chars().take(300).collect())
}

/// Runs a command, and terminates it on timeout or cancellation. quorate's own tools are killed with their children,
/// but a service command's children are left running.
pub(crate) async fn run(
    argv: &[String],
    bond: ChildLifetime,
    limit: Duration,
) -> Result<FinishedCommand, Failure> {
    let start = ChildSpawnOptions {
        argv: argv.to_vec(),
        bond,
        limit,
        logs: None,
        lock: None,
        bare: false,
        dir: None,
        alone: false,
    };
    run_with_options(start).await
}

/// Like `run`, but accepts all of `ChildSpawnOptions`.
pub(crate) async fn run_with_options(start: ChildSpawnOptions) -> Result<FinishedCommand, Failure> {
    let (bond, limit) = (start.bond, start.limit);
    let Some(program) = start.argv.first().cloned() else {
        return Err(Failure::new(ErrorKind::Invalid, "the command is empty"));
    };
    let program = program.as_str();
    let patience =
        if bond == ChildLifetime::Command { limit + SUPERVISOR_TIMEOUT_MARGIN } else { limit };
    // Starting a program can also block on its file system.
    let started = timeout(patience, ManagedChild::start(start)).await;
    let started = started.map_err(|_| timeout_failure(program, limit))?;
    let mut child = started.map_err(|error| spawn_failure(program, &error))?;
    let (stdout, stderr) = child.take_output_pipes();
    let (mut printed, mut errors) = (Vec::new(), Vec::new());
    let code = {
        let reading = futures::future::join(
            drain(stdout.map(ChildStdout::from_std), &mut printed),
            drain(stderr.map(ChildStderr::from_std), &mut errors),
        );
        tokio::pin!(reading);
        let mut drained = false;
        let ended = timeout(patience, async {
            loop {
                tokio::select! {
                    status = child.wait() => break status,
                    _ = &mut reading, if !drained => drained = true,
                }
            }
        });
        let Ok(status) = ended.await else { return Err(timeout_failure(program, limit)) };
        if !drained {
            // Wait only briefly, because a daemon may keep the pipe open.
            drop(timeout(OUTPUT_DRAIN_TIME, &mut reading).await);
        }
        status.map_err(|error| spawn_failure(program, &error))?.code()
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let ran = FinishedCommand { code, stdout: text(&printed), stderr: text(&errors) };
    match parse_supervisor_failure(ran.code, &ran.stderr) {
        Some(failure) => Err(failure),
        None => Ok(ran),
    }
}

fn timeout_failure(program: &str, limit: Duration) -> Failure {
    let message = format!("{program} did not finish within {}", text::duration(limit));
    Failure::new(ErrorKind::Timeout, message)
}

pub(crate) fn spawn_failure(program: &str, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::NotFound => Failure::new(
            ErrorKind::Tool,
            format!("{program} was not found. Install it, or correct its path in the inventory"),
        ),
        io::ErrorKind::PermissionDenied => Failure::new(
            ErrorKind::Denied,
            format!("this user does not have permission to run {program}"),
        ),
        _ => Failure::new(ErrorKind::Tool, format!("{program} cannot be run: {error}")),
    }
}

async fn drain<R: AsyncRead + Unpin>(from: Option<io::Result<R>>, kept: &mut Vec<u8>) {
    let Some(Ok(mut from)) = from else { return };
    let mut chunk = vec![0; 8 * 1024];
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        kept.extend_from_slice(&chunk[..count]);
        if let Some(beyond) = kept.len().checked_sub(OUTPUT_BYTES_MAX) {
            kept.drain(OUTPUT_BYTES_MAX / 2..OUTPUT_BYTES_MAX / 2 + beyond);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argv(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    #[tokio::test]
    async fn command_runs_without_a_shell() {
        let ran =
            run(&argv(&["echo", "$(id); `id`"]), ChildLifetime::Read, Duration::from_secs(10))
                .await
                .unwrap();
        assert_eq!((ran.code, ran.stdout.as_str()), (Some(0), "$(id); `id`\n"));
    }

    #[tokio::test]
    async fn slow_command_times_out() {
        let failure = run(&argv(&["sleep", "100"]), ChildLifetime::Read, Duration::from_millis(50))
            .await
            .unwrap_err();
        assert_eq!(failure.kind, ErrorKind::Timeout);
    }

    /// Otherwise each cancelled probe would leak a process.
    #[tokio::test]
    async fn cancelled_command_leaves_no_child() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let holds =
            argv(&["flock", file.path().to_str().unwrap(), "sh", "-c", "echo >$0; sleep 100"]);
        let holds = [&holds[..], &holds[1..2]].concat();
        let has_begun = async {
            while file.as_file().metadata().unwrap().len() == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            _ = run(&holds, ChildLifetime::Read, Duration::from_mins(1)) => panic!("it has ended"),
            () = has_begun => {}
        }
        run(&argv(&["flock", &holds[1], "true"]), ChildLifetime::Read, Duration::from_secs(30))
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn daemon_holding_output_causes_no_delay() {
        let script = argv(&["sh", "-c", "sleep 3 & echo started"]);
        let start = std::time::Instant::now();
        let ran = run(&script, ChildLifetime::Read, Duration::from_secs(10)).await.unwrap();
        assert_eq!(ran.stdout, "started\n");
        assert!(start.elapsed() < Duration::from_secs(2));
    }

    #[tokio::test]
    async fn failure_names_program_and_last_line() {
        let command = argv(&["sh", "-c", "echo first >&2; echo 'no room' >&2; exit 3"]);
        let ran = run(&command, ChildLifetime::Read, Duration::from_secs(10)).await.unwrap();
        assert_eq!(
            ran.require_success(&command).unwrap_err().message,
            "sh exited with code 3: no room"
        );
        let absent = run(&argv(&["/nowhere/etcdutl"]), ChildLifetime::Ours, Duration::from_secs(1))
            .await
            .unwrap_err();
        assert_eq!(absent.kind, ErrorKind::Tool);
    }

    #[tokio::test]
    async fn captured_output_is_bounded() {
        let command = argv(&["sh", "-c", "head -c 1000000 /dev/zero"]);
        let ran = run(&command, ChildLifetime::Read, Duration::from_secs(10)).await.unwrap();
        assert_eq!(ran.stdout.len(), OUTPUT_BYTES_MAX);
    }

    #[test]
    fn displayed_command_is_shell_quoted() {
        let argv = ["echo", "a>b", "<c", "d e", "--f=g"].map(str::to_owned);
        assert_eq!(format_shell_command(&argv), "echo 'a>b' '<c' 'd e' --f=g");
    }
}
