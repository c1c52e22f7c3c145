//! Commits to the store on behalf of the cells and the alert intake.
//!
//! Nothing is retried here. A [`PendingCommit`] is also a guard: its owner drops it after adopting or rolling back its own
//! in-memory state.
//!
//! After a failure, every commit fails until the store is healed (told to accept writes again), because it may build on
//! what was lost. The store is healed once, when no caller's memory is ahead of the disk. If each caller healed it, one
//! failure would repeat for every pending webhook. Healing has no task of its own: it happens when the last guard is
//! dropped, at the first commit after `MIN_HEAL_INTERVAL`, or on a health check.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::Instant;

use quorate_domain::base::time::format_duration;
use quorate_store::{Batch, CommitFuture, Committed, Store, StoreError};
use quorate_telemetry::metrics::Metrics;

#[cfg(test)]
mod tests;

/// The minimum interval between heals while the store keeps failing. A full disk fails immediately, so without a pause
/// the senders would keep it busy. Senders do not notice one second.
const MIN_HEAL_INTERVAL: Duration = Duration::from_secs(1);

/// A healed store counts as healthy after this long, even without a successful write. A server that is not ready
/// receives no traffic, so it might otherwise never get that write.
const HEALTHY_AFTER_HEAL: Duration = Duration::from_secs(10);

/// The store counts as hung if it completes no pending commit for this long. Webhook senders get a 503 sooner.
const STORE_HANG_THRESHOLD: Duration = Duration::from_secs(10);

/// A handle for committing to the store, which tracks the store's health. All clones share one journal.
#[derive(Clone, Debug)]
pub struct Journal {
    shared: Arc<JournalInner>,
}

#[derive(Debug)]
struct JournalInner {
    store: Arc<dyn Store>,
    state: Mutex<JournalHealth>,
    /// A weak reference, because the metrics' scrape callback holds this journal.
    metrics: Weak<Metrics>,
}

#[derive(Debug, Default)]
struct JournalHealth {
    /// Commits whose guard is held.
    outstanding: usize,
    /// Commits that the store has not completed.
    unanswered: usize,
    /// When the current wait for the store began: at its last reply, or at the first pending commit.
    owes_since: Option<Instant>,
    /// Whether the current hang was logged.
    hangs: bool,
    /// The failure that is not healed yet.
    failed: Option<CommitError>,
    /// When the store was last healed. Cleared by the next successful write.
    healed_at: Option<Instant>,
    /// Whether the store has failed permanently and cannot be healed.
    ended: bool,
}

/// Why a commit is not known to be durable.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    /// The store rejected this batch, because the caller's view of a stream is wrong. Other commits are unaffected.
    #[error("the store rejected the commit")]
    Refused(#[source] StoreError),
    /// Nothing in the batch was written.
    #[error("the commit failed")]
    NotDurable(#[source] StoreError),
    /// The batch may or may not be on disk. The caller must read it back or write it again.
    #[error("the outcome of the commit is unknown")]
    Unknown(#[source] StoreError),
    /// The store accepts no more writes until quorate restarts.
    #[error("the store no longer accepts writes")]
    Ended(#[source] StoreError),
}

impl CommitError {
    /// Classifies a store error by its meaning for the commit. This is the only place that does so.
    pub(crate) fn from_store_error(error: StoreError) -> Self {
        match error {
            StoreError::Conflict { .. }
            | StoreError::Fenced { .. }
            | StoreError::Unreadable(_)
            | StoreError::Corrupt { .. } => Self::Refused(error),
            StoreError::Failed { .. } | StoreError::Read { .. } => Self::NotDurable(error),
            StoreError::Unknown { .. } => Self::Unknown(error),
            StoreError::Broken { .. }
            | StoreError::Closed
            | StoreError::Open { .. }
            | StoreError::Held { .. }
            | StoreError::Shorter { .. }
            | StoreError::NewerSchema { .. } => Self::Ended(error),
        }
    }

    /// Converts an earlier batch's failure into the error for a batch that never reached the store.
    fn for_unsent_batch(&self) -> Self {
        match self {
            Self::Unknown(error) => Self::NotDurable(error.clone()),
            other => other.clone(),
        }
    }

    /// Whether a retry of the same batch may succeed. Senders get a 503 in that case.
    pub fn retryable(&self) -> bool {
        match self {
            Self::NotDurable(_) | Self::Unknown(_) => true,
            Self::Refused(_) | Self::Ended(_) => false,
        }
    }
}

impl Journal {
    /// Creates a journal that records no metrics.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self::with_metrics(store, Weak::new())
    }

    /// Creates a journal that records the latency of each commit.
    pub fn with_metrics(store: Arc<dyn Store>, metrics: Weak<Metrics>) -> Self {
        Self { shared: Arc::new(JournalInner { store, state: Mutex::default(), metrics }) }
    }

    /// The underlying store, for reading.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.shared.store
    }

    /// Queues a batch immediately, so commits happen in call order. While a failure is not healed, the batch is refused
    /// without reaching the store.
    pub fn commit(&self, batch: Batch) -> PendingCommit {
        let mut state = self.shared.state();
        self.shared.heal_if_due(&mut state);
        state.check_hanging();
        if let Some(failure) = &state.failed {
            return PendingCommit(CommitProgress::Refused(Some(failure.for_unsent_batch())));
        }
        state.outstanding += 1;
        state.unanswered += 1;
        let at = Instant::now();
        state.owes_since.get_or_insert(at);
        let is_proof = !batch.is_empty();
        // Submit under the lock, so that no commit can slip in between a failure and the recording of it.
        let pending = self.shared.store.commit(batch);
        let guard = OutstandingCommitGuard { shared: Arc::clone(&self.shared), is_answered: false };
        PendingCommit(CommitProgress::Sent { pending, guard, is_proof, at })
    }

    /// Whether the last write failed or hangs. Unlike [`Self::is_healthy`], this lasts until a write has succeeded.
    pub fn is_failing(&self) -> bool {
        !self.is_healthy() || self.shared.state().healed_at.is_some()
    }

    /// Whether commits become durable, as far as is known.
    pub fn is_healthy(&self) -> bool {
        let mut state = self.shared.state();
        self.shared.heal_if_due(&mut state);
        let trusted = state.healed_at.is_none_or(|at| at.elapsed() >= HEALTHY_AFTER_HEAL);
        !state.check_hanging() && state.failed.is_none() && trusted && !state.ended
    }
}

impl JournalHealth {
    /// Records that one pending commit is no longer waiting for the store.
    fn record_store_response(&mut self) {
        self.unanswered -= 1;
        self.owes_since = (self.unanswered > 0).then(Instant::now);
    }

    /// Returns whether the store hangs, and logs the start of each hang.
    fn check_hanging(&mut self) -> bool {
        let hangs = self.owes_since.is_some_and(|since| since.elapsed() >= STORE_HANG_THRESHOLD);
        if hangs && !self.hangs {
            let (waiting, limit) = (self.unanswered, format_duration(STORE_HANG_THRESHOLD));
            tracing::error!(waiting, "the store has not responded for {limit}; check its disk");
        }
        self.hangs |= hangs;
        hangs
    }
}

impl JournalInner {
    fn state(&self) -> MutexGuard<'_, JournalHealth> {
        // Poisoning is harmless: no code under this lock can panic halfway through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_result(&self, result: &Result<Committed, CommitError>, is_proof: bool) {
        let mut state = self.state();
        if std::mem::take(&mut state.hangs) && result.is_ok() {
            tracing::info!("the store is responding again");
        }
        match result {
            Ok(_) if is_proof => state.healed_at = None,
            Ok(_) | Err(CommitError::Refused(_)) => {}
            Err(failure) => {
                state.ended |= matches!(failure, CommitError::Ended(_));
                if state.failed.is_none() {
                    tracing::error!(error = %crate::format_error_chain(failure),
                        "store writes are failing; alerts and commands are refused until the store recovers");
                    state.failed = Some(failure.clone());
                }
            }
        }
    }

    fn release_commit(&self) {
        let mut state = self.state();
        state.outstanding -= 1;
        self.heal_if_due(&mut state);
    }

    fn heal_if_due(&self, state: &mut JournalHealth) {
        let due = state.healed_at.is_none_or(|at| at.elapsed() >= MIN_HEAL_INTERVAL);
        if state.failed.is_some() && state.outstanding == 0 && due && !state.ended {
            state.failed = None;
            state.healed_at = Some(Instant::now());
            self.store.heal();
        }
    }
}

/// A pending commit. It is also a guard: a failed store is not healed until it is dropped.
///
/// Drop it only after handling its result, when memory matches the disk again.
#[derive(Debug)]
#[must_use = "until it is dropped, a failed store is not healed"]
pub struct PendingCommit(CommitProgress);

#[derive(Debug)]
enum CommitProgress {
    /// The batch never reached the store.
    Refused(Option<CommitError>),
    Sent {
        pending: CommitFuture,
        guard: OutstandingCommitGuard,
        /// Whether the batch writes anything, so that its success proves that the store works.
        is_proof: bool,
        at: Instant,
    },
}

impl PendingCommit {
    /// The error, if the batch was refused without reaching the store.
    pub fn refusal(&self) -> Option<&CommitError> {
        match &self.0 {
            CommitProgress::Refused(failure) => failure.as_ref(),
            CommitProgress::Sent { .. } => None,
        }
    }
}

impl Future for PendingCommit {
    type Output = Result<Committed, CommitError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().0 {
            CommitProgress::Refused(failure) => {
                let failure = failure.take();
                Poll::Ready(Err(failure.unwrap_or(CommitError::Ended(StoreError::Closed))))
            }
            CommitProgress::Sent { pending, guard, is_proof, at } => {
                let result =
                    ready!(Pin::new(pending).poll(cx)).map_err(CommitError::from_store_error);
                guard.mark_store_responded();
                guard.shared.record_result(&result, *is_proof);
                if *is_proof
                    && result.is_ok()
                    && let Some(metrics) = guard.shared.metrics.upgrade()
                {
                    metrics.store_append(at.elapsed());
                }
                Poll::Ready(result)
            }
        }
    }
}

#[derive(Debug)]
struct OutstandingCommitGuard {
    shared: Arc<JournalInner>,
    is_answered: bool,
}

impl OutstandingCommitGuard {
    fn mark_store_responded(&mut self) {
        if !std::mem::replace(&mut self.is_answered, true) {
            self.shared.state().record_store_response();
        }
    }
}

impl Drop for OutstandingCommitGuard {
    fn drop(&mut self) {
        self.mark_store_responded(); // Nothing waits for the result any more.
        self.shared.release_commit();
    }
}
