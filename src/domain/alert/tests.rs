//! Tests alert identity, state changes and memory use.

mod silences;

use std::{sync::Arc, time::Duration};

use proptest::prelude::*;

use super::{
    incoming::NO_TIME,
    known::GROUP_INTERVAL,
    labels::{Labels, fingerprint},
    *,
};
use crate::base::time::Time;

fn alert_labels(name: &str) -> Labels {
    Labels::new([("alertname", name), ("cluster", "c1")])
}

fn firing_alert(starts: i64) -> Incoming {
    Incoming::new(alert_labels("a"), Some(true), Time(starts), Some(NO_TIME), Time(0))
}

fn resolved_alert(starts: i64, ends: i64) -> Incoming {
    Incoming::new(alert_labels("a"), Some(false), Time(starts), Some(Time(ends)), Time(0))
}

/// Delivers a single alert by webhook.
fn deliver(alerts: &mut Alerts, incoming: Incoming, now: Time) -> AlertArrival {
    observe(alerts, &mut AlertBatch::at(now), incoming)
}

fn observe(alerts: &mut Alerts, delivery: &mut AlertBatch, incoming: Incoming) -> AlertArrival {
    alerts.observe(delivery, incoming, |_| TEST_OWNER).unwrap().arrival
}

/// The cluster that most alerts here belong to.
const TEST_OWNER: OwnerId = OwnerId(0);

/// Applies an Alertmanager list requested one millisecond before `now`, and returns the changes.
fn apply_alertmanager_list<const N: usize>(
    alerts: &mut Alerts,
    listed: [Incoming; N],
    now: i64,
) -> Vec<AlertArrival> {
    let (asked, now) = (Time(now - 1), Time(now));
    let mut delivery = AlertBatch::at(now);
    let mut folds = Vec::new();
    for incoming in listed {
        let request = ListRequest { requested_at: asked, counts_as_delivery: false };
        folds
            .push(alerts.observe_listed(&mut delivery, incoming, |_| TEST_OWNER, request).unwrap());
    }
    let present: Vec<i64> = folds.iter().map(|fold| fold.alert.id).collect();
    let missing: Vec<i64> = alerts.owned_by(TEST_OWNER, None).map(|alert| alert.id).collect();
    for id in missing.into_iter().filter(|id| !present.contains(id)) {
        folds.extend(alerts.resolve_unlisted(id, asked, now));
    }
    folds.into_iter().map(|fold| fold.arrival).filter(|seen| seen.needs_write()).collect()
}

/// Applies one delivery per millisecond, starting at 1000, and checks how each is classified.
#[track_caller]
fn assert_arrivals(deliveries: Vec<(Incoming, AlertArrival)>, firing: bool) -> Alerts {
    let mut alerts = Alerts::default();
    for (now, (incoming, expected)) in (1000..).zip(deliveries) {
        let (row, text) = (alerts.get(1).map(|alert| alert.to_row()), format!("{incoming:?}"));
        let seen = deliver(&mut alerts, incoming, Time(now));
        assert_eq!(seen, expected, "{text}");
        if !seen.needs_write() && seen == AlertArrival::Stale(1) {
            assert_eq!(alerts.get(1).map(|alert| alert.to_row()), row, "{text}");
        }
    }
    assert_eq!(alerts.get(1).unwrap().firing, firing);
    assert_eq!(alerts.len(), 1);
    alerts
}

const NEW: AlertArrival = AlertArrival::New(1);
const CHANGED: AlertArrival = AlertArrival::Changed(1);
const REPEAT: AlertArrival = AlertArrival::Repeat(1);
const STALE: AlertArrival = AlertArrival::Stale(1);

/// Real label sets and the fingerprints that Alertmanager sent with them.
#[test]
fn fingerprints_match_alertmanager() {
    let etcd = |name: &'static str, instance: &'static str, severity: &'static str| {
        Labels::new([
            ("alertname", name),
            ("cluster", "lab"),
            ("instance", instance),
            ("job", "etcd"),
            ("region", "lab1"),
            ("severity", severity),
        ])
    };
    let node = |node: &'static str| {
        let name = ("alertname", "KubeNodeNotReady");
        Labels::new([name, ("cluster", "lab"), ("node", node), ("severity", "warning")])
    };
    let kubelet = |node: &'static str| {
        let name = ("alertname", "kubeletDown");
        Labels::new([("test", "trunc"), ("severity", "critical"), ("node", node), name])
    };
    for (print, labels) in [
        (0x36f3_6c39_c310_9b06, etcd("etcdInsufficientMembers", "", "critical")),
        (0x7b1c_666f_d3b6_9111, etcd("etcdNoLeader", "127.0.0.1:25790", "critical")),
        (0x6556_2c37_360d_84f3, etcd("etcdMembersDown", "127.0.0.1:25800", "warning")),
        (0xc9b0_134c_b545_ecbc, etcd("etcdMembersDown", "127.0.0.1:25810", "warning")),
        (0x576e_4112_dd98_3131, node("n0")),
        (0xa9b3_6edf_3944_1966, node("n1")),
        (0x570c_f988_a456_a433, node("n2")),
        (0xbeb8_d1d8_eb3b_3b20, node("n3")),
        (0xcc75_720f_9ec8_dfe8, kubelet("n0")),
        (0x8d1b_6f7b_f60b_c8f7, kubelet("n1")),
    ] {
        assert_eq!(fingerprint(&labels), print, "{labels}");
    }
}

#[test]
fn a_repeat_writes_nothing() {
    let alerts = assert_arrivals(
        vec![(firing_alert(100), NEW), (firing_alert(100), REPEAT), (firing_alert(100), REPEAT)],
        true,
    );
    let alert = alerts.get(1).unwrap();
    assert_eq!((alert.changed_at, alert.seen_at), (Time(1000), Time(1002)));
}

#[test]
fn late_firing_after_resolve_is_stale() {
    assert_arrivals(
        vec![
            (firing_alert(100), NEW),
            (resolved_alert(100, 200), CHANGED),
            (resolved_alert(100, 200), REPEAT),
            (firing_alert(100), STALE),
            (resolved_alert(100, 200), REPEAT),
            (firing_alert(100), STALE),
            (resolved_alert(100, 200), REPEAT),
            (firing_alert(201), CHANGED),
            (firing_alert(100), REPEAT),
            (resolved_alert(100, 200), STALE),
            (resolved_alert(201, 300), CHANGED),
        ],
        false,
    );
}

#[test]
fn resolve_before_firing_is_stored() {
    let alerts =
        assert_arrivals(vec![(resolved_alert(100, 200), NEW), (firing_alert(100), STALE)], false);
    assert_eq!(alerts.get(1).unwrap().ends_at, Some(Time(200)));
}

#[test]
fn missed_resolve_keeps_alert_firing() {
    let alerts = assert_arrivals(
        vec![
            (firing_alert(100), NEW),
            (firing_alert(500), REPEAT),
            (resolved_alert(500, 600), CHANGED),
        ],
        false,
    );
    assert_eq!(alerts.get(1).unwrap().starts_at, Time(500), "that of the sender that resolved it");
}

/// HA pairs of Prometheus and Alertmanager disagree on the start time. The earliest is kept, without a write.
#[test]
fn earliest_start_time_wins() {
    let alerts = assert_arrivals(
        vec![(firing_alert(110), NEW), (firing_alert(100), REPEAT), (firing_alert(120), REPEAT)],
        true,
    );
    assert_eq!(alerts.get(1).unwrap().starts_at, Time(100));
}

#[test]
fn three_senders_may_interleave() {
    let alerts = assert_arrivals(
        vec![
            (firing_alert(100), NEW),
            (firing_alert(101), REPEAT),
            (resolved_alert(100, 200), CHANGED),
            (firing_alert(101), CHANGED),
            (firing_alert(300), REPEAT),
            (resolved_alert(101, 200), STALE),
            (firing_alert(100), REPEAT),
            (firing_alert(301), REPEAT),
            (resolved_alert(300, 400), CHANGED),
            (resolved_alert(301, 402), CHANGED),
            (resolved_alert(300, 400), REPEAT),
            (firing_alert(300), STALE),
        ],
        false,
    );
    assert_eq!(alerts.get(1).unwrap().ends_at, Some(Time(402)));
}

#[test]
fn missing_status_falls_back_to_end() {
    let read = |status, end: Option<&str>| {
        let end = end.map(|end| end.parse().unwrap());
        let incoming = Incoming::new(alert_labels("a"), status, Time(5), end, Time(1_000_000));
        (incoming.firing, incoming.ends_at)
    };
    let (zero, past, future) =
        (Some("0001-01-01T00:00:00Z"), Some("1970-01-01T00:00:01Z"), Some("1971-01-01T00:00:00Z"));
    assert_eq!(read(None, None), (true, None));
    assert_eq!(read(None, zero), (true, None));
    assert_eq!(read(None, future), (true, None));
    assert_eq!(read(None, past), (false, Some(Time(1000))));
    assert_eq!(read(Some(true), zero), (true, None));
    assert_eq!(read(Some(false), past), (false, Some(Time(1000))));
    assert_eq!(read(Some(false), zero), (false, Some(Time(1_000_000))));
}

fn listed_alert(name: &str, starts: i64, silenced: bool) -> Incoming {
    let incoming = Incoming::new(alert_labels(name), None, Time(starts), None, Time(0));
    Incoming { silenced: Some(silenced), ..incoming }
}

#[test]
fn list_updates_firing_and_silenced() {
    let mut alerts = Alerts::default();
    let owner = |labels: &Labels| OwnerId(u32::from(labels.get("alertname") == "other"));
    for name in ["a", "gone", "other", "late"] {
        let (mut delivery, incoming) = (
            AlertBatch::at(Time(1000)),
            Incoming { labels: alert_labels(name), ..firing_alert(100) },
        );
        alerts.observe(&mut delivery, incoming, owner).unwrap();
    }
    apply_alertmanager_list(
        &mut alerts,
        ["a", "gone", "late"].map(|name| listed_alert(name, 100, false)),
        1001,
    );
    deliver(
        &mut alerts,
        Incoming { labels: alert_labels("late"), ..firing_alert(100) },
        Time(2001),
    );
    let list = || [listed_alert("a", 100, true), listed_alert("lacking", 50, false)];
    let changes = apply_alertmanager_list(&mut alerts, list(), 2002);
    assert_eq!(changes, [AlertArrival::Changed(1), AlertArrival::New(5), AlertArrival::Changed(2)]);
    let firing: Vec<_> = [1, 2, 3, 4, 5].map(|id| alerts.get(id).unwrap().firing).into();
    assert_eq!(firing, [true, false, true, true, true]);
    assert!(alerts.get(1).unwrap().silenced);
    deliver(
        &mut alerts,
        Incoming { labels: alert_labels("late"), ..firing_alert(100) },
        Time(3001),
    );
    assert!(apply_alertmanager_list(&mut alerts, list(), 3001).is_empty());
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(4000)), REPEAT);
    assert!(alerts.get(1).unwrap().silenced, "a webhook that is soon may be late");
}

/// Alertmanager forgets its alerts when it restarts, so a later firing with the old start time is not stale.
#[test]
fn unlisted_alert_can_fire_again() {
    let mut alerts = Alerts::default();
    deliver(&mut alerts, firing_alert(100), Time(1000));
    apply_alertmanager_list(&mut alerts, [listed_alert("a", 100, false)], 1001);
    assert_eq!(apply_alertmanager_list(&mut alerts, [], 2001), [CHANGED]);
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(3000)), CHANGED);
}

#[test]
fn list_overrides_older_resolve() {
    let mut alerts = Alerts::default();
    deliver(&mut alerts, firing_alert(100), Time(1000));
    deliver(&mut alerts, resolved_alert(100, 200), Time(2000));
    let list = || [listed_alert("a", 100, false)];
    assert!(apply_alertmanager_list(&mut alerts, list(), 2001).is_empty());
    assert_eq!(apply_alertmanager_list(&mut alerts, list(), 2501), [CHANGED]);
    assert!(alerts.get(1).unwrap().firing && alerts.get(1).unwrap().is_informational());
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(3000)), CHANGED);
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(3001)), REPEAT);
}

#[test]
fn old_alerts_are_forgotten() {
    let mut alerts = Alerts::default();
    deliver(&mut alerts, firing_alert(100), Time(1000));
    deliver(
        &mut alerts,
        Incoming { labels: alert_labels("b"), ..resolved_alert(100, 200) },
        Time(1000),
    );
    let expire = |alerts: &mut Alerts, now| {
        let (old, _) = alerts.expired(None, 10, Time(now), Duration::from_millis(10));
        for id in &old {
            alerts.forget(*id);
        }
        old
    };
    assert!(expire(&mut alerts, 1010).is_empty());
    deliver(&mut alerts, firing_alert(100), Time(1005));
    deliver(
        &mut alerts,
        Incoming { labels: alert_labels("b"), ..resolved_alert(100, 200) },
        Time(1005),
    );
    assert_eq!(expire(&mut alerts, 1011), [2]);
    assert_eq!((alerts.get(2), alerts.len()), (None, 1));
    assert_eq!(expire(&mut alerts, 1016), [1]);
    assert!(alerts.is_empty());
}

#[test]
fn reload_preserves_alerts_and_ids() {
    let mut alerts = Alerts::default();
    for incoming in [firing_alert(100), resolved_alert(100, 200)] {
        deliver(&mut alerts, incoming, Time(1000));
    }
    let new = alert_labels("n");
    let labels = Labels::new([("alertname", "x\n\"'$(reboot)"), ("größe", "../é")]);
    deliver(&mut alerts, Incoming { labels, silenced: Some(true), ..firing_alert(7) }, Time(1001));
    let rows: Vec<_> = alerts.iter().map(|alert| (alert.id, alert.to_row())).collect();
    let read = |(id, row): &(i64, Vec<u8>)| Alert::from_row(*id, row, Time(9000)).unwrap();
    let mut back = Alerts::load(
        rows.iter().map(|row| read(row).with_owner(TEST_OWNER)),
        AlertLimits::default(),
    );
    for alert in alerts.iter() {
        let (seen_at, silenced_at) = (Time(9000), Time(9000));
        let expected = Alert { seen_at, silenced_at, ..Alert::clone(alert) };
        assert_eq!(back.get(alert.id).map(|alert| &**alert), Some(&expected));
        assert_eq!(back.find(&alert.labels).unwrap().id, alert.id);
        assert_eq!(back.by_fingerprint(alert.fingerprint()).count(), 1);
    }
    assert_eq!(
        deliver(&mut back, Incoming { labels: new, ..firing_alert(1) }, Time(1)),
        AlertArrival::New(3)
    );
    assert!(Alert::from_row(4, b"{}", Time(0)).is_err());
}

/// A million alerts of seven labels stay below 400 MB.
#[test]
fn typical_alert_fits_400_bytes() {
    let labels = Labels::new([
        ("alertname", "etcdInsufficientMembers"),
        ("cluster", "prod-eu-central-1"),
        ("instance", "10.20.30.40:2379"),
        ("job", "kube-etcd"),
        ("namespace", "kube-system"),
        ("prometheus", "monitoring/k8s"),
        ("severity", "critical"),
    ]);
    assert_eq!(labels.len(), 7);
    // The `Arc` allocation, including two reference counts and allocator overhead.
    let block = size_of::<Alert>() + 16 + 8;
    // The entries in the ID, fingerprint and owner indexes. B-tree nodes are at least half full.
    let entries = size_of::<(i64, Arc<Alert>)>() + size_of::<(i64, u64)>() + size_of::<i64>();
    let bytes = labels.bytes() + block + entries * 2;
    assert!(
        bytes <= 400,
        "{bytes} bytes: {} labels, {block} block, {entries} entries",
        labels.bytes()
    );
    assert!(block + entries <= ALERT_OVERHEAD_BYTES);
}

/// An alert that resolved must fire again if it keeps being reported with its old start time. This happens when
/// Prometheus skips some sends and Alertmanager expires the alert, although its condition still holds.
/// Covers requirement A5 (tests/README.md).
#[test]
fn repeated_firing_overrides_resolve() {
    let alerts = assert_arrivals(
        vec![
            (firing_alert(100), NEW),
            (resolved_alert(100, 900), CHANGED),
            (firing_alert(100), STALE),
            (firing_alert(100), CHANGED),
        ],
        true,
    );
    let alert = alerts.get(1).unwrap();
    assert_eq!((alert.starts_at, alert.ends_at), (Time(100), Some(Time(900))));
    // Another sender's copy of the previous resolve is stale. A resolve that ends later is not.
    let mut alerts = alerts;
    assert_eq!(deliver(&mut alerts, resolved_alert(101, 900), Time(2000)), STALE);
    assert_eq!(deliver(&mut alerts, resolved_alert(100, 1999), Time(2001)), CHANGED);
}

#[test]
fn firing_after_group_interval_is_accepted() {
    for (later, expected) in [(0, STALE), (1, CHANGED)] {
        let mut alerts = assert_arrivals(
            vec![(firing_alert(100), NEW), (resolved_alert(100, 900), CHANGED)],
            false,
        );
        let at = Time(1001 + later).after(GROUP_INTERVAL);
        assert_eq!(deliver(&mut alerts, firing_alert(100), at), expected);
    }
}

#[test]
fn duplicates_in_one_delivery_count_once() {
    let mut alerts =
        assert_arrivals(vec![(firing_alert(100), NEW), (resolved_alert(100, 900), CHANGED)], false);
    let mut delivery = AlertBatch::at(Time(2000));
    for _ in 0..3 {
        assert_eq!(observe(&mut alerts, &mut delivery, firing_alert(100)), STALE);
    }
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(2000)), CHANGED);
}

/// A resolved alert's end time is clamped to its arrival time. It can lie in the future if the sender's clock is ahead,
/// or if the sender reports the alert's expiry time.
#[test]
fn future_end_time_is_clamped() {
    const FAR_FUTURE_MILLIS: i64 = 9_000_000_000_000;
    let alerts = assert_arrivals(
        vec![
            (firing_alert(100), NEW),
            (resolved_alert(100, FAR_FUTURE_MILLIS), CHANGED),
            (firing_alert(1002), CHANGED),
        ],
        true,
    );
    assert_eq!(alerts.get(1).unwrap().ends_at, Some(Time(1001)));
    let alerts = assert_arrivals(
        vec![(resolved_alert(100, FAR_FUTURE_MILLIS), NEW), (firing_alert(1001), CHANGED)],
        true,
    );
    assert_eq!(alerts.get(1).unwrap().ends_at, Some(Time(1000)));
    let row = br#"{"labels":{"a":"b"},"firing":false,"starts_at":"2026-11-24T10:00:00Z",
        "ends_at":"2400-01-01T00:00:00Z","changed_at":"2026-11-24T10:00:00Z"}"#;
    assert_eq!(Alert::from_row(1, row, Time(5)).unwrap().ends_at, Some(Time(5)));
}

/// Clock skew between senders can put the end before the start.
#[test]
fn end_before_start_still_resolves() {
    assert_arrivals(vec![(firing_alert(5000), NEW), (resolved_alert(5000, 4000), CHANGED)], false);
}

#[test]
fn listed_alert_is_context_until_delivered() {
    let mut alerts = Alerts::default();
    let list = |silenced| [listed_alert("a", 100, silenced)];
    let context = |alerts: &Alerts| alerts.get(1).unwrap().is_informational();
    assert_eq!(apply_alertmanager_list(&mut alerts, list(false), 1001), [NEW]);
    assert!(alerts.get(1).unwrap().firing && context(&alerts));
    let row = alerts.get(1).unwrap().to_row();
    assert!(!Alert::from_row(1, &row, Time(0)).unwrap().delivered, "it is kept");
    assert_eq!(deliver(&mut alerts, firing_alert(100), Time(1002)), CHANGED);
    assert!(!context(&alerts));
    assert!(apply_alertmanager_list(&mut alerts, list(false), 2001).is_empty());
    assert!(!context(&alerts));
    assert_eq!(apply_alertmanager_list(&mut alerts, list(true), 3001), [CHANGED]);
    assert!(context(&alerts), "suppressed");
}

/// An alert seen only in Alertmanager's API cannot open an incident until a webhook delivers it, because versions
/// before 0.28 list muted alerts as active. A webhook delivery from before the alert last resolved must not count.
#[test]
fn delivered_flag_lasts_until_resolve() {
    let mut alerts =
        assert_arrivals(vec![(firing_alert(100), NEW), (resolved_alert(100, 900), CHANGED)], false);
    let list = || [listed_alert("a", 1500, false)];
    assert_eq!(apply_alertmanager_list(&mut alerts, list(), 2001), [CHANGED]);
    assert!(alerts.get(1).unwrap().firing && alerts.get(1).unwrap().is_informational());
    assert_eq!(deliver(&mut alerts, firing_alert(1500), Time(2002)), CHANGED);
    assert!(!alerts.get(1).unwrap().is_informational());
    // A restarted Alertmanager lists nothing for a while, and does not deliver the alert again.
    assert_eq!(apply_alertmanager_list(&mut alerts, [], 3001), [CHANGED]);
    assert_eq!(apply_alertmanager_list(&mut alerts, list(), 4001), [CHANGED]);
    assert!(!alerts.get(1).unwrap().is_informational());
    // A firing that was ignored as stale still counts as delivered.
    assert_eq!(deliver(&mut alerts, resolved_alert(1500, 4500), Time(5000)), CHANGED);
    assert_eq!(deliver(&mut alerts, firing_alert(1500), Time(5001)), STALE);
    assert_eq!(apply_alertmanager_list(&mut alerts, list(), 6001), [CHANGED]);
    assert!(!alerts.get(1).unwrap().is_informational());
}

#[test]
fn legacy_row_counts_as_delivered() {
    let row = br#"{"labels":{"a":"b"},"firing":true,"starts_at":"2026-11-24T10:00:00Z",
        "changed_at":"2026-11-24T10:00:00Z"}"#;
    assert!(!Alert::from_row(1, row, Time(0)).unwrap().is_informational());
}

proptest! {
    /// Any sequence of deliveries yields one alert. A third identical delivery needs no write, and every change to a
    /// persisted field is written.
    #[test]
    fn any_delivery_order_yields_one_alert(
        deliveries in prop::collection::vec((0..20_i64, prop::option::of(0..10_i64)), 1..40)
    ) {
        let mut alerts = Alerts::default();
        for (now, (start, lasted)) in (1000..).zip(deliveries) {
            let incoming = lasted.map_or_else(|| firing_alert(start), |lasted| resolved_alert(start, start + lasted));
            let kept = |alert: &Alert| (alert.firing, alert.ends_at, alert.changed_at, alert.delivered);
            let before = alerts.get(1).map(|alert| kept(alert));
            let seen = deliver(&mut alerts, incoming.clone(), Time(now));
            let after = alerts.get(1).map(|alert| kept(alert));
            prop_assert_eq!(before == after, !seen.needs_write());
            deliver(&mut alerts, incoming.clone(), Time(now));
            prop_assert!(!deliver(&mut alerts, incoming, Time(now)).needs_write());
        }
        prop_assert_eq!(alerts.len(), 1);
    }

    /// An alert that a sender keeps reporting as firing does fire, regardless of earlier deliveries.
    #[test]
    fn repeated_firing_always_fires(
        before in prop::collection::vec((0..20_i64, prop::option::of(0..9_000_000_000_000_i64)), 0..20),
        start in 0..20_i64,
    ) {
        let mut alerts = Alerts::default();
        for (now, (start, lasted)) in (1000..).zip(before) {
            let incoming = lasted.map_or_else(|| firing_alert(start), |lasted| resolved_alert(start, start + lasted));
            deliver(&mut alerts, incoming, Time(now));
        }
        deliver(&mut alerts, firing_alert(start), Time(2000));
        deliver(&mut alerts, firing_alert(start), Time(2001));
        prop_assert!(alerts.get(1).unwrap().firing && !alerts.get(1).unwrap().is_informational());
    }
}

#[test]
fn second_sender_fires_after_the_first_resolved() {
    for other_start in [50, 150] {
        let steps = vec![
            (firing_alert(100), NEW),
            (firing_alert(other_start), REPEAT),
            (resolved_alert(100, 200), CHANGED),
        ];
        assert_arrivals([steps, vec![(firing_alert(other_start), CHANGED)]].concat(), true);
    }
}

fn annotated_alert(summary: &str, starts: i64) -> Incoming {
    Incoming { annotations: Some(Labels::new([("summary", summary)])), ..firing_alert(starts) }
}

#[test]
fn first_annotations_last_until_resolve() {
    let mut alerts = Alerts::default();
    let summary =
        |table: &Alerts| Some(table.get(1)?.annotations.as_ref()?.get("summary").to_owned());
    deliver(&mut alerts, firing_alert(100), Time(1000));
    let bare = alerts.counts().bytes;
    assert!(deliver(&mut alerts, annotated_alert("4% free", 100), Time(1001)).needs_write());
    assert!(!deliver(&mut alerts, annotated_alert("3% free", 100), Time(1002)).needs_write());
    assert_eq!(summary(&alerts).as_deref(), Some("4% free"));
    assert!(alerts.counts().bytes > bare);
    deliver(&mut alerts, resolved_alert(100, 200), Time(1003));
    assert_eq!((summary(&alerts), alerts.counts().bytes), (None, bare));
    deliver(&mut alerts, annotated_alert("1% free", 300), Time(1004));
    assert_eq!(summary(&alerts).as_deref(), Some("1% free"));
}

#[test]
fn half_full_table_drops_annotations() {
    let one = alert_labels("a").bytes() + ALERT_OVERHEAD_BYTES;
    let mut alerts = Alerts::load([], AlertLimits { alerts: usize::MAX, bytes: one * 2 });
    deliver(&mut alerts, firing_alert(100), Time(1000));
    deliver(&mut alerts, annotated_alert("4% free", 100), Time(1001));
    assert_eq!(alerts.counts().bytes, one);
}

#[test]
fn links_do_not_block_later_annotations() {
    let linked = |mut alert: Incoming| {
        let graph = links::AlertLinks {
            external_url: "",
            generator_url: "http://prometheus/graph",
            silence_url: "",
        };
        graph.add_to(&mut alert.annotations);
        alert
    };
    let mut alerts = Alerts::default();
    deliver(&mut alerts, linked(firing_alert(100)), Time(1000));
    assert!(!deliver(&mut alerts, linked(firing_alert(100)), Time(1001)).needs_write());
    assert!(deliver(&mut alerts, linked(annotated_alert("Full", 100)), Time(1002)).needs_write());
    assert!(!deliver(&mut alerts, linked(firing_alert(100)), Time(1003)).needs_write());
    let stored = alerts.get(1).unwrap().annotations.clone().unwrap();
    assert_eq!(stored.len(), 2);
    assert_eq!(links::without_links(&stored).collect::<Vec<_>>(), [("summary", "Full")]);
}
