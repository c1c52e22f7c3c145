//! Silences hold the incidents that probes open, although no alert has fired.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, crash_points::AlertmanagerFault,
    three_member_cluster,
};
use quorate_domain::{
    alert::{labels::Matchers, silence::Silence},
    inventory::{Cluster, Mode, Triggers},
    rules::scenario::state::SimulatedChange,
};
use quorate_sim::{QuotaFullCause, SimulatedMemberState};

/// Stops two members, after Alertmanager has listed a silence that lasts ten minutes.
async fn start_outage_with_silence(matchers: Option<&str>) -> EngineHarness {
    let setup = HarnessConfig {
        alertmanager: true,
        triggers: Triggers::Both,
        ..HarnessConfig::new(Mode::Propose)
    };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    if let Some(matchers) = matchers {
        let ends_at = bed.now().after(Duration::from_mins(10));
        bed.target.set_silences(vec![Silence::new(
            Matchers::parse(matchers).unwrap(),
            None,
            ends_at,
        )]);
        bed.target.set_alerts(Some(Vec::new()));
    }
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed
}

#[tokio::test(start_paused = true)]
async fn last_known_silence_holds_until_it_expires() {
    let bed = start_outage_with_silence(Some(r#"{alertname=~"etcd.*", cluster="c1"}"#)).await;
    bed.wait_for_decision_reason(30, "silenced").await;
    bed.target.set_alerts(None);
    bed.advance_secs(540).await;
    assert!(bed.runs().await.is_empty());
    assert_eq!(bed.wait_until_finished_or_parked(120).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn unrelated_silences_hold_nothing() {
    // The node alert is one of the response's signals, but only as context.
    for matchers in [r#"{alertname="KubeNodeNotReady"}"#, r#"{cluster="c2"}"#] {
        let bed = start_outage_with_silence(Some(matchers)).await;
        assert_eq!(bed.wait_until_finished_or_parked(90).await.state(), "succeeded", "{matchers}");
    }
}

#[tokio::test(start_paused = true)]
async fn undecidable_silence_asks() {
    for (matchers, reason) in [(Some(r#"{team="db"}"#), "may cover"), (None, "has not answered")] {
        let run = start_outage_with_silence(matchers).await.wait_for_approval_request().await;
        let why = run.approval_request.unwrap().1.why().unwrap();
        assert!(why.contains(reason), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn delivered_alert_settles_the_doubt() {
    let bed = start_outage_with_silence(Some(r#"{team="db"}"#)).await;
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, false)]));
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_eq!(bed.wait_until_finished_or_parked(90).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn alert_without_route_is_no_silence() {
    let bed = start_outage_with_silence(Some(r#"{cluster="c2"}"#)).await;
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, false)]));
    assert_eq!(bed.wait_until_finished_or_parked(90).await.state(), "succeeded");
}

/// Starts an engine whose Alertmanager has listed no alerts and no silences.
async fn start_with_alertmanager(triggers: Triggers) -> EngineHarness {
    let target = three_member_cluster();
    target.set_alerts(Some(Vec::new()));
    let setup = HarnessConfig { alertmanager: true, triggers, ..HarnessConfig::new(Mode::Propose) };
    EngineHarness::start_probed(target, setup).await
}

fn add_silence(bed: &EngineHarness, matchers: &str) {
    let ends_at = bed.now().after(Duration::from_hours(24));
    bed.target.set_silences(vec![Silence::new(Matchers::parse(matchers).unwrap(), None, ends_at)]);
}

fn stop_majority(bed: &EngineHarness) {
    for name in ["m2", "m3"] {
        bed.target.set_member_state(name, SimulatedMemberState::Stopped);
    }
}

#[tokio::test(start_paused = true)]
async fn new_silence_holds_while_alert_list_fails() {
    for (triggers, has_alert) in
        [(Triggers::Both, false), (Triggers::Both, true), (Triggers::Alerts, true)]
    {
        let bed = start_with_alertmanager(triggers).await;
        bed.gate.fails_alerts.store(true, Ordering::SeqCst);
        *bed.gate.next_question.lock().unwrap() = Some(AlertmanagerFault::Hangs);
        stop_majority(&bed);
        if has_alert {
            bed.send_alert(QUORUM_ALERT, &[], true).await;
        }
        add_silence(&bed, r#"{cluster="c1"}"#);
        bed.advance_secs(900).await;
        assert!(bed.runs().await.is_empty(), "{triggers:?} {has_alert}");
        assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "silenced");
        bed.target.set_silences(Vec::new());
        assert_eq!(bed.wait_until_finished_or_parked(180).await.state(), "succeeded");
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_silences_ask() {
    for triggers in [Triggers::Both, Triggers::Alerts] {
        let bed = start_with_alertmanager(triggers).await;
        bed.gate.fails_silences.store(true, Ordering::SeqCst);
        stop_majority(&bed);
        if triggers == Triggers::Alerts {
            bed.send_alert(QUORUM_ALERT, &[], true).await;
        }
        let why = bed.wait_for_approval_request().await.approval_request.unwrap().1.why().unwrap();
        assert!(why.contains("its silences cannot be read (HTTP 500)"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn listed_alert_stands_in_for_unreadable_silences() {
    let bed = start_with_alertmanager(Triggers::Alerts).await;
    bed.gate.fails_silences.store(true, Ordering::SeqCst);
    stop_majority(&bed);
    bed.target.set_alerts(Some(vec![bed.listed_alert(QUORUM_ALERT, false)]));
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_eq!(bed.wait_until_finished_or_parked(180).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn silenced_name_holds_only_its_own_fault() {
    let (growth, low_space) = ("etcdExcessiveDatabaseGrowth", "etcdDatabaseQuotaLowSpace");
    for (name, fires, holds) in
        [(growth, false, false), (growth, true, false), (low_space, false, true)]
    {
        let bed = start_with_alertmanager(Triggers::Both).await;
        add_silence(&bed, &format!("{{alertname={name:?}}}"));
        bed.target
            .set_alerts(Some(fires.then(|| bed.listed_alert(name, true)).into_iter().collect()));
        bed.target.change(&SimulatedChange::Full(QuotaFullCause::History));
        bed.advance_secs(300).await;
        let runs = bed.runs().await;
        let run = runs.iter().find(|run| run.plan.playbook.as_str() == "etcd-free-space");
        if holds {
            assert!(run.is_none());
            assert_eq!(bed.decision_reason("etcd-no-space").await, "silenced");
        } else {
            assert_eq!(run.unwrap().approval_request.as_ref().unwrap().1.why(), None, "{fires}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silenced_no_leader_alert_holds_no_stopped_member() {
    for (name, holds) in [("etcdNoLeader", false), ("etcdMembersDown", true)] {
        let bed = start_with_alertmanager(Triggers::Both).await;
        add_silence(&bed, &format!("{{alertname={name:?}}}"));
        bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
        bed.advance_secs(1200).await;
        assert_eq!(bed.runs().await.is_empty(), holds, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn undecidable_name_asks_and_is_named() {
    let silence = r#"{alertname="etcdMembersDown"}"#;
    let run = start_outage_with_silence(Some(silence)).await.wait_for_approval_request().await;
    let why = run.approval_request.unwrap().1.why().unwrap();
    assert!(why.contains(&format!("The silence {silence} in Alertmanager may cover")), "{why}");
}

/// The second model lists no silence, so its cluster can know one only from the reading of the first.
#[tokio::test(start_paused = true)]
async fn only_idle_clusters_share_a_reading() {
    let other = three_member_cluster().with_cluster_name("c2");
    other.set_alerts(Some(Vec::new()));
    let bed = start_with_alertmanager(Triggers::Both).await;
    add_silence(&bed, r#"{alertname=~"etcd.*"}"#);
    let mut clusters = bed.clusters.clone();
    let Cluster { alertmanager, triggers, .. } = (*clusters[0].0).clone();
    let entry = Cluster { alertmanager, triggers, mode: Mode::Propose, ..other.inventory() };
    // The first cluster reads again at 60 s, and the second one joins just after that.
    bed.advance_secs(35).await;
    clusters.push((Arc::new(entry), Arc::new(other.clone())));
    bed.reload_clusters(clusters).await;
    bed.advance_secs(70).await;
    let is_silenced = async || {
        let read =
            bed.handle.read(|state| state.cell("c2").unwrap().is_quorum_loss_silenced(state.now()));
        read.await.unwrap()
    };
    assert!(is_silenced().await);
    for name in ["m2", "m3"] {
        other.set_member_state(name, SimulatedMemberState::Stopped);
    }
    bed.advance_secs(120).await;
    assert_eq!(bed.runs_of("c2").await[0].state(), "succeeded");
}
