//! How a `StatefulSet`'s pod template and management policy affect recreated pods.

use serde_json::json;

use super::{assert_statefulset_restored, destroy_members, seed_and_start_quorate};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdPods, Machines, STATEFULSET_PATH, eventually,
    },
    steps::{
        CLUSTER, REPAIR_TIMEOUT, assert_new_cluster, assert_rebuilt, await_healthy_at_revision,
        await_run, await_verdict, cli_stdout, cluster_view, member_and_cluster_ids, runs,
        send_quorum_alert, step_state_at,
    },
};

/// The survivor is the last ordinal. Its pod is deleted while the learner at the previous ordinal is not ready, so
/// `OrderedReady` does not recreate it. The run must get the learner out of the way, so that the survivor serves again.
/// Covers requirements B22, E18 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn learner_yields_to_ordered_survivor_pod() {
    let test = "platforms::stateful_sets::templates::learner_yields_to_ordered_survivor_pod";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "OrderedReady");
        let (quorate, before) =
            (seed_and_start_quorate(&pods, |setup| setup), pods.kubernetes.get(STATEFULSET_PATH));
        destroy_members(&pods, &["etcd-0", "etcd-1"]);
        send_quorum_alert(&quorate);
        eventually(REPAIR_TIMEOUT, "the learner's pod is replaced", || {
            let run = runs(&quorate).pop().unwrap_or_default();
            step_state_at(&run, "rejoin[1-etcd-1].join.joins_no_more") == "done"
        });
        pods.delete_pod("etcd-2");
        let run = await_run(&quorate, &["parked"]);
        assert_eq!(step_state_at(&run, "rejoin[1-etcd-1].join.make_way"), "done", "{run:#}");
        eventually(GENEROUS_TIMEOUT, "it serves alone", || {
            pods.etcd.put("etcd-2", "back", "v").is_ok()
        });
        cli_stdout(&quorate, &["resume", run["id"].as_str().unwrap(), "--reason", "it is back"]);
        await_run(&quorate, &["succeeded"]);
        roll_out_edited_args(&pods, str::to_owned); // The survivor's pod was created from the held template.
        assert_statefulset_restored(&pods, &before);
        assert_rebuilt(&pods.etcd, &quorate, 100);
    });
}

/// Applies `edit` to each argument of the template's etcd command, and waits for the rollout.
#[track_caller]
fn roll_out_edited_args(pods: &LabEtcdPods, edit: impl Fn(&str) -> String) {
    let mut template = pods.kubernetes.get(STATEFULSET_PATH)["spec"]["template"].take();
    for word in template["spec"]["containers"][0]["command"].as_array_mut().unwrap() {
        *word = edit(word.as_str().unwrap()).into();
    }
    pods.kubernetes.patch(STATEFULSET_PATH, &json!({"spec": {"template": template}}));
    eventually(REPAIR_TIMEOUT, "it is rolled out", || {
        let set = pods.kubernetes.get(STATEFULSET_PATH);
        set["status"]["observedGeneration"] == set["metadata"]["generation"]
            && set["status"]["currentRevision"] == set["status"]["updateRevision"]
    });
    pods.await_ready();
}

/// With only `--initial-cluster-state=existing`, empty pods elect the survivor without a rebuild, and the loss cannot
/// be counted. With the `--initial-cluster` value that `doctor` recommends, they must wait for the rebuild.
/// Covers requirements B22, E19 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn recommended_template_waits_for_rebuild() {
    let test = "platforms::stateful_sets::templates::recommended_template_waits_for_rebuild";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let quorate = seed_and_start_quorate(&pods, |setup| setup);
        let doctor = || quorate.cli(&["doctor", CLUSTER]).stdout;
        roll_out_edited_args(&pods, |word| word.replace("state=new", "state=existing"));
        let told = doctor();
        assert!(told.contains("vote under their old member IDs"), "{told}");
        destroy_members(&pods, &["etcd-1", "etcd-2"]);
        eventually(GENEROUS_TIMEOUT, "they are not believed", || {
            cluster_view(&quorate)["reason"].to_string().contains("vote under their old IDs")
        });
        let loss = crate::rebuild::losses::await_unbounded_loss(&quorate, 1);
        let accept = ["accept-history", CLUSTER, "--reason", "it is kept"];
        eventually(GENEROUS_TIMEOUT, "it is accepted", || quorate.cli(&accept).code == 0);
        await_verdict(&quorate, "healthy");
        // With an open loss, the rebuild would wait for approval.
        cli_stdout(&quorate, &["ack", loss["id"].as_str().unwrap(), "--reason", "no client wrote"]);
        let nobody =
            told.split_whitespace().find(|word| word.starts_with("initial-cluster=")).unwrap();
        roll_out_edited_args(&pods, |word| {
            if word.starts_with("--initial-cluster=") { format!("--{nobody}") } else { word.into() }
        });
        assert!(doctor().contains("its pods can be configured to join"), "{}", doctor());
        await_healthy_at_revision(&quorate, pods.etcd.put_many("etcd-0", "more", 1));
        let (before, ids) =
            (pods.kubernetes.get(STATEFULSET_PATH), member_and_cluster_ids(&pods.etcd));
        destroy_members(&pods, &["etcd-1", "etcd-2"]);
        send_quorum_alert(&quorate);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_eq!(quorate.get("losses").json()["items"].as_array().map(Vec::len), Some(2));
        assert_new_cluster(&pods.etcd, &ids);
        assert_statefulset_restored(&pods, &before);
    });
}
