//! The acknowledged writes that a loss record is compared with.

use std::{
    sync::{Mutex, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use quorate::domain::base::time::Time;

/// A write that was acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct Ack {
    /// The key.
    pub(crate) key: String,
    /// The id of the cluster that took it.
    pub(crate) cluster: u64,
    /// Its revision there.
    pub(crate) revision: i64,
    /// When it was sent.
    pub(crate) sent: Time,
    /// When the answer was there.
    pub(crate) acked: Time,
}

/// Every write of a test.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    acks: Mutex<Vec<Ack>>,
    /// Writes without an answer: each may have become a revision.
    untold: Mutex<u64>,
}

impl Acknowledged {
    /// Every write that was acknowledged so far.
    pub(crate) fn acks(&self) -> Vec<Ack> {
        self.acks.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How many writes nobody answered.
    pub(crate) fn untold(&self) -> u64 {
        *self.untold.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::harness) fn add(&self, ack: Ack) {
        self.acks.lock().unwrap_or_else(PoisonError::into_inner).push(ack);
    }

    pub(in crate::harness) fn add_untold(&self) {
        *self.untold.lock().unwrap_or_else(PoisonError::into_inner) += 1;
    }
}

/// The machine's clock.
pub(in crate::harness) fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    Time(since.as_millis().try_into().unwrap())
}
