//! The role that each command needs.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate::{
    config::Token,
    domain::rules::response::Role,
    http::auth::local_token::{self, LocalToken},
};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use crate::harness::{GENEROUS_TIMEOUT, TestApp, firing_alert, run_quorate, send, webhook_payload};

const UNKNOWN_RUN_ID: &str = "run_018f6b7e-7c1a-7000-8000-000000000001";
const UNKNOWN_LOSS_ID: &str = "loss_018f6b7e-7c1a-7000-8000-000000000001";

/// Commands on objects that do not exist: path, body, minimum role, and the status that an authorized caller gets.
fn command_role_cases() -> Vec<(String, Value, Role, u16)> {
    let because = json!({"reason": "a test"});
    let run = |verb: &str| format!("/api/v1/runs/{UNKNOWN_RUN_ID}/{verb}");
    let cluster = |verb: &str| format!("/api/v1/clusters/nowhere/{verb}");
    let attest = json!({"member": "m1", "reason": "a test", "for": "1h"});
    let plan = json!({"playbook": "none", "cluster": "nowhere", "params": {}});
    vec![
        ("/api/v1/plans".into(), plan, Role::Viewer, 404),
        (run("approve"), because.clone(), Role::Approver, 404),
        (run("deny"), because.clone(), Role::Operator, 404),
        (run("stop"), because.clone(), Role::Operator, 404),
        (run("resume"), because.clone(), Role::Operator, 404),
        (run("abandon"), because.clone(), Role::Operator, 404),
        (format!("/api/v1/losses/{UNKNOWN_LOSS_ID}/ack"), because.clone(), Role::Operator, 404),
        (cluster("attest"), attest, Role::Approver, 404),
        (cluster("accept-history"), because.clone(), Role::Approver, 404),
        (cluster("pause"), because.clone(), Role::Operator, 404),
        (cluster("reset-breaker"), because.clone(), Role::Approver, 404),
        (cluster("unpause"), because, Role::Operator, 404),
    ]
}

#[tokio::test]
async fn commands_need_role_and_reason() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = Role::ALL.map(|role| {
        let file = dir.path().join(role.label());
        fs::write(&file, format!("token-of-{}", role.label())).unwrap();
        Token { name: role.label().into(), role, file }
    });
    let app = TestApp::start_with_config(move |config| config.tokens = tokens.into()).await;
    for (path, body, least, allowed) in command_role_cases() {
        let answer = send(app.request(Method::POST, &path).json(&body)).await;
        assert_eq!((answer.code, answer.error_code()), (401, "unauthorized"), "{path}");
        let wrong = app.request(Method::POST, &path).json(&body).bearer_auth("token-of-nobody");
        assert_eq!(send(wrong).await.code, 401, "{path}");
        for role in Role::ALL {
            let token = format!("token-of-{}", role.label());
            let request = app.request(Method::POST, &path).json(&body).bearer_auth(&token);
            let answer = send(request).await;
            let expected = if role >= least { allowed } else { 403 };
            assert_eq!(answer.code, expected, "{path} as {}: {}", role.label(), answer.text);
        }
        if path != "/api/v1/plans" {
            let mut silent = body.clone();
            silent["reason"] = json!("  ");
            let request = app.request(Method::POST, &path).json(&silent);
            let answer = send(request.bearer_auth("token-of-approver")).await;
            assert_eq!(
                (answer.code, answer.error_code()),
                (400, "usage"),
                "{path}: {}",
                answer.text
            );
        }
    }
    for path in ["clusters", "alerts", "incidents", "runs", "losses"] {
        let path = format!("/api/v1/{path}");
        assert_eq!(app.get(&path).await.code, 401, "{path}");
        let seen = send(app.request(Method::GET, &path).bearer_auth("token-of-viewer")).await;
        assert_eq!(seen.code, 200, "{path}");
    }
    assert_eq!(app.get("/-/healthy").await.code, 200);
    app.stop().await;
}

#[tokio::test]
async fn response_cannot_lower_the_role_for_a_roll_back() {
    const RESPONSE: &str = "
apiVersion: quorate/v1
kind: Response
metadata: {name: mistake, description: A namespace was deleted.}
spec:
  about: etcd
  subject: [cluster]
  signals: {gone: '{alertname=\"NamespaceGone\"}'}
  when: 'signals.gone.firing > 0'
  confirm: 'etcd.has_quorum'
  grace: {for: 1s, samples: 2, max_gap: 1s}
  ladder: [{playbook: etcd-roll-back}]
  approval: {role: operator}
";
    let app = TestApp::start_from_files().await;
    app.patient.back_up("m2");
    fs::write(app.path("rules/responses/mistake.yaml"), RESPONSE).unwrap();
    for role in ["operator", "approver"] {
        fs::write(app.path(role), role).unwrap();
    }
    let tokens = "[{name: duty, role: operator, file: operator}, {name: sre, role: approver, file: approver}]";
    app.replace_in_file("quorate.yaml", "watch:", &format!("api: {{tokens: {tokens}}}\nwatch:"));
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{reloaded:?}");
    let alert = firing_alert(&json!({"alertname": "NamespaceGone", "cluster": "c1"}));
    assert_eq!(app.post_alerts(&json!([alert])).await.json["unmatched"], 0);
    let open_request = async {
        loop {
            let runs =
                send(app.request(Method::GET, "/api/v1/runs").bearer_auth("operator")).await.json;
            if runs["items"][0]["state"] == "awaiting_approval" {
                return runs["items"][0]["id"].as_str().unwrap().to_owned();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let run = tokio::time::timeout(GENEROUS_TIMEOUT, open_request).await.unwrap();
    for (token, expected) in [("operator", 403), ("approver", 200)] {
        let request = app.request(Method::POST, &format!("/api/v1/runs/{run}/approve"));
        let answer = send(request.json(&json!({"reason": "a test"})).bearer_auth(token)).await;
        assert_eq!(answer.code, expected, "{answer:?}");
    }
    app.stop().await;
}

const PAUSE_PATH: &str = "/api/v1/clusters/c1/pause";

#[tokio::test]
async fn cross_origin_writes_are_refused() {
    let app = TestApp::start().await;
    let token = app.token.clone().unwrap();
    let because = json!({"reason": "x"});
    let alerts = webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let plan = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {}});
    for (path, body) in
        [(PAUSE_PATH, because), ("/api/v1/webhook", alerts), ("/api/v1/plans", plan)]
    {
        let request = || app.request(Method::POST, path).bearer_auth(&token);
        for kind in ["text/plain", "application/x-www-form-urlencoded", "application/json; a=b"] {
            let form = request().header("content-type", kind).body(body.to_string());
            let answer = send(form).await;
            assert_eq!((answer.code, answer.error_code()), (400, "usage"), "{path} {kind}");
        }
        assert_eq!(send(request().body(body.to_string())).await.code, 400, "{path}");
        for host in ["evil.example:9912", "10.0.0.1"] {
            let rebound = send(request().header("host", host).json(&body)).await;
            assert_eq!((rebound.code, rebound.error_code()), (403, "forbidden"), "{path} {host}");
        }
        for origin in ["http://evil.example", "null", "http://localhost:1"] {
            let foreign = send(request().header("origin", origin).json(&body)).await;
            assert_eq!((foreign.code, foreign.error_code()), (403, "forbidden"), "{path} {origin}");
        }
        let own = send(request().header("origin", &app.url).json(&body)).await;
        assert_eq!(own.code, 200, "{path}: {}", own.text);
        let kind = request().header("content-type", "application/json; charset=utf-8");
        assert_eq!(send(kind.body(body.to_string())).await.code, 200, "{path}");
    }
    app.stop().await;
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test]
async fn only_commands_need_local_token() {
    let app = TestApp::start().await;
    assert_eq!(app.get("/api/v1/clusters").await.code, 200);
    let plan = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {}});
    assert_eq!(send(app.request(Method::POST, "/api/v1/plans").json(&plan)).await.code, 200);
    for (path, body, ..) in
        command_role_cases().into_iter().filter(|(path, ..)| path != "/api/v1/plans")
    {
        let answer = send(app.request(Method::POST, &path).json(&body)).await;
        assert_eq!((answer.code, answer.error_code()), (401, "unauthorized"), "{path}");
        let file = answer.json["error"]["token_file"].as_str().unwrap();
        assert!(Path::new(file).is_absolute(), "{file}");
        assert_eq!(local_token::read(Path::new(file)).ok(), app.token);
        let wrong = app.request(Method::POST, &path).json(&body).bearer_auth("quorate_0");
        assert_eq!(send(wrong).await.code, 401, "{path}");
        assert_eq!(app.post(&path, &body).await.code, 404, "{path}");
    }
    app.stop().await;
}

/// Any process can take over a server's port, so the CLI must not send the local token without proof that the server
/// knows it.
#[tokio::test]
async fn cli_withholds_token_from_impostor() {
    let dir = tempfile::tempdir().unwrap();
    let file = LocalToken::open(dir.path(), 1).unwrap().path().to_owned();
    let token = local_token::read(&file).unwrap();
    for (named, said_on_stderr) in [
        (file.as_path(), "belongs to a server other than"),
        (Path::new("/etc/hostname"), "cannot be used"),
        (dir.path(), "cannot be used"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let error = json!({"error": {"code": "unauthorized", "message": "x",
            "token_file": named, "proof": "0".repeat(64)}})
        .to_string();
        let heard = Arc::new(Mutex::new(String::new()));
        let impostor =
            tokio::spawn(reject_and_record_requests(listener, error, Arc::clone(&heard)));
        let pause = ["pause", "c1", "--reason", "x", "--server", &url];
        let answer = run_quorate(&pause, &[]).await;
        impostor.abort();
        assert_eq!(answer.code, 4, "{}", answer.stderr);
        assert!(answer.stderr.contains(said_on_stderr), "{}", answer.stderr);
        let heard = heard.lock().unwrap().clone();
        assert!(heard.contains("pause") && !heard.contains(&token), "{heard}");
        assert!(!heard.to_lowercase().contains("authorization"), "{heard}");
    }
}

/// Answers every request with 401, and records the requests in `heard`.
async fn reject_and_record_requests(
    listener: TcpListener,
    body: String,
    heard: Arc<Mutex<String>>,
) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut bytes = vec![0; 64 << 10];
        let read = stream.read(&mut bytes).await.unwrap_or(0);
        heard.lock().unwrap().push_str(&String::from_utf8_lossy(&bytes[..read]));
        let first =
            "HTTP/1.1 401 Unauthorized\r\nContent-Type: application/json\r\nConnection: close";
        let answer = format!("{first}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await.unwrap();
    }
}
