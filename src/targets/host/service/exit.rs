//! Finds out how a member's last process ended: from its supervisor, or else from its WAL directory.
//!
//! A running etcd keeps the next WAL file ready as `0.tmp` or `1.tmp`, and removes it when it shuts down. This module
//! compares change times, which no copy preserves, so restored data never looks like a crash or a reboot.

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use super::platform_of;
use crate::{
    clock::now,
    host::{process, storage::files},
};
use quorate_domain::{
    base::time::Time, etcd::probe::exit::MemberExit, inventory::Member, rules::action::Failure,
};

/// How long after removing its spare file etcd may still write to its WAL while it shuts down.
const FINAL_WRITE_DELAY: Duration = Duration::from_secs(1);

/// How the last process of a member that is down has ended. `None` if that is unknown.
pub(in crate::host) async fn last_exit(
    member: &Member,
    wal: PathBuf,
    limit: Duration,
) -> Result<Option<MemberExit>, Failure> {
    if let Some(recorded) = platform_of(&member.service).recorded_exit(limit).await? {
        return Ok(Some(recorded));
    }
    files::blocking_read_with_timeout(&wal.clone(), limit, move |_| {
        Ok(WalChangeTimes::read(&wal)?.exit(boot_time()))
    })
    .await
}

/// When the first process started, which also covers a host that is a container.
fn boot_time() -> Option<Time> {
    Some(now().before(process::age(1)?))
}

/// When a WAL directory and its files last changed.
struct WalChangeTimes {
    directory: Time,
    /// The newest `.wal` file.
    log: Option<Time>,
    /// The newest `.tmp` file.
    spare: Option<Time>,
}

impl WalChangeTimes {
    fn read(dir: &Path) -> Result<Self, Failure> {
        let entries = files::sorted_dir_entries(dir)?;
        let newest = |extension: &str| {
            let such = entries.iter().filter(|it| it.extension().is_some_and(|e| e == extension));
            such.map(|path| change_time(path))
                .try_fold(None, |all: Option<Time>, time| time.map(|time| all.max(Some(time))))
        };
        Ok(Self { directory: change_time(dir)?, log: newest("wal")?, spare: newest("tmp")? })
    }

    fn exit(&self, booted_at: Option<Time>) -> Option<MemberExit> {
        let log = self.log?;
        if booted_at.is_some_and(|at| log.max(self.directory) < at) {
            return Some(MemberExit::Rebooted);
        }
        let Some(opened_at) = self.spare else { return Some(MemberExit::Stopped) };
        // The spare file may be from an earlier crash, if the last change was the removal of the other one.
        let may_be_stale =
            self.directory > opened_at && log < self.directory.after(FINAL_WRITE_DELAY);
        (!may_be_stale).then_some(MemberExit::Unclosed { opened_at })
    }
}

fn change_time(path: &Path) -> Result<Time, Failure> {
    let meta = fs::metadata(path).map_err(|error| files::io_failure("stat of", path, &error))?;
    Ok(Time(meta.ctime() * 1000 + meta.ctime_nsec() / 1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wal_directory_shows_the_exit() {
        let unclosed = |at| Some(MemberExit::Unclosed { opened_at: Time(at) });
        for (case, directory, log, spare, expected) in [
            ("killed", 20_000, 90_000, Some(20_000), unclosed(20_000)),
            ("killed after old files were purged", 50_000, 90_000, Some(20_000), unclosed(20_000)),
            ("stopped", 90_000, 90_005, None, Some(MemberExit::Stopped)),
            ("stopped, with the file of an earlier crash", 90_000, 90_005, Some(5_000), None),
            ("power loss", 1_000, 9_000, Some(1_000), Some(MemberExit::Rebooted)),
            ("shut down with its host", 9_000, 9_000, None, Some(MemberExit::Rebooted)),
            ("moved into place since the boot", 90_000, 9_000, Some(1_000), None),
        ] {
            let (directory, log, spare) = (Time(directory), Some(Time(log)), spare.map(Time));
            let times = WalChangeTimes { directory, log, spare };
            assert_eq!(times.exit(Some(Time(10_000))), expected, "{case}");
        }
    }
}
