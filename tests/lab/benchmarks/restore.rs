//! Times the rebuild of a large database until the first accepted write, and the same restore by script.

use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::Value;

use super::{
    confirmation_time, database_megabytes, destroy_majority, parse_timestamp, peak_memory_kb,
    report_duration, report_figure,
};
use crate::{
    harness::{LabEtcd, LabEtcdBuilder, LabQuorate, LabTools, QuorateSetup, eventually, repo_path},
    steps::{CLUSTER, REPAIR_TIMEOUT, SHORT_GRACE, await_run, cli_stdout, lose_quorum},
};

/// Fills a cluster and destroys its majority. Returns once the rebuild awaits approval, with the ID of its run.
fn start_rebuild() -> (LabEtcd, LabQuorate, String) {
    let etcd = LabEtcdBuilder::with_members(3).arg("--quota-backend-bytes=8000000000").start();
    let revision = etcd.put_megabytes("m1", database_megabytes());
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    lose_quorum(&etcd, &quorate, revision);
    let id = await_run(&quorate, &["awaiting_approval"])["id"].as_str().unwrap().to_owned();
    (etcd, quorate, id)
}

/// Waits until the run has created this file beside the survivor's data.
fn await_run_file(etcd: &LabEtcd, id: &str, name: &str) {
    let path = etcd.member("m1").data.join(".quorate").join(id).join(name);
    eventually(REPAIR_TIMEOUT, &format!("{} exists", path.display()), || path.exists());
}

fn await_first_write(etcd: &LabEtcd) {
    let began = Instant::now();
    let has_leader = || etcd.status("m1").is_some_and(|status| status.leader.is_some());
    while !has_leader() || etcd.put("m1", "first", "v").is_err() {
        assert!(began.elapsed() < REPAIR_TIMEOUT, "no write is accepted");
        thread::sleep(Duration::from_millis(20));
    }
}

/// Reports each step that began before `until`: its start in milliseconds after `from`, its duration and its path.
pub(super) fn report_steps(run: &Value, from: Timestamp, until: Timestamp) {
    // Loops and calls have no times of their own.
    let is_timed = |step: &&Value| step["state"] == "done" && step["started_at"].is_string();
    for step in run["steps"].as_array().unwrap().iter().filter(is_timed) {
        let began = parse_timestamp(&step["started_at"]);
        if (from..until).contains(&began) {
            let offset = began.duration_since(from).as_millis();
            let took = parse_timestamp(&step["at"]).duration_since(began).as_millis();
            report_figure("step", &format!("{offset} {took} {}", step["path"].as_str().unwrap()));
        }
    }
}

/// Destroys the majority again, and times the script until the first accepted write.
fn measure_script(etcd: &LabEtcd) {
    destroy_majority(etcd);
    etcd.wait_leaderless("m1");
    let (tools, began) = (LabTools::find(), Instant::now());
    let mut script = Command::new(repo_path("benches/by-hand-restore.sh"));
    script.arg(etcd.dir()).env("ETCDCTL", &tools.etcdctl).env("ETCDUTL", &tools.etcdutl);
    assert!(script.status().unwrap().success());
    await_first_write(etcd);
    report_duration("by_hand_ms", began.elapsed());
}

/// Measures from an approval that is given once the restore has been prepared.
#[test]
#[ignore = "tier: all"]
fn of_a_late_approval() {
    let (etcd, mut quorate, id) = start_rebuild();
    let asked = Instant::now();
    await_run_file(&etcd, &id, "prepared.result");
    report_duration("prepared_ms", asked.elapsed());
    let began = Instant::now();
    cli_stdout(&quorate, &["approve", &id, "--reason", "two disks failed"]);
    await_first_write(&etcd);
    report_duration("restore_ms", began.elapsed());
    await_run(&quorate, &["succeeded"]);
    let peak = peak_memory_kb(&quorate.daemon().pid().unwrap().to_string());
    report_figure("peak_kb", &peak.to_string());
    eprintln!("{}", quorate.log());
    quorate.sigterm();
    measure_script(&etcd);
}

/// Measures from the incident's confirmation, with an approval that is given as soon as it is requested.
#[test]
#[ignore = "tier: all"]
fn of_an_immediate_approval() {
    let (etcd, mut quorate, id) = start_rebuild();
    cli_stdout(&quorate, &["approve", &id, "--reason", "two disks failed"]);
    // Poll etcd only once the restored data is being moved in. The script's restore is not slowed by polling either.
    await_run_file(&etcd, &id, "new.log");
    await_first_write(&etcd);
    let written = Timestamp::now();
    let run = await_run(&quorate, &["succeeded"]);
    let confirmed = confirmation_time(&quorate);
    report_duration("rebuild_ms", written.duration_since(confirmed).unsigned_abs());
    report_steps(&run, confirmed, written);
    quorate.sigterm();
    measure_script(&etcd);
}
