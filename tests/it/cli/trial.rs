//! `test`, `simulate` and `backtest`.

mod history;
mod mutations;
mod scripts;

use std::{fs, path::Path};

use quorate::{
    domain::journal::record::Record,
    store::{Append, Batch, Fence, NewEntry, Store as _, StreamName, open_embedded},
};
use serde_json::json;
use tempfile::TempDir;

use crate::{
    api::start_awaiting_approval,
    harness::{CliTestOutput, TestApp, firing_alert, repo_path, run_quorate, webhook_payload},
};

/// Copies the shipped responses and playbooks to a temporary folder, replacing `from` with `to` in `etcd-quorum-lost`.
fn edited_rules_dir(from: &str, to: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for kind in ["responses", "playbooks"] {
        fs::create_dir(folder.path().join(kind)).unwrap();
        for entry in fs::read_dir(repo_path("rules").join(kind)).unwrap() {
            let entry = entry.unwrap();
            fs::copy(entry.path(), folder.path().join(kind).join(entry.file_name())).unwrap();
        }
    }
    edit_quorum_lost_response(folder.path(), from, to);
    folder
}

fn edit_quorum_lost_response(rules: &Path, from: &str, to: &str) {
    let file = rules.join("responses/etcd-quorum-lost.yaml");
    let text = fs::read_to_string(&file).unwrap();
    assert!(text.contains(from), "{from}");
    fs::write(file, text.replace(from, to)).unwrap();
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Runs a scenario in which two of three members are lost, with extra `events` and these expectations.
async fn run_outage_scenario(events: &str, expect: &str) -> CliTestOutput {
    let folder = edited_rules_dir("", "");
    let file = folder.path().join("scenarios/s.yaml");
    fs::create_dir(file.parent().unwrap()).unwrap();
    let scenario = format!(
        "apiVersion: quorate/v1\nkind: Scenario\nmetadata: {{name: s}}\nspec:\n  response: etcd-quorum-lost\n  \
         cluster: {{mode: auto, loss_budget: {{window: 30s}}}}\n  timeline: [{{at: 0s, state: {{etcd.members: \
         {{m2: gone, m3: gone}}}}}}, {{at: 5s, alert: {{labels: {{alertname: etcdNoLeader}}}}}}, {events}]\n  \
         expect:\n{expect}"
    );
    fs::write(&file, scenario).unwrap();
    run_quorate(&["test", path_str(&file)], &[]).await
}

#[tokio::test]
async fn unmet_expectations_report_actual_values() {
    let cases = [
        ("at: 30s, decision: run", "decision: wait"),
        ("at: 5m, decision: wait, reason: grace", "decision: none, reason: none"),
        ("by: 30s, playbook: etcd-rebuild-hosts", "playbook: none"),
        ("from: 3m, by: 5m, incident: pending", "incident: closed"),
        ("by: 5m, run: undone", "run: succeeded"),
        ("by: 5m, outcome: not_confirmed", "outcome: recovered"),
        ("by: 5m, steps: [start, restore]", "steps: ["),
        ("by: 5m, undone: [fence]", "undone: []"),
        ("at: 5m, runs: 0, incidents: 1", "runs: 1, incidents: 1"),
        ("from: 20s, by: 50s, state: {etcd.verdict: healthy}", "etcd.verdict: lost"),
        (
            "at: 5m, metric: 'quorate_data_loss_possible{cluster=\"c1\"}', value: 0",
            "quorate_data_loss_possible{cluster=\"c1\"}: 1",
        ),
        ("at: 5m, metric: quorate_nothing, value: 0", "quorate_nothing{}: no such series"),
        ("by: 5m, state: {etcd.verdict: healthy}", "the expectation was true from the start"),
        ("from: 1s, by: 5m, runs: 0", "runs: 0, the expectation was true from the start"),
        (
            "from: 1s, by: 5m, metric: 'quorate_data_loss_possible{cluster=\"c1\"}', value: 0",
            "the expectation was true from the start",
        ),
    ];
    let expect: Vec<_> =
        cases.iter().map(|(expected, _)| format!("    - {{{expected}}}\n")).collect();
    let ended = run_outage_scenario(
        "{at: 10s, approve: true}, {at: 4m, fail: {action: etcd.restore}}",
        &expect.concat(),
    )
    .await;
    let got: Vec<_> =
        ended.stdout.lines().filter_map(|line| line.strip_prefix("    got: ")).collect();
    assert_eq!((ended.code, got.len()), (1, cases.len() + 2), "{ended:?}");
    assert_eq!(
        got[..2],
        ["no run is in progress", "etcd.restore is never called after this event"]
    );
    for ((expected, there), got) in cases.iter().zip(&got[2..]) {
        assert!(got.starts_with(there), "{expected}: {got}");
    }
    assert!(
        ended.stdout.contains("s.yaml:9: at 30s\n    exp: decision: run\n"),
        "{}",
        ended.stdout
    );
}

#[tokio::test]
async fn changed_decision_fails_shipped_scenario() {
    let folder = edited_rules_dir("grace: {for: 60s", "grace: {for: 5m");
    let (scenarios, report) = (repo_path("rules/scenarios"), folder.path().join("report.xml"));
    let only = ["--run", "etcd-quorum-lost-acts", "--coverage", "--junit", path_str(&report)];
    let ended = run_quorate(
        &[&["test", path_str(&scenarios), path_str(folder.path())], &only[..]].concat(),
        &[],
    )
    .await;
    assert_eq!(ended.code, 1, "{ended:?}");
    for line in [
        "FAILED etcd-quorum-lost-acts\n",
        "    exp: decision: run, playbook: etcd-rebuild-hosts\n    got: decision: wait, playbook: none\n",
        "1 scenario: 0 passed, 1 failed\n",
        "  not reached: rung 1 (etcd-start-members) of etcd-quorum-lost\n",
        "  not reached: undo swap_out of etcd-rebuild-hosts\n",
    ] {
        assert!(ended.stdout.contains(line), "{line}: {}", ended.stdout);
    }
    for reached in [
        "rung 4 (etcd-rebuild-hosts) of",
        "guard grace of etcd-quorum-lost",
        "step promote of etcd-join-member",
    ] {
        assert!(!ended.stdout.contains(reached), "{reached}: {}", ended.stdout);
    }
    let report = fs::read_to_string(report).unwrap();
    assert!(
        report.contains(r#"tests="1" failures="1""#) && report.contains("alertname=&quot;"),
        "{report}"
    );
    assert_eq!(
        run_quorate(&["test", "--run", "no such name"], &[]).await.code,
        2,
        "nothing tested is no success"
    );
}

#[tokio::test]
async fn simulation_follows_assumed_cluster_state() {
    let fired = "deploy/examples/alerts.json";
    let ended = run_quorate(&["simulate", "--alerts", fired, fired], &[]).await;
    assert!(
        ended.stdout.contains("closed: not_confirmed")
            && ended.stdout.contains(": 1 incident, 0 runs"),
        "{ended:?}"
    );
    let ended =
        run_quorate(&["simulate", "--alerts", fired, "--assume", "majority-gone"], &[]).await;
    assert!(ended.stdout.contains("started: etcd-rebuild-hosts"), "{ended:?}");
    let ended = run_quorate(&["simulate", "--alerts", "Cargo.toml"], &[]).await;
    assert!(ended.code == 2 && ended.stderr.contains("Cargo.toml: invalid JSON"), "{ended:?}");
}

#[tokio::test]
async fn simulation_needs_rules_but_no_secrets() {
    let folder = edited_rules_dir("", "");
    let shipped = fs::read_to_string(repo_path("deploy/kubernetes/quorate.yaml")).unwrap();
    let own = shipped.replace("/usr/share/quorate/rules", "responses, playbooks");
    let own = own.replace(r#"{cluster="prod"}"#, r#"{alertname=~".+"}"#);
    let file = folder.path().join("quorate.yaml");
    for (config, code, said_of_it) in [
        (own.clone(), 0, ": 1 incident"),
        (own.replace("playbooks]", "playbooks, more]"), 1, "more does not exist"),
        (own + "  - more.d\n", 1, "cannot read clusters from"),
    ] {
        fs::write(&file, config).unwrap();
        let args =
            ["simulate", "--config", path_str(&file), "--alerts", "deploy/examples/alerts.json"];
        let ended = run_quorate(&args, &[]).await;
        let is_said = ended.stdout.contains(said_of_it) || ended.stderr.contains(said_of_it);
        assert!(ended.code == code && is_said, "{ended:?}");
    }
}

#[tokio::test]
async fn simulated_node_repair_follows_host_access() {
    let folder = tempfile::tempdir().unwrap();
    let (config, alerts) = (folder.path().join("quorate.yaml"), folder.path().join("alerts.json"));
    let fired = firing_alert(&json!({"alertname": "KubeNodeNotReady", "node": "n1"}));
    fs::write(&alerts, webhook_payload(&json!([fired])).to_string()).unwrap();
    for (nodes, playbook) in
        [("", "node-drain"), (", nodes: {transport: ssh}", "node-restart-kubelet")]
    {
        let entry = format!("clusters: [{{name: eks, kubernetes: {{in_cluster: true{nodes}}}}}]");
        fs::write(&config, entry).unwrap();
        let args = [
            "simulate",
            "--assume=nodes-down",
            "--config",
            path_str(&config),
            "--alerts",
            path_str(&alerts),
        ];
        let ended = run_quorate(&args, &[]).await;
        let first = ended.stdout.lines().find(|line| line.contains("started: "));
        assert!(first.is_some_and(|line| line.contains(playbook)), "{ended:?}");
    }
}

#[tokio::test]
async fn only_outages_beyond_grace_start_runs() {
    let outage = |year: u32, end: &str| {
        let mut one =
            firing_alert(&json!({"alertname": "etcdInsufficientMembers", "cluster": "c1"}));
        one["startsAt"] = json!(format!("{year}-03-01T00:00:00Z"));
        (one["status"], one["endsAt"]) =
            (json!("resolved"), json!(format!("{year}-03-01T00:{end}Z")));
        webhook_payload(&json!([one])).to_string()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        [outage(2025, "05:00"), outage(2015, "00:30"), outage(2025, "05:00")].join("\n"),
    )
    .unwrap();
    let ended = run_quorate(
        &["simulate", "--alerts", path_str(file.path()), "--assume", "majority-stopped"],
        &[],
    )
    .await;
    let started: Vec<_> =
        ended.stdout.lines().filter(|line| line.contains("started: etcd-start-members")).collect();
    assert!(matches!(started[..], [one] if one.starts_with("2025-03-01T00:01:")), "{ended:?}");
    assert!(ended.stdout.contains(": 2 incidents, 1 run"), "{ended:?}");
}

#[tokio::test]
async fn alert_ending_before_start_resolves() {
    let episode = |(start, end): (&str, &str)| {
        let mut one =
            firing_alert(&json!({"alertname": "etcdInsufficientMembers", "cluster": "c1"}));
        (one["status"], one["startsAt"], one["endsAt"]) =
            (json!("resolved"), json!(start), json!(end));
        webhook_payload(&json!([one])).to_string()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let episodes = [
        ("2025-03-01T00:00:00Z", "2025-03-01T00:00:20Z"),
        ("2025-03-01T00:10:00Z", "2025-03-01T00:00:05Z"),
        ("2025-03-01T00:20:00Z", "0001-01-01T00:00:00Z"),
        ("2025-03-01T00:30:00Z", "2025-03-01T00:30:20Z"),
    ];
    fs::write(&file, episodes.map(episode).join("\n")).unwrap();
    let ended = run_quorate(&["simulate", "--alerts", path_str(file.path())], &[]).await;
    assert!(ended.stdout.contains(": 4 incidents, 0 runs"), "{ended:?}");
}

/// Copies the server's journal for `c1` into an embedded store in a temporary folder.
pub(crate) async fn copy_journal_to_store(app: &TestApp) -> TempDir {
    let (folder, stream) = (tempfile::tempdir().unwrap(), StreamName::Cluster("c1".into()));
    let entries = app.store.read(&stream, 0).await.unwrap().into_iter().map(|entry| {
        NewEntry::from_record(
            &Record::decode(&entry.kind, entry.ver, &entry.body).unwrap(),
            entry.at,
        )
        .unwrap()
    });
    let append = Append { stream, expected_n: 0, fence: Fence(1), entries: entries.collect() };
    let store = open_embedded(folder.path(), "1.0.0").unwrap();
    store.commit(Batch { appends: vec![append], ..Batch::default() }).await.unwrap();
    store.close().await.unwrap();
    folder
}

#[tokio::test]
async fn backtest_reports_only_changed_decisions() {
    let (app, _) = start_awaiting_approval().await;
    let store = copy_journal_to_store(&app).await;
    let as_served = ("{for: 60s, samples: 6, max_gap: 15s}", "{for: 1s, samples: 2, max_gap: 1s}");
    for (from, to, now) in [
        ("", "", None),
        ("cooldown: 5m", "cooldown: 1h", None),
        ("{for: 1s,", "{for: 10m,", Some("wait (grace): `confirm` had held for")),
        ("tolerance: 0s", "tolerance: 10m", Some("wait (tolerance) until")),
        (
            "confirm: 'etcd.verdict",
            "confirm: 'size(etcd.voters) > 3 && etcd.verdict",
            Some("skip (not_confirmed)"),
        ),
        (
            "capabilities && etcd.verdict !=",
            "capabilities && etcd.verdict ==",
            Some("skip (no_playbook)"),
        ),
        ("quorum.firing > 0", "quorum.firing > 1", Some("`when` is false")),
        (
            r#"="etcdInsufficientMembers", pod="""#,
            r#"="etcdInsufficientMembers", pod="other""#,
            Some("not opened: no signal matches"),
        ),
        // The matcher of `quorum` moves to another signal.
        (
            "    quorum:  ",
            "    quorum: '{alertname=\"Other\"}'\n    moved:  ",
            Some("`when` is false"),
        ),
    ] {
        let rules = edited_rules_dir(as_served.0, as_served.1);
        edit_quorum_lost_response(rules.path(), from, to);
        let ended = run_quorate(
            &["backtest", path_str(rules.path()), "--store", path_str(store.path())],
            &[],
        )
        .await;
        assert_eq!(ended.code, i32::from(now.is_some()), "{to}: {ended:?}");
        let line = now.map_or("0 of 1 incident".into(), |now| format!("    now:  {now}"));
        assert!(
            ended.stdout.contains(&line) && !ended.stdout.contains("; 0 decisions"),
            "{to}: {ended:?}"
        );
    }
    app.stop().await;
}

#[tokio::test]
async fn backtest_applies_cluster_overrides() {
    let (app, _) = start_awaiting_approval().await;
    let store = copy_journal_to_store(&app).await;
    let rules = edited_rules_dir(
        "{for: 60s, samples: 6, max_gap: 15s}",
        "{for: 1s, samples: 2, max_gap: 1s}",
    );
    for (change, expected) in [
        ("clusters: [c1], grace: {for: 10m}", "now:  wait (grace)"),
        ("clusters: [c1], disabled: true", "now:  not opened"),
        ("clusters: [c2], grace: {for: 10m}", "0 of 1 incident"),
    ] {
        let head = "apiVersion: quorate/v1\nkind: Override\nmetadata: {name: mine}";
        let document = format!("{head}\nspec: {{response: etcd-quorum-lost, {change}}}\n");
        fs::write(rules.path().join("responses/mine.yaml"), document).unwrap();
        let ended = run_quorate(
            &["backtest", path_str(rules.path()), "--store", path_str(store.path())],
            &[],
        )
        .await;
        assert!(ended.stdout.contains(expected), "{change}: {ended:?}");
    }
    app.stop().await;
}
