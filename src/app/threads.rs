//! The runtimes of a server.

use std::{io, thread::available_parallelism};

use tokio::runtime::{Builder, Runtime};

/// A thread of this name for each processor.
pub(super) fn named(name: &str) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.thread_name(name).enable_all();
    builder
}

/// A runtime with one worker for every two processors.
pub(super) fn on_half(name: &str) -> io::Result<Runtime> {
    named(name).worker_threads(available_parallelism().map_or(1, usize::from).div_ceil(2)).build()
}
