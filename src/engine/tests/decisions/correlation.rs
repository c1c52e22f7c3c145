//! Combinations of quorum, node and API server alerts.
//!
//! The table is a snapshot: `situation | etcd, API, nodes | what each response does, and why | what was run`.

use crate::{
    harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster},
    kubernetes::node_runs::rules_with_node_ladder,
};
use quorate_domain::{cell::Cell, inventory::Mode};
use quorate_sim::{FakeTarget, SimulatedApiState, SimulatedMemberState, SimulatedNodeState};

/// An alert's name and its `node` label.
type AlertNameAndNode = (&'static str, &'static str);

const NODE_NOT_READY_ALERT: &str = "KubeNodeNotReady";
const API_DOWN_ALERT: &str = "KubeAPIDown";

/// Seconds to wait: longer than every grace period and tolerance.
const SETTLE_SECONDS: u64 = 420;

async fn start_zoned_harness() -> EngineHarness {
    let target = three_member_cluster()
        .nodes(["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9"])
        .zone("a", ["n1", "n4", "n5"])
        .zone("b", ["n2", "n6", "n7"])
        .zone("c", ["n3", "n8", "n9"]);
    EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(rules_with_node_ladder()), ..HarnessConfig::new(Mode::Auto) },
    )
    .await
}

/// Runs one situation and returns its line of the table.
async fn run_situation((name, happens, alerts): &OutageCase) -> String {
    let bed = start_zoned_harness().await;
    happens(&bed.target);
    for (alert, node) in *alerts {
        let labels = [("node", *node), ("instance", "10.0.0.7:8080")];
        let labels = if node.is_empty() { &labels[1..] } else { &labels[..] };
        bed.send_alert(alert, labels, true).await;
    }
    bed.advance_secs(SETTLE_SECONDS).await;
    describe_decisions(name, &bed).await
}

async fn describe_decisions(name: &str, bed: &EngineHarness) -> String {
    let cell = bed.handle.state().cell("c1").unwrap();
    let verdicts = describe_verdicts(&cell);
    let incidents = bed.incidents().await;
    let decided = incidents.iter().map(|incident| {
        let node =
            incident.subject.labels.first().map_or(String::new(), |(_, node)| format!(" {node}"));
        let standing = incident.decision.as_ref().unwrap();
        let reason = match incident.closed.map(|(outcome, _)| outcome.label()) {
            Some("deleted") => "deleted",
            _ => standing.reason.as_ref().unwrap_or(&standing.action),
        };
        format!("{}{node}: {reason}", incident.subject.response)
    });
    let mut decided: Vec<_> = decided.collect();
    decided.sort();
    let runs = bed.runs().await;
    let runs = runs.iter().map(|run| {
        let node = run.plan.nodes.keys().next().map_or(String::new(), |node| format!(" {node}"));
        format!("{}{node}: {}", run.plan.playbook, run.state())
    });
    let mut runs: Vec<_> = runs.collect();
    runs.dedup(); // The number of attempts depends on the backoff jitter.
    let or_none = |all: Vec<String>| if all.is_empty() { "-".to_owned() } else { all.join(", ") };
    format!("{name} | {verdicts} | {} | {}", or_none(decided), or_none(runs))
}

fn describe_verdicts(cell: &Cell) -> String {
    let seen = cell.last_kubernetes_observation().unwrap();
    let counts = seen.nodes.as_ref().unwrap().counts_by_verdict().into_iter();
    let counts: Vec<_> = counts.map(|(verdict, n)| format!("{n} {}", verdict.label())).collect();
    let etcd = cell.last_observation().unwrap().judgement.quorum.label();
    format!("{etcd}, {}, {}", seen.servers.verdict.label(), counts.join(" "))
}

fn make_hosts_unreachable(target: &FakeTarget, members: &[&str]) {
    for member in members {
        target.set_member_state(member, SimulatedMemberState::Unreachable);
    }
}

fn kill_nodes(target: &FakeTarget, nodes: &[&str]) {
    for node in nodes {
        target.set_node(node, SimulatedNodeState::Dead);
    }
}

/// A situation's name, the change to the cluster, and the alerts that fire.
type OutageCase = (&'static str, fn(&FakeTarget), &'static [AlertNameAndNode]);

const OUTAGE_CASES: &[OutageCase] = &[
    (
        "two hosts die",
        |it| make_hosts_unreachable(it, &["m2", "m3"]),
        &[
            (QUORUM_ALERT, ""),
            (NODE_NOT_READY_ALERT, "n2"),
            (NODE_NOT_READY_ALERT, "n3"),
            (API_DOWN_ALERT, ""),
        ],
    ),
    (
        "one host dies",
        |it| make_hosts_unreachable(it, &["m3"]),
        &[("etcdMembersDown", ""), (NODE_NOT_READY_ALERT, "n3")],
    ),
    (
        "etcd is cut in pieces, and a worker is said to be away",
        |it| it.set_partitioned(true),
        &[
            (QUORUM_ALERT, ""),
            ("etcdNoLeader", ""),
            (NODE_NOT_READY_ALERT, "n4"),
            (API_DOWN_ALERT, ""),
        ],
    ),
    (
        "one member ends",
        |it| it.set_member_state("m3", SimulatedMemberState::Stopped),
        &[("etcdNoLeader", "")],
    ),
    ("a rule lies about the quorum", |_| (), &[(QUORUM_ALERT, "")]),
    (
        "a zone is lost",
        |it| kill_nodes(it, &["n4", "n5"]),
        &[(NODE_NOT_READY_ALERT, "n4"), (NODE_NOT_READY_ALERT, "n5")],
    ),
    (
        "most nodes are lost",
        |it| kill_nodes(it, &["n4", "n5", "n6", "n7", "n8", "n9"]),
        &[(NODE_NOT_READY_ALERT, "n4"), (NODE_NOT_READY_ALERT, "n6"), (NODE_NOT_READY_ALERT, "n8")],
    ),
    ("one node is lost", |it| kill_nodes(it, &["n4"]), &[(NODE_NOT_READY_ALERT, "n4")]),
    (
        "two alerts tell of one node",
        |it| kill_nodes(it, &["n4"]),
        &[(NODE_NOT_READY_ALERT, "n4"), ("KubeNodeUnreachable", "n4")],
    ),
    (
        "the API servers fail",
        |it| it.set_api_server_state(SimulatedApiState::Fails),
        &[(API_DOWN_ALERT, ""), (NODE_NOT_READY_ALERT, "n4")],
    ),
    (
        "the API servers fail, and no alert says so",
        |it| it.set_api_server_state(SimulatedApiState::Fails),
        &[(NODE_NOT_READY_ALERT, "n4")],
    ),
    ("an alert is frozen", |_| (), &[(NODE_NOT_READY_ALERT, "n4")]),
    ("a node was deleted", |it| it.delete_node("n4"), &[(NODE_NOT_READY_ALERT, "n4")]),
    ("an alert names no node", |it| kill_nodes(it, &["n4"]), &[(NODE_NOT_READY_ALERT, "")]),
    (
        "a person works on a node",
        |it| {
            it.cordon("n4");
            kill_nodes(it, &["n4"]);
        },
        &[(NODE_NOT_READY_ALERT, "n4")],
    ),
];

/// Covers requirements C9, E9, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn situations_choose_their_first_step() {
    let mut table = Vec::new();
    for situation in OUTAGE_CASES {
        table.push(run_situation(situation).await);
    }
    insta::assert_snapshot!(table.join("\n"));
}

/// Covers requirement E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn flapping_node_is_not_repaired() {
    let bed = start_zoned_harness().await;
    for round in 0..20 {
        let state =
            if round % 2 == 0 { SimulatedNodeState::NotReady } else { SimulatedNodeState::Ready };
        bed.target.set_node("n4", state);
        bed.send_alert(NODE_NOT_READY_ALERT, &[("node", "n4")], round % 2 == 0).await;
        bed.advance_secs(45).await;
    }
    assert!(bed.runs().await.is_empty());
}

/// When quorum returns, all node statuses in Kubernetes are stale. A node that is really down is repaired only after
/// the others have reported again.
/// Covers requirements C9, E9, E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn quarantine_delays_node_repair_after_outage() {
    let bed = start_zoned_harness().await;
    bed.lose_majority().await;
    bed.send_alert(API_DOWN_ALERT, &[], true).await;
    bed.send_alert(NODE_NOT_READY_ALERT, &[("node", "n4")], true).await;
    kill_nodes(&bed.target, &["n4"]);
    let rebuilt = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    let held = async |bed: &EngineHarness| {
        let reason = bed.decision_reason("node-not-ready").await;
        assert!(["inhibited", "grace"].contains(&reason.as_str()), "{reason}");
    };
    while !rebuilt(&bed).await {
        held(&bed).await;
        bed.advance_secs(5).await;
    }
    let phase = async |bed: &EngineHarness| bed.incidents().await[0].phase();
    bed.wait_until(60, "the quarantine begins", async |bed| phase(bed).await == "quarantine").await;
    let began = bed.now();
    let bed = bed.crash_and_restart().await;
    while phase(&bed).await == "quarantine" {
        held(&bed).await;
        assert_eq!(bed.runs().await.len(), 1);
        bed.advance_secs(5).await;
    }
    let lasted = bed.now().since(began).as_secs();
    assert!((115..300).contains(&lasted), "{lasted}");
    bed.wait_until(600, "the node is repaired", async |bed| bed.runs().await.len() == 2).await;
    assert!(bed.runs().await[1].plan.nodes.contains_key("n4"));
}

/// Covers requirements C3, C4 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn watching_response_needs_no_alert() {
    let mut files = rules_with_node_ladder();
    for (_, text) in files.iter_mut().filter(|(name, _)| name.contains("node-not-ready")) {
        *text = text.replace("watch: auto", "watch: true");
    }
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
    let bed = EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    bed.advance_secs(600).await;
    assert!(bed.incidents().await.is_empty());
    kill_nodes(&bed.target, &["n4"]);
    bed.wait_until(600, "it is repaired", async |bed| !bed.runs().await.is_empty()).await;
    let incidents = bed.incidents().await;
    assert_eq!(incidents.len(), 1);
    assert!(incidents[0].timeline[0].1.contains("without an alert"));
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
}
