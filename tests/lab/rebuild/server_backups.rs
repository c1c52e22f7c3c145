//! Backups of a cluster that has only endpoints, which are streamed to the server.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use serde_json::{Value, json};

use super::{
    bucket::{S3_SETTINGS_POINTER, await_all_lost, run_until},
    etcd_auth::{PASSWORD, with_password},
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabPrometheus, LabS3Server, LabTools,
        QuorateSetup, eventually, eventually_some, traffic::http,
    },
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, SHORT_GRACE, attest, auto_mode_setup, await_decision_reason,
        await_healthy_at_revision, await_member_at, await_run, await_verdict, incidents, runs,
        send_quorum_alert,
    },
};

/// A configuration with only the members' client URLs, and a backup directory that does not exist yet.
pub(crate) fn endpoints_setup(etcd: &LabEtcd) -> QuorateSetup {
    let endpoints: Vec<_> = etcd.members().iter().map(|member| &member.client).collect();
    let setup = QuorateSetup::for_cluster(etcd, CLUSTER);
    let section = json!({"endpoints": endpoints, "backups": {"dir": setup.dir().join("backups")}});
    setup.set("/clusters/0/etcd", section).unset("/clusters/0/hosts")
}

/// The file on the server with a run's backup.
fn backup_path(backups: &Path, run: &Value) -> PathBuf {
    backups.join("kept").join(CLUSTER).join(format!("{}.db", run["id"].as_str().unwrap()))
}

/// Asserts that etcdutl and the backup's metadata both report this revision.
#[track_caller]
fn assert_holds_revision(backup: &Path, revision: i64) {
    let mut etcdutl = Command::new(&LabTools::find().etcdutl);
    let output = etcdutl.args(["snapshot", "status", "-w", "json"]).arg(backup).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    let metadata = fs::read(backup.with_extension("json")).unwrap();
    let metadata: Value = serde_json::from_slice(&metadata).unwrap();
    assert_eq!(status["revision"], revision);
    assert_eq!(metadata["snapshot"]["revision"], revision);
}

#[test]
#[ignore = "tier: full, versions"]
fn server_backup_restores_on_hosts() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let mut server = endpoints_setup(&etcd)
        .set("/clusters/0/etcd/backups/keep", json!(1))
        .set(S3_SETTINGS_POINTER, s3.settings())
        .set("/clusters/0/schedule", json!({"etcd-backup": "6h"}))
        .start();
    let backups = server.path("backups");
    let scheduled = backup_path(&backups, &await_run(&server, &["succeeded"]));
    assert!(scheduled.exists());

    // The second backup is taken with a member down, and replaces the first.
    etcd.put_many("m1", "k", 100);
    let revision = etcd.put_megabytes("m1", 9); // Large enough for a multipart upload.
    await_healthy_at_revision(&server, revision);
    etcd.kill9("m3");
    etcd.wait_leader();
    await_verdict(&server, "degraded");
    let run = run_until(&server, &["etcd-backup"], "succeeded");
    let backup = backup_path(&backups, &run);
    assert_holds_revision(&backup, revision);
    assert!(!scheduled.exists());
    let uploaded = s3.get(&format!("etcd/{CLUSTER}/{}.db", run["id"].as_str().unwrap()));
    assert!(uploaded.eq(&fs::read(&backup).unwrap()), "the bucket's copy differs");
    let bytes = server.metric("quorate_backup_bytes", &[("cluster", CLUSTER)]);
    assert_eq!(bytes, Some(f64::from(u32::try_from(uploaded.len()).unwrap())));
    server.sigterm();

    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.wipe("m3");
    let with_hosts = auto_mode_setup(&etcd).set(S3_SETTINGS_POINTER, s3.settings()).start();
    await_verdict(&with_hosts, "forming");
    attest(&with_hosts, &["m1", "m2", "m3"]);
    await_all_lost(&with_hosts);
    approve(&with_hosts, &run_until(&with_hosts, &["etcd-restore-backup"], "awaiting_approval"));
    await_run(&with_hosts, &["succeeded"]);
    assert_eq!(etcd.count_keys("m2", "k"), Some(100));
}

#[test]
#[ignore = "tier: full, versions"]
fn survivor_is_saved_without_leader() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    // Prometheus is the second source that a silent member needs to count as down.
    let clients: Vec<_> = etcd.members().iter().map(|member| member.client.clone()).collect();
    let prometheus = LabPrometheus::builder().scrape("etcd", &clients, Some(CLUSTER)).start();
    let setup = endpoints_setup(&etcd).prometheus(&prometheus);
    let quorate = setup.with_grace_period(SHORT_GRACE).start();
    let revision = etcd.put_many("m1", "k", 100);
    await_member_at(&etcd, "m2", revision);
    await_healthy_at_revision(&quorate, revision);
    eventually(GENEROUS_TIMEOUT, "quorate has seen the scrapes", || {
        quorate.cli(&["clusters", CLUSTER]).stdout.matches("prometheus  1").count() == 3
    });
    etcd.kill9("m1");
    etcd.kill9("m3");
    etcd.wait_leaderless("m2");
    await_verdict(&quorate, "lost");
    send_quorum_alert(&quorate);

    let run = eventually_some(GENEROUS_TIMEOUT, "the run ends", || {
        runs(&quorate).into_iter().find(|run| !run["outcome"].is_null())
    });
    assert_eq!(run["playbook"], "etcd-save-survivor");
    assert_eq!(run["state"], "succeeded", "{run:#}");
    let backup = backup_path(&quorate.path("backups"), &run);
    assert_holds_revision(&backup, revision);
    let shown = quorate.cli(&["runs", run["id"].as_str().unwrap()]).stdout;
    assert!(shown.contains(backup.to_str().unwrap()), "{shown}");
    await_decision_reason(&quorate, "no_playbook");
    assert!(incidents(&quorate, "etcd-quorum-lost")[0]["outcome"].is_null());

    let again = ["etcd-save-survivor", "--set", "member=m2"];
    let manual = run_until(&quorate, &again, "succeeded");
    assert_ne!(manual["id"], run["id"]);
    assert_holds_revision(&backup_path(&quorate.path("backups"), &manual), revision);
    assert!(incidents(&quorate, "etcd-quorum-lost")[0]["outcome"].is_null());
}

#[test]
#[ignore = "tier: full"]
fn survivor_is_saved_without_second_source() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = endpoints_setup(&etcd).set("/clusters/0/triggers", json!(["probes"])).start();
    let revision = etcd.put_many("m1", "k", 100);
    await_member_at(&etcd, "m2", revision);
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m1");
    etcd.kill9("m3");
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["playbook"], "etcd-save-survivor");
    assert_holds_revision(&backup_path(&quorate.path("backups"), &run), revision);
    await_verdict(&quorate, "unknown");
    assert!(incidents(&quorate, "etcd-leaderless")[0]["outcome"].is_null());
}

#[test]
#[ignore = "tier: full, versions"]
fn expired_token_is_named_when_save_fails() {
    let key = tempfile::NamedTempFile::new().unwrap();
    fs::write(&key, "a key of the members").unwrap();
    let tokens =
        format!("--auth-token=jwt,priv-key={},sign-method=HS256,ttl=3s", key.path().display());
    let etcd = LabEtcdBuilder::with_members(3).arg(&tokens).start();
    etcd.enable_auth(PASSWORD, "client");
    let quorate = with_password(endpoints_setup(&etcd)).start();
    await_verdict(&quorate, "healthy");
    etcd.kill9("m1");
    etcd.kill9("m3");
    let metrics = format!("{}/metrics", etcd.member("m2").metrics);
    let killed = Instant::now();
    eventually(GENEROUS_TIMEOUT, "m2 has no leader and every token has expired", || {
        http::get(&metrics).text.contains("etcd_server_has_leader 0")
            && killed.elapsed().as_secs() >= 5
    });
    let run = run_until(&quorate, &["etcd-save-survivor", "--set", "member=m2"], "failed");
    let message = run["failure"]["message"].as_str().unwrap();
    assert!(message.contains("token has expired") && !message.contains("root role"), "{message}");
}
