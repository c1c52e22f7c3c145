//! Members that are the pods of a `StatefulSet`, with a real kubelet and real volumes.

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcdBuilder, LabEtcdPods, LabKubernetes, LabQuorate,
        Machines, QuorateSetup, STATEFULSET_PATH, eventually,
    },
    kubernetes::{
        gitops::{gitops_pause_states, mark_gitops_managed},
        rbac::{approve, propose_manual_run},
    },
    steps::{
        CLUSTER, REPAIR_TIMEOUT, assert_new_cluster, assert_rebuilt, auto_mode_setup,
        await_decision_reason, await_healthy_at_revision, await_incident_closed, await_member_at,
        await_run, await_verdict, cli_stdout, incidents, member_and_cluster_ids,
        resolve_quorum_alert, runs, send_quorum_alert, step_output, step_state_at,
    },
};

mod backups;
mod single_pod;
mod templates;

const PLAYBOOK: &str = "etcd-rebuild-statefulset";

/// Writes 100 keys and starts quorate, with the configuration changed by `edit`. Waits until it has seen the keys.
#[track_caller]
pub(crate) fn seed_and_start_quorate(
    pods: &LabEtcdPods,
    edit: impl FnOnce(QuorateSetup) -> QuorateSetup,
) -> LabQuorate {
    let revision = pods.etcd.put_many("etcd-0", "k", 100);
    pods.etcd.member_names().for_each(|name| await_member_at(&pods.etcd, name, revision));
    let setup = pods
        .configure_setup(auto_mode_setup(&pods.etcd))
        .with_grace_period("{for: 8s, samples: 2, max_gap: 8s}");
    let quorate = edit(setup).start();
    await_healthy_at_revision(&quorate, revision);
    quorate
}

/// Deletes these members' pods, claims and volumes, and provisions empty volumes on which the new pods crash.
#[track_caller]
pub(crate) fn destroy_members(pods: &LabEtcdPods, members: &[&str]) {
    pods.delete_claims(members).iter().for_each(|volume| pods.delete_volume(volume));
    for member in members {
        pods.provision_volume(member);
    }
}

fn quorate_annotation(pods: &LabEtcdPods, key: &str) -> Value {
    pods.kubernetes.get(STATEFULSET_PATH)["metadata"]["annotations"][format!("quorate.dev/{key}")]
        .take()
}

/// The type, reason and message of each Event that quorate has attached to the `StatefulSet`.
fn quorate_events(pods: &LabEtcdPods) -> Vec<String> {
    let list = pods.get("events?fieldSelector=reportingComponent=quorate.dev/quorate");
    let line = |event: &Value| {
        ["type", "reason", "message"].map(|key| event[key].as_str().unwrap()).join(" ")
    };
    list["items"].as_array().unwrap().iter().map(line).collect()
}

fn recovery_phase(pods: &LabEtcdPods) -> Value {
    let told = quorate_annotation(pods, "recovery");
    serde_json::from_str::<Value>(told.as_str().unwrap_or("null")).unwrap()["phase"].take()
}

/// Asserts that the `StatefulSet` has its original spec and no pending rollout, and that neither quorate's `held`
/// annotation nor a helper pod is left.
#[track_caller]
fn assert_statefulset_restored(pods: &LabEtcdPods, before: &Value) {
    pods.await_ready();
    let set = pods.kubernetes.get(STATEFULSET_PATH);
    assert_eq!(set["spec"], before["spec"]);
    assert_eq!(set["status"]["updatedReplicas"], 3, "{}", set["status"]);
    assert_eq!(quorate_annotation(pods, "held"), Value::Null);
    assert_eq!(pods.get("pods")["items"].as_array().map(Vec::len), Some(3));
}

/// The survivor is not ordinal 0. Before the volumes are lost, the same pods are only deleted, and regain quorum
/// without a repair.
/// Covers requirements B8, B10, B14, B15, B16, B17, B18, B19, B22, B(e), E18, E19 (tests/README.md).
#[test]
#[ignore = "tier: ci, versions"]
fn rebuilds_after_majority_loses_volumes() {
    let test = "platforms::stateful_sets::rebuilds_after_majority_loses_volumes";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let quorate =
            seed_and_start_quorate(&pods, |setup| setup.set("/clusters/0/mode", json!("propose")));
        pods.apply_manifest("policy.yaml");
        let (before, ids) =
            (pods.kubernetes.get(STATEFULSET_PATH), member_and_cluster_ids(&pods.etcd));
        let volume = pods.volume_name("etcd-1");
        let old = pods.get("pods/etcd-0")["metadata"]["uid"].take();
        pods.delete_pod("etcd-0");
        pods.delete_pod("etcd-2");
        send_quorum_alert(&quorate);
        eventually(GENEROUS_TIMEOUT, "there is another pod", || {
            ![&old, &Value::Null].contains(&&pods.get("pods/etcd-0")["metadata"]["uid"])
        });
        pods.await_ready();
        await_verdict(&quorate, "healthy");
        assert_eq!((runs(&quorate), member_and_cluster_ids(&pods.etcd)), (Vec::new(), ids.clone()));

        destroy_members(&pods, &["etcd-0", "etcd-2"]);
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["awaiting_approval"]);
        assert_eq!(
            pods.kubernetes.get(STATEFULSET_PATH)["spec"],
            before["spec"],
            "nothing is changed unasked"
        );
        let before_approval = quorate_events(&pods);
        approve(&quorate, &run);
        eventually(REPAIR_TIMEOUT, "it says that it recovers", || {
            quorate_annotation(&pods, "Recovering") == "True"
        });
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!((&run["playbook"], pods.volume_name("etcd-1")), (&json!(PLAYBOOK), volume));
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_new_cluster(&pods.etcd, &ids);
        assert_statefulset_restored(&pods, &before);
        assert_repair_reported(&pods, &quorate, ids["etcd-1"].0);
        let annotation: Value =
            serde_json::from_str(quorate_annotation(&pods, "recovery").as_str().unwrap()).unwrap();
        let mut skips = quorate_events(&pods);
        skips.retain(|event| event.contains("RepairSkipped"));
        let is_warned = before_approval.iter().any(|event| event.starts_with("Warning QuorumLost"));
        assert_eq!(
            (is_warned, skips, &annotation["dataLoss"]["raftIndex"]),
            (true, Vec::new(), &step_output(&run, "choose")["index"])
        );
        assert!(quorate.cli(&["doctor", CLUSTER]).stdout.contains("form an empty cluster"));
    });
}

/// Checks the annotations and Events that report the repair on the `StatefulSet`.
#[track_caller]
fn assert_repair_reported(pods: &LabEtcdPods, quorate: &LabQuorate, survivor: u64) {
    eventually(GENEROUS_TIMEOUT, "it has recovered", || {
        quorate_annotation(pods, "Recovering") == "False"
    });
    let told: Value =
        serde_json::from_str(quorate_annotation(pods, "recovery").as_str().unwrap()).unwrap();
    let loss = &told["dataLoss"];
    assert_eq!((&told["phase"], &told["attempts"]), (&json!("Completed"), &json!(1)), "{told}");
    assert_eq!(u64::from_str_radix(loss["survivorMemberID"].as_str().unwrap(), 16), Ok(survivor));
    assert_eq!((&loss["survivor"], &loss["survivorRevision"]), (&json!("etcd-1"), &json!(101)));
    eventually(GENEROUS_TIMEOUT, "there are events of the set", || {
        let events = pods.get("events?fieldSelector=involvedObject.kind=StatefulSet,type=Warning");
        events.to_string().contains("DataLoss")
    });
    assert_eq!(quorate_annotation(pods, "DataLossPossible"), "True");
    cli_stdout(quorate, &["ack", loss["id"].as_str().unwrap(), "--reason", "nothing was written"]);
    eventually(GENEROUS_TIMEOUT, "the loss is acknowledged", || {
        quorate_annotation(pods, "DataLossPossible") == "False"
    });
}

/// No run starts while a lost volume is still retained, or while a setting or controller could undo or harm the repair.
/// The cluster is then rebuilt from the last ordinal, whose pod the `StatefulSet` does not recreate. etcd-druid owns
/// the set, and quorate is killed repeatedly.
/// Covers requirements B12, E2, E18, E19, E22 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn ordered_rebuild_checks_blockers_survives_kills() {
    let test = "platforms::stateful_sets::ordered_rebuild_checks_blockers_survives_kills";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "OrderedReady");
        let mut quorate = seed_and_start_quorate(&pods, |setup| setup);
        let (before, ids) =
            (pods.kubernetes.get(STATEFULSET_PATH), member_and_cluster_ids(&pods.etcd));
        let retained = pods.delete_claims(&["etcd-0", "etcd-1"]);
        pods.provision_volume("etcd-0");
        pods.provision_volume("etcd-1");
        send_quorum_alert(&quorate);
        await_decision_reason(&quorate, "permanence");

        let retention = |when: &str| json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": when}}});
        pods.kubernetes.patch(STATEFULSET_PATH, &retention("Delete"));
        pods.create_owner("operator.etcd.io/v1alpha1", "EtcdCluster");
        eventually(GENEROUS_TIMEOUT, "the doctor names both", || {
            let told = quorate.cli(&["doctor", CLUSTER]).stdout;
            told.contains("whenScaled") && told.contains("etcd-operator cannot be paused")
        });
        for volume in &retained {
            pods.delete_volume(volume);
        }
        eventually(GENEROUS_TIMEOUT, "the incident says why it waits", || {
            json!(incidents(&quorate, "etcd-quorum-lost")).to_string().contains("whenScaled")
        });
        assert_eq!(runs(&quorate), Vec::<Value>::new());

        pods.delete_pod("etcd-2");
        eventually(GENEROUS_TIMEOUT, "the survivor has no pod", || {
            pods.get("pods/etcd-2").is_null()
        });
        let druid = pods.create_owner("druid.gardener.cloud/v1alpha1", "Etcd");
        pods.kubernetes.patch(STATEFULSET_PATH, &retention("Retain"));
        let is_suspended = || pods.kubernetes.get(&druid).to_string().contains("suspend-etcd-spec");
        for begun in ["hold", "fence_data", "swap_out", ".start", "start_learner", "own_pod"] {
            eventually(REPAIR_TIMEOUT, &format!("the run has come to {begun}"), || {
                let run = runs(&quorate).pop().unwrap_or_default();
                let mut paths = run["steps"].as_array().into_iter().flatten();
                paths.any(|step| format!(".{}", step["path"].as_str().unwrap()).ends_with(begun))
            });
            quorate.kill9();
            assert!(begun == "hold" || is_suspended());
            quorate.start();
        }
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(step_state_at(&run, "save[etcd-2].quiet_copy"), "done");
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_new_cluster(&pods.etcd, &ids);
        assert_statefulset_restored(&pods, &before);
        assert!(!is_suspended());
    });
}

/// Uses TLS on both ports. A step fails just before the point of no return, and the run is rolled back. A forced
/// rebuild then survives an API server restart and keeps the cluster id.
/// Covers requirements B(i), E8, E18, E23 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn rollback_and_forced_rebuild_clean_up() {
    let test = "platforms::stateful_sets::rollback_and_forced_rebuild_clean_up";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start_with_layout(
            &machines,
            &LabEtcdBuilder::with_members(3).with_tls(),
            "Parallel",
        );
        let broken = "    - name: broken\n      expect: {that: 'params.force', message: broken}\n    - name: start\n";
        let quorate = seed_and_start_quorate(&pods, |setup| {
            let setup = setup.edit_rules("playbooks", |text| {
                let is_it = text.contains(&format!("name: {PLAYBOOK}"));
                if is_it { text.replace("    - name: start\n", broken) } else { text.into() }
            });
            setup.set("/clusters/0/etcd/allow", json!(["force_new_cluster_below_fix"]))
        });
        let (before, ids) =
            (pods.kubernetes.get(STATEFULSET_PATH), member_and_cluster_ids(&pods.etcd));
        destroy_members(&pods, &["etcd-1", "etcd-2"]);
        send_quorum_alert(&quorate);
        let run = await_run(&quorate, &["failed"]);
        assert_eq!(step_state_at(&run, "swap_in"), "undone", "{run:#}");
        assert_eq!(pods.kubernetes.get(STATEFULSET_PATH)["spec"], before["spec"]);
        assert_eq!(quorate.get("losses").json()["items"], json!([]));
        resolve_quorum_alert(&quorate);

        approve(&quorate, &propose_manual_run(&quorate, &[PLAYBOOK, "--set", "force=true"]));
        eventually(REPAIR_TIMEOUT, "the set shrinks", || {
            pods.kubernetes.get(STATEFULSET_PATH)["spec"]["replicas"] != 3
        });
        machines.shell().run(1, "pkill -KILL -x kube-apiserver");
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(step_output(&run, "choose")["member"], "etcd-0");
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_eq!(member_and_cluster_ids(&pods.etcd)["etcd-0"], ids["etcd-0"]);
        assert_statefulset_restored(&pods, &before);
        let revisions = pods.kubernetes.get("/apis/apps/v1/namespaces/etcd/controllerrevisions");
        assert!(!revisions.to_string().contains("force"), "{revisions}");
        await_incident_closed(&quorate, "etcd-quorum-lost");
    });
}

/// The run first parks because the lost members have no volumes. It parks again when the first join fails after the
/// learner has received data, and that learner is removed. Once resumed, it must finish despite the leftover data.
/// Covers requirements A21, B(g), E18, E23 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn parked_rebuild_resumes_to_completion() {
    let test = "platforms::stateful_sets::parked_rebuild_resumes_to_completion";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let start = "      statefulset.start: {member: \"${params.member}\"}\n";
        let next = "    - name: joins_no_more\n";
        let until = "etcd.members[params.source].revision > 1000000130";
        let broken =
            format!("    - {{name: broken, expect: {{that: '{until}', message: broken}}}}\n{next}");
        let quorate = seed_and_start_quorate(&pods, |setup| {
            setup.edit_rules("playbooks", |text| {
                text.replace(start, &format!("{start}      timeout: 25s\n")).replace(next, &broken)
            })
        });
        let (before, lost) = (pods.kubernetes.get(STATEFULSET_PATH), ["etcd-1", "etcd-2"]);
        pods.delete_claims(&lost).iter().for_each(|volume| pods.delete_volume(volume));
        send_quorum_alert(&quorate);
        let resume = |why: &str, mend: &dyn Fn()| {
            let run = await_run(&quorate, &["parked"]);
            let id = run["id"].as_str().unwrap();
            let page = cli_stdout(&quorate, &["runs", id]);
            assert!(page.contains(why), "{page}");
            assert_eq!(pods.etcd.member_list("etcd-0").map(|all| all.len()), Some(1));
            mend();
            cli_stdout(&quorate, &["resume", id, "--reason", "it is mended"]);
        };
        resume("PersistentVolumeClaim", &|| {
            for one in lost {
                pods.provision_volume(one);
            }
        });
        resume("broken", &|| {
            pods.etcd.put_many("etcd-0", "more", 50);
        });
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_statefulset_restored(&pods, &before);
    });
}

/// An operator scales the `StatefulSet` up while the survivor is stopped. Although all pods then exist, quorate must
/// keep its hold: the change to the pod template that keeps empty pods from forming a cluster.
/// Covers requirements E18, E19 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn manual_scale_up_forms_no_cluster() {
    let test = "platforms::stateful_sets::manual_scale_up_forms_no_cluster";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let next = "    - name: swap_out\n";
        let waits =
            format!("    - {{name: waits, wait: {{until: 'false', timeout: 60s}}}}\n{next}");
        let quorate = seed_and_start_quorate(&pods, |setup| {
            setup.edit_rules("playbooks", |text| text.replace(next, &waits))
        });
        destroy_members(&pods, &["etcd-1", "etcd-2"]);
        send_quorum_alert(&quorate);
        eventually(REPAIR_TIMEOUT, "the survivor is stopped", || {
            runs(&quorate).pop().is_some_and(|run| step_state_at(&run, "restore") == "done")
        });
        pods.kubernetes.patch(STATEFULSET_PATH, &json!({"spec": {"replicas": 3}}));
        for member in pods.etcd.member_names() {
            eventually(GENEROUS_TIMEOUT, &format!("{member} ends again and again"), || {
                assert!(pods.etcd.status(member).is_none(), "{member} serves");
                let pod = pods.get(&format!("pods/{member}"));
                pod["status"]["containerStatuses"][0]["restartCount"].as_u64() > Some(1)
            });
        }
        let run = await_run(&quorate, &["parked"]);
        cli_stdout(
            &quorate,
            &["abandon", run["id"].as_str().unwrap(), "--reason", "it is given up"],
        );
        eventually(REPAIR_TIMEOUT, "it has ended", || !runs(&quorate)[0]["finished_at"].is_null());
        let set = pods.kubernetes.get(STATEFULSET_PATH);
        assert!(set["spec"]["template"].to_string().contains("held-by-quorate"), "{set:#}");
        assert!(quorate.cli(&["doctor", CLUSTER]).stdout.contains("while a run held it"));
    });
}

/// A rebuild is abandoned because the lost members have no volumes. `GitOps` must stay paused, because the pod template
/// still has quorate's change that keeps empty pods from forming a cluster. The shipped admission policy must refuse to
/// revert that change or to scale up, even after an operator has added an environment variable.
/// Covers requirements E18, E26 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn held_set_keeps_gitops_paused() {
    let test = "platforms::stateful_sets::held_set_keeps_gitops_paused";
    HostNamespaces::run_test(1, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        mark_gitops_managed(&pods.kubernetes, STATEFULSET_PATH);
        let start = "      statefulset.start: {member: \"${params.member}\"}\n";
        let quorate = seed_and_start_quorate(&pods, |setup| {
            setup.edit_rules("playbooks", |text| {
                text.replace(start, &format!("{start}      timeout: 25s\n"))
            })
        });
        let (mut wanted, lost) = (pods.kubernetes.get(STATEFULSET_PATH), ["etcd-1", "etcd-2"]);
        pods.delete_claims(&lost).iter().for_each(|volume| pods.delete_volume(volume));
        send_quorum_alert(&quorate);
        let id = await_run(&quorate, &["parked"])["id"].as_str().unwrap().to_owned();
        cli_stdout(&quorate, &["abandon", &id, "--reason", "there are no volumes tonight"]);
        eventually(REPAIR_TIMEOUT, "it has ended", || !runs(&quorate)[0]["finished_at"].is_null());
        let page = cli_stdout(&quorate, &["runs", &id]);
        assert!(page.contains("quorate run etcd-grow-statefulset --cluster lab"), "{page}");
        assert!(
            !page.contains("resume Argo") && !page.contains("original updateStrategy"),
            "{page}"
        );
        assert_eq!(gitops_pause_states(&pods.kubernetes), [true; 2]);
        eventually(GENEROUS_TIMEOUT, "the set says so", || recovery_phase(&pods) == "Failed");

        let mut edited = pods.kubernetes.get(STATEFULSET_PATH);
        for set in [&mut edited, &mut wanted] {
            let variables = set.pointer_mut("/spec/template/spec/containers/0/env").unwrap();
            variables.as_array_mut().unwrap().push(json!({"name": "MORE", "value": "1"}));
        }
        pods.kubernetes.patch(STATEFULSET_PATH, &json!({"spec": edited["spec"]}));
        let replaced = json!({"metadata": {"annotations": null}, "spec": wanted["spec"]});
        let scales = || {
            pods.kubernetes.admits_patch(
                &format!("{STATEFULSET_PATH}/scale"),
                &json!({"spec": {"replicas": 3}}),
            )
        };
        assert!(pods.kubernetes.admits_patch(STATEFULSET_PATH, &replaced) && scales());
        pods.apply_manifest("policy.yaml");
        eventually(GENEROUS_TIMEOUT, "its own manifest is refused", || {
            !pods.kubernetes.admits_patch(STATEFULSET_PATH, &replaced) && !scales()
        });
        edited["spec"]["template"]["spec"]["containers"][0]["image"] = json!("another");
        assert!(pods.kubernetes.admits_patch(STATEFULSET_PATH, &json!({"spec": edited["spec"]})));

        for member in lost {
            pods.provision_volume(member);
        }
        let grow = ["run", "etcd-grow-statefulset", "--cluster", CLUSTER, "--reason", "now"];
        cli_stdout(&quorate, &grow);
        eventually(REPAIR_TIMEOUT, "the set says that it grows", || {
            recovery_phase(&pods) == "ScalingOut"
        });
        await_run(&quorate, &["succeeded"]);
        eventually(GENEROUS_TIMEOUT, "the first pod has the variable, too", || {
            pods.kubernetes.get(STATEFULSET_PATH)["status"]["updatedReplicas"] == 3
        });
        assert_statefulset_restored(&pods, &wanted);
        assert_rebuilt(&pods.etcd, &quorate, 100);
        assert_eq!(gitops_pause_states(&pods.kubernetes), [false; 2]);
        eventually(GENEROUS_TIMEOUT, "the set says that it is whole", || {
            recovery_phase(&pods) == "Completed"
        });
        cli_stdout(&quorate, &[&grow[..], &["--override=cooldown"]].concat());
        assert!(await_run(&quorate, &["failed"]).to_string().contains("is not held by an"));
    });
}

/// Covers requirements B(d), E18, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn doctor_reports_unsafe_stateful_set() {
    let below = LabEtcdBuilder::with_members(1).start();
    let (kubernetes, labels) =
        (LabKubernetes::start_api_server_only(&below), json!({"app": "etcd"}));
    let mounts = json!([{"name": "data", "mountPath": "/data"}]);
    let pod = json!({
        "containers": [{"name": "etcd", "image": "etcd", "volumeMounts": mounts}],
        "volumes": [{"name": "data", "emptyDir": {}}],
    });
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let all = "/apis/apps/v1/namespaces/default/statefulsets";
    kubernetes.create_object(all, &json!({"metadata": {"name": "etcd"}, "spec": spec}));
    let target = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "etcd"});
    let scaler =
        json!({"metadata": {"name": "more"}, "spec": {"scaleTargetRef": target, "maxReplicas": 5}});
    kubernetes
        .create_object("/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers", &scaler);
    let placed = json!({"nodeName": "n1", "containers": [{"name": "etcd", "image": "etcd"}]});
    kubernetes.create_object(
        "/api/v1/namespaces/default/pods",
        &json!({"metadata": {"name": "etcd-0"}, "spec": placed}),
    );
    for (dir, told) in
        [("/data/etcd", "on an emptyDir"), ("/var/etcd", "the container's writable layer")]
    {
        let section = json!({
            "layout": "statefulset", "data_dir": dir,
            "service": {"statefulset": {"namespace": "default", "name": "etcd", "agent_image": "quorate"}},
            "members": [{"name": "etcd-0", "client": "http://etcd-0:2379", "peer": "http://etcd-0:2380"}],
        });
        let setup = QuorateSetup::for_cluster(&below, CLUSTER).unset("/clusters/0/hosts");
        let way = json!({"kubeconfig": kubernetes.kubeconfig()});
        let quorate =
            setup.set("/clusters/0/etcd", section).set("/clusters/0/kubernetes", way).start();
        eventually(GENEROUS_TIMEOUT, told, || {
            let page = quorate.cli(&["doctor", CLUSTER]).stdout;
            [told, "the HorizontalPodAutoscaler", "the kubelet on n1 is unresponsive"]
                .iter()
                .all(|it| page.contains(it))
        });
    }
}
