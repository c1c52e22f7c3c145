//! `node-release` on a real API server, with only its generated role.

use serde_json::json;

use super::{
    managed::managed_cluster_setup,
    rbac::{await_node_verdict, is_node_unmarked, propose_manual_run, role_without_verb},
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabKubernetes, LabQuorate, eventually,
    },
    steps::{CLUSTER, await_run, cli_stdout, cluster_view},
};

/// A stale lease can make a node unreachable before the node controller has marked it, which an attestation needs.
#[track_caller]
fn await_marked_unreachable(quorate: &LabQuorate, node: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("{node} is marked as unreachable"), || {
        let view = cluster_view(quorate)["nodes"][node].take();
        let mut conditions = view["conditions"].as_array().into_iter().flatten();
        view["verdict"] == "unreachable"
            && conditions.any(|one| one["type"] == "Ready" && one["status"] == "Unknown")
    });
}

#[test]
#[ignore = "tier: full"]
fn attested_node_is_released_with_its_role() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3", "n4"]);
    let role = LabKubernetes::role_for(&["node-release"]);
    kubernetes.set_account_role(&role_without_verb(&role, "patch", "nodes"));
    let section = json!({"kubeconfig": kubernetes.write_account_kubeconfig()});
    let quorate = managed_cluster_setup(&etcd, &section).start();
    await_node_verdict(&quorate, "n4", "ready");
    let spec = json!({"nodeName": "n4", "containers": [{"name": "c", "image": "i"}]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": spec});
    kubernetes.create_object("/api/v1/namespaces/default/pods", &pod);
    let has_pod = || !kubernetes.get("/api/v1/namespaces/default/pods/db").is_null();
    let attest = ["attest", CLUSTER, "n4", "--off", "--reason", "unplugged"];
    assert_ne!(quorate.cli(&attest).code, 0, "the node still answers");

    kubernetes.set_kubelet_running("n4", false);
    await_marked_unreachable(&quorate, "n4");
    let release = || {
        let request = propose_manual_run(&quorate, &["node-release", "--set=node=n4"]);
        assert_eq!(request["state"], "awaiting_approval", "{request:#}");
        cli_stdout(&quorate, &attest);
    };
    release();
    let run = await_run(&quorate, &["failed"]);
    let why = run["failure"]["message"].as_str().unwrap();
    assert!(why.contains("cannot patch resource \"nodes\""), "{why}");
    assert!(is_node_unmarked(&kubernetes, "n4") && has_pod(), "{run:#}");

    kubernetes.set_account_role(&role);
    release();
    await_run(&quorate, &["succeeded"]);
    assert!(!has_pod());
    let node = kubernetes.get("/api/v1/nodes/n4");
    assert!(!node["spec"]["taints"].to_string().contains("out-of-service"), "{node}");
}

#[test]
#[ignore = "tier: full"]
fn partitioned_node_is_refused_at_once() {
    let name = "kubernetes::attestation::partitioned_node_is_refused_at_once";
    HostNamespaces::run_test(1, name, |hosts| {
        let etcd = LabEtcdBuilder::with_members(1).start();
        let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
        let section = json!({"kubeconfig": kubernetes.kubeconfig()});
        let quorate = managed_cluster_setup(&etcd, &section).start();
        await_node_verdict(&quorate, "n3", "ready");
        kubernetes.set_kubelet_running("n3", false);
        await_marked_unreachable(&quorate, "n3");
        let attest_at = |address: &str| {
            let addresses = json!([{"type": "InternalIP", "address": address}]);
            kubernetes
                .patch("/api/v1/nodes/n3/status", &json!({"status": {"addresses": addresses}}));
            quorate.cli(&["attest", CLUSTER, "n3", "--off", "--reason", "unplugged"])
        };
        let refusal = attest_at(&hosts.address(1).to_string());
        assert_ne!(refusal.code, 0);
        assert!(refusal.stderr.contains("responds at its address"), "{}", refusal.stderr);
        // An unused address on the test's own bridge.
        assert_eq!(attest_at("10.99.0.101").code, 0);
        await_run(&quorate, &["succeeded"]);
    });
}
