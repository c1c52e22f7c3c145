//! `agent: push`: copies the server's executable to hosts where quorate is not installed.
//!
//! The copy goes to a directory that only root can write. It is named by its digest, so that servers of different
//! versions can coexist. It is made only if missing, and old copies are removed then. A host that restricts the agent
//! in `/etc/quorate/agent.yaml` gets no copy, because a pushed program could ignore those restrictions.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use sha2::{Digest as _, Sha256};
use tokio::{process::Command, sync::OnceCell, time::timeout};

use super::{
    frame::{LOGIN, MAGIC},
    open::{AgentConnection, connect, drain},
    refusal,
};
use crate::host::process::command::spawn_failure;
use quorate_domain::{
    base::time::format_duration,
    rules::action::{ErrorKind, Failure},
};

/// The directory for pushed agents. The package's own directories are unsuitable, because quorate's user owns them.
pub const PUSHED_AGENT_DIR: &str = "/var/lib/quorate-agent";
/// The running executable, even if its file was replaced since startup.
const OWN_EXECUTABLE: &str = "/proc/self/exe";
/// The timeout for the copy: 20 MB at 2 Mbit/s.
const COPY_TIMEOUT: Duration = Duration::from_secs(90);

/// The script's exit codes when it installs no copy.
const EXIT_NOT_ROOT: i32 = 76;
const EXIT_HAS_LIMITS_FILE: i32 = 77;
const EXIT_ALREADY_INSTALLED: i32 = 78;
const EXIT_CORRUPT_COPY: i32 = 79;
const EXIT_NO_DISK_SPACE: i32 = 80;
/// How long to wait before retrying a failed copy, because each attempt sends 20 MB or more.
const COPY_RETRY_DELAY: Duration = Duration::from_mins(2);

/// The install script. It is one line without single quotes, so that it passes through a login shell as one argument.
///
/// It verifies an existing file, which a power cut may have truncated. It refuses to use the last free space on a disk,
/// which etcd often shares. It keeps the three most recent copies for servers of other versions, and removes partial
/// copies after an hour.
const INSTALL_SCRIPT: &str = r#"d=@DIR@; f=$d/@DIGEST@; [ "$(id -u)" = 0 ] || exit 76; [ ! -e /etc/quorate/agent.yaml ] && [ ! -L /etc/quorate/agent.yaml ] || exit 77; is() { [ "$(sha256sum <$1)" = "@DIGEST@  -" ]; }; [ ! -x $f ] || ! is $f || exit 78; set -e; umask 022; mkdir -p $d; chown 0:0 $d; chmod 755 $d; set -- $(df -Pk $d | tail -n 1); [ "$4" -gt 204800 ] || exit 80; n=$(mktemp $d/.new.XXXXXX); trap "rm -f $n" EXIT; cat >$n; is $n || exit 79; chmod 755 $n; sync; mv -f $n $f; ls -t $d | tail -n +4 | while read o; do rm -f $d/$o; done; find $d -name ".new.*" -mmin +60 -delete"#;

/// The digest of this program.
async fn own_executable_digest() -> Result<&'static str, Failure> {
    static OWN_DIGEST: OnceCell<String> = OnceCell::const_new();
    let read = || async {
        let read = tokio::task::spawn_blocking(|| {
            let mut sum = Sha256::new();
            let (mut own, mut chunk) = (File::open(OWN_EXECUTABLE)?, vec![0; 1 << 20]);
            while let count @ 1.. = own.read(&mut chunk)? {
                sum.update(&chunk[..count]);
            }
            Ok(hex::encode(sum.finalize()))
        });
        read.await.unwrap_or_else(|error| Err(io::Error::other(error)))
    };
    let own = OWN_DIGEST.get_or_try_init(read).await;
    own.map(String::as_str).map_err(|error| {
        let message =
            format!("quorate cannot read its own executable to copy it to the host: {error}");
        Failure::new(ErrorKind::Other, message)
    })
}

/// The command that starts the pushed agent through the transport command `way`.
pub(super) async fn pushed_agent_command(way: &[String]) -> Result<Vec<String>, Failure> {
    let own =
        [format!("{PUSHED_AGENT_DIR}/{}", own_executable_digest().await?), "agent".to_owned()];
    Ok(way.iter().cloned().chain(own).collect())
}

/// Connects to the agent through `way`, a command that gives a root shell on the host. Copies the agent first if it is
/// missing. An error includes a retry delay if that is longer than usual.
pub(super) async fn connect_or_copy(
    way: &[String],
) -> Result<Arc<AgentConnection>, (Failure, Option<Duration>)> {
    let soon_again = |failure| (failure, None);
    let digest = own_executable_digest().await.map_err(soon_again)?;
    let command = pushed_agent_command(way).await.map_err(soon_again)?;
    let failure = match with_login_timeout(connect(&command)).await {
        // Do not attempt a copy if the host is unreachable or denies the login.
        Err(failure) if !matches!(failure.kind, ErrorKind::Timeout | ErrorKind::Denied) => failure,
        answer => return answer.map_err(soon_again),
    };
    if refusal::is_before_login(&failure) {
        return Err(soon_again(failure));
    }
    if !copy_agent_to_host(way, digest)
        .await
        .map_err(|failure| (failure, Some(COPY_RETRY_DELAY)))?
    {
        return Err((failure, None)); // the agent is present but does not run
    }
    with_login_timeout(connect(&command)).await.map_err(soon_again)
}

async fn with_login_timeout(
    connects: impl Future<Output = Result<Arc<AgentConnection>, Failure>>,
) -> Result<Arc<AgentConnection>, Failure> {
    let late = |_| Err(Failure::new(ErrorKind::Timeout, "the agent handshake timed out"));
    timeout(LOGIN, connects).await.unwrap_or_else(late)
}

/// Copies this executable to the host. Returns false if it was already there.
async fn copy_agent_to_host(way: &[String], digest: &str) -> Result<bool, Failure> {
    let program = way.first().map_or("", String::as_str);
    let script = INSTALL_SCRIPT.replace("@DIR@", PUSHED_AGENT_DIR).replace("@DIGEST@", digest);
    let own = File::open(OWN_EXECUTABLE).map_err(|error| spawn_failure(OWN_EXECUTABLE, &error))?;
    let mut child = Command::new(program)
        .args(way.iter().skip(1))
        .args(["sh", "-c", &format!("'{script}'")])
        .stdin(own)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .process_group(0)
        .spawn()
        .map_err(|error| spawn_failure(program, &error))?;
    let (said, errors) = (child.stdout.take(), child.stderr.take());
    let ends = async {
        let drains = tokio::join!(drain(said), drain(errors));
        (child.wait().await, drains)
    };
    let Ok((status, (said, errors))) = timeout(COPY_TIMEOUT, ends).await else {
        let message = format!(
            "quorate could not be copied to the host within {}",
            format_duration(COPY_TIMEOUT)
        );
        return Err(Failure::new(ErrorKind::Timeout, message));
    };
    if said.windows(MAGIC.len() - 1).any(|words| words == &MAGIC[1..]) {
        let message = "quorate's SSH key is restricted to one command on the host, so the agent cannot be copied. \
            Install this version of quorate on the host and set `agent: installed`";
        return Err(Failure::new(ErrorKind::Denied, message));
    }
    let code = status.ok().and_then(|status| status.code());
    let (kind, message) = match code {
        Some(0) => return Ok(true),
        Some(EXIT_ALREADY_INSTALLED) => return Ok(false),
        Some(EXIT_NOT_ROOT) => (
            ErrorKind::Denied,
            "copying the agent to the host requires root. Set `become: [sudo, -n]` and allow it in sudoers",
        ),
        Some(EXIT_HAS_LIMITS_FILE) => (
            ErrorKind::Denied,
            "/etc/quorate/agent.yaml restricts quorate on the host, so the agent is not copied. Install quorate on the \
             host and set `agent: installed`",
        ),
        Some(EXIT_NO_DISK_SPACE) => (
            ErrorKind::Unavailable,
            "the host has less than 200 MiB free in /var/lib, so the agent is not copied. Free up disk space",
        ),
        Some(EXIT_CORRUPT_COPY) => (
            ErrorKind::Unavailable,
            "the copy of the agent failed its checksum and will be retried",
        ),
        code => {
            return Err(refusal::transport_failure(
                program,
                code,
                &String::from_utf8_lossy(&errors),
            ));
        }
    };
    Err(Failure::new(kind, message))
}

/// Fails if this agent was copied here by a server, and the host has since been given `limits`, the file that restricts
/// its agent.
pub fn reject_pushed_agent_with_limits(limits: &Path) -> Result<(), String> {
    let is_copied = std::env::current_exe().is_ok_and(|own| own.starts_with(PUSHED_AGENT_DIR));
    if is_copied && limits.symlink_metadata().is_ok() {
        return Err(format!(
            "{} restricts quorate on this host, so a copied agent cannot run. Install quorate on this host and set \
             `agent: installed`",
            limits.display()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirement E16 (tests/README.md). The script must pass through any login shell.
    #[test]
    fn install_script_is_shell_safe() {
        assert!(
            !INSTALL_SCRIPT.contains(['\'', '\n', '\\']) && !INSTALL_SCRIPT.contains("!!"),
            "{INSTALL_SCRIPT}"
        );
        let codes = [
            EXIT_NOT_ROOT,
            EXIT_HAS_LIMITS_FILE,
            EXIT_ALREADY_INSTALLED,
            EXIT_CORRUPT_COPY,
            EXIT_NO_DISK_SPACE,
        ];
        assert!(codes.iter().all(|code| INSTALL_SCRIPT.contains(&format!("exit {code}"))));
    }

    /// A booting machine refuses connections for a few seconds. Covers requirement E2 (tests/README.md).
    #[tokio::test]
    async fn refused_connection_is_retried_soon() {
        let script = "echo 'ssh: connect to host h port 22: Connection refused' >&2; exit 255";
        let way = ["/bin/sh", "-c", script].map(str::to_owned);
        let (failure, holds) = connect_or_copy(&way).await.unwrap_err();
        assert_eq!(holds, None, "{failure}");
    }
}
