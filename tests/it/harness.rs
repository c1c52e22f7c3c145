//! Starts a server on a loopback port and sends requests to it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate::{
    app::{App, AppParts, Origin, TargetFactory, VERSION},
    config::{self, Config, WatchedConfigFiles},
    domain::{
        base::time::Time,
        inventory::{Cluster, Kubernetes, Mode},
        rules::{self, Rules},
    },
    engine::clock::Clock,
    http::auth::local_token,
    sim::FakeTarget,
    store::{MemoryStore, Store, memory, open_embedded},
    targets::{Target, dispatch::catalogue::catalogue},
};
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A timeout that no operation here should reach, even on a busy machine.
pub(crate) const GENEROUS_TIMEOUT: Duration = Duration::from_mins(1);

/// A server with one modelled cluster `c1` of three members.
#[derive(Debug)]
pub(crate) struct TestApp {
    app: App,
    /// The simulated cluster, in which tests change members' states and inject faults.
    pub(crate) patient: FakeTarget,
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) url: String,
    client: Client,
    /// The server's local token, which commands need when no tokens are configured.
    pub(crate) token: Option<String>,
    folder: TempDir,
}

/// An HTTP response. `json` is null if the body is not JSON.
#[derive(Clone, Debug)]
pub(crate) struct TestResponse {
    pub(crate) code: u16,
    pub(crate) text: String,
    pub(crate) json: Value,
}

impl TestResponse {
    /// The `code` of an error response.
    pub(crate) fn error_code(&self) -> &str {
        self.json["error"]["code"].as_str().unwrap_or_default()
    }

    /// The `message` of an error response.
    pub(crate) fn error_message(&self) -> &str {
        self.json["error"]["message"].as_str().unwrap_or_default()
    }
}

/// The shipped rules with a grace period of one second.
fn short_grace_rules() -> Vec<(String, String)> {
    let root = repo_path("rules");
    let mut files = Vec::new();
    for kind in ["responses", "playbooks"] {
        for entry in fs::read_dir(root.join(kind)).unwrap() {
            let path = entry.unwrap().path();
            let text = fs::read_to_string(&path).unwrap();
            let quick = "grace: {for: 1s, samples: 2, max_gap: 1s}";
            let lines = text.lines().map(|line| match line.split_once("grace: {") {
                Some((indent, _)) if indent.trim().is_empty() => format!("{indent}{quick}\n"),
                _ => format!("{line}\n"),
            });
            files.push((path.display().to_string(), lines.collect()));
        }
    }
    files
}

/// An inventory entry of three members. Its hosts have the names that `FakeTarget` reports.
pub(crate) fn cluster_entry_yaml(name: &str) -> String {
    let member = |n: u32| {
        format!(
            "    - {{name: m{n}, client: \"http://10.0.0.{n}:2379\", peer: \"http://10.0.0.{n}:2380\", host: h-m{n}}}\n"
        )
    };
    let members: String = (1..=3).map(member).collect();
    format!(
        "name: {name}\nmatch: '{{cluster=\"{name}\"}}'\netcd:\n  layout: hosts\n  members:\n{members}  \
         service: {{command: {{start: [/a], stop: [/b], status: [/c], mask: [/d], unmask: [/e]}}}}\n  \
         data_dir: \"/srv/etcd/${{member}}\"\nhosts: {{h-m1: {{transport: local}}, h-m2: {{transport: local}}, h-m3: {{transport: local}}}}\n"
    )
}

/// A path in the repository.
pub(crate) fn repo_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

impl TestApp {
    /// Starts a server without configured tokens. Reads are open, and commands need the local token.
    pub(crate) async fn start() -> Self {
        Self::start_with_config(|_| {}).await
    }

    /// Starts a server after applying `change` to the default configuration.
    pub(crate) async fn start_with_config(change: impl FnOnce(&mut Config)) -> Self {
        let patient = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
        let cluster = Cluster { mode: Mode::Propose, ..patient.inventory() };
        Self::start_modelled(patient, cluster, &short_grace_rules(), change).await
    }

    /// Starts a server whose cluster is in `observe` mode.
    pub(crate) async fn start_observing() -> Self {
        let patient = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
        let cluster = Cluster { mode: Mode::Observe, ..patient.inventory() };
        Self::start_modelled(patient, cluster, &short_grace_rules(), |_| {}).await
    }

    /// Starts a server for a model with Kubernetes nodes, and waits until they have been read. `change` edits the
    /// cluster and the rule files, whose `tolerance` is one second.
    pub(crate) async fn start_with_nodes(
        patient: FakeTarget,
        change: impl FnOnce(&mut Cluster, &mut [(String, String)]),
    ) -> Self {
        let kubernetes = Some(Kubernetes::InCluster);
        let mut cluster = Cluster { mode: Mode::Propose, kubernetes, ..patient.inventory() };
        patient.sync_inventory_hosts(&mut cluster);
        let mut files = short_grace_rules();
        for (_, text) in &mut files {
            *text = text.replace("tolerance: 2m", "tolerance: 1s");
        }
        change(&mut cluster, &mut files);
        let app = Self::start_modelled(patient, cluster, &files, |_| {}).await;
        let is_probed = |c1: &Value| c1["verdict"] == "healthy" && c1["nodes"].is_object();
        app.eventually("/api/v1/clusters/c1", is_probed).await;
        app
    }

    async fn start_modelled(
        patient: FakeTarget,
        cluster: Cluster,
        rule_files: &[(String, String)],
        change: impl FnOnce(&mut Config),
    ) -> Self {
        quorate_targets::net::crypto::install_provider();
        let folder = tempfile::tempdir().unwrap();
        let mut config = Config::without_file(folder.path());
        config.listen.set_port(0);
        config.poll.every = Duration::from_millis(200);
        config.shutdown_grace = Duration::from_secs(1);
        config.store = folder.path().to_owned();
        change(&mut config);
        let catalogue = catalogue();
        let (rules, found) = rules::load(rule_files, &catalogue);
        assert!(!rules::has_errors(&found), "{found:#?}");
        let clusters = vec![Arc::new(cluster)];
        Self::start_from_parts(folder, None, (config, rules), clusters, patient, None).await
    }

    /// Starts a server from files that a test can edit and reload: `quorate.yaml`, `clusters.d/c1.yaml` and `rules`.
    /// The rules are the shipped ones with a grace period of one second.
    pub(crate) async fn start_from_files() -> Self {
        quorate_targets::net::crypto::install_provider();
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in short_grace_rules() {
            let path = Path::new(&name).strip_prefix(repo_path("rules")).unwrap().to_owned();
            let path = folder.path().join("rules").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        fs::create_dir(folder.path().join("clusters.d")).unwrap();
        fs::write(folder.path().join("clusters.d/c1.yaml"), cluster_entry_yaml("c1")).unwrap();
        let file = folder.path().join("quorate.yaml");
        let text = "listen: 127.0.0.1:0\nstore: {embedded: {path: .}}\nshutdown_grace: 1s\n\
                    watch: {every: 1s}\nclusters: [clusters.d]\n";
        fs::write(&file, text).unwrap();
        let opened = config::open(Some(&file), folder.path(), &catalogue());
        let valid = opened.valid.unwrap_or_else(|| panic!("{:#?}", opened.checked.found));
        let clusters = valid.0.clusters.clone();
        let patient = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
        Self::start_from_parts(folder, Some(file), valid, clusters, patient, None).await
    }

    /// Starts a server from the `quorate.yaml` in `folder` and the store that it names, with the clock set to `now`.
    pub(crate) async fn start_from_folder(folder: TempDir, now: Time, patient: FakeTarget) -> Self {
        quorate_targets::net::crypto::install_provider();
        let file = folder.path().join("quorate.yaml");
        let opened = config::open(Some(&file), folder.path(), &catalogue());
        let mut valid = opened.valid.unwrap_or_else(|| panic!("{:#?}", opened.checked.found));
        valid.0.listen.set_port(0);
        valid.0.shutdown_grace = Duration::from_secs(1);
        let store = open_embedded(&valid.0.store, VERSION).unwrap();
        let clusters = valid.0.clusters.clone();
        Self::start_from_parts(folder, Some(file), valid, clusters, patient, Some((store, now)))
            .await
    }

    async fn start_from_parts(
        folder: TempDir,
        file: Option<PathBuf>,
        (config, rules): (Config, Rules),
        clusters: Vec<Arc<Cluster>>,
        patient: FakeTarget,
        on_disk: Option<(Arc<dyn Store>, Time)>,
    ) -> Self {
        let store = memory();
        let (used, now) = on_disk.unwrap_or_else(|| (store.clone(), Clock::start().now()));
        let (c1, token_file) = (patient.clone(), config.store.join(local_token::FILE));
        let targets = move |cluster: Arc<Cluster>| -> Arc<dyn Target> {
            if cluster.name.as_str() == "c1" {
                return Arc::new(c1.clone());
            }
            let other =
                FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name(cluster.name.as_str());
            Arc::new(other.revision(100))
        };
        let app = App::start(AppParts {
            catalogue: catalogue(),
            store: used,
            clusters: clusters.into_iter().map(|c| (c.clone(), targets(c))).collect(),
            targets: TargetFactory(Arc::new(targets)),
            sources: WatchedConfigFiles::from_config(file.as_deref(), &config),
            origin: Origin { file, folder: folder.path().to_owned() },
            clock: Clock::at(now), // A test can advance this clock.
            config,
            rules,
        });
        let app = app.await.unwrap();
        let url = format!("http://{}", app.address());
        let client = Client::builder().no_proxy().tls_certs_only([]).timeout(GENEROUS_TIMEOUT);
        let token = local_token::read(&token_file).ok();
        let client = client.build().unwrap();
        Self { app, patient, store, url, client, token, folder }
    }

    /// A path in the server's temporary folder.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Replaces `from` with `to` in a file of the server's folder.
    #[track_caller]
    pub(crate) fn replace_in_file(&self, name: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.path(name)).unwrap();
        assert!(text.contains(from), "{name} has no {from:?}");
        fs::write(self.path(name), text.replace(from, to)).unwrap();
    }

    /// Requests a reload without a body, as a script would.
    pub(crate) async fn reload(&self) -> TestResponse {
        let request = self.request(Method::POST, "/-/reload");
        send(request.bearer_auth(self.token.as_deref().unwrap_or_default())).await
    }

    /// Waits for the server to fail, and returns the error.
    pub(crate) async fn await_failure(&mut self) -> String {
        let broken = tokio::time::timeout(GENEROUS_TIMEOUT, self.app.wait_for_failure()).await;
        format!("{:#}", broken.expect("it goes on as if nothing was"))
    }

    /// A request to be finished by the caller.
    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client.request(method, format!("{}{path}", self.url))
    }

    pub(crate) async fn get(&self, path: &str) -> TestResponse {
        send(self.request(Method::GET, path)).await
    }

    /// Reads with the local token.
    pub(crate) async fn get_as_operator(&self, path: &str) -> TestResponse {
        send(self.request(Method::GET, path).bearer_auth(self.token.as_deref().unwrap_or_default()))
            .await
    }

    /// Posts JSON, with the local token if the server has one.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> TestResponse {
        let request = self.request(Method::POST, path).json(body);
        send(match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        })
        .await
    }

    /// Posts `alerts` as an Alertmanager webhook.
    pub(crate) async fn post_alerts(&self, alerts: &Value) -> TestResponse {
        self.post("/api/v1/webhook", &webhook_payload(alerts)).await
    }

    /// Polls `path` until `holds` accepts the JSON response, and returns that response.
    #[track_caller]
    pub(crate) fn eventually<'a>(
        &'a self,
        path: &'a str,
        holds: impl Fn(&Value) -> bool + 'a,
    ) -> impl Future<Output = Value> + 'a {
        let caller = std::panic::Location::caller();
        async move {
            let until = tokio::time::Instant::now() + GENEROUS_TIMEOUT;
            loop {
                let answer = self.get(path).await;
                if holds(&answer.json) {
                    return answer.json;
                }
                assert!(
                    tokio::time::Instant::now() < until,
                    "{caller}: {path} never came to that: {}",
                    answer.text
                );
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }

    /// Runs the `quorate` binary against this server.
    pub(crate) async fn cli(&self, args: &[&str]) -> CliTestOutput {
        run_quorate(args, &[("QUORATE_SERVER", &self.url)]).await
    }

    /// Shuts the server down gracefully and returns the result.
    pub(crate) async fn try_stop(self) -> Result<(), String> {
        let stopped = tokio::time::timeout(GENEROUS_TIMEOUT, self.app.stop()).await;
        stopped.expect("it never stops").map_err(|error| format!("{error:#}"))
    }

    /// Shuts the server down gracefully, and panics on an error.
    pub(crate) async fn stop(self) {
        self.app.stop().await.unwrap();
    }
}

/// The exit code and output of a CLI command.
#[derive(Clone, Debug)]
pub(crate) struct CliTestOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs the `quorate` binary from the repository root.
pub(crate) async fn run_quorate(args: &[&str], env: &[(&str, &str)]) -> CliTestOutput {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(args).envs(env.iter().copied()).env("COLUMNS", "100").current_dir(repo_path(""));
    let output = command.output().await.unwrap();
    CliTestOutput {
        code: output.status.code().unwrap_or(-1),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

pub(crate) async fn send(request: RequestBuilder) -> TestResponse {
    let response = request.send().await.unwrap();
    let code = response.status().as_u16();
    let text = response.text().await.unwrap();
    let json = serde_json::from_str(&text).unwrap_or(Value::Null);
    TestResponse { code, text, json }
}

/// An Alertmanager webhook body that contains `alerts`.
pub(crate) fn webhook_payload(alerts: &Value) -> Value {
    json!({
        "version": "4", "groupKey": "{}:{}", "truncatedAlerts": 0, "receiver": "quor\\.ate",
        "status": "resolved", "groupLabels": {}, "commonLabels": {}, "commonAnnotations": {},
        "externalURL": "http://alertmanager", "alerts": alerts,
    })
}

/// A firing alert with these labels.
pub(crate) fn firing_alert(labels: &Value) -> Value {
    json!({
        "status": "firing", "labels": labels, "annotations": {"summary": "x"},
        "startsAt": "2026-11-21T03:37:48.87986654+01:00", "endsAt": "0001-01-01T00:00:00Z",
        "generatorURL": "", "fingerprint": "0",
    })
}

/// A firing alert that reports lost quorum in `c1`.
pub(crate) fn quorum_alert() -> Value {
    firing_alert(&json!({"alertname": "etcdInsufficientMembers", "cluster": "c1"}))
}

/// Writes a usable certificate, key or other secret, depending on the file's extension. Only the owner can read it.
pub(crate) fn write_credential_file(file: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    static TEST_KEY_PAIR: std::sync::LazyLock<rcgen::KeyPair> =
        std::sync::LazyLock::new(|| rcgen::KeyPair::generate().unwrap());
    let text = match file.extension().and_then(|end| end.to_str()) {
        Some("crt") => {
            rcgen::CertificateParams::default().self_signed(&*TEST_KEY_PAIR).unwrap().pem()
        }
        Some("key") => TEST_KEY_PAIR.serialize_pem(),
        _ => format!("http://127.0.0.1{}", file.display()),
    };
    fs::write(file, text).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
}

/// The short form of a run, incident or loss id, as people see it.
pub(crate) fn short_id(id: &str) -> String {
    format!("{}_{}", id.split_once('_').unwrap().0, &id[id.len() - 8..])
}
