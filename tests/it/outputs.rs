//! What every view says about the same states of a cluster.
//!
//! With `QUORATE_RECORD=DIR`, each test writes all its views there, so that two versions can be compared.

use std::{env, fmt::Write as _, fs, path::Path};

use quorate::{
    domain::rules::{action::ErrorKind, scenario::state::SimulatedChange},
    sim::{Fault, FaultBehavior, FaultedRequestKind, QuotaFullCause, SimulatedMemberState},
};
use regex::Regex;
use serde_json::{Value, json};

use crate::{
    cli::normalize_output,
    harness::{TestApp, firing_alert, quorum_alert},
    notices::outages::{Pager, WAITING_RUNS, await_metric, fail_nodes, start_with_nodes},
    ui::get_page_as_approver,
};

const CLUSTER: &str = "/api/v1/clusters/c1";

/// The text of a page, with a line for each block.
async fn page_text(app: &TestApp, path: &str) -> String {
    let mut text = get_page_as_approver(app, path).await;
    for (pattern, with) in [
        (r"(?s)^.*<main[^>]*>|</main>.*$|<(svg|dialog)\b.*?</(svg|dialog)>", ""),
        (r"</(p|div|li|h\d|tr|dd|summary)>", "\n"),
        (r"<[^>]*>", " "),
        (r"\b\d+[smh] ago|\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC", "TIME"),
        (r" +", " "),
        (r"\s*\n\s*", "\n"),
    ] {
        text = Regex::new(pattern).unwrap().replace_all(&text, with).into_owned();
    }
    text
}

async fn all_views(app: &TestApp, pager: &Pager) -> String {
    let mut all = String::new();
    let mut add = |title: &str, text: String| writeln!(all, "==== {title}\n{text}").unwrap();
    let ids = async |kind: &str| {
        let items = app.get(&format!("/api/v1/{kind}")).await.json["items"].take();
        let first = items[0]["id"].as_str().map(str::to_owned);
        first.map(|id| (kind.to_owned(), id))
    };
    let records = [ids("incidents").await, ids("runs").await, ids("losses").await];
    add("cluster", format!("{:#}", app.get(CLUSTER).await.json));
    for command in ["why c1", "clusters c1", "clusters", "doctor c1"] {
        add(command, app.cli(&command.split(' ').collect::<Vec<_>>()).await.stdout);
    }
    for path in ["/ui", "/ui/clusters/c1", "/ui/alerts"] {
        add(path, page_text(app, path).await);
    }
    for (kind, id) in records.iter().flatten() {
        add(kind, app.cli(&["why", id, "--full"]).await.stdout);
        add(kind, page_text(app, &format!("/ui/{kind}/{id}")).await);
    }
    if let Some((_, id)) = &records[0] {
        add("report", app.cli(&["report", id]).await.stdout);
    }
    let metrics = app.get("/metrics").await.text;
    add("metrics", metrics.lines().filter(|it| it.starts_with("quorate_problems")).collect());
    for event in &pager.events {
        let payload = &event["payload"];
        let fields = [&event["dedup_key"], &event["event_action"], &payload["severity"]];
        add("page", format!("{} {}", json!(fields), payload["custom_details"]));
    }
    all
}

/// Checks that `why` and the UI state the same problem, and records every view if that is asked for.
async fn check_views(name: &str, (app, mut pager): (TestApp, Pager), problem: &str) {
    let why = app.cli(&["why", "c1"]).await.stdout;
    for view in [why, page_text(&app, "/ui").await, page_text(&app, "/ui/clusters/c1").await] {
        assert!(view.contains(problem) || env::var_os("QUORATE_RECORD").is_some(), "{view}");
    }
    if let Some(folder) = env::var_os("QUORATE_RECORD") {
        pager.settle().await;
        let views = normalize_output(&all_views(&app, &pager).await);
        fs::write(Path::new(&folder).join(name), views).unwrap();
    }
    app.stop().await;
}

async fn lose_majority(m3: SimulatedMemberState) -> (TestApp, Pager) {
    let (app, pager) = start_with_nodes("").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", m3);
    app.post_alerts(&json!([quorum_alert()])).await;
    (app, pager)
}

async fn await_run(app: &TestApp, state: &str) -> String {
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == state).await;
    runs["items"][0]["id"].as_str().unwrap().to_owned()
}

async fn approve(app: &TestApp) {
    let run = await_run(app, "awaiting_approval").await;
    assert_eq!(app.cli(&["approve", &run, "--reason=x"]).await.code, 0);
}

#[tokio::test]
#[ignore = "tier: full"]
async fn member_down() {
    let (app, pager) = start_with_nodes("").await;
    app.patient.set_member_state("m3", SimulatedMemberState::Stopped);
    app.eventually(CLUSTER, |c1| c1["verdict"] == "degraded").await;
    check_views("member-down", (app, pager), "etcd member m3 in c1 is down.").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn rebuild_requested() {
    let (app, pager) = lose_majority(SimulatedMemberState::Gone).await;
    await_run(&app, "awaiting_approval").await;
    check_views("request", (app, pager), "etcd in c1 has lost quorum").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn attestation_needed() {
    let (app, pager) = lose_majority(SimulatedMemberState::Unmounted).await;
    let is_asking = |all: &Value| all["items"][0]["decision"]["reason"] == "permanence";
    app.eventually("/api/v1/incidents", is_asking).await;
    check_views("attestation", (app, pager), "etcd in c1 has lost quorum").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn rebuilt_with_loss() {
    let (app, pager) = lose_majority(SimulatedMemberState::Gone).await;
    approve(&app).await;
    await_run(&app, "succeeded").await;
    check_views("loss", (app, pager), "Possible data loss").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn rebuild_parked() {
    let (app, pager) = lose_majority(SimulatedMemberState::Gone).await;
    let fails = FaultBehavior::Fails(ErrorKind::Tool);
    app.patient
        .add_fault(Fault::new(FaultedRequestKind::Act, "etcd.compare", fails).from_nth_call(1));
    approve(&app).await;
    await_run(&app, "parked").await;
    check_views("parked", (app, pager), "arked").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn nodes_down() {
    let (app, pager) = start_with_nodes("").await;
    fail_nodes(&app, &["n11", "n12", "n13", "n14"]).await;
    await_metric(&app, WAITING_RUNS, "4").await;
    check_views("nodes", (app, pager), "4 nodes in c1 alerted together.").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn database_full_and_paused() {
    let (app, pager) = start_with_nodes("").await;
    assert_eq!(app.cli(&["pause", "c1", "--reason=x"]).await.code, 0);
    app.patient.change(&SimulatedChange::Full(QuotaFullCause::History));
    let alert = json!({"alertname": "etcdDatabaseQuotaLowSpace", "cluster": "c1"});
    app.post_alerts(&json!([firing_alert(&alert)])).await;
    app.eventually(CLUSTER, |c1| c1["problems"][0]["incident"].is_string()).await;
    check_views("no-space", (app, pager), "its database is full").await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn plans_list_phases_and_commands() {
    let (app, _) = lose_majority(SimulatedMemberState::Gone).await;
    await_run(&app, "awaiting_approval").await;
    let mut all = String::new();
    for (playbook, params) in [
        ("etcd-rebuild-hosts", json!({})),
        ("etcd-restore-backup", json!({})),
        ("etcd-replace-member", json!({"member": "m2"})),
        ("etcd-start-members", json!({})),
        ("etcd-free-space", json!({})),
        ("etcd-backup", json!({})),
        ("node-reboot", json!({"node": "n11"})),
        ("node-drain", json!({"node": "n11"})),
    ] {
        let body =
            json!({"cluster": "c1", "playbook": playbook, "params": params, "explain": true});
        let mut plan = app.post("/api/v1/plans", &body).await.json;
        plan["evidence"].take();
        for list in ["phases", "command_phases"] {
            assert!(plan[list].as_array().is_some_and(|it| !it.is_empty()), "{plan:#}");
        }
        writeln!(all, "{plan:#}").unwrap();
    }
    if let Some(folder) = env::var_os("QUORATE_RECORD") {
        fs::write(Path::new(&folder).join("plans"), normalize_output(&all)).unwrap();
    }
    app.stop().await;
}
