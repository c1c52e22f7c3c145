//! Decides which backups may be deleted. One rule serves the members' hosts, the server's disk and the bucket.
//!
//! | Backups | Deleted |
//! |---|---|
//! | The newest, and the last of each history that may still be needed | Never |
//! | The newest `keep`, and one for each interval of the period that `keep` scheduled backups cover | Beyond `max_age`, or for disk space |
//! | With tiers instead: the first of each recent hour, day, week or month, and as many of the newest as the finest tier has | Likewise |
//! | All others | After the next backup |

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

pub use self::tiers::KeepTiers;
use crate::base::{id::RunId, time::Time};

#[cfg(test)]
mod tests;
mod tiers;

/// A backup in one place, such as a member's host or a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    /// The run that took it. Run IDs sort by time.
    pub run: RunId,
    /// The space that deleting it frees.
    pub bytes: u64,
    /// What is known of its contents.
    pub state: BackupState,
}

/// What is known of a backup's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// It has its snapshot and its metadata.
    Intact {
        /// When it was taken.
        at: Time,
        /// The revision of its snapshot.
        revision: i64,
    },
    /// It cannot be restored.
    Damaged,
    /// Its metadata could not be read, so it may be intact.
    Unreadable {
        /// Whether a later read is likely to work.
        is_transient: bool,
    },
}

impl StoredBackup {
    fn intact(&self) -> Option<IntactBackup> {
        let BackupState::Intact { at, revision } = self.state else { return None };
        Some(IntactBackup { run: self.run, at, revision })
    }
}

#[derive(Clone, Copy)]
struct IntactBackup {
    run: RunId,
    at: Time,
    revision: i64,
}

/// When a run started. Its ID is a version 7 UUID, whose first 48 bits are that time.
pub fn run_start(run: RunId) -> Time {
    Time(i64::try_from(run.0.as_u128() >> 80).unwrap_or(i64::MAX))
}

/// Why a backup is never deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PinReason {
    /// It is the newest.
    Newest,
    /// A roll-back kept it.
    ReplacedState,
    /// It is the last one before a rebuild or restore.
    BeforeRebuild,
    /// It is the last one of a history that may have ended.
    EndOfHistory,
    /// The revision falls at it, as when a cluster restarts empty.
    RevisionDrop,
    /// It or its neighbour cannot be read.
    Unreadable,
}

impl PinReason {
    /// The reason in a few words.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Newest => "the newest",
            Self::ReplacedState => "replaced by a roll-back",
            Self::BeforeRebuild => "the last before a rebuild or roll-back",
            Self::EndOfHistory => "the last of a former history",
            Self::RevisionDrop => "the revision falls here",
            Self::Unreadable => "it or a neighbour is unreadable",
        }
    }
}

/// The settings and the cluster's state that decide which backups stay. Its methods take backups newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The run whose backup is being stored. The backups of later runs are left alone: they belong to another quorate
    /// server, or the clock was put back.
    pub run: RunId,
    /// The time from which ages are counted.
    pub now: Time,
    /// The number of recent backups to keep.
    pub keep: usize,
    /// The tiers, which replace `keep` and `interval`.
    pub tiers: Option<KeepTiers>,
    /// Older backups expire.
    pub max_age: Option<Duration>,
    /// The interval of the scheduled backups, if there are any.
    pub interval: Option<Duration>,
    /// The rebuilds whose lost writes an operator may still look for.
    pub rebuilds: Vec<RunId>,
    /// The times at which a history of the cluster may have ended. The newest backup at or before each stays.
    pub pins: Vec<Time>,
}

impl Retention {
    /// The backups that are no longer wanted, newest first.
    pub fn expired(&self, backups: &[StoredBackup]) -> Vec<RunId> {
        let (protected, spaced) = (self.protected(backups), self.spaced_backups(backups));
        let (newest, keep) =
            (self.newest(backups), self.tiers.map_or(self.keep, KeepTiers::recent));
        let (mut kept, mut expired) = (usize::from(newest.is_some()), Vec::new());
        for backup in backups.iter().filter(|backup| !protected.contains(&backup.run)) {
            let stays = match backup.intact() {
                // The backups of a cluster that restarted empty must not displace those with its data.
                Some(old) if newest.is_some_and(|newest| old.revision > newest.revision) => true,
                Some(old) if self.max_age.is_some_and(|age| self.now.since(old.at) > age) => false,
                Some(_) if kept < keep => {
                    kept += 1;
                    true
                }
                Some(old) => spaced.contains_key(&old.run),
                None => kept < keep,
            };
            expired.extend((!stays).then_some(backup.run));
        }
        expired
    }

    /// The backups to delete, in order, until `needed_bytes` more bytes are free. `None` if deleting all that may be
    /// deleted would not free that much.
    pub fn to_free(&self, backups: &[StoredBackup], needed_bytes: u64) -> Option<Vec<RunId>> {
        let (protected, spaced) = (self.protected(backups), self.spaced_backups(backups));
        let expired = self.expired(backups);
        let frees_space =
            |backup: &&StoredBackup| backup.bytes > 0 && !protected.contains(&backup.run);
        let mut candidates: Vec<_> = backups.iter().filter(frees_space).collect();
        candidates.sort_by_key(|backup| {
            let is_wanted = backup.intact().is_some() && !expired.contains(&backup.run);
            (is_wanted, spaced.get(&backup.run), backup.run)
        });
        let (mut freed, mut chosen) = (0_u64, Vec::new());
        for backup in candidates {
            if freed >= needed_bytes {
                break;
            }
            freed = freed.saturating_add(backup.bytes);
            chosen.push(backup.run);
        }
        (freed >= needed_bytes).then_some(chosen)
    }

    fn intact(&self, backups: &[StoredBackup]) -> Vec<IntactBackup> {
        let not_later = backups.iter().filter(|backup| backup.run <= self.run);
        not_later.filter_map(StoredBackup::intact).collect()
    }

    fn newest(&self, backups: &[StoredBackup]) -> Option<IntactBackup> {
        self.intact(backups).first().copied()
    }

    /// The backups that are never deleted.
    fn protected(&self, backups: &[StoredBackup]) -> BTreeSet<RunId> {
        let of_later_runs = backups.iter().map(|backup| backup.run).filter(|run| *run > self.run);
        self.pinned(backups).into_keys().chain(of_later_runs).collect()
    }

    /// The backups that may still be needed, each with the reason that lasts longest.
    pub fn pinned(&self, backups: &[StoredBackup]) -> BTreeMap<RunId, PinReason> {
        use PinReason::{
            BeforeRebuild, EndOfHistory, Newest, ReplacedState, RevisionDrop, Unreadable,
        };
        let intact: Vec<_> = backups.iter().filter_map(StoredBackup::intact).collect();
        let before_rebuilds =
            self.rebuilds.iter().filter_map(|rebuild| intact.iter().find(|it| it.run < *rebuild));
        let replaced = intact.iter().filter(|it| self.rebuilds.contains(&it.run));
        let pinned = self.pins.iter().filter_map(|pin| intact.iter().find(|it| it.at <= *pin));
        // A fall in revision suggests that the cluster restarted empty, even if the journal that would say so is lost.
        // The newer backup stays too, so that the fall still shows once the cluster has passed the old revision.
        let around_revision_drops =
            intact.windows(2).filter(|pair| pair[0].revision < pair[1].revision).flatten();
        let unreadable = around_unreadable(backups).into_iter().map(|run| (run, Unreadable));
        (self.newest(backups).map(|it| (it.run, Newest)).into_iter())
            .chain(unreadable)
            .chain(around_revision_drops.map(|it| (it.run, RevisionDrop)))
            .chain(pinned.map(|it| (it.run, EndOfHistory)))
            .chain(before_rebuilds.map(|it| (it.run, BeforeRebuild)))
            .chain(replaced.map(|it| (it.run, ReplacedState)))
            .collect()
    }

    /// The backups that stay because of their place in time. Those with a higher rank are the last to make way.
    fn spaced_backups(&self, backups: &[StoredBackup]) -> BTreeMap<RunId, usize> {
        let Some(tiers) = self.tiers else {
            return self.interval_backups(backups).into_iter().map(|run| (run, 0)).collect();
        };
        tiers.select(&self.intact(backups).iter().map(|it| (it.run, it.at)).collect::<Vec<_>>())
    }

    /// One backup per interval, going back `(keep - 1) × interval`. These stay, so that a burst of manual backups cannot
    /// push out the older scheduled ones.
    fn interval_backups(&self, backups: &[StoredBackup]) -> BTreeSet<RunId> {
        let (Some(interval), Some(newest)) = (self.interval, self.newest(backups)) else {
            return BTreeSet::new();
        };
        let mut spaced: Vec<RunId> = Vec::new();
        for IntactBackup { run, .. } in self.intact(backups).into_iter().rev() {
            if spaced.last().is_none_or(|last| run_start(run).since(run_start(*last)) >= interval) {
                spaced.push(run);
            }
        }
        let intervals = u32::try_from(self.keep.saturating_sub(1)).unwrap_or(u32::MAX);
        let (period, mut covered) = (interval.saturating_mul(intervals), Duration::ZERO);
        let mut interval_backups = BTreeSet::new();
        while covered < period
            && let Some(run) = spaced.pop()
        {
            covered = run_start(newest.run).since(run_start(run));
            interval_backups.insert(run);
        }
        interval_backups
    }
}

/// The unreadable backups and their neighbours. The cluster may have restarted empty at an unreadable backup, so the
/// next older one may be the last copy of the data. The next newer one stays while the read failure looks temporary,
/// because its revision is needed to detect such a restart later.
fn around_unreadable(backups: &[StoredBackup]) -> Vec<RunId> {
    use BackupState::{Damaged, Intact, Unreadable};
    let undamaged: Vec<_> = backups.iter().filter(|backup| backup.state != Damaged).collect();
    let neighbours = undamaged.windows(2).filter_map(|pair| match (pair[0].state, pair[1].state) {
        (Unreadable { .. }, Intact { .. }) => Some(pair[1].run),
        (Intact { .. }, Unreadable { is_transient: true }) => Some(pair[0].run),
        _ => None,
    });
    let unreadable = backups.iter().filter(|backup| matches!(backup.state, Unreadable { .. }));
    neighbours.chain(unreadable.map(|backup| backup.run)).collect()
}
