//! Measures the fleet page, and how much open pages slow the webhook, on the real server.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use reqwest::Client;
use tokio::{task::JoinSet, time::sleep};

use super::{
    house::print_measurement,
    served::{BenchServerProcess, cluster_name, start_members, write_config},
};

const OPEN_PAGES: u32 = 20;
const PAGE_LOADS: usize = 50;

/// The number of rounds. They alternate between closed and open pages, so that drift in the machine's speed affects
/// both alike.
const ROUNDS: usize = 6;
const ROUND_DURATION: Duration = Duration::from_secs(3);

/// The shortest time between two refreshes of a page.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn bench_ui_pages(dir: &Path, program: &str, clusters: usize) -> Result<()> {
    fs::create_dir_all(dir)?;
    let dir = dir.canonicalize()?;
    write_config(&dir, clusters, &start_members(&dir).await?)?;
    let server = BenchServerProcess::start(program, &dir).await?;
    server.await_verdicts(clusters).await?;
    let mut loads = Vec::new();
    for _ in 0..PAGE_LOADS {
        let started = Instant::now();
        // With a query, the server cannot reuse an earlier rendering.
        let page = server.get("/ui?after=0").await?;
        loads.push(started.elapsed());
        ensure!(page.contains(&format!(" of {clusters}, worst first")), "unexpected page: {page}");
    }
    print_measurement("page_ms", percentile(&mut loads, 50) * 1e3);
    print_measurement("page_p95_ms", percentile(&mut loads, 95) * 1e3);
    let (mut closed, mut open, mut sent) = (Vec::new(), Vec::new(), 0);
    for _ in 0..ROUNDS {
        for (count, times) in [(0, &mut closed), (OPEN_PAGES, &mut open)] {
            let mut pages: JoinSet<_> = (0..count)
                .map(|index| {
                    simulate_open_page(server.base.clone(), MIN_REFRESH_INTERVAL * index / count)
                })
                .collect();
            sleep(2 * MIN_REFRESH_INTERVAL).await;
            let started = Instant::now();
            while started.elapsed() < ROUND_DURATION {
                times.push(
                    server.time_webhook(&cluster_name(sent % clusters), "Other", sent).await?,
                );
                sent += 1;
            }
            if let Some(result) = pages.try_join_next() {
                bail!("an open page stopped: {result:?}");
            }
        }
    }
    for (label, mut times) in [("closed", closed), ("open", open)] {
        print_measurement(&format!("{label}_us"), percentile(&mut times, 50) * 1e6);
        print_measurement(&format!("{label}_p99_us"), percentile(&mut times, 99) * 1e6);
    }
    Ok(())
}

/// Makes the requests of a visible fleet page: it holds the event stream, and refreshes at each event.
async fn simulate_open_page(base: String, delay: Duration) -> Result<()> {
    let client = Client::new();
    sleep(delay).await;
    refresh_on_events(&client, &base, "/ui", "").await
}

/// Fetches `path` at each change of `cluster`, or of any cluster if that is empty, until the server ends the stream.
pub(super) async fn refresh_on_events(
    client: &Client,
    base: &str,
    path: &str,
    cluster: &str,
) -> Result<()> {
    let request = client.get(format!("{base}/ui/events?cluster={cluster}"));
    let mut events = request.send().await?.error_for_status()?;
    while events.chunk().await?.is_some() {
        client.get(format!("{base}{path}")).send().await?.error_for_status()?.bytes().await?;
    }
    Ok(())
}

/// The given percentile of `times`, in seconds.
pub(super) fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort_unstable();
    times[times.len() * percent / 100].as_secs_f64()
}
