//! Buckets that refuse to return an object, to delete one, or to encrypt as requested.

use std::fs;

use axum::http::StatusCode;
use serde_json::json;

use super::{
    RESTORE_PLAYBOOK, S3_SETTINGS_POINTER, assert_contains, await_all_lost, back_up,
    backup_object_key, run_until, with_bucket,
};
use crate::{
    harness::{LabEtcdBuilder, LabQuorate, LabS3Server, short_id, traffic::filter},
    kubernetes::rbac::approve,
    steps::{CLUSTER, assert_rebuilt, await_run, await_verdict, cli_stdout},
};

/// Asserts the result of the bucket's check in `doctor`, and returns its text.
#[track_caller]
pub(super) fn bucket_doctor_finding(quorate: &LabQuorate, ok: bool) -> String {
    let view = quorate.get(&format!("doctor/{CLUSTER}")).json();
    let found = view["findings"].as_array().unwrap().iter().find(|one| one["of"] == "bucket");
    assert_eq!(found.unwrap()["ok"], ok, "{found:?}");
    found.unwrap()["text"].as_str().unwrap().to_owned()
}

fn restart_with_s3_setting(quorate: &mut LabQuorate, setting: &str, value: &str) {
    quorate.edit_config(|config| {
        config.pointer_mut(S3_SETTINGS_POINTER).unwrap()[setting] = json!(value);
    });
    quorate.sigterm();
    quorate.start();
    await_verdict(quorate, "healthy");
}

#[test]
#[ignore = "tier: full"]
fn unreadable_old_manifest_only_warns() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let quorate =
        with_bucket(&etcd, &s3).set(&format!("{S3_SETTINGS_POINTER}/keep"), json!(1)).start();
    let old = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 5));
    let manifest = backup_object_key(&old, "json");
    s3.deny(&["s3:GetObject"], &manifest);
    let expired = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 10));
    let newest = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 20));
    assert_contains(&cli_stdout(&quorate, &["runs", &newest]), &manifest);
    assert_contains(&bucket_doctor_finding(&quorate, true), &manifest);
    let keys = s3.keys();
    assert!(
        keys.contains(&backup_object_key(&old, "db"))
            && !keys.contains(&backup_object_key(&expired, "db")),
        "{keys:?}"
    );

    etcd.member_names().for_each(|name| etcd.destroy(name));
    fs::remove_dir_all(etcd.dir().join("backups")).unwrap();
    await_all_lost(&quorate);
    let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval");
    assert_contains(&run["ask"], &manifest);
    approve(&quorate, &run);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 20);
}

#[test]
#[ignore = "tier: full"]
fn unreadable_newest_backup_needs_choice() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let quorate = with_bucket(&etcd, &s3).start();
    let older = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 5));
    let newest = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 10));
    etcd.member_names().for_each(|name| etcd.destroy(name));
    fs::remove_dir_all(etcd.dir().join("backups")).unwrap();
    await_all_lost(&quorate);

    let choice = format!("backup={}", short_id(&older));
    for object in [backup_object_key(&newest, "db"), backup_object_key(&newest, "json")] {
        s3.deny(&["s3:GetObject"], &object);
        let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "failed");
        assert_contains(&run["failure"], &object);
        assert_contains(&run["failure"], &choice);
        assert_contains(&bucket_doctor_finding(&quorate, false), &object);
    }
    let run = run_until(&quorate, &[RESTORE_PLAYBOOK, "--set", &choice], "awaiting_approval");
    assert_contains(&run["ask"], "1 newer backup");
    assert_contains(&run["ask"], &backup_object_key(&newest, "json"));
}

#[test]
#[ignore = "tier: full"]
fn forbidden_delete_only_warns() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    s3.deny(&["s3:DeleteObject", "s3:AbortMultipartUpload"], "*");
    let mut quorate =
        with_bucket(&etcd, &s3).set(&format!("{S3_SETTINGS_POINTER}/keep"), json!(1)).start();
    let revision = etcd.put_many("m1", "k", 5);
    back_up(&etcd, &quorate, revision);
    let second = back_up(&etcd, &quorate, revision);
    assert_contains(&cli_stdout(&quorate, &["runs", &second]), "`keep: all`");
    assert_contains(&bucket_doctor_finding(&quorate, true), "`keep: all`");

    s3.deny(&["s3:PutObjectAcl"], "*");
    quorate.edit_config(|config| config["clusters"][0]["etcd"]["backups"]["keep"] = json!(1));
    restart_with_s3_setting(&mut quorate, "keep", "all");
    back_up(&etcd, &quorate, revision);
    assert_eq!(s3.keys().len(), 6);
    assert!(!bucket_doctor_finding(&quorate, true).contains("Warning"));
}

/// `MinIO` answers like this unless it has a KMS.
#[test]
#[ignore = "tier: full"]
fn refused_encryption_names_bucket_default() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let url =
        filter::start_filtering_proxy(s3.settings()["endpoint"].as_str().unwrap(), |_, headers| {
            let refusal =
                (StatusCode::NOT_IMPLEMENTED, "<Error><Code>NotImplemented</Code></Error>");
            headers.contains_key("x-amz-server-side-encryption").then_some(refusal)
        });
    let mut quorate =
        with_bucket(&etcd, &s3).set(&format!("{S3_SETTINGS_POINTER}/endpoint"), json!(url)).start();
    assert_contains(&bucket_doctor_finding(&quorate, false), "`encryption: bucket_default`");
    restart_with_s3_setting(&mut quorate, "encryption", "bucket_default");
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 5));
    assert_contains(&bucket_doctor_finding(&quorate, true), "unencrypted");
}

#[test]
#[ignore = "tier: full"]
fn kms_default_is_never_overridden() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let direct = s3.settings()["endpoint"].as_str().unwrap().to_owned();
    let hiding = filter::start_filtering_proxy(&direct, |uri, _| {
        let refusal = (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>");
        uri.query().is_some_and(|query| query.starts_with("encryption")).then_some(refusal)
    });
    let mut quorate = with_bucket(&etcd, &s3)
        .set(&format!("{S3_SETTINGS_POINTER}/endpoint"), json!(hiding))
        .start();
    let assert_encrypted = |quorate: &LabQuorate, algorithm: &str| {
        let run = back_up(&etcd, quorate, etcd.put_many("m1", "k", 5));
        let headers = s3.headers(&backup_object_key(&run, "db"));
        assert_contains(&headers, &format!("x-amz-server-side-encryption: {algorithm}"));
        assert!(!bucket_doctor_finding(quorate, true).contains("Warning"));
    };
    assert_encrypted(&quorate, "aes256");
    s3.encrypt_with_kms();
    assert_encrypted(&quorate, "aws:kms");
    restart_with_s3_setting(&mut quorate, "endpoint", &direct);
    assert_encrypted(&quorate, "aws:kms");
    assert_eq!(s3.keys().len(), 6, "a test object is left");
}
