//! Cancels single calls, so that a rollback need not wait for them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio_util::sync::CancellationToken;

use quorate_domain::cell::effect::CallKey;

/// The calls that act.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallCancels(Arc<Mutex<BTreeMap<CallKey, CancellationToken>>>);

/// One of them, until it is dropped.
#[derive(Debug)]
pub(crate) struct CallCancel {
    all: CallCancels,
    key: CallKey,
    /// Cancelled where it is cut off.
    pub(crate) token: CancellationToken,
}

impl CallCancels {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<CallKey, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a call.
    pub(super) fn register(&self, key: &CallKey) -> CallCancel {
        let (key, token) = (key.clone(), CancellationToken::new());
        self.lock().insert(key.clone(), token.clone());
        CallCancel { all: self.clone(), key, token }
    }

    /// Cuts a call off, where it acts still.
    pub(super) fn cut(&self, key: &CallKey) {
        if let Some(token) = self.lock().get(key) {
            token.cancel();
        }
    }
}

impl Drop for CallCancel {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}
