//! A client for Slack's Web API and Socket Mode. Every connection is outbound.
//!
//! Tokens are read from their files at each use, and errors never include them.

mod socket;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use reqwest::{Method, Url};
use serde_json::{Value as Json, json};

pub use self::socket::{SlackSocket, SocketEvent};
use super::notify::{DeliveryError, check_delivery_reply};
use crate::net::{http, tls_files::read_secret};
use quorate_domain::{base::secret::SecretFormat, rules::response::Role};

/// The base URL of the Web API.
pub const SLACK_API_URL: &str = "https://slack.com/api";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A reply repeats the message that was posted.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The errors after which the same request may succeed.
const TRANSIENT_ERRORS: [&str; 5] =
    ["ratelimited", "internal_error", "fatal_error", "service_unavailable", "request_timeout"];

/// The settings under `notify.slack`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlackSettings {
    /// The base URL of the Web API.
    pub url: String,
    /// The file with the token for Socket Mode.
    pub app_token_file: PathBuf,
    /// The file with the token for messages.
    pub bot_token_file: PathBuf,
    /// The ID of the workspace that `users` belong to.
    pub workspace: String,
    /// The ID of the channel that gets the messages.
    pub channel: String,
    /// The role of each user, by ID.
    pub users: BTreeMap<String, Role>,
}

impl SlackSettings {
    /// Calls a method of the Web API as the bot.
    pub async fn call(&self, method: &str, body: &Json) -> Result<Json, DeliveryError> {
        self.call_with_token(&self.bot_token_file, method, body).await
    }

    /// Checks that the bot token works, and belongs to the configured workspace. On Enterprise Grid, returns the ID of
    /// the workspace's organization.
    pub async fn check_bot_token(&self) -> Result<Option<String>, DeliveryError> {
        let reply = self.call("auth.test", &json!({})).await?;
        let found = reply["team_id"].as_str().unwrap_or_default();
        if found == self.workspace {
            return Ok(reply["enterprise_id"].as_str().map(str::to_owned));
        }
        Err(DeliveryError::Rejected(format!(
            "the bot token belongs to the workspace {found}, but `workspace` is {}",
            self.workspace
        )))
    }

    /// Requests the temporary URL of a Socket Mode connection.
    pub async fn request_socket_url(&self) -> Result<String, DeliveryError> {
        let reply =
            self.call_with_token(&self.app_token_file, "apps.connections.open", &json!({})).await?;
        Ok(reply["url"].as_str().unwrap_or_default().to_owned())
    }

    async fn call_with_token(
        &self,
        file: &Path,
        method: &str,
        body: &Json,
    ) -> Result<Json, DeliveryError> {
        let token = read_secret(file, SecretFormat::Tokens).await?;
        let url =
            Url::parse(&format!("{}/{method}", self.url)).map_err(|error| error.to_string())?;
        let client =
            http::external_service_client(&url, REQUEST_TIMEOUT).await.map_err(|it| it.detail)?;
        let request = client.request(Method::POST, url).bearer_auth(&token);
        let request = request.header("content-type", "application/json; charset=utf-8").json(body);
        let reply = http::fetch_reply(request, REPLY_BYTES_MAX).await.map_err(|it| it.detail)?;
        check_delivery_reply(&reply, &token)?;
        let reply: Json = serde_json::from_slice(&reply.body)
            .map_err(|_| format!("the reply to {method} is not JSON"))?;
        if reply["ok"] == true {
            return Ok(reply);
        }
        let code = reply["error"].as_str().unwrap_or("an unknown error");
        let advice = match code {
            "invalid_auth"
            | "not_authed"
            | "token_revoked"
            | "token_expired"
            | "account_inactive"
            | "not_allowed_token_type"
            | "missing_scope" => format!("; put a valid token into {}", file.display()),
            "not_in_channel" | "channel_not_found" => {
                "; check `channel`, and invite the app to it".to_owned()
            }
            "is_archived" | "is_inactive" => {
                "; unarchive the channel, or change `channel`".to_owned()
            }
            _ => String::new(),
        };
        let message = format!("Slack refused {method} with `{code}`{advice}");
        Err(if TRANSIENT_ERRORS.contains(&code) {
            DeliveryError::Failed(message)
        } else {
            DeliveryError::Rejected(message)
        })
    }
}
