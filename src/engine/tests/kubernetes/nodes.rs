//! Verdicts for nodes and API servers.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    crash::termination::setup_with_steps,
    harness::{
        EngineHarness, HarnessConfig, let_cells_process_alerts, sample_attribution,
        three_member_cluster,
    },
};
use quorate_domain::{
    cell::commands::types::ManualRunRequest, inventory::Mode, run::event::Outcome,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, SimulatedApiState, SimulatedMemberState, SimulatedNodeState};
use quorate_targets::Target;

fn four_node_cluster() -> FakeTarget {
    three_member_cluster().nodes(["n1", "n2", "n3", "n4"])
}

async fn start_harness() -> EngineHarness {
    EngineHarness::start_probed(four_node_cluster(), HarnessConfig::new(Mode::Auto)).await
}

/// The verdicts on the API servers and on each node.
async fn verdicts(bed: &EngineHarness) -> (&'static str, Vec<&'static str>) {
    let read = bed.handle.read(|state| {
        let cell = state.cell("c1").unwrap();
        let seen = cell.last_kubernetes_observation().unwrap();
        let nodes = seen.nodes.iter().flat_map(|nodes| nodes.nodes.values());
        (seen.servers.verdict.label(), nodes.map(|node| node.verdict.label()).collect())
    });
    read.await.unwrap()
}

async fn assert_verdicts_within(bed: &EngineHarness, within: u64, api: &str, nodes: [&str; 4]) {
    let is_so = async |bed: &EngineHarness| verdicts(bed).await == (api, nodes.to_vec());
    for _ in 0..within {
        if is_so(bed).await {
            return;
        }
        bed.advance_secs(1).await;
    }
    panic!("not within {within} s: {api} {nodes:?}, but {:?}", verdicts(bed).await);
}

/// Covers requirements C1, C4, C17 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn node_incident_closes_on_recovery() {
    let bed = start_harness().await;
    bed.target.set_node("n1", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    assert_verdicts_within(&bed, 90, "up", ["unreachable", "ready", "ready", "ready"]).await;
    let repaired = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(600, "its kubelet is started again", repaired).await;
    assert_verdicts_within(&bed, 1, "up", ["ready"; 4]).await;
    let closed = async |bed: &EngineHarness| bed.first_incident_outcome().await.is_some();
    bed.wait_until(240, "it closes by what is seen, whatever the alert says", closed).await;
}

/// The API server stores its state in this etcd, so without a quorum it reports nothing new. When quorum returns, a
/// node that died meanwhile still appears ready, and the leases of live nodes look stale. Each node's verdict must stay
/// unknown until its lease is seen renewing or stalled.
/// Covers requirements C9, C17, E9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn nodes_stay_unknown_until_leases_renew() {
    let bed = start_harness().await;
    assert_verdicts_within(&bed, 1, "up", ["ready"; 4]).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    assert_verdicts_within(&bed, 20, "down", ["unknown"; 4]).await;
    bed.target.set_node("n1", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    bed.advance_secs(300).await;
    assert_verdicts_within(&bed, 1, "down", ["unknown"; 4]).await;
    assert_eq!(bed.decision_reason("node-not-ready").await, "unknown");
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    assert_verdicts_within(&bed, 30, "up", ["unknown"; 4]).await;
    assert_verdicts_within(&bed, 30, "up", ["unknown", "ready", "ready", "ready"]).await;
    assert_verdicts_within(&bed, 90, "up", ["unreachable", "ready", "ready", "ready"]).await;
}

/// Covers requirement E9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn hung_api_delays_no_etcd_probe() {
    let bed = start_harness().await;
    bed.target.set_api_server_state(SimulatedApiState::Hangs);
    assert_verdicts_within(&bed, 30, "unknown", ["unknown"; 4]).await;
    for _ in 0..20 {
        bed.advance_secs(5).await;
        let looked = bed
            .handle
            .read(|state| state.cell("c1").unwrap().last_observation().unwrap().evidence.at);
        let ago = bed.now().since(looked.await.unwrap());
        assert!(ago.as_secs() <= 10, "{ago:?}");
    }
    bed.target.set_api_server_state(SimulatedApiState::Runs);
    assert_verdicts_within(&bed, 100, "up", ["ready"; 4]).await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn node_watch_follows_reloads_and_shutdown() {
    let (old, new) = (four_node_cluster(), four_node_cluster());
    let bed = EngineHarness::start_probed(old.clone(), HarnessConfig::new(Mode::Auto)).await;
    assert_eq!(old.active_node_watches(), 1);
    let other = |target: &FakeTarget| {
        let cluster = Arc::new(bed.clusters[0].0.as_ref().clone());
        vec![(cluster, Arc::new(target.clone()) as Arc<dyn Target>)]
    };
    let clusters = other(&new);
    bed.reload_clusters(clusters.clone()).await;
    assert_eq!((old.active_node_watches(), new.active_node_watches()), (0, 1));
    bed.reload_clusters(clusters).await;
    assert_eq!(new.active_node_watches(), 1, "the same entry: it goes on");
    bed.reload_clusters(Vec::new()).await;
    assert_eq!(new.active_node_watches(), 0);
    bed.reload_clusters(other(&old)).await;
    assert_eq!(old.active_node_watches(), 1);
    bed.stop().await;
    let_cells_process_alerts().await;
    assert_eq!(old.active_node_watches(), 0);
}

/// Covers requirements C14, C(f) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn wait_uses_only_fresh_node_probes() {
    let steps = r#"
    - name: ready
      wait: {until: 'api.verdict == "up" && nodes["n1"].ready', timeout: 3m, poll: 5s}
"#;
    let bed = EngineHarness::start_probed(four_node_cluster(), setup_with_steps(steps)).await;
    bed.target.set_node("n1", SimulatedNodeState::NotReady);
    let by_hand = ManualRunRequest {
        cluster: "c1".into(),
        playbook: "etcd-rebuild-hosts".into(),
        params: BTreeMap::new(),
        attribution: sample_attribution(),
        overrides: Vec::new(),
    };
    bed.command(OperatorCommand::Run(Box::new(by_hand))).await.unwrap();
    bed.advance_secs(30).await;
    assert!(bed.runs().await[0].finished.is_none(), "it was ready at the look before");
    bed.target.set_node("n1", SimulatedNodeState::Ready);
    let began = bed.now();
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!(run.finished.map(|(outcome, ..)| outcome), Some(Outcome::Succeeded));
    assert!(bed.now().since(began).as_secs() <= 6, "each poll looks again");
}

/// Covers requirement C17 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lease_evidence_expires_with_incident() {
    let bed = start_harness().await;
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    bed.wait_until(600, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    bed.target.set_node("n2", SimulatedNodeState::Dead);
    assert_verdicts_within(&bed, 90, "up", ["ready", "unreachable", "ready", "ready"]).await;
}

/// Covers requirement C20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn node_verdict_time_survives_restart() {
    let since = async |bed: &EngineHarness| {
        bed.handle.read(|state| state.cell("c1").unwrap().node("n1").unwrap().since).await.unwrap()
    };
    let mut bed = start_harness().await;
    for state in [SimulatedNodeState::NotReady, SimulatedNodeState::Dead] {
        let began = bed.now();
        bed.target.set_node("n1", state);
        bed.advance_secs(120).await;
        let before = since(&bed).await;
        assert!(before >= began);
        bed = bed.crash_and_restart().await;
        bed.advance_secs(30).await;
        assert_eq!(since(&bed).await, before);
    }
}
