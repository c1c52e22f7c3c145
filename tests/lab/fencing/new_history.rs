//! A cluster that comes back with other data stays in doubt until an operator accepts it, however far clients write.

use std::path::Path;

use std::{fs, process::Command};

use serde_json::{Value, json};

use super::manual_restore::{ACCEPT, restore_all_members, write_past_snapshot};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabS3Server, QUORATE_BINARY,
        QuorateSetup, eventually,
    },
    kubernetes::rbac::approve,
    rebuild::{
        bucket::{S3_SETTINGS_POINTER, run_until},
        server_backups::endpoints_setup,
    },
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_revision, await_run,
        await_verdict, cli_stdout, cluster_view, write_script,
    },
};

fn losses(quorate: &LabQuorate) -> Vec<Value> {
    quorate.get("losses").json()["items"].as_array().unwrap().clone()
}

/// Waits for a probe of the new history at `revision`, and asserts that it is doubted because of `sign`.
#[track_caller]
fn await_doubt(quorate: &LabQuorate, revision: i64, sign: &str) -> Value {
    let mut view = Value::Null;
    eventually(GENEROUS_TIMEOUT, &format!("revision {revision} is probed"), || {
        view = cluster_view(quorate);
        view["last_seen"]["revision"] == revision
            || view["reason"].to_string().contains(&format!("at revision {revision} ("))
    });
    assert!(view["reason"].to_string().contains(sign), "{view:#}");
    assert_eq!(view["problems"][0]["kind"], "history_changed", "{view:#}");
    assert!(losses(quorate).is_empty());
    view
}

/// Accepts the new history, which must record one loss.
#[track_caller]
fn accept(quorate: &LabQuorate, revision: i64) -> Value {
    cli_stdout(quorate, &ACCEPT);
    await_healthy_at_revision(quorate, revision);
    let [loss] = losses(quorate).try_into().unwrap();
    assert!(loss["state"] == "possible" && loss["upper"].is_null(), "{loss:#}");
    loss
}

/// Starts the quick start's configuration on a cluster with 20 keys, and backs it up.
fn backed_up_quick_start() -> (LabEtcd, LabQuorate, Value) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = endpoints_setup(&etcd).set("/clusters/0/etcd/backups/keep", json!(1)).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 20));
    let backup = run_until(&quorate, &["etcd-backup"], "succeeded");
    (etcd, quorate, backup)
}

fn restart_empty(etcd: &LabEtcd) {
    etcd.member_names().for_each(|name| etcd.destroy(name));
    etcd.start_all();
    etcd.wait_leader();
}

fn restart_all(etcd: &LabEtcd) {
    etcd.member_names().for_each(|name| etcd.kill9(name));
    etcd.start_all();
    etcd.wait_leader();
}

fn term(etcd: &LabEtcd) -> u64 {
    etcd.status(&etcd.wait_leader()).unwrap().term
}

#[test]
#[ignore = "tier: full"]
fn empty_restart_stays_in_doubt_until_accepted() {
    let (etcd, mut quorate, _) = backed_up_quick_start();
    restart_empty(&etcd);
    await_doubt(&quorate, 1, "a different history");
    quorate.kill9();
    let revision = etcd.put_many("m1", "other", 60);
    quorate.start();
    await_doubt(&quorate, revision, "its revision went backwards");
    let loss = accept(&quorate, revision);
    assert!(loss["lower"] == 20 && loss["last_seen_revision"] == 21, "{loss:#}");
}

/// The new cluster has the old IDs, and has passed the old revision, index and term. Only its keys differ.
#[test]
#[ignore = "tier: full, versions"]
fn unobserved_empty_restart_is_found_by_its_hash() {
    let (etcd, mut quorate, real) = backed_up_quick_start();
    quorate.sigterm();
    let old_term = term(&etcd);
    restart_empty(&etcd);
    while term(&etcd) < old_term {
        restart_all(&etcd);
    }
    let revision = etcd.put_many("m1", "other", 60);
    quorate.start();
    await_doubt(&quorate, revision, "its keys at an earlier revision");
    let loss = accept(&quorate, revision);

    // No backup has a lower revision than the real one, so only the doubt protects it.
    cli_stdout(&quorate, &["ack", loss["id"].as_str().unwrap(), "--reason", "reviewed"]);
    let later = [(); 3].map(|()| run_until(&quorate, &["etcd-backup"], "succeeded"));
    let exists = |run: &Value| {
        quorate.path(&format!("backups/kept/{CLUSTER}/{}.db", run["id"].as_str().unwrap())).exists()
    };
    assert_eq!((exists(&real), later.each_ref().map(exists)), (true, [false, false, true]));
}

#[test]
#[ignore = "tier: full, versions"]
fn unobserved_restarts_and_compactions_raise_no_doubt() {
    let (etcd, mut quorate, _) = backed_up_quick_start();
    // Compact below, exactly at and above the revision that was last hashed.
    for offset in [None, Some(-5), Some(0), Some(5)] {
        let hashed = cluster_view(&quorate)["last_seen"]["revision"].as_i64().unwrap();
        quorate.sigterm();
        restart_all(&etcd);
        let revision = etcd.put_many("m1", "k", 10);
        offset.inspect(|offset| etcd.compact("m1", hashed + offset));
        quorate.start();
        await_revision(&quorate, revision);
    }
    assert!(!quorate.log().contains("different history"), "{}", quorate.log());
}

/// All data directories are copied while the members are stopped. quorate's run verifies the copies, then starts them.
#[test]
#[ignore = "tier: full"]
fn own_start_on_copied_data_raises_no_doubt() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).start();
    await_healthy_at_revision(&quorate, revision);
    for member in etcd.members() {
        etcd.stop(&member.name);
        let (data, before) = (member.data.join("member"), member.data.with_extension("before"));
        fs::rename(&data, &before).unwrap();
        assert!(Command::new("cp").arg("-a").args([&before, &data]).status().unwrap().success());
    }
    await_verdict(&quorate, "lost");
    cli_stdout(&quorate, &["run", "etcd-start-members", "--cluster", CLUSTER, "--reason", "moved"]);
    let run = await_run(&quorate, &["awaiting_approval", "succeeded"]);
    if run["state"] == "awaiting_approval" {
        approve(&quorate, &run);
    }
    await_run(&quorate, &["succeeded"]);
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "later", 1));
    assert!(!quorate.log().contains("different history"), "{}", quorate.log());
}

/// An operator pauses the cluster and restores it with its usual token. Clients then write past the old revision.
#[track_caller]
fn check_restore_with_usual_token(setup: fn(&LabEtcd) -> QuorateSetup, is_observed: bool) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (snapshot, old_revision) = write_past_snapshot(&etcd);
    let mut quorate = setup(&etcd).start();
    await_healthy_at_revision(&quorate, old_revision);
    cli_stdout(&quorate, &["pause", CLUSTER, "--reason", "a manual restore"]);
    if !is_observed {
        quorate.sigterm();
    }
    restore_all_members(&etcd, &snapshot, "lab");
    let assert_warning = |quorate: &LabQuorate, revision| {
        let view = await_doubt(quorate, revision, "a different history");
        assert_eq!(view["problems"][0]["impact"], "at_risk", "{view:#}");
    };
    if is_observed {
        assert_warning(&quorate, 51);
    }
    let revision = etcd.put_many("m1", "on", 220);
    if !is_observed {
        quorate.start();
    }
    assert_warning(&quorate, revision);
    accept(&quorate, revision);
}

#[test]
#[ignore = "tier: full"]
fn restore_with_usual_token_is_one_warning() {
    check_restore_with_usual_token(auto_mode_setup, true);
}

#[test]
#[ignore = "tier: full"]
fn unobserved_restore_is_found_with_only_endpoints() {
    check_restore_with_usual_token(endpoints_setup, false);
}

/// Restarts a backed-up cluster empty and writes past its revision, so that only the pin tells the backups apart.
/// Returns the run of the last backup with the real data.
#[track_caller]
fn replace_backed_up_history(etcd: &LabEtcd, quorate: &LabQuorate) -> Value {
    await_healthy_at_revision(quorate, etcd.put_many("m1", "real", 20));
    let real = run_until(quorate, &["etcd-backup"], "succeeded");
    restart_empty(etcd);
    await_doubt(quorate, 1, "a different history");
    let revision = etcd.put_many("m1", "other", 60);
    await_doubt(quorate, revision, "a different history");
    let loss = accept(quorate, revision);
    cli_stdout(quorate, &["ack", loss["id"].as_str().unwrap(), "--reason", "noted"]);
    real
}

/// The file of a run's first backup.
fn backup_file(run: &Value) -> &Path {
    let mut outputs = run["steps"].as_array().unwrap().iter().map(|step| &step["output"]);
    let kept = outputs.find(|output| output["backup_bytes"].is_number()).unwrap();
    Path::new(kept["path"].as_str().unwrap())
}

#[test]
#[ignore = "tier: full"]
fn real_backup_outlasts_those_of_the_new_history() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let setup = endpoints_setup(&etcd).set("/clusters/0/etcd/backups/keep", json!(1));
    let quorate = setup.set(S3_SETTINGS_POINTER, s3.settings()).start();
    let real = replace_backed_up_history(&etcd, &quorate);
    let later = [(); 3].map(|()| run_until(&quorate, &["etcd-backup"], "succeeded"));
    assert_eq!(later.each_ref().map(|run| backup_file(run).exists()), [false, false, true]);
    let data = fs::read(backup_file(&real)).unwrap();
    assert!(data.windows(4).any(|bytes| bytes == b"real"));
    let uploaded = s3.get(&format!("etcd/{CLUSTER}/{}.db", real["id"].as_str().unwrap()));
    assert!(uploaded.eq(&data), "the bucket's copy differs");
    assert_eq!(s3.keys().len(), 4);
}

#[test]
#[ignore = "tier: full"]
fn agent_that_would_ignore_pins_deletes_nothing() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let setup = auto_mode_setup(&etcd).with_agents().set("/clusters/0/etcd/backups/keep", json!(1));
    // Simulate an old agent on h1 by renaming a feature in its greeting. The message's length stays the same.
    let filter = r"perl -e 'while (sysread STDIN, $_, 1 << 20) { s/etcd\.prune_/etcd.other_/g; syswrite STDOUT, $_ }'";
    let agent =
        write_script(setup.dir(), "old-agent", &format!("{QUORATE_BINARY} agent | {filter}"));
    let quorate = setup.set("/clusters/0/hosts/h1/transport", json!({"command": [agent]})).start();
    let real = replace_backed_up_history(&etcd, &quorate);
    let later = [(); 2].map(|()| run_until(&quorate, &["etcd-backup"], "succeeded"));
    let has = |member: &str, run: &Value| {
        let dir = etcd.dir().join("backups/kept").join(CLUSTER).join(member);
        dir.join(format!("{}.db", run["id"].as_str().unwrap())).exists()
    };
    let kept = |member| [&real, &later[0], &later[1]].map(|run| has(member, run));
    assert_eq!((kept("m1"), kept("m2")), ([true, false, false], [true, false, true]));
    assert!(later[1].to_string().contains("does not support `etcd.prune_backups`"));
}
