//! Who may use the webhook and the API.

use std::fs;

use quorate::sim::FakeTarget;
use reqwest::Method;
use serde_json::json;

use super::modelled::START_TIME;
use crate::harness::{TestApp, cluster_entry_yaml, quorum_alert, send, webhook_payload};

/// Starts a server on loopback with these settings. Its file `secret` contains `s3cret`.
async fn start_with(settings: &str) -> TestApp {
    let folder = tempfile::tempdir().unwrap();
    let config = format!("rules: []\nclusters: [c1.yaml]\n{settings}\n");
    let cluster = cluster_entry_yaml("c1");
    for (name, text) in [("secret", "s3cret"), ("c1.yaml", &*cluster), ("quorate.yaml", &*config)] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let model = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1");
    TestApp::start_from_folder(folder, START_TIME, model).await
}

#[tokio::test]
async fn webhook_takes_the_configured_user_and_size() {
    let basic = "{basic: {username: ann, password_file: secret}}";
    let app = start_with(&format!("webhook: {{auth: {basic}, max_body: 1KiB}}")).await;
    for (user, password, alerts, code) in [
        ("ann", "s3cret", 1, 200),
        ("bob", "s3cret", 1, 401),
        ("ann", "wrong", 1, 401),
        ("ann", "s3cret", 10, 413),
    ] {
        let body = webhook_payload(&json!(vec![quorum_alert(); alerts]));
        let request = app.request(Method::POST, "/api/v1/webhook").json(&body);
        let response = send(request.basic_auth(user, Some(password))).await;
        assert_eq!(response.code, code, "{user}, {password}, {alerts}: {response:?}");
    }
    app.stop().await;
}

#[tokio::test]
async fn proxy_grants_each_role_by_group_and_by_name() {
    let app = start_with(
        "api:
  proxy:
    auth: {secret_file: secret}
    roles: {viewer: [staff], operator: [duty], approver: [sre]}
    users: {viewer: [vera], operator: [otto], approver: [abe]}",
    )
    .await;
    for (user, groups, role) in [
        ("ann", "staff", Some("viewer")),
        ("ann", "duty,staff", Some("operator")),
        ("ann", "staff,sre", Some("approver")),
        ("vera", "guests", Some("viewer")),
        ("otto", "staff", Some("operator")),
        ("abe", "guests", Some("approver")),
        ("ann", "guests", None),
    ] {
        let request = app.request(Method::GET, "/api/v1/me").basic_auth("proxy", Some("s3cret"));
        let request =
            request.header("x-forwarded-email", user).header("x-forwarded-groups", groups);
        assert_eq!(send(request).await.json["role"].as_str(), role, "{user} in {groups}");
    }
    app.stop().await;
}

#[tokio::test]
async fn proxy_leaves_no_anonymous_reader_on_loopback() {
    let proxy = "api: {proxy: {auth: {secret_file: secret}, roles: {viewer: [staff]}}}";
    let app = start_with(proxy).await;
    for path in ["/api/v1/me", "/api/v1/clusters", "/api/v1/stream"] {
        assert_eq!(app.get(path).await.code, 401, "{path}");
    }
    let page = app.request(Method::GET, "/ui").send().await.unwrap();
    assert_eq!(page.url().path(), "/ui/login");
    // The server's own user keeps access when the proxy is down.
    let listed = app.cli(&["clusters"]).await;
    assert!(listed.code == 0 && listed.stdout.contains("c1"), "{listed:?}");
    app.stop().await;
}
