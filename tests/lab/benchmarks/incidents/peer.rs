//! Cluster API's real `MachineHealthCheck` controller and quorate watch the same nodes, and neither knows of the other.
//!
//! A decision is quorate's request to fence a node, or the controller's mark for remediation on the node's Machine.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    Deployment, POLL_INTERVAL,
    nodes::{PowerControl, Workload, with_nodes},
    report_duration, report_figure, text_of,
};
use crate::{
    harness::{GENEROUS_TIMEOUT, HostNamespaces, LabKubernetes, eventually},
    kubernetes::{
        controllers::create_machine, health_check_limits::has_condition,
        health_checks::create_machine_health_check,
    },
};

const MACHINES_PATH: &str = "/apis/cluster.x-k8s.io/v1beta2/namespaces/default/machines";
/// The timeout in Cluster API's documentation, and the grace period of `node-not-ready`.
const TIMEOUTS: [(&str, u64); 2] = [("documented", 300), ("equal", 120)];
/// The name of each fault, the number of nodes, and how many of them die.
const FAULTS: [(&str, u8, usize); 3] = [("node", 5, 1), ("rack", 30, 8), ("stall", 5, 1)];
/// Longer than both timeouts.
const STALL: Duration = Duration::from_secs(330);
const LIMIT: Duration = Duration::from_mins(15);

/// Creates a Machine for each node, and the health check for workers from Cluster API's documentation.
fn create_health_check(kubernetes: &LabKubernetes, nodes: u8, timeout: u64) {
    let labels = json!({"cluster.x-k8s.io/cluster-name": "lab"});
    for node in (1..=nodes).map(|n| format!("n{n}")) {
        let machine = create_machine(kubernetes, kubernetes, &node);
        kubernetes.patch(&machine, &json!({"metadata": {"labels": labels}}));
        // quorate would follow these to the Machine, and leave the node to the controller.
        let links =
            json!({"cluster.x-k8s.io/machine": null, "cluster.x-k8s.io/cluster-namespace": null});
        kubernetes
            .patch(&format!("/api/v1/nodes/{node}"), &json!({"metadata": {"annotations": links}}));
    }
    let check = create_machine_health_check(kubernetes, "workers", &labels);
    let conditions = ["Unknown", "False"]
        .map(|status| json!({"type": "Ready", "status": status, "timeoutSeconds": timeout}));
    let spec = json!({
        "checks": {"nodeStartupTimeoutSeconds": 600, "unhealthyNodeConditions": conditions},
        "remediation": {"triggerIf": {"unhealthyLessThanOrEqualTo": "40%"}},
    });
    kubernetes.patch(&check, &json!({"metadata": {"labels": labels}, "spec": spec}));
    eventually(GENEROUS_TIMEOUT, "the health check finds every node healthy", || {
        kubernetes.get(&check)["status"]["currentHealthy"] == nodes
    });
}

/// The nodes for which quorate has decided on a repair, and those for which the controller has.
fn decided_nodes(kubernetes: &LabKubernetes, deployment: &Deployment) -> [BTreeSet<String>; 2] {
    let runs = deployment.list("runs").into_iter().filter(|run| run["ask"].is_object());
    let machines = kubernetes.get(MACHINES_PATH)["items"].as_array().cloned().unwrap_or_default();
    let marked = machines.iter().filter(|it| has_condition(it, "OwnerRemediated", "False"));
    let name = |name: &Value| text_of(name).to_owned();
    [
        runs.map(|run| name(&run["subject"]["node"])).collect(),
        marked.map(|machine| name(&machine["metadata"]["name"])).collect(),
    ]
}

/// Freezes the API server once it shows the dead node. Reports how many pages quorate sends meanwhile.
fn stall_api_server(name: &str, kubernetes: &LabKubernetes, deployment: &Deployment, dead: &str) {
    eventually(GENEROUS_TIMEOUT, "the node is marked", || {
        kubernetes.node_ready_status(dead) != "True"
    });
    let earlier_pages = deployment.pages().len();
    kubernetes.signal_api_server(Signal::STOP);
    thread::sleep(STALL);
    report_figure(
        &format!("{name}_pages"),
        &(deployment.pages().len() - earlier_pages).to_string(),
    );
    deployment.print_state();
    kubernetes.signal_api_server(Signal::CONT);
}

/// Reports when each side has decided on all victims, and on how many healthy nodes it has decided by the end.
fn measure(name: &str, workload: &Workload<'_>, deployment: &Deployment, victims: &[String]) {
    for node in victims {
        workload.kill_machine(node);
    }
    if name.starts_with("stall") {
        stall_api_server(name, workload.kubernetes, deployment, &victims[0]);
    }
    let (began, mut took) = (Instant::now(), [None; 2]);
    let mut decided = [BTreeSet::new(), BTreeSet::new()];
    while took.contains(&None) && began.elapsed() < LIMIT {
        thread::sleep(POLL_INTERVAL);
        for (side, nodes) in decided_nodes(workload.kubernetes, deployment).into_iter().enumerate()
        {
            decided[side].extend(nodes);
            if victims.iter().all(|node| decided[side].contains(node)) {
                took[side].get_or_insert_with(|| began.elapsed());
            }
        }
    }
    deployment.print_state();
    for ((side, took), nodes) in ["quorate", "peer"].into_iter().zip(took).zip(decided) {
        let took = took.unwrap_or_else(|| panic!("{name}: {side} has decided only on {nodes:?}"));
        report_duration(&format!("{name}_{side}_ms"), took);
        report_figure(
            &format!("{name}_{side}_healthy"),
            &(nodes.len() - victims.len()).to_string(),
        );
    }
}

/// Runs every fault with both timeouts, side by side.
#[test]
#[ignore = "tier: all"]
fn of_a_health_check() {
    HostNamespaces::run_test(1, "benchmarks::incidents::peer::of_a_health_check", |_| {
        let cases = FAULTS.iter().flat_map(|fault| TIMEOUTS.map(|timeout| (*fault, timeout)));
        let (booted, ready) = (&AtomicUsize::new(0), &AtomicUsize::new(0));
        let await_count = |counter: &AtomicUsize, count| {
            eventually(LIMIT, "the other cases start", || counter.load(Ordering::SeqCst) >= count);
        };
        thread::scope(|scope| {
            for (turn, ((fault, nodes, dead), (setting, timeout))) in cases.enumerate() {
                await_count(booted, turn.saturating_sub(1)); // A case that boots keeps a core busy.
                scope.spawn(move || {
                    with_nodes(nodes, PowerControl::Present, |workload, deployment| {
                        let _controller = workload.kubernetes.start_health_checks();
                        create_health_check(workload.kubernetes, nodes, timeout);
                        booted.fetch_add(1, Ordering::SeqCst);
                        deployment.await_monitoring();
                        ready.fetch_add(1, Ordering::SeqCst);
                        await_count(ready, FAULTS.len() * TIMEOUTS.len());
                        let name = format!("{fault}_{setting}");
                        measure(&name, workload, deployment, &workload.victims(dead));
                    });
                });
            }
        });
    });
}
