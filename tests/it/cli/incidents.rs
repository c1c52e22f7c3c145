//! The notification and `quorate why` explain each kind of incident, and the commands that they show work.

use std::{fs, time::Duration};

use axum::{Json, Router, routing::post};
use quorate::{
    domain::rules::action::ErrorKind,
    sim::{Fault, FaultBehavior, FaultedRequestKind, SimulatedMemberState},
    targets::monitoring::notify::Channel,
};
use serde_json::{Value, json};
use tokio::{net::TcpListener, process::Command, sync::mpsc, time::timeout};

use super::FILE_READ_TIMEOUT;
use crate::harness::{TestApp, quorum_alert};

/// A server whose cluster has lost quorum, and the chat messages that it sends.
struct OutageFixture {
    app: TestApp,
    messages: mpsc::UnboundedReceiver<String>,
    /// Notifications that have arrived but that the test has not awaited yet. Simultaneous ones arrive in any order.
    unread: Vec<String>,
}

impl OutageFixture {
    /// Starts a server and puts `m2` and `m3` in `state`. Every call of the action `failing` fails.
    async fn begin(state: SimulatedMemberState, failing: Option<&str>) -> Self {
        let (sender, messages) = mpsc::unbounded_channel();
        let receive = move |Json(body): Json<Value>| async move {
            drop(sender.send(body["text"].as_str().unwrap().to_owned()));
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new().fallback(post(receive))).into_future());
        let app = TestApp::start_with_config(|config| {
            fs::write(config.store.join("chat"), url).unwrap();
            config.notify = vec![Channel::Webhook(config.store.join("chat"))];
        })
        .await;
        if let Some(action) = failing {
            app.patient.add_fault(
                Fault::new(
                    FaultedRequestKind::Act,
                    action,
                    FaultBehavior::Fails(ErrorKind::Invalid),
                )
                .from_nth_call(1),
            );
        }
        app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
        app.patient.set_member_state("m2", state);
        app.patient.set_member_state("m3", state);
        app.post_alerts(&json!([quorum_alert()])).await;
        Self { app, messages, unread: Vec::new() }
    }

    /// Waits for the notification that begins with `label`.
    async fn await_notification(&mut self, label: &str) -> String {
        loop {
            if let Some(place) = self.unread.iter().position(|one| one.starts_with(label)) {
                let message = self.unread.remove(place);
                return message;
            }
            let Ok(Some(message)) = timeout(2 * FILE_READ_TIMEOUT, self.messages.recv()).await
            else {
                panic!("no {label} in {:#?}", self.unread);
            };
            assert!(message.contains("c1"), "the cluster is not named: {message}");
            self.unread.push(message);
        }
    }

    /// The output of `quorate why`, which must be short and have the next step near the top.
    async fn checked_why_output(&self) -> String {
        let page = self.app.cli(&["why", "c1"]).await.stdout;
        assert!(page.lines().count() <= 40, "{page}");
        assert!(page.lines().take(5).any(|line| line == "What to do"), "{page}");
        page
    }

    /// Runs the first command in `text` that begins with `quorate SUBCOMMAND`.
    async fn run_suggested_command(&self, text: &str, subcommand: &str) {
        let start =
            text.find(&format!("quorate {subcommand} ")).unwrap_or_else(|| panic!("{text}"));
        let command = text[start..].split(['\n', '`']).next().unwrap().replace("'…'", "test");
        let ended = self.app.cli(&command.split(' ').skip(1).collect::<Vec<_>>()).await;
        assert_eq!(ended.code, 0, "{command}: {ended:?}");
    }

    async fn approve(&mut self) {
        let request = self.await_notification("Approval needed: ").await;
        self.run_suggested_command(&request, "approve").await;
    }
}

fn assert_mentions(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[tokio::test]
async fn approved_rebuild_leaves_loss_to_acknowledge() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, None).await;
    let request = outage.await_notification("Approval needed: ").await;
    let problem = "etcd in c1 has lost quorum (2 of 3 members down).";
    let parts = [problem, "Proposed action: Rebuild", "Survivor: m1", "Data loss: ", "stays open"];
    assert_mentions(&request, &parts);
    assert_mentions(&outage.checked_why_output().await, &[problem, "<-- point of no return"]);
    outage.run_suggested_command(&request, "approve").await;
    outage.await_notification("Approved: ").await;
    outage.app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "succeeded").await;
    assert_mentions(&outage.await_notification("Succeeded: ").await, &["Data loss: "]);
    assert_mentions(&outage.await_notification("Possible data loss").await, &["quorate ack loss_"]);
    let page = outage.checked_why_output().await;
    assert_mentions(&page, &["Possible data loss", "Restart the clients"]);
    outage.run_suggested_command(&page, "ack").await;
    outage.await_notification("Acknowledged: ").await;
    outage.app.stop().await;
}

#[tokio::test]
async fn wrong_short_digest_is_refused() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, None).await;
    let request = outage.await_notification("Approval needed: ").await;
    let words: Vec<&str> = request.lines().last().unwrap().split(' ').collect();
    for digest in ["000000000000", &words[4][..1], ""] {
        let ended =
            outage.app.cli(&["approve", words[2], "--digest", digest, "--reason", "x"]).await;
        assert_ne!(ended.code, 0, "{digest}: {ended:?}");
    }
    assert_eq!(outage.app.get("/api/v1/runs").await.json["items"][0]["state"], "awaiting_approval");
    outage.app.stop().await;
}

#[tokio::test]
async fn denial_reports_quorum_still_lost() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, None).await;
    outage.await_notification("Approval needed: ").await;
    outage.run_suggested_command(&outage.checked_why_output().await, "deny").await;
    assert_mentions(
        &outage.await_notification("Denied: ").await,
        &["has lost quorum", "quorate why"],
    );
    let is_waiting = |page: &Value| page["items"][0]["decision"]["reason"] == "approval";
    outage.app.eventually("/api/v1/incidents", is_waiting).await;
    let page = outage.checked_why_output().await;
    assert_mentions(&page, &["Denied: ", "has lost quorum"]);
    outage.run_suggested_command(&page, "retry").await;
    outage.await_notification("Approval needed: ").await;
    outage.run_suggested_command(&outage.checked_why_output().await, "approve").await;
    outage.await_notification("Succeeded: ").await;
    assert_mentions(
        &outage.checked_why_output().await,
        &["Succeeded: etcd-rebuild-hosts", "quorate ack loss_"],
    );
    outage.app.stop().await;
}

#[tokio::test]
async fn expiry_is_not_reported_as_denial() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, None).await;
    outage.await_notification("Approval needed: ").await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(15)).await;
    tokio::time::resume();
    assert_mentions(
        &outage.await_notification("Expired: ").await,
        &["nobody approved", "quorate why"],
    );
    assert_mentions(
        &outage.checked_why_output().await,
        &["Expired: ", "expired      Request approval"],
    );
    outage.app.stop().await;
}

#[tokio::test]
async fn failed_rebuild_shows_cause_and_rollback() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, Some("etcd.restore")).await;
    outage.approve().await;
    let parts = ["was rolled back", "Cause: ", "etcd.restore", "has lost quorum"];
    assert_mentions(&outage.await_notification("Failed: ").await, &parts);
    let page = outage.checked_why_output().await;
    assert_mentions(&page, &parts);
    assert_mentions(&page, &["rolled back  Fence", "failed       Restore", "not run      Start"]);
    outage.app.stop().await;
}

#[tokio::test]
async fn parked_rebuild_can_be_resumed() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, Some("etcd.compare")).await;
    outage.approve().await;
    assert_mentions(
        &outage.await_notification("Parked: ").await,
        &["after its point of no return"],
    );
    let page = outage.checked_why_output().await;
    assert_mentions(&page, &["failed       Verify the cluster", "quorate abandon"]);
    outage.app.patient.clear_action_faults("etcd.compare");
    outage.run_suggested_command(&page, "resume").await;
    outage.await_notification("Succeeded: ").await;
    outage.app.stop().await;
}

#[tokio::test]
async fn manual_rebuild_is_not_spontaneous_recovery() {
    let mut outage =
        OutageFixture::begin(SimulatedMemberState::Gone, Some("etcd.member_add_learner")).await;
    outage.await_notification("Approval needed: ").await;
    outage.run_suggested_command(&outage.checked_why_output().await, "deny").await;
    let is_waiting = |page: &Value| page["items"][0]["decision"]["reason"] == "approval";
    let page = outage.app.eventually("/api/v1/incidents", is_waiting).await;
    let path = format!("/api/v1/incidents/{}", page["items"][0]["id"].as_str().unwrap());
    let manual = "quorate run etcd-rebuild-hosts --cluster c1 --override approval --reason test";
    outage.run_suggested_command(manual, "run").await;
    outage.approve().await;
    let incident = outage.app.eventually(&path, |one| one["phase"] == "closed").await;
    assert_eq!(incident["outcome"], "recovered", "{incident:#}");
    assert!(!incident.to_string().contains("as a learner"), "{incident:#}");
    outage.app.stop().await;
}

#[tokio::test]
async fn unreachable_members_need_attestation() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Unreachable, None).await;
    assert_mentions(&outage.await_notification("Operator needed: ").await, &["has lost quorum"]);
    let page = outage.checked_why_output().await;
    assert_mentions(&page, &["Bring the members back", "quorate attest c1 m3 --gone"]);
    outage.run_suggested_command(&page, "attest c1 m2").await;
    outage.app.stop().await;
}

#[tokio::test]
async fn colour_respects_terminal_and_environment() {
    let mut outage = OutageFixture::begin(SimulatedMemberState::Gone, None).await;
    outage.await_notification("Approval needed: ").await;
    assert!(!outage.checked_why_output().await.contains('\u{1b}'));
    for (no_color, has_colour) in [("", true), ("1", false)] {
        // `script` gives the command a terminal.
        let mut script = Command::new("script");
        script.args(["-qec", "\"$PROGRAM\" why c1", "/dev/null"]);
        script.env("PROGRAM", env!("CARGO_BIN_EXE_quorate")).env("QUORATE_SERVER", &outage.app.url);
        script.envs([("SHELL", "/bin/sh"), ("TERM", "xterm"), ("NO_COLOR", no_color)]);
        let output = script.stdin(std::process::Stdio::null()).output().await.unwrap();
        let page = String::from_utf8(output.stdout).unwrap();
        assert!(page.contains("What to do"), "{page}");
        assert_eq!(page.contains('\u{1b}'), has_colour, "{page}");
    }
    outage.app.stop().await;
}
