//! The quorate program, used through its configuration file, HTTP API and command line.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::Arc,
};

use quorate::http::auth::local_token;
use quorate_domain::rules::playbook::phases;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{
    GENEROUS_TIMEOUT, HostNamespaces, LabAlertmanager, LabEtcd, LabPrometheus, LabTools,
    LabWebhookBody, Machines, TestDir,
    daemon::Daemon,
    eventually, free_port,
    report::{activity::ClusterActivitySummary, table::SummaryTableRow},
    tools::repo_path,
    traffic::http::{self, LabHttpResponse},
};

/// If this environment variable is set, every test reaches its hosts through agents.
const USE_AGENTS_ENV: &str = "QUORATE_LAB_AGENTS";

/// The path of the `quorate` binary under test.
pub(crate) const QUORATE_BINARY: &str = env!("CARGO_BIN_EXE_quorate");
/// The path of the agent-only binary that is installed on hosts.
pub(crate) const AGENT_BINARY: &str = env!("CARGO_BIN_EXE_quorate-agent");

/// The program that runs as the server and the CLI. `tests/run install` sets it to an installed one.
pub(crate) fn program_under_test() -> String {
    std::env::var("QUORATE_LAB_SERVER").unwrap_or_else(|_| QUORATE_BINARY.to_owned())
}

/// A builder for a quorate server's configuration. It starts with one cluster and the shipped rules.
#[derive(Debug)]
pub(crate) struct QuorateSetup {
    dir: TestDir,
    address: String,
    config: Value,
    server: String,
    row: Arc<SummaryTableRow>,
}

impl QuorateSetup {
    /// Configures `etcd` under the name `cluster`, in `propose` mode and with a probe every second.
    pub(crate) fn for_cluster(etcd: &LabEtcd, cluster: &str) -> Self {
        let dir = TestDir::new("serve");
        let address = format!("127.0.0.1:{}", free_port());
        copy_rules(&repo_path("rules"), &dir.join("rules"));
        let hosts: serde_json::Map<String, Value> = etcd
            .members()
            .iter()
            .map(|member| {
                let host = json!({"address": member.address, "transport": "local"});
                (member.host.clone(), host)
            })
            .collect();
        let config = json!({
            "listen": address,
            "rules": [dir.join("rules/responses"), dir.join("rules/playbooks")],
            "store": {"embedded": {"path": dir.join("data")}},
            "watch": {"every": "1s"},
            "clusters": [{
                "name": cluster,
                "match": format!("{{cluster=\"{cluster}\"}}"),
                "etcd": etcd_section(etcd),
                "hosts": hosts,
                "mode": "propose",
            }],
        });
        let server = program_under_test();
        let setup = Self { dir, address, config, server, row: etcd.summary_row() };
        if std::env::var_os(USE_AGENTS_ENV).is_some() { setup.with_agents() } else { setup }
    }

    /// Reaches each host through its own agent process, as if the host were remote.
    pub(crate) fn with_agents(mut self) -> Self {
        let hosts = self.config["clusters"][0]["hosts"].as_object_mut().unwrap();
        for (name, host) in hosts {
            let own = format!("QUORATE_TEST_HOST={name}");
            host["transport"] = json!({"command": ["/usr/bin/env", own, QUORATE_BINARY, "agent"]});
        }
        self
    }

    /// Reaches each host through an agent in that host's network namespace, where its member runs.
    pub(crate) fn with_agents_in_namespaces(mut self, hosts: &HostNamespaces) -> Self {
        for n in 1..=hosts.count() {
            let command = format!(
                "/usr/bin/env QUORATE_TEST_HOST=h{n} {} {QUORATE_BINARY} agent",
                hosts.exec_prefix(n)
            );
            let argv: Vec<&str> = command.split(' ').collect();
            let host = &mut self.config["clusters"][0]["hosts"][format!("h{n}")];
            host["transport"] = json!({"command": argv});
        }
        self
    }

    /// Reaches each machine over SSH as a non-root user with sudo, and controls its member through systemd.
    pub(crate) fn on_machines(mut self, etcd: &LabEtcd, machines: &Machines<'_>) -> Self {
        let cluster = &mut self.config["clusters"][0];
        cluster["ssh"] = json!({"config_file": machines.shell().config_path()});
        for (_, host) in cluster["hosts"].as_object_mut().unwrap() {
            host["transport"] = json!("ssh");
            host["become"] = json!(["sudo", "-n"]);
        }
        let section = cluster["etcd"].as_object_mut().unwrap();
        section.remove("args");
        section.insert("service".into(), json!({"systemd": "etcd.service"}));
        section.insert("data_dir".into(), json!(etcd.member("m1").data));
        section.insert(
            "tools".into(),
            json!({"etcdutl": "/usr/bin/etcdutl", "etcd": "/usr/bin/etcd"}),
        );
        section.insert("backups".into(), json!({"dir": "/var/backups/etcd", "min_free": "2x"}));
        self
    }

    /// Sets `auto` mode, with a loss budget of `window` worth of writes.
    pub(crate) fn with_auto_mode(self, window: &str) -> Self {
        self.set("/clusters/0/mode", json!("auto"))
            .set("/clusters/0/loss_budget", json!({"window": window}))
    }

    /// Runs this program as the server.
    pub(crate) fn with_server_binary(mut self, program: &Path) -> Self {
        self.server = program.display().to_string();
        self
    }

    /// The program that runs as the server.
    pub(crate) fn server_binary(&self) -> &str {
        &self.server
    }

    /// Adds a file of playbooks or responses.
    pub(crate) fn with_rule_file(self, text: &str) -> Self {
        fs::write(self.dir.join("rules/playbooks/extra.yaml"), text).unwrap();
        self
    }

    /// Configures quorate to query this Prometheus.
    pub(crate) fn prometheus(mut self, prometheus: &LabPrometheus) -> Self {
        self.config["clusters"][0]["prometheus"] = json!({"url": prometheus.url()});
        self
    }

    /// Configures quorate to query this Alertmanager and send its own alerts there.
    pub(crate) fn alertmanager(mut self, alertmanager: &LabAlertmanager) -> Self {
        self.config["clusters"][0]["alertmanager"] = json!({"url": alertmanager.url()});
        self
    }

    /// Sets a configuration key by JSON pointer, creating missing parents.
    pub(crate) fn set(mut self, pointer: &str, value: Value) -> Self {
        let mut place = &mut self.config;
        for part in pointer.split('/').skip(1) {
            place = match part.parse::<usize>() {
                Ok(index) => &mut place[index],
                Err(_) => &mut place[part],
            };
        }
        *place = value;
        self
    }

    /// Removes a configuration key by JSON pointer.
    pub(crate) fn unset(mut self, pointer: &str) -> Self {
        let (holder, key) = pointer.rsplit_once('/').unwrap();
        self.config.pointer_mut(holder).unwrap().as_object_mut().unwrap().remove(key);
        self
    }

    /// Adds another cluster: a copy of the first, changed by `edit`.
    pub(crate) fn with_another_cluster(
        mut self,
        name: &str,
        edit: impl FnOnce(&mut Value),
    ) -> Self {
        let clusters = self.config["clusters"].as_array_mut().unwrap();
        let mut other = clusters[0].clone();
        other["name"] = json!(name);
        other["match"] = json!(format!("{{cluster=\"{name}\"}}"));
        edit(&mut other);
        clusters.push(other);
        self
    }

    /// Gives every response this grace period, such as `{for: 3s, samples: 3, max_gap: 2s}`.
    pub(crate) fn with_grace_period(self, grace: &str) -> Self {
        self.edit_rules("responses", |text| {
            let lines = text.lines().map(|line| match line.split_once("grace: {") {
                Some((indent, _)) if indent.trim().is_empty() => {
                    format!("{indent}grace: {grace}\n")
                }
                _ => format!("{line}\n"),
            });
            lines.collect()
        })
    }

    /// Removes the `rules` key and folder, so that the built-in rules apply.
    pub(crate) fn without_rule_files(mut self) -> Self {
        self.config.as_object_mut().unwrap().remove("rules");
        fs::remove_dir_all(self.dir.join("rules")).unwrap();
        self
    }

    /// Restores one rule file to its shipped content.
    pub(crate) fn restore_shipped_rule(self, file: &str) -> Self {
        fs::copy(repo_path("rules").join(file), self.dir.join("rules").join(file)).unwrap();
        self
    }

    /// Changes every copied file of `rules/<kind>`.
    pub(crate) fn edit_rules(self, kind: &str, edit: impl Fn(&str) -> String) -> Self {
        for entry in fs::read_dir(self.dir.join("rules").join(kind)).unwrap().flatten() {
            let text = fs::read_to_string(entry.path()).unwrap();
            fs::write(entry.path(), edit(&phases::inline_phases(&text))).unwrap();
        }
        self
    }

    /// The directory that holds the configuration, rules, store and log.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The webhook's URL, known before the start.
    pub(crate) fn webhook_url(&self) -> String {
        format!("http://{}/api/v1/webhook", self.address)
    }

    /// Writes the configuration and starts nothing.
    pub(crate) fn write_without_starting(self) -> LabQuorate {
        let file = self.dir.join("quorate.yaml");
        fs::write(&file, serde_yaml::to_string(&self.config).unwrap()).unwrap();
        let argv = [self.server.as_str(), "serve", "--config", file.to_str().unwrap()];
        let argv = argv.iter().map(ToString::to_string).collect();
        let daemon = Daemon::new(argv, self.dir.path(), &self.dir.join("log"));
        let told = self.config["clusters"][0]["name"].as_str().map(str::to_owned);
        // The summary table can be filled only from an embedded store, so leave out servers that use PostgreSQL.
        let told = told.filter(|_| self.config["store"]["postgres"].is_null());
        let service = self.config["clusters"][0]["etcd"]["service"].as_object();
        let layout = service.and_then(|service| service.keys().next().cloned()).unwrap_or_default();
        LabQuorate {
            layout,
            daemon,
            url: format!("http://{}", self.address),
            dir: self.dir,
            token: None,
            told,
            row: self.row,
        }
    }

    /// Starts the server and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(self) -> LabQuorate {
        let mut quorate = self.write_without_starting();
        quorate.start();
        quorate
    }
}

/// Copies the `responses` and `playbooks` directories, if they exist.
fn copy_rules(from: &Path, to: &Path) {
    for kind in ["responses", "playbooks"] {
        fs::create_dir_all(to.join(kind)).unwrap();
        let Ok(entries) = fs::read_dir(from.join(kind)) else { continue };
        for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
            fs::copy(entry.path(), to.join(kind).join(entry.file_name())).unwrap();
        }
    }
}

fn etcd_section(etcd: &LabEtcd) -> Value {
    let members: Vec<Value> = etcd
        .members()
        .iter()
        .map(|member| {
            json!({
                "name": member.name, "client": member.client, "peer": member.peer,
                "metrics": member.metrics, "host": member.host,
            })
        })
        .collect();
    let (script, dir) = (LabEtcd::service_script(), etcd.dir());
    let command = |verb: &str| json!([script, dir, verb, "${member}"]);
    let tools = LabTools::find();
    let mut section = json!({
        "layout": "hosts",
        "members": members,
        "service": {"command": {
            "start": command("start"), "stop": command("stop"), "status": command("status"),
            "mask": command("mask"), "unmask": command("unmask"),
        }},
        "data_dir": dir.join("${member}/data"),
        "args": "command",
        "tools": {"etcdutl": tools.etcdutl, "etcd": tools.etcd},
        "backups": {"dir": dir.join("backups"), "min_free": "2x"},
    });
    if let Some(certs) = etcd.certs() {
        section["tls"] = json!({
            "ca_file": certs.ca(), "cert_file": certs.file("client", "crt"),
            "key_file": certs.file("client", "key"),
        });
    }
    section
}

/// The result of a CLI command.
#[derive(Clone, Debug)]
pub(crate) struct LabCliOutput {
    /// Exit code.
    pub(crate) code: i32,
    /// Standard output.
    pub(crate) stdout: String,
    /// Standard error.
    pub(crate) stderr: String,
}

/// A quorate server that can be stopped and restarted on the same store. It is killed on drop.
#[derive(Debug)]
pub(crate) struct LabQuorate {
    daemon: Daemon,
    url: String,
    dir: TestDir,
    token: Option<String>,
    /// The cluster to report in the summary table.
    told: Option<String>,
    /// The kind of service manager that runs the members, for the summary table.
    layout: String,
    row: Arc<SummaryTableRow>,
}

impl Drop for LabQuorate {
    fn drop(&mut self) {
        let Some(cluster) = self.told.take() else { return };
        let asked = self.daemon.is_running().then(|| self.get(&format!("clusters/{cluster}")).text);
        let view: Value = serde_json::from_str(&asked.unwrap_or_default()).unwrap_or_default();
        let now = view["verdict"].as_str();
        self.row.add_activity(ClusterActivitySummary::from_log_and_store(
            (&cluster, &self.layout),
            &self.log(),
            &self.path("data"),
            now,
        ));
    }
}

impl LabQuorate {
    /// Sends this token with every later API request and CLI command.
    pub(crate) fn set_token(&mut self, token: &str) {
        fs::write(self.dir.join("token"), token).unwrap();
        self.token = Some(token.to_owned());
    }

    /// The server process, for setting a wrapper or environment variables and for sending signals.
    pub(crate) fn daemon(&mut self) -> &mut Daemon {
        &mut self.daemon
    }

    /// Starts the server and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(&mut self) {
        self.daemon.start();
        let ready = format!("{}/-/ready", self.url);
        eventually(GENEROUS_TIMEOUT, "quorate is ready", || {
            assert!(self.daemon.is_running(), "quorate ended:\n{}", self.daemon.log());
            http::is_ready(&ready)
        });
    }

    /// Kills the server with SIGKILL.
    pub(crate) fn kill9(&mut self) {
        self.daemon.kill9();
    }

    /// Edits the configuration file without reloading it.
    pub(crate) fn edit_config(&self, edit: impl FnOnce(&mut Value)) {
        let file = self.path("quorate.yaml");
        let mut config = serde_yaml::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        edit(&mut config);
        fs::write(file, serde_yaml::to_string(&config).unwrap()).unwrap();
    }

    /// Sends SIGHUP, and waits for a new occurrence of `told` in the log.
    #[track_caller]
    pub(crate) fn sighup_and_await_log(&mut self, told: &str) {
        let times = |quorate: &Self| quorate.log().matches(told).count();
        let before = times(self);
        self.daemon.signal(Signal::HUP);
        eventually(GENEROUS_TIMEOUT, &format!("it is told that {told}"), || times(self) > before);
    }

    /// Stops the server with SIGTERM and returns its exit status.
    pub(crate) fn sigterm(&mut self) -> ExitStatus {
        self.daemon.sigterm()
    }

    /// The server's log.
    pub(crate) fn log(&self) -> String {
        self.daemon.log()
    }

    /// Base URL.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// The webhook's URL.
    pub(crate) fn webhook_url(&self) -> String {
        format!("{}/api/v1/webhook", self.url)
    }

    /// The path of `name` in the server's directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// `GET /api/v1/<path>`.
    pub(crate) fn get(&self, path: &str) -> LabHttpResponse {
        self.send(reqwest::Method::GET, path, None)
    }

    /// `POST /api/v1/<path>`.
    pub(crate) fn post(&self, path: &str, body: &Value) -> LabHttpResponse {
        self.send(reqwest::Method::POST, path, Some(body))
    }

    /// Posts to the webhook.
    pub(crate) fn post_webhook(&self, webhook: &LabWebhookBody) -> LabHttpResponse {
        self.post("webhook", webhook.body())
    }

    /// The value of the only series that has this name and these labels.
    #[track_caller]
    pub(crate) fn metric(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let answer = http::get(&format!("{}/metrics", self.url));
        assert_eq!(answer.code, 200, "{}", answer.text);
        http::series_value(&answer.text, name, labels)
    }

    /// Runs a CLI command against this server.
    pub(crate) fn cli(&self, args: &[&str]) -> LabCliOutput {
        self.cli_of(Path::new(&program_under_test()), args)
    }

    /// Runs a CLI command of another program, such as an earlier release, against this server.
    pub(crate) fn cli_of(&self, program: &Path, args: &[&str]) -> LabCliOutput {
        let mut command = Command::new(program);
        command.args(args).env("QUORATE_SERVER", &self.url).current_dir(self.dir.path());
        if self.token.is_some() {
            command.arg("--token-file").arg(self.dir.join("token"));
        }
        let output = command.output().unwrap();
        LabCliOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn send(&self, method: reqwest::Method, path: &str, body: Option<&Value>) -> LabHttpResponse {
        let mut request = http::request(method, &format!("{}/api/v1/{path}", self.url));
        if let Some(body) = body {
            request = request.json(body);
        }
        // If the test has set no token, use the local token that the server generates for commands.
        let made = local_token::read(&self.dir.join("data").join(local_token::FILE)).ok();
        if let Some(token) = self.token.as_ref().or(made.as_ref()) {
            request = request.bearer_auth(token);
        }
        http::send(request)
    }
}
