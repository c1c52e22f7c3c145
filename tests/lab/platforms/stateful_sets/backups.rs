//! Backs up a `StatefulSet` to a bucket, restores it after every volume is lost, and rolls it back.

use serde_json::{Value, json};

use super::{assert_statefulset_restored, destroy_members, seed_and_start_quorate};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdPods, LabQuorate, LabS3Server, Machines,
        STATEFULSET_PATH, eventually,
    },
    kubernetes::rbac::approve,
    rebuild::{
        bucket::{S3_SETTINGS_POINTER, await_all_lost, run_until, start_without_store},
        roll_back::assert_rolls_back_and_forth,
    },
    steps::{
        CLUSTER, assert_new_cluster, assert_rebuilt, await_run, member_and_cluster_ids,
        step_state_at,
    },
};

const RESTORE_PLAYBOOK: &str = "etcd-restore-statefulset";
const MEMBERS: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];

/// Keeps empty pods from starting, as the manual requires, and deletes every volume. Returns the `StatefulSet`.
fn lose_all_volumes(pods: &LabEtcdPods) -> Value {
    let mut template = pods.kubernetes.get(STATEFULSET_PATH)["spec"]["template"].take();
    for flag in template["spec"]["containers"][0]["command"].as_array_mut().unwrap() {
        match flag.as_str().unwrap().split('=').next().unwrap() {
            "--initial-cluster" => *flag = json!("--initial-cluster=nobody=http://127.0.0.1:2380"),
            "--initial-cluster-state" => *flag = json!("--initial-cluster-state=existing"),
            _ => {}
        }
    }
    let strategy = json!({"type": "OnDelete", "rollingUpdate": null});
    pods.kubernetes.patch(
        STATEFULSET_PATH,
        &json!({"spec": {"template": template, "updateStrategy": strategy}}),
    );
    destroy_members(pods, &MEMBERS);
    await_crash_loops(pods);
    pods.kubernetes.get(STATEFULSET_PATH)
}

fn await_crash_loops(pods: &LabEtcdPods) {
    eventually(GENEROUS_TIMEOUT, "every pod crashes on its empty volume", || {
        MEMBERS.iter().all(|member| {
            let pod = pods.get(&format!("pods/{member}"));
            pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(0)
        })
    });
}

/// Attests that all members are lost, starts the restore, and returns its run once it requests approval.
///
/// A crash-looping pod is sometimes seen running, which rightly ends its attestation. The run is then refused, and
/// tells the operator to attest again.
fn attest_and_propose_restore(quorate: &LabQuorate) -> Value {
    let start = ["run", RESTORE_PLAYBOOK, "--cluster", CLUSTER, "--reason", "test"];
    for _ in 0..3 {
        eventually(GENEROUS_TIMEOUT, "the restore starts", || {
            let why = ["--gone", "--despite-data", "--reason", "its volume was deleted"];
            let attest = |member| quorate.cli(&[&["attest", CLUSTER, member], &why[..]].concat());
            MEMBERS.iter().all(|member| attest(member).code == 0) && quorate.cli(&start).code == 0
        });
        let run = await_run(quorate, &["awaiting_approval", "failed"]);
        if run["state"] == "awaiting_approval" {
            return run;
        }
        assert!(run["failure"]["message"].to_string().contains("quorate attest"), "{run:#}");
    }
    panic!("the restore was refused three times:\n{}", quorate.log());
}

/// Covers requirements E17, E18 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn bucket_restores_volumes_without_store() {
    let test = "platforms::stateful_sets::backups::bucket_restores_volumes_without_store";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (s3, pods) = (LabS3Server::start(), LabEtcdPods::start(&machines, "Parallel"));
        let mut quorate = seed_and_start_quorate(&pods, |setup| {
            setup
                .set(S3_SETTINGS_POINTER, s3.settings())
                .set("/clusters/0/schedule", json!({"etcd-backup": "6h"}))
        });
        await_run(&quorate, &["succeeded"]);
        assert_eq!(s3.keys().len(), 2);
        assert_eq!(
            pods.get("pods")["items"].as_array().map(Vec::len),
            Some(3),
            "a helper pod is left"
        );

        let ids = member_and_cluster_ids(&pods.etcd);
        quorate.kill9();
        quorate.edit_config(|config| config["clusters"][0]["schedule"] = json!({}));
        let before = lose_all_volumes(&pods);
        start_without_store(&mut quorate);
        let run = attest_and_propose_restore(&quorate);
        assert_eq!(pods.kubernetes.get(STATEFULSET_PATH)["spec"], before["spec"]);
        assert!(!run["ask"].to_string().contains("may still have newer data"), "{run:#}");
        approve(&quorate, &run);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_new_cluster(&pods.etcd, &ids);
        assert_statefulset_restored(&pods, &before);
    });
}

/// Covers requirements E17, E18, E23 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn failed_restore_rolls_back_and_retries() {
    let test = "platforms::stateful_sets::backups::failed_restore_rolls_back_and_retries";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (s3, pods) = (LabS3Server::start(), LabEtcdPods::start(&machines, "Parallel"));
        let next = "    - name: reopen\n";
        let broken = format!(
            "    - {{name: broken, expect: {{that: 'params.max_lag > 0', message: broken}}}}\n{next}"
        );
        let quorate = seed_and_start_quorate(&pods, |setup| {
            setup
                .set(S3_SETTINGS_POINTER, s3.settings())
                .edit_rules("playbooks", |text| text.replace(next, &broken))
        });
        run_until(&quorate, &["etcd-backup"], "succeeded");
        let before = lose_all_volumes(&pods);
        await_all_lost(&quorate);
        approve(
            &quorate,
            &run_until(&quorate, &[RESTORE_PLAYBOOK, "--set", "max_lag=0"], "awaiting_approval"),
        );
        let run = await_run(&quorate, &["failed"]);
        assert_eq!(step_state_at(&run, "swap_in"), "undone", "{run:#}");
        assert_eq!(pods.kubernetes.get(STATEFULSET_PATH)["spec"], before["spec"]);

        await_crash_loops(&pods);
        await_all_lost(&quorate);
        approve(&quorate, &run_until(&quorate, &[RESTORE_PLAYBOOK], "awaiting_approval"));
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_statefulset_restored(&pods, &before);
    });
}

#[test]
#[ignore = "tier: full"]
fn roll_back_can_be_rolled_back() {
    let test = "platforms::stateful_sets::backups::roll_back_can_be_rolled_back";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "OrderedReady");
        let quorate = seed_and_start_quorate(&pods, |setup| setup);
        let backup = run_until(&quorate, &["etcd-backup"], "succeeded");
        let before = pods.kubernetes.get(STATEFULSET_PATH);
        assert_rolls_back_and_forth(&pods.etcd, &quorate, 100);
        assert_statefulset_restored(&pods, &before);
        let listed = quorate.get(&format!("clusters/{CLUSTER}/backups")).json();
        assert_eq!(listed["backups"][2]["run"], backup["id"], "{listed:#}");
        assert_eq!(listed["backups"][0]["pinned"], "replaced_state", "{listed:#}");
    });
}
