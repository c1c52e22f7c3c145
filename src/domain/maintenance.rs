//! Maintenance windows: when people work on a cluster, and no repair begins.
//!
//! What recurs is as Alertmanager's `time_interval`: it goes by what the clock on the wall shows, so an hour that is
//! left out in spring is in no window, and one that comes twice in autumn is in it twice. Zones come in as values.

use std::{
    ops::{Range, RangeInclusive},
    time::Duration,
};

use jiff::{Timestamp, tz::TimeZone};

use super::base::time::Time;

/// Minutes of a day.
pub const DAY: i16 = 24 * 60;
/// Days that are followed to the end of a window: one that has none is told as more than a year long.
const PIECES_MAX: usize = 400;

/// One entry of `maintenance`.
#[derive(Clone, Debug)]
pub enum Window {
    /// From one time to another.
    Once(Range<Time>),
    /// Again and again.
    Recurring(Box<Interval>),
}

/// The times of which all this is true; an empty list is true of all.
#[derive(Clone, Debug)]
pub struct Interval {
    /// Minutes of the day.
    pub times: Vec<Range<i16>>,
    /// Sunday is 0.
    pub weekdays: Vec<RangeInclusive<i16>>,
    /// From 1, or from the month's last day, which is -1.
    pub days_of_month: Vec<RangeInclusive<i16>>,
    /// January is 1.
    pub months: Vec<RangeInclusive<i16>>,
    /// Years.
    pub years: Vec<RangeInclusive<i16>>,
    /// Whose clock counts.
    pub location: TimeZone,
}

/// When the maintenance ends that is under way now; windows that touch are one.
pub fn until(windows: &[Window], now: Time) -> Option<Time> {
    let further = |at: &Time| windows.iter().filter_map(|window| window.lasts(*at)).max();
    std::iter::successors(further(&now), further).take(PIECES_MAX).last()
}

impl Window {
    /// Until when it lasts at least, where this time is in it.
    fn lasts(&self, at: Time) -> Option<Time> {
        match self {
            Self::Once(span) => span.contains(&at).then_some(span.end),
            Self::Recurring(interval) => interval.lasts(at),
        }
    }
}

impl Interval {
    /// Not beyond the end of the day, nor beyond the moment at which the clock is put forward or back.
    fn lasts(&self, at: Time) -> Option<Time> {
        let instant = Timestamp::from_millisecond(at.0).ok()?;
        let local = self.location.to_datetime(instant);
        let is_in = |all: &[RangeInclusive<i16>], it: i16| {
            all.is_empty() || all.iter().any(|one| one.contains(&it))
        };
        let of_month = |day: i16| {
            if day < 0 { i16::from(local.days_in_month()) + day + 1 } else { day }
        };
        let days = self.days_of_month.iter();
        let days: Vec<_> = days.map(|one| of_month(*one.start())..=of_month(*one.end())).collect();
        let is_its_day = is_in(&self.weekdays, local.weekday().to_sunday_zero_offset().into())
            && is_in(&days, local.day().into())
            && is_in(&self.months, local.month().into())
            && is_in(&self.years, local.year());
        let minute = i16::from(local.hour()) * 60 + i16::from(local.minute());
        let ends = self.times.iter().filter(|one| one.contains(&minute)).map(|one| one.end);
        let end = ends.max().or(self.times.is_empty().then_some(DAY)).filter(|_| is_its_day)?;
        let begun_ms = i64::from(local.second()) * 1000 + i64::from(local.millisecond());
        let left = Duration::from_mins(u64::try_from(end - minute).ok()?);
        let end = Time(at.0 - begun_ms).after(left);
        let change = self.location.following(instant).next();
        Some(change.map_or(end, |change| end.min(Time(change.timestamp().as_millisecond()))))
    }
}
