//! Listing, deleting and rolling back on a real API server, and what an approval of each covers.

use serde_json::{Value, json};

use super::{
    drains::create_deployment,
    rbac::approve,
    resources::{
        CORE, WEB, assert_run_fails, playbooks, request_run, start_run, start_with_own_role,
    },
};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabKubernetes, eventually},
    steps::{await_run, step_output},
};

fn start_cluster() -> (LabEtcd, LabKubernetes) {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_controllers(&etcd, &["n1"], ",job,serviceaccount");
    (etcd, kubernetes)
}

/// Creates a pod that no node runs, so that it keeps its phase.
pub(crate) fn create_pod_in_phase(kubernetes: &LabKubernetes, name: &str, phase: &str) {
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let metadata = json!({"name": name, "labels": {"app": "batch"}});
    kubernetes.create_object(&format!("{CORE}/pods"), &json!({"metadata": metadata, "spec": spec}));
    kubernetes.patch(&format!("{CORE}/pods/{name}/status"), &json!({"status": {"phase": phase}}));
}

fn names_at(kubernetes: &LabKubernetes, path: &str) -> Value {
    let list = kubernetes.get(path);
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].clone()).collect()
}

const CLEAN_UP_STEPS: &str = r"
    - name: list
      kubernetes.list: {kind: pod, namespace: default, selector: app=batch, state: failed}
    - name: pods
      kubernetes.delete_pods: {namespace: default, selector: app=batch, state: failed}
    - name: jobs
      kubernetes.delete_jobs: {namespace: default, names: [old]}
";

#[test]
#[ignore = "tier: full, kubernetes"]
fn deletion_covers_only_listed_objects() {
    let (etcd, kubernetes) = start_cluster();
    // More than one page.
    for index in 0..520 {
        create_pod_in_phase(&kubernetes, &format!("failed-{index:03}"), "Failed");
    }
    create_pod_in_phase(&kubernetes, "pending", "Pending");
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    for name in ["old", "other"] {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
        let spec = json!({"suspend": true, "template": {"spec": pod}});
        kubernetes.create_object(jobs, &json!({"metadata": {"name": name}, "spec": spec}));
    }
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("clean", CLEAN_UP_STEPS)]));
    let request = request_run(&quorate, "clean", "none");
    assert_eq!(request["ask"]["changes"][0]["deletes"].as_array().unwrap().len(), 520);
    assert_eq!(request["ask"]["changes"][1]["text"], "Delete 1 job in default: old.");

    create_pod_in_phase(&kubernetes, "late", "Failed");
    kubernetes.delete(&format!("{CORE}/pods/failed-000"));
    create_pod_in_phase(&kubernetes, "failed-000", "Failed");
    approve(&quorate, &request);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(
        (&step_output(&run, "list")["count"], &step_output(&run, "pods")["count"]),
        (&json!(520), &json!(519))
    );
    assert_eq!(
        names_at(&kubernetes, &format!("{CORE}/pods")),
        json!(["failed-000", "late", "pending"])
    );
    eventually(GENEROUS_TIMEOUT, "only the named Job is gone", || {
        names_at(&kubernetes, jobs) == json!(["other"])
    });
}

const UNDO_STEP: &str = r"
    - name: undo
      kubernetes.rollout_undo: {kind: deployment, namespace: default, name: web}
";

#[test]
#[ignore = "tier: full, kubernetes"]
fn rollout_undo_restores_the_whole_template() {
    let (etcd, kubernetes) = start_cluster();
    create_deployment(&kubernetes, "web", "n1");
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("undo", UNDO_STEP)]));
    assert_run_fails(&quorate, "undo", "none", "revision");

    let good = kubernetes.get(WEB)["spec"]["template"].clone();
    let container = json!({"name": "c", "image": "bad", "env": [{"name": "BAD", "value": "1"}]});
    kubernetes.patch(WEB, &json!({"spec": {"template": {"spec": {"containers": [container]}}}}));
    let await_revision = |number: &str| {
        eventually(GENEROUS_TIMEOUT, "the controller has seen the template", || {
            kubernetes.get(WEB)["metadata"]["annotations"]["deployment.kubernetes.io/revision"]
                == number
        });
    };
    await_revision("2");
    let request = request_run(&quorate, "undo", "none");
    assert!(
        request["ask"]["changes"][0]["text"].as_str().unwrap().contains("image bad → i"),
        "{request:#}"
    );
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(kubernetes.get(WEB)["spec"]["template"], good);

    // A second run would otherwise bring the bad revision back.
    await_revision("3");
    assert_run_fails(&quorate, "undo", "none", "roll");
    assert_eq!(kubernetes.get(WEB)["spec"]["template"], good);
}

/// Sets the pod template's image and node, and waits until the workload's controller has seen them.
fn roll_out(kubernetes: &LabKubernetes, path: &str, image: &str, node: Option<&str>) {
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": image}]});
    kubernetes.patch(path, &json!({"spec": {"template": {"spec": spec}}}));
    eventually(GENEROUS_TIMEOUT, "the controller has seen the template", || {
        let workload = kubernetes.get(path);
        workload["status"]["observedGeneration"] == workload["metadata"]["generation"]
    });
}

/// Creates the workload `web` with the image `v1`, and returns its path. Like an object that was converted from a
/// Deployment, it has a Deployment's revision annotation.
fn create_converted_workload(kubernetes: &LabKubernetes, resource: &str) -> String {
    let (all, labels) =
        (format!("/apis/apps/v1/namespaces/default/{resource}"), json!({"app": "web"}));
    let pod = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "v1"}]});
    let workload = json!({
        "metadata": {"name": "web", "annotations": {"deployment.kubernetes.io/revision": "7"}},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    });
    kubernetes.create_object(&all, &workload);
    let path = format!("{all}/web");
    roll_out(kubernetes, &path, "v1", Some("n1"));
    path
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn daemon_set_undo_ignores_copied_revision() {
    let (etcd, kubernetes) = start_cluster();
    let path = create_converted_workload(&kubernetes, "daemonsets");
    for image in ["v2", "v3", "v4", "v5"] {
        roll_out(&kubernetes, &path, image, Some("n1"));
    }
    let step = UNDO_STEP.replace("deployment", "daemonset");
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("undo", &step)]));
    start_run(&quorate, "undo", "none");
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(step_output(&run, "undo")["to_revision"], 4);
    assert_eq!(kubernetes.get(&path)["spec"]["template"]["spec"]["containers"][0]["image"], "v4");
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn stateful_set_undo_fails_while_a_pod_blocks_it() {
    let (etcd, kubernetes) = start_cluster();
    let path = create_converted_workload(&kubernetes, "statefulsets");
    let await_pod = |image: &str, phase: &str| {
        eventually(GENEROUS_TIMEOUT, &format!("the pod of {image} is {phase}"), || {
            let pod = &kubernetes.get(&format!("{CORE}/pods"))["items"][0];
            pod["spec"]["containers"][0]["image"] == image && pod["status"]["phase"] == phase
        });
    };
    let step = UNDO_STEP.replace("deployment", "statefulset") + "      timeout: 20s\n";
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("undo", &step)]));
    roll_out(&kubernetes, &path, "v2", Some("n1"));
    await_pod("v2", "Running");
    // No scheduler runs, so a pod without a node never becomes ready.
    roll_out(&kubernetes, &path, "broken", None);
    await_pod("broken", "Pending");
    assert_run_fails(&quorate, "undo", "none", "kubectl -n default delete pod web-0");
    kubernetes.delete(&format!("{CORE}/pods/web-0"));
    await_pod("v2", "Running");

    roll_out(&kubernetes, &path, "v3", Some("n1"));
    await_pod("v3", "Running");
    start_run(&quorate, "undo", "none");
    await_run(&quorate, &["succeeded"]);
    await_pod("v2", "Running");
}

const RAISE_STEPS: &str = r#"
    - name: read
      kubernetes.get: {kind: horizontalpodautoscaler, namespace: default, name: web}
    - name: raise
      kubernetes.patch:
        kind: horizontalpodautoscaler
        namespace: default
        name: web
        patch: {spec: {maxReplicas: "${steps.read.output.object.spec.maxReplicas * 120 / 100}"}}
"#;

#[test]
#[ignore = "tier: full, kubernetes"]
fn edit_during_request_is_not_overwritten() {
    let (etcd, kubernetes) = start_cluster();
    let all = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    let spec = json!({"maxReplicas": 10, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    kubernetes.create_object(all, &json!({"metadata": {"name": "web"}, "spec": spec}));
    let (web, rules) = (format!("{all}/web"), playbooks(&[("raise", RAISE_STEPS)]));
    let quorate = start_with_own_role(&etcd, &kubernetes, &rules);
    let request = request_run(&quorate, "raise", "none");
    kubernetes.patch(&web, &json!({"spec": {"maxReplicas": 30}}));
    approve(&quorate, &request);
    let run = await_run(&quorate, &["cancelled", "succeeded"]);
    assert_eq!(kubernetes.get(&web)["spec"]["maxReplicas"], 30);
    assert!(
        run["failure"]["message"].as_str().unwrap().contains("was 10 and is now 30"),
        "{run:#}"
    );

    let request = request_run(&quorate, "raise", "none");
    kubernetes.patch(&web, &json!({"spec": {"minReplicas": 2}}));
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(kubernetes.get(&web)["spec"]["maxReplicas"], 36);
}

const EVENTS_STEP: &str = r"
    - name: read
      kubernetes.events: {kind: deployment, namespace: default, name: web}
";

const REFUSED_JOB_STEP: &str = r"
    - name: job
      timeout: 40s
      kubernetes.run_job: {namespace: strict, image: i, argv: [/bin/true], changes: nothing}
";

#[test]
#[ignore = "tier: full"]
fn events_are_read_and_quoted() {
    let (etcd, kubernetes) = start_cluster();
    create_deployment(&kubernetes, "web", "n1");
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    kubernetes.create_object(
        "/api/v1/namespaces",
        &json!({"metadata": {"name": "strict", "labels": labels}}),
    );
    let rules = playbooks(&[("events", EVENTS_STEP), ("job", REFUSED_JOB_STEP)]);
    let quorate = start_with_own_role(&etcd, &kubernetes, &rules);
    start_run(&quorate, "events", "none");
    let run = await_run(&quorate, &["succeeded"]);
    assert!(
        step_output(&run, "read")["text"].as_str().unwrap().contains("ScalingReplicaSet"),
        "{run:#}"
    );
    assert_run_fails(&quorate, "job", "none", "violates PodSecurity");
}

const LOG_STEP: &str = r"
    - name: read
      kubernetes.logs: {namespace: default, name: meshed}
";

#[test]
#[ignore = "tier: full"]
fn log_is_read_from_default_container() {
    let (etcd, kubernetes) = start_cluster();
    let metadata = json!({"name": "meshed", "annotations": {"kubectl.kubernetes.io/default-container": "app"}});
    let spec =
        json!({"containers": [{"name": "proxy", "image": "i"}, {"name": "app", "image": "i"}]});
    kubernetes.create_object(&format!("{CORE}/pods"), &json!({"metadata": metadata, "spec": spec}));
    let quorate = start_with_own_role(&etcd, &kubernetes, &playbooks(&[("log", LOG_STEP)]));
    // The API server refuses a request without a container. The log of a pod without a node is empty.
    let run = request_run(&quorate, "log", "none");
    assert_eq!(run["state"], "succeeded", "{run:#}");
    assert!(kubernetes.requested_paths().iter().any(|path| path.contains("container=app")));
}
