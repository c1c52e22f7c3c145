//! Restores and roll-backs from snapshot files that quorate did not take.

use std::{fs, path::Path, process::Command};

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{
    bucket::{assert_contains, await_all_lost, run_until},
    roll_back::{PLAYBOOK, roll_back},
};
use crate::{
    harness::{LabEtcd, LabEtcdBuilder, LabQuorate, LabTools},
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_member_at, await_run,
        member_pids,
    },
};

/// Saves a snapshot with etcdctl once m1 has reached a revision, and then runs a shell command in its directory.
fn save_snapshot(etcd: &LabEtcd, revision: i64, file: &Path, then: &str) {
    await_member_at(etcd, "m1", revision);
    let mut etcdctl = Command::new(&LabTools::find().etcdctl);
    etcdctl.args(["--endpoints", &etcd.member("m1").client, "snapshot", "save"]).arg(file);
    assert!(etcdctl.output().unwrap().status.success());
    let mut shell = Command::new("sh");
    assert!(
        shell.args(["-c", then]).current_dir(file.parent().unwrap()).status().unwrap().success()
    );
}

fn run_with_file(quorate: &LabQuorate, playbook: &str, file: &str, state: &str) -> Value {
    run_until(quorate, &[playbook, "--set", &format!("file={file}")], state)
}

/// Writes a copy of a snapshot that claims to be of etcd 9.x.
fn write_with_newer_version(snapshot: &Path, to: &Path) {
    const KEY: &[u8] = b"clusterVersion3";
    let mut bytes = fs::read(snapshot).unwrap();
    bytes.truncate(bytes.len() - 32);
    let places: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(KEY)).collect();
    for at in places {
        bytes[at + KEY.len() - 1] = b'9';
    }
    fs::write(to, [&bytes[..], &Sha256::digest(&bytes)].concat()).unwrap();
}

#[test]
#[ignore = "tier: full, versions"]
fn file_is_verified_before_the_request() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).with_agents().start();
    let then = "gzip -k own.db && head -c 9000 own.db >cut.db && head -c 500 own.db.gz >cut.gz && mkfifo pipe \
                && cat own.db /dev/zero | head -c 50M | gzip >long.gz";
    save_snapshot(&etcd, etcd.put_many("m1", "k", 30), &quorate.path("own.db"), then);
    write_with_newer_version(&quorate.path("own.db"), &quorate.path("newer.db"));
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "later", 4));
    let running = member_pids(&etcd);
    for (file, cause) in [
        ("cut.db", "it is truncated: it has 8.8 KiB of its"),
        ("cut.gz", "it is truncated or damaged"),
        ("long.gz", "it expands past"),
        ("newer.db", "the snapshot is of etcd 9."),
        ("log", "it is not an etcd snapshot"),
        ("pipe", "not a regular file"),
        ("absent.db", "Name a file on the quorate server"),
    ] {
        let run = run_with_file(&quorate, PLAYBOOK, file, "failed");
        assert_contains(&run["failure"], cause);
        assert!(run["ask"].is_null(), "{run:#}");
    }
    assert_eq!(member_pids(&etcd), running);

    let run =
        roll_back(&quorate, &["--set", &format!("file={}", quorate.path("own.db.gz").display())]);
    assert!(!run["ask"].to_string().contains("another cluster"), "{run:#}");
    assert_eq!((etcd.count_keys("m3", "k"), etcd.count_keys("m3", "later")), (Some(30), Some(0)));
    assert_eq!(quorate.get("losses").json()["items"][0]["upper"], 4);
    let backups = quorate.get(&format!("clusters/{CLUSTER}/backups")).json();
    assert_eq!(
        backups["backups"].as_array().map(Vec::len),
        Some(1),
        "a file became a backup: {backups:#}"
    );
}

/// The file is zipped like those of k3s and RKE2.
#[test]
#[ignore = "tier: full"]
fn file_of_another_cluster_says_so() {
    let (etcd, other) =
        (LabEtcdBuilder::with_members(3).start(), LabEtcdBuilder::with_members(1).start());
    let quorate = auto_mode_setup(&etcd).start();
    let then = "python3 -m zipfile -c other.zip other";
    save_snapshot(&other, other.put_many("m1", "foreign", 7), &quorate.path("other"), then);
    let revision = etcd.put_many("m1", "k", 30);
    await_healthy_at_revision(&quorate, revision);
    etcd.member_names().for_each(|name| etcd.destroy(name));
    await_all_lost(&quorate);
    let run = run_with_file(&quorate, "etcd-restore-backup", "other.zip", "awaiting_approval");
    assert_contains(&run["ask"], "belongs to another cluster");
    approve(&quorate, &run);
    await_run(&quorate, &["succeeded"]);
    assert_eq!((etcd.count_keys("m3", "foreign"), etcd.count_keys("m3", "k")), (Some(7), Some(0)));
    assert!(etcd.status("m3").unwrap().revision > revision);
}
