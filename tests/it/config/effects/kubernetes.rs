//! The API servers, pods, services and node conditions that a cluster's entry names.

use std::collections::BTreeMap;

use quorate::{
    config,
    domain::{
        base::{id::RunId, time::Time},
        rules::{action::Call, expr::Value},
    },
    sim::SimulatedNodeState,
    targets::cluster::target_factory,
};
use serde_json::json;

use super::{
    doctor::ConfigDir,
    mock::{MockServer, api_server},
};
use crate::harness::TestApp;

#[tokio::test]
async fn contexts_select_the_workload_and_management_clusters() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(api_server).await);
    dir.write_kubeconfig("own", &server, &["current", "workload"]);
    dir.write_kubeconfig("above", &server, &["current", "management"]);
    let management = json!({"kubeconfig": "above", "context": "management"});
    let section = json!({"kubeconfig": "own", "context": "workload", "management": management});
    dir.doctor(&json!({"kubernetes": section})).await;
    assert_eq!(server.header("/workload/api/v1/nodes", "authorization"), "Bearer own");
    assert_eq!(server.header("/management/apis/cluster.x-k8s.io", "authorization"), "Bearer above");
    assert!(!server.has_request_to("/current/"));
}

#[tokio::test]
async fn management_in_cluster_is_not_the_workload_cluster() {
    for is_managed_elsewhere in [false, true] {
        let (dir, server) = (ConfigDir::new(), MockServer::start(api_server).await);
        dir.write_kubeconfig("own", &server, &["workload"]);
        let mut section = json!({"kubeconfig": "own"});
        if is_managed_elsewhere {
            section["management"] = json!({"in_cluster": true});
        }
        dir.doctor(&json!({"kubernetes": section})).await;
        assert_eq!(server.has_request_to("/apis/cluster.x-k8s.io"), !is_managed_elsewhere);
    }
}

#[tokio::test]
async fn agent_pods_are_sought_in_their_namespace() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(api_server).await);
    dir.write_kubeconfig("kubeconfig", &server, &["lab"]);
    let entry = json!({
        "kubernetes": {"kubeconfig": "kubeconfig", "nodes": {"transport": {"pod": {"namespace": "workers"}}}},
        "hosts": {"h1": {"transport": {"pod": {"namespace": "planes", "node": "n9"}}}},
    });
    let findings = dir.doctor(&entry).await;
    findings.assert_has(("host", "h1"), false, "no pod of planes/quorate-agent is running on n9");
    findings.assert_has(("host", "n1"), false, "no pod of workers/quorate-agent is running on n1");
    assert!(server.has_request_to("/namespaces/planes/pods"));
    assert!(server.has_request_to("/namespaces/workers/pods"));
    assert!(!server.has_request_to("/namespaces/quorate-agent/"));
}

#[tokio::test]
async fn stateful_set_must_have_the_named_container() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(api_server).await);
    dir.write_kubeconfig("kubeconfig", &server, &["lab"]);
    for (container, problem) in [("server", "writable layer"), ("other", "has no container other")]
    {
        let set =
            json!({"namespace": "db", "name": "etcd", "agent_image": "i", "container": container});
        let etcd = json!({
            "layout": "statefulset", "data_dir": "/data", "service": {"statefulset": set},
            "members": [{"name": "etcd-0", "client": server.url, "peer": server.url}],
        });
        let entry = json!({"kubernetes": {"kubeconfig": "kubeconfig"}, "etcd": etcd});
        dir.doctor(&entry).await.assert_has(("service", "c1"), false, problem);
    }
}

#[tokio::test]
async fn host_services_override_those_of_the_cluster() {
    let (dir, server) = (ConfigDir::new(), MockServer::start(api_server).await);
    dir.write_kubeconfig("kubeconfig", &server, &["lab"]);
    let text = "clusters:
  - name: c1
    kubernetes: {kubeconfig: kubeconfig, services: {runtime: crio.service}}
    hosts:
      h1: {transport: local}
      h2: {transport: local, services: {runtime: docker.service}}
";
    let loaded = config::load("quorate.yaml", text, &dir.path(""));
    let mut config = loaded.config.unwrap_or_else(|| panic!("{:#?}", loaded.found));
    let target = target_factory()(config.clusters.remove(0));
    for (host, service, unit) in
        [("h1", "kubelet", "kubelet"), ("h1", "runtime", "crio"), ("h2", "runtime", "docker")]
    {
        let args = BTreeMap::from([
            ("host".to_owned(), Value::str(host)),
            ("service".to_owned(), Value::str(service)),
        ]);
        let call = Call::new("host.service.restart", args, RunId(uuid::Uuid::nil()), Time(0));
        let expected = format!("systemctl restart {unit}.service [on {host}]");
        assert_eq!(target.commands(&call), [expected.into()]);
    }
}

#[tokio::test]
async fn conditions_change_the_problems_of_nodes() {
    let app = TestApp::start_from_files().await;
    let cases = [
        ("n1", "KernelDeadlock", true, json!("replace")),
        ("n2", "ReadonlyFilesystem", true, json!(null)),
        ("n3", "GpuHealthy", false, json!("reboot")),
        ("n4", "GpuHealthy", true, json!(null)),
        ("n5", "DiskPressure", true, json!("diagnose")),
    ];
    let section = "kubernetes:
  in_cluster: true
  conditions: {KernelDeadlock: replace, ReadonlyFilesystem: ignore, GpuHealthy: {status: 'False', remedy: reboot}}
etcd:
";
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", section);
    assert_eq!(app.reload().await.code, 200);
    for (node, condition, holds, _) in &cases {
        app.patient.set_node(node, SimulatedNodeState::Ready);
        app.patient.set_node_condition(node, condition, *holds);
    }
    let cluster = app.eventually("/api/v1/clusters/c1", |c1| c1["nodes"]["n5"].is_object()).await;
    for (node, condition, _, remedy) in cases {
        assert_eq!(cluster["nodes"][node]["problems"][0]["remedy"], remedy, "{node}: {condition}");
    }
    app.stop().await;
}
