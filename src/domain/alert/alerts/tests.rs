//! Tests the alert table's indexes, bounds and rollback.

use proptest::prelude::*;

use super::*;

const TEST_OWNER: OwnerId = OwnerId(0);

fn owner(labels: &Labels) -> OwnerId {
    if labels.get("cluster").is_empty() { OwnerId::NONE } else { TEST_OWNER }
}

fn incoming_alert(name: usize, matched: bool, firing: bool, starts: i64) -> Incoming {
    let cluster = if matched { "c1" } else { "" };
    Incoming {
        labels: Labels::new([("alertname", format!("a{name}").as_str()), ("cluster", cluster)]),
        firing,
        starts_at: Time(starts),
        ends_at: (!firing).then_some(Time(starts + 1)),
        silenced: None,
        annotations: None,
    }
}

/// An undo log: each changed row's ID and previous version.
type AlertUndoLog = Vec<(i64, Option<Arc<Alert>>)>;

fn observe(
    alerts: &mut Alerts,
    incoming: Incoming,
    now: i64,
    log: &mut AlertUndoLog,
) -> Result<(), AlertTableFull> {
    let mut delivery = AlertBatch::at(Time(now));
    let fold = alerts.observe(&mut delivery, incoming, owner);
    let forgotten = delivery.evicted.into_iter();
    log.extend(forgotten.map(|alert| (alert.id, Some(alert))));
    let fold = fold?;
    log.push((fold.alert.id, fold.before));
    Ok(())
}

fn table_with_limit(count: usize) -> Alerts {
    Alerts::load([], AlertLimits { alerts: count, bytes: usize::MAX })
}

fn sorted_alert_names(alerts: &Alerts) -> Vec<String> {
    let mut names: Vec<_> = alerts.iter().map(|a| a.labels.get("alertname").to_owned()).collect();
    names.sort();
    names
}

#[test]
fn evicts_only_resolved_alerts_oldest_first() {
    let (mut alerts, mut log) = (table_with_limit(4), AlertUndoLog::new());
    for (name, firing) in [(0, true), (1, false), (2, false), (3, true)] {
        observe(&mut alerts, incoming_alert(name, true, firing, 10), 100, &mut log).unwrap();
    }
    // Alert 1 fires and resolves again, so alert 2 becomes the oldest resolved one.
    observe(&mut alerts, incoming_alert(1, true, true, 20), 101, &mut log).unwrap();
    observe(&mut alerts, incoming_alert(1, true, false, 30), 102, &mut log).unwrap();
    observe(&mut alerts, incoming_alert(4, true, true, 40), 103, &mut log).unwrap();
    assert_eq!(sorted_alert_names(&alerts), ["a0", "a1", "a3", "a4"]);
    observe(&mut alerts, incoming_alert(5, true, true, 40), 104, &mut log).unwrap();
    assert_eq!(sorted_alert_names(&alerts), ["a0", "a3", "a4", "a5"]);
    let full = observe(&mut alerts, incoming_alert(6, true, true, 40), 105, &mut log);
    assert_eq!(full, Err(AlertTableFull { unmatched: false }));
    assert_eq!(sorted_alert_names(&alerts), ["a0", "a3", "a4", "a5"]);
    // A full table still accepts updates to existing alerts.
    observe(&mut alerts, incoming_alert(0, true, false, 50), 106, &mut log).unwrap();
    observe(&mut alerts, incoming_alert(6, true, true, 60), 107, &mut log).unwrap();
    assert_eq!(sorted_alert_names(&alerts), ["a3", "a4", "a5", "a6"]);
}

#[test]
fn unmatched_alerts_cannot_displace_owned() {
    let (mut alerts, mut log) = (table_with_limit(8), AlertUndoLog::new());
    for name in 0..6 {
        observe(&mut alerts, incoming_alert(name, false, true, 10), 100, &mut log).unwrap();
    }
    let full = observe(&mut alerts, incoming_alert(6, false, true, 10), 101, &mut log);
    assert_eq!(full, Err(AlertTableFull { unmatched: true }));
    for name in 10..12 {
        observe(&mut alerts, incoming_alert(name, true, false, 10), 102, &mut log).unwrap();
    }
    // An unmatched alert never evicts a cluster's resolved alert.
    observe(&mut alerts, incoming_alert(0, false, false, 20), 103, &mut log).unwrap();
    observe(&mut alerts, incoming_alert(7, false, true, 20), 104, &mut log).unwrap();
    let full = observe(&mut alerts, incoming_alert(8, false, true, 20), 105, &mut log);
    assert_eq!(full, Err(AlertTableFull { unmatched: true }));
    // A cluster's alert may evict an unmatched one.
    observe(&mut alerts, incoming_alert(1, false, false, 30), 101, &mut log).unwrap();
    observe(&mut alerts, incoming_alert(12, true, true, 30), 106, &mut log).unwrap();
    assert_eq!(sorted_alert_names(&alerts), ["a10", "a11", "a12", "a2", "a3", "a4", "a5", "a7"]);
}

#[test]
fn byte_limit_is_enforced() {
    let one = incoming_alert(0, true, true, 10).labels.bytes() + super::super::ALERT_OVERHEAD_BYTES;
    let bounds = AlertLimits { alerts: usize::MAX, bytes: one * 2 };
    let (mut alerts, mut log) = (Alerts::load([], bounds), AlertUndoLog::new());
    for name in 0..2 {
        observe(&mut alerts, incoming_alert(name, true, true, 10), 100, &mut log).unwrap();
    }
    assert_eq!(alerts.counts().bytes, one * 2);
    let full = observe(&mut alerts, incoming_alert(2, true, true, 10), 101, &mut log);
    assert_eq!(full, Err(AlertTableFull { unmatched: false }));
}

#[test]
fn owner_change_updates_indexes() {
    let (mut alerts, mut log) = (Alerts::default(), AlertUndoLog::new());
    observe(&mut alerts, incoming_alert(0, false, true, 10), 100, &mut log).unwrap();
    assert_eq!(alerts.counts().unmatched, 1);
    assert_eq!(alerts.set_owner(1, TEST_OWNER), Some(OwnerId::NONE));
    assert_eq!(alerts.set_owner(1, TEST_OWNER), None);
    assert_eq!(alerts.counts().unmatched, 0);
    assert_eq!(alerts.owned_by(TEST_OWNER, None).count(), 1);
    assert_eq!(alerts.owners().collect::<Vec<_>>(), [TEST_OWNER]);
    assert_eq!(alerts.owned_by(OwnerId::NONE, None).count(), 0);
}

/// The table's observable state, for comparisons.
fn observable_state(alerts: &Alerts) -> impl PartialEq + std::fmt::Debug + use<> {
    let of = |owner| alerts.owned_by(owner, None).map(|alert| alert.id).collect::<Vec<_>>();
    let all: Vec<_> = alerts.iter().map(|alert| Alert::clone(alert)).collect();
    (all, of(TEST_OWNER), of(OwnerId::NONE), alerts.counts())
}

/// Recomputes the counts by scanning the table.
fn recount(alerts: &Alerts) -> AlertCounts {
    let mut counts = AlertCounts::default();
    for alert in alerts.iter() {
        counts.firing += usize::from(alert.firing);
        counts.resolved += usize::from(!alert.firing);
        counts.unmatched += usize::from(alert.owner() == OwnerId::NONE);
        counts.bytes += alert.labels.bytes() + super::super::ALERT_OVERHEAD_BYTES;
    }
    counts
}

proptest! {
    /// Counts and indexes stay correct under any updates, and undoing them in reverse order restores the table.
    #[test]
    fn rollback_restores_table_exactly(
        first in prop::collection::vec((0..8_usize, any::<bool>(), any::<bool>(), 0..40_i64), 0..30),
        then in prop::collection::vec((0..8_usize, any::<bool>(), any::<bool>(), 0..40_i64), 0..30),
        most in 1..10_usize,
    ) {
        let mut alerts = table_with_limit(most);
        for (now, (name, matched, firing, starts)) in (100..).zip(first) {
            observe(&mut alerts, incoming_alert(name, matched, firing, starts), now, &mut AlertUndoLog::new()).ok();
        }
        let (before, mut log) = (observable_state(&alerts), AlertUndoLog::new());
        for (now, (name, matched, firing, starts)) in (200..).zip(then) {
            observe(&mut alerts, incoming_alert(name, matched, firing, starts), now, &mut log).ok();
            prop_assert_eq!(alerts.counts(), recount(&alerts));
            prop_assert!(alerts.len() <= most);
        }
        for (id, version) in log.into_iter().rev() {
            alerts.restore(id, version.as_ref());
        }
        prop_assert_eq!(alerts.counts(), recount(&alerts));
        prop_assert!(observable_state(&alerts) == before);
        let rows = alerts.iter().map(|alert| Alert::clone(alert).with_owner(owner(&alert.labels)));
        let back = Alerts::load(rows, AlertLimits::default());
        prop_assert_eq!(observable_state(&back), before);
    }
}
