//! Nodes with Karpenter's label, finalizer and taints, on a real API server.

use serde_json::json;

use super::{
    managed::managed_cluster_setup,
    rbac::{approve, await_node_verdict},
};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, eventually},
    steps::await_run,
};

#[test]
#[ignore = "tier: full"]
fn node_with_eks_condition_is_replaced() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3", "n4"]);
    let metadata = json!({"labels": {"karpenter.sh/nodepool": "default"}, "finalizers": ["karpenter.sh/termination"]});
    kubernetes.patch("/api/v1/nodes/n4", &json!({"metadata": metadata}));
    kubernetes.set_account_role(&LabKubernetes::role_for(&["node-replace"]));
    let quorate =
        managed_cluster_setup(&etcd, &json!({"kubeconfig": kubernetes.write_account_kubeconfig()}))
            .set("/clusters/0/mode", json!("auto"))
            .set("/clusters/0/triggers", json!(["probes"]))
            .start();
    await_node_verdict(&quorate, "n4", "ready");
    let mut conditions = kubernetes.get("/api/v1/nodes/n4")["status"]["conditions"].take();
    conditions
        .as_array_mut()
        .unwrap()
        .push(json!({"type": "StorageReady", "status": "False", "reason": "IOError"}));
    kubernetes.patch("/api/v1/nodes/n4/status", &json!({"status": {"conditions": conditions}}));

    let request = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(request["playbook"], "node-replace");
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);
    eventually(GENEROUS_TIMEOUT, "the Node waits for Karpenter", || {
        let node = kubernetes.get("/api/v1/nodes/n4");
        node["metadata"]["deletionTimestamp"].is_string() && node["spec"]["unschedulable"] == true
    });
}
