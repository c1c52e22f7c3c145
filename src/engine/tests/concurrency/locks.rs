//! Runs exclude each other only where their locks overlap.

use super::{
    OWN_RULES, cell, cluster, config, fail_nodes, has_succeeded, most_at_once, send_disk_alert,
    wait_for_runs, wait_until_queued, was_open_at,
};
use crate::{
    harness::{EngineHarness, HarnessConfig},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    cell::{
        admit::queue::{QueueEntry, QueueReason, Waiter},
        commands::types::OperatorCommandError,
    },
    incident::reason::Reason,
    inventory::Mode,
    rules::action::ErrorKind,
    run::state::Run,
};
use quorate_sim::FaultTiming;

const RESTART: &str = "host.service.restart";

#[tokio::test(start_paused = true)]
async fn second_dead_node_is_proposed_at_once() {
    let target = cluster(6).fail_from_nth_call(RESTART, 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    fail_nodes(&bed, [4, 5]).await;
    let asking = wait_for_runs(&bed, 2, Run::is_awaiting_approval).await;
    assert!(asking[1].started_at.since(asking[0].started_at).as_secs() <= 15);
}

#[tokio::test(start_paused = true)]
async fn restart_keeps_another_nodes_request() {
    let target = cluster(6).fail_from_nth_call(RESTART, 1, ErrorKind::Tool);
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    fail_nodes(&bed, [4]).await;
    let drain = wait_for_runs(&bed, 1, Run::is_awaiting_approval).await[0].id;
    bed.target.clear_action_faults(RESTART);
    fail_nodes(&bed, [5]).await;
    wait_for_runs(&bed, 1, has_succeeded).await;
    assert!(cell(&bed).state.runs.get(&drain).unwrap().is_awaiting_approval());
}

#[tokio::test(start_paused = true)]
async fn control_plane_nodes_take_turns() {
    let bed = EngineHarness::start_probed(cluster(6), config(OWN_RULES)).await;
    fail_nodes(&bed, [1, 2]).await;
    assert_eq!(most_at_once(&wait_for_runs(&bed, 2, has_succeeded).await), 1);
}

#[tokio::test(start_paused = true)]
async fn approved_run_queues_for_its_lock() {
    let setup = HarnessConfig { mode: Mode::Propose, ..config(OWN_RULES) };
    let bed = EngineHarness::start_probed(cluster(6), setup).await;
    fail_nodes(&bed, [1, 2]).await;
    let asking = wait_for_runs(&bed, 2, Run::is_awaiting_approval).await;
    for run in &asking {
        bed.approve(run, None).await.unwrap();
        bed.advance_secs(2).await;
    }
    let reason = cell(&bed).queue_entry(Waiter::Run(asking[1].id)).map(QueueEntry::reason);
    assert_eq!(reason, Some(QueueReason::Lock));
    assert_eq!(wait_for_runs(&bed, 2, has_succeeded).await[1].id, asking[1].id);
}

#[tokio::test(start_paused = true)]
async fn parked_run_blocks_only_its_node() {
    let own =
        format!("{OWN_RULES}    - {{name: fail, expect: {{that: 'false', message: Failed.}}}}\n");
    let target = cluster(6).fail_from_nth_call("http.request", 1, ErrorKind::Denied);
    let bed = EngineHarness::start_probed(target, config(&own)).await;
    send_disk_alert(&bed, "n4", true).await;
    wait_for_runs(&bed, 1, |run| run.parked.is_some()).await;
    fail_nodes(&bed, [4, 5]).await;
    assert!(wait_for_runs(&bed, 1, has_succeeded).await[0].plan.nodes.contains_key("n5"));
    assert_eq!(wait_until_queued(&bed, "n4").await.reason(), QueueReason::Lock);
}

#[tokio::test(start_paused = true)]
async fn manual_run_on_locked_node_is_refused() {
    let target = cluster(6).hang_nth_call("kubernetes.drain", 1, FaultTiming::Before);
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n4")], &[]).await.unwrap();
    let first = bed.wait_for_approval_request().await;
    bed.approve(&first, None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    let second =
        start_manual_run_with(&bed, "node-drain", &[("node", "n4")], &[Reason::Maintenance]).await;
    let Err(OperatorCommandError::Conflict { message, run }) = second else { panic!("{second:?}") };
    assert_eq!(run, Some(first.id));
    assert!(message.contains("has locked node n4"), "{message}");
    start_manual_run_with(&bed, "node-drain", &[("node", "n5")], &[]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn quorum_repair_overtakes_worker_run() {
    let own = format!("{OWN_RULES}    - {{name: hold, wait: {{until: 'false', timeout: 2h}}}}\n");
    let target = cluster(6).fail_from_nth_call("http.request", 1, ErrorKind::Unavailable);
    let bed = EngineHarness::start_probed(target, config(&own)).await;
    send_disk_alert(&bed, "n4", true).await;
    bed.wait_until(300, "the disk is cleaned", async |bed| bed.target.effect_count("host.run") > 0)
        .await;
    bed.lose_majority().await;
    let runs = wait_for_runs(&bed, 2, |_| true).await;
    assert_eq!(runs[1].plan.playbook.as_str(), "etcd-rebuild-hosts");
    assert!(was_open_at(&runs[0], runs[1].started_at), "the rebuild waited for the rollback");
}

#[tokio::test(start_paused = true)]
async fn approval_expires_in_the_queue() {
    let own = format!("{OWN_RULES}    - {{name: hold, wait: {{until: 'false', timeout: 2h}}}}\n");
    let bed = EngineHarness::start_probed(cluster(6), config(&own)).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n1")], &[]).await.unwrap();
    let drain = bed.wait_for_approval_request().await;
    send_disk_alert(&bed, "m2", true).await;
    bed.wait_until(300, "the disk is cleaned", async |bed| bed.target.effect_count("host.run") > 0)
        .await;
    bed.approve(&drain, None).await.unwrap();
    bed.advance_secs(3601).await;
    assert_eq!(bed.runs().await[0].state(), "cancelled");
    assert_eq!(bed.target.effect_count("kubernetes.cordon"), 0);
}

#[tokio::test(start_paused = true)]
async fn control_plane_drain_yields_to_member_repair() {
    let target = cluster(6).hang_nth_call("kubernetes.drain", 1, FaultTiming::Before);
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n3")], &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    bed.target.set_member_state("m3", quorate_sim::SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(600, "m3 is started", async |bed| bed.target.is_member_running("m3")).await;
    let why = bed.runs().await.remove(0).unwind.unwrap().failure.message;
    assert!(why.contains("etcd-member-down takes priority"), "{why}");
}
