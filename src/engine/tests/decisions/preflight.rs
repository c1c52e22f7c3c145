//! Automatic preflight checks.

use crate::harness::{EngineHarness, HarnessConfig, three_member_cluster};
use quorate_domain::{base::time::Time, cell::commands::types::OperatorCommand, inventory::Mode};
use quorate_sim::SimulatedMemberState;

async fn last_preflight_time(bed: &EngineHarness) -> Time {
    let last = bed.handle.read(|state| state.cell("c1").unwrap().probes.preflight.last.clone());
    last.await.unwrap().expect("it is examined after the start").0
}

#[tokio::test(start_paused = true)]
async fn preflight_runs_at_startup_and_hourly() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let first = last_preflight_time(&bed).await;
    for hours in [0, 1, 1, 2, 2] {
        bed.advance_secs(1800).await;
        assert_eq!(last_preflight_time(&bed).await.since(first).as_secs(), hours * 3600);
    }
}

#[tokio::test(start_paused = true)]
async fn preflight_fails_without_responses() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let lacks = || bed.gauge(|all| all.capability_ok).contains(&("c1 rules".into(), 0));
    assert!(!lacks());
    bed.reload_rules(&[]).await;
    bed.advance_secs(1).await;
    assert!(lacks());
}

#[tokio::test(start_paused = true)]
async fn preflight_repeats_after_outage() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    bed.stop_majority_and_alert().await;
    bed.advance_secs(20).await;
    drop(bed.command(OperatorCommand::Preflight("c1".into())).await);
    let during = last_preflight_time(&bed).await;
    bed.wait_until_finished_or_parked(900).await;
    bed.send_alert("etcdMembersDown", &[], false).await;
    bed.advance_secs(1200).await;
    assert!(last_preflight_time(&bed).await > during);
}

#[tokio::test(start_paused = true)]
async fn preflight_repeats_after_outage_without_alert() {
    let bed = EngineHarness::start_probed(
        three_member_cluster().stopped("m2").stopped("m3"),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    let during = last_preflight_time(&bed).await;
    bed.advance_secs(600).await;
    assert_eq!(last_preflight_time(&bed).await, during);
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.advance_secs(60).await;
    assert!(last_preflight_time(&bed).await > during);
}
