//! Configuration files as people write them, checked from the folder that holds them.

use std::{fs, path::Path, process::Command};

use quorate::store::open_embedded;
use serde_json::Value;

/// The diagnostic codes of a `quorate.yaml` with this text in `dir`.
fn diagnostic_codes(dir: &Path, text: &str) -> Vec<String> {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("quorate.yaml"), text).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = check.args(["check", "--format", "json"]).current_dir(dir).output().unwrap();
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    found.iter().map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn relative_path_may_leave_working_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("mine")).unwrap();
    assert_eq!(
        diagnostic_codes(&dir.path().join("a/b"), "rules: [../../mine, x/../../../mine]"),
        [""; 0]
    );
}

#[tokio::test]
async fn misplaced_legacy_store_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (inner, text) = (dir.path().join("etc"), "store: {embedded: {path: ../state}}");
    assert_eq!(diagnostic_codes(&inner, text), [""; 0]);
    open_embedded(&inner.join("state"), "0.1.0").unwrap().close().await.unwrap();
    assert_eq!(diagnostic_codes(&inner, text), ["Q426"]);
}

#[test]
fn listen_shorthands_keep_authentication_rules() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(diagnostic_codes(dir.path(), "listen: localhost:9912"), [""; 0]);
    assert_eq!(diagnostic_codes(dir.path(), "listen: ':9912'"), ["Q405", "Q410"]);
    assert_eq!(diagnostic_codes(dir.path(), "listen: ':http'"), ["Q403"]);
}

#[test]
fn syntax_error_is_reported_alone() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(
        diagnostic_codes(dir.path(), "listen: 127.0.0.1:9912\nclusters:\n\t- name: prod\n"),
        ["Q001"]
    );
}

/// A configuration with one cluster, which has these extra lines.
fn config_with_cluster_lines(lines: &str) -> String {
    format!(
        "clusters:\n  - name: prod\n    alertmanager: {{url: 'http://127.0.0.2:9093'}}\n    {lines}\n    \
         hosts: {{h1: &host {{transport: ssh, address: 10.0.0.1}}, h2: {{<<: *host, address: 10.0.0.2}}}}\n    \
         etcd:\n      layout: hosts\n      data_dir: '/var/lib/${{member}}'\n      service: {{systemd: etcd.service}}\n      \
         members: [{{name: m1, client: 'http://10.0.0.1:2379', peer: 'http://10.0.0.1:2380', host: h1}}]\n"
    )
}

#[test]
fn anchors_and_merge_keys_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(diagnostic_codes(dir.path(), &config_with_cluster_lines("")), [""; 0]);
}

#[test]
fn shell_syntax_in_values_warns() {
    let dir = tempfile::tempdir().unwrap();
    for value in ["${CLUSTER}", "$CLUSTER", "$(hostname)", "`hostname`", "~/prod"] {
        let text = config_with_cluster_lines(&format!("labels: {{team: '{value}'}}"));
        assert_eq!(diagnostic_codes(dir.path(), &text), ["Q428"], "{value}");
    }
    assert_eq!(diagnostic_codes(dir.path(), "store: {embedded: {path: ~/state}}"), ["Q428"]);
    assert_eq!(
        diagnostic_codes(dir.path(), &config_with_cluster_lines("match: '{cluster=~\"^prod$\"}'")),
        [""; 0]
    );
}

#[test]
fn node_template_placeholders_are_known() {
    let dir = tempfile::tempdir().unwrap();
    for (words, expected) in [("'${node}', '${address}'", 0), ("'${node}', '${HOME}'", 1)] {
        let nodes = format!("{{transport: {{command: [/bin/sh, {words}]}}}}");
        let text =
            config_with_cluster_lines(&format!("kubernetes: {{in_cluster: true, nodes: {nodes}}}"));
        assert_eq!(diagnostic_codes(dir.path(), &text), vec!["Q428"; expected], "{words}");
    }
    assert_eq!(
        diagnostic_codes(dir.path(), &config_with_cluster_lines("labels: {nodes: '${node}'}")),
        ["Q428"]
    );
}

#[test]
fn power_credentials_are_checked() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    for (name, text, mode) in [("good", "a", 0o600), ("open", "a", 0o644), ("empty", "", 0o600)] {
        fs::write(dir.path().join(name), text).unwrap();
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let redfish = "redfish: {url: 'https://bmc', username: admin";
    for (power, expected) in [
        (format!("{redfish}, password_file: good}}"), ""),
        (format!("{redfish}, password_file: open}}"), "Q422"),
        (format!("{redfish}, password_file: good, ca_file: good}}"), "Q421"),
        ("fence_agent: {program: /a, secret_files: {password: empty}}".to_owned(), "Q421"),
    ] {
        let host = format!("{{transport: local, power: {{{power}}}}}");
        let text = format!("clusters: [{{name: c1, hosts: {{h1: {host}}}}}]");
        assert_eq!(diagnostic_codes(dir.path(), &text).join(" "), expected, "{power}");
    }
}

#[test]
fn malformed_routing_key_is_warned_of() {
    let dir = tempfile::tempdir().unwrap();
    crate::harness::write_credential_file(&dir.path().join("key"));
    let text = "listen: 127.0.0.1:9912\nnotify: {pagerduty: {routing_key_file: key}}";
    assert_eq!(diagnostic_codes(dir.path(), text), ["Q427"]);
    fs::write(dir.path().join("key"), "0123456789abcdef".repeat(2)).unwrap();
    assert_eq!(diagnostic_codes(dir.path(), text), [""; 0]);
}

#[test]
fn unsupported_kubeconfig_is_named() {
    let dir = tempfile::tempdir().unwrap();
    crate::harness::write_credential_file(&dir.path().join("kubeconfig"));
    for (cluster, user, expected) in [
        ("", "token: t, as: someone", &[][..]),
        (", proxy-url: 'socks5://127.0.0.1:1'", "exec: {command: sh}", &[]),
        (", proxy-url: 'https://127.0.0.1:1'", "token: t", &["Q429"]),
        ("", "auth-provider: {name: azure}", &["Q429"]),
        ("", "exec: {command: no-such-plugin}", &["Q429"]),
        ("", "exec: {command: sh, interactiveMode: Always}", &["Q429"]),
    ] {
        let kubeconfig = format!(
            "current-context: a\ncontexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
             clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:1'{cluster}}}}}]\n\
             users: [{{name: a, user: {{{user}}}}}]\n"
        );
        fs::write(dir.path().join("kubeconfig"), kubeconfig).unwrap();
        assert_eq!(
            diagnostic_codes(
                dir.path(),
                &config_with_cluster_lines("kubernetes: {kubeconfig: kubeconfig}")
            ),
            expected,
            "{user}"
        );
    }
}

#[tokio::test]
async fn check_reads_kubernetes_wrapped_alerting_rules() {
    let rule = serde_json::json!({"alert": "EtcdQuorumGone", "expr": "up == 0"});
    let groups = serde_json::json!({"groups": [{"name": "etcd", "rules": [rule]}]});
    let object = serde_json::json!({"kind": "PrometheusRule", "spec": groups});
    let forms = [
        serde_json::json!({"kind": "List", "items": [object]}),
        serde_json::json!({"kind": "ConfigMap", "data": {"etcd.rules": serde_yaml::to_string(&groups).unwrap()}}),
        serde_json::json!({"additionalPrometheusRulesMap": {"etcd": groups}}),
    ];
    for form in forms {
        let dir = tempfile::tempdir().unwrap();
        let response = include_str!("../../fixtures/setups/minor-response.yaml");
        let (rules, alerts) = (dir.path().join("rules.yaml"), dir.path().join("alerts"));
        fs::write(
            &rules,
            response
                .replace("NodeFilesystemAlmostOutOfSpace", "EtcdQuorumGone")
                .replace("cluster, instance", "cluster")
                .replace("${subject.instance}", "h1"),
        )
        .unwrap();
        fs::create_dir(&alerts).unwrap();
        fs::write(alerts.join("etcd.json"), form.to_string()).unwrap();
        fs::write(alerts.join("chart.yaml"), "{{- if .Values.enabled }}\n\t[").unwrap();
        let arguments = ["check", rules.to_str().unwrap(), "--alerts", alerts.to_str().unwrap()];
        let checked = crate::harness::run_quorate(&arguments, &[]).await;
        let output = format!("{}{}", checked.stdout, checked.stderr);
        assert!(checked.code == 0 && output.contains("chart.yaml"), "{output}");
        assert!(!output.contains("etcd.json") && !output.contains("EtcdQuorumGone"), "{output}");
    }
}

#[test]
fn empty_documents_hide_nothing() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(
        diagnostic_codes(dir.path(), "---\n# A header.\n---\nlisten: ':http'\n---\n"),
        ["Q403"]
    );
    assert_eq!(diagnostic_codes(dir.path(), "rules: []\n---\n---\nlisten: ':9912'\n"), ["Q103"]);
}

#[tokio::test]
async fn rule_files_are_read_or_named_as_skipped() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("mine")).unwrap();
    for name in ["P.YAML", "q.yaml.txt"] {
        fs::write(dir.path().join("mine").join(name), "kind: Playbok\n").unwrap();
    }
    let file = dir.path().join("quorate.yaml");
    fs::write(&file, "rules: [mine]\n").unwrap();
    for path in [&file, dir.path()] {
        let checked = crate::harness::run_quorate(&["check", path.to_str().unwrap()], &[]).await;
        assert!(checked.code == 1 && checked.stdout.contains("P.YAML"), "{checked:?}");
        assert_eq!(checked.stderr.matches("q.yaml.txt is not checked").count(), 1, "{checked:?}");
    }
}

#[test]
fn secret_files_must_be_utf8() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("secret");
    let prometheus = "prometheus: {url: 'https://prometheus'";
    for setting in [
        format!("{prometheus}, auth: {{bearer_file: secret}}}}"),
        format!("{prometheus}, auth: {{basic: {{username: a, password_file: secret}}}}}}"),
        "hosts: {h1: {transport: local, power: {redfish: {url: 'https://bmc', username: a, password_file: secret}}}}".into(),
    ] {
        let hosts = if setting.starts_with("hosts") { "" } else { ", hosts: {h1: {transport: local}}" };
        let text = format!("clusters: [{{name: c1, {setting}{hosts}}}]");
        for (contents, expected) in [(&b"Z\xfcrich\n"[..], "Q421"), ("#Zürich\r\n".as_bytes(), "")] {
            fs::write(&file, contents).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
            assert_eq!(diagnostic_codes(dir.path(), &text).join(" "), expected, "{setting}");
        }
    }
}
