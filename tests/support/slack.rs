//! A mock of Slack's Web API and Socket Mode on loopback, shared by `tests/it` and the lab.
//!
//! `tests/lab/replicas/check_slack_mock.py` checks it with Slack's own client.
#![allow(dead_code, reason = "each test program uses a part")]

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Path as UrlPath, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse as _, Response},
    routing::post,
};
use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_tungstenite::tungstenite::Message;

pub(crate) const APP_TOKEN: &str = "xapp-for-tests";
pub(crate) const BOT_TOKEN: &str = "xoxb-for-tests";
pub(crate) const WORKSPACE: &str = "T0TESTS";
pub(crate) const CHANNEL: &str = "C0ONCALL";
/// The Enterprise Grid organization of the workspace.
pub(crate) const ORGANIZATION: &str = "E0TESTS";
/// Another channel that the app is in.
pub(crate) const OTHER_CHANNEL: &str = "C0OTHER";
/// The users whom [`SlackMock::settings`] gives a role.
pub(crate) const APPROVER: &str = "U0APPROVER";
pub(crate) const OPERATOR: &str = "U0OPERATOR";

const BLOCKS_MAX: usize = 50;

/// What the mock has received.
#[derive(Debug, Default)]
pub(crate) struct SlackState {
    /// The messages and replies, as last updated.
    pub(crate) messages: Vec<Value>,
    /// The messages that only one user sees.
    pub(crate) ephemerals: Vec<Value>,
    /// Every accepted body of a message, including those that were replaced.
    pub(crate) history: Vec<Value>,
    pub(crate) acknowledged: Vec<String>,
    /// Whether both tokens are refused.
    pub(crate) is_revoked: bool,
    /// Whether requests get no response.
    pub(crate) is_hanging: bool,
    /// Whether [`CHANNEL`] is archived.
    pub(crate) is_archived: bool,
    /// The `Retry-After`, in seconds, with which the next request for a connection is refused.
    pub(crate) retry_after: Option<u64>,
    connections: Vec<mpsc::UnboundedSender<Value>>,
    envelopes: usize,
    socket_url: String,
}

/// A mock that lives as long as the test process.
#[derive(Clone, Debug)]
pub(crate) struct SlackMock {
    /// The base URL of the Web API.
    pub(crate) url: String,
    state: Arc<Mutex<SlackState>>,
}

impl SlackMock {
    /// Starts it on a thread of its own, so that a test's paused clock does not affect it.
    pub(crate) fn start() -> Self {
        let [api, sockets] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let socket_url = format!("ws://{}/link/?ticket=1", sockets.local_addr().unwrap());
        let mock = Self {
            url: format!("http://{}/api", api.local_addr().unwrap()),
            state: Arc::new(Mutex::new(SlackState { socket_url, ..SlackState::default() })),
        };
        let own = mock.clone();
        let serve = async move {
            let [api, sockets] = [api, sockets].map(|listener| {
                listener.set_nonblocking(true).unwrap();
                TcpListener::from_std(listener).unwrap()
            });
            let router = Router::new().route("/api/{method}", post(answer)).with_state(own.clone());
            tokio::spawn(axum::serve(api, router).into_future());
            while let Ok((stream, _)) = sockets.accept().await {
                tokio::spawn(own.clone().serve_socket(stream));
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        thread::spawn(move || runtime.block_on(serve));
        mock
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, SlackState> {
        self.state.lock().unwrap()
    }

    /// Writes the tokens into `dir`, and returns the value of `notify.slack`.
    pub(crate) fn settings(&self, dir: &Path) -> Value {
        let [app, bot] =
            [("app.token", APP_TOKEN), ("bot.token", BOT_TOKEN)].map(|(name, token)| {
                fs::write(dir.join(name), token).unwrap();
                dir.join(name)
            });
        json!({
            "url": self.url, "app_token_file": app, "bot_token_file": bot, "workspace": WORKSPACE,
            "channel": CHANNEL, "users": {"approver": [APPROVER], "operator": [OPERATOR]},
        })
    }

    /// The messages that are not in a thread.
    pub(crate) fn posts(&self) -> Vec<Value> {
        self.state().messages.iter().filter(|it| it["thread_ts"].is_null()).cloned().collect()
    }

    /// The text of a message's thread.
    pub(crate) fn thread_text(&self, post: &Value) -> String {
        let state = self.state();
        let replies = state.messages.iter().filter(|it| it["thread_ts"] == post["ts"]);
        replies.filter_map(|reply| reply["text"].as_str()).collect::<Vec<_>>().join("\n")
    }

    /// The buttons with this label that are shown now.
    pub(crate) fn buttons(&self, label: &str) -> Vec<Value> {
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let blocks = self.posts().into_iter().flat_map(|post| items(&post["blocks"]));
        let elements = blocks.flat_map(|block| items(&block["elements"]));
        elements.filter(|button| button["text"]["text"] == label).collect()
    }

    pub(crate) fn connection_count(&self) -> usize {
        let mut state = self.state();
        state.connections.retain(|sender| !sender.is_closed());
        state.connections.len()
    }

    /// Sends a click to the open connection with this index, and returns the ID of its envelope.
    pub(crate) fn click(
        &self,
        connection: usize,
        (user, workspace): (&str, &str),
        button: &Value,
    ) -> String {
        assert!(connection < self.connection_count());
        let mut state = self.state();
        state.envelopes += 1;
        let id = format!("envelope-{}", state.envelopes);
        let payload = json!({
            "type": "block_actions", "team": {"id": WORKSPACE}, "channel": {"id": CHANNEL},
            "user": {"id": user, "username": "ann", "team_id": workspace}, "actions": [button],
        });
        let envelope = json!({
            "type": "interactive", "envelope_id": id, "accepts_response_payload": false, "payload": payload,
        });
        state.connections[connection].send(envelope).unwrap();
        id
    }

    /// Asks every client for a new connection.
    pub(crate) fn request_refresh(&self) {
        for sender in &self.state().connections {
            // Ignore a connection that has closed.
            drop(sender.send(json!({"type": "disconnect", "reason": "refresh_requested"})));
        }
    }

    pub(crate) fn close_connections(&self) {
        self.state().connections.clear();
    }

    async fn serve_socket(self, stream: TcpStream) {
        let Ok(mut socket) = tokio_tungstenite::accept_async(stream).await else { return };
        let (sender, mut outgoing) = mpsc::unbounded_channel();
        sender.send(json!({"type": "hello", "num_connections": 1})).unwrap();
        self.state().connections.push(sender);
        loop {
            tokio::select! {
                next = outgoing.recv() => {
                    let Some(next) = next else { return };
                    if socket.send(Message::text(next.to_string())).await.is_err() {
                        return;
                    }
                }
                next = socket.next() => match next {
                    Some(Ok(Message::Text(text))) => {
                        let ack: Value = serde_json::from_str(&text).unwrap();
                        self.state().acknowledged.push(ack["envelope_id"].as_str().unwrap().into());
                    }
                    Some(Ok(_)) => {}
                    Some(Err(_)) | None => return,
                }
            }
        }
    }
}

impl SlackState {
    fn call(&mut self, method: &str, token: &str, mut body: Value) -> Result<Value, &'static str> {
        if self.is_revoked {
            return Err("token_revoked");
        }
        if token != if method == "apps.connections.open" { APP_TOKEN } else { BOT_TOKEN } {
            return Err("invalid_auth");
        }
        match method {
            "apps.connections.open" => return Ok(json!({"url": self.socket_url})),
            "auth.test" => return Ok(json!({"team_id": WORKSPACE, "enterprise_id": ORGANIZATION})),
            _ if body["channel"] != CHANNEL && body["channel"] != OTHER_CHANNEL => {
                return Err("channel_not_found");
            }
            _ if self.is_archived && body["channel"] == CHANNEL => {
                return Err(if method == "chat.update" { "is_inactive" } else { "is_archived" });
            }
            _ if body["blocks"].as_array().map_or(0, Vec::len) > BLOCKS_MAX => {
                return Err("invalid_blocks");
            }
            "chat.postEphemeral" => self.ephemerals.push(body.clone()),
            "chat.postMessage" => {
                body["ts"] = json!(format!("1800000000.{:06}", self.history.len()));
                self.messages.push(body.clone());
            }
            "chat.update" => {
                let old = self.messages.iter_mut().find(|old| old["ts"] == body["ts"]);
                old.ok_or("message_not_found")?.clone_from(&body);
            }
            _ => return Err("unknown_method"),
        }
        let reply = json!({"channel": body["channel"], "ts": body["ts"]});
        self.history.push(body);
        Ok(reply)
    }
}

async fn answer(
    State(mock): State<SlackMock>,
    UrlPath(method): UrlPath<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if mock.state().is_hanging {
        std::future::pending::<()>().await;
    }
    let retry_after = mock.state().retry_after.take_if(|_| method == "apps.connections.open");
    if let Some(seconds) = retry_after {
        let reply = Json(json!({"ok": false, "error": "ratelimited"}));
        return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", seconds.to_string())], reply)
            .into_response();
    }
    let token =
        headers.get("authorization").and_then(|it| it.to_str().ok()?.strip_prefix("Bearer "));
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let result = mock.state().call(&method, token.unwrap_or_default(), body);
    let mut reply = result.clone().unwrap_or_else(|error| json!({"error": error}));
    reply["ok"] = json!(result.is_ok());
    Json(reply).into_response()
}
