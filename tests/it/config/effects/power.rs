//! The settings of power controllers, for listed hosts and for discovered nodes.

use std::{fs, sync::Arc};

use axum::{
    Json,
    response::{IntoResponse as _, Response},
};
use quorate::sim::{SimulatedControllerState, SimulatedNodeState};
use rcgen::{CertificateParams, KeyPair};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::{
    doctor::{ANN_AUTHORIZATION, ConfigDir, Findings},
    members::single_member_entry,
    mock::{MockServer, api_server, api_server_with_nodes, empty_list, ready_node},
};
use crate::harness::TestApp;

const IS_ON: &str = "reports the machine as on";
const IS_VERIFIED: &str = "declared as verified";

fn powered_on(_: &str) -> Response {
    Json(json!({"PowerState": "On"})).into_response()
}

/// Checks a host `h1` and the nodes `n1` and `n2`. `power` gives the settings for `h1`, and for `${node}`.
async fn check_host_and_nodes(dir: &ConfigDir, power: impl Fn(&str) -> Value) -> Findings {
    let server = MockServer::start(api_server).await;
    dir.write_kubeconfig("kubeconfig", &server, &["lab"]);
    let entry = json!({
        "kubernetes": {"kubeconfig": "kubeconfig", "nodes": {"power": power("${node}")}},
        "hosts": {"h1": {"provider_id": "lab:///other", "power": power("h1")}},
    });
    dir.doctor(&entry).await
}

fn redfish_power(url: &str, system: &str) -> Value {
    json!({"redfish": {"url": url, "system": system, "username": "ann", "password_file": "secret"}})
}

#[tokio::test]
async fn redfish_settings_select_the_system() {
    let (shared, own) = (MockServer::start(powered_on).await, MockServer::start(powered_on).await);
    let findings = check_host_and_nodes(&ConfigDir::new(), |name| {
        if name == "h1" {
            return redfish_power(&shared.url, name);
        }
        let mut power = redfish_power(&shared.url, "${provider_id.1}.${provider_id.last}");
        power["nodes"] = json!({"n2": {"url": own.url, "system": 7}});
        power
    })
    .await;
    for (name, server, system) in
        [("h1", &shared, "h1"), ("n1", &shared, "rack7.i-n1"), ("n2", &own, "7")]
    {
        findings.assert_has(("power", name), true, IS_ON);
        let path = format!("/redfish/v1/Systems/{system}");
        assert_eq!(server.header(&path, "authorization"), ANN_AUTHORIZATION);
    }
    assert!(!shared.has_request_to("n2"));
}

#[tokio::test]
async fn verified_stands_in_for_an_identity() {
    let server = MockServer::start(powered_on).await;
    for (is_verified, of_host, of_node) in
        [(false, "was not checked", "needs approval"), (true, IS_VERIFIED, IS_VERIFIED)]
    {
        let findings = check_host_and_nodes(&ConfigDir::new(), |name| {
            let mut power = redfish_power(&server.url, name);
            power["verified"] = json!(is_verified);
            power
        })
        .await;
        findings.assert_has(("power", "h1"), true, of_host);
        findings.assert_has(("power", "n1"), true, of_node);
    }
}

/// Checks the nodes of this API server, with these settings in `kubernetes.nodes`.
async fn check_nodes(respond: fn(&str) -> Response, template: &Value) -> Findings {
    let (dir, server) = (ConfigDir::new(), MockServer::start(respond).await);
    dir.write_kubeconfig("kubeconfig", &server, &["lab"]);
    dir.doctor(&json!({"kubernetes": {"kubeconfig": "kubeconfig", "nodes": template}})).await
}

#[tokio::test]
async fn node_out_of_service_may_be_off() {
    const SYSTEM_UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
    let powered_off =
        |_: &str| Json(json!({"PowerState": "Off", "UUID": SYSTEM_UUID})).into_response();
    let nodes = |target: &str| {
        let nodes = [
            ("drained", true, "Unknown", SYSTEM_UUID),
            ("just-drained", true, "True", SYSTEM_UUID),
            ("dead", false, "Unknown", SYSTEM_UUID),
            ("serving", false, "True", SYSTEM_UUID),
            ("mistaken", true, "Unknown", "00112233-4455-6677-8899-000000000000"),
        ];
        let nodes = nodes.map(|(name, is_cordoned, ready, uuid)| {
            let mut node = ready_node(name);
            node["spec"]["unschedulable"] = json!(is_cordoned);
            node["status"]["conditions"][0]["status"] = json!(ready);
            node["status"]["nodeInfo"] = json!({"systemUUID": uuid});
            node
        });
        api_server_with_nodes(target, &nodes)
    };
    let controller = MockServer::start(powered_off).await;
    let template = json!({"power": redfish_power(&controller.url, "${node}")});
    let findings = check_nodes(nodes, &template).await;
    for name in ["drained", "just-drained", "dead"] {
        findings.assert_has(("power", name), true, "as off. The system UUID matches");
    }
    findings.assert_has(("power", "serving"), false, "as off, but the node is ready");
    findings.assert_has(("power", "mistaken"), false, "reports the system UUID");
}

#[tokio::test]
async fn label_declares_that_a_node_has_no_controller() {
    let nodes = |target: &str| {
        let mut nodes = ["metal", "virtual", "virtual-without-id", "forgotten"].map(ready_node);
        for node in &mut nodes[1..3] {
            node["metadata"]["labels"] = json!({"quorate.dev/power": "false"});
        }
        for node in &mut nodes[2..] {
            node["spec"] = json!({});
        }
        api_server_with_nodes(target, &nodes)
    };
    let controller = MockServer::start(powered_on).await;
    let template = json!({"power": redfish_power(&controller.url, "${provider_id.last}")});
    let findings = check_nodes(nodes, &template).await;
    findings.assert_has(("power", "metal"), true, IS_ON);
    findings.assert_has(("power", "c1"), false, "no controller for forgotten, because");
    findings.assert_has(("power", "c1"), false, "quorate.dev/power=false");
    findings.assert_lacks(("power", "virtual"));
    assert!(!controller.has_request_to("virtual"));
}

#[tokio::test]
async fn bottlerocket_node_has_power_but_no_agent() {
    let nodes = |target: &str| {
        let mut nodes = ["debian", "bottlerocket"].map(ready_node);
        nodes[1]["status"]["nodeInfo"] =
            json!({"osImage": "Bottlerocket OS 1.26.1 (aws-k8s-1.31)"});
        api_server_with_nodes(target, &nodes)
    };
    let controller = MockServer::start(powered_on).await;
    let mut template = json!({"transport": {"pod": {}}});
    check_nodes(nodes, &template).await.assert_lacks(("host", "bottlerocket"));
    template["power"] = redfish_power(&controller.url, "${node}");
    let findings = check_nodes(nodes, &template).await;
    findings.assert_has(("host", "debian"), false, "no pod of");
    findings.assert_lacks(("host", "bottlerocket"));
    findings.assert_has(("power", "bottlerocket"), true, IS_ON);
}

/// Starts a controller with a self-signed certificate, which it writes to `controller.crt`. Returns its URL.
async fn start_https_controller(dir: &ConfigDir) -> String {
    let (key, names) = (KeyPair::generate().unwrap(), vec!["127.0.0.1".to_owned()]);
    let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    dir.write("controller.crt", &certificate.pem());
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let provider = quorate_targets::net::crypto::provider();
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = builder.with_single_cert(vec![certificate.der().clone()], key).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(reply_powered_on(acceptor.clone(), socket));
        }
    });
    url
}

async fn reply_powered_on(acceptor: TlsAcceptor, socket: TcpStream) -> std::io::Result<()> {
    let (mut stream, mut line) = (BufReader::new(acceptor.accept(socket).await?), String::new());
    while stream.read_line(&mut line).await? > "\r\n".len() {
        line.clear();
    }
    let body = r#"{"PowerState": "On"}"#;
    let reply = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(reply.as_bytes()).await?;
    stream.shutdown().await
}

#[tokio::test]
async fn self_signed_controller_needs_its_certificate_or_no_verification() {
    let dir = ConfigDir::new();
    let url = start_https_controller(&dir).await;
    for (key, value, is_ok, text) in [
        ("insecure_skip_verify", json!(false), false, "certificate"),
        ("insecure_skip_verify", json!(true), true, IS_ON),
        ("ca_file", json!("controller.crt"), true, IS_ON),
    ] {
        let findings = check_host_and_nodes(&dir, |name| {
            let mut power = redfish_power(&url, name);
            power["redfish"][key] = value.clone();
            power
        })
        .await;
        for name in ["h1", "n1"] {
            findings.assert_has(("power", name), is_ok, text);
        }
    }
}

#[tokio::test]
async fn fence_agent_gets_options_and_secrets() {
    let dir = ConfigDir::new();
    let program = dir.install_script("fence_test", r#"echo $(cat) >>"$0.calls"; echo Status: ON"#);
    check_host_and_nodes(&dir, |name| {
        let options = json!({"--plug": name, "ipport": 623, "lanplus": true, "verbose": false});
        json!({"fence_agent": {"program": program, "options": options, "secret_files": {"password": "secret"}}})
    })
    .await;
    let calls = fs::read_to_string(dir.path("fence_test.calls")).unwrap();
    let mut calls: Vec<&str> = calls.lines().collect();
    calls.sort_unstable();
    let expected = ["h1", "n1", "n2"]
        .map(|name| format!("ipport=623 lanplus=1 plug={name} password=s3cret action=status"));
    assert_eq!(calls, expected);
}

#[tokio::test]
async fn cloud_instance_with_a_member_needs_persistent_disks() {
    let (dir, member) = (ConfigDir::new(), MockServer::start(empty_list).await);
    let program = dir.install_script("fence_aws", "cat >/dev/null; echo Status: ON");
    let mut entry = single_member_entry(&dir, &member);
    for (is_persistent, text) in [(false, "erases its local disks"), (true, IS_ON)] {
        entry["hosts"]["h1"]["power"] = json!({
            "fence_agent": {"program": program, "options": {"plug": "i-1"}}, "persistent_disks": is_persistent,
        });
        dir.doctor(&entry).await.assert_has(("power", "h1"), is_persistent, text);
    }
}

#[tokio::test]
async fn discovered_etcd_node_needs_persistent_disks() {
    for is_persistent in [false, true] {
        let (dir, app) = (ConfigDir::new(), TestApp::start_from_files().await);
        let program = dir.install_script("fence_aws", "");
        let agent = json!({"program": program, "options": {"plug": "${node}"}});
        let power =
            json!({"fence_agent": agent, "verified": true, "persistent_disks": is_persistent});
        let section = json!({"in_cluster": true, "nodes": {"power": power}});
        app.replace_in_file(
            "clusters.d/c1.yaml",
            "etcd:\n",
            &format!("kubernetes: {section}\netcd:\n"),
        );
        let playbook = "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: check, description: For a test.}\n\
                        spec: {steps: [{name: machine, require: {check: right-machine, host: n9}}]}\n";
        fs::write(app.path("rules/playbooks/check.yaml"), playbook).unwrap();
        app.patient.set_node("n9", SimulatedNodeState::Ready);
        app.patient.set_node_labels("n9", [("node-role.kubernetes.io/etcd", "true")]);
        app.patient.set_controller_state("n9", SimulatedControllerState::Up);
        let reloaded = app.reload().await;
        assert_eq!(reloaded.code, 200, "{reloaded:?}");
        app.eventually("/api/v1/clusters/c1", |c1| c1["nodes"]["n9"].is_object()).await;
        let started = app.cli(&["run", "check", "--cluster=c1", "--reason=x"]).await;
        assert_eq!(started.code, 0, "{started:?}");
        let runs =
            app.eventually("/api/v1/runs", |it| it["items"][0]["finished_at"].is_string()).await;
        assert_eq!(runs["items"][0]["state"] == "succeeded", is_persistent, "{runs}");
        assert_eq!(runs.to_string().contains("erases its local disks"), !is_persistent, "{runs}");
        app.stop().await;
    }
}
