//! Many concurrent connections do not lock other clients out.

use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{Instant, timeout},
};

use crate::harness::{TestApp, TestResponse, firing_alert};

/// The limit for a prompt response, well below the server's timeouts for idle connections and unfinished requests.
const PROMPT_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Raises the open file limit, because both ends of every connection are in this process.
fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
}

async fn connect(app: &TestApp) -> TcpStream {
    let address = app.url.trim_start_matches("http://");
    timeout(PROMPT_RESPONSE_TIMEOUT, TcpStream::connect(address)).await.unwrap().unwrap()
}

/// Writes a request and reads the first bytes of what comes back.
async fn send_and_read_start(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = vec![0; 4096];
    let read = timeout(PROMPT_RESPONSE_TIMEOUT, stream.read(&mut answer))
        .await
        .expect("no answer at once");
    String::from_utf8_lossy(&answer[..read.unwrap_or(0)]).into_owned()
}

/// A connection whose request never ends.
async fn open_unfinished_request(app: &TestApp, path: &str) -> TcpStream {
    let mut stream = connect(app).await;
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: 900\r\n\r\n{{"
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

async fn expect_prompt_response(answer: impl Future<Output = TestResponse>) -> TestResponse {
    timeout(PROMPT_RESPONSE_TIMEOUT, answer).await.expect("not answered at once")
}

#[tokio::test]
async fn new_connections_evict_idle_ones() {
    raise_open_file_limit();
    let app = TestApp::start().await;
    let get = "GET /-/healthy HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut idle = Vec::new();
    for _ in 0..600 {
        let mut stream = connect(&app).await;
        let answer = send_and_read_start(&mut stream, get).await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
        idle.push(stream);
    }
    let alert = json!([firing_alert(&json!({"alertname": "x"}))]);
    assert_eq!(expect_prompt_response(app.post_alerts(&alert)).await.code, 200);
    assert_eq!(expect_prompt_response(app.get("/-/ready")).await.code, 200);
    let pause = json!({"reason": "a test"});
    assert_eq!(
        expect_prompt_response(app.post("/api/v1/clusters/c1/pause", &pause)).await.code,
        200
    );
    let last = idle.last_mut().unwrap();
    assert!(
        send_and_read_start(last, get).await.starts_with("HTTP/1.1 200 "),
        "the youngest stays"
    );
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn stalled_webhooks_block_no_other_routes() {
    raise_open_file_limit();
    let app = TestApp::start().await;
    let mut open = Vec::new();
    for _ in 0..600 {
        open.push(open_unfinished_request(&app, "/api/v1/webhook").await);
    }
    let began = Instant::now();
    assert_eq!(expect_prompt_response(app.get("/-/ready")).await.code, 200);
    assert_eq!(expect_prompt_response(app.get("/metrics")).await.code, 200);
    assert_eq!(expect_prompt_response(app.get("/api/v1/clusters")).await.code, 200);
    let pause = json!({"reason": "a test"});
    assert_eq!(
        expect_prompt_response(app.post("/api/v1/clusters/c1/pause", &pause)).await.code,
        200
    );
    let webhook =
        expect_prompt_response(app.post_alerts(&json!([firing_alert(&json!({"alertname": "x"}))])))
            .await;
    assert!(began.elapsed() < PROMPT_RESPONSE_TIMEOUT, "this machine is too slow to tell");
    assert_eq!((webhook.code, webhook.error_code()), (503, "unavailable"), "{}", webhook.text);
    app.stop().await;
}

/// Plan requests must not share a concurrency limit with reads, because even a valid plan request holds its slot until
/// its probe finishes.
#[tokio::test]
#[ignore = "tier: ci"]
async fn stalled_plans_do_not_block_reads() {
    raise_open_file_limit();
    let app = TestApp::start().await;
    let mut open = Vec::new();
    for _ in 0..80 {
        open.push(open_unfinished_request(&app, "/api/v1/plans").await);
    }
    let read = expect_prompt_response(app.get("/api/v1/clusters")).await;
    assert_eq!(read.code, 200, "{}", read.text);
    app.stop().await;
}

/// A request without a token must not count towards the limit on concurrent webhooks, however long it keeps sending.
#[tokio::test]
async fn unauthenticated_requests_do_not_block_webhooks() {
    raise_open_file_limit();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    std::fs::write(&file, "s3cret").unwrap();
    let app = TestApp::start_with_config(move |config| {
        config.webhook.auth = quorate::config::WebhookAuth::Bearer(file);
    })
    .await;
    let mut strangers = Vec::new();
    for _ in 0..600 {
        strangers.push(open_unfinished_request(&app, "/api/v1/webhook").await);
    }
    let body = crate::harness::webhook_payload(&json!([firing_alert(&json!({"alertname": "x"}))]));
    let known = app.request(reqwest::Method::POST, "/api/v1/webhook").bearer_auth("s3cret");
    assert_eq!(expect_prompt_response(crate::harness::send(known.json(&body))).await.code, 200);
    let answer = send_and_read_start(&mut strangers[599], "").await;
    assert!(answer.starts_with("HTTP/1.1 401 "), "{answer:?}");
    app.stop().await;
}

/// HTTP/2 would allow many requests on one connection and bypass the limits.
#[tokio::test]
async fn http2_is_refused() {
    let app = TestApp::start().await;
    let mut stream = connect(&app).await;
    // The preface and an empty SETTINGS frame. An HTTP/2 server would reply with its own SETTINGS.
    let hello = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\u{4}\0\0\0\0\0";
    let answer = send_and_read_start(&mut stream, hello).await;
    assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 4"), "{answer:?}");
    let mut rest = Vec::new();
    let closed = timeout(PROMPT_RESPONSE_TIMEOUT, stream.read_to_end(&mut rest)).await;
    assert!(closed.is_ok(), "the connection stays open");
    let upgrade = "GET /-/healthy HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade, \
                   HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n";
    let answer = send_and_read_start(&mut connect(&app).await, upgrade).await;
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer:?}");
    app.stop().await;
}

/// Unfinished bodies beyond `webhook.bodies_max` are refused. Their bytes are released when the clients disconnect.
#[tokio::test]
async fn total_body_size_is_bounded() {
    const BODY_PART_BYTES: usize = 300 << 10;
    let app = TestApp::start_with_config(|config| {
        (config.webhook.max_body, config.webhook.bodies_max) = (1 << 20, 1 << 20);
    });
    let app = app.await;
    let mut open = Vec::new();
    let mut refused = 0;
    for _ in 0..12 {
        let mut stream = connect(&app).await;
        let head = format!(
            "POST /api/v1/webhook HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n",
            BODY_PART_BYTES + 1
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.write_all(&vec![b' '; BODY_PART_BYTES]).await.unwrap();
        open.push(stream);
    }
    for stream in &mut open {
        let mut answer = vec![0; 4096];
        let read = timeout(Duration::from_secs(1), stream.read(&mut answer)).await;
        let Ok(read) = read else { continue };
        let answer = String::from_utf8_lossy(&answer[..read.unwrap()]).into_owned();
        assert!(answer.starts_with("HTTP/1.1 503 "), "{answer}");
        assert!(answer.contains("webhook.bodies_max"), "{answer}");
        refused += 1;
    }
    assert!((8..12).contains(&refused), "{refused} of 12 bodies of 300 KiB were refused");
    drop(open);
    let large = firing_alert(&json!({"alertname": "x"}));
    let alerts = serde_json::Value::Array(vec![large; 4000]);
    let until = Instant::now() + Duration::from_mins(1);
    while app.post_alerts(&alerts).await.code != 200 {
        assert!(Instant::now() < until, "what they held was never given back");
    }
    app.stop().await;
}

/// A replica that takes the lease replaces its server on the same socket, so the old one may have just accepted a client.
#[tokio::test]
async fn stopping_server_answers_an_accepted_connection() {
    let app = TestApp::start().await;
    let mut early = connect(&app).await;
    // Connections are accepted in order.
    assert_eq!(app.get("/-/healthy").await.code, 200);
    let address = app.url.trim_start_matches("http://").to_owned();
    let request = async {
        while TcpStream::connect(&address).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        send_and_read_start(&mut early, "GET /-/healthy HTTP/1.1\r\nHost: localhost\r\n\r\n").await
    };
    let ((), response) = tokio::join!(app.stop(), request);
    assert!(response.starts_with("HTTP/1.1 "), "{response:?}");
}
