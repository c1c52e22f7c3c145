//! Verdicts for nodes and API servers.

use std::{
    fs,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, LabQuorate, LabWebhookBody, QuorateSetup,
        eventually,
    },
    kubernetes::rbac::await_node_verdict,
    steps::{
        CLUSTER, SHORT_GRACE, auto_mode_setup, await_verdict, cli_stdout, cluster_view, incidents,
    },
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Sets the responses' two-minute `tolerance` for failed nodes and API servers to zero. The grace period still allows
/// for the 6 s needed to probe an API server whose etcd hangs.
pub(crate) fn without_tolerances(setup: QuorateSetup) -> QuorateSetup {
    let setup = setup.with_grace_period("{for: 9s, samples: 2, max_gap: 9s}");
    setup.edit_rules("responses", |text| text.replace("tolerance: 2m", "tolerance: 0s"))
}

fn firing_webhook(name: &str) -> LabWebhookBody {
    LabWebhookBody::firing(name, "2026-11-21T03:33:52.24Z").label("cluster", CLUSTER)
}

/// Sends the alert `name`. A node's name stands for `KubeNodeNotReady` about that node.
#[track_caller]
pub(crate) fn send_alert(quorate: &LabQuorate, name: &str) {
    let alert = if name.starts_with('n') {
        firing_webhook("KubeNodeNotReady").label("node", name)
    } else {
        firing_webhook(name)
    };
    assert_eq!(quorate.post_webhook(&alert).code, 200);
}

/// Waits until the API servers and each node have these verdicts.
#[track_caller]
fn await_node_verdicts(quorate: &LabQuorate, api: &str, nodes: [&str; 3]) {
    eventually(GENEROUS_TIMEOUT, &format!("{api} {nodes:?}"), || {
        let view = cluster_view(quorate);
        let mut all = NODES.iter().zip(nodes);
        view["api"]["verdict"] == api
            && all.all(|(name, verdict)| view["nodes"][name]["verdict"] == verdict)
    });
}

/// Covers requirements C4, C9, C17, E9 (tests/README.md).
#[test]
#[ignore = "tier: full, kubernetes"]
fn node_and_api_outages_are_distinguished() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_grace_period(SHORT_GRACE)
        .set("/clusters/0/kubernetes", json!({"kubeconfig": kubernetes.kubeconfig()}))
        .set("/clusters/0/hosts/h1/control_plane", json!(true))
        .start();
    await_verdict(&quorate, "healthy");
    await_node_verdicts(&quorate, "up", ["ready"; 3]);

    kubernetes.set_kubelet_running("n3", false);
    send_alert(&quorate, "n3");
    await_node_verdicts(&quorate, "up", ["ready", "ready", "unreachable"]);
    let told = quorate.cli(&["clusters", CLUSTER]).stdout;
    for line in ["2 ready, 1 unreachable", "Nodes that are not ready"] {
        assert!(told.contains(line), "{told}");
    }
    let count = |verdict: &str| {
        quorate.metric("quorate_nodes", &[("cluster", CLUSTER), ("verdict", verdict)])
    };
    assert_eq!((count("ready"), count("unreachable")), (Some(2.0), Some(1.0)));

    // Without an etcd quorum, the API server has no current state for any node.
    etcd.kill9("m1");
    etcd.kill9("m2");
    await_node_verdicts(&quorate, "down", ["unknown"; 3]);
    etcd.start("m1");
    etcd.start("m2");
    await_node_verdicts(&quorate, "up", ["ready", "ready", "unreachable"]);
    kubernetes.set_kubelet_running("n3", true);
    await_node_verdicts(&quorate, "up", ["ready"; 3]);
}

/// When the API server is down, the exporter loses the node metrics, so node alerts resolve although no node has
/// recovered. The node's incident must stay open, and continue without a new alert once the API server is back.
/// Covers requirements C9, E9 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn api_outage_keeps_resolved_incident_open() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    let quorate = without_tolerances(QuorateSetup::for_cluster(&etcd, CLUSTER))
        .set("/clusters/0/mode", json!("observe"))
        .set("/clusters/0/kubernetes", section_with_context(&kubernetes))
        .set("/clusters/0/hosts/h1/control_plane", json!(true))
        .set("/clusters/0/hosts/h1/provider_id", json!("lab://n1"))
        .set("/clusters/0/hosts/h3", json!({"transport": "local", "provider_id": "lab://n3"}))
        .start();
    await_node_verdicts(&quorate, "up", ["ready"; 3]);
    kubernetes.set_kubelet_running("n3", false);
    await_node_verdicts(&quorate, "up", ["ready", "ready", "unreachable"]);
    send_alert(&quorate, "n3");
    let newest = || incidents(&quorate, "node-not-ready").pop().unwrap_or_default();
    let would_repair = || newest()["decision"]["reason"] == "observe";
    eventually(GENEROUS_TIMEOUT, "n3 would be repaired", would_repair);

    kubernetes.api_server().kill9();
    await_node_verdicts(&quorate, "down", ["unknown"; 3]);
    let resolved =
        firing_webhook("KubeNodeNotReady").label("node", "n3").resolved("2026-11-21T04:00:00Z");
    assert_eq!(quorate.post_webhook(&resolved).code, 200);
    let began = Instant::now();
    eventually(GENEROUS_TIMEOUT, "two graces pass", || {
        assert_eq!(newest()["outcome"], Value::Null, "{:#}", newest());
        began.elapsed() > Duration::from_secs(20)
    });
    assert!(!would_repair(), "{:#}", newest());

    kubernetes.api_server().start();
    await_node_verdicts(&quorate, "up", ["ready", "ready", "unreachable"]);
    eventually(GENEROUS_TIMEOUT, "n3 would be repaired, without a new alert", would_repair);
    assert_eq!(incidents(&quorate, "node-not-ready").len(), 1);
}

/// A `kubernetes` section that selects a context, in a kubeconfig whose current context is unreachable.
fn section_with_context(kubernetes: &LabKubernetes) -> Value {
    let own = fs::read(kubernetes.kubeconfig()).unwrap();
    let mut both: Value = serde_yaml::from_slice(&own).unwrap();
    let server = json!({"name": "other", "cluster": {"server": "https://127.0.0.1:1"}});
    both["clusters"].as_array_mut().unwrap().push(server);
    let context = json!({"name": "other", "context": {"cluster": "other", "user": "admin"}});
    both["contexts"].as_array_mut().unwrap().push(context);
    both["current-context"] = json!("other");
    let file = kubernetes.dir().join("both");
    fs::write(&file, both.to_string()).unwrap();
    json!({"kubeconfig": file, "context": "lab"})
}

/// A kubelet writes shell syntax, terminal escapes and a very long text to its Node, and extreme values to its lease.
/// quorate must sanitize and shorten them in its output and log. A test in `benchmarks`, which has real machines, shows
/// that none of it reaches a shell.
/// Covers requirements C15, C(l), E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn hostile_node_status_is_sanitized() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    kubernetes.controller_manager().kill9(); // The controllers would overwrite the kubelet's status text.
    let words = format!("$(touch x)\n\u{1b}[2J\nERROR forged{}", "x".repeat(200_000));
    let name = "0--help.rm-rf";
    let labels = json!({"topology.kubernetes.io/zone": "a--force", "kubernetes.io/hostname": "rm"});
    let status = |status: &str| {
        let ready = json!({"type": "Ready", "status": status, "reason": words, "message": words});
        json!({"conditions": [ready], "addresses": [{"type": "Hostname", "address": words}]})
    };
    let node = json!({"metadata": {"name": name, "labels": labels}, "status": status("True")});
    kubernetes.create_object("/api/v1/nodes", &node);
    let spec =
        json!({"renewTime": "9999-12-31T23:59:59.000000Z", "leaseDurationSeconds": i32::MAX});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    kubernetes.create_object(leases, &json!({"metadata": {"name": name}, "spec": spec}));
    let quorate = without_tolerances(auto_mode_setup(&etcd))
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.kubeconfig()))
        .start();

    await_node_verdict(&quorate, name, "ready");
    kubernetes.patch(&format!("/api/v1/nodes/{name}/status"), &json!({"status": status("False")}));
    await_node_verdict(&quorate, name, "not_ready");
    assert_eq!(
        quorate.post_webhook(&firing_webhook("KubeNodeNotReady").label("node", name)).code,
        200
    );
    eventually(GENEROUS_TIMEOUT, "leases are read", || {
        cluster_view(&quorate)["nodes"]["n1"]["lease_fresh"] == true
    });
    let mut told = cli_stdout(&quorate, &["clusters", CLUSTER]);
    for incident in incidents(&quorate, "node-not-ready") {
        let id = incident["id"].as_str().unwrap();
        told += &cli_stdout(&quorate, &["why", id]);
        told += &cli_stdout(&quorate, &["why", id, "--full"]);
    }
    assert!(told.contains(name) && told.contains("$(touch"), "{told}");
    for text in [told, quorate.log(), cluster_view(&quorate).to_string()] {
        assert!(text.len() < 100_000, "{} bytes", text.len());
        assert!(!text.contains('\u{1b}') && !text.contains("\nERROR forged"), "{text}");
    }
}

#[test]
#[ignore = "tier: full"]
fn probes_leave_first_boot_alone() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &NODES);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .set("/clusters/0/triggers", json!(["alerts", "probes"]))
        .set("/clusters/0/kubernetes", json!({"kubeconfig": kubernetes.kubeconfig()}))
        .start();
    await_node_verdicts(&quorate, "up", ["ready"; 3]);
    kubernetes.create_object("/api/v1/nodes", &json!({"metadata": {"name": "n4"}}));
    kubernetes.set_kubelet_running("n3", false);
    await_node_verdicts(&quorate, "up", ["ready", "ready", "unreachable"]);
    assert_eq!(cluster_view(&quorate)["nodes"]["n4"]["verdict"], "excluded");
    let opened = incidents(&quorate, "node-not-ready");
    assert!(opened.len() == 1 && opened[0]["subject"].to_string().contains("n3"), "{opened:#?}");
}
