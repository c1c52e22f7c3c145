//! Failed commits, and retention.

use std::{collections::BTreeSet, time::Duration};

use crate::harness::{
    EngineHarness, HarnessConfig, QUORUM_ALERT, sample_attribution, three_member_cluster,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    etcd::probe::evidence::LastKnownState,
    incident::backoff::Ledger,
    inventory::Mode,
    run::event::Outcome,
};
use quorate_engine::{
    commands::{CommandError, OperatorCommand},
    handle::SubmitAlertsError,
};
use quorate_sim::SimulatedMemberState;
use quorate_store::{Store as _, StreamName};

#[tokio::test(start_paused = true)]
async fn refused_alert_is_stored_on_retry() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    let alert = || Incoming {
        labels: Labels::new([("alertname", QUORUM_ALERT), ("cluster", "c1")]),
        firing: true,
        starts_at: bed.now(),
        ends_at: None,
        silenced: None,
        annotations: None,
    };
    bed.store.fail_next(1);
    let refused = bed.handle.submit_alerts(vec![alert()]).await;
    assert!(matches!(refused, Err(SubmitAlertsError::NotDurable(_))));
    bed.advance_secs(5).await;
    bed.handle.submit_alerts(vec![alert()]).await.unwrap();
    let bed = bed.crash_and_restart().await;
    let alerts = bed.handle.read(|state| state.alerts.counts().firing);
    assert_eq!(alerts.await, Some(1));
}

/// Covers requirements E22, B(h) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failing_journal_prevents_actions() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.advance_secs(30).await;
    bed.store.fail_next(u32::MAX);
    bed.advance_secs(120).await;
    assert!(bed.runs().await.is_empty());
    assert_eq!(bed.target.effects(), []);
    bed.store.fail_next(0);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.finished.map(|(outcome, ..)| outcome), Some(Outcome::Succeeded));
    assert_eq!(bed.target.effect_count("etcd.restore"), 1);
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn run_waits_for_journal_to_recover() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until(120, "a run", async |bed| !bed.runs().await.is_empty()).await;
    bed.store.fail_next(u32::MAX);
    bed.advance_secs(120).await;
    let effects = bed.target.effects().len();
    bed.advance_secs(120).await;
    assert_eq!(bed.target.effects().len(), effects);
    bed.store.fail_next(0);
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.finished.map(|(outcome, ..)| outcome), Some(Outcome::Succeeded));
}

/// A command that was reported as failed must never take effect later.
/// Covers requirements E22, B(h) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unstored_command_never_takes_effect() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(11).await;
    let pause = || OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    bed.store.fail_next(u32::MAX);
    for refused in [bed.command(pause()).await, bed.attest("m2", 36_000).await] {
        assert!(matches!(refused, Err(CommandError::Store(_))), "{refused:?}");
    }
    bed.store.fail_next(0);
    bed.advance_secs(60).await;
    assert!(
        bed.read_cluster_state(|state| state.paused.is_none() && state.attested.is_empty()).await
    );
    bed.command(pause()).await.unwrap();
    bed.attest("m2", 36_000).await.unwrap();
    let bed = bed.crash_and_restart().await;
    assert!(
        bed.read_cluster_state(|state| state.paused.is_some() && state.attested.len() == 1).await
    );
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn command_applies_only_once_durable() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Propose))
            .await;
    bed.store.hold();
    let pause = OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    };
    let mut answer = std::pin::pin!(bed.command(pause));
    let early = tokio::time::timeout(Duration::from_mins(10), &mut answer).await;
    assert!(early.is_err(), "{early:?}");
    assert!(bed.read_cluster_state(|state| state.paused.is_none()).await);
    bed.store.release();
    answer.await.unwrap();
    assert!(bed.read_cluster_state(|state| state.paused.is_some()).await);
}

/// Covers requirements B14, B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn retention_keeps_ledgers_and_losses() {
    let setup =
        HarnessConfig { retention: Duration::from_hours(1), ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_with(three_member_cluster(), setup).await;
    bed.advance_secs(30).await;
    bed.lose_majority().await;
    bed.wait_until_finished_or_parked(900).await;
    bed.wait_until(300, "it closes", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    bed.send_alert(QUORUM_ALERT, &[], false).await;
    bed.advance_secs(3 * 3600).await;
    assert!(bed.runs().await.is_empty() && bed.incidents().await.is_empty());
    let bed = bed.crash_and_restart().await;
    assert!(bed.runs().await.is_empty() && bed.incidents().await.is_empty());
    let kept = bed.read_cluster_state(|state| {
        let attempts = state.ledgers.values().map(Ledger::total_attempts).sum::<u64>();
        (attempts, state.losses.size(), state.follow_ups.len())
    });
    assert_eq!(kept.await, (1, 1, 1));
}

/// A false alarm leaves nothing behind, in memory or in the journal, without waiting for an hourly sweep.
#[tokio::test(start_paused = true)]
async fn short_retention_removes_flapping_history() {
    let setup =
        HarnessConfig { retention: Duration::from_mins(5), ..HarnessConfig::new(Mode::Observe) };
    let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
    let stream = StreamName::Cluster("c1".into());
    let before = bed.store.read(&stream, 0).await.unwrap();
    for firing in [true, false, true, false] {
        bed.send_alert(QUORUM_ALERT, &[], firing).await;
        bed.advance_secs(10).await;
    }
    assert!(!bed.incidents().await.is_empty());
    bed.advance_secs(1200).await;
    assert!(bed.incidents().await.is_empty());
    assert_eq!(bed.store.read(&stream, 0).await.unwrap(), before);
}

/// A command with a huge duration must not store a time that the next startup cannot read.
/// Covers requirement B18 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn huge_durations_survive_replay() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    let lasts = Some(Duration::MAX);
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: lasts,
    })
    .await
    .unwrap();
    bed.stop_and_attest_majority(u64::MAX).await;
    let bed = bed.crash_and_restart().await;
    assert!(
        bed.read_cluster_state(|state| state.paused.is_some() && state.attested.len() == 2).await
    );
}

/// A healthy cluster's observation is stored about once a minute, but a loss of quorum is stored at once. Writing a row
/// for every probe would mean a thousand writes a second with 10,000 clusters.
#[tokio::test(start_paused = true)]
async fn observations_are_throttled_until_they_change() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    let kept = async |bed: &EngineHarness| {
        let rows = bed.store.observed().await.unwrap();
        serde_json::from_str::<LastKnownState>(&rows[0].body).unwrap()
    };
    bed.advance_secs(31).await;
    let mut seen = BTreeSet::new();
    for _ in 0..60 {
        bed.advance_secs(10).await;
        assert!(bed.target.write_as_client(1));
        seen.insert(kept(&bed).await.at);
    }
    assert!((9..=11).contains(&seen.len()), "{seen:?}");
    let last = bed.handle.state().cell("c1").unwrap().probes.last_known.clone().unwrap();
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(11).await;
    let row = kept(&bed).await;
    assert!(row.write_cutoff.is_some());
    assert!(row.at >= last.at && row.reads.last() == last.reads.last(), "with the last read");
}
