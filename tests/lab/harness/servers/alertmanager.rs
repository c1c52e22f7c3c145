//! A real Alertmanager that posts to one webhook without delay.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};

use crate::harness::{
    Certs, GENEROUS_TIMEOUT, LabTools, TestDir, daemon::Daemon, eventually, free_port,
    traffic::http,
};

/// The Alertmanager version to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AlertmanagerVersion {
    /// The version packaged for the system's Debian release.
    Debian,
    /// A version one generation newer than Debian's.
    Newer,
}

/// A builder for `LabAlertmanager`.
#[derive(Debug)]
pub(crate) struct AlertmanagerBuilder {
    generation: AlertmanagerVersion,
    webhook: String,
    bearer: Option<String>,
    group_by: Vec<String>,
    group_interval: String,
    repeat_interval: String,
    inhibit_rules: Vec<Value>,
    web_config: Option<PathBuf>,
    config: Option<Value>,
    address: Option<String>,
}

impl AlertmanagerBuilder {
    /// Listens on this address and port instead of a free one.
    pub(crate) fn listen_on(mut self, address: &str) -> Self {
        self.address = Some(address.to_owned());
        self
    }

    /// Runs this version instead of the system's.
    pub(crate) fn with_version(mut self, generation: AlertmanagerVersion) -> Self {
        self.generation = generation;
        self
    }

    /// Sends `Authorization: Bearer …`.
    pub(crate) fn bearer(mut self, token: &str) -> Self {
        self.bearer = Some(token.to_owned());
        self
    }

    /// Groups by these labels instead of `cluster` and `alertname`.
    pub(crate) fn group_by(mut self, labels: &[&str]) -> Self {
        self.group_by = labels.iter().map(ToString::to_string).collect();
        self
    }

    /// Sets `group_interval` (default 1s) and `repeat_interval` (default 1h).
    pub(crate) fn intervals(mut self, group: &str, repeat: &str) -> Self {
        (self.group_interval, self.repeat_interval) = (group.to_owned(), repeat.to_owned());
        self
    }

    /// Adds an inhibit rule.
    pub(crate) fn inhibit(mut self, rule: Value) -> Self {
        self.inhibit_rules.push(rule);
        self
    }

    /// Uses this configuration instead of the builder's route, inhibit rules and receiver.
    pub(crate) fn with_config(mut self, config: Value) -> Self {
        self.config = Some(config);
        self
    }

    /// Requires mutual TLS.
    pub(crate) fn tls(mut self, certs: &Certs) -> Self {
        self.web_config = Some(certs.write_web_config());
        self
    }

    /// Starts Alertmanager and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(self) -> LabAlertmanager {
        let dir = TestDir::new("alertmanager");
        let http_config = self.bearer.map_or(
            json!({}),
            |token| json!({"authorization": {"type": "Bearer", "credentials": token}}),
        );
        let config = json!({
            "route": {
                "receiver": "quorate", "group_by": self.group_by, "group_wait": "0s",
                "group_interval": self.group_interval, "repeat_interval": self.repeat_interval,
            },
            "inhibit_rules": self.inhibit_rules,
            "receivers": [{
                "name": "quorate",
                "webhook_configs": [{"url": self.webhook, "http_config": http_config}],
            }],
        });
        let config = self.config.unwrap_or(config);
        fs::write(dir.join("alertmanager.yml"), config.to_string()).unwrap();
        let tools = LabTools::find();
        let program = match self.generation {
            AlertmanagerVersion::Debian => &tools.alertmanager,
            AlertmanagerVersion::Newer => &tools.alertmanager_new,
        };
        let address = self.address.unwrap_or_else(|| format!("127.0.0.1:{}", free_port()));
        let mut argv = vec![
            program.display().to_string(),
            "--config.file=alertmanager.yml".to_owned(),
            "--storage.path=data".to_owned(),
            // An empty address disables clustering.
            "--cluster.listen-address=".to_owned(),
            format!("--web.listen-address={address}"),
        ];
        argv.extend(
            self.web_config.iter().map(|file| format!("--web.config.file={}", file.display())),
        );
        let scheme = if self.web_config.is_some() { "https" } else { "http" };
        let daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
        let mut alertmanager =
            LabAlertmanager { daemon, url: format!("{scheme}://{address}"), _dir: dir };
        alertmanager.start_again();
        alertmanager
    }
}

/// A running Alertmanager, which is killed on drop.
#[derive(Debug)]
pub(crate) struct LabAlertmanager {
    daemon: Daemon,
    url: String,
    _dir: TestDir,
}

impl LabAlertmanager {
    /// Returns a builder for an Alertmanager that posts to `webhook`.
    pub(crate) fn builder_posting_to(webhook: &str) -> AlertmanagerBuilder {
        AlertmanagerBuilder {
            generation: AlertmanagerVersion::Debian,
            webhook: webhook.to_owned(),
            bearer: None,
            group_by: vec!["cluster".to_owned(), "alertname".to_owned()],
            group_interval: "1s".to_owned(),
            repeat_interval: "1h".to_owned(),
            inhibit_rules: Vec::new(),
            web_config: None,
            config: None,
            address: None,
        }
    }

    /// Base URL.
    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }

    /// Stops Alertmanager with SIGTERM.
    pub(crate) fn stop(&mut self) {
        self.daemon.sigterm();
    }

    /// Starts Alertmanager again with the same data and port.
    #[track_caller]
    pub(crate) fn start_again(&mut self) {
        self.daemon.start();
        let ready = format!("{}/-/ready", self.url);
        eventually(GENEROUS_TIMEOUT, "Alertmanager is ready", || http::is_ready(&ready));
    }

    /// Posts one firing alert, as Prometheus does.
    #[track_caller]
    pub(crate) fn fire(&self, labels: &Value) {
        self.post_alerts(&json!([{"labels": labels}]));
    }

    /// `POST /api/v2/alerts`.
    #[track_caller]
    pub(crate) fn post_alerts(&self, alerts: &Value) {
        let answer = http::post(&format!("{}/api/v2/alerts", self.url), alerts);
        assert_eq!(answer.code, 200, "{}", answer.text);
    }

    /// `GET /api/v2/alerts`.
    pub(crate) fn alerts(&self) -> Value {
        http::get(&format!("{}/api/v2/alerts", self.url)).json()
    }

    /// Silences alerts that have all of these labels for an hour. Returns the silence's id.
    #[track_caller]
    pub(crate) fn silence(&self, labels: &[(&str, &str)]) -> String {
        let matchers: Vec<Value> = labels
            .iter()
            .map(|(name, value)| {
                json!({"name": name, "value": value, "isRegex": false, "isEqual": true})
            })
            .collect();
        let now = SystemTime::now();
        let at = |time: SystemTime| {
            jiff::Timestamp::try_from(time).expect("a time of this century").to_string()
        };
        let silence = json!({
            "matchers": matchers, "startsAt": at(now), "endsAt": at(now + Duration::from_hours(1)),
            "createdBy": "lab", "comment": "a test",
        });
        let answer = http::post(&format!("{}/api/v2/silences", self.url), &silence);
        assert_eq!(answer.code, 200, "{}", answer.text);
        answer.json()["silenceID"].as_str().unwrap().to_owned()
    }

    /// Expires a silence.
    #[track_caller]
    pub(crate) fn unsilence(&self, id: &str) {
        let url = format!("{}/api/v2/silence/{id}", self.url);
        let answer = http::send(http::request(reqwest::Method::DELETE, &url));
        assert_eq!(answer.code, 200, "{}", answer.text);
    }
}
