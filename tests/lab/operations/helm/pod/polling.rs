//! The chart's own way of receiving alerts: `monitoring.release` polls the stack's Alertmanager.

use std::fs;

use serde_json::{Value, json};

use super::{HelmTestShell, RenderedManifests, mount_volumes, start_server_as_pod};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcdBuilder, LabKubernetes, LabPrometheus,
        eventually, eventually_some, free_port,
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

/// Stands in for the cluster's DNS.
fn resolve_service(chart: &mut RenderedManifests, service: &str, url: &str) {
    let text = chart.0.iter_mut().find_map(|object| object.pointer_mut("/data/quorate.yaml"));
    let text = text.unwrap();
    let config = text.as_str().unwrap();
    assert!(config.contains(service), "{config}");
    *text = json!(config.replace(service, url));
}

/// Creates the pod's service account with its permissions.
fn apply_account(terminal: &HelmTestShell, chart: &RenderedManifests) {
    let kinds = ["ServiceAccount", "Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"];
    let items: Vec<_> = kinds.into_iter().flat_map(|kind| chart.all_of_kind(kind)).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    fs::write(terminal.path("account.json"), list.to_string()).unwrap();
    terminal.run("kubectl create namespace quorate; kubectl create --filename account.json");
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

    let (terminal, port) = (HelmTestShell::new(), free_port());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    let edits = [
        ("https://jobs.example.com", app.url.as_str()),
        ("Backlog in ${params.queue}", "${alert.annotations.summary}"),
    ];
    fs::write(terminal.path("queue.yaml"), edited_example_rules("http-call", &edits)).unwrap();
    let mut chart = terminal.render_chart(
        "--set monitoring.release=stack --set cluster.mode=propose --set-file rules.queue=queue.yaml",
    );
    resolve_service(
        &mut chart,
        "http://prometheus-operated.monitoring.svc:9090",
        &prometheus.url(),
    );
    let service = "http://alertmanager-operated.monitoring.svc:9093";
    resolve_service(&mut chart, service, &alertmanager.url());
    apply_account(&terminal, &chart);
    mount_volumes(&terminal, &chart, port);
    eventually(GENEROUS_TIMEOUT, "Alertmanager has the alerts", || {
        alertmanager.alerts().as_array().unwrap().len() == 4
    });
    let mut server = start_server_as_pod(&terminal, &chart, &kubernetes);

    let cli = format!(
        "quorate --server http://127.0.0.1:{port} --token-file etc/quorate/tokens/oncall-token"
    );
    let list = |what: &str| {
        let output = terminal.try_run(&format!("{cli} {what} --output json"));
        let page: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        page["items"].as_array().cloned().unwrap_or_default()
    };
    let run = eventually_some(GENEROUS_TIMEOUT, "approval is requested", || {
        assert!(server.is_running(), "{}", server.log());
        list("runs").into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    let id = run["id"].as_str().unwrap();
    let request = terminal.run(&format!("{cli} why {id}"));
    assert!(request.contains("Too many jobs wait in orders"), "{request}");
    terminal.run(&format!("{cli} approve {id} --reason test"));
    eventually(GENEROUS_TIMEOUT, "the run succeeds", || {
        list("runs").iter().any(|run| run["id"] == id && run["outcome"] == "succeeded")
    });
    let body = json!({"count": 1, "reason": "Too many jobs wait in orders"});
    let calls: Vec<_> = app.calls.try_iter().collect();
    assert_eq!(calls, [("/queues/orders/workers".to_owned(), body)]);
    assert_eq!(list("incidents").len(), 1, "a silenced or inhibited alert has opened an incident");
}
