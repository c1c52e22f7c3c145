//! Maintenance windows, during which operators work on a cluster and no repair starts.
//!
//! Recurring windows follow Alertmanager's `time_interval` and use wall-clock time. An hour skipped by daylight saving
//! time is in no window, and a repeated hour is in its window twice. The caller supplies the time zones.

use std::{
    ops::{Range, RangeInclusive},
    time::Duration,
};

use jiff::{Timestamp, tz::TimeZone};

use super::base::time::Time;

/// The number of minutes in a day.
pub const MINUTES_PER_DAY: i16 = 24 * 60;
/// The most iterations of the search for the end of a maintenance window. For a recurring window, each iteration
/// advances by at most a day, so a window that never ends is reported as ending in a little over a year.
const WINDOW_SEGMENTS_MAX: usize = 400;

/// One entry of `maintenance`.
#[derive(Clone, Debug)]
pub enum Window {
    /// A single period.
    Once(Range<Time>),
    /// A recurring window.
    Recurring(Box<RecurringWindow>),
}

/// A recurring window: the times that match every field. An empty list matches all times.
#[derive(Clone, Debug)]
pub struct RecurringWindow {
    /// Ranges of minutes since midnight.
    pub times: Vec<Range<i16>>,
    /// Days of the week. Sunday is 0.
    pub weekdays: Vec<RangeInclusive<i16>>,
    /// Days of the month, starting at 1. Negative days count from the end: -1 is the last day.
    pub days_of_month: Vec<RangeInclusive<i16>>,
    /// Months of the year. January is 1.
    pub months: Vec<RangeInclusive<i16>>,
    /// Calendar years.
    pub years: Vec<RangeInclusive<i16>>,
    /// The time zone of the other fields.
    pub location: TimeZone,
}

/// The end of the maintenance in progress at `now`, if any. Adjacent and overlapping windows are merged.
pub fn current_window_end(windows: &[Window], now: Time) -> Option<Time> {
    let latest_end = |at: &Time| windows.iter().filter_map(|window| window.active_until(*at)).max();
    std::iter::successors(latest_end(&now), latest_end).take(WINDOW_SEGMENTS_MAX).last()
}

impl Window {
    /// If `at` is inside the window, a time until which the window is certain to last.
    fn active_until(&self, at: Time) -> Option<Time> {
        match self {
            Self::Once(span) => span.contains(&at).then_some(span.end),
            Self::Recurring(interval) => interval.segment_end(at),
        }
    }
}

impl RecurringWindow {
    /// The end of the window's time range that contains `at`, or `None` if `at` is outside the window. The result is no
    /// later than midnight or the next change of UTC offset, so the window may continue after it.
    fn segment_end(&self, at: Time) -> Option<Time> {
        let instant = Timestamp::from_millisecond(at.0).ok()?;
        let local = self.location.to_datetime(instant);
        let is_in = |all: &[RangeInclusive<i16>], it: i16| {
            all.is_empty() || all.iter().any(|one| one.contains(&it))
        };
        let resolve_day = |day: i16| {
            if day < 0 { i16::from(local.days_in_month()) + day + 1 } else { day }
        };
        let days = self.days_of_month.iter();
        let days: Vec<_> =
            days.map(|one| resolve_day(*one.start())..=resolve_day(*one.end())).collect();
        let is_matching_day = is_in(&self.weekdays, local.weekday().to_sunday_zero_offset().into())
            && is_in(&days, local.day().into())
            && is_in(&self.months, local.month().into())
            && is_in(&self.years, local.year());
        let minute = i16::from(local.hour()) * 60 + i16::from(local.minute());
        let ends = self.times.iter().filter(|one| one.contains(&minute)).map(|one| one.end);
        let end = ends
            .max()
            .or(self.times.is_empty().then_some(MINUTES_PER_DAY))
            .filter(|_| is_matching_day)?;
        let ms_into_minute = i64::from(local.second()) * 1000 + i64::from(local.millisecond());
        let left = Duration::from_mins(u64::try_from(end - minute).ok()?);
        let end = Time(at.0 - ms_into_minute).after(left);
        let offset_change = self.location.following(instant).next();
        Some(
            offset_change.map_or(end, |offset_change| {
                end.min(Time(offset_change.timestamp().as_millisecond()))
            }),
        )
    }
}
