//! The ways by which people are called: the cluster's Alertmanager, a chat's webhook, `PagerDuty`.
//!
//! It sends one notification once, and keeps nothing. A chat's URL is a secret, so no error repeats one.

use std::{path::PathBuf, time::Duration};

use reqwest::{Method, Url};
use serde_json::{Value as Json, json};

use super::http::{self, Trust, secret};
use crate::domain::{
    base::{id::ClusterName, time::Time},
    inventory::Endpoint,
};

/// For one request.
const LIMIT: Duration = Duration::from_secs(10);
/// How long an Alertmanager keeps one that is not sent again: four repeats, as with Prometheus.
const LASTS: Duration = Duration::from_mins(4);
/// `PagerDuty` refuses a longer summary.
const SUMMARY_BYTES_MAX: usize = 1024;

/// Where the Debian package installs the runbooks. The shipped alert rules link there too.
pub(crate) const DEFAULT_RUNBOOK_URL: &str = "file:///usr/share/doc/quorate/docs/runbooks.md";

/// The kind of what a playbook says: it happens, and is never over.
pub const NOTE: &str = "note";

/// Each kind of notification, and what it is sent for.
pub const KINDS: [(&str, &str); 10] = [
    ("ask", "A run waits for a yes or a no."),
    ("park", "A run can neither go on nor back until a person has looked."),
    ("loss", "Writes may be missing, and nobody has acknowledged that."),
    ("escalate", "quorate has given an incident up."),
    ("down", "No quorum for five minutes; for 30 beside a rebuild that goes well."),
    ("split", "Members of two clusters have a leader each, and clients may write to both."),
    ("capability", "Something is missing that a repair needs: `quorate doctor` says what."),
    ("blind", "quorate reaches no control target, and judges nothing."),
    ("deaf", "No heartbeat of a cluster has come for 15 minutes: its alerts may not get here."),
    (NOTE, "A playbook says something by `notify`."),
];

/// Something that a person has to see to, for as long as it stands.
#[derive(Clone, Debug)]
pub struct Notification {
    /// The same for as long as it is the same thing, also after a restart.
    pub key: String,
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// Whether it cannot wait for the morning.
    pub is_critical: bool,
    /// Which cluster it is about.
    pub cluster: ClusterName,
    /// That cluster's Alertmanager.
    pub alertmanager: Option<Endpoint>,
    /// What is the matter.
    pub text: String,
    /// What to type.
    pub command: String,
}

/// Where notifications go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Channel {
    /// As alerts, to the Alertmanager of their cluster.
    Alertmanager,
    /// As Slack takes them, to the URL in this file.
    Webhook(PathBuf),
    /// As events of its API v2.
    PagerDuty {
        /// Where events are posted.
        url: String,
        /// The file that holds the routing key.
        key_file: PathBuf,
    },
}

impl Channel {
    /// Its key in the configuration.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Alertmanager => "alertmanager",
            Self::Webhook(_) => "webhook",
            Self::PagerDuty { .. } => "pagerduty",
        }
    }

    /// How often what still stands has to be sent again.
    pub fn repeats(&self) -> Option<Duration> {
        (*self == Self::Alertmanager).then_some(LASTS / 4)
    }

    /// Tells that it stands, or that it is over.
    pub async fn send(&self, told: &Notification, stands: bool, now: Time) -> Result<(), String> {
        self.deliver(told, stands, now, DEFAULT_RUNBOOK_URL).await
    }

    /// Like [`Self::send`], with a link to the given runbook page.
    pub(crate) async fn deliver(
        &self,
        told: &Notification,
        stands: bool,
        now: Time,
        runbook_url: &str,
    ) -> Result<(), String> {
        let (url, endpoint, body) = match self {
            Self::Alertmanager => {
                let Some(at) = &told.alertmanager else {
                    return if stands { Err(told.has_nowhere_to_go()) } else { Ok(()) };
                };
                (
                    format!("{}/api/v2/alerts", at.url),
                    Some(at),
                    told.alert(stands, now, runbook_url),
                )
            }
            Self::Webhook(_) | Self::PagerDuty { .. } if told.kind == NOTE && !stands => {
                return Ok(());
            }
            Self::Webhook(file) => (secret(file).await?, None, told.message(stands)),
            Self::PagerDuty { url, key_file } => {
                (url.clone(), None, told.event(&secret(key_file).await?, stands))
            }
        };
        let trust = Trust::of([&url]);
        let url = Url::parse(&url).map_err(|error| format!("that is not a URL: {error}"))?;
        let client = match self {
            Self::Alertmanager => http::client(trust, LIMIT).await, // as it is asked
            Self::Webhook(_) | Self::PagerDuty { .. } => http::outward(&url, LIMIT).await,
        };
        let mut request = client.map_err(|it| it.detail)?.request(Method::POST, url).json(&body);
        if let Some(endpoint) = endpoint {
            request = http::admitted(request, endpoint).await?;
        }
        match http::answered(request, 0).await.map_err(|it| it.detail)? {
            (200..300, _) => Ok(()),
            (status, _) => Err(format!("it answers {status}")),
        }
    }
}

impl Notification {
    fn severity(&self) -> &'static str {
        if self.is_critical { "critical" } else { "warning" }
    }

    /// With all that it says: the log is the only place where that stands then.
    fn has_nowhere_to_go(&self) -> String {
        let Self { cluster, text, command, .. } = self;
        format!(
            "cluster {cluster} names no `alertmanager`: add one to its entry. Not told: {text} `{command}`"
        )
    }

    fn alert(&self, stands: bool, now: Time, runbook_url: &str) -> Json {
        let labels = json!({
            "alertname": "QuorateNotice", "cluster": self.cluster, "kind": self.kind, "id": self.key,
            "severity": self.severity(),
        });
        let link = format!("{runbook_url}#quoratenotice");
        let annotations =
            json!({"summary": self.text, "description": self.command, "runbook_url": link});
        // Alertmanager keeps the earliest start of an alert that it has
        json!([{"labels": labels, "annotations": annotations, "startsAt": now, "endsAt": if stands { now.after(LASTS) } else { now }}])
    }

    fn message(&self, stands: bool) -> Json {
        let Self { cluster, kind, text, command, .. } = self;
        let text = if stands {
            format!("[{kind}] {cluster}: {text}\n`{command}`")
        } else {
            format!("[{kind}, over] {cluster}: {text}")
        };
        // what a host has said calls nobody, and links nowhere
        json!({"text": text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")})
    }

    fn event(&self, routing_key: &str, stands: bool) -> Json {
        let mut summary = format!("{}: {}", self.cluster, self.text);
        summary.truncate(summary.floor_char_boundary(SUMMARY_BYTES_MAX));
        let payload = json!({
            "summary": summary, "source": self.cluster, "severity": self.severity(), "class": self.kind,
            "custom_details": {"command": self.command, "text": self.text},
        });
        let action = if stands { "trigger" } else { "resolve" };
        json!({"routing_key": routing_key, "dedup_key": self.key, "event_action": action, "payload": payload})
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::*;
    use crate::domain::inventory::Credentials;

    #[tokio::test]
    async fn what_has_no_alertmanager_to_go_to_is_not_taken_for_told() {
        let told = Notification {
            key: "k".into(),
            kind: "ask",
            is_critical: true,
            cluster: "c1".into(),
            alertmanager: None,
            text: "it asks".into(),
            command: "quorate approve".into(),
        };
        let why = Channel::Alertmanager.send(&told, true, Time(0)).await.unwrap_err();
        assert!(why.contains("c1 names no `alertmanager`") && why.contains("it asks"), "{why}");
        assert_eq!(Channel::Alertmanager.send(&told, false, Time(0)).await, Ok(()));
    }

    #[tokio::test]
    async fn an_alertmanager_with_tenants_is_told_whose_it_is_and_who_calls() {
        drop(rustls::crypto::ring::default_provider().install_default());
        let password = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&password, "the old one\n#open sesame\n").unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let alertmanager = Some(Endpoint {
            url: format!("http://{}/alertmanager", listener.local_addr().unwrap()),
            auth: Some(Credentials::Basic("ann".into(), password.path().into())),
            tenant_id: Some("team-a".into()),
        });
        let (key, text, command) = ("k".into(), String::new(), String::new());
        let (kind, is_critical, cluster) = ("ask", true, "c1".into());
        let told = Notification { key, kind, is_critical, cluster, alertmanager, text, command };
        let listening = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            let mut head = Vec::new();
            while let Some(line) = lines.next_line().await.unwrap().filter(|it| !it.is_empty()) {
                head.push(line);
            }
            head
        };
        let (_, head) = tokio::join!(Channel::Alertmanager.send(&told, true, Time(0)), listening);
        for line in [
            "POST /alertmanager/api/v2/alerts HTTP/1.1",
            "x-scope-orgid: team-a",
            "authorization: Basic YW5uOiNvcGVuIHNlc2FtZQ==",
        ] {
            assert!(head.iter().any(|it| it == line), "no {line} in {head:?}");
        }
    }

    /// It starts itself once more, with the variables: no process may change its own.
    #[tokio::test]
    async fn a_pager_is_called_by_the_proxy_of_the_environment_and_no_question_is_put_by_it() {
        const INSIDE: &str = "QUORATE_TEST_BEHIND_PROXY";
        if std::env::var_os(INSIDE).is_some() {
            return call_and_ask().await;
        }
        let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut again = tokio::process::Command::new(std::env::current_exe().unwrap());
        again.arg("a_pager_is_called_by_the_proxy").env_clear().env(INSIDE, "1");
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
        drop(rustls::crypto::ring::default_provider().install_default());
        let key = tempfile::NamedTempFile::new().unwrap();
        let told = Notification {
            key: "k".into(),
            kind: "ask",
            is_critical: true,
            cluster: "c1".into(),
            alertmanager: Some(Endpoint::open("https://127.0.0.4:1")),
            text: String::new(),
            command: String::new(),
        };
        let pager = |url: &str| Channel::PagerDuty { url: url.into(), key_file: key.path().into() };
        for channel in
            [pager("https://127.0.0.2:1"), pager("https://127.0.0.3:1"), Channel::Alertmanager]
        {
            channel.send(&told, true, Time(0)).await.unwrap_err();
        }
        let client = http::client(Trust::System, LIMIT).await.unwrap();
        http::get(&client, "https://127.0.0.5:1", &[]).await.unwrap_err();
    }

    /// It is told for ten minutes, and nobody has seen to it by then.
    #[tokio::test]
    async fn a_playbook_s_word_does_not_resolve_its_own_page() {
        let (key, text, command) = ("k".into(), String::new(), String::new());
        let note = Notification {
            key,
            kind: NOTE,
            is_critical: true,
            cluster: "c1".into(),
            alertmanager: None,
            text,
            command,
        };
        let pager = Channel::PagerDuty { url: String::new(), key_file: "/nowhere".into() };
        assert!(pager.send(&note, true, Time(0)).await.is_err(), "whatever is sent fails here");
        assert_eq!(pager.send(&note, false, Time(0)).await, Ok(()));
    }
}
