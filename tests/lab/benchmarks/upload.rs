//! Measures the memory that the upload of a large backup needs.

use std::{env, fs};

use super::tell;
use crate::{
    harness::{GENEROUS, Layout, S3, Setup, eventually},
    rebuild::bucket::SETTINGS,
    steps::{CLUSTER, await_verdict, cli, output, runs},
};

fn peak_kb(pid: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    peak.unwrap().trim_end_matches("kB").trim().parse().unwrap()
}

/// The data passes from an agent through the server to the bucket. `QUORATE_BENCH_MB` sets its size.
#[test]
#[ignore = "tier: all"]
fn of_a_large_backup() {
    let megabytes = env::var("QUORATE_BENCH_MB").map_or(150, |size| size.parse().unwrap());
    let (s3, etcd) = (S3::start(), Layout::of(1).arg("--quota-backend-bytes=8000000000").start());
    etcd.put_megabytes("m1", megabytes);
    let mut quorate = Setup::of(&etcd, CLUSTER).by_agents().set(SETTINGS, s3.settings()).start();
    await_verdict(&quorate, "single");
    let server = quorate.daemon().pid().unwrap().to_string();
    tell("idle_kb", &peak_kb(&server).to_string());
    cli(&quorate, &["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "benchmark"]);
    eventually(GENEROUS * 10, "the backup ends", || !runs(&quorate)[0]["outcome"].is_null());
    let run = runs(&quorate).remove(0);
    assert_eq!(run["state"], "succeeded", "{run:#}");
    let bytes = output(&run, "each[m1].snapshot")["bytes"].to_string();
    assert!(s3.headers(&s3.keys()[0]).contains(&format!("content-length: {bytes}\r")));
    tell("uploaded_bytes", &bytes);
    tell("peak_kb", &peak_kb(&server).to_string());
}
