//! One Socket Mode connection.

use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use reqwest::{StatusCode, Upgraded, Url};
use serde_json::{Value as Json, json};
use tokio::time::timeout;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{
        Message,
        handshake::client::generate_key,
        protocol::{Role, WebSocketConfig},
    },
};

use super::{REPLY_BYTES_MAX, REQUEST_TIMEOUT, SlackSettings};
use crate::{monitoring::notify::DeliveryError, net::http};

/// A connection that is silent for this long is pinged, and counts as lost if it then stays silent as long again.
const PING_AFTER: Duration = Duration::from_secs(15);

/// What Slack has sent.
#[derive(Clone, Debug)]
pub enum SocketEvent {
    /// A user has interacted with a message. The envelope is already acknowledged.
    Interaction(Json),
    /// Slack is about to close this connection, and wants a new one.
    Refresh,
}

/// An open connection.
#[derive(Debug)]
pub struct SlackSocket(WebSocketStream<Upgraded>);

impl SlackSocket {
    /// Connects, and waits for Slack's greeting.
    pub async fn open(settings: &SlackSettings) -> Result<Self, DeliveryError> {
        let url = settings.request_socket_url().await?;
        // The URL holds a ticket, so it is sent in the clear only if the tokens are.
        let url = match (url.strip_prefix("wss://"), url.strip_prefix("ws://")) {
            (Some(rest), _) => format!("https://{rest}"),
            (_, Some(rest)) if settings.url.starts_with("http://") => format!("http://{rest}"),
            _ => String::new(),
        };
        let url =
            Url::parse(&url).map_err(|_| "Slack returned no secure WebSocket URL".to_owned())?;
        let opened = timeout(REQUEST_TIMEOUT, Self::upgrade(url)).await;
        opened.map_err(|_| "opening the WebSocket timed out".to_owned())?
    }

    async fn upgrade(url: Url) -> Result<Self, DeliveryError> {
        let failed =
            |error: reqwest::Error| format!("cannot open the WebSocket: {}", error.without_url());
        let client =
            http::external_service_client(&url, REQUEST_TIMEOUT).await.map_err(|it| it.detail)?;
        let request = client.request(reqwest::Method::GET, url);
        let request = request.header("connection", "upgrade").header("upgrade", "websocket");
        let request = request
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", generate_key());
        let response = request.send().await.map_err(failed)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(format!("the WebSocket was refused with {}", response.status()).into());
        }
        let config = WebSocketConfig::default().max_message_size(Some(REPLY_BYTES_MAX));
        let stream = response.upgrade().await.map_err(failed)?;
        let mut socket =
            Self(WebSocketStream::from_raw_socket(stream, Role::Client, Some(config)).await);
        match socket.receive().await?["type"].as_str() {
            Some("hello") => Ok(socket),
            _ => Err("Slack did not greet the new connection".to_owned().into()),
        }
    }

    /// Waits for the next event. An error means that the connection is lost.
    pub async fn next_event(&mut self) -> Result<SocketEvent, DeliveryError> {
        loop {
            let mut envelope = self.receive().await?;
            if let Some(id) = envelope["envelope_id"].as_str() {
                self.send(Message::text(json!({"envelope_id": id}).to_string())).await?;
            }
            match (envelope["type"].as_str(), envelope["reason"].as_str()) {
                (Some("interactive"), _) => {
                    return Ok(SocketEvent::Interaction(envelope["payload"].take()));
                }
                (Some("disconnect"), Some("link_disabled")) => {
                    return Err(DeliveryError::Rejected(
                        "Socket Mode is switched off in the app's settings".into(),
                    ));
                }
                (Some("disconnect"), _) => return Ok(SocketEvent::Refresh),
                _ => {}
            }
        }
    }

    async fn receive(&mut self) -> Result<Json, DeliveryError> {
        let mut is_pinged = false;
        loop {
            match timeout(PING_AFTER, self.0.next()).await {
                Ok(Some(Ok(Message::Text(text)))) => {
                    return Ok(serde_json::from_str(&text).unwrap_or_default());
                }
                Ok(None | Some(Ok(Message::Close(_)))) => {
                    return Err("Slack closed the connection".to_owned().into());
                }
                Ok(Some(Ok(_))) => is_pinged = false,
                Ok(Some(Err(error))) => {
                    return Err(format!("the connection failed: {error}").into());
                }
                Err(_) if is_pinged => {
                    return Err("the connection has stopped answering".to_owned().into());
                }
                Err(_) => {
                    self.send(Message::Ping(Vec::new().into())).await?;
                    is_pinged = true;
                }
            }
        }
    }

    async fn send(&mut self, message: Message) -> Result<(), DeliveryError> {
        let sent = timeout(REQUEST_TIMEOUT, self.0.send(message)).await;
        let sent = sent.map_err(|_| "the connection has stopped answering".to_owned())?;
        Ok(sent.map_err(|error| format!("the connection failed: {error}"))?)
    }
}
