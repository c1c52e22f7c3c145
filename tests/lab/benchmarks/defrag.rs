//! Measures what clients notice of a defragmentation, by quorate and by `etcdctl defrag --cluster`.

use std::{
    env,
    ops::Range,
    panic::{self, AssertUnwindSafe},
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::Value;

use super::{parse_timestamp, report_duration, report_figure};
use crate::{
    harness::{LabEtcd, LabEtcdBuilder, LabTools, QuorateSetup},
    steps::{CLUSTER, await_run, await_verdict, cli_stdout},
};

/// The pause between a client's writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// One attempt to write.
struct Attempt {
    time: Range<Timestamp>,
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
fn failures_and_stall(attempts: &[Attempt]) -> (usize, Duration) {
    let stalls = attempts.split_inclusive(|attempt| attempt.is_acknowledged).map(|tries| {
        tries[tries.len() - 1].time.end.duration_since(tries[0].time.start).unsigned_abs()
    });
    let failures = attempts.iter().filter(|attempt| !attempt.is_acknowledged).count();
    (failures, stalls.max().unwrap_or_default())
}

/// When the member was defragmented, according to its log.
fn defragmentation_time(etcd: &LabEtcd, member: &str) -> Range<Timestamp> {
    let log = etcd.log(member);
    let time_of = |message: &str| {
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        parse_timestamp(&lines.find(|line| line["msg"] == message).unwrap()["ts"])
    };
    time_of("starting defragment")..time_of("finished defragment")
}

/// Runs `defragment` with one client on each member and one that writes to all in turn. A member's own client is not
/// counted while that member is defragmented.
fn measure(etcd: &LabEtcd, name: &str, defragment: impl FnOnce()) {
    let members: Vec<&str> = etcd.member_names().collect();
    let (is_done, began) = (&AtomicBool::new(false), Instant::now());
    let mut clients: Vec<Vec<Attempt>> = thread::scope(|scope| {
        let targets = members.chunks(1).chain([members.as_slice()]);
        let writers: Vec<_> =
            targets.map(|own| scope.spawn(move || write_until(etcd, own, is_done))).collect();
        // The scope waits for the writers, so stop them after a failure too.
        let outcome = panic::catch_unwind(AssertUnwindSafe(defragment));
        is_done.store(true, Ordering::SeqCst);
        if let Err(failure) = outcome {
            panic::resume_unwind(failure);
        }
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    report_duration(&format!("{name}_total_ms"), began.elapsed());
    let in_turn = failures_and_stall(&clients.pop().unwrap());
    let mut others = (0, Duration::ZERO);
    for (member, attempts) in members.iter().zip(&clients) {
        let busy = defragmentation_time(etcd, member);
        for part in attempts.split(|one| one.time.start < busy.end && busy.start < one.time.end) {
            let (failures, stall) = failures_and_stall(part);
            others = (others.0 + failures, others.1.max(stall));
        }
    }
    for (client, (failures, stall)) in [("others", others), ("round_robin", in_turn)] {
        report_figure(&format!("{name}_{client}_failed"), &failures.to_string());
        report_duration(&format!("{name}_{client}_stall_ms"), stall);
    }
}

/// Three members whose databases are half free. `QUORATE_BENCH_MB` sets the amount of data that is written.
fn start_fragmented_cluster() -> LabEtcd {
    let megabytes = env::var("QUORATE_BENCH_MB").map_or(150, |size| size.parse().unwrap());
    let etcd = LabEtcdBuilder::with_members(3).arg("--quota-backend-bytes=8000000000").start();
    etcd.fragment_database("m1", megabytes);
    etcd
}

#[test]
#[ignore = "tier: all"]
fn of_a_half_free_database() {
    {
        let etcd = start_fragmented_cluster();
        let (size, used) = etcd.database_bytes("m1");
        report_figure("size_bytes", &size.to_string());
        report_figure("used_bytes", &used.to_string());
        let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).start();
        await_verdict(&quorate, "healthy");
        cli_stdout(&quorate, &["run", "etcd-defragment", "--cluster", CLUSTER, "--reason", "test"]);
        let run = await_run(&quorate, &["awaiting_approval"]);
        measure(&etcd, "quorate", || {
            cli_stdout(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "test"]);
            await_run(&quorate, &["succeeded"]);
        });
    }
    let etcd = start_fragmented_cluster();
    measure(&etcd, "etcdctl", || {
        let mut etcdctl = Command::new(&LabTools::find().etcdctl);
        etcdctl.args(["--endpoints", &etcd.member("m1").client, "--command-timeout=10m"]);
        assert!(etcdctl.args(["defrag", "--cluster"]).status().unwrap().success());
    });
}
