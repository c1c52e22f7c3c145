//! API servers on separate machines, run by systemd or a kubelet.
//!
//! The API servers share one etcd cluster and one certificate. The kubelet is real (`units/node`), or simulated where
//! it must leave a pod down (`units/kubelet`).

use std::{fmt::Write as _, fs, net::Ipv4Addr};

use serde_json::{Value, json};

use super::kubernetes::{
    LabKubernetes, NODE_LEASE_SECONDS, kwok_stages, send_as_admin, write_keys,
};
use crate::harness::{GENEROUS_TIMEOUT, LabEtcd, LabSshClient, Machines, TestDir, eventually};

const API_SERVER_PORT: u16 = 6443;
/// The address of the Service `kubernetes`.
const SERVICE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 1);
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";

/// The way an API server is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApiServerRunner {
    /// As a systemd unit.
    Unit,
    /// From a static pod manifest, by a simulated kubelet.
    Kubelet,
    /// As a container, by a real kubelet. Every machine then becomes a node: `n1`, `n2` and so on.
    Containerd,
}

/// A set of API servers, one on each of the first `count` machines.
#[derive(Debug)]
pub(crate) struct LabControlPlanes {
    by: ApiServerRunner,
    count: u8,
    shell: LabSshClient,
    urls: Vec<String>,
    dir: TestDir,
}

impl LabControlPlanes {
    /// Starts an API server on each of the first `count` machines, and waits until all are ready.
    #[track_caller]
    pub(crate) fn start(
        etcd: &LabEtcd,
        machines: &Machines<'_>,
        count: u8,
        by: ApiServerRunner,
    ) -> Self {
        let (dir, hosts) = (TestDir::new("planes"), machines.hosts());
        let addresses: Vec<_> = (1..=count).map(|n| hosts.address(n)).collect();
        let urls = addresses.iter().map(|at| format!("https://{at}:{API_SERVER_PORT}")).collect();
        write_keys(dir.path());
        let certs = crate::harness::Certs::write(
            &dir.join("certs"),
            &[&addresses[..], &[SERVICE_ADDRESS.into()]].concat(),
            None,
        );
        let planes = Self { by, count, shell: machines.shell().clone(), urls, dir };
        planes.write_kubeconfig(1);
        for n in (1..=hosts.count()).filter(|_| by == ApiServerRunner::Containerd) {
            planes.start_real_kubelet(machines, n);
        }
        let clients: Vec<&str> = etcd.members().iter().map(|one| one.client.as_str()).collect();
        for (n, address) in (1..).zip(&addresses) {
            for (name, file) in [("server.crt", "crt"), ("server.key", "key")] {
                let text = fs::read(certs.file("server", file)).unwrap();
                planes.shell.write_file(n, &format!("/etc/kubernetes/pki/{name}"), text);
            }
            for name in ["sa.key", "sa.pub", "tokens"] {
                let text = fs::read(planes.dir.join(name)).unwrap();
                planes.shell.write_file(n, &format!("/etc/kubernetes/pki/{name}"), text);
            }
            let mut argv = api_server_argv(&clients.join(","), &address.to_string());
            let of_etcd = etcd.certs().into_iter().flat_map(|certs| {
                let own = |kind| certs.file("client", kind);
                [("ca", certs.ca()), ("cert", own("crt")), ("key", own("key"))]
            });
            for (name, file) in of_etcd {
                let path = format!("/etc/kubernetes/pki/etcd-{name}");
                planes.shell.write_file(n, &path, fs::read(file).unwrap());
                argv.push(format!("--etcd-{name}file={path}"));
            }
            planes.install(n, &argv);
        }
        for n in 1..=count {
            eventually(GENEROUS_TIMEOUT, &format!("the API server on h{n} is ready"), || {
                planes.is_ready(n)
            });
        }
        planes
    }

    /// Makes machine `n` the node of the same number, with a real kubelet and containerd. Requires
    /// `Machines::boot_for_containers`.
    #[track_caller]
    pub(crate) fn start_real_kubelet(&self, machines: &Machines<'_>, n: u8) {
        self.install_kubeconfig(n, "/etc/kubernetes");
        self.shell.write_file(n, "/run/node", include_str!("../units/node"));
        self.shell.run(n, &format!("bash /run/node n{n} {}", machines.hosts().address(n)));
    }

    fn install(&self, n: u8, argv: &[String]) {
        let unit = |command: &str| {
            format!(
                "[Service]\nExecStart={command}\nRestart=on-failure\nKillMode=process\n\
                 [Install]\nWantedBy=multi-user.target\n"
            )
        };
        let name = match self.by {
            ApiServerRunner::Containerd => {
                return self.shell.write_file(
                    n,
                    MANIFEST,
                    static_pod_manifest("kube-apiserver", argv),
                );
            }
            ApiServerRunner::Unit => {
                let unit = unit(&argv.join(" "));
                self.shell.write_file(n, "/etc/systemd/system/kube-apiserver.service", unit);
                "kube-apiserver"
            }
            ApiServerRunner::Kubelet => {
                let mut words = String::new();
                for word in argv {
                    writeln!(words, "    - {word}").unwrap();
                }
                let manifest = format!(
                    "apiVersion: v1\nkind: Pod\nmetadata: {{name: kube-apiserver, namespace: kube-system}}\n\
                     spec:\n  containers:\n  - name: kube-apiserver\n    command:\n{words}"
                );
                self.shell.write_file(n, MANIFEST, manifest);
                self.shell.write_file(
                    n,
                    "/usr/local/bin/kubelet",
                    include_str!("../units/kubelet"),
                );
                let unit = unit("/bin/bash /usr/local/bin/kubelet");
                self.shell.write_file(n, "/etc/systemd/system/kubelet.service", unit);
                "kubelet"
            }
        };
        self.shell.run(n, &format!("systemctl daemon-reload && systemctl enable -q --now {name}"));
    }

    /// Points the administrator's kubeconfig at the API server on machine `n`.
    fn write_kubeconfig(&self, n: u8) {
        let (server, ca) = (&self.urls[usize::from(n) - 1], self.dir.join("certs/ca.crt"));
        let cluster = json!({
            "server": server, "certificate-authority": ca, "tls-server-name": SERVICE_ADDRESS,
        });
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "lab",
            "clusters": [{"name": "lab", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": super::kubernetes::ADMIN_TOKEN}}],
            "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": "admin"}}],
        });
        fs::write(self.dir.join("kubeconfig"), serde_yaml::to_string(&kubeconfig).unwrap())
            .unwrap();
    }

    /// The `kubernetes` section for quorate's configuration: the first API server's kubeconfig, and the unit or
    /// manifest that runs each one.
    pub(crate) fn kubernetes_config_section(&self) -> Value {
        let service = match self.by {
            ApiServerRunner::Unit => "kube-apiserver.service",
            ApiServerRunner::Kubelet | ApiServerRunner::Containerd => MANIFEST,
        };
        json!({"kubeconfig": self.dir.join("kubeconfig"), "services": {"api_server": service}})
    }

    /// A client for the first API server.
    pub(crate) fn first_api_client(&self) -> LabKubernetes {
        self.api_client_for(1)
    }

    /// A client for the API server on machine `n`.
    pub(crate) fn api_client_for(&self, n: u8) -> LabKubernetes {
        LabKubernetes::connect_to(&self.urls[usize::from(n) - 1], &self.dir.join("kubeconfig"))
    }

    /// Points each API server only at the etcd member on its own machine, as kubeadm does. Requires
    /// `ApiServerRunner::Unit`.
    #[track_caller]
    pub(crate) fn use_local_etcd_members(&self, etcd: &LabEtcd) {
        for (n, member) in (1..=self.count).zip(etcd.members()) {
            let own = format!("s|--etcd-servers=[^ ]*|--etcd-servers={}|", member.client);
            let reload_unit = "systemctl daemon-reload && systemctl restart kube-apiserver";
            self.shell.run(
                n,
                &format!(
                    "sed -i '{own}' /etc/systemd/system/kube-apiserver.service && {reload_unit}"
                ),
            );
            eventually(GENEROUS_TIMEOUT, &format!("the API server on h{n} is ready"), || {
                self.is_ready(n)
            });
        }
    }

    /// A client for the first API server, with a controller manager that runs until the client is dropped.
    pub(crate) fn client_with_controllers(&self) -> LabKubernetes {
        let mut kubernetes = self.first_api_client();
        kubernetes.start_controllers("");
        kubernetes
    }

    /// Like `client_with_controllers`, with the Job controller too.
    pub(crate) fn client_with_job_controller(&self) -> LabKubernetes {
        let mut kubernetes = self.first_api_client();
        kubernetes.start_controllers(",job");
        kubernetes
    }

    /// Like `client_with_controllers`, but nodes count as lost only after the 50 s that Kubernetes allows by default.
    pub(crate) fn client_with_default_node_timings(&self) -> LabKubernetes {
        let mut kubernetes = self.first_api_client();
        kubernetes.start_controllers_with_flags("", "");
        kubernetes
    }

    /// A client for the last API server, with a controller manager and with what pods need to be privileged, to bind
    /// volumes and to use their service accounts. Each API server then uses only its own member. Requires
    /// `ApiServerRunner::Unit`.
    pub(crate) fn client_for_in_cluster_pods(
        &self,
        etcd: &LabEtcd,
        machines: &Machines<'_>,
    ) -> LabKubernetes {
        let hosts = machines.hosts();
        for n in 1..=self.count {
            self.shell.run(
                n,
                "sed -i -e 's|--disable-admission-plugins=ServiceAccount|--allow-privileged --feature-gates=MutatingAdmissionPolicy=true \
                 --runtime-config=admissionregistration.k8s.io/v1beta1=true|' -e 's|^Restart=.*|&\\nRestartSec=10|' \
                 /etc/systemd/system/kube-apiserver.service",
            );
            hosts.redirect(n, (SERVICE_ADDRESS, 443), API_SERVER_PORT);
        }
        self.use_local_etcd_members(etcd);
        self.write_kubeconfig(self.count);
        let mut kubernetes = self.api_client_for(self.count);
        // The API servers show the kubelets no certificate.
        let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:kubelet-api-admin"});
        let subject = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "system:anonymous"});
        kubernetes.create_object(
            "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
            &json!({"metadata": {"name": "kubelet-client"}, "roleRef": role, "subjects": [subject]}),
        );
        kubernetes.start_controllers_with_flags(
            ",serviceaccount,root-ca-cert-publisher,persistentvolume-binder,namespace,garbagecollector",
            &format!("--root-ca-file={}", self.dir.join("certs/ca.crt").display()),
        );
        kubernetes
    }

    /// Connects the kubelet that runs only static pods on machine `n` to the API server there. As with kubeadm, that
    /// server also authorises each request to the kubelet.
    pub(crate) fn register_standalone_kubelet(&self, n: u8) {
        self.install_kubeconfig(n, "/etc/kubernetes");
        let own = format!("s|server: https.*|server: {}|", self.urls[usize::from(n) - 1]);
        self.shell.run(
            n,
            &format!("sed -i '{own}' /etc/kubernetes/kubeconfig && sed -i s/AlwaysAllow/Webhook/ /var/lib/kubelet/config.yaml"),
        );
        self.shell.run(
            n,
            "sed -i '/^ExecStart/s|$| --kubeconfig=/etc/kubernetes/kubeconfig|' /etc/systemd/system/kubelet.service \
             && systemctl daemon-reload && systemctl restart kubelet",
        );
    }

    /// Runs the control plane component `name` as another static pod on the first machine. Requires
    /// `ApiServerRunner::Containerd`.
    pub(crate) fn add_static_pod(&self, name: &str) {
        self.install_kubeconfig(1, "/etc/kubernetes/pki");
        let command = format!(
            "/usr/bin/{name} --kubeconfig=/etc/kubernetes/pki/kubeconfig --leader-elect=false --secure-port=0"
        );
        let argv: Vec<String> = command.split(' ').map(str::to_owned).collect();
        let manifest = MANIFEST.replace("kube-apiserver", name);
        self.shell.write_file(1, &manifest, static_pod_manifest(name, &argv));
    }

    fn install_kubeconfig(&self, n: u8, folder: &str) {
        let ca = self.dir.join("certs/ca.crt");
        let kubeconfig = fs::read_to_string(self.dir.join("kubeconfig")).unwrap();
        let kubeconfig = kubeconfig.replace(ca.to_str().unwrap(), "ca.crt");
        self.shell.write_file(n, &format!("{folder}/ca.crt"), fs::read(&ca).unwrap());
        self.shell.write_file(n, &format!("{folder}/kubeconfig"), kubeconfig);
    }

    /// Starts the controllers and registers the first `count` machines as nodes `n1`, `n2` and so on. Each runs kwok as
    /// its `kubelet.service`, and its Node has the machine's real id.
    #[track_caller]
    pub(crate) fn client_with_nodes(&self, count: u8) -> LabKubernetes {
        let kubernetes = self.client_with_controllers();
        for n in 1..=count {
            let unit = format!(
                "[Service]\nEnvironment=HOME=/root\nExecStart=/usr/bin/kwok --kubeconfig=/etc/kwok/kubeconfig \
                 --config=/etc/kwok/stages --manage-single-node=n{n} --node-lease-duration-seconds={NODE_LEASE_SECONDS}\n\
                 [Install]\nWantedBy=multi-user.target\n"
            );
            self.shell.write_file(n, "/etc/systemd/system/kubelet.service", unit);
            self.install_kubeconfig(n, "/etc/kwok");
            self.shell.write_file(n, "/etc/kwok/stages", kwok_stages());
            let id = self.shell.run(n, "systemctl enable -q --now kubelet && cat /etc/machine-id");
            let node = json!({"metadata": {"name": format!("n{n}")}, "status": {"nodeInfo": {"machineID": id}}});
            kubernetes.create_object("/api/v1/nodes", &node);
        }
        kubernetes
    }

    /// The Prometheus scrape job for the API servers.
    pub(crate) fn scrape_job(&self, cluster: &str) -> Value {
        let targets: Vec<&str> = self.urls.iter().map(|url| &url["https://".len()..]).collect();
        json!({
            "job_name": "apiserver", "scheme": "https", "metrics_path": "/metrics/slis",
            "tls_config": {"ca_file": self.dir.join("certs/ca.crt")},
            "authorization": {"credentials": super::kubernetes::ADMIN_TOKEN},
            "static_configs": [{"targets": targets, "labels": {"cluster": cluster}}],
        })
    }

    /// Whether the API server on machine `n` says that it is ready.
    pub(crate) fn is_ready(&self, n: u8) -> bool {
        let url = &self.urls[usize::from(n) - 1];
        send_as_admin(url, &reqwest::Method::GET, "/readyz", None).code == 200
    }

    /// The process ids of the API server on machine `n`.
    pub(crate) fn pids(&self, n: u8) -> String {
        self.shell.try_run(n, "pgrep -x kube-apiserver").unwrap_or_default()
    }

    /// Stops the API server on every machine with SIGTERM. It is not restarted.
    #[track_caller]
    pub(crate) fn stop_all(&self) {
        for n in 1..=self.count {
            self.shell.run(n, "pkill -TERM -x kube-apiserver");
        }
        for n in 1..=self.count {
            eventually(GENEROUS_TIMEOUT, &format!("the API server on h{n} ends"), || {
                self.pids(n).is_empty()
            });
        }
    }

    /// Replaces the certificate of the API server on machine `n` with an expired one.
    pub(crate) fn install_expired_certificate(&self, n: u8) {
        for kind in ["crt", "key"] {
            let text = fs::read(self.dir.join(&format!("certs/expired-server.{kind}"))).unwrap();
            self.shell.write_file(n, &format!("/etc/kubernetes/pki/server.{kind}"), text);
        }
    }

    /// Gives the API server on machine `n` an unknown flag, so that every later start fails immediately.
    #[track_caller]
    pub(crate) fn add_invalid_flag(&self, n: u8) {
        let file = match self.by {
            ApiServerRunner::Unit => "/etc/systemd/system/kube-apiserver.service",
            ApiServerRunner::Kubelet | ApiServerRunner::Containerd => MANIFEST,
        };
        self.shell.run(
            n,
            &format!("sed -i s/--secure-port/--secure-door/ {file} && systemctl daemon-reload"),
        );
    }
}

/// A static pod manifest. It has no liveness probe, so the kubelet does not restart a hung process.
fn static_pod_manifest(name: &str, argv: &[String]) -> String {
    let shared = [("programs", "/usr/bin"), ("libraries", "/lib"), ("keys", "/etc/kubernetes/pki")];
    let container = json!({
        "name": name, "image": "lab.example/base:1", "imagePullPolicy": "Never", "command": argv,
        "volumeMounts": shared.map(|(name, path)| json!({"name": name, "mountPath": path})),
    });
    let spec = json!({
        "hostNetwork": true, "terminationGracePeriodSeconds": 2, "containers": [container],
        "volumes": shared.map(|(name, path)| json!({"name": name, "hostPath": {"path": path}})),
    });
    let metadata = json!({"name": name, "namespace": "kube-system"});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
    serde_yaml::to_string(&pod).unwrap()
}

fn api_server_argv(etcd: &str, address: &str) -> Vec<String> {
    let pki = "/etc/kubernetes/pki";
    let text = format!(
        "/usr/bin/kube-apiserver --etcd-servers={etcd} --secure-port={API_SERVER_PORT} --bind-address=0.0.0.0 \
         --advertise-address={address} --endpoint-reconciler-type=none \
         --tls-cert-file={pki}/server.crt --tls-private-key-file={pki}/server.key \
         --service-account-issuer=https://lab --service-account-signing-key-file={pki}/sa.key \
         --service-account-key-file={pki}/sa.pub --token-auth-file={pki}/tokens \
         --authorization-mode=Node,RBAC --service-cluster-ip-range=10.96.0.0/16 \
         --disable-admission-plugins=ServiceAccount --kubelet-preferred-address-types=InternalIP"
    );
    text.split_whitespace().map(str::to_owned).collect()
}
