//! The chart's own way of receiving alerts: `monitoring.release` polls the stack's Alertmanager.

use serde_json::{Value, json};

use super::release::ChartRelease;
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcdBuilder, LabKubernetes, LabPrometheus,
        eventually, eventually_some,
    },
    monitoring::own_alerts::{FakeMonitoredApp, edited_example_rules},
};

/// An Alertmanager without a route to quorate. It silences the queue `mail` and inhibits the queue `logs`.
fn start_stack_alertmanager() -> LabAlertmanager {
    let inhibition =
        json!({"source_matchers": ["alertname=Migration"], "target_matchers": ["queue=logs"]});
    let config = json!({
        "route": {"receiver": "null"}, "receivers": [{"name": "null"}], "inhibit_rules": [inhibition],
    });
    let alertmanager = LabAlertmanager::builder_posting_to("").with_config(config).start();
    alertmanager.silence(&[("queue", "mail")]);
    alertmanager.post_alerts(
        &json!([{"labels": {"alertname": "Migration"}, "endsAt": "2100-01-01T00:00:00Z"}]),
    );
    alertmanager
}

#[test]
#[ignore = "tier: ci"]
fn polled_alert_runs_playbook() {
    let depths = ["orders", "mail", "logs"].map(|it| format!("queue_depth{{queue={it:?}}} 5000\n"));
    let (app, alertmanager) =
        (FakeMonitoredApp::start(depths.concat()), start_stack_alertmanager());
    let rule = json!({
        "alert": "QueueBacklog", "expr": "queue_depth > 1000",
        "annotations": {"summary": "Too many jobs wait in {{ $labels.queue }}"},
    });
    let prometheus = LabPrometheus::builder()
        .scrape("app", std::slice::from_ref(&app.url), None)
        .with_rules(&json!({"groups": [{"name": "app", "rules": [rule]}]}))
        .alert_to(&alertmanager)
        .start();
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_api_server_only(&etcd);

    let edits = [
        ("https://jobs.example.com", app.url.as_str()),
        ("Backlog in ${params.queue}", "${alert.annotations.summary}"),
    ];
    let chart = ChartRelease::render(
        &kubernetes,
        "--set cluster.mode=propose",
        Some(&edited_example_rules("http-call", &edits)),
        (&prometheus, &alertmanager),
    );
    eventually(GENEROUS_TIMEOUT, "Alertmanager has the alerts", || {
        alertmanager.alerts().as_array().unwrap().len() == 4
    });
    let mut server = chart.start_server(&kubernetes);

    let cli =
        |words: &str| chart.shell().args(["-c", &format!("quorate {words}")]).output().unwrap();
    let list = |what: &str| {
        let output = cli(&format!("{what} --output json"));
        let page: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        page["items"].as_array().cloned().unwrap_or_default()
    };
    let run = eventually_some(GENEROUS_TIMEOUT, "approval is requested", || {
        assert!(server.is_running(), "{}", server.log());
        list("runs").into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    let id = run["id"].as_str().unwrap();
    let request = String::from_utf8(cli(&format!("why {id}")).stdout).unwrap();
    assert!(request.contains("Too many jobs wait in orders"), "{request}");
    assert!(cli(&format!("approve {id} --reason test")).status.success());
    eventually(GENEROUS_TIMEOUT, "the run succeeds", || {
        list("runs").iter().any(|run| run["id"] == id && run["outcome"] == "succeeded")
    });
    let body = json!({"count": 1, "reason": "Too many jobs wait in orders"});
    let calls: Vec<_> = app.calls.try_iter().collect();
    assert_eq!(calls, [("/queues/orders/workers".to_owned(), body)]);
    assert_eq!(list("incidents").len(), 1, "a silenced or inhibited alert has opened an incident");
}
