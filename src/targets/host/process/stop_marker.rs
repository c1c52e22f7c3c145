//! Records which processes were told to stop, so that one that is still exiting is not taken for a running member.
//!
//! Pids are reused, so each is stored with its start time.

use std::{fs, io::ErrorKind::NotFound};

use crate::host::{
    process,
    storage::{
        files::{self, blocking, failure},
        paths::Paths,
    },
};
use quorate_domain::rules::action::Failure;

/// Notes them. One that has ended meanwhile is no matter.
pub(in crate::host) async fn record(places: &Paths, pids: Vec<u32>) -> Result<(), Failure> {
    let [usual, other] = places.told();
    blocking(move |_| {
        let lines: Vec<String> = pids.into_iter().filter_map(line).collect();
        if lines.is_empty() {
            return Ok(());
        }
        let text = lines.join("\n") + "\n";
        // a disk that is full of backups must not keep a member from being restarted
        files::write_atomic(&usual, &text)
            .or_else(|failure| files::write_atomic(&other, &text).or(Err(failure)))
    })
    .await
}

/// A process as it is noted, while there is one of this pid.
fn line(pid: u32) -> Option<String> {
    process::ticks(pid).map(|ticks| format!("{pid} {ticks}"))
}

/// Takes the note back: nothing was told.
pub(in crate::host) async fn forget(places: &Paths) -> Result<(), Failure> {
    let [usual, other] = places.told();
    blocking(move |_| {
        let was_elsewhere = files::remove_own(&other) == Ok(true);
        files::remove_own(&usual)
            .map(drop)
            .or_else(|failure| was_elsewhere.then_some(()).ok_or(failure))
    })
    .await
}

/// Whether the process of this pid was told to end.
pub(in crate::host) async fn is_told(places: &Paths, pid: u32) -> Result<bool, Failure> {
    let [usual, other] = places.told();
    let has =
        move |noted: String| line(pid).is_some_and(|line| noted.lines().any(|one| one == line));
    blocking(move |_| {
        if fs::read_to_string(other).is_ok_and(has) {
            return Ok(true);
        }
        match fs::read_to_string(&usual) {
            Ok(noted) => Ok(has(noted)),
            Err(error) if error.kind() == NotFound => Ok(false),
            Err(error) => Err(failure("reading", &usual, &error)),
        }
    })
    .await
}
