//! Measures the real server with real probes. A third of its clusters respond, a third refuse connections and a third
//! are unresponsive. Also measures each kind of probe in isolation.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use futures::future::join_all;
use quorate::{
    config,
    domain::{base::time::Time, inventory::Cluster},
    targets::{Depth, Target, cluster::create_target, dispatch::catalogue::catalogue},
};
use reqwest::Client;
use rustix::process::{Pid, Signal, kill_process, nice};
use serde_json::{Value, json};

use super::{
    house::{cpu_seconds_of, print_measurement, resident_mb_of},
    member::{self, MockMemberPorts, member_url},
};

/// The length of the idle measurement, during which no alert is sent.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

/// How often the threads' CPU time is sampled during the idle measurement.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// How long open incidents are watched for gaps between probes.
const INCIDENT_WATCH_PERIOD: Duration = Duration::from_secs(45);

/// The maximum number of clusters that get an incident.
const MAX_INCIDENTS: usize = 300;

/// The number of timed webhooks per server.
const TIMED_WEBHOOKS: usize = 3_000;

/// Webhooks sent to one server before switching to the other.
const WEBHOOKS_PER_TURN: usize = 100;

/// The waits after SIGSTOP and SIGCONT to the server. The first lets the mock etcd members go idle, and the second lets
/// the server catch up.
const SUSPEND_RESUME_WAITS: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

/// The number of clusters on the small baseline server.
const BASELINE_CLUSTERS: usize = 10;

/// The time limit for every cluster's first probe.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_mins(30);

/// A typical Prometheus scrape interval.
const SCRAPE_EVERY: Duration = Duration::from_secs(15);

/// Clusters per inventory file.
const CLUSTERS_PER_FILE: usize = 100;

pub(super) const CONFIG: &str = "quorate.yaml";

/// A port on which nothing listens.
const CLOSED_PORT: u16 = 1;

pub(super) fn cluster_name(number: usize) -> String {
    format!("cluster-{number:05}")
}

/// Writes the configuration and the inventory.
pub(super) fn write_config(dir: &Path, clusters: usize, ports: &MockMemberPorts) -> Result<()> {
    let (root, at) = (env!("CARGO_MANIFEST_DIR"), dir.display());
    let head = format!(
        "listen: 127.0.0.1:0\nrules: [{root}/rules/responses, {root}/rules/playbooks]\n\
         store: {{embedded: {{path: {at}/journal}}}}\nclusters: [clusters.d]\n"
    );
    fs::write(dir.join(CONFIG), head)?;
    write_clusters(dir, clusters, &[ports.answers, CLOSED_PORT, ports.silent], "local", 1)
}

/// Writes the cluster files in `dir/clusters.d`. Ports and shards are assigned to the clusters round-robin.
pub(super) fn write_clusters(
    dir: &Path,
    clusters: usize,
    ports: &[u16],
    transport: &str,
    shards: usize,
) -> Result<()> {
    let at = dir.display();
    fs::create_dir_all(dir.join("clusters.d"))?;
    for first in (0..clusters).step_by(CLUSTERS_PER_FILE) {
        let mut text = "clusters:\n".to_owned();
        for number in first..clusters.min(first + CLUSTERS_PER_FILE) {
            let port = ports[number % ports.len()];
            let name = cluster_name(number);
            let members = [1, 2, 3].map(|id| {
                let [client, peer, metrics] = [0, 1, 2].map(|what| member_url(what, id, port));
                format!("{{name: m{id}, client: \"{client}\", peer: \"{peer}\", metrics: \"{metrics}\", host: h{id}}}")
            });
            writeln!(
                text,
                "  - name: {name}\n    match: '{{cluster=\"{name}\"}}'\n    etcd:\n      \
                 layout: hosts\n      members: [{}]\n      data_dir: {at}/etcd/{name}/${{member}}\n      \
                 tls: {{ca_file: {at}/ca.crt, cert_file: {at}/client.crt, key_file: {at}/client.key}}\n      \
                 args: command\n      backups: {{dir: {at}}}\n      service: {{command: {{start: \
                 [/bin/false], stop: [/bin/true], status: [/bin/true]}}}}\n    \
                 hosts: {{h1: {{transport: {transport}}}, h2: {{transport: {transport}}}, h3: {{transport: {transport}}}}}",
                members.join(", ")
            )?;
            if shards > 1 {
                writeln!(text, "    shard: s{}", number % shards)?;
            }
        }
        fs::write(dir.join(format!("clusters.d/{first:05}.yaml")), text)?;
    }
    Ok(())
}

/// A `quorate serve` process, killed on drop.
pub(super) struct BenchServerProcess {
    pub(super) child: Child,
    pub(super) base: String,
    client: Client,
    token: String,
}

impl Drop for BenchServerProcess {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl BenchServerProcess {
    pub(super) async fn start(program: &str, dir: &Path) -> Result<Self> {
        let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let config = fs::read_to_string(dir.join(CONFIG))?;
        let config = config.replace("listen: 127.0.0.1:0", &format!("listen: 127.0.0.1:{port}"));
        fs::write(dir.join(CONFIG), config)?;
        let log = fs::File::create(dir.join("log"))?;
        let mut command = Command::new(program);
        command.arg("serve").arg("--config").arg(dir.join(CONFIG)).args(["--log", "warn"]);
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn()?;
        let base = format!("http://127.0.0.1:{port}");
        let mut server = Self { child, base, client: Client::new(), token: String::new() };
        while server.get("/-/ready").await.is_err() {
            if let Some(status) = server.child.try_wait()? {
                bail!("it ended: {status}: {}", fs::read_to_string(dir.join("log"))?);
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        server.token = fs::read_to_string(dir.join("journal/local.token")).unwrap_or_default();
        Ok(server)
    }

    pub(super) async fn get(&self, path: &str) -> Result<String> {
        let mut request = self.client.get(format!("{}{path}", self.base));
        if !self.token.is_empty() {
            request = request.bearer_auth(self.token.trim());
        }
        let answer = request.send().await?;
        Ok(answer.error_for_status()?.text().await?)
    }

    /// The number of probe rounds so far in which the client port answered, refused the connection, or failed in
    /// another way. The fourth count is of full probes, those that also got an answer from the peer port.
    pub(super) async fn probe_counts(&self) -> Result<[f64; 4]> {
        let page = self.get("/metrics").await?;
        let mut counts = [0.0; 4];
        for line in page.lines() {
            let Some(rest) = line.strip_prefix("quorate_probe_duration_seconds_count{") else {
                continue;
            };
            let (labels, value) = rest.split_once("} ").context("a series without a value")?;
            let value: f64 = value.parse()?;
            let (known, refused) = (labels.contains("\"known\""), labels.contains("\"refused\""));
            if labels.contains("target=\"etcd\"") {
                counts[if known {
                    0
                } else if refused {
                    1
                } else {
                    2
                }] += value;
            } else if labels.contains("target=\"etcd_peer\"") && known {
                counts[3] += value;
            }
        }
        // Each round probes three members.
        Ok(counts.map(|count| count / 3.0))
    }

    /// The CPU seconds of the server, and those of the commands that it ran.
    pub(super) fn cpu_seconds(&self) -> Result<(f64, f64)> {
        cpu_seconds_of(&self.child.id().to_string())
    }

    /// The CPU seconds spent deciding, storing and serving, without the threads that run probes. `threads` remembers
    /// exited threads, so that their time stays in the sum.
    fn cpu_seconds_without_probes(&self, threads: &mut BTreeMap<String, f64>) -> Result<f64> {
        let (pid, mut has_cells) = (self.child.id(), false);
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let at = format!("{pid}/task/{}", thread?.file_name().display());
            // The thread may have exited since the listing.
            let Ok(name) = fs::read_to_string(format!("/proc/{at}/comm")) else { continue };
            has_cells |= name.trim() == "cells";
            if !["effects", "routine", "child"].contains(&name.trim()) {
                threads.extend(cpu_seconds_of(&at).map(|(own, _)| (at, own)));
            }
        }
        ensure!(has_cells, "the server's threads have other names");
        Ok(threads.values().sum())
    }

    /// How many clusters have a verdict.
    async fn count_clusters_with_verdict(&self) -> Result<usize> {
        let holds =
            |line: &&str| line.starts_with("quorate_cluster_verdict{") && line.ends_with(" 1.0");
        Ok(self.get("/metrics").await?.lines().filter(holds).count())
    }

    pub(super) async fn await_verdicts(&self, clusters: usize) -> Result<()> {
        let began = Instant::now();
        while self.count_clusters_with_verdict().await? < clusters {
            ensure!(began.elapsed() < FIRST_PROBE_TIMEOUT, "not all clusters were looked at");
            tokio::time::sleep(SCRAPE_EVERY).await;
        }
        Ok(())
    }

    async fn list_clusters(&self, clusters: usize) -> Result<Vec<Value>> {
        let page = self.get(&format!("/api/v1/clusters?limit={clusters}")).await?;
        let page: Value = serde_json::from_str(&page)?;
        Ok(page["items"].as_array().context("no items")?.clone())
    }

    pub(super) async fn time_webhook(
        &self,
        cluster: &str,
        alertname: &str,
        number: usize,
    ) -> Result<Duration> {
        let labels = json!({"alertname": alertname, "cluster": cluster, "n": number.to_string()});
        let now = jiff::Timestamp::now().to_string();
        let alert = json!({"status": "firing", "labels": labels, "annotations": {}, "startsAt": now,
            "endsAt": "0001-01-01T00:00:00Z", "generatorURL": "", "fingerprint": format!("{number:016x}")});
        let body = json!({"receiver": "quorate", "status": "firing", "alerts": [alert],
            "groupLabels": {}, "commonLabels": {}, "commonAnnotations": {}, "externalURL": "",
            "version": "4", "groupKey": "{}", "truncatedAlerts": 0});
        let began = Instant::now();
        let request = self.client.post(format!("{}/api/v1/webhook", self.base)).json(&body);
        let answer = request.send().await?.error_for_status()?.text().await?;
        let took = began.elapsed();
        ensure!(answer.contains("\"accepted\":1"), "{answer}");
        Ok(took)
    }
}

pub(super) async fn start_members(dir: &Path) -> Result<MockMemberPorts> {
    // The mock members get their own threads. Otherwise webhook responses would queue behind their handshakes and
    // inflate the measured latency. They represent other machines, so they run at the lowest priority.
    let mut members = tokio::runtime::Builder::new_multi_thread();
    members.on_thread_start(|| assert!(nice(19).is_ok())).enable_all();
    let (members, at) = (Box::leak(Box::new(members.build()?)), dir.to_owned());
    members.spawn(async move { member::start_mock_members(&at).await }).await?
}

pub(crate) async fn bench_server_process(dir: &Path, program: &str, clusters: usize) -> Result<()> {
    fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;
    let ports = start_members(&dir).await?;
    write_config(&dir, clusters, &ports)?;
    let began = Instant::now();
    let server = BenchServerProcess::start(program, &dir).await?;
    print_measurement("ready_ms", began.elapsed().as_secs_f64() * 1e3);
    server.await_verdicts(clusters).await?;
    print_measurement("seen_s", began.elapsed().as_secs_f64());
    let (looks, pid) = (server.probe_counts().await?, server.child.id().to_string());
    let counted = Instant::now();
    tokio::time::sleep(SCRAPE_EVERY).await;
    let mut threads = BTreeMap::new();
    let (spent, own, clock) =
        (server.cpu_seconds()?, server.cpu_seconds_without_probes(&mut threads)?, Instant::now());
    while clock.elapsed() < IDLE_PERIOD {
        tokio::time::sleep(SAMPLE_EVERY).await;
        server.cpu_seconds_without_probes(&mut threads)?;
    }
    let (now, took) = (server.cpu_seconds()?, clock.elapsed().as_secs_f64());
    print_measurement("own_cores", (server.cpu_seconds_without_probes(&mut threads)? - own) / took);
    print_measurement("resident_mb", resident_mb_of(&pid)?);
    let (seen, between) = (server.probe_counts().await?, counted.elapsed().as_secs_f64());
    print_measurement("scraped_mb", resident_mb_of(&pid)?);
    print_measurement("cores", (now.0 - spent.0) / took);
    print_measurement("commands_cores", (now.1 - spent.1) / took);
    let rates: Vec<f64> =
        seen.iter().zip(looks).map(|(now, then)| (now - then) / between).collect();
    for (what, rate) in ["answering", "refusing", "silent", "whole"].iter().zip(&rates) {
        print_measurement(&format!("{what}_looks_per_s"), *rate);
    }
    print_measurement("look_us", (now.0 - spent.0) / took / rates[..3].iter().sum::<f64>() * 1e6);
    let beside = dir.join("beside");
    fs::create_dir_all(&beside)?;
    for file in ["ca.crt", "client.crt", "client.key"] {
        fs::copy(dir.join(file), beside.join(file))?;
    }
    write_config(&beside, BASELINE_CLUSTERS, &ports)?;
    compare_webhook_latency(&server, clusters, BenchServerProcess::start(program, &beside).await?)
        .await?;
    print_measurement(
        "longest_gap_s",
        longest_incident_probe_gap(&server, clusters.min(MAX_INCIDENTS)).await?.as_secs_f64(),
    );
    drop(server);
    let alone = isolated_probe_costs(&dir).await?;
    for (what, took) in ["watch", "whole", "refusing", "silent"].iter().zip(alone) {
        print_measurement(&format!("{what}_probes_us"), took * 1e6);
    }
    Ok(())
}

/// Times webhooks on the large server and a small baseline server alternately, because a machine's speed drifts. The
/// large server is suspended during the small one's turns.
async fn compare_webhook_latency(
    server: &BenchServerProcess,
    clusters: usize,
    small: BenchServerProcess,
) -> Result<()> {
    let (mut own, mut beside) = (Vec::new(), Vec::new());
    let answering = |number: usize, of: usize| cluster_name(number * 3 % of / 3 * 3);
    let pid = Pid::from_child(&server.child);
    for first in (0..TIMED_WEBHOOKS).step_by(WEBHOOKS_PER_TURN) {
        for number in first..first + WEBHOOKS_PER_TURN {
            own.push(server.time_webhook(&answering(number, clusters), "Other", number).await?);
        }
        kill_process(pid, Signal::STOP)?;
        tokio::time::sleep(SUSPEND_RESUME_WAITS[0]).await;
        for number in first..first + WEBHOOKS_PER_TURN {
            beside.push(
                small.time_webhook(&answering(number, BASELINE_CLUSTERS), "Other", number).await?,
            );
        }
        kill_process(pid, Signal::CONT)?;
        tokio::time::sleep(SUSPEND_RESUME_WAITS[1]).await;
    }
    for (whose, mut waits) in [("webhook", own), ("beside", beside)] {
        waits.sort_unstable();
        for (what, share) in [("us", 50), ("p99_us", 99)] {
            print_measurement(
                &format!("{whose}_{what}"),
                waits[TIMED_WEBHOOKS * share / 100].as_secs_f64() * 1e6,
            );
        }
    }
    Ok(())
}

/// Opens an incident in `count` clusters, and returns the longest gap between probes of any of them.
async fn longest_incident_probe_gap(server: &BenchServerProcess, count: usize) -> Result<Duration> {
    for number in 0..count {
        server
            .time_webhook(&cluster_name(number), "etcdInsufficientMembers", TIMED_WEBHOOKS + number)
            .await?;
    }
    // Time before the incidents opened does not count as a gap.
    let opened = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    let (until, mut longest) = (Instant::now() + INCIDENT_WATCH_PERIOD, Duration::ZERO);
    while Instant::now() < until {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        for cluster in server.list_clusters(count).await? {
            if cluster["incidents"].as_array().is_none_or(Vec::is_empty) {
                continue;
            }
            let at: Option<Time> = serde_json::from_value(cluster["looked_at"].clone())?;
            let last = Duration::from_millis(at.unwrap_or_default().0.cast_unsigned()).max(opened);
            longest = longest.max(now.saturating_sub(last));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    ensure!(!longest.is_zero(), "no incident was opened");
    Ok(longest)
}

/// The CPU seconds of each kind of probe, measured in a separate process.
async fn isolated_probe_costs(dir: &Path) -> Result<[f64; 4]> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    let output = command.arg("probes").arg(dir).stderr(Stdio::inherit()).output().await?;
    let said = String::from_utf8(output.stdout)?;
    let costs: Vec<f64> = said.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    costs.try_into().map_err(|_| anyhow::anyhow!("the probes alone broke: {said}"))
}

/// The subprocess of [`isolated_probe_costs`]: runs many concurrent probes of each kind and prints their cost.
pub(crate) async fn bench_probe_costs(dir: &Path) -> Result<()> {
    let file: PathBuf = dir.join(CONFIG);
    let opened = config::open(Some(&file), dir, &catalogue());
    let (config, _) = opened.valid.context("the configuration is not valid")?;
    let kinds = [(0, Depth::Shallow), (0, Depth::Full), (1, Depth::Full), (2, Depth::Full)];
    for (kind, depth) in kinds {
        let of_kind = config.clusters.iter().skip(kind).step_by(3);
        let targets = of_kind.map(|cluster: &Arc<Cluster>| create_target(cluster.clone()));
        let targets: Vec<Arc<dyn Target>> = targets.cycle().take(320).collect();
        let now = || Time(0);
        let before = cpu_seconds_of("self")?.0;
        let at_once = if kind == 2 { targets.len() } else { 16 };
        for some in targets.chunks(at_once) {
            join_all(some.iter().map(|target| target.assess(depth, &now))).await;
        }
        println!("{:.9}", (cpu_seconds_of("self")?.0 - before) / 320.0);
    }
    Ok(())
}
