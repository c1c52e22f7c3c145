//! Notifications to Slack, `PagerDuty` and Alertmanager, and their retry rate.

use std::fs;

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcdBuilder, LabQuorate, QuorateSetup,
        RecordingRelay, eventually, eventually_some,
    },
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, REPAIR_TIMEOUT, SHORT_GRACE, await_healthy_at_revision, await_run, await_verdict,
        cluster_view, lose_quorum, runs, shorten_cooldown_and_backoff, write_failing_wrapper,
    },
};

/// A URL at which nothing listens.
pub(crate) const UNREACHABLE_URL: &str = "http://127.0.0.1:1/";

/// A playbook that sends three notifications.
pub(crate) const NOTIFYING_PLAYBOOK: &str = "
apiVersion: quorate/v1
kind: Playbook
metadata: {name: notes, description: For a test.}
spec:
  destroys: nothing
  steps:
    - {name: first, notify: {text: the first note, severity: critical}}
    - {name: second, notify: {text: the second note}}
    - {name: third, notify: {text: the third note}}
";

#[track_caller]
pub(crate) fn run_notifying_playbook(quorate: &LabQuorate) {
    let order = ["run", "notes", "--cluster", CLUSTER, "--reason", "a test"];
    eventually(GENEROUS_TIMEOUT, "the run starts", || quorate.cli(&order).code == 0);
    await_run(quorate, &["succeeded"]);
}

pub(crate) fn with_slack(setup: QuorateSetup, slack: &RecordingRelay) -> QuorateSetup {
    let file = setup.dir().join("slack");
    fs::write(&file, slack.url()).unwrap();
    setup.set("/notify/webhook", json!({"url_file": file}))
}

#[track_caller]
pub(crate) fn await_message(slack: &RecordingRelay, parts: &[&str]) {
    eventually(GENEROUS_TIMEOUT, &format!("a message has {parts:?}"), || {
        slack
            .received_requests()
            .iter()
            .any(|one| parts.iter().all(|part| one.body["text"].to_string().contains(part)))
    });
}

#[test]
#[ignore = "tier: full"]
fn failed_and_successful_rebuilds_are_announced() {
    let (etcd, slack) = (LabEtcdBuilder::with_members(3).start(), RecordingRelay::start());
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_grace_period(SHORT_GRACE)
        .edit_rules("responses", shorten_cooldown_and_backoff);
    let broken = setup.dir().join("broken");
    fs::write(&broken, "").unwrap();
    let mask = write_failing_wrapper(setup.dir(), "mask", "m1", &broken, "the unit is stuck");
    let argv =
        json!([mask, crate::harness::LabEtcd::service_script(), etcd.dir(), "mask", "${member}"]);
    let quorate =
        with_slack(setup, &slack).set("/clusters/0/etcd/service/command/mask", argv).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 10));
    let first = await_run(&quorate, &["awaiting_approval"]);
    await_message(&slack, &["Approval needed: ", "Proposed action: "]);
    approve(&quorate, &first);
    await_message(&slack, &["Approved: ", "approved etcd-rebuild-hosts"]);
    await_message(
        &slack,
        &["Failed: etcd-rebuild-hosts", "the unit is stuck", "etcd in lab has lost quorum"],
    );

    fs::remove_file(&broken).unwrap();
    let is_asking = |run: &Value| run["state"] == "awaiting_approval";
    approve(
        &quorate,
        &eventually_some(REPAIR_TIMEOUT, "a second run asks", || {
            runs(&quorate).into_iter().find(is_asking)
        }),
    );
    await_run(&quorate, &["succeeded"]);
    await_message(&slack, &["Succeeded: etcd-rebuild-hosts"]);
    await_message(&slack, &["Closed: ", "etcd-rebuild-hosts", "failed"]);
    // Pick out the messages that announce a resolution: only they do not end with a command on its own line.
    let resolved = slack
        .received_requests()
        .into_iter()
        .map(|one| one.body["text"].as_str().unwrap().to_owned())
        .filter(|text| !text.contains("\n`"));
    assert_eq!(resolved.filter(|text| text.contains("Not repaired")).count(), 0);
}

#[test]
#[ignore = "tier: full"]
fn failing_channels_are_not_flooded() {
    let (etcd, slack, pager) =
        (LabEtcdBuilder::with_members(1).start(), RecordingRelay::start(), RecordingRelay::start());
    slack.respond_with(429);
    pager.respond_with(400);
    let setup = with_slack(QuorateSetup::for_cluster(&etcd, CLUSTER), &slack)
        .with_rule_file(NOTIFYING_PLAYBOOK);
    let key = setup.dir().join("routing-key");
    fs::write(&key, "k".repeat(32)).unwrap();
    let quorate = setup
        .set("/notify/pagerduty", json!({"routing_key_file": key, "url": pager.url()}))
        .start();
    run_notifying_playbook(&quorate);
    eventually(GENEROUS_TIMEOUT, "Slack is tried", || !slack.received_requests().is_empty());
    eventually(GENEROUS_TIMEOUT, "Slack is tried again after 30 s", || {
        slack.received_requests().len() > 1
    });

    assert_eq!(slack.received_requests().len(), 2);
    let note = "Message from notes in lab: the";
    let notes =
        pager.received_requests().iter().filter(|one| one.body.to_string().contains(note)).count();
    assert_eq!(notes, 3, "each note is offered once");
    assert!(quorate.log().contains("the relay says 400"), "{}", quorate.log());
}

/// `init` and the chart enable Alertmanager, and the operator then adds `PagerDuty`.
#[test]
#[ignore = "tier: full"]
fn alertmanager_pages_only_if_pagerduty_fails() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let playbook = NOTIFYING_PLAYBOOK.replace("third note}", "third note, channel: alertmanager}");
    for (group_by, code, expected) in [("outage", 202, 0), ("outage", 503, 1), ("event", 202, 1)] {
        let alertmanager = LabAlertmanager::builder_posting_to(UNREACHABLE_URL).start();
        let pager = RecordingRelay::start();
        pager.respond_with(code);
        let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).alertmanager(&alertmanager);
        let key = setup.dir().join("routing-key");
        fs::write(&key, "k".repeat(32)).unwrap();
        let pagerduty = json!({"routing_key_file": key, "url": pager.url()});
        let notify = json!({"group_by": group_by, "alertmanager": true, "pagerduty": pagerduty});
        let quorate = setup.with_rule_file(&playbook).set("/notify", notify).start();
        run_notifying_playbook(&quorate);
        let alerts = |text: &str| {
            let all = alertmanager.alerts().as_array().unwrap().clone().into_iter();
            all.filter(|alert| alert["annotations"]["summary"].to_string().contains(text)).count()
        };
        eventually(GENEROUS_TIMEOUT, "PagerDuty is tried", || {
            pager.received_requests().iter().any(|it| it.body.to_string().contains("first note"))
        });
        eventually(GENEROUS_TIMEOUT, "Alertmanager has its notes", || {
            alerts("third note") == 1 && alerts("first note") >= expected
        });
        assert_eq!(alerts("first note"), expected, "{group_by} {code}");
    }
}

#[test]
#[ignore = "tier: full"]
fn critical_notification_does_not_inhibit_another() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    // The default rule of kube-prometheus.
    let rule = json!({
        "source_matchers": ["severity = critical"], "target_matchers": ["severity =~ warning|info"],
        "equal": ["namespace", "alertname"],
    });
    let alertmanager = LabAlertmanager::builder_posting_to(UNREACHABLE_URL).inhibit(rule).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .alertmanager(&alertmanager)
        .with_rule_file(NOTIFYING_PLAYBOOK);
    let quorate = setup.set("/notify", json!({"alertmanager": true})).start();
    run_notifying_playbook(&quorate);
    let notes = || {
        let all = alertmanager.alerts().as_array().unwrap().clone().into_iter();
        all.filter(|one| one["labels"]["kind"] == "note").collect::<Vec<_>>()
    };
    eventually(GENEROUS_TIMEOUT, "all notes arrive", || notes().len() == 3);
    for note in notes() {
        assert_eq!(note["labels"]["alertname"], "QuorateNotice");
        assert_eq!(note["status"]["state"], "active", "{note:#}");
    }
}

#[test]
#[ignore = "tier: full"]
fn reload_does_not_resolve_a_failed_check() {
    let (etcd, slack) = (LabEtcdBuilder::with_members(1).start(), RecordingRelay::start());
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).with_rule_file(NOTIFYING_PLAYBOOK);
    // The port accepts connections and never answers, so the check is slow to fail again.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let mut quorate =
        with_slack(setup.set("/clusters/0/prometheus", json!({"url": url})), &slack).start();
    await_message(&slack, &["Repairs of lab may fail", "`prometheus`"]);
    quorate.edit_config(|config| config["clusters"][0]["labels"] = json!({"team": "storage"}));
    quorate.sighup_and_await_log("the configuration was reloaded");
    assert_eq!(quorate.cli(&["doctor", CLUSTER]).code, 1);
    run_notifying_playbook(&quorate);
    await_message(&slack, &["the third note"]);
    let all = slack.received_requests();
    assert!(all.iter().all(|one| !one.body["text"].to_string().contains("Resolved")), "{all:#?}");
}

#[test]
#[ignore = "tier: ci"]
fn doctor_during_a_fault_adds_no_problem() {
    let etcd = LabEtcdBuilder::with_members(3).start().forbid_bootstrap();
    let slack = RecordingRelay::start();
    let quorate = with_slack(QuorateSetup::for_cluster(&etcd, CLUSTER), &slack).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 3));
    etcd.destroy("m2");
    await_verdict(&quorate, "degraded");
    let doctor = quorate.cli(&["doctor", CLUSTER]).stdout;
    assert!(doctor.contains("No member data found"), "{doctor}");
    let problems = cluster_view(&quorate)["problems"].take();
    let kinds: Vec<_> = problems.as_array().unwrap().iter().map(|it| &it["kind"]).collect();
    assert_eq!(kinds, ["member_down"], "{problems:#}");
}
