//! One outage is notified once, and concurrent repairs appear in the metrics.

use std::{collections::BTreeSet, fs, time::Duration};

use quorate::{
    domain::rules::scenario::state::SimulatedChange,
    sim::{
        Fault, FaultBehavior, FaultedRequestKind, QuotaFullCause, SimulatedMemberState,
        SimulatedNodeState,
    },
};
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use super::start_flaky_receiver;
use crate::{
    harness::{TestApp, firing_alert, quorum_alert},
    intake::webhook::metric_value,
};

/// How far the clock jumps at a time. It is much less than the timeout of a request.
const CLOCK_STEP: Duration = Duration::from_secs(2);
pub(crate) const WAITING_RUNS: &str =
    r#"quorate_runs_open{cluster="c1",state="awaiting_approval"}"#;

/// The `PagerDuty` events of a server.
pub(crate) struct Pager {
    incoming: UnboundedReceiver<Value>,
    pub(crate) events: Vec<Value>,
}

impl Pager {
    pub(crate) async fn step(&mut self) {
        tokio::time::pause();
        tokio::time::advance(CLOCK_STEP).await;
        tokio::time::resume();
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.events.extend(std::iter::from_fn(|| self.incoming.try_recv().ok()));
    }

    /// Collects events for longer than any notification about a group or a symptom is delayed.
    pub(crate) async fn settle(&mut self) {
        for _ in 0..25 {
            self.step().await;
        }
    }

    /// Advances time until an event's summary contains `part`, and returns that event.
    pub(crate) async fn await_event(&mut self, part: &str) -> Value {
        self.advance_until(part, |pager| pager.find(part).is_some()).await;
        self.find(part).unwrap().clone()
    }

    pub(crate) async fn advance_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        for _ in 0..200 {
            if holds(self) {
                return;
            }
            self.step().await;
        }
        panic!("no {what:?} after {:#?}", self.events);
    }

    /// Skips any quarantine, and then waits in real time, because jumps of the clock restart the short grace period.
    pub(crate) async fn await_no_incident(&mut self, app: &TestApp) {
        for _ in 0..3 {
            self.settle().await;
        }
        app.eventually("/api/v1/clusters/c1", |c1| c1["incidents"] == json!([])).await;
    }

    fn find(&self, part: &str) -> Option<&Value> {
        self.events.iter().find(|event| event["payload"]["summary"].to_string().contains(part))
    }

    /// The number of distinct pages of this kind.
    pub(crate) fn page_count(&self, kind: &str) -> usize {
        let pages = self.events.iter().filter(|event| event["payload"]["class"] == kind);
        pages.filter_map(|event| event["dedup_key"].as_str()).collect::<BTreeSet<_>>().len()
    }
}

/// A server whose cluster has the workers `n11` to `n30`, and drains those that fail. `settings` are lines for its
/// inventory entry.
pub(crate) async fn start_with_nodes(settings: &str) -> (TestApp, Pager) {
    let ((url, incoming), app) = (start_flaky_receiver().await, TestApp::start_from_files().await);
    for number in 11..=30 {
        app.patient.set_node(&format!("n{number}"), SimulatedNodeState::Ready);
    }
    fs::write(app.path("key"), "r0ut1ng").unwrap();
    let notify = format!("notify: {{pagerduty: {{routing_key_file: key, url: '{url}'}}}}\nwatch:");
    app.replace_in_file("quorate.yaml", "watch:", &notify);
    let entry = format!("kubernetes: {{in_cluster: true}}\n{settings}etcd:\n");
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", &entry);
    // A rebuild waits 30 seconds for a host that the model lacks, which is as long as a symptom waits for its cause.
    for number in 1..=3 {
        app.replace_in_file(
            "clusters.d/c1.yaml",
            &format!("10.0.0.{number}:2380"),
            &format!("m{number}:2380"),
        );
    }
    let file = app.path("rules/responses/node-not-ready.yaml");
    let response = fs::read_to_string(&file).unwrap().replace("tolerance: 2m", "tolerance: 0s");
    let (head, _) = response.split_once("  ladder:").unwrap();
    let ladder = r#"  ladder: [{playbook: node-drain, with: {node: "${subject.node}"}}]"#;
    fs::write(file, format!("{head}{ladder}\n")).unwrap();
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{reloaded:?}");
    await_metric(&app, r#"quorate_nodes{cluster="c1",verdict="ready"}"#, "20").await;
    (app, Pager { incoming, events: Vec::new() })
}

pub(crate) async fn fail_nodes(app: &TestApp, nodes: &[&str]) {
    let mut alerts = Vec::new();
    for node in nodes {
        app.patient.set_node(node, SimulatedNodeState::NotReady);
        let labels = json!({"alertname": "KubeNodeNotReady", "cluster": "c1", "node": node});
        alerts.push(firing_alert(&labels));
    }
    assert_eq!(app.post_alerts(&json!(alerts)).await.code, 200);
}

/// Waits until a series has this whole number as its value.
pub(crate) async fn await_metric(app: &TestApp, series: &str, value: &str) {
    let (wanted, mut page) = (format!("{series} {value}"), String::new());
    for _ in 0..1200 {
        page = app.get("/metrics").await.text;
        if page.lines().any(|line| line.trim_end_matches(".0") == wanted) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("no {wanted} in\n{page}");
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn node_group_pages_once() {
    let (app, mut pager) = start_with_nodes("").await;
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    let page = pager.await_event("These requests are open").await.to_string();
    assert!(["n11 (", "n12 (", "n13 ("].iter().all(|node| page.contains(node)), "{page}");

    fail_nodes(&app, &["n14"]).await;
    await_metric(&app, WAITING_RUNS, "4").await;
    await_metric(&app, r#"quorate_runs_waiting{cluster="c1",state="awaiting_approval"}"#, "4")
        .await;
    pager.await_event("n14 (").await;
    pager.settle().await;
    assert_eq!(pager.page_count("ask"), 1, "{:#?}", pager.events);
    assert!(pager.events.iter().all(|event| event["event_action"] != "resolve"));
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn defragmentation_reports_the_space_freed() {
    let (app, mut pager) =
        start_with_nodes("policy: [{playbooks: [etcd-defragment], mode: auto}]\n").await;
    app.patient.change(&SimulatedChange::NearlyFull(QuotaFullCause::Pages));
    let labels = json!({"alertname": "etcdDatabaseHighFragmentationRatio", "cluster": "c1"});
    app.post_alerts(&json!([firing_alert(&labels)])).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    pager.await_event("Defragmenting m1 freed 1.7 GiB").await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn group_page_outlasts_its_approvals() {
    let (app, mut pager) = start_with_nodes("").await;
    let slow = FaultBehavior::Late(Duration::from_mins(2));
    app.patient.add_fault(Fault::new(FaultedRequestKind::Act, "kubernetes.drain", slow));
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    let page = pager.await_event("These requests are open").await;
    assert!(page["payload"]["custom_details"]["outage"].to_string().contains("c1-"), "{page}");
    for run in app.get("/api/v1/runs").await.json["items"].as_array().unwrap() {
        assert_eq!(app.cli(&["approve", run["id"].as_str().unwrap(), "--reason=x"]).await.code, 0);
    }
    pager.settle().await;
    assert!(
        pager.events.iter().all(|event| event["event_action"] != "resolve"),
        "{:#?}",
        pager.events
    );
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn page_names_the_member_and_no_unconfirmed_symptom() {
    let (app, mut pager) = start_with_nodes("").await;
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    let labels = json!({"alertname": "etcdMembersDown", "cluster": "c1"});
    app.post_alerts(&json!([firing_alert(&labels), quorum_alert()])).await;
    await_metric(&app, WAITING_RUNS, "1").await;
    let page = pager.await_event("1 of 3 members down: m3").await.to_string();
    assert!(!page.contains("etcd-quorum-lost"), "{page}");
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn open_pages_survive_grouping() {
    let (app, mut pager) = start_with_nodes("").await;
    fail_nodes(&app, &["n11", "n12"]).await;
    await_metric(&app, WAITING_RUNS, "2").await;
    pager.await_event("Approval needed: Node n11").await;
    pager.await_event("Approval needed: Node n12").await;

    fail_nodes(&app, &["n13"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    pager.await_event("These requests are open: n13").await;
    assert_eq!(pager.page_count("ask"), 3, "{:#?}", pager.events);
    assert!(pager.events.iter().all(|event| event["event_action"] != "resolve"));
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn open_breaker_pages_once() {
    let settings = "mode: auto\ndisruption_budget: {nodes: 10, per_hour: 1}\n";
    let (app, mut pager) = start_with_nodes(settings).await;
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, WAITING_RUNS, "2").await;
    await_metric(&app, r#"quorate_circuit_breaker_open{cluster="c1"}"#, "1").await;
    let page = pager.await_event("quorate reset-breaker c1").await;
    pager.settle().await;
    assert_eq!(
        (pager.page_count("breaker"), pager.page_count("ask")),
        (1, 0),
        "{:#?}",
        pager.events
    );
    fail_nodes(&app, &["n14"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    assert_eq!(pager.await_event("n14").await["dedup_key"], page["dedup_key"]);

    let reset = app.cli(&["reset-breaker", "c1", "--reason=x"]).await;
    assert_eq!(reset.code, 0, "{reset:?}");
    let end = pager.await_event("the circuit breaker of c1 was reset").await;
    assert_eq!((&end["dedup_key"], &end["event_action"]), (&page["dedup_key"], &json!("resolve")));
    // The breaker no longer stands in for the requests that are still open.
    pager.await_event("These requests are open").await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn symptom_is_quiet_while_cause_pages() {
    let (app, mut pager) = start_with_nodes("").await;
    fail_nodes(&app, &["n11"]).await;
    await_metric(&app, WAITING_RUNS, "1").await;
    // The alert comes first. Without its incident, the drain would be cancelled before it had a cause.
    app.post_alerts(&json!([quorum_alert()])).await;
    app.eventually("/api/v1/incidents", |list| list.to_string().contains("etcd-quorum-lost")).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    // The quorum repair preempts the drain, whose cancellation would normally be announced.
    app.eventually("/api/v1/runs", |runs| {
        runs["items"][0]["ask"]["open"] == true && runs["items"][1]["state"] == "cancelled"
    })
    .await;
    let page = pager.await_event("Approval needed: etcd in c1").await;
    let details = &page["payload"]["custom_details"];
    assert!(details["text"].to_string().contains("node-not-ready on n11"), "{page}");
    pager.settle().await;
    assert!(pager.find("Cancelled: node-drain").is_none(), "{:#?}", pager.events);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn full_budget_pages_and_shows_in_metrics() {
    let settings = "mode: auto\ndisruption_budget: {nodes: 1, per_hour: 10}\n";
    let (app, mut pager) = start_with_nodes(settings).await;
    assert!(!app.get("/metrics").await.text.contains("quorate_queue_"));
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, r#"quorate_disrupted_nodes{cluster="c1"}"#, "1").await;
    await_metric(&app, r#"quorate_disruption_budget_nodes{cluster="c1"}"#, "1").await;
    let queued = r#"quorate_queue_length{cluster="c1",response="node-not-ready",reason="budget"}"#;
    await_metric(&app, queued, "2").await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(metric_value(&app, r#"quorate_queue_oldest_seconds{cluster="c1"}"#).await > 0.0);
    assert!(!app.get("/metrics").await.text.contains("quorate_circuit_breaker_open"));
    // Jumps of the clock restart the short grace period, so the decision must be made first.
    app.eventually("/api/v1/incidents", |list| list.to_string().contains("\"action\":\"ask\""))
        .await;
    pager.await_event("Then uncordon or delete those nodes").await;
    app.stop().await;
}

#[tokio::test]
async fn zone_budget_queues_further_nodes_of_that_zone() {
    let settings = "mode: auto\ndisruption_budget: {nodes: 5, per_zone: 1, per_hour: 10}\n";
    let (app, _pager) = start_with_nodes(settings).await;
    for number in 11..=30 {
        app.patient.set_node_zone(&format!("n{number}"), "a");
    }
    let path = "/api/v1/clusters/c1";
    app.eventually(path, |c1| c1["nodes"]["n30"]["zone"] == "a").await;
    fail_nodes(&app, &["n11", "n12"]).await;
    await_metric(&app, r#"quorate_disrupted_nodes{cluster="c1"}"#, "1").await;
    app.eventually(path, |c1| c1["queue"].to_string().contains("allows 1 node in zone a")).await;
    app.stop().await;
}
