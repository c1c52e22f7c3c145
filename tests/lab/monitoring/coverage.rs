//! Monitoring that lacks rules, targets or metrics, or that labels the members in its own way.

use std::time::Instant;

use serde_json::{Value, json};

use crate::{
    harness::{
        AlertmanagerVersion, GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabEtcdBuilder,
        LabPrometheus, LabQuorate, LabWebhookBody, QuorateSetup, eventually, free_port,
        traffic::http,
    },
    rebuild::server_backups::endpoints_setup,
    steps::{
        CLUSTER, SHORT_GRACE, await_run, await_verdict, cluster_view, incidents,
        send_route_test_alert,
    },
    verdicts::doctor::{await_failing_check, await_warning},
};

const QUOTA: &str = "--quota-backend-bytes=20000000";

/// A job that scrapes each member's metrics listener under a name that quorate does not know.
fn renaming_job(etcd: &LabEtcd) -> Value {
    let targets = etcd.members().iter().map(|member| {
        let target = member.metrics.trim_start_matches("http://");
        json!({"targets": [target], "labels": {"instance": format!("pod-{}:8080", member.name)}})
    });
    json!({"job_name": "datastore", "static_configs": targets.collect::<Vec<_>>()})
}

/// One member whose client port speaks only gRPC, as under RKE2, with a database above 80% of its quota.
fn start_nearly_full_grpc_only_etcd() -> LabEtcd {
    let etcd = LabEtcdBuilder::with_members(1).arg(QUOTA).start();
    while etcd.database_bytes("m1").0 < 16_500_000 {
        etcd.put_megabytes("m1", 1);
    }
    etcd.stop("m1");
    etcd.start_with(
        "m1",
        &[&format!("--listen-client-http-urls=http://127.0.0.1:{}", free_port())],
    );
    etcd.wait_leader();
    etcd
}

fn send_quota_alert(quorate: &LabQuorate) {
    let alert = LabWebhookBody::firing("etcdDatabaseNearQuota", "2026-11-21T03:33:52Z");
    assert_eq!(quorate.post_webhook(&alert.label("cluster", CLUSTER)).code, 200);
}

#[test]
#[ignore = "tier: full"]
fn doctor_names_repairs_without_rules() {
    let etcd = LabEtcdBuilder::with_members(1).start().forbid_bootstrap();
    let scraping = || LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER);
    let (bare, complete) = (scraping().start(), scraping().unchanged_shipped_rules().start());
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&bare).start();
    send_route_test_alert(&quorate);
    let warning =
        await_warning(&quorate, &["no alerting rule", "etcd-quorum-lost", "etcd-no-space"]);
    assert!(!warning.contains("node-") && !warning.contains("kubeadm"), "{warning}");
    eventually(GENEROUS_TIMEOUT, "no check fails", || quorate.cli(&["doctor", CLUSTER]).code == 0);
    let config = quorate.path("quorate.yaml");
    for args in [&["doctor", CLUSTER][..], &["doctor", "--config", config.to_str().unwrap()]] {
        let report = quorate.cli(args).stdout;
        assert!(report.contains("ready for some repairs") && report.contains("WARN"), "{report}");
        assert!(report.contains("etcd-no-space"), "{report}");
    }
    let page = http::get(&format!("{}/ui/doctor?cluster={CLUSTER}", quorate.url())).text;
    assert!(page.contains("Warning") && page.contains("no alerting rule"), "{page}");

    quorate
        .edit_config(|config| config["clusters"][0]["prometheus"]["url"] = json!(complete.url()));
    eventually(GENEROUS_TIMEOUT, "the warning ends", || {
        !quorate.get(&format!("doctor/{CLUSTER}")).text.contains("no alerting rule")
    });
}

#[test]
#[ignore = "tier: full"]
fn doctor_explains_missing_and_failing_targets() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let with_rules = || LabPrometheus::builder().unchanged_shipped_rules();
    let closed = [format!("http://127.0.0.1:{}", free_port())];
    let (empty, refused) =
        (with_rules().start(), with_rules().scrape("kube-etcd", &closed, None).start());
    let quorate = endpoints_setup(&etcd).prometheus(&empty).start();
    await_warning(&quorate, &["does not scrape m1", "etcd-no-space", "scrape job"]);
    drop(quorate);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).prometheus(&refused).start();
    await_warning(&quorate, &["does not scrape m1", "etcd-no-space", "--listen-metrics-urls"]);
    await_failing_check(&quorate, &["prometheus", "cannot scrape"]);
}

#[test]
#[ignore = "tier: full"]
fn unknown_quota_keeps_incident_open_until_scrape_port_is_set() {
    let etcd = start_nearly_full_grpc_only_etcd();
    let quorate = endpoints_setup(&etcd).with_grace_period(SHORT_GRACE).start();
    await_verdict(&quorate, "single");
    send_quota_alert(&quorate);
    let sent = Instant::now();
    eventually(GENEROUS_TIMEOUT, "evidence is missing well after the grace period", || {
        let opened = incidents(&quorate, "etcd-database-bloated");
        sent.elapsed().as_secs() >= 8 && opened[0]["decision"]["reason"] == "unknown"
    });
    await_warning(&quorate, &["metrics of m1", "etcd-database-bloated", "`etcd.scrape_port`"]);
    let opened = incidents(&quorate, "etcd-database-bloated");
    assert!(opened[0]["outcome"].is_null(), "{opened:#?}");

    let port: u16 = etcd.member("m1").metrics.rsplit(':').next().unwrap().parse().unwrap();
    quorate.edit_config(|config| config["clusters"][0]["etcd"]["scrape_port"] = json!(port));
    assert_eq!(await_run(&quorate, &["awaiting_approval"])["incident"], opened[0]["id"]);
}

#[test]
#[ignore = "tier: full"]
fn quota_is_read_from_prometheus() {
    let etcd = start_nearly_full_grpc_only_etcd();
    let prometheus = LabPrometheus::builder().with_scrape_job(renaming_job(&etcd)).start();
    let setup = endpoints_setup(&etcd).prometheus(&prometheus);
    let quorate = setup.with_grace_period(SHORT_GRACE).start();
    await_verdict(&quorate, "single");
    send_quota_alert(&quorate);
    await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(cluster_view(&quorate)["members"][0]["quota_bytes"], 20_000_000);
}

#[test]
#[ignore = "tier: full"]
fn renamed_targets_confirm_quorum_loss() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let prometheus = LabPrometheus::builder().with_scrape_job(renaming_job(&etcd)).start();
    eventually(GENEROUS_TIMEOUT, "the members are scraped", || {
        prometheus.query("count(count_over_time(etcd_server_id[1m]) > 1)") == Some(3.0)
    });
    let mut quorate = endpoints_setup(&etcd).prometheus(&prometheus).start();
    eventually(GENEROUS_TIMEOUT, "quorate has seen the scrapes", || {
        quorate.cli(&["clusters", CLUSTER]).stdout.matches("prometheus  1").count() == 3
    });
    etcd.kill9("m1");
    etcd.kill9("m3");
    await_verdict(&quorate, "lost");
    quorate.sigterm();
    quorate.start();
    await_verdict(&quorate, "lost");
}

/// The requests that a member has ended with a code that `etcdHighNumberOfFailedGRPCRequests` counts, or as cancelled.
fn failed_requests(etcd: &LabEtcd, name: &str) -> Vec<String> {
    let page = http::get(&format!("{}/metrics", etcd.member(name).metrics)).text;
    let handled = page.lines().filter(|line| line.starts_with("grpc_server_handled_total"));
    let failed = handled.filter(|line| !line.contains("grpc_code=\"OK\"") && !line.ends_with(" 0"));
    failed.map(str::to_owned).collect()
}

#[test]
#[ignore = "tier: full"]
fn probes_cause_no_failed_requests() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.kill9("m3");
    etcd.wait_leader();
    let failed = || [failed_requests(&etcd, "m1"), failed_requests(&etcd, "m2")];
    let before = failed();
    let quorate = endpoints_setup(&etcd).start();
    await_verdict(&quorate, "degraded");
    for _ in 0..40 {
        assert_eq!(quorate.get(&format!("doctor/{CLUSTER}")).code, 200);
    }
    assert_eq!(failed(), before);
}

#[test]
#[ignore = "tier: full"]
fn doctor_names_polled_alert_without_cluster_label() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    for version in [AlertmanagerVersion::Debian, AlertmanagerVersion::Newer] {
        let config = json!({"route": {"receiver": "null"}, "receivers": [{"name": "null"}]});
        let builder = LabAlertmanager::builder_posting_to("").with_version(version);
        let alertmanager = builder.with_config(config).start();
        alertmanager.fire(&json!({"alertname": "etcdNoLeader"}));
        alertmanager.fire(&json!({"alertname": "etcdMembersDown", "cluster": CLUSTER}));
        let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).alertmanager(&alertmanager);
        let quorate = setup.set("/clusters/0/alertmanager/poll_only", json!(true)).start();
        eventually(GENEROUS_TIMEOUT, "only the labelled alert opens incidents", || {
            let report = quorate.get(&format!("doctor/{CLUSTER}")).text;
            report.contains("etcdNoLeader has no `cluster` label")
                && incidents(&quorate, "etcd-member-down").len() == 1
        });
        assert!(incidents(&quorate, "etcd-leaderless").is_empty());
    }
}
