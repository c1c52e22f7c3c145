//! Checks that the reference pages, runbooks and alerts agree with the program.

use std::{collections::BTreeMap, fs};

use quorate::{
    domain::base::time::{format_duration, parse_duration},
    sim::SimulatedMemberState,
};
use quorate_domain::node::conditions::{
    DEFAULT_REMEDIES, FLAPPING, is_problem_when_true_by_default,
};
use serde_json::{Value, json};

use crate::{
    harness::{TestApp, quorum_alert, repo_path, run_quorate},
    intake::webhook::metric_value,
};

#[tokio::test]
async fn rules_reference_matches_explain() {
    let written = fs::read_to_string(repo_path("docs/reference/rules.md")).unwrap();
    assert!(
        run_quorate(&["explain"], &[]).await.stdout == written,
        "run `quorate explain >docs/reference/rules.md`"
    );
    for (id, part) in [
        ("q217", "without an `undo`"),
        ("loss_budget", "approve"),
        ("etcd.restore", "`snapshot`"),
        ("spec.grace.samples", "2 to 1000"),
        ("etcd.verdict", "leaderless_alive"),
        ("quorum", "majority"),
    ] {
        assert!(run_quorate(&["explain", id], &[]).await.stdout.contains(part), "{id}");
    }
    let wrong = run_quorate(&["explain", "etcd.restor"], &[]).await;
    assert!(wrong.code == 1 && wrong.stderr.contains("did you mean `etcd.restore`"), "{wrong:?}");
}

fn read_repo_file(path: &str) -> String {
    fs::read_to_string(repo_path(path)).unwrap()
}

/// Parses the YAML files of a folder.
fn parse_yaml_files(folder: &str) -> Vec<Value> {
    let paths = fs::read_dir(repo_path(folder)).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| path.extension().is_some_and(|end| end == "yaml"));
    files.map(|path| serde_yaml::from_str(&fs::read_to_string(path).unwrap()).unwrap()).collect()
}

/// The items of the list `inner` in each item of the list `outer`.
fn nested_items<'v>(
    files: &'v [Value],
    outer: &'v str,
    inner: &'v str,
) -> impl Iterator<Item = &'v Value> {
    let groups = files.iter().flat_map(move |file| file[outer].as_array().unwrap());
    groups.filter_map(move |group| group[inner].as_array()).flatten()
}

#[test]
fn runbook_sections_match_alerts_and_responses() {
    let runbook = read_repo_file("docs/runbooks.md");
    let sections = runbook.split("\n## ").skip(1).map(|part| part.split_once('\n').unwrap());
    let mut sections: BTreeMap<&str, &str> = sections.collect();
    let mut take = |name: &str| {
        let section = sections.remove(name).unwrap_or_else(|| panic!("no section {name}"));
        assert!(section.contains("**quorate:** ") && section.contains("**You:** "), "{name}");
        section
    };
    for rule in nested_items(&parse_yaml_files("rules/alerts"), "groups", "rules") {
        let (name, url) = (rule["alert"].as_str().unwrap(), &rule["annotations"]["runbook_url"]);
        let place = format!("/docs/runbooks.md#{}", name.to_lowercase());
        assert!(url.as_str().is_some_and(|url| url.ends_with(&place)), "{name}");
        take(name);
    }
    let sent_by_quorate = take("QuorateNotice");
    for (kind, _) in quorate::targets::monitoring::notify::KINDS {
        assert!(sent_by_quorate.contains(&format!("`{kind}`")), "{kind}");
    }
    for response in parse_yaml_files("rules/responses") {
        let (name, spec) = (response["metadata"]["name"].as_str().unwrap(), &response["spec"]);
        let (section, ladder) = (take(name), spec["ladder"].as_array().unwrap());
        let grace = parse_duration(spec["grace"]["for"].as_str().unwrap()).unwrap();
        let playbooks =
            ladder.iter().map(|rung| format!("`{}`", rung["playbook"].as_str().unwrap()));
        for told in playbooks.chain([format!(" {}", format_duration(grace))]) {
            assert!(section.contains(&told), "the section {name} lacks {told}");
        }
    }
    assert!(sections.is_empty(), "{:?}", sections.keys());
}

/// A condition with a default remedy is repaired only if an alert opens an incident for it.
#[test]
fn problem_alert_lists_default_conditions() {
    let files = parse_yaml_files("rules/alerts");
    let mut rules = nested_items(&files, "groups", "rules");
    let rule = rules.find(|rule| rule["alert"] == "KubeNodeProblem").unwrap();
    // The other two have alerts of their own.
    let names = DEFAULT_REMEDIES.iter().map(|(name, _)| *name);
    let names: Vec<_> = names.filter(|name| !["DiskPressure", FLAPPING].contains(name)).collect();
    let expr: String = rule["expr"].as_str().unwrap().split_whitespace().collect();
    for status in [true, false] {
        let bad: Vec<_> = names
            .iter()
            .copied()
            .filter(|name| is_problem_when_true_by_default(name) == status)
            .collect();
        let matcher = format!("status=\"{status}\",condition=~\"{}\"", bad.join("|"));
        assert!(expr.contains(&matcher), "{matcher}");
    }
}

/// Every shipped alert must have a case in `rules/alerts/tests` that expects a `cluster` label. `promtool test rules`
/// runs those cases, and so checks that the alert really has the label.
#[test]
fn alert_tests_expect_cluster_label() {
    let tests = parse_yaml_files("rules/alerts/tests");
    for rule in nested_items(&parse_yaml_files("rules/alerts"), "groups", "rules") {
        let name = format!("alertname={}", rule["alert"]);
        let is_seen = nested_items(&tests, "tests", "promql_expr_test").any(|test| {
            let samples = test["exp_samples"].as_array().unwrap().iter();
            samples.map(|one| one["labels"].as_str().unwrap()).any(|labels| {
                let is_its =
                    labels.contains(&name) || test["expr"].as_str().unwrap().contains(&name);
                is_its && labels.contains("cluster=")
            })
        });
        assert!(is_seen, "no test of rules/alerts/tests expects {} with a cluster", rule["alert"]);
    }
}

/// An incident that only an operator can unblock must appear in `quorate_incidents_blocked` with its reason. The alerts
/// `QuorateAsks` and `QuorateCannotRepair` depend on that metric.
#[tokio::test]
async fn blocked_incident_is_exported_as_metric() {
    for (reason, tools) in [("permanence", None), ("version", Some("3.3.0"))] {
        let app = TestApp::start().await;
        tools.inspect(|version| app.patient.set_tools_version(version));
        app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
        app.patient.set_member_state("m2", SimulatedMemberState::Gone);
        app.patient.set_member_state("m3", SimulatedMemberState::Unmounted);
        assert!(!app.get("/metrics").await.text.contains("quorate_incidents_blocked{"));
        app.post_alerts(&json!([quorum_alert()])).await;
        app.eventually("/api/v1/incidents", |all| all["items"][0]["decision"]["reason"] == reason)
            .await;
        let labels = format!("cluster=\"c1\",response=\"etcd-quorum-lost\",reason=\"{reason}\"");
        assert_eq!(
            metric_value(&app, &format!("quorate_incidents_blocked{{{labels}}}")).await.to_string(),
            "1"
        );
        app.stop().await;
    }
}

#[tokio::test]
async fn subcommands_have_man_pages() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run_quorate(&["man", dir.path().to_str().unwrap()], &[]).await.code, 0);
    assert!(fs::read_to_string(dir.path().join("quorate-approve.1")).unwrap().contains("digest"));
    assert!(dir.path().join("quorate.1").exists() && !dir.path().join("quorate-child.1").exists());
}

/// `quorate why` prints a playbook's advice, so its commands should name the cluster instead of a placeholder.
#[test]
fn playbooks_have_no_cluster_placeholder() {
    for file in fs::read_dir(repo_path("rules/playbooks")).unwrap() {
        let path = file.unwrap().path();
        let text = quorate_domain::rules::playbook::phases::inline_phases(
            &fs::read_to_string(&path).unwrap(),
        );
        let said: Value = serde_yaml::from_str(&text).unwrap();
        assert!(
            !said.to_string().contains(" CLUSTER"),
            "{}: write ${{cluster.name}}",
            path.display()
        );
    }
}
