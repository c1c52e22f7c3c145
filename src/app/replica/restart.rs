//! Restarts the program in place. A supervisor would add its backoff to every database outage.

use std::{env, fs, os::unix::process::CommandExt as _, process::Command, thread};

use rustix::process::{Pid, WaitOptions, waitpid};

/// Returns only if the program cannot be started.
pub(super) fn as_standby() -> anyhow::Error {
    let error = match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    anyhow::Error::new(error).context("cannot restart as a standby")
}

/// A restart closes the pipes to the agents. Their commands then exit, and would remain as zombies.
pub(super) fn reap_inherited_children() {
    let own = std::process::id().to_string();
    let child = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        (stat.rsplit_once(')')?.1.split_whitespace().nth(1)? == own).then_some(pid)
    };
    let children: Vec<_> =
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect();
    thread::spawn(move || {
        for child in children {
            waitpid(Some(child), WaitOptions::empty()).ok();
        }
    });
}
