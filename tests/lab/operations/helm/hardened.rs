//! The presets under `SELinux`, and where Pod Security admission restricts every namespace by default.

use std::fs;

use serde_json::json;

use super::{HELM_TEMPLATE_COMMAND, HelmTestShell};
use crate::harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, eventually};

#[test]
#[ignore = "tier: ci"]
fn server_that_mounts_node_files_is_not_confined() {
    let terminal = HelmTestShell::new();
    for (flags, expected) in [
        ("rke2", Some("spc_t")),
        ("k3s", Some("spc_t")),
        ("kubeadm", Some("spc_t")),
        ("talos", None),
        ("managed", None),
        ("rke2,cluster.etcd=false", None),
        ("rke2,securityContext.seLinuxOptions.type=own_t", Some("own_t")),
        ("rke2,podSecurityContext.seLinuxOptions.type=own_t", None),
    ] {
        let chart = terminal.render_chart(&format!("--set preset={flags}"));
        let context = &chart.pod_spec("StatefulSet")["containers"][0]["securityContext"];
        assert_eq!(context["seLinuxOptions"]["type"].as_str(), expected, "{flags}");
    }
}

#[test]
#[ignore = "tier: full"]
fn cis_profile_fails_the_install_with_the_remedy() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let (kubernetes, terminal) =
        (LabKubernetes::start_with_nodes(&etcd, &[]), HelmTestShell::new());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    let node = json!({
        "metadata": {"name": "n1", "labels": {"node-role.kubernetes.io/etcd": "true"}},
        "status": {"nodeInfo": {"kubeletVersion": "v1.36.3+rke2r1"}},
    });
    kubernetes.create_object("/api/v1/nodes", &node);
    let install = HELM_TEMPLATE_COMMAND.replace("template", "upgrade --install")
        + " --create-namespace --set preset=rke2";
    let refusal_with = |args: &[&str]| {
        let annotations = json!({"rke2.io/node-args": json!(args).to_string()});
        kubernetes.patch("/api/v1/nodes/n1", &json!({"metadata": {"annotations": annotations}}));
        let output = terminal.try_run(&format!("{install} --dry-run=server"));
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(refusal_with(&["server", "--profile", "etcd"]), None);
    assert!(refusal_with(&["server", "--pod-security-admission-config-file", "/a"]).is_some());
    let refusal = refusal_with(&["server", "--profile", "cis"]).unwrap();

    terminal.run(refusal.split_once("Run: ").unwrap().1.lines().next().unwrap());
    terminal.run(&install);
    let labels = &kubernetes.get("/api/v1/namespaces/quorate")["metadata"]["labels"];
    assert_eq!(labels["pod-security.kubernetes.io/enforce"], "privileged");
    eventually(GENEROUS_TIMEOUT, "the pod is admitted", || {
        !kubernetes.get("/api/v1/namespaces/quorate/pods/quorate-0").is_null()
    });

    // A namespace without the label may be exempt, which a pod that was admitted shows.
    terminal.run("kubectl label namespace quorate pod-security.kubernetes.io/enforce-");
    terminal.run(&install);
}
