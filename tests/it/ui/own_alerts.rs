//! The request, the page and the report of an incident about one of the user's own alerts.

use std::fs;

use quorate::sim::FakeTarget;
use quorate_domain::{base::time::Time, rules::scenario::ScriptedObject};
use serde_json::{Value, json};

use super::{get_page_as_approver, markup_between};
use crate::harness::{TestApp, firing_alert, repo_path};

const CHANGE: &str = "the autoscaler shop/web: spec.maxReplicas 10 → 12.";

const MESSAGES: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: tell, description: For tests.}
spec:
  params: {index: {type: int, default: 0, description: Which map to send.}}
  steps:
    - {name: send, notify: {text: "${[{'a': [1]}, 1][params.index]}"}}
"#;

async fn start() -> TestApp {
    let patient = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").nodes(["n1"]);
    let example =
        fs::read_to_string(repo_path("deploy/examples/own-alerts/raise-autoscaler.yaml")).unwrap();
    let example = example
        .replace("{for: 1m, samples: 2, max_gap: 40s}", "{for: 1s, samples: 2, max_gap: 1s}");
    TestApp::start_with_nodes(patient, |_, files| {
        files[0].1.extend(["\n---\n", &example, "---", MESSAGES]);
    })
    .await
}

fn set_maximum(app: &TestApp, name: &str, maximum: u32) {
    let (kind, namespace) = ("horizontalpodautoscaler".to_owned(), Some("shop".to_owned()));
    let fields = json!({"spec": {"maxReplicas": maximum}});
    let object = ScriptedObject { kind, namespace, name: name.into(), fields, events: Vec::new() };
    app.patient.script_object(object, Time(0));
}

/// Fires the alert for an autoscaler, and returns the run once it awaits approval.
async fn request_raise(app: &TestApp, name: &str) -> Value {
    set_maximum(app, name, 10);
    let labels = json!({"alertname": "KubeHpaMaxedOut", "cluster": "c1", "namespace": "shop", "horizontalpodautoscaler": name});
    let mut alert = firing_alert(&labels);
    alert["annotations"] = json!({"summary": "The autoscaler is at its maximum."});
    assert_eq!(app.post_alerts(&json!([alert])).await.code, 200);
    let is_it = |run: &Value| {
        run["subject"]["horizontalpodautoscaler"] == name && run["ask"]["open"] == true
    };
    let runs = app.eventually("/api/v1/runs", |runs| is_it(&runs["items"][0])).await;
    runs["items"][0].clone()
}

async fn approve_and_finish(app: &TestApp, run: &Value) {
    let path = format!("/api/v1/runs/{}", run["id"].as_str().unwrap());
    let answer = json!({"reason": "go", "digest": run["ask"]["digest"]});
    assert_eq!(app.post(&format!("{path}/approve"), &answer).await.code, 200);
    app.eventually(&path, |run| run["state"] == "succeeded").await;
}

async fn markdown_report(app: &TestApp, run: &Value) -> String {
    app.get(&format!(
        "/api/v1/incidents/{}/report?format=markdown",
        run["incident"].as_str().unwrap()
    ))
    .await
    .text
}

#[tokio::test]
async fn request_leads_with_problem_and_change() {
    let app = start().await;
    let run = request_raise(&app, "web").await;
    let id = run["id"].as_str().unwrap();
    assert_eq!(
        run["ask"]["changes"][0]["fields"],
        json!([{"name": "spec.maxReplicas", "old": "10", "new": "12"}])
    );
    let page = get_page_as_approver(&app, &format!("/ui/runs/{id}")).await;
    let lead = markup_between(&page, "id=\"approval\"", "</dl>");
    assert!(
        lead.contains("The autoscaler is at its maximum: c1") && lead.contains(CHANGE),
        "{lead}"
    );
    assert_eq!(lead.matches("namespace=").count(), 1, "{lead}");
    let text = app.cli(&["runs", id]).await.stdout;
    assert!(text.contains("10 → 12") && text.contains("Read the autoscaler shop/web"), "{text}");
    app.stop().await;
}

#[tokio::test]
async fn page_and_report_are_about_one_incident() {
    let app = start().await;
    let (run, other) = (request_raise(&app, "web").await, request_raise(&app, "cart").await);
    let path = format!("/ui/incidents/{}", run["incident"].as_str().unwrap());
    let page = get_page_as_approver(&app, &path).await;
    assert!(markup_between(&page, "<h1>", "</span>").contains("Awaiting approval"), "{page}");
    assert!(
        page.contains(run["id"].as_str().unwrap()) && !page.contains(other["id"].as_str().unwrap()),
        "{page}"
    );

    assert_eq!(app.cli(&["run", "tell", "--cluster=c1", "--reason=x"]).await.code, 0);
    approve_and_finish(&app, &run).await;
    let page = get_page_as_approver(&app, &path).await;
    let lead = markup_between(&page, "id=\"duration\"", "</section>");
    assert!(lead.contains("<li class=\"stage-grace\"") && lead.contains(CHANGE), "{lead}");
    let report = markdown_report(&app, &run).await;
    let summary = markup_between(&report, "## Summary", "##");
    assert!(
        summary.contains("The autoscaler is at its maximum") && summary.contains(CHANGE),
        "{summary}"
    );
    assert!(!report.contains("tell"), "{report}");
    app.stop().await;
}

#[tokio::test]
async fn label_with_backticks_stays_text() {
    let app = start().await;
    let run = request_raise(&app, "a`b`c").await;
    let report = markdown_report(&app, &run).await;
    assert!(report.contains(r"a\`b\`c") && !report.contains("a`b`c"), "{report}");
    app.stop().await;
}

#[tokio::test]
async fn map_is_sent_as_json_and_failed_message_shows() {
    let app = start().await;
    let mut results = Vec::new();
    for index in ["--set=index=0", "--set=index=2"] {
        let started = app
            .cli(&["run", "tell", index, "--cluster=c1", "--override=cooldown", "--reason=x"])
            .await;
        assert_eq!(started.code, 0, "{started:?}");
        let is_done = |runs: &Value| {
            runs["items"][results.len()].is_object() && runs["items"][0]["state"] == "succeeded"
        };
        let runs = app.eventually("/api/v1/runs", is_done).await;
        let id = runs["items"][0]["id"].as_str().unwrap();
        results.push((
            app.get_as_operator(&format!("/api/v1/runs/{id}")).await.json,
            app.cli(&["runs", id]).await.stdout,
        ));
    }
    assert_eq!(results[0].0["steps"][0]["args"]["text"], r#"{"a":[1]}"#);
    let [sent, unsent] = [&results[0].1, &results[1].1]
        .map(|text| text.split_whitespace().collect::<Vec<_>>().join(" "));
    assert!(!sent.contains("was not sent"), "{sent}");
    assert!(
        unsent.contains("step send was not sent") && !unsent.contains("needs nothing more"),
        "{unsent}"
    );
    app.stop().await;
}

#[tokio::test]
async fn request_after_an_edit_warns_of_it() {
    let app = start().await;
    let run = request_raise(&app, "web").await;
    assert!(get_page_as_approver(&app, "/ui").await.contains("Incident open"));
    set_maximum(&app, "web", 30);
    let answer = json!({"reason": "go", "digest": run["ask"]["digest"]});
    assert_eq!(
        app.post(&format!("/api/v1/runs/{}/approve", run["id"].as_str().unwrap()), &answer)
            .await
            .code,
        200
    );
    let is_next = |runs: &Value| {
        runs["items"][0]["id"] != run["id"] && runs["items"][0]["ask"]["open"] == true
    };
    let ask = &app.eventually("/api/v1/runs", is_next).await["items"][0]["ask"];
    assert_eq!(ask["changes"][0]["fields"][0]["new"], "36");
    let warning = ask["gist"]["warnings"][0].as_str().unwrap();
    assert!(warning.contains("was 10 and is now 30") && warning.contains("deny"), "{warning}");
    app.stop().await;
}
