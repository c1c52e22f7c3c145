//! Several runs at once: locks, the queue, budgets, recovery and linked incidents.

mod budgets;
mod locks;
mod node_responses;
mod outages;
mod properties;
mod queue;
mod recovery;
mod simulation;

use std::{sync::Arc, time::Duration};

use crate::harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster};
use quorate_domain::{
    base::time::Time,
    cell::{
        Cell,
        admit::queue::{QueueEntry, Waiter},
    },
    inventory::{DisruptionBudget, Mode},
    rules::{response::NodeLimit, scenario::ScriptedQuery},
    run::state::Run,
};
use quorate_sim::{FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedNodeState};

/// A response that drains ready nodes unattended, and one that cleans disks. Tests append steps to the last playbook.
const OWN_RULES: &str = r#"
apiVersion: quorate/v1
kind: Response
metadata: {name: worn-node}
spec:
  about: node
  subject: [cluster, node]
  signals: {worn: '{alertname="NodeWorn", node!=""}'}
  when: 'signals.worn.firing > 0'
  confirm: 'signals.worn.firing > 0 && !nodes[subject.node].cordoned'
  grace: {for: 30s, samples: 3, max_gap: 20s}
  concurrency: 3
  ladder: [{playbook: node-drain, with: {node: "${subject.node}"}}]
---
apiVersion: quorate/v1
kind: Response
metadata: {name: disk}
spec:
  about: host
  subject: [cluster, instance]
  signals: {disk: '{alertname="DiskFull"}'}
  when: 'signals.disk.firing > 0'
  queries: {free: 'free{instance="${subject.instance}"}'}
  confirm: 'queries.free < 5.0'
  grace: {for: 30s, samples: 3, max_gap: 20s}
  concurrency: 2
  guards: {cooldown: 10s}
  ladder: [{playbook: clean, with: {host: "${host}"}}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: clean, description: For a test.}
spec:
  destroys: nothing
  timeout: 3h
  params: {host: {type: host, required: true}}
  steps:
    - name: clean
      host.run: {host: "${params.host}", argv: [/bin/clean], changes: data}
      undo: [{http.request: {method: POST, url: "http://api/undo", changes: service}}]
"#;

/// The shipped rules and `own`. `node-not-ready` gets short waits, and repairs `node_limit` nodes at once.
fn rules(own: &str, node_limit: usize) -> Vec<(String, String)> {
    let mut files = shipped_rules();
    let (_, text) = files.iter_mut().find(|(name, _)| name.contains("node-not-ready")).unwrap();
    let limit = node_limit.to_string();
    for (old, new) in [
        ("{for: 2m, samples: 8, max_gap: 30s}", "{for: 30s, samples: 3, max_gap: 20s}"),
        ("tolerance: 2m", "tolerance: 30s"),
        ("after: 15m", "after: 1m"),
        ("{limit: 10%, min: 2, max: 20}", limit.as_str()),
    ] {
        assert!(text.contains(old), "node-not-ready no longer has `{old}`");
        *text = text.replace(old, new);
    }
    files.push(("own.yaml".into(), own.into()));
    files
}

/// `auto` mode, with two kubelet restarts at once.
fn config(own: &str) -> HarnessConfig {
    HarnessConfig {
        rules: Some(rules(own, 2)),
        runs_concurrent: 16,
        ..HarnessConfig::new(Mode::Auto)
    }
}

fn config_with_budget(nodes: usize, per_hour: usize) -> HarnessConfig {
    let (nodes, per_hour) = (NodeLimit::Nodes(nodes), NodeLimit::Nodes(per_hour));
    let disruption_budget = DisruptionBudget { nodes, per_zone: None, per_hour };
    HarnessConfig { disruption_budget, ..config(OWN_RULES) }
}

/// A cluster with the nodes `n1` to `n<count>`. The first three are the control plane, and every disk reads as full.
fn cluster(count: usize) -> FakeTarget {
    let target = three_member_cluster().with_control_planes(["h-m1", "h-m2", "h-m3"]);
    for nth in 1..=count {
        target.set_node(&format!("n{nth}"), SimulatedNodeState::Ready);
    }
    target.script_query(ScriptedQuery {
        name: "free".into(),
        containing: String::new(),
        result: Ok(2.0),
    });
    target
}

/// Delays the reply to every call of an action.
fn slow(action: &str, seconds: u64) -> Fault {
    let late = FaultBehavior::Late(Duration::from_secs(seconds));
    Fault::new(FaultedRequestKind::Act, action, late).from_nth_call(1)
}

fn cell(bed: &EngineHarness) -> Arc<Cell> {
    bed.handle.state().cell("c1").unwrap()
}

/// Makes the nodes with these numbers not ready, and fires their alerts.
async fn fail_nodes(bed: &EngineHarness, numbers: impl IntoIterator<Item = usize>) {
    for nth in numbers {
        let node = format!("n{nth}");
        bed.target.set_node(&node, SimulatedNodeState::NotReady);
        bed.send_alert("KubeNodeNotReady", &[("node", node.as_str())], true).await;
    }
}

async fn send_worn_alert(bed: &EngineHarness, node: &str, firing: bool) {
    bed.send_alert("NodeWorn", &[("node", node)], firing).await;
}

async fn send_disk_alert(bed: &EngineHarness, node: &str, firing: bool) {
    let instance = format!("h-{node}:9100");
    bed.send_alert("DiskFull", &[("instance", instance.as_str())], firing).await;
}

fn has_succeeded(run: &Run) -> bool {
    run.state() == "succeeded"
}

/// Waits until at least `count` runs satisfy `is_meant`, and returns them, oldest first.
async fn wait_for_runs(
    bed: &EngineHarness,
    count: usize,
    is_meant: impl Fn(&Run) -> bool,
) -> Vec<Run> {
    let has_enough = async |bed: &EngineHarness| {
        cell(bed).state.runs.values().filter(|run| is_meant(run)).count() >= count
    };
    bed.wait_until(900, &format!("{count} matching runs"), has_enough).await;
    let mut runs = bed.runs().await;
    runs.retain(is_meant);
    runs
}

/// Waits until the incident of a node is in the queue, and returns its entry.
async fn wait_until_queued(bed: &EngineHarness, node: &str) -> QueueEntry {
    let entry = |bed: &EngineHarness| {
        let cell = cell(bed);
        let incident = cell.state.open_incidents().find(|one| one.subject.node() == Some(node))?;
        cell.queue_entry(Waiter::Incident(incident.id)).cloned()
    };
    bed.wait_until(300, "the incident queues", async |bed| entry(bed).is_some()).await;
    entry(bed).unwrap()
}

fn was_open_at(run: &Run, at: Time) -> bool {
    run.started_at <= at && run.finished.as_ref().is_none_or(|(.., end)| at < *end)
}

/// The highest number of these runs that were open at the same time.
fn most_at_once(runs: &[Run]) -> usize {
    let open_at = |at: Time| runs.iter().filter(|run| was_open_at(run, at)).count();
    runs.iter().map(|run| open_at(run.started_at)).max().unwrap_or_default()
}

/// The names of the nodes that runs have cordoned.
fn cordoned(bed: &EngineHarness) -> Vec<String> {
    bed.target.cordons_by_runs().iter().map(|(node, _)| node.to_string()).collect()
}
