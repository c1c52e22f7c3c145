//! The routes of the playbook editor.

use std::fs;

use quorate::sim::SimulatedMemberState;
use reqwest::Method;
use serde_json::{Value, json};

use super::login::start_with_users;
use crate::harness::{TestApp, TestResponse, quorum_alert, send};

const HOOK_YAML: &str = "apiVersion: quorate/v1
kind: Hook
metadata: {name: announce}
spec:
  playbook: etcd-restart-member
  before: restart-member
  steps: [{name: announce, notify: {text: restarting}}]
";

async fn post_draft(app: &TestApp, route: &str, draft: &Value) -> TestResponse {
    let request = app.request(Method::POST, &format!("/api/v1/rules/{route}")).json(draft);
    send(request.bearer_auth(app.token.as_deref().unwrap_or("operator"))).await
}

async fn get_loaded_rules(app: &TestApp) -> Value {
    let request = app.request(Method::GET, "/api/v1/rules");
    send(request.bearer_auth(app.token.as_deref().unwrap_or("operator"))).await.json
}

/// Builds an editor draft from the loaded rules file whose name ends in `suffix`, replacing `from` with `to`.
async fn edited_draft(app: &TestApp, suffix: &str, from: &str, to: &str) -> Value {
    let rules = get_loaded_rules(app).await;
    let (name, text) = rules["files"]
        .as_object()
        .unwrap()
        .iter()
        .find(|(name, _)| name.ends_with(suffix))
        .unwrap();
    let text = text.as_str().unwrap();
    assert!(text.contains(from), "{text}");
    json!({"file": name, "text": text.replacen(from, to, 1)})
}

#[tokio::test]
async fn check_reports_positions_phases_and_diff() {
    let app = start_with_users().await;
    let draft =
        edited_draft(&app, "etcd-restart-member.yaml", "timeout: 20m", "# é😀\n  timeuot: 20m")
            .await;
    let result = post_draft(&app, "check", &draft).await.json;
    assert_eq!(result["valid"], false);
    let [start, end]: [usize; 2] =
        serde_json::from_value(result["diagnostics"][0]["selection"].clone()).unwrap();
    let units: Vec<_> = draft["text"].as_str().unwrap().encode_utf16().collect();
    assert_eq!(String::from_utf16(&units[start..end]).unwrap(), "timeuot");
    assert!(result["diff"].as_str().unwrap().contains("\n-  timeout: 20m\n+  # é"));
    assert_eq!(post_draft(&app, "test", &draft).await.code, 422);

    let unused = edited_draft(
        &app,
        "etcd-restart-member.yaml",
        "params:\n",
        "params:\n    spare: {type: int, default: 1}\n",
    )
    .await;
    let result = post_draft(&app, "check", &unused).await.json;
    assert!(
        result["valid"] == true && result["diagnostics"][0]["severity"] == "warning",
        "{result}"
    );

    let result = post_draft(&app, "check", &json!({"text": HOOK_YAML})).await.json;
    let phases = result["playbooks"][0]["phases"].as_array().unwrap_or_else(|| panic!("{result}"));
    assert_eq!(phases[1]["title"], "Request approval");
    assert!(
        phases[2]["hook"] == true && phases[2]["steps"] == json!(["announce: notify"]),
        "{result}"
    );
    app.stop().await;
}

#[tokio::test]
async fn templates_pass_the_check() {
    let app = start_with_users().await;
    let open = |name: &str| {
        let request = app.request(Method::GET, &format!("/ui/playbooks?file=&template={name}"));
        send(request.bearer_auth("operator"))
    };
    for kind in ["Playbook", "Response", "Hook", "Override"] {
        let page = open(&kind.to_lowercase()).await.text;
        let field = page.split_once("</textarea>").unwrap().0.rsplit_once('>').unwrap().1;
        let text = field.replace("&quot;", "\"").replace("&gt;", ">");
        assert!(text.contains(&format!("\nkind: {kind}\n")), "{text}");
        let result = post_draft(&app, "check", &json!({"text": text})).await.json;
        assert!(result["problems"] == 0 && result["replaces"] == json!([]), "{kind}: {result}");
    }
    assert_eq!(open("unknown").await.code, 404);
    app.stop().await;
}

#[tokio::test]
async fn check_names_replaced_builtins() {
    let app = start_with_users().await;
    let name = "name: etcd-no-space";
    let copy = edited_draft(&app, "responses/etcd-no-space.yaml", name, name).await;
    let renamed = edited_draft(&app, "responses/etcd-no-space.yaml", name, "name: mine").await;
    let replaced = json!([{"kind": "Response", "name": "etcd-no-space"}]);
    for (draft, expected) in [
        (json!({"text": copy["text"]}), replaced.clone()),
        (copy, replaced),
        (renamed, json!([])),
        (
            json!({"text": HOOK_YAML.replace("{name: announce}", "{name: etcd-no-space}")}),
            json!([]),
        ),
    ] {
        let result = post_draft(&app, "check", &draft).await.json;
        assert_eq!(result["replaces"], expected, "{draft}");
    }
    app.stop().await;
}

#[tokio::test]
async fn scenarios_run_against_the_draft() {
    let app = start_with_users().await;
    let stop = "\n  steps:\n    - {name: never, expect: {that: 'false', message: stopped}}\n";
    for (steps, expected) in [("\n  steps:\n", "passed"), (stop, "failed")] {
        let draft = edited_draft(&app, "etcd-free-space.yaml", "\n  steps:\n", steps).await;
        let results = post_draft(&app, "test", &draft).await.json;
        let mut played = results.as_array().unwrap().iter();
        let acts = played.find(|scenario| scenario["name"] == "etcd-no-space-acts");
        assert_eq!(acts.unwrap()["result"], expected, "{results}");
    }
    let runs = send(app.request(Method::GET, "/api/v1/runs").bearer_auth("viewer")).await;
    assert_eq!(runs.json["items"], json!([]));
    app.stop().await;
}

#[tokio::test]
async fn draft_is_isolated_and_size_limited() {
    let app = start_with_users().await;
    let other = app.path("other.yaml");
    let config = json!({"clusters": [other], "rules": [other], "api": {"tokens": [{"name": "a", "role": "viewer", "file": other}]}});
    let draft = json!({"text": serde_yaml::to_string(&config).unwrap()});
    let without = post_draft(&app, "check", &draft).await.json;
    assert_eq!(without["valid"], false);
    fs::write(&other, "a: 1\nb: 2\nc: 3\n").unwrap();
    assert_eq!(post_draft(&app, "check", &draft).await.json, without);
    for file in [other, app.path("quorate.yaml")] {
        assert_eq!(post_draft(&app, "check", &json!({"file": file, "text": ""})).await.code, 404);
    }
    for (bytes, code) in [(100_000, 200), ((1 << 20) + 1, 413)] {
        assert_eq!(post_draft(&app, "check", &json!({"text": "#".repeat(bytes)})).await.code, code);
    }
    app.stop().await;
}

#[tokio::test]
async fn files_follow_successful_reloads() {
    let app = TestApp::start_from_files().await;
    let file = "rules/playbooks/etcd-restart-member.yaml";
    app.replace_in_file(file, "timeout: 20m", "timeout: 21m");
    assert_eq!(app.reload().await.code, 200);
    app.replace_in_file(file, "timeout: 21m", "timeout: soon");
    assert_eq!(app.reload().await.code, 422);
    assert!(get_loaded_rules(&app).await["reload_error"].is_string());
    let result =
        post_draft(&app, "check", &edited_draft(&app, file, "21m", "21m").await).await.json;
    assert!(result["problems"] == 0 && result["diff"] == "", "{result}");
    assert_eq!(result["replaces"], json!([]), "this server does not use the built-in rules");
    app.stop().await;
}

#[tokio::test]
async fn backtest_reads_the_live_journal() {
    let app = TestApp::start_from_files().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0].is_object()).await;
    for (grace, incident) in
        [("for: 1s", &Value::Null), ("for: 10m", &runs["items"][0]["incident"])]
    {
        let draft = edited_draft(&app, "responses/etcd-quorum-lost.yaml", "for: 1s", grace).await;
        let result = post_draft(&app, "backtest", &draft).await.json;
        assert!(result["decisions"].as_u64() > Some(0), "{result}");
        assert_eq!(&result["changed"][0]["incident"], incident);
    }
    app.stop().await;
}
