//! Nodes with the cloud's shutdown taint, on a real API server.

use serde_json::json;

use super::{managed::managed_cluster_setup, rbac::await_node_verdict};
use crate::{
    deployment::text_of,
    harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, eventually},
    steps::cluster_view,
};

#[test]
#[ignore = "tier: full"]
fn stopped_node_is_excluded_only_without_workload() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3", "n4"]);
    let create_pod = |node: &str, owner_kind: &str| {
        // The finalizer keeps the pod although its owner does not exist.
        let owner =
            json!({"apiVersion": "apps/v1", "kind": owner_kind, "name": "owner", "uid": "1"});
        let metadata =
            json!({"name": node, "ownerReferences": [owner], "finalizers": ["lab.example/keep"]});
        let spec = json!({
            "nodeName": node, "tolerations": [{"operator": "Exists"}], "containers": [{"name": "c", "image": "i"}],
        });
        let pod = json!({"metadata": metadata, "spec": spec});
        kubernetes.create_object("/api/v1/namespaces/default/pods", &pod);
    };
    let stopped = ["n2", "n3", "n4"];
    for node in stopped {
        kubernetes.set_kubelet_running(node, false);
    }
    for node in stopped {
        eventually(GENEROUS_TIMEOUT, "the node is unreachable", || {
            kubernetes.node_ready_status(node) == "Unknown"
        });
        let taint =
            json!({"key": "node.cloudprovider.kubernetes.io/shutdown", "effect": "NoSchedule"});
        kubernetes.patch(&format!("/api/v1/nodes/{node}"), &json!({"spec": {"taints": [taint]}}));
    }
    create_pod("n2", "DaemonSet");
    create_pod("n3", "ReplicaSet");
    let volumes = json!([{"name": "kubernetes.io/csi/lab^1", "devicePath": ""}]);
    kubernetes.patch("/api/v1/nodes/n4/status", &json!({"status": {"volumesAttached": volumes}}));

    let section = json!({"kubeconfig": kubernetes.kubeconfig()});
    let quorate = managed_cluster_setup(&etcd, &section).start();
    await_node_verdict(&quorate, "n2", "excluded");
    let nodes = cluster_view(&quorate)["nodes"].take();
    assert!(text_of(&nodes["n2"]["why"]).contains("the cloud has stopped"), "{nodes:#}");
    // The others are excluded too, but only because they are new.
    for node in ["n3", "n4"] {
        assert!(text_of(&nodes[node]["why"]).contains("is new"), "{nodes:#}");
    }
}
