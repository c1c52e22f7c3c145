//! Outages and decisions in Slack, on a mock.

#[path = "../../support/slack.rs"]
mod mock;

use std::time::Duration;

use quorate::sim::SimulatedMemberState;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use self::mock::{APPROVER, CHANNEL, OPERATOR, ORGANIZATION, OTHER_CHANNEL, SlackMock, WORKSPACE};
use super::outages::{Pager, WAITING_RUNS, await_metric, fail_nodes, start_with_nodes};
use crate::harness::{GENEROUS_TIMEOUT, TestApp, quorum_alert};

async fn start() -> (TestApp, Pager, SlackMock) {
    let ((app, mut pager), slack) = (start_with_nodes("").await, SlackMock::start());
    let settings = slack.settings(&app.path(""));
    let notify = format!("external_url: https://quorate.test\nnotify: {{slack: {settings}, ");
    app.replace_in_file("quorate.yaml", "notify: {", &notify);
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{reloaded:?}");
    pager.advance_until("quorate connects", |_| slack.connection_count() == 1).await;
    (app, pager, slack)
}

async fn await_button(pager: &mut Pager, slack: &SlackMock, label: &str) -> Value {
    pager.advance_until(label, |_| !slack.buttons(label).is_empty()).await;
    slack.buttons(label).remove(0)
}

/// Clicks, and returns the reply that only the user sees.
async fn click_in_vain(slack: &SlackMock, user: (&str, &str), button: &Value) -> String {
    let before = slack.state().ephemerals.len();
    let envelope = slack.click(0, user, button);
    // The reply is sent only once, so its request must not time out in a jump of the clock.
    let replied = async {
        while slack.state().ephemerals.len() == before {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(GENEROUS_TIMEOUT, replied).await.expect("no reply");
    let state = slack.state();
    assert!(state.acknowledged.contains(&envelope));
    assert_eq!(state.ephemerals[before]["user"], user.0);
    state.ephemerals[before]["text"].to_string()
}

async fn runs_approved_by(app: &TestApp) -> Vec<Value> {
    let runs = app.get("/api/v1/runs").await.json["items"].take();
    runs.as_array().unwrap().iter().map(|run| run["approval"]["by"].clone()).collect()
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn one_click_approves_the_requests_shown() {
    let (app, mut pager, slack) = start().await;
    fail_nodes(&app, &["n11", "n12", "n13"]).await;
    await_metric(&app, WAITING_RUNS, "3").await;
    let button = await_button(&mut pager, &slack, "Approve all 3").await;
    fail_nodes(&app, &["n14"]).await;
    await_metric(&app, WAITING_RUNS, "4").await;
    await_button(&mut pager, &slack, "Approve all 4").await;

    for (user, reason) in [
        (("U0STRANGER", WORKSPACE), "has no role"),
        ((APPROVER, "T0OTHER"), "has no role"),
        ((OPERATOR, WORKSPACE), "approver"),
    ] {
        let reply = click_in_vain(&slack, user, &button).await;
        assert!(reply.contains(reason), "{user:?}: {reply}");
    }
    let mut outdated = button.clone();
    outdated["value"] = json!(button["value"].as_str().unwrap().replace('@', "@0"));
    let reply = click_in_vain(&slack, (APPROVER, WORKSPACE), &outdated).await;
    assert!(reply.contains("has changed since it was shown"), "{reply}");
    assert_eq!(runs_approved_by(&app).await, [const { Value::Null }; 4]);

    slack.click(0, (APPROVER, WORKSPACE), &button);
    await_metric(&app, WAITING_RUNS, "1").await;
    let by = json!("ann (Slack U0APPROVER)");
    assert_eq!(runs_approved_by(&app).await, [Value::Null, by.clone(), by.clone(), by.clone()]);
    let reply = click_in_vain(&slack, (APPROVER, WORKSPACE), &button).await;
    assert!(reply.contains("has already approved"), "{reply}");
    let audit = app.get_as_operator("/api/v1/audit").await.json;
    let entries = audit["items"].as_array().unwrap().iter();
    assert_eq!(entries.filter(|it| it["by"] == by && it["status"] == 200).count(), 3, "{audit}");

    let snooze = await_button(&mut pager, &slack, "Approve").await;
    let snooze = json!({"action_id": "snooze", "value": snooze["value"]});
    slack.click(0, (OPERATOR, WORKSPACE), &snooze);
    app.eventually("/api/v1/incidents", |all| all.to_string().contains("has snoozed")).await;
    let post = slack.posts().remove(0);
    pager.advance_until("the thread", |_| slack.thread_text(&post).contains("Denied: ann")).await;
    assert!(slack.thread_text(&post).contains("Approved: ann"));
    assert_eq!(slack.posts().len(), 1, "{:#?}", slack.posts());
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn rebuild_gets_a_link_and_text_stays_text() {
    let (app, mut pager, slack) = start().await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.post_alerts(&json!([quorum_alert()])).await;
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    let run = runs["items"][0]["id"].as_str().unwrap();
    let link = format!("<https://quorate.test/ui/runs/{run}|");
    pager.advance_until("the link", |_| json!(slack.posts()).to_string().contains(&link)).await;
    assert!(!json!(slack.posts()).to_string().contains("\"button\""));

    let approved = app.cli(&["approve", run, "--reason", "<!channel> <@U0OPERATOR>"]).await;
    assert_eq!(approved.code, 0, "{approved:?}");
    let losses = app.eventually("/api/v1/losses", |all| all["items"][0].is_object()).await;
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    let loss = losses["items"][0]["id"].as_str().unwrap();
    assert_eq!(app.cli(&["ack", loss, "--reason", "x"]).await.code, 0);
    pager.await_no_incident(&app).await;
    let is_resolved = |post: &Value| post["text"].to_string().contains("outage in c1 is over");
    pager.advance_until("the resolution", |_| slack.posts().iter().any(is_resolved)).await;
    assert_eq!(slack.posts().len(), 1, "{:#?}", slack.posts());
    let all = json!(slack.state().history).to_string();
    assert!(
        all.contains("&lt;!channel&gt;") && !all.contains("<!") && !all.contains("<@"),
        "{all}"
    );
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn broken_slack_delays_no_other_channel() {
    let (app, mut pager, slack) = start().await;
    slack.close_connections();
    slack.state().is_hanging = true;
    fail_nodes(&app, &["n11"]).await;
    await_metric(&app, WAITING_RUNS, "1").await;
    pager.await_event("Approval needed: Node n11").await;

    slack.state().is_hanging = false;
    let button = await_button(&mut pager, &slack, "Approve").await;
    pager.advance_until("quorate connects", |_| slack.connection_count() == 1).await;
    slack.request_refresh();
    pager.advance_until("a new connection", |_| slack.connection_count() == 2).await;
    // A click can still arrive on the old connection.
    slack.click(0, (APPROVER, WORKSPACE), &button);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["approval"].is_object()).await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn approver_of_the_grid_organization_is_accepted() {
    let (app, mut pager, slack) = start().await;
    fail_nodes(&app, &["n11"]).await;
    await_metric(&app, WAITING_RUNS, "1").await;
    let button = await_button(&mut pager, &slack, "Approve").await;
    for user in [(APPROVER, "E0OTHER"), ("U0STRANGER", ORGANIZATION)] {
        let reply = click_in_vain(&slack, user, &button).await;
        assert!(reply.contains("has no role"), "{user:?}: {reply}");
    }
    slack.click(0, (APPROVER, ORGANIZATION), &button);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["approval"].is_object()).await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn open_outage_moves_to_the_new_channel() {
    let (app, mut pager, slack) = start().await;
    fail_nodes(&app, &["n11"]).await;
    await_metric(&app, WAITING_RUNS, "1").await;
    await_button(&mut pager, &slack, "Approve").await;
    slack.state().is_archived = true;
    app.replace_in_file("quorate.yaml", CHANNEL, OTHER_CHANNEL);
    assert_eq!(app.reload().await.code, 200);
    let is_moved =
        |post: &Value| post["channel"] == OTHER_CHANNEL && post.to_string().contains("\"button\"");
    pager.advance_until("a new message", |_| slack.posts().iter().any(is_moved)).await;
    app.stop().await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn connecting_obeys_retry_after() {
    let (app, mut pager, slack) = start().await;
    let closed_at = tokio::time::Instant::now();
    slack.state().retry_after = Some(90);
    slack.close_connections();
    pager.advance_until("quorate connects", |_| slack.connection_count() == 1).await;
    assert!(closed_at.elapsed().as_secs() >= 90, "{:?}", closed_at.elapsed());
    app.stop().await;
}
