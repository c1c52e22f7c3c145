//! What must hold, and for how long, before a decision.

use std::time::Duration;

use crate::harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster};
use quorate_domain::{incident::IncidentOutcome, inventory::Mode};
use quorate_sim::SimulatedMemberState;

const QUORUM_LOST_RESPONSE: &str = "etcd-quorum-lost";

async fn start_in_auto_mode() -> EngineHarness {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed
}

async fn assert_no_repair(bed: &EngineHarness) {
    assert!(bed.runs().await.is_empty());
    assert_eq!(bed.target.effects(), []);
}

/// Covers requirements B11, B22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn recovery_within_grace_prevents_repair() {
    let bed = start_in_auto_mode().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(20).await;
    assert_eq!(bed.decision_reason(QUORUM_LOST_RESPONSE).await, "grace");
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_until(120, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::NotConfirmed));
    assert!(bed.metrics.render().contains("reason=\"grace\""));
    assert_no_repair(&bed).await;
}

/// Covers requirement B(j) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn contradiction_restarts_grace_period() {
    let bed = start_in_auto_mode().await;
    bed.stop_and_attest_majority(3600).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.advance_secs(45).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.advance_secs(12).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(58).await;
    assert_no_repair(&bed).await;
    bed.wait_until(60, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

/// Covers requirements B(c), E9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn network_isolation_restarts_grace_period() {
    let bed = start_in_auto_mode().await;
    bed.lose_majority().await;
    bed.advance_secs(45).await;
    bed.target.set_network_isolated(true);
    bed.wait_for_decision_reason(15, "blind").await;
    bed.advance_secs(300).await;
    assert_no_repair(&bed).await;
    bed.target.set_network_isolated(false);
    bed.advance_secs(58).await;
    assert_no_repair(&bed).await;
    bed.wait_until(60, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

/// Covers requirements B(j), B12 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn crash_restarts_grace_period() {
    let bed = start_in_auto_mode().await;
    bed.lose_majority().await;
    bed.advance_secs(55).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(58).await;
    assert_no_repair(&bed).await;
    assert_eq!(bed.incidents().await.len(), 1);
    bed.wait_until(60, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

/// Covers requirement B(j) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn alerts_without_samples_confirm_nothing() {
    let bed = start_in_auto_mode().await;
    bed.target.set_network_isolated(true);
    bed.lose_majority().await;
    bed.advance_secs(61).await;
    bed.send_alert("etcdNoLeader", &[("instance", "m1")], true).await;
    bed.target.set_network_isolated(false);
    bed.advance_secs(55).await;
    assert_no_repair(&bed).await;
}

/// Covers requirements B5, B6, B(b), E10 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn false_alert_touches_no_live_member() {
    for (what, reason) in
        [("one", "not_confirmed"), ("cut", "not_confirmed"), ("", "not_confirmed")]
    {
        let bed = start_in_auto_mode().await;
        match what {
            "one" => bed.target.set_member_state("m3", SimulatedMemberState::Gone),
            "cut" => bed.target.set_partitioned(true),
            _ => {}
        }
        bed.send_alert(QUORUM_ALERT, &[], true).await;
        bed.advance_secs(50).await;
        if what.is_empty() {
            bed.wait_until(60, "it closes", async |bed| {
                bed.first_incident_outcome().await.is_some()
            })
            .await;
            assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::NotConfirmed));
        } else {
            bed.wait_for_decision_reason(60, reason).await;
            bed.advance_secs(600).await;
            assert_eq!(bed.decision_reason(QUORUM_LOST_RESPONSE).await, reason);
        }
        assert_no_repair(&bed).await;
    }
}

/// Covers requirements B20, B21 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn never_healthy_cluster_stays_forming() {
    let bed =
        EngineHarness::start(three_member_cluster().gone("m2").gone("m3"), Mode::Auto, 1000).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_for_decision_reason(60, "forming").await;
    bed.advance_secs(600).await;
    assert_eq!(bed.decision_reason(QUORUM_LOST_RESPONSE).await, "forming");
    assert_no_repair(&bed).await;
}

/// Covers requirement E19 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn emptied_member_counts_as_lost() {
    let bed = start_in_auto_mode().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Amnesiac);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

/// Covers requirement E7 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn no_survivor_escalates() {
    let bed = start_in_auto_mode().await;
    bed.target.set_member_state("m1", SimulatedMemberState::Gone);
    bed.lose_majority().await;
    bed.wait_for_decision_reason(120, "no_survivor").await;
    let incidents = bed.incidents().await;
    assert_eq!(incidents[0].decision.as_ref().unwrap().action, "escalate");
    assert_no_repair(&bed).await;
}

/// Covers requirement C4 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn resolved_or_silenced_alert_starts_nothing() {
    let bed = start_in_auto_mode().await;
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    bed.advance_secs(120).await;
    assert!(bed.incidents().await.is_empty());
    let setup = HarnessConfig { alertmanager: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.advance_secs(5).await;
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, true)]));
    bed.wait_for_decision_reason(120, "silenced").await;
    bed.advance_secs(300).await;
    assert_no_repair(&bed).await;
}

#[tokio::test(start_paused = true)]
async fn late_silence_blocks_repair() {
    for idle in [30, 50, 70] {
        let bed = EngineHarness::start_with(
            three_member_cluster(),
            HarnessConfig { alertmanager: true, ..HarnessConfig::new(Mode::Auto) },
        )
        .await;
        bed.advance_secs(idle).await;
        bed.lose_majority().await;
        bed.advance_secs(54).await;
        bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, true)]));
        bed.advance_secs(300).await;
        assert_no_repair(&bed).await;
    }
}

/// An alert that Alertmanager lists but never delivered must not open an incident: it may be routed elsewhere, or muted
/// by an Alertmanager that does not report muting. Failed deliveries are retried, so no alert is missed this way.
/// Covers requirement C4 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn undelivered_listed_alert_opens_nothing() {
    let setup = HarnessConfig { alertmanager: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, false)]));
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.advance_secs(600).await;
    assert!(bed.incidents().await.is_empty());
    assert_no_repair(&bed).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn reconciliation_resolves_unlisted_alert() {
    let setup = HarnessConfig { alertmanager: true, ..HarnessConfig::new(Mode::Propose) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed.wait_until(120, "an incident", async |bed| !bed.incidents().await.is_empty()).await;
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, false)]));
    bed.advance_secs(70).await;
    bed.target.set_alerts(Some(Vec::new()));
    bed.advance_secs(130).await;
    let firing = bed.handle.read(|state| state.alerts.counts().firing);
    assert_eq!(firing.await, Some(0));
}

/// An unresponsive member makes every probe last for the full probe timeout. With the shipped settings, such slow
/// probes must still confirm the failure, and the repair must succeed.
/// Covers requirements B(j), E2 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn slow_probes_satisfy_shipped_grace() {
    let bed = start_in_auto_mode().await;
    bed.target.set_probe_delay(Duration::from_millis(8_200));
    bed.lose_majority().await;
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
    // The run's own probes are equally slow, and it still completes.
    let run = bed.wait_until_finished_or_parked(3600).await;
    assert_eq!(run.state(), "succeeded", "{run:?}");
}

/// A request for a probe gets a reply even if the probe hangs.
#[tokio::test(start_paused = true)]
async fn probe_request_returns_despite_hang() {
    let bed = start_in_auto_mode().await;
    bed.target.set_probe_delay(Duration::from_hours(1));
    let asked = bed.handle.probe_now("c1".into());
    tokio::time::timeout(Duration::from_mins(5), asked).await.expect("an answer");
}

/// A request for a probe is answered by a full probe that started after it, even if another was in progress.
#[tokio::test(start_paused = true)]
async fn overlapping_probe_request_runs_promptly() {
    let bed = start_in_auto_mode().await;
    bed.target.set_probe_delay(Duration::from_secs(4));
    let asked = async |after: u64| {
        bed.advance_secs(after).await;
        tokio::time::timeout(Duration::from_secs(20), bed.handle.probe_now("c1".into())).await
    };
    let (first, second) = tokio::join!(asked(0), asked(1));
    first.expect("a look of its own");
    second.expect("a look after the one that was under way");
}
