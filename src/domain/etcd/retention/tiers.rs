//! Keeps one backup for each of the recent hours, days, weeks and months.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::{id::RunId, time::Time};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// How many periods of each length keep a backup. Periods are in UTC, and those without a backup do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepTiers {
    /// The number of hours.
    pub hourly: usize,
    /// The number of days.
    pub daily: usize,
    /// The number of weeks, which begin on Monday.
    pub weekly: usize,
    /// The number of months.
    pub monthly: usize,
}

/// Numbers the period that a time is in.
type PeriodOf = fn(Time) -> i64;

impl KeepTiers {
    /// The tiers, finest first.
    fn all(self) -> [(usize, PeriodOf); 4] {
        [
            (self.hourly, |at| at.0.div_euclid(HOUR_MS)),
            (self.daily, |at| at.0.div_euclid(DAY_MS)),
            (self.weekly, |at| (at.0.div_euclid(DAY_MS) + 3).div_euclid(7)), // Day 0 was a Thursday.
            (self.monthly, month_of),
        ]
    }

    /// The number of newest backups that stay too, so that one taken by hand outlasts its period's next backup.
    pub(super) fn recent(self) -> usize {
        self.all().into_iter().map(|(count, _)| count).find(|count| *count > 0).unwrap_or(1)
    }

    /// The first backup of each period that is kept, with the position of its coarsest tier. Unlike a period's last
    /// backup, its first never changes. `backups` are sorted newest first.
    pub(super) fn select(self, backups: &[(RunId, Time)]) -> BTreeMap<RunId, usize> {
        let mut selected = BTreeMap::new();
        for (rank, (count, period_of)) in self.all().into_iter().enumerate() {
            let periods = backups.chunk_by(|one, next| period_of(one.1) == period_of(next.1));
            selected.extend(periods.take(count).filter_map(<[_]>::last).map(|it| (it.0, rank)));
        }
        selected
    }
}

fn month_of(at: Time) -> i64 {
    let at = jiff::Timestamp::from_millisecond(at.0).unwrap_or_default();
    let date = jiff::tz::Offset::UTC.to_datetime(at);
    i64::from(date.year()) * 12 + i64::from(date.month())
}
