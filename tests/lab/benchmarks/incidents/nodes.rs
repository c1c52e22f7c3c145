//! Faults of worker nodes. The control plane is real and has its default timings. kwok simulates the kubelets, and a
//! script the power controllers. A dead machine boots again only if the test says so.

use std::{collections::BTreeMap, fs};

use serde_json::{Value, json};

use super::{Case, Deployment, text_of};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabKubernetes, LabWorkers,
        TestDir, eventually, program_under_test,
    },
    steps::{CLUSTER, write_script},
};

/// Runs the agent of the node `$1` for as long as its machine lives.
const TRANSPORT: &str = r#"dead=${0%/*}/$1.dead
[ ! -e "$dead" ] || { echo "no route to $1" >&2 && exit 255; }
shift
"$@" <&0 &
while kill -0 $! 2>/dev/null; do
    [ ! -e "$dead" ] || kill -9 $!
    /bin/sleep 0.5
done
wait $!"#;

/// A fence agent that keeps each machine's power state in a file.
const FENCE_AGENT: &str = r#"while IFS== read -r key value; do
    case $key in plug) off=${0%/*}/$value.off ;; action) action=$value ;; esac
done
[ ! -e "$off.unreachable" ] || { echo 'Connection timed out' >&2 && exit 1; }
case $action in
off) : >"$off" ;;
on) /bin/rm -f "$off" ;;
*) if [ -e "$off" ]; then echo 'Status: OFF' && exit 2; else echo 'Status: ON'; fi ;;
esac"#;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PowerControl {
    Present,
    Absent,
}

/// Nodes that run the pods of one `StatefulSet`.
pub(super) struct Workload<'k> {
    pub(super) etcd: &'k LabEtcd,
    pub(super) kubernetes: &'k LabKubernetes,
    workers: LabWorkers<'k>,
    dir: TestDir,
}

impl Workload<'_> {
    /// The node of each running pod, by the pod's UID.
    pub(super) fn running_pods(&self) -> BTreeMap<String, String> {
        let list = self.kubernetes.get("/api/v1/namespaces/default/pods");
        let pods = list["items"].as_array().into_iter().flatten();
        let text = |value: &Value| text_of(value).to_owned();
        pods.filter(|pod| pod["status"]["phase"] == "Running")
            .map(|pod| (text(&pod["metadata"]["uid"]), text(&pod["spec"]["nodeName"])))
            .collect()
    }

    /// This many nodes that have pods.
    pub(super) fn victims(&self, count: usize) -> Vec<String> {
        let mut nodes: Vec<String> = self.running_pods().into_values().collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes[..count].to_vec()
    }

    pub(super) fn label_node(&self, node: &str, labels: &Value) {
        let patch = json!({"metadata": {"labels": labels}});
        self.kubernetes.patch(&format!("/api/v1/nodes/{node}"), &patch);
    }

    pub(super) fn kill_machine(&self, node: &str) {
        fs::write(self.dir.join(&format!("{node}.dead")), "").unwrap();
        self.kubernetes.set_kubelet_running(node, false);
    }

    /// Starts the kubelet with a new boot ID. The agent stays unreachable.
    pub(super) fn boot_machine(&self, node: &str) {
        let status = json!({"status": {"nodeInfo": {"bootID": uuid::Uuid::now_v7()}}});
        self.kubernetes.patch(&format!("/api/v1/nodes/{node}/status"), &status);
        self.kubernetes.set_kubelet_running(node, true);
    }

    pub(super) fn set_controller_dead(&self, node: &str, is_dead: bool) {
        let file = self.dir.join(&format!("{node}.off.unreachable"));
        if is_dead { fs::write(file, "") } else { fs::remove_file(file) }.unwrap();
    }

    /// Whether a node has no cordon, no taint and no annotation of quorate's.
    pub(super) fn is_clean(&self, node: &str) -> bool {
        let node = self.kubernetes.get(&format!("/api/v1/nodes/{node}"));
        node["spec"]["unschedulable"] != true
            && node["spec"]["taints"].is_null()
            && !node["metadata"]["annotations"].to_string().contains("quorate")
    }

    /// Deletes pods elsewhere until each of these nodes runs one.
    pub(super) fn reschedule_pods_onto(&self, nodes: &[String]) {
        let count = self.running_pods().len();
        for nth in (0..count).cycle().take(3 * count) {
            let before = self.running_pods();
            if nodes.iter().all(|node| before.values().any(|one| one == node)) {
                return;
            }
            let path = format!("/api/v1/namespaces/default/pods/store-{nth}");
            let own = self.kubernetes.get(&path)["spec"]["nodeName"].take();
            if before.values().filter(|node| own == **node).count() > 1 {
                self.kubernetes.delete(&format!("{path}?gracePeriodSeconds=0"));
                eventually(GENEROUS_TIMEOUT, "the pod runs again", || {
                    self.running_pods().len() == count
                });
            }
        }
        panic!("the scheduler leaves some of {nodes:?} empty");
    }

    /// Kills `count` machines, and measures until all pods run on the others.
    fn measure_move(
        &self,
        case: &Case,
        deployment: &mut Deployment,
        count: usize,
        mut operate: impl FnMut(&Deployment, &[String]),
    ) {
        let (victims, pods) = (self.victims(count), self.running_pods().len());
        let fault = || victims.iter().for_each(|node| self.kill_machine(node));
        case.measure(deployment, fault, |deployment| {
            operate(deployment, &victims);
            self.running_pods().values().filter(|node| !victims.contains(node)).count() == pods
        });
    }
}

/// Runs `body` once quorate has seen `count` ready nodes, which run as many pods.
pub(super) fn with_nodes(
    count: u8,
    power: PowerControl,
    body: impl FnOnce(&Workload<'_>, &mut Deployment),
) {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut kubernetes = LabKubernetes::start_with_default_timings(&etcd);
    let metrics = [kubernetes.start_state_metrics()];
    let _scheduler = kubernetes.start_scheduler();
    let names: Vec<String> = (1..=count).map(|n| format!("n{n}")).collect();
    kubernetes.add_nodes(&names.iter().map(String::as_str).collect::<Vec<_>>());
    let (workers, dir) = (LabWorkers::new(&kubernetes), TestDir::new("nodes"));
    for (n, node) in (101_u8..).zip(&names) {
        // An unused address on the test's own bridge.
        let addresses = json!([{"type": "InternalIP", "address": format!("10.99.0.{n}")}]);
        let status = json!({"status": {"addresses": addresses}});
        kubernetes.patch(&format!("/api/v1/nodes/{node}/status"), &status);
        workers.start_kubelet(node);
        eventually(GENEROUS_TIMEOUT, "the node accepts pods", || {
            kubernetes.get(&format!("/api/v1/nodes/{node}"))["spec"]["taints"].is_null()
        });
    }
    kubernetes.create_object(
        "/apis/apps/v1/namespaces/default/statefulsets",
        &stateful_set("store", count),
    );

    let mut nodes = workers.kubernetes_config_section(&program_under_test())["nodes"].take();
    let transport = write_script(dir.path(), "transport", TRANSPORT);
    let command = nodes["transport"]["command"].as_array_mut().unwrap();
    command.splice(..0, [json!(transport), json!("${node}")]);
    if power == PowerControl::Present {
        // An agent would report the test's own boot ID, and quorate never fences its own machine.
        for node in &names {
            fs::write(dir.join(&format!("{node}.dead")), "").unwrap();
        }
        let program = write_script(dir.path(), "fence_lab", FENCE_AGENT);
        nodes["power"] =
            json!({"fence_agent": {"program": program, "options": {"plug": "${node}"}}});
    }
    let flags = [format!("--kubeconfig={}", kubernetes.kubeconfig().display())];
    let mut deployment =
        Deployment::start(&etcd, &[("kube-state-metrics", &metrics)], &flags, |cluster| {
            cluster["kubernetes"]["nodes"] = nodes;
        });
    let workload = Workload { etcd: &etcd, kubernetes: &kubernetes, workers, dir };
    eventually(GENEROUS_TIMEOUT, "all nodes are ready and all pods run", || {
        let ready = deployment.quorate.metric("quorate_nodes", &[("verdict", "ready")]);
        ready == Some(f64::from(count)) && workload.running_pods().len() == usize::from(count)
    });
    body(&workload, &mut deployment);
}

pub(super) fn stateful_set(name: &str, replicas: u8) -> Value {
    let labels = json!({"app": name});
    // A tenth of a simulated node's CPUs makes the scheduler prefer empty nodes.
    let container = json!({"name": "store", "image": "lab.example/base", "resources": {"requests": {"cpu": "100"}}});
    let pod = json!({"containers": [container]});
    json!({"metadata": {"name": name}, "spec": {
        "replicas": replicas, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }})
}

pub(super) fn kubelet_stopped(case: &Case, _: &HostNamespaces) {
    with_nodes(5, PowerControl::Absent, |workload, deployment| {
        let fault = || {
            workload.workers.stop_kubelet_process("n1");
            workload.kubernetes.set_kubelet_running("n1", false);
        };
        case.measure(deployment, fault, |it| it.has_request("node-restart-kubelet"));
    });
}

pub(super) fn one_fenced(case: &Case, _: &HostNamespaces) {
    with_nodes(5, PowerControl::Present, |workload, deployment| {
        workload.measure_move(case, deployment, 1, |it, _| it.approve("node-fence"));
    });
}

pub(super) fn eight_fenced(case: &Case, _: &HostNamespaces) {
    with_nodes(30, PowerControl::Present, |workload, deployment| {
        workload.measure_move(case, deployment, 8, |it, _| it.approve("node-fence"));
    });
}

/// The operator attests as soon as quorate has confirmed the failure, and tries again while that is refused.
pub(super) fn one_attested(case: &Case, _: &HostNamespaces) {
    with_nodes(5, PowerControl::Absent, |workload, deployment| {
        let mut is_attested = false;
        workload.measure_move(case, deployment, 1, |it, victims| {
            let incidents = it.list("incidents");
            if !is_attested && incidents.iter().any(|one| one["confirmed_at"].is_string()) {
                let attest = ["attest", CLUSTER, &victims[0], "--off", "--reason", "benchmark"];
                is_attested = it.quorate.cli(&attest).code == 0;
            }
        });
    });
}
