//! A real `VictoriaMetrics` and vmalert in place of Prometheus, with their defaults and the shipped rules and timers.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::{
    harness::{
        Daemon, GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabEtcdBuilder, LabTools, QuorateSetup,
        TestDir, eventually, eventually_some, free_ports, repo_path, traffic::http,
    },
    kubernetes::rbac::approve,
    steps::{CLUSTER, assert_rebuilt, await_healthy_at_revision, await_run, runs},
};

/// A rule's `for`, vmalert's delay, the grace period and the preparation of a rebuild.
const UNTIL_REQUEST: Duration = Duration::from_mins(8);

struct VictoriaMetrics {
    url: String,
    vmalert_url: String,
    _daemons: [Daemon; 2],
    _dir: TestDir,
}

impl VictoriaMetrics {
    fn start(etcd: &LabEtcd, alertmanager: &LabAlertmanager) -> Self {
        let (dir, port) = (TestDir::new("victoria-metrics"), free_ports(2));
        let [url, vmalert_url] = [port, port + 1].map(|port| format!("http://127.0.0.1:{port}"));
        let targets: Vec<_> =
            etcd.members().iter().map(|it| it.metrics.trim_start_matches("http://")).collect();
        let job = json!({
            "job_name": "etcd", "scrape_interval": "10s",
            "static_configs": [{"targets": targets, "labels": {"cluster": CLUSTER}}],
        });
        fs::write(dir.join("scrape.yml"), json!({"scrape_configs": [job]}).to_string()).unwrap();
        let storage = format!("-promscrape.config=scrape.yml -vmalert.proxyURL={vmalert_url}");
        let alerting = format!(
            "-datasource.url={url} -notifier.url={} -rule={}",
            alertmanager.url(),
            repo_path("rules/alerts/*.yaml").display()
        );
        let programs = [("VICTORIA_METRICS", port, storage), ("VMALERT", port + 1, alerting)];
        let daemons = programs.map(|(key, port, flags)| {
            let program = LabTools::path(key);
            let command = format!("{} -httpListenAddr=127.0.0.1:{port} {flags}", program.display());
            let argv = command.split(' ').map(str::to_owned).collect();
            let mut daemon = Daemon::new(argv, dir.path(), &dir.join(key));
            daemon.start();
            daemon
        });
        Self { url, vmalert_url, _daemons: daemons, _dir: dir }
    }

    /// The rules that vmalert has loaded.
    fn rules(&self) -> Vec<Value> {
        let list = http::get(&format!("{}/api/v1/rules", self.vmalert_url)).json();
        let groups = list["data"]["groups"].as_array().unwrap();
        groups.iter().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect()
    }
}

#[test]
#[ignore = "tier: all"]
fn alerts_of_vmalert_start_a_rebuild() {
    let etcd = LabEtcdBuilder::with_members(3).start().forbid_bootstrap();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).without_rule_files().unset("/watch");
    let alertmanager = LabAlertmanager::builder_posting_to(&setup.webhook_url()).start();
    let monitoring = VictoriaMetrics::start(&etcd, &alertmanager);
    let setup = setup.set("/clusters/0/prometheus", json!({"url": monitoring.url}));
    let quorate =
        setup.set("/clusters/0/triggers", json!(["alerts"])).alertmanager(&alertmanager).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 200));
    eventually(2 * GENEROUS_TIMEOUT, "the heartbeat arrives", || {
        quorate.get("alerts").text.contains("QuorateHeartbeat")
    });
    let findings = eventually_some(GENEROUS_TIMEOUT, "doctor passes", || {
        let report = quorate.cli(&["doctor", CLUSTER]);
        (report.code == 0).then_some(report.stdout)
    });
    eprintln!("{findings}");

    etcd.destroy("m2");
    etcd.destroy("m3");
    let request = eventually_some(UNTIL_REQUEST, "a rebuild is requested", || {
        runs(&quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    eprintln!("{}", quorate.cli(&["why", CLUSTER]).stdout);
    approve(&quorate, &request);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 200);
    let rules = monitoring.rules();
    assert!(!rules.is_empty() && rules.iter().all(|rule| rule["health"] == "ok"), "{rules:#?}");
}
