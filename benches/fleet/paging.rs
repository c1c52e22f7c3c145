//! Measures how soon the real server pages when all its clusters fail together, and its latency meanwhile.

use std::{
    collections::BTreeMap,
    fs,
    mem::ManuallyDrop,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use axum::{Json, Router, http::StatusCode, routing::post};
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

/// When each cluster's first critical page arrived.
type Arrivals = Arc<Mutex<BTreeMap<String, Timestamp>>>;

async fn start_pager(arrivals: Arrivals) -> Result<String> {
    let take = move |Json(event): Json<Value>| async move {
        if let (Some(cluster), true) =
            (event["payload"]["source"].as_str(), event["payload"]["severity"] == "critical")
        {
            let mut arrivals = arrivals.lock().unwrap_or_else(PoisonError::into_inner);
            arrivals.entry(cluster.to_owned()).or_insert_with(Timestamp::now);
        }
        StatusCode::ACCEPTED
    };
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
    let (dir, arrivals) = (dir.canonicalize()?, Arrivals::default());
    // Ending this runtime closes every member's sockets at once.
    // Dropping it here would panic, and hide the error that led to that.
    let members =
        ManuallyDrop::new(tokio::runtime::Builder::new_multi_thread().enable_all().build()?);
    let at = dir.clone();
    let ports = members.spawn(async move { start_mock_members(&at).await }).await??;
    write_config(&dir, clusters, ports.answers, &start_pager(arrivals.clone()).await?)?;
    let server = BenchServerProcess::start(program, &dir).await?;
    server.await_verdicts(clusters).await?;
    sleep(OUTAGE_DELAY / 3).await;
    let paged = || arrivals.lock().unwrap_or_else(PoisonError::into_inner).clone();
    ensure!(paged().is_empty(), "healthy clusters have paged");

    ManuallyDrop::into_inner(members).shutdown_background();
    let (began, mut whys, mut webhooks) = (Instant::now(), Vec::new(), Vec::new());
    while paged().len() < clusters {
        ensure!(began.elapsed() < PATIENCE, "only {} clusters have paged", paged().len());
        let (name, asked) = (cluster_name(whys.len() % clusters), Instant::now());
        server.get(&format!("/api/v1/clusters/{name}")).await?;
        whys.push(asked.elapsed());
        webhooks.push(server.time_webhook(&name, "Other", whys.len()).await?);
        sleep(REQUEST_INTERVAL).await;
    }
    print_measurement("last_page_s", began.elapsed().as_secs_f64());
    let mut delays = Vec::new();
    for (name, arrived) in paged() {
        let cluster: Value =
            serde_json::from_str(&server.get(&format!("/api/v1/clusters/{name}")).await?)?;
        let since: Timestamp =
            cluster["problems"][0]["since"].as_str().context("a problem")?.parse()?;
        delays.push(arrived.duration_since(since).unsigned_abs().saturating_sub(OUTAGE_DELAY));
    }
    print_measurement("page_delay_s", delays.iter().max().context("a page")?.as_secs_f64());
    print_measurement("why_p99_ms", percentile(&mut whys, 99) * 1e3);
    print_measurement("webhook_p99_ms", percentile(&mut webhooks, 99) * 1e3);
    Ok(())
}
