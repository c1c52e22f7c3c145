//! Health checks of Cluster API and medik8s, as part of the test in `controllers`.
//!
//! The test writes the status that their controllers would. `health_check_limits` runs Cluster API's real controller.

use std::thread;

use serde_json::{Value, json};

use crate::{
    harness::{GENEROUS_TIMEOUT, LabKubernetes, eventually},
    kubernetes::{
        controllers::{annotations_of, assert_refused, create_machine, pause_with_override},
        drains::ActionTestDriver,
    },
};

const PAUSE_ACTION: &str = "kubernetes.pause_healers";
const RESUME_ACTION: &str = "kubernetes.resume_healers";
const NODE_PATH: &str = "/api/v1/nodes/n4";
const N4_ARGS: [(&str, &str); 1] = [("node", "n4")];

/// Creates a `NodeHealthCheck` without a status, and returns its path.
#[track_caller]
pub(crate) fn create_node_health_check(
    kubernetes: &LabKubernetes,
    name: &str,
    spec: &Value,
) -> String {
    let version = "remediation.medik8s.io/v1alpha1";
    let all = format!("/apis/{version}/nodehealthchecks");
    let check = json!({"apiVersion": version, "kind": "NodeHealthCheck", "metadata": {"name": name}, "spec": spec});
    kubernetes.create_object(&all, &check);
    format!("{all}/{name}")
}

/// Creates a `MachineHealthCheck` without a status, and returns its path.
#[track_caller]
pub(crate) fn create_machine_health_check(
    above: &LabKubernetes,
    name: &str,
    labels: &Value,
) -> String {
    let version = "cluster.x-k8s.io/v1beta2";
    let all = format!("/apis/{version}/namespaces/default/machinehealthchecks");
    let spec = json!({"clusterName": "lab", "selector": {"matchLabels": labels}});
    let check = json!({"apiVersion": version, "kind": "MachineHealthCheck", "metadata": {"name": name}, "spec": spec});
    above.create_object(&all, &check);
    format!("{all}/{name}")
}

/// Sets a `MachineHealthCheck`'s `Paused` condition, as its controller would.
#[track_caller]
pub(crate) fn set_paused(above: &LabKubernetes, check: &str, status: &str) {
    set_status(above, check, &status_with_condition("Paused", status));
}

/// The `pauseRequests` of a `NodeHealthCheck`.
pub(crate) fn pause_requests(kubernetes: &LabKubernetes, check: &str) -> Value {
    kubernetes.get(check)["spec"]["pauseRequests"].clone()
}

#[track_caller]
fn set_status(kubernetes: &LabKubernetes, path: &str, status: &Value) {
    kubernetes.patch(&format!("{path}/status"), &json!({"status": status}));
}

fn status_with_condition(name: &str, status: &str) -> Value {
    let at = "2026-01-02T03:04:05Z";
    json!({"conditions": [{"type": name, "status": status, "reason": "Lab", "message": "", "lastTransitionTime": at}]})
}

/// A node with its Machine, and a `NodeHealthCheck` and a `MachineHealthCheck` that cover it.
struct HealthCheckFixture<'k> {
    kubernetes: &'k LabKubernetes,
    /// The Cluster API management cluster.
    above: &'k LabKubernetes,
    /// Performs quorate's actions, as one run would.
    ours: ActionTestDriver,
    machine: String,
    /// The API path of the `NodeHealthCheck`.
    of_nodes: String,
    /// The API path of the `MachineHealthCheck`.
    of_machines: String,
}

impl<'k> HealthCheckFixture<'k> {
    /// Creates the fixture, and also health checks that cover other nodes and never confirm a pause.
    fn create(kubernetes: &'k LabKubernetes, above: &'k LabKubernetes) -> Self {
        kubernetes.install_medik8s_crd();
        let (own, other) = (json!({"role": "worker"}), json!({"role": "plane"}));
        let node =
            json!({"metadata": {"name": "n4", "labels": own}, "spec": {"providerID": "lab://n4"}});
        kubernetes.create_object("/api/v1/nodes", &node);
        let machine = create_machine(kubernetes, above, "n4");
        above.patch(&machine, &json!({"metadata": {"labels": own}}));
        create_node_health_check(
            kubernetes,
            "planes",
            &json!({"selector": {"matchLabels": other}}),
        );
        create_machine_health_check(above, "planes", &other);
        let elsewhere = create_machine_health_check(above, "elsewhere", &own);
        above.patch(&elsewhere, &json!({"spec": {"clusterName": "another"}}));
        let of_nodes = create_node_health_check(
            kubernetes,
            "workers",
            &json!({"selector": {"matchLabels": own}}),
        );
        set_status(kubernetes, &of_nodes, &json!({"phase": "Enabled"}));
        let of_machines = create_machine_health_check(above, "workers", &own);
        let ours = ActionTestDriver::with_management_cluster(kubernetes, Some(above));
        Self { kubernetes, above, ours, machine, of_nodes, of_machines }
    }

    #[track_caller]
    fn assert_no_pause_left(&self) {
        assert!(!annotations_of(self.kubernetes, NODE_PATH).to_string().contains("quorate"));
        assert_eq!(annotations_of(self.above, &self.of_machines), Value::Null);
        assert_eq!(pause_requests(self.kubernetes, &self.of_nodes), Value::Null);
    }

    fn check_unconfirmed_pause_refused(&self) {
        let Self { kubernetes, ours, .. } = self;
        let new = create_node_health_check(kubernetes, "new", &json!({}));
        let refused = ours.try_action(PAUSE_ACTION, &N4_ARGS).unwrap_err().message;
        for told in [
            "NodeHealthCheck workers is in phase \"Enabled\" (`despite: [medik8s]`)",
            "NodeHealthCheck new reports no phase",
            "MachineHealthCheck default/workers has not confirmed the pause (`despite: [cluster-api]`)",
        ] {
            assert!(refused.contains(told), "{told} is not told: {refused}");
        }
        assert!(!refused.contains("planes") && !refused.contains("elsewhere"), "{refused}");
        self.assert_no_pause_left();
        let paused = pause_with_override(ours, "n4", "medik8s,cluster-api");
        assert_eq!(paused, json!(["cluster-autoscaler", "cluster-api"]));
        assert!(ours.action_changes_state(RESUME_ACTION, &N4_ARGS));
        kubernetes.delete(&new);
    }

    /// The `MachineHealthCheck` requests a replacement just before it observes quorate's pause. The pause action must
    /// notice that, fail, and leave nothing paused.
    fn check_racing_remediation_detected(&self) {
        let Self { above, ours, machine, of_machines, .. } = self;
        thread::scope(|scope| {
            let args = [N4_ARGS[0], ("despite", "medik8s")];
            let pause = scope.spawn(move || ours.try_action(PAUSE_ACTION, &args));
            eventually(GENEROUS_TIMEOUT, "it is marked", || {
                !annotations_of(above, of_machines).is_null()
            });
            set_status(above, machine, &status_with_condition("OwnerRemediated", "False"));
            set_paused(above, of_machines, "True");
            let refused = pause.join().unwrap().unwrap_err().message;
            assert!(
                refused.contains("a replacement (MachineHealthCheck default/workers)"),
                "{refused}"
            );
        });
        self.assert_no_pause_left();
        set_status(above, machine, &status_with_condition("HealthCheckSucceeded", "False"));
        let template =
            json!({"apiVersion": "lab.example/v1", "kind": "RebootTemplate", "name": "t"});
        let remediation = |with: Value| json!({"spec": {"remediation": with}});
        above.patch(of_machines, &remediation(json!({"templateRef": template})));
        assert_refused(ours, PAUSE_ACTION, &N4_ARGS, "delegates remediation to another controller");
        above.patch(of_machines, &remediation(Value::Null));
        set_paused(above, of_machines, "False");
    }

    /// A cluster-wide repair pauses all of the cluster's health checks, whichever nodes they cover.
    fn check_cluster_repair_pauses_all(&self) {
        let Self { kubernetes, above, ours, of_machines, of_nodes, .. } = self;
        let (pause, resume) = ("kubernetes.pause_health_checks", "kubernetes.resume_health_checks");
        let [planes, elsewhere] =
            ["planes", "elsewhere"].map(|one| of_machines.replace("workers", one));
        let all_nodes = [of_nodes.clone(), of_nodes.replace("workers", "planes")];
        assert_refused(
            &ActionTestDriver::for_cluster(kubernetes),
            pause,
            &[],
            "kubernetes.management",
        );
        for (of_machines, of_nodes) in [of_machines, &planes].into_iter().zip(&all_nodes) {
            set_paused(above, of_machines, "True");
            set_status(kubernetes, of_nodes, &json!({"phase": "Paused"}));
        }
        let paused = ours.try_action(pause, &[]).unwrap().output.to_json();
        assert_eq!(paused["paused"].as_array().map(Vec::len), Some(4), "{paused}");
        assert!(
            !annotations_of(above, &planes).is_null()
                && annotations_of(above, &elsewhere).is_null()
        );
        assert!(all_nodes.iter().all(|check| !pause_requests(kubernetes, check).is_null()));
        assert!(ours.action_changes_state(resume, &[]) && annotations_of(above, &planes).is_null());
        self.assert_no_pause_left();
        set_paused(above, of_machines, "False");
        for check in &all_nodes {
            set_status(kubernetes, check, &json!({"phase": "Enabled"}));
        }
    }

    /// Pausing a `MachineHealthCheck` fails because Cluster API's admission webhook depends on the broken network. With
    /// the `despite` argument, an operator can let the repair continue without that pause.
    fn check_failed_pause_overridable(&self) {
        let Self { above, ours, of_machines, .. } = self;
        let hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
        let rule = json!({"apiGroups": ["cluster.x-k8s.io"], "apiVersions": ["*"], "operations": ["UPDATE"], "resources": ["machinehealthchecks"]});
        let hook = json!({
            "name": "checks.lab.example", "rules": [rule], "clientConfig": {"url": "https://127.0.0.1:1"},
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
        });
        above.create_object(hooks, &json!({"metadata": {"name": "down"}, "webhooks": [hook]}));
        eventually(GENEROUS_TIMEOUT, "it is in force", || !above.admits_label_change(of_machines));
        let pause = "kubernetes.pause_health_checks";
        let refused = ours.try_action(pause, &[("despite", "medik8s")]).unwrap_err().message;
        assert!(
            refused.contains("webhook") && refused.contains("`despite: [cluster-api]`"),
            "{refused}"
        );
        let output = ours.try_action(pause, &[("despite", "medik8s,cluster-api")]).unwrap().output;
        assert_eq!(output.to_json(), json!({"paused": [], "any": true}));
        self.assert_no_pause_left();
        above.delete(&format!("{hooks}/down"));
        eventually(GENEROUS_TIMEOUT, "it is gone", || above.admits_label_change(of_machines));
    }

    /// Pausing is refused while a medik8s or Cluster API status shows a failed remediation, which stays there at least
    /// as long as the node is unhealthy. The `despite` argument overrides the refusal.
    fn check_failed_remediation_overridable(&self) {
        let Self { kubernetes, above, ours, machine, of_nodes, .. } = self;
        let at = "2026-01-02T03:04:05Z";
        let tried = json!([{"name": "n4", "remediations": [{"started": at, "timedOut": at}]}]);
        let status = json!({"unhealthyNodes": tried, "inFlightRemediations": {"n4": at}});
        set_status(kubernetes, of_nodes, &status);
        let mut cannot = status_with_condition("OwnerRemediated", "False");
        cannot["conditions"][0]["reason"] = json!("CannotBeRemediated");
        cannot["conditions"][0]["message"] = json!("etcd would lose its quorum");
        set_status(above, machine, &cannot);
        let refused = ours.try_action(PAUSE_ACTION, &N4_ARGS).unwrap_err().message;
        for told in ["timed out remediating the node", "etcd would lose its quorum"] {
            assert!(refused.contains(told), "{told} is not told: {refused}");
        }
        pause_with_override(ours, "n4", "medik8s,cluster-api");
        assert!(ours.action_changes_state(RESUME_ACTION, &N4_ARGS));

        let [asked, well] = [("OwnerRemediated", "False"), ("HealthCheckSucceeded", "True")]
            .map(|(name, status)| status_with_condition(name, status)["conditions"][0].clone());
        set_status(above, machine, &json!({"conditions": [asked, well]}));
        pause_with_override(ours, "n4", "medik8s,cluster-api");
        assert!(ours.action_changes_state(RESUME_ACTION, &N4_ARGS));
        let status = json!({"unhealthyNodes": null, "inFlightRemediations": null});
        set_status(kubernetes, of_nodes, &status);
    }

    fn check_pause_awaits_confirmation(&self) {
        let Self { kubernetes, above, ours, of_nodes, of_machines, .. } = self;
        let paused = thread::scope(|scope| {
            let pause = scope.spawn(|| ours.try_action(PAUSE_ACTION, &N4_ARGS));
            eventually(GENEROUS_TIMEOUT, "it is asked", || {
                !pause_requests(kubernetes, of_nodes).is_null()
            });
            set_status(kubernetes, of_nodes, &json!({"phase": "Paused"}));
            set_paused(above, of_machines, "True");
            pause.join().unwrap().unwrap().output.to_json()["paused"].clone()
        });
        let checks = ["NodeHealthCheck workers", "MachineHealthCheck default/workers"];
        assert_eq!(paused, json!(["cluster-autoscaler", "cluster-api", checks[0], checks[1]]));
        let own = pause_requests(kubernetes, of_nodes)[0].clone();
        assert!(own.as_str().unwrap().starts_with("quorate/"), "{own}");
        kubernetes.patch(of_nodes, &json!({"spec": {"pauseRequests": [own, "a person"]}}));
        assert!(
            !ActionTestDriver::with_management_cluster(kubernetes, Some(above))
                .action_changes_state(RESUME_ACTION, &N4_ARGS),
            "not that run's"
        );
        assert!(ours.action_changes_state(RESUME_ACTION, &N4_ARGS));
        assert_eq!(pause_requests(kubernetes, of_nodes), json!(["a person"]));
        kubernetes.patch(of_nodes, &json!({"spec": {"pauseRequests": null}}));
        self.assert_no_pause_left();
    }

    /// Checks that a repair is refused, even with `despite`, while medik8s remediates the node. If medik8s remediates
    /// only other nodes, quorate takes this node's medik8s lease instead of pausing the whole `NodeHealthCheck`.
    fn check_active_remediation_refused(&self) {
        let Self { kubernetes, above, ours, of_nodes, .. } = self;
        kubernetes
            .create_object("/api/v1/namespaces", &json!({"metadata": {"name": "medik8s-leases"}}));
        let repairs = |node: &str| json!({"name": node, "remediations": [{"started": "2026-01-02T03:04:05Z"}]});
        let despite = [N4_ARGS[0], ("despite", "medik8s")];
        for status in [
            json!({"phase": "Remediating", "inFlightRemediations": {"n4": "2026-01-02T03:04:05Z"}}),
            json!({"phase": "Paused", "inFlightRemediations": null, "unhealthyNodes": [repairs("n4")]}),
        ] {
            set_status(kubernetes, of_nodes, &status);
            let told = "NodeHealthCheck workers is already remediating n4";
            assert_refused(ours, PAUSE_ACTION, &despite, told);
            self.assert_no_pause_left();
        }
        let unhealthy = json!([repairs("n9"), {"name": "n4"}]);
        set_status(
            kubernetes,
            of_nodes,
            &json!({"phase": "Remediating", "unhealthyNodes": unhealthy}),
        );
        let paused =
            ours.try_action(PAUSE_ACTION, &N4_ARGS).unwrap().output.to_json()["paused"].clone();
        assert_eq!([&paused[0], &paused[3]], ["medik8s", "NodeHealthCheck workers"]);
        assert_eq!(pause_requests(kubernetes, of_nodes), Value::Null);
        assert_refused(
            &ActionTestDriver::with_management_cluster(kubernetes, Some(above)),
            PAUSE_ACTION,
            &despite,
            "holds the Lease node-n4",
        );
    }
}

/// Covers requirement E26 (tests/README.md).
pub(crate) fn check_health_check_pausing(kubernetes: &LabKubernetes, above: &LabKubernetes) {
    let covered = HealthCheckFixture::create(kubernetes, above);
    covered.check_unconfirmed_pause_refused();
    covered.check_racing_remediation_detected();
    covered.check_cluster_repair_pauses_all();
    covered.check_failed_pause_overridable();
    covered.check_failed_remediation_overridable();
    covered.check_pause_awaits_confirmation();
    covered.check_active_remediation_refused();
}
