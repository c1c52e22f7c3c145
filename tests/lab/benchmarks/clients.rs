//! Clients that write to etcd during a benchmark, and what they notice.

use std::{
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use jiff::Timestamp;

use crate::harness::LabEtcd;

/// The pause between a client's writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// One attempt to write.
pub(super) struct Attempt {
    pub(super) time: Range<Timestamp>,
    is_acknowledged: bool,
}

/// Writes to the members in turn until `is_done` is set.
fn write_until(etcd: &LabEtcd, members: &[&str], is_done: &AtomicBool) -> Vec<Attempt> {
    let turns = members.iter().cycle().take_while(|_| !is_done.load(Ordering::SeqCst));
    let attempts = turns.map(|member| {
        thread::sleep(WRITE_INTERVAL);
        let sent = Timestamp::now();
        let is_acknowledged = etcd.put(member, "client", "v").is_ok();
        Attempt { time: sent..Timestamp::now(), is_acknowledged }
    });
    attempts.collect()
}

/// The number of failed writes, and the longest time from sending a write until it or a later one succeeded.
pub(super) fn failures_and_stall(attempts: &[Attempt]) -> (usize, Duration) {
    let stalls = attempts.split_inclusive(|attempt| attempt.is_acknowledged).map(|tries| {
        tries[tries.len() - 1].time.end.duration_since(tries[0].time.start).unsigned_abs()
    });
    let failures = attempts.iter().filter(|attempt| !attempt.is_acknowledged).count();
    (failures, stalls.max().unwrap_or_default())
}

/// Runs `body` with one client on each member, and a last one that writes to all in turn. Returns their attempts.
pub(super) fn write_during(etcd: &LabEtcd, body: impl FnOnce()) -> Vec<Vec<Attempt>> {
    let members: Vec<&str> = etcd.member_names().collect();
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let targets = members.chunks(1).chain([members.as_slice()]);
        let writers: Vec<_> =
            targets.map(|own| scope.spawn(move || write_until(etcd, own, is_done))).collect();
        // The scope waits for the writers, so stop them after a failure too.
        let outcome = panic::catch_unwind(AssertUnwindSafe(body));
        is_done.store(true, Ordering::SeqCst);
        if let Err(failure) = outcome {
            panic::resume_unwind(failure);
        }
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    })
}
