//! Measures the period report on the real server: its time, its memory, and how much it slows the webhook.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use reqwest::Client;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{
    house::{peak_resident_mb_of, print_measurement, resident_mb_of},
    pages::percentile,
    served::{BenchServerProcess, cluster_name, start_members, write_config},
};

/// The period reaches back beyond the oldest incident that `fleet history` writes.
const REPORT_PATH: &str = "/api/v1/report?since=60d";
const TIMED_REPORTS: usize = 20;

/// The number of rounds. They alternate between no reports and continuous reports, so that drift in the machine's speed
/// affects both alike.
const ROUNDS: usize = 6;
const ROUND_DURATION: Duration = Duration::from_secs(3);

/// Starts a server on the store in `dir/journal`, which `fleet history` has filled with `incidents` incidents.
pub(crate) async fn bench_period_report(
    dir: &Path,
    program: &str,
    clusters: usize,
    incidents: u64,
) -> Result<()> {
    let dir = dir.canonicalize()?;
    write_config(&dir, clusters, &start_members(&dir).await?)?;
    let server = BenchServerProcess::start(program, &dir).await?;
    server.await_verdicts(clusters).await?;
    let pid = server.child.id().to_string();
    // Reset the peak resident memory, which startup has raised.
    fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    let idle_mb = resident_mb_of(&pid)?;
    let mut slowest = Duration::ZERO;
    for _ in 0..TIMED_REPORTS {
        let started = Instant::now();
        let body = server.get(REPORT_PATH).await?;
        slowest = slowest.max(started.elapsed());
        let report: Value = serde_json::from_str(&body)?;
        let total = report["incidents"]["total"].as_u64().context("no total")?;
        ensure!(total >= incidents, "the report covers only {total} incidents");
    }
    print_measurement("report_ms", slowest.as_secs_f64() * 1e3);
    print_measurement("extra_mb", (peak_resident_mb_of(&pid)? - idle_mb).max(0.0));
    compare_webhook_latency(&server, clusters).await
}

async fn compare_webhook_latency(server: &BenchServerProcess, clusters: usize) -> Result<()> {
    let (mut idle, mut busy, mut sent) = (Vec::new(), Vec::new(), 0);
    for _ in 0..ROUNDS {
        for (count, times) in [(0, &mut idle), (1, &mut busy)] {
            let mut readers: JoinSet<_> =
                (0..count).map(|_| request_reports(server.base.clone())).collect();
            let started = Instant::now();
            while started.elapsed() < ROUND_DURATION {
                times.push(
                    server.time_webhook(&cluster_name(sent % clusters), "Other", sent).await?,
                );
                sent += 1;
            }
            if let Some(result) = readers.try_join_next() {
                bail!("the reports stopped: {result:?}");
            }
        }
    }
    for (label, mut times) in [("idle", idle), ("busy", busy)] {
        print_measurement(&format!("{label}_us"), percentile(&mut times, 50) * 1e6);
        print_measurement(&format!("{label}_p99_us"), percentile(&mut times, 99) * 1e6);
    }
    Ok(())
}

/// Requests one report after another, until a request fails.
async fn request_reports(base: String) -> Result<()> {
    let client = Client::new();
    loop {
        client
            .get(format!("{base}{REPORT_PATH}"))
            .send()
            .await?
            .error_for_status()?
            .bytes()
            .await?;
    }
}
