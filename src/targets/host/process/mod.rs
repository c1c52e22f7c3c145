//! Finds processes in `/proc`. The submodules start and supervise child processes.
//!
//! A zombie does not count, because it holds no files or ports. A process with a thread still waiting for a disk does
//! count, because its last write may yet land. Pids are reused, so a signal goes only to a process just identified by
//! its arguments or start time.

pub(crate) mod child;
pub(crate) mod command;
mod descendants;
pub(crate) mod member_flags;
pub(crate) mod netns;
mod refusal;
pub(super) mod stop_marker;
pub mod supervisor;

use std::{
    fmt, fs,
    future::Future,
    sync::OnceLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal},
};
use tokio::time::Instant;

use super::storage::files::run_blocking;
use quorate_domain::{
    base::time::{Time, format_duration},
    etcd::probe::evidence::Process,
    rules::action::{ErrorKind, Failure},
};

/// Clock ticks per second in /proc: fixed at 100 for user space on every Linux architecture.
const TICKS_PER_SECOND: u64 = 100;

/// How long a thread must be blocked in one disk operation to count as hung.
const DISK_HANG_THRESHOLD: Duration = Duration::from_secs(3);

/// What /proc shows of a pid.
pub(crate) enum PidState {
    /// A running process.
    Runs(Process),
    /// A zombie, which is known to have exited.
    Ended,
    /// No entry: the process has exited or is hidden from quorate.
    Nothing,
}

/// The running process with this pid; `None` if there is none or it is a zombie.
pub(crate) fn read(pid: u32) -> Option<Process> {
    match pid_state(pid) {
        PidState::Runs(process) => Some(process),
        PidState::Ended | PidState::Nothing => None,
    }
}

/// What /proc shows of a pid.
pub(crate) fn pid_state(pid: u32) -> PidState {
    match state_and_start_ticks(pid) {
        None => PidState::Nothing,
        Some((state, _)) if is_exited_state(&state) && !has_live_thread(pid) => PidState::Ended,
        Some((_, ticks)) => PidState::Runs(Process {
            pid,
            started_at: ticks.and_then(ticks_to_wall_time),
            argv: argv(pid),
            is_not_accepting_connections: false,
            forces: None,
            clients: Vec::new(),
        }),
    }
}

fn is_exited_state(state: &str) -> bool {
    matches!(state, "Z" | "X" | "x")
}

/// Whether the process has a thread that has not exited.
fn has_live_thread(pid: u32) -> bool {
    threads(pid).any(|thread| thread.is_alive())
}

/// A thread at one moment.
struct ThreadSample {
    id: String,
    state: String,
    /// The count of voluntary context switches. An unchanged count means that the thread made no progress.
    switches: String,
}

impl ThreadSample {
    /// Parses the thread's `status` file in `/proc`.
    fn parse(id: String, status: &str) -> Self {
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap_or_default().trim().to_owned()
        };
        Self { id, state: field("State:"), switches: field("voluntary_ctxt_switches:") }
    }

    fn is_alive(&self) -> bool {
        self.state.get(..1).is_some_and(|state| !is_exited_state(state))
    }
}

fn threads(pid: u32) -> impl Iterator<Item = ThreadSample> {
    let entries = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        Some(ThreadSample::parse(entry.file_name().to_string_lossy().into_owned(), &status))
    })
}

/// The reason why a process is hung.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum HangCause {
    /// The process is suspended by a signal or a debugger.
    Signal,
    /// A thread is stuck in uninterruptible disk I/O.
    Disk,
}

impl HangCause {
    /// The value of the `hangs_on` output.
    pub(crate) fn label(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for HangCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signal => f.write_str("the process is suspended by SIGSTOP or a debugger"),
            Self::Disk => {
                write!(
                    f,
                    "a thread has been blocked on disk I/O for {}",
                    format_duration(DISK_HANG_THRESHOLD)
                )
            }
        }
    }
}

/// Why a process is hung, if it is. Check this before sending a signal, because a signal to a hung process stays
/// pending and cannot be cancelled.
pub(crate) async fn detect_hang(pid: u32) -> Option<HangCause> {
    detect_hang_with(|| async move {
        run_blocking(move |_| Ok(threads(pid).collect())).await.unwrap_or_default()
    })
    .await
}

/// Whether the process's cgroup is frozen, as by `systemctl freeze`. Its threads then appear to be sleeping.
pub(crate) async fn is_frozen(pid: u32) -> bool {
    let read = move || {
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
        let group = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
        let events = |tree| fs::read_to_string(format!("{tree}{group}/cgroup.events")).ok();
        ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].into_iter().find_map(events)
    };
    let events = run_blocking(move |_| Ok(read())).await.ok().flatten();
    events.is_some_and(|events| events.contains("frozen 1"))
}

async fn detect_hang_with<T: Future<Output = Vec<ThreadSample>>>(
    look: impl Fn() -> T,
) -> Option<HangCause> {
    let all = look().await;
    if all.iter().any(|thread| thread.state.to_lowercase().starts_with('t')) {
        return Some(HangCause::Signal);
    }
    let mut stuck = disk_blocked_threads(all);
    let began = Instant::now();
    while !stuck.is_empty() {
        if began.elapsed() >= DISK_HANG_THRESHOLD {
            return Some(HangCause::Disk);
        }
        tokio::time::sleep(DISK_HANG_THRESHOLD / 20).await;
        let now = disk_blocked_threads(look().await);
        stuck.retain(|thread| now.contains(thread));
    }
    None
}

/// The threads that are blocked on disk I/O, each with its context switch count.
fn disk_blocked_threads(all: impl IntoIterator<Item = ThreadSample>) -> Vec<(String, String)> {
    let waiting = all.into_iter().filter(|thread| thread.state.starts_with('D'));
    waiting.map(|thread| (thread.id, thread.switches)).collect()
}

/// A process's start time in clock ticks since boot. Together with the pid, it identifies the process uniquely.
pub(crate) fn start_ticks(pid: u32) -> Option<u64> {
    state_and_start_ticks(pid)?.1
}

/// For how long a process has run.
pub(super) fn age(pid: u32) -> Option<Duration> {
    Some(
        uptime()?
            .saturating_sub(Duration::from_millis(start_ticks(pid)? * 1000 / TICKS_PER_SECOND)),
    )
}

/// The pid of a process's parent.
pub(super) fn parent_pid(pid: u32) -> Option<i32> {
    stat_fields(pid)?.get(1)?.parse().ok()
}

/// The state of a process, and when it started.
fn state_and_start_ticks(pid: u32) -> Option<(String, Option<u64>)> {
    let fields = stat_fields(pid)?;
    let state = fields.first().cloned().unwrap_or_default();
    Some((state, fields.get(19).and_then(|ticks| ticks.parse().ok())))
}

/// The fields of `/proc/<pid>/stat`, starting with the state.
fn stat_fields(pid: u32) -> Option<Vec<String>> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may itself hold blanks and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    Some(fields.split_whitespace().map(str::to_owned).collect())
}

fn argv(pid: u32) -> Vec<String> {
    let raw = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words = raw.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words.map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

/// Converts a start time in ticks since boot to wall-clock time. The boot time is measured once, because `/proc/uptime`
/// has only hundredths of a second and a start time must not vary between probes.
fn ticks_to_wall_time(ticks: u64) -> Option<Time> {
    static BOOT_TIME: OnceLock<Option<Time>> = OnceLock::new();
    let boot = (*BOOT_TIME.get_or_init(boot_time))?;
    Some(boot.after(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND)))
}

fn uptime() -> Option<Duration> {
    let uptime = fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(uptime.split_whitespace().next()?.parse().ok()?).ok()
}

fn boot_time() -> Option<Time> {
    let at = SystemTime::now().checked_sub(uptime()?)?;
    i64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok().map(Time)
}

/// The processes that have exactly this argument.
pub(crate) fn find_by_argument(argument: &str) -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| argv(*pid).iter().any(|word| word == argument)).filter_map(read).collect()
}

/// The processes whose program has this file name, oldest first.
pub(crate) fn find_by_program(name: &str) -> Vec<Process> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_it = |pid: &u32| {
        let program = argv(*pid).into_iter().next();
        program.is_some_and(|program| program.rsplit('/').next() == Some(name))
    };
    let mut found: Vec<Process> = pids.filter(is_it).filter_map(read).collect();
    found.sort_by_key(|process| (process.started_at, process.pid));
    found
}

/// Signals the process with this pid and start time, and never a later one that reuses the pid.
pub(crate) fn signal_exact_process(
    pid: u32,
    ticks: Option<u64>,
    with: Signal,
) -> Result<(), Failure> {
    let number = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let held = number.map(|pid| pidfd_open(pid, PidfdFlags::empty()));
    if ticks.is_none() || start_ticks(pid) != ticks {
        return Ok(()); // the process has exited
    }
    match held {
        Some(Ok(process)) => check_signal_result(pid, pidfd_send_signal(process, with)),
        Some(Err(Errno::NOSYS)) => signal(pid, with), // before Linux 5.3
        Some(Err(_)) | None => Ok(()),
    }
}

/// Sends a signal.
pub(crate) fn signal(pid: u32, signal: Signal) -> Result<(), Failure> {
    let Some(target) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
        return Err(Failure::new(ErrorKind::Invalid, format!("{pid} is not a pid")));
    };
    check_signal_result(pid, kill_process(target, signal))
}

fn check_signal_result(pid: u32, result: rustix::io::Result<()>) -> Result<(), Failure> {
    match result {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(Failure::new(
            ErrorKind::Denied,
            format!("cannot send a signal to process {pid}: {error}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now_ms() -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        i64::try_from(now.as_millis()).unwrap()
    }

    #[test]
    fn process_has_start_time_and_arguments() {
        // Allow two seconds either way, because the start time is derived from the boot time, which is imprecise.
        let before = now_ms() - 2000;
        let mut child = std::process::Command::new("sleep").arg("1001").spawn().unwrap();
        let after = now_ms() + 2000;
        // For a moment after its start the kernel shows no arguments.
        let deadline = Instant::now() + Duration::from_secs(10);
        let found = loop {
            let mut all = find_by_argument("1001").into_iter();
            if let Some(found) = all.find(|found| found.pid == child.id()) {
                break found;
            }
            assert!(Instant::now() < deadline);
        };
        child.kill().unwrap();
        child.wait().unwrap();
        assert!((before..=after).contains(&found.started_at.unwrap().0), "{found:?}");
        assert_eq!(found.argv, ["sleep", "1001"]);
    }

    #[tokio::test]
    async fn suspended_process_counts_as_hung() {
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        let pid = child.id();
        assert_eq!(detect_hang(pid).await, None);
        signal(pid, Signal::STOP).unwrap();
        let deadline = Instant::now() + Duration::from_secs(10);
        while detect_hang(pid).await.is_none() {
            assert!(Instant::now() < deadline);
        }
        signal(pid, Signal::CONT).unwrap();
        while detect_hang(pid).await.is_some() {
            assert!(Instant::now() < deadline);
        }
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Runs the hang detection on a fake thread. `looks` gives its state and context switch count for each poll.
    async fn detect_hang_on_fake_thread(
        looks: impl Fn(u32) -> (&'static str, u32),
    ) -> Option<HangCause> {
        let seen = std::cell::Cell::new(0);
        detect_hang_with(async || {
            let (state, switches) = looks(seen.replace(seen.get() + 1));
            let status = format!(
                "Name:\tetcd\nState:\t{state}\nTgid:\t7\nvoluntary_ctxt_switches:\t{switches}\n\
                 nonvoluntary_ctxt_switches:\t{}\n",
                seen.get()
            );
            vec![
                ThreadSample::parse("7".into(), "State:\tS (sleeping)\n"),
                ThreadSample::parse("9".into(), &status),
            ]
        })
        .await
    }

    /// Covers requirements E3, E12 (tests/README.md).
    #[tokio::test(start_paused = true)]
    async fn long_disk_wait_counts_as_hung() {
        let frozen = detect_hang_on_fake_thread(|_| ("D (disk sleep)", 41)).await;
        assert_eq!(frozen, Some(HangCause::Disk));
        assert!(HangCause::Disk.to_string().contains("blocked on disk I/O for 3s"));
        assert_eq!(
            detect_hang_on_fake_thread(|look| ("D (disk sleep)", look)).await,
            None,
            "a busy disk"
        );
        let thawed = |look| (if look < 5 { "D (disk sleep)" } else { "S (sleeping)" }, 41);
        assert_eq!(detect_hang_on_fake_thread(thawed).await, None);
        assert_eq!(
            detect_hang_on_fake_thread(|_| ("t (tracing stop)", 1)).await,
            Some(HangCause::Signal)
        );
    }

    /// A thread that is waiting for a disk must count as alive. A process that is killed during a disk stall shows as a
    /// zombie, but that thread's write may still land. Covers requirement E3 (tests/README.md).
    #[test]
    fn thread_in_disk_wait_is_alive() {
        let is_left =
            |state: &str| ThreadSample::parse("9".into(), &format!("State:\t{state}\n")).is_alive();
        assert!(is_left("D (disk sleep)"));
        assert!(!is_left("Z (zombie)") && !is_left("X (dead)"));
    }

    #[test]
    fn exited_process_is_not_found() {
        let mut child = std::process::Command::new("true").spawn().unwrap();
        let pid = child.id();
        // The child is not reaped yet, so it becomes a zombie.
        let deadline = Instant::now() + Duration::from_secs(10);
        while read(pid).is_some() {
            assert!(Instant::now() < deadline);
            std::thread::yield_now();
        }
        child.wait().unwrap();
        assert!(read(pid).is_none());
    }
}
