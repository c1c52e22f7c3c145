//! Backups that are compressed and encrypted before their upload.

use std::{fs, path::Path, process::Command};

use serde_json::json;

use super::{
    RESTORE_PLAYBOOK, S3_SETTINGS_POINTER, assert_contains, await_all_lost, back_up,
    backup_object_key, refusals::bucket_doctor_finding, run_until, with_bucket,
};
use crate::{
    harness::{LabEtcdBuilder, LabS3Server},
    kubernetes::rbac::approve,
    steps::{CLUSTER, assert_rebuilt, await_run},
};

pub(super) fn shell(dir: &Path, script: &str) -> Vec<u8> {
    let ran = Command::new("bash")
        .args(["-o", "pipefail", "-ec", script])
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(ran.status.success(), "{script}: {}", String::from_utf8_lossy(&ran.stderr));
    ran.stdout
}

#[test]
#[ignore = "tier: full"]
fn encrypted_backup_needs_its_key_only_to_restore() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(3).start());
    let setup = with_bucket(&etcd, &s3);
    let dir = setup.dir().to_owned();
    let keys =
        shell(&dir, "for key in one two wrong; do age-keygen -o $key; age-keygen -y $key; done");
    let recipients: Vec<_> = str::from_utf8(&keys).unwrap().lines().take(2).collect();
    let age = json!({"recipients": recipients, "identity_file": dir.join("identity")});
    let setup = setup.set(&format!("{S3_SETTINGS_POINTER}/age"), age);
    let quorate = setup.set(&format!("{S3_SETTINGS_POINTER}/keep"), json!(1)).start();
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 40));
    etcd.put_megabytes("m1", 9);
    let run = back_up(&etcd, &quorate, etcd.put("m1", "password", "plain-to-see").unwrap());
    let object = backup_object_key(&run, "db.zst.age");
    assert_eq!(s3.keys(), [object.clone(), backup_object_key(&run, "json")]);
    fs::write(dir.join("object"), s3.get(&object)).unwrap();
    let opened = shell(&dir, "! grep -q plain-to-see object && age -d -i two object | zstd -d");
    let local = |member| {
        fs::read(etcd.dir().join(format!("backups/kept/{CLUSTER}/{member}/{run}.db"))).unwrap()
    };
    assert!(etcd.member_names().any(|member| local(member) == opened));
    let listed = quorate.get(&format!("clusters/{CLUSTER}/backups")).json();
    assert_eq!(listed["backups"][0]["copies"][3]["path"], format!("s3://backups/{object}"));

    // An older local backup must not take the place of the one that cannot be opened.
    etcd.member_names().for_each(|name| etcd.destroy(name));
    shell(etcd.dir(), &format!("rm backups/kept/{CLUSTER}/*/{run}.*"));
    await_all_lost(&quorate);
    for (prepare, cause) in [
        ("true", "is unreadable"),
        ("echo AGE-SECRET-KEY-1OTHER >identity", "is not a file of age-keygen"),
        ("cp wrong identity", "has no key that opens it"),
    ] {
        shell(&dir, prepare);
        let finding = bucket_doctor_finding(&quorate, true);
        assert_contains(&finding, if prepare == "true" { "was not opened" } else { cause });
        let run = run_until(&quorate, &[RESTORE_PLAYBOOK], "failed");
        assert_contains(&run["failure"], cause);
        assert!(run["ask"].is_null() && etcd.process_ids().is_empty(), "{run:#}");
    }
    shell(&dir, "cp one identity");
    approve(&quorate, &run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval"));
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 40);
    assert_eq!(etcd.get_serializable("m2", "password").as_deref(), Some("plain-to-see"));
    assert!(!quorate.log().contains("AGE-SECRET-KEY"));
}
