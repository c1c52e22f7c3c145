//! Node playbooks run with only the permissions that `quorate rbac` prints.
//!
//! `node-restart-kubelet` needs machines, and is covered in `benchmarks`. `api-server-restart` needs no permission of
//! its own, and runs with its role in `api_servers`.

use std::{fs, process::Command};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, RecordingRelay,
        eventually, eventually_some, repo_path,
    },
    kubernetes::{
        controllers::{annotations_of, create_daemon_set, create_machine},
        drains::{ActionTestDriver, create_deployment},
        health_checks::{
            create_machine_health_check, create_node_health_check, pause_requests, set_paused,
        },
        nodes::without_tolerances,
    },
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_run, cli_stdout, cluster_view,
        runs, send_quorum_alert, step_output, step_state_at,
    },
};

/// Starts quorate under its own account with the role for `node-drain`, and waits until it sees `n1` ready.
#[track_caller]
pub(crate) fn start_with_drain_role(etcd: &LabEtcd, kubernetes: &LabKubernetes) -> LabQuorate {
    kubernetes.set_account_role(&LabKubernetes::role_for(&["node-drain"]));
    let setup = without_tolerances(auto_mode_setup(etcd));
    let quorate = setup
        .set("/clusters/0/kubernetes/kubeconfig", json!(kubernetes.write_account_kubeconfig()))
        .start();
    await_node_verdict(&quorate, "n1", "ready");
    quorate
}

#[track_caller]
pub(crate) fn await_node_verdict(quorate: &LabQuorate, node: &str, verdict: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("{node} is {verdict}"), || {
        cluster_view(quorate)["nodes"][node]["verdict"] == verdict
    });
}

/// Starts a manual run, and returns it once it requests approval or has failed.
#[track_caller]
pub(crate) fn propose_manual_run(quorate: &LabQuorate, playbook: &[&str]) -> Value {
    let how = ["--cluster", CLUSTER, "--reason", "it is due", "--override", "backoff"];
    cli_stdout(quorate, &[&["run"], playbook, &how].concat());
    await_run(quorate, &["awaiting_approval", "failed"])
}

#[track_caller]
pub(crate) fn approve(quorate: &LabQuorate, run: &Value) {
    assert_eq!(run["state"], "awaiting_approval", "{run:#}");
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "go on"]);
}

/// Starts a manual run and approves it.
#[track_caller]
pub(crate) fn start_and_approve(quorate: &LabQuorate, playbook: &[&str]) {
    approve(quorate, &propose_manual_run(quorate, playbook));
}

/// Whether the node is uncordoned, and neither it nor kured has an annotation from quorate.
pub(super) fn is_node_unmarked(kubernetes: &LabKubernetes, node: &str) -> bool {
    let paths = [
        format!("/api/v1/nodes/{node}"),
        "/apis/apps/v1/namespaces/kube-system/daemonsets/kured".into(),
    ];
    paths.map(|path| kubernetes.get(&path)).iter().all(|object| {
        !object["metadata"]["annotations"].to_string().contains("quorate")
            && object["spec"]["unschedulable"] != true
    })
}

pub(crate) fn role_without_verb(role: &Value, verb: &str, resource: &str) -> Value {
    let mut less = role.clone();
    less["rules"].as_array_mut().unwrap().retain_mut(|rule| {
        let is_it = rule["resources"][0] == resource;
        rule["verbs"].as_array_mut().unwrap().retain(|one| !is_it || one != verb);
        rule["verbs"] != json!([])
    });
    less
}

/// Asserts that without one verb of its role, the playbook fails, names that verb and leaves nothing on the node. Then
/// restores the full role.
#[track_caller]
pub(crate) fn assert_fails_without_verb(
    kubernetes: &LabKubernetes,
    quorate: &LabQuorate,
    playbook: &[&str],
    [verb, resource, node]: [&str; 3],
) {
    let role = LabKubernetes::role_for(&playbook[..1]);
    kubernetes.set_account_role(&role_without_verb(&role, verb, resource));
    let run = propose_manual_run(quorate, playbook);
    if run["state"] != "failed" {
        approve(quorate, &run);
    }
    let run = await_run(quorate, &["failed"]);
    let why = run["failure"]["message"].as_str().unwrap();
    assert!(why.contains(&format!("cannot {verb} resource \"{resource}\"")), "{why}");
    assert!(run["outcome"] == "undone" && is_node_unmarked(kubernetes, node), "{run:#}");
    kubernetes.set_account_role(&role);
}

/// Calls `assert_fails_without_verb`, then starts and approves the playbook with its full role.
#[track_caller]
fn check_permission_then_start(
    kubernetes: &LabKubernetes,
    quorate: &LabQuorate,
    playbook: &[&str],
    less: [&str; 3],
) {
    assert_fails_without_verb(kubernetes, quorate, playbook, less);
    start_and_approve(quorate, playbook);
}

/// Writes a manifest of two objects, and returns its path and SHA-256 digest.
pub(crate) fn write_pinned_manifest(
    kubernetes: &LabKubernetes,
    [first, second]: &[Value; 2],
) -> [String; 2] {
    let file = kubernetes.dir().join("network.yaml");
    fs::write(&file, format!("{first}\n---\n{second}\n")).unwrap();
    let sum = Command::new("sha256sum").arg(&file).output().unwrap().stdout;
    [file.display().to_string(), String::from_utf8_lossy(&sum[..64]).into()]
}

/// A quota admits either of two objects but not both, so the apply fails halfway and must report that.
fn check_partial_apply_reported(kubernetes: &LabKubernetes) {
    let (quotas, hard) = ("/api/v1/namespaces/default/resourcequotas", json!({"configmaps": "1"}));
    kubernetes.create_object(quotas, &json!({"metadata": {"name": "one"}, "spec": {"hard": hard}}));
    let status = json!({"status": {"hard": hard, "used": {"configmaps": "0"}}});
    kubernetes.patch(&format!("{quotas}/one/status"), &status);
    let map = |name| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "default"}});
    let [file, pin] = write_pinned_manifest(kubernetes, &["a", "b"].map(map));
    let (hands, args) =
        (ActionTestDriver::for_cluster(kubernetes), [("file", &*file), ("sha256", &*pin)]);
    let shown = eventually_some(GENEROUS_TIMEOUT, "the quota is known", || {
        hands.try_action("kubernetes.diff", &args).ok()
    });
    let shown = shown.output.to_json();
    let apply = [&args[..], &[("diff", shown["diff"].as_str().unwrap())]].concat();
    let refused = hands.try_action("kubernetes.apply", &apply).unwrap_err();
    assert!(
        refused.message.contains("not rolled back (/api/v1/namespaces/default/configmaps/a)")
            && !refused.did_nothing,
        "{refused}"
    );
}

/// The network plugin's image differs from its manifest, and its `ConfigMap` is missing. Only the approved diff may be
/// applied.
fn check_approved_diff_applied(kubernetes: &LabKubernetes, quorate: &LabQuorate, plugin: &str) {
    let pods = |image: &str| json!({"template": {"spec": {"containers": [{"name": "c", "image": image}]}}});
    let metadata = json!({"name": "weave-net", "namespace": "kube-system"});
    let set = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": pods("good")});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"mtu": "1400"}});
    let [file, pin] = write_pinned_manifest(kubernetes, &[set, map]);
    let (file, pin) = (file.as_str(), pin.as_str());
    let stands = || {
        let map = kubernetes.get("/api/v1/namespaces/kube-system/configmaps/weave-net");
        let set = kubernetes.get(plugin);
        json!([set["spec"]["template"]["spec"]["containers"][0]["image"], map["data"]["mtu"]])
    };

    let hands = ActionTestDriver::for_cluster(kubernetes);
    let args = [("file", file), ("sha256", pin), ("conflicts", "overwrite")];
    let refused = hands.try_action("kubernetes.diff", &args[..2]).unwrap_err();
    assert!(refused.message.contains("`conflicts: overwrite`"), "{refused}");
    let shown = hands.try_action("kubernetes.diff", &args).unwrap().output.to_json();
    let apply = [&args[..], &[("diff", shown["diff"].as_str().unwrap())]].concat();
    kubernetes.patch(plugin, &json!({"spec": pods("theirs")}));
    let refused = hands.try_action("kubernetes.apply", &apply).unwrap_err();
    assert!(refused.message.contains("not in the diff") && refused.did_nothing, "{refused}");

    kubernetes.set_network_ready("n2", false);
    await_node_verdict(quorate, "n2", "not_ready");
    let set = args.map(|(name, value)| format!("--set={name}={value}"));
    let playbook =
        ["network-apply", &set[0], &set[1], &set[2], "--override=cooldown", "--override=attempts"];
    assert_fails_without_verb(kubernetes, quorate, &playbook, ["patch", "configmaps", "n2"]);
    let run = propose_manual_run(quorate, &playbook);
    let told = quorate.cli(&["runs", run["id"].as_str().unwrap(), "--full"]).stdout;
    for line in [r#"containers.c.image: "theirs" -> "good""#, r#".data.mtu: null -> "1400""#] {
        assert!(told.contains(line), "{told}");
    }
    assert_eq!(stands(), json!(["theirs", null]), "nothing was written until now");
    approve(quorate, &run);
    eventually(GENEROUS_TIMEOUT, "it is applied", || stands() == json!(["good", "1400"]));
    kubernetes.set_network_ready("n2", true);
    await_run(quorate, &["succeeded"]);
    hands.try_action("kubernetes.apply", &apply).expect("a second try finds nothing left to do");
}

fn check_hook_called_after_approval(kubernetes: &LabKubernetes, quorate: &LabQuorate) {
    let hook = RecordingRelay::start();
    kubernetes.set_network_ready("n2", false);
    await_node_verdict(quorate, "n2", "not_ready");
    let by_hook = format!("--set=hook={}", hook.url());
    let run = propose_manual_run(quorate, &["node-replace", "--set=node=n2", &by_hook]);
    assert!(
        hook.received_requests().is_empty() && run.to_string().contains("?cluster=lab&node=n2&"),
        "{run:#}"
    );
    approve(quorate, &run);
    await_run(quorate, &["succeeded"]);
    assert_eq!(hook.received_requests().len(), 1);
}

/// Fails if a playbook that is not listed here needs more Kubernetes permissions than probing does. Before listing a
/// new one, add a test that runs it with an RBAC verb missing.
#[test]
#[ignore = "tier: ci"]
fn only_known_playbooks_need_extra_permissions() {
    let least = LabKubernetes::role_for(&["etcd-start-members"]);
    let files =
        fs::read_dir(repo_path("rules/playbooks")).unwrap().map(|file| file.unwrap().path());
    let names: Vec<String> =
        files.map(|file| file.file_stem().unwrap().to_str().unwrap().into()).collect();
    let tried =
        ["network-apply", "network-restart", "node-drain", "node-replace", "node-restart-kubelet"];
    // The test modules `joins` and `stateful_sets` run these playbooks with only their generated roles. `joins` also
    // tests without the one RBAC verb that the join playbooks add.
    let elsewhere = [
        "etcd-rebuild-statefulset",
        "etcd-restore-statefulset",
        "etcd-replace-pod",
        "etcd-rejoin-pod",
        "node-join",
        "node-join-revert",
    ];
    // The other `StatefulSet` playbooks are tested with the rebuild's role, so they must need no further permissions.
    let pods = [&["etcd-join-pod", "etcd-make-writable"], &elsewhere[..4]].concat();
    assert_eq!(LabKubernetes::role_for(&pods), LabKubernetes::role_for(&pods[..3]));
    // The test modules `power` and `attestation` run these with only their generated roles.
    let power = ["node-fence", "node-reboot", "node-release"];
    let is_other =
        |name: &&str| !tried.contains(name) && !elsewhere.contains(name) && !power.contains(name);
    let others: Vec<_> = names.iter().map(String::as_str).filter(is_other).collect();
    assert_eq!(LabKubernetes::role_for(&others), least);
}

/// Covers requirements C14, C(k), E26 (tests/README.md).
#[test]
#[ignore = "tier: full, kubernetes"]
fn playbooks_run_with_minimal_roles() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    kubernetes.install_remediation_crds();
    kubernetes.install_medik8s_crd();
    // No medik8s controller runs here to confirm a pause. So create the `NodeHealthCheck` as already paused by an
    // operator, with the `Paused` phase that a run waits for.
    let check =
        create_node_health_check(&kubernetes, "all", &json!({"pauseRequests": ["a person"]}));
    kubernetes.patch(&format!("{check}/status"), &json!({"status": {"phase": "Paused"}}));
    let [_, plugin, proxy] =
        ["kured", "weave-net", "kube-proxy"].map(|name| create_daemon_set(&kubernetes, name));
    create_deployment(&kubernetes, "web", "n1");
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    for n in 0..200 {
        kubernetes.create_object(leases, &json!({"metadata": {"name": format!("other-{n}")}}));
    }
    let quorate = start_with_drain_role(&etcd, &kubernetes);

    check_permission_then_start(
        &kubernetes,
        &quorate,
        &["node-drain", "--set=node=n1"],
        ["create", "pods/eviction", "n1"],
    );
    let run = await_run(&quorate, &["succeeded"]);
    assert!(run.to_string().contains("NodeHealthCheck all"), "{run:#}");
    assert_eq!(pause_requests(&kubernetes, &check), json!(["a person"]));
    assert!(
        !step_output(&run, "healers")["until"].is_null(),
        "the journal has the end of its pauses"
    );
    eventually(GENEROUS_TIMEOUT, "it is told beside the node", || {
        let events = kubernetes.get("/apis/events.k8s.io/v1/namespaces/default/events");
        let mut events = events["items"].as_array().into_iter().flatten();
        events.any(|one| one["reason"] == "RepairSucceeded" && one["regarding"]["name"] == "n1")
    });
    kubernetes
        .create_object("/api/v1/namespaces", &json!({"metadata": {"name": "medik8s-leases"}}));

    kubernetes.set_network_ready("n2", false);
    await_node_verdict(&quorate, "n2", "not_ready");
    check_permission_then_start(
        &kubernetes,
        &quorate,
        &["network-restart"],
        ["patch", "daemonsets", "n2"],
    );
    let generation = |path: &str| kubernetes.get(path)["metadata"]["generation"].clone();
    eventually(GENEROUS_TIMEOUT, "the plugin is restarted", || generation(&plugin) == 2);
    kubernetes.set_network_ready("n2", true);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(generation(&proxy), 1, "the plugin helped");
    check_approved_diff_applied(&kubernetes, &quorate, &plugin);
    check_partial_apply_reported(&kubernetes);

    let machine = create_machine(&kubernetes, &kubernetes, "n3");
    set_paused(&kubernetes, &create_machine_health_check(&kubernetes, "all", &json!({})), "True");
    kubernetes.set_kubelet_running("n3", false);
    await_node_verdict(&quorate, "n3", "unreachable");
    check_permission_then_start(
        &kubernetes,
        &quorate,
        &["node-replace", "--set=node=n3"],
        ["patch", "machinehealthchecks", "n3"],
    );
    let run = await_run(&quorate, &["succeeded"]);
    assert!(run.to_string().contains("MachineHealthCheck default/all"), "{run:#}");
    assert!(kubernetes.get(&machine).is_null() && is_node_unmarked(&kubernetes, "n2"));

    check_hook_called_after_approval(&kubernetes, &quorate);
    let mut lists = kubernetes.requested_paths();
    lists.retain(|path| path.starts_with(leases));
    assert!(!lists.is_empty() && !lists.concat().contains("continue="), "a look is one request");
}

/// Sets up idle remediation controllers of every kind for a node. Returns the paths of its `MachineHealthCheck` and
/// `NodeHealthCheck`.
fn add_idle_remediation_controllers(kubernetes: &LabKubernetes, node: &str) -> [String; 2] {
    kubernetes.install_remediation_crds();
    kubernetes.install_medik8s_crd();
    kubernetes.install_upgrade_plan_crd();
    create_daemon_set(kubernetes, "kured");
    create_machine(kubernetes, kubernetes, node);
    let of_machines = create_machine_health_check(kubernetes, "all", &json!({}));
    set_paused(kubernetes, &of_machines, "True");
    let check = create_node_health_check(kubernetes, "all", &json!({}));
    kubernetes.patch(&format!("{check}/status"), &json!({"status": {"phase": "Paused"}}));
    [of_machines, check]
}

/// A drain pauses the node's remediation controllers. If any permission for that is missing, the run must fail and
/// leave nothing paused. If quorate is killed while they are paused, it must finish the drain and resume them after its
/// restart.
/// Covers requirements C(k), E26 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn controllers_resume_after_denial_or_kill() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let [of_machines, check] = add_idle_remediation_controllers(&kubernetes, "n1");
    let are_paused = || {
        [annotations_of(&kubernetes, &of_machines), pause_requests(&kubernetes, &check)]
            .map(|mark| !mark.is_null())
    };
    create_deployment(&kubernetes, "web", "n1");
    let mut quorate = start_with_drain_role(&etcd, &kubernetes);
    let drain = ["node-drain", "--set=node=n1", "--override=attempts"];
    for (resource, verbs) in [
        ("nodes", &["patch"][..]),
        ("pods", &["list"]),
        ("daemonsets", &["list", "patch"]),
        ("leases", &["get", "create"]),
        ("machines", &["get"]),
        ("machinehealthchecks", &["list", "patch"]),
        ("nodehealthchecks", &["list", "patch"]),
        ("plans", &["list"]),
    ] {
        for verb in verbs {
            assert_fails_without_verb(&kubernetes, &quorate, &drain, [verb, resource, "n1"]);
            assert_eq!(are_paused(), [false; 2], "without {verb} {resource}");
        }
    }

    let bare = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    let pods = "/api/v1/namespaces/default/pods";
    // This pod arrives after the approval request, so the approval does not cover it.
    let run = propose_manual_run(&quorate, &drain);
    kubernetes.create_object(pods, &json!({"metadata": {"name": "bare"}, "spec": bare}));
    approve(&quorate, &run);
    let run = await_run(&quorate, &["failed"]);
    assert!(
        run["outcome"] == "undone" && !run.to_string().contains("The changes of step"),
        "{run:#}"
    );
    kubernetes.delete(&format!("{pods}/bare?gracePeriodSeconds=0"));

    let budget = create_blocking_pdb(&kubernetes, "web");
    start_and_approve(&quorate, &drain);
    eventually(GENEROUS_TIMEOUT, "it drains", || {
        step_state_at(&runs(&quorate).pop().unwrap(), "cordon") == "done"
    });
    quorate.kill9();
    assert_eq!(are_paused(), [true; 2]);
    quorate.start();
    kubernetes.delete(&budget);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(are_paused(), [false; 2]);

    // A pause left by a run in 2024 whose store was lost.
    let left =
        json!({"cluster.x-k8s.io/paused": "quorate/run_01900000-0000-7000-8000-000000000000"});
    kubernetes.patch(&of_machines, &json!({"metadata": {"annotations": left}}));
    let told = quorate.cli(&["doctor", CLUSTER]).stdout;
    assert!(told.contains("MachineHealthCheck default/all is still paused"), "{told}");
}

/// Creates a disruption budget that blocks the eviction of both pods of a Deployment, and returns its path.
fn create_blocking_pdb(kubernetes: &LabKubernetes, name: &str) -> String {
    let spec = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": name}}});
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    kubernetes.create_object(budgets, &json!({"metadata": {"name": name}, "spec": spec}));
    format!("{budgets}/{name}")
}

/// A disruption budget blocks two drains. The first must fail when an operator uncordons the node. During the second,
/// etcd loses its quorum. The quorum repair must run first, and the drain must then be rolled back.
/// Covers requirements C9, C(d), E26 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn drain_yields_to_quorum_repair() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    create_daemon_set(&kubernetes, "kured");
    create_deployment(&kubernetes, "web", "n1");
    create_blocking_pdb(&kubernetes, "web");
    let quorate = start_with_drain_role(&etcd, &kubernetes);
    await_healthy_at_revision(&quorate, 1);
    start_and_approve(&quorate, &["node-drain", "--set=node=n1"]);
    eventually(GENEROUS_TIMEOUT, "it drains", || {
        // The check before the approval also requests evictions, as a dry run.
        let is_eviction = |path: &String| path.contains("/eviction") && !path.contains("dryRun");
        kubernetes.requested_paths().iter().any(is_eviction)
    });
    kubernetes.patch("/api/v1/nodes/n1", &json!({"spec": {"unschedulable": null}}));
    let run = await_run(&quorate, &["failed"]);
    assert!(run["failure"].to_string().contains("someone uncordoned"), "{run:#}");
    start_and_approve(&quorate, &["node-drain", "--set=node=n1"]);
    eventually(GENEROUS_TIMEOUT, "it drains again", || {
        step_state_at(&runs(&quorate)[1], "cordon") == "done"
    });
    etcd.kill9("m2");
    etcd.kill9("m3");
    send_quorum_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "the members are started", || runs(&quorate).len() == 3);
    await_run(&quorate, &["succeeded"]);
    eventually(GENEROUS_TIMEOUT, "nothing is left", || {
        kubernetes.get("/api/v1/nodes/n1") != Value::Null && is_node_unmarked(&kubernetes, "n1")
    });
}
