//! Slack on a mock: clicks that reach any replica, and the mock's agreement with Slack's own client.

#[path = "../../support/slack.rs"]
mod mock;

use std::{
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use self::mock::{APP_TOKEN, APPROVER, BOT_TOKEN, CHANNEL, SlackMock, WORKSPACE};
use super::{
    await_leading, list_items, postgres::TestPostgres, start_leader, start_replica, with_database,
};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcdBuilder, LabQuorate, LabTools, QuorateSetup, eventually,
        eventually_some, repo_path,
    },
    steps::{CLUSTER, auto_mode_setup, await_run, await_verdict, cli_stdout},
};

const PLAYBOOK: &str = "
apiVersion: quorate/v1
kind: Playbook
metadata: {name: hold, description: For a test.}
spec:
  destroys: nothing
  steps: [{name: ask, approve: {show: [evidence]}}]
";

fn with_slack(setup: QuorateSetup, slack: &SlackMock) -> QuorateSetup {
    let settings = slack.settings(setup.dir());
    let setup = setup.with_agents().with_rule_file(PLAYBOOK).set("/notify/slack", settings);
    setup.set("/clusters/0/mode", json!("propose"))
}

/// Starts a run that asks, and returns its button.
fn request_approval(quorate: &LabQuorate, slack: &SlackMock) -> Value {
    await_verdict(quorate, "single");
    cli_stdout(quorate, &["run", "hold", "--cluster", CLUSTER, "--reason", "a test"]);
    eventually_some(GENEROUS_TIMEOUT, "a button", || slack.buttons("Approve").pop())
}

fn await_connections(slack: &SlackMock, count: usize) {
    eventually(GENEROUS_TIMEOUT, "the leaders connect", || slack.connection_count() == count);
}

#[test]
#[ignore = "tier: full"]
fn click_reaches_the_leader_of_its_shard() {
    let (etcd, database, slack) =
        (LabEtcdBuilder::with_members(1).start(), TestPostgres::start(), SlackMock::start());
    let setup = || {
        let setup = with_slack(auto_mode_setup(&etcd), &slack)
            .with_another_cluster("alpha", |cluster| cluster["shard"] = json!("east"));
        with_database(setup, &database)
    };
    let east = start_leader(setup());
    await_connections(&slack, 1);
    let (mut main, standby) = (start_leader(setup()), start_replica(setup()));
    await_connections(&slack, 2);
    let button = request_approval(&main, &slack);

    // The message and its button outlast a takeover, once the leader has saved them. It does so before it replies.
    eventually(GENEROUS_TIMEOUT, "the thread begins", || {
        !slack.thread_text(&slack.posts()[0]).is_empty()
    });
    main.sigterm();
    await_leading(&standby);
    await_connections(&slack, 2);
    eventually(GENEROUS_TIMEOUT, "east knows the new leader", || {
        east.get("clusters/lab").code == 200
    });
    slack.click(0, (APPROVER, WORKSPACE), &button);
    assert_eq!(await_run(&standby, &["succeeded"])["approval"]["by"], "ann (Slack U0APPROVER)");
    slack.click(1, (APPROVER, WORKSPACE), &button);
    eventually(GENEROUS_TIMEOUT, "the second click is refused", || {
        json!(slack.state().ephemerals).to_string().contains("has already approved")
    });
    eventually(GENEROUS_TIMEOUT, "the button is removed", || slack.buttons("Approve").is_empty());
    assert_eq!(slack.posts().len(), 1, "{:#?}", slack.posts());
    eventually(GENEROUS_TIMEOUT, "both clicks are audited", || {
        let entries = list_items(&east, "audit");
        entries.iter().filter(|entry| entry["reason"] == "Approved in Slack").count() == 2
    });
}

#[test]
#[ignore = "tier: full"]
fn slack_sdk_accepts_the_mock_and_the_messages() {
    let (etcd, slack) = (LabEtcdBuilder::with_members(1).start(), SlackMock::start());
    let mut quorate = with_slack(auto_mode_setup(&etcd), &slack).start();
    let button = request_approval(&quorate, &slack);
    quorate.kill9();
    await_connections(&slack, 0);

    let mut client = Command::new(LabTools::path("SLACK_PYTHON"))
        .arg(repo_path("tests/lab/replicas/check_slack_mock.py"))
        .args([&slack.url, APP_TOKEN, BOT_TOKEN, CHANNEL])
        .env_clear()
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let messages = json!(slack.state().history).to_string();
    client.stdin.take().unwrap().write_all(messages.as_bytes()).unwrap();
    await_connections(&slack, 1);
    let envelope = slack.click(0, (APPROVER, WORKSPACE), &button);
    assert!(client.wait().unwrap().success());
    eventually(GENEROUS_TIMEOUT, "the click is acknowledged", || {
        slack.state().acknowledged.contains(&envelope)
    });
    assert!(slack.posts().iter().any(|post| post["text"] == "updated"));
}

#[test]
#[ignore = "tier: full"]
fn doctor_shows_a_revoked_token_and_a_lost_connection() {
    let (etcd, slack) = (LabEtcdBuilder::with_members(1).start(), SlackMock::start());
    let quorate = with_slack(auto_mode_setup(&etcd), &slack).start();
    let await_finding = |is_ok: bool, part: &str| {
        eventually(GENEROUS_TIMEOUT, part, || {
            let report = quorate.get(&format!("doctor/{CLUSTER}")).json();
            report["findings"].as_array().into_iter().flatten().any(|row| {
                row["of"] == "Slack" && row["ok"] == is_ok && row["text"].to_string().contains(part)
            })
        });
    };
    await_finding(true, "connected");
    slack.state().is_revoked = true;
    await_finding(false, "Messages cannot be sent");
    slack.close_connections();
    await_finding(false, "Buttons do not work");
    let config = quorate.path("quorate.yaml");
    let offline = quorate.cli(&["doctor", "--config", config.to_str().unwrap()]);
    assert!(offline.code == 1 && offline.stdout.contains("token_revoked"), "{}", offline.stdout);
    slack.state().is_revoked = false;
    await_finding(true, "connected");
}
