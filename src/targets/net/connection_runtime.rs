//! The runtime for connections that outlive the probe that opened them.
//!
//! A task stays on the runtime that spawned it. On the runtime of routine probes, a repair's calls would queue behind
//! the whole inventory.

use tokio::runtime::Handle;

tokio::task_local! {
    static THREADS: Handle;
}

/// Wherever this work is done, what outlasts it lives on the threads of the caller.
pub fn here<W: Future>(work: W) -> impl Future<Output = W::Output> {
    THREADS.scope(Handle::current(), work)
}

/// The threads for what outlasts the present work.
pub(crate) fn threads() -> Handle {
    THREADS.try_with(Handle::clone).unwrap_or_else(|_| Handle::current())
}
