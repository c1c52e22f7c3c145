//! Several node repairs at once, through a crash of quorate and a loss of quorum.

use serde_json::{Value, json};

use super::{
    controllers::{annotations_of, create_daemon_set},
    nodes::{send_alert, without_tolerances},
    rbac::{approve, await_node_verdict},
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, LabWorkers,
        QUORATE_BINARY, QuorateSetup, eventually, eventually_some,
    },
    steps::{
        auto_mode_setup, await_healthy_at_revision, await_verdict, cluster_view,
        resolve_quorum_alert, runs, send_quorum_alert, shorten_cooldown_and_backoff, step_state_at,
    },
};

/// Enough nodes that five can fail within `max_unhealthy_nodes`.
const NODE_COUNT: usize = 15;
/// How many kubelets are restarted at once.
const CONCURRENCY: usize = 3;
/// The nodes whose kubelets stop. One of them has to queue.
pub(crate) const STOPPED_NODES: [&str; CONCURRENCY + 1] = ["n2", "n3", "n4", "n5"];
/// The node to whose host quorate has no access, so that it can only be drained.
const DRAINED_NODE: &str = "n1";
const KURED_PATH: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kured";

fn node_names() -> impl Iterator<Item = String> {
    (1..=NODE_COUNT).map(|n| format!("n{n}"))
}

/// Creates the nodes and kured's `DaemonSet`.
#[track_caller]
pub(crate) fn start_workers(kubernetes: &LabKubernetes) -> LabWorkers<'_> {
    let workers = LabWorkers::new(kubernetes);
    for node in node_names() {
        workers.add_node(&node);
    }
    // A Windows node cannot run the agent.
    let windows = json!({"metadata": {"labels": {"kubernetes.io/os": "windows"}}});
    kubernetes.patch(&format!("/api/v1/nodes/{DRAINED_NODE}"), &windows);
    assert_eq!(create_daemon_set(kubernetes, "kured"), KURED_PATH);
    workers
}

/// The shipped rules in `auto` mode, with shorter waits. A drain is proposed at once, but only for a node without a host.
pub(crate) fn concurrent_setup(etcd: &LabEtcd, workers: &LabWorkers<'_>) -> QuorateSetup {
    let drain = "playbook: node-drain\n      mode: propose\n      after: ";
    without_tolerances(auto_mode_setup(etcd))
        .set("/clusters/0/kubernetes", workers.kubernetes_config_section(QUORATE_BINARY))
        .set("/watch/every", json!("2s"))
        .edit_rules("responses", |text| {
            shorten_cooldown_and_backoff(text)
                .replace("at_least: 2m", "at_least: 5s")
                .replace("min: 2, max: 20", &format!("min: {CONCURRENCY}, max: 20"))
                .replace(&format!("{drain}15m"), &format!("{drain}1s"))
                .replace("when: '!nodes[", "when: '!has(nodes[subject.node].host) && !nodes[")
        })
}

#[track_caller]
pub(crate) fn await_all_ready(quorate: &LabQuorate) {
    for node in node_names() {
        await_node_verdict(quorate, &node, "ready");
    }
}

fn runs_in_state(quorate: &LabQuorate, playbook: &str, state: &str) -> Vec<Value> {
    let mut all = runs(quorate);
    all.retain(|run| run["playbook"] == playbook && run["state"] == state);
    all
}

/// The nodes whose runs have restarted the kubelet and now wait for it to report.
fn restarting_nodes(quorate: &LabQuorate) -> Vec<String> {
    let running = runs_in_state(quorate, "node-restart-kubelet", "running");
    let restarted = running.iter().filter(|run| step_state_at(run, "kubelet") == "done");
    restarted.map(|run| run["params"]["node"].as_str().unwrap().to_owned()).collect()
}

fn item_count(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

/// Waits until `CONCURRENCY` kubelet restarts overlap and `queued` repairs wait. Returns the nodes of the restarts.
#[track_caller]
fn await_overlapping_restarts(quorate: &LabQuorate, queued: usize) -> Vec<String> {
    eventually_some(GENEROUS_TIMEOUT, &format!("restarts overlap, with {queued} queued"), || {
        let nodes = restarting_nodes(quorate);
        assert!(nodes.len() <= CONCURRENCY, "the limit is exceeded: {nodes:?}");
        (nodes.len() == CONCURRENCY && item_count(&cluster_view(quorate)["queue"]) == queued)
            .then_some(nodes)
    })
}

/// Stops the kubelets of `STOPPED_NODES`, and returns the nodes whose repairs start. These runs stay open, because the
/// new kubelets do not report until the test lets them.
#[track_caller]
pub(crate) fn start_held_repairs(quorate: &LabQuorate, workers: &LabWorkers<'_>) -> Vec<String> {
    for node in STOPPED_NODES {
        workers.stop_kubelet(node);
        send_alert(quorate, node);
    }
    await_overlapping_restarts(quorate, 1)
}

#[track_caller]
pub(crate) fn await_succeeded(quorate: &LabQuorate, playbook: &str, count: usize) {
    eventually(GENEROUS_TIMEOUT, &format!("{count} of {playbook} have succeeded"), || {
        runs_in_state(quorate, playbook, "succeeded").len() == count
    });
}

/// Waits for a drain that requests approval, other than the run `except`.
#[track_caller]
fn await_drain_request(quorate: &LabQuorate, except: &Value) -> Value {
    eventually_some(GENEROUS_TIMEOUT, "a drain requests approval", || {
        let requests = runs_in_state(quorate, "node-drain", "awaiting_approval");
        requests.into_iter().find(|run| run["id"] != except["id"])
    })
}

/// Whether kured's lock is held. `None` if its `DaemonSet` cannot be read.
fn is_kured_locked(kubernetes: &LabKubernetes) -> Option<bool> {
    let kured = kubernetes.get(KURED_PATH);
    Some(kured.get("metadata")?["annotations"]["weave.works/kured-node-lock"].is_string())
}

/// The cordons, pauses, locks, runs, queue entries and disrupted nodes that remain.
fn leftovers(quorate: &LabQuorate, kubernetes: &LabKubernetes) -> Vec<String> {
    let nodes = kubernetes.get("/api/v1/nodes");
    let Some(nodes) = nodes["items"].as_array() else {
        return vec!["the nodes cannot be read".to_owned()];
    };
    let marked = nodes.iter().filter(|node| {
        node["spec"]["unschedulable"] == true || !node["metadata"]["annotations"].is_null()
    });
    let mut left: Vec<String> = marked.map(Value::to_string).collect();
    let kured = annotations_of(kubernetes, KURED_PATH).to_string();
    if is_kured_locked(kubernetes) != Some(false) || kured.contains("quorate") {
        left.push(kured);
    }
    let view = cluster_view(quorate);
    let lists = [&view["runs"], &view["queue"], &view["disruption"]["nodes"]];
    left.extend(lists.into_iter().filter(|list| item_count(list) > 0).map(Value::to_string));
    left
}

/// Waits until every node is ready and nothing of the repairs remains.
#[track_caller]
pub(crate) fn await_nothing_left(quorate: &LabQuorate, kubernetes: &LabKubernetes) {
    await_all_ready(quorate);
    let mut last = Vec::new();
    eventually(GENEROUS_TIMEOUT, "nothing is left behind", || {
        let left = leftovers(quorate, kubernetes);
        if left != last {
            eprintln!("left so far: {left:#?}");
            last = left;
        }
        last.is_empty()
    });
}

/// Covers requirements C14, C(d), E21, E22, E24, E26 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn repairs_survive_crash_and_quorum_loss() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);
    let workers = start_workers(&kubernetes);
    let mut quorate = concurrent_setup(&etcd, &workers).start();
    await_all_ready(&quorate);
    await_healthy_at_revision(&quorate, revision);

    // Three kubelets are restarted at once, a fourth is queued, and a drain waits for approval.
    workers.stop_kubelet(DRAINED_NODE);
    send_alert(&quorate, DRAINED_NODE);
    let request = await_drain_request(&quorate, &Value::Null);
    let first = start_held_repairs(&quorate, &workers);
    assert_eq!(item_count(&cluster_view(&quorate)["runs"]), CONCURRENCY + 1);
    assert_eq!(is_kured_locked(&kubernetes), Some(true));
    let kubelets = || first.iter().map(|node| workers.kubelet_pid(node)).collect::<Vec<_>>();
    let restarted = kubelets();

    // The runs resume after a crash. One of them ends, which admits the queued repair and leaves kured locked.
    quorate.kill9();
    quorate.start();
    assert_eq!(await_overlapping_restarts(&quorate, 1), first);
    workers.set_reporting(&first[0], true);
    await_succeeded(&quorate, "node-restart-kubelet", 1);
    assert_eq!(is_kured_locked(&kubernetes), Some(true), "two runs still need the lock");
    await_overlapping_restarts(&quorate, 0);
    assert_eq!(kubelets(), restarted, "a restart was repeated");
    assert_eq!(await_drain_request(&quorate, &Value::Null)["id"], request["id"]);

    // The quorum repair pre-empts all four runs, while they cannot reach the API server to release their pauses.
    etcd.kill9("m2");
    etcd.kill9("m3");
    send_quorum_alert(&quorate);
    await_succeeded(&quorate, "etcd-start-members", 1);
    for node in STOPPED_NODES {
        workers.set_reporting(node, true);
    }
    await_verdict(&quorate, "healthy");
    resolve_quorum_alert(&quorate);

    // The drain is proposed again. Its cordon is meant to stay until the operator returns the node to service.
    approve(&quorate, &await_drain_request(&quorate, &request));
    await_succeeded(&quorate, "node-drain", 1);
    assert_eq!(cluster_view(&quorate)["disruption"]["nodes"], json!([DRAINED_NODE]));
    workers.start_kubelet(DRAINED_NODE);
    workers.set_reporting(DRAINED_NODE, true);
    await_node_verdict(&quorate, DRAINED_NODE, "ready");
    let owner = json!({"annotations": {"quorate.dev/cordoned-by": null}});
    let uncordon = json!({"metadata": owner, "spec": {"unschedulable": null}});
    kubernetes.patch(&format!("/api/v1/nodes/{DRAINED_NODE}"), &uncordon);

    await_nothing_left(&quorate, &kubernetes);
    assert_eq!(etcd.count_keys("m3", "k"), Some(50));
}
