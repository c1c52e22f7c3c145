//! Units whose process runs, as systemd showed them last: a look at a host then starts no program.
//!
//! Only that a process runs is ever taken from here, and the kernel is asked each time whether it is still the
//! same one, in the same unit. That none runs is always systemd's own word, and so is all that an action reads.

use std::{
    collections::BTreeMap,
    fs,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use super::shown::Shown;
use crate::host::{process, storage::files::looked};
use quorate_domain::{inventory::Unit, rules::action::Failure};

/// After this systemd is asked in any case.
const GOOD_FOR: Duration = Duration::from_mins(1);

/// Each reload makes the folders of its generators anew in there.
const SYSTEMD: &str = "/run/systemd";

#[derive(Clone, Debug)]
struct Kept {
    shown: Shown,
    at: Instant,
    reloaded: SystemTime,
    /// When its main process started: pids are used again.
    ticks: u64,
}

fn kept() -> MutexGuard<'static, BTreeMap<String, Kept>> {
    static KEPT: Mutex<BTreeMap<String, Kept>> = Mutex::new(BTreeMap::new());
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    kept.retain(|_, kept| kept.at.elapsed() < GOOD_FOR);
    kept
}

/// What was kept of a unit, or else what is needed to keep the next answer.
pub(super) enum Last {
    /// Its main process is the same, and nothing was loaded anew.
    Holds(Shown),
    /// When systemd last loaded its units. Read before it is asked: a reload between the two is seen the next time.
    Outdated(Option<SystemTime>),
}

pub(super) async fn last(unit: &Unit, limit: Duration) -> Result<Last, Failure> {
    let last = kept().get(&unit.name).cloned();
    looked(SYSTEMD.as_ref(), limit, move |_| {
        let reloaded = fs::metadata(SYSTEMD).and_then(|found| found.modified()).ok();
        let holds =
            |last: &Kept| reloaded == Some(last.reloaded) && ticks(&last.shown) == Some(last.ticks);
        Ok(last.filter(holds).map_or(Last::Outdated(reloaded), |last| Last::Holds(last.shown)))
    })
    .await
}

/// Keeps what systemd has just said, if its main process runs.
pub(super) async fn keep(unit: &Unit, shown: Shown, reloaded: SystemTime, limit: Duration) {
    let at = Instant::now();
    let made = move |_: &_| Ok(ticks(&shown).map(|ticks| Kept { shown, at, reloaded, ticks }));
    if let Ok(Some(made)) = looked(SYSTEMD.as_ref(), limit, made).await {
        kept().insert(unit.name.clone(), made);
    }
}

/// When its main process started, if that stands in the unit's cgroup now. One that has ended stands in none.
fn ticks(shown: &Shown) -> Option<u64> {
    let pid = shown.pid("MainPID")?;
    shown.pids().ok()?.contains(&pid).then(|| process::ticks(pid))?
}
