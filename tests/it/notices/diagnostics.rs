//! The output of a diagnostic reaches the approver and the chosen channel, and pages nobody.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use super::{next_message, start_flaky_receiver};
use crate::harness::{TestApp, firing_alert, send};

/// The diagnostic fails at its last step.
const RULES_YAML: &str = r#"
apiVersion: quorate/v1
kind: Response
metadata: {name: backlog}
spec:
  about: custom
  signals: {queue: '{alertname="Backlog"}'}
  when: 'signals.queue.firing > 0'
  confirm: 'true'
  grace: {for: 2s, samples: 2, max_gap: 2s}
  ladder: [{playbook: inspect, diagnostic: true}, {playbook: repair, mode: propose}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: inspect, description: For a test.}
spec:
  destroys: nothing
  steps:
    - {name: note, record: {note: "<b>97% full</b>"}}
    - {name: report, notify: {channel: webhook, text: For the chat.}}
    - {name: fail, expect: {that: 'false', message: Failed on purpose.}}
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: repair, description: For a test.}
spec:
  destroys: nothing
  steps: [{name: ask, approve: {show: [evidence]}}]
"#;

/// Starts a server that notifies these URLs, and returns it with the run that requests approval.
async fn start_until_request(chat: &str, pager: &str) -> (TestApp, Value) {
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), chat).unwrap();
    fs::write(app.path("key"), "r0ut1ng").unwrap();
    fs::write(app.path("rules/responses/backlog.yaml"), RULES_YAML).unwrap();
    let notify = format!(
        "notify: {{webhook: {{url_file: chat}}, pagerduty: {{routing_key_file: key, url: '{pager}'}}}}\nwatch:"
    );
    app.replace_in_file("quorate.yaml", "watch:", &notify);
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{reloaded:?}");
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    let alert = firing_alert(&json!({"alertname": "Backlog", "cluster": "c1"}));
    app.post_alerts(&json!([alert])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    (app, runs["items"][0].clone())
}

#[tokio::test]
async fn diagnostic_informs_without_paging() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let (pager, mut events) = start_flaky_receiver().await;
    let (app, run) = start_until_request(&chat, &pager).await;
    let (id, incident) = (run["id"].as_str().unwrap(), run["incident"].as_str().unwrap());

    let of_incident = app.get_as_operator(&format!("/api/v1/incidents/{incident}")).await.json;
    let diagnostic = &of_incident["diagnostics"][0];
    assert_eq!(diagnostic["outcome"], "failed", "{of_incident}");
    assert!(diagnostic["output"].as_str().unwrap().contains("<b>97% full</b>"), "{diagnostic}");
    let of_run = app.get_as_operator(&format!("/api/v1/runs/{id}")).await.json;
    assert_eq!(of_run["ask"]["diagnostics"][0], *diagnostic);
    for args in [["runs", id], ["why", id], ["incidents", incident]] {
        let shown = app.cli(&args).await.stdout;
        assert_eq!(shown.matches("| <b>97% full</b>").count(), 1, "{shown}");
    }
    let own_run = diagnostic["run"].as_str().unwrap();
    for path in [format!("runs/{id}"), format!("runs/{own_run}"), format!("incidents/{incident}")] {
        let request = app.request(Method::GET, &format!("/ui/{path}"));
        let page = send(request.bearer_auth(app.token.as_ref().unwrap())).await.text;
        assert!(page.contains("&lt;b&gt;97% full") && !page.contains("<b>97%"), "{path}: {page}");
    }

    while !next_message(&mut messages).await["text"].to_string().contains("For the chat.") {}
    assert_eq!(next_message(&mut events).await["payload"]["class"], "ask");
    assert_eq!(app.cli(&["deny", id, "--reason", "x"]).await.code, 0);
    loop {
        let event = next_message(&mut events).await;
        assert!(!event.to_string().contains(own_run), "{event}");
        if event["event_action"] == "resolve" {
            break;
        }
    }
    app.stop().await;
}

#[tokio::test]
async fn output_needs_the_local_token() {
    let (receiver, _messages) = start_flaky_receiver().await;
    let (app, run) = start_until_request(&receiver, &receiver).await;
    let (id, incident) = (run["id"].as_str().unwrap(), run["incident"].as_str().unwrap());
    let of_incident = app.get(&format!("/api/v1/incidents/{incident}")).await.json;
    let own_run = of_incident["diagnostics"][0]["run"].as_str().unwrap();
    let has_output = |text: &str| text.contains("97% full") || text.contains("For the chat");
    for path in [
        format!("/api/v1/runs/{id}"),
        format!("/api/v1/runs/{own_run}"),
        format!("/api/v1/why/{id}"),
        format!("/api/v1/why/{own_run}"),
        format!("/api/v1/why/{incident}"),
        format!("/api/v1/incidents/{incident}"),
        format!("/api/v1/incidents/{incident}/report"),
        format!("/api/v1/incidents/{incident}/report?format=markdown"),
        format!("/ui/runs/{id}"),
        format!("/ui/runs/{own_run}"),
        format!("/ui/incidents/{incident}"),
    ] {
        let anonymous = app.get(&path).await.text;
        assert!(anonymous.contains("Withheld") && !has_output(&anonymous), "{path}: {anonymous}");
        assert!(has_output(&app.get_as_operator(&path).await.text), "{path}");
    }
    for path in
        ["/api/v1/runs", "/api/v1/incidents", "/api/v1/clusters/c1", "/ui", "/ui/clusters/c1"]
    {
        let anonymous = app.get(path).await;
        assert!(anonymous.code == 200 && !has_output(&anonymous.text), "{path}: {anonymous:?}");
    }

    assert!(has_output(&app.cli(&["runs", own_run]).await.stdout));
    // Overwrite the token instead of making it unreadable, because root can read any file.
    fs::write(app.path("local.token"), "of no use").unwrap();
    let shown = app.cli(&["incidents", incident]).await;
    assert!(shown.code == 0 && shown.stdout.contains("Withheld"), "{shown:?}");
    assert!(!has_output(&shown.stdout), "{shown:?}");
    app.stop().await;
}

#[tokio::test]
async fn failed_report_is_announced_and_can_be_retried() {
    let (chat, mut messages) = start_flaky_receiver().await;
    let app = TestApp::start_from_files().await;
    fs::write(app.path("chat"), chat).unwrap();
    let rules = RULES_YAML
        .replace(
            r#"record: {note: "<b>97% full</b>"}"#,
            "expect: {that: 'false', message: No access.}",
        )
        .replace(", {playbook: repair, mode: propose}", "");
    fs::write(app.path("rules/responses/backlog.yaml"), rules).unwrap();
    app.replace_in_file("quorate.yaml", "watch:", "notify: {webhook: {url_file: chat}}\nwatch:");
    assert_eq!(app.reload().await.code, 200);
    app.post_alerts(&json!([firing_alert(&json!({"alertname": "Backlog", "cluster": "c1"}))]))
        .await;
    while !next_message(&mut messages).await.to_string().contains("No access.") {}

    let incident = app.get("/api/v1/incidents").await.json["items"][0]["id"].take();
    assert_eq!(app.cli(&["retry", incident.as_str().unwrap(), "--reason=x"]).await.code, 0);
    app.eventually("/api/v1/runs", |runs| runs["items"][1].is_object()).await;
    app.stop().await;
}
