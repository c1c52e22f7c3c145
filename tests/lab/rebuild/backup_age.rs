//! Backups expire by age, on the host and in the bucket.

use std::{fs, time::Duration};

use quorate::domain::base::time::Time;
use serde_json::{Value, json};

use super::bucket::{S3_SETTINGS_POINTER, run_until};
use crate::{
    harness::{LabEtcdBuilder, LabS3Server, QuorateSetup},
    steps::{CLUSTER, await_verdict},
};

/// A backup's description, with an earlier time.
fn aged(description: &[u8], hours: u64) -> Vec<u8> {
    let mut description: Value = serde_json::from_slice(description).unwrap();
    let at: Time = serde_json::from_value(description["at"].take()).unwrap();
    description["at"] = json!(at.before(Duration::from_hours(hours)));
    description.to_string().into_bytes()
}

#[test]
#[ignore = "tier: full"]
fn host_and_bucket_apply_their_own_max_age() {
    let (s3, etcd) = (LabS3Server::start(), LabEtcdBuilder::with_members(1).start());
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_agents()
        .set("/clusters/0/etcd/backups/max_age", json!("1h"))
        .set(S3_SETTINGS_POINTER, s3.settings())
        .set(&format!("{S3_SETTINGS_POINTER}/max_age"), json!("3h"))
        .start();
    await_verdict(&quorate, "single");
    let back_up = || {
        let run = run_until(&quorate, &["etcd-backup"], "succeeded");
        run["id"].as_str().unwrap().to_owned()
    };
    let dir = etcd.dir().join("backups/kept").join(CLUSTER).join("m1");
    let runs = [back_up(), back_up(), back_up()];
    for (run, hours) in runs.iter().zip([4, 2]) {
        let (file, key) = (dir.join(format!("{run}.json")), format!("etcd/{CLUSTER}/{run}.json"));
        fs::write(&file, aged(&fs::read(&file).unwrap(), hours)).unwrap();
        s3.put(&key, &aged(&s3.get(&key), hours));
    }
    back_up();

    let keys = s3.keys();
    let on_host = runs.each_ref().map(|run| dir.join(format!("{run}.db")).exists());
    let in_bucket = runs.each_ref().map(|run| keys.contains(&format!("etcd/{CLUSTER}/{run}.db")));
    assert_eq!((on_host, in_bucket), ([false, false, true], [false, true, true]));
}
