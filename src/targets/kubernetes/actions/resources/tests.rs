//! Tests the general actions against a fake API server with fixed replies.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
};
use serde_json::{Value as Json, json};
use tokio::net::TcpListener;

use crate::{
    dispatch::{
        catalogue::catalogue,
        deadline::{Deadline, run_effect},
    },
    testing::{mk_call, read_before_state, run_action_with_before},
};
use quorate_domain::{
    inventory::{Cluster, Kubernetes, Member, Service, sample},
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure},
        expr::Value,
        load,
    },
};

const CORE: &str = "/api/v1/namespaces/db";
const APPS: &str = "/apis/apps/v1/namespaces/db";
const JOBS: &str = "/apis/batch/v1/namespaces/db/jobs";

#[derive(Default)]
struct FakeState {
    /// The status and body for `METHOD PATH`. Any other request gets a 404.
    replies: BTreeMap<String, (u16, String)>,
    /// The bodies of the requests that would change something.
    writes: Vec<Json>,
}

type SharedState = Arc<Mutex<FakeState>>;

async fn serve(State(state): State<SharedState>, request: Request) -> (StatusCode, String) {
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let mut state = state.lock().unwrap();
    if !body.is_empty() && !head.uri.to_string().contains("dryRun") {
        state.writes.push(serde_json::from_slice(&body).unwrap());
    }
    let reply = state.replies.get(&format!("{} {}", head.method, head.uri.path()));
    let (code, text) = reply.cloned().unwrap_or_else(|| (404, "not found".to_owned()));
    (StatusCode::from_u16(code).unwrap(), text)
}

/// A cluster with only a Kubernetes API. Another entry manages the `StatefulSet` `db/etcd`.
struct FakeCluster {
    cluster: Cluster,
    state: SharedState,
    _folder: tempfile::TempDir,
}

impl FakeCluster {
    async fn start() -> Self {
        let (state, folder) = (SharedState::default(), tempfile::tempdir().unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, file) = (listener.local_addr().unwrap(), folder.path().join("kubeconfig"));
        let router = Router::new().fallback(serve).with_state(state.clone());
        drop(tokio::spawn(axum::serve(listener, router).into_future()));
        let text = format!(
            "current-context: a\nclusters: [{{name: a, cluster: {{server: 'http://{address}'}}}}]\n\
             contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n"
        );
        std::fs::write(&file, text).unwrap();
        let cluster = Cluster {
            kubernetes: Some(Kubernetes::Kubeconfig { file, context: None }),
            etcd_stateful_sets: Some(Arc::new([("db".to_owned(), "etcd".to_owned())].into())),
            probe_timeout: Duration::from_mins(1),
            ..sample::cluster_with_members("c1", Vec::new())
        };
        let fake = Self { cluster, state, _folder: folder };
        let resources = |names: &[&str]| {
            let all = names
                .iter()
                .map(|name| json!({"name": name, "namespaced": *name != "persistentvolumes"}));
            json!({"resources": all.collect::<Vec<_>>()})
        };
        fake.set("/version", &json!({}));
        fake.set(
            "/api/v1",
            &resources(&[
                "configmaps",
                "persistentvolumeclaims",
                "persistentvolumes",
                "pods",
                "services",
            ]),
        );
        fake.set("/apis/apps", &json!({"preferredVersion": {"version": "v1"}}));
        fake.set("/apis/apps/v1", &resources(&["deployments", "statefulsets"]));
        fake.set(
            "/apis/example.com",
            &json!({"preferredVersion": {"version": "v2"}, "versions": [{"version": "v1"}]}),
        );
        fake.set("/apis/example.com/v2", &resources(&[]));
        fake.set("/apis/example.com/v1", &resources(&["stores"]));
        fake
    }

    fn reply(&self, method: &str, path: &str, code: u16, body: String) {
        self.state.lock().unwrap().replies.insert(format!("{method} {path}"), (code, body));
    }

    fn set(&self, path: &str, object: &Json) {
        self.reply("GET", path, 200, object.to_string());
    }

    /// Adds an object in the namespace `db`, whose name and UID are the last segment of its path.
    fn add(&self, path: &str, mut object: Json) -> Json {
        let name = path.trim_end_matches("/scale").rsplit('/').next().unwrap();
        for (key, value) in [("name", name), ("uid", name), ("namespace", "db")] {
            object["metadata"][key] = json!(value);
        }
        self.set(path, &object);
        object
    }

    fn writes(&self) -> Vec<Json> {
        self.state.lock().unwrap().writes.clone()
    }

    /// Performs a call. An eviction gets less time than its deadline margin, so that it reports its first obstacle.
    async fn run(&self, action: &str, args: &Json) -> Result<CallSuccess, Failure> {
        let call = call_with(action, args);
        let before = read_before_state(&self.cluster, &call).await?;
        let work = run_action_with_before(&self.cluster, &call, &before);
        let limit = Duration::from_millis(if action == "evict" { 7999 } else { 120_000 });
        run_effect(&Deadline::after(limit), work).await
    }

    async fn assert_fails(&self, action: &str, args: &Json, part: &str) -> Failure {
        let failure = self.run(action, args).await.unwrap_err();
        assert!(failure.message.contains(part), "{args}: {failure}");
        failure
    }
}

fn call_with(action: &str, args: &Json) -> Call {
    let args = args.as_object().unwrap().iter();
    let args: Vec<_> =
        args.map(|(name, value)| (name.as_str(), Value::from_json(value).unwrap())).collect();
    mk_call(&format!("kubernetes.{action}"), &args)
}

/// The arguments that name an object in the namespace `db`, with `more` added.
fn named(kind: &str, name: &str, mut more: Json) -> Json {
    for (key, value) in [("kind", kind), ("name", name), ("namespace", "db")] {
        more[key] = json!(value);
    }
    more
}

fn label_patch() -> Json {
    json!({"patch": {"metadata": {"labels": {"a": "b"}}}})
}

#[test]
fn check_reports_refused_kinds() {
    for (step, part) in [
        ("get: {kind: secret, name: a}", "Secrets cannot be read"),
        ("patch: {kind: secret, name: a, patch: {}}", "Secrets cannot be read"),
        ("get: {kind: Deployment, name: a}", "not a known kind"),
        ("get: {kind: PersistentVolumeClaim, name: a}", "mean \"persistentvolumeclaim\"?"),
        ("get: {kind: pvc, name: a}", "mean \"persistentvolumeclaim\"?"),
        ("get: {kind: secrets., name: a}", "not a known kind"),
        ("get: {kind: '${cluster.name}', name: a}", "`kind` must be a literal"),
        ("patch: {kind: node, name: a, patch: {}}", "Nodes and Machines"),
        ("patch: {kind: machines.cluster.x-k8s.io, name: a, patch: {}}", "Nodes and Machines"),
        (
            "scale: {kind: kubeadmcontrolplanes.controlplane.cluster.x-k8s.io, name: a, replicas: 1}",
            "Nodes and Machines",
        ),
        ("scale: {kind: pod, name: a, replicas: 1}", "pod cannot be scaled"),
        (
            "patch: {kind: pod, name: a, patch: '{\"a\": \"${cluster.name}\"}'}",
            "a map was expected",
        ),
        (
            "run_job: {namespace: a, image: '${cluster.name}', changes: data}",
            "`image` must be a literal",
        ),
        ("run_job: {namespace: a, image: b}", "needs `changes`"),
    ] {
        let text = format!(
            "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: p, description: For tests.}}\n\
             spec:\n  steps:\n    - name: a\n      kubernetes.{step}\n"
        );
        let (_, found) = load(&[("p.yaml".to_owned(), text)], &catalogue());
        assert!(found.iter().any(|one| one.message.contains(part)), "{step}: {found:#?}");
    }
}

#[tokio::test]
async fn get_returns_bounded_object() {
    let fake = FakeCluster::start().await;
    let store = json!({"metadata": {"managedFields": [1]}, "spec": {"size": 3}});
    fake.add("/apis/example.com/v1/namespaces/db/stores/a", store);
    let done = fake.run("get", &named("stores.example.com", "a", json!({}))).await.unwrap();
    let metadata = json!({"name": "a", "namespace": "db", "uid": "a"});
    assert_eq!(done.output.to_json()["object"], json!({"metadata": metadata, "spec": {"size": 3}}));

    fake.add(&format!("{CORE}/configmaps/big"), json!({"data": {"a": "x".repeat(70_000)}}));
    for (args, part) in [
        (named("configmap", "big", json!({})), "at most 64 KiB"),
        (named("configmap", "absent", json!({})), "404"),
        (named("configmap", "../secrets/a", json!({})), "not a valid name"),
        (named("secret", "a", json!({})), "Secrets cannot be read"),
        (named("things.example.org", "a", json!({})), "has no resource things.example.org"),
        (named("persistentvolume", "a", json!({})), "Remove `namespace`"),
        (json!({"kind": "pod", "name": "a"}), "Add `namespace`"),
    ] {
        fake.assert_fails("get", &args, part).await;
    }
}

#[tokio::test]
async fn objects_of_managed_etcd_are_refused() {
    let fake = FakeCluster::start().await;
    let template = json!({"metadata": {"labels": {"app": "etcd"}}, "spec": {"volumes": [{"configMap": {"name": "flags"}}]}});
    let set = json!({"metadata": {"ownerReferences": [{"uid": "owner"}]}, "spec": {"template": template}});
    fake.add(&format!("{APPS}/statefulsets/etcd"), set);
    fake.add(&format!("{APPS}/statefulsets/etcd/scale"), json!({}));
    fake.add("/apis/example.com/v1/namespaces/db/stores/owner", json!({}));
    fake.add(&format!("{CORE}/services/client"), json!({"spec": {"selector": {"app": "etcd"}}}));
    let claim = json!({"namespace": "db", "name": "data-etcd-1"});
    fake.add("/api/v1/persistentvolumes/disk", json!({"spec": {"claimRef": claim}}));
    for path in [
        "pods/etcd-0",
        "pods/quorate-etcd-0",
        "persistentvolumeclaims/data-etcd-1",
        "configmaps/flags",
    ] {
        fake.add(&format!("{CORE}/{path}"), json!({}));
    }
    for (action, args) in [
        ("scale", named("statefulset", "etcd", json!({"replicas": 1}))),
        ("patch", named("statefulsets.apps", "etcd", label_patch())),
        ("patch", named("stores.example.com", "owner", label_patch())),
        ("patch", named("service", "client", label_patch())),
        ("patch", named("configmap", "flags", label_patch())),
        ("patch", named("persistentvolumeclaim", "data-etcd-1", label_patch())),
        ("patch", json!({"kind": "persistentvolume", "name": "disk", "patch": {}})),
        ("evict", named("pod", "etcd-0", json!({}))),
        ("evict", named("pod", "quorate-etcd-0", json!({}))),
    ] {
        let failure = fake.assert_fails(action, &args, "the etcd StatefulSet db/etcd").await;
        assert_eq!(failure.kind, ErrorKind::RefusedByGuard);
    }
    fake.assert_fails("patch", &named("node", "n1", label_patch()), "Nodes and Machines").await;

    let other = fake.add(&format!("{CORE}/configmaps/other"), json!({}));
    fake.reply("PATCH", &format!("{CORE}/configmaps/other"), 200, other.to_string());
    let args = named("configmap", "other", label_patch());
    assert!(!fake.run("patch", &args).await.unwrap().changed);
    fake.reply("GET", &format!("{APPS}/statefulsets/etcd"), 403, "forbidden".to_owned());
    fake.assert_fails("patch", &args, "403").await;
    assert_eq!(fake.writes(), Vec::<Json>::new());
}

#[tokio::test]
async fn evict_explains_each_refusal() {
    let mut fake = FakeCluster::start().await;
    fake.cluster.etcd.members.push(Member { service: Service::External, ..sample::member("kv-0") });
    let mirror = json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}}});
    let owners = json!([{"kind": "DaemonSet", "name": "d", "controller": true}]);
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-02T03:00:00Z"}});
    let budget = "it would violate the pod's disruption budget";
    fake.reply("POST", &format!("{CORE}/pods/web/eviction"), 429, budget.to_owned());
    for (name, pod, part) in [
        ("kv-1", json!({}), "the etcd StatefulSet db/kv"),
        ("etcd-n1", mirror, "static pod"),
        ("bare", json!({}), "`allow: [unmanaged]`"),
        ("web", json!({"metadata": {"ownerReferences": owners}}), budget),
        ("stuck", ending, "still Terminating"),
    ] {
        fake.add(&format!("{CORE}/pods/{name}"), pod);
        fake.assert_fails("evict", &named("pod", name, json!({})), part).await;
    }
    assert_eq!(fake.writes().len(), 1);

    let (call, before) = (
        call_with("evict", &named("pod", "web", json!({}))),
        Value::map([("uid", Value::str("old"))]),
    );
    run_action_with_before(&fake.cluster, &call, &before).await.unwrap();
    assert_eq!(fake.writes().len(), 1, "a repeated step leaves the replacement alone");
}

#[tokio::test]
async fn repeated_scale_keeps_old_value() {
    let (fake, path) = (FakeCluster::start().await, format!("{APPS}/deployments/web/scale"));
    fake.add(&path, json!({"spec": {}}));
    fake.reply("PATCH", &path, 200, "{}".to_owned());
    let call = call_with("scale", &named("deployment", "web", json!({"replicas": 3})));
    let before = read_before_state(&fake.cluster, &call).await.unwrap();
    assert_eq!(before.to_json()["output"], json!({"previous": 0}));

    fake.add(&path, json!({"spec": {"replicas": 3}}));
    let done = run_action_with_before(&fake.cluster, &call, &before).await.unwrap();
    assert_eq!((done.output.to_json(), done.changed), (json!({"previous": 0}), true));

    fake.set(&path, &json!({"metadata": {"name": "web", "uid": "new"}}));
    let replaced = run_action_with_before(&fake.cluster, &call, &before).await.unwrap_err();
    assert!(replaced.message.contains("was replaced") && replaced.did_nothing, "{replaced}");
    fake.assert_fails(
        "scale",
        &named("deployment", "web", json!({"replicas": -1})),
        "not be negative",
    )
    .await;
    assert_eq!(fake.writes(), Vec::<Json>::new());
}

#[tokio::test]
async fn patch_records_its_reverse() {
    let (fake, path) = (FakeCluster::start().await, format!("{APPS}/deployments/web"));
    let spec = json!({"gone": 1, "list": [1], "same": 1});
    let mut patched = fake.add(&path, json!({"metadata": {"resourceVersion": "7"}, "spec": spec}));
    patched["spec"] = json!({"added": {"a": 1}, "list": [1, 2], "same": 1});
    patched["metadata"]["labels"] = json!({"a": "b"});
    patched["metadata"]["generation"] = json!(2);
    fake.reply("PATCH", &path, 200, patched.to_string());
    let done = fake.run("patch", &named("deployment", "web", label_patch())).await.unwrap();
    let mut previous = done.output.to_json()["previous"].take();

    fake.run("patch", &named("deployment", "web", json!({"restore": previous}))).await.unwrap();
    let reverse = json!({
        "metadata": {"uid": "web", "resourceVersion": "7", "labels": {"a": null}},
        "spec": {"added": null, "gone": 1, "list": [1]},
    });
    assert_eq!(fake.writes()[1..], [reverse]);

    previous["uid"] = json!("earlier");
    let replaced =
        fake.run("patch", &named("deployment", "web", json!({"restore": previous}))).await;
    assert!(!replaced.unwrap().changed && fake.writes().len() == 2);
}

#[tokio::test]
async fn bad_patch_fails_before_change() {
    let (fake, path) = (FakeCluster::start().await, format!("{CORE}/configmaps/a"));
    fake.add(&path, json!({"data": {"a": "x".repeat(40_000)}}));
    for (more, part) in [
        (json!({}), "either `patch` or `restore`"),
        (json!({"restore": {"a": "b"}}), "the output `previous`"),
        (json!({"patch": {"metadata": "a"}}), "must be maps"),
    ] {
        fake.assert_fails("patch", &named("configmap", "a", more), part).await;
    }
    for (code, reply, part) in [
        (200, "{}".to_owned(), "exceed the 32 KiB"),
        (409, "modified".to_owned(), "keeps modifying"),
        (422, "x".repeat(40_000) + "unknown field", "unknown field"),
    ] {
        fake.reply("PATCH", &path, code, reply);
        let failure =
            fake.assert_fails("patch", &named("configmap", "a", label_patch()), part).await;
        assert!(failure.message.len() < 2000);
    }
    assert_eq!(fake.writes(), Vec::<Json>::new());
}

#[tokio::test]
async fn long_log_keeps_its_end() {
    let fake = FakeCluster::start().await;
    fake.reply("GET", &format!("{CORE}/pods/web/log"), 200, "é".repeat(20_000) + "\0last\n");
    let output = fake.run("logs", &named("pod", "web", json!({}))).await.unwrap().output.to_json();
    let log = output["log"].as_str().unwrap();
    assert!(
        log.starts_with("[… log truncated") && log.ends_with("\u{fffd}last") && log.len() < 17_000
    );
    fake.assert_fails("logs", &named("pod", "web", json!({"lines": 0})), "from 1 to 1000").await;
    fake.assert_fails(
        "logs",
        &named("pod", "web", json!({"container": "a&follow=true"})),
        "not a valid name",
    )
    .await;
}

fn job_args() -> Json {
    json!({"namespace": "db", "image": "i", "argv": ["/bin/echo", "$(TOKEN)"], "env": {"A": "$(TOKEN)"}, "changes": "data"})
}

/// A Job with this condition.
fn job_in_state(state: &str) -> Json {
    json!({"status": {"conditions": [{"type": state, "status": "True"}]}})
}

#[tokio::test]
async fn repeated_step_finds_its_job() {
    let fake = FakeCluster::start().await;
    let (call, before) =
        (call_with("run_job", &job_args()), Value::map([("prefix", Value::str("j"))]));
    fake.set(&format!("{JOBS}/j-1"), &job_in_state("Failed"));
    fake.reply("POST", JOBS, 201, "{}".to_owned());
    let deleted = run_action_with_before(&fake.cluster, &call, &before).await.unwrap_err();
    assert!(deleted.message.contains("Job j-2 was deleted"), "{deleted}");
    let container = fake.writes()[0]["spec"]["template"]["spec"]["containers"][0].clone();
    assert_eq!(
        json!([container["command"][1], container["env"][0]["value"]]),
        json!(["$$(TOKEN)", "$$(TOKEN)"])
    );

    fake.set(&format!("{JOBS}/j-2"), &job_in_state("Complete"));
    fake.set(&format!("{CORE}/pods"), &json!({"items": [{"metadata": {"name": "p"}}]}));
    fake.reply("GET", &format!("{CORE}/pods/p/log"), 200, "done\n".to_owned());
    let done = run_action_with_before(&fake.cluster, &call, &before).await.unwrap();
    assert_eq!(
        (done.output.to_json(), fake.writes().len()),
        (json!({"name": "j-2", "log": "done"}), 1)
    );
}

#[tokio::test]
async fn unconfirmed_job_may_be_running() {
    let fake = FakeCluster::start().await;
    for (code, may_run) in [(403, false), (504, true)] {
        fake.reply("POST", JOBS, code, "no".to_owned());
        let failure = fake.assert_fails("run_job", &job_args(), &code.to_string()).await;
        assert_eq!((failure.still_running, failure.did_nothing), (may_run, !may_run));
    }
}

#[tokio::test]
async fn job_refuses_unescaped_commands() {
    let fake = FakeCluster::start().await;
    for (argument, field) in [("container", "args"), ("pod", "initContainers")] {
        let mut args = job_args();
        args[argument][field] = json!([]);
        fake.assert_fails("run_job", &args, &format!("`{argument}` cannot set `{field}`")).await;
    }
}

fn failed_pods(numbers: impl Iterator<Item = usize>) -> Json {
    let pod = |number| {
        let name = format!("p{number}");
        let metadata = json!({"name": name, "uid": name, "namespace": "db"});
        json!({"metadata": metadata, "status": {"phase": "Failed"}})
    };
    json!({"items": numbers.map(pod).collect::<Vec<_>>()})
}

#[tokio::test]
async fn approved_deletion_ignores_later_pods() {
    let fake = FakeCluster::start().await;
    fake.set(&format!("{CORE}/pods"), &failed_pods(0..5003));
    fake.reply("DELETE", &format!("{CORE}/pods/p5001"), 200, "{}".to_owned());
    let args = json!({"namespace": "db", "state": "failed"});
    fake.assert_fails("delete_pods", &args, "more than 5000").await;

    let call =
        Call { approved_uids: Some(vec!["p5001".into()]), ..call_with("delete_pods", &args) };
    let before = read_before_state(&fake.cluster, &call).await.unwrap();
    let done = run_action_with_before(&fake.cluster, &call, &before).await.unwrap();
    assert_eq!(done.output.to_json(), json!({"names": ["p5001"], "count": 1}));
}

#[tokio::test]
async fn repeated_deletion_counts_the_first_attempt() {
    let (fake, path) = (FakeCluster::start().await, format!("{CORE}/pods"));
    fake.set(&path, &failed_pods(0..4));
    let call = call_with("delete_pods", &json!({"namespace": "db", "state": "failed"}));
    let before = read_before_state(&fake.cluster, &call).await.unwrap();

    // p0 is gone, p1 is terminating, and p2 is no longer selected.
    let mut pods = failed_pods(1..4);
    pods["items"][0]["metadata"]["deletionTimestamp"] = json!("2026-01-02T03:00:00Z");
    pods["items"][1]["status"]["phase"] = json!("Running");
    fake.set(&path, &pods);
    fake.reply("DELETE", &format!("{path}/p3"), 200, "{}".to_owned());
    let call = Call { is_repeated: true, ..call };
    let done = run_action_with_before(&fake.cluster, &call, &before).await.unwrap();
    assert_eq!(done.output.to_json(), json!({"names": ["p0", "p1", "p3"], "count": 3}));
}
