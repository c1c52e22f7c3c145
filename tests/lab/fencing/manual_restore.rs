//! A cluster that an operator restored from an older backup is never stopped.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabEtcdMember, LabTools, RecordingRelay,
        eventually,
    },
    rebuild::abandoned::etcdctl,
    steps::{
        CLUSTER, assert_no_repair_starts, attest, auto_mode_setup, await_healthy_at_revision,
        await_run, await_verdict, cli_stdout, cluster_view, member_pids, runs, send_quorum_alert,
        shorten_cooldown_and_backoff,
    },
};

#[track_caller]
fn run_checked(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Restores every member from `backup`, as etcd's disaster recovery guide describes.
#[track_caller]
pub(super) fn restore_all_members(etcd: &LabEtcd, backup: &Path, token: &str) {
    restore_members(etcd, etcd.members(), backup, token);
    etcd.wait_leader();
}

/// Restores `members` from `backup` as a cluster of their own, and starts them.
#[track_caller]
fn restore_members(etcd: &LabEtcd, members: &[LabEtcdMember], backup: &Path, token: &str) {
    let all: Vec<String> = members.iter().map(|one| format!("{}={}", one.name, one.peer)).collect();
    for member in members {
        etcd.stop(&member.name);
    }
    for member in members {
        fs::rename(&member.data, etcd.dir().join(format!("{}-before", member.name))).unwrap();
        let mut restore = Command::new(&LabTools::find().etcdutl);
        restore.args(["snapshot", "restore"]).arg(backup).args(["--name", &member.name]);
        restore.arg("--data-dir").arg(&member.data).args(["--initial-cluster", &all.join(",")]);
        restore.args(["--initial-cluster-token", token]);
        run_checked(restore.args(["--initial-advertise-peer-urls", &member.peer]));
    }
    for member in members {
        etcd.start(&member.name);
    }
}

/// Writes 50 keys, saves a snapshot, and writes 200 more. Returns the snapshot and the last revision.
#[track_caller]
pub(super) fn write_past_snapshot(etcd: &LabEtcd) -> (PathBuf, i64) {
    etcd.put_many("m1", "k", 50);
    let backup = etcd.dir().join("backup.db");
    let mut save = Command::new(&LabTools::find().etcdctl);
    save.args(["--endpoints", &etcd.member("m1").client, "snapshot", "save"]);
    run_checked(save.arg(&backup));
    (backup, etcd.put_many("m1", "late", 200))
}

#[track_caller]
fn check_manual_restore(token: &str) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (backup, revision) = write_past_snapshot(&etcd);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    restore_all_members(&etcd, &backup, token);
    let before = member_pids(&etcd);
    send_quorum_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "quorate says that it is another history", || {
        let reason = cluster_view(&quorate)["reason"].to_string();
        reason.contains("accepts writes at revision") && reason.contains("before stopping it")
    });
    assert_no_repair_starts(&etcd, &quorate);
    assert!(!quorate.log().contains("cluster from before the rebuild"), "{}", quorate.log());
    attest(&quorate, &["m1", "m2", "m3"]);
    await_verdict(&quorate, "healthy");
    assert_eq!(member_pids(&etcd), before);
    assert_eq!(runs(&quorate).len(), 0);
    assert!(etcd.put("m1", "writable", "still").is_ok());
    assert_eq!(etcd.count_keys("m2", "k"), Some(50));
}

/// Covers requirements E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn restore_with_old_ids_needs_attestation() {
    check_manual_restore("lab");
}

/// Covers requirements E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn restore_with_new_ids_needs_attestation() {
    check_manual_restore("restored");
}

pub(super) const ACCEPT: [&str; 4] = ["accept-history", CLUSTER, "--reason", "restored on purpose"];

/// A restore is reported and accepted with one command, and the last backup of the previous history stays.
#[track_caller]
fn check_acceptance(token: &str) {
    let (etcd, chat) = (LabEtcdBuilder::with_members(3).start(), RecordingRelay::start());
    let (snapshot, revision) = write_past_snapshot(&etcd);
    let setup = auto_mode_setup(&etcd).set("/clusters/0/etcd/backups/keep", json!(1));
    let url_file = setup.dir().join("chat");
    fs::write(&url_file, chat.url()).unwrap();
    let quorate = setup.set("/notify/webhook", json!({"url_file": url_file})).start();
    let await_message = |part: &str| {
        eventually(GENEROUS_TIMEOUT, part, || {
            chat.received_requests().iter().any(|it| it.body["text"].to_string().contains(part))
        });
    };
    let order = ["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "a test"];
    let back_up = |count: usize| {
        cli_stdout(&quorate, &order);
        eventually(GENEROUS_TIMEOUT, "the backup ends", || {
            runs(&quorate).iter().filter(|run| run["state"] == "succeeded").count() == count
        });
        let run = runs(&quorate).pop().unwrap();
        let mut outputs = run["steps"].as_array().unwrap().iter().map(|step| &step["output"]);
        let kept = outputs.find(|output| output["backup_bytes"].is_number()).unwrap();
        PathBuf::from(kept["path"].as_str().unwrap())
    };
    await_healthy_at_revision(&quorate, revision);
    assert!(quorate.cli(&ACCEPT).stderr.contains("nothing to accept"));
    let old_backup = back_up(1);

    restore_all_members(&etcd, &snapshot, token);
    let pids = member_pids(&etcd);
    await_message("quorate accept-history lab");
    let problem = cluster_view(&quorate)["problems"][0].take();
    assert_eq!(problem["kind"], "history_changed", "{problem:#}");
    assert_eq!(problem["next"][0]["action"], "accept_history", "{problem:#}");
    let refused = quorate.cli(&["attest", CLUSTER, "m1", "--gone", "--reason", "restored"]);
    let reply = refused.stdout + &refused.stderr;
    assert!(reply.contains("accept-history") && !reply.contains("Power it off"), "{reply}");
    quorate.cli(&order);
    eventually(GENEROUS_TIMEOUT, "no run is open", || {
        runs(&quorate).iter().all(|run| run["finished_at"].is_string())
    });

    assert!(cli_stdout(&quorate, &ACCEPT).contains(&format!("reached revision {revision}")));
    await_verdict(&quorate, "healthy");
    await_message("backups and repairs resume");
    assert_eq!(cluster_view(&quorate)["attested"], json!(null));
    assert_eq!(member_pids(&etcd), pids);
    let new_backup = back_up(2);
    assert!(old_backup.exists() && new_backup.exists());
}

#[test]
#[ignore = "tier: full"]
fn restore_with_old_ids_is_accepted() {
    check_acceptance("lab");
}

#[test]
#[ignore = "tier: full"]
fn restore_with_new_ids_is_accepted() {
    check_acceptance("restored");
}

#[test]
#[ignore = "tier: full"]
fn restore_is_refused_while_old_members_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (snapshot, revision) = write_past_snapshot(&etcd);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    restore_members(&etcd, &etcd.members()[..1], &snapshot, "restored");
    eventually(GENEROUS_TIMEOUT, "m1 leads", || etcd.put("m1", "new", "history").is_ok());
    let await_refusal = |part: &str| {
        eventually(GENEROUS_TIMEOUT, part, || {
            let reply = quorate.cli(&[&ACCEPT[..], &["--others-off"]].concat());
            assert_ne!(reply.code, 0, "{reply:?}");
            reply.stderr.contains(part)
        });
    };
    await_refusal("Two clusters answer");
    etcd.stop("m2");
    await_refusal("may still run on m3");

    etcd.stop("m3");
    cli_stdout(&quorate, &ACCEPT);
    await_verdict(&quorate, "single");
}

/// An operator starts a stopped member with a manual run. No alert has fired.
/// Covers requirement B18 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn manual_run_starts_stopped_member() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).start();
    await_verdict(&quorate, "healthy");
    etcd.stop("m3");
    await_verdict(&quorate, "degraded");
    let order = ["run", "etcd-start-members", "--cluster", CLUSTER, "--reason", "m3 is down"];
    let said = cli_stdout(&quorate, &order);
    assert!(said.starts_with("run_"), "{said}");
    let run = await_run(&quorate, &["succeeded"]);
    assert!(run["by"].as_str().unwrap().ends_with("(manual run): m3 is down"), "{run:#}");
    await_verdict(&quorate, "healthy");
}

/// A member without data bootstraps its own cluster, as kubeadm's first member does. If quorate trusted that cluster,
/// it would make the only member with the real data join it.
/// Covers requirements E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn rebootstrapped_member_stays_untrusted_despite_writes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.start_with("m1", &[&format!("--initial-cluster=m1={}", etcd.member("m1").peer)]);
    let await_told = |revision: i64| {
        eventually(
            GENEROUS_TIMEOUT,
            &format!("another history is told of, at revision {revision}"),
            || {
                let told = format!("accepts writes at revision {revision} (");
                cluster_view(&quorate)["reason"].to_string().contains(&told)
            },
        );
    };
    await_told(1);
    await_told(etcd.put_many("m1", "other", 40));
    assert_eq!(cluster_view(&quorate)["last_seen"]["revision"], revision);
}

/// Kills all members while quorate is down. `begin` restarts some without data, so that they form a new cluster, which
/// is then written to until its revision exceeds the last one that quorate saw. Asserts that quorate trusts the new
/// cluster only after an attestation.
#[track_caller]
fn check_unobserved_new_cluster(etcd: &LabEtcd, begin: impl FnOnce()) {
    let revision = etcd.put_many("m1", "k", 20);
    let mut quorate = auto_mode_setup(etcd).start();
    await_healthy_at_revision(&quorate, revision);
    quorate.sigterm();
    etcd.member_names().for_each(|name| etcd.kill9(name));
    begin();
    etcd.wait_leader();
    etcd.put_many("m1", "other", 60);
    quorate.start();
    send_quorum_alert(&quorate);
    assert_no_repair_starts(etcd, &quorate);
    let seen = cluster_view(&quorate);
    assert_eq!(seen["last_seen"]["revision"], revision, "{seen:#}");
    assert!(seen["reason"].to_string().contains("`quorate accept-history"), "{seen:#}");
    attest(&quorate, &["m1", "m2", "m3"]);
    eventually(GENEROUS_TIMEOUT, "it is believed", || {
        cluster_view(&quorate)["last_seen"]["revision"] == 61
    });
}

fn bootstrap_m1_alone(etcd: &LabEtcd) {
    etcd.wipe("m1");
    etcd.start_with("m1", &[&format!("--initial-cluster=m1={}", etcd.member("m1").peer)]);
}

/// Covers requirements E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unobserved_member_rebootstrap_is_untrusted() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    check_unobserved_new_cluster(&etcd, || bootstrap_m1_alone(&etcd));
}

/// A cluster grown from `m1`, as kubeadm builds it. If `m1` later bootstraps alone without data, it gets the same ids
/// again.
fn cluster_grown_from_m1() -> LabEtcd {
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.member_names().for_each(|name| etcd.kill9(name));
    bootstrap_m1_alone(&etcd);
    let mut all = format!("--initial-cluster=m1={}", etcd.member("m1").peer);
    for name in ["m2", "m3"] {
        etcd.wait_leader();
        let peer = &etcd.member(name).peer;
        let add = ["member", "add", name, "--peer-urls", peer];
        eventually(GENEROUS_TIMEOUT, "it is added", || {
            etcdctl(&etcd, &add).err().is_none_or(|said| said.contains("already exists"))
        });
        all = format!("{all},{name}={peer}");
        etcd.wipe(name);
        etcd.start_with(name, &[&all, "--initial-cluster-state=existing"]);
    }
    etcd.wait_leader();
    etcd
}

/// Covers requirements E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn rebootstrap_with_old_ids_is_untrusted() {
    let etcd = cluster_grown_from_m1();
    check_unobserved_new_cluster(&etcd, || bootstrap_m1_alone(&etcd));
}

/// `m1` bootstraps a new cluster, and compacts every revision at which its data could be compared with the old
/// cluster's. quorate must neither start `m1` nor rebuild from it.
/// Covers requirements E1, E4, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn rebootstrapped_member_is_never_reused() {
    let etcd = cluster_grown_from_m1();
    let revision = etcd.put_many("m1", "k", 20);
    let mut quorate =
        auto_mode_setup(&etcd).edit_rules("responses", shorten_cooldown_and_backoff).start();
    await_healthy_at_revision(&quorate, revision);
    quorate.sigterm();
    etcd.kill9("m1");
    etcd.destroy("m2");
    etcd.wait_leaderless("m3");
    // Pause `m3`, whose vote requests would depose `m1` as leader.
    etcd.pause("m3");
    bootstrap_m1_alone(&etcd);
    eventually(GENEROUS_TIMEOUT, "it serves", || etcd.put("m1", "other", "v").is_ok());
    etcd.compact("m1", etcd.put_many("m1", "other", 60) - 5);
    etcd.stop("m1");
    etcd.resume("m3");
    quorate.start();
    send_quorum_alert(&quorate);
    let await_refusal = |words: &str| {
        eventually(GENEROUS_TIMEOUT, words, || {
            runs(&quorate).iter().any(|run| run["failure"].to_string().contains(words))
        });
    };
    await_refusal("m1 must not vote: its data was replaced");
    attest(&quorate, &["m1"]);
    await_refusal("cannot be compared with that of m3");
    assert_eq!((etcd.pid("m1"), etcd.count_keys("m3", "k")), (None, Some(20)));
}

/// Two wiped members bootstrap a new cluster with the old ids and member list. Its raft log gives it away, because it
/// lacks the entries that the old cluster's lease grants added.
/// Covers requirements E4, E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unobserved_majority_rebootstrap_is_untrusted() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    for _ in 0..15 {
        eventually(GENEROUS_TIMEOUT, "a lease", || {
            etcdctl(&etcd, &["lease", "grant", "900"]).is_ok()
        });
    }
    check_unobserved_new_cluster(&etcd, || {
        for name in ["m1", "m2"] {
            etcd.wipe(name);
            etcd.start(name);
        }
    });
}
