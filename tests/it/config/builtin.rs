//! The built-in rules: their export, and their use across restarts and backups.

use std::{fs, path::Path};

use quorate::store::open_embedded;

use crate::{
    harness::{repo_path, run_quorate},
    serve::start_server_with_log,
};

async fn starts_with_builtin_rules(dir: &Path, store: &str) -> bool {
    let file = dir.join("quorate.yaml");
    fs::write(&file, format!("listen: 127.0.0.1:0\nstore: {{embedded: {{path: {store}}}}}\n"))
        .unwrap();
    let (mut server, _, _, log) = start_server_with_log(file.to_str().unwrap()).await;
    server.kill().await.unwrap();
    assert!(log.contains("rules loaded"), "{log}");
    log.contains(r#""source":"builtin""#)
}

#[tokio::test]
async fn default_survives_restart_and_backup() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    open_embedded(&dir.path().join("old"), "0.1.0").unwrap().close().await.unwrap();
    for (store, expected) in [("new", true), ("old", false)] {
        for _ in 0..2 {
            assert_eq!(starts_with_builtin_rules(dir.path(), store).await, expected, "{store}");
        }
        let copy = format!("{store}-copy");
        let backup =
            run_quorate(&["store", "backup", &path(store), "--to", &path(&copy)], &[]).await;
        assert_eq!(backup.code, 0, "{backup:?}");
        assert_eq!(starts_with_builtin_rules(dir.path(), &copy).await, expected, "{copy}");
    }
}

#[tokio::test]
async fn export_writes_rules_and_keeps_edits() {
    let dir = tempfile::tempdir().unwrap();
    let export = ["rules", "export", dir.path().to_str().unwrap()];
    for _ in 0..2 {
        assert_eq!(run_quorate(&export, &[]).await.code, 0);
    }
    for kind in ["responses", "playbooks", "scenarios", "schemas", "alerts"] {
        let entries = fs::read_dir(repo_path("rules").join(kind)).unwrap().map(Result::unwrap);
        for entry in entries.filter(|entry| entry.path().is_file()) {
            let copy = dir.path().join(kind).join(entry.file_name());
            assert!(fs::read(copy).unwrap() == fs::read(entry.path()).unwrap(), "{entry:?}");
        }
    }
    let edited = dir.path().join("playbooks/node-drain.yaml");
    fs::write(&edited, "mine").unwrap();
    fs::remove_dir_all(dir.path().join("alerts")).unwrap();
    let refused = run_quorate(&export, &[]).await;
    assert!(refused.code == 1 && refused.stderr.contains("node-drain.yaml"), "{refused:?}");
    assert_eq!(fs::read_to_string(edited).unwrap(), "mine");
    assert!(!dir.path().join("alerts").exists());
}

#[tokio::test]
async fn export_sets_runbook_url() {
    let dir = tempfile::tempdir().unwrap();
    let export = |url| ["rules", "export", dir.path().to_str().unwrap(), "--runbook-url", url];
    for bad in ["wiki", "https://wiki.example/a#b", "javascript:alert(1)"] {
        assert_eq!(run_quorate(&export(bad), &[]).await.code, 2, "{bad}");
    }
    assert_eq!(run_quorate(&export("https://wiki.example/run books?v={{x}}"), &[]).await.code, 0);
    let alerts = fs::read_to_string(dir.path().join("alerts/etcd.yaml")).unwrap();
    assert!(alerts.contains("https://wiki.example/run%20books?v=%7B%7Bx%7D%7D#etcdnoleader"));
    assert!(!alerts.contains("file://"));
}

#[tokio::test]
async fn omitting_builtin_rules_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.yaml");
    let own = repo_path("deploy/examples/own-alerts/rollback.yaml");
    // Nothing listens on port 1, so the other checks of `doctor` fail at once.
    let server = "{name: c, cluster: {server: 'http://127.0.0.1:1'}}";
    let kubeconfig = format!(
        "{{current-context: c, contexts: [{{name: c, context: {{cluster: c}}}}], clusters: [{server}]}}"
    );
    fs::write(dir.path().join("kubeconfig"), kubeconfig).unwrap();
    let cluster = "{name: prod, etcd: {endpoints: ['http://127.0.0.1:1']}, kubernetes: {kubeconfig: kubeconfig}}";
    for (builtin, is_reported) in [("", true), ("builtin, ", false)] {
        let text = format!("rules: [{builtin}{}]\nclusters: [{cluster}]\n", own.display());
        fs::write(&file, text).unwrap();
        let path = file.to_str().unwrap();
        for command in [&["check", path][..], &["doctor", "--config", path]] {
            let output = run_quorate(command, &[]).await;
            let words = output.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
            assert_eq!(
                words.contains("response covers etcd or the nodes"),
                is_reported,
                "{output:?}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn exported_file_is_checked_against_the_builtin_rules() {
    for file in ["responses/etcd-quorum-lost.yaml", "responses/node-not-ready.yaml"] {
        let path = repo_path("rules").join(file);
        let output = run_quorate(&["check", path.to_str().unwrap()], &[]).await;
        assert_eq!(output.stdout, "1 file and the built-in rules: no problems\n", "{output:?}");
    }
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn builtin_scenarios_run_beside_own_ones() {
    let dir = tempfile::tempdir().unwrap();
    fs::copy(repo_path("rules/playbooks/node-drain.yaml"), dir.path().join("drain.yaml")).unwrap();
    let builtin = fs::read_to_string(repo_path("rules/scenarios/node-problem.yaml")).unwrap();
    let own = builtin.replace("name: node-problem-diagnoses", "name: node-problem-diagnoses-too");
    let own =
        own.split("\n---").find(|document| document.contains("node-problem-diagnoses")).unwrap();
    fs::write(dir.path().join("scenario.yaml"), own).unwrap();
    let test = ["test", dir.path().to_str().unwrap(), "--run", "node-problem-diagnoses"];
    let output = run_quorate(&test, &[]).await;
    for line in ["ok     node-problem-diagnoses-too\n", "ok     node-problem-diagnoses\n"] {
        assert!(output.stdout.contains(line), "{output:?}");
    }
}
