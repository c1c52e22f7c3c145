//! `quorate simulate --prometheus` on a real Prometheus with backfilled history.

use std::{fmt::Write as _, fs, ops::Range, process::Command};

use serde_json::{Value, json};

use crate::harness::{LabPrometheus, QUORATE_BINARY, TestDir, repo_path};

/// 2025-01-01T00:00:00Z. Times in the history are minutes since then.
const START: i64 = 1_735_689_600;
/// The length of the history.
pub(crate) const MONTH_MINUTES: i64 = 30 * 24 * 60;
/// Backfilled series have no staleness markers. With the default, an alert would outlast its last sample by 5 minutes.
const LOOKBACK_FLAG: &str = "--query.lookback-delta=59s";

/// The samples of the example `http-call.yaml`: a queue's alert, and its depth in those minutes.
pub(crate) fn backlog_samples(queue: &str, minutes: Range<i64>, depth: i64) -> String {
    let mut text = String::new();
    let alert =
        format!(r#"ALERTS{{alertname="QueueBacklog",alertstate="firing",queue="{queue}"}}"#);
    for minute in minutes {
        let (at, depth) = (START + minute * 60, depth + minute % 7);
        writeln!(text, "{alert} 1 {at}\nqueue_depth{{queue=\"{queue}\"}} {depth} {at}").unwrap();
    }
    text
}

/// Starts a Prometheus with these samples.
pub(crate) fn start_with_history(samples: String, flags: &[&str]) -> LabPrometheus {
    let mut builder = LabPrometheus::builder().history(samples).flag(LOOKBACK_FLAG);
    for flag in flags {
        builder = builder.flag(flag);
    }
    builder.start()
}

/// The command that replays the month with the example `http-call.yaml`, and prints JSON.
pub(crate) fn replay_command(prometheus: &LabPrometheus, dir: &TestDir) -> Command {
    let config = json!({
        "rules": [repo_path("deploy/examples/own-alerts/http-call.yaml")],
        "clusters": [{"name": "prod", "match": "{cluster=\"prod\"}", "prometheus": {"url": prometheus.url()}}],
    });
    fs::write(dir.join("quorate.yaml"), config.to_string()).unwrap();
    let mut command = Command::new(QUORATE_BINARY);
    command.current_dir(dir.path()).args(["simulate", "--prometheus"]).arg(prometheus.url());
    command.args(["--since=30d", "--until=2025-01-31T00:00:00Z", "--output=json"]);
    command
}

/// The month has 43,200 points, and the sample limit refuses both a day of alerts and a batch of queries.
#[test]
#[ignore = "tier: full"]
fn replay_respects_prometheus_limits() {
    let pending = r#"ALERTS{alertname="QueueBacklog",alertstate="pending",queue="fax"}"#;
    let samples = [
        backlog_samples("mail", 110..130, 5000),
        backlog_samples("sms", 115..400, 3),
        format!("{pending} 1 {}\n", START + 60_000),
        backlog_samples("push", 40_000..40_005, 5000),
    ];
    let prometheus = start_with_history(samples.concat(), &["--query.max-samples=100"]);
    let dir = TestDir::new("replay");
    let output = replay_command(&prometheus, &dir).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let summary = |incident: &Value| {
        let runs = incident["runs"].as_array().unwrap().len();
        json!([incident["subject"]["queue"], incident["confirmed_at"], runs, incident["closed_at"]])
    };
    let incidents: Vec<Value> =
        report["incidents"].as_array().unwrap().iter().map(summary).collect();
    let expected = [
        json!(["mail", "2025-01-01T01:52:00.000Z", 3, "2025-01-01T02:12:00.000Z"]),
        json!(["sms", null, 0, "2025-01-01T06:42:00.000Z"]),
        json!(["push", "2025-01-28T18:42:00.000Z", 1, "2025-01-28T18:47:00.000Z"]),
    ];
    assert_eq!(incidents, expected, "{report:#}");
    assert_eq!(report["incidents"][0]["runs"][0]["params"], json!({"queue": "mail"}));
}
