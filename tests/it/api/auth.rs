//! Each authentication method with missing, expired, replayed and rotated credentials.

use std::{fs, path::Path};

use quorate::{
    config::{Token, WebhookAuth},
    domain::rules::response::Role,
    http::{auth::proxy::ProxyConfig, server::tls::Files},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use reqwest::{Certificate, Client, Identity, Method, RequestBuilder};
use ring::hmac;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::harness::{TestApp, firing_alert, run_quorate, send, webhook_payload};

const WEBHOOK_PATH: &str = "/api/v1/webhook";

fn webhook_body() -> Value {
    webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]))
}

fn webhook_request(app: &TestApp) -> RequestBuilder {
    app.request(Method::POST, WEBHOOK_PATH).json(&webhook_body())
}

/// Starts a server whose webhook requires the secret `first`, stored in the file `secret`.
async fn start_with_webhook_auth(way: fn(std::path::PathBuf) -> WebhookAuth) -> TestApp {
    TestApp::start_with_config(|config| {
        fs::write(config.store.join("secret"), "first\n").unwrap();
        config.webhook.auth = way(config.store.join("secret"));
    })
    .await
}

/// Checks which secrets are accepted as the file is rewritten, emptied and removed.
async fn assert_follows_secret_rotation(app: &TestApp, with: impl Fn(&str) -> RequestBuilder) {
    assert_eq!(send(webhook_request(app)).await.code, 401);
    assert_eq!(send(webhook_request(app).bearer_auth("")).await.code, 401);
    for (file, wanted) in [
        (Some("first\n"), [200, 401]),
        (Some("first\nsecond\n"), [200, 200]),
        (Some(""), [401, 401]),
        (Some("second"), [401, 200]),
        (Some("# first\nfirst \n second"), [200, 200]),
        (None, [401, 401]),
    ] {
        let path = app.path("secret");
        file.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
        assert_eq!(
            [send(with("first")).await.code, send(with("second")).await.code],
            wanted,
            "{file:?}"
        );
    }
}

#[tokio::test]
async fn bearer_token_rotates_with_its_file() {
    let app = start_with_webhook_auth(WebhookAuth::Bearer).await;
    assert_follows_secret_rotation(&app, |secret| webhook_request(&app).bearer_auth(secret)).await;
    assert_eq!(app.post("/api/v2/alerts", &json!([])).await.code, 401);
    app.stop().await;
}

#[tokio::test]
async fn basic_auth_checks_user_and_password() {
    let app = start_with_webhook_auth(|file| WebhookAuth::Basic("am".into(), file)).await;
    assert_eq!(send(webhook_request(&app).basic_auth("other", Some("first"))).await.code, 401);
    assert_eq!(send(webhook_request(&app).bearer_auth("first")).await.code, 401);
    assert_follows_secret_rotation(&app, |secret| {
        webhook_request(&app).basic_auth("am", Some(secret))
    })
    .await;
    app.stop().await;
}

fn signed_webhook_request(app: &TestApp, secret: &str, at: i64) -> RequestBuilder {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let tag = hmac::sign(&key, format!("{at}:{}", webhook_body()).as_bytes());
    let hex = tag.as_ref().iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}"));
    webhook_request(app)
        .header("X-Grafana-Alerting-Signature", hex)
        .header("X-Grafana-Alerting-Timestamp", at)
}

#[tokio::test]
async fn concurrent_signature_replay_is_refused() {
    let app = start_with_webhook_auth(WebhookAuth::Hmac).await;
    let now = jiff::Timestamp::now().as_second();
    app.store.hold();
    let mut both: JoinSet<_> =
        (0..2).map(|_| send(signed_webhook_request(&app, "first", now))).collect();
    let refused = both.join_next().await.unwrap().unwrap();
    assert!(
        refused.code == 503 && refused.error_message().contains("is in progress"),
        "{refused:?}"
    );
    app.store.release();
    assert_eq!(both.join_next().await.unwrap().unwrap().code, 200);
    assert_eq!(send(signed_webhook_request(&app, "first", now)).await.code, 401);
    app.stop().await;
}

#[tokio::test]
async fn uncommitted_signed_delivery_can_be_retried() {
    let app = start_with_webhook_auth(WebhookAuth::Hmac).await;
    let now = jiff::Timestamp::now().as_second();
    app.store.fail_next(u32::MAX);
    assert_eq!(send(signed_webhook_request(&app, "first", now)).await.code, 503);
    app.store.fail_next(0);
    let until = tokio::time::Instant::now() + std::time::Duration::from_mins(1);
    let again = loop {
        let again = send(signed_webhook_request(&app, "first", now)).await;
        if again.code != 503 || tokio::time::Instant::now() > until {
            break again;
        }
    };
    assert_eq!(again.code, 200, "{again:?}");
    app.stop().await;
}

#[tokio::test]
async fn tampered_replayed_or_stale_signature_fails() {
    let app = start_with_webhook_auth(WebhookAuth::Hmac).await;
    let now = jiff::Timestamp::now().as_second();
    let signed = |secret: &str, at: i64| signed_webhook_request(&app, secret, at);
    assert_eq!(send(signed("first", now).body(webhook_body().to_string() + " ")).await.code, 401);
    assert_eq!(send(signed("first", now)).await.code, 200);
    assert!(send(signed("first", now)).await.error_message().contains("already used"));
    for at in [now - 400, now + 3000] {
        assert!(send(signed("first", at)).await.error_message().contains("clocks"));
    }
    let later = std::cell::Cell::new(now + 1);
    assert_follows_secret_rotation(&app, |secret| signed(secret, later.replace(later.get() + 1)))
        .await;
    app.stop().await;
}

struct WebhookTestCa(CertifiedIssuer<'static, KeyPair>);

impl WebhookTestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A loopback certificate that expires on January 1 of `year`, and its key.
    fn issue_certificate(&self, year: i32) -> [String; 2] {
        let (mut params, key) =
            (CertificateParams::new(["127.0.0.1".into()]).unwrap(), KeyPair::generate().unwrap());
        params.not_after = date_time_ymd(year, 1, 1);
        [params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem()]
    }

    fn write_server_certificate(&self, dir: &Path) {
        let [cert, key] = self.issue_certificate(3000);
        fs::write(dir.join("server.crt"), cert).unwrap();
        fs::write(dir.join("server.key"), key).unwrap();
    }

    /// Posts a webhook as a client that trusts this CA, with `shows` as its certificate and key. Returns the status, or
    /// `None` if the connection fails.
    async fn post_webhook_as_client(&self, url: &str, shows: Option<[String; 2]>) -> Option<u16> {
        let trusted = Certificate::from_pem(self.0.pem().as_bytes()).unwrap();
        let mut client = Client::builder().no_proxy().tls_certs_only([trusted]);
        if let Some(own) = shows {
            client = client.identity(Identity::from_pem(own.concat().as_bytes()).unwrap());
        }
        Some(
            client
                .build()
                .unwrap()
                .post(url)
                .json(&webhook_body())
                .send()
                .await
                .ok()?
                .status()
                .as_u16(),
        )
    }
}

#[tokio::test]
async fn mtls_follows_certificate_expiry_and_rotation() {
    let (first, second, clients) =
        (WebhookTestCa::new(), WebhookTestCa::new(), WebhookTestCa::new());
    let app = TestApp::start_with_config(|config| {
        let dir = &config.store;
        first.write_server_certificate(dir);
        fs::write(dir.join("clients.crt"), clients.0.pem()).unwrap();
        let (cert, key, client_ca) =
            (dir.join("server.crt"), dir.join("server.key"), Some(dir.join("clients.crt")));
        (config.tls, config.webhook.auth) =
            (Some(Files { cert, key, client_ca }), WebhookAuth::Mtls);
    })
    .await;
    let base = app.url.replace("http:", "https:");
    let (url, good) = (format!("{base}{WEBHOOK_PATH}"), || Some(clients.issue_certificate(3000)));
    assert!(webhook_request(&app).send().await.is_err(), "nothing is answered in the clear");
    assert_eq!(first.post_webhook_as_client(&url, good()).await, Some(200));
    assert_eq!(first.post_webhook_as_client(&url, None).await, Some(401));
    assert_eq!(
        first.post_webhook_as_client(&url, Some(clients.issue_certificate(2001))).await,
        None
    );
    assert_ne!(
        first.post_webhook_as_client(&url, Some(second.issue_certificate(3000))).await,
        Some(200)
    );

    fs::write(app.path("server.crt"), &second.issue_certificate(3000)[0]).unwrap();
    assert_eq!(
        first.post_webhook_as_client(&url, good()).await,
        Some(200),
        "its key is not there yet"
    );
    fs::write(app.path("clients.crt"), clients.0.pem() + "\n").unwrap();
    assert_eq!(
        first.post_webhook_as_client(&url, good()).await,
        Some(200),
        "nor does that keep an authority out"
    );
    second.write_server_certificate(&app.path(""));
    assert_eq!(
        (
            first.post_webhook_as_client(&url, good()).await,
            second.post_webhook_as_client(&url, good()).await
        ),
        (None, Some(200))
    );

    let trusted = Certificate::from_pem(second.0.pem().as_bytes()).unwrap();
    let own = Identity::from_pem(clients.issue_certificate(3000).concat().as_bytes()).unwrap();
    let connected = Client::builder().no_proxy().tls_certs_only([trusted]).identity(own);
    let connected = connected.build().unwrap();
    let again = async || {
        let answer = connected.post(&url).json(&webhook_body()).send().await.ok()?;
        let code = answer.status().as_u16();
        answer.bytes().await.ok().map(|_| code)
    };
    assert_eq!(again().await, Some(200));
    fs::write(app.path("clients.crt"), clients.0.pem() + &first.0.pem()).unwrap();
    assert_eq!([again().await, again().await], [Some(503), Some(200)], "it is good still");
    fs::write(app.path("clients.crt"), first.0.pem()).unwrap();
    assert_eq!([again().await, again().await], [Some(503), None]);
    fs::write(app.path("clients.crt"), clients.0.pem()).unwrap();
    assert_eq!(again().await, Some(200));

    fs::write(app.path("clients.crt"), "").unwrap();
    assert_eq!(second.post_webhook_as_client(&url, good()).await, Some(401));

    fs::write(app.path("ca.crt"), second.0.pem()).unwrap();
    let ca = app.path("ca.crt").display().to_string();
    let paused =
        run_quorate(&["pause", "c1", "--reason", "x", "--server", &base, "--ca-file", &ca], &[])
            .await;
    assert_eq!(paused.code, 0, "{}", paused.stderr);
    app.stop().await;
}

#[tokio::test]
async fn accepted_and_refused_commands_are_audited() {
    let app = TestApp::start_with_config(|config| {
        for (name, role) in [("eve", Role::Viewer), ("olga", Role::Operator)] {
            let file = config.store.join(name);
            fs::write(&file, format!("of-{name}")).unwrap();
            config.tokens.push(Token { name: name.into(), role, file });
        }
    })
    .await;
    let pause = async |name: &str, reason: &str| {
        let request = app.request(Method::POST, "/api/v1/clusters/c1/pause");
        send(
            request.bearer_auth(format!("of-{name}")).json(&json!({"reason": reason, "for": "1h"})),
        )
        .await
        .code
    };
    assert_eq!([pause("eve", "curious").await, pause("olga", "work\n\u{1b}[2J").await], [403, 200]);
    fs::write(app.path("olga"), "").unwrap();
    assert_eq!(pause("olga", "too late").await, 401);
    let folder = app.path("").display().to_string();
    let until = tokio::time::Instant::now() + std::time::Duration::from_mins(1);
    let page = loop {
        let page = run_quorate(&["audit", &folder], &[]).await.stdout;
        if page.lines().count() == 4 || tokio::time::Instant::now() > until {
            break page;
        }
    };
    for wanted in [
        ["eve", "403", "curious"],
        ["olga", "is paused until", r"work\n"],
        ["401", "too late", "1h"],
    ] {
        assert!(page.lines().any(|line| wanted.iter().all(|part| line.contains(part))), "{page}");
    }
    assert!(!fs::read_to_string(app.path("audit.jsonl")).unwrap().contains("of-olga"));
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn shared_secret_gets_the_weaker_role() {
    let app = TestApp::start_with_config(|config| {
        for (name, role) in [("view", Role::Viewer), ("approve", Role::Approver)] {
            fs::write(config.store.join(name), "same").unwrap();
            config.tokens.push(Token { name: name.into(), role, file: config.store.join(name) });
        }
    })
    .await;
    let pause = |body: Value| {
        app.request(Method::POST, "/api/v1/clusters/c1/pause").bearer_auth("same").json(&body)
    };
    assert_eq!(send(pause(json!({"reason": "x"}))).await.code, 403);
    let stream =
        app.request(Method::GET, "/api/v1/stream").bearer_auth("same").send().await.unwrap();

    // Change the viewer's token without changing the file's size or modification time. The server must notice, so that
    // the old secret now identifies only the approver.
    let file = fs::File::options().write(true).open(app.path("view")).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    fs::write(app.path("view"), "sane").unwrap();
    file.set_modified(modified).unwrap();
    assert_eq!(send(pause(json!(["no record of this", "10m"]))).await.code, 400);
    // Simulate a last line that a crash truncated.
    fs::write(app.path("audit.jsonl"), "{\"at\":").unwrap();
    assert_eq!(
        send(pause(json!({"reason": format!("{}padded", " ".repeat(2100))}))).await.code,
        200
    );
    let audit = run_quorate(&["audit", app.path("").to_str().unwrap()], &[]).await;
    assert!(audit.stdout.contains("padded"), "{audit:?}");

    fs::remove_file(app.path("approve")).unwrap();
    app.post_alerts(&json!([firing_alert(&json!({"alertname": "x"}))])).await;
    let ended = tokio::time::timeout(std::time::Duration::from_mins(1), stream.text()).await;
    assert!(ended.is_ok(), "it goes on");
    app.stop().await;
}

#[tokio::test]
async fn local_command_without_token_is_audited() {
    for is_by_hand in [false, true] {
        let app = TestApp::start().await;
        assert_eq!(app.cli(&["unpause", "c1", "--reason", "allowed"]).await.code, 0);
        if is_by_hand {
            let order = app.request(Method::POST, "/api/v1/clusters/c1/pause");
            let order = order.header("quorate-nonce", "1").json(&json!({"reason": "by nobody"}));
            assert_eq!(send(order).await.code, 401);
        } else {
            // Overwrite the token instead of making it unreadable, because root can read any file.
            fs::write(app.path("local.token"), "of no use").unwrap();
            let ended = app.cli(&["pause", "c1", "--reason", "by nobody"]).await;
            assert!(ended.code == 4 && ended.stderr.contains("cannot be used"), "{ended:?}");
        }
        let until = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
        let page = loop {
            let page = run_quorate(&["audit", app.path("").to_str().unwrap()], &[]).await.stdout;
            if page.contains("by nobody") || tokio::time::Instant::now() > until {
                break page;
            }
        };
        let refused: Vec<_> = page.lines().filter(|line| line.contains(" 401 ")).collect();
        assert!(matches!(refused[..], [one] if one.contains("by nobody")), "{page}");
        app.stop().await;
    }
}

#[tokio::test]
async fn proxy_authenticates_with_client_certificate() {
    let authority = WebhookTestCa::new();
    let app = TestApp::start_with_config(|config| {
        authority.write_server_certificate(&config.store);
        let [cert, key, ca] =
            ["server.crt", "server.key", "ca.crt"].map(|name| config.store.join(name));
        fs::write(&ca, authority.0.pem()).unwrap();
        config.tls = Some(Files { cert, key, client_ca: Some(ca) });
        config.proxy = Some(ProxyConfig {
            secret_file: None,
            secret_header: None,
            user_header: "Remote-User".into(),
            groups_header: "Remote-Groups".into(),
            groups_separator: ',',
            roles: vec![("sre".into(), Role::Operator)],
            users: Vec::new(),
        });
    })
    .await;
    let client = || {
        Client::builder()
            .no_proxy()
            .tls_certs_only([Certificate::from_pem(authority.0.pem().as_bytes()).unwrap()])
    };
    let identity =
        Identity::from_pem(authority.issue_certificate(3000).concat().as_bytes()).unwrap();
    for (client, code) in [(client(), 403), (client().identity(identity), 200)] {
        let request =
            client.build().unwrap().get(app.url.replace("http:", "https:") + "/api/v1/audit");
        assert_eq!(
            send(request.header("remote-user", "duty").header("remote-groups", "sre")).await.code,
            code
        );
    }
    app.stop().await;
}
