//! Tests of parsing valid and invalid request bodies.

use proptest::prelude::*;
use serde_json::json;

use super::{ALERTS_MAX, WebhookDelivery, parse, parse_prometheus_alerts, raw::LABELS_MAX};
use quorate_domain::{
    alert::{Incoming, links::AlertLinks},
    base::time::Time,
};

const NOW: Time = Time(1_795_000_000_000);

fn parse_body(body: &serde_json::Value) -> WebhookDelivery {
    parse(body.to_string().as_bytes(), NOW).unwrap()
}

#[track_caller]
fn parse_single_alert(alert: &serde_json::Value) -> Result<Incoming, (&'static str, String)> {
    let mut delivery = parse_body(&json!({"version": "4", "alerts": [alert]}));
    let wrong = delivery.invalid.pop().map(|wrong| (wrong.field, wrong.message));
    delivery.alerts.pop().ok_or_else(|| wrong.unwrap())
}

#[test]
fn parses_offsets_nanoseconds_and_zero_time() {
    let mut alert = json!({
        "status": "firing", "labels": {"alertname": "x"},
        "startsAt": "2026-11-21T04:37:48.879866540+01:00", "endsAt": "0001-01-01T00:00:00Z",
    });
    let read = parse_single_alert(&alert).unwrap();
    assert_eq!(read.starts_at.to_string(), "2026-11-21T03:37:48.879Z");
    assert_eq!((read.firing, read.ends_at), (true, None));
    alert["status"] = json!("resolved");
    assert_eq!(
        parse_single_alert(&alert).unwrap().ends_at,
        Some(NOW),
        "a resolve without an end ends now"
    );
    alert["endsAt"] = json!("2026-11-21T05:00:00-01:00");
    assert_eq!(
        parse_single_alert(&alert).unwrap().ends_at.unwrap().to_string(),
        "2026-11-21T06:00:00.000Z"
    );
}

#[test]
fn tolerates_unknown_escaped_and_repeated_keys() {
    let body = r#"{"later": {"x": [1, null, {"y": 1e3}]}, "alerts": [{"v\u0061lues": {"A": 1},
        "status": "resolved", "st\u0061tus": "firing", "startsAt": "2026-11-21T03:37:48Z",
        "labels": {"a\n": "b\u00e9", "a": "1", "a": "2"}, "orgId": -1, "imageURL": true}],
        "truncatedAlerts": 7, "version": "4"}"#;
    let delivery = parse(body.as_bytes(), NOW).unwrap().validate().unwrap();
    assert_eq!(delivery.truncated, 7);
    assert_eq!(
        delivery.alerts[0].labels.to_string(),
        r#"{a="2", a
="bé"}"#
            .replace("\\n", "\n")
    );
    assert!(delivery.alerts[0].firing);
}

#[test]
fn tolerates_forwarder_labels_and_end_times() {
    let alert = |labels, status, end| {
        parse_single_alert(
            &json!({"status": status, "labels": labels, "startsAt": "2026-11-21T03:37:48Z", "endsAt": end}),
        )
    };
    let labels = json!({"a": "b", "pod": null, "port": 2379, "on": true, "share": -0.5});
    let read = alert(&labels, "firing", json!(null)).unwrap();
    assert_eq!(read.labels.to_string(), r#"{a="b", on="true", port="2379", share="-0.5"}"#);
    for end in ["9999-12-31T23:59:59Z", "+292277026596-12-04T15:30:07Z"] {
        assert!(alert(&labels, "firing", json!(end)).unwrap().firing);
        assert_eq!(alert(&labels, "resolved", json!(end)).unwrap().ends_at, Some(NOW));
    }
    let (_, why) = alert(&json!({"ports": [1]}), "firing", json!(null)).unwrap_err();
    assert!(why.starts_with("\"ports\" is a list"), "{why}");
}

#[test]
fn undecodable_label_values_are_refused() {
    for (written, cause) in [
        (&b"-1e999"[..], "out of range"),
        (br#""a\ud83d""#, "hex escape"),
        (b"\"Z\xfcrich\"", "not UTF-8"),
    ] {
        let head = br#"[{"status": "firing", "startsAt": "2026-11-21T03:37:48Z", "labels": {"a": "#;
        let list = [head, written, br#", "port": 2379}}]"#].concat();
        let body = [br#"{"version": "4", "alerts": "#, &list[..], b"}"].concat();
        for delivery in [parse(&body, NOW), parse_prometheus_alerts(&list, NOW)] {
            let refusal = delivery.unwrap_err();
            assert!(refusal.message().contains(cause), "{refusal:?}");
        }
    }
}

#[test]
fn posted_alert_fires_until_its_end() {
    let ends = [json!(null), json!(Time(NOW.0 + 1)), json!(Time(NOW.0 - 1))];
    let body = json!(ends.map(|end| json!({"labels": {"a": "b"}, "endsAt": end}))).to_string();
    let read = parse_prometheus_alerts(body.as_bytes(), NOW).unwrap().validate().unwrap().alerts;
    let read: Vec<_> = read.iter().map(|alert| (alert.firing, alert.starts_at.0 - NOW.0)).collect();
    assert_eq!(read, [(true, 0), (true, 0), (false, -1)]);
}

#[test]
fn alert_status_overrides_group_status() {
    let alert =
        json!({"status": "firing", "labels": {"a": "b"}, "startsAt": "2026-11-21T03:37:48Z"});
    let delivery = parse_body(&json!({"version": "4", "status": "resolved", "alerts": [alert]}));
    assert!(delivery.alerts[0].firing);
}

#[test]
fn label_and_alert_limits_are_exact() {
    let labels = |count: usize| {
        let labels = (0..count).map(|n| (format!("l{n}"), json!("x")));
        let labels: serde_json::Map<_, _> = labels.collect();
        parse_single_alert(
            &json!({"status": "firing", "labels": labels, "startsAt": "2026-11-21T03:37:48Z"}),
        )
    };
    assert_eq!(labels(LABELS_MAX).unwrap().labels.len(), LABELS_MAX);
    assert_eq!(labels(LABELS_MAX + 1).unwrap_err().0, "labels");
    for (count, fits) in [(ALERTS_MAX, true), (ALERTS_MAX + 1, false)] {
        let body = json!({"version": "4", "alerts": vec![json!(1); count]});
        assert_eq!(parse_body(&body).validate().is_ok(), fits, "{count}");
    }
}

#[test]
fn deeply_nested_body_is_refused() {
    let deep = format!("{{\"x\": {}", "[".repeat(100_000));
    assert!(parse(deep.as_bytes(), NOW).is_err());
}

proptest! {
    #[test]
    fn arbitrary_bodies_never_panic(body in prop::collection::vec(any::<u8>(), 0..200)) {
        drop(parse(&body, NOW));
    }

    #[test]
    fn arbitrary_escapes_never_panic(body in r#"(\\|\\u|d8|dc|00|"|é|1e999|-){0,20}"#) {
        drop(parse(body.as_bytes(), NOW));
    }

    #[test]
    fn wrong_type_invalidates_only_its_alert(
        value in prop::sample::select(vec!["null", "1", "-1.5", "true", "[]", "{}", "\"x\"", "[{}]"]),
        field in prop::sample::select(vec!["status", "labels", "startsAt", "endsAt", "annotations"]),
    ) {
        let body = format!(
            r#"{{"version": "4", "alerts": [{{"{field}": {value}}}, {{"status": "firing",
            "labels": {{"a": "b"}}, "startsAt": "2026-11-21T03:37:48Z"}}]}}"#
        );
        let delivery = parse(body.as_bytes(), NOW).unwrap();
        prop_assert_eq!(delivery.alerts.len(), 1);
        prop_assert_eq!(delivery.invalid.len(), 1);
    }
}

#[test]
fn unstorable_values_are_not_accepted() {
    let labels = json!({"$serde_json::private::RawValue": "x", "alertname": "x"});
    let mut alert = json!({"status": "firing", "startsAt": Time::MAX.to_string()});
    alert["labels"] = labels;
    assert_eq!(parse_single_alert(&alert).unwrap().labels.to_string(), r#"{alertname="x"}"#);
    alert["startsAt"] = "9999-12-30T22:00:00.001Z".into();
    assert_eq!(parse_single_alert(&alert).unwrap_err().0, "startsAt");
}

#[test]
fn unusable_annotations_are_left_out() {
    let kept = |annotations: serde_json::Value| {
        let mut alert =
            json!({"status": "firing", "labels": {"a": "b"}, "startsAt": NOW.to_string()});
        alert["annotations"] = annotations;
        parse_single_alert(&alert).unwrap().annotations.map(|all| all.to_string())
    };
    let mixed = json!({"description": "x".repeat(5000), "list": [1], "summary": "Full"});
    assert_eq!(kept(mixed).as_deref(), Some(r#"{summary="Full"}"#));
    for nothing in [json!({}), json!({"a": ""}), json!(null), json!("x"), json!([1]), json!(1)] {
        assert_eq!(kept(nothing), None);
    }
}

#[test]
fn links_stay_with_their_alert() {
    let alert = |graph: serde_json::Value| {
        json!({
            "status": "firing", "labels": {"a": "b"}, "startsAt": NOW.to_string(),
            "generatorURL": graph, "silenceURL": "http://silence",
        })
    };
    let alerts = json!([
        {"generatorURL": "http://invalid"}, alert(json!("http://graph")), alert(json!("x".repeat(3000))), alert(json!([1])),
    ]);
    // Grafana's own address is not kept.
    for (version, external_url) in [("4", "http://sender"), ("1", "")] {
        let body = json!({"version": version, "alerts": alerts, "externalURL": "http://sender"});
        let delivery = parse_body(&body);
        let stored = delivery.alerts.iter().map(|one| one.annotations.as_ref().unwrap());
        let expected = ["http://graph", "", ""].map(|generator_url| AlertLinks {
            external_url,
            generator_url,
            silence_url: "http://silence",
        });
        assert_eq!(stored.map(AlertLinks::from_annotations).collect::<Vec<_>>(), expected);
    }
}
