//! Prometheus and Alertmanager as they are commonly deployed: shared, replicated, or behind mutual TLS.

mod query_api;

use std::fs;

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcdBuilder, LabPrometheus, LabQuorate, QuorateSetup,
        eventually, repo_path,
    },
    monitoring::notifications::{NOTIFYING_PLAYBOOK, UNREACHABLE_URL, run_notifying_playbook},
    steps::{CLUSTER, await_healthy_at_revision, await_verdict, send_route_test_alert},
    verdicts::doctor::{await_failing_check, await_passing_check},
};

fn alert_state(quorate: &LabQuorate, name: &str) -> Value {
    let page = quorate.get("alerts").json();
    let mut alerts = page["items"].as_array().unwrap().iter();
    alerts
        .find(|one| one["labels"]["alertname"] == name)
        .map_or(Value::Null, |one| one["state"].clone())
}

fn host_and_port(url: &str) -> &str {
    url.trim_start_matches("http://")
}

#[test]
#[ignore = "tier: full"]
fn shared_prometheus_still_shows_quorum_loss() {
    let (etcd, other) =
        (LabEtcdBuilder::with_members(3).start(), LabEtcdBuilder::with_members(1).start());
    let target = host_and_port(&other.member("m1").metrics);
    let same_addresses = etcd.members().iter().map(|member| {
        json!({"targets": [target], "labels": {"cluster": "other", "instance": host_and_port(&member.metrics)}})
    });
    let job = json!({"job_name": "other", "static_configs": same_addresses.collect::<Vec<_>>()});
    let prometheus =
        LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).with_scrape_job(job).start();
    eventually(GENEROUS_TIMEOUT, "both are scraped", || prometheus.query("sum(up)") == Some(6.0));
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&prometheus).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 1));
    await_failing_check(&quorate, &["prometheus", "`prometheus.selector`"]);

    quorate.edit_config(|config| {
        config["clusters"][0]["prometheus"]["selector"] = json!("{cluster=\"lab\"}");
    });
    await_passing_check(&quorate, "prometheus");
    // After the selector changes, Prometheus counts as evidence only once it has shown the members serving.
    let mut quorate = quorate;
    quorate.sigterm();
    quorate.start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "more", 1));
    etcd.destroy("m2");
    etcd.destroy("m3");
    await_verdict(&quorate, "lost");
}

#[test]
#[ignore = "tier: full"]
fn member_is_found_by_instance_label() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let scraped = json!({"targets": [host_and_port(&etcd.member("m1").metrics)], "labels": {"instance": "etcd-a"}});
    let prometheus = LabPrometheus::builder()
        .with_scrape_job(json!({"job_name": "etcd", "static_configs": [scraped]}))
        .start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&prometheus).start();
    await_passing_check(&quorate, "prometheus");
    quorate.edit_config(|config| {
        config["clusters"][0]["etcd"]["members"][0]["instance"] = json!("etcd-b");
    });
    await_failing_check(&quorate, &["prometheus", "`instance`"]);
    quorate.edit_config(|config| {
        config["clusters"][0]["etcd"]["members"][0]["instance"] = json!("etcd-a");
    });
    await_passing_check(&quorate, "prometheus");
}

#[test]
#[ignore = "tier: full"]
fn partial_prometheus_response_is_refused() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let prometheus =
        LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).remote_read(UNREACHABLE_URL).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&prometheus).start();
    await_failing_check(&quorate, &["prometheus", "may be partial", "127.0.0.1:1"]);
}

#[test]
#[ignore = "tier: full"]
fn monitoring_endpoints_accept_mutual_tls() {
    let etcd = LabEtcdBuilder::with_members(1).with_tls().start();
    let certs = etcd.certs().unwrap();
    let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).tls(certs).start();
    let alertmanager = LabAlertmanager::builder_posting_to(UNREACHABLE_URL).tls(certs).start();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .prometheus(&prometheus)
        .alertmanager(&alertmanager)
        .start();
    await_failing_check(&quorate, &["alertmanager"]);
    quorate.edit_config(|config| {
        let cluster = &mut config["clusters"][0];
        for section in ["prometheus", "alertmanager"] {
            cluster[section]["tls"] = cluster["etcd"]["tls"].clone();
        }
    });
    await_passing_check(&quorate, "prometheus");
    await_passing_check(&quorate, "alertmanager");
}

#[test]
#[ignore = "tier: full"]
fn ha_alertmanagers_are_read_and_notified() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let [mut first, second] =
        [(); 2].map(|()| LabAlertmanager::builder_posting_to(UNREACHABLE_URL).start());
    first.fire(&json!({"alertname": "OnFirst", "cluster": CLUSTER}));
    second.fire(&json!({"alertname": "OnSecond", "cluster": CLUSTER}));
    second.fire(&json!({"alertname": "Foreign", "cluster": "other"}));
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .set("/clusters/0/alertmanager", json!({"urls": [first.url(), second.url()]}))
        .set("/notify", json!({"alertmanager": true}))
        .with_rule_file(NOTIFYING_PLAYBOOK)
        .start();
    eventually(GENEROUS_TIMEOUT, "both lists are merged", || {
        ["OnFirst", "OnSecond"].iter().all(|name| alert_state(&quorate, name) == "firing")
    });
    assert_eq!(alert_state(&quorate, "Foreign"), Value::Null);
    run_notifying_playbook(&quorate);
    eventually(GENEROUS_TIMEOUT, "both are notified", || {
        [&first, &second].iter().all(|one| one.alerts().to_string().contains("the first note"))
    });
    first.stop();
    await_failing_check(&quorate, &["alertmanager", &first.url()]);
}

#[test]
#[ignore = "tier: full"]
fn missing_cluster_label_is_reported() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER);
    let alertmanager = LabAlertmanager::builder_posting_to(&setup.webhook_url()).start();
    let quorate = setup.start();
    alertmanager.fire(&json!({"alertname": "QuorateHeartbeat"}));
    await_failing_check(&quorate, &["alerts", "without the `cluster` label"]);
    let labels = fs::read(repo_path("tests/fixtures/setups/no-cluster-label.json")).unwrap();
    alertmanager.fire(&serde_json::from_slice(&labels).unwrap());
    send_route_test_alert(&quorate);
    await_failing_check(&quorate, &["alerts", "KubeNodeNotReady has no `cluster` label"]);
    assert!(quorate.log().contains("alert ignored"), "{}", quorate.log());
    let labels = [("alert", "KubeNodeNotReady"), ("label", "cluster")];
    assert_eq!(quorate.metric("quorate_alerts_missing_label", &labels), Some(1.0));
}

#[test]
#[ignore = "tier: full"]
fn second_alertmanager_refires_resolved_alert() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER);
    let [first, second] =
        [(); 2].map(|()| LabAlertmanager::builder_posting_to(&setup.webhook_url()).start());
    let quorate = setup.start();
    let ago =
        |seconds| (jiff::Timestamp::now() - jiff::SignedDuration::from_secs(seconds)).to_string();
    let labels = json!({"alertname": "etcdNoLeader", "cluster": CLUSTER});
    let await_state = |state: &str| {
        eventually(GENEROUS_TIMEOUT, state, || alert_state(&quorate, "etcdNoLeader") == state);
    };
    let start = ago(60);
    first.post_alerts(&json!([{"labels": labels, "startsAt": start}]));
    await_state("firing");
    first.post_alerts(&json!([{"labels": labels, "startsAt": start, "endsAt": ago(0)}]));
    await_state("resolved");
    second.post_alerts(&json!([{"labels": labels, "startsAt": ago(50)}]));
    await_state("firing");
}
