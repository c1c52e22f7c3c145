//! An etcd `StatefulSet` on one machine, with real controllers, kubelet, containerd and volumes.
//!
//! The pods use the machine's network and programs. The test provisions their volumes.

use std::{cell::Cell, fs, path::Path};

use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::harness::{
    ApiServerRunner, Certs, Daemon, EtcdInstallKind, GENEROUS_TIMEOUT, LabControlPlanes, LabEtcd,
    LabEtcdBuilder, LabKubernetes, LabSshClient, Machines, QuorateSetup, eventually, repo_path,
};

mod by_hand;

/// The API path of the `StatefulSet`.
pub(crate) const STATEFULSET_PATH: &str = "/apis/apps/v1/namespaces/etcd/statefulsets/etcd";
const ETCD_NAMESPACE_PATH: &str = "/api/v1/namespaces/etcd";
const VOLUMES_PATH: &str = "/api/v1/persistentvolumes";
/// The certificate directory. It is under `/usr/bin` because every pod mounts that.
const CERTS_DIR: &str = "/usr/bin/certs";
/// While this file exists, the pods' readiness probe requires an etcd quorum. It is absent during startup, when a pod
/// that waited for a quorum would block the creation of the next pod.
const STRICT_READINESS_FILE: &str = "/usr/bin/strict";

/// The etcd `StatefulSet` and the Kubernetes cluster that runs it.
#[derive(Debug)]
pub(crate) struct LabEtcdPods {
    /// The etcd cluster formed by the pods.
    pub(crate) etcd: LabEtcd,
    /// The Kubernetes cluster that runs the pods.
    pub(crate) kubernetes: LabKubernetes,
    shell: LabSshClient,
    volumes: Cell<u32>,
    _below: (Daemon, LabControlPlanes, LabEtcd),
}

impl LabEtcdPods {
    /// Starts three members with this `podManagementPolicy`, and waits until all are ready.
    #[track_caller]
    pub(crate) fn start(machines: &Machines<'_>, policy: &str) -> Self {
        Self::start_with_layout(machines, &LabEtcdBuilder::with_members(3), policy)
    }

    /// Like `start`, but takes the members and TLS settings from `layout`.
    #[track_caller]
    pub(crate) fn start_with_layout(
        machines: &Machines<'_>,
        layout: &LabEtcdBuilder<'_>,
        policy: &str,
    ) -> Self {
        let below =
            LabEtcdBuilder::with_members(1).by_systemd(EtcdInstallKind::Debian, machines).start();
        let (planes, shell) = (
            LabControlPlanes::start(&below, machines, 1, ApiServerRunner::Containerd),
            machines.shell(),
        );
        let mut kubernetes = planes.first_api_client();
        kubernetes.start_controllers(",persistentvolume-binder,pvc-protection,pv-protection");
        shell.run(1, "bash /run/image quorate:1 /usr/bin/cp /usr/bin/quorate");
        let pods = Self {
            etcd: layout.describe_pod_members(machines.hosts().address(1)),
            _below: (kubernetes.start_scheduler(), planes, below),
            kubernetes,
            shell: shell.clone(),
            volumes: Cell::new(0),
        };
        pods.kubernetes.create_object("/api/v1/namespaces", &json!({"metadata": {"name": "etcd"}}));
        pods.grant_shipped_roles();
        if let Some(certs) = pods.etcd.certs() {
            let stage = pods.etcd.dir().join("stage");
            certs.copy_member_files_to(&stage.join(&CERTS_DIR[1..]));
            pods.shell.copy_folder_and_run(1, &stage, &format!("chmod -R a+rX {CERTS_DIR}"));
        }
        pods.etcd.member_names().for_each(|name| pods.provision_volume(name));
        pods.kubernetes.create_object(
            STATEFULSET_PATH.trim_end_matches("/etcd"),
            &stateful_set_manifest(&pods.etcd, policy),
        );
        pods.await_ready();
        pods.shell.run(1, &format!("touch {STRICT_READINESS_FILE}"));
        pods
    }

    /// Grants quorate's account the shipped roles and nothing more.
    fn grant_shipped_roles(&self) {
        let playbooks = ["etcd-rebuild-statefulset", "etcd-join-pod", "etcd-make-writable"];
        self.kubernetes.set_account_role(&LabKubernetes::role_for(&playbooks));
        self.apply_manifest("roles.yaml");
    }

    /// Creates the objects in a file under `deploy/kubernetes/statefulset`.
    pub(crate) fn apply_manifest(&self, file: &str) {
        let text = fs::read_to_string(repo_path("deploy/kubernetes/statefulset").join(file));
        for document in serde_yaml::Deserializer::from_str(&text.unwrap()) {
            let object = Value::deserialize(document).unwrap();
            let within = object["metadata"]["namespace"].as_str();
            let within = within.map_or_default(|name| format!("/namespaces/{name}"));
            let kind = object["kind"].as_str().unwrap().to_lowercase();
            let version = object["apiVersion"].as_str().unwrap();
            let path = format!("/apis/{version}{within}/{kind}s").replace("policys", "policies");
            self.kubernetes.create_object(&path, &object);
        }
    }

    /// Configures quorate to manage this `StatefulSet`.
    pub(crate) fn configure_setup(&self, setup: QuorateSetup) -> QuorateSetup {
        let members = self.etcd.members().iter().map(|one| {
            json!({"name": one.name, "client": one.client, "peer": one.peer, "metrics": one.metrics})
        });
        let set =
            json!({"namespace": "etcd", "name": "etcd", "agent_image": "lab.example/quorate:1"});
        let mut section = json!({
            "layout": "statefulset", "members": members.collect::<Vec<_>>(), "service": {"statefulset": set},
            "data_dir": "/data/etcd", "tools": {"etcd": "/usr/bin/etcd", "etcdutl": "/usr/bin/etcdutl"},
            "write_rate_max": 20_000,
        });
        if let Some(certs) = self.etcd.certs() {
            // Use the server certificate: the peer port checks the certificate's IP address against the caller's.
            let [cert, key] = ["crt", "key"].map(|kind| certs.file("server", kind));
            section["tls"] = json!({"ca_file": certs.ca(), "cert_file": cert, "key_file": key});
        }
        let way = json!({"kubeconfig": self.kubernetes.write_account_kubeconfig()});
        let setup = setup.unset("/clusters/0/hosts").set("/clusters/0/etcd", section);
        setup.set("/clusters/0/kubernetes", way).set("/watch/timeout", json!("4s"))
    }

    /// Waits until all members have a leader and their pods are ready.
    #[track_caller]
    pub(crate) fn await_ready(&self) {
        eventually(GENEROUS_TIMEOUT, "all pods are ready", || {
            let is_led = |name| self.etcd.status(name).is_some_and(|it| it.leader.is_some());
            self.kubernetes.get(STATEFULSET_PATH)["status"]["readyReplicas"] == 3
                && self.etcd.member_names().all(is_led)
        });
    }

    /// Fetches an object or list in the `etcd` namespace, such as `pods/etcd-0`.
    pub(crate) fn get(&self, path: &str) -> Value {
        self.kubernetes.get(&format!("{ETCD_NAMESPACE_PATH}/{path}"))
    }

    /// Provisions an empty volume for a member's claim.
    #[track_caller]
    pub(crate) fn provision_volume(&self, member: &str) {
        let name = format!("volume-{}", self.volumes.replace(self.volumes.get() + 1));
        let path = format!("/var/lib/volumes/{name}");
        self.shell.run(1, &format!("install -d -m 777 {path}"));
        let spec = json!({
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": path},
            "claimRef": {"namespace": "etcd", "name": format!("data-{member}")},
        });
        self.kubernetes
            .create_object(VOLUMES_PATH, &json!({"metadata": {"name": name}, "spec": spec}));
    }

    /// The name of the volume that a member has now.
    pub(crate) fn volume_name(&self, member: &str) -> String {
        let claim = self.get(&format!("persistentvolumeclaims/data-{member}"));
        claim["spec"]["volumeName"].as_str().unwrap_or_default().to_owned()
    }

    /// Deletes these members' pods and claims. Returns the names of their volumes, which are retained.
    #[track_caller]
    pub(crate) fn delete_claims(&self, members: &[&str]) -> Vec<String> {
        let volumes: Vec<String> = members.iter().map(|member| self.volume_name(member)).collect();
        for member in members {
            self.kubernetes
                .delete(&format!("{ETCD_NAMESPACE_PATH}/persistentvolumeclaims/data-{member}"));
            self.delete_pod(member);
        }
        eventually(GENEROUS_TIMEOUT, "their claims are gone", || {
            members.iter().all(|member| !volumes.contains(&self.volume_name(member)))
        });
        volumes
    }

    /// Deletes a volume and its data.
    #[track_caller]
    pub(crate) fn delete_volume(&self, name: &str) {
        self.kubernetes.delete(&format!("{VOLUMES_PATH}/{name}"));
        self.shell.run(1, &format!("rm -r /var/lib/volumes/{name}"));
    }

    /// Deletes a member's pod, which the `StatefulSet` then recreates.
    #[track_caller]
    pub(crate) fn delete_pod(&self, member: &str) {
        self.kubernetes.delete(&format!("{ETCD_NAMESPACE_PATH}/pods/{member}"));
    }

    /// Creates an object of this version and kind, and makes it the `StatefulSet`'s owner. Returns the owner's API
    /// path.
    #[track_caller]
    pub(crate) fn create_owner(&self, version: &str, kind: &str) -> String {
        self.kubernetes.install_empty_crd(version, kind);
        let all = format!("/apis/{version}/namespaces/etcd/{}s", kind.to_lowercase());
        let mut owner = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "main"}});
        self.kubernetes.create_object(&all, &owner);
        let path = format!("{all}/main");
        let uid = self.kubernetes.get(&path)["metadata"]["uid"].take();
        owner = json!({"apiVersion": version, "kind": kind, "name": "main", "uid": uid, "controller": true});
        self.kubernetes.patch(STATEFULSET_PATH, &json!({"metadata": {"ownerReferences": [owner]}}));
        path
    }
}

/// A `StatefulSet` like those in common Helm charts. It runs as non-root, and a pod without data bootstraps a new
/// cluster of all members.
fn stateful_set_manifest(etcd: &LabEtcd, policy: &str) -> Value {
    let address = etcd.members()[0].address;
    let scheme = if etcd.certs().is_some() { "https" } else { "http" };
    let all: Vec<String> =
        etcd.members().iter().map(|one| format!("{}={}", one.name, one.peer)).collect();
    let command = format!(
        "/usr/bin/etcd --name=etcd-$(N) --data-dir=/data/etcd --listen-client-urls={scheme}://0.0.0.0:301$(N) \
         --advertise-client-urls={scheme}://{address}:301$(N) --listen-peer-urls={scheme}://0.0.0.0:302$(N) \
         --initial-advertise-peer-urls={scheme}://{address}:302$(N) --listen-metrics-urls=http://0.0.0.0:303$(N) \
         --initial-cluster={} --initial-cluster-state=new --initial-cluster-token=lab",
        all.join(",")
    );
    let mut command: Vec<String> = command.split(' ').map(str::to_owned).collect();
    command.extend(etcd.certs().iter().flat_map(|_| Certs::etcd_args_in(Path::new(CERTS_DIR))));
    let probe = format!(
        r"[ ! -e {STRICT_READINESS_FILE} ] || {{ exec 3<>/dev/tcp/127.0.0.1/303$N && printf 'GET /health HTTP/1.0\n\n' >&3 && grep -q true <&3; }}"
    );
    let ordinal =
        json!({"fieldRef": {"fieldPath": "metadata.labels['apps.kubernetes.io/pod-index']"}});
    let mounts = [("data", "/data"), ("programs", "/usr/bin"), ("libraries", "/lib")];
    let container = json!({
        "name": "etcd", "image": "lab.example/base:1", "imagePullPolicy": "Never",
        "command": command, "env": [{"name": "N", "valueFrom": ordinal}],
        "readinessProbe": {"exec": {"command": ["bash", "-c", probe]}, "periodSeconds": 2, "timeoutSeconds": 3},
        "volumeMounts": mounts.map(|(name, path)| json!({"name": name, "mountPath": path})),
    });
    let shared =
        mounts[1..].iter().map(|(name, path)| json!({"name": name, "hostPath": {"path": path}}));
    let pod = json!({
        "hostNetwork": true, "terminationGracePeriodSeconds": 3, "automountServiceAccountToken": false,
        "securityContext": {"runAsUser": 1001, "runAsGroup": 1001},
        "containers": [container], "volumes": shared.collect::<Vec<_>>(),
    });
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let labels = json!({"app": "etcd"});
    json!({
        "metadata": {"name": "etcd"},
        "spec": {
            "replicas": 3, "podManagementPolicy": policy, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        },
    })
}
