//! A fault that no alert has reported shows in every status, with a command that repairs it.

use quorate::{
    domain::rules::scenario::state::SimulatedChange,
    sim::{FakeTarget, QuotaFullCause, SimulatedMemberState, SimulatedNodeState},
};
use serde_json::{Value, json};

use crate::harness::{TestApp, firing_alert};

const CLUSTER_PATH: &str = "/api/v1/clusters/c1";
const IDLE: &str = "No action is needed";

/// Runs the first `quorate run` command of a page. Its arguments contain no spaces.
async fn run_as_advised(app: &TestApp, page: &str) {
    let (_, command) = page.split_once(": quorate run ").unwrap_or_else(|| panic!("{page}"));
    let words = command.lines().next().unwrap().split(' ').map(|word| word.trim_matches('\''));
    let ended = app.cli(&["run"].into_iter().chain(words).collect::<Vec<_>>()).await;
    assert_eq!(ended.code, 0, "{page}: {ended:?}");
}

/// Approves the newest run if it asks, and waits until it has succeeded and no problem is left.
async fn finish_repair(app: &TestApp) {
    let rests = |runs: &Value| {
        ["awaiting_approval", "succeeded"].iter().any(|state| runs["items"][0]["state"] == *state)
    };
    let runs = app.eventually("/api/v1/runs", rests).await;
    if runs["items"][0]["state"] == "awaiting_approval" {
        let id = runs["items"][0]["id"].as_str().unwrap();
        assert_eq!(app.cli(&["approve", id, "--reason", "test"]).await.code, 0);
    }
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    app.eventually(CLUSTER_PATH, |cluster| cluster["problems_total"] == 0).await;
}

#[tokio::test]
async fn current_problem_outranks_successful_run() {
    let app = TestApp::start().await;
    app.eventually(CLUSTER_PATH, |cluster| cluster["verdict"] == "healthy").await;
    // The first full probe must see the member serve before its host's reports count.
    app.cli(&["doctor", "c1"]).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Stopped);
    let is_advised = |cluster: &Value| cluster["problems"][0]["next"][0]["action"] == "run";
    let problem = app.eventually(CLUSTER_PATH, is_advised).await["problems"][0].take();
    assert_eq!(
        (&problem["kind"], &problem["subject"]),
        (&json!("member_down"), &json!({"member": "m2"}))
    );
    run_as_advised(&app, &app.cli(&["why", "c1"]).await.stdout).await;
    finish_repair(&app).await;
    assert!(app.cli(&["why", "c1"]).await.stdout.contains(IDLE));
    let old_run = app.get("/api/v1/runs").await.json["items"][0]["id"].take();

    app.patient.change(&SimulatedChange::Full(QuotaFullCause::History));
    app.eventually(CLUSTER_PATH, is_advised).await;
    let summary = "etcd in c1 rejects writes, because its database is full.";
    for command in [&["why", old_run.as_str().unwrap()][..], &["clusters"], &["clusters", "c1"]] {
        let page = app.cli(command).await.stdout;
        assert!(page.contains(summary) && !page.contains(IDLE), "{command:?}: {page}");
    }
    let gauge = r#"quorate_problems{cluster="c1",kind="no_space",impact="outage"} 1"#;
    assert!(app.get("/metrics").await.text.contains(gauge));
    for path in ["/ui", "/ui/clusters/c1"] {
        let page = app.get(path).await.text;
        assert!(
            page.contains(summary) && page.contains(">Run etcd-free-space</strong></a>"),
            "{page}"
        );
    }
    let page = app.cli(&["why", "c1"]).await.stdout;
    assert!(
        page.starts_with("Outage since ") && page.lines().next().unwrap().ends_with(summary),
        "{page}"
    );
    run_as_advised(&app, &page).await;
    finish_repair(&app).await;
    app.stop().await;
}

#[tokio::test]
async fn why_takes_a_node() {
    let target = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app =
        TestApp::start_with_nodes(target.nodes(["n1", "n2", "n3", "n4", "n5"]), |_, _| {}).await;
    let page = app.cli(&["why", "n5"]).await.stdout;
    assert!(page.starts_with("Node n5 in c1 is ready") && page.contains(IDLE), "{page}");
    app.patient.set_node("n5", SimulatedNodeState::NotReady);
    app.eventually(CLUSTER_PATH, |cluster| cluster["problems"][0]["kind"] == "node_down").await;
    for name in ["n5", "c1/n5"] {
        let page = app.cli(&["why", name]).await.stdout;
        assert!(page.contains("Node n5 in c1 is not ready") && !page.contains(IDLE), "{page}");
    }
    let labels = json!({"alertname": "KubeNodeNotReady", "cluster": "c1", "node": "n5"});
    app.post_alerts(&json!([firing_alert(&labels)])).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "awaiting_approval").await;
    assert!(app.cli(&["why", "n5"]).await.stdout.contains("To approve: quorate approve"));
    for name in ["n9", "c1/n9"] {
        let ended = app.cli(&["why", name]).await;
        assert!(ended.code == 1 && ended.stderr.contains("node"), "{ended:?}");
    }
    app.stop().await;
}
