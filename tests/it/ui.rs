//! What the web UI renders on the server, and the commands that interrupt a run.

mod alert_details;
mod own_alerts;
mod pending;
mod records;
mod run_form;

use std::time::Duration;

use quorate::{
    domain::{
        base::time::Time,
        etcd::recovery::loss::{Loss, LossWindow, SurvivingData},
        inventory::Mode,
    },
    sim::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind, SimulatedMemberState},
};
use quorate_domain::rules::action::ErrorKind;
use serde_json::{Value, json};

use crate::{
    api::start_awaiting_approval,
    harness::{TestApp, firing_alert, quorum_alert, short_id},
};

const CLUSTER_API_PATH: &str = "/api/v1/clusters/c1";

async fn start_healthy() -> TestApp {
    let app = TestApp::start().await;
    app.eventually(CLUSTER_API_PATH, |cluster| cluster["verdict"] == "healthy").await;
    app
}

/// A page as a logged-in approver sees it.
pub(crate) async fn get_page_as_approver(app: &TestApp, path: &str) -> String {
    let request = app.request(reqwest::Method::GET, path).bearer_auth(app.token.as_ref().unwrap());
    let answer = crate::harness::send(request).await;
    assert_eq!(answer.code, 200, "{path}: {}", answer.text);
    answer.text
}

/// The markup from `start` up to the next `end`.
#[track_caller]
fn markup_between<'a>(page: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = page.split_once(start).unwrap_or_else(|| panic!("no {start} in {page}"));
    rest.split(end).next().unwrap()
}

/// Approves a rebuild, and waits until it is in an action that has this fault.
async fn start_rebuild_with_fault(action: &str, fault: FaultBehavior) -> (TestApp, String) {
    let (app, run) = start_awaiting_approval().await;
    app.patient.add_fault(Fault::new(FaultedRequestKind::Act, action, fault).from_nth_call(1));
    assert_eq!(post_run_command(&app, &run, "approve").await, 200);
    await_action(&app, &run, action).await;
    (app, run)
}

async fn await_action(app: &TestApp, run: &str, action: &str) {
    let is_held = |step: &Value| step["does"] == action && step["state"] == "running";
    let path = format!("/api/v1/runs/{run}");
    app.eventually(&path, |run| run["steps"].as_array().unwrap().iter().any(is_held)).await;
}

async fn post_run_command(app: &TestApp, run: &str, name: &str) -> u16 {
    let reason = json!({"reason": format!("a reason to {name}")});
    app.post(&format!("/api/v1/runs/{run}/{name}"), &reason).await.code
}

#[tokio::test]
async fn pause_names_cancelled_run() {
    let (app, run) =
        start_rebuild_with_fault("etcd.restore", FaultBehavior::Hangs(FaultTiming::Before)).await;
    let warning = format!("cancels etcd-rebuild-hosts ({})", short_id(&run));
    let cluster = get_page_as_approver(&app, "/ui/clusters/c1").await;
    assert!(markup_between(&cluster, "<dialog id=\"command-Pause", "</dialog>").contains(&warning));
    let paused = app.cli(&["pause", "c1", "--reason", "upgrade"]).await;
    assert!(paused.stdout.contains(&warning), "{paused:?}");
    let stopped = app.cli(&["stop", &short_id(&run), "--reason", "wrong survivor"]).await;
    assert!(stopped.stdout.contains("are rolled back"), "{stopped:?}");
    app.stop().await;
}

#[tokio::test]
async fn stop_rolls_back_one_run() {
    let (app, run) =
        start_rebuild_with_fault("etcd.restore", FaultBehavior::Late(Duration::from_secs(3))).await;
    assert_eq!(post_run_command(&app, &run, "stop").await, 200);
    let path = format!("/api/v1/runs/{run}");
    let ended = app.eventually(&path, |run| run["state"] == "cancelled").await;
    assert_eq!(ended["stopped"]["reason"], "a reason to stop");
    assert_eq!((&ended["denied"], &ended["past_return"]), (&Value::Null, &Value::Null));
    assert!(
        app.patient.is_member_running("m1")
            && app.get(CLUSTER_API_PATH).await.json["paused"].is_null()
    );
    let shown = get_page_as_approver(&app, &format!("/ui/runs/{run}")).await;
    assert!(markup_between(&shown, "Stopped by</dt>", "</dd>").contains("local: a reason to stop"));
    assert_eq!(post_run_command(&app, &run, "stop").await, 409);
    let status = app.cli(&["runs", &run]).await.stdout;
    assert!(status.starts_with("Stopped: ") && status.contains("without an `undo`"), "{status}");

    let again = ["run", "etcd-rebuild-hosts", "--cluster=c1", "--override=approval", "--reason=x"];
    let begun = app.cli(&again).await;
    assert_eq!(begun.code, 0, "{begun:?}");
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let next = get_page_as_approver(
        &app,
        &format!("/ui/runs/{}", runs["items"][0]["id"].as_str().unwrap()),
    )
    .await;
    assert!(next.contains("local stopped etcd-rebuild-hosts"), "{next}");
    app.stop().await;
}

#[tokio::test]
async fn stopped_repair_stays_stopped() {
    let app = start_healthy().await;
    // Starting stopped members needs no approval, so quorate would normally start them again by itself. After an
    // operator stops the run, it must wait for approval instead.
    let action = "host.service.start";
    app.patient.add_fault(Fault::new(
        FaultedRequestKind::Act,
        action,
        FaultBehavior::Lags(Duration::from_secs(3)),
    ));
    app.patient.set_member_state("m2", SimulatedMemberState::Stopped);
    app.patient.set_member_state("m3", SimulatedMemberState::Stopped);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0].is_object()).await;
    let run = runs["items"][0]["id"].as_str().unwrap();
    assert_eq!(runs["items"][0]["mode"], Mode::Auto.label());
    await_action(&app, run, action).await;
    assert_eq!(post_run_command(&app, run, "stop").await, 200);
    for member in ["m1", "m2", "m3"] {
        app.patient.set_member_state(member, SimulatedMemberState::Stopped);
    }
    let waits = |list: &Value| list["items"][0]["decision"]["reason"] == "approval";
    app.eventually("/api/v1/incidents", waits).await;
    assert_eq!(app.get("/api/v1/runs").await.json["items"].as_array().unwrap().len(), 1);
    app.stop().await;
}

#[tokio::test]
async fn irreversible_run_cannot_stop() {
    let (app, run) = start_rebuild_with_fault(
        "etcd.member_add_learner",
        FaultBehavior::Hangs(FaultTiming::Before),
    )
    .await;
    let paused = app.cli(&["pause", "c1", "--reason", "upgrade"]).await;
    assert!(paused.stdout.contains("past its point of no return"), "{paused:?}");
    let stopped = app.cli(&["stop", &run, "--reason", "too late"]).await;
    assert!(stopped.code == 1 && stopped.stderr.contains("point of no return"), "{stopped:?}");
    assert!(!get_page_as_approver(&app, &format!("/ui/runs/{run}")).await.contains("Stop run"));
    app.stop().await;
}

#[tokio::test]
async fn outage_always_needs_attention() {
    let app = start_healthy().await;
    let attention = "id=\"needs-attention\"";
    assert!(!get_page_as_approver(&app, "/ui?q=c1").await.contains(attention));
    app.post(&format!("{CLUSTER_API_PATH}/pause"), &json!({"reason": "no run may start"})).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually(CLUSTER_API_PATH, |cluster| cluster["verdict"] == "lost").await;
    let fleet = get_page_as_approver(&app, "/ui?q=c1").await;
    assert!(markup_between(&fleet, attention, "</section>").contains("href=\"/ui/clusters/c1\""));

    // The first alert opens only etcd-leaderless, which is then the oldest incident.
    let changes = json!({"alertname": "etcdHighNumberOfLeaderChanges", "cluster": "c1"});
    app.post_alerts(&json!([firing_alert(&changes)])).await;
    app.eventually("/api/v1/incidents", |list| list["items"][0].is_object()).await;
    app.post_alerts(&json!([quorum_alert()])).await;
    let is_main = |list: &Value| list["items"][0]["response"] == "etcd-quorum-lost";
    let incidents = app.eventually("/api/v1/incidents", is_main).await;
    let link = format!("/ui/incidents/{}", incidents["items"][0]["id"].as_str().unwrap());
    let fleet = get_page_as_approver(&app, "/ui?q=c1").await;
    assert!(markup_between(&fleet, attention, "</section>").contains(&link), "{fleet}");
    assert!(markup_between(&fleet, "data-label=\"Activity\"", "</td>").contains(&link), "{fleet}");
    app.stop().await;
}

#[tokio::test]
async fn stopped_member_offers_start() {
    let app = start_healthy().await;
    app.patient.set_member_state("m2", SimulatedMemberState::Stopped);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually(CLUSTER_API_PATH, |cluster| cluster["verdict"] == "lost").await;
    let cluster = get_page_as_approver(&app, "/ui/clusters/c1").await;
    let stopped = markup_between(&cluster, "id=\"member-m2\"", "</li>");
    assert!(stopped.contains("Stopped, data intact"), "{stopped}");
    assert!(
        markup_between(stopped, ">", "Attest m2 lost").contains("Start stopped members"),
        "{stopped}"
    );
    let wiped = markup_between(&cluster, "id=\"member-m3\"", "</li>");
    assert!(wiped.contains(">Gone<") && !wiped.contains("Start stopped"), "{wiped}");
    app.stop().await;
}

#[tokio::test]
async fn short_ids_open_pages() {
    let (app, run) = start_awaiting_approval().await;
    assert_eq!(post_run_command(&app, &run, "approve").await, 200);
    let path = format!("/api/v1/runs/{run}");
    let run = app.eventually(&path, |run| run["state"] == "succeeded").await;
    for (kind, id) in
        [("runs", &run["id"]), ("incidents", &run["incident"]), ("losses", &run["losses"][0]["id"])]
    {
        let short = short_id(id.as_str().unwrap());
        assert!(get_page_as_approver(&app, &format!("/ui/{kind}/{short}")).await.contains(&short));
        // Replicas use this route to find the shard of a page.
        assert_eq!(app.get(&format!("/api/v1/{kind}/{short}")).await.json["id"], *id);
    }
    assert_eq!(app.get("/ui/runs/run_00000000").await.code, 404);
    app.stop().await;
}

#[tokio::test]
async fn alerts_match_partial_cluster() {
    let app = TestApp::start_from_files().await;
    for name in ["prod", "prod-eu"] {
        let file = app.path(&format!("clusters.d/{name}.yaml"));
        let entry = crate::harness::cluster_entry_yaml(name)
            .replace("10.0.0.", &format!("10.0.{}.", name.len()));
        std::fs::write(file, entry).unwrap();
    }
    assert_eq!(app.reload().await.code, 200);
    let names = ["c1", "prod", "prod-eu"];
    let alerts = names.map(|name| firing_alert(&json!({"alertname": "DiskFull", "cluster": name})));
    app.post_alerts(&json!(alerts)).await;
    for (filter, expected) in [
        ("ROD", &names[1..]),
        ("-eu", &names[2..]),
        ("cluster=prod", &names[1..2]),
        ("x", &names[..0]),
    ] {
        let list = get_page_as_approver(&app, &format!("/ui/alerts?q={filter}")).await;
        let is_listed = |name: &&str| list.contains(&format!("/ui/clusters/{name}\""));
        assert_eq!(names.into_iter().filter(is_listed).collect::<Vec<_>>(), expected, "{filter}");
    }
    app.stop().await;
}

#[test]
fn loss_window_figures_agree() {
    let window = LossWindow { from: Some(Time(43_800)), until: Some(Time(44_201)) };
    let text = Loss { window, ..Loss::with_unknown_bounds(&SurvivingData::default()) }.describe();
    let expected = "between 1970-01-01T00:00:43Z and 1970-01-01T00:00:45Z may be lost (2s, ";
    assert!(text.contains(expected), "{text}");
}

#[tokio::test]
async fn commands_are_grouped_without_expressions() {
    let (app, run) = start_awaiting_approval().await;
    let ask = app.get(&format!("/api/v1/runs/{run}")).await.json["ask"].take();
    let phases = ask["command_phases"].as_array().unwrap();
    let commands = phases.iter().flat_map(|phase| phase["commands"].as_array().unwrap());
    let listed = ask["commands"].as_array().unwrap().iter();
    let listed = listed.filter(|line| !line.as_str().unwrap().starts_with('#'));
    assert!(commands.map(|command| &command["text"]).eq(listed), "{ask:#}");
    let last = phases.iter().find(|phase| phase["point_of_no_return"] == true).unwrap();
    assert_eq!(last["title"], "Start the restored member");
    assert_eq!(last["commands"][0], json!({"text": "host.service.start m1", "conditional": false}));
    let rejoin = phases.iter().find(|phase| phase["title"] == "Add the other members back");
    let rejoin = rejoin.unwrap()["commands"].as_array().unwrap();
    for (action, on_failure) in
        [("member_remove", true), ("service.mask", true), ("member_promote", false)]
    {
        let mut found = rejoin.iter().filter(|one| one["text"].as_str().unwrap().contains(action));
        assert!(found.clone().count() > 0, "no {action} in {ask:#}");
        assert!(found.all(|one| (one["only_on_failure"] == true) == on_failure), "{ask:#}");
    }

    let page = get_page_as_approver(&app, &format!("/ui/runs/{run}")).await;
    let text = app.cli(&["runs", &run, "--full"]).await.stdout;
    for shown in [
        markup_between(&page, "Commands after approval", "</details>"),
        markup_between(&text, "Commands after approval", "\n\n"),
    ] {
        assert!(shown.contains("Fence the other members") && shown.contains("f needed"), "{shown}");
        assert!(shown.contains("nly if a step fails"), "{shown}");
        for expression in ["has(", "steps.", "etcd.members", "rejoin["] {
            assert!(!shown.contains(expression), "{expression} in {shown}");
        }
    }
    app.stop().await;
}

#[tokio::test]
async fn next_steps_name_existing_buttons() {
    let (app, run) = start_awaiting_approval().await;
    let path = format!("/ui/runs/{run}");
    let incident = app.get(&format!("/api/v1/runs/{run}")).await.json["incident"].take();
    let incident = format!("/ui/incidents/{}", incident.as_str().unwrap());
    assert_advises_buttons(&app, &incident, &path, &["Approve", "Deny"]).await;

    drop(app.patient.clone().fail_from_nth_call("etcd.compare", 1, ErrorKind::Tool));
    assert_eq!(post_run_command(&app, &run, "approve").await, 200);
    app.eventually(&format!("/api/v1/runs/{run}"), |run| run["state"] == "parked").await;
    assert_advises_buttons(&app, &path, &path, &["Resume", "Abandon"]).await;
    let page = get_page_as_approver(&app, &path).await;
    let pending = markup_between(&page, "that have not run", "</ul>");
    assert!(pending.contains("Removes the claim") && !pending.contains("finally"), "{pending}");
    app.stop().await;
}

/// Asserts that the next steps on the page `advising` name these buttons of the page `target`, and no command.
async fn assert_advises_buttons(app: &TestApp, advising: &str, target: &str, labels: &[&str]) {
    let (page, buttons) =
        (get_page_as_approver(app, advising).await, get_page_as_approver(app, target).await);
    let steps = markup_between(&page, "id=\"next-steps\"", "</section>");
    assert!(!steps.contains("--reason"), "{steps}");
    for label in labels {
        assert!(steps.contains(&format!("<strong>{label}</strong>")), "{steps}");
        assert!(buttons.contains(&format!(">{label}</button>")), "{buttons}");
    }
}

#[tokio::test]
async fn approval_page_avoids_reason_codes() {
    let (app, run) = start_awaiting_approval().await;
    let shown = get_page_as_approver(&app, &format!("/ui/runs/{run}")).await;
    assert!(shown.contains("m2 is permanently lost") && !shown.contains("data_gone"), "{shown}");
    app.stop().await;
}
