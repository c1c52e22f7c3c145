//! Starts a child process that is always reaped, ends when nobody waits for it, and stays bound to quorate.
//!
//! A child left by a killed quorate must not run beside the resumed run, so `supervisor` is started in its place. With
//! [`Bond::Ours`] the child dies with quorate. With [`Bond::Command`] it finishes, because a half-started service is
//! worse, and the supervisor holds the lock until then. The effect's lock is the child's standard input, so it is held
//! exactly as long as the child lives.
//!
//! The kernel ends a bound child when the *thread* that started it ends. Each child therefore has its own thread, which
//! starts, awaits and reaps it.

use std::{
    fs::File,
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{ChildStderr, ChildStdout, Command, ExitStatus, Stdio},
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid,
};
use tokio::sync::oneshot;

use crate::dispatch::deadline::{UnderWay, held, under_way};

/// The program that is started in a bound child's place.
static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// From now on bound children are started by this program's verb `child`. Without it they are
/// started as they are, and what ends us by force leaves them running.
pub fn bind_children_by(program: PathBuf) {
    // The first one stays: the children that are there were bound by it.
    drop(PROGRAM.set(program));
}

/// The program that binds children, where there is one.
pub(crate) fn bound_by() -> Option<&'static Path> {
    PROGRAM.get().map(PathBuf::as_path)
}

/// How a child is bound to us. All are ended when nobody waits for them any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bond {
    /// It changes nothing. Cut off, its process group ends with it.
    Read,
    /// A [`Bond::Command`], as the process that stays with it starts it.
    Kept,
    /// It ends with us.
    Ours,
    /// It ends with us. Cut off, it ends with all that it started, wherever that went; after its own end only
    /// its process group does, for a daemon that it started as an init script does has left that.
    Script,
    /// It goes on to its end without us, for as long as it may take.
    Command,
}

/// What is started.
pub(crate) struct Start {
    pub(crate) argv: Vec<String>,
    pub(crate) bond: Bond,
    /// How long a command may take without us.
    pub(crate) limit: Duration,
    /// Where its output and its errors go; to pipes where there are none.
    pub(crate) logs: Option<[File; 2]>,
    /// What it holds while it lives; the lock of the effect where there is none.
    pub(crate) lock: Option<File>,
    /// Whether it gets nothing of our own environment.
    pub(crate) bare: bool,
    /// Where it runs; where we do, where there is none.
    pub(crate) dir: Option<PathBuf>,
    /// Whether it has a network of its own, in which there is nobody: for [`Bond::Ours`], and only
    /// where that can be (`host::alone`).
    pub(crate) alone: bool,
}

/// A child that runs.
pub(crate) struct Child {
    process: Arc<Process>,
    ended: oneshot::Receiver<io::Result<ExitStatus>>,
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    /// Whether it is ended together with this value.
    owned: bool,
}

/// What the thread of a child and its owner share.
struct Process {
    pid: Pid,
    bond: Bond,
    state: Mutex<State>,
}

struct State {
    /// From here on the pid may be another's.
    reaped: bool,
    under_way: Option<UnderWay>,
}

impl Process {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends it: our own tools with what they started; of a service's command never what it started.
    fn end(&self) {
        if self.state().reaped {
            return;
        }
        // One that just ended is what was wanted; whoever waits sees whether it has.
        match self.bond {
            Bond::Script if is_bound() => kill_process(self.pid, super::supervisor::END),
            Bond::Ours | Bond::Script | Bond::Read => kill_process_group(self.pid, Signal::KILL),
            Bond::Command if is_bound() => kill_process(self.pid, Signal::TERM),
            Bond::Command | Bond::Kept => kill_process(self.pid, Signal::KILL),
        }
        .ok();
    }
}

fn is_bound() -> bool {
    PROGRAM.get().is_some()
}

impl Child {
    /// Starts it. The error is about its program.
    pub(crate) async fn start(mut start: Start) -> io::Result<Self> {
        start.lock = start.lock.or_else(held); // its own thread is in no effect
        let guard = under_way(start.argv.first().map_or("", String::as_str));
        let (started, starts) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        std::thread::Builder::new().name("child".into()).spawn(move || {
            let bond = start.bond;
            let mut child = match command(start).spawn() {
                Ok(child) => child,
                Err(error) => {
                    drop(started.send(Err(error)));
                    return;
                }
            };
            let Some(pid) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) else { return };
            let state = Mutex::new(State { reaped: false, under_way: guard });
            let process = Arc::new(Process { pid, bond, state });
            let pipes = (child.stdout.take(), child.stderr.take());
            if started.send(Ok((process.clone(), pipes))).is_err() {
                process.end(); // nobody waits for it any more
            }
            // It is waited for without being reaped: until then its pid is no other's.
            let waited = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            while matches!(waitid(WaitId::Pid(pid), waited), Err(rustix::io::Errno::INTR)) {}
            if bond == Bond::Script {
                // what it left behind; until it is reaped its group's number is no other's
                kill_process_group(pid, Signal::KILL).ok();
            }
            let mut state = process.state();
            drop(end.send(child.wait()));
            state.reaped = true;
            state.under_way = None;
        })?;
        let started =
            starts.await.unwrap_or_else(|_| Err(io::Error::other("the child process has no pid")));
        let (process, (stdout, stderr)) = started?;
        Ok(Self { process, ended, stdout, stderr, owned: true })
    }

    /// Its output, once.
    pub(crate) fn outputs(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.stdout.take(), self.stderr.take())
    }

    /// Waits for its end.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        (&mut self.ended)
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the child process has no exit status")))
    }

    /// Whether it has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.process.state().reaped
    }

    /// Leaves it running when the effect is over: it is bound to our process alone from now on.
    pub(crate) fn leave(mut self) {
        self.owned = false;
        self.process.state().under_way = None;
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if self.owned {
            self.process.end();
        }
    }
}

fn command(start: Start) -> Command {
    let Start { argv, bond, limit, logs, lock, bare, dir, alone } = start;
    let own = std::process::id().to_string();
    let prefix: Vec<String> = match (bond, PROGRAM.get()) {
        (Bond::Ours, Some(_)) => {
            let alone = alone.then(|| "--alone".into());
            ["child".into(), "--end-with".into(), own].into_iter().chain(alone).collect()
        }
        (Bond::Script, Some(_)) => {
            ["child".into(), "--end-with".into(), own, "--all".into()].into()
        }
        (Bond::Command, Some(_)) => {
            vec!["child".into(), "--for".into(), limit.as_secs().to_string()]
        }
        (Bond::Read | Bond::Kept, _) | (_, None) => Vec::new(),
    };
    let bound_by = PROGRAM.get().filter(|_| !prefix.is_empty());
    let mut command = match (bound_by, argv.first()) {
        (Some(program), _) => Command::new(program),
        (None, program) => Command::new(program.map_or("", String::as_str)),
    };
    if bound_by.is_some() {
        command.arg0("quorate").args(prefix).arg("--").args(argv);
    } else {
        command.args(argv.iter().skip(1));
    }
    if bare {
        command.env_clear();
    }
    if let Some(dir) = dir {
        command.current_dir(dir);
    }
    // Started as it is it may leave a daemon behind, which would hold the lock for ever.
    let holds = bond != Bond::Command || is_bound();
    let lock = lock.filter(|_| holds && !matches!(bond, Bond::Read | Bond::Kept));
    command.stdin(lock.map_or_else(Stdio::null, Stdio::from));
    match logs {
        Some([output, errors]) => command.stdout(output).stderr(errors),
        None => command.stdout(Stdio::piped()).stderr(Stdio::piped()),
    };
    // Of its own group: a Ctrl-C meant for us must not reach a member that it starts.
    command.process_group(0);
    command
}

#[cfg(test)]
mod tests;
