//! Clusters without etcd access, whose nodes come from the API.

use std::fs;

use serde_json::{Value, json};

use super::{
    drains::create_deployment,
    nodes::{send_alert, without_tolerances},
    rbac::{approve, await_node_verdict, propose_manual_run},
};
use crate::{
    harness::{
        ApiServerRunner, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabControlPlanes,
        LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, Machines, QuorateSetup, eventually,
    },
    steps::{
        self, CLUSTER, await_incident_closed, await_run, cli_stdout, cluster_view, incidents, runs,
    },
};

/// A cluster entry with only a name and a `kubernetes` section. `etcd` only backs the API server.
pub(crate) fn managed_cluster_setup(etcd: &LabEtcd, section: &Value) -> QuorateSetup {
    let entry = json!([{"name": CLUSTER, "kubernetes": section}]);
    without_tolerances(QuorateSetup::for_cluster(etcd, CLUSTER)).set("/clusters", entry)
}

#[track_caller]
pub(crate) fn await_doctor(quorate: &LabQuorate, text: &str) {
    eventually(GENEROUS_TIMEOUT, text, || quorate.cli(&["doctor", CLUSTER]).stdout.contains(text));
}

#[test]
#[ignore = "tier: ci, kubernetes"]
fn node_without_host_access_is_drained() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    let quorate = managed_cluster_setup(&etcd, &json!({"kubeconfig": kubernetes.kubeconfig()}))
        .edit_rules("responses", |text| text.replace("after: 15m", "after: 1s"))
        .start();
    cli_stdout(&quorate, &["check", "--strict", quorate.path("quorate.yaml").to_str().unwrap()]);
    await_node_verdict(&quorate, "n1", "ready");
    kubernetes.add_nodes(&["n4", "n5"]);
    await_node_verdict(&quorate, "n4", "ready");
    await_node_verdict(&quorate, "n5", "ready");
    create_deployment(&kubernetes, "web", "n4");
    steps::send_quorum_alert(&quorate);
    assert_no_etcd_is_shown(&quorate);

    // Deleting a node cancels the run that awaits approval for it.
    let request = propose_manual_run(&quorate, &["node-drain", "--set=node=n5"]);
    assert_eq!(request["state"], "awaiting_approval");
    kubernetes.delete("/api/v1/nodes/n5");
    await_run(&quorate, &["cancelled"]);
    assert_eq!(cluster_view(&quorate)["nodes"]["n5"], Value::Null);

    kubernetes.set_kubelet_running("n4", false);
    send_alert(&quorate, "n4");
    eventually(GENEROUS_TIMEOUT, "the ladder starts a run", || runs(&quorate).len() == 2);
    let release = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(release["playbook"], "node-release");
    cli_stdout(&quorate, &["deny", release["id"].as_str().unwrap(), "--reason", "it may be on"]);
    eventually(GENEROUS_TIMEOUT, "the ladder moves on", || runs(&quorate).len() == 3);
    let request = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(request["playbook"], "node-drain");
    let page = cli_stdout(&quorate, &["why", CLUSTER]);
    assert!(page.contains("n4") && !page.contains("etcd"), "{page}");
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);

    let node = kubernetes.get("/api/v1/nodes/n4");
    assert_eq!(node["spec"]["unschedulable"], true);
    assert!(!node["spec"]["taints"].to_string().contains("out-of-service"), "{node}");
    let pods = kubernetes.get("/api/v1/namespaces/default/pods");
    let is_terminating = |pod: &&Value| pod["metadata"]["deletionGracePeriodSeconds"] == 30;
    let evicted = pods["items"].as_array().unwrap().iter().filter(is_terminating);
    assert!(evicted.count() >= 2, "the pods are evicted but not force-deleted: {pods:#}");
    assert_eq!(incidents(&quorate, "etcd-quorum-lost"), [] as [Value; 0]);
}

#[test]
#[ignore = "tier: full"]
fn deleted_node_closes_its_incident() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3", "n4"]);
    let quorate =
        managed_cluster_setup(&etcd, &json!({"kubeconfig": kubernetes.kubeconfig()})).start();
    await_node_verdict(&quorate, "n4", "ready");
    kubernetes.set_network_ready("n4", false);
    send_alert(&quorate, "n4");
    eventually(GENEROUS_TIMEOUT, "the incident is confirmed", || {
        incidents(&quorate, "node-not-ready").iter().any(|one| one["phase"] == "confirmed")
    });
    kubernetes.delete("/api/v1/nodes/n4");
    assert_eq!(await_incident_closed(&quorate, "node-not-ready"), "deleted");

    send_alert(&quorate, "n4");
    let [incident] = incidents(&quorate, "node-not-ready").try_into().unwrap();
    let page = cli_stdout(&quorate, &["why", incident["id"].as_str().unwrap()]);
    assert!(page.contains("Node n4 in lab was deleted"), "{page}");
    assert!(page.contains("No action is needed."), "{page}");
}

fn assert_no_etcd_is_shown(quorate: &LabQuorate) {
    steps::send_route_test_alert(quorate);
    for command in ["doctor", "clusters", "why"] {
        let page = cli_stdout(quorate, &[command, CLUSTER]);
        assert!(!["etcd", "quorum", "member"].iter().any(|word| page.contains(word)), "{page}");
    }
    let metric = |name, label| quorate.metric(name, &[("cluster", CLUSTER), label]);
    assert_eq!(metric("quorate_cluster_verdict", ("verdict", "not_configured")), Some(1.0));
    assert_eq!(metric("quorate_cluster_verdict", ("verdict", "lost")), None);
    assert_eq!(metric("quorate_data_loss_revisions", ("bound", "upper")), None);
    assert_eq!(metric("quorate_subjects_refused_total", ("response", "etcd-quorum-lost")), None);
    assert_eq!(metric("quorate_nodes", ("verdict", "not_ready")), Some(0.0));
    let refused = quorate.cli(&["run", "etcd-backup", "--cluster", CLUSTER, "--reason", "test"]);
    assert!(refused.stderr.contains("has no `etcd` section"), "{}", refused.stderr);
}

#[test]
#[ignore = "tier: ci"]
fn discovered_kubelet_is_restarted_over_ssh() {
    HostNamespaces::run_test(
        3,
        "kubernetes::managed::discovered_kubelet_is_restarted_over_ssh",
        |hosts| {
            let machines = Machines::boot_all(hosts);
            let etcd = LabEtcdBuilder::with_members(1)
                .by_systemd(EtcdInstallKind::Debian, &machines)
                .start();
            let (planes, shell) = (
                LabControlPlanes::start(&etcd, &machines, 1, ApiServerRunner::Unit),
                machines.shell(),
            );
            let mut section = planes.kubernetes_config_section();
            section["nodes"] = json!({"transport": "ssh", "become": ["sudo", "-n"]});
            let setup = managed_cluster_setup(&etcd, &section);
            let known_hosts = setup.dir().join("known_hosts");
            fs::write(&known_hosts, "").unwrap();
            let ssh = json!({"config_file": shell.config_path(), "known_hosts_file": known_hosts});
            let mut quorate = setup.set("/clusters/0/ssh", ssh).start();

            let kubernetes = planes.client_with_nodes(3);
            let set_address = |node: u8, host: u8| {
                let addresses = json!([
                    {"type": "Hostname", "address": "-oProxyCommand=false"},
                    {"type": "InternalIP", "address": hosts.address(host)},
                ]);
                let path = format!("/api/v1/nodes/n{node}/status");
                kubernetes.patch(&path, &json!({"status": {"addresses": addresses}}));
            };
            for n in 1..=3 {
                await_node_verdict(&quorate, &format!("n{n}"), "ready");
                set_address(n, n);
            }
            await_doctor(&quorate, "host key");
            fs::copy(shell.config_path().with_file_name("known_hosts"), &known_hosts).unwrap();
            set_address(3, 2);
            await_doctor(&quorate, "another machine answers at the address of node n3");
            set_address(3, 3);
            let set_path = |path: &str| {
                quorate.edit_config(|it| {
                    it["clusters"][0]["kubernetes"]["nodes"]["path"] = json!(path);
                });
            };
            set_path("/nowhere/quorate");
            await_doctor(&quorate, "/nowhere/quorate");
            set_path("/usr/bin/quorate");
            eventually(GENEROUS_TIMEOUT, "the path is corrected", || {
                !quorate.cli(&["doctor", CLUSTER]).stdout.contains("/nowhere/quorate")
            });

            let kubelet = |n| shell.run(n, "systemctl show -P MainPID kubelet");
            let bystander = kubelet(2);
            shell.run(3, "systemctl kill --signal=KILL kubelet");
            send_alert(&quorate, "n3");
            let request = await_run(&quorate, &["awaiting_approval"]);
            assert_eq!(request["playbook"], "node-restart-kubelet");
            // After a restart, quorate must find the host of the run's node again.
            quorate.kill9();
            quorate.start();
            await_node_verdict(&quorate, "n3", "unreachable");
            approve(&quorate, &request);
            await_run(&quorate, &["succeeded"]);
            assert_eq!(
                (kubernetes.node_ready_status("n3").as_str(), kubelet(2)),
                ("True", bystander)
            );
        },
    );
}

#[test]
#[ignore = "tier: full"]
fn lost_kubeconfig_affects_only_its_cluster() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let lost = etcd.dir().join("lost");
    let entry = |name: &str, file| json!({"name": name, "match": format!(r#"{{cluster="{name}"}}"#), "kubernetes": {"kubeconfig": file}});
    let clusters = json!([entry(CLUSTER, kubernetes.kubeconfig()), entry("other", &lost)]);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters", clusters).start();
    await_node_verdict(&quorate, "n1", "ready");
    let report = quorate.cli(&["doctor", "other"]);
    assert!(report.code == 1 && report.stdout.contains(lost.to_str().unwrap()), "{report:?}");
    assert_eq!(quorate.cli(&["check", quorate.path("quorate.yaml").to_str().unwrap()]).code, 1);
    fs::copy(kubernetes.kubeconfig(), &lost).unwrap();
    eventually(GENEROUS_TIMEOUT, "the cluster is usable again", || {
        quorate.get("clusters/other").json()["nodes"]["n1"]["verdict"] == "ready"
    });
}

#[test]
#[ignore = "tier: full"]
fn doctor_checks_every_power_controller() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    kubernetes.add_nodes(&["n2", "n3", "n4", "n5", "n6"]);
    let agent = steps::write_script(
        etcd.dir(),
        "fence_test",
        "! grep -q plug=n1 || { echo Status: OFF; exit 2; }",
    );
    let power = json!({"fence_agent": {"program": agent, "options": {"plug": "${node}"}}});
    let section = json!({"kubeconfig": kubernetes.kubeconfig(), "nodes": {"power": power}});
    let quorate = managed_cluster_setup(&etcd, &section).start();
    await_doctor(&quorate, "plug=n1 may belong to another machine");
    eventually(GENEROUS_TIMEOUT, "the others are checked", || {
        quorate.cli(&["doctor", CLUSTER]).stdout.matches("reports the machine as on").count() == 5
    });
}
