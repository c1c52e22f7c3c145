//! Token sessions and single sign-on, as a browser would use them.

use std::{fs, time::Duration};

use quorate::{domain::base::time::Time, sim::FakeTarget};
use reqwest::{Client, Method, RequestBuilder, redirect::Policy};
use serde_json::json;

use super::start_awaiting_approval;
use crate::harness::{TestApp, cluster_entry_yaml, send};

const PAUSE_PATH: &str = "/api/v1/clusters/c1/pause";
const COMMAND_SECRET_HEADER: &str = "quorate-command-secret";
const EXTERNAL_URL: &str = "https://quorate.test";
const START_TIME: Time = Time(1_900_000_000_000);

const CONFIG: &str = "
store: {embedded: {path: data}}
external_url: https://Quorate.test:443/
clusters: [c1.yaml]
api:
  tokens:
    - {name: reader, role: viewer, file: viewer}
    - {name: duty, role: operator, file: operator}
    - {name: oncall, role: approver, file: approver}
  proxy:
    auth: {secret_file: proxy}
    roles: {viewer: [staff], approver: [sre]}
";

/// Starts a server with login through a proxy, and with a token for each role. Each secret equals the name of its file.
pub(super) async fn start_with_users() -> TestApp {
    start_with_sessions(None, START_TIME).await
}

async fn start_with_sessions(sessions: Option<&[u8]>, now: Time) -> TestApp {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &[u8]| fs::write(folder.path().join(name), text).unwrap();
    for name in ["viewer", "operator", "approver", "proxy"] {
        write(name, name.as_bytes());
    }
    write("quorate.yaml", CONFIG.as_bytes());
    write("c1.yaml", cluster_entry_yaml("c1").as_bytes());
    if let Some(sessions) = sessions {
        fs::create_dir(folder.path().join("data")).unwrap();
        write("data/sessions.json", sessions);
    }
    TestApp::start_from_folder(
        folder,
        now,
        FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1"),
    )
    .await
}

/// A request that does not follow redirects.
fn request_without_redirects(app: &TestApp, method: Method, path: &str) -> RequestBuilder {
    let client = Client::builder().no_proxy().tls_certs_only([]).redirect(Policy::none());
    client
        .timeout(Duration::from_mins(1))
        .build()
        .unwrap()
        .request(method, format!("{}{path}", app.url))
}

fn login_form_request(app: &TestApp, origin: &str, body: &str) -> RequestBuilder {
    request_without_redirects(app, Method::POST, "/ui/login")
        .header("origin", origin)
        .header("content-type", "application/x-www-form-urlencoded")
        .body(body.to_owned())
}

struct LoginTestSession {
    set_cookie: String,
    secret: String,
}

impl LoginTestSession {
    async fn log_in(app: &TestApp, origin: &str, token: &str) -> Self {
        let response =
            login_form_request(app, origin, &format!("token={token}")).send().await.unwrap();
        assert_eq!(response.status(), 200);
        let set_cookie = response.headers()["set-cookie"].to_str().unwrap().to_owned();
        let page = response.text().await.unwrap();
        let secret =
            page.split_once("data-command-secret=\"").unwrap().1.split('"').next().unwrap();
        Self { set_cookie, secret: secret.to_owned() }
    }

    fn request(&self, app: &TestApp, method: Method, path: &str) -> RequestBuilder {
        let cookie = self.set_cookie.split(';').next().unwrap();
        let cookies = format!("other=é; {cookie}").into_bytes();
        request_without_redirects(app, method, path).header("cookie", cookies)
    }

    fn post(&self, app: &TestApp, path: &str) -> RequestBuilder {
        self.request(app, Method::POST, path)
            .header("origin", &app.url)
            .header(COMMAND_SECRET_HEADER, &self.secret)
    }

    async fn me_status_code(&self, app: &TestApp) -> u16 {
        send(self.request(app, Method::GET, "/api/v1/me")).await.code
    }
}

#[tokio::test]
async fn session_approval_requires_current_digest() {
    let (app, run) = start_awaiting_approval().await;
    assert_eq!(app.get("/api/v1/me").await.json["method"], "anonymous");
    let session = LoginTestSession::log_in(&app, &app.url, app.token.as_ref().unwrap()).await;
    assert!(session.set_cookie.ends_with("; HttpOnly; SameSite=Lax"));
    let path = format!("/api/v1/runs/{run}");
    let current = app.get(&path).await.json["ask"]["digest"].clone();
    for (digest, code) in [(json!(null), 400), (json!("0000"), 410), (current, 200)] {
        let body = json!({"reason": "a test", "digest": digest});
        let answer = send(session.post(&app, &format!("{path}/approve")).json(&body)).await;
        assert_eq!(answer.code, code, "{answer:?}");
    }
    app.eventually(&path, |run| run["approval"]["by"] == "local").await;
    app.stop().await;
}

#[tokio::test]
async fn session_commands_check_origin_secret_role() {
    let app = start_with_users().await;
    let session = LoginTestSession::log_in(&app, EXTERNAL_URL, "operator").await;
    let viewer = LoginTestSession::log_in(&app, EXTERNAL_URL, "viewer").await;
    assert!(session.set_cookie.starts_with("__Host-") && session.set_cookie.ends_with("; Secure"));
    let (own, body) = (Some(session.secret.as_str()), json!({"reason": "a test"}));
    for (origin, secret, code) in [
        (None, own, 403),
        (Some("null"), own, 403),
        (Some("http://quorate.test"), own, 403),
        (Some("https://quorate.test:8443"), own, 403),
        (Some(EXTERNAL_URL), None, 401),
        (Some(EXTERNAL_URL), Some(viewer.secret.as_str()), 401),
        (Some(EXTERNAL_URL), own, 200),
    ] {
        let mut post = session.request(&app, Method::POST, PAUSE_PATH).json(&body);
        for (name, value) in [("origin", origin), (COMMAND_SECRET_HEADER, secret)] {
            if let Some(value) = value {
                post = post.header(name, value);
            }
        }
        assert_eq!(send(post).await.code, code, "{origin:?} {secret:?}");
    }
    assert_eq!(send(viewer.post(&app, PAUSE_PATH).json(&body)).await.code, 403);
    let direct = session.post(&app, "/api/v1/clusters/c1/unpause").json(&body);
    assert_eq!(send(direct).await.code, 200, "a port forward works beside external_url");
    for path in ["/api/v1/me", "/ui", "/ui/login"] {
        let answer = send(session.request(&app, Method::GET, path)).await;
        assert!(answer.code == 200 && !answer.text.contains(&session.secret), "{answer:?}");
    }
    app.stop().await;
}

#[tokio::test]
async fn sessions_and_logouts_survive_restart() {
    let app = start_with_users().await;
    let kept = LoginTestSession::log_in(&app, EXTERNAL_URL, "viewer").await;
    let ended = LoginTestSession::log_in(&app, EXTERNAL_URL, "viewer").await;
    let foreign =
        kept.request(&app, Method::POST, "/ui/logout").header("origin", "https://other.test");
    assert_eq!(send(foreign).await.code, 403);
    assert_eq!(send(ended.post(&app, "/ui/logout")).await.code, 303);
    assert_eq!(ended.me_status_code(&app).await, 401);
    let extended = LoginTestSession {
        set_cookie: kept.set_cookie.replacen(".19", ".29", 1),
        secret: String::new(),
    };
    assert_eq!(extended.me_status_code(&app).await, 401);
    let saved = fs::read(app.path("data/sessions.json")).unwrap();
    app.stop().await;
    for (file, hours, code) in [(&saved[..], 7, 200), (&saved[..], 9, 401), (&saved[..9], 0, 401)] {
        let app =
            start_with_sessions(Some(file), START_TIME.after(Duration::from_hours(hours))).await;
        assert_eq!(
            (kept.me_status_code(&app).await, ended.me_status_code(&app).await),
            (code, 401),
            "{hours}"
        );
        app.stop().await;
    }
}

#[tokio::test]
async fn token_rotation_ends_session_and_stream() {
    let app = start_with_users().await;
    let session = LoginTestSession::log_in(&app, EXTERNAL_URL, "viewer").await;
    let stream = session.request(&app, Method::GET, "/api/v1/stream").send().await.unwrap();
    assert_eq!(stream.status(), 200);
    fs::write(app.path("viewer"), "viewer\nnew").unwrap();
    assert_eq!(session.me_status_code(&app).await, 200);
    fs::write(app.path("viewer"), "new").unwrap();
    assert_eq!(session.me_status_code(&app).await, 401);
    let pause = app.request(Method::POST, PAUSE_PATH).bearer_auth("operator");
    assert_eq!(send(pause.json(&json!({"reason": "a test"}))).await.code, 200);
    assert!(!stream.text().await.unwrap().contains("paused"));
    app.stop().await;
}

#[tokio::test]
async fn login_redirects_only_within_ui() {
    let app = start_with_users().await;
    let redirect =
        request_without_redirects(&app, Method::GET, "/ui/alerts?a=1&b=%20").send().await.unwrap();
    let page = app.get(redirect.headers()["location"].to_str().unwrap()).await.text;
    assert!(page.contains("value=\"/ui/alerts?a=1&amp;b=%20\""), "{page}");
    for next in ["//other.test", "https://other.test/ui/", "javascript:1"] {
        let page =
            send(login_form_request(&app, EXTERNAL_URL, &format!("token=viewer&next={next}")))
                .await
                .text;
        assert!(page.contains("href=\"/ui\" data-command-secret"), "{page}");
    }
    app.stop().await;
}

#[tokio::test]
async fn login_is_guarded_limited_and_audited() {
    let app = start_with_users().await;
    assert_eq!(
        send(login_form_request(&app, "https://other.test", "token=viewer")).await.code,
        403
    );
    let plain = send(
        login_form_request(&app, "http://quorate.test", "token=viewer")
            .header("host", "quorate.test"),
    )
    .await;
    assert!(plain.code == 403 && plain.text.contains("not encrypted"), "{plain:?}");
    assert_eq!(send(login_form_request(&app, EXTERNAL_URL, &"x".repeat(66_000))).await.code, 413);
    let session = LoginTestSession::log_in(&app, EXTERNAL_URL, "operator").await;
    for _ in 1..20 {
        assert_eq!(send(login_form_request(&app, EXTERNAL_URL, "token=mistyped")).await.code, 401);
    }
    assert_eq!(send(login_form_request(&app, EXTERNAL_URL, "token=operator")).await.code, 503);
    let audit = async {
        loop {
            let log = send(session.request(&app, Method::GET, "/api/v1/audit")).await.text;
            if ["\"by\":\"duty\"", "not valid", "Too many"].iter().all(|part| log.contains(part)) {
                break log;
            }
        }
    };
    assert!(
        !tokio::time::timeout(Duration::from_mins(1), audit).await.unwrap().contains("mistyped")
    );
    app.stop().await;
}

#[tokio::test]
async fn proxy_headers_need_secret_and_group() {
    let app = start_with_users().await;
    let user = |method, path, groups| {
        app.request(method, path)
            .header("x-forwarded-email", "sre@example.net")
            .header("x-forwarded-groups", groups)
    };
    let proxied =
        |method, path, groups| user(method, path, groups).basic_auth("urn:1", Some("proxy"));
    let path = "/api/v1/me";
    for refused in [
        user(Method::GET, path, "sre"),
        user(Method::GET, path, "sre").basic_auth("1", Some("approver")),
        proxied(Method::GET, path, "sres"),
        proxied(Method::GET, path, "sre").header("x-forwarded-email", "second@example.net"),
        app.request(Method::GET, path).basic_auth("1", Some("proxy")),
    ] {
        assert_eq!(send(refused).await.code, 403);
    }
    assert_eq!(send(proxied(Method::GET, path, "staff")).await.json["role"], "viewer");
    let me = send(proxied(Method::GET, path, "staff, sre")).await.json;
    assert_eq!(me["role"], "approver");
    let secret = me["command_secret"].as_str().unwrap();
    for (origin, secret, code) in
        [(app.url.as_str(), secret, 403), (EXTERNAL_URL, "", 401), (EXTERNAL_URL, secret, 200)]
    {
        let post = proxied(Method::POST, PAUSE_PATH, "sre")
            .header("origin", origin)
            .header(COMMAND_SECRET_HEADER, secret);
        assert_eq!(send(post.json(&json!({"reason": "a test"}))).await.code, code);
    }
    let cluster = send(proxied(Method::GET, "/api/v1/clusters/c1", "staff")).await.json;
    assert_eq!(cluster["paused"]["by"], "sre@example.net");

    app.replace_in_file("quorate.yaml", ", approver: [sre]", "");
    let reload = send(app.request(Method::POST, "/-/reload").bearer_auth("operator")).await;
    assert!(reload.text.contains("api.proxy: changed"), "{reload:?}");
    assert_eq!(send(proxied(Method::GET, path, "sre")).await.code, 403);
    app.stop().await;
}

#[test]
fn unusable_login_settings_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let load = |text| quorate::config::load("quorate.yaml", text, folder.path());
    for (text, message) in [
        ("external_url: https://example.net/quorate", "cannot have a path"),
        ("api: {proxy: {roles: {}}}", "`auth`"),
        ("api: {proxy: {auth: mtls, roles: {}}}", "requires `tls.client_ca_file`"),
        ("api: {proxy: {auth: mtls, roles: {viewer: ['a,b']}}}", "the separator `,`"),
        ("api: {proxy: {auth: mtls, user_header: 'a b', roles: {}}}", "header name"),
        (
            "{webhook: {auth: mtls}, api: {proxy: {auth: mtls, roles: {}}}}",
            "could act as the proxy",
        ),
    ] {
        let loaded = load(text);
        assert!(
            loaded.config.is_none() && loaded.found.iter().any(|one| one.message.contains(message)),
            "{loaded:?}"
        );
    }
    let config = load("external_url: https://quorate.test/").config.unwrap();
    assert_eq!(config.runbook_url, "https://quorate.test/ui/runbooks");
}
