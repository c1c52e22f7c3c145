//! Alerts from other senders, with other names or to mistyped URLs.

use serde_json::json;

use crate::{
    harness::{TestApp, firing_alert, webhook_payload},
    intake::webhook::metric_value,
};

#[tokio::test]
async fn grafana_and_prometheus_are_counted_separately() {
    let app = TestApp::start().await;
    let mut own = firing_alert(&json!({"alertname": "a"}));
    (own["values"], own["silenceURL"]) = (json!({"A": 0.5}), json!("http://grafana/"));
    let body = json!({"version": "1", "orgId": 1, "state": "alerting", "alerts": [own]});
    assert_eq!(app.post("/api/v1/webhook", &body).await.json["accepted"], 1);
    for (end, state) in [("2999-01-01T00:00:00Z", "firing"), ("2026-01-02T03:05:00Z", "resolved")] {
        let labels = json!({"alertname": "b", "cluster": "c1"});
        let body = json!([{"labels": labels, "startsAt": "2026-01-02T03:04:05Z", "endsAt": end}]);
        assert_eq!(app.post("/api/v2/alerts", &body).await.code, 200);
        assert_eq!(app.get("/api/v1/alerts?cluster=c1").await.json["items"][0]["state"], state);
    }
    for (source, count) in [("grafana", "1"), ("prometheus", "2"), ("alertmanager", "0")] {
        let series = format!("quorate_webhook_requests_total{{source=\"{source}\",code=\"200\"}}");
        assert_eq!(metric_value(&app, &series).await.to_string(), count);
    }
    app.stop().await;
}

#[tokio::test]
async fn mistyped_path_is_accepted_or_explained() {
    let app = TestApp::start().await;
    let body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    for path in ["/api/v1/webhook/", "//api/v1/webhook", "/api/v1//webhook//?from=am"] {
        assert_eq!(app.post(path, &body).await.code, 200, "{path}");
    }
    for path in ["/", "/webhook", "/api/v1/alerts", "/api/v1/webhook/api/v2/alerts"] {
        let answer = app.post(path, &body).await;
        let advice = "send webhooks to /api/v1/webhook";
        assert!(answer.code == 404 && answer.error_message().contains(advice), "{path}");
    }
    let series = "quorate_webhook_requests_total{source=\"alertmanager\",code=\"404\"}";
    assert_eq!(metric_value(&app, series).await.to_string(), "4");
    app.stop().await;
}

#[tokio::test]
async fn equivalent_alert_names_match_responses() {
    let app = TestApp::start().await;
    let (quorum, api, node) = ("etcd-quorum-lost", "api-server-down", "node-not-ready");
    let names = [
        ("EtcdNoLeader", Some(quorum)),
        ("KubeEtcdMainDown", Some(quorum)),
        ("InsufficientMembers", Some(quorum)),
        ("NoLeader", Some(quorum)),
        ("KubernetesApiserverDown", Some(api)),
        ("ApiServerNotReachable", Some(api)),
        ("KubernetesNodeNotReady", Some(node)),
        ("EtcdInsufficientMembers", None),
        ("QuorateHeartbeat", None),
        ("QuorateNotice", None),
    ];
    let of = |name| {
        firing_alert(&json!({"alertname": name, "cluster": "c1", "job": "etcd", "node": "n1"}))
    };
    let receipt = app.post_alerts(&json!(names.map(|(name, _)| of(name)))).await.json;
    assert_eq!(receipt, json!({"accepted": 10, "unmatched": 0, "unheard": 1, "invalid": 0}));
    let listed = app.get("/api/v1/alerts").await.json;
    for (name, wanted) in names {
        let mut all = listed["items"].as_array().unwrap().iter();
        let found = all.find(|one| one["labels"]["alertname"] == name).unwrap();
        let heard = found["responses"].as_array().unwrap();
        assert!(wanted.map_or(heard.is_empty(), |one| heard.contains(&json!(one))), "{found}");
    }
    let mut all = listed["items"].as_array().unwrap().iter();
    let notice = all.find(|one| one["labels"]["alertname"] == "QuorateNotice").unwrap();
    let why =
        app.get(&format!("/api/v1/why/{}", notice["fingerprint"].as_str().unwrap())).await.json;
    assert!(why["summary"].to_string().contains("notification that quorate sent"), "{why}");
    assert!(!why["next"].to_string().contains("signals"), "{why}");
    assert_eq!(metric_value(&app, "quorate_alerts_unheard_total").await.to_string(), "1");
    assert!(
        metric_value(&app, "quorate_last_heartbeat_timestamp_seconds{cluster=\"c1\"}").await > 1e9
    );
    app.stop().await;
}

#[tokio::test]
async fn unique_fingerprint_prefix_finds_alert() {
    let app = TestApp::start().await;
    // Among 17 hex fingerprints, at least two share their first digit.
    let all = (0..17).map(|nth| firing_alert(&json!({"alertname": format!("a{nth}")})));
    app.post_alerts(&all.collect()).await;
    let listed = app.get("/api/v1/alerts").await.json;
    let prints: Vec<&str> = listed["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["fingerprint"].as_str().unwrap())
        .collect();
    let pair = prints.windows(2).find(|pair| pair[0][..1] == pair[1][..1]).unwrap();
    let one = app.cli(&["alerts", &pair[1][..12]]).await;
    assert!(one.code == 0 && one.stdout.contains(pair[1]), "{one:?}");
    let several = app.cli(&["alerts", &pair[0][..1]]).await;
    assert!(several.code == 2 && several.stderr.contains(pair[1]), "{several:?}");
    assert_eq!(app.cli(&["alerts", "nonsense"]).await.code, 1);
    app.stop().await;
}
