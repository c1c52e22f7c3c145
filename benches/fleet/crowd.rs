//! Measures the cost of probes and webhooks with many clusters, and of many simultaneous incidents.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quorate::{
    domain::{
        alert::{Incoming, labels::Labels},
        base::time::Time,
        cell::Cell,
    },
    engine::{Handle, clock::Clock},
    store::open_embedded,
};

use super::house::{
    FleetHarness, cluster_name, cpu_seconds, incident_alert, print_measurement, resident_mb,
    simulated_fleet,
};

/// The number of webhooks that are timed.
const TIMED_WEBHOOKS: usize = 2_000;

/// The length of the idle measurement, during which no alert is sent.
const IDLE_PERIOD: Duration = Duration::from_secs(30);

pub(crate) async fn bench_fleet_size(dir: &Path, clusters: usize) -> Result<()> {
    let began = Instant::now();
    let house = FleetHarness::start(
        open_embedded(dir, "bench")?,
        simulated_fleet(clusters),
        Clock::start(),
    )
    .await?;
    print_measurement("ready_ms", began.elapsed().as_secs_f64() * 1e3);
    await_first_probes(&house, clusters).await;
    let (before, looks, clock) = (cpu_seconds()?, house.probe_rounds()?, Instant::now());
    tokio::time::sleep(IDLE_PERIOD).await;
    let (spent, took) = (cpu_seconds()? - before, clock.elapsed().as_secs_f64());
    print_measurement("resident_mb", resident_mb()?);
    print_measurement("idle_cores", spent / took);
    print_measurement("look_us", spent * 1e6 / (house.probe_rounds()? - looks));
    let waits =
        time_alert_deliveries(&house, clusters, "idle", |sent| sent < TIMED_WEBHOOKS).await?;
    print_measurement("webhook_us", percentile(&waits, 50));
    print_measurement("webhook_p99_us", percentile(&waits, 99));
    house.stop().await
}

/// Waits until every cluster has been probed.
async fn await_first_probes(house: &FleetHarness, clusters: usize) {
    while last_probe_times(house).iter().filter(|at| at.is_some()).count() < clusters {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The time of each cluster's latest probe.
fn last_probe_times(house: &FleetHarness) -> Vec<Option<Time>> {
    let cells = house.handle.state().cells();
    cells.iter().map(|cell| cell.last_observation().map(|look| look.evidence.at)).collect()
}

/// Sends new alerts to the healthy clusters in turn, for as long as `goes_on` returns true for the number sent so far.
/// The alerts open no incident. Returns the sorted latencies in microseconds.
async fn time_alert_deliveries(
    house: &FleetHarness,
    clusters: usize,
    round: &str,
    goes_on: impl Fn(usize) -> bool,
) -> Result<Vec<f64>> {
    let mut waits = Vec::with_capacity(TIMED_WEBHOOKS);
    for number in (0..).take_while(|number| goes_on(*number)) {
        let (cluster, n) =
            (cluster_name(number * 3 % clusters / 3 * 3), format!("{round}-{number}"));
        let labels = Labels::new([("alertname", "Other"), ("cluster", &cluster), ("n", &n)]);
        let one = Incoming { labels, ..incident_alert(&house.handle, &cluster, "") };
        let began = Instant::now();
        let receipt = house.handle.submit_alerts(vec![one]).await?;
        waits.push(began.elapsed().as_secs_f64() * 1e6);
        ensure!(receipt.accepted == 1 && receipt.unmatched == 0, "{receipt:?}");
    }
    waits.sort_by(f64::total_cmp);
    Ok(waits)
}

fn percentile(sorted: &[f64], of: usize) -> f64 {
    sorted.get(sorted.len() * of / 100).copied().unwrap_or_default()
}

pub(crate) async fn bench_incident_storm(
    dir: &Path,
    clusters: usize,
    incidents: usize,
) -> Result<()> {
    let house = FleetHarness::start(
        open_embedded(dir, "bench")?,
        simulated_fleet(clusters),
        Clock::start(),
    )
    .await?;
    await_first_probes(&house, clusters).await;
    let idle =
        time_alert_deliveries(&house, clusters, "idle", |sent| sent < TIMED_WEBHOOKS).await?;
    print_measurement("idle_p99_us", percentile(&idle, 99));
    // Choose clusters that have lost quorum or are unresponsive.
    let sick: Vec<usize> = (0..clusters).filter(|number| number % 3 != 0).take(incidents).collect();
    ensure!(sick.len() == incidents, "{clusters} clusters are too few");
    let opened = house.handle.state().now();
    // In its own task, or its work would count as the latency of the timed webhooks.
    let storm = tokio::spawn(open_incidents(house.handle.clone(), sick.clone()));
    // Send at least as many webhooks as when idle, so that the percentiles are comparable.
    let others = time_alert_deliveries(&house, clusters, "storm", |sent| {
        sent < TIMED_WEBHOOKS || !storm.is_finished()
    })
    .await?;
    print_measurement("last_decision_s", storm.await??.as_secs_f64());
    print_measurement("storm_p99_us", percentile(&others, 99));
    print_measurement("storm_longest_us", others.last().copied().unwrap_or_default());
    let missed = count_probe_gaps(&house, &sick, opened).await?;
    #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
    print_measurement("gaps_missed", missed as f64);
    house.stop().await
}

/// Sends one alert for each cluster in `numbers`, all at once. Returns the time until the last incident has a decision.
async fn open_incidents(handle: Handle, numbers: Vec<usize>) -> Result<Duration> {
    let names: Vec<String> = numbers.into_iter().map(cluster_name).collect();
    let began = Instant::now();
    let send = |name: &String| handle.submit_alerts(vec![incident_alert(&handle, name, "")]);
    try_join_all(names.iter().map(send)).await?;
    let is_decided =
        |cell: Arc<Cell>| cell.state.open_incidents().any(|incident| incident.decision.is_some());
    for name in &names {
        while !handle.state().cell(name).is_some_and(is_decided) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(began.elapsed())
}

/// Watches the clusters in `numbers` for a minute. Counts those that go unprobed for longer than `grace.max_gap` of the
/// `etcd-quorum-lost` response, which would restart the grace period.
async fn count_probe_gaps(house: &FleetHarness, numbers: &[usize], opened: Time) -> Result<usize> {
    let mut last: BTreeMap<String, (Time, bool)> = BTreeMap::new();
    let response =
        house.handle.state().response("etcd-quorum-lost").context("a shipped response")?;
    let until = Instant::now() + Duration::from_mins(1);
    while Instant::now() < until {
        let now = house.handle.state().now();
        for cell in numbers.iter().filter_map(|n| house.handle.state().cell(&cluster_name(*n))) {
            // Time before the incident opened does not count as a gap.
            let at = cell.last_observation().context("it was looked at")?.evidence.at.max(opened);
            let (_, missed) = last.get(cell.name().as_str()).copied().unwrap_or_default();
            let missed = missed || now.since(at) > response.grace.max_gap;
            last.insert(cell.name().to_string(), (at, missed));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(last.values().filter(|(_, missed)| *missed).count())
}
