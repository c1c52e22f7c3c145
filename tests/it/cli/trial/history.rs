//! `simulate --prometheus`, against a mock of the range query API.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    sync::{Arc, Mutex},
};

use axum::{
    Json, Router,
    extract::Query,
    http::{HeaderMap, StatusCode},
    routing::get,
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle};

use crate::harness::{CliTestOutput, repo_path, run_quorate};

/// 2026-01-01T00:00:00Z. Times in the history are minutes since then.
const START: i64 = 1_767_225_600;
const CLUSTER: &str = r#"{name: prod, match: '{cluster="prod"}', prometheus: {url: "URL"}}"#;

/// The query and the headers of each request.
type RequestLog = Arc<Mutex<Vec<(String, HeaderMap)>>>;
/// Gives the status and error for a query with this many points, if it is refused.
type Refusal = fn(&str, i64) -> Option<(u16, &'static str)>;

/// What the mock has recorded, and how it answers.
struct History {
    /// The labels of each alert, and when it fired.
    alerts: Vec<(Value, Range<i64>)>,
    /// The value of a query at a time.
    value: fn(&str, i64) -> Option<f64>,
    refusal: Refusal,
}

impl History {
    fn of(alerts: Vec<(Value, Range<i64>)>) -> Self {
        Self { alerts, value: |_, _| Some(5000.0), refusal: |_, _| None }
    }

    fn answer(&self, params: &BTreeMap<String, String>) -> (StatusCode, Json<Value>) {
        let minute = |name: &str| (params[name].parse::<i64>().unwrap() - START) / 60;
        let (query, from, to) = (params["query"].as_str(), minute("start"), minute("end"));
        if let Some((status, error)) = (self.refusal)(query, to - from + 1) {
            let body = json!({"status": "error", "error": error});
            return (StatusCode::from_u16(status).unwrap(), Json(body));
        }
        let series = |metric: Value, value: &dyn Fn(i64) -> Option<f64>| {
            let point = |at: i64| value(at).map(|it| json!([START + at * 60, it.to_string()]));
            let values: Vec<Value> = (from..=to).filter_map(point).collect();
            (!values.is_empty()).then(|| json!({"metric": metric, "values": values}))
        };
        let mut result: Vec<Value> = Vec::new();
        if query.starts_with("ALERTS") {
            for (labels, minutes) in &self.alerts {
                let mut metric = labels.clone();
                metric["__name__"] = json!("ALERTS");
                metric["alertstate"] = json!("firing");
                result.extend(series(metric, &|at| minutes.contains(&at).then_some(1.0)));
            }
        } else {
            for (index, part) in query.split(" or ").enumerate() {
                let metric = json!({"quorate_query": index.to_string()});
                result.extend(series(metric, &|at| (self.value)(part, at)));
            }
        }
        (StatusCode::OK, Json(json!({"data": {"resultType": "matrix", "result": result}})))
    }

    async fn serve(self) -> MockPrometheus {
        let (history, requests) = (Arc::new(self), RequestLog::default());
        let log = Arc::clone(&requests);
        let handler = move |headers: HeaderMap, Query(params): Query<BTreeMap<String, String>>| {
            log.lock().unwrap().push((params["query"].clone(), headers));
            std::future::ready(history.answer(&params))
        };
        let router = Router::new().route("/api/v1/query_range", get(handler));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        MockPrometheus { url, requests, task }
    }
}

struct MockPrometheus {
    url: String,
    requests: RequestLog,
    task: JoinHandle<()>,
}

impl Drop for MockPrometheus {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl MockPrometheus {
    /// Replays two days with an example's rules, or `builtin`. `URL` in `clusters` stands for the mock's.
    async fn replay(&self, rules: &str, clusters: &str, flags: &[&str]) -> CliTestOutput {
        let dir = tempfile::tempdir().unwrap();
        let example = repo_path(&format!("deploy/examples/own-alerts/{rules}.yaml"));
        let rules = if rules == "builtin" { json!(rules) } else { json!(example) };
        let clusters = clusters.replace("URL", &self.url);
        let config = dir.path().join("quorate.yaml");
        fs::write(&config, format!("rules: [{rules}]\nclusters: [{clusters}]\n")).unwrap();
        fs::write(dir.path().join("token"), "secret\n").unwrap();
        let mut args = vec!["simulate", "--prometheus", self.url.as_str()];
        args.extend(["--since=2d", "--until=2026-01-03T00:00:30Z"]);
        args.extend(["--config", config.to_str().unwrap()]);
        args.extend_from_slice(flags);
        run_quorate(&args, &[]).await
    }

    async fn report(&self, rules: &str, clusters: &str, flags: &[&str]) -> Value {
        let ended = self.replay(rules, clusters, &[flags, &["--output=json"]].concat()).await;
        assert_eq!(ended.code, 0, "{ended:?}");
        serde_json::from_str(&ended.stdout).unwrap()
    }

    fn queries(&self) -> Vec<String> {
        self.requests.lock().unwrap().iter().map(|(query, _)| query.clone()).collect()
    }
}

fn backlog(queue: &str, minutes: Range<i64>) -> (Value, Range<i64>) {
    (json!({"alertname": "QueueBacklog", "queue": queue}), minutes)
}

/// One field of each item of a list.
fn column<'v>(list: &'v Value, field: &str) -> Vec<&'v str> {
    list.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap_or("-")).collect()
}

#[tokio::test]
async fn text_lists_incidents_and_assumptions() {
    let prometheus = History::of(vec![backlog("mail", 110..120)]).serve().await;
    let ended = prometheus.replay("http-call", CLUSTER, &[]).await;
    let (incident, rest) = ended.stdout.split_once("\n\n").expect(&ended.stderr);
    let expected = [
        r#"queue-backlog prod {queue="mail"}"#,
        "  2026-01-01T01:50:00Z  opened by QueueBacklog",
        "  2026-01-01T01:52:00Z  confirmed: depth = 5000",
        r#"  2026-01-01T01:52:00Z  run (propose): add-worker {"queue":"mail"}"#,
        r#"  2026-01-01T01:57:00Z  run (propose): add-worker {"queue":"mail"}"#,
        "  2026-01-01T02:02:00Z  closed: recovered",
    ];
    assert_eq!(incident, expected.join("\n"));
    for text in [
        "1 alert matched a response: 1 incident, 1 confirmed, 2 runs.",
        "No probes were recorded",
        "No annotations were recorded",
        r#"the alerts were given {cluster="prod"}"#,
    ] {
        assert!(rest.contains(text), "{text}: {rest}");
    }
    assert!(ended.stderr.contains("Reading alerts: 50%"), "{ended:?}");
    assert!(ended.stderr.ends_with("Replaying: 100%\n"), "{ended:?}");
}

#[tokio::test]
async fn recorded_values_decide_confirmation() {
    let value = |query: &str, at: i64| match query.split('"').nth(1) {
        Some("low") => Some(3.0),
        Some("dip") => Some(if at == 1439 { 3.0 } else { 5000.0 }),
        _ => None,
    };
    let alerts = vec![backlog("low", 10..20), backlog("none", 15..25), backlog("dip", 1438..1444)];
    let prometheus = History { value, ..History::of(alerts) }.serve().await;
    let report = prometheus.report("http-call", CLUSTER, &[]).await;
    let incidents = &report["incidents"];
    assert_eq!(column(incidents, "confirmed_at"), ["-", "-", "2026-01-02T00:02:00.000Z"]);
    assert_eq!(column(incidents, "outcome"), ["not_confirmed", "not_confirmed", "recovered"]);
    assert!(column(&incidents[0]["decisions"], "text")[0].contains("depth = 3"), "{report:#}");
    assert!(column(&incidents[1]["decisions"], "text")[0].contains("is empty"), "{report:#}");
    let queries = prometheus.queries();
    assert_eq!(queries[0], r#"ALERTS{alertstate="firing",alertname=~"QueueBacklog"}"#);
    assert_eq!(queries.len(), 5, "two days of alerts, and three windows: {queries:#?}");
}

#[tokio::test]
async fn attempt_limit_lifts_on_time() {
    let prometheus = History::of(vec![backlog("mail", 10..3000)]).serve().await;
    let report = prometheus.report("http-call", CLUSTER, &[]).await;
    let incident = &report["incidents"][0];
    let runs: Vec<&str> =
        column(&incident["runs"], "at").into_iter().map(|at| &at[8..16]).collect();
    assert_eq!(runs, ["01T00:12", "01T00:17", "01T00:22", "02T00:12", "02T00:17", "02T00:22"]);
    assert_eq!(column(&incident["decisions"], "reason"), ["attempts"]);
    assert!(incident["closed_at"].is_null(), "{report:#}");
}

#[tokio::test]
async fn oversized_requests_are_halved() {
    let alerts = || vec![backlog("mail", 110..130), backlog("sms", 115..125)];
    let refusal: Refusal = |query, points| {
        (points > 50 || query.contains(" or ")).then_some((422, "would load too many samples"))
    };
    let limited = History { refusal, ..History::of(alerts()) }.serve().await;
    let report = limited.report("http-call", CLUSTER, &[]).await;
    assert_eq!(column(&report["incidents"], "outcome"), ["recovered", "recovered"]);
    assert_eq!(report, History::of(alerts()).serve().await.report("http-call", CLUSTER, &[]).await);
}

#[tokio::test]
async fn refused_query_affects_only_its_incident() {
    let refusal: Refusal = |query, _| query.contains("sms").then_some((400, "parse error"));
    let alerts = vec![backlog("mail", 10..20), backlog("sms", 11..20)];
    let prometheus = History { refusal, ..History::of(alerts) }.serve().await;
    let report = prometheus.report("http-call", CLUSTER, &[]).await;
    assert_eq!(column(&report["incidents"], "outcome"), ["recovered", "not_confirmed"]);
    assert!(column(&report["incidents"][1]["decisions"], "text")[0].contains("parse error"));
}

#[tokio::test]
async fn external_labels_select_cluster() {
    let prometheus = History::of(vec![backlog("mail", 10..20)]).serve().await;
    let clusters = format!("{CLUSTER}, {}", CLUSTER.replace("prod", "test"));
    let report = prometheus.report("http-call", &clusters, &[]).await;
    assert_eq!(report["unmatched_alerts"], 1);
    assert!(report["warnings"][0].as_str().unwrap().contains("--label NAME=VALUE"));
    let report = prometheus.report("http-call", &clusters, &["--label=cluster=test"]).await;
    assert_eq!(column(&report["incidents"], "cluster"), ["test"]);
}

#[tokio::test]
async fn hosts_resolve_with_or_without_inventory() {
    let labels = json!({
        "alertname": "NodeFilesystemAlmostOutOfSpace", "instance": "192.0.2.7:9100", "mountpoint": "/",
    });
    let history = History { value: |_, _| Some(2.0), ..History::of(vec![(labels, 10..15)]) };
    let prometheus = history.serve().await;
    let listed = "{name: prod, hosts: {web1: {transport: local, address: 192.0.2.7}}}";
    for (clusters, host) in [(listed, "web1"), ("", "192.0.2.7")] {
        let report = prometheus.report("disk-cleanup", clusters, &[]).await;
        assert_eq!(report["incidents"][0]["runs"][0]["params"]["host"], host, "{report:#}");
    }
}

#[tokio::test]
async fn builtin_responses_follow_assumed_state() {
    let quorum = json!({"alertname": "etcdInsufficientMembers", "cluster": "c1"});
    let prometheus =
        History::of(vec![(quorum.clone(), 10..14), (quorum, 2000..2004)]).serve().await;
    let report = prometheus.report("builtin", "", &[]).await;
    assert_eq!(column(&report["incidents"], "outcome"), ["not_confirmed", "not_confirmed"]);
    let report = prometheus.report("builtin", "", &["--assume=majority-stopped"]).await;
    for index in [0_usize, 1] {
        let incident = &report["incidents"][index];
        assert_eq!(incident["runs"][0]["playbook"], "etcd-start-members", "{report:#}");
        assert_eq!(incident["outcome"], "recovered", "{report:#}");
    }

    let node = json!({"alertname": "KubeNodeNotReady", "node": "n1"});
    let prometheus = History::of(vec![(node, 10..40)]).serve().await;
    let cluster = "{name: eks, kubernetes: {in_cluster: true, nodes: {transport: ssh}}}";
    let report = prometheus.report("builtin", cluster, &["--assume=nodes-down"]).await;
    let incidents = report["incidents"].as_array().unwrap();
    let is_repaired = |one: &Value| one["runs"][0]["playbook"] == "node-restart-kubelet";
    assert!(incidents.iter().any(is_repaired), "{report:#}");
}

#[tokio::test]
async fn credentials_go_only_to_their_url() {
    for (url, expected) in [("URL", Some("Bearer secret")), ("URL/other", None)] {
        let prometheus = History::of(Vec::new()).serve().await;
        let cluster = format!(
            r#"{{name: prod, prometheus: {{url: "{url}", auth: {{bearer_file: token}}}}}}"#
        );
        prometheus.report("http-call", &cluster, &[]).await;
        let headers = prometheus.requests.lock().unwrap()[0].1.clone();
        assert_eq!(headers.get("authorization").map(|it| it.to_str().unwrap()), expected);
    }
}

#[tokio::test]
async fn unreadable_history_explains_itself() {
    let base = || History::of(Vec::new());
    for (history, code, text) in [
        (History { refusal: |_, _| Some((503, "starting")), ..base() }, 3, "HTTP 503"),
        (History { refusal: |_, _| Some((401, "")), ..base() }, 4, "Credentials are taken"),
        (History { refusal: |_, _| Some((422, "too many")), ..base() }, 1, "a single point"),
        (History { refusal: |_, _| Some((404, "")), ..base() }, 1, "without /api/v1"),
    ] {
        let ended = history.serve().await.replay("http-call", CLUSTER, &[]).await;
        assert!(ended.code == code && ended.stderr.contains(text), "{ended:?}");
        assert_eq!(ended.stdout, "");
    }
}

#[tokio::test]
async fn invalid_flags_are_refused() {
    let prometheus = History::of(Vec::new()).serve().await;
    for (flag, text) in [
        ("--step=0s", "between 1s and 1h"),
        ("--since=10s", "at least as long as --step"),
        ("--until=1970-01-02T00:00:00Z", "before 1970"),
        ("--label=cluster", "NAME=VALUE"),
        ("--alerts=alerts.json", "cannot be used with"),
    ] {
        let ended = run_quorate(&["simulate", "--prometheus", &prometheus.url, flag], &[]).await;
        assert!(ended.code == 2 && ended.stderr.contains(text), "{ended:?}");
    }
    let ended = run_quorate(&["simulate", "--prometheus=prometheus"], &[]).await;
    assert!(ended.code == 2 && ended.stderr.contains("an http or https URL"), "{ended:?}");
    assert!(prometheus.queries().is_empty());
}
