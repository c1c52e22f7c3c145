//! Measures how soon the real server queues its pages when all its clusters fail together, and its latency meanwhile.

use std::{
    collections::BTreeMap,
    fs,
    mem::ManuallyDrop,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use axum::{Router, http::StatusCode, routing::post};
use jiff::Timestamp;
use serde_json::Value;
use tokio::{net::TcpListener, time::sleep};

use super::{
    house::print_measurement,
    member::{member_url, start_mock_members},
    pages::percentile,
    served::{BenchServerProcess, CONFIG, cluster_name},
};

/// How long an outage lasts before its page falls due.
const OUTAGE_DELAY: Duration = Duration::from_secs(90);
const PATIENCE: Duration = Duration::from_mins(10);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// How often the queue is read.
const QUEUE_INTERVAL: Duration = Duration::from_millis(500);

/// The clusters that have a critical page in the queue. The server saves it after each check. Arrivals would show only
/// `PagerDuty`'s limit of two events a second.
fn queued_clusters(dir: &Path) -> Result<Vec<String>> {
    let file = dir.join("journal/notices.json");
    if !file.exists() {
        return Ok(Vec::new());
    }
    let saved: Value = serde_json::from_slice(&fs::read(file)?)?;
    let open = saved["open"].as_array().context("open notifications")?.iter();
    let critical = open.filter(|it| it["key"].as_str().is_some_and(|it| it.ends_with("/critical")));
    Ok(critical.filter_map(|page| Some(page["cluster"].as_str()?.to_owned())).collect())
}

async fn start_pager() -> Result<String> {
    let take = || async { StatusCode::ACCEPTED };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, Router::new().fallback(post(take))).into_future());
    Ok(url)
}

/// Writes clusters as `init --endpoints-only` does.
fn write_config(dir: &Path, clusters: usize, port: u16, pager: &str) -> Result<()> {
    let head = format!(
        "listen: 127.0.0.1:0\nstore: {{embedded: {{path: journal}}}}\n\
         notify: {{group_by: outage, pagerduty: {{routing_key_file: key, url: '{pager}'}}}}\nclusters: [clusters.d]\n"
    );
    let (at, url) = (dir.display(), member_url(0, 1, port));
    fs::create_dir_all(dir.join("clusters.d"))?;
    for name in (0..clusters).map(cluster_name) {
        let text = format!(
            "clusters:\n  - {{name: {name}, mode: propose, triggers: [alerts, probes], match: '{{cluster=\"{name}\"}}', \
             etcd: {{endpoints: ['{url}'], \
             tls: {{ca_file: {at}/ca.crt, cert_file: {at}/client.crt, key_file: {at}/client.key}}}}}}\n"
        );
        fs::write(dir.join(format!("clusters.d/{name}.yaml")), text)?;
    }
    fs::write(dir.join("key"), "benchmark")?;
    Ok(fs::write(dir.join(CONFIG), head)?)
}

pub(crate) async fn bench_paging(dir: &Path, program: &str, clusters: usize) -> Result<()> {
    fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;
    // Ending this runtime closes every member's sockets at once.
    // Dropping it here would panic, and hide the error that led to that.
    let members =
        ManuallyDrop::new(tokio::runtime::Builder::new_multi_thread().enable_all().build()?);
    let at = dir.clone();
    let ports = members.spawn(async move { start_mock_members(&at).await }).await??;
    write_config(&dir, clusters, ports.answers, &start_pager().await?)?;
    let server = BenchServerProcess::start(program, &dir).await?;
    server.await_verdicts(clusters).await?;
    sleep(OUTAGE_DELAY / 3).await;
    ensure!(queued_clusters(&dir)?.is_empty(), "healthy clusters have paged");

    ManuallyDrop::into_inner(members).shutdown_background();
    let (began, mut whys, mut webhooks) = (Instant::now(), Vec::new(), Vec::new());
    let (mut queued, mut read_at) = (BTreeMap::new(), began);
    while queued.len() < clusters {
        ensure!(began.elapsed() < PATIENCE, "only {} clusters have a page", queued.len());
        if read_at.elapsed() >= QUEUE_INTERVAL {
            read_at = Instant::now();
            for name in queued_clusters(&dir)? {
                queued.entry(name).or_insert_with(Timestamp::now);
            }
        }
        let (name, asked) = (cluster_name(whys.len() % clusters), Instant::now());
        server.get(&format!("/api/v1/clusters/{name}")).await?;
        whys.push(asked.elapsed());
        webhooks.push(server.time_webhook(&name, "Other", whys.len()).await?);
        sleep(REQUEST_INTERVAL).await;
    }
    print_measurement("last_page_s", began.elapsed().as_secs_f64());
    let mut delays = Vec::new();
    for (name, at) in queued {
        let cluster: Value =
            serde_json::from_str(&server.get(&format!("/api/v1/clusters/{name}")).await?)?;
        let since: Timestamp =
            cluster["problems"][0]["since"].as_str().context("a problem")?.parse()?;
        delays.push(at.duration_since(since).unsigned_abs().saturating_sub(OUTAGE_DELAY));
    }
    print_measurement("page_delay_s", delays.iter().max().context("a page")?.as_secs_f64());
    print_measurement("why_p99_ms", percentile(&mut whys, 99) * 1e3);
    print_measurement("webhook_p99_ms", percentile(&mut webhooks, 99) * 1e3);
    Ok(())
}
