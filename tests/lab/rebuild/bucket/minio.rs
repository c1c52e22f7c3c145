//! A real `MinIO` as the bucket, with quorate's defaults.

use std::fs;

use serde_json::json;

use super::{
    RESTORE_PLAYBOOK, S3_SETTINGS_POINTER, assert_contains, await_all_lost, back_up,
    backup_object_key, encryption::shell, refusals::bucket_doctor_finding, run_until, with_bucket,
};
use crate::{
    harness::{LabEtcd, LabEtcdBuilder, LabQuorate, LabS3Server},
    kubernetes::rbac::approve,
    steps::{assert_rebuilt, await_run},
};

/// Takes a backup of several parts, loses every disk, and restores from the bucket. Returns the backup's name.
fn back_up_and_restore(etcd: &LabEtcd, quorate: &LabQuorate) -> String {
    etcd.put_many("m1", "k", 100);
    let backup = back_up(etcd, quorate, etcd.put_megabytes("m1", 9));
    let finding = bucket_doctor_finding(quorate, true);
    assert!(!finding.contains("Warning"), "{finding}");
    etcd.member_names().for_each(|name| etcd.destroy(name));
    fs::remove_dir_all(etcd.dir().join("backups/kept")).unwrap();
    await_all_lost(quorate);
    approve(quorate, &run_until(quorate, &[RESTORE_PLAYBOOK], "awaiting_approval"));
    await_run(quorate, &["succeeded"]);
    assert_rebuilt(etcd, quorate, 100);
    backup
}

#[test]
#[ignore = "tier: all"]
fn with_a_kms_the_server_encrypts() {
    let (s3, etcd) = (LabS3Server::start_minio(true), LabEtcdBuilder::with_members(3).start());
    let backup = back_up_and_restore(&etcd, &with_bucket(&etcd, &s3).start());
    let headers = s3.headers(&backup_object_key(&backup, "db"));
    assert_contains(&headers, "x-amz-server-side-encryption: aes256");
}

#[test]
#[ignore = "tier: all"]
fn without_a_kms_age_is_enough() {
    let (s3, etcd) = (LabS3Server::start_minio(false), LabEtcdBuilder::with_members(3).start());
    let mut quorate = with_bucket(&etcd, &s3).start();
    assert_contains(&bucket_doctor_finding(&quorate, false), "with `age`");
    assert_eq!(s3.keys(), [""; 0]);

    let key = shell(&quorate.path(""), "age-keygen -o key; age-keygen -y key");
    let recipients = [str::from_utf8(&key).unwrap().trim()];
    let age = json!({"recipients": recipients, "identity_file": quorate.path("key")});
    quorate.sigterm();
    quorate.edit_config(|config| config.pointer_mut(S3_SETTINGS_POINTER).unwrap()["age"] = age);
    quorate.start();
    let backup = back_up_and_restore(&etcd, &quorate);
    assert_eq!(s3.keys(), ["db.zst.age", "json"].map(|end| backup_object_key(&backup, end)));
}
