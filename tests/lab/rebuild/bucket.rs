//! Backups in an S3 bucket, and restores from it.

mod encryption;
mod minio;
mod refusals;

use std::fs;

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabS3Server, QuorateSetup,
        eventually, short_id,
    },
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, assert_new_cluster, assert_rebuilt, attest, auto_mode_setup,
        await_healthy_at_revision, await_member_at, await_run, await_verdict, cli_stdout,
        cluster_view, member_and_cluster_ids, step_output,
    },
};

const RESTORE_PLAYBOOK: &str = "etcd-restore-backup";
pub(crate) const S3_SETTINGS_POINTER: &str = "/clusters/0/etcd/backups/s3";

fn with_bucket(etcd: &LabEtcd, s3: &LabS3Server) -> QuorateSetup {
    auto_mode_setup(etcd).with_agents().set(S3_SETTINGS_POINTER, s3.settings())
}

pub(crate) fn manual_run_args<'a>(playbook: &[&'a str]) -> Vec<&'a str> {
    [&["run"], playbook, &["--cluster", CLUSTER, "--reason", "test"]].concat()
}

/// Starts a playbook, and waits until its run is in this state.
#[track_caller]
pub(crate) fn run_until(quorate: &LabQuorate, playbook: &[&str], state: &str) -> Value {
    cli_stdout(quorate, &manual_run_args(playbook));
    await_run(quorate, &[state])
}

/// Backs up the cluster once it has reached a revision. Returns the run's ID.
#[track_caller]
pub(crate) fn back_up(etcd: &LabEtcd, quorate: &LabQuorate, revision: i64) -> String {
    etcd.member_names().for_each(|name| await_member_at(etcd, name, revision));
    await_healthy_at_revision(quorate, revision);
    run_until(quorate, &["etcd-backup"], "succeeded")["id"].as_str().unwrap().to_owned()
}

fn backup_object_key(run: &str, extension: &str) -> String {
    format!("etcd/{CLUSTER}/{run}.{extension}")
}

/// Starts a stopped quorate with an empty store.
#[track_caller]
pub(crate) fn start_without_store(quorate: &mut LabQuorate) {
    fs::remove_dir_all(quorate.path("data")).unwrap();
    quorate.start();
    await_verdict(quorate, "forming");
}

#[track_caller]
pub(crate) fn await_all_lost(quorate: &LabQuorate) {
    eventually(GENEROUS_TIMEOUT, "every member is permanently lost", || {
        let view = cluster_view(quorate);
        let is_lost = |member: &Value| member["permanence"].is_string();
        view["verdict"] == "lost" && view["members"].as_array().unwrap().iter().all(is_lost)
    });
}

#[track_caller]
pub(crate) fn assert_contains(text: &impl ToString, expected: &str) {
    let text = text.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains(expected), "{expected:?} is not in: {text}");
}

#[track_caller]
fn assert_no_credentials(quorate: &LabQuorate) {
    let store = fs::read_dir(quorate.path("data")).unwrap().map(|file| file.unwrap().path());
    let files: Vec<_> = store.chain([quorate.path("log")]).flat_map(fs::read).collect();
    let text = String::from_utf8_lossy(&files.concat()).into_owned();
    assert!(text.contains("s3://backups"), "the journal was not read");
    assert!(!text.contains(LabS3Server::KEY_ID) && !text.contains(LabS3Server::SECRET));
}

/// Covers requirement E17 (tests/README.md).
#[test]
#[ignore = "tier: ci"]
fn bucket_restores_without_disks_or_store() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let mut quorate =
        with_bucket(&etcd, &s3).set(&format!("{S3_SETTINGS_POINTER}/keep"), json!(2)).start();
    s3.put(&backup_object_key("manual", "db"), b"not quorate's");
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 100));
    let revision = etcd.put_megabytes("m1", 9); // Large enough for a multipart upload.
    let intact = back_up(&etcd, &quorate, revision);
    let damaged = back_up(&etcd, &quorate, etcd.put_many("m1", "lost", 5));
    let kept = [&intact, &damaged]
        .map(|run| [backup_object_key(run, "db"), backup_object_key(run, "json")])
        .concat();
    assert_eq!(s3.keys(), [&[backup_object_key("manual", "db")], &kept[..]].concat());
    for key in &kept {
        assert_contains(&s3.headers(key), "x-amz-server-side-encryption: aes256");
    }
    assert_contains(&quorate.cli(&["doctor", CLUSTER]).stdout, &short_id(&damaged));
    assert_no_credentials(&quorate);

    let before = member_and_cluster_ids(&etcd);
    quorate.kill9();
    etcd.member_names().for_each(|name| etcd.destroy(name));
    fs::remove_dir_all(etcd.dir().join("backups")).unwrap();
    start_without_store(&mut quorate);
    attest(&quorate, &["m1", "m2"]);
    assert_contains(&quorate.cli(&manual_run_args(&[RESTORE_PLAYBOOK])).stderr, "(forming)");
    attest(&quorate, &["m3"]);

    let mut object = s3.get(&backup_object_key(&damaged, "db"));
    object[5000] ^= 1;
    for (content, cause) in [(&object[..4096], "4096 bytes instead of"), (&object[..], "SHA-256")] {
        s3.put(&backup_object_key(&damaged, "db"), content);
        let run = run_until(
            &quorate,
            &[RESTORE_PLAYBOOK, "--set", &format!("backup={damaged}")],
            "failed",
        );
        assert_contains(&run["failure"], cause);
        assert!(run["ask"].is_null(), "{run:#}");
        assert!(!quorate.log().contains("step=fence"));
    }

    let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval");
    let page = cli_stdout(&quorate, &["runs", run["id"].as_str().unwrap()]);
    for expected in [&intact, &format!("{damaged}.db was refused"), "relies on the inventory"] {
        assert_contains(&page, expected);
    }
    assert!(etcd.process_ids().is_empty());
    approve(&quorate, &run);
    assert_eq!(step_output(&await_run(&quorate, &["succeeded"]), "choose")["revision"], revision);
    assert_rebuilt(&etcd, &quorate, 100);
    assert_contains(&quorate.log(), "step=fence");
    assert_new_cluster(&etcd, &before);
    assert_eq!(etcd.count_keys("m2", "lost"), Some(0));
    assert_eq!(quorate.metric("quorate_data_loss_possible", &[("cluster", CLUSTER)]), Some(1.0));
    assert_no_credentials(&quorate);
}

/// Covers requirement E17 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn local_backups_cover_bucket_failures() {
    let (mut s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let quorate = with_bucket(&etcd, &s3).start();
    back_up(&etcd, &quorate, etcd.put_many("m1", "old", 5));
    let revision = etcd.put_many("m1", "k", 30);
    let secret = s3.settings()["credentials"]["secret_access_key_file"].take();
    let set_secret = |text: &str| fs::write(secret.as_str().unwrap(), text).unwrap();
    for (text, cause) in
        [("", "the file is empty"), ("a b", "must contain one key"), ("wrong", "HTTP 403")]
    {
        set_secret(text);
        assert_contains(&quorate.cli(&["doctor", CLUSTER]).stdout, cause);
    }
    assert_contains(&run_until(&quorate, &["etcd-backup"], "failed")["failure"], "HTTP 403");
    assert_eq!(s3.keys().len(), 2);
    set_secret(LabS3Server::SECRET);

    etcd.member_names().for_each(|name| etcd.destroy(name));
    fs::remove_dir_all(etcd.dir().join("backups/kept").join(CLUSTER).join("m1")).unwrap();
    await_all_lost(&quorate);
    let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval");
    assert_eq!(step_output(&run, "find[m1].backup")["revision"], revision - 30);
    assert_eq!(step_output(&run, "choose")["revision"], revision);
    cli_stdout(&quorate, &["deny", run["id"].as_str().unwrap(), "--reason", "not yet"]);
    await_run(&quorate, &["failed", "cancelled"]);

    s3.daemon.kill9();
    let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval");
    assert_contains(
        &run["ask"],
        "No backup was downloaded: cannot list s3://backups/etcd/lab: Connection refused",
    );
    approve(&quorate, &run);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 30);
    assert_no_credentials(&quorate);
}

#[test]
#[ignore = "tier: full"]
fn restore_after_reset_needs_explicit_backup() {
    let (s3, old, reset) = (
        LabS3Server::start(),
        LabEtcdBuilder::with_members(3).start(),
        LabEtcdBuilder::with_members(3).start(),
    );
    let observing = with_bucket(&old, &s3).set("/clusters/0/mode", json!("observe")).start();
    let full = back_up(&old, &observing, old.put_many("m1", "k", 20));
    let mut quorate = with_bucket(&reset, &s3).start();
    back_up(&reset, &quorate, reset.put_many("m1", "new", 1));
    quorate.kill9();
    reset.member_names().for_each(|name| reset.destroy(name));
    fs::remove_dir_all(reset.dir().join("backups")).unwrap();
    start_without_store(&mut quorate);
    attest(&quorate, &["m1", "m2", "m3"]);

    let choice = format!("backup={}", short_id(&full));
    assert_contains(&run_until(&quorate, &[RESTORE_PLAYBOOK], "failed")["failure"], &choice);
    assert!(!cli_stdout(&quorate, &["why", CLUSTER]).contains("No action is needed"));
    approve(
        &quorate,
        &run_until(&quorate, &[RESTORE_PLAYBOOK, "--set", &choice], "awaiting_approval"),
    );
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&reset, &quorate, 20);
}

#[test]
#[ignore = "tier: full"]
fn upload_uses_ambient_credentials_and_ca() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let setup = auto_mode_setup(&etcd).set(S3_SETTINGS_POINTER, s3.tls_settings());
    let mut quorate = setup
        .set(&format!("{S3_SETTINGS_POINTER}/credentials"), json!("ambient"))
        .write_without_starting();
    quorate.daemon().set_env("AWS_ACCESS_KEY_ID", LabS3Server::KEY_ID);
    quorate.daemon().set_env("AWS_SECRET_ACCESS_KEY", LabS3Server::SECRET);
    // Even a regression must not reach a real metadata service.
    quorate.daemon().set_env("AWS_METADATA_ENDPOINT", s3.settings()["endpoint"].as_str().unwrap());
    quorate.start();
    let run = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 5));
    assert_eq!(s3.keys(), [backup_object_key(&run, "db"), backup_object_key(&run, "json")]);
    assert_no_credentials(&quorate);
}
