//! A cluster with real kubelets and kubeadm's etcd, in which the chart can be installed.

use std::{fs, thread, time::Duration};

use serde_json::Value;

use super::super::{HelmTestShell, documented_code_blocks, read_repo_file};
use crate::harness::{
    ApiServerRunner, Daemon, EtcdInstallKind, GENEROUS_TIMEOUT, LabControlPlanes, LabEtcd,
    LabEtcdBuilder, LabKubernetes, Machines, eventually, eventually_some,
};

pub(super) const SERVER_POD: &str = "/api/v1/namespaces/quorate/pods/quorate-0";
pub(super) const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
/// Covers the shipped grace periods and tolerances.
pub(super) const SHIPPED_TIMERS: Duration = Duration::from_mins(10);

/// The pause before each poll of the server, which leaves the CPU to the cluster during waits of minutes.
const POLL_PAUSE: Duration = Duration::from_secs(1);

/// Builds the programs of deploy/Containerfile into an image with the name that the manual uses.
const BUILD_IMAGE: &str = r#"chmod +x /usr/bin/quorate-agent &&
    sed 's/, "infinity"//; s/--dereference/& --hard-dereference/; s|lab.example/|registry.example/|' /run/image >/run/server-image &&
    bash /run/server-image quorate:1 /usr/bin/quorate /usr/bin/quorate-agent /bin/sh /usr/bin/sleep /usr/bin/nsenter \
        $(ldd /usr/bin/nsenter | grep -o '/[^ ]*')"#;

/// The control plane nodes `m1`, `m2` and so on, and a worker on each further machine, such as `n2`. There is no network
/// plugin or DNS, so an admission policy puts every pod on its node's network.
///
/// As with kubeadm, each API server uses only its own member, and each kubelet only its own API server. The controllers
/// and the clients use the last one.
pub(crate) struct KubeadmCluster<'m> {
    pub(super) terminal: HelmTestShell,
    _scheduler: Daemon,
    pub(super) kubernetes: LabKubernetes,
    _planes: LabControlPlanes,
    pub(crate) etcd: LabEtcd,
    machines: &'m Machines<'m>,
}

/// Starts etcd with kubeadm's manifests. As `kubeadm init` and `kubeadm join` leave them, the first member's manifest
/// names only itself, and would bootstrap a cluster on an empty directory.
fn start_etcd(machines: &Machines<'_>, count: u8) -> LabEtcd {
    let (shell, hosts) = (machines.shell(), machines.hosts());
    let etcd = LabEtcdBuilder::with_members(count)
        .with_tls()
        .by_systemd(EtcdInstallKind::Kubeadm, machines)
        .arg("--listen-metrics-urls=http://127.0.0.1:2381")
        .start();
    for n in 1..=count {
        shell.run(n, "kubeadm init phase certs apiserver-etcd-client --config /opt/kubeadm.yaml");
        shell.run(n, &format!("mv {MANIFEST} /opt; pidwait -x etcd; rm -r /var/lib/etcd/member"));
    }
    let mut peers = Vec::new();
    for (n, member) in (1..).zip(etcd.members()) {
        peers.push(format!("{}={}", member.name, member.peer));
        let state = if n == 1 { "" } else { r"\n    - --initial-cluster-state=existing" };
        let add = format!(
            "cd /etc/kubernetes/pki && etcdctl --endpoints https://{}:2379 --cacert etcd/ca.crt \
             --cert apiserver-etcd-client.crt --key apiserver-etcd-client.key member add {} --peer-urls {}",
            hosts.address(1),
            member.name,
            member.peer
        );
        eventually(GENEROUS_TIMEOUT, "etcd accepts the member", || {
            n == 1 || shell.try_run(n, &add).is_ok()
        });
        let edit = format!(
            "s|--initial-cluster=.*|--initial-cluster={}{state}|; s|--listen-client-urls=|&https://127.0.0.1:2379,|",
            peers.join(",")
        );
        shell.run(n, &format!("sed -i '{edit}' /opt/etcd.yaml && mv /opt/etcd.yaml {MANIFEST}"));
        eventually(GENEROUS_TIMEOUT, "the member serves", || {
            etcd.put(&member.name, "joined", "yes").is_ok()
        });
    }
    etcd
}

impl<'m> KubeadmCluster<'m> {
    /// Makes the first `count` machines control plane nodes.
    pub(crate) fn start(machines: &'m Machines<'m>, count: u8) -> Self {
        let (shell, hosts) = (machines.shell(), machines.hosts());
        let etcd = start_etcd(machines, count);
        let planes = LabControlPlanes::start(&etcd, machines, count, ApiServerRunner::Unit);
        let kubernetes = planes.client_for_in_cluster_pods(&etcd, machines);
        for n in 1..=hosts.count() {
            if n <= count {
                planes.register_standalone_kubelet(n);
            } else {
                planes.start_real_kubelet(machines, n);
            }
        }
        // Stands in for the DNS records of the chart's headless Service.
        let records =
            (1..=count).map(|n| format!("{} quorate-agents.quorate.svc\n", hosts.address(n)));
        let records: String = records.collect();
        for n in 1..=hosts.count() {
            shell.run(
                n,
                &format!("printf '{records}' >>/etc/hosts; echo 'multi on' >/etc/host.conf"),
            );
            shell.write_file(
                n,
                "/usr/bin/quorate-agent",
                read_repo_file("deploy/kubernetes/agent/quorate-agent"),
            );
            shell.run(n, BUILD_IMAGE);
            let name = if n <= count { format!("m{n}") } else { format!("n{n}") };
            eventually(GENEROUS_TIMEOUT, &format!("{name} is ready"), || {
                kubernetes.node_ready_status(&name) == "True"
            });
        }
        let terminal = HelmTestShell::new();
        fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
        terminal.run("kubectl create -f tests/fixtures/kubernetes/host-network.yaml");
        Self {
            terminal,
            _scheduler: kubernetes.start_scheduler(),
            kubernetes,
            _planes: planes,
            etcd,
            machines,
        }
    }

    /// Three control plane nodes without etcd's programs, on which the manual's command has installed the chart. The
    /// server runs on `m1`, and has seen each member on its host.
    pub(crate) fn with_repairable_members(machines: &'m Machines<'m>, more_flags: &str) -> Self {
        let cluster = Self::start(machines, 3);
        for n in 1..=3 {
            let hide =
                "for tool in etcd etcdctl etcdutl; do mount --bind /dev/null /usr/bin/$tool; done";
            machines.shell().run(n, hide);
        }
        cluster.mark_control_planes();
        let install = documented_code_blocks("helm install quorate").remove(0);
        cluster.terminal.run(&install.replace("--set ", &format!("{more_flags} --set ")));
        cluster.await_server();
        assert_eq!(cluster.kubernetes.get(SERVER_POD)["spec"]["nodeName"], "m1");
        eventually(SHIPPED_TIMERS, "quorate sees each member on its host", || {
            thread::sleep(POLL_PAUSE);
            let view = cluster.view();
            let members = view["members"].as_array().map_or(&[][..], Vec::as_slice);
            members.len() == 3 && members.iter().all(|member| member["host"] == member["name"])
        });
        cluster.await_run("etcd-backup", "succeeded");
        cluster
    }

    /// Adds kubeadm's label and taint to the control plane nodes.
    pub(super) fn mark_control_planes(&self) {
        for name in self.etcd.member_names() {
            self.terminal.run(&format!(
                "kubectl label node {name} node-role.kubernetes.io/control-plane=
                 kubectl taint node {name} node-role.kubernetes.io/control-plane:NoSchedule"
            ));
        }
    }

    /// Kills the member of machine `n`, and runs the shell command `damage` before its kubelet can start it again. The
    /// node's API server is restarted, as its liveness probe would do, and cannot serve until the member is back.
    pub(crate) fn break_member(&self, n: u8, damage: &str) {
        let script = format!(
            "pkill -STOP -x kubelet; pkill -KILL -x etcd; pidwait -x etcd; ({damage}); status=$?; pkill -CONT -x kubelet
             systemctl kill --signal KILL kube-apiserver; exit $status"
        );
        self.machines.shell().run(n, &script);
    }

    /// The cluster as `quorate clusters` shows it.
    pub(super) fn view(&self) -> Value {
        serde_json::from_str(&self.cli("clusters local --output json")).unwrap()
    }

    /// Whether etcd has three voters, which all accept a write.
    pub(crate) fn has_three_voters(&self) -> bool {
        let voters = self.etcd.member_list("m3").into_iter().flatten().filter(|it| !it.learner);
        voters.count() == 3
            && self.etcd.member_names().all(|name| self.etcd.put(name, "probe", "").is_ok())
    }

    /// All runs, newest first.
    pub(crate) fn runs(&self) -> Vec<Value> {
        thread::sleep(POLL_PAUSE);
        let listed: Value = serde_json::from_str(&self.cli("runs --output json")).unwrap();
        listed["items"].as_array().unwrap().clone()
    }

    /// Approves each open request for one of these playbooks. Returns their number.
    pub(crate) fn approve_requests(&self, playbooks: &[&str]) -> usize {
        let mut runs = self.runs();
        runs.retain(|run| {
            run["state"] == "awaiting_approval" && playbooks.iter().any(|it| run["playbook"] == *it)
        });
        for run in &runs {
            self.cli(&format!("approve {} --reason reviewed", run["id"].as_str().unwrap()));
        }
        runs.len()
    }

    /// Waits for a ready pod of the current revision, and returns the token.
    pub(super) fn await_server(&self) -> String {
        eventually(GENEROUS_TIMEOUT, "the server is ready", || {
            let status = &self
                .kubernetes
                .get("/apis/apps/v1/namespaces/quorate/statefulsets/quorate")["status"];
            let pod = self.kubernetes.get(SERVER_POD);
            pod["metadata"]["labels"]["controller-revision-hash"] == status["updateRevision"]
                && pod["status"]["containerStatuses"][0]["ready"] == true
        });
        // The image of this test has no `cat`, so read the CA from the journal's directory on the node.
        let authority = self.machines.shell().run(
            1,
            "cat /var/lib/quorate-quorate/quorate/tls/ca.crt /var/lib/volume/tls/ca.crt 2>/dev/null || true",
        );
        fs::write(self.terminal.path("ca.crt"), authority).unwrap();
        self.terminal.run(
            "kubectl --namespace quorate get secret quorate-tokens --output 'jsonpath={.data.oncall-token}' |
             base64 --decode | tee oncall-token",
        )
    }

    pub(super) fn cli_line(&self, args: &str) -> String {
        let address = self.machines.hosts().address(1);
        // Only a preset has a certificate.
        let server = if fs::metadata(self.terminal.path("ca.crt")).is_ok_and(|file| file.len() > 0)
        {
            format!("https://{address}:9912 --ca-file ca.crt")
        } else {
            format!("http://{address}:9912 --allow-plain-http")
        };
        format!("quorate --server {server} --token-file oncall-token {args}")
    }

    #[track_caller]
    pub(super) fn cli(&self, args: &str) -> String {
        self.terminal.run(&self.cli_line(args))
    }

    /// Waits until a run of the playbook has this state. Returns its ID and its page.
    #[track_caller]
    pub(super) fn await_run(&self, playbook: &str, state: &str) -> (String, String) {
        let id = eventually_some(SHIPPED_TIMERS, &format!("{playbook} is {state}"), || {
            let all = self.runs();
            let mut runs = all.iter().filter(|run| run["playbook"] == playbook);
            assert!(runs.clone().all(|run| run["state"] != "failed"), "{all:#?}");
            runs.find(|run| run["state"] == state)?["id"].as_str().map(str::to_owned)
        });
        let page = self.cli(&format!("runs {id}"));
        (id, page)
    }
}

impl Drop for KubeadmCluster<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let state = self.terminal.try_run(&format!(
                "set +e; exec 2>&1; kubectl get pods,pvc -A -o wide; kubectl -n quorate get events
                 kubectl -n quorate logs quorate-0 --tail 40; {}; {}; {}",
                self.cli_line("why local"),
                self.cli_line("doctor"),
                self.cli_line("runs"),
            ));
            eprintln!("{}", String::from_utf8_lossy(&state.stdout));
            for n in 1..=self.machines.hosts().count() {
                let logs = "tail -n 20 /var/log/pods/quorate*/*/*.log | cut -c -500";
                eprintln!("h{n}: {}", self.machines.shell().try_run(n, logs).unwrap_or_default());
            }
        }
    }
}
