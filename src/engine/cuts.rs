//! What cuts calls off that act, one by one: for a run that goes back, and would wait for a copy that
//! nobody wants any more.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio_util::sync::CancellationToken;

use quorate_domain::cell::effect::CallKey;

/// The calls that act.
#[derive(Clone, Debug, Default)]
pub(super) struct Cuts(Arc<Mutex<BTreeMap<CallKey, CancellationToken>>>);

/// One of them, until it is dropped.
#[derive(Debug)]
pub(super) struct Cut {
    all: Cuts,
    key: CallKey,
    /// Cancelled where it is cut off.
    pub(super) token: CancellationToken,
}

impl Cuts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<CallKey, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a call.
    pub(super) fn register(&self, key: &CallKey) -> Cut {
        let (key, token) = (key.clone(), CancellationToken::new());
        self.lock().insert(key.clone(), token.clone());
        Cut { all: self.clone(), key, token }
    }

    /// Cuts a call off, where it acts still.
    pub(super) fn cut(&self, key: &CallKey) {
        if let Some(token) = self.lock().get(key) {
            token.cancel();
        }
    }
}

impl Drop for Cut {
    fn drop(&mut self) {
        self.all.lock().remove(&self.key);
    }
}
