//! Several open runs, the queue, the circuit breaker and linked incidents, as the API, the CLI and the UI show them.

use quorate::{
    domain::{inventory::Mode, rules::response::NodeLimit},
    sim::{FakeTarget, FaultTiming, SimulatedMemberState, SimulatedNodeState},
};
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{TestApp, firing_alert, quorum_alert, send, short_id};

const CLUSTER_PATH: &str = "/api/v1/clusters/c1";

/// A cluster whose nodes `n4` to `n12` are workers.
fn twelve_nodes() -> FakeTarget {
    let target = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    target.nodes(["n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9", "n10", "n11", "n12"])
}

fn node_alert(node: &str) -> Value {
    firing_alert(&json!({"alertname": "KubeNodeNotReady", "cluster": "c1", "node": node}))
}

async fn ui_page(app: &TestApp, path: &str) -> String {
    let answer =
        send(app.request(Method::GET, path).bearer_auth(app.token.as_ref().unwrap())).await;
    assert_eq!(answer.code, 200, "{path}: {}", answer.text);
    answer.text
}

async fn attention_card(app: &TestApp) -> String {
    let page = ui_page(app, "/ui?q=c1").await;
    let (_, card) = page.split_once("id=\"needs-attention\"").unwrap_or_else(|| panic!("{page}"));
    card.split("</section>").next().unwrap().to_owned()
}

/// Fails three workers, and returns their runs once all of them wait for approval.
async fn await_three_requests(target: FakeTarget) -> (TestApp, Vec<String>) {
    let app = TestApp::start_with_nodes(target, |_, _| {}).await;
    let nodes = ["n4", "n5", "n6"];
    for node in nodes {
        app.patient.set_node(node, SimulatedNodeState::NotReady);
    }
    app.post_alerts(&json!(nodes.map(node_alert))).await;
    let path = "/api/v1/runs?state=awaiting_approval";
    let list = app.eventually(path, |list| list["items"][2].is_object()).await;
    let runs = list["items"].as_array().unwrap().iter();
    let runs = runs.map(|run| run["id"].as_str().unwrap().to_owned()).collect();
    (app, runs)
}

#[tokio::test]
async fn grouped_nodes_keep_their_requests() {
    let (app, runs) = await_three_requests(twelve_nodes()).await;
    let (card, why) = (attention_card(&app).await, app.cli(&["why", "c1"]).await.stdout);
    for text in [&card, &why] {
        assert_eq!(text.matches("3 nodes in c1 alerted together.").count(), 1, "{text}");
    }
    let cluster = app.get(CLUSTER_PATH).await.json;
    for run in &runs {
        assert!(cluster["runs"].as_array().unwrap().contains(&json!(run)), "{cluster}");
        assert_eq!(card.matches(&format!("href=\"/ui/runs/{run}\"")).count(), 1, "{card}");
        assert!(why.contains(&format!("quorate why {}", short_id(run))), "{why}");
    }
    app.stop().await;
}

#[tokio::test]
async fn queued_run_shows_its_position() {
    let action = "kubernetes.pause_healers";
    let target = twelve_nodes().hang_nth_call(action, 1, FaultTiming::Before);
    let (app, runs) =
        await_three_requests(target.hang_nth_call(action, 2, FaultTiming::Before)).await;
    for run in &runs {
        let approved = app.cli(&["approve", run, "--reason", "a test"]).await;
        assert_eq!(approved.code, 0, "{approved:?}");
    }
    // The response allows two runs at once.
    let cluster = app.eventually(CLUSTER_PATH, |cluster| cluster["queue"][0].is_object()).await;
    let (entry, last) = (&cluster["queue"][0], runs[2].as_str());
    assert_eq!((&entry["run"], &entry["reason"]), (&json!(last), &json!("concurrency")));
    let queued = app.get(&format!("/api/v1/runs/{last}")).await.json;
    assert_eq!((&queued["queue"], &queued["locks"]), (entry, &json!([])));
    let working = app.get(&format!("/api/v1/runs/{}", runs[0])).await.json;
    let lock = working["locks"][0].as_str().unwrap();
    assert!(lock.starts_with("node n") && working["queue"].is_null(), "{working}");

    let why = app.cli(&["why", last]).await.stdout;
    for text in [why, ui_page(&app, &format!("/ui/runs/{last}")).await] {
        assert!(text.contains("Waiting at position 1 of 1. The response is at its"), "{text}");
        assert!(!text.contains("In progress: "), "{text}");
    }
    let listed = app.cli(&["runs", "--state", "queued"]).await.stdout;
    assert!(listed.lines().count() == 2 && listed.contains(&short_id(last)), "{listed}");
    let shown = app.cli(&["clusters", "c1"]).await.stdout;
    for text in [shown, ui_page(&app, "/ui/clusters/c1").await] {
        assert!(text.contains(lock) && text.contains("limit of 2 runs at once"), "{text}");
    }
    app.stop().await;
}

#[tokio::test]
async fn open_breaker_can_be_reset() {
    let app = TestApp::start_with_nodes(twelve_nodes(), |cluster, rules| {
        cluster.mode = Mode::Auto;
        cluster.disruption_budget.per_hour = NodeLimit::Nodes(0);
        for (_, text) in rules.iter_mut().filter(|(name, _)| name.contains("node-not-ready")) {
            *text = text.replace("      mode: propose\n", "");
        }
    })
    .await;
    let (reset, button) =
        (["reset-breaker", "c1", "--reason", "checked"], "Reset circuit breaker</button>");
    assert_eq!(app.cli(&reset).await.code, 1, "the breaker is closed");
    assert!(!ui_page(&app, "/ui/clusters/c1").await.contains(button));

    let start = [
        "run",
        "node-drain",
        "--cluster=c1",
        "--set=node=n4",
        "--override=tolerance",
        "--reason=x",
    ];
    let drain = app.cli(&start).await;
    assert_eq!(drain.code, 0, "{drain:?}");
    app.eventually(CLUSTER_PATH, |cluster| cluster["disruption"]["breaker"].is_object()).await;
    for subcommand in ["clusters", "why"] {
        let text = app.cli(&[subcommand, "c1"]).await.stdout;
        assert!(text.contains("quorate reset-breaker c1"), "{text}");
    }
    assert!(attention_card(&app).await.contains("Circuit breaker open"));
    assert!(ui_page(&app, "/ui/clusters/c1").await.contains(button));
    assert!(!app.get("/ui/clusters/c1").await.text.contains(button), "a viewer has no button");

    let done = app.cli(&reset).await;
    assert!(done.code == 0 && done.stdout.contains("is reset"), "{done:?}");
    app.eventually(CLUSTER_PATH, |cluster| cluster["disruption"]["breaker"].is_null()).await;
    assert!(ui_page(&app, "/api/v1/audit").await.contains("/clusters/c1/reset-breaker"));
    app.stop().await;
}

#[tokio::test]
async fn symptoms_appear_beneath_their_cause() {
    let app = TestApp::start_with_nodes(twelve_nodes(), |_, _| {}).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let cause = runs["items"][0]["incident"].as_str().unwrap();
    app.post_alerts(&json!([node_alert("n4")])).await;
    let list = app.eventually("/api/v1/incidents", |list| list["items"][0]["cause"] == cause).await;
    let symptom = list["items"][0]["id"].as_str().unwrap();
    assert_eq!(list["items"][1]["symptoms"], json!([symptom]));

    let why = app.cli(&["why", "c1"]).await.stdout;
    let heading = format!("Symptoms of {}", short_id(cause));
    let (above, beneath) = why.split_once(&heading).unwrap_or_else(|| panic!("{why}"));
    assert!(
        above.starts_with("etcd in c1 has lost quorum") && beneath.contains("node=n4"),
        "{why}"
    );
    let why = app.cli(&["why", symptom]).await.stdout;
    let first = format!("This incident is a symptom of {}: etcd in c1 has lost", short_id(cause));
    assert!(why.starts_with(&first), "{why}");

    let card = attention_card(&app).await;
    let (above, beneath) = card.split_once("symptoms").unwrap_or_else(|| panic!("{card}"));
    assert!(above.contains("Approval needed") && beneath.contains(symptom), "{card}");
    let page = ui_page(&app, &format!("/ui/incidents/{symptom}")).await;
    assert!(page.contains(&format!("a symptom of <a href=\"/ui/incidents/{cause}\"")), "{page}");
    app.stop().await;
}
