//! Repairs that probes start, with the built-in rules and timers, while Prometheus and Alertmanager are down.

use axum::{
    Router,
    http::{StatusCode, Uri},
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabEtcdBuilder, LabPrometheus, LabQuorate,
        QuorateSetup, block_on_shared_runtime, eventually, traffic::http,
    },
    steps::{
        CLUSTER, assert_no_repair_starts, assert_rebuilt, await_decision_reason,
        await_healthy_at_revision, await_run, await_verdict, cli_stdout, cluster_view, incidents,
        runs,
    },
};

/// A server with probe triggers, and its monitoring. Prometheus has no rules, so no alert ever fires.
struct Monitored {
    quorate: LabQuorate,
    prometheus: LabPrometheus,
    alertmanager: LabAlertmanager,
}

impl Monitored {
    fn start(etcd: &LabEtcd, edit: impl FnOnce(QuorateSetup) -> QuorateSetup) -> Self {
        let revision = etcd.put_many("m1", "k", 20);
        // Monitoring at a host's address would not count as a control target.
        let host = json!({"transport": "local"});
        let setup = QuorateSetup::for_cluster(etcd, CLUSTER)
            .without_rule_files()
            .unset("/watch")
            .set("/clusters/0/hosts", json!({"h1": host, "h2": host, "h3": host}))
            .set("/clusters/0/triggers", json!(["alerts", "probes"]));
        let alertmanager = LabAlertmanager::builder_posting_to(&setup.webhook_url()).start();
        let prometheus = LabPrometheus::builder().scrape_etcd(etcd, CLUSTER).start();
        eventually(GENEROUS_TIMEOUT, "all members are scraped", || {
            prometheus.query("sum(up)") == Some(3.0)
        });
        let quorate = edit(setup.prometheus(&prometheus).alertmanager(&alertmanager)).start();
        await_healthy_at_revision(&quorate, revision);
        Self { quorate, prometheus, alertmanager }
    }

    fn stop_monitoring(&mut self) -> &LabQuorate {
        self.prometheus.stop();
        self.alertmanager.stop();
        &self.quorate
    }
}

fn approve(quorate: &LabQuorate, run: &Value) {
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "checked"]);
}

#[test]
#[ignore = "tier: ci"]
fn killed_members_are_started_without_monitoring() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    let quorate = monitored.stop_monitoring();
    etcd.kill9("m2");
    etcd.kill9("m3");
    assert_eq!(await_run(quorate, &["succeeded"])["playbook"], "etcd-start-members");
    etcd.put("m3", "after", "v").unwrap();
}

#[test]
#[ignore = "tier: full"]
fn full_database_is_repaired_without_monitoring() {
    let etcd = LabEtcdBuilder::with_members(3).arg("--quota-backend-bytes=20000000").start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    let quorate = monitored.stop_monitoring();
    etcd.fill_to_quota("m1", 5);
    let run = await_run(quorate, &["awaiting_approval"]);
    assert_eq!(run["playbook"], "etcd-free-space");
    let report = quorate.get(&format!("doctor/{CLUSTER}")).json();
    assert!(report["warnings"][0]["text"].to_string().contains("database is full"), "{report:#}");
    approve(quorate, &run);
    await_run(quorate, &["succeeded"]);
    etcd.put("m1", "after", "v").unwrap();
}

#[test]
#[ignore = "tier: full"]
fn rebuild_without_monitoring_needs_approval_in_auto_mode() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup.with_auto_mode("1h"));
    let quorate = monitored.stop_monitoring();
    etcd.destroy("m2");
    etcd.destroy("m3");
    let run = await_run(quorate, &["awaiting_approval"]);
    assert!(run["ask"]["why"].to_string().contains("quorate cannot reach http://"), "{run:#}");
    approve(quorate, &run);
    await_run(quorate, &["succeeded"]);
    assert_rebuilt(&etcd, quorate, 20);
}

#[test]
#[ignore = "tier: full"]
fn silence_holds_outage_after_monitoring_stops() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    // Only the members' target labels show that this silence covers them.
    monitored.alertmanager.silence(&[("job", "etcd")]);
    etcd.kill9("m2");
    etcd.kill9("m3");
    await_decision_reason(&monitored.quorate, "silenced");
    let quorate = monitored.stop_monitoring();
    eventually(GENEROUS_TIMEOUT, "the grace period ends", || {
        !incidents(quorate, "etcd-quorum-lost")[0]["confirmed_at"].is_null()
    });
    assert_no_repair_starts(&etcd, quorate);
}

#[test]
#[ignore = "tier: full"]
fn silenced_growth_warning_holds_no_full_database() {
    let etcd = LabEtcdBuilder::with_members(3).arg("--quota-backend-bytes=20000000").start();
    let monitored = Monitored::start(&etcd, |setup| setup);
    monitored.alertmanager.silence(&[("alertname", "etcdExcessiveDatabaseGrowth")]);
    let doubtful = monitored.alertmanager.silence(&[("team", "db")]);
    etcd.fill_to_quota("m1", 5);
    let run = await_run(&monitored.quorate, &["awaiting_approval"]);
    assert_eq!(run["playbook"], "etcd-free-space");
    let why = run["ask"]["why"].as_str().unwrap();
    assert!(why.contains(&format!("The silence {doubtful} {{team=\"db\"}} in")), "{why}");
}

/// Makes quorate read Alertmanager through a proxy that fails the requests for one path.
fn break_alertmanager_path(monitored: &mut Monitored, path: &'static str) {
    let upstream = monitored.alertmanager.url();
    let forward = move |uri: Uri| async move {
        if uri.path() == path {
            return (StatusCode::SERVICE_UNAVAILABLE, String::new());
        }
        let reply = tokio::task::spawn_blocking(move || http::get(&format!("{upstream}{uri}")));
        let reply = reply.await.unwrap();
        (StatusCode::from_u16(reply.code).unwrap(), reply.text)
    };
    let address = block_on_shared_runtime(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(axum::serve(listener, Router::new().fallback(forward)).into_future());
        address
    });
    monitored.quorate.edit_config(|config| {
        config["clusters"][0]["alertmanager"]["url"] = json!(format!("http://{address}"));
    });
    monitored.quorate.sighup_and_await_log(&format!("querying Alertmanager at {address}"));
    await_verdict(&monitored.quorate, "healthy");
}

#[test]
#[ignore = "tier: full"]
fn silence_holds_outage_while_alert_list_fails() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    break_alertmanager_path(&mut monitored, "/api/v2/alerts");
    monitored.alertmanager.silence(&[("cluster", CLUSTER)]);
    etcd.kill9("m2");
    etcd.kill9("m3");
    eventually(GENEROUS_TIMEOUT, "the grace period ends", || {
        let all = incidents(&monitored.quorate, "etcd-quorum-lost");
        all.first().is_some_and(|incident| !incident["confirmed_at"].is_null())
    });
    assert_no_repair_starts(&etcd, &monitored.quorate);
    await_decision_reason(&monitored.quorate, "silenced");
}

#[test]
#[ignore = "tier: full"]
fn start_needs_approval_while_silences_fail() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    break_alertmanager_path(&mut monitored, "/api/v2/silences");
    etcd.kill9("m2");
    etcd.kill9("m3");
    let run = await_run(&monitored.quorate, &["awaiting_approval"]);
    assert!(run["ask"]["why"].to_string().contains("its silences cannot be read"), "{run:#}");
}

#[test]
#[ignore = "tier: full"]
fn rolling_restart_starts_nothing() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let monitored = Monitored::start(&etcd, |setup| setup.with_auto_mode("1h"));
    for name in ["m1", "m2", "m3"] {
        etcd.stop(name);
        await_verdict(&monitored.quorate, "degraded");
        etcd.start(name);
        await_verdict(&monitored.quorate, "healthy");
    }
    assert_eq!(incidents(&monitored.quorate, "etcd-member-down").len(), 1);
    assert_eq!(runs(&monitored.quorate), Vec::<Value>::new());
}

#[test]
#[ignore = "tier: full"]
fn removing_prometheus_keeps_trust_in_hosts() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut monitored = Monitored::start(&etcd, |setup| setup);
    monitored.stop_monitoring();
    let quorate = &mut monitored.quorate;
    quorate.sigterm();
    etcd.kill9("m2");
    etcd.kill9("m3");
    quorate.edit_config(|config| {
        let cluster = config["clusters"][0].as_object_mut().unwrap();
        cluster.retain(|key, _| key != "prometheus" && key != "alertmanager");
    });
    quorate.start();
    await_verdict(quorate, "lost");
    assert_eq!(cluster_view(quorate)["blind"], Value::Null);
}
