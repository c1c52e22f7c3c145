//! A majority that hangs is restarted after approval.

use std::fs;

use serde_json::{Value, json};

use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, eventually_some},
    steps::{
        auto_mode_setup, await_healthy_at_revision, await_run, cli_stdout, member_and_cluster_ids,
        member_pids, runs,
    },
};

/// Freezes these members, and waits for the request to restart them.
fn hang_and_await_request(etcd: &LabEtcd, members: &[&str]) -> (LabQuorate, Value) {
    let quorate = auto_mode_setup(etcd)
        .set("/watch/timeout", json!("2s"))
        .set("/clusters/0/triggers", json!(["alerts", "probes"]))
        .with_grace_period("{for: 8s, samples: 2, max_gap: 8s}")
        .start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 50));
    let before = member_pids(etcd);
    for name in members {
        etcd.pause(name);
    }
    let request = eventually_some(GENEROUS_TIMEOUT, "a restart is requested", || {
        runs(&quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    assert_eq!(request["playbook"], "etcd-restart-majority", "{request:#}");
    assert_eq!(member_pids(etcd), before);
    (quorate, request)
}

fn approve(quorate: &LabQuorate, request: &Value) {
    cli_stdout(quorate, &["approve", request["id"].as_str().unwrap(), "--reason", "they hang"]);
}

/// The first member to restart finds no quorum.
#[test]
#[ignore = "tier: ci"]
fn hung_members_are_restarted_in_turn() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let ids = member_and_cluster_ids(&etcd);
    let (quorate, request) = hang_and_await_request(&etcd, &["m1", "m2", "m3"]);
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(member_and_cluster_ids(&etcd), ids);
    assert!(etcd.member_names().all(|name| etcd.count_keys(name, "k") == Some(50)));
}

/// The process of `m2` holds the only copy of its database.
#[test]
#[ignore = "tier: full"]
fn member_with_deleted_files_is_left_running() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (quorate, request) = hang_and_await_request(&etcd, &["m2", "m3"]);
    let before = member_pids(&etcd);
    fs::remove_file(etcd.member("m2").data.join("member/snap/db")).unwrap();
    approve(&quorate, &request);
    let run = await_run(&quorate, &["succeeded"]);
    assert!(run.to_string().contains("its database has been deleted"), "{run:#}");
    let after = member_pids(&etcd);
    assert_eq!((after["m1"], after["m2"]), (before["m1"], before["m2"]));
    etcd.put("m3", "after", "the restart").unwrap();
    etcd.kill9("m2");
}
