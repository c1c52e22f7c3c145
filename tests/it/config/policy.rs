//! `policy` in the configuration: `check`, `quorate policy`, and overrides that remove approvals.

use std::fs;

use tempfile::TempDir;

use crate::harness::{CliTestOutput, TestApp, cluster_entry_yaml, run_quorate};

const WEB_UNATTENDED: &str = "mode: propose
policy:
  - {nodes: role=database, mode: propose}
  - {playbooks: [node-drain], nodes: 'pool in (web, batch)', mode: auto}
  - {playbooks: [etcd-defragment], mode: auto}
";

/// A configuration whose cluster has Kubernetes, and begins with `settings`.
fn config_dir(settings: &str, rules: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let own = if rules.is_empty() { "" } else { ", mine.yaml" };
    let config = format!("rules: [builtin{own}]\nclusters: [c1.yaml]\n");
    let cluster =
        format!("{settings}kubernetes: {{in_cluster: true}}\n{}", cluster_entry_yaml("c1"));
    for (name, text) in [("quorate.yaml", &*config), ("c1.yaml", &cluster), ("mine.yaml", rules)] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

async fn run_with_config(dir: &TempDir, args: &[&str]) -> CliTestOutput {
    let file = dir.path().join("quorate.yaml");
    run_quorate(&[args, &[file.to_str().unwrap()]].concat(), &[]).await
}

fn squeezed(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn check_reports_an_entry_at_its_line() {
    for (entry, code, text) in [
        ("{playbooks: [node-drian], mode: auto}", "Q301", "did you mean `node-drain`?"),
        ("{nodes: 'pool in web', mode: propose}", "Q113", "invalid selector"),
        ("{nodes: pool=web, mode: auto}", "error", "must name its playbooks"),
        ("{nodes: 'role=database, gpu', mode: observe}", "Q432", "entry 1 matches first"),
        ("{playbooks: [etcd-compact], nodes: gpu, mode: auto}", "Q432", "not about a node"),
        ("{playbooks: [node-release], mode: auto}", "Q432", "needs an attestation"),
        ("{mode: propose}", "Q432", "not started unattended"),
    ] {
        let policy = "mode: propose\npolicy:\n  - {nodes: role=database, mode: propose}\n";
        let output =
            run_with_config(&config_dir(&format!("{policy}  - {entry}\n"), ""), &["check"]).await;
        let all = squeezed(&(output.stdout + &output.stderr));
        assert!([code, text, "c1.yaml:4:"].iter().all(|part| all.contains(part)), "{entry}: {all}");
        assert_eq!(output.code == 0, code == "Q432", "{entry}: {all}");
    }
}

#[tokio::test]
async fn check_warns_of_a_protection_that_comes_too_late() {
    let policy = "policy:\n  - {playbooks: [node-drain], mode: auto}\n  - {nodes: role=database, mode: propose}\n";
    let output = run_with_config(&config_dir(policy, ""), &["check"]).await;
    let all = squeezed(&(output.stdout + &output.stderr));
    assert!(
        all.contains("node-drain still runs unattended") && all.contains("c1.yaml:3:"),
        "{all}"
    );
}

#[tokio::test]
async fn table_is_the_same_with_and_without_a_server() {
    let offline =
        run_with_config(&config_dir(WEB_UNATTENDED, ""), &["policy", "c1", "--config"]).await;
    let table = squeezed(&offline.stdout);
    for row in [
        "node-drain nodes role=database asks policy entry 1",
        "node-drain nodes pool in (web, batch) automatic policy entry 2",
        "node-drain other nodes asks the response's mode: propose",
        "etcd-defragment automatic policy entry 3",
        "etcd-rebuild-hosts asks the cluster's mode: propose",
    ] {
        assert!(table.contains(row), "{row}: {offline:?}");
    }

    let app = TestApp::start_from_files().await;
    let settings = format!("{WEB_UNATTENDED}kubernetes: {{in_cluster: true}}\netcd:\n");
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", &settings);
    assert_eq!(app.reload().await.code, 200);
    assert_eq!(squeezed(&app.cli(&["policy", "c1"]).await.stdout).replace(" (0)", ""), table);
    assert!(app.get("/ui/clusters/c1").await.text.contains("policy entry 3"));
    app.stop().await;
}

#[tokio::test]
async fn override_names_what_it_makes_unattended() {
    let rules = "apiVersion: quorate/v1\nkind: Override\nmetadata: {name: mine, description: Mine.}\n\
                 spec: {response: node-not-ready, mode: auto}\n";
    let dir = config_dir("mode: auto\nlabels: {machines: cluster-api}\n", rules);
    let output = run_with_config(&dir, &["check"]).await;
    let note = output.stdout.lines().find(|line| line.starts_with("note: The override mine"));
    assert!(note.is_some_and(|note| note.contains("node-replace")), "{output:?}");
    assert!(output.code == 0 && !output.stderr.contains("override"), "{output:?}");
}
