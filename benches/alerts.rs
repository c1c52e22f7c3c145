//! Measures the alert intake alone, with the embedded store on a real disk and no HTTP server.
//!
//! ```text
//! alerts owners                      nanoseconds to find an alert's cluster among 10 to 10,000
//! alerts held FOLDER ALERTS          ingests distinct alerts with seven labels: alerts per second, MB resident
//! alerts rate FOLDER SENDERS ALERTS SECONDS    durable alerts per second, with ALERTS changed alerts per delivery
//! alerts refused FOLDER ALERTS       milliseconds to refuse a delivery on a full disk that holds ALERTS alerts
//! ```
#![expect(clippy::print_stdout, reason = "it prints what it measured")]

use std::{
    fs,
    hint::black_box,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use quorate::{
    domain::{
        alert::{
            Incoming,
            labels::{Labels, Matchers},
        },
        base::time::Time,
        incident::owners::ClusterMatcherIndex,
    },
    engine::{
        alerts::{AlertUpdateBatch, IntakeDependencies, IntakeHandle, limits::Limits},
        clock::Clock,
        persistence::journal::Journal,
    },
    store::{Store, open_embedded, open_embedded_bounded},
    telemetry::metrics::Metrics,
};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The number of clusters in the inventory, except in the `owners` benchmark.
const CLUSTERS: usize = 100;

/// Alerts per delivery while filling the store: the size of a large alert group.
const ALERTS_PER_FILL_BATCH: usize = 500;

/// The number of distinct deliveries that each sender cycles through.
const DELIVERIES_PER_SENDER: usize = 8;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    match args.as_slice() {
        ["owners"] => {
            for clusters in [10, 100, 1000, 10_000] {
                println!("{clusters} clusters: {:.0} ns", bench_owner_lookup(clusters)?);
            }
            Ok(())
        }
        ["held", dir, alerts] => {
            runtime.block_on(bench_alert_memory(dir.as_ref(), alerts.parse()?))
        }
        ["rate", dir, senders, alerts, seconds] => {
            let lasts = Duration::from_secs(seconds.parse()?);
            runtime.block_on(bench_intake_rate(
                dir.as_ref(),
                senders.parse()?,
                alerts.parse()?,
                lasts,
            ))
        }
        ["refused", dir, alerts] => {
            runtime.block_on(bench_full_disk_refusal(dir.as_ref(), alerts.parse()?))
        }
        _ => {
            println!("alerts measures the intake: see the head of benches/alerts.rs");
            Ok(())
        }
    }
}

fn alert_owners(clusters: usize) -> Result<ClusterMatcherIndex> {
    let named = (0..clusters).map(|number| {
        let matches = Matchers::parse(&format!("{{cluster=\"cluster-{number:05}\"}}"))?;
        Ok((format!("cluster-{number:05}").into(), matches))
    });
    Ok(ClusterMatcherIndex::new(named.collect::<Result<Vec<_>>>()?))
}

/// Seven labels, like those of a typical etcd alert.
fn typical_alert_labels(number: usize, clusters: usize) -> Labels {
    Labels::new([
        ("alertname", "etcdInsufficientMembers"),
        ("cluster", &format!("cluster-{:05}", number % clusters)),
        ("instance", &format!("host-{number:07}.example:2379")),
        ("job", "kube-etcd"),
        ("namespace", "kube-system"),
        ("prometheus", "monitoring/k8s"),
        ("severity", "critical"),
    ])
}

fn bench_owner_lookup(clusters: usize) -> Result<f64> {
    const ROUNDS: usize = 50;
    let owners = alert_owners(clusters)?;
    let alerts: Vec<Labels> =
        (0..10_000).map(|number| typical_alert_labels(number, clusters)).collect();
    let mut best = f64::INFINITY;
    for _ in 0..ROUNDS {
        let began = Instant::now();
        for alert in &alerts {
            ensure!(black_box(owners.owner_position(alert)).is_some());
        }
        best = best.min(began.elapsed().as_secs_f64() * 1e9 / 10_000.0);
    }
    Ok(best)
}

/// A running alert intake whose output is only counted, instead of going to cells (per-cluster state machines).
struct IntakeBench {
    intake: IntakeHandle,
    store: Arc<dyn Store>,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

impl IntakeBench {
    async fn start(store: Arc<dyn Store>) -> Result<Self> {
        let (sender, handed) = mpsc::channel(1000);
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let parts = IntakeDependencies {
            journal: Journal::new(Arc::clone(&store)),
            owners: Arc::new(alert_owners(CLUSTERS)?),
            clock: Clock::start(),
            limits: Limits::default(),
            handed: sender,
            metrics: Arc::new(Metrics::new("bench", "bench")),
            cancel: cancel.clone(),
        };
        let intake = IntakeHandle::start(parts, store.alert_rows(), &tasks).await?;
        tasks.spawn(count_delivered_alerts(handed));
        Ok(Self { intake, store, cancel, tasks })
    }

    async fn stop(self) -> Result<()> {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        Ok(self.store.close().await?)
    }
}

async fn count_delivered_alerts(mut handed: mpsc::Receiver<AlertUpdateBatch>) -> usize {
    let mut alerts = 0;
    while let Some(handed) = handed.recv().await {
        alerts += handed.alerts.len();
    }
    alerts
}

fn incoming_alert(labels: Labels, firing: bool, at: i64) -> Incoming {
    let (starts_at, ends_at) = (Time(at), (!firing).then_some(Time(at + 500)));
    Incoming { labels, firing, starts_at, ends_at, silenced: None, annotations: None }
}

/// Milliseconds since the epoch, far enough in the past that no alert is dated in the future.
const PAST_EPOCH_MILLIS: i64 = 1_700_000_000_000;

async fn fill_with_alerts(intake: &IntakeHandle, alerts: usize) -> Result<()> {
    for from in (0..alerts).step_by(ALERTS_PER_FILL_BATCH) {
        let each = from..alerts.min(from + ALERTS_PER_FILL_BATCH);
        let delivery = each.map(|number| {
            incoming_alert(typical_alert_labels(number, CLUSTERS), true, PAST_EPOCH_MILLIS)
        });
        let receipt = intake.submit_alerts(delivery.collect()).await?;
        ensure!(receipt.refused == 0 && receipt.unmatched == 0, "{receipt:?}");
    }
    Ok(())
}

async fn bench_alert_memory(dir: &Path, alerts: usize) -> Result<()> {
    let bench = IntakeBench::start(open_embedded(dir, "bench")?).await?;
    let began = Instant::now();
    fill_with_alerts(&bench.intake, alerts).await?;
    let rate = u128::try_from(alerts)? * 1000 / began.elapsed().as_millis().max(1);
    let counts = bench.intake.table().counts();
    ensure!(counts.firing == alerts, "{counts:?}");
    println!(
        "{rate} alerts/s, {} MB resident, {} MB counted",
        proc_status_mb("VmRSS")?,
        counts.bytes >> 20
    );
    bench.stop().await
}

async fn bench_intake_rate(
    dir: &Path,
    senders: usize,
    alerts: usize,
    lasts: Duration,
) -> Result<()> {
    let bench = IntakeBench::start(open_embedded(dir, "bench")?).await?;
    let began = Instant::now();
    let mut tasks = Vec::new();
    for sender in 0..senders {
        let intake = bench.intake.clone();
        tasks.push(tokio::spawn(async move {
            let (mut sent, mut at) = (0, PAST_EPOCH_MILLIS);
            while began.elapsed() < lasts {
                for firing in [true, false] {
                    at += 1000;
                    for delivery in 0..DELIVERIES_PER_SENDER {
                        let first = (sender * DELIVERIES_PER_SENDER + delivery) * alerts;
                        let each = first..first + alerts;
                        let news = each
                            .map(|n| incoming_alert(typical_alert_labels(n, CLUSTERS), firing, at));
                        sent += intake.submit_alerts(news.collect()).await?.accepted;
                    }
                }
            }
            anyhow::Ok(sent)
        }));
    }
    let mut sent = 0;
    for task in tasks {
        sent += task.await??;
    }
    println!("{} alerts/s", u128::try_from(sent)? * 1000 / began.elapsed().as_millis().max(1));
    bench.stop().await
}

async fn bench_full_disk_refusal(dir: &Path, alerts: usize) -> Result<()> {
    const ROUNDS: u32 = 50;
    let bench = IntakeBench::start(open_embedded(dir, "bench")?).await?;
    fill_with_alerts(&bench.intake, alerts).await?;
    bench.stop().await?;
    let pages = u32::try_from(fs::metadata(dir.join("journal.db"))?.len() / 8192)?;
    let bench = IntakeBench::start(open_embedded_bounded(dir, "bench", pages)?).await?;
    let large = |round: u32| {
        let value = "x".repeat(1 << 20);
        let labels =
            Labels::new([("cluster", "cluster-00000"), ("n", &format!("{round}")), ("v", &value)]);
        vec![incoming_alert(labels, true, PAST_EPOCH_MILLIS)]
    };
    let mut took = Vec::new();
    for round in 0..ROUNDS {
        let delivery = large(round);
        let began = Instant::now();
        if bench.intake.submit_alerts(delivery).await.is_ok() {
            bail!("the disk is not full");
        }
        took.push(began.elapsed());
        // After a failed write, the store tries to recover only once a delay has passed. Wait out that delay in every
        // other round, so that the timings include refusals both with and without a recovery attempt.
        tokio::time::sleep(Duration::from_millis(u64::from(round % 2) * 1100)).await;
    }
    let most = took.iter().max().context("no rounds")?;
    println!("{:.1} ms at most", most.as_secs_f64() * 1e3);
    bench.stop().await
}

/// Reads the field `what` from `/proc/self/status`, in MB.
fn proc_status_mb(what: &str) -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(':'));
    let kib: u64 = line.context("no such figure")?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024)
}
