//! Starts of etcd members, and the repairs that must not wait for a request.

use std::{sync::Arc, time::Duration};

use super::{
    break_action, cell, has_succeeded, problem_kinds, runs_of, start, wait_for_request,
    wait_for_run,
};
use crate::harness::{EngineHarness, three_member_cluster};
use quorate_domain::{
    cell::problems::ProblemKind,
    inventory::{Cluster, Mode, PolicyEntry},
    rules::{action::ErrorKind, scenario::state::SimulatedChange},
};
use quorate_explain::next::next_step;
use quorate_sim::{QuotaFullCause, SimulatedMemberState};

const START: &str = "etcd-start-members";

fn kill(bed: &EngineHarness, members: &[&str]) {
    for member in members {
        bed.target.set_member_state(member, SimulatedMemberState::Stopped);
    }
}

async fn wait_until_running(bed: &EngineHarness, seconds: u64) {
    let is_running =
        |bed: &EngineHarness| ["m2", "m3"].iter().all(|it| bed.target.is_member_running(it));
    bed.wait_until(seconds, "the members run", async |bed| is_running(bed)).await;
}

#[tokio::test(start_paused = true)]
async fn failed_start_is_retried_and_counted() {
    let bed = start(three_member_cluster(), Mode::Propose).await;
    break_action(&bed, "host.service.start", ErrorKind::Tool);
    kill(&bed, &["m2", "m3"]);
    bed.advance_secs(1200).await;
    // After the grace period, then after 1, 2, 4 and 8 minutes.
    assert_eq!(runs_of(&bed, START).len(), 5);
    let attempts = bed.gauge(|all| all.repair_attempts);
    assert_eq!(attempts.iter().map(|(.., count)| count).sum::<u64>(), 5, "{attempts:?}");
    let page = bed.metrics.render();
    let skips = page.lines().filter(|line| line.contains(r#"response="etcd-quorum-lost""#));
    assert!(
        skips.filter(|line| line.contains("backoff")).any(|line| line.ends_with(" 5")),
        "{page}"
    );
    let incidents = bed.incidents().await;
    let incident = incidents.iter().find(|one| !one.runs.is_empty()).unwrap();
    let pages = incident.timeline.iter().filter(|(_, line)| line.starts_with("ask"));
    assert_eq!(pages.count(), 1, "{:#?}", incident.timeline);
    let (cell, now) = (cell(&bed), bed.now());
    let advice = next_step(&cell, &cell.problems(now)[0], now).instructions;
    assert!(advice[0].text.contains("keeps retrying"), "{advice:#?}");
    bed.target.clear_action_faults("host.service.start");
    wait_until_running(&bed, 1100).await;
}

#[tokio::test(start_paused = true)]
async fn repeated_failures_escalate_while_retries_go_on() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    break_action(&bed, "host.service.start", ErrorKind::Tool);
    kill(&bed, &["m3"]);
    bed.advance_secs(1300).await;
    assert_eq!(runs_of(&bed, START).len(), 5);
    assert_eq!(bed.decision_reason("etcd-member-down").await, "attempts");
    bed.target.clear_action_faults("host.service.start");
    wait_until_running(&bed, 1100).await;
}

#[tokio::test(start_paused = true)]
async fn every_quorum_loss_is_repaired_at_once_and_repeats_are_reported() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    for nth in 1..=4 {
        kill(&bed, &["m2", "m3"]);
        wait_until_running(&bed, 90).await;
        bed.advance_secs(30).await;
        assert_eq!(problem_kinds(&bed).contains(&ProblemKind::Recurring), nth >= 3);
    }
}

#[tokio::test(start_paused = true)]
async fn one_clean_stop_holds_back_every_start() {
    for mode in [Mode::Propose, Mode::Auto] {
        let bed = start(three_member_cluster(), mode).await;
        kill(&bed, &["m2"]);
        bed.target.stop_member_cleanly("m3");
        let run = wait_for_request(&bed, START).await;
        let why = run.approval_request.clone().unwrap().1.why().unwrap();
        assert!(why.contains("Someone has stopped m3 cleanly"), "{why}");
        bed.advance_secs(3600).await;
        assert_eq!(bed.target.effect_count("host.service.start"), 0);
        let open = wait_for_request(&bed, START).await;
        bed.approve(&open, None).await.unwrap();
        wait_until_running(&bed, 60).await;
    }
}

#[tokio::test(start_paused = true)]
async fn clean_stop_of_a_minority_asks_in_auto_mode() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    bed.target.stop_member_cleanly("m3");
    wait_for_request(&bed, START).await;
    assert!(!bed.target.is_member_running("m3"));
}

#[tokio::test(start_paused = true)]
async fn policy_starts_cleanly_stopped_members_once() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    let (cluster, target) = bed.clusters[0].clone();
    let entry = PolicyEntry { playbooks: vec![START.into()], nodes: None, mode: Mode::Auto };
    let cluster = Cluster { policy: [entry].into(), ..Cluster::clone(&cluster) };
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    bed.advance_secs(120).await;
    let stop = || ["m2", "m3"].map(|member| bed.target.stop_member_cleanly(member));
    stop();
    wait_until_running(&bed, 90).await;
    bed.advance_secs(120).await;
    stop();
    let run = wait_for_request(&bed, START).await;
    let why = run.approval_request.clone().unwrap().1.why().unwrap();
    assert!(why.contains("someone has stopped"), "{why}");
    assert!(!bed.target.is_member_running("m2") && !bed.target.is_member_running("m3"));
    bed.approve(&run, None).await.unwrap();
    wait_until_running(&bed, 60).await;
}

#[tokio::test(start_paused = true)]
async fn damaged_member_is_replaced_after_approval() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    bed.target.set_wal_damaged("m3", true);
    kill(&bed, &["m3"]);
    let run = wait_for_request(&bed, "etcd-replace-member").await;
    assert_eq!(runs_of(&bed, START).len(), 1);
    let evidence = run.approval_request.clone().unwrap().1.evidence.join("\n");
    assert!(
        evidence.contains("m3 cannot start") && evidence.contains("crc mismatch"),
        "{evidence}"
    );
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(4000).await;
    bed.approve(&run, None).await.unwrap();
    wait_for_run(&bed, "etcd-replace-member", has_succeeded).await;
    assert_eq!((bed.target.effect_count("etcd.data_out"), bed.target.voters().len()), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn damage_is_found_by_the_copy_or_else_by_the_message() {
    for broken in ["host.service.start", "etcd.check_data"] {
        let bed = start(three_member_cluster(), Mode::Auto).await;
        break_action(&bed, broken, ErrorKind::Tool);
        bed.target.set_wal_damaged("m3", true);
        kill(&bed, &["m3"]);
        wait_for_request(&bed, "etcd-replace-member").await;
        assert_eq!(runs_of(&bed, START).len(), 1, "{broken}");
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_majority_is_not_given_up() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    for member in ["m2", "m3"] {
        bed.target.set_wal_damaged(member, true);
        kill(&bed, &[member]);
    }
    bed.advance_secs(900).await;
    assert_eq!(bed.runs().await.len(), runs_of(&bed, START).len());
    assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "permanence");
}

#[tokio::test(start_paused = true)]
async fn upkeep_request_blocks_neither_repairs_nor_backups() {
    let bed = start(three_member_cluster(), Mode::Propose).await;
    let (cluster, target) = bed.clusters[0].clone();
    let every = [("etcd-defragment", 168 * 60), ("etcd-backup", 5)];
    let schedule = every.map(|(name, minutes)| (name.into(), Duration::from_mins(minutes))).into();
    bed.target.change(&SimulatedChange::NearlyFull(QuotaFullCause::Pages));
    bed.reload_clusters(vec![(Arc::new(Cluster { schedule, ..Cluster::clone(&cluster) }), target)])
        .await;
    let upkeep = wait_for_request(&bed, "etcd-defragment").await;
    let backups =
        |bed: &EngineHarness| runs_of(bed, "etcd-backup").into_iter().filter(has_succeeded).count();
    let before = backups(&bed);
    bed.wait_until(400, "a backup is taken", async |bed| backups(bed) > before).await;
    assert!(cell(&bed).state.runs[&upkeep.id].is_awaiting_approval());
    let began = bed.now();
    bed.target.change(&SimulatedChange::Full(QuotaFullCause::History));
    let repair = wait_for_request(&bed, "etcd-free-space").await;
    assert!(repair.started_at.since(began) < Duration::from_mins(1));
    bed.approve(&repair, None).await.unwrap();
    bed.wait_until(120, "etcd takes writes", async |bed| bed.target.write_as_client(1)).await;
}

#[tokio::test(start_paused = true)]
async fn replacement_request_blocks_no_backup() {
    let bed = start(three_member_cluster(), Mode::Auto).await;
    bed.target.set_wal_damaged("m3", true);
    kill(&bed, &["m3"]);
    let request = wait_for_request(&bed, "etcd-replace-member").await;
    let (cluster, target) = bed.clusters[0].clone();
    let schedule = [("etcd-backup".into(), Duration::from_mins(5))].into();
    bed.reload_clusters(vec![(Arc::new(Cluster { schedule, ..Cluster::clone(&cluster) }), target)])
        .await;
    wait_for_run(&bed, "etcd-backup", has_succeeded).await;
    bed.approve(&request, None).await.unwrap();
    wait_for_run(&bed, "etcd-replace-member", has_succeeded).await;
}
