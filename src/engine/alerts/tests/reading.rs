//! Reading the alert table, which must not block deliveries.

use super::{
    table::{AlertOwnerFilter, Filter},
    *,
};
use quorate_domain::incident::owners::Owner;

/// The sorted alert names from all pages, read `limit` at a time.
async fn names_from_all_pages(bed: &IntakeHarness, limit: usize, filter: &Filter) -> Vec<String> {
    let (mut names, mut after): (Vec<String>, Option<i64>) = (Vec::new(), None);
    loop {
        let page = bed.intake.table().page(after, limit, filter).await;
        assert!(page.alerts.len() <= limit);
        let of = page.alerts.iter().map(|alert| alert.labels.get("alertname").to_owned());
        names.extend(of);
        after = page.next;
        if after.is_none() {
            names.sort();
            return names;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn filtered_pages_list_each_alert_once() {
    let bed = IntakeHarness::start().await;
    let mut all = Vec::new();
    for number in 100..400 {
        let cluster = ["c1", "c2", ""][number % 3];
        let alert = if number % 2 == 0 { firing_alert } else { resolved_alert };
        all.push(alert(cluster, &format!("a{number}")));
    }
    bed.intake.submit_alerts(all).await.unwrap();
    let numbers = |wanted: &dyn Fn(usize) -> bool| {
        (100..400).filter(|n| wanted(*n)).map(|n| format!("a{n}")).collect::<Vec<_>>()
    };
    let owner = |belongs| Filter { owner: Some(belongs), ..Filter::default() };
    let firing = |firing| Filter { firing: Some(firing), ..Filter::default() };
    let one = owner(AlertOwnerFilter::To("c1".into()));
    for limit in [1, 7, 64, 150, 300, 1000] {
        assert_eq!(names_from_all_pages(&bed, limit, &Filter::default()).await, numbers(&|_| true));
        assert_eq!(names_from_all_pages(&bed, limit, &one).await, numbers(&|n| n % 3 == 0));
        let none = owner(AlertOwnerFilter::ToNobody);
        assert_eq!(names_from_all_pages(&bed, limit, &none).await, numbers(&|n| n % 3 == 2));
        assert_eq!(
            names_from_all_pages(&bed, limit, &firing(false)).await,
            numbers(&|n| n % 2 == 1)
        );
        let both = Filter { firing: Some(true), ..one.clone() };
        assert_eq!(names_from_all_pages(&bed, limit, &both).await, numbers(&|n| n % 6 == 0));
    }
    assert!(
        names_from_all_pages(&bed, 10, &owner(AlertOwnerFilter::To("c9".into()))).await.is_empty()
    );
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn lookup_by_id_labels_and_fingerprint() {
    let bed = IntakeHarness::start().await;
    bed.intake.submit_alerts(vec![firing_alert("c2", "a"), firing_alert("", "b")]).await.unwrap();
    let table = bed.intake.table();
    let alert = table.get(1).unwrap();
    assert_eq!(table.find(&labels("c2", "a")).unwrap(), alert);
    assert_eq!(table.by_fingerprint(alert.fingerprint()), std::slice::from_ref(&alert));
    assert_eq!(table.owner(&alert), Owner::Cluster("c2".into()));
    assert_eq!(table.owner(&table.get(2).unwrap()), Owner::Unmatched);
    assert_eq!(table.last_arrival(), Some(bed.clock.now()));
    bed.stop().await;
}

/// A scan yields between batches, so it holds neither the lock nor the thread for long.
#[tokio::test(start_paused = true)]
async fn full_scan_does_not_block_deliveries() {
    let bed = IntakeHarness::start().await;
    let many = (0..5_000).map(|number| firing_alert("c1", &format!("a{number}")));
    bed.intake.submit_alerts(many.collect()).await.unwrap();
    let table = bed.intake.table().clone();
    let walk = tokio::spawn(async move {
        table.page(None, 10, &Filter { firing: Some(false), ..Filter::default() }).await
    });
    tokio::task::yield_now().await;
    bed.intake.submit_alerts(vec![firing_alert("c1", "new")]).await.unwrap();
    assert!(!walk.is_finished());
    assert!(walk.await.unwrap().alerts.is_empty());
    bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sparse_silenced_alerts_fill_page() {
    let bed = IntakeHarness::start().await;
    let names: Vec<String> = (100..300).map(|number| format!("a{number}")).collect();
    bed.intake
        .submit_alerts(names.iter().map(|name| firing_alert("c1", name)).collect())
        .await
        .unwrap();
    tokio::time::advance(Duration::from_mins(1)).await;
    let listed = |name: &String| AlertState {
        labels: labels("c1", name),
        starts_at: EPOCH,
        silenced: name.ends_with("50"),
        annotations: None,
    };
    bed.intake.reconcile(
        "c1".into(),
        asked_at(bed.clock.now()),
        names.iter().map(listed).collect(),
    );
    yield_to_other_tasks().await;
    let silenced = Filter { silenced: true, ..Filter::default() };
    let page = bed.intake.table().page(None, 2, &silenced).await;
    assert_eq!((page.alerts.len(), page.next), (2, None));
    assert_eq!(names_from_all_pages(&bed, 1, &silenced).await, ["a150", "a250"]);
    bed.stop().await;
}
