//! quorate never causes Cluster API's real health check controller to replace a machine.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{
    harness::{Daemon, GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, eventually},
    kubernetes::{
        controllers::{annotations_of, create_daemon_set, create_machine},
        drains::ActionTestDriver,
        health_checks::create_machine_health_check,
        rbac::{await_node_verdict, start_and_approve, start_with_drain_role},
    },
    steps::{await_run, step_output},
};

const NODES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// Long enough for two reconciliations. The controller reconciles a health check at most once every 15 s.
const TWO_RECONCILES: Duration = Duration::from_secs(35);

pub(crate) fn has_condition(object: &Value, condition: &str, status: &str) -> bool {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.any(|one| one["type"] == condition && one["status"] == status)
}

/// Five nodes with Machines, and a health check that remediates only while at most one is unhealthy.
struct HealthCheckLimitFixture {
    kubernetes: LabKubernetes,
    machines: [String; 5],
    check: String,
    _controller: Daemon,
}

impl HealthCheckLimitFixture {
    fn create(kubernetes: LabKubernetes) -> Self {
        let controller = kubernetes.start_health_checks();
        let own = json!({"cluster.x-k8s.io/cluster-name": "lab"});
        let machines = NODES.map(|node| create_machine(&kubernetes, &kubernetes, node));
        let check = create_machine_health_check(&kubernetes, "workers", &own);
        for path in machines.iter().chain([&check]) {
            kubernetes.patch(path, &json!({"metadata": {"labels": own}}));
        }
        let ill = json!([{"type": "Ready", "status": "False", "timeoutSeconds": 5}]);
        let spec = json!({
            "checks": {"unhealthyNodeConditions": ill},
            "remediation": {"triggerIf": {"unhealthyLessThanOrEqualTo": 1}},
        });
        kubernetes.patch(&check, &json!({"spec": spec}));
        let bed = Self { kubernetes, machines, check, _controller: controller };
        bed.await_healthy(5);
        bed
    }

    #[track_caller]
    fn await_healthy(&self, count: u8) {
        eventually(GENEROUS_TIMEOUT, &format!("it finds {count} healthy"), || {
            let check = self.kubernetes.get(&self.check);
            has_condition(&check, "Paused", "False") && check["status"]["currentHealthy"] == count
        });
    }

    fn machines_marked_for_remediation(&self) -> Vec<&String> {
        let is_so =
            |path: &&String| has_condition(&self.kubernetes.get(path), "OwnerRemediated", "False");
        self.machines.iter().filter(is_so).collect()
    }

    #[track_caller]
    fn assert_none_remediated(&self) {
        let began = Instant::now();
        eventually(GENEROUS_TIMEOUT, "it has had two turns", || {
            assert_eq!(self.machines_marked_for_remediation(), Vec::<&String>::new());
            began.elapsed() > TWO_RECONCILES
        });
    }
}

/// Covers requirements E24, E26 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn run_never_triggers_machine_replacement() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let bed = HealthCheckLimitFixture::create(LabKubernetes::start_with_nodes(&etcd, &NODES));
    let kubernetes = &bed.kubernetes;
    let plugin = create_daemon_set(kubernetes, "weave-net");
    let quorate = start_with_drain_role(&etcd, kubernetes);
    for node in ["n1", "n2"] {
        kubernetes.set_network_ready(node, false);
    }
    bed.await_healthy(3);

    // Two nodes are unhealthy, which is over the `MachineHealthCheck`'s limit for remediation. A repair of `n1` must
    // pause the whole check. If it excluded only `n1`, `n2` would count as the only unhealthy node and be replaced.
    let (ours, n1) = (ActionTestDriver::for_cluster(kubernetes), [("node", "n1")]);
    assert!(ours.action_changes_state("kubernetes.pause_healers", &n1));
    bed.assert_none_remediated();
    assert!(ours.action_changes_state("kubernetes.resume_healers", &n1));
    bed.await_healthy(3);

    // The nodes recover one at a time. The last is one that an operator has cordoned.
    kubernetes.patch("/api/v1/nodes/n2", &json!({"spec": {"unschedulable": true}}));
    kubernetes.set_account_role(&LabKubernetes::role_for(&["network-restart"]));
    await_node_verdict(&quorate, "n2", "excluded");
    start_and_approve(&quorate, &["network-restart"]);
    eventually(GENEROUS_TIMEOUT, "it is restarted", || {
        kubernetes.get(&plugin)["metadata"]["generation"] == 2
    });
    kubernetes.set_network_ready("n1", true);
    bed.assert_none_remediated();
    kubernetes.set_network_ready("n2", true);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(
        step_output(&run, "checks")["paused"],
        json!(["MachineHealthCheck default/workers"])
    );
    bed.await_healthy(5);
    assert!(
        bed.machines_marked_for_remediation().is_empty()
            && annotations_of(kubernetes, &bed.check).is_null()
    );

    // After the run, the health check is active again.
    kubernetes.set_network_ready("n3", false);
    eventually(GENEROUS_TIMEOUT, "n3 is condemned", || {
        bed.machines_marked_for_remediation() == [&bed.machines[2]]
    });
    let refused = ours.try_action("kubernetes.pause_healers", &[("node", "n3")]).unwrap_err();
    assert!(refused.message.contains("has requested a replacement"), "{refused}");
}
