//! Reconciliation with Alertmanager's alert list, expiry of old alerts, and the alert limit.

use super::*;

fn listed_alert(cluster: &str, name: &str, silenced: bool) -> AlertState {
    AlertState { labels: labels(cluster, name), starts_at: EPOCH, silenced, annotations: None }
}

/// Reconciles `c1` with an Alertmanager that lists these alerts.
async fn reconcile_with_list<'n>(bed: &IntakeHarness, names: impl IntoIterator<Item = &'n str>) {
    let all = names.into_iter().map(|name| listed_alert("c1", name, false));
    bed.intake.reconcile("c1".into(), asked_at(bed.clock.now()), all.collect());
    yield_to_other_tasks().await;
}

#[tokio::test(start_paused = true)]
async fn reconcile_affects_only_its_cluster() {
    let mut bed = IntakeHarness::start().await;
    let all = ["gone", "stays", "over"].map(|name| firing_alert("c1", name));
    bed.intake.submit_alerts(all.into()).await.unwrap();
    bed.intake
        .submit_alerts(vec![firing_alert("c2", "other"), resolved_alert("c1", "over")])
        .await
        .unwrap();
    reconcile_with_list(&bed, ["gone", "stays"]).await;
    while bed.handed.try_recv().is_ok() {}
    tokio::time::advance(Duration::from_mins(1)).await;
    let asked = bed.clock.now();
    tokio::time::advance(Duration::from_secs(1)).await;
    bed.intake.submit_alerts(vec![firing_alert("c1", "fresh")]).await.unwrap();
    assert_eq!(bed.describe_next_batch().await, "c1 +fresh");
    let list = vec![
        listed_alert("c1", "stays", true),
        listed_alert("c1", "lacking", false),
        listed_alert("c2", "not c1's to say", false),
    ];
    bed.intake.reconcile("c1".into(), asked_at(asked), list);
    assert_eq!(bed.describe_next_batch().await, "c1 +stays +lacking");
    assert_eq!(bed.describe_next_batch().await, "c1 -gone");
    assert!(bed.has_no_queued_batch().await);
    let table = bed.intake.table();
    let find = |name| table.find(&labels("c1", name)).unwrap();
    assert!(find("stays").is_informational() && find("lacking").is_informational());
    assert!(find("fresh").firing && !find("fresh").is_informational());
    assert_eq!(bed.stored_alerts().await.len(), 6);
    bed.intake.reconcile(
        "nobody".into(),
        asked_at(asked),
        vec![listed_alert("c1", "stays", false)],
    );
    assert!(bed.has_no_queued_batch().await);
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn polling_delivers_alerts_and_keeps_those_without_the_label() {
    let bed = IntakeHarness::start().await;
    let poll = async |list: Vec<AlertState>| {
        let request = ListRequest { requested_at: bed.clock.now(), counts_as_delivery: true };
        bed.intake.reconcile("c1".into(), request, list);
        yield_to_other_tasks().await;
        tokio::time::advance(Duration::from_mins(2)).await;
    };
    let find = |cluster, name| bed.intake.table().find(&labels(cluster, name));
    reconcile_with_list(&bed, ["known"]).await;
    assert!(find("c1", "known").unwrap().is_informational());
    let list =
        [("c1", "known", false), ("c1", "held", true), ("", "bare", false), ("c9", "other", false)];
    poll(list.map(|(cluster, name, silenced)| listed_alert(cluster, name, silenced)).into()).await;
    assert!(!find("c1", "known").unwrap().is_informational());
    assert!(find("c1", "held").unwrap().is_informational() && find("c9", "other").is_none());
    for is_firing in [true, false] {
        poll(Vec::new()).await;
        assert_eq!(find("", "bare").unwrap().firing, is_firing);
    }
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn long_list_is_reconciled_in_batches() {
    let mut bed = IntakeHarness::start().await;
    let names: Vec<String> = (0..500).map(|number| format!("a{number}")).collect();
    bed.intake
        .submit_alerts(names.iter().map(|name| firing_alert("c1", name)).collect())
        .await
        .unwrap();
    reconcile_with_list(&bed, names.iter().map(String::as_str)).await;
    while bed.handed.try_recv().is_ok() {}
    tokio::time::advance(Duration::from_mins(1)).await;
    let asked = bed.clock.now();
    let still = names.iter().take(200).map(|name| listed_alert("c1", name, false));
    bed.intake.reconcile("c1".into(), asked_at(asked), still.collect());
    yield_to_other_tasks().await;
    let counts = bed.intake.table().counts();
    assert_eq!((counts.firing, counts.resolved), (200, 300));
    assert_eq!(bed.stored_alerts().await.iter().filter(|(_, firing)| *firing).count(), 200);
    while bed.handed.try_recv().is_ok() {}
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_reconcile_changes_nothing() {
    let mut bed = IntakeHarness::start().await;
    bed.intake.submit_alerts(vec![firing_alert("c1", "a")]).await.unwrap();
    reconcile_with_list(&bed, ["a"]).await;
    while bed.handed.try_recv().is_ok() {}
    tokio::time::advance(Duration::from_mins(1)).await;
    bed.store.fail_next(1);
    bed.intake.reconcile("c1".into(), asked_at(bed.clock.now()), Vec::new());
    assert!(bed.has_no_queued_batch().await);
    assert!(bed.intake.table().find(&labels("c1", "a")).unwrap().firing);
    bed.intake.reconcile("c1".into(), asked_at(bed.clock.now()), Vec::new());
    assert_eq!(bed.describe_next_batch().await, "c1 -a");
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sweep_deletes_and_reports_expired_alerts() {
    let mut bed = IntakeHarness::start().await;
    let all = [firing_alert("c1", "old"), resolved_alert("c1", "over"), firing_alert("", "lost")];
    bed.intake.submit_alerts(all.into()).await.unwrap();
    tokio::time::advance(Duration::from_hours(2)).await;
    bed.intake
        .submit_alerts(vec![firing_alert("c1", "old"), firing_alert("c2", "new")])
        .await
        .unwrap();
    while bed.handed.try_recv().is_ok() {}
    bed.intake.sweep(Duration::from_hours(1));
    assert_eq!(bed.describe_next_batch().await, "c1 x2");
    assert!(bed.has_no_queued_batch().await);
    assert_eq!(bed.stored_alerts().await, [(1, true), (4, true)]);
    assert_eq!(bed.intake.table().counts().unmatched, 0);
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn limit_evicts_resolved_alerts_then_refuses() {
    let limits = Limits { alerts_max: 4, ..Limits::default() };
    let mut bed = IntakeHarness::start_with(memory(), limits, 100).await;
    let garbage = (0..4).map(|number| firing_alert("", &format!("g{number}")));
    let receipt = bed.intake.submit_alerts(garbage.collect()).await.unwrap();
    assert_eq!(receipt, Receipt { accepted: 3, unmatched: 3, refused: 1 });
    assert_eq!(bed.metric("alerts_refused"), 1);
    assert_eq!(
        bed.intake.submit_alerts(vec![firing_alert("c1", "a")]).await.unwrap(),
        receipt_accepting(1)
    );
    let full = bed
        .intake
        .submit_alerts(vec![firing_alert("c1", "b"), resolved_alert("c1", "a")])
        .await
        .unwrap();
    assert_eq!(full, Receipt { accepted: 1, unmatched: 0, refused: 1 });
    assert_eq!(
        bed.intake.submit_alerts(vec![firing_alert("c1", "b")]).await.unwrap(),
        receipt_accepting(1)
    );
    assert_eq!(
        (bed.describe_next_batch().await, bed.describe_next_batch().await),
        ("c1 +a".into(), "c1 -a".into())
    );
    assert_eq!(bed.describe_next_batch().await, "c1 +b x4");
    assert_eq!(bed.stored_alerts().await.len(), 4);
    assert!(bed.intake.table().get(4).is_none());
    bed.stop().await;
}

/// An alert that was evicted for a delivery is restored if that delivery's commit fails.
#[tokio::test(start_paused = true)]
async fn failed_commit_restores_evicted_alert() {
    let limits = Limits { alerts_max: 1, ..Limits::default() };
    let bed = IntakeHarness::start_with(memory(), limits, 100).await;
    bed.intake.submit_alerts(vec![resolved_alert("c1", "a")]).await.unwrap();
    bed.store.fail_next(1);
    assert!(bed.intake.submit_alerts(vec![firing_alert("c1", "b")]).await.is_err());
    assert!(bed.intake.table().get(1).is_some());
    assert_eq!(bed.stored_alerts().await, [(1, false)]);
    bed.stop().await;
}
