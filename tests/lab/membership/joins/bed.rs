//! The fixture for join tests: a one-member cluster with an API server, and a second machine that is ready to join.

use std::{fs, path::Path, process::Command};

use quorate_domain::rules::playbook::phases;
use serde_json::{Value, json};

use crate::{
    harness::{
        ApiServerRunner, EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabControlPlanes,
        LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate, LabSshClient, LabTools, Machines,
        QuorateSetup, eventually, eventually_some, repo_path,
    },
    steps::{CLUSTER, REPAIR_TIMEOUT, cli_stdout, cluster_view},
};

/// The API path of the joining Node. It has the same name as its etcd member, as with kubeadm.
pub(super) const JOINING_NODE_PATH: &str = "/api/v1/nodes/m2";
pub(super) const KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";
/// The message of an injected failure.
pub(super) const INJECTED_FAILURE_MESSAGE: &str = "it was made to fail";

/// The role that quorate's account has in these tests.
pub(super) fn join_rbac_role() -> Value {
    LabKubernetes::role_for(&["node-join", "node-join-revert", "etcd-join-member"])
}

pub(super) struct NodeJoinHarness<'b> {
    pub(super) quorate: LabQuorate,
    pub(super) kubernetes: LabKubernetes,
    pub(super) etcd: &'b LabEtcd,
    pub(super) shell: &'b LabSshClient,
    /// The names of all steps of a join, in order. `--set fail=NAME` makes the join fail after that step.
    pub(super) steps: Vec<String>,
    first: Option<u32>,
}

impl NodeJoinHarness<'_> {
    #[track_caller]
    pub(super) fn run_test(
        unit: EtcdInstallKind,
        test: &str,
        body: impl FnOnce(&mut NodeJoinHarness<'_>),
    ) {
        HostNamespaces::run_test(2, test, |hosts| {
            let machines = Machines::boot_for_containers(hosts);
            let (shell, layout) =
                (machines.shell(), LabEtcdBuilder::with_members(2).by_systemd(unit, &machines));
            let etcd =
                if unit == EtcdInstallKind::Kubeadm { layout.with_tls() } else { layout }.start();
            etcd.put_many("m1", "k", 100);
            let second = format!("{:x}", etcd.status("m2").unwrap().id);
            etcdctl(&etcd, &["member", "remove", &second]);
            if unit != EtcdInstallKind::Kubeadm {
                shell.write_file(2, "/run/node", include_str!("../../harness/units/node"));
                shell.run(
                    2,
                    &format!("systemctl stop etcd && bash /run/node m2 {}", hosts.address(2)),
                );
            }
            shell.run(2, "systemctl stop kubelet && pkill -KILL -x etcd; true");
            eventually(GENEROUS_TIMEOUT, "m2 has ended", || etcd.pid("m2").is_none());
            etcd.wipe("m2");
            let planes = LabControlPlanes::start(&etcd, &machines, 1, ApiServerRunner::Unit);
            planes.use_local_etcd_members(&etcd);
            prepare_joining_machine(shell, &planes);
            let mut setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
                .on_machines(&etcd, &machines)
                .with_grace_period("{for: 6s, samples: 2, max_gap: 6s}")
                .edit_rules("responses", |text| text.replace("initial: 10m", "initial: 1s"))
                .set("/clusters/0/kubernetes", planes.kubernetes_config_section())
                .set("/clusters/0/hosts/h1/control_plane", json!(true));
            if unit == EtcdInstallKind::Kubeadm {
                let service = json!({"static_pod": "/etc/kubernetes/manifests/etcd.yaml"});
                setup = setup.set("/clusters/0/etcd/layout", json!("static_pods"));
                setup = setup.set("/clusters/0/etcd/service", service);
            }
            let steps = inject_failure_steps(&setup.dir().join("rules/playbooks"), "node-join");
            let kubernetes = planes.first_api_client();
            kubernetes.set_account_role(&join_rbac_role());
            let setup = setup.set(
                "/clusters/0/kubernetes/kubeconfig",
                json!(kubernetes.write_account_kubeconfig()),
            );
            let (quorate, first) = (setup.start(), etcd.pid("m1"));
            let mut bed = NodeJoinHarness { quorate, kubernetes, etcd: &etcd, shell, steps, first };
            bed.await_fresh_probe(|view| view["api"]["verdict"] == "up");
            body(&mut bed);
        });
    }

    /// Waits for a probe that started after this call, and whose cluster view satisfies `shows`.
    #[track_caller]
    pub(super) fn await_fresh_probe(&self, shows: impl Fn(&Value) -> bool) {
        let mut looks = Vec::new();
        eventually(GENEROUS_TIMEOUT, "quorate has looked again", || {
            let view = cluster_view(&self.quorate);
            looks.push(view["looked_at"].clone());
            looks.dedup();
            looks.len() > 2 && shows(&view)
        });
    }

    /// Starts a manual run for the second machine, and returns its id.
    #[track_caller]
    pub(super) fn start_manual_run(&self, playbook: &str, params: &[&str]) -> String {
        let mut words = vec!["run", playbook, "--cluster", CLUSTER, "--reason", "it is wanted"];
        let node = params.iter().all(|one| !one.starts_with("node=")).then_some(&"node=m2");
        words.extend(["host=h2"].iter().chain(node).chain(params).flat_map(|one| ["--set", one]));
        words.extend(["cooldown", "backoff", "attempts"].iter().flat_map(|it| ["--override", it]));
        cli_stdout(&self.quorate, &words).split(' ').next().unwrap().to_owned()
    }

    /// Returns the run's current state, and approves the run if it is waiting for approval.
    pub(super) fn poll_and_approve(&self, id: &str) -> Value {
        let run = self.quorate.get(&format!("runs/{id}")).json();
        if run["state"] == "awaiting_approval" {
            cli_stdout(&self.quorate, &["approve", id, "--reason", "go on"]);
        }
        run
    }

    /// Waits until the run finishes or parks, asserts that it is in `state`, and returns it.
    #[track_caller]
    pub(super) fn await_final_state(&self, id: &str, state: &str) -> Value {
        let run = eventually_some(REPAIR_TIMEOUT, "the run ends", || {
            Some(self.poll_and_approve(id)).filter(is_finished_or_parked)
        });
        assert_eq!(run["state"], state, "{}", self.run_details_text(id));
        run
    }

    pub(super) fn run_details_text(&self, id: &str) -> String {
        cli_stdout(&self.quorate, &["runs", id, "--full"])
    }

    /// Whether a command succeeds on the second machine.
    pub(super) fn command_succeeds(&self, command: &str) -> bool {
        self.shell.try_run(2, command).is_ok()
    }

    /// The learner flag of each member, with voters first.
    pub(super) fn learner_flags(&self) -> Vec<bool> {
        let mut listed: Vec<_> =
            self.etcd.member_list("m1").unwrap().iter().map(|one| one.learner).collect();
        listed.sort_unstable();
        listed
    }

    /// Asserts that `m1` is the only member, was never restarted and accepts writes, and that `m2` is stopped with no
    /// data in place.
    #[track_caller]
    pub(super) fn assert_member_removed(&self, id: &str) {
        let data = self.etcd.member("m2").data.display();
        let found = (
            self.learner_flags(),
            self.etcd.pid("m2"),
            self.command_succeeds(&format!("ls {data}/member")),
        );
        assert_eq!(found, (vec![false], None, false), "{}", self.run_details_text(id));
        assert_eq!(self.etcd.pid("m1"), self.first);
        assert!(self.etcd.put("m1", "writable", id).is_ok());
    }

    #[track_caller]
    pub(super) fn assert_node_removed(&self, id: &str) {
        let found = (
            self.command_succeeds("pgrep -x kubelet"),
            self.kubernetes.get(JOINING_NODE_PATH).is_null(),
        );
        assert_eq!(found, (false, true), "kubelet, and no node: {}", self.run_details_text(id));
    }

    #[track_caller]
    pub(super) fn assert_joined(&self) {
        assert_eq!(
            (self.learner_flags(), &*self.kubernetes.node_ready_status("m2")),
            (vec![false; 2], "True")
        );
        assert_eq!(self.etcd.count_keys("m2", "k"), Some(100));
        assert_eq!(self.etcd.pid("m1"), self.first);
    }

    /// Removes or restores the second machine's CNI configuration. Without it, the node is not ready.
    #[track_caller]
    pub(super) fn set_network_ready(&self, works: bool) {
        let (used, unused) = ("/etc/cni/net.d/lab.conflist", "/opt/lab.conflist");
        let (from, to) = if works { (unused, used) } else { (used, unused) };
        self.shell.run(2, &format!("mv {from} {to} && systemctl restart containerd"));
    }

    #[track_caller]
    pub(super) fn await_not_ready(&self) {
        eventually(GENEROUS_TIMEOUT, "the node is not ready", || {
            self.kubernetes.node_ready_status("m2") == "False"
        });
    }
}

pub(super) fn is_finished_or_parked(run: &Value) -> bool {
    ["succeeded", "failed", "cancelled", "parked"].contains(&run["state"].as_str().unwrap())
}

/// Runs `etcdctl` against `m1`, and retries until it succeeds.
#[track_caller]
pub(super) fn etcdctl(etcd: &LabEtcd, args: &[&str]) {
    let mut command = Command::new(&LabTools::find().etcdctl);
    command.args(["--endpoints", &etcd.member("m1").client]).args(args);
    if let Some(certs) = etcd.certs() {
        command.arg("--cacert").arg(certs.ca()).arg("--cert").arg(certs.file("client", "crt"));
        command.arg("--key").arg(certs.file("client", "key"));
    }
    eventually(GENEROUS_TIMEOUT, &args.join(" "), || command.output().unwrap().status.success());
}

/// Installs the kubelet's kubeconfig and the shipped `leave` hook on the second machine.
fn prepare_joining_machine(shell: &LabSshClient, planes: &LabControlPlanes) {
    let own = fs::read_to_string(planes.first_api_client().kubeconfig()).unwrap();
    let mut config: Value = serde_yaml::from_str(&own).unwrap();
    let ca = &mut config["clusters"][0]["cluster"]["certificate-authority"];
    shell.write_file(2, "/opt/ca.crt", fs::read(ca.as_str().unwrap()).unwrap());
    *ca = json!("/opt/ca.crt");
    shell.write_file(2, "/opt/kubelet.conf", config.to_string());
    shell.write_file(2, "/etc/quorate/leave", fs::read(repo_path("deploy/hooks/leave")).unwrap());
    let unit = "/etc/systemd/system/kubelet.service";
    let command = format!(
        "chmod +x /etc/quorate/leave && cp /opt/kubelet.conf {KUBECONFIG} && \
         sed -i '/^ExecStart/s|$| --kubeconfig={KUBECONFIG}|' {unit} && systemctl daemon-reload"
    );
    shell.run(2, &command);
}

/// Inserts a step that can fail after every step of a playbook and of those that it calls. Returns the original steps'
/// names.
fn inject_failure_steps(dir: &Path, playbook: &str) -> Vec<String> {
    let file = dir.join(format!("{playbook}.yaml"));
    let mut all: Value =
        serde_yaml::from_str(&phases::inline_phases(&fs::read_to_string(&file).unwrap())).unwrap();
    all["spec"]["params"]["fail"] = json!({"type": "string", "default": ""});
    let names = inject_into_step_list(dir, &mut all["spec"]["steps"]);
    write_playbook(&file, &all);
    names
}

/// Writes a playbook that was edited as JSON, whose keys are sorted. A `let` needs each name before its uses.
pub(super) fn write_playbook(file: &Path, playbook: &Value) {
    let mut yaml = serde_yaml::to_value(playbook).unwrap();
    order_definitions(&mut yaml);
    fs::write(file, serde_yaml::to_string(&yaml).unwrap()).unwrap();
}

fn order_definitions(node: &mut serde_yaml::Value) {
    if let Some(names) = node.get_mut("let").and_then(|it| it.as_mapping_mut()) {
        let mut left: Vec<_> = std::mem::take(names).into_iter().collect();
        while !left.is_empty() {
            let uses_pending = |text: &str| {
                let paths = text.split(|c: char| !c.is_alphanumeric() && !"_.".contains(c));
                paths.filter_map(|path| path.split('.').next()).any(|root| {
                    left.iter()
                        .any(|(key, _)| key.as_str().unwrap().split('[').next() == Some(root))
                })
            };
            let next = left.iter().position(|(_, text)| !uses_pending(text.as_str().unwrap()));
            names.extend([left.remove(next.unwrap())]);
        }
    }
    match node {
        serde_yaml::Value::Mapping(map) => map.values_mut().for_each(order_definitions),
        serde_yaml::Value::Sequence(items) => items.iter_mut().for_each(order_definitions),
        _ => {}
    }
}

fn inject_into_step_list(dir: &Path, steps: &mut Value) -> Vec<String> {
    let (steps, mut names) = (steps.as_array_mut().unwrap(), Vec::new());
    for mut step in std::mem::take(steps) {
        if let Some(inner) = step.pointer_mut("/foreach/do") {
            names.extend(inject_into_step_list(dir, inner));
        }
        if let Some(call) = step.get_mut("call") {
            call["with"]["fail"] = json!("${params.fail}");
            names.extend(inject_failure_steps(dir, call["playbook"].as_str().unwrap()));
        }
        let name = step["name"].as_str().unwrap().to_owned();
        let expect = json!({"that": format!("params.fail != '{name}'"), "message": INJECTED_FAILURE_MESSAGE});
        steps.extend([step, json!({"name": format!("after_{name}"), "expect": expect})]);
        names.push(name);
    }
    names
}
