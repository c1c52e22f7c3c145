//! Maintenance windows.

use std::{sync::Arc, time::Duration};

use crate::{
    harness::{EngineHarness, HarnessConfig, advance_paused_clock, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    base::{text, time::Time},
    incident::{backoff::Ledger, reason::Reason},
    inventory::{Cluster, Mode},
    maintenance::Window,
    run::{event::Outcome, state::Run},
};
use quorate_sim::{Fault, FaultBehavior, FaultedRequestKind};

const REBUILD_PLAYBOOK: &str = "etcd-rebuild-hosts";

/// Reloads with maintenance windows given as `(start, end)` in seconds from now. Returns the end of the first.
pub(crate) async fn set_maintenance_windows(bed: &EngineHarness, spans: &[(u64, u64)]) -> Time {
    let at = |seconds| bed.now().after(Duration::from_secs(seconds));
    let maintenance = spans.iter().map(|(from, to)| Window::Once(at(*from)..at(*to))).collect();
    let (end, (cluster, target)) = (at(spans[0].1), bed.clusters[0].clone());
    let cluster = Cluster { maintenance, ..Cluster::clone(&cluster) };
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    end
}

async fn quorum_decision_text(bed: &EngineHarness) -> String {
    let mut incidents = bed.incidents().await.into_iter();
    let found = incidents.find(|one| one.subject.response.as_str() == "etcd-quorum-lost");
    found.unwrap().decision.unwrap().text
}

#[tokio::test(start_paused = true)]
async fn repair_waits_for_reloaded_window_end() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let end = set_maintenance_windows(&bed, &[(0, 3600)]).await;
    bed.lose_majority().await;
    bed.advance_secs(300).await;
    assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "maintenance");
    assert!(quorum_decision_text(&bed).await.contains(&text::time(end)));
    let end = set_maintenance_windows(&bed, &[(0, 301)]).await;
    bed.advance_secs(300).await;
    assert!(quorum_decision_text(&bed).await.contains(&text::time(end)));
    assert!(bed.runs().await.is_empty());
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((run.state(), run.started_at), ("succeeded", end));
}

#[tokio::test(start_paused = true)]
async fn window_withdraws_then_renews_approval_request() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    let end = set_maintenance_windows(&bed, &[(301, 901)]).await;
    bed.lose_majority().await;
    let asking = bed.wait_for_approval_request().await;
    advance_paused_clock(end.before(Duration::from_mins(10)).since(bed.now())).await;
    let late = bed.approve(&asking, None).await.unwrap_err().to_string();
    assert!(late.contains(&text::time(end)), "{late}");
    let (outcome, why, _) = bed.wait_until_finished_or_parked(60).await.finished.unwrap();
    assert_eq!(outcome, Outcome::Cancelled);
    assert!(why.unwrap().message.contains("maintenance"));
    assert_eq!(bed.target.effect_count("host.service.mask"), 0);
    let is_clean = |one: &Ledger| (one.failures, one.denials) == (0, 0);
    assert!(bed.read_cluster_state(move |state| state.ledgers.values().all(is_clean)).await);
    bed.wait_until(900, "it asks again", async |bed| {
        bed.runs().await.iter().any(Run::is_awaiting_approval)
    })
    .await;
    assert_eq!(bed.runs().await[1].started_at, end);
}

#[tokio::test(start_paused = true)]
async fn window_blocks_point_of_no_return() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "etcd.restore",
        FaultBehavior::Late(Duration::from_mins(5)),
    );
    let bed = EngineHarness::start_probed(
        three_member_cluster().fault(slow.from_nth_call(1)),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    set_maintenance_windows(&bed, &[(240, 3600)]).await;
    bed.lose_majority().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!((bed.target.effect_count("etcd.restore"), run.point_of_no_return), (1, None));
    assert!(run.finished.unwrap().1.unwrap().message.contains("maintenance window"));
    assert!(bed.target.is_member_running("m1"));
}

#[tokio::test(start_paused = true)]
async fn window_cancels_just_approved_run() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "host.service.mask",
        FaultBehavior::Late(Duration::from_secs(5)),
    );
    let bed = EngineHarness::start_probed(
        three_member_cluster().fault(slow),
        HarnessConfig::new(Mode::Propose),
    )
    .await;
    bed.lose_majority().await;
    let asking = bed.wait_for_approval_request().await;
    set_maintenance_windows(&bed, &[(1, 3600)]).await;
    bed.approve(&asking, None).await.unwrap();
    let (outcome, why, _) = bed.wait_until_finished_or_parked(900).await.finished.unwrap();
    assert_eq!((outcome, bed.target.effect_count("host.service.stop")), (Outcome::Cancelled, 0));
    assert!(why.unwrap().message.contains("maintenance window"));
    assert!(
        bed.read_cluster_state(|state| state.ledgers.values().all(|one| one.failures == 0)).await
    );
}

#[tokio::test(start_paused = true)]
async fn override_covers_only_current_window() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    set_maintenance_windows(&bed, &[(0, 200), (300, 3600)]).await;
    bed.lose_majority().await;
    bed.advance_secs(100).await;
    let refused = start_manual_run_with(&bed, REBUILD_PLAYBOOK, &[], &[Reason::Paused])
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("--override maintenance"), "{refused}");
    start_manual_run_with(&bed, REBUILD_PLAYBOOK, &[], &[Reason::Maintenance]).await.unwrap();
    bed.advance_secs(190).await;
    assert!(bed.runs().await[0].is_awaiting_approval());
    assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "cancelled");

    start_manual_run_with(&bed, REBUILD_PLAYBOOK, &[], &[Reason::Maintenance]).await.unwrap();
    bed.advance_secs(60).await;
    bed.approve(&bed.runs().await[1], None).await.unwrap();
    bed.wait_until(900, "it succeeds", async |bed| bed.runs().await[1].state() == "succeeded")
        .await;
}

/// A maintenance window must apply by the wall clock, although the journal was written by a clock that was a day ahead.
#[tokio::test(start_paused = true)]
async fn window_also_follows_wall_clock() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.lose_majority().await;
    bed.advance_secs(5).await;
    let (target, store) = (bed.target.clone(), bed.store.clone());
    let wall = bed.now().before(Duration::from_hours(24));
    bed.stop().await;
    let bed = EngineHarness::start_on_store(
        target,
        store.restart(),
        HarnessConfig::new(Mode::Auto),
        wall,
    )
    .await;
    let (cluster, target) = bed.clusters[0].clone();
    let maintenance = [Window::Once(wall..wall.after(Duration::from_hours(1)))].into();
    let cluster = Cluster { maintenance, ..Cluster::clone(&cluster) };
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    assert!(bed.handle.state().now() > wall.after(Duration::from_hours(23)));
    bed.wait_for_decision_reason(300, "maintenance").await;
}
