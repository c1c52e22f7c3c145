//! Operators finish a join by hand while quorate is down during the join or its revert. Also covers joining a worker.

use std::fs;

use quorate_domain::rules::playbook::phases;
use serde_json::{Value, json};

use super::{
    JOIN_PLAYBOOK, REVERT_PLAYBOOK,
    bed::{KUBECONFIG, NodeJoinHarness, etcdctl},
    fail_join_after_step,
};
use crate::{
    harness::{EtcdInstallKind, GENEROUS_TIMEOUT, eventually, eventually_some},
    steps::{await_run, cli_stdout, step_state_at},
};

/// The name of the Node whose creation releases a run that waits at a gate.
const GATE_NODE_NAME: &str = "go-on";

/// Inserts a gate before the playbook's step `before`, and restarts quorate. The gate is a step that waits until the
/// Node `GATE_NODE_NAME` exists.
fn insert_gate_step(bed: &mut NodeJoinHarness<'_>, playbook: &str, before: &str) {
    let file = bed.quorate.path(&format!("rules/playbooks/{playbook}.yaml"));
    let mut all: Value =
        serde_yaml::from_str(&phases::inline_phases(&fs::read_to_string(&file).unwrap())).unwrap();
    let steps = all["spec"]["steps"].as_array_mut().unwrap();
    let at = steps.iter().position(|step| step["name"] == before).unwrap();
    let wait = json!({"until": format!("'{GATE_NODE_NAME}' in nodes"), "timeout": "20m"});
    steps.insert(at, json!({"name": "gate", "wait": wait}));
    super::bed::write_playbook(&file, &all);
    restart_quorate(bed);
}

fn restart_quorate(bed: &mut NodeJoinHarness<'_>) {
    bed.quorate.kill9();
    bed.quorate.start();
    bed.await_fresh_probe(|view| view["api"]["verdict"] == "up");
}

/// Kills quorate once the step `after` is done, runs `people`, then opens the gate and restarts quorate.
fn intervene_after_step(
    bed: &mut NodeJoinHarness<'_>,
    id: &str,
    after: &str,
    people: impl FnOnce(&NodeJoinHarness<'_>),
) {
    eventually(GENEROUS_TIMEOUT, "it is at the gate", || {
        step_state_at(&bed.poll_and_approve(id), after) == "done"
    });
    bed.quorate.kill9();
    people(bed);
    bed.kubernetes.create_object("/api/v1/nodes", &json!({"metadata": {"name": GATE_NODE_NAME}}));
    bed.quorate.start();
}

fn join_member_manually_with(bed: &NodeJoinHarness<'_>, start: impl FnOnce()) {
    let peer = format!("--peer-urls={}", bed.etcd.member("m2").peer);
    etcdctl(bed.etcd, &["member", "add", "m2", "--learner", &peer]);
    start();
    let id = eventually_some(GENEROUS_TIMEOUT, "it runs", || bed.etcd.status("m2")).id;
    etcdctl(bed.etcd, &["member", "promote", &format!("{id:x}")]);
}

fn add_member_manually(bed: &NodeJoinHarness<'_>) {
    let joins = "echo ETCD_INITIAL_CLUSTER_STATE=existing >>/etc/default/etcd";
    let unmask = "rm -f /etc/systemd/system/etcd.service.d/zzzz-* && systemctl daemon-reload";
    join_member_manually_with(bed, || {
        bed.shell.run(2, &format!("{joins} && {unmask}"));
        bed.etcd.start("m2");
    });
}

#[track_caller]
fn assert_joined_as_voter(bed: &NodeJoinHarness<'_>, id: &str) {
    assert_eq!(bed.learner_flags(), [false; 2], "{}", bed.run_details_text(id));
    eventually(GENEROUS_TIMEOUT, "it takes writes", || bed.etcd.put("m2", "writable", id).is_ok());
    assert!(
        !bed.command_succeeds("ls /etc/systemd/system/etcd.service.d/*-block.conf"),
        "{}",
        bed.run_details_text(id)
    );
}

/// Covers requirements A4, A14, A21, E21, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn join_and_revert_keep_manual_members() {
    let test = "membership::joins::overtaken::join_and_revert_keep_manual_members";
    NodeJoinHarness::run_test(EtcdInstallKind::Debian, test, |bed| {
        insert_gate_step(bed, JOIN_PLAYBOOK, "join");
        insert_gate_step(bed, REVERT_PLAYBOOK, "still_quorum");
        let id = bed.start_manual_run(JOIN_PLAYBOOK, &[]);
        intervene_after_step(bed, &id, "after_held", add_member_manually);
        bed.await_final_state(&id, "failed");
        assert_joined_as_voter(bed, &id);

        bed.kubernetes.delete(&format!("/api/v1/nodes/{GATE_NODE_NAME}"));
        bed.set_network_ready(false);
        bed.shell.run(2, "systemctl start kubelet");
        bed.await_not_ready();
        bed.await_fresh_probe(|view| view["nodes"][GATE_NODE_NAME].is_null());
        let id = bed.start_manual_run(REVERT_PLAYBOOK, &[]);
        let question = eventually_some(GENEROUS_TIMEOUT, "it asks", || {
            Some(bed.run_details_text(&id)).filter(|page| page.contains("kubectl delete node"))
        });
        assert!(question.contains("leave 2-certificates"), "{question}");
        intervene_after_step(bed, &id, "claim", |bed| {
            bed.set_network_ready(true);
            eventually(GENEROUS_TIMEOUT, "its node is ready", || {
                bed.kubernetes.node_ready_status("m2") == "True"
            });
        });
        bed.await_final_state(&id, "parked");
        cli_stdout(&bed.quorate, &["abandon", &id, "--reason", "it is mended"]);
        bed.assert_joined();
        assert!(
            bed.command_succeeds(&format!("pgrep -x kubelet && ls {KUBECONFIG}")),
            "{}",
            bed.run_details_text(&id)
        );
    });
}

/// Covers requirements A4, E21, E22 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn join_leaves_manually_added_member_running() {
    let test = "membership::joins::overtaken::join_leaves_manually_added_member_running";
    NodeJoinHarness::run_test(EtcdInstallKind::Debian, test, |bed| {
        insert_gate_step(bed, JOIN_PLAYBOOK, "held");
        let id = bed.start_manual_run(JOIN_PLAYBOOK, &[]);
        intervene_after_step(bed, &id, "after_at_rest_now", add_member_manually);
        assert!(
            bed.await_final_state(&id, "failed")
                .to_string()
                .contains("m2 was added to the cluster")
        );
        assert_joined_as_voter(bed, &id);
    });
}

/// Covers requirements A1, A8, A14, A15 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn worker_join_leaves_etcd_untouched() {
    let test = "membership::joins::overtaken::worker_join_leaves_etcd_untouched";
    NodeJoinHarness::run_test(EtcdInstallKind::Debian, test, |bed| {
        bed.quorate.edit_config(|all| {
            drop(all["clusters"][0]["etcd"]["members"].as_array_mut().unwrap().pop());
        });
        restart_quorate(bed);
        fail_join_after_step(bed, "ready");
        let id = bed.start_manual_run(JOIN_PLAYBOOK, &[]);
        bed.await_final_state(&id, "succeeded");
        assert_eq!(bed.kubernetes.node_ready_status("m2"), "True");
        bed.assert_member_removed(&id);
        bed.set_network_ready(false);
        bed.await_not_ready();
        let id = bed.start_manual_run(REVERT_PLAYBOOK, &[]);
        bed.await_final_state(&id, "succeeded");
        bed.assert_node_removed(&id);

        // While a revert awaits approval, the host registers under another node name. The revert must fail and leave
        // the kubelet running.
        bed.await_fresh_probe(|view| view["nodes"]["m2"].is_null());
        let id = bed.start_manual_run(REVERT_PLAYBOOK, &["node=m9"]);
        await_run(&bed.quorate, &["awaiting_approval"]);
        bed.shell.run(2, &format!("cp /opt/kubelet.conf {KUBECONFIG} && systemctl start kubelet"));
        bed.await_not_ready();
        assert!(
            bed.await_final_state(&id, "failed")
                .to_string()
                .contains("another node of this cluster")
        );
        assert!(bed.command_succeeds("pgrep -x kubelet"));
    });
}

/// The run starts the kubelet before it adds the etcd member. In between, operators add the member by hand, as a pod of
/// that kubelet. The rollback must leave the kubelet running, because a voter now depends on it.
/// Covers requirements A14, A21, E22 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rollback_keeps_kubelet_of_manual_member() {
    let test = "membership::joins::overtaken::rollback_keeps_kubelet_of_manual_member";
    NodeJoinHarness::run_test(EtcdInstallKind::Kubeadm, test, |bed| {
        insert_gate_step(bed, JOIN_PLAYBOOK, "join");
        let id = bed.start_manual_run(JOIN_PLAYBOOK, &[]);
        intervene_after_step(bed, &id, "after_kubelet_first", |bed| {
            let joins = r"sed -i -e /cluster-state/d -e 's/^.*- --name=.*/&\n    - --initial-cluster-state=existing/' .quorate/etcd.yaml";
            join_member_manually_with(bed, || {
                bed.shell.run(
                    2,
                    &format!("cd /etc/kubernetes && {joins} && mv .quorate/etcd.yaml manifests"),
                );
            });
        });
        bed.await_final_state(&id, "failed");
        assert!(bed.command_succeeds("pgrep -x kubelet"), "{}", bed.run_details_text(&id));
        bed.assert_joined();
    });
}
