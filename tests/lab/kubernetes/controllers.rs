//! Pausing Cluster API, Argo CD and Flux in a management cluster, detecting Karpenter, and sharing pauses between runs.

use std::thread;

use serde_json::{Value, json};

use crate::{
    harness::{LabEtcdBuilder, LabKubernetes},
    kubernetes::{drains::ActionTestDriver, health_checks},
};

const MACHINES_PATH: &str = "/apis/cluster.x-k8s.io/v1beta2/namespaces/default/machines";
const DAEMON_SETS_PATH: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets";

/// Creates a node's Machine in the management cluster `above`, and returns its path.
#[track_caller]
pub(crate) fn create_machine(
    kubernetes: &LabKubernetes,
    above: &LabKubernetes,
    node: &str,
) -> String {
    let spec = json!({
        "clusterName": "lab", "providerID": format!("lab://{node}"), "bootstrap": {"dataSecretName": "s"},
        "infrastructureRef": {"apiGroup": "lab.example", "kind": "Box", "name": node},
    });
    let kind = "cluster.x-k8s.io/v1beta2";
    above.create_object(
        MACHINES_PATH,
        &json!({"apiVersion": kind, "kind": "Machine", "metadata": {"name": node}, "spec": spec}),
    );
    above.patch(
        &format!("{MACHINES_PATH}/{node}/status"),
        &json!({"status": {"nodeRef": {"name": node}}}),
    );
    link_node_to_machine(kubernetes, node, node);
    format!("{MACHINES_PATH}/{node}")
}

/// Annotates a node with the name of its Machine.
fn link_node_to_machine(kubernetes: &LabKubernetes, node: &str, machine: &str) {
    let notes = json!({"cluster.x-k8s.io/machine": machine, "cluster.x-k8s.io/cluster-namespace": "default"});
    kubernetes
        .patch(&format!("/api/v1/nodes/{node}"), &json!({"metadata": {"annotations": notes}}));
}

/// Creates a `DaemonSet` and returns its path.
#[track_caller]
pub(crate) fn create_daemon_set(kubernetes: &LabKubernetes, name: &str) -> String {
    let (labels, spec) =
        (json!({"app": name}), json!({"containers": [{"name": "c", "image": "i"}]}));
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}});
    kubernetes.create_object(DAEMON_SETS_PATH, &json!({"metadata": {"name": name}, "spec": spec}));
    format!("{DAEMON_SETS_PATH}/{name}")
}

pub(crate) fn annotations_of(kubernetes: &LabKubernetes, path: &str) -> Value {
    kubernetes.get(path)["metadata"]["annotations"].clone()
}

#[track_caller]
pub(crate) fn assert_refused(
    hands: &ActionTestDriver,
    action: &str,
    args: &[(&str, &str)],
    told: &str,
) {
    let refused = hands.try_action(action, args).unwrap_err();
    assert!(refused.message.contains(told), "{refused}");
}

fn check_machine_pause_and_delete(kubernetes: &LabKubernetes, above: &LabKubernetes) {
    let (pause, resume) = ("kubernetes.pause_healers", "kubernetes.resume_healers");
    let [first, second] = ["n1", "n2"].map(|node| {
        let spec = json!({"providerID": format!("lab://{node}")});
        kubernetes
            .create_object("/api/v1/nodes", &json!({"metadata": {"name": node}, "spec": spec}));
        create_machine(kubernetes, above, node)
    });
    let (ours, n1, n2) = (
        ActionTestDriver::with_management_cluster(kubernetes, Some(above)),
        [("node", "n1")],
        [("node", "n2")],
    );
    assert_refused(&ActionTestDriver::for_cluster(kubernetes), pause, &n1, "kubernetes.management");
    let mut tenants = kubernetes.get(&create_daemon_set(kubernetes, "any"));
    tenants["metadata"] =
        json!({"name": "kured", "annotations": {"weave.works/kured-node-lock": "mine"}});
    kubernetes.create_object(&DAEMON_SETS_PATH.replace("kube-system", "default"), &tenants);
    let deep = (0..200).fold(json!({}), |inner, _| json!({"f:a": inner}));
    let fields = json!([{"manager": "m", "operation": "Update", "apiVersion": "apps/v1", "fieldsType": "FieldsV1", "fieldsV1": deep}]);
    let tenants = format!("{}/kured", DAEMON_SETS_PATH.replace("kube-system", "default"));
    kubernetes.patch(&tenants, &json!({"metadata": {"managedFields": fields}}));
    assert!(kubernetes.get(&tenants).is_null(), "no usual parser reads it now");
    let check = health_checks::create_machine_health_check(above, "all", &json!({}));
    health_checks::set_paused(above, &check, "True");
    assert!(ours.action_changes_state(pause, &n1), "a tenant's daemon set is no kured");
    check_operator_pause_kept(&ours, above, &check);
    kubernetes.delete("/api/v1/nodes/n1");
    assert!(
        ours.action_changes_state(resume, &n1) && annotations_of(above, &check).is_null(),
        "also without its node"
    );

    let delete = [n2[0], ("what", "machine")];
    link_node_to_machine(kubernetes, "n2", "n1");
    assert_refused(&ours, "kubernetes.delete", &delete, "providerID or nodeRef does not match");
    link_node_to_machine(kubernetes, "n2", "n2");
    check_paused_machine_refused(&ours, above, &second);
    let asked = json!({
        "type": "OwnerRemediated", "status": "False", "reason": "Waiting", "message": "",
        "lastTransitionTime": "2026-01-02T03:04:05Z",
    });
    above.patch(&format!("{second}/status"), &json!({"status": {"conditions": [asked]}}));
    assert_refused(&ours, pause, &n2, "a health check has requested a replacement");
    assert!(annotations_of(above, &check).is_null());
    above.delete(&check);
    let may_go = json!({"cluster-autoscaler.kubernetes.io/scale-down-disabled": "false"});
    kubernetes.patch("/api/v1/nodes/n2", &json!({"metadata": {"annotations": may_go}}));
    assert_refused(&ours, pause, &n2, "cannot be paused");
    assert!(ours.action_changes_state("kubernetes.delete", &delete));
    assert!(above.get(&second).is_null() && !above.get(&first).is_null());
}

/// Checks that quorate does not lift a pause that an operator has put on the `MachineHealthCheck` at `check`. quorate
/// must already have paused it for the repair of `n1`, and has paused it again when this returns.
fn check_operator_pause_kept(ours: &ActionTestDriver, above: &LabKubernetes, check: &str) {
    let (key, n1) = ("cluster.x-k8s.io/paused", [("node", "n1")]);
    let note =
        |value: Value| above.patch(check, &json!({"metadata": {"annotations": {key: value}}}));
    assert!(annotations_of(above, check)[key].as_str().unwrap().starts_with("quorate/run_"));
    note(json!(""));
    assert!(ours.action_changes_state("kubernetes.resume_healers", &n1));
    assert_eq!(annotations_of(above, check), json!({key: ""}), "it was made theirs meanwhile");
    let paused = ours.try_action("kubernetes.pause_healers", &n1).unwrap().output.to_json();
    assert!(paused.to_string().contains("default/all (paused by someone else"), "{paused}");
    note(Value::Null);
    assert!(
        ours.action_changes_state("kubernetes.pause_healers", &n1)
            && !annotations_of(above, check).is_null()
    );
}

/// Checks that a repair of `n2` is refused if its Machine is paused, by its own annotation or by the `Paused` condition
/// from its cluster.
fn check_paused_machine_refused(ours: &ActionTestDriver, above: &LabKubernetes, machine: &str) {
    let (pause, n2) = ("kubernetes.pause_healers", [("node", "n2")]);
    let note =
        |value: Value| json!({"metadata": {"annotations": {"cluster.x-k8s.io/paused": value}}});
    above.patch(machine, &note(json!("")));
    assert_refused(ours, pause, &n2, "someone has paused the Machine");
    assert_eq!(annotations_of(above, machine), json!({"cluster.x-k8s.io/paused": ""}));
    above.patch(machine, &note(Value::Null));
    let paused = json!({
        "type": "Paused", "status": "True", "reason": "Paused", "message": "",
        "lastTransitionTime": "2026-01-02T03:04:05Z",
    });
    above.patch(&format!("{machine}/status"), &json!({"status": {"conditions": [paused]}}));
    assert_refused(ours, pause, &n2, "someone has paused the Machine");
}

/// Pauses the remediation controllers for a node, with the operator's override `despite`. Returns those that were
/// paused.
#[track_caller]
pub(crate) fn pause_with_override(hands: &ActionTestDriver, node: &str, despite: &str) -> Value {
    let done =
        hands.try_action("kubernetes.pause_healers", &[("node", node), ("despite", despite)]);
    done.unwrap().output.to_json()["paused"].clone()
}

fn check_karpenter_pause(kubernetes: &LabKubernetes) {
    let (pause, resume) = ("kubernetes.pause_healers", "kubernetes.resume_healers");
    let labels = json!({"karpenter.sh/nodepool": "default"});
    kubernetes
        .create_object("/api/v1/nodes", &json!({"metadata": {"name": "n3", "labels": labels}}));
    let (ours, n3, path) =
        (ActionTestDriver::for_cluster(kubernetes), [("node", "n3")], "/api/v1/nodes/n3");
    let taint = |taints: Value| kubernetes.patch(path, &json!({"spec": {"taints": taints}}));
    taint(json!([{"key": "karpenter.sh/rebooting", "effect": "NoSchedule"}]));
    assert_refused(&ours, pause, &n3, "karpenter is rebooting");
    assert!(annotations_of(kubernetes, path).is_null());
    taint(Value::Null);
    let both = json!(["karpenter", "cluster-autoscaler"]);
    assert_eq!(ours.try_action(pause, &n3).unwrap().output.to_json()["paused"], both);
    for annotation in ["karpenter.sh/do-not-disrupt", "karpenter.sh/do-not-repair"] {
        assert_eq!(annotations_of(kubernetes, path)[annotation], "true");
    }
    assert!(ours.action_changes_state(resume, &n3) && annotations_of(kubernetes, path).is_null());
    let theirs = json!({"karpenter.sh/do-not-disrupt": "true"});
    kubernetes.patch(path, &json!({"metadata": {"annotations": theirs}}));
    assert_eq!(pause_with_override(&ours, "n3", "karpenter"), both);
    assert!(ours.action_changes_state(resume, &n3));
    assert_eq!(annotations_of(kubernetes, path), theirs, "a person's stays");
}

/// Checks that a repair is refused while a system-upgrade-controller `Plan` upgrades the node. A plan without `cordon`
/// and `drain` leaves no mark on the node, and only lists the node's hostname in its own status.
fn check_upgrading_node_refused(kubernetes: &LabKubernetes) {
    kubernetes.install_upgrade_plan_crd();
    let labels = json!({"kubernetes.io/hostname": "five"});
    kubernetes
        .create_object("/api/v1/nodes", &json!({"metadata": {"name": "n5", "labels": labels}}));
    let plans = "/apis/upgrade.cattle.io/v1/namespaces/default/plans";
    let plan = json!({
        "apiVersion": "upgrade.cattle.io/v1", "kind": "Plan", "metadata": {"name": "kernel"},
        "status": {"applying": ["five"]},
    });
    kubernetes.create_object(plans, &plan);
    let (ours, n5) = (ActionTestDriver::for_cluster(kubernetes), [("node", "n5")]);
    assert_refused(&ours, "kubernetes.pause_healers", &n5, "Plan default/kernel");
    assert_eq!(pause_with_override(&ours, "n5", "system-upgrade"), json!(["cluster-autoscaler"]));
    kubernetes.patch(&format!("{plans}/kernel"), &json!({"status": {"applying": ["n1"]}}));
    assert!(ours.action_changes_state("kubernetes.pause_healers", &n5));
}

fn check_gitops_pause(kubernetes: &LabKubernetes, above: &LabKubernetes) {
    let (pause, resume) = ("kubernetes.pause_gitops", "kubernetes.resume_gitops");
    let make = |version: &str, kind: &str, spec: Value| {
        let all = format!("/apis/{version}/namespaces/default/{}s", kind.to_lowercase());
        above.create_object(&all, &json!({"apiVersion": version, "kind": kind, "metadata": {"name": "net"}, "spec": spec}));
        format!("{all}/net")
    };
    let application =
        make("argoproj.io/v1alpha1", "Application", json!({"project": "p", "destination": {}}));
    let spec = json!({"interval": "1m", "prune": true, "sourceRef": {"kind": "GitRepository", "name": "g"}});
    let flux = make("kustomize.toolkit.fluxcd.io/v1", "Kustomization", spec);
    let (ours, set) = (
        ActionTestDriver::with_management_cluster(kubernetes, Some(above)),
        create_daemon_set(kubernetes, "cilium"),
    );
    let args = [("kind", "daemonset"), ("namespace", "kube-system"), ("name", "cilium")];
    assert!(!ours.action_changes_state(pause, &args), "nobody deploys it");
    let label = |labels: Value| kubernetes.patch(&set, &json!({"metadata": {"labels": labels}}));
    for release in ["No_Name", "cilium", "net"] {
        label(json!({"app.kubernetes.io/instance": release}));
        assert!(!ours.action_changes_state(pause, &args), "any chart has that label");
    }
    let own = json!({"kind": "DaemonSet", "namespace": "kube-system", "name": "cilium"});
    above.patch(&application, &json!({"status": {"resources": [own]}}));
    assert!(
        ours.action_changes_state(pause, &args) && !annotations_of(above, &application).is_null(),
        "Argo CD 2"
    );
    assert!(
        ours.action_changes_state(resume, &[]) && annotations_of(above, &application).is_null()
    );
    let helm = make("helm.toolkit.fluxcd.io/v2", "HelmRelease", json!({"interval": "1m"}));
    label(
        json!({"helm.toolkit.fluxcd.io/name": "net", "helm.toolkit.fluxcd.io/namespace": "default"}),
    );
    kubernetes.patch(&set, &json!({"metadata": {
        "annotations": {"argocd.argoproj.io/tracking-id": "net:apps/DaemonSet:kube-system/cilium"},
        "labels": {"kustomize.toolkit.fluxcd.io/name": "net", "kustomize.toolkit.fluxcd.io/namespace": "default"},
    }}));
    assert_refused(&ActionTestDriver::for_cluster(kubernetes), pause, &args, "which was not found");
    let paused = || {
        [
            annotations_of(above, &application)["argocd.argoproj.io/skip-reconcile"] == "true",
            above.get(&flux)["spec"]["suspend"] == true,
            above.get(&helm)["spec"]["suspend"] == true,
        ]
    };
    assert!(ours.action_changes_state(pause, &args) && paused() == [true; 3]);
    assert!(
        !ActionTestDriver::with_management_cluster(kubernetes, Some(above))
            .action_changes_state(resume, &[]),
        "they are not that run's"
    );
    assert!(ours.action_changes_state(resume, &[]) && paused() == [false; 3]);
    above.patch(&flux, &json!({"spec": {"suspend": true}}));
    assert!(ours.action_changes_state(pause, &args) && ours.action_changes_state(resume, &[]));
    assert_eq!(paused(), [false, true, false], "a person's pause stays");
    let sync = json!({"phase": "Running", "operation": {}, "startedAt": "2026-01-02T03:04:05Z"});
    above.patch(&application, &json!({"status": {"operationState": sync}}));
    assert_refused(&ours, pause, &args, "is currently reconciling");
}

/// Covers requirement E26 (tests/README.md).
#[test]
#[ignore = "tier: all, kubernetes"]
fn management_controllers_are_paused_and_resumed() {
    let etcds = [(); 2].map(|()| LabEtcdBuilder::with_members(1).start());
    let [kubernetes, mut above] = etcds.each_ref().map(LabKubernetes::start_api_server_only);
    above.install_remediation_crds();
    check_machine_pause_and_delete(&kubernetes, &above);
    check_gitops_pause(&kubernetes, &above);
    check_karpenter_pause(&kubernetes);
    check_upgrading_node_refused(&kubernetes);
    health_checks::check_health_check_pausing(&kubernetes, &above);

    above.api_server().kill9();
    let ours = ActionTestDriver::with_management_cluster(&kubernetes, Some(&above));
    assert_refused(
        &ours,
        "kubernetes.pause_health_checks",
        &[],
        "the management cluster cannot be queried",
    );
}

/// Performs an action for all runs at the same time, each on its own node.
fn act_concurrently(runs: &[(ActionTestDriver, String)], action: &str) {
    thread::scope(|scope| {
        for (run, node) in runs {
            scope.spawn(move || {
                let done = run.try_action(action, &[("node", node.as_str())]).unwrap();
                let output = done.output.to_json().to_string();
                assert!(!output.contains("someone else"), "{output}");
            });
        }
    });
}

/// Twenty runs share kured's lock and the pauses of both kinds of health check, until the last one releases them.
/// Covers requirement E26 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn concurrent_runs_share_pauses() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    kubernetes.install_remediation_crds();
    kubernetes.install_medik8s_crd();
    let kured = create_daemon_set(&kubernetes, "kured");
    let machine_check = health_checks::create_machine_health_check(&kubernetes, "all", &json!({}));
    health_checks::set_paused(&kubernetes, &machine_check, "True");
    let node_check = health_checks::create_node_health_check(&kubernetes, "all", &json!({}));
    kubernetes.patch(&format!("{node_check}/status"), &json!({"status": {"phase": "Paused"}}));
    let runs = (0..20).map(|index| {
        let node = format!("n{index}");
        let spec = json!({"providerID": format!("lab://{node}")});
        kubernetes
            .create_object("/api/v1/nodes", &json!({"metadata": {"name": node}, "spec": spec}));
        create_machine(&kubernetes, &kubernetes, &node);
        (ActionTestDriver::for_busy_cluster(&kubernetes), node)
    });
    let runs: Vec<_> = runs.collect();
    let pauses = || {
        [
            annotations_of(&kubernetes, &kured)["weave.works/kured-node-lock"].clone(),
            annotations_of(&kubernetes, &machine_check)["cluster.x-k8s.io/paused"].clone(),
            health_checks::pause_requests(&kubernetes, &node_check),
        ]
    };

    // The run that sets the pauses is among those that leave first.
    let (early, last) = runs.split_at(19);
    act_concurrently(&early[..1], "kubernetes.pause_healers");
    act_concurrently(&runs, "kubernetes.check_healers");
    act_concurrently(&runs, "kubernetes.pause_healers");
    assert_eq!(pauses()[2].as_array().map(Vec::len), Some(20));

    // The second round repeats the releases, as after a crash.
    for _ in 0..2 {
        act_concurrently(early, "kubernetes.resume_healers");
        let [lock, holder, requests] = pauses();
        let lock: Value = serde_json::from_str(lock.as_str().unwrap()).unwrap();
        assert_eq!(requests, json!([holder]), "only the last run is left");
        assert_eq!(lock["nodeID"], holder);
    }

    act_concurrently(last, "kubernetes.resume_healers");
    assert!(pauses().iter().all(Value::is_null), "{:?}", pauses());
    assert_eq!(annotations_of(&kubernetes, &machine_check), Value::Null);
    assert!(!annotations_of(&kubernetes, &kured).to_string().contains("quorate"));
}
