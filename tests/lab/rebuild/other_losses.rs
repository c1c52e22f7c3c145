//! Losses that the survivor's revision does not show. The request and the loss record must name them.

use std::{fs, process::Command};

use serde_json::{Value, json};

use super::bucket::{S3_SETTINGS_POINTER, await_all_lost, run_until};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, LabQuorate, LabS3Server, LabTools, eventually},
    kubernetes::rbac::{approve, propose_manual_run},
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_member_at, await_revision,
        await_run, await_verdict, cli_stdout, runs, send_quorum_alert,
        shorten_cooldown_and_backoff,
    },
};

/// Asserts that the rebuild asks although it is within the loss budget, and that the request and the record say `text`.
#[track_caller]
fn assert_rebuild_names_loss(quorate: &LabQuorate, text: &str) -> Value {
    let earlier = runs(quorate).len();
    send_quorum_alert(quorate);
    eventually(GENEROUS_TIMEOUT, "a rebuild starts", || runs(quorate).len() > earlier);
    let run = await_run(quorate, &["awaiting_approval", "succeeded"]);
    assert!(run["ask"]["loss"]["text"].to_string().contains(text), "{:#}", run["ask"]);
    approve(quorate, &run);
    eventually(GENEROUS_TIMEOUT, "the loss is recorded", || {
        !quorate.get("losses").json()["items"][0].is_null()
    });
    let loss = quorate.get("losses").json()["items"][0].take();
    assert!(loss["state"] == "possible" && loss["text"].to_string().contains(text), "{loss:#}");
    loss
}

#[track_caller]
fn check_v2_keys(snapshot_count: &str) {
    let etcd = LabEtcdBuilder::with_members(3).arg("--enable-v2").arg(snapshot_count).start();
    let mut set = Command::new(&LabTools::find().etcdctl);
    set.env("ETCDCTL_API", "2").args(["--endpoints", &etcd.member("m1").client]);
    let output = set.args(["set", "/service/db/leader", "pg1"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let revision = etcd.put_many("m1", "k", 30);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    assert!(assert_rebuild_names_loss(&quorate, "v2 keys are lost")["upper"].is_null());
}

#[test]
#[ignore = "tier: full"]
fn v2_keys_in_the_wal_are_named() {
    check_v2_keys("--snapshot-count=100000");
}

#[test]
#[ignore = "tier: full"]
fn v2_keys_in_a_snap_file_are_named() {
    check_v2_keys("--snapshot-count=10");
}

/// The survivor was down during the last writes, and the hosts that backed them up are lost with their backups.
#[test]
#[ignore = "tier: full"]
fn newer_backup_in_the_bucket_is_named() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let setup = auto_mode_setup(&etcd).set(S3_SETTINGS_POINTER, s3.settings());
    let setup = setup.set("/watch/timeout", json!("4s"));
    let quorate = setup.with_grace_period("{for: 8s, samples: 2, max_gap: 8s}").start();
    let kept = etcd.put_many("m1", "k", 10);
    await_member_at(&etcd, "m3", kept);
    await_healthy_at_revision(&quorate, kept);
    etcd.stop("m3");
    eventually(GENEROUS_TIMEOUT, "two take writes", || etcd.put("m1", "late", "v").is_ok());
    let revision = etcd.put_many("m1", "later", 5);
    await_revision(&quorate, revision);
    let backup = run_until(&quorate, &["etcd-backup"], "succeeded");
    etcd.destroy("m1");
    etcd.destroy("m2");
    fs::remove_dir_all(etcd.dir().join("backups/kept")).unwrap();
    etcd.start("m3");
    let named = format!("{}.db has revision {revision}", backup["id"].as_str().unwrap());
    assert_eq!(assert_rebuild_names_loss(&quorate, &named)["lower"], revision - kept);
}

/// A forced rebuild keeps the cluster ID and reuses revisions, so those of an earlier backup say nothing about the loss.
#[test]
#[ignore = "tier: full"]
fn backup_from_before_a_forced_rebuild_has_an_unknown_loss() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let setup = auto_mode_setup(&etcd).edit_rules("responses", shorten_cooldown_and_backoff);
    let quorate =
        setup.set("/clusters/0/etcd/allow", json!(["force_new_cluster_below_fix"])).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 10));
    let backup = run_until(&quorate, &["etcd-backup"], "succeeded");
    etcd.destroy("m2");
    etcd.destroy("m3");
    await_verdict(&quorate, "lost");
    approve(&quorate, &propose_manual_run(&quorate, &["etcd-force-new-cluster"]));
    await_run(&quorate, &["succeeded"]);
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "after", 5));
    etcd.member_names().for_each(|name| etcd.destroy(name));
    await_all_lost(&quorate);

    let restore = |more: &[&str]| {
        let overrides =
            ["--override", "cooldown", "--override", "backoff", "--override", "attempts"];
        let order = ["run", "etcd-restore-backup", "--cluster", CLUSTER, "--reason", "all is lost"];
        cli_stdout(&quorate, &[&order[..], &overrides, more].concat());
        await_run(&quorate, &["awaiting_approval", "failed", "undone"])
    };
    let unnamed = restore(&[]);
    assert!(unnamed["failure"].to_string().contains("before the last rebuild"), "{unnamed:#}");
    let named = restore(&["--set", &format!("backup={}", backup["id"].as_str().unwrap())]);
    assert!(named["ask"].to_string().contains("the loss cannot be counted"), "{named:#}");
    assert!(
        named["ask"]["loss"]["upper"].is_null() && named["ask"]["loss"]["from"].is_null(),
        "{named:#}"
    );
}
