//! Limits concurrent probes, with separate limits for active probes and those that wait for an unresponsive target.
//!
//! With a single limit, unresponsive clusters would take every slot and starve the healthy ones. A slow probe therefore
//! trades its active slot for a waiting slot, and a probe of a cluster that was unresponsive last time starts in one.
//! If no waiting slot is free, as after a large network fault, the probe is dropped and starts again when one is.

use std::{future::pending, panic::resume_unwind, sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::{Semaphore, SemaphorePermit},
    task::JoinError,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use quorate_targets::net::connection_runtime;

/// A system that answers at all has done so by then.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);

/// Looks that wait for the silent where nothing is urgent. Each takes a third of a megabyte: of
/// thousands of silent clusters one after the other is looked at, and whoever has an incident at once.
const CALM_MAX: usize = 64;

/// How much longer one that was well keeps its place. Where the processors are all taken, handshakes outlast
/// [`PATIENCE`], and healthy clusters would stand behind the silent ones for minutes.
const CREDIT: Duration = Duration::from_secs(3);

/// What the last look at a cluster lets expect of the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Last {
    /// It was read, and nobody was waited for in vain.
    Well,
    /// It had to wait for somebody.
    Silent,
    /// Neither, or there was none.
    Other,
}

/// Places of looks of one urgency.
#[derive(Clone, Debug)]
struct ProbePermit {
    working: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl ProbePermit {
    fn new(working: usize, waiting: usize) -> Self {
        let places = |count: usize| Arc::new(Semaphore::new(count.max(1)));
        Self { working: places(working), waiting: places(waiting) }
    }
}

/// Places of all looks.
#[derive(Clone, Debug)]
pub(crate) struct ProbeLimits {
    calm: ProbePermit,
    urgent: ProbePermit,
}

impl ProbeLimits {
    /// So many that work, of each urgency, and so many that wait, of both together.
    pub(crate) fn new(working: usize, waiting: usize) -> Self {
        let calm = (waiting / 4).min(CALM_MAX);
        // of open incidents none may be late
        Self {
            calm: ProbePermit::new(working, calm),
            urgent: ProbePermit::new(working, waiting - calm),
        }
    }

    /// What bounds those that work.
    pub(super) fn working(&self) -> [&Arc<Semaphore>; 2] {
        [&self.calm.working, &self.urgent.working]
    }

    /// A place among the calm, or among the urgent as soon as there is a hurry: whoever stands in the
    /// long queue then leaves it.
    async fn place(
        &self,
        of: fn(&ProbePermit) -> &Semaphore,
        hurry: &CancellationToken,
    ) -> Option<SemaphorePermit<'_>> {
        // they are never closed
        tokio::select! {
            biased;
            () = hurry.cancelled() => of(&self.urgent).acquire().await.ok(),
            place = of(&self.calm).acquire() => place.ok(),
        }
    }

    /// A place among those that wait, if one is free.
    fn free_to_wait(&self, hurry: &CancellationToken) -> Option<SemaphorePermit<'_>> {
        let lane = if hurry.is_cancelled() { &self.urgent } else { &self.calm };
        lane.waiting.try_acquire().ok()
    }

    /// Waits for a place, and looks; a look that only begins may be given up for another. It gets its
    /// memory with its place: thousands of clusters wait for one at a start.
    pub(super) async fn pass<L: Future>(
        &self,
        last: Last,
        hurry: &CancellationToken,
        look: impl Fn() -> L,
    ) -> L::Output {
        if last != Last::Silent {
            let place = self.place(|lane| &lane.working, hurry).await;
            let mut look = Box::pin(look());
            if let Ok(seen) = timeout(PATIENCE, &mut look).await {
                return seen;
            }
            if let Some(_waits) = self.free_to_wait(hurry) {
                drop(place);
                return look.await;
            }
            if last == Last::Well
                && !hurry.is_cancelled()
                && let Ok(seen) = timeout(CREDIT, look).await
            {
                return seen;
            }
        }
        let _place = self.place(|lane| &lane.waiting, hurry).await;
        Box::pin(look()).await
    }

    /// Looks on the `routine` threads where all places of the calm are taken, unless there is a hurry. Dropped, it ends
    /// there too.
    pub(super) fn apart<L: Future<Output: Send> + Send + 'static>(
        &self,
        routine: &Handle,
        hurry: &CancellationToken,
        look: L,
    ) -> impl Future<Output = L::Output> {
        let look = Box::pin(look);
        async move {
            if hurry.is_cancelled() || self.calm.working.available_permits() > 0 {
                return look.await;
            }
            let look = AbortOnDropHandle::new(routine.spawn(connection_runtime::here(look)));
            match look.await.map_err(JoinError::try_into_panic) {
                Ok(seen) => seen,
                Err(Ok(panic)) => resume_unwind(panic),
                Err(Err(_)) => pending().await, // those threads have ended, and the process does
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const SILENT: Duration = Duration::from_secs(8);

    async fn silence() {
        sleep(SILENT).await;
    }

    async fn took(look: impl Future<Output = ()>) -> Duration {
        let began = Instant::now();
        look.await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_for_the_silent_holds_up_nobody_who_works() {
        let (probe_limits, calm) = (ProbeLimits::new(2, 400), CancellationToken::new());
        let silent = join_all((0..10).map(|_| probe_limits.pass(Last::Other, &calm, silence)));
        let known = join_all((0..50).map(|_| probe_limits.pass(Last::Silent, &calm, silence)));
        let quick = took(probe_limits.pass(Last::Other, &calm, || async {}));
        let (_, _, quick) = tokio::join!(silent, known, quick);
        assert_eq!(quick, PATIENCE * 5, "two at a time moved over");
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_is_bounded_too() {
        let (probe_limits, calm) = (ProbeLimits::new(1, 8), CancellationToken::new());
        let known = join_all((0..4).map(|_| probe_limits.pass(Last::Silent, &calm, silence)));
        assert_eq!(took(async { drop(known.await) }).await, SILENT * 2);
    }

    /// A cut silences many at once, and all places to wait are taken.
    #[tokio::test(start_paused = true)]
    async fn who_turns_silent_and_finds_no_place_to_wait_holds_up_nobody_who_works() {
        let (probe_limits, calm) = (ProbeLimits::new(2, 8), CancellationToken::new());
        let (under_way, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let counted = || async {
            let _one = Counted::new(&under_way, &most);
            silence().await;
        };
        let known = join_all((0..100).map(|_| probe_limits.pass(Last::Silent, &calm, counted)));
        let cut_off = join_all((0..20).map(|_| probe_limits.pass(Last::Other, &calm, counted)));
        let quick = took(probe_limits.pass(Last::Other, &calm, || async {}));
        let (_, cut_off, quick) = tokio::join!(known, cut_off, quick);
        assert_eq!((quick, cut_off.len()), (PATIENCE * 10, 20), "two at a time gave up");
        assert_eq!(most.into_inner(), 4, "two that work and two that wait");
    }

    #[tokio::test(start_paused = true)]
    async fn who_was_well_and_is_slow_does_not_stand_behind_the_silent() {
        let (probe_limits, calm) = (ProbeLimits::new(1, 4), CancellationToken::new());
        let queue = join_all((0..20).map(|_| probe_limits.pass(Last::Silent, &calm, silence)));
        let slow = took(probe_limits.pass(Last::Well, &calm, || sleep(PATIENCE * 2)));
        assert_eq!(tokio::join!(queue, slow).1, PATIENCE * 2);
    }

    #[tokio::test]
    async fn only_a_look_in_a_crowd_and_without_a_hurry_runs_on_the_routine_threads() {
        let (routine, hurry) = (tokio::runtime::Runtime::new().unwrap(), CancellationToken::new());
        let thread = || async { std::thread::current().id() };
        let probe_limits = ProbeLimits::new(1, 4);
        let alone = probe_limits.apart(routine.handle(), &hurry, thread()).await;
        let _taken = probe_limits.calm.working.acquire().await;
        let calm = probe_limits.apart(routine.handle(), &hurry, thread()).await;
        hurry.cancel();
        let urgent = probe_limits.apart(routine.handle(), &hurry, thread()).await;
        routine.shutdown_background();
        assert_ne!(calm, thread().await);
        assert_eq!([alone, urgent], [thread().await; 2]);
    }

    struct Counted<'c>(&'c AtomicUsize);

    impl<'c> Counted<'c> {
        fn new(now: &'c AtomicUsize, most: &AtomicUsize) -> Self {
            most.fetch_max(now.fetch_add(1, Relaxed) + 1, Relaxed);
            Self(now)
        }
    }

    impl Drop for Counted<'_> {
        fn drop(&mut self) {
            self.0.fetch_sub(1, Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_is_in_a_hurry_leaves_the_queue_of_the_calm() {
        for last in [Last::Silent, Last::Other] {
            let (probe_limits, calm) = (ProbeLimits::new(1, 4), CancellationToken::new());
            let queue = join_all((0..20).map(|_| probe_limits.pass(last, &calm, silence)));
            let hurry = CancellationToken::new();
            let incident = async {
                sleep(SILENT / 2).await;
                hurry.cancel();
            };
            let looked = took(probe_limits.pass(last, &hurry, silence));
            let (_, looked, ()) = tokio::join!(queue, looked, incident);
            assert_eq!(looked, SILENT / 2 + SILENT, "{last:?}");
        }
    }
}
