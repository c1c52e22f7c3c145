//! Prometheus posts directly to quorate, which notifies and silences through Alertmanager.

use std::{fs, process::Command, time::Duration};

use serde_json::{Value, json};

use crate::{
    crash::restart::{step_clock, use_fake_clock},
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabAlertmanager, LabEtcd, LabEtcdBuilder, LabPrometheus,
        LabQuorate, LabWebhookBody, QuorateSetup, RecordingRelay, eventually, eventually_some,
        repo_path, short_id, traffic::http,
    },
    steps::{
        CLUSTER, SHORT_GRACE, await_healthy_at_revision, await_run, cli_stdout, send_quorum_alert,
        step_output,
    },
};

#[test]
fn approval_and_loss_notifications_reach_alertmanager() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let alertmanager = LabAlertmanager::builder_posting_to("http://127.0.0.1:1/nobody").start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_grace_period(SHORT_GRACE)
        .alertmanager(&alertmanager);
    let setup = setup.set("/runbook_url", json!("https://wiki.example/q"));
    let setup = setup.set("/external_url", json!("https://quorate.test"));
    let quorate = setup.set("/notify", json!({"alertmanager": true})).start();
    let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).shipped_rules("1s");
    let _prometheus = prometheus.alert_to_url(quorate.url()).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 10));
    etcd.destroy("m2");
    etcd.destroy("m3");
    let run = await_run(&quorate, &["awaiting_approval"]);
    let command_of = |kind: &str| {
        let all = alertmanager.alerts();
        let found = all.as_array()?.iter().find(|one| one["labels"]["kind"] == kind)?;
        assert_eq!(found["labels"]["cluster"], CLUSTER);
        assert_eq!(found["annotations"]["runbook_url"], "https://wiki.example/q#quoratenotice");
        let page = if kind == "loss" { "losses/loss_" } else { "runs/run_" };
        assert!(
            found["generatorURL"]
                .as_str()
                .unwrap()
                .starts_with(&format!("https://quorate.test/ui/{page}"))
        );
        found["annotations"]["description"].as_str().map(str::to_owned)
    };
    for kind in ["ask", "loss"] {
        let command = eventually_some(GENEROUS_TIMEOUT, kind, || command_of(kind));
        let id = short_id(run["id"].as_str().unwrap());
        assert!(kind == "loss" || command.contains(&id), "{command}");
        cli_stdout(&quorate, &command.split(' ').skip(1).collect::<Vec<_>>());
        eventually(GENEROUS_TIMEOUT, "it is over", || command_of(kind).is_none());
    }
    await_run(&quorate, &["succeeded"]);
}

/// Alertmanager notifies again only for a new alert, so a later request must add one to its page's group.
#[test]
#[ignore = "tier: full"]
fn later_request_reaches_the_receiver() {
    let (etcd, receiver) = (LabEtcdBuilder::with_members(1).start(), RecordingRelay::start());
    let alertmanager = LabAlertmanager::builder_posting_to(&receiver.url()).start();
    let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).start();
    let rules = fs::read_to_string(repo_path("tests/browser/playbooks.yaml")).unwrap();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&prometheus);
    let setup = setup.alertmanager(&alertmanager).with_rule_file(&rules);
    let quorate = setup.set("/notify", json!({"alertmanager": true, "group_by": "outage"})).start();
    let notices = || -> Vec<Value> {
        let bodies = receiver.received_requests().into_iter().map(|request| request.body);
        let alerts = bodies.flat_map(|body| body["alerts"].as_array().unwrap().clone());
        alerts.filter(|alert| alert["labels"]["alertname"] == "QuorateNotice").collect()
    };
    for (queue, update) in [("mail", Value::Null), ("push", json!("1"))] {
        alertmanager
            .fire(&json!({"alertname": "ConsumerStuck", "cluster": CLUSTER, "queue": queue}));
        let alert = LabWebhookBody::firing("ConsumerStuck", "2026-11-21T03:33:52.24Z");
        assert_eq!(
            quorate.post_webhook(&alert.label("cluster", CLUSTER).label("queue", queue)).code,
            200
        );
        eventually(GENEROUS_TIMEOUT, &format!("the request for {queue} arrives"), || {
            notices().iter().any(|alert| {
                alert["labels"]["update"] == update
                    && alert["annotations"]["summary"].to_string().contains(queue)
            })
        });
    }
    let all = notices();
    let is_same_page = |alert: &Value| {
        ["kind", "id", "outage", "severity"]
            .iter()
            .all(|key| alert["labels"][key] == all[0]["labels"][key])
    };
    assert!(all[0]["labels"]["kind"] == "outage" && all.iter().all(is_same_page), "{all:#?}");
}

/// A playbook that silences alerts. The second silence simulates a step that is repeated after a crash.
const SILENCING_PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: noisy, description: For a test.}
spec:
  destroys: nothing
  steps:
    - name: quiet
      alertmanager.silence: {alerts: [Slow, etcdNoLeader, QuorateNotice, ".*"], minutes: 7}
      finally: [{alertmanager.expire: {}}, {notify: {text: it has ended, severity: critical}}]
    - name: again
      alertmanager.silence: {alerts: [Slow, etcdNoLeader, QuorateNotice, ".*"], minutes: 7}
    - name: tell
      notify: {text: "${size(etcd.voters)} votes"}
    - name: ask
      approve: {show: [evidence]}
"#;

#[test]
#[ignore = "tier: full"]
fn run_silence_is_scoped_and_optional() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let mut manager = LabAlertmanager::builder_posting_to("http://127.0.0.1:1/nobody").start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).alertmanager(&manager);
    let setup =
        setup.set("/clusters/0/match", json!(format!("{{cluster=~\"{CLUSTER}|x\", a!=\"b\"}}")));
    fs::write(setup.dir().join("rules/playbooks/noisy.yaml"), SILENCING_PLAYBOOK).unwrap();
    let mut quorate = setup.set("/notify", json!({"alertmanager": true})).start();
    let order = ["run", "noisy", "--cluster", CLUSTER, "--reason", "a test"];
    eventually(GENEROUS_TIMEOUT, "it is run", || quorate.cli(&order).code == 0);
    let run = await_run(&quorate, &["awaiting_approval"]);

    let theirs = manager.silence(&[("alertname", "Theirs")]);
    for (name, cluster) in
        [("Slow", CLUSTER), ("Slow", "other"), ("Slower", CLUSTER), ("etcdNoLeader", CLUSTER)]
    {
        manager.fire(&json!({"alertname": name, "cluster": cluster}));
    }
    let alerts = |such: &dyn Fn(&Value) -> bool| -> Vec<Value> {
        let all = manager.alerts().as_array().unwrap().clone();
        all.into_iter().filter(such).map(|one| one["labels"].clone()).collect()
    };
    let await_note = |text: &str| {
        let is_it = |one: &Value| one["annotations"]["summary"] == text;
        eventually_some(GENEROUS_TIMEOUT, text, || alerts(&is_it).pop())["severity"].clone()
    };
    assert_eq!(await_note("Message from noisy in lab: 1 votes"), "warning");
    let suppressed = alerts(&|one| one["status"]["state"] == "suppressed");
    assert_eq!(suppressed, [json!({"alertname": "Slow", "cluster": CLUSTER})]);
    let silences = || -> Vec<Value> {
        let all = http::get(&format!("{}/api/v2/silences", manager.url())).json();
        let all = all.as_array().unwrap().iter();
        all.filter(|one| one["status"]["state"] != "expired" && one["id"] != theirs)
            .cloned()
            .collect()
    };
    let [own] = &silences()[..] else { panic!("{:#?}", silences()) };
    let ends: jiff::Timestamp = own["endsAt"].as_str().unwrap().parse().unwrap();
    assert!(
        (300..=420).contains(&ends.duration_since(jiff::Timestamp::now()).as_secs()),
        "{own:#}"
    );

    quorate.kill9();
    quorate.start();
    cli_stdout(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "go on"]);
    await_run(&quorate, &["succeeded"]);
    assert!(silences().is_empty());
    let others = http::get(&format!("{}/api/v2/silence/{theirs}", manager.url())).json();
    assert_eq!(others["status"]["state"], "active");
    assert_eq!(await_note("Message from noisy in lab: it has ended"), "critical");

    manager.stop();
    cli_stdout(&quorate, &order);
    let run = await_run(&quorate, &["awaiting_approval"]);
    assert!(step_output(&run, "quiet")["why_not"].is_string(), "{run:#}");
    cli_stdout(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "go on"]);
    await_run(&quorate, &["succeeded"]);
}

fn await_request_at(alertmanagers: &[LabAlertmanager], etcd: &LabEtcd, quorate: &LabQuorate) {
    await_healthy_at_revision(quorate, etcd.put_many("m1", "k", 10));
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(quorate);
    await_run(quorate, &["awaiting_approval"]);
    for alertmanager in alertmanagers {
        eventually(GENEROUS_TIMEOUT, "the request is an active alert", || {
            alertmanager.alerts().to_string().contains("Approval needed")
        });
    }
}

#[test]
#[ignore = "tier: full"]
fn page_is_active_after_the_clock_was_corrected() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let alertmanager = LabAlertmanager::builder_posting_to("http://127.0.0.1:1/nobody").start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE);
    let clock = setup.dir().join("offset");
    let setup = setup.alertmanager(&alertmanager).set("/notify", json!({"alertmanager": true}));
    let mut quorate = setup.write_without_starting();
    use_fake_clock(&mut quorate, &clock);
    fs::write(&clock, "-3600").unwrap();
    quorate.start();
    step_clock(&clock, Duration::ZERO);
    await_request_at(&[alertmanager], &etcd, &quorate);
}

/// A headless Service has an address for each Alertmanager.
#[test]
#[ignore = "tier: full"]
fn page_reaches_every_address_of_a_name() {
    HostNamespaces::run_test(
        1,
        "monitoring::notices::page_reaches_every_address_of_a_name",
        |_| {
            let etcd = LabEtcdBuilder::with_members(3).start();
            let alertmanagers = ["127.0.0.2:9093", "127.0.0.3:9093"].map(|address| {
                LabAlertmanager::builder_posting_to("http://127.0.0.1:1/nobody")
                    .listen_on(address)
                    .start()
            });
            let hosts = etcd.dir().join("hosts");
            fs::write(&hosts, "127.0.0.1 localhost\n127.0.0.2 pair.test\n127.0.0.3 pair.test\n")
                .unwrap();
            let bound = Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts").status();
            assert!(bound.unwrap().success());
            let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
                .with_grace_period(SHORT_GRACE)
                .set("/clusters/0/alertmanager", json!({"url": "http://pair.test:9093"}))
                .set("/notify", json!({"alertmanager": true}))
                .start();
            await_request_at(&alertmanagers, &etcd, &quorate);
        },
    );
}
