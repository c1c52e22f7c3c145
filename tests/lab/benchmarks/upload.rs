//! Measures the memory that the server needs to take and upload a large backup.

use super::{database_megabytes, peak_memory_kb, report_figure};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabS3Server, QuorateSetup, eventually},
    rebuild::{bucket::S3_SETTINGS_POINTER, server_backups::endpoints_setup},
    steps::{CLUSTER, await_verdict, cli_stdout, runs, step_output},
};

/// Measures the server's peak memory while a backup passes from an agent through the server to an S3 bucket.
#[test]
#[ignore = "tier: all"]
fn of_a_large_backup() {
    measure_backup(|etcd| QuorateSetup::for_cluster(etcd, CLUSTER).with_agents(), "each[m1].keep");
}

/// Measures the server's peak memory while it streams a snapshot from etcd to its disk, verifies it and uploads it.
#[test]
#[ignore = "tier: all"]
fn from_endpoints() {
    measure_backup(endpoints_setup, "to_server[m1].save");
}

/// Backs up a cluster of one to a bucket. `step` is the step that keeps the backup.
fn measure_backup(setup: fn(&LabEtcd) -> QuorateSetup, step: &str) {
    let (s3, etcd) = (
        LabS3Server::start(),
        LabEtcdBuilder::with_members(1).arg("--quota-backend-bytes=8000000000").start(),
    );
    etcd.put_megabytes("m1", database_megabytes());
    let mut quorate = setup(&etcd).set(S3_SETTINGS_POINTER, s3.settings()).start();
    await_verdict(&quorate, "single");
    let server = quorate.daemon().pid().unwrap().to_string();
    report_figure("idle_kb", &peak_memory_kb(&server).to_string());
    cli_stdout(&quorate, &["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "benchmark"]);
    eventually(GENEROUS_TIMEOUT * 10, "the backup ends", || {
        !runs(&quorate)[0]["outcome"].is_null()
    });
    let run = runs(&quorate).remove(0);
    assert_eq!(run["state"], "succeeded", "{run:#}");
    let bytes = step_output(&run, step)["backup_bytes"].to_string();
    assert!(s3.headers(&s3.keys()[0]).contains(&format!("content-length: {bytes}\r")));
    report_figure("uploaded_bytes", &bytes);
    report_figure("peak_kb", &peak_memory_kb(&server).to_string());
}
