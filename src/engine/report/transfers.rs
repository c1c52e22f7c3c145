//! The byte counts of the snapshots and copies that are in progress. They are only displayed, and are not stored.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use quorate_domain::{
    base::{id::RunId, text},
    rules::action::Call,
};

/// The run, the action and its member.
type Key = (RunId, String, Option<String>);

/// The last report of one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// The action's name.
    pub action: String,
    /// The member whose data is copied.
    pub member: Option<String>,
    /// Bytes copied so far.
    pub bytes: u64,
    /// How long those bytes took.
    pub elapsed: Duration,
}

/// The transfers of all runs.
#[derive(Clone, Debug, Default)]
pub struct Transfers(Arc<Mutex<BTreeMap<Key, (u64, Duration)>>>);

impl Transfers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, (u64, Duration)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The transfers of one run.
    pub fn of(&self, run: RunId) -> Vec<Transfer> {
        let all = self.lock();
        let own = all.iter().filter(|((id, ..), _)| *id == run);
        own.map(|((_, action, member), &(bytes, elapsed))| Transfer {
            action: action.clone(),
            member: member.clone(),
            bytes,
            elapsed,
        })
        .collect()
    }

    /// Tracks a call until the tracker is dropped.
    pub(crate) fn track(&self, call: &Call) -> Tracker {
        let key = (call.run, call.action.clone(), call.text("member").map(str::to_owned));
        Tracker { all: self.clone(), key, started: Instant::now() }
    }
}

/// Publishes the byte count of one call.
pub(crate) struct Tracker {
    all: Transfers,
    key: Key,
    started: Instant,
}

impl Tracker {
    pub(crate) fn report(&self, bytes: u64) {
        self.all.lock().insert(self.key.clone(), (bytes, self.started.elapsed()));
        let (run, action, member) = &self.key;
        tracing::info!(run.id = %run, action, member, bytes, "processed {} so far", text::bytes(bytes));
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use quorate_domain::base::time::Time;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfer_is_listed_until_its_call_ends() {
        let [run, other] = [1, 2].map(|n| RunId::parse(&format!("run_{n:032}")).unwrap());
        let transfers = Transfers::default();
        let tracker = transfers.track(&Call::new("copy", BTreeMap::new(), run, Time(0)));
        tokio::time::advance(Duration::from_secs(3)).await;
        tracker.report(500);
        let (action, elapsed) = ("copy".to_owned(), Duration::from_secs(3));
        assert_eq!(transfers.of(run), [Transfer { action, member: None, bytes: 500, elapsed }]);
        assert_eq!(transfers.of(other), []);
        drop(tracker);
        assert_eq!(transfers.of(run), []);
    }
}
