//! The shipped alerts under the inhibit rules of kube-prometheus-stack.

use serde_json::json;

use crate::harness::{
    GENEROUS_TIMEOUT, LabAlertmanager, LabPrometheus, RecordingRelay, eventually, stock_monitoring,
};

#[test]
#[ignore = "tier: full"]
fn lost_heartbeat_reaches_only_quorate() {
    let webhook = RecordingRelay::start();
    let alertmanager = LabAlertmanager::builder_posting_to(&webhook.url())
        .with_config(stock_monitoring::alertmanager_config(&webhook.url()))
        .start();
    let mut rules = stock_monitoring::alert_rules(&["KubeNodeHeartbeatLost"]);
    let labels = json!({
        "job": "kube-state-metrics", "namespace": "monitoring", "node": "n1",
        "key": "node.kubernetes.io/unreachable", "effect": "NoSchedule",
    });
    let taint = json!({"record": "kube_node_spec_taint", "expr": "vector(1)", "labels": labels});
    rules["groups"][0]["rules"].as_array_mut().unwrap().push(taint);
    let _prometheus = LabPrometheus::builder().with_rules(&rules).alert_to(&alertmanager).start();

    eventually(GENEROUS_TIMEOUT, "the alert is delivered", || {
        let requests = webhook.received_requests();
        requests.iter().any(|it| it.body["commonLabels"]["alertname"] == "KubeNodeHeartbeatLost")
    });
    let alerts = alertmanager.alerts();
    let mut alerts = alerts.as_array().unwrap().iter();
    let alert = alerts.find(|it| it["labels"]["alertname"] == "KubeNodeHeartbeatLost").unwrap();
    assert_eq!(alert["receivers"], json!([{"name": "quorate"}]));
}
