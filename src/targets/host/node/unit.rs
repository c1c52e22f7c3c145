//! A unit of systemd whose service is no member of etcd.
//!
//! Only the main process counts. What a container runtime started stays in its group when it ends, and would
//! be taken for it.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::host::{
    process::{self, child::Bond, command::run, signal_that},
    service::{
        POLL, STATUS,
        systemd::{Shown, show, systemctl},
    },
    storage::files,
};
use quorate_domain::{
    base::time::format_duration,
    host::evidence::{Main, Off, ServiceObservation},
    inventory::{ArgsBy, Unit},
    rules::action::{ErrorKind, Failure},
};

/// How many of its last lines are read.
const LINES: usize = 5;
/// A process that was told to end and goes on is told once more after this: some API servers (Kubernetes 1.35
/// and 1.36) end at the second signal only while their etcd is away.
const TWICE: Duration = Duration::from_secs(20);
/// How long it may take until another process runs: by then systemd has killed the old one.
const ANEW: Duration = Duration::from_secs(100);
/// How long the new one must live to count: a kubelet reads its configuration first, and ends where that is
/// wrong.
const LIVES: Duration = Duration::from_secs(2);

/// A process and its start: together no other one's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::host) struct Identity {
    pub(in crate::host) pid: u32,
    pub(in crate::host) ticks: u64,
}

/// The unit of this name.
pub(in crate::host) async fn shown(name: &str, limit: Duration) -> Result<Shown, Failure> {
    show(&Unit { name: name.to_owned(), args: ArgsBy::DropIn }, limit).await
}

/// Its main process.
pub(in crate::host) async fn main(
    shown: &Shown,
    limit: Duration,
) -> Result<Option<Identity>, Failure> {
    let pid = shown.get("MainPID").parse().ok().filter(|pid| *pid != 0);
    let Some(pid) = pid else { return Ok(None) };
    let at = Path::new("/proc").join(shown.get("MainPID"));
    let ticks =
        files::looked(
            &at,
            limit,
            move |_| Ok(process::read(pid).and_then(|_| process::ticks(pid))),
        );
    Ok(ticks.await?.map(|ticks| Identity { pid, ticks }))
}

/// What a person did to keep it down.
pub(in crate::host) fn off(shown: &Shown) -> Option<Off> {
    if shown.is_masked() {
        Some(Off::Masked)
    } else {
        (shown.get("UnitFileState") == "disabled").then_some(Off::Disabled)
    }
}

/// How it stands, and the command line by which it is started.
pub(super) async fn look(
    name: &str,
    limit: Duration,
) -> Result<(ServiceObservation, String), Failure> {
    let shown = shown(name, limit).await?;
    let main = main(&shown, limit).await?;
    let process = main.map(|main| Main { pid: main.pid, began: began(main.pid) });
    let rests = matches!(shown.get("ActiveState"), "active" | "inactive" | "failed");
    let seen = ServiceObservation {
        process,
        changes: !rests,
        hangs: false,
        is_pod: false,
        off: off(&shown),
        restarts: shown.get("NRestarts").parse().unwrap_or_default(),
        said: said(name, limit).await,
        answer: None,
    };
    Ok((seen, shown.get("ExecStart").to_owned()))
}

pub(super) fn began(pid: u32) -> Option<quorate_domain::base::time::Time> {
    process::read(pid)?.started_at
}

/// Its last words; none where the journal cannot be read.
async fn said(name: &str, limit: Duration) -> Vec<String> {
    let lines = format!("--lines={LINES}");
    // by `--unit` what systemd says of it would come last, and that its process ended is known
    let unit = format!("_SYSTEMD_UNIT={name}");
    let argv = ["journalctl", &unit, &lines, "--output=cat", "--no-pager", "--quiet"];
    let ran = run(&argv.map(str::to_owned), Bond::Read, limit).await;
    ran.map(|ran| last_lines(&ran.stdout)).unwrap_or_default()
}

/// The last lines of a text, each as far as a person reads.
pub(super) fn last_lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let mut lines: Vec<String> = lines.map(|line| line.chars().take(300).collect()).collect();
    lines.drain(..lines.len().saturating_sub(LINES));
    lines
}

/// Has it started anew; its new process.
pub(in crate::host) async fn restart(
    name: &str,
    old: Option<Identity>,
) -> Result<Identity, Failure> {
    // one that failed often is not started any more; one that never did is none of its business
    systemctl(&["reset-failed", "--", name], STATUS).await.ok();
    systemctl(&["restart", "--no-block", "--", name], STATUS).await?;
    let began = Instant::now();
    let mut was_told = false;
    loop {
        let shown = shown(name, STATUS).await?;
        let now = main(&shown, STATUS).await?;
        if let Some(new) = now.filter(|now| Some(*now) != old) {
            return lives(name, new).await;
        }
        let rests = matches!(shown.get("ActiveState"), "inactive" | "failed") && !shown.has_job();
        if rests {
            let message = format!("{name} was started but is not running{}", shown.why());
            return Err(Failure::new(ErrorKind::Tool, message));
        }
        if let Some(old) = old.filter(|_| !was_told && began.elapsed() >= TWICE) {
            signal_that(old.pid, Some(old.ticks), Signal::TERM)?;
            was_told = true;
        }
        if began.elapsed() >= ANEW {
            let message = format!(
                "{name} has no new process {} after the restart was requested. Run `systemctl status {name}` to see \
                 what it is waiting for",
                format_duration(ANEW)
            );
            return Err(Failure::new(ErrorKind::Timeout, message));
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn lives(name: &str, new: Identity) -> Result<Identity, Failure> {
    tokio::time::sleep(LIVES).await;
    let shown = shown(name, STATUS).await?;
    if main(&shown, STATUS).await? == Some(new) {
        return Ok(new);
    }
    let words = said(name, STATUS).await.pop().map(|line| format!(". Last log line: {line}"));
    let message =
        format!("{name} exited right after it started{}{}", shown.why(), words.unwrap_or_default());
    Err(Failure::new(ErrorKind::Tool, message))
}

/// The values of a flag in a command line or a manifest. Whoever changes one often keeps the former in a comment.
pub(super) fn values<'t>(text: &'t str, name: &str) -> Vec<&'t str> {
    let is_end = |c: char| c.is_whitespace() || "\"';".contains(c);
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let words =
        lines.filter_map(|line| line.split(" #").next()).flat_map(|line| line.split(is_end));
    words.filter_map(|word| word.split_once(name)?.1.strip_prefix('=')).collect()
}

/// That of one that names a file; the last one counts.
pub(super) fn flag(text: &str, name: &str) -> Option<PathBuf> {
    values(text, name).pop().map(PathBuf::from).filter(|path| path.is_absolute())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_is_read_from_a_command_line_and_from_a_manifest() {
        let read = |text: &str| flag(text, "--tls-cert-file");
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
    fn of_many_words_the_last_are_kept() {
        let kept = last_lines("1\n2\n\n3\n4\n5\n6\n7\n\n");
        assert_eq!(kept, ["3", "4", "5", "6", "7"]);
        assert_eq!(last_lines(&"x".repeat(1000))[0].len(), 300);
    }
}
