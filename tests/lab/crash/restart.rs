//! quorate continues its work after a shutdown.
//!
//! These tests cover orderly shutdown, retained history, and grace periods across restarts and clock changes.
//! `step_boundaries` covers kills.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    crash::step_boundaries::assert_joined_once,
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabQuorate, LabTools, LabWebhookBody, eventually,
        report::store,
    },
    rebuild::losses::assert_loss_records_accurate,
    steps::{
        CLUSTER, REPAIR_TIMEOUT, assert_rebuilt, auto_mode_setup, await_healthy_at_revision,
        await_run, cluster_view, decision_reason, incidents, rebuild_attempts_metric, runs,
        send_quorum_alert,
    },
};

/// Writes an `etcdutl` wrapper that records each restore and delays it until the file `go` exists.
fn write_gated_etcdutl(dir: &Path) -> PathBuf {
    let (path, real) = (dir.join("etcdutl"), LabTools::find().etcdutl.display());
    let text = format!(
        "#!/bin/bash\nif [ \"$2\" = restore ]; then\n    echo >>'{dir}/restores'\n    \
         while [ ! -e '{dir}/go' ]; do sleep 0.05; done\nfi\nexec {real} \"$@\"\n",
        dir = dir.display()
    );
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// Covers requirements E22, B12, B14, B15 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn sigterm_finishes_step_and_run_resumes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 200);
    let setup = auto_mode_setup(&etcd);
    let dir = setup.dir().to_owned();
    let tool = write_gated_etcdutl(&dir);
    let mut quorate = setup.set("/clusters/0/etcd/tools/etcdutl", json!(tool)).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    eventually(REPAIR_TIMEOUT, "the restore is under way", || dir.join("restores").exists());
    quorate.daemon().signal(Signal::TERM);
    let late = LabWebhookBody::firing("TooLate", "2026-11-21T03:33:52.24Z");
    eventually(GENEROUS_TIMEOUT, "intake has stopped", || quorate.post_webhook(&late).code == 0);
    assert!(quorate.daemon().is_running(), "the step under way was left alone");
    fs::write(dir.join("go"), "").unwrap();
    assert_eq!(quorate.daemon().wait().code(), Some(0), "{}", quorate.log());
    let journal = store::read_table_rows(&quorate.path("data")).journal;
    let is_done = |row: &&String| row.contains("step_done") && row.contains("\"step\":\"restore\"");
    assert_eq!(journal.iter().filter(is_done).count(), 1, "the step reached the journal");
    assert!(
        !journal.iter().any(|row| row.contains("\"step\":\"start\"")),
        "and nothing more began"
    );
    quorate.start();
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 200);
    assert_joined_once(&etcd);
    assert_eq!(fs::read_to_string(dir.join("restores")).unwrap().len(), 1, "restored once");

    // Runs, losses, incidents and their metrics are unchanged after another restart.
    eventually(GENEROUS_TIMEOUT, "the incident is closed", || {
        incidents(&quorate, "etcd-quorum-lost")[0]["phase"] == "closed"
    });
    let kept = |quorate: &LabQuorate| -> Value {
        let mut runs = runs(quorate);
        for run in &mut runs {
            // `problem` describes the latest probe, and is not stored.
            run.as_object_mut().unwrap().remove("problem");
        }
        json!({
            "runs": runs, "losses": quorate.get("losses").json(),
            "incidents": incidents(quorate, "etcd-quorum-lost"),
            "attempts": rebuild_attempts_metric(quorate, "succeeded"),
            "open": quorate.metric("quorate_data_loss_possible", &[("cluster", CLUSTER)]),
        })
    };
    let before = kept(&quorate);
    assert_eq!(before["attempts"], 1.0);
    quorate.kill9();
    quorate.start();
    assert_eq!(before, kept(&quorate));
}

/// Covers requirements E13, E21 (tests/README.md). Ten minutes after a rebuild all members are compared once more.
#[test]
#[ignore = "tier: full"]
fn verification_repeats_after_ten_minutes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = auto_mode_setup(&etcd);
    let clock = setup.dir().join("offset");
    let mut quorate = setup.write_without_starting();
    use_fake_clock(&mut quorate, &clock);
    quorate.start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_loss_records_accurate(&etcd, &quorate);
    let proofs = |quorate: &LabQuorate| -> Vec<String> {
        let journal = store::read_table_rows(&quorate.path("data")).journal;
        let is_proof =
            |row: &String| row.contains("watch_reported") && row.contains("\"kind\":\"proof\"");
        journal.into_iter().filter(is_proof).collect()
    };
    assert_eq!(proofs(&quorate), Vec::<String>::new(), "it is not due yet");
    quorate.kill9();
    step_clock(&clock, Duration::from_mins(11));
    quorate.start();
    eventually(GENEROUS_TIMEOUT, "the proof is repeated", || !proofs(&quorate).is_empty());
    let found = proofs(&quorate);
    assert!(found.len() == 1 && found[0].contains("\"is_well\":true"), "{found:?}");
}

/// Shifts quorate's wall clock by the offset in the file `clock`, initially zero. The monotonic clock is unaffected.
pub(crate) fn use_fake_clock(quorate: &mut LabQuorate, clock: &Path) {
    step_clock(clock, Duration::ZERO);
    for (name, value) in [
        ("LD_PRELOAD", libfaketime().to_str().unwrap()),
        ("FAKETIME_TIMESTAMP_FILE", clock.to_str().unwrap()),
        ("FAKETIME_NO_CACHE", "1"),
        ("DONT_FAKE_MONOTONIC", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ] {
        quorate.daemon().set_env(name, value);
    }
}

/// Sets the clock offset. The file is replaced atomically, because it can be read at any moment.
pub(crate) fn step_clock(clock: &Path, forward: Duration) {
    let new = clock.with_extension("new");
    fs::write(&new, format!("+{:.1}", forward.as_secs_f64())).unwrap();
    fs::rename(new, clock).unwrap();
}

/// The path of libfaketime, which changes a process's wall clock.
pub(crate) fn libfaketime() -> PathBuf {
    let folders = fs::read_dir("/usr/lib").unwrap().flatten();
    let found = folders.map(|entry| entry.path().join("faketime/libfaketime.so.1"));
    found.into_iter().find(|path| path.exists()).expect("libfaketime is installed: run tests/run")
}

/// Covers requirement B12 (tests/README.md). Neither a forward clock step nor a restart shortens the grace period.
#[test]
#[ignore = "tier: full"]
fn clock_step_never_shortens_grace_period() {
    const GRACE_PERIOD: Duration = Duration::from_secs(12);
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = auto_mode_setup(&etcd).with_grace_period("{for: 12s, samples: 4, max_gap: 6s}");
    let clock = setup.dir().join("offset");
    let forward = |by| step_clock(&clock, by);
    let mut quorate = setup.write_without_starting();
    use_fake_clock(&mut quorate, &clock);
    quorate.start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "the first sample", || {
        cluster_view(&quorate)["verdict"] == "lost"
    });
    assert_eq!(decision_reason(&quorate), "grace");
    // Advance the clock in small steps. One large step would look like a gap between probes longer than `max_gap`,
    // which restarts the grace period.
    let began = Instant::now();
    eventually(GENEROUS_TIMEOUT, "most of the grace", || {
        forward(2 * began.elapsed());
        assert!(runs(&quorate).is_empty(), "{:?} of {GRACE_PERIOD:?}", began.elapsed());
        began.elapsed() > GRACE_PERIOD * 3 / 4
    });
    // After the restart, the clock is an hour ahead of the stored times.
    forward(Duration::from_hours(1));
    let restarted = Instant::now();
    quorate.kill9();
    quorate.start();
    let ahead = last_log_timestamp(&quorate.log()).duration_since(SystemTime::now()).unwrap();
    assert!(ahead > Duration::from_mins(59), "the clock was not stepped: {ahead:?}");
    eventually(GENEROUS_TIMEOUT, "a run begins in its own time", || {
        let began = !runs(&quorate).is_empty();
        assert!(
            !began || restarted.elapsed() >= GRACE_PERIOD,
            "{:?} of {GRACE_PERIOD:?}",
            restarted.elapsed()
        );
        began
    });
}

/// The timestamp of the last log line that has one.
fn last_log_timestamp(log: &str) -> SystemTime {
    let mut times = log.lines().rev().filter_map(|line| line.split_once(' ')?.0.parse().ok());
    let last: jiff::Timestamp = times.next().expect("a line with a time");
    last.try_into().unwrap()
}
