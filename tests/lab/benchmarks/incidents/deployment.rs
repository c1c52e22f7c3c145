//! A quorate server as `init` configures it, with a monitoring stack and a pager.

use std::{cell::Cell, collections::BTreeMap, fs, process::Command, thread};

use serde_json::{Value, json};

use super::{POLL_INTERVAL, text_of};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabPrometheus, LabQuorate, QuorateSetup,
        RecordingRelay, eventually, stock_monitoring,
    },
    steps::CLUSTER,
};

pub(super) struct Deployment {
    pub(super) quorate: LabQuorate,
    prometheus: LabPrometheus,
    alertmanager: LabAlertmanager,
    pager: RecordingRelay,
    /// How many commands the operator has needed to approve.
    pub(super) decisions: Cell<usize>,
}

impl Deployment {
    /// Starts monitoring of `targets` as `job`, runs `init` with `flags`, and serves its output in `propose` mode.
    /// `complete` adds to the cluster's entry what `init` cannot detect.
    pub(super) fn start(
        etcd: &LabEtcd,
        (job, targets): (&str, &[String]),
        flags: &[String],
        complete: impl FnOnce(&mut Value),
    ) -> Self {
        let setup = QuorateSetup::for_cluster(etcd, CLUSTER).without_rule_files().unset("/watch");
        let webhook = setup.webhook_url();
        let alertmanager = LabAlertmanager::builder_posting_to(&webhook)
            .with_config(stock_monitoring::alertmanager_config(&webhook))
            .start();
        let prometheus = LabPrometheus::builder()
            .with_stock_intervals()
            .with_rules(&stock_monitoring::alert_rules(&[]))
            .scrape(job, targets, Some(CLUSTER))
            .scrape("quorate", &[webhook.replace("/api/v1/webhook", "")], None)
            .alert_to(&alertmanager)
            .start();

        let init = Command::new(setup.server_binary())
            .args(["init", "--name", CLUSTER, "--command-timeout=1m", "--dial-timeout=1m"])
            .args(["--prometheus", &prometheus.url(), "--alertmanager", &alertmanager.url()])
            .args(flags)
            .output()
            .unwrap();
        assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
        eprintln!("{}", String::from_utf8_lossy(&init.stdout));
        let mut config: Value = serde_yaml::from_slice(&init.stdout).unwrap();
        let mut cluster = config["clusters"][0].take();
        cluster["mode"] = json!("propose");
        complete(&mut cluster);

        let (pager, key) = (RecordingRelay::start(), setup.dir().join("routing-key"));
        fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
        let quorate = setup
            .set("/clusters", json!([cluster]))
            .set("/notify", config.get("notify").cloned().unwrap_or_else(|| json!({})))
            .set("/notify/pagerduty", json!({"routing_key_file": key, "url": pager.url()}))
            .start();
        Self { quorate, prometheus, alertmanager, pager, decisions: Cell::new(0) }
    }

    /// Waits until every target has been scraped more than once, and the heartbeat has reached quorate.
    pub(super) fn await_monitoring(&self) {
        eventually(2 * GENEROUS_TIMEOUT, "monitoring works", || {
            thread::sleep(POLL_INTERVAL);
            self.quorate.get("alerts").text.contains("QuorateHeartbeat")
                && self.prometheus.query("min(sum_over_time(up[5m]))") >= Some(2.0)
        });
    }

    pub(super) fn stop_monitoring(&mut self) {
        self.alertmanager.stop();
        self.prometheus.stop();
    }

    /// The items of a list in the API. Empty if the request fails, because the next poll repeats it.
    pub(super) fn list(&self, path: &str) -> Vec<Value> {
        let page: Value = serde_json::from_str(&self.quorate.get(path).text).unwrap_or_default();
        page["items"].as_array().cloned().unwrap_or_default()
    }

    /// The IDs of the runs of `playbook` that await approval.
    fn requests(&self, playbook: &str) -> Vec<String> {
        let mut runs = self.list("runs");
        runs.retain(|run| run["playbook"] == playbook && run["state"] == "awaiting_approval");
        runs.iter().map(|run| text_of(&run["id"]).to_owned()).collect()
    }

    pub(super) fn has_request(&self, playbook: &str) -> bool {
        !self.requests(playbook).is_empty()
    }

    /// Once the pager has announced a request, approves those to run `playbook`: together if `quorate why` offers
    /// that, and otherwise one by one.
    pub(super) fn approve(&self, playbook: &str) {
        let runs = self.requests(playbook);
        if runs.is_empty() || self.announcement_count() == 0 {
            return;
        }
        let why = self.quorate.cli(&["why", CLUSTER]).stdout;
        let offer = why.lines().filter(|line| line.contains("To approve these"));
        let offer = offer.filter_map(|line| line.split_once(": quorate ")).next_back();
        let commands = offer.map_or_else(
            || runs.iter().map(|run| format!("approve {run} --reason benchmark")).collect(),
            |(_, command)| vec![command.to_owned()],
        );
        for command in commands {
            self.decisions.set(self.decisions.get() + 1);
            eprint!("{}", self.quorate.cli(&command.split(' ').collect::<Vec<_>>()).stderr);
        }
    }

    /// How many events in the pager have asked for an approval.
    pub(super) fn announcement_count(&self) -> usize {
        let events = self.pager.received_requests().into_iter().map(|request| request.body);
        events.filter(|it| text_of(&it["payload"]["summary"]).contains("Approval needed")).count()
    }

    /// The payload of each incident that quorate has opened in the pager, by deduplication key.
    pub(super) fn pages(&self) -> BTreeMap<String, Value> {
        let events = self.pager.received_requests().into_iter().map(|request| request.body);
        let triggers = events.filter(|event| event["event_action"] == "trigger");
        triggers.map(|it| (text_of(&it["dedup_key"]).to_owned(), it["payload"].clone())).collect()
    }

    pub(super) fn print_state(&self) {
        for page in self.pages().values() {
            eprintln!("page: {} {}", page["class"], page["summary"]);
        }
        for command in [&["why", CLUSTER][..], &["incidents"], &["runs"]] {
            eprintln!("{}", self.quorate.cli(command).stdout);
        }
    }
}
