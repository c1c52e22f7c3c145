//! Reads the store back to learn the outcome of a commit that gave no answer.
//!
//! Only the affected cell waits. The store is not healed in the meantime, so other commits are refused at once.

use std::{sync::Arc, time::Duration};

use super::journal::CommitError;
use crate::chain;
use quorate_store::{Committed, Store, StoreError, StreamName};

/// Before it is read again.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A commit whose answer does not say whether it is there.
#[derive(Debug)]
pub(crate) struct UncertainCommit {
    pub(crate) stream: StreamName,
    /// Where its entries would stand.
    pub(crate) from: u64,
    /// Their bodies.
    pub(crate) bodies: Vec<String>,
    /// What hid the answer.
    pub(crate) error: StoreError,
}

impl UncertainCommit {
    /// Reads it back. A store that is broken says so at once; only what may read later is tried again.
    pub(crate) async fn settle(self, store: Arc<dyn Store>) -> Result<Committed, CommitError> {
        loop {
            match store.read(&self.stream, self.from).await.map_err(CommitError::of) {
                Ok(found) => {
                    let bodies = found.iter().map(|entry| entry.body.as_str());
                    let is_there = bodies.eq(self.bodies.iter().map(String::as_str));
                    return match found.last() {
                        Some(last) if is_there => Ok(Committed { last_seq: last.seq }),
                        _ => Err(CommitError::NotDurable(self.error)),
                    };
                }
                Err(error) if !error.retryable() => return Err(error),
                Err(error) => {
                    tracing::error!(stream = %self.stream, error = %chain(&error),
                        "cannot read the journal to confirm a commit; retrying");
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
            }
        }
    }
}
