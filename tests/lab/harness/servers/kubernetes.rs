//! A real Kubernetes control plane on a test etcd. kwok simulates the kubelets, and a test stops one by removing
//! `KUBELET_ALIVE_LABEL` from its node.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::harness::{
    GENEROUS_TIMEOUT, LabEtcd, LabTools, QUORATE_BINARY, TestDir, daemon::Daemon, eventually,
    free_port, free_ports, repo_path, traffic::http::LabHttpResponse,
};

pub(super) const ADMIN_TOKEN: &str = "admin-of-the-lab";
/// The label that a node needs for kwok to simulate its kubelet.
const KUBELET_ALIVE_LABEL: &str = "alive";
/// The duration of a node's lease, in seconds. It is renewed four times per duration.
pub(super) const NODE_LEASE_SECONDS: u8 = 8;
/// The label that stops kwok from marking a node Ready, to simulate a broken network.
const NETWORK_BROKEN_LABEL: &str = "broken";
/// The service account that `deploy/kubernetes/patient` creates for quorate, and its static token in these tests.
const QUORATE_SERVICE_ACCOUNT: (&str, &str) =
    ("system:serviceaccount:quorate:quorate", "token-of-quorate");

/// A control plane with simulated nodes. Its processes are killed on drop.
#[derive(Debug)]
pub(crate) struct LabKubernetes {
    url: String,
    kubeconfig: PathBuf,
    daemons: Vec<Daemon>,
    dir: TestDir,
}

impl LabKubernetes {
    /// Starts a control plane backed by `etcd`, adds these nodes, and waits until they are ready.
    #[track_caller]
    pub(crate) fn start_with_nodes(etcd: &LabEtcd, nodes: &[&str]) -> Self {
        Self::start_with_controllers(etcd, nodes, "")
    }

    /// Like [`Self::start_with_nodes`], with more controllers, each preceded by a comma.
    #[track_caller]
    pub(crate) fn start_with_controllers(etcd: &LabEtcd, nodes: &[&str], more: &str) -> Self {
        let mut kubernetes = Self::start_api_server_only(etcd);
        kubernetes.start_controllers(more);
        kubernetes.start_kubelets(NODE_LEASE_SECONDS);
        kubernetes.add_nodes(nodes);
        kubernetes
    }

    /// Starts a control plane without nodes, whose leases and node controller have the default timings of Kubernetes.
    #[track_caller]
    pub(crate) fn start_with_default_timings(etcd: &LabEtcd) -> Self {
        let mut kubernetes = Self::start_api_server_only(etcd);
        kubernetes.start_controllers_with_flags("", "");
        kubernetes.start_kubelets(40);
        kubernetes
    }

    /// Starts a control plane without nodes that, like GKE, admits a pod of a critical priority class only under a
    /// quota.
    #[track_caller]
    pub(crate) fn with_gke_admission(etcd: &LabEtcd) -> Self {
        let file = repo_path("tests/fixtures/kubernetes/gke-admission.yaml");
        let flag = format!("--admission-control-config-file={}", file.display());
        let mut kubernetes = Self::start_with_flags(etcd, &flag);
        kubernetes.start_controllers(",resourcequota");
        kubernetes
    }

    /// Starts only an API server, without controllers or kubelets.
    #[track_caller]
    pub(crate) fn start_api_server_only(etcd: &LabEtcd) -> Self {
        Self::start_with_flags(etcd, "")
    }

    #[track_caller]
    fn start_with_flags(etcd: &LabEtcd, flags: &str) -> Self {
        let (dir, port) = (TestDir::new("kubernetes"), free_port());
        let url = format!("https://127.0.0.1:{port}");
        write_control_plane_files(&dir, &url);
        let mut kubernetes =
            Self { url, kubeconfig: dir.join("kubeconfig"), daemons: Vec::new(), dir };
        let members: Vec<&str> = etcd.members().iter().map(|one| one.client.as_str()).collect();
        let args = format!(
            "--etcd-servers={} --secure-port={port} --bind-address=127.0.0.1 \
             --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=certs \
             --service-account-issuer=https://lab --service-account-signing-key-file=sa.key \
             --service-account-key-file=sa.pub --token-auth-file=tokens --authorization-mode=Node,RBAC \
             --service-cluster-ip-range=10.96.0.0/16 --disable-admission-plugins=ServiceAccount \
             --allow-privileged --audit-policy-file=audit.yaml --audit-log-path=audit {flags}",
            members.join(",")
        );
        kubernetes.start_component(&LabTools::kubernetes_bin_dir().join("kube-apiserver"), &args);
        kubernetes.await_api();
        kubernetes
    }

    /// A client for an API server that was started elsewhere.
    pub(in crate::harness) fn connect_to(url: &str, kubeconfig: &Path) -> Self {
        let (url, kubeconfig) = (url.to_owned(), kubeconfig.to_owned());
        let dir = TestDir::new("kubernetes");
        Self { url, kubeconfig, daemons: Vec::new(), dir }
    }

    fn start_component(&mut self, program: &Path, args: &str) {
        self.daemons.push(self.spawn_daemon(program, args));
    }

    fn spawn_daemon(&self, program: &Path, args: &str) -> Daemon {
        let name = program.file_name().unwrap().to_str().unwrap();
        let words = program.to_str().into_iter().chain(args.split_whitespace()).map(str::to_owned);
        let mut daemon = Daemon::new(words.collect(), self.dir.path(), &self.dir.join(name));
        daemon.set_env("PATH", self.dir.path().to_str().unwrap());
        daemon.start();
        daemon
    }

    /// Starts kube-scheduler, which runs until the result is dropped.
    pub(crate) fn start_scheduler(&self) -> Daemon {
        let kubeconfig = self.kubeconfig.display();
        // The scheduler can miss that a claim was bound, and by default retries the pod only after five minutes.
        let args = format!(
            "--kubeconfig={kubeconfig} --leader-elect=false --secure-port=0 --pod-max-in-unschedulable-pods-duration=5s"
        );
        self.spawn_daemon(&LabTools::kubernetes_bin_dir().join("kube-scheduler"), &args)
    }

    /// Starts the controllers that most tests need, plus those in `more`, each preceded by a comma. Nodes count as lost
    /// after 10 s instead of the default 50 s.
    pub(super) fn start_controllers(&mut self, more: &str) {
        let timings = "--node-monitor-period=1s --node-monitor-grace-period=10s";
        self.start_controllers_with_flags(more, timings);
    }

    pub(super) fn start_controllers_with_flags(&mut self, more: &str, flags: &str) {
        let keys = "--service-account-private-key-file=sa.key --root-ca-file=certs/apiserver.crt";
        let args = format!(
            "--kubeconfig={} --leader-elect=false --secure-port=0 {} {flags} \
             --controllers=nodelifecycle,taint-eviction-controller,podgc,\
             daemonset,deployment,replicaset,statefulset,disruption,serviceaccount-token{more} \
             --pvclaimbinder-sync-period=1s",
            self.kubeconfig.display(),
            if self.dir.join("sa.key").exists() { keys } else { "" }
        );
        self.start_component(
            &LabTools::kubernetes_bin_dir().join("kube-controller-manager"),
            &args,
        );
    }

    /// Starts kwok to simulate the kubelets. An exec in a pod runs a program from this control plane's directory on the
    /// local machine.
    fn start_kubelets(&mut self, lease_seconds: u8) {
        let exec = json!({
            "apiVersion": "kwok.x-k8s.io/v1alpha1", "kind": "ClusterExec",
            "metadata": {"name": "here"}, "spec": {"execs": [{"local": {}}]},
        });
        let config = format!("{}\n---\n{}", kwok_stages(), serde_yaml::to_string(&exec).unwrap());
        fs::write(self.dir.join("kwok.yaml"), config).unwrap();
        let args = format!(
            "--kubeconfig=kubeconfig --manage-nodes-with-label-selector={KUBELET_ALIVE_LABEL}=true --config=kwok.yaml \
             --node-lease-duration-seconds={lease_seconds} --node-port={port} --server-address=127.0.0.1:{port} \
             --tls-cert-file=certs/apiserver.crt --tls-private-key-file=certs/apiserver.key",
            port = free_port()
        );
        self.start_component(&LabTools::kwok(), &args);
    }

    /// Registers this cluster with Cluster API as `lab`, and starts the `MachineHealthCheck` controller. It runs until
    /// the result is dropped.
    #[track_caller]
    pub(crate) fn start_health_checks(&self) -> Daemon {
        let built = Command::new(repo_path("tests/versions/health-check")).output().unwrap();
        assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
        let built = PathBuf::from(String::from_utf8(built.stdout).unwrap().trim());
        self.install_remediation_crds();
        for plural in ["clusters", "machinepools"] {
            let file = fs::read(built.join(format!("cluster.x-k8s.io_{plural}.yaml"))).unwrap();
            self.install_crd(&serde_yaml::from_slice(&file).unwrap());
        }
        let (version, metadata) = ("cluster.x-k8s.io/v1beta2", json!({"name": "lab"}));
        let clusters = format!("/apis/{version}/namespaces/default/clusters");
        let cluster = json!({"apiVersion": version, "kind": "Cluster", "metadata": metadata, "spec": {"paused": false}});
        self.create_object(&clusters, &cluster);
        let conditions = ["ControlPlaneInitialized", "InfrastructureReady"].map(|name| {
            json!({"type": name, "status": "True", "reason": "Lab", "message": "", "lastTransitionTime": "2026-01-02T03:04:05Z"})
        });
        let begun = json!({"infrastructureProvisioned": true, "controlPlaneInitialized": true});
        let status = json!({"status": {"initialization": begun, "conditions": conditions}});
        self.patch(&format!("{clusters}/lab/status"), &status);
        let metadata =
            json!({"name": "lab-kubeconfig", "labels": {"cluster.x-k8s.io/cluster-name": "lab"}});
        let way = json!({"value": fs::read_to_string(&self.kubeconfig).unwrap()});
        self.create_object(
            "/api/v1/namespaces/default/secrets",
            &json!({"metadata": metadata, "stringData": way}),
        );
        self.spawn_daemon(
            &built.join("health-check"),
            &format!("--kubeconfig={}", self.kubeconfig.display()),
        )
    }

    /// Starts kube-state-metrics and returns its URL.
    pub(crate) fn start_state_metrics(&mut self) -> String {
        let port = free_ports(2);
        let args = format!(
            "--kubeconfig={} --resources=nodes --host=127.0.0.1 --port={port} --telemetry-host=127.0.0.1 \
             --telemetry-port={}",
            self.kubeconfig.display(),
            port + 1
        );
        self.start_component(&LabTools::kwok().with_file_name("kube-state-metrics"), &args);
        format!("http://127.0.0.1:{port}")
    }

    /// Makes nodes, each with the provider id `lab://NAME`, and waits until they are ready.
    #[track_caller]
    pub(crate) fn add_nodes(&self, nodes: &[&str]) {
        for node in nodes {
            let labels = json!({KUBELET_ALIVE_LABEL: "true", "topology.kubernetes.io/zone": "a"});
            let spec = json!({"providerID": format!("lab://{node}")});
            self.create_object(
                "/api/v1/nodes",
                &json!({"metadata": {"name": node, "labels": labels}, "spec": spec}),
            );
        }
        eventually(GENEROUS_TIMEOUT, "its nodes are ready", || {
            nodes.iter().all(|node| self.node_ready_status(node) == "True")
        });
    }

    /// The process of its API server.
    pub(crate) fn api_server(&mut self) -> &mut Daemon {
        &mut self.daemons[0]
    }

    /// Sends a signal to its API server.
    pub(crate) fn signal_api_server(&self, signal: Signal) {
        let pid = Pid::from_raw(self.daemons[0].pid().unwrap().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// The process of its controller-manager.
    pub(crate) fn controller_manager(&mut self) -> &mut Daemon {
        &mut self.daemons[1]
    }

    /// Waits until the API server is ready.
    #[track_caller]
    pub(crate) fn await_api(&self) {
        let ready = || self.admin_request(&reqwest::Method::GET, "/readyz", None).code == 200;
        eventually(GENEROUS_TIMEOUT, "the API server is ready", ready);
    }

    /// The API server's base URL.
    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// The control plane's working directory.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Writes a kubeconfig for quorate's account, and returns its path. `set_account_role` sets the account's role.
    pub(crate) fn write_account_kubeconfig(&self) -> PathBuf {
        let (admin, own) = (
            fs::read_to_string(&self.kubeconfig).unwrap(),
            self.kubeconfig.with_file_name("account"),
        );
        fs::write(&own, admin.replace(ADMIN_TOKEN, QUORATE_SERVICE_ACCOUNT.1)).unwrap();
        own
    }

    /// The role that `quorate rbac` prints for these shipped playbooks.
    #[track_caller]
    pub(crate) fn role_for(playbooks: &[&str]) -> Value {
        let files = playbooks.iter().map(|name| repo_path(&format!("rules/playbooks/{name}.yaml")));
        Self::role_for_files(files)
    }

    /// The role that `quorate rbac` prints for these rule files.
    #[track_caller]
    pub(crate) fn role_for_files(files: impl IntoIterator<Item = PathBuf>) -> Value {
        let printed = Command::new(QUORATE_BINARY).arg("rbac").args(files).output().unwrap();
        assert!(printed.status.success(), "{printed:?}");
        serde_yaml::from_slice(&printed.stdout).unwrap()
    }

    /// Gives quorate's account this role, in place of the one that it had.
    #[track_caller]
    pub(crate) fn set_account_role(&self, role: &Value) {
        let rbac = "/apis/rbac.authorization.k8s.io/v1";
        if !self.get(&format!("{rbac}/clusterroles/quorate")).is_null() {
            return self.patch(&format!("{rbac}/clusterroles/quorate"), role);
        }
        self.create_object(&format!("{rbac}/clusterroles"), role);
        let binding = json!({
            "metadata": {"name": "quorate"}, "roleRef": {"kind": "ClusterRole", "name": "quorate"},
            "subjects": [{"kind": "User", "name": QUORATE_SERVICE_ACCOUNT.0}],
        });
        self.create_object(&format!("{rbac}/clusterrolebindings"), &binding);
    }

    /// The paths of all objects and lists that quorate's account has asked for so far.
    pub(crate) fn requested_paths(&self) -> Vec<String> {
        self.timed_requested_paths().into_iter().map(|(path, _)| path).collect()
    }

    /// Like `requested_paths`, with the time at which each request was received.
    pub(crate) fn timed_requested_paths(&self) -> Vec<(String, jiff::Timestamp)> {
        let log = fs::read_to_string(self.dir.join("audit")).unwrap_or_default();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let told =
            events.map(|event| json!([event["requestURI"], event["requestReceivedTimestamp"]]));
        told.map(|pair| serde_json::from_value(pair).unwrap()).collect()
    }

    /// Installs the CRDs of Cluster API, Argo CD and Flux.
    #[track_caller]
    pub(crate) fn install_remediation_crds(&self) {
        let files = fs::read_dir(LabTools::crds_dir()).unwrap().map(|file| file.unwrap().path());
        let crds = files.map(|file| serde_yaml::from_slice(&fs::read(file).unwrap()).unwrap());
        for crd in crds.chain([helm_release_crd()]) {
            self.install_crd(&crd);
        }
    }

    /// Installs the `NodeHealthCheck` CRD of medik8s, which runs inside the cluster that it repairs.
    #[track_caller]
    pub(crate) fn install_medik8s_crd(&self) {
        self.install_crd(&node_health_check_crd());
    }

    /// Installs the `Plan` CRD of the system upgrade controller.
    #[track_caller]
    pub(crate) fn install_upgrade_plan_crd(&self) {
        let applying = json!({"applying": {"type": "array", "items": {"type": "string"}}});
        self.install_crd(&namespaced_crd("upgrade.cattle.io/v1", "Plan", "status", &applying));
    }

    /// Installs a CRD and waits until it is served.
    #[track_caller]
    pub(super) fn install_crd(&self, crd: &Value) {
        self.create_object("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd);
        let spec = &crd["spec"];
        let stored = spec["versions"].as_array().unwrap().iter().find(|one| one["storage"] == true);
        let parts = [&spec["group"], &stored.unwrap()["name"], &spec["names"]["plural"]];
        let all = format!("/apis/{}", parts.map(|part| part.as_str().unwrap()).join("/"));
        eventually(GENEROUS_TIMEOUT, &format!("{all} is served"), || {
            !self.get(&all).is_null()
                && !self.get(&format!("/apis/{}", parts[0].as_str().unwrap())).is_null()
        });
    }

    /// Makes a node's kubelet report that its network is not ready, or lets it recover.
    #[track_caller]
    pub(crate) fn set_network_ready(&self, node: &str, works: bool) {
        let path = format!("/api/v1/nodes/{node}");
        self.patch(
            &path,
            &json!({"metadata": {"labels": {NETWORK_BROKEN_LABEL: (!works).then_some("true")}}}),
        );
        if !works {
            let ready = json!({
                "type": "Ready", "status": "False", "reason": "KubeletNotReady",
                "message": "container runtime network not ready",
            });
            self.patch(&format!("{path}/status"), &json!({"status": {"conditions": [ready]}}));
        }
    }

    /// Installs a namespaced kind whose `spec` has no fields.
    #[track_caller]
    pub(crate) fn install_empty_crd(&self, version: &str, kind: &str) {
        self.install_crd_with_spec(version, kind, &json!({}));
    }

    /// Installs a namespaced CRD whose `spec` has these fields, each with its schema.
    pub(crate) fn install_crd_with_spec(&self, version: &str, kind: &str, fields: &Value) {
        self.install_crd(&namespaced_crd(version, kind, "spec", fields));
    }

    /// The path of the administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> &PathBuf {
        &self.kubeconfig
    }

    /// Stops or resumes a node's simulated kubelet.
    #[track_caller]
    pub(crate) fn set_kubelet_running(&self, node: &str, runs: bool) {
        let label = if runs { json!("true") } else { Value::Null };
        self.patch(
            &format!("/api/v1/nodes/{node}"),
            &json!({"metadata": {"labels": {KUBELET_ALIVE_LABEL: label}}}),
        );
    }

    /// Fetches an object. Returns null if it does not exist or the request fails.
    pub(crate) fn get(&self, path: &str) -> Value {
        let answer = self.admin_request(&reqwest::Method::GET, path, None);
        let object = serde_json::from_str(&answer.text).unwrap_or_default();
        if answer.code == 200 { object } else { Value::Null }
    }

    /// Applies a merge patch as the administrator.
    #[track_caller]
    pub(crate) fn patch(&self, at: &str, patch: &Value) {
        let answer = self.admin_request(&reqwest::Method::PATCH, at, Some(patch));
        assert_eq!(answer.code, 200, "{}", answer.text);
    }

    /// Creates an object.
    #[track_caller]
    pub(crate) fn create_object(&self, path: &str, object: &Value) {
        let answer = self.admin_request(&reqwest::Method::POST, path, Some(object));
        assert_eq!(answer.code, 201, "{}", answer.text);
    }

    /// A curl command for a path, under quorate's account.
    pub(crate) fn curl_as_quorate(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--insecure",
            "--noproxy",
            "*",
            "--oauth2-bearer",
            QUORATE_SERVICE_ACCOUNT.1,
        ]);
        curl.arg(format!("{}{path}", self.url));
        curl
    }

    /// Posts a request, such as a `TokenRequest`, and returns the response.
    pub(crate) fn post_for_response(&self, path: &str, request: &Value) -> Value {
        self.admin_request(&reqwest::Method::POST, path, Some(request)).json()
    }

    /// Tries to create an object, and returns the HTTP status code.
    pub(crate) fn try_create_object(&self, path: &str, object: &Value) -> u16 {
        self.admin_request(&reqwest::Method::POST, path, Some(object)).code
    }

    /// Whether a dry run of a label change on this object is admitted.
    pub(crate) fn admits_label_change(&self, path: &str) -> bool {
        self.admits_patch(path, &json!({"metadata": {"labels": {"tried": "yes"}}}))
    }

    /// Whether a dry run of this merge patch is admitted.
    pub(crate) fn admits_patch(&self, path: &str, change: &Value) -> bool {
        self.admin_request(&reqwest::Method::PATCH, &format!("{path}?dryRun=All"), Some(change))
            .code
            == 200
    }

    /// Deletes an object as the administrator.
    #[track_caller]
    pub(crate) fn delete(&self, path: &str) {
        let answer = self.admin_request(&reqwest::Method::DELETE, path, None);
        assert_eq!(answer.code, 200, "{}", answer.text);
    }

    /// The status of a node's condition `Ready`.
    pub(crate) fn node_ready_status(&self, node: &str) -> String {
        let node = self.get(&format!("/api/v1/nodes/{node}"));
        let conditions = node["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let ready = conditions.into_iter().find(|one| one["type"] == "Ready");
        ready.and_then(|one| Some(one["status"].as_str()?.to_owned())).unwrap_or_default()
    }

    fn admin_request(
        &self,
        method: &reqwest::Method,
        path: &str,
        body: Option<&Value>,
    ) -> LabHttpResponse {
        send_as_admin(&self.url, method, path, body)
    }
}

/// A minimal `HelmRelease` CRD with the fields needed for pausing. No Go module contains the real one.
fn helm_release_crd() -> Value {
    let fields = json!({"interval": {"type": "string"}, "suspend": {"type": "boolean"}});
    namespaced_crd("helm.toolkit.fluxcd.io/v2", "HelmRelease", "spec", &fields)
}

/// A namespaced CRD that has only `fields`, under `part` (`spec` or `status`).
pub(super) fn namespaced_crd(api_version: &str, kind: &str, part: &str, fields: &Value) -> Value {
    let (group, version) = api_version.split_once('/').unwrap();
    let plural = format!("{}s", kind.to_lowercase());
    let object = |fields: &Value| json!({"type": "object", "properties": fields});
    let schema = json!({"openAPIV3Schema": object(&json!({part: object(fields)}))});
    json!({
        "metadata": {"name": format!("{plural}.{group}")},
        "spec": {
            "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
            "versions": [{"name": version, "served": true, "storage": true, "schema": schema}],
        },
    })
}

/// A minimal `NodeHealthCheck` CRD: the node selector, remediations in progress and pause requests.
fn node_health_check_crd() -> Value {
    let object = |fields: Value| json!({"type": "object", "properties": fields});
    let list = |items: &Value| json!({"type": "array", "items": items});
    let text = json!({"type": "string"});
    let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let spec = object(json!({"selector": any, "pauseRequests": list(&text)}));
    let status = object(json!({
        "phase": text, "inFlightRemediations": any,
        "unhealthyNodes": list(&object(json!({"name": text, "remediations": list(&any)}))),
    }));
    let schema = json!({"openAPIV3Schema": object(json!({"spec": spec, "status": status}))});
    json!({
        "metadata": {"name": "nodehealthchecks.remediation.medik8s.io"},
        "spec": {
            "group": "remediation.medik8s.io", "scope": "Cluster",
            "names": {"kind": "NodeHealthCheck", "plural": "nodehealthchecks"},
            "versions": [{
                "name": "v1alpha1", "served": true, "storage": true, "schema": schema,
                "subresources": {"status": {}},
            }],
        },
    })
}

/// The kwok stages that simulate the lifecycle of nodes and pods.
pub(super) fn kwok_stages() -> String {
    let folder = LabTools::kwok().with_file_name("stage");
    let read = |name| fs::read_to_string(folder.join(name).with_extension("yaml")).unwrap();
    let all = [
        "node/fast/node-initialize",
        "node/heartbeat-with-lease/node-heartbeat-with-lease",
        "pod/fast/pod-ready",
        "pod/fast/pod-delete",
    ];
    let unless = format!(
        "matchExpressions:\n    - {{key: .metadata.labels.{NETWORK_BROKEN_LABEL}, operator: DoesNotExist}}"
    );
    all.map(read).join("\n---\n").replacen("matchExpressions:", &unless, 1)
}

/// Writes the API server's service account key pair and static token file.
pub(super) fn write_keys(dir: &Path) {
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(dir.join("sa.key"), key.serialize_pem()).unwrap();
    fs::write(dir.join("sa.pub"), key.public_key_pem()).unwrap();
    fs::write(
        dir.join("tokens"),
        format!(
            "{ADMIN_TOKEN},admin,1,\"system:masters\"\n{},{},2\n",
            QUORATE_SERVICE_ACCOUNT.1, QUORATE_SERVICE_ACCOUNT.0
        ),
    )
    .unwrap();
}

fn write_control_plane_files(dir: &TestDir, url: &str) {
    write_keys(dir.path());
    let audit = json!({
        "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
        "rules": [{"level": "None", "nonResourceURLs": ["/readyz*", "/livez*"]}, {"level": "Metadata", "users": [QUORATE_SERVICE_ACCOUNT.0]}],
    });
    fs::write(dir.join("audit.yaml"), audit.to_string()).unwrap();
    let authority = dir.join("certs/apiserver.crt");
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "lab",
        "clusters": [{"name": "lab", "cluster": {"server": url, "certificate-authority": authority}}],
        "users": [{"name": "admin", "user": {"token": ADMIN_TOKEN}}],
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "admin"}}],
    });
    fs::write(dir.join("kubeconfig"), serde_yaml::to_string(&kubeconfig).unwrap()).unwrap();
}

/// Sends a request as the administrator. The certificate is not verified, because the API server generates its own.
pub(in crate::harness) fn send_as_admin(
    url: &str,
    method: &reqwest::Method,
    path: &str,
    body: Option<&Value>,
) -> LabHttpResponse {
    quorate_targets::net::crypto::install_provider();
    let client = reqwest::Client::builder().danger_accept_invalid_certs(true).no_proxy();
    let client = client.timeout(std::time::Duration::from_secs(10)).build().unwrap();
    let mut request =
        client.request(method.clone(), format!("{url}{path}")).bearer_auth(ADMIN_TOKEN);
    if let Some(body) = body {
        let kind = if *method == reqwest::Method::PATCH { "merge-patch+json" } else { "json" };
        request = request.header("content-type", format!("application/{kind}")).json(body);
    }
    crate::harness::traffic::http::send(request)
}
