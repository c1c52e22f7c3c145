//! Alerts that the webhook accepts, refuses and counts.

use std::{fs, time::Duration};

use reqwest::{Body, Method};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::harness::{TestApp, firing_alert, repo_path, send, webhook_payload};

const WEBHOOK_PATH: &str = "/api/v1/webhook";

pub(crate) async fn metric_value(app: &TestApp, series: &str) -> f64 {
    let page = app.get("/metrics").await.text;
    let line = page.lines().find(|line| line.starts_with(&format!("{series} ")));
    line.unwrap_or_else(|| panic!("no {series} in\n{page}"))
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[tokio::test]
async fn body_in_another_encoding_is_refused() {
    let app = TestApp::start().await;
    let alerts = json!([firing_alert(&json!({"alertname": "Down", "site": "Zürich"}))]);
    let text = webhook_payload(&alerts).to_string();
    let latin1: Vec<u8> = text.chars().map(|one| u8::try_from(one).unwrap()).collect();
    let post = |body: Vec<u8>| {
        send(
            app.request(Method::POST, WEBHOOK_PATH)
                .header("content-type", "application/json")
                .body(body),
        )
    };
    let refused = post(latin1).await;
    assert!(refused.code == 422 && refused.text.contains("not UTF-8"), "{}", refused.text);
    assert_eq!(post(text.into_bytes()).await.code, 200);
    let stored = app.get("/api/v1/alerts").await.json;
    assert_eq!(stored["items"].as_array().unwrap().len(), 1, "{stored:#}");
    assert_eq!(stored["items"][0]["labels"]["site"], "Zürich");
    app.stop().await;
}

#[tokio::test]
async fn recorded_bodies_are_accepted_and_deduplicated() {
    let app = TestApp::start().await;
    let mut bodies = 0;
    for entry in fs::read_dir(repo_path("tests/fixtures/alertmanager")).unwrap() {
        let path = entry.unwrap().path();
        let recorded: Value = serde_json::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        let body = &recorded["payload"];
        let count = body["alerts"].as_array().unwrap().len();
        let answer = app.post(WEBHOOK_PATH, body).await;
        assert_eq!(answer.code, 200, "{}: {}", path.display(), answer.text);
        assert_eq!(answer.json["accepted"], count, "{}", path.display());
        assert_eq!(answer.json["invalid"], 0, "{}", path.display());
        // The files are read in any order. If an earlier body resolved one of these alerts, the first delivery may not
        // make it fire again. Send the body twice, so that the measured delivery is a pure repeat.
        assert_eq!(app.post(WEBHOOK_PATH, body).await.code, 200);
        let before = app.get("/api/v1/alerts?limit=1000").await.json;
        let known = metric_value(&app, "quorate_alerts_deduplicated_total").await;
        assert_eq!(app.post(WEBHOOK_PATH, body).await.code, 200);
        let after = metric_value(&app, "quorate_alerts_deduplicated_total").await;
        assert_eq!((after - known).to_string(), count.to_string(), "{}", path.display());
        let now = app.get("/api/v1/alerts?limit=1000").await.json;
        assert_eq!(stable_alert_fields(&now), stable_alert_fields(&before), "{}", path.display());
        bodies += 1;
    }
    assert!(bodies >= 10, "only {bodies} recorded bodies");
    app.stop().await;
}

/// The fields of each alert that a repeated delivery must not change.
fn stable_alert_fields(page: &Value) -> Vec<(String, String, String)> {
    let text = |alert: &Value, key: &str| alert[key].as_str().unwrap_or_default().to_owned();
    let items = page["items"].as_array().unwrap().iter();
    items.map(|a| (text(a, "fingerprint"), text(a, "state"), text(a, "changed_at"))).collect()
}

#[tokio::test]
async fn webhook_accepts_put() {
    let app = TestApp::start().await;
    let body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let answer = send(app.request(Method::PUT, WEBHOOK_PATH).json(&body)).await;
    assert_eq!(
        (answer.code, &answer.json),
        (200, &json!({"accepted": 1, "unmatched": 1, "unheard": 1, "invalid": 0}))
    );
    app.stop().await;
}

#[tokio::test]
async fn hostile_labels_are_stored_verbatim() {
    let app = TestApp::start().await;
    // Close to the size limit of one alert, leaving space for the other labels.
    let long = "x".repeat(65_000);
    let labels = json!({
        "alertname": "$(touch /x); `reboot`", "path": "../../etc/passwd", "lines": "a\nb\r\u{1b}[2J",
        "quotes": "\"'\\", "größe.ß/日本": "é", "long": long, "empty": "", "__proto__": "${run.id}",
    });
    let answer = app.post_alerts(&json!([firing_alert(&labels)])).await;
    assert_eq!(answer.json, json!({"accepted": 1, "unmatched": 1, "unheard": 1, "invalid": 0}));
    let kept = app.get("/api/v1/alerts").await.json;
    let mut wanted = labels;
    wanted.as_object_mut().unwrap().remove("empty");
    assert!(kept["items"][0]["labels"] == wanted, "the labels were changed");
    app.stop().await;
}

#[tokio::test]
async fn invalid_alert_does_not_reject_others() {
    let app = TestApp::start().await;
    let good = |n: u32| firing_alert(&json!({"alertname": "x", "n": n.to_string()}));
    let mut late = good(9);
    late["startsAt"] = json!("yesterday");
    for (bad, field) in [
        (json!("text"), "labels"),
        (json!({"status": "firing", "startsAt": "2026-11-21T03:37:48Z"}), "labels"),
        (
            json!({"status": "firing", "labels": {"a": [1]}, "startsAt": "2026-11-21T03:37:48Z"}),
            "labels",
        ),
        (json!({"status": "firing", "labels": {}, "startsAt": "2026-11-21T03:37:48Z"}), "labels"),
        (json!({"status": "odd", "labels": {"a": "b"}}), "status"),
        (json!({"status": "firing", "labels": {"a": "b"}}), "startsAt"),
        (late, "startsAt"),
    ] {
        let answer = app.post_alerts(&json!([good(1), bad, good(2)])).await;
        assert_eq!(
            answer.json,
            json!({"accepted": 2, "unmatched": answer.json["unmatched"], "unheard": 2, "invalid": 1}),
            "{bad}"
        );
        let answer = app.post_alerts(&json!([bad])).await;
        assert_eq!((answer.code, answer.error_code()), (422, "unusable"), "{bad}");
        assert_eq!(answer.json["error"]["field"], field, "{bad}: {}", answer.text);
        assert_eq!(answer.json["error"]["position"], "alerts[0]", "{bad}");
    }
    assert!(metric_value(&app, "quorate_alerts_invalid_total").await >= 14.0);
    app.stop().await;
}

#[tokio::test]
async fn malformed_body_is_refused_with_reason() {
    let app = TestApp::start().await;
    for (body, part) in [
        (json!({"version": "3", "alerts": []}), "\"3\""),
        (json!({"text": "a custom payload"}), "`version`"),
        (json!({"version": "4"}), "`alerts`"),
        (json!([1, 2]), "not a JSON object"),
    ] {
        let answer = app.post(WEBHOOK_PATH, &body).await;
        assert_eq!((answer.code, answer.error_code()), (422, "unusable"), "{body}");
        assert!(answer.error_message().contains(part), "{body}: {}", answer.error_message());
    }
    let broken = app.request(Method::POST, WEBHOOK_PATH).header("content-type", "application/json");
    let answer = send(broken.body("{\"version\": \"4\",\n \"alerts\": [}")).await;
    assert_eq!(answer.code, 422);
    assert_eq!(answer.json["error"]["position"], "line 2 column 13");
    app.stop().await;
}

#[tokio::test]
async fn oversized_deliveries_are_refused() {
    let app = TestApp::start_with_config(|config| config.webhook.max_body = 3 << 20).await;
    let small =
        json!({"status": "firing", "labels": {"a": "b"}, "startsAt": "2026-11-21T03:37:48Z"});
    let answer = app.post_alerts(&Value::Array(vec![small.clone(); 10_001])).await;
    assert_eq!((answer.code, answer.error_code()), (413, "too_large"), "{}", answer.text);
    assert_eq!(app.post_alerts(&Value::Array(vec![small; 10_000])).await.code, 200);
    let labels: serde_json::Map<_, _> = (0..129).map(|n| (format!("l{n}"), json!("x"))).collect();
    assert_eq!(app.post_alerts(&json!([firing_alert(&Value::Object(labels))])).await.code, 422);
    let long = firing_alert(&json!({"alertname": "x", "long": "x".repeat(64 << 10)}));
    let answer = app.post_alerts(&json!([long])).await;
    assert_eq!((answer.code, answer.error_code()), (422, "unusable"), "{}", answer.text);
    assert_eq!(answer.json["error"]["field"], "labels", "{}", answer.text);
    let answer = app.post_alerts(&json!([long, firing_alert(&json!({"alertname": "x"}))])).await;
    assert_eq!(answer.json, json!({"accepted": 1, "unmatched": 1, "unheard": 1, "invalid": 1}));
    let large = json!({"a": "x".repeat(4 << 20)});
    let announced = app.post_alerts(&json!([firing_alert(&large)])).await;
    assert_eq!((announced.code, announced.error_code()), (413, "too_large"));
    let text = webhook_payload(&json!([firing_alert(&large)])).to_string();
    let chunks: Vec<Result<Vec<u8>, std::io::Error>> =
        text.as_bytes().chunks(64 << 10).map(|chunk| Ok(chunk.to_vec())).collect();
    let streamed = Body::wrap_stream(futures::stream::iter(chunks));
    let request =
        app.request(Method::POST, WEBHOOK_PATH).header("content-type", "application/json");
    let streamed = send(request.body(streamed)).await;
    assert_eq!((streamed.code, streamed.error_code()), (413, "too_large"));
    let series = "quorate_webhook_requests_total{source=\"alertmanager\",code=\"413\"}";
    assert!(metric_value(&app, series).await >= 3.0);
    app.stop().await;
}

#[tokio::test]
async fn truncated_groups_are_counted() {
    let app = TestApp::start().await;
    let mut body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    body["truncatedAlerts"] = json!(3);
    assert_eq!(app.post(WEBHOOK_PATH, &body).await.code, 200);
    assert_eq!(metric_value(&app, "quorate_alerts_truncated_total").await.to_string(), "3");
    app.stop().await;
}

#[tokio::test]
async fn uncommitted_delivery_succeeds_on_retry() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    // Retry, because a probe's write may consume the injected failure before the alert arrives.
    let mut refused = None;
    for n in 0..100 {
        app.store.fail_next(1);
        let body = json!([firing_alert(&json!({"alertname": "kept", "n": n.to_string()}))]);
        let answer = app.post_alerts(&body).await;
        if answer.code != 200 {
            refused = Some((body, answer));
            break;
        }
    }
    let (body, answer) = refused.expect("the broken disk was never met");
    assert_eq!((answer.code, answer.error_code()), (503, "unavailable"), "{}", answer.text);
    let until = tokio::time::Instant::now() + Duration::from_secs(30);
    while app.post_alerts(&body).await.code != 200 {
        assert!(tokio::time::Instant::now() < until, "the store never healed");
    }
    app.stop().await;
}

#[tokio::test]
async fn response_waits_for_commit() {
    let app = TestApp::start().await;
    app.store.hold();
    let body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let request = app.request(Method::POST, WEBHOOK_PATH).json(&body);
    let answer = tokio::spawn(send(request));
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!answer.is_finished(), "answered before it was durable");
    app.store.release();
    assert_eq!(answer.await.unwrap().code, 200);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn slow_body_times_out() {
    let app = TestApp::start().await;
    let began = tokio::time::Instant::now();
    let mut stream = TcpStream::connect(app.url.trim_start_matches("http://")).await.unwrap();
    let head = "POST /api/v1/webhook HTTP/1.1\r\nHost: localhost\r\nContent-Type: \
                application/json\r\nContent-Length: 900\r\n\r\n{";
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = vec![0; 4096];
    let read = stream.read(&mut answer).await.unwrap();
    let answer = String::from_utf8_lossy(&answer[..read]).into_owned();
    assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn unfinished_header_times_out() {
    let app = TestApp::start().await;
    let mut stream = TcpStream::connect(app.url.trim_start_matches("http://")).await.unwrap();
    stream.write_all(b"POST /api/v1/webhook HTTP/1.1\r\nHo").await.unwrap();
    let mut rest = Vec::new();
    let cut = tokio::time::timeout(Duration::from_secs(40), stream.read_to_end(&mut rest)).await;
    assert!(cut.is_ok(), "the connection is still open");
    app.stop().await;
}

/// After a failed `fsync`, the page cache may differ from what is on disk. The server must answer 503 and exit.
/// Covers requirement E22 (tests/README.md).
#[tokio::test]
async fn failed_sync_stops_the_server() {
    let mut app = TestApp::start().await;
    app.store.fail_sync_next(false);
    let answer = app.post_alerts(&json!([firing_alert(&json!({"alertname": "Lost"}))])).await;
    assert_eq!(answer.code, 503, "{}", answer.text);
    let error = app.await_failure().await;
    assert!(error.starts_with("the store is unusable, so quorate must exit: "), "{error}");
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn readiness_follows_commit_failures() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    assert_eq!(app.get("/-/ready").await.code, 200);
    app.store.fail_next(1_000_000);
    let lost = app.post_alerts(&json!([firing_alert(&json!({"alertname": "Lost"}))])).await;
    assert_eq!(lost.code, 503, "{}", lost.text);
    app.eventually("/-/ready", |answer| answer["error"]["code"] == "unavailable").await;
    assert_eq!(app.get("/-/healthy").await.code, 200);
    let warnings = app.get("/api/v1/clusters/c1").await.text;
    assert!(warnings.contains("nothing is repaired"), "`why` shows the warnings: {warnings}");
    app.store.fail_next(0);
    let until = tokio::time::Instant::now() + Duration::from_secs(25);
    while app.get("/-/ready").await.code != 200 {
        assert!(tokio::time::Instant::now() < until, "a commit that succeeds was not noticed");
    }
    app.stop().await;
}

/// While the disk hangs, an uncommitted body counts towards `bodies_max` even after its client disconnects, so further
/// webhooks get a 503. The server must also report that it is not ready, so that no traffic is routed to it.
/// Covers requirement E22 (tests/README.md).
#[tokio::test]
#[ignore = "tier: ci"]
async fn uncommitted_bodies_count_towards_limit() {
    let body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let room = body.to_string().len() as u64 * 3 / 2;
    let app = TestApp::start_with_config(|config| config.webhook.bodies_max = room).await;
    app.store.simulate_hung_disk();
    let request =
        app.request(Method::POST, WEBHOOK_PATH).json(&body).timeout(Duration::from_secs(3));
    assert!(request.send().await.is_err_and(|error| error.is_timeout()));
    for _ in 0..20 {
        let refused = app.post(WEBHOOK_PATH, &body).await;
        assert_eq!(refused.code, 503);
        assert!(refused.error_message().contains("bodies_max"), "{}", refused.text);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let until = tokio::time::Instant::now() + Duration::from_mins(1);
    while app.get("/-/ready").await.code != 503 {
        assert!(tokio::time::Instant::now() < until, "it calls itself ready for ever");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let page = app.get("/metrics").await.text;
    assert!(page.contains("quorate_store_healthy 0.0"), "{page}");
    app.store.release();
    while app.post(WEBHOOK_PATH, &body).await.code != 200 {
        assert!(tokio::time::Instant::now() < until, "the room is never given back");
    }
    assert_eq!(app.get("/-/ready").await.code, 200);
    app.stop().await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test]
#[ignore = "tier: ci"]
async fn server_stops_despite_hung_disk() {
    let app = TestApp::start().await;
    app.store.simulate_hung_disk();
    let body = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let request =
        app.request(Method::POST, WEBHOOK_PATH).json(&body).timeout(Duration::from_secs(3));
    assert!(request.send().await.is_err_and(|error| error.is_timeout()));
    let error = app.try_stop().await.unwrap_err();
    assert!(error.contains("cannot confirm that the write reached the disk"), "{error}");
}

/// An error quotes enough of a value to identify it, but not all of it.
#[tokio::test]
async fn errors_truncate_echoed_values() {
    let app = TestApp::start().await;
    let huge = "\u{1}".repeat(1 << 20);
    let mut status = firing_alert(&json!({"alertname": "x"}));
    status["status"] = json!(huge);
    let mut time = firing_alert(&json!({"alertname": "x"}));
    time["startsAt"] = json!(huge);
    for body in [
        json!({"version": huge, "alerts": []}),
        json!({"version": "4", "alerts": huge}),
        json!(huge),
        webhook_payload(&json!([status])),
        webhook_payload(&json!([time])),
    ] {
        let answer = app.post(WEBHOOK_PATH, &body).await;
        assert_eq!((answer.code, answer.error_code()), (422, "unusable"));
        assert!(answer.text.len() < 4000, "{} bytes came back", answer.text.len());
    }
    let long = "x".repeat(30_000);
    let attest = json!({"member": long, "reason": "x", "for": "1h"});
    for answer in [
        app.get(&format!("/api/v1/clusters/{long}")).await,
        app.get(&format!("/{long}")).await,
        app.get(&format!("/api/v1/runs?state={long}&{long}=1")).await,
        app.post(&format!("/api/v1/clusters/{long}/pause"), &json!({"reason": "x"})).await,
        app.post("/api/v1/clusters/c1/attest", &attest).await,
        app.post("/api/v1/clusters/c1/pause", &json!({&long: "x"})).await,
        app.post("/api/v1/clusters/c1/pause", &json!({"reason": "x", "for": long})).await,
    ] {
        assert!((400..500).contains(&answer.code), "{}", answer.text);
        assert!(answer.text.len() < 4000, "{} bytes came back", answer.text.len());
    }
    app.stop().await;
}
