//! Failure modes of another node remediation controller.

use super::node_runs::{rules_with_node_ladder, start_manual_restart, wait_for_restart};
use crate::harness::{
    EngineHarness, HarnessConfig, advance_paused_clock, let_cells_process_alerts,
    sample_attribution, three_member_cluster,
};
use quorate_domain::{
    cell::commands::types::OperatorCommandError, incident::backoff::Ledger, inventory::Mode,
    journal::health::ClusterComponent, rules::action::ErrorKind, run::event::Outcome,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedNodeState,
};
use quorate_store::{Store, StreamName};

const NODE_NOT_READY_ALERT: &str = "KubeNodeNotReady";

fn four_node_cluster() -> FakeTarget {
    three_member_cluster().nodes(["n1", "n2", "n3", "n4"])
}

async fn start_harness(target: FakeTarget) -> EngineHarness {
    EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(rules_with_node_ladder()), ..HarnessConfig::new(Mode::Auto) },
    )
    .await
}

async fn fail_node_and_alert(bed: &EngineHarness) {
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.send_alert(NODE_NOT_READY_ALERT, &[("node", "n4")], true).await;
}

async fn wait_for_run_outcome(bed: &EngineHarness, nth: usize) -> (Outcome, String) {
    let is_over = async |bed: &EngineHarness| {
        bed.runs().await.get(nth).is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(1200, "the run ends", is_over).await;
    let (outcome, failure, ..) = bed.runs().await.swap_remove(nth).finished.unwrap();
    (outcome, failure.map_or(String::new(), |failure| failure.message))
}

async fn total_repair_attempts(bed: &EngineHarness) -> u64 {
    bed.read_cluster_state(|state| state.ledgers.values().map(Ledger::total_attempts).sum()).await
}

/// Covers requirements C14, C(f), C(j) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_kubelet_restart_fails_repair() {
    let mut files = rules_with_node_ladder();
    for (_, text) in files.iter_mut().filter(|(name, _)| name == "restart.yaml") {
        *text = text.replace("host.run", "host.service.restart");
        *text = text.replace("argv: [/srv/restart], changes: service", "service: kubelet");
    }
    let target = four_node_cluster().fail_from_nth_call("host.service.restart", 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(
        target,
        HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    fail_node_and_alert(&bed).await;
    let (ended, why) = wait_for_run_outcome(&bed, 0).await;
    assert_eq!(ended, Outcome::Undone);
    assert!(why.contains("host.service.restart"), "{why}");
    let ledger =
        bed.read_cluster_state(|state| state.ledgers.values().next().cloned()).await.unwrap();
    assert_eq!((ledger.failures, ledger.last_success()), (1, None));
    assert!(
        bed.read_cluster_state(|state| state
            .health
            .contains_key(&ClusterComponent::Node("n4".into())))
            .await
    );
}

/// Covers requirements C11, C16, C(n) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn repair_with_custom_timeout() {
    let mut files = rules_with_node_ladder();
    for (_, text) in files.iter_mut().filter(|(name, _)| name == "restart.yaml") {
        *text = text.replace("timeout: 10m", "timeout: 1m").replace("  verify:", UNREACHED_STEP);
    }
    let bed = EngineHarness::start_probed(
        four_node_cluster(),
        HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) },
    )
    .await;
    fail_node_and_alert(&bed).await;
    wait_for_restart(&bed).await;
    let (ended, why) = wait_for_run_outcome(&bed, 0).await;
    assert!(why.contains("exceeded its timeout of 1m"), "{why}");
    // The run's timeout ends its three-minute `wait`, which is polled every five seconds.
    let took = bed.now().since(bed.runs().await[0].started_at).as_secs();
    assert!((60..=66).contains(&took), "{took} s");
    assert_eq!((ended, bed.target.effect_count("host.run")), (Outcome::Undone, 1));
}

/// An extra playbook step, which must never start.
const UNREACHED_STEP: &str = r#"    - name: again
      host.run: {host: "${hosts.of_node(params.node)}", argv: [/srv/again], changes: service}
  verify:"#;

async fn health_record_count(bed: &EngineHarness) -> usize {
    let entries = bed.store.read(&StreamName::Cluster("c1".into()), 0).await.unwrap();
    entries.iter().filter(|entry| entry.kind == "health_changed").count()
}

/// Covers requirements C5, C17, C20, C(a) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn health_only_persists_when_state_changes() {
    let bed =
        EngineHarness::start_probed(four_node_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.advance_secs(600).await;
    assert_eq!(health_record_count(&bed).await, 0);
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(600).await;
    assert_eq!(health_record_count(&bed).await, 1);
    let since = async |bed: &EngineHarness| {
        let of = |ill: &quorate_domain::journal::health::UnhealthyState| {
            (ill.since, ill.current.why.clone())
        };
        bed.read_cluster_state(move |state| {
            state.health.get(&ClusterComponent::Node("n4".into())).map(of)
        })
        .await
    };
    let before = since(&bed).await;
    assert!(before.as_ref().is_some_and(|(_, why)| why.contains("KubeletNotReady")), "{before:?}");
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(60).await;
    assert_eq!((since(&bed).await, health_record_count(&bed).await), (before, 1));
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.advance_secs(600).await;
    assert_eq!((since(&bed).await, health_record_count(&bed).await), (None, 2));
}

/// Only the record of the current fault outlasts the retention, and it is enough to rebuild an unreadable snapshot.
#[tokio::test(start_paused = true)]
async fn retention_deletes_old_health_records() {
    let retention = std::time::Duration::from_hours(1);
    let setup = HarnessConfig { retention, ..HarnessConfig::new(Mode::Observe) };
    let bed = EngineHarness::start_probed(four_node_cluster(), setup).await;
    bed.advance_secs(60).await;
    // Enough records for a snapshot at the next startup.
    for count in 1..=17 {
        let node =
            if count % 2 == 1 { SimulatedNodeState::NotReady } else { SimulatedNodeState::Ready };
        bed.target.set_node("n4", node);
        bed.wait_until(180, "a record", async |bed| health_record_count(bed).await == count).await;
    }
    let health = bed.read_cluster_state(|state| state.health.clone()).await;
    assert_eq!(health.size(), 1);

    let bed = bed.crash_with_downtime(2 * 3600).await;
    bed.advance_secs(60).await;
    assert_eq!(health_record_count(&bed).await, 1);

    let heads = bed.store.streams().await.unwrap();
    let head = heads.iter().find(|head| head.snapshot.is_some()).unwrap();
    bed.store.compact(&head.stream, head.n, head.fence, b"{".to_vec()).await.unwrap();
    let bed = bed.crash_and_restart().await;
    assert_eq!(bed.read_cluster_state(|state| state.health.clone()).await, health);
}

/// Covers requirements B(g), C(a), C(m) (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn attempt_limit_survives_restart() {
    let mut bed =
        start_harness(four_node_cluster().fail_from_nth_call("host.run", 1, ErrorKind::Tool)).await;
    fail_node_and_alert(&bed).await;
    for nth in 0..3 {
        wait_for_run_outcome(&bed, nth).await;
        bed = bed.crash_and_restart().await;
    }
    bed.advance_secs(7200).await;
    assert_eq!((bed.runs().await.len(), total_repair_attempts(&bed).await), (3, 3));
    assert_eq!(bed.decision_reason("node-not-ready").await, "attempts");
}

/// Covers requirements C2, C(b) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn first_detection_starts_no_repair() {
    let bed = start_harness(four_node_cluster()).await;
    fail_node_and_alert(&bed).await;
    bed.advance_secs(110).await;
    assert!(bed.runs().await.is_empty());
    wait_for_restart(&bed).await;
}

/// Covers requirements C9, C(c) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn healthy_node_uses_no_attempt() {
    let bed = start_harness(four_node_cluster()).await;
    bed.send_alert(NODE_NOT_READY_ALERT, &[("node", "n4")], true).await;
    bed.advance_secs(900).await;
    assert_eq!((bed.runs().await.len(), total_repair_attempts(&bed).await), (0, 0));
}

/// Covers requirements C(d), E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn crashed_repair_can_be_abandoned() {
    let bed =
        start_harness(four_node_cluster().hang_nth_call("host.run", 1, FaultTiming::Before)).await;
    fail_node_and_alert(&bed).await;
    bed.target.wait_for_hung_call().await;
    let bed = bed.crash_and_restart().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    // Only an operator can tell whether an interrupted script took effect.
    assert!(run.parked.is_some());
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.command(OperatorCommand::Abandon(run.id, sample_attribution())).await.unwrap();
    bed.wait_until(300, "nothing is under repair", async |bed| {
        bed.first_incident_outcome().await.is_some()
    })
    .await;
    assert!(bed.read_cluster_state(|state| state.most_important_open_run().is_none()).await);
}

/// Covers requirements C18, C(e) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn concurrent_manual_runs_conflict() {
    let bed = start_harness(four_node_cluster()).await;
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(150).await;
    let (one, other) =
        tokio::join!(start_manual_restart(&bed, "n4"), start_manual_restart(&bed, "n4"));
    let_cells_process_alerts().await;
    let runs = bed.runs().await;
    assert_eq!((runs.len(), one), (1, Ok(())));
    let Err(OperatorCommandError::Conflict { message, run }) = other else { panic!("{other:?}") };
    assert!(message.contains("repair is already in progress"), "{message}");
    assert_eq!(run, Some(runs[0].id));
}

/// Covers requirement C(g) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn cordoned_node_is_never_restarted() {
    for state in [SimulatedNodeState::Ready, SimulatedNodeState::NotReady] {
        let bed = start_harness(four_node_cluster()).await;
        bed.target.cordon("n4");
        bed.target.set_node("n4", state);
        bed.send_alert(NODE_NOT_READY_ALERT, &[("node", "n4")], true).await;
        bed.advance_secs(900).await;
        assert!(bed.target.calls().is_empty(), "{state:?}");
    }
}

/// Covers requirements C11, C(n) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn hung_command_times_out() {
    let wrong = FaultBehavior::Hangs(FaultTiming::Before);
    let bed = start_harness(
        four_node_cluster()
            .fault(Fault::new(FaultedRequestKind::Act, "host.run", wrong).on_nth_call(1)),
    )
    .await;
    fail_node_and_alert(&bed).await;
    bed.target.wait_for_hung_call().await;
    let began = bed.now();
    let run = bed.wait_until_finished_or_parked(600).await;
    assert!(run.finished.is_some() || run.parked.is_some());
    assert!(bed.now().since(began).as_secs() < 180);
    advance_paused_clock(std::time::Duration::from_secs(1)).await;
}
