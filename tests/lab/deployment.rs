//! A quorate server as `init` configures it, with a pager and optionally a monitoring stack. The incident benchmark and
//! the tests of the shipped set-ups share it.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabAlertmanager, LabEtcd, LabPrometheus, LabQuorate, QuorateSetup,
        RecordingRelay, eventually, stock_monitoring,
    },
    steps::CLUSTER,
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Prometheus and Alertmanager with the intervals and rules of kube-prometheus-stack.
pub(crate) struct MonitoringStack {
    pub(crate) prometheus: LabPrometheus,
    pub(crate) alertmanager: LabAlertmanager,
}

impl MonitoringStack {
    /// Scrapes each job's targets. The user's own alert `QueueBacklog` fires for a target that exports a long queue.
    pub(crate) fn start(jobs: &[(&str, &[String])], alertmanager_config: Value) -> Self {
        let alertmanager =
            LabAlertmanager::builder_posting_to("").with_config(alertmanager_config).start();
        let mut rules = stock_monitoring::alert_rules(&[]);
        let own_alert = json!({"alert": "QueueBacklog", "expr": "queue_depth > 1000"});
        rules["groups"][0]["rules"].as_array_mut().unwrap().push(own_alert);
        let mut prometheus = LabPrometheus::builder().with_stock_intervals().with_rules(&rules);
        for (job, targets) in jobs {
            prometheus = prometheus.scrape(job, targets, (*job != "quorate").then_some(CLUSTER));
        }
        Self { prometheus: prometheus.alert_to(&alertmanager).start(), alertmanager }
    }

    /// Like `start`, with the documented routes to the webhook, and a scrape of the server.
    fn start_with_routes(
        jobs: &[(&str, &[String])],
        webhook: &str,
        on_call: &RecordingRelay,
    ) -> Self {
        let mut config = stock_monitoring::alertmanager_config(webhook);
        config["receivers"][0]["webhook_configs"] = json!([{"url": on_call.url()}]);
        let own_route = json!({"receiver": "quorate", "matchers": ["alertname=QueueBacklog"]});
        config["route"]["routes"].as_array_mut().unwrap().insert(0, own_route);
        let server = [webhook.replace("/api/v1/webhook", "")];
        Self::start(&[jobs, &[("quorate", &server)]].concat(), config)
    }
}

pub(crate) struct Deployment {
    pub(crate) quorate: LabQuorate,
    monitoring: Option<MonitoringStack>,
    pub(crate) pager: RecordingRelay,
    /// The receiver that Alertmanager pages.
    on_call: RecordingRelay,
    /// How many commands the operator has needed to approve.
    pub(crate) decisions: Cell<usize>,
}

impl Deployment {
    /// Starts monitoring of `jobs` if there are any, runs `init --mode propose` with `flags`, and serves its output on
    /// a free port, with a pager. `complete` adds to the cluster's entry what `init` cannot detect.
    pub(crate) fn start(
        etcd: &LabEtcd,
        jobs: &[(&str, &[String])],
        flags: &[String],
        complete: impl FnOnce(&mut Value),
    ) -> Self {
        let setup = QuorateSetup::for_cluster(etcd, CLUSTER).without_rule_files().unset("/watch");
        let on_call = RecordingRelay::start();
        let monitoring = (!jobs.is_empty())
            .then(|| MonitoringStack::start_with_routes(jobs, &setup.webhook_url(), &on_call));

        let mut init = Command::new(setup.server_binary());
        init.args(["init", "--name", CLUSTER, "--mode", "propose"]).args(flags);
        init.args(["--command-timeout=1m", "--dial-timeout=1m"]).current_dir(setup.dir());
        if let Some(MonitoringStack { prometheus, alertmanager }) = &monitoring {
            init.args(["--prometheus", &prometheus.url(), "--alertmanager", &alertmanager.url()]);
        }
        let init = init.output().unwrap();
        assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
        eprintln!("{}", String::from_utf8_lossy(&init.stdout));
        let mut config: BTreeMap<String, Value> = serde_yaml::from_slice(&init.stdout).unwrap();
        complete(&mut config.get_mut("clusters").unwrap()[0]);

        let (pager, key) = (RecordingRelay::start(), setup.dir().join("routing-key"));
        fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
        let quorate = config
            .into_iter()
            .fold(setup, |setup, (key, value)| setup.set(&format!("/{key}"), value))
            .set("/notify/pagerduty", json!({"routing_key_file": key, "url": pager.url()}))
            .start();
        Self { quorate, monitoring, pager, on_call, decisions: Cell::new(0) }
    }

    /// Waits until every target has been scraped more than once, and the heartbeat has reached quorate.
    pub(crate) fn await_monitoring(&self) {
        let prometheus = &self.monitoring.as_ref().unwrap().prometheus;
        eventually(2 * GENEROUS_TIMEOUT, "monitoring works", || {
            thread::sleep(POLL_INTERVAL);
            self.quorate.get("alerts").text.contains("QuorateHeartbeat")
                && prometheus.query("min(sum_over_time(up[5m]))") >= Some(2.0)
        });
    }

    pub(crate) fn stop_monitoring(&mut self) {
        let monitoring = self.monitoring.as_mut().unwrap();
        monitoring.alertmanager.stop();
        monitoring.prometheus.stop();
    }

    /// The items of a list in the API. Empty if the request fails, because the next poll repeats it.
    pub(crate) fn list(&self, path: &str) -> Vec<Value> {
        let page: Value = serde_json::from_str(&self.quorate.get(path).text).unwrap_or_default();
        page["items"].as_array().cloned().unwrap_or_default()
    }

    /// The IDs of the runs of `playbook` that await approval.
    fn requests(&self, playbook: &str) -> Vec<String> {
        let mut runs = self.list("runs");
        runs.retain(|run| run["playbook"] == playbook && run["state"] == "awaiting_approval");
        runs.iter().map(|run| text_of(&run["id"]).to_owned()).collect()
    }

    pub(crate) fn has_request(&self, playbook: &str) -> bool {
        !self.requests(playbook).is_empty()
    }

    /// Once the pager has announced a request, approves those to run `playbook`: together if `quorate why` offers
    /// that, and otherwise one by one.
    pub(crate) fn approve(&self, playbook: &str) {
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
    pub(crate) fn announcement_count(&self) -> usize {
        let events = self.pager.received_requests().into_iter().map(|request| request.body);
        events.filter(|it| text_of(&it["payload"]["summary"]).contains("Approval needed")).count()
    }

    /// The payload of each incident that quorate has opened in the pager, by deduplication key.
    pub(crate) fn pages(&self) -> BTreeMap<String, Value> {
        let events = self.pager.received_requests().into_iter().map(|request| request.body);
        let triggers = events.filter(|event| event["event_action"] == "trigger");
        triggers.map(|it| (text_of(&it["dedup_key"]).to_owned(), it["payload"].clone())).collect()
    }

    /// The names of quorate's own alert rules that Alertmanager has sent to the on-call, except mere information.
    pub(crate) fn rule_pages(&self) -> BTreeSet<String> {
        let groups = self.on_call.received_requests().into_iter().map(|request| request.body);
        let labels = groups
            .map(|mut group| group["commonLabels"].take())
            .filter(|it| it["severity"] != "info");
        let names = labels.map(|it| text_of(&it["alertname"]).to_owned());
        names.filter(|name| name.starts_with("Quorate")).collect()
    }

    pub(crate) fn print_state(&self) {
        eprintln!("alert rules: {:?}", self.rule_pages());
        for page in self.pages().values() {
            eprintln!("page: {} {}", page["class"], page["summary"]);
        }
        for command in [&["why", CLUSTER][..], &["incidents"], &["runs"]] {
            eprintln!("{}", self.quorate.cli(command).stdout);
        }
    }
}
