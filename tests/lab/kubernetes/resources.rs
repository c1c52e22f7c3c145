//! The general Kubernetes actions, in a cluster entry with only `kubernetes` and the role that `quorate rbac` prints.

use std::fs;

use serde_json::{Value, json};

use super::{
    drains::create_deployment,
    managed::managed_cluster_setup,
    rbac::{approve, await_node_verdict},
};
use crate::{
    harness::{
        ApiServerRunner, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabControlPlanes,
        LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, LabWebhookBody, Machines, eventually,
        eventually_some, repo_path,
    },
    steps::{CLUSTER, await_run, cli_stdout, runs, step_output},
};

pub(crate) const CORE: &str = "/api/v1/namespaces/default";
pub(crate) const WEB: &str = "/apis/apps/v1/namespaces/default/deployments/web";

/// A rule file with one playbook for each name and list of steps. Each has the optional parameter `value`.
pub(crate) fn playbooks(all: &[(&str, &str)]) -> String {
    let documents = all.iter().map(|(name, steps)| {
        format!(
            "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: {name}, description: For tests.}}\n\
             spec:\n  destroys: nothing\n  params: {{value: {{type: string, default: none}}}}\n  steps:{steps}"
        )
    });
    documents.collect::<Vec<_>>().join("---\n")
}

/// Starts quorate with these rules and exactly their role, and waits until it sees `n1`.
#[track_caller]
pub(crate) fn start_with_own_role(
    etcd: &LabEtcd,
    kubernetes: &LabKubernetes,
    rules: &str,
) -> LabQuorate {
    let section = json!({"kubeconfig": kubernetes.write_account_kubeconfig()});
    let setup = managed_cluster_setup(etcd, &section).with_rule_file(rules);
    kubernetes.set_account_role(&LabKubernetes::role_for_files([setup
        .dir()
        .join("rules/playbooks/extra.yaml")]));
    let quorate = setup.start();
    await_node_verdict(&quorate, "n1", "ready");
    quorate
}

/// Starts a manual run, and returns it once it asks for approval or ends.
#[track_caller]
pub(crate) fn request_run(quorate: &LabQuorate, playbook: &str, value: &str) -> Value {
    let set = format!("--set=value={value}");
    let overrides = ["--override=backoff", "--override=cooldown", "--override=attempts"];
    let how = ["run", playbook, set.as_str(), "--cluster", CLUSTER, "--reason", "test"];
    cli_stdout(quorate, &[&how[..], &overrides[..]].concat());
    await_run(quorate, &["awaiting_approval", "succeeded", "failed"])
}

/// Starts a manual run, and approves it if it asks.
#[track_caller]
pub(crate) fn start_run(quorate: &LabQuorate, playbook: &str, value: &str) {
    let run = request_run(quorate, playbook, value);
    if run["state"] == "awaiting_approval" {
        approve(quorate, &run);
    }
}

#[track_caller]
pub(crate) fn assert_run_fails(
    quorate: &LabQuorate,
    playbook: &str,
    value: &str,
    part: &str,
) -> Value {
    start_run(quorate, playbook, value);
    let run = await_run(quorate, &["failed"]);
    assert!(run["failure"]["message"].as_str().unwrap().contains(part), "{run:#}");
    run
}

const VOLUME_RESPONSE: &str = r#"---
apiVersion: quorate/v1
kind: Response
metadata: {name: volume-full, description: A volume is almost full.}
spec:
  about: custom
  subject: [cluster, namespace, persistentvolumeclaim]
  signals:
    full: '{alertname="KubePersistentVolumeFillingUp"}'
  when: 'signals.full.firing > 0'
  confirm: 'true'
  grace: {for: 4s, samples: 2, max_gap: 4s}
  ladder:
    - {playbook: expand-volume, with: {namespace: "${subject.namespace}", claim: "${subject.persistentvolumeclaim}"}}
"#;

#[test]
#[ignore = "tier: full"]
fn documented_playbook_expands_alerting_volume() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let class = json!({"metadata": {"name": "fast"}, "provisioner": "lab.example/disk", "allowVolumeExpansion": true});
    kubernetes.create_object("/apis/storage.k8s.io/v1/storageclasses", &class);
    let (claims, size) = (format!("{CORE}/persistentvolumeclaims"), json!({"storage": "10Gi"}));
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "fast", "resources": {"requests": size}});
    kubernetes.create_object(&claims, &json!({"metadata": {"name": "data"}, "spec": spec}));
    // No provisioner runs, so the test binds the claim.
    kubernetes.patch(
        &format!("{claims}/data/status"),
        &json!({"status": {"phase": "Bound", "capacity": size}}),
    );

    let example =
        fs::read_to_string(repo_path("deploy/examples/own-alerts/expand-volume.yaml")).unwrap();
    let (_, playbook) = example.split_once("---\n").unwrap();
    let quorate = start_with_own_role(&etcd, &kubernetes, &format!("{playbook}{VOLUME_RESPONSE}"));
    let alert = LabWebhookBody::firing("KubePersistentVolumeFillingUp", "2026-11-21T03:33:52Z")
        .label("cluster", CLUSTER);
    let alert = alert.label("namespace", "default").label("persistentvolumeclaim", "data");
    assert_eq!(quorate.post_webhook(&alert).code, 200);
    let request = await_run(&quorate, &["awaiting_approval"]);
    let shown = json!([{"name": "spec.resources.requests.storage", "old": "10Gi", "new": "12Gi"}]);
    assert_eq!(request["ask"]["changes"][0]["fields"], shown, "{request:#}");
    approve(&quorate, &request);
    eventually(GENEROUS_TIMEOUT, "the claim requests more", || {
        kubernetes.get(&format!("{claims}/data"))["spec"]["resources"]["requests"]["storage"]
            == "12Gi"
    });
    kubernetes.patch(
        &format!("{claims}/data/status"),
        &json!({"status": {"capacity": {"storage": "12Gi"}}}),
    );
    await_run(&quorate, &["succeeded"]);
}

const ROLLED_BACK_STEPS: &str = r#"
    - name: grow
      kubernetes.scale: {kind: deployment, namespace: default, name: web, replicas: 3}
      undo: [{kubernetes.scale: {kind: deployment, namespace: default, name: web, replicas: "${self.output.previous}"}}]
    - name: tune
      kubernetes.patch:
        kind: deployment
        namespace: default
        name: web
        patch:
          metadata: {annotations: {note: "${params.value}"}}
          spec: {template: {spec: {containers: [{name: c, resources: {limits: {memory: 1Gi}}}]}}}
      undo: [{kubernetes.patch: {kind: deployment, namespace: default, name: web, restore: "${self.output.previous}"}}]
    - name: custom
      kubernetes.patch: {kind: plans.upgrade.cattle.io, namespace: default, name: p, patch: {metadata: {labels: {old: null}}}}
      undo: [{kubernetes.patch: {kind: plans.upgrade.cattle.io, namespace: default, name: p, restore: "${self.output.previous}"}}]
    - name: read
      kubernetes.get: {kind: deployment, namespace: default, name: web}
    - name: fail
      expect: {that: 'false', message: It did not help.}
"#;

const MISSPELT_STEP: &str = r"
    - name: typo
      kubernetes.patch: {kind: deployment, namespace: default, name: web, patch: {spec: {replica: 1}}}
";

#[test]
#[ignore = "tier: full, kubernetes"]
fn rollback_restores_scale_and_patches() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    create_deployment(&kubernetes, "web", "n1");
    kubernetes.install_upgrade_plan_crd();
    let (plans, labels) =
        ("/apis/upgrade.cattle.io/v1/namespaces/default/plans", json!({"old": "yes"}));
    let metadata = json!({"name": "p", "labels": labels});
    kubernetes.create_object(
        plans,
        &json!({"apiVersion": "upgrade.cattle.io/v1", "kind": "Plan", "metadata": metadata}),
    );
    let rules = playbooks(&[("change", ROLLED_BACK_STEPS), ("misspelt", MISSPELT_STEP)]);
    let (quorate, original) =
        (start_with_own_role(&etcd, &kubernetes, &rules), kubernetes.get(WEB));

    let note = r#"a", "other": "b"#;
    let run = assert_run_fails(&quorate, "change", note, "It did not help");
    assert_eq!(run["outcome"], "undone", "{run:#}");
    let changed = step_output(&run, "read")["object"].take();
    let container = &changed["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(changed["metadata"]["annotations"]["note"], note);
    assert_eq!(
        json!([
            changed["spec"]["replicas"],
            container["image"],
            container["resources"]["limits"]["memory"]
        ]),
        json!([3, "i", "1Gi"])
    );
    assert!(
        step_output(&run, "custom")["previous"]["patch"].as_str().unwrap().contains("yes"),
        "{run:#}"
    );
    assert_eq!(kubernetes.get(&format!("{plans}/p"))["metadata"]["labels"], labels);
    assert_eq!(kubernetes.get(WEB)["spec"], original["spec"]);
    assert_eq!(kubernetes.get(WEB)["metadata"]["annotations"]["note"], Value::Null);

    assert_run_fails(&quorate, "misspelt", "none", "unknown field");
}

const EVICT_STEP: &str = r#"
    - name: evict
      timeout: 20s
      kubernetes.evict: {namespace: default, name: "${params.value}"}
"#;

#[test]
#[ignore = "tier: full, kubernetes"]
fn eviction_respects_disruption_budget() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    create_deployment(&kubernetes, "web", "n1");
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let spec = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}});
    kubernetes.create_object(budgets, &json!({"metadata": {"name": "keep-two"}, "spec": spec}));
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("evict", EVICT_STEP)]));
    let pods = kubernetes.get(&format!("{CORE}/pods"));
    let pod = pods["items"][0]["metadata"]["name"].as_str().unwrap();

    assert_run_fails(&quorate, "evict", pod, "keep-two");
    kubernetes.delete(&format!("{budgets}/keep-two"));
    start_run(&quorate, "evict", pod);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(kubernetes.get(&format!("{CORE}/pods/{pod}")), Value::Null);
}

const LOG_STEP: &str = r#"
    - name: read
      kubernetes.logs: {namespace: default, name: "${params.value}", lines: 1}
"#;

/// A step that runs a script with the parameter as `$1`. The pod uses the machine's network and programs.
fn job_step(script: &str, image: &str, timeout: &str) -> String {
    let folders = [("programs", "/usr/bin"), ("libraries", "/lib"), ("work", "/var/tmp")];
    let job = json!({
        "namespace": "default", "image": image, "changes": "service",
        "argv": ["/usr/bin/bash", "-c", script, "--", "${params.value}"], "env": {"TOKEN": "secret"},
        "container": {
            "imagePullPolicy": "Never",
            "volumeMounts": folders.map(|(name, path)| json!({"name": name, "mountPath": path})),
        },
        "pod": {
            "nodeName": "n1", "hostNetwork": true, "automountServiceAccountToken": false,
            "volumes": folders.map(|(name, path)| json!({"name": name, "hostPath": {"path": path}})),
        },
    });
    format!("\n    - {}\n", json!({"name": "job", "timeout": timeout, "kubernetes.run_job": job}))
}

#[test]
#[ignore = "tier: full"]
fn job_runs_once_on_real_kubelet() {
    HostNamespaces::run_test(1, "kubernetes::resources::job_runs_once_on_real_kubelet", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let etcd =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let planes = LabControlPlanes::start(&etcd, &machines, 1, ApiServerRunner::Containerd);
        let (kubernetes, base) = (planes.client_with_job_controller(), "lab.example/base:1");
        let waits = job_step(
            "until [ -e /var/tmp/go ]; do sleep 1; done; echo first; echo \"$1\"",
            base,
            "5m",
        );
        let fails = job_step("echo it broke; exit 3", base, "5m");
        let absent = job_step("true", "lab.example/absent:1", "1m");
        let rules = playbooks(&[
            ("waits", waits.as_str()),
            ("fails", fails.as_str()),
            ("absent", absent.as_str()),
            ("log", LOG_STEP),
        ]);
        let mut quorate = start_with_own_role(&etcd, &kubernetes, &rules);

        let value = "$(TOKEN); exit 1";
        start_run(&quorate, "waits", value);
        let pods = || {
            kubernetes.get(&format!("{CORE}/pods"))["items"].as_array().cloned().unwrap_or_default()
        };
        let pod = eventually_some(GENEROUS_TIMEOUT, "the Job has a pod", || pods().pop());
        quorate.kill9();
        quorate.start();
        let parked = await_run(&quorate, &["parked"]);
        machines.shell().run(1, "touch /var/tmp/go");
        cli_stdout(&quorate, &["resume", parked["id"].as_str().unwrap(), "--reason", "test"]);
        eventually(GENEROUS_TIMEOUT, "the run ends", || runs(&quorate)[0]["outcome"].is_string());
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(step_output(&run, "job")["log"], format!("first\n{value}"));
        assert_eq!(pods().len(), 1, "the resumed step started no second Job");

        start_run(&quorate, "log", pod["metadata"]["name"].as_str().unwrap());
        assert_eq!(step_output(&await_run(&quorate, &["succeeded"]), "read")["log"], value);

        let run = assert_run_fails(&quorate, "fails", "none", "exited with code 3");
        let page = cli_stdout(&quorate, &["runs", run["id"].as_str().unwrap()]);
        assert!(page.lines().any(|line| line.trim_end().ends_with("it broke")), "{page}");
        let run = assert_run_fails(&quorate, "absent", "none", "did not finish in time");
        assert!(
            run["failure"]["message"].as_str().unwrap().contains("lab.example/absent:1"),
            "{run:#}"
        );
    });
}
