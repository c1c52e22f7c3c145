//! Operators learn that a channel is missing or failing, and can try each one.

use std::fs;

use quorate::sim::SimulatedMemberState;
use serde_json::Value;

use super::{
    next_message,
    outages::{await_metric, start_with_nodes},
    start_flaky_receiver,
};
use crate::harness::{TestApp, quorum_alert, run_quorate};

/// Waits until c1 has a problem of this kind, and returns its summary.
async fn await_problem(app: &TestApp, kind: &str) -> String {
    let find =
        |c1: &Value| c1["problems"].as_array()?.iter().find(|it| it["kind"] == kind).cloned();
    let c1 = app.eventually("/api/v1/clusters/c1", |c1| find(c1).is_some()).await;
    find(&c1).unwrap()["summary"].as_str().unwrap().to_owned()
}

async fn lose_quorum(app: &TestApp) {
    app.eventually("/api/v1/clusters/c1", |c1| c1["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&serde_json::json!([quorum_alert()])).await;
}

#[tokio::test]
async fn trial_message_reports_each_channel() {
    let app = TestApp::start_from_files().await;
    let config = app.path("quorate.yaml");
    let send = async || {
        run_quorate(&["notify", "--test", "--config", config.to_str().unwrap()], &[]).await
    };
    let missing = run_quorate(&["notify", "--test"], &[]).await;
    assert!(missing.code != 0 && missing.stderr.contains("quorate.yaml"), "{missing:?}");
    let none = send().await;
    assert!(none.code == 1 && none.stderr.contains("No notification channel"), "{none:?}");

    let (chat, mut messages) = start_flaky_receiver().await;
    fs::write(app.path("chat"), chat).unwrap();
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    let refused = send().await;
    assert!(refused.code == 1 && refused.stdout.contains("failed: "), "{refused:?}");
    let accepted = send().await;
    assert!(accepted.code == 0 && accepted.stdout.contains("accepted"), "{accepted:?}");
    assert!(next_message(&mut messages).await["text"].to_string().contains("This is a test"));
    app.stop().await;
}

#[tokio::test]
async fn outage_without_a_channel_says_so() {
    let app = TestApp::start().await;
    lose_quorum(&app).await;
    let summary = await_problem(&app, "no_channel").await;
    assert!(app.cli(&["why", "c1"]).await.stdout.contains(&summary));
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn failing_channel_is_shown_beside_a_working_pager() {
    const PAGED: &str = r#"quorate_paged{cluster="c1",severity="critical"}"#;
    let (app, mut pager) = start_with_nodes("").await;
    fs::write(app.path("chat"), "http://127.0.0.1:1/").unwrap();
    app.replace_in_file("quorate.yaml", "notify: {", "notify: {webhook: {url_file: chat}, ");
    assert_eq!(app.reload().await.code, 200);
    assert!(!app.get("/metrics").await.text.contains(PAGED));
    lose_quorum(&app).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    pager.await_event("Approval needed").await;
    await_metric(&app, PAGED, "1").await;
    for _ in 0..13 {
        pager.settle().await;
    }
    assert!(await_problem(&app, "channel_failing").await.contains("to webhook are failing"));
    let why = app.cli(&["why", "c1"]).await;
    assert!(why.stdout.contains("to webhook are failing"), "{why:?}");
    let doctor = app.get("/ui/doctor").await;
    assert!(doctor.text.contains("to webhook are failing"), "{doctor:?}");
    app.stop().await;
}
