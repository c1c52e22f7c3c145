//! Fencing and reboots of a worker with a real kubelet.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use super::{
    FailureReport, await_nth_run, print_state_on_failure,
    workers::{MACHINE_COUNT, WorkerCluster, await_workers_ready},
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabControlPlanes, LabQuorate, LabWebhookBody, Machines,
        SlowLink, add_summary_note, eventually, eventually_some,
    },
    kubernetes::rbac::{approve, await_node_verdict},
    steps::{CLUSTER, await_run, cli_stdout, runs, step_output, step_state_at, step_states},
};

/// The timeout for a whole fencing run, including restarts of quorate.
const FENCING_TIMEOUT: Duration = Duration::from_mins(8);

const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// The steps of `node-fence` that change something or wait.
const MAIN_STEPS: [&str; 9] = [
    "healers",
    "cordon",
    "power_off",
    "out_of_service",
    "pods_gone",
    "in_service",
    "power_on",
    "ready",
    "uncordon",
];

fn with_workers(test: &str, body: impl FnOnce(&WorkerCluster<'_>)) {
    HostNamespaces::run_test(MACHINE_COUNT, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let cluster = WorkerCluster::start(&machines, LabControlPlanes::client_with_controllers);
        body(&cluster);
    });
}

#[track_caller]
fn send_node_alert(quorate: &LabQuorate, name: &str, node: &str) {
    let alert = LabWebhookBody::firing(name, "2026-11-21T03:33:52.24Z");
    let answer = quorate.post_webhook(&alert.label("cluster", CLUSTER).label("node", node));
    assert_eq!(answer.code, 200, "{}", answer.text);
}

/// A run of `node-fence` for a worker that has stopped reporting.
struct FencingRun<'c> {
    cluster: &'c WorkerCluster<'c>,
    quorate: LabQuorate,
    id: String,
}

impl<'c> FencingRun<'c> {
    /// Cuts the pod's worker off, and waits until quorate asks to fence it. The pod keeps writing meanwhile.
    #[track_caller]
    fn await_request(cluster: &'c WorkerCluster<'c>, quorate: LabQuorate) -> Self {
        let partition = || cluster.machines.hosts().disconnect(cluster.victim);
        Self::await_request_after(cluster, quorate, partition)
    }

    /// Like `await_request`, with another fault of that worker.
    #[track_caller]
    fn await_request_after(
        cluster: &'c WorkerCluster<'c>,
        quorate: LabQuorate,
        fault: impl FnOnce(),
    ) -> Self {
        let mut fencing = Self { cluster, quorate, id: String::new() };
        let quorate = &fencing.quorate;
        await_workers_ready(quorate);
        fault();
        await_node_verdict(quorate, &cluster.victim_name(), "unreachable");
        send_node_alert(quorate, "KubeNodeHeartbeatLost", &cluster.victim_name());
        await_nth_run(quorate, 1, "node-fence");
        let request = await_run(quorate, &["awaiting_approval"]);
        cluster.await_more_writes();
        assert!(!cluster.has_pod_moved() && !cluster.controller.was_asked_to_switch());
        request["id"].as_str().unwrap().clone_into(&mut fencing.id);
        fencing
    }

    fn fetch(&self) -> Value {
        self.quorate.get(&format!("runs/{}", self.id)).json()
    }

    #[track_caller]
    fn assert_no_taint_while_on(&self) {
        let switch = self.cluster.machines.power_switch(self.cluster.victim);
        let was_on = switch.is_on();
        let node = self.cluster.kubernetes.get(&self.cluster.victim_path());
        let taints = node["spec"]["taints"].to_string();
        assert!(!(was_on && switch.is_on() && taints.contains("out-of-service")), "{taints}");
    }

    /// Approves the run, and calls `meanwhile` on every poll until it ends. Asserts that the pod has moved safely and
    /// that the worker is back.
    #[track_caller]
    fn approve_and_finish(&mut self, mut meanwhile: impl FnMut(&mut LabQuorate, &Value)) {
        approve(&self.quorate, &self.fetch());
        let run = eventually_some(FENCING_TIMEOUT, "the run ends", || {
            self.assert_no_taint_while_on();
            let run = self.fetch();
            if !run["outcome"].is_null() || run["state"] == "parked" {
                return Some(run);
            }
            meanwhile(&mut self.quorate, &run);
            None
        });
        assert_eq!(run["state"], "succeeded", "{run:#}");
        for step in MAIN_STEPS {
            assert_eq!(step_state_at(&run, step), "done", "{step}: {run:#}");
        }
        self.cluster.await_victim_clean();
        self.cluster.assert_writes_never_interleaved();
        assert_eq!(runs(&self.quorate).len(), 1);
    }
}

impl Drop for FencingRun<'_> {
    fn drop(&mut self) {
        print_state_on_failure(&self.quorate);
    }
}

#[test]
#[ignore = "tier: full"]
fn partitioned_worker_is_fenced() {
    with_workers("power::nodes::partitioned_worker_is_fenced", |cluster| {
        let quorate = cluster.quorate_setup("node-fence").start();
        FencingRun::await_request(cluster, quorate).approve_and_finish(|_, _| {});
    });
}

#[test]
#[ignore = "tier: full"]
fn worker_is_fenced_without_a_transport() {
    with_workers("power::nodes::worker_is_fenced_without_a_transport", |cluster| {
        let mut power = cluster.controller.redfish_setting("1");
        for n in [2, 3] {
            power["nodes"][format!("n{n}")] = json!({"system": cluster.machines.machine_id(n)});
        }
        let setup = cluster
            .quorate_setup("node-fence")
            .set("/clusters/0/kubernetes/nodes", json!({"power": power}));
        let quorate = setup.start();
        eventually(GENEROUS_TIMEOUT, "both controllers are checked", || {
            quorate.cli(&["doctor", CLUSTER]).stdout.matches("reports the machine as on").count()
                == 2
        });
        FencingRun::await_request(cluster, quorate).approve_and_finish(|_, _| {});
        assert_eq!(cluster.controller.reset_types(), ["ForceOff", "On"]);
    });
}

/// Without a transport, quorate sees what a preset does: its agent pod cannot be reached through a dead kubelet.
#[test]
#[ignore = "tier: full"]
fn running_machine_is_shut_down_gracefully() {
    with_workers("power::nodes::running_machine_is_shut_down_gracefully", |cluster| {
        let power = cluster.controller.redfish_setting("${provider_id.last}");
        let setup = cluster
            .quorate_setup("node-fence")
            .set("/clusters/0/kubernetes/nodes", json!({"power": power}));
        let stop_kubelet =
            || drop(cluster.machines.shell().run(cluster.victim, "systemctl stop kubelet"));
        FencingRun::await_request_after(cluster, setup.start(), stop_kubelet)
            .approve_and_finish(|_, _| {});
        assert_eq!(cluster.controller.reset_types(), ["GracefulShutdown", "On"]);
    });
}

/// A slow link to the API server makes each step last long enough to be interrupted.
/// Covers requirements C(d), E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn fencing_survives_kill_at_every_step() {
    with_workers("power::nodes::fencing_survives_kill_at_every_step", |cluster| {
        let setup = cluster.quorate_setup("node-fence");
        let server = format!("{}:6443", cluster.machines.hosts().address(1));
        let link = SlowLink::proxy_to(&server);
        let kubeconfig = cluster.kubernetes.write_account_kubeconfig();
        let direct = fs::read_to_string(&kubeconfig).unwrap();
        assert!(direct.contains(&server), "{direct}");
        let slow = direct.replace(&server, link.url().trim_start_matches("http://"));
        fs::write(&kubeconfig, slow).unwrap();

        let mut fencing = FencingRun::await_request(cluster, setup.start());
        fencing.quorate.kill9();
        fencing.quorate.start();
        await_node_verdict(&fencing.quorate, &cluster.victim_name(), "unreachable");
        link.set_delay(Duration::from_millis(200));
        let mut interrupted: Vec<String> = Vec::new();
        fencing.approve_and_finish(|quorate, run| {
            // A step that only waits stays pending, so the current step is the first that is not done.
            let current = step_states(run).into_iter().find(|(_, state)| state != "done");
            let is_at_work =
                |(path, state): &(String, String)| state == "running" || path == "ready";
            let new = current.filter(is_at_work).filter(|(path, _)| !interrupted.contains(path));
            if let Some((path, _)) = new {
                quorate.kill9();
                interrupted.push(path);
                quorate.start();
            }
        });
        add_summary_note(&format!("quorate was killed during {}", interrupted.join(", ")));
        for step in MAIN_STEPS {
            assert!(
                interrupted.iter().any(|path| path == step),
                "{step} is not in {interrupted:?}"
            );
        }
    });
}

/// Makes the API server refuse quorate's removal of the out-of-service taint.
#[track_caller]
fn refuse_untaint(cluster: &WorkerCluster<'_>) {
    let is_tainted = |node: &str| {
        format!(
            "has({node}.spec.taints) && {node}.spec.taints.exists(t, t.key == '{OUT_OF_SERVICE}')"
        )
    };
    let is_allowed = format!(
        "!request.userInfo.username.contains('quorate') || !({}) || {}",
        is_tainted("oldObject"),
        is_tainted("object")
    );
    let updates = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"]});
    let policy = json!({"matchConstraints": {"resourceRules": [updates]}, "validations": [{"expression": is_allowed}]});
    let binding = json!({"policyName": "keep-taint", "validationActions": ["Deny"]});
    for (resource, spec) in [("policies", policy), ("policybindings", binding)] {
        cluster.kubernetes.create_object(
            &format!("/apis/admissionregistration.k8s.io/v1/validatingadmission{resource}"),
            &json!({"metadata": {"name": "keep-taint"}, "spec": spec}),
        );
    }
}

#[test]
#[ignore = "tier: full"]
fn fencing_resumes_after_manual_untaint() {
    with_workers("power::nodes::fencing_resumes_after_manual_untaint", |cluster| {
        refuse_untaint(cluster);
        let fencing =
            FencingRun::await_request(cluster, cluster.quorate_setup("node-fence").start());
        let (quorate, kubernetes) = (&fencing.quorate, &cluster.kubernetes);
        let resume = || cli_stdout(quorate, &["resume", &fencing.id, "--reason", "fixed"]);
        approve(quorate, &fencing.fetch());
        let run = await_run(quorate, &["parked"]);
        assert_eq!(step_state_at(&run, "in_service"), "failed", "{run:#}");

        let node = kubernetes.get(&cluster.victim_path());
        let mut taints = node["spec"]["taints"].as_array().unwrap().clone();
        taints.retain(|taint| taint["key"] != OUT_OF_SERVICE);
        kubernetes.patch(&cluster.victim_path(), &json!({"spec": {"taints": taints}}));

        // Without the taint, nothing deletes a remaining pod, so the machine must stay off.
        let pods = "/api/v1/namespaces/default/pods";
        let spec = json!({
            "nodeName": cluster.victim_name(),
            "containers": [{"name": "main", "image": "unused"}],
        });
        kubernetes.create_object(pods, &json!({"metadata": {"name": "remaining"}, "spec": spec}));
        resume();
        let run = await_run(quorate, &["parked"]);
        assert!(run.to_string().contains("does not have the taint"), "{run:#}");
        assert!(!cluster.machines.power_switch(cluster.victim).is_on());

        kubernetes.delete(&format!("{pods}/remaining?gracePeriodSeconds=0"));
        resume();
        await_run(quorate, &["succeeded"]);
        cluster.await_victim_clean();
        cluster.assert_writes_never_interleaved();
    });
}

/// Sets the victim's `KernelDeadlock` condition, as node-problem-detector would.
#[track_caller]
fn set_kernel_deadlock(cluster: &WorkerCluster<'_>, status: &str) {
    let path = format!("{}/status", cluster.victim_path());
    let node = cluster.kubernetes.get(&path);
    let mut conditions = node["status"]["conditions"].as_array().unwrap().clone();
    conditions.retain(|one| one["type"] != "KernelDeadlock");
    conditions.push(json!({"type": "KernelDeadlock", "status": status, "reason": "DockerHung"}));
    cluster.kubernetes.patch(&path, &json!({"status": {"conditions": conditions}}));
}

#[test]
#[ignore = "tier: full"]
fn deadlocked_worker_is_rebooted() {
    with_workers("power::nodes::deadlocked_worker_is_rebooted", |cluster| {
        let quorate = cluster.quorate_setup("node-reboot").start();
        let _report = FailureReport(&quorate);
        await_workers_ready(&quorate);
        let boot_id = || {
            cluster.kubernetes.get(&cluster.victim_path())["status"]["nodeInfo"]["bootID"].take()
        };
        let before = boot_id();
        set_kernel_deadlock(cluster, "True");
        send_node_alert(&quorate, "KubeNodeProblem", &cluster.victim_name());

        await_nth_run(&quorate, 1, "node-reboot");
        approve(&quorate, &await_run(&quorate, &["awaiting_approval"]));
        eventually(GENEROUS_TIMEOUT, "the kubelet reports a new boot", || {
            let run = quorate.get("runs").json()["items"][0].take();
            assert!(run["outcome"].is_null() && run["state"] != "parked", "{run:#}");
            let now = boot_id();
            now.is_string() && now != before
        });
        set_kernel_deadlock(cluster, "False");

        let run = await_run(&quorate, &["succeeded"]);
        let logs = step_output(&run, "reboot_logs");
        assert!(logs["kernel"].is_string(), "{run:#}");
        assert!(logs["kubelet"].as_str().is_some_and(|log| log.contains(".go:")), "{logs:#}");
        assert!(!cluster.controller.was_asked_to_switch());
        cluster.await_victim_clean();
        cluster.assert_writes_never_interleaved();
    });
}
