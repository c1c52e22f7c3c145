//! Notifications reach operators without blocking a run.

mod channels;
mod diagnostics;
mod operators;
pub(crate) mod outages;
mod pages;
mod slack;

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{Json, Router, http::StatusCode, routing::post};
use quorate::{
    domain::{alert::labels::Labels, base::time::Time, rules::scenario::state::SimulatedChange},
    sim::{
        Fault, FaultBehavior, FaultTiming, FaultedRequestKind, QuotaFullCause, SimulatedMemberState,
    },
    targets::{AlertState, monitoring::notify::Channel},
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, sync::mpsc};

use crate::harness::{TestApp, firing_alert, quorum_alert};

/// The label of a `down` notification.
const DOWN_LABEL: &str = "Not repaired yet: ";

/// Starts a receiver that rejects the first request. Returns its URL and the bodies of later requests.
async fn start_flaky_receiver() -> (String, mpsc::UnboundedReceiver<Value>) {
    let ((to, from), works) = (mpsc::unbounded_channel(), Arc::new(AtomicBool::new(false)));
    let take = move |Json(body): Json<Value>| async move {
        let is_taken = works.swap(true, Ordering::Relaxed) && to.send(body).is_ok();
        if is_taken { StatusCode::ACCEPTED } else { StatusCode::TOO_MANY_REQUESTS }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().fallback(post(take))).into_future());
    (url, from)
}

async fn next_message(from: &mut mpsc::UnboundedReceiver<Value>) -> Value {
    tokio::time::timeout(Duration::from_mins(1), from.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn approval_notification_is_retried_and_resolved() {
    let ((chat, mut messages), (pager, mut events)) =
        (start_flaky_receiver().await, start_flaky_receiver().await);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let app = TestApp::start_with_config(|config| {
        let file = |name: &str, text: &str| {
            fs::write(config.store.join(name), format!("{text}\n")).unwrap();
            config.store.join(name)
        };
        config.external_url = Some("https://quorate.test".into());
        config.notify = vec![
            Channel::Webhook(file("silent", &format!("http://{}", silent.local_addr().unwrap()))),
            Channel::Webhook(file("chat", &chat)),
            Channel::PagerDuty { url: pager, key_file: file("key", "r0ut1ng") },
        ];
    })
    .await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;

    let (message, event) =
        (next_message(&mut messages).await["text"].to_string(), next_message(&mut events).await);
    let command = event["payload"]["custom_details"]["command"].as_str().unwrap();
    let parts = ["Approval needed: etcd in c1", "Survivor: m1", "Data loss: ", command];
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    assert_eq!(
        (&event["routing_key"], &event["event_action"]),
        (&json!("r0ut1ng"), &json!("trigger"))
    );
    let runs = app.get("/api/v1/runs").await.json;
    let link = format!("https://quorate.test/ui/runs/{}", runs["items"][0]["id"].as_str().unwrap());
    assert!(message.contains(&link) && event["links"][0]["href"] == link, "{message} {event}");
    let typed = app.cli(&command.split(' ').skip(1).collect::<Vec<_>>()).await;
    assert_eq!(typed.code, 0, "{typed:?}");

    // The data loss notification may arrive first.
    while !next_message(&mut messages).await["text"]
        .to_string()
        .contains("Approved: local approved")
    {}
    let mut end = next_message(&mut events).await;
    while end["dedup_key"] != event["dedup_key"] {
        end = next_message(&mut events).await;
    }
    assert_eq!(end["event_action"], "resolve");
    app.stop().await;
}

/// No heartbeat alert ever arrives, as when the alerting pipeline breaks while quorate restarts. Operators must still
/// be notified.
#[tokio::test]
async fn heartbeat_missing_since_startup_notifies() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_with_config(|config| {
        config.external_url = Some("https://quorate.test".into());
        fs::write(config.store.join("chat"), &chat).unwrap();
        config.notify = vec![Channel::Webhook(config.store.join("chat"))];
    })
    .await;
    let mut told = None;
    for minute in 1..=60 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(1)).await;
        tokio::time::resume();
        let patience = Duration::from_millis(if minute < 18 { 20 } else { 500 });
        if let Ok(message) = tokio::time::timeout(patience, messages.recv()).await {
            told = message.map(|message| (minute, message["text"].to_string()));
            break;
        }
    }
    let (minute, text) = told.expect("nobody is told within an hour");
    assert!(minute > 15 && text.contains("Heartbeat missing"), "after {minute} minutes: {text}");
    assert!(text.contains("https://quorate.test/ui/clusters/c1"), "{text}");
    assert!(text.contains("no QuorateHeartbeat has arrived from c1"), "{text}");
    app.stop().await;
}

/// When all hosts are unreachable, quorate neither requests approval nor escalates. It must still send a notification
/// that the cluster has not been repaired.
#[tokio::test]
async fn lasting_outage_notifies_regardless_of_decision() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_with_config(|config| {
        // The file has both an old and a new URL, as during a rotation.
        fs::write(config.store.join("chat"), format!("http://127.0.0.1:1/old\n{chat}\n")).unwrap();
        config.notify = vec![Channel::Webhook(config.store.join("chat"))];
    })
    .await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    for member in ["m1", "m2", "m3"] {
        app.patient.set_member_state(member, SimulatedMemberState::Unknown);
    }
    app.post_alerts(&json!([quorum_alert()])).await;
    app.eventually("/api/v1/incidents", |all| all["items"][0]["decision"]["reason"] == "unknown")
        .await;
    let mut told = String::new();
    for _ in 0..60 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(1)).await;
        tokio::time::resume();
        let message = tokio::time::timeout(Duration::from_millis(300), messages.recv()).await;
        told.extend(message.ok().flatten().map(|message| message["text"].to_string()));
        if told.contains(DOWN_LABEL) {
            break;
        }
    }
    assert!(told.contains(DOWN_LABEL) && told.contains("`quorate why c1`"), "{told}");
    let failed = r#"quorate_notices_failed_total{cluster="c1",channel="webhook"} 1"#;
    assert!(app.get("/metrics").await.text.contains(failed));
    app.stop().await;
}

/// When a rebuild cannot start until an operator attests that a member is lost, the operator must be notified, although
/// there is no run yet that could request approval.
#[tokio::test]
async fn needed_attestation_notifies_operator() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_with_config(|config| {
        config.external_url = Some("https://quorate.test".into());
        fs::write(config.store.join("chat"), &chat).unwrap();
        config.notify = vec![Channel::Webhook(config.store.join("chat"))];
    })
    .await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Unmounted);
    app.post_alerts(&json!([quorum_alert()])).await;
    let told = next_message(&mut messages).await["text"].to_string();
    assert!(told.contains("Operator needed: etcd in c1"), "{told}");
    let incident = told.split("`quorate why ").nth(1).unwrap().split('`').next().unwrap();
    let advice = app.cli(&["why", incident]).await.stdout;
    assert!(told.contains("attest") && advice.contains("quorate attest c1 m3"), "{told}\n{advice}");
    assert!(told.contains("https://quorate.test/ui/incidents/inc_"), "{told}");
    app.stop().await;
}

/// Advances time until a "Not repaired yet" chat message arrives. Returns the elapsed minutes and its text.
async fn await_down_message(messages: &mut mpsc::UnboundedReceiver<Value>) -> (u32, String) {
    let (minute, told) =
        await_matching_message(messages, |it| it["text"].to_string().contains(DOWN_LABEL)).await;
    (minute, told["text"].to_string())
}

/// Advances time until a message satisfies `is_meant`. Returns the elapsed minutes and the message.
async fn await_matching_message(
    messages: &mut mpsc::UnboundedReceiver<Value>,
    is_meant: fn(&Value) -> bool,
) -> (u32, Value) {
    for minute in 1..=60 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(1)).await;
        tokio::time::resume();
        while let Ok(message) =
            tokio::time::timeout(Duration::from_millis(250), messages.recv()).await
        {
            if let Some(message) = message.filter(is_meant) {
                return (minute, message);
            }
        }
    }
    panic!("nobody is told within an hour");
}

#[tokio::test]
async fn slow_rebuild_pages_only_after_failing() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_with_config(|config| {
        fs::write(config.store.join("chat"), &chat).unwrap();
        config.notify = vec![Channel::Webhook(config.store.join("chat"))];
    })
    .await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    // The restore step may take ten minutes.
    app.patient.add_fault(Fault::new(
        FaultedRequestKind::Act,
        "etcd.restore",
        FaultBehavior::Hangs(FaultTiming::Before),
    ));
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let run = runs["items"][0]["id"].as_str().unwrap();
    assert_eq!(app.cli(&["approve", run, "--reason", "go"]).await.code, 0);
    app.patient.wait_for_hung_call().await;
    let (minute, text) = await_down_message(&mut messages).await;
    assert!((10..30).contains(&minute), "after {minute} minutes: {text}");
    drop(app.try_stop().await); // Ignore the shutdown result, because the hung action never returns.
}

#[tokio::test]
async fn slow_preparation_does_not_delay_the_page() {
    let (app, mut messages) = start_with_triggers("[alerts, probes]").await;
    let hangs = FaultBehavior::Hangs(FaultTiming::Before);
    app.patient.add_fault(Fault::new(FaultedRequestKind::Act, "etcd.snapshot", hangs));
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.patient.wait_for_hung_call().await;
    let (minute, text) = await_down_message(&mut messages).await;
    assert!(minute < 5, "after {minute} minutes: {text}");
    drop(app.try_stop().await); // The hung action never returns.
}

#[tokio::test]
async fn sole_voter_failure_notifies() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_with_config(|config| {
        fs::write(config.store.join("chat"), &chat).unwrap();
        config.notify = vec![Channel::Webhook(config.store.join("chat"))];
    })
    .await;
    app.patient.set_member_state("m2", SimulatedMemberState::LeftOut);
    app.patient.set_member_state("m3", SimulatedMemberState::LeftOut);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "single").await;
    app.patient.set_member_state("m1", SimulatedMemberState::Stopped);
    app.post_alerts(&json!([quorum_alert()])).await;
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("etcd in c1 is down"), "{text}");
    app.stop().await;
}

#[tokio::test]
async fn lost_quorum_notifies_despite_silenced_incident() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), &chat).unwrap();
    let (pager, mut events) = start_flaky_receiver().await;
    fs::write(app.path("key"), "r0ut1ng").unwrap();
    let pager = format!("pagerduty: {{routing_key_file: key, url: '{pager}'}}");
    app.replace_in_file(
        "quorate.yaml",
        "watch:",
        &format!("notify: {{webhook: {{url_file: chat}}, {pager}}}\nwatch:"),
    );
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    let labels = [("alertname", "etcdMembersDown"), ("cluster", "c1")];
    // Pause the cluster, so that no repair starts before quorate learns of the Alertmanager silence.
    assert_eq!(app.cli(&["pause", "c1", "--reason", "x"]).await.code, 0);
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.post_alerts(&json!([firing_alert(&json!({"alertname": labels[0].1, "cluster": "c1"}))]))
        .await;
    let has = |reason: &'static str| {
        move |all: &Value| {
            all["items"]
                .as_array()
                .unwrap()
                .iter()
                .any(|one| one["outcome"].is_null() && one["decision"]["reason"] == reason)
        }
    };
    let listed = AlertState {
        labels: Labels::new(labels),
        starts_at: Time(0),
        silenced: true,
        annotations: None,
    };
    app.eventually("/api/v1/incidents", has("paused")).await;
    app.patient.set_alerts(Some(vec![listed]));
    app.replace_in_file(
        "clusters.d/c1.yaml",
        "etcd:\n",
        "alertmanager: {url: \"http://127.0.0.1:1\"}\netcd:\n",
    );
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/alerts", |all| all["items"][0]["silenced"] == true).await;
    assert_eq!(app.cli(&["unpause", "c1", "--reason", "x"]).await.code, 0);
    app.eventually("/api/v1/incidents", has("silenced")).await;
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("Approval needed: ") && text.contains("`quorate why run_"), "{text}");
    assert!(has("silenced")(&app.get("/api/v1/incidents").await.json));
    // Wait for the outage's `PagerDuty` event. Its key names the cluster and not an incident, so that there is one page
    // regardless of which incidents open and close.
    while !next_message(&mut events).await["dedup_key"].to_string().contains("quorate/down/c1/") {}
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(15)).await;
    tokio::time::resume();
    let way = "request now: quorate retry inc_";
    let incident = app.get("/api/v1/runs").await.json["items"][0]["incident"].take();
    let why = format!("/api/v1/why/{}", incident.as_str().unwrap());
    app.eventually(&why, |why| why["next"].to_string().contains(way)).await;
    app.stop().await;
}

#[tokio::test]
async fn maintenance_starting_mid_outage_still_notifies() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), &chat).unwrap();
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let asked: jiff::Timestamp = runs["items"][0]["started_at"].as_str().unwrap().parse().unwrap();
    let (from, to) = (asked + Duration::from_secs(30), asked + Duration::from_hours(10));
    let window = format!("maintenance: [{{from: '{from}', to: '{to}'}}]\netcd:\n");
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", &window);
    assert_eq!(app.reload().await.code, 200);
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("--override maintenance"), "{text}");
    app.stop().await;
}

#[tokio::test]
async fn lost_quorum_notifies_without_alert() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), &chat).unwrap();
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    // Silences of unrelated alerts must not suppress the notification about quorum.
    let listed = ["KubeNodeNotReady", "etcdDatabaseQuotaLowSpace"].map(|name| AlertState {
        labels: Labels::new([("alertname", name), ("cluster", "c1"), ("node", "n1")]),
        starts_at: Time(0),
        silenced: true,
        annotations: None,
    });
    app.patient.set_alerts(Some(listed.into()));
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    app.replace_in_file(
        "clusters.d/c1.yaml",
        "etcd:\n",
        "alertmanager: {url: \"http://127.0.0.1:1\"}\netcd:\n",
    );
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/alerts", |all| all["items"][0]["silenced"] == true).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("no alert has opened an incident"), "{text}");
    app.stop().await;
}

#[tokio::test]
async fn page_keeps_its_key_across_restarts() {
    let ((pager, mut events), store) = (start_flaky_receiver().await, tempfile::tempdir().unwrap());
    let start = async || {
        let app = TestApp::start_with_config(|config| {
            config.store = store.path().into();
            let key_file = config.store.join("key");
            fs::write(&key_file, "r0ut1ng").unwrap();
            config.notify = vec![Channel::PagerDuty { url: pager.clone(), key_file }];
        });
        let app = app.await;
        app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
        app
    };
    let mut told = Vec::new();
    for is_down in [true, true, false] {
        let app = start().await;
        if is_down {
            app.patient.set_member_state("m2", SimulatedMemberState::Gone);
            app.patient.set_member_state("m3", SimulatedMemberState::Gone);
            app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "lost").await;
        }
        let (_, mut event) =
            await_matching_message(&mut events, |event| event["payload"]["class"] == "down").await;
        let is_kept = |_: &Value| store.path().join("notices.json").exists() == is_down;
        app.eventually("/-/ready", is_kept).await;
        told.push((event["dedup_key"].take(), event["event_action"].take()));
        app.stop().await;
    }
    let wanted = ["trigger", "trigger", "resolve"].map(|it| (told[0].0.clone(), json!(it)));
    assert_eq!(told, wanted);
}

#[tokio::test]
async fn changed_channel_is_notified_immediately() {
    let ((chat, mut messages), (other, mut later)) =
        (start_flaky_receiver().await, start_flaky_receiver().await);
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), &chat).unwrap();
    fs::write(app.path("other"), &other).unwrap();
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    await_down_message(&mut messages).await;
    app.replace_in_file("quorate.yaml", "url_file: chat", "url_file: other");
    assert_eq!(app.reload().await.code, 200);
    while !next_message(&mut later).await["text"].to_string().contains(DOWN_LABEL) {}
    app.stop().await;
}

/// Starts a server whose cluster has these `triggers`, and returns it with its chat messages.
async fn start_with_triggers(triggers: &str) -> (TestApp, mpsc::UnboundedReceiver<Value>) {
    let ((chat, messages), app) = (start_flaky_receiver().await, TestApp::start_from_files().await);
    fs::write(app.path("chat"), &chat).unwrap();
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", &format!("triggers: {triggers}\netcd:\n"));
    assert_eq!(app.reload().await.code, 200);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    (app, messages)
}

/// Two machines vanish together with Prometheus, so the verdict stays unknown.
#[tokio::test]
async fn survivor_without_leader_pages_without_alert() {
    let (app, mut messages) = start_with_triggers("[alerts]").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Unknown);
    app.patient.set_member_state("m3", SimulatedMemberState::Unknown);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "unknown").await;
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("the members that answer have no leader"), "{text}");
    assert_eq!(app.get("/api/v1/runs").await.json["items"], json!([]));
    app.stop().await;
}

#[tokio::test]
async fn probe_triggers_expect_heartbeat_only_after_one() {
    let (app, mut messages) = start_with_triggers("[alerts, probes]").await;
    let is_missing = |told: &Value| told["text"].to_string().contains("Heartbeat missing");
    for _ in 0..25 {
        tokio::time::pause();
        tokio::time::advance(Duration::from_mins(1)).await;
        tokio::time::resume();
        let message = tokio::time::timeout(Duration::from_millis(40), messages.recv()).await;
        assert!(!message.is_ok_and(|told| told.as_ref().is_some_and(is_missing)));
    }
    let heartbeat = firing_alert(&json!({"alertname": "QuorateHeartbeat", "cluster": "c1"}));
    app.post_alerts(&json!([heartbeat])).await;
    assert!(await_matching_message(&mut messages, is_missing).await.0 > 15);
    app.stop().await;
}

/// The database fills up again during the cooldown, so no request reports it.
#[tokio::test]
async fn alarm_without_repair_pages() {
    let (app, mut messages) = start_with_triggers("[alerts, probes]").await;
    let fill = SimulatedChange::Full(QuotaFullCause::History);
    app.patient.change(&fill);
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let id = runs["items"][0]["id"].as_str().unwrap();
    assert_eq!(app.cli(&["approve", id, "--reason", "test"]).await.code, 0);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    app.patient.change(&fill);
    let (_, text) = await_down_message(&mut messages).await;
    assert!(text.contains("database is full"), "{text}");
    assert_eq!(app.get("/api/v1/runs").await.json["items"][0]["id"], id);
    app.stop().await;
}
