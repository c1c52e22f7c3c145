//! The content and order of the intake's messages to the cells (per-cluster state machines), and backpressure when the
//! cells stall.

use super::*;

/// Loads the same matchers again, after which all alerts are resent.
fn resend_by_reload(bed: &IntakeHarness) {
    bed.intake.replace_owners(Arc::clone(&bed.intake.table().current_cluster_index().owners));
}

#[tokio::test(start_paused = true)]
async fn alert_versions_keep_delivery_order() {
    let mut bed = IntakeHarness::start().await;
    let mut deliveries = Vec::new();
    for round in 0..50 {
        let starts_at = Time(EPOCH.0 + 2 * round);
        let fires = Incoming { starts_at, ..firing_alert("c1", "a") };
        let ends_at = Some(Time(starts_at.0 + 1));
        let resolves = Incoming { starts_at, ends_at, ..resolved_alert("c1", "a") };
        for alert in [fires, resolves] {
            let intake = bed.intake.clone();
            deliveries.push(tokio::spawn(async move { intake.submit_alerts(vec![alert]).await }));
        }
    }
    tokio::time::advance(Duration::from_secs(10)).await;
    for delivery in deliveries {
        delivery.await.unwrap().unwrap();
    }
    let mut firing = false;
    for _ in 0..100 {
        let alert = bed.next_batch().await.alerts.remove(0);
        assert_eq!(alert.firing, !firing);
        firing = alert.firing;
    }
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn backpressure_loses_and_reorders_nothing() {
    let mut bed = IntakeHarness::start_with(memory(), Limits::default(), 1).await;
    let (mut taken, mut refused, mut waiting) = (Vec::new(), 0, Vec::new());
    for number in 0..5000_usize {
        let (intake, name) = (bed.intake.clone(), format!("a{number}"));
        let delivery =
            tokio::spawn(
                async move { intake.submit_alerts(vec![firing_alert("c1", &name)]).await },
            );
        yield_to_other_tasks().await;
        if !delivery.is_finished() {
            waiting.push((number, delivery));
            continue;
        }
        match delivery.await.unwrap() {
            Ok(_) => taken.push(number),
            Err(SubmitAlertsError::Full) => refused += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(taken.len() <= limits::BACKLOG_MAX + 2, "{} were taken", taken.len());
    assert_eq!(waiting.len(), limits::REQUESTS_MAX);
    assert_eq!(taken.len() + waiting.len() + refused, 5000);
    taken.extend(waiting.iter().map(|(number, _)| *number));
    for number in &taken {
        assert_eq!(bed.describe_next_batch().await, format!("c1 +a{number}"));
    }
    for (_, delivery) in waiting {
        delivery.await.unwrap().unwrap();
    }
    assert!(bed.has_no_queued_batch().await);
    assert_eq!(bed.stored_alerts().await.len(), taken.len());
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn resend_waits_for_pending_commits() {
    let mut bed = IntakeHarness::start().await;
    bed.intake.submit_alerts(vec![firing_alert("c1", "a")]).await.unwrap();
    while bed.handed.try_recv().is_ok() {}
    bed.store.hold();
    let intake = bed.intake.clone();
    let delivery =
        tokio::spawn(async move { intake.submit_alerts(vec![resolved_alert("c1", "a")]).await });
    yield_to_other_tasks().await;
    resend_by_reload(&bed);
    assert!(bed.has_no_queued_batch().await, "what is not durable is handed to nobody");
    bed.store.release();
    delivery.await.unwrap().unwrap();
    assert_eq!(
        (bed.describe_next_batch().await, bed.describe_next_batch().await),
        ("c1 -a".into(), "c1 -a".into())
    );
    assert!(bed.has_no_queued_batch().await);
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn large_batches_are_split() {
    let mut bed = IntakeHarness::start_with(memory(), Limits::default(), 10_000).await;
    let many = (0..2_500).map(|number| firing_alert("c1", &format!("a{number}")));
    bed.intake.submit_alerts(many.collect()).await.unwrap();
    let mut sizes = Vec::new();
    for _ in 0..3 {
        sizes.push(bed.next_batch().await.alerts.len());
    }
    assert_eq!(sizes, [limits::ALERTS_PER_MESSAGE_MAX, limits::ALERTS_PER_MESSAGE_MAX, 500]);
    resend_by_reload(&bed);
    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 2_500 {
        let handed = bed.next_batch().await;
        assert!(handed.alerts.len() <= limits::ALERTS_PER_MESSAGE_MAX);
        seen.extend(handed.alerts.iter().map(|alert| alert.id));
    }
    assert!(bed.has_no_queued_batch().await);
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn new_matchers_reassign_and_resend_alerts() {
    let mut bed = IntakeHarness::start().await;
    let all = [firing_alert("c1", "a"), firing_alert("c2", "b"), firing_alert("c3", "c")];
    bed.intake.submit_alerts(all.into()).await.unwrap();
    while bed.handed.try_recv().is_ok() {}
    let matches = [("c1", r#"{cluster="c1"}"#), ("c4", r#"{cluster=~"c2|c3"}"#)];
    let matches = matches.map(|(name, text)| (name.into(), Matchers::parse(text).unwrap()));
    bed.intake.replace_owners(Arc::new(ClusterMatcherIndex::new(matches)));
    assert_eq!(bed.describe_next_batch().await, "c2 x2");
    let mut words = [bed.describe_next_batch().await, bed.describe_next_batch().await];
    words.sort();
    assert!(words == ["c1 +a", "c4 +b +c"] || words == ["c1 +a", "c4 +c +b"], "{words:?}");
    assert!(bed.has_no_queued_batch().await);
    assert_eq!(bed.intake.table().counts().unmatched, 0);
    bed.intake.submit_alerts(vec![resolved_alert("c2", "b")]).await.unwrap();
    assert_eq!(bed.describe_next_batch().await, "c4 -b");
    bed.stop().await;
}

/// An alert that is restored after a failed commit must be assigned to a cluster by the current matchers, not by those
/// from before the commit.
#[tokio::test(start_paused = true)]
async fn rollback_uses_current_matchers() {
    let bed = IntakeHarness::start().await;
    bed.intake.submit_alerts(vec![firing_alert("c1", "a")]).await.unwrap();
    bed.store.hold();
    let intake = bed.intake.clone();
    let delivery =
        tokio::spawn(async move { intake.submit_alerts(vec![resolved_alert("c1", "a")]).await });
    yield_to_other_tasks().await;
    bed.intake.replace_owners(owners(&["c2"]));
    yield_to_other_tasks().await;
    bed.store.fail_next(1);
    bed.store.release();
    assert!(delivery.await.unwrap().is_err());
    let counts = bed.intake.table().counts();
    assert_eq!((counts.firing, counts.unmatched), (1, 1));
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_completes_only_pending_deliveries() {
    let bed = IntakeHarness::start().await;
    bed.store.hold();
    let intake = bed.intake.clone();
    let delivery =
        tokio::spawn(async move { intake.submit_alerts(vec![firing_alert("c1", "a")]).await });
    yield_to_other_tasks().await;
    bed.cancel.cancel();
    yield_to_other_tasks().await;
    assert!(!delivery.is_finished());
    let late = bed.intake.submit_alerts(vec![firing_alert("c1", "b")]).await;
    assert!(matches!(late, Err(SubmitAlertsError::Stopped)));
    bed.store.release();
    delivery.await.unwrap().unwrap();
    bed.stop().await;
}
