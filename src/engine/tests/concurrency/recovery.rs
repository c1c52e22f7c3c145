//! A crash, a pause and a reload while several runs are open.

use super::{
    OWN_RULES, cluster, config, config_with_budget, cordoned, fail_nodes, has_succeeded,
    most_at_once, rules, send_worn_alert, slow, wait_for_runs,
};
use crate::harness::{EngineHarness, sample_attribution};
use quorate_engine::commands::OperatorCommand;

/// Fails four nodes, and waits until two of their kubelets have been restarted. Both runs are then still open.
async fn start_with_two_open_runs() -> EngineHarness {
    let bed = EngineHarness::start_probed(cluster(10), config(OWN_RULES)).await;
    fail_nodes(&bed, 4..=7).await;
    let restarted =
        async |bed: &EngineHarness| bed.target.effect_count("host.service.restart") == 2;
    bed.wait_until(300, "two kubelets are restarted", restarted).await;
    assert_eq!(bed.target.shared_pause_holders().len(), 2);
    bed
}

#[tokio::test(start_paused = true)]
async fn crash_resumes_every_open_run() {
    let bed = start_with_two_open_runs().await.crash_and_restart().await;
    assert_eq!(most_at_once(&wait_for_runs(&bed, 4, has_succeeded).await), 2);
    assert_eq!(bed.target.effect_count("host.service.restart"), 4);
    assert!(bed.target.shared_pause_holders().is_empty());
}

#[tokio::test(start_paused = true)]
async fn reloaded_limit_spares_open_runs() {
    let bed = start_with_two_open_runs().await;
    bed.reload_rules(&rules(OWN_RULES, 1)).await;
    let runs = wait_for_runs(&bed, 4, has_succeeded).await;
    assert_eq!((most_at_once(&runs[..2]), most_at_once(&runs[1..])), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn pause_rolls_back_every_drain() {
    let target = cluster(6).fault(slow("kubernetes.drain", 120));
    let bed = EngineHarness::start_probed(target, config_with_budget(2, 2)).await;
    send_worn_alert(&bed, "n4", true).await;
    send_worn_alert(&bed, "n5", true).await;
    bed.wait_until(300, "two nodes are cordoned", async |bed| cordoned(bed).len() == 2).await;
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    bed.command(pause).await.unwrap();
    wait_for_runs(&bed, 2, |run| run.state() == "cancelled").await;
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
    assert!(bed.target.shared_pause_holders().is_empty());
}
