//! The limit per response, and the order in which the queue is served.

use std::collections::BTreeSet;

use super::{
    OWN_RULES, cluster, config, fail_nodes, has_succeeded, most_at_once, rules, send_disk_alert,
    slow, wait_for_runs, was_open_at,
};
use crate::harness::{EngineHarness, HarnessConfig};
use quorate_domain::run::state::Run;

#[tokio::test(start_paused = true)]
async fn nodes_are_repaired_together_within_limit() {
    let setup = HarnessConfig { rules: Some(rules(OWN_RULES, 3)), ..config(OWN_RULES) };
    let bed = EngineHarness::start_probed(cluster(15), setup).await;
    fail_nodes(&bed, 4..=8).await;
    assert_eq!(most_at_once(&wait_for_runs(&bed, 5, has_succeeded).await), 3);
}

/// Twelve kubelet restarts in a row take ten minutes, and each has a higher priority than the disk.
#[tokio::test(start_paused = true)]
async fn exclusive_run_is_not_starved() {
    // A host that is known only while the run works locks the whole cluster.
    let own = OWN_RULES.replace(
        "host.run: {host: \"${params.host}\"",
        "host.run: {host: \"${etcd.has_quorum ? params.host : 'h-m1'}\"",
    );
    let setup = HarnessConfig { rules: Some(rules(&own, 1)), ..config(OWN_RULES) };
    let target = cluster(30).fault(slow("host.service.restart", 45)).fault(slow("host.run", 15));
    let bed = EngineHarness::start_probed(target, setup).await;
    fail_nodes(&bed, 11..=22).await;
    wait_for_runs(&bed, 1, |_| true).await;
    send_disk_alert(&bed, "n4", true).await;
    let is_clean = |run: &Run| run.plan.playbook.as_str() == "clean";
    let clean = wait_for_runs(&bed, 1, |run| is_clean(run) && has_succeeded(run)).await.remove(0);
    let mut restarts = bed.runs().await;
    restarts.retain(|run| !is_clean(run));
    assert!(restarts.len() < 12, "the disk waited for every node");
    let overlaps =
        |run: &Run| was_open_at(run, clean.started_at) || was_open_at(&clean, run.started_at);
    assert!(!restarts.iter().any(overlaps), "a run that locks the whole cluster is alone");
}

#[tokio::test(start_paused = true)]
async fn own_response_without_concurrency_holds_up_only_its_kind() {
    let setup = config(&OWN_RULES.replace("  concurrency: 2\n", ""));
    let bed = EngineHarness::start_probed(cluster(8).fault(slow("host.run", 25)), setup).await;
    for node in ["n4", "n5", "n6", "n7"] {
        send_disk_alert(&bed, node, true).await;
    }
    fail_nodes(&bed, [8]).await;
    let is_clean = |run: &Run| run.plan.playbook.as_str() == "clean";
    let cleans = wait_for_runs(&bed, 4, |run| is_clean(run) && has_succeeded(run)).await;
    let restart = wait_for_runs(&bed, 1, |run| !is_clean(run)).await.remove(0);
    assert_eq!(most_at_once(&cleans), 1);
    assert!(cleans.iter().any(|clean| was_open_at(clean, restart.started_at)));
}

#[tokio::test(start_paused = true)]
async fn full_disks_are_served_fairly() {
    let target = cluster(23).fault(slow("host.run", 15));
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    for nth in 4..=23 {
        send_disk_alert(&bed, &format!("n{nth}"), true).await;
    }
    let runs = wait_for_runs(&bed, 21, |_| true).await;
    let served: BTreeSet<_> = runs[..20].iter().map(|run| run.incident).collect();
    assert_eq!(served.len(), 20, "no disk has a second run before each has had one");
}
