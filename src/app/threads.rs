//! The runtimes of a server.

use std::{io, thread::available_parallelism};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use tokio::runtime::{Builder, Runtime};

/// A thread of this name for each processor.
pub(super) fn named(name: &str) -> Builder {
    let mut builder = Builder::new_multi_thread();
    builder.thread_name(name).enable_all();
    builder
}

/// Threads that keep to half of our processors. Their number alone would not bound the commands that they start.
pub(super) fn on_half(name: &str) -> io::Result<Runtime> {
    let mut builder = named(name);
    builder.worker_threads(available_parallelism().map_or(1, usize::from).div_ceil(2));
    if let Ok(half) = sched_getaffinity(None).map(first_half) {
        // where that is not allowed they work all the same
        builder.on_thread_start(move || sched_setaffinity(None, &half).unwrap_or_default());
    }
    builder.build()
}

fn first_half(mut set: CpuSet) -> CpuSet {
    let ours: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| set.is_set(*cpu)).collect();
    for cpu in ours.iter().skip(ours.len().div_ceil(2)) {
        set.unset(*cpu);
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_they_start_keeps_to_their_half() {
        let count = || sched_getaffinity(None).unwrap().count();
        let (all, half) = (count(), on_half("half").unwrap());
        let started = half.spawn(async move { std::thread::spawn(count).join().unwrap() });
        assert_eq!((half.block_on(started).unwrap(), count()), (all.div_ceil(2), all));
    }
}
