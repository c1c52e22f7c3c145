//! A real Prometheus that scrapes and evaluates every second by default.

use std::{fs, path::PathBuf, process::Command};

use serde_json::{Value, json};

use crate::harness::{
    Certs, GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabTools, TestDir, daemon::Daemon,
    eventually, free_port, tools::repo_path, traffic::http,
};

/// A builder for `LabPrometheus`.
#[derive(Debug)]
pub(crate) struct PrometheusBuilder {
    program: PathBuf,
    scrapes: Vec<Value>,
    rules: Option<String>,
    alertmanagers: Vec<String>,
    remote_reads: Vec<Value>,
    web_config: Option<PathBuf>,
    history: Option<String>,
    flags: Vec<String>,
    interval: &'static str,
    /// How often alerts are sent again while they fire.
    resend_delay: &'static str,
}

impl PrometheusBuilder {
    /// Scrapes the metrics listeners of a cluster as job `etcd`, labelled with the cluster's name.
    pub(crate) fn scrape_etcd(self, etcd: &LabEtcd, cluster: &str) -> Self {
        let urls: Vec<String> =
            etcd.members().iter().map(|member| member.metrics.clone()).collect();
        self.scrape("etcd", &urls, Some(cluster))
    }

    /// Scrapes `http://` URLs as a job.
    pub(crate) fn scrape(mut self, job: &str, urls: &[String], cluster: Option<&str>) -> Self {
        let targets: Vec<&str> = urls.iter().map(|url| host_of(url)).collect();
        let labels = cluster.map_or(json!({}), |cluster| json!({"cluster": cluster}));
        self.scrapes.push(json!({
            "job_name": job, "static_configs": [{"targets": targets, "labels": labels}],
        }));
        self
    }

    /// Adds a raw scrape configuration.
    pub(crate) fn with_scrape_job(mut self, job: Value) -> Self {
        self.scrapes.push(job);
        self
    }

    /// Loads the shipped alert rules, with every `for` set to `wait`.
    pub(crate) fn shipped_rules(mut self, wait: &str) -> Self {
        let text = shipped_rules_text();
        let lines = text.lines().map(|line| match line.split_once("for: ") {
            Some((indent, _)) if indent.trim().is_empty() => format!("{indent}for: {wait}\n"),
            _ => format!("{line}\n"),
        });
        self.rules = Some(lines.collect());
        self
    }

    /// Loads the shipped alert rules as they are.
    pub(crate) fn unchanged_shipped_rules(mut self) -> Self {
        self.rules = Some(shipped_rules_text());
        self
    }

    /// Loads this rule file.
    pub(crate) fn with_rules(mut self, rules: &Value) -> Self {
        self.rules = Some(rules.to_string());
        self
    }

    /// Scrapes, evaluates and resends at the intervals of kube-prometheus-stack.
    pub(crate) fn with_stock_intervals(mut self) -> Self {
        (self.interval, self.resend_delay) = ("30s", "1m");
        self
    }

    /// Sends alerts to this Alertmanager.
    pub(crate) fn alert_to(mut self, alertmanager: &LabAlertmanager) -> Self {
        self.alertmanagers.push(alertmanager.url());
        self
    }

    /// Sends alerts to another server that implements the Alertmanager API.
    pub(crate) fn alert_to_url(mut self, url: &str) -> Self {
        self.alertmanagers.push(url.to_owned());
        self
    }

    /// Also reads series from this URL.
    pub(crate) fn remote_read(mut self, url: &str) -> Self {
        self.remote_reads.push(json!({"url": url, "read_recent": true}));
        self
    }

    /// Runs Prometheus 2.53, which `install.sh --hosts` unpacks.
    pub(crate) fn version_2_53(mut self) -> Self {
        self.program = LabTools::path("PROMETHEUS_2_53");
        self
    }

    /// Requires mutual TLS.
    pub(crate) fn tls(mut self, certs: &Certs) -> Self {
        self.web_config = Some(certs.write_web_config());
        self
    }

    /// Backfills these sample lines, in `OpenMetrics` format.
    pub(crate) fn history(mut self, samples: String) -> Self {
        self.history = Some(samples + "# EOF\n");
        self.flag("--storage.tsdb.retention.time=100y")
    }

    /// Adds a command-line flag.
    pub(crate) fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }

    /// Starts Prometheus and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(self) -> LabPrometheus {
        let dir = TestDir::new("prometheus");
        if let Some(samples) = &self.history {
            backfill(&dir, samples);
        }
        let rules = self.rules.map(|rules| {
            fs::write(dir.join("rules.yml"), rules).unwrap();
            "rules.yml"
        });
        let targets: Vec<&str> = self.alertmanagers.iter().map(|url| host_of(url)).collect();
        let config = json!({
            "global": {"scrape_interval": self.interval, "evaluation_interval": self.interval},
            "rule_files": rules.into_iter().collect::<Vec<_>>(),
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": targets}]}]},
            "scrape_configs": self.scrapes,
            "remote_read": self.remote_reads,
        });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let mut argv = vec![
            self.program.display().to_string(),
            "--config.file=prometheus.yml".to_owned(),
            "--storage.tsdb.path=data".to_owned(),
            format!("--rules.alert.resend-delay={}", self.resend_delay),
            format!("--web.listen-address={address}"),
        ];
        argv.extend(
            self.web_config.iter().map(|file| format!("--web.config.file={}", file.display())),
        );
        argv.extend(self.flags);
        let scheme = if self.web_config.is_some() { "https" } else { "http" };
        let daemon = Daemon::new(argv, dir.path(), &dir.join("log"));
        let mut prometheus =
            LabPrometheus { daemon, url: format!("{scheme}://{address}"), _dir: dir };
        prometheus.start_again();
        prometheus
    }
}

/// A running Prometheus, which is killed on drop.
#[derive(Debug)]
pub(crate) struct LabPrometheus {
    daemon: Daemon,
    url: String,
    _dir: TestDir,
}

impl LabPrometheus {
    /// Returns a builder with no targets or rules.
    pub(crate) fn builder() -> PrometheusBuilder {
        PrometheusBuilder {
            program: LabTools::find().prometheus.clone(),
            scrapes: Vec::new(),
            rules: None,
            alertmanagers: Vec::new(),
            remote_reads: Vec::new(),
            web_config: None,
            history: None,
            flags: Vec::new(),
            interval: "1s",
            resend_delay: "5s",
        }
    }

    /// Base URL.
    pub(crate) fn url(&self) -> String {
        self.url.clone()
    }

    /// Stops Prometheus with SIGTERM.
    pub(crate) fn stop(&mut self) {
        self.daemon.sigterm();
    }

    /// Starts Prometheus again with the same data and port.
    #[track_caller]
    pub(crate) fn start_again(&mut self) {
        self.daemon.start();
        let ready = format!("{}/-/ready", self.url);
        eventually(GENEROUS_TIMEOUT, "Prometheus is ready", || http::is_ready(&ready));
    }

    /// The names of the alerts that fire now, sorted, once per series.
    pub(crate) fn firing_alert_names(&self) -> Vec<String> {
        let answer = http::get(&format!("{}/api/v1/alerts", self.url)).json();
        let alerts = answer["data"]["alerts"].as_array().unwrap();
        let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
        let mut names: Vec<String> =
            firing.map(|alert| alert["labels"]["alertname"].as_str().unwrap().to_owned()).collect();
        names.sort_unstable();
        names
    }

    /// The value of an expression that yields at most one series now.
    #[track_caller]
    pub(crate) fn query(&self, expr: &str) -> Option<f64> {
        let url = format!("{}/api/v1/query", self.url);
        let request = http::request(reqwest::Method::GET, &url).query(&[("query", expr)]);
        let answer = http::send(request).json();
        let value = answer["data"]["result"][0]["value"][1].as_str()?;
        Some(value.parse().unwrap())
    }
}

/// Writes blocks of 54 hours, as Prometheus compacts them with a retention of a month.
fn backfill(dir: &TestDir, samples: &str) {
    fs::write(dir.join("history.txt"), samples).unwrap();
    let output = Command::new(&LabTools::find().promtool)
        .args(["tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=54h"])
        .args(["history.txt", "data"])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn shipped_rules_text() -> String {
    let read = |name| fs::read_to_string(repo_path("rules/alerts").join(name)).unwrap();
    read("etcd.yaml") + &read("kubernetes.yaml").replace("groups:\n", "")
}

fn host_of(url: &str) -> &str {
    url.trim_start_matches("http://").trim_end_matches('/')
}
