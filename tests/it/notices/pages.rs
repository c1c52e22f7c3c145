//! With `group_by: outage`, an outage is one page. Its requests are announced and decided together.

use quorate::{
    domain::rules::{action::ErrorKind, scenario::state::SimulatedChange},
    sim::{
        Fault, FaultBehavior, FaultedRequestKind, QuotaFullCause, SimulatedMemberState,
        SimulatedNodeState,
    },
};
use serde_json::{Value, json};

use super::outages::{Pager, WAITING_RUNS, await_metric, fail_nodes, start_with_nodes};
use crate::harness::{CliTestOutput, TestApp, firing_alert, quorum_alert};

async fn start() -> (TestApp, Pager) {
    let (app, pager) = start_with_nodes("").await;
    app.replace_in_file("quorate.yaml", "notify: {", "notify: {group_by: outage, ");
    assert_eq!(app.reload().await.code, 200);
    (app, pager)
}

/// The severity and action of each event that opens, updates or resolves a page, without repetitions.
fn page_history(pager: &Pager) -> Vec<String> {
    let events = pager.events.iter().filter(|event| event["event_action"].is_string());
    let mut all: Vec<_> = events
        .map(|it| format!("{} {}", it["payload"]["severity"], it["event_action"]).replace('"', ""))
        .collect();
    all.dedup();
    all
}

async fn await_resolution(app: &TestApp, pager: &mut Pager) {
    pager.await_no_incident(app).await;
    let is_resolved = |pager: &Pager| pager.events.iter().any(|it| it["event_action"] == "resolve");
    pager.advance_until("a resolution", is_resolved).await;
}

async fn await_first_request(app: &TestApp) -> String {
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    runs["items"][0]["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn late_rebuild_is_one_page() {
    let (app, mut pager) = start().await;
    lose_quorum(&app).await;
    let run = await_first_request(&app).await;
    pager.await_event("Outage in c1. Approval needed: etcd in c1").await;
    for _ in 0..4 {
        pager.settle().await;
    }
    assert_eq!(app.cli(&["approve", &run, "--reason=x"]).await.code, 0);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    pager.await_event("Possible data loss").await;
    assert_eq!(page_history(&pager), ["critical trigger"]);
    let loss = app.get("/api/v1/losses").await.json["items"][0]["id"].take();
    assert_eq!(app.cli(&["ack", loss.as_str().unwrap(), "--reason=x"]).await.code, 0);
    await_resolution(&app, &mut pager).await;
    pager.settle().await;
    assert_eq!(page_history(&pager), ["critical trigger", "critical resolve"]);
    assert_eq!(pager.page_count("outage"), 1, "{:#?}", pager.events);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn failing_backup_is_a_warning_page() {
    let (app, mut pager) = start().await;
    let full = FaultBehavior::Fails(ErrorKind::DiskFull);
    app.patient
        .add_fault(Fault::new(FaultedRequestKind::Act, "etcd.snapshot", full).from_nth_call(1));
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", "schedule: {etcd-backup: 24h}\netcd:\n");
    assert_eq!(app.reload().await.code, 200);
    pager.await_event("c1 is at risk").await;
    pager.await_event("The scheduled etcd-backup of c1 failed").await;
    assert_eq!(page_history(&pager), ["warning trigger"]);
    assert_eq!(pager.page_count("outage"), 1, "{:#?}", pager.events);
    app.stop().await;
}

/// A cluster with probe triggers, and no playbook for a member that is down.
async fn start_without_member_repairs() -> (TestApp, Pager) {
    let (app, pager) = start().await;
    let file = app.path("rules/responses/etcd-member-down.yaml");
    // A jump of the clock must not restart the grace period.
    let response = std::fs::read_to_string(&file)
        .unwrap()
        .replace("for: 1s, samples: 2, max_gap: 1s", "for: 20s, samples: 2, max_gap: 10s");
    let (head, _) = response.split_once("  ladder:").unwrap();
    std::fs::write(
        file,
        format!("{head}  ladder: [{{playbook: etcd-start-members, when: 'size(away) > 5'}}]\n"),
    )
    .unwrap();
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", "triggers: [alerts, probes]\netcd:\n");
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{reloaded:?}");
    app.eventually("/api/v1/clusters/c1", |c1| c1["verdict"] == "healthy").await;
    (app, pager)
}

async fn set_m3(app: &TestApp, state: SimulatedMemberState, verdict: &str) {
    app.patient.set_member_state("m3", state);
    app.eventually("/api/v1/clusters/c1", |c1| c1["verdict"] == verdict).await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn dead_member_without_a_playbook_pages_unless_paused() {
    let (app, mut pager) = start_without_member_repairs().await;
    assert_eq!(app.cli(&["pause", "c1", "--reason=x"]).await.code, 0);
    set_m3(&app, SimulatedMemberState::Stopped, "degraded").await;
    for _ in 0..4 {
        pager.settle().await;
    }
    assert_eq!(page_history(&pager), [""; 0]);
    assert_eq!(app.cli(&["unpause", "c1", "--reason=x"]).await.code, 0);
    pager.await_event("c1 is at risk. Operator needed: etcd member m3 in c1 is down.").await;
    set_m3(&app, SimulatedMemberState::Up, "healthy").await;
    await_resolution(&app, &mut pager).await;
    assert_eq!(page_history(&pager), ["warning trigger", "warning resolve"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn flapping_member_pages() {
    let (app, mut pager) = start_without_member_repairs().await;
    for _ in 0..3 {
        set_m3(&app, SimulatedMemberState::Stopped, "degraded").await;
        set_m3(&app, SimulatedMemberState::Up, "healthy").await;
    }
    pager.await_event("etcd member m3 in c1 has dropped out 3 times").await;
    assert_eq!(page_history(&pager), ["warning trigger"]);
    app.stop().await;
}

async fn lose_quorum(app: &TestApp) {
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
}

async fn await_page_other_than(pager: &mut Pager, page: &Value) {
    let is_new = |it: &Value| {
        it["payload"]["severity"] == "critical" && it["dedup_key"] != page["dedup_key"]
    };
    pager.advance_until("a new page", |pager| pager.events.iter().any(is_new)).await;
    assert_eq!(page_history(pager), ["critical trigger"]);
}

/// Approves a rebuild and waits for this state of its run, and for the page about its loss. Returns the run's ID.
async fn rebuild_until(app: &TestApp, pager: &mut Pager, state: &str) -> String {
    lose_quorum(app).await;
    let run = await_first_request(app).await;
    pager.await_event("Outage in c1. Approval needed").await;
    assert_eq!(app.cli(&["approve", &run, "--reason=x"]).await.code, 0);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == state).await;
    pager.await_event("Possible data loss").await;
    run
}

#[tokio::test]
#[ignore = "tier: full"]
async fn relapse_opens_a_new_page() {
    let (app, mut pager) = start().await;
    let first = rebuild_until(&app, &mut pager, "succeeded").await;
    let page = pager.await_event("Outage in c1").await;
    pager.events.clear();
    lose_quorum(&app).await;
    app.eventually("/api/v1/clusters/c1", |c1| c1.to_string().contains("has lost quorum")).await;
    pager.await_event("Not repaired yet: etcd in c1 has lost quorum").await;
    await_page_other_than(&mut pager, &page).await;

    let incident = app.get(&format!("/api/v1/runs/{first}")).await.json["incident"].take();
    let output = app.cli(&["retry", incident.as_str().unwrap(), "--reason=x"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    await_first_request(&app).await;
    let request = pager.await_event("Survivor: m1, at revision ").await;
    let summary = request["payload"]["summary"].as_str().unwrap();
    assert!(summary.contains(". Data loss: "), "{summary}");
    assert_eq!(summary.matches("has lost quorum").count(), 1, "{summary}");
    let why = app.cli(&["why", incident.as_str().unwrap()]).await.stdout;
    assert!(why.contains("decision. An earlier run may have lost data: "), "{why}");
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn unacknowledged_loss_absorbs_no_later_fault() {
    let (app, mut pager) = start().await;
    rebuild_until(&app, &mut pager, "succeeded").await;
    pager.await_no_incident(&app).await;
    fail_nodes(&app, &["n11"]).await;
    await_first_request(&app).await;
    pager.await_event("c1 is at risk. Approval needed: Node n11").await;
    assert_eq!(pager.page_count("outage"), 2, "{:#?}", pager.events);
    assert_eq!(page_history(&pager), ["critical trigger", "warning trigger"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: full"]
async fn run_that_parks_again_opens_a_new_page() {
    let (app, mut pager) = start().await;
    drop(app.patient.clone().fail_from_nth_call("etcd.compare", 1, ErrorKind::Tool));
    let run = rebuild_until(&app, &mut pager, "parked").await;
    pager.settle().await;
    let before = pager.page_count("outage");
    assert_eq!(app.cli(&["resume", &run, "--reason=x"]).await.code, 0);
    pager.advance_until("a new page", |pager| pager.page_count("outage") > before).await;
    pager.await_event("Parked: etcd-rebuild-hosts").await;
    assert_eq!(page_history(&pager), ["critical trigger"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn node_page_grows_and_outlasts_denials() {
    let (app, mut pager) = start().await;
    fail_nodes(&app, &["n11"]).await;
    let run = await_first_request(&app).await;
    pager.await_event("c1 is at risk. Approval needed: Node n11").await;
    fail_nodes(&app, &["n12"]).await;
    await_metric(&app, WAITING_RUNS, "2").await;
    pager.await_event("node-drain of n12").await;
    assert_eq!(app.cli(&["deny", &run, "--snooze=4h", "--reason=x"]).await.code, 0);
    let other = await_first_request(&app).await;
    assert_eq!(app.cli(&["deny", &other, "--snooze=4h", "--reason=x"]).await.code, 0);
    pager.await_event("has snoozed the incident").await;
    pager.settle().await;
    assert_eq!(page_history(&pager), ["warning trigger"]);

    for node in ["n11", "n12"] {
        app.patient.set_node(node, SimulatedNodeState::Ready);
    }
    await_resolution(&app, &mut pager).await;
    assert_eq!(page_history(&pager), ["warning trigger", "warning resolve"]);
    assert_eq!(pager.page_count("outage"), 1, "{:#?}", pager.events);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn failed_check_does_not_keep_a_page_open() {
    let (app, mut pager) = start().await;
    app.replace_in_file("clusters.d/c1.yaml", "m1:2380", "10.0.0.1:2380");
    assert_eq!(app.reload().await.code, 200);
    fail_nodes(&app, &["n11"]).await;
    await_first_request(&app).await;
    let page = pager.await_event("Approval needed: Node n11").await;
    for _ in 0..3 {
        pager.settle().await;
    }
    assert_eq!(pager.page_count("outage"), 1, "{:#?}", pager.events);
    app.patient.set_node("n11", SimulatedNodeState::Ready);
    await_resolution(&app, &mut pager).await;
    assert_ne!(pager.await_event("Repairs of c1 may fail").await["dedup_key"], page["dedup_key"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn worse_fault_pages_again() {
    let (app, mut pager) = start().await;
    fail_nodes(&app, &["n11"]).await;
    await_first_request(&app).await;
    let first = pager.await_event("c1 is at risk").await;
    lose_quorum(&app).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["playbook"] == "etcd-rebuild-hosts")
        .await;
    let second = pager.await_event("Outage in c1").await;
    assert_eq!(second["payload"]["severity"], "critical");
    assert_ne!(first["dedup_key"], second["dedup_key"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn upkeep_wakes_nobody() {
    let (app, mut pager) = start().await;
    app.patient.change(&SimulatedChange::NearlyFull(QuotaFullCause::Pages));
    let labels = json!({"alertname": "etcdDatabaseHighFragmentationRatio", "cluster": "c1"});
    app.post_alerts(&json!([firing_alert(&labels)])).await;
    let run = await_first_request(&app).await;
    pager.await_event("Upkeep in c1. Approval needed: c1 needs upkeep").await;
    pager.settle().await;
    assert_eq!(app.cli(&["approve", &run, "--reason=x"]).await.code, 0);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    assert_eq!(page_history(&pager), [""; 0]);
    app.stop().await;
}

/// The arguments of the command that follows `label` in `quorate why c1`.
async fn advised_command(app: &TestApp, label: &str) -> Vec<String> {
    let page = app.cli(&["why", "c1"]).await.stdout;
    let (_, rest) = page.split_once(&format!("{label}: quorate ")).expect(&page);
    rest.lines().next().unwrap().replace("'…'", "rack").split(' ').map(str::to_owned).collect()
}

async fn run_command(app: &TestApp, args: &[String]) -> CliTestOutput {
    app.cli(&args.iter().map(String::as_str).collect::<Vec<_>>()).await
}

#[tokio::test]
async fn one_command_decides_the_requests_shown() {
    let (app, _pager) = start().await;
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    let mut approve = advised_command(&app, "To approve these 3").await;
    fail_nodes(&app, &["n14"]).await;
    await_metric(&app, WAITING_RUNS, "4").await;
    approve[1].push('0');
    let output = run_command(&app, &approve).await;
    assert!(output.code == 1 && output.stderr.contains("1 of 3 requests"), "{output:?}");
    await_metric(&app, WAITING_RUNS, "2").await;

    let mut deny = advised_command(&app, "To deny them").await;
    deny.push("--snooze=4h".into());
    let output = run_command(&app, &deny).await;
    assert_eq!((output.code, output.stdout.matches("is snoozed").count()), (0, 2), "{output:?}");
    let audit = app.get_as_operator("/api/v1/audit").await.json;
    let entries = audit["items"].as_array().unwrap().iter();
    assert_eq!(entries.filter(|entry| entry["reason"] == "rack").count(), 5, "{audit}");

    let is_cancelled = |runs: &Value| runs["items"][0]["state"] == "cancelled";
    let denied = app.eventually("/api/v1/runs", is_cancelled).await["items"][0].take();
    let retry = app.cli(&["retry", denied["incident"].as_str().unwrap(), "--reason=x"]).await;
    assert_eq!(retry.code, 0, "{retry:?}");
    assert_ne!(await_first_request(&app).await, denied["id"]);
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn own_responses_have_own_pages_and_results() {
    let (app, mut pager) = start().await;
    for name in ["one", "two"] {
        let rules = format!(
            "apiVersion: quorate/v1\nkind: Response\nmetadata: {{name: {name}}}\nspec: {{about: custom, \
             signals: {{a: '{{alertname=\"{name}\"}}'}}, when: 'signals.a.firing > 0', confirm: 'true', \
             grace: {{for: 1s, samples: 2, max_gap: 1s}}, ladder: [{{playbook: fix-{name}, mode: propose}}]}}\n---\n\
             apiVersion: quorate/v1\nkind: Playbook\nmetadata: {{name: fix-{name}, description: Fix {name}.}}\n\
             spec: {{steps: [{{name: ask, approve: {{show: [evidence]}}}}]}}\n"
        );
        std::fs::write(app.path(&format!("rules/responses/{name}.yaml")), rules).unwrap();
    }
    assert_eq!(app.reload().await.code, 200);
    let alerts =
        ["one", "two"].map(|name| firing_alert(&json!({"alertname": name, "cluster": "c1"})));
    app.post_alerts(&json!(alerts)).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][1]["ask"]["open"] == true).await;
    pager.await_event("Proposed action: Fix one").await;
    pager.await_event("Proposed action: Fix two").await;
    assert_eq!(pager.page_count("outage"), 2, "{:#?}", pager.events);
    assert_eq!(app.cli(&["approve", &await_first_request(&app).await, "--reason=x"]).await.code, 0);
    pager.await_event("Succeeded: fix-").await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn chat_updates_are_few_short_and_new() {
    let (app, mut pager) = start().await;
    let (chat, mut incoming) = super::start_flaky_receiver().await;
    std::fs::write(app.path("chat"), chat).unwrap();
    app.replace_in_file("quorate.yaml", "notify: {", "notify: {webhook: {url_file: chat}, ");
    app.replace_in_file("clusters.d/c1.yaml", "etcd:\n", "disruption_budget: {nodes: 10}\netcd:\n");
    assert_eq!(app.reload().await.code, 200);
    for (count, node) in ["n11", "n12", "n13", "n14"].into_iter().enumerate() {
        fail_nodes(&app, &[node]).await;
        await_metric(&app, WAITING_RUNS, &(count + 1).to_string()).await;
        for _ in 0..8 {
            pager.step().await;
        }
    }
    for _ in 0..3 {
        pager.settle().await;
    }
    let messages = std::iter::from_fn(|| incoming.try_recv().ok()).map(|it| it["text"].to_string());
    let messages: Vec<_> = messages.collect();
    assert!((2..4).contains(&messages.len()), "{messages:#?}");
    for node in ["n11", "n14"] {
        assert!(messages.iter().any(|text| text.contains(node)), "{messages:#?}");
    }
    assert!(messages[1..].iter().all(|text| text.len() < 1500), "{messages:#?}");
    app.stop().await;
}
