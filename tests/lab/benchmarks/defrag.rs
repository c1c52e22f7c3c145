//! Measures what clients notice of a defragmentation, by quorate and by `etcdctl defrag --cluster`.

use std::{
    ops::Range,
    process::Command,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::Value;

use super::{
    clients::{failures_and_stall, write_during},
    database_megabytes, parse_timestamp, report_duration, report_figure,
};
use crate::{
    harness::{LabEtcd, LabEtcdBuilder, LabTools, QuorateSetup},
    steps::{CLUSTER, await_run, await_verdict, cli_stdout},
};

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
    let began = Instant::now();
    let mut clients = write_during(etcd, defragment);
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

/// Three members whose databases are half free.
fn start_fragmented_cluster() -> LabEtcd {
    let etcd = LabEtcdBuilder::with_members(3).arg("--quota-backend-bytes=8000000000").start();
    etcd.fragment_database("m1", database_megabytes());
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
