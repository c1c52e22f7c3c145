//! quorate as a seed runs it: in `auto` mode, with alerts from Prometheus and a mock pager.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{log_event, plan::Plan};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabPrometheus, LabQuorate, Machines, QuorateSetup,
        RecordingRelay, eventually,
    },
    replicas::{postgres::TestPostgres, start_leader, with_database},
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, cluster_view,
        shorten_cooldown_and_backoff,
    },
};

/// How long quorate stays down after a crash.
const DOWNTIME: Duration = Duration::from_secs(5);

/// More than the clients can write in a second, and low enough for the upper bound of a loss to be tested.
const WRITES_PER_SECOND_MAX: u32 = 100;

#[derive(Debug)]
pub(super) struct Deployment {
    quorate: LabQuorate,
    /// When to start quorate again, while it is down.
    restart_at: Option<Instant>,
    pager: RecordingRelay,
    prometheus: LabPrometheus,
}

impl Deployment {
    /// Starts everything, and waits until quorate has seen each of its sources working.
    pub(super) fn start(
        plan: &Plan,
        etcd: &LabEtcd,
        machines: &Machines<'_>,
        database: Option<&TestPostgres>,
    ) -> Self {
        let pager = RecordingRelay::start();
        let setup = with_short_timers(auto_mode_setup(etcd).on_machines(etcd, machines));
        let key = setup.dir().join("routing-key");
        fs::write(&key, "k".repeat(32)).unwrap();
        let prometheus = start_prometheus(etcd, &setup);
        let setup = setup
            .prometheus(&prometheus)
            .set("/clusters/0/etcd/write_rate_max", json!(WRITES_PER_SECOND_MAX))
            .set("/notify/pagerduty", json!({"routing_key_file": key, "url": pager.url()}));
        let setup = match plan.monitoring_stop {
            Some(_) => setup.set("/clusters/0/triggers", json!(["alerts", "probes"])),
            None => setup,
        };
        let listed = plan.size - u8::from(plan.unlisted_host().is_some());
        let members = etcd.members().iter().take(listed.into()).map(|it| {
            json!({"name": it.name, "client": it.client, "peer": it.peer, "metrics": it.metrics, "host": it.host})
        });
        let setup = setup.set("/clusters/0/etcd/members", members.collect());
        let quorate = match database {
            Some(database) => start_leader(with_database(setup, database)),
            None => setup.start(),
        };
        await_healthy_at_revision(&quorate, 1);
        let deployment = Self { quorate, restart_at: None, pager, prometheus };
        deployment.await_voters(listed);
        deployment
    }

    /// Waits until quorate has seen `count` voters, each on its host and in Prometheus.
    pub(super) fn await_voters(&self, count: u8) {
        let is_seen = |member: &Value| {
            let is_scraped = |it: &Value| it["vantage"] == "prometheus" && it["value"] == "1";
            member["host"] != "" && items(&member["readings"]).iter().any(is_scraped)
        };
        // A probe of a healthy cluster asks the hosts and Prometheus once a minute.
        eventually(GENEROUS_TIMEOUT, &format!("quorate has seen {count} voters"), || {
            let view = cluster_view(&self.quorate);
            let voters = || items(&view["members"]).iter().filter(|it| it["role"] == "voter");
            voters().count() == usize::from(count) && voters().all(is_seen)
        });
    }

    pub(super) fn stop_monitoring(&mut self) {
        log_event("Prometheus stops");
        self.prometheus.stop();
    }

    pub(super) fn crash(&mut self) {
        self.quorate.kill9();
        self.restart_at = Some(Instant::now() + DOWNTIME);
    }

    /// Starts quorate again once its downtime is over. Panics if it has exited by itself.
    pub(super) fn supervise(&mut self) {
        if self.restart_at.take_if(|at| *at <= Instant::now()).is_some() {
            log_event("quorate starts again");
            self.quorate.start();
        }
        let is_running = self.quorate.daemon().is_running();
        assert!(is_running || self.restart_at.is_some(), "quorate exited:\n{}", self.quorate.log());
    }

    /// `GET /api/v1/<path>`. `None` while quorate is down or does not lead.
    pub(super) fn get(&self, path: &str) -> Option<Value> {
        let response = self.quorate.get(path);
        (response.code == 200).then(|| response.json())
    }

    /// The items of a list, newest first.
    pub(super) fn list(&self, path: &str) -> Option<Vec<Value>> {
        self.get(path).map(|page| items(&page["items"]).to_vec())
    }

    /// Sends an operator's command, and returns whether it was accepted.
    pub(super) fn command(&self, path: &str, mut body: Value) -> bool {
        body["reason"] = json!("fault campaign");
        let response = self.quorate.post(path, &body);
        log_event(format!("operator: {path} {body}: {} {}", response.code, response.text.trim()));
        response.code == 200
    }

    /// The kinds of the critical pages that the pager has received and that are not resolved.
    pub(super) fn open_pages(&self) -> BTreeSet<String> {
        let requests = self.pager.received_requests();
        let mut latest = BTreeMap::new();
        for request in &requests {
            latest.insert(request.body["dedup_key"].as_str(), &request.body);
        }
        latest
            .into_values()
            .filter(|it| it["event_action"] == "trigger" && it["payload"]["severity"] == "critical")
            .filter_map(|event| event["payload"]["class"].as_str().map(str::to_owned))
            .collect()
    }

    /// quorate's own account of the cluster, for the report of a failed seed.
    pub(super) fn diagnosis(&self) -> String {
        let commands: [&[&str]; 3] = [&["why", CLUSTER], &["clusters", CLUSTER], &["runs"]];
        commands.map(|args| self.quorate.cli(args).stdout).join("\n")
    }
}

/// The elements of a JSON array, or none for any other value.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or_default(Vec::as_slice)
}

/// Shortens the waits from minutes to seconds. Attempts then follow each other quickly, so more are allowed.
fn with_short_timers(setup: QuorateSetup) -> QuorateSetup {
    setup
        .set("/watch", json!({"every": "2s", "timeout": "4s"}))
        .with_grace_period("{for: 9s, samples: 2, max_gap: 9s}")
        .edit_rules("responses", |text| {
            shorten_cooldown_and_backoff(text)
                .replace("cooldown: 10m", "cooldown: 1m")
                .replace("factor: 2,", "factor: 1,")
                .replace("attempts: {max: 3,", "attempts: {max: 30,")
        })
        .edit_rules("playbooks", |text| {
            if text.contains("\n  name: etcd-") {
                // At this depth, it is the timeout of a `wait` step.
                text.replace("\n        timeout: 5m", "\n        timeout: 1m")
            } else {
                text.to_owned()
            }
        })
}

/// Starts a Prometheus that evaluates the shipped rules, and sends its alerts straight to quorate.
fn start_prometheus(etcd: &LabEtcd, setup: &QuorateSetup) -> LabPrometheus {
    let targets: Vec<&str> =
        etcd.members().iter().map(|member| member.metrics.trim_start_matches("http://")).collect();
    // Scraping every second would take much of the CPU when several seeds run at once.
    let job = json!({
        "job_name": "etcd", "scrape_interval": "3s", "scrape_timeout": "3s",
        "static_configs": [{"targets": targets, "labels": {"cluster": CLUSTER}}],
    });
    LabPrometheus::builder()
        .with_scrape_job(job)
        .shipped_rules("1s")
        .alert_to_url(setup.webhook_url().trim_end_matches("/api/v1/webhook"))
        .start()
}
