//! Notification channels that run inside the cluster.

use std::fs;

use serde_json::json;

use super::{
    managed::{await_doctor, managed_cluster_setup},
    rbac::await_node_verdict,
};
use crate::{
    harness::{LabEtcdBuilder, LabKubernetes, RecordingRelay},
    steps::CLUSTER,
};

const WARNING: &str = "Every notification channel runs inside the cluster";

#[test]
#[ignore = "tier: full"]
fn doctor_warns_if_the_only_channel_is_on_a_node() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let setup = managed_cluster_setup(&etcd, &json!({"kubeconfig": kubernetes.kubeconfig()}));
    let (chat, url_file) = (RecordingRelay::start(), setup.dir().join("chat"));
    fs::write(&url_file, chat.url()).unwrap();
    let quorate = setup.set("/notify/webhook", json!({"url_file": url_file})).start();
    await_node_verdict(&quorate, "n1", "ready");
    let config = quorate.path("quorate.yaml");
    let without_server = ["doctor", "--config", config.to_str().unwrap()];
    for command in [&["doctor", CLUSTER][..], &without_server] {
        let report = quorate.cli(command).stdout;
        assert!(report.contains("kubernetes") && !report.contains(WARNING), "{report}");
    }

    let url = reqwest::Url::parse(&chat.url()).unwrap();
    let addresses = json!([{"type": "ExternalIP", "address": url.host_str()}]);
    kubernetes.patch("/api/v1/nodes/n1/status", &json!({"status": {"addresses": addresses}}));
    await_doctor(&quorate, WARNING);

    quorate.edit_config(|config| {
        config["clusters"][0]["hosts"] =
            json!({"h1": {"transport": "local", "address": url.host_str()}});
    });
    let report = quorate.cli(&without_server).stdout;
    assert!(report.contains(WARNING), "{report}");
}
