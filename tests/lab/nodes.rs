//! Nodes and API servers, on a real control plane that keeps all it has in the etcd beside it.

use serde_json::json;

use crate::{
    harness::{GENEROUS, Kubernetes, Layout, Quorate, Setup, Webhook, eventually},
    story::{CLUSTER, GRACE, await_verdict, cluster},
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Without the minutes that nodes and API servers are given to get well. One whose etcd hangs takes 6 s to look at.
pub(crate) fn prompt(setup: Setup) -> Setup {
    let setup = setup.grace("{for: 9s, samples: 2, max_gap: 9s}");
    setup.edit_rules("responses", |text| text.replace("tolerance: 2m", "tolerance: 0s"))
}

/// An alert fires; the name of a node stands for `KubeNodeNotReady` about it.
#[track_caller]
pub(crate) fn alert(quorate: &Quorate, name: &str) {
    let firing = |name| Webhook::firing(name, "2026-11-21T03:33:52.24Z").label("cluster", CLUSTER);
    let alert = if name.starts_with('n') {
        firing("KubeNodeNotReady").label("node", name)
    } else {
        firing(name)
    };
    assert_eq!(quorate.receive(&alert).code, 200);
}

/// Waits until this is said of the API servers and of each node.
#[track_caller]
fn await_nodes(quorate: &Quorate, api: &str, nodes: [&str; 3]) {
    eventually(GENEROUS, &format!("{api} {nodes:?}"), || {
        let view = cluster(quorate);
        let mut all = NODES.iter().zip(nodes);
        view["api"]["verdict"] == api
            && all.all(|(name, verdict)| view["nodes"][name]["verdict"] == verdict)
    });
}

/// Rows: C4, C9, C17, E9.
#[test]
fn a_silent_node_is_told_from_a_silent_api_server() {
    let etcd = Layout::of(3).start();
    let kubernetes = Kubernetes::on(&etcd, &NODES);
    let quorate = Setup::of(&etcd, CLUSTER)
        .grace(GRACE)
        .set("/clusters/0/kubernetes", json!({"kubeconfig": kubernetes.kubeconfig()}))
        .set("/clusters/0/hosts/h1/control_plane", json!(true))
        .start();
    await_verdict(&quorate, "healthy");
    await_nodes(&quorate, "up", ["ready"; 3]);

    kubernetes.set_kubelet("n3", false);
    alert(&quorate, "n3");
    await_nodes(&quorate, "up", ["ready", "ready", "unreachable"]);
    let told = quorate.cli(&["clusters", CLUSTER]).stdout;
    for line in ["2 ready, 1 unreachable", "nodes that are not ready"] {
        assert!(told.contains(line), "{told}");
    }
    let count = |verdict: &str| {
        quorate.metric("quorate_nodes", &[("cluster", CLUSTER), ("verdict", verdict)])
    };
    assert_eq!((count("ready"), count("unreachable")), (Some(2.0), Some(1.0)));

    // without a majority of its etcd the API server has nothing new to say of anybody
    etcd.kill9("m1");
    etcd.kill9("m2");
    await_nodes(&quorate, "down", ["unknown"; 3]);
    etcd.start("m1");
    etcd.start("m2");
    await_nodes(&quorate, "up", ["ready", "ready", "unreachable"]);
    kubernetes.set_kubelet("n3", true);
    await_nodes(&quorate, "up", ["ready"; 3]);
}
