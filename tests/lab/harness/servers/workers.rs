//! Simulated worker nodes whose kubelets quorate can restart, cheap enough to run a hundred.
//!
//! Each worker has a real agent, whose only program is `units/systemctl`. One thread reports for all running kubelets, so
//! the control plane needs neither kwok nor a controller manager.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{
        Arc, Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::kubernetes::ADMIN_TOKEN;
use crate::harness::{LabKubernetes, TestDir, repo_path, traffic::http};

const LEASES_PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The lease duration of a healthy node. It outlasts any test, so the node stays healthy without renewals.
const HEALTHY_LEASE_SECONDS: u32 = 86_400;
/// The lease duration of a node whose kubelet was stopped.
const STOPPED_LEASE_SECONDS: u32 = 4;

/// The nodes whose kubelets report while they run, and whether each has posted that it is ready.
type ReportingNodes = BTreeMap<String, bool>;

/// The simulated workers of one control plane. Their kubelets are stopped on drop.
#[derive(Debug)]
pub(crate) struct LabWorkers<'k> {
    kubernetes: &'k LabKubernetes,
    reporting: Arc<Mutex<ReportingNodes>>,
    /// The reporting thread, which ends when the sender is dropped.
    reporter: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
    dir: TestDir,
}

impl<'k> LabWorkers<'k> {
    /// Starts without any nodes.
    pub(crate) fn new(kubernetes: &'k LabKubernetes) -> Self {
        let dir = TestDir::new("workers");
        symlink(repo_path("tests/lab/harness/units/systemctl"), dir.join("systemctl")).unwrap();
        let client = reqwest::Client::builder().danger_accept_invalid_certs(true).no_proxy();
        let reporter = StatusReporter {
            client: client.timeout(Duration::from_secs(5)).build().unwrap(),
            url: kubernetes.url().to_owned(),
            dir: dir.path().to_owned(),
        };
        let reporting = Arc::new(Mutex::new(ReportingNodes::new()));
        let (nodes, (stop, stopped)) = (Arc::clone(&reporting), mpsc::channel());
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                reporter.report(&mut nodes.lock().unwrap());
            }
        });
        Self { kubernetes, reporting, reporter: Some((stop, thread)), dir }
    }

    /// The `kubernetes` section for quorate's configuration. `program` is the quorate binary that serves as the agent.
    pub(crate) fn kubernetes_config_section(&self, program: &str) -> Value {
        let mut command = vec!["/usr/bin/env".to_owned()];
        command.extend(self.environment("${node}").map(|(name, value)| format!("{name}={value}")));
        command.extend([program, "agent"].map(str::to_owned));
        json!({"kubeconfig": self.kubernetes.kubeconfig(), "nodes": {"transport": {"command": command}}})
    }

    /// Creates a Ready node with a lease and a kubelet that reports.
    #[track_caller]
    pub(crate) fn add_node(&self, node: &str) {
        let (metadata, status) = (json!({"name": node}), ready_status("True"));
        let object = json!({"metadata": metadata, "status": status});
        self.kubernetes.create_object("/api/v1/nodes", &object);
        create_healthy_lease(self.kubernetes, node);
        self.start_kubelet(node);
        self.set_reporting(node, true);
    }

    /// Starts a node's kubelet, as an operator would.
    #[track_caller]
    pub(crate) fn start_kubelet(&self, node: &str) {
        assert!(self.systemctl(node, "restart"), "the kubelet of {node} did not start");
    }

    /// Stops a node's kubelet, and marks the node as the node controller would. A new kubelet does not report until
    /// `set_reporting` allows it.
    #[track_caller]
    pub(crate) fn stop_kubelet(&self, node: &str) {
        self.set_reporting(node, false);
        self.stop_kubelet_process(node);
        let lease = json!({"spec": {"leaseDurationSeconds": STOPPED_LEASE_SECONDS}});
        self.kubernetes.patch(&format!("{LEASES_PATH}/{node}"), &lease);
        let status = json!({"status": ready_status("Unknown")});
        self.kubernetes.patch(&format!("/api/v1/nodes/{node}/status"), &status);
    }

    /// Stops a node's kubelet, and leaves its Node and lease as they are.
    #[track_caller]
    pub(crate) fn stop_kubelet_process(&self, node: &str) {
        assert!(self.systemctl(node, "stop"), "the kubelet of {node} did not stop");
    }

    /// Sets whether a node's kubelet, while it runs, marks the node Ready and renews its lease. A node that has reported
    /// stays healthy when this is switched off.
    pub(crate) fn set_reporting(&self, node: &str, reports: bool) {
        let mut nodes = self.reporting.lock().unwrap();
        if reports {
            nodes.entry(node.to_owned()).or_default();
        } else {
            nodes.remove(node);
        }
    }

    /// The process id of a node's kubelet, if it runs.
    pub(crate) fn kubelet_pid(&self, node: &str) -> Option<u32> {
        fs::read_to_string(pid_file(self.dir.path(), node)).ok()?.trim().parse().ok()
    }

    fn environment(&self, node: &str) -> [(&'static str, String); 4] {
        let dir = self.dir.path().display().to_string();
        [
            ("PATH", dir.clone()),
            ("LAB_DIR", dir),
            ("LAB_NODE", node.to_owned()),
            ("LAB_OWNER", process::id().to_string()),
        ]
    }

    fn systemctl(&self, node: &str, subcommand: &str) -> bool {
        let mut command = Command::new(self.dir.join("systemctl"));
        command.args([subcommand, "kubelet.service"]).envs(self.environment(node));
        command.status().is_ok_and(|status| status.success())
    }
}

impl Drop for LabWorkers<'_> {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.reporter.take() {
            drop(stop);
            drop(thread.join());
        }
        for entry in fs::read_dir(self.dir.path()).into_iter().flatten().flatten() {
            if let Some(node) = entry.file_name().to_string_lossy().strip_suffix(".pid") {
                self.systemctl(node, "stop");
            }
        }
    }
}

/// Sends the kubelets' reports over one connection.
struct StatusReporter {
    client: reqwest::Client,
    url: String,
    dir: PathBuf,
}

impl StatusReporter {
    /// Reports once for each running kubelet. Stops at the first failure, because the API server may be down.
    fn report(&self, nodes: &mut ReportingNodes) {
        for (node, is_ready) in nodes {
            if !pid_file(&self.dir, node).exists() {
                continue;
            }
            if !self.patch(&format!("{LEASES_PATH}/{node}"), &json!({"spec": healthy_lease()})) {
                return;
            }
            if !*is_ready {
                let status = json!({"status": ready_status("True")});
                *is_ready = self.patch(&format!("/api/v1/nodes/{node}/status"), &status);
            }
        }
    }

    fn patch(&self, path: &str, change: &Value) -> bool {
        let request = self.client.patch(format!("{}{path}", self.url)).bearer_auth(ADMIN_TOKEN);
        let request = request.header("content-type", "application/merge-patch+json");
        http::send(request.body(change.to_string())).code == 200
    }
}

/// Creates a node lease that needs no renewal.
#[track_caller]
pub(crate) fn create_healthy_lease(kubernetes: &LabKubernetes, node: &str) {
    let lease = json!({"metadata": {"name": node}, "spec": healthy_lease()});
    kubernetes.create_object(LEASES_PATH, &lease);
}

fn healthy_lease() -> Value {
    json!({"leaseDurationSeconds": HEALTHY_LEASE_SECONDS, "renewTime": format!("{:.6}", Timestamp::now())})
}

fn ready_status(status: &str) -> Value {
    json!({"conditions": [{"type": "Ready", "status": status}]})
}

fn pid_file(dir: &Path, node: &str) -> PathBuf {
    dir.join(format!("{node}.pid"))
}
