//! The engine's clock: one look at the wall clock at start, then the time since, as the boot clock has it.
//!
//! A step of the wall clock therefore neither shortens nor lengthens a grace, a pause or a question;
//! and one `advance` of a paused tokio clock moves wall and monotonic time together in tests. It is
//! never earlier than the last time in the journal, so that a clock that was set back holds nothing
//! still. Time that the machine spent suspended has passed, for whoever asks next.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use quorate_domain::base::{text, time::Time};

/// A difference that is told: below it lies what a synchronised clock corrects by itself.
pub(super) const TOLERATED: Duration = Duration::from_secs(5);
/// What reading two clocks one after the other may differ by.
const JITTER: Duration = Duration::from_secs(1);

/// What a person should know of a clock that is ahead.
const AHEAD: &str = "quorate's clock never goes back, so it now runs ahead and a restart does not help. \
    Durations measured while quorate runs stay correct, data loss across a restart needs approval, and maintenance \
    windows apply on both clocks. Displayed times, alert ages and the outage times in Prometheus queries are off by \
    the difference. If the wall clock is correct, stop quorate for as long as the difference. Alternatively, when no \
    incident is open, stop quorate, move its store aside and start with an empty store, which discards the history of \
    repairs, losses and pauses.";

/// Epoch plus what has passed since. Clones are the same clock.
#[derive(Clone, Debug)]
pub struct Clock(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Milliseconds; only ever grows.
    epoch: AtomicI64,
    started: Instant,
    /// The boot clock at the start, which counts suspended time too; `None` of a clock in tests.
    booted: Option<Duration>,
    /// Suspended time that was told, in milliseconds.
    suspended: AtomicU64,
    /// The difference to the wall clock that was told last, in seconds.
    told: AtomicI64,
}

impl Clock {
    /// Starts from the wall clock of this moment.
    pub fn start() -> Self {
        Self::new(wall(), Some(boot()))
    }

    /// Starts from a given time, whatever the clocks of the machine say.
    pub fn at(epoch: Time) -> Self {
        Self::new(epoch, None)
    }

    fn new(epoch: Time, booted: Option<Duration>) -> Self {
        Self(Arc::new(Inner {
            epoch: AtomicI64::new(epoch.0),
            started: Instant::now(),
            booted,
            suspended: AtomicU64::new(0),
            told: AtomicI64::new(0),
        }))
    }

    /// Now.
    pub fn now(&self) -> Time {
        let since = self.0.booted.map(|booted| boot().saturating_sub(booted));
        let since = since.unwrap_or_else(|| self.0.started.elapsed());
        Time(self.0.epoch.load(Ordering::Relaxed)).after(since)
    }

    /// How far the wall clock is ahead, in milliseconds, as that was last told; negative where it is behind.
    pub fn skew(&self) -> i64 {
        self.0.told.load(Ordering::Relaxed).saturating_mul(1000)
    }

    /// Now by the wall clock: for times that others have written.
    pub fn wall(&self) -> Time {
        if self.0.booted.is_some() { wall() } else { self.now() }
    }

    /// Is at this time at least from now on: the last one in the journal. Says what is worth a line in
    /// the log.
    pub fn never_before(&self, time: Time) -> Option<String> {
        let behind = time.since(self.now());
        self.add(behind);
        if behind <= TOLERATED {
            return None;
        }
        let seconds = i64::try_from(behind.as_secs()).unwrap_or(i64::MAX);
        self.0.told.store(-seconds, Ordering::Relaxed);
        let behind = text::duration(behind);
        Some(format!("The wall clock is {behind} behind the last time in the journal. {AHEAD}"))
    }

    /// Sleeps until a time has come, by this clock.
    pub async fn sleep_until(&self, time: Time) {
        tokio::time::sleep(time.since(self.now())).await;
    }

    fn add(&self, span: Duration) {
        let millis = i64::try_from(span.as_millis()).unwrap_or(0);
        self.0.epoch.fetch_add(millis, Ordering::Relaxed);
    }

    /// Compares the clocks of the machine; says what is worth a line in the log.
    pub fn compare(&self) -> Option<String> {
        let booted = self.0.booted?;
        self.compare_with(boot().saturating_sub(booted), wall())
    }

    fn compare_with(&self, since_boot: Duration, wall: Time) -> Option<String> {
        let suspended = since_boot.saturating_sub(self.0.started.elapsed());
        let known = Duration::from_millis(self.0.suspended.load(Ordering::Relaxed));
        let more = suspended.saturating_sub(known);
        if more > JITTER {
            let millis = u64::try_from(suspended.as_millis()).unwrap_or(u64::MAX);
            self.0.suspended.store(millis, Ordering::Relaxed);
            return Some(format!(
                "The machine was suspended for {}. This counts as elapsed time.",
                text::duration(more)
            ));
        }
        let seconds = wall.0.saturating_sub(self.now().0) / 1000;
        let told = self.0.told.load(Ordering::Relaxed);
        let tolerated = i64::try_from(TOLERATED.as_secs()).unwrap_or(0);
        if (seconds - told).abs() <= tolerated {
            return None;
        }
        self.0.told.store(seconds, Ordering::Relaxed);
        let skew = text::duration(Duration::from_secs(seconds.unsigned_abs()));
        Some(if seconds < 0 {
            format!("The wall clock was set and is now {skew} behind quorate's clock. {AHEAD}")
        } else {
            format!(
                "The wall clock was set and is now {skew} ahead of quorate's clock, which is unaffected. \
                 If the wall clock is correct, restart quorate when no repair is in progress."
            )
        })
    }
}

fn wall() -> Time {
    let epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Time(i64::try_from(epoch.as_millis()).unwrap_or(0))
}

fn boot() -> Duration {
    let now = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Time = Time(1_800_000_000_000);

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_set_back_before_the_start_is_at_the_last_journalled_time() {
        let clock = Clock::at(EPOCH);
        let told = clock.never_before(EPOCH.after(Duration::from_hours(1))).unwrap();
        assert!(told.contains("is 1h behind") && told.contains("restart does not help"), "{told}");
        assert_eq!(clock.now(), EPOCH.after(Duration::from_hours(1)));
        assert_eq!(clock.compare_with(Duration::ZERO, EPOCH), None, "told already");
        assert_eq!(clock.never_before(EPOCH), None);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(clock.now(), EPOCH.after(Duration::from_secs(3603)));
    }

    #[test]
    fn the_wall_clock_is_known_beside_a_journal_that_is_ahead() {
        let clock = Clock::start();
        clock.never_before(wall().after(Duration::from_hours(2)));
        assert!(clock.wall() <= wall() && clock.skew() < -3_600_000);
    }

    #[test]
    fn suspended_time_has_passed_for_whoever_asks_next() {
        // as if the machine had slept since the start
        let slept = Duration::from_secs(10);
        let clock = Clock::new(EPOCH, boot().checked_sub(slept));
        let now = clock.now();
        assert!(now >= EPOCH.after(slept) && now < EPOCH.after(slept * 10), "{now}");
        let told = clock.compare_with(slept, now);
        assert!(told.is_some_and(|told| told.contains("suspended")));
        assert_eq!(clock.compare_with(slept, now), None, "told once");
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_of_the_wall_clock_changes_nothing_and_is_told() {
        let clock = Clock::at(EPOCH);
        let hour = Duration::from_hours(1);
        tokio::time::advance(hour).await;
        assert_eq!(clock.now(), EPOCH.after(hour));
        let day = clock.now().after(Duration::from_hours(24));
        assert!(clock.compare_with(hour, day).is_some_and(|told| told.contains("was set")));
        assert_eq!(clock.compare_with(hour, day), None, "told once");
        let back = clock.compare_with(hour, EPOCH).unwrap();
        assert!(back.contains("now 1h behind") && back.contains("restart does not help"), "{back}");
        assert_eq!(clock.now(), EPOCH.after(hour));
    }
}
