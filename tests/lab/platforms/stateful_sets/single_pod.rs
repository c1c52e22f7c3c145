//! The repair of one pod while the others keep quorum.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    assert_statefulset_restored, destroy_members, quorate_annotation, seed_and_start_quorate,
};
use crate::{
    harness::{
        BackgroundEtcdWriter, GENEROUS_TIMEOUT, HostNamespaces, LabEtcdPods, LabQuorate, Machines,
        QuorateSetup, STATEFULSET_PATH, eventually, eventually_some,
    },
    kubernetes::rbac::approve,
    membership::replacement::send_members_down_alert,
    rebuild::abandoned::etcdctl_at,
    steps::{
        CLUSTER, REPAIR_TIMEOUT, await_healthy_at_revision, await_run, cli_stdout, incidents,
        member_and_cluster_ids, runs, shorten_cooldown_and_backoff, step_output, step_state_at,
    },
};

/// The UID and restart count of every pod but `repaired`.
fn other_pods(pods: &LabEtcdPods, repaired: &str) -> Vec<Value> {
    let others = pods.etcd.member_names().filter(|name| *name != repaired);
    let identity = |pod: Value| {
        json!([pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]])
    };
    others.map(|name| identity(pods.get(&format!("pods/{name}")))).collect()
}

/// Runs `repair` under a client that keeps writing. Asserts that `member` gets a new ID in the same cluster and has
/// every acknowledged write, and that the other pods and the `StatefulSet` are as before.
#[track_caller]
fn assert_replaced_alone(pods: &LabEtcdPods, member: &str, repair: impl FnOnce()) {
    let (set, ids) = (pods.kubernetes.get(STATEFULSET_PATH), member_and_cluster_ids(&pods.etcd));
    let others = other_pods(pods, member);
    let acks = BackgroundEtcdWriter::write_during(&pods.etcd, |client| {
        repair();
        client.acks()
    });
    let written: BTreeSet<String> = acks.into_iter().map(|ack| ack.key).collect();
    assert!(!written.is_empty());
    eventually(GENEROUS_TIMEOUT, "the new member has every write", || {
        pods.etcd.keys(member, "w").is_some_and(|keys| keys.is_superset(&written))
    });
    assert_eq!(pods.etcd.count_keys(member, "k"), Some(100));
    let now = member_and_cluster_ids(&pods.etcd);
    assert!(now[member].0 != ids[member].0 && now[member].1 == ids[member].1, "{now:?}");
    eventually(GENEROUS_TIMEOUT, "no rollout is pending", || {
        pods.kubernetes.get(STATEFULSET_PATH)["status"]["updatedReplicas"] == 3
    });
    assert_statefulset_restored(pods, &set);
    assert_eq!(other_pods(pods, member), others);
}

/// Waits for a request to run `playbook`, and approves it.
#[track_caller]
fn approve_request(quorate: &LabQuorate, playbook: &str) {
    let run = eventually_some(REPAIR_TIMEOUT, "approval is requested", || {
        runs(quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    assert_eq!(run["playbook"], playbook);
    approve(quorate, &run);
}

/// Allows several repairs in quick succession.
fn with_short_delays(setup: QuorateSetup) -> QuorateSetup {
    setup.edit_rules("responses", |text| {
        shorten_cooldown_and_backoff(text).replace("max: 3,", "max: 9,")
    })
}

fn replace_each_ordinal(test: &str, policy: &str) {
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, policy);
        let quorate = seed_and_start_quorate(&pods, with_short_delays);
        pods.apply_manifest("policy.yaml");
        for member in ["etcd-1", "etcd-0", "etcd-2"] {
            assert_replaced_alone(&pods, member, || {
                destroy_members(&pods, &[member]);
                send_members_down_alert(&quorate);
                approve_request(&quorate, "etcd-replace-pod");
                await_run(&quorate, &["succeeded"]);
            });
            await_healthy_at_revision(&quorate, pods.etcd.put_many(member, "more", 1));
        }
    });
}

#[test]
#[ignore = "tier: full, versions"]
fn parallel_set_replaces_any_ordinal() {
    let test = "platforms::stateful_sets::single_pod::parallel_set_replaces_any_ordinal";
    replace_each_ordinal(test, "Parallel");
}

#[test]
#[ignore = "tier: full"]
fn ordered_set_replaces_any_ordinal() {
    let test = "platforms::stateful_sets::single_pod::ordered_set_replaces_any_ordinal";
    replace_each_ordinal(test, "OrderedReady");
}

#[test]
#[ignore = "tier: full"]
fn removed_pod_joins_on_request() {
    let test = "platforms::stateful_sets::single_pod::removed_pod_joins_on_request";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let quorate = seed_and_start_quorate(&pods, |setup| setup);
        let id = format!("{:x}", member_and_cluster_ids(&pods.etcd)["etcd-1"].0);
        assert_replaced_alone(&pods, "etcd-1", || {
            eventually(GENEROUS_TIMEOUT, "etcd removes the member", || {
                etcdctl_at(&pods.etcd, "etcd-0", &["member", "remove", &id]).is_ok()
            });
            send_members_down_alert(&quorate);
            eventually(GENEROUS_TIMEOUT, "the member is left out", || {
                let incident = incidents(&quorate, "etcd-member-down").pop();
                incident.is_some_and(|incident| incident["decision"]["reason"] == "removed")
            });
            assert_eq!(runs(&quorate), Vec::<Value>::new());
            let why = cli_stdout(&quorate, &["why", CLUSTER]);
            assert!(why.contains("quorate run etcd-rejoin-pod"), "{why}");

            let rejoin = ["run", "etcd-rejoin-pod", "--cluster", CLUSTER, "--set", "member=etcd-1"];
            cli_stdout(&quorate, &[&rejoin[..], &["--reason", "it is wanted"]].concat());
            let mut run = await_run(&quorate, &["awaiting_approval", "succeeded"]);
            if run["state"] == "awaiting_approval" {
                approve(&quorate, &run);
                run = await_run(&quorate, &["succeeded"]);
            }
            assert_eq!(step_output(&run, "old_data")["had_data"], true, "{run:#}");
        });
    });
}

/// The learner loses its volume after it has caught up. It must be removed without a vote, and the `StatefulSet` must stay
/// held after the run is abandoned. The response then adds the member back and releases the `StatefulSet`.
#[test]
#[ignore = "tier: full"]
fn failed_join_keeps_quorum() {
    let test = "platforms::stateful_sets::single_pod::failed_join_keeps_quorum";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "OrderedReady");
        let next = "    - name: own_pod\n";
        let stays_up = "    - name: stays_up\n      wait: {until: 'etcd.members[params.member].serving', for: 30s, \
                        timeout: 60s, poll: 1s}\n";
        let quorate = seed_and_start_quorate(&pods, |setup| {
            with_short_delays(setup)
                .edit_rules("playbooks", |text| text.replace(next, &format!("{stays_up}{next}")))
        });
        assert_replaced_alone(&pods, "etcd-1", || {
            destroy_members(&pods, &["etcd-1"]);
            send_members_down_alert(&quorate);
            approve_request(&quorate, "etcd-replace-pod");
            eventually(REPAIR_TIMEOUT, "the learner has caught up", || {
                step_state_at(&runs(&quorate)[0], "join[etcd-1].again.joins_no_more") == "done"
            });
            destroy_members(&pods, &["etcd-1"]);
            let run = await_run(&quorate, &["parked"]);
            assert_eq!(pods.etcd.member_list("etcd-0").map(|all| all.len()), Some(2));
            pods.etcd.put("etcd-2", "quorum", "v").unwrap();

            cli_stdout(&quorate, &["abandon", run["id"].as_str().unwrap(), "--reason", "later"]);
            eventually(REPAIR_TIMEOUT, "it has ended", || {
                !runs(&quorate)[0]["finished_at"].is_null()
            });
            assert!(quorate_annotation(&pods, "held").is_string());
            assert!(pods.etcd.status("etcd-1").is_none(), "the empty pod serves");
            approve_request(&quorate, "etcd-rejoin-pod");
            await_run(&quorate, &["succeeded"]);
        });
    });
}
