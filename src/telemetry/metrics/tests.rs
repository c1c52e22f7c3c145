//! Checks the metric table against a golden file, and the rendered output as a scraper sees it.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    io::Write as _,
    process::{Command, Stdio},
};

use super::*;

fn prod_cluster() -> ClusterName {
    "prod".into()
}

fn quorum_lost_response() -> ResponseName {
    "etcd-quorum-lost".into()
}

fn declare(metrics: &Metrics, clusters: &[ClusterName]) {
    let clusters: Vec<_> = clusters.iter().map(|name| (name.clone(), true)).collect();
    metrics.declare(&clusters, vec![(quorum_lost_response(), vec!["etcd-rebuild-hosts".into()])]);
}

fn metrics() -> Metrics {
    let metrics = Metrics::new("1.2.3", "abc");
    metrics.set_scrape(Box::new(|_| ()));
    declare(&metrics, &[prod_cluster()]);
    metrics
}

#[track_caller]
fn assert_has_line(page: &str, line: &str) {
    assert!(page.lines().any(|l| l == line), "{line} is not in\n{page}");
}

#[test]
fn metric_table_matches_golden_file() {
    let mut list = String::new();
    for MetricDescription { name, kind, help } in metric_descriptions() {
        writeln!(list, "{name} {kind}: {help}").unwrap();
    }
    assert_eq!(list, include_str!("table.golden"), "the table changed:\n{list}");
}

#[test]
fn output_matches_metric_table() {
    let metrics = metrics();
    record_every_metric(&metrics);
    let page = metrics.render();
    let own = page.lines().filter_map(|line| line.strip_prefix("# TYPE quorate_"));
    let own: BTreeSet<_> = own.map(|line| format!("quorate_{line}")).collect();
    let listed: BTreeSet<_> =
        metric_descriptions().map(|row| format!("{} {}", row.name, row.kind)).collect();
    assert_eq!(own, listed);
    assert!(page.ends_with("# EOF\n"));
    assert!(!page.contains("{}"));
    assert_has_line(&page, "quorate_build_info{version=\"1.2.3\",revision=\"abc\"} 1.0");
}

#[test]
fn declared_series_exist_at_zero() {
    let metrics = metrics();
    assert!(!metrics.render().contains("response="), "no incident has opened");
    metrics.declare_response(&prod_cluster(), &quorum_lost_response());
    declare(&metrics, &[prod_cluster()]); // A reload keeps the series.
    let page = metrics.render();
    let of = r#"{cluster="prod",response="etcd-quorum-lost""#;
    assert_has_line(&page, &format!("quorate_repair_skips_total{of},reason=\"no_survivor\"}} 0"));
    assert_has_line(&page, &format!("quorate_backoff_skips_total{of},kind=\"tolerance\"}} 0"));
    assert_has_line(&page, &format!("quorate_subjects_refused_total{of}}} 0"));
    assert_has_line(&page, &format!("quorate_grace_remaining_seconds{of}}} 0.0"));
    assert_has_line(&page, &format!("quorate_incidents_open{of},phase=\"repairing\"}} 0.0"));
    assert_has_line(&page, r#"quorate_data_loss_revisions{cluster="prod",bound="upper"} 0.0"#);
    assert_has_line(&page, r#"quorate_watch_findings{cluster="prod",kind="zombies"} 0.0"#);
    assert_has_line(
        &page,
        r#"quorate_cluster_verdict{cluster="prod",subject="api",verdict="down"} 0.0"#,
    );
    let attempts = r#"{cluster="prod",playbook="etcd-rebuild-hosts",outcome="parked"}"#;
    assert_has_line(&page, &format!("quorate_repair_attempts_total{attempts} 0.0"));
    assert_has_line(&page, &format!("quorate_runs_finished_total{attempts} 0"));
    assert_has_line(&page, r#"quorate_runs_in_state{state="awaiting_approval"} 0.0"#);
    assert_has_line(&page, r#"quorate_webhook_requests_total{source="alertmanager",code="503"} 0"#);
}

#[test]
fn many_clusters_omit_zero_series() {
    let metrics = metrics();
    let clusters: Vec<ClusterName> =
        (0..=PREDECLARED_CLUSTERS_MAX).map(|n| format!("c{n}").into()).collect();
    let lines = |metrics: &Metrics| -> Vec<String> {
        let page = metrics.render();
        page.lines().filter(|line| line.contains("cluster=\"c")).map(str::to_owned).collect()
    };
    declare(&metrics, &clusters);
    metrics.declare_response(&clusters[7], &quorum_lost_response());
    assert!(lines(&metrics).is_empty());
    metrics.repair_skip(&clusters[7], &quorum_lost_response(), "grace");
    metrics.set_scrape(Box::new(|to| to.data_loss_possible.set(labels!(cluster: "c9"), true)));
    let skipped = r#"{cluster="c7",response="etcd-quorum-lost",reason="grace"}"#;
    let told = [
        format!("quorate_repair_skips_total{skipped} 1"),
        r#"quorate_data_loss_possible{cluster="c9"} 1.0"#.to_owned(),
    ];
    assert_eq!(lines(&metrics), told);
    declare(&metrics, &clusters[1..]);
    assert!(lines(&metrics).len() > 30 * PREDECLARED_CLUSTERS_MAX, "few enough: all are there");
}

#[test]
fn families_without_series_are_not_printed() {
    let page = Metrics::new("1.2.3", "abc").render();
    for name in ["probe_duration_seconds", "repair_skips", "alerts_active", "last_alert"] {
        assert!(!page.contains(name), "{name} in\n{page}");
    }
}

/// Covers requirement B18 (tests/README.md).
#[test]
fn attempts_come_from_ledger() {
    let metrics = metrics();
    metrics.set_scrape(Box::new(|to| {
        let labels = labels!(cluster: "prod", playbook: "etcd-rebuild-hosts", outcome: "succeeded");
        to.repair_attempts.add(labels, 7_u64);
    }));
    let labels = r#"{cluster="prod",playbook="etcd-rebuild-hosts",outcome="succeeded"}"#;
    assert_has_line(&metrics.render(), &format!("quorate_repair_attempts_total{labels} 7.0"));
}

#[test]
fn unbounded_loss_is_infinite() {
    let metrics = metrics();
    metrics.set_scrape(Box::new(|to| {
        to.data_loss_revisions.set(labels!(cluster: "prod", bound: "upper"), f64::INFINITY);
        to.data_loss_window_seconds.set(labels!(cluster: "prod"), f64::INFINITY);
    }));
    let page = metrics.render();
    assert_has_line(&page, r#"quorate_data_loss_window_seconds{cluster="prod"} +Inf"#);
    assert_has_line(&page, r#"quorate_data_loss_revisions{cluster="prod",bound="lower"} 0.0"#);
    assert_has_line(&page, r#"quorate_data_loss_revisions{cluster="prod",bound="upper"} +Inf"#);
}

#[test]
fn lazy_series_are_printed() {
    let metrics = metrics();
    metrics.set_scrape(Box::new(|to| {
        for member in ["m1", "m2"] {
            to.member_database_size_bytes
                .add_lazily([(labels!(member: member), 30_u64)].into_iter());
        }
    }));
    let page = metrics.render();
    assert_has_line(&page, r#"quorate_member_database_size_bytes{member="m1"} 30.0"#);
    assert_has_line(&page, r#"quorate_member_database_size_bytes{member="m2"} 30.0"#);
}

#[test]
fn problems_and_power_omit_zero_series() {
    let metrics = metrics();
    metrics.set_scrape(Box::new(|to| {
        to.node_problems.increment(labels!(cluster: "prod", remedy: "reboot"));
        to.node_problems.increment(labels!(cluster: "prod", remedy: "reboot"));
        to.unreachable_hosts_power.add(labels!(cluster: "prod", state: "off"), 0_u64);
    }));
    let page = metrics.render();
    assert_has_line(&page, r#"quorate_node_problems{cluster="prod",remedy="reboot"} 2.0"#);
    assert!(!page.contains("hosts_power"), "{page}");
}

#[test]
fn label_values_are_escaped() {
    let metrics = Metrics::new("1\"\\\n", "abc");
    assert_has_line(
        &metrics.render(),
        r#"quorate_build_info{version="1\"\\\n",revision="abc"} 1.0"#,
    );
}

#[test]
fn unlisted_status_codes_share_one_series() {
    let metrics = metrics();
    metrics.webhook("alertmanager", 418, Duration::ZERO, 1);
    metrics.webhook("alertmanager", 599, Duration::ZERO, 1);
    let line = r#"quorate_webhook_requests_total{source="alertmanager",code="other"} 2"#;
    assert_has_line(&metrics.render(), line);
}

#[test]
fn process_metrics_are_exposed() {
    let page = metrics().render();
    let value = |name: &str| {
        let line = page.lines().find(|line| line.starts_with(name)).unwrap();
        line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    };
    assert!(value("process_cpu_seconds_total ") >= 0.0);
    assert!(value("process_resident_memory_bytes ") > 1e6);
    assert!(value("process_open_fds ") >= 3.0);
    assert!(value("process_start_time_seconds ") > 1.6e9);
}

#[test]
fn output_passes_promtool_check() {
    let metrics = metrics();
    record_every_metric(&metrics);
    let page = metrics.render_classic();
    let mut promtool = Command::new("promtool");
    let promtool = promtool.args(["check", "metrics"]).stdin(Stdio::piped());
    let promtool = promtool.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut promtool = promtool.unwrap_or_else(|error| panic!("cannot start promtool: {error}"));
    promtool.stdin.take().unwrap().write_all(page.as_bytes()).unwrap();
    let said = promtool.wait_with_output().unwrap();
    let text = [said.stdout, said.stderr].concat();
    assert!(said.status.success(), "{}", String::from_utf8_lossy(&text));
}

fn record_every_metric(metrics: &Metrics) {
    let second = Duration::from_secs(1);
    metrics.webhook("prometheus", 200, second, 1000);
    metrics.alerts_received("firing", 2);
    metrics.alerts_deduplicated(1);
    metrics.alerts_unmatched(1);
    metrics.subject_refused(&prod_cluster(), &quorum_lost_response());
    metrics.notice_failed(&prod_cluster(), "webhook");
    metrics.alerts_invalid(1);
    metrics.alerts_truncated(1);
    metrics.run_finished(&prod_cluster(), &"etcd-backup".into(), "succeeded");
    metrics.incident_closed(&quorum_lost_response(), "recovered", second);
    metrics.repair_stage(&quorum_lost_response(), "approval", second);
    metrics.backoff_skip(&prod_cluster(), &quorum_lost_response(), "cooldown");
    metrics.repair_skip(&prod_cluster(), &quorum_lost_response(), "grace");
    metrics.probe("etcd", "network", "ok", second);
    metrics.evidence_unknown("etcd", "timeout");
    metrics.step("etcd.restore", "done", second);
    metrics.count_rollback_step("undone");
    metrics.record_decision_latency(second);
    metrics.store_append(second);
    metrics.config_loaded(Some(Time(1_700_000_000_123)));
    metrics.set_scrape(Box::new(|to| {
        for series in to.every_series() {
            series.set(labels!(cluster: "other"), true);
        }
    }));
}
