//! Drains, cordons and taints, and their rollback.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate::{
    domain::{
        base::{id::RunId, time::Time},
        inventory::{Cluster, Kubernetes as Way, sample},
        rules::{
            action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
            expr::Value,
        },
    },
    targets::{
        Deadline, Target,
        cluster::create_target,
        monitoring::notice::{Notice, NoticeSubject},
    },
};
use serde_json::{Value as Json, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, block_on_shared_runtime, eventually,
    },
    steps::REPAIR_TIMEOUT,
};

/// Performs actions on a cluster as one run would, without a quorate server.
pub(crate) struct ActionTestDriver {
    cluster: Arc<dyn Target>,
    run: RunId,
}

impl ActionTestDriver {
    pub(crate) fn for_cluster(kubernetes: &LabKubernetes) -> Self {
        Self::with_management_cluster(kubernetes, None)
    }

    pub(crate) fn with_management_cluster(
        kubernetes: &LabKubernetes,
        from: Option<&LabKubernetes>,
    ) -> Self {
        Self::new(sample::cluster_with_members("c1", Vec::new()), kubernetes, from)
    }

    /// For a test that overloads the API server: a single request may take as long as the action.
    pub(crate) fn for_busy_cluster(kubernetes: &LabKubernetes) -> Self {
        let cluster = sample::cluster_with_members("c1", Vec::new());
        Self::new(Cluster { probe_timeout: GENEROUS_TIMEOUT, ..cluster }, kubernetes, None)
    }

    fn new(mut cluster: Cluster, kubernetes: &LabKubernetes, from: Option<&LabKubernetes>) -> Self {
        quorate_targets::net::crypto::install_provider();
        let way =
            |to: &LabKubernetes| Way::Kubeconfig { file: to.kubeconfig().clone(), context: None };
        (cluster.kubernetes, cluster.management) = (Some(way(kubernetes)), from.map(way));
        Self { cluster: create_target(Arc::new(cluster)), run: RunId(uuid::Uuid::now_v7()) }
    }

    fn build_call(&self, action: &str, args: &[(&str, &str)]) -> Call {
        let args = args.iter().map(|(name, value)| {
            let words = || Value::list(value.split(',').map(Value::str).collect());
            let is_list = matches!(*name, "allow" | "despite");
            let value = if is_list { words() } else { Value::str(*value) };
            ((*name).to_owned(), value)
        });
        let args: BTreeMap<String, Value> = args.collect();
        Call::new(action, args, self.run, Time(1_767_323_045_000))
    }

    fn try_call_within(&self, limit: Duration, call: &Call) -> Result<CallSuccess, Failure> {
        block_on_shared_runtime(async {
            let before = self.cluster.before(call).await?;
            self.cluster.act(call, &before, &Deadline::after(limit)).await
        })
    }

    pub(crate) fn try_action(
        &self,
        action: &str,
        args: &[(&str, &str)],
    ) -> Result<CallSuccess, Failure> {
        self.try_call_within(GENEROUS_TIMEOUT, &self.build_call(action, args))
    }

    /// Performs an action that must succeed, and returns whether it changed anything.
    #[track_caller]
    pub(crate) fn action_changes_state(&self, action: &str, args: &[(&str, &str)]) -> bool {
        self.try_action(action, args).unwrap().changed
    }
}

const PODS_PATH: &str = "/api/v1/namespaces/default/pods";

fn get_node(kubernetes: &LabKubernetes, name: &str) -> Json {
    kubernetes.get(&format!("/api/v1/nodes/{name}"))
}

fn pods_of(kubernetes: &LabKubernetes, node: &str) -> Vec<Json> {
    let list = kubernetes.get(&format!("{PODS_PATH}?fieldSelector=spec.nodeName%3D{node}"));
    list["items"].as_array().cloned().unwrap_or_default()
}

/// Creates a Deployment with two pods on `node`, and waits until they run.
#[track_caller]
pub(crate) fn create_deployment(kubernetes: &LabKubernetes, name: &str, node: &str) {
    let labels = json!({"app": name});
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": template},
    });
    kubernetes.create_object("/apis/apps/v1/namespaces/default/deployments", &deployment);
    eventually(GENEROUS_TIMEOUT, &format!("{name} runs"), || {
        let pods = pods_of(kubernetes, node);
        pods.iter().filter(|pod| pod["status"]["phase"] == "Running").count() == 2
    });
}

/// The pods prefer the drained node, so only the cordon makes the scheduler place them elsewhere.
fn check_evicted_pods_rescheduled(kubernetes: &LabKubernetes) {
    let (ours, _scheduler) =
        (ActionTestDriver::for_cluster(kubernetes), kubernetes.start_scheduler());
    let (sets, labels) = ("/apis/apps/v1/namespaces/default/replicasets", json!({"app": "free"}));
    let there =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n2"]}]});
    let rather = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": there}]});
    let spec =
        json!({"affinity": {"nodeAffinity": rather}, "containers": [{"name": "c", "image": "i"}]});
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
    eventually(GENEROUS_TIMEOUT, "n2 takes pods", || {
        get_node(kubernetes, "n2")["spec"]["taints"].is_null()
    });
    kubernetes.create_object(sets, &json!({"metadata": {"name": "free"}, "spec": spec}));
    let running = |node| {
        pods_of(kubernetes, node).iter().filter(|pod| pod["status"]["phase"] == "Running").count()
    };
    eventually(GENEROUS_TIMEOUT, "its pod runs on n2", || running("n2") == 1);

    let n2 = [("node", "n2")];
    assert!(
        ours.action_changes_state("kubernetes.cordon", &n2)
            && ours.action_changes_state("kubernetes.drain", &n2)
    );
    eventually(GENEROUS_TIMEOUT, "another one runs elsewhere", || {
        running("n1") + running("n3") == 1
    });
    assert_eq!(pods_of(kubernetes, "n2"), Vec::<Json>::new());

    assert!(ours.action_changes_state("kubernetes.uncordon", &n2));
    eventually(GENEROUS_TIMEOUT, "n2 takes pods", || {
        get_node(kubernetes, "n2")["spec"]["taints"].is_null()
    });
    let scale =
        |to: u8| kubernetes.patch(&format!("{sets}/free"), &json!({"spec": {"replicas": to}}));
    scale(2);
    eventually(GENEROUS_TIMEOUT, "the next one runs on n2 again", || running("n2") == 1);
    scale(0);
    eventually(GENEROUS_TIMEOUT, "they are gone", || {
        kubernetes.get(PODS_PATH)["items"] == json!([])
    });
}

/// A run removes only its own cordons and taints, never an operator's.
/// Covers requirements C15, C(l), E26 (tests/README.md).
fn check_only_own_marks_removed(kubernetes: &LabKubernetes) {
    let (ours, others) =
        (ActionTestDriver::for_cluster(kubernetes), ActionTestDriver::for_cluster(kubernetes));
    let n1 = [("node", "n1")];
    let is_cordoned = || get_node(kubernetes, "n1")["spec"]["unschedulable"] == true;
    assert!(ours.action_changes_state("kubernetes.cordon", &n1) && is_cordoned());
    assert!(ours.action_changes_state("kubernetes.cordon", &n1), "once more: it is ours still");
    assert!(!others.action_changes_state("kubernetes.cordon", &n1));
    assert!(!others.action_changes_state("kubernetes.uncordon", &n1) && is_cordoned());
    assert!(ours.action_changes_state("kubernetes.uncordon", &n1) && !is_cordoned());
    kubernetes.patch("/api/v1/nodes/n1", &json!({"spec": {"unschedulable": true}}));
    assert!(!ours.action_changes_state("kubernetes.cordon", &n1));
    assert!(!ours.action_changes_state("kubernetes.uncordon", &n1) && is_cordoned());
    kubernetes.patch("/api/v1/nodes/n1", &json!({"spec": {"unschedulable": null}}));

    let theirs = json!({"key": "team", "value": "a", "effect": "NoSchedule"});
    kubernetes.patch("/api/v1/nodes/n1", &json!({"spec": {"taints": [theirs]}}));
    let taints = || get_node(kubernetes, "n1")["spec"]["taints"].as_array().map_or(0, Vec::len);
    let taint = [n1[0], ("key", "quorate.dev/repair"), ("effect", "NoSchedule")];
    assert!(ours.action_changes_state("kubernetes.taint", &taint) && taints() == 2);
    assert!(!others.action_changes_state("kubernetes.untaint", &taint) && taints() == 2);
    assert!(ours.action_changes_state("kubernetes.untaint", &taint));
    assert_eq!(get_node(kubernetes, "n1")["spec"]["taints"], json!([theirs]));
}

/// Covers requirement E26 (tests/README.md). Concurrent changes to a node all succeed, and none overwrites another.
fn check_concurrent_changes_kept(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    std::thread::scope(|scope| {
        let all = (0..6).map(|nth| {
            let (ours, key) = (&ours, format!("quorate.dev/{nth}"));
            scope.spawn(move || {
                let args = [("node", "n1"), ("key", key.as_str()), ("effect", "PreferNoSchedule")];
                assert!(ours.action_changes_state("kubernetes.taint", &args));
            })
        });
        all.collect::<Vec<_>>().into_iter().for_each(|one| one.join().unwrap());
    });
    let taints = get_node(kubernetes, "n1")["spec"]["taints"].clone();
    assert_eq!(taints.as_array().map(Vec::len), Some(7), "{taints}");
}

/// Covers requirements A22, A23 (tests/README.md).
/// A drain waits for a disruption budget and names it. Evicting an unmanaged pod must be allowed
/// explicitly.
fn check_drain_respects_limits(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    create_deployment(kubernetes, "web", "n2");
    let bare = json!({
        "metadata": {"name": "bare"},
        "spec": {"nodeName": "n2", "containers": [{"name": "c", "image": "i"}]},
    });
    kubernetes.create_object(PODS_PATH, &bare);
    let refused = ours.try_action("kubernetes.drain", &[("node", "n2")]).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::RefusedByGuard);
    assert!(refused.message.contains("default/bare") && refused.did_nothing, "{refused}");
    let is_ending = |pod: &Json| pod["metadata"]["deletionTimestamp"].is_string();
    assert!(!pods_of(kubernetes, "n2").iter().any(is_ending), "nothing was evicted");

    let budget = json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "keep-web"},
        "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}},
    });
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    kubernetes.create_object(budgets, &budget);
    eventually(GENEROUS_TIMEOUT, "the budget counts", || {
        kubernetes.get(&format!("{budgets}/keep-web"))["status"]["currentHealthy"] == 2
    });
    let drain = ours.build_call("kubernetes.drain", &[("node", "n2"), ("allow", "unmanaged")]);
    let held = ours.try_call_within(Duration::from_secs(12), &drain).unwrap_err();
    assert_eq!(held.kind, ErrorKind::RefusedByGuard, "{held}");
    assert!(held.message.contains("keep-web") && !held.message.contains("bare"), "{held}");
    assert!(!held.did_nothing, "the bare one was evicted");
    assert!(ours.try_call_within(Duration::from_secs(12), &drain).unwrap_err().did_nothing);
    check_retry_continues_drain(&ours, &drain);
    kubernetes.delete(&format!("{budgets}/keep-web"));
    let done = ours.try_call_within(GENEROUS_TIMEOUT, &drain).unwrap().output;
    assert_eq!(done.to_json()["stuck"], json!([]));
    assert_eq!(kubernetes.get(&format!("{PODS_PATH}/bare")), Json::Null);
}

/// A retried drain keeps its original start time, and notices an uncordon between the attempts.
fn check_retry_continues_drain(ours: &ActionTestDriver, drain: &Call) {
    let again = |before: &Value| {
        let deadline = Deadline::after(Duration::from_mins(30));
        let act = ours.cluster.act(drain, before, &deadline);
        block_on_shared_runtime(async { tokio::time::timeout(GENEROUS_TIMEOUT, act).await })
            .unwrap()
            .unwrap_err()
            .message
    };
    assert!(ours.action_changes_state("kubernetes.cordon", &[("node", "n2")]));
    let before = block_on_shared_runtime(ours.cluster.before(drain)).unwrap();
    let began = before.get("began_ms").and_then(Value::as_int).unwrap();
    let late = again(&Value::map([("began_ms", Value::Int(began - 30 * 60_000))]));
    assert!(late.contains("2 pods still on n2"), "{late}");
    assert!(ours.action_changes_state("kubernetes.uncordon", &[("node", "n2")]));
    assert!(again(&before).contains("someone uncordoned"));
}

/// Covers requirements A22, E23 (tests/README.md).
/// Pods of a dead kubelet never terminate, so a drain must report them as stuck. The out-of-service taint would release
/// their volumes, so it must be refused without evidence that the node is off.
fn check_dead_kubelet_not_forced(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    let out = [
        ("node", "n3"),
        ("key", "node.kubernetes.io/out-of-service"),
        ("value", "nodeshutdown"),
        ("effect", "NoExecute"),
    ];
    let off = [out.as_slice(), &[("off", "looked at by a person")]].concat();
    let refused = ours.try_action("kubernetes.taint", &off).unwrap_err();
    assert!(refused.message.contains("kubelet is responding"), "{refused}");
    create_deployment(kubernetes, "db", "n3");
    let uids = || {
        let pods = pods_of(kubernetes, "n3").into_iter();
        pods.map(|pod| pod["metadata"]["uid"].to_string()).collect::<Vec<_>>()
    };
    let old = uids();
    kubernetes.set_kubelet_running("n3", false);
    eventually(GENEROUS_TIMEOUT, "n3 is silent", || {
        kubernetes.node_ready_status("n3") == "Unknown"
    });
    let done = ours.try_action("kubernetes.drain", &[("node", "n3")]).unwrap();
    let stuck = done.output.to_json()["stuck"].as_array().map_or(0, Vec::len);
    assert_eq!(stuck, 2, "{:?}", done.output);
    let refused = ours.try_action("kubernetes.taint", &out).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::RefusedByGuard);
    // quorate must refuse the taint while a machine responds at the node's address. A refused connection counts as a
    // response, so the test works with or without a local sshd.
    let stands_at = |addresses: Json| {
        kubernetes.patch("/api/v1/nodes/n3/status", &json!({"status": {"addresses": addresses}}));
    };
    stands_at(json!([{"type": "InternalIP", "address": "127.0.0.1"}]));
    let refused = ours.try_action("kubernetes.taint", &off).unwrap_err();
    assert!(refused.message.contains("responds at the node's address 127.0.0.1"), "{refused}");
    stands_at(Json::Null);
    assert!(ours.action_changes_state("kubernetes.taint", &off));
    eventually(GENEROUS_TIMEOUT, "its pods are gone", || {
        !uids().iter().any(|uid| old.contains(uid))
    });
    assert!(ours.action_changes_state("kubernetes.untaint", &out));
    let shut_down =
        [out[0], ("key", "node.cloudprovider.kubernetes.io/shutdown"), ("effect", "NoSchedule")];
    assert!(
        ActionTestDriver::for_cluster(kubernetes)
            .action_changes_state("kubernetes.taint", &shut_down)
    );
    assert!(
        ours.action_changes_state("kubernetes.taint", &out),
        "its cloud's word needs no person's"
    );
}

/// A restarted kubelet registers a new Node under the old name. Actions aimed at the old UID leave it alone.
/// Covers requirement E23 (tests/README.md).
fn check_recreated_node_untouched(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    let uid =
        || get_node(kubernetes, "n3")["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    let old = uid();
    let delete =
        ours.build_call("kubernetes.delete", &[("node", "n3"), ("what", "node"), ("uid", &old)]);
    let before = block_on_shared_runtime(ours.cluster.before(&delete)).unwrap();
    let probe = || block_on_shared_runtime(ours.cluster.probe(&delete, &before));
    assert!(matches!(probe(), InterruptedCallStatus::NotDone { .. }));
    assert!(ours.try_call_within(GENEROUS_TIMEOUT, &delete).unwrap().changed);
    assert!(matches!(probe(), InterruptedCallStatus::Done(_)));
    kubernetes.create_object("/api/v1/nodes", &json!({"metadata": {"name": "n3"}}));
    assert!(matches!(probe(), InterruptedCallStatus::Done(_)), "it is another one");
    assert_ne!(uid(), old);
    for action in ["kubernetes.cordon", "kubernetes.drain"] {
        let refused = ours.try_action(action, &[("node", "n3"), ("uid", &old)]).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Conflict, "{refused}");
    }
    let deadline = Deadline::after(GENEROUS_TIMEOUT);
    let again = block_on_shared_runtime(ours.cluster.act(&delete, &before, &deadline));
    assert_eq!(again.unwrap_err().kind, ErrorKind::Conflict);
    assert_ne!(uid(), "");
}

/// Covers requirements C14, C(k) (tests/README.md).
fn check_workload_restarted_once(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    let web = "/apis/apps/v1/namespaces/default/deployments/web";
    let generation = || kubernetes.get(web)["metadata"]["generation"].as_i64().unwrap();
    let (was, args) = (generation(), [("kind", "deployment"), ("namespace", "default")]);
    let args = [args[0], args[1], ("name", "web")];
    for _ in 0..2 {
        assert!(ours.action_changes_state("kubernetes.rollout_restart", &args));
    }
    assert_eq!(generation(), was + 1);
    let absent = [args[0], args[1], ("name", "../web")];
    let refused = ours.try_action("kubernetes.rollout_restart", &absent).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Invalid);
}

/// Covers requirement E26 (tests/README.md).
/// Other remediation controllers are paused for the run, each by its own mechanism. If one is already
/// remediating, the action is refused.
fn check_remediation_controllers_paused(kubernetes: &LabKubernetes) {
    let (ours, others) =
        (ActionTestDriver::for_cluster(kubernetes), ActionTestDriver::for_cluster(kubernetes));
    let n1 = [("node", "n1")];
    kubernetes
        .create_object("/api/v1/namespaces", &json!({"metadata": {"name": "medik8s-leases"}}));
    let labels = json!({"app": "kured"});
    let containers = json!([{"name": "kured", "image": "i", "command": ["/usr/bin/kured"]}]);
    let kured = json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "kured"},
        "spec": {"selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}}},
    });
    let sets = "/apis/apps/v1/namespaces/kube-system/daemonsets";
    kubernetes.create_object(sets, &kured);
    let done = ours.try_action("kubernetes.pause_healers", &n1).unwrap().output.to_json();
    assert_eq!(done["paused"], json!(["medik8s", "kured", "cluster-autoscaler"]));
    let lease = "/apis/coordination.k8s.io/v1/namespaces/medik8s-leases/leases/node-n1";
    let holder = || kubernetes.get(lease)["spec"]["holderIdentity"].clone();
    assert_eq!(holder(), json!(format!("quorate/{}", ours.run)));
    let refused = others.try_action("kubernetes.pause_healers", &n1).unwrap_err();
    assert_eq!(refused.kind, ErrorKind::Conflict, "{refused}");
    assert!(refused.message.contains("holds the Lease node-n1"), "{refused}");
    assert!(!others.action_changes_state("kubernetes.resume_healers", &n1) && !holder().is_null());
    assert!(
        ours.action_changes_state("kubernetes.pause_healers", &n1),
        "once more: it is ours still"
    );
    assert!(ours.action_changes_state("kubernetes.resume_healers", &n1) && holder().is_null());
    let left = [get_node(kubernetes, "n1"), kubernetes.get(&format!("{sets}/kured"))];
    for object in left {
        let marks = object["metadata"]["annotations"].as_object().into_iter().flatten();
        let marks: Vec<&String> = marks.map(|(key, _)| key).collect();
        let is_left = |key: &str| key.contains("scale-down") || key.contains("kured");
        assert!(!marks.iter().any(|key| is_left(key)), "{marks:?}");
    }
    // kured is rebooting a node.
    let lock = json!({"nodeID": "n2", "created": "2026-01-02T03:04:05Z", "TTL": 0}).to_string();
    let lock = json!({"metadata": {"annotations": {"weave.works/kured-node-lock": lock}}});
    kubernetes.patch(&format!("{sets}/kured"), &lock);
    let refused = ours.try_action("kubernetes.pause_healers", &n1).unwrap_err();
    assert!(refused.message.contains("n2 holds its lock"), "{refused}");
    assert!(holder().is_null(), "what was paused until then is taken back");
}

/// Repeated notifications increase the count of one Event, even if they are concurrent.
/// Covers requirement B18 (tests/README.md).
fn check_node_events(kubernetes: &LabKubernetes) {
    let ours = ActionTestDriver::for_cluster(kubernetes);
    let notice = Notice {
        about: NoticeSubject::Node("n1".into()),
        reason: "RepairSkipped",
        note: "node-not-ready: grace".into(),
        is_warning: false,
        at: Time(1_767_323_045_000),
    };
    block_on_shared_runtime(futures::future::join_all(
        (0..5).map(|_| ours.cluster.announce(&notice)),
    ));
    let events = kubernetes.get("/apis/events.k8s.io/v1/namespaces/default/events");
    let events = events["items"].as_array().cloned().unwrap_or_default().into_iter();
    let told: Vec<Json> = events.filter(|event| event["reason"] == notice.reason).collect();
    let [told] = &told[..] else { panic!("{told:#?}") };
    assert_eq!((&told["series"]["count"], &told["regarding"]["name"]), (&json!(5), &json!("n1")));
}

/// An Event about the whole cluster is attached to the `kube-system` namespace.
/// Covers requirement B18 (tests/README.md).
fn check_cluster_events(kubernetes: &LabKubernetes) {
    let notice = Notice {
        about: NoticeSubject::Cluster,
        reason: "PossibleDataLoss",
        note: "up to 3 revisions".into(),
        is_warning: true,
        at: Time(1_767_323_045_000),
    };
    block_on_shared_runtime(ActionTestDriver::for_cluster(kubernetes).cluster.announce(&notice));
    let events = kubernetes.get("/apis/events.k8s.io/v1/namespaces/kube-system/events");
    let mut all = events["items"].as_array().into_iter().flatten();
    let told = all.find(|event| event["reason"] == notice.reason);
    let told = told.unwrap_or_else(|| panic!("{events:#}"));
    let of = &told["regarding"];
    assert_eq!(
        json!([told["type"], told["note"], of["kind"], of["name"]]),
        json!(["Warning", notice.note, "Namespace", "kube-system"])
    );
}

#[test]
#[ignore = "tier: full, kubernetes"]
fn node_actions_preserve_foreign_changes() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1", "n2", "n3"]);
    check_evicted_pods_rescheduled(&kubernetes);
    check_only_own_marks_removed(&kubernetes);
    check_concurrent_changes_kept(&kubernetes);
    check_drain_respects_limits(&kubernetes);
    check_dead_kubelet_not_forced(&kubernetes);
    check_recreated_node_untouched(&kubernetes);
    check_workload_restarted_once(&kubernetes);
    check_remediation_controllers_paused(&kubernetes);
    check_node_events(&kubernetes);
    check_cluster_events(&kubernetes);
}

/// The kubelet reports a broken runtime, so an evicted pod never terminates. The drain must report the pod as stuck
/// once it is two minutes past its termination deadline.
/// Covers requirement E24 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn drain_reports_stuck_pods() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    let broken = json!({"conditions": [{"type": "Ready", "status": "False"}]});
    kubernetes
        .create_object("/api/v1/nodes", &json!({"metadata": {"name": "n1"}, "status": broken}));
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": true});
    let spec = json!({"nodeName": "n1", "terminationGracePeriodSeconds": 1, "containers": [{"name": "c", "image": "i"}]});
    kubernetes.create_object(
        PODS_PATH,
        &json!({"metadata": {"name": "web", "ownerReferences": [owner]}, "spec": spec}),
    );
    let ours = ActionTestDriver::for_cluster(&kubernetes);
    let done = ours
        .try_call_within(REPAIR_TIMEOUT, &ours.build_call("kubernetes.drain", &[("node", "n1")]))
        .unwrap();
    assert_eq!(done.output.to_json()["stuck"], json!(["default/web"]));
}
