//! Probes and restarts systemd units other than etcd members.
//!
//! Only the main process counts. A container runtime's children stay in its cgroup after it exits, and would be
//! mistaken for it.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::host::{
    process::{self, child::ChildLifetime, command::run, signal_exact_process},
    service::{
        POLL_INTERVAL, STATUS_TIMEOUT,
        systemd::{UnitProperties, read_unit_properties, systemctl},
    },
    storage::files,
};
use quorate_domain::{
    base::time::format_duration,
    host::evidence::{MainProcess, ServiceObservation, ServiceOffReason},
    inventory::{ExtraArgsMethod, SystemdUnit},
    rules::action::{ErrorKind, Failure},
};

/// How many of a service's last log lines are kept.
const LOG_TAIL_LINES: usize = 5;
/// The delay before a second SIGTERM. While etcd is down, some API servers (Kubernetes 1.35 and 1.36) exit only on the
/// second signal.
const SECOND_SIGTERM_DELAY: Duration = Duration::from_secs(20);
/// How long to wait for a new process after a restart. By then systemd has killed the old one.
const NEW_PROCESS_TIMEOUT: Duration = Duration::from_secs(100);
/// How long the new process must stay alive to count as started. A kubelet first reads its configuration, and exits if
/// that is invalid.
const MIN_UPTIME: Duration = Duration::from_secs(2);

/// A pid and its start time, which together identify a process uniquely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::host) struct ProcessIdentity {
    pub(in crate::host) pid: u32,
    /// The start time in clock ticks since boot.
    pub(in crate::host) ticks: u64,
}

/// The systemd properties of the named unit.
pub(in crate::host) async fn unit_properties(
    name: &str,
    limit: Duration,
) -> Result<UnitProperties, Failure> {
    read_unit_properties(
        &SystemdUnit { name: name.to_owned(), args: ExtraArgsMethod::DropIn },
        limit,
    )
    .await
}

/// The unit's main process.
pub(in crate::host) async fn main(
    shown: &UnitProperties,
    limit: Duration,
) -> Result<Option<ProcessIdentity>, Failure> {
    let pid = shown.get("MainPID").parse().ok().filter(|pid| *pid != 0);
    let Some(pid) = pid else { return Ok(None) };
    let at = Path::new("/proc").join(shown.get("MainPID"));
    let ticks = files::blocking_read_with_timeout(&at, limit, move |_| {
        Ok(process::read(pid).and_then(|_| process::start_ticks(pid)))
    });
    Ok(ticks.await?.map(|ticks| ProcessIdentity { pid, ticks }))
}

/// Whether an operator masked or disabled the unit.
pub(in crate::host) fn masked_or_disabled(shown: &UnitProperties) -> Option<ServiceOffReason> {
    if shown.is_masked() {
        Some(ServiceOffReason::Masked)
    } else {
        (shown.get("UnitFileState") == "disabled").then_some(ServiceOffReason::Disabled)
    }
}

/// Probes a unit. Returns its state and its `ExecStart` command line.
pub(super) async fn probe_unit(
    name: &str,
    limit: Duration,
) -> Result<(ServiceObservation, String), Failure> {
    let shown = unit_properties(name, limit).await?;
    let main = main(&shown, limit).await?;
    let process =
        main.map(|main| MainProcess { pid: main.pid, began: process_start_time(main.pid) });
    let rests = matches!(shown.get("ActiveState"), "active" | "inactive" | "failed");
    let seen = ServiceObservation {
        process,
        is_starting_or_stopping: !rests,
        hangs: false,
        is_pod: false,
        off: masked_or_disabled(&shown),
        restarts: shown.get("NRestarts").parse().unwrap_or_default(),
        log_lines: journal_tail(name, limit).await,
        readiness: None,
    };
    Ok((seen, shown.get("ExecStart").to_owned()))
}

pub(super) fn process_start_time(pid: u32) -> Option<quorate_domain::base::time::Time> {
    process::read(pid)?.started_at
}

/// The unit's last log lines; empty if the systemd journal cannot be read.
async fn journal_tail(name: &str, limit: Duration) -> Vec<String> {
    // `--unit` would also include systemd's own messages, which come last and add nothing.
    let unit = format!("_SYSTEMD_UNIT={name}");
    last_lines(&read_journal(&unit, LOG_TAIL_LINES, "cat", limit).await.unwrap_or_default())
}

/// The last entries of the systemd journal that pass a filter, in one of `journalctl`'s output formats.
pub(in crate::host) async fn read_journal(
    filter: &str,
    lines: usize,
    format: &str,
    limit: Duration,
) -> Result<String, Failure> {
    let (lines, output) = (format!("--lines={lines}"), format!("--output={format}"));
    let argv = ["journalctl", filter, &lines, &output, "--no-pager", "--quiet"].map(str::to_owned);
    Ok(run(&argv, ChildLifetime::Read, limit).await?.require_success(&argv)?.stdout)
}

/// The last non-empty lines of a text, each cut to 300 characters.
pub(super) fn last_lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut lines: Vec<String> = lines.map(|line| line.chars().take(300).collect()).collect();
    lines.drain(..lines.len().saturating_sub(LOG_TAIL_LINES));
    lines
}

/// Restarts the unit and returns its new process.
pub(in crate::host) async fn restart(
    name: &str,
    old: Option<ProcessIdentity>,
) -> Result<ProcessIdentity, Failure> {
    // Clear the start rate limit of a unit that failed repeatedly. An error here is harmless.
    systemctl(&["reset-failed", "--", name], STATUS_TIMEOUT).await.ok();
    systemctl(&["restart", "--no-block", "--", name], STATUS_TIMEOUT).await?;
    let began = Instant::now();
    let mut was_told = false;
    loop {
        let shown = unit_properties(name, STATUS_TIMEOUT).await?;
        let now = main(&shown, STATUS_TIMEOUT).await?;
        if let Some(new) = now.filter(|now| Some(*now) != old) {
            return ensure_stays_up(name, new).await;
        }
        let rests = matches!(shown.get("ActiveState"), "inactive" | "failed") && !shown.has_job();
        if rests {
            let message =
                format!("{name} was started but is not running{}", shown.not_running_suffix());
            return Err(Failure::new(ErrorKind::Tool, message));
        }
        if let Some(old) = old.filter(|_| !was_told && began.elapsed() >= SECOND_SIGTERM_DELAY) {
            signal_exact_process(old.pid, Some(old.ticks), Signal::TERM)?;
            was_told = true;
        }
        if began.elapsed() >= NEW_PROCESS_TIMEOUT {
            let message = format!(
                "{name} has no new process {} after the restart was requested. Run `systemctl status {name}` to see \
                 what it is waiting for",
                format_duration(NEW_PROCESS_TIMEOUT)
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn ensure_stays_up(name: &str, new: ProcessIdentity) -> Result<ProcessIdentity, Failure> {
    tokio::time::sleep(MIN_UPTIME).await;
    let shown = unit_properties(name, STATUS_TIMEOUT).await?;
    if main(&shown, STATUS_TIMEOUT).await? == Some(new) {
        return Ok(new);
    }
    let words = journal_tail(name, STATUS_TIMEOUT)
        .await
        .pop()
        .map(|line| format!(". Last log line: {line}"));
    let message = format!(
        "{name} exited right after it started{}{}",
        shown.not_running_suffix(),
        words.unwrap_or_default()
    );
    Err(Failure::new(ErrorKind::Tool, message))
}

/// The values of a flag in a command line or manifest. Comments are ignored, because they often hold a former value.
pub(super) fn flag_values<'t>(text: &'t str, name: &str) -> Vec<&'t str> {
    let is_end = |c: char| c.is_whitespace() || "\"';".contains(c);
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let words =
        lines.filter_map(|line| line.split(" #").next()).flat_map(|line| line.split(is_end));
    words.filter_map(|word| word.split_once(name)?.1.strip_prefix('=')).collect()
}

/// The last value of a flag, if it is an absolute path.
pub(super) fn flag_path(text: &str, name: &str) -> Option<PathBuf> {
    flag_values(text, name).pop().map(PathBuf::from).filter(|path| path.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_parses_from_command_and_manifest() {
        let read = |text: &str| flag_path(text, "--tls-cert-file");
        let file = Some(PathBuf::from("/etc/k/a.crt"));
        assert_eq!(read("argv[]=/bin/a --tls-cert-file=/etc/k/a.crt --x ; ignore_errors=no"), file);
        assert_eq!(read("    - --tls-cert-file=/etc/k/a.crt\n    - --v=2\n"), file);
        assert_eq!(read("    - \"--tls-cert-file=/etc/k/a.crt\"\n"), file);
        assert_eq!(read("--tls-cert-file=a.crt"), None, "it begins wherever the server runs");
        assert_eq!(read("--v=2"), None);
        for former in ["  # - --tls-cert-file=/old", "  - --v=2 # --tls-cert-file=/old"] {
            assert_eq!(read(&format!("{former}\n  - --tls-cert-file=/etc/k/a.crt")), file);
            assert_eq!(read(former), None);
        }
        assert_eq!(read("a --tls-cert-file=/old --tls-cert-file=/etc/k/a.crt"), file);
    }

    #[test]
    fn only_last_lines_are_kept() {
        let kept = last_lines("1\n2\n\n3\n4\n5\n6\n7\n\n");
        assert_eq!(kept, ["3", "4", "5", "6", "7"]);
        assert_eq!(last_lines(&"x".repeat(1000))[0].len(), 300);
    }
}
