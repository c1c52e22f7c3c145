//! The directories, services, tools and backup settings of etcd members.

use std::fs::File;

use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};

use super::{
    doctor::ConfigDir,
    mock::{MockServer, empty_list},
};

const DATABASE: &str = "etcd/m1/member/snap/db";
const WAL_FILE: &str = "0000000000000000-0000000000000000.wal";

fn service_with_status(status: &Value) -> Value {
    let nothing = json!(["/bin/true"]);
    json!({"command": {"start": nothing, "stop": nothing, "status": status, "mask": nothing, "unmask": nothing}})
}

/// An entry whose only member is stopped. All its paths are in `dir`, and its URLs lead to `server`.
pub(super) fn single_member_entry(dir: &ConfigDir, server: &MockServer) -> Value {
    dir.write(DATABASE, "data");
    let etcd = json!({
        "layout": "hosts", "members": [{"name": "m1", "host": "h1", "client": server.url, "peer": server.url}],
        "data_dir": dir.path("etcd/${member}"), "service": service_with_status(&json!(["/bin/true"])),
        "tools": {"etcd": dir.path("own-etcd"), "etcdutl": dir.path("own-etcdutl")},
        "backups": {"dir": dir.path("backups")},
    });
    json!({"hosts": {"h1": {"transport": "local"}}, "etcd": etcd})
}

#[tokio::test]
async fn wal_is_sought_in_wal_dir() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(empty_list).await);
    let mut entry = single_member_entry(&dir, &server);
    dir.write(&format!("wal/m1/{WAL_FILE}"), "");
    dir.doctor(&entry).await.assert_has(("data", "m1"), false, "No member data");
    entry["etcd"]["wal_dir"] = json!(dir.path("wal/${member}"));
    dir.doctor(&entry).await.assert_has(("data", "m1"), true, "etcd/m1 holds");
}

#[tokio::test]
async fn member_overrides_the_common_settings() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(empty_list).await);
    let mut entry = single_member_entry(&dir, &server);
    let marking = |name: &str| service_with_status(&json!(["/usr/bin/touch", dir.path(name)]));
    entry["etcd"]["service"] = marking("common-status");
    entry["etcd"]["wal_dir"] = json!(dir.path("common-wal"));
    dir.write("own/member/snap/db", "data");
    dir.write(&format!("own-wal/{WAL_FILE}"), "");
    let member = &mut entry["etcd"]["members"][0];
    member["service"] = marking("status-of-${member}");
    member["data_dir"] = json!(dir.path("own"));
    member["wal_dir"] = json!(dir.path("own-wal"));
    dir.doctor(&entry).await.assert_has(("data", "m1"), true, "/own holds");
    assert!(dir.path("status-of-m1").exists() && !dir.path("common-status").exists());
}

#[tokio::test]
async fn configured_tools_are_run() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(empty_list).await);
    dir.install_script("own-etcd", "echo etcd Version: 3.5.98");
    dir.install_script("own-etcdutl", "echo etcdutl version: 3.5.99");
    let findings = dir.doctor(&single_member_entry(&dir, &server)).await;
    findings.assert_has(("tools", "h1"), true, "etcd 3.5.98 and etcdutl 3.5.99");
}

#[tokio::test]
async fn min_free_sets_the_space_that_a_repair_needs() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(empty_list).await);
    let mut entry = single_member_entry(&dir, &server);
    // The database is a sparse file, a tenth as large as the free space.
    let disk = rustix::fs::statvfs(dir.path("")).unwrap();
    File::create(dir.path(DATABASE)).unwrap().set_len(disk.f_bavail * disk.f_frsize / 10).unwrap();
    dir.write(&format!("etcd/m1/member/wal/{WAL_FILE}"), "");
    dir.doctor(&entry).await.assert_has(("backups", "m1"), true, "/backups is writable");
    entry["etcd"]["backups"]["min_free"] = json!("100x");
    dir.doctor(&entry).await.assert_has(("backups", "m1"), false, "needs 100 times");
}

fn empty_bucket(target: &str) -> Response {
    let upload =
        "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";
    let body =
        if target.contains("?uploads") { upload } else { "<ListBucketResult></ListBucketResult>" };
    body.into_response()
}

#[tokio::test]
async fn uploads_name_the_region_and_the_kms_key() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(empty_bucket).await);
    dir.write("key-id", "KEYID");
    let mut entry = single_member_entry(&dir, &server);
    entry["etcd"]["backups"]["s3"] = json!({
        "endpoint": server.url, "bucket": "vault", "prefix": "a/b", "region": "eu-north-9",
        "credentials": {"access_key_id_file": "key-id", "secret_access_key_file": "secret"},
        "encryption": {"kms_key_id": "alias/etcd"},
    });
    dir.doctor(&entry).await.assert_has(
        ("backups", "bucket"),
        true,
        "s3://vault/a/b/c1 is writable",
    );
    let signature = server.header("?uploads", "authorization");
    assert!(signature.contains("=KEYID/") && signature.contains("/eu-north-9/s3/"), "{signature}");
    assert_eq!(server.header("?uploads", "x-amz-server-side-encryption"), "aws:kms");
    let key = server.header("?uploads", "x-amz-server-side-encryption-aws-kms-key-id");
    assert_eq!(key, "alias/etcd");
}
