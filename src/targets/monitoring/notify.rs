//! Sends notifications to Alertmanager, a chat webhook or `PagerDuty`.
//!
//! Each call makes one attempt and keeps no state. A chat URL is a secret, so errors never include it.

mod destinations;
mod kind;

use std::{io, path::PathBuf, time::Duration};

use futures::future::join_all;
use reqwest::{Method, Url};
use serde_json::{Value as Json, json};
use tokio::time::timeout;

pub use self::{
    destinations::Destinations,
    kind::{KINDS, NotificationKind, Severity},
};
use crate::net::{
    dns,
    http::{self, HttpReply},
    tls_files::{CredentialError, read_secret},
};
use quorate_domain::{
    base::{id::ClusterName, secret::SecretFormat, time::Time},
    inventory::Endpoint,
};

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long Alertmanager keeps a notification that is not resent: four repeat intervals, as with Prometheus.
const ALERT_LIFETIME: Duration = Duration::from_mins(4);
/// `PagerDuty` refuses a longer summary.
const SUMMARY_BYTES_MAX: usize = 1024;

/// How much of an error response is logged.
const REPLY_BYTES_MAX: usize = 300;

/// Where the Debian package installs the runbooks. The shipped alert rules link there too.
pub const DEFAULT_RUNBOOK_URL: &str = "file:///usr/share/doc/quorate/docs/runbooks.md";

/// The most updates of one notification that Alertmanager holds at once.
const UPDATE_ALERTS_MAX: u32 = 20;

/// A notification, as a channel gets it.
#[derive(Clone, Copy, Debug)]
pub struct Outgoing<'a> {
    /// The deduplication key.
    pub key: &'a str,
    /// What it reports.
    pub kind: NotificationKind,
    /// How urgent it is.
    pub severity: Severity,
    /// False for its resolution.
    pub is_active: bool,
    /// The affected cluster.
    pub cluster: &'a ClusterName,
    /// That cluster's Alertmanager.
    pub alertmanager: Option<&'a Endpoint>,
    /// The message.
    pub text: &'a str,
    /// The command for the operator to run.
    pub command: &'a str,
    /// The outage that it belongs to.
    pub outage: &'a str,
    /// How many batches of new requests or failures have followed its first message.
    pub updates: u32,
    /// The URL of the runbooks.
    pub runbooks: &'a str,
    /// The URL of its page in the web UI.
    pub page: Option<&'a str>,
}

/// Where notifications go.
#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Channel {
    /// The cluster's Alertmanager, as alerts.
    Alertmanager,
    /// A Slack-compatible webhook, whose URL is in this file.
    Webhook(PathBuf),
    /// `PagerDuty`, through its Events API v2.
    #[strum(serialize = "pagerduty")]
    PagerDuty {
        /// Where events are posted.
        url: String,
        /// The file that holds the routing key.
        key_file: PathBuf,
    },
}

impl Channel {
    /// The channel's key in the configuration.
    pub fn label(&self) -> &'static str {
        self.into()
    }

    /// How often an active notification must be resent, if the channel needs that.
    pub fn repeat_interval(&self) -> Option<Duration> {
        (*self == Self::Alertmanager).then_some(ALERT_LIFETIME / 4)
    }

    /// The shortest time between two requests. `None` for Alertmanager, which is configured per cluster and is not
    /// rate-limited.
    pub fn min_request_interval(&self) -> Option<Duration> {
        match self {
            Self::Alertmanager => None,
            // Slack accepts one message a second, and PagerDuty 120 events a minute.
            Self::Webhook(_) => Some(Duration::from_secs(1)),
            Self::PagerDuty { .. } => Some(Duration::from_millis(500)),
        }
    }

    /// Sends a notification, or its resolution.
    pub async fn deliver(&self, outgoing: &Outgoing<'_>, now: Time) -> Result<(), DeliveryError> {
        let Outgoing { kind, is_active, page, .. } = *outgoing;
        // A change event appears on the service without paging anyone.
        let is_change_event = outgoing.severity == Severity::Info;
        match self {
            Self::Alertmanager => match outgoing.alertmanager {
                Some(at) => post_alert(at, &outgoing.alertmanager_alerts(now)).await,
                None if is_active => Err(outgoing.no_alertmanager_error().into()),
                None => Ok(()),
            },
            Self::Webhook(_) | Self::PagerDuty { .. } if kind.is_event() && !is_active => Ok(()),
            Self::PagerDuty { .. } if is_change_event && !is_active => Ok(()),
            Self::Webhook(file) => {
                let url = read_secret(file, SecretFormat::Tokens).await?;
                let path = Url::parse(&url).map_or_default(|url| url.path().to_owned());
                post_to_external_service(&url, &outgoing.webhook_message(), &path).await
            }
            Self::PagerDuty { url, key_file } => {
                let key = read_secret(key_file, SecretFormat::Tokens).await?;
                let (url, event) = if is_change_event {
                    let url = url.replace("/v2/enqueue", "/v2/change/enqueue");
                    (url, outgoing.pagerduty_change_event(&key))
                } else {
                    (url.clone(), outgoing.pagerduty_event(&key))
                };
                post_to_external_service(&url, &with_link(event, page), &key).await
            }
        }
    }
}

/// Why a channel did not accept a notification.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeliveryError {
    /// There was no response, or a server error.
    #[error("{0}")]
    Failed(String),
    /// The channel asked for a pause.
    #[error("{0}")]
    Throttled(String, Option<Duration>),
    /// The channel refused the request, and would refuse it again.
    #[error("{0}")]
    Rejected(String),
}

impl From<CredentialError> for DeliveryError {
    fn from(error: CredentialError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<String> for DeliveryError {
    fn from(message: String) -> Self {
        Self::Failed(message)
    }
}

/// Posts to every instance of an HA set, and succeeds if one accepts. The next repeat reaches the others. Instances do
/// not share their alerts, so each address of a name gets its own request.
async fn post_alert(endpoint: &Endpoint, body: &Json) -> Result<(), DeliveryError> {
    let client = http::client_for(endpoint, REQUEST_TIMEOUT).await.map_err(|it| it.detail)?;
    let each = endpoint.urls().map(async |url| {
        let url = parse_url(&format!("{url}/api/v2/alerts"))?;
        let post = || async {
            let request = client.request(Method::POST, url.clone()).json(body);
            let request = http::with_credentials(request, endpoint).await?;
            let reply = http::fetch_reply(request, REPLY_BYTES_MAX).await;
            check_delivery_reply(&reply.map_err(|it| it.detail)?, "")
        };
        let host = url.host_str().unwrap_or_default();
        let posted = timeout(2 * REQUEST_TIMEOUT, dns::at_each_address(host, post)).await;
        let posted = posted.map_err(io::Error::from).flatten();
        any_accepted(posted.map_err(|error| format!("cannot resolve {host}: {error}"))?)
    });
    any_accepted(join_all(each).await)
}

fn any_accepted(results: Vec<Result<(), DeliveryError>>) -> Result<(), DeliveryError> {
    results.into_iter().reduce(Result::or).unwrap_or(Ok(()))
}

async fn post_to_external_service(
    url: &str,
    body: &Json,
    secret: &str,
) -> Result<(), DeliveryError> {
    let url = parse_url(url)?;
    let client =
        http::external_service_client(&url, REQUEST_TIMEOUT).await.map_err(|it| it.detail)?;
    let request = client.request(Method::POST, url).json(body);
    let reply = http::fetch_reply(request, REPLY_BYTES_MAX + secret.len()).await;
    check_delivery_reply(&reply.map_err(|it| it.detail)?, secret)
}

/// Adds a link to a `PagerDuty` event.
fn with_link(mut event: Json, page: Option<&str>) -> Json {
    if let Some(page) = page {
        event["links"] = json!([{"href": page, "text": "Open in quorate"}]);
    }
    event
}

/// Escapes text, so that output from a host cannot mention users or create links.
pub fn escape_for_slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

fn parse_url(url: &str) -> Result<Url, String> {
    Url::parse(url).map_err(|error| format!("invalid URL: {error}"))
}

/// Classifies a response. An error quotes its body, without `secret`.
pub(super) fn check_delivery_reply(reply: &HttpReply, secret: &str) -> Result<(), DeliveryError> {
    let mut body = String::from_utf8_lossy(&reply.body).replace(char::is_control, " ");
    if secret.len() > 1 {
        body = body.replace(secret, "[redacted]");
    }
    body.truncate(body.floor_char_boundary(REPLY_BYTES_MAX));
    let message = format!("the receiver responded with {} {}", reply.status, body.trim())
        .trim_end()
        .to_owned();
    match (reply.status, reply.retry_after) {
        (200..300, _) => Ok(()),
        (429, after) | (_, after @ Some(_)) => Err(DeliveryError::Throttled(message, after)),
        (408 | 500.., None) => Err(DeliveryError::Failed(message)),
        (_, None) => Err(DeliveryError::Rejected(message)),
    }
}

impl Outgoing<'_> {
    /// The error for a cluster without an Alertmanager. It includes the whole notification, because only the log will
    /// have it.
    fn no_alertmanager_error(&self) -> String {
        let Self { cluster, text, command, .. } = self;
        format!(
            "cluster {cluster} has no `alertmanager`; add one to its entry. Undelivered notification: {text} `{command}`"
        )
    }

    /// One alert, and one more for each update. Alertmanager notifies again only if a group gains an alert.
    fn alertmanager_alerts(&self, now: Time) -> Json {
        let labels = json!({
            "alertname": "QuorateNotice", "cluster": self.cluster, "kind": self.kind, "id": self.key,
            "severity": self.severity,
            // Common inhibit rules compare these labels. Unique values keep one notification from muting another.
            "namespace": self.key, "instance": self.key, "service": self.key,
        });
        let link = format!("{}#quoratenotice", self.runbooks);
        let annotations =
            json!({"summary": self.text, "description": self.command, "runbook_url": link});
        // Resending with a later `startsAt` is harmless, because Alertmanager keeps the earliest one.
        let mut first = json!({"labels": labels, "annotations": annotations, "startsAt": now, "endsAt": if self.is_active { now.after(ALERT_LIFETIME) } else { now }});
        if !self.outage.is_empty() {
            first["labels"]["outage"] = self.outage.into();
        }
        if let Some(page) = self.page {
            first["generatorURL"] = page.into();
            first["annotations"]["url"] = page.into();
        }
        let updates =
            (self.updates.saturating_sub(UPDATE_ALERTS_MAX)..self.updates).map(|before| {
                let mut alert = first.clone();
                alert["labels"]["update"] = (before + 1).to_string().into();
                alert
            });
        [first.clone()].into_iter().chain(updates).collect()
    }

    fn webhook_message(&self) -> Json {
        let Self { text, command, page, .. } = *self;
        let text = if self.is_active { format!("{text}\n`{command}`") } else { text.to_owned() };
        let text = page.map(|page| format!("{text}\n{page}")).unwrap_or(text);
        json!({"text": escape_for_slack(&text)})
    }

    fn summary(&self) -> String {
        let mut summary = self.text.to_owned();
        summary.truncate(summary.floor_char_boundary(SUMMARY_BYTES_MAX));
        summary
    }

    fn pagerduty_change_event(&self, routing_key: &str) -> Json {
        let details = json!({"command": self.command});
        let payload =
            json!({"summary": self.summary(), "source": self.cluster, "custom_details": details});
        json!({"routing_key": routing_key, "payload": payload})
    }

    fn pagerduty_event(&self, routing_key: &str) -> Json {
        let payload = json!({
            "summary": self.summary(), "source": self.cluster, "severity": self.severity, "class": self.kind,
            "custom_details": {"command": self.command, "text": self.text, "outage": self.outage},
        });
        let action = if self.is_active { "trigger" } else { "resolve" };
        json!({"routing_key": routing_key, "dedup_key": self.key, "event_action": action, "payload": payload})
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::*;
    use crate::net::http::TrustedCas;
    use quorate_domain::inventory::Credentials;

    fn sample(cluster: &ClusterName) -> Outgoing<'_> {
        Outgoing {
            key: "k",
            kind: NotificationKind::Ask,
            severity: Severity::Critical,
            is_active: true,
            cluster,
            alertmanager: None,
            text: "it asks",
            command: "quorate approve",
            outage: "",
            updates: 0,
            runbooks: DEFAULT_RUNBOOK_URL,
            page: None,
        }
    }

    async fn send(
        channel: &Channel,
        outgoing: &Outgoing<'_>,
        is_active: bool,
    ) -> Result<(), String> {
        let sent = channel.deliver(&Outgoing { is_active, ..*outgoing }, Time(0)).await;
        sent.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn missing_alertmanager_fails_delivery() {
        let cluster = "c1".into();
        let outgoing = sample(&cluster);
        let why = send(&Channel::Alertmanager, &outgoing, true).await.unwrap_err();
        assert!(why.contains("c1 has no `alertmanager`") && why.contains("it asks"), "{why}");
        assert_eq!(send(&Channel::Alertmanager, &outgoing, false).await, Ok(()));
    }

    #[tokio::test]
    async fn sends_tenant_and_credentials() {
        crate::net::crypto::install_provider();
        let password = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&password, "the old one\n#open sesame\n").unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let alertmanager = Some(Endpoint {
            auth: Some(Credentials::Basic("ann".into(), password.path().into())),
            tenant_id: Some("team-a".into()),
            ..Endpoint::unauthenticated(format!(
                "http://{}/alertmanager",
                listener.local_addr().unwrap()
            ))
        });
        let cluster = "c1".into();
        let outgoing = Outgoing { alertmanager: alertmanager.as_ref(), ..sample(&cluster) };
        let listening = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            let mut head = Vec::new();
            while let Some(line) = lines.next_line().await.unwrap().filter(|it| !it.is_empty()) {
                head.push(line);
            }
            head
        };
        let (_, head) = tokio::join!(send(&Channel::Alertmanager, &outgoing, true), listening);
        for line in [
            "POST /alertmanager/api/v2/alerts HTTP/1.1",
            "x-scope-orgid: team-a",
            "authorization: Basic YW5uOiNvcGVuIHNlc2FtZQ==",
        ] {
            assert!(head.iter().any(|it| it == line), "no {line} in {head:?}");
        }
    }

    /// The test runs itself again with the proxy variables, because a process must not change its own environment. The
    /// child selects the test by name.
    #[tokio::test]
    async fn only_pager_uses_environment_proxy() {
        const CHILD_PROCESS_ENV: &str = "QUORATE_TEST_BEHIND_PROXY";
        if std::env::var_os(CHILD_PROCESS_ENV).is_some() {
            return call_and_ask().await;
        }
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
        again.arg("only_pager_uses_environment_proxy").env_clear().env(CHILD_PROCESS_ENV, "1");
        again.env("HTTPS_PROXY", format!("http://{}", proxy.local_addr().unwrap()));
        let mut ended = std::pin::pin!(again.env("NO_PROXY", "127.0.0.3").output());
        let mut asked = Vec::new();
        let ended = loop {
            tokio::select! {
                ended = &mut ended => break ended.unwrap(),
                Ok((stream, _)) = proxy.accept() => {
                    asked.extend(BufReader::new(stream).lines().next_line().await.unwrap());
                }
            }
        };
        assert!(ended.status.success(), "{ended:?}");
        assert_eq!(asked, ["CONNECT 127.0.0.2:1 HTTP/1.1"]);
    }

    async fn call_and_ask() {
        crate::net::crypto::install_provider();
        let key = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&key, "routing-key").unwrap();
        let (cluster, endpoint) = ("c1".into(), Endpoint::unauthenticated("https://127.0.0.4:1"));
        let outgoing = Outgoing { alertmanager: Some(&endpoint), ..sample(&cluster) };
        let pager = |url: &str| Channel::PagerDuty { url: url.into(), key_file: key.path().into() };
        for channel in
            [pager("https://127.0.0.2:1"), pager("https://127.0.0.3:1"), Channel::Alertmanager]
        {
            send(&channel, &outgoing, true).await.unwrap_err();
        }
        let client = http::client(TrustedCas::System, REQUEST_TIMEOUT).await.unwrap();
        http::get(&client, "https://127.0.0.5:1", &[]).await.unwrap_err();
    }

    /// A message from a playbook's `notify` step (a note) expires after ten minutes, when its page may not have been
    /// handled yet. Its expiry must therefore send no resolve event to `PagerDuty`.
    #[tokio::test]
    async fn note_never_resolves_its_page() {
        let cluster = "c1".into();
        let note = Outgoing { kind: NotificationKind::Note, ..sample(&cluster) };
        let pager = Channel::PagerDuty { url: String::new(), key_file: "/nowhere".into() };
        assert!(send(&pager, &note, true).await.is_err(), "whatever is sent fails here");
        assert_eq!(send(&pager, &note, false).await, Ok(()));
    }
}
