//! Quorum is lost during a node repair whose rollback needs the API server.

use crate::{
    harness::{EngineHarness, HarnessConfig, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    inventory::Mode, journal::record::FollowUpKind, rules::action::ErrorKind, run::event::Outcome,
};
use quorate_sim::{ControlPlaneState, FaultTiming};

async fn has_leftover_marks_finding(bed: &EngineHarness) -> bool {
    bed.read_cluster_state(|state| {
        state.findings.keys().any(|(_, kind)| *kind == FollowUpKind::Marks)
    })
    .await
}

/// Covers requirements C9, C(d), E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn drain_rollback_follows_quorum_repair() {
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4"]);
    let target = target.hang_nth_call("kubernetes.drain", 1, FaultTiming::Before);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n4")], &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    bed.stop_majority_and_alert().await;
    bed.wait_until(120, "the run ends, and what it left is told", has_leftover_marks_finding).await;
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned", "the healers of n4 are paused"]);
    let bed = bed.crash_and_restart().await;
    bed.wait_until(300, "nothing is left", async |bed| !has_leftover_marks_finding(bed).await)
        .await;
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
    let ends: Vec<_> = bed.runs().await.into_iter().map(|run| run.finished.unwrap().0).collect();
    assert_eq!(ends, [Outcome::Failed, Outcome::Succeeded]);
}

/// Covers requirements C13, C(i) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn manifest_is_restored_without_api_server() {
    let back = "host.static_pod.move_in";
    let target = three_member_cluster().nodes(["n1", "n2", "n3"]).with_control_planes(["h-m1"]);
    let target = target.fail_from_nth_call(back, 1, ErrorKind::Unavailable);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
    bed.send_alert("KubeAPIDown", &[], true).await;
    bed.wait_until(3600, "the run ends, and what it left is told", has_leftover_marks_finding)
        .await;
    let answers = bed.handle.read(|state| {
        state.cell("c1").unwrap().last_kubernetes_observation().unwrap().servers.is_answering()
    });
    assert!(!answers.await.unwrap());
    bed.target.clear_action_faults(back);
    bed.wait_until(40, "nothing is left", async |bed| !has_leftover_marks_finding(bed).await).await;
    assert!(bed.target.is_api_server_running("h-m1"));
    assert_eq!(bed.runs().await.len(), 1);
}

/// Covers requirement E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn pending_approval_does_not_block_cleanup() {
    let back = "kubernetes.resume_healers";
    let target = three_member_cluster().nodes(["n1", "n2", "n3", "n4", "n5"]);
    let target = target.fail_nth_call("kubernetes.cordon", 1, ErrorKind::Denied);
    let bed = EngineHarness::start_probed(
        target.fail_from_nth_call(back, 1, ErrorKind::Denied),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n4")], &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.wait_until(600, "the run ends, and what it left is told", has_leftover_marks_finding).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n5")], &[]).await.unwrap();
    let asks = async |bed: &EngineHarness| bed.runs().await[1].is_awaiting_approval();
    bed.wait_until(60, "it asks", asks).await;
    bed.target.clear_action_faults(back);
    bed.wait_until(60, "nothing is left", async |bed| !has_leftover_marks_finding(bed).await).await;
    assert!(asks(&bed).await && bed.target.node_restrictions().is_empty());
}
