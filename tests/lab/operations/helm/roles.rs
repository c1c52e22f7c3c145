//! What the chart's service account may do in each mode.

use std::{collections::BTreeSet, fs};

use serde_json::{Value, json};

use super::{HelmTestShell, pod};
use crate::harness::{GENEROUS_TIMEOUT, LabEtcdBuilder, LabKubernetes, eventually, free_port};

const MANIFEST_FLAGS: &str =
    "--set cluster.labels.network_manifest=/network.yaml,cluster.labels.network_sha256=abc";

/// Each grant of a role as `VERB RESOURCE`, followed by the object's name if the rule has one.
fn grants(role: &Value) -> BTreeSet<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let rules = role["rules"].as_array().unwrap().iter();
    let each = rules.flat_map(|rule| {
        let (resource, name) = (text(&rule["resources"][0]), text(&rule["resourceNames"][0]));
        let verbs = rule["verbs"].as_array().unwrap().iter();
        verbs.map(move |verb| format!("{} {resource} {name}", text(verb)).trim().to_owned())
    });
    each.collect()
}

#[test]
#[ignore = "tier: ci"]
fn role_follows_mode_and_features() {
    for (flags, repairs, creates_daemon_sets) in [
        (String::new(), false, false),
        (MANIFEST_FLAGS.to_owned(), false, false),
        ("--set cluster.mode=propose".to_owned(), true, false),
        (format!("--set cluster.mode=auto {MANIFEST_FLAGS}"), true, true),
    ] {
        let terminal = HelmTestShell::new();
        let chart = terminal.render_chart(&flags);
        let granted = grants(chart.only_of_kind("ClusterRole"));
        let is_harmless = |grant: &String| {
            ["get ", "list ", "watch "].iter().any(|verb| grant.starts_with(verb))
                || grant.ends_with(" events")
        };
        assert_eq!(granted.iter().all(is_harmless), !repairs, "{flags}: {granted:?}");
        assert_eq!(granted.contains("create daemonsets"), creates_daemon_sets, "{flags}");

        pod::mount_volumes(&terminal, &chart, 9912);
        let printed = terminal.run_for_objects("quorate rbac etc/quorate/config/quorate.yaml");
        assert_eq!(granted, grants(&printed.0[0]), "{flags}");
    }
}

#[test]
#[ignore = "tier: ci"]
fn role_ignores_the_modes_of_other_clusters() {
    let terminal = HelmTestShell::new();
    let own = json!({"name": "own", "kubernetes": {"in_cluster": true}});
    let other = json!({"name": "other", "mode": "auto", "kubernetes": {"kubeconfig": "other"}});
    for (defaults, repairs) in [(json!({"mode": "observe"}), false), (json!({}), true)] {
        let config = json!({"cluster_defaults": defaults, "clusters": [own, other]});
        let values = json!({"cluster": {"enabled": false}, "config": config});
        fs::write(terminal.path("values.yaml"), values.to_string()).unwrap();
        let chart = terminal.render_chart("--values values.yaml");
        assert_eq!(grants(chart.only_of_kind("ClusterRole")).contains("patch nodes"), repairs);
    }
}

/// `doctor` must accept the role in each mode, and the API server must refuse the rest.
#[test]
#[ignore = "tier: full, kubernetes"]
fn observing_server_works_without_write_access() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let kubernetes = LabKubernetes::start_with_nodes(&etcd, &["n1"]);
    let (terminal, port) = (HelmTestShell::new(), free_port());
    fs::copy(kubernetes.kubeconfig(), terminal.path("kubeconfig")).unwrap();
    for (mode, deletes_nodes, finding) in [
        ("observe", "no", "nodes and their leases can be read"),
        ("propose", "yes", "the role allows everything"),
    ] {
        let objects = terminal
            .install_chart(&format!("--set 'cluster.mode={mode},cluster.triggers={{probes}}'"));
        let can = |request: &str| {
            let ask = format!(
                "kubectl auth can-i {request} --all-namespaces --as system:serviceaccount:quorate:quorate"
            );
            String::from_utf8(terminal.try_run(&ask).stdout).unwrap().trim().to_owned()
        };
        eventually(GENEROUS_TIMEOUT, "the role is in force", || {
            can("list nodes") == "yes" && can("delete nodes") == deletes_nodes
        });
        assert_eq!(can("create daemonsets"), "no");

        pod::mount_volumes(&terminal, &objects, port);
        let mut server = pod::start_server_as_pod(&terminal, &objects, &kubernetes);
        let doctor = format!(
            "quorate doctor local --server http://127.0.0.1:{port} --token-file etc/quorate/tokens/oncall-token"
        );
        eventually(GENEROUS_TIMEOUT, finding, || {
            assert!(server.is_running(), "{}", server.log());
            let report = terminal.try_run(&doctor);
            report.status.success() && String::from_utf8_lossy(&report.stdout).contains(finding)
        });
        assert!(!server.log().to_lowercase().contains("forbidden"), "{}", server.log());
        server.sigterm();
    }
}

#[test]
#[ignore = "tier: ci"]
fn unknown_playbook_cannot_be_left_out() {
    let refused = HelmTestShell::new().try_run("quorate rbac --without network-aply");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(2) && error.contains("no such playbook"), "{error}");
}
