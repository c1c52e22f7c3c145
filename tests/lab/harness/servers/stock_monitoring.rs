//! The alert delays and inhibit rules of kube-prometheus-stack 88, with quorate's documented routes.

use std::fs;

use serde_json::{Value, json};

use crate::harness::repo_path;

/// The shipped alerts that the stack has too, with the stack's `for`.
pub(crate) const STACK_ALERTS: [(&str, &str); 13] = [
    ("etcdMembersDown", "20m"),
    ("etcdInsufficientMembers", "3m"),
    ("etcdNoLeader", "1m"),
    ("etcdHighNumberOfLeaderChanges", "5m"),
    ("etcdDatabaseQuotaLowSpace", "10m"),
    ("etcdDatabaseHighFragmentationRatio", "10m"),
    ("etcdHighFsyncDurations", "10m"),
    ("etcdHighCommitDurations", "10m"),
    ("KubeAPIDown", "15m"),
    ("KubeAPIInstanceUnreachable", "15m"),
    ("KubeNodeNotReady", "15m"),
    ("KubeNodeUnreachable", "15m"),
    ("KubeNodeReadinessFlapping", "15m"),
];

const INFO_INHIBITOR: &str = r#"count by (namespace) (ALERTS{severity="info"})
    unless count by (namespace) (ALERTS{severity=~"critical|warning", alertstate="firing"})"#;

fn read_yaml(path: &str) -> Value {
    serde_yaml::from_str(&fs::read_to_string(repo_path(path)).unwrap()).unwrap()
}

/// A rule file with the stack's alerts, the group `quorate` that the chart adds, and the shipped alerts in `extra`.
pub(crate) fn alert_rules(extra: &[&str]) -> Value {
    let mut rules = vec![
        json!({"alert": "InfoInhibitor", "expr": INFO_INHIBITOR, "labels": {"severity": "none"}}),
    ];
    for file in ["etcd", "kubernetes"].map(|name| read_yaml(&format!("rules/alerts/{name}.yaml"))) {
        for group in file["groups"].as_array().unwrap() {
            for mut rule in group["rules"].as_array().unwrap().iter().cloned() {
                if let Some((_, delay)) = STACK_ALERTS.iter().find(|it| rule["alert"] == it.0) {
                    rule["for"] = json!(delay);
                } else if group["name"] != "quorate" && extra.iter().all(|it| rule["alert"] != *it)
                {
                    continue;
                }
                rules.push(rule);
            }
        }
    }
    json!({"groups": [{"name": "stack", "rules": rules}]})
}

/// The example Alertmanager configuration with the stack's inhibit rules. Only `webhook` receives anything.
pub(crate) fn alertmanager_config(webhook: &str) -> Value {
    let mut config = read_yaml("deploy/examples/alertmanager.yml");
    config["receivers"] =
        json!([{"name": "oncall"}, {"name": "quorate", "webhook_configs": [{"url": webhook}]}]);
    let inhibit = |source: &str, target: &str, equal: &[&str]| json!({"source_matchers": [source], "target_matchers": [target], "equal": equal});
    config["inhibit_rules"] = json!([
        inhibit("severity = critical", "severity =~ warning|info", &["namespace", "alertname"]),
        inhibit("severity = warning", "severity = info", &["namespace", "alertname"]),
        inhibit("alertname = InfoInhibitor", "severity = info", &["namespace"]),
    ]);
    config
}
