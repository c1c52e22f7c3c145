//! Measures what clients notice of a backup and of a roll-back, and the time of an encrypted upload.

use std::{
    fs,
    hash::{DefaultHasher, Hasher},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    clients::{Attempt, failures_and_stall, write_during},
    database_megabytes, parse_timestamp, peak_memory_kb, report_duration, report_figure,
    restore::report_steps,
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabS3Server, LabTools, QuorateSetup,
        eventually, eventually_some, repo_path,
    },
    kubernetes::rbac::approve,
    rebuild::{
        bucket::{S3_SETTINGS_POINTER, manual_run_args},
        roll_back::PLAYBOOK,
    },
    steps::{CLUSTER, await_verdict, cli_stdout, runs, step_output},
};

/// How long the clients write without a backup.
const BASELINE: Duration = Duration::from_secs(30);

/// Starts a cluster whose values compress to about a quarter.
fn start_large_cluster(members: u8) -> LabEtcd {
    let etcd =
        LabEtcdBuilder::with_members(members).arg("--quota-backend-bytes=8000000000").start();
    let mut random = DefaultHasher::new();
    let mut field = || {
        random.write_u8(0);
        format!(r#""metadata.labels.a":"{:016x}","#, random.finish())
    };
    etcd.put_megabytes_of("m1", database_megabytes(), || (0..256).map(|_| field()).collect());
    assert!(Command::new("sync").status().unwrap().success()); // Or the disk is still busy with that data.
    etcd
}

/// Waits until the newest run is in this state, for as long as a large database may need.
fn await_slow_run(quorate: &LabQuorate, state: &str) -> Value {
    eventually_some(GENEROUS_TIMEOUT * 10, state, || {
        thread::sleep(Duration::from_millis(500));
        let run = runs(quorate).pop().unwrap();
        assert!(
            run["state"] == state || run["outcome"].is_null() && run["parked"].is_null(),
            "{:#}",
            run["failure"]
        );
        (run["state"] == state).then_some(run)
    })
}

fn back_up(quorate: &LabQuorate) -> Value {
    cli_stdout(quorate, &manual_run_args(&["etcd-backup"]));
    await_slow_run(quorate, "succeeded")
}

fn report_latency(name: &str, clients: &[Vec<Attempt>]) {
    let latency =
        |attempt: &Attempt| attempt.time.end.duration_since(attempt.time.start).unsigned_abs();
    let mut latencies: Vec<_> = clients.iter().flatten().map(latency).collect();
    latencies.sort_unstable();
    for (figure, percent) in [("p50", 50), ("p99", 99), ("max", 100)] {
        report_duration(
            &format!("{name}_{figure}_ms"),
            latencies[(latencies.len() - 1) * percent / 100],
        );
    }
    let failures: usize = clients.iter().map(|client| failures_and_stall(client).0).sum();
    report_figure(&format!("{name}_failed"), &failures.to_string());
}

#[test]
#[ignore = "tier: all"]
fn of_write_latency() {
    let etcd = start_large_cluster(3);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_agents().start();
    await_verdict(&quorate, "healthy");
    report_latency("idle", &write_during(&etcd, || thread::sleep(BASELINE)));
    let began = Instant::now();
    report_latency("backup", &write_during(&etcd, || _ = back_up(&quorate)));
    report_duration("backup_ms", began.elapsed());
}

/// Reports the longest time without an accepted write, for the client of the member that is back first.
fn measure_outage(etcd: &LabEtcd, name: &str, roll_back: impl FnOnce()) {
    let clients = write_during(etcd, || {
        roll_back();
        etcd.wait_leader();
        etcd.member_names().for_each(|member| {
            eventually(GENEROUS_TIMEOUT, "a write is accepted", || {
                etcd.put(member, "k", "v").is_ok()
            });
        });
    });
    report_duration(name, clients.iter().map(|client| failures_and_stall(client).1).min().unwrap());
}

/// The approval is given once the restore has been prepared.
#[test]
#[ignore = "tier: all"]
fn of_a_roll_back() {
    let etcd = start_large_cluster(3);
    let mut quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_agents().start();
    await_verdict(&quorate, "healthy");
    let backup = step_output(&back_up(&quorate), "each[m1].keep")["path"].clone();
    let began = Instant::now();
    cli_stdout(&quorate, &manual_run_args(&[PLAYBOOK]));
    let run = await_slow_run(&quorate, "awaiting_approval");
    report_duration("request_ms", began.elapsed());
    let member = etcd.member(step_output(&run, "choose")["member"].as_str().unwrap());
    let prepared =
        member.data.join(".quorate").join(run["id"].as_str().unwrap()).join("prepared.result");
    eventually(GENEROUS_TIMEOUT * 10, "the restore is prepared", || prepared.exists());
    measure_outage(&etcd, "roll_back_ms", || {
        let approved = Timestamp::now();
        approve(&quorate, &run);
        report_steps(&await_slow_run(&quorate, "succeeded"), approved, Timestamp::now());
    });
    quorate.sigterm();
    measure_outage(&etcd, "by_hand_ms", || {
        let mut script = Command::new(repo_path("benches/by-hand-roll-back.sh"));
        script
            .arg(etcd.dir())
            .arg(backup.as_str().unwrap())
            .env("ETCDUTL", &LabTools::find().etcdutl);
        assert!(script.status().unwrap().success());
    });
}

#[test]
#[ignore = "tier: all"]
fn of_an_encrypted_upload() {
    let (s3, etcd) = (LabS3Server::start(), start_large_cluster(1));
    let shell = |script: &str| {
        let ran = Command::new("bash")
            .args(["-o", "pipefail", "-ec", script])
            .current_dir(etcd.dir())
            .output()
            .unwrap();
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8(ran.stdout).unwrap().trim().to_owned()
    };
    let recipient = shell("age-keygen | age-keygen -y");
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_agents()
        .set(S3_SETTINGS_POINTER, s3.settings());
    let mut quorate = setup
        .set(&format!("{S3_SETTINGS_POINTER}/age"), json!({"recipients": [recipient]}))
        .start();
    await_verdict(&quorate, "single");
    let run = back_up(&quorate);
    let is_upload = |step: &&Value| step["path"] == "to_bucket[m1].s3_upload";
    let step = run["steps"].as_array().unwrap().iter().find(is_upload).unwrap();
    let took = parse_timestamp(&step["at"]).duration_since(parse_timestamp(&step["started_at"]));
    report_duration("upload_ms", took.unsigned_abs());
    report_figure(
        "peak_kb",
        &peak_memory_kb(&quorate.daemon().pid().unwrap().to_string()).to_string(),
    );
    let (snapshot, began) =
        (step_output(&run, "each[m1].keep")["path"].to_string(), Instant::now());
    shell(&format!("zstd --quiet --stdout {snapshot} | age --recipient {recipient} >by-hand.age"));
    report_duration("by_hand_ms", began.elapsed());
    report_figure(
        "object_bytes",
        &fs::metadata(etcd.dir().join("by-hand.age")).unwrap().len().to_string(),
    );
}
