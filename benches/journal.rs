//! Measures startup reads and commits in the embedded store alone, without a server or rules.
//!
//! `read` fills a store with alerts, closed incidents and runs of many clusters. It reads them as startup does, takes
//! snapshots and reads again. Applying the records is the engine's job and is not measured. Bodies have realistic
//! sizes.
//!
//! Run it as `cargo bench --bench journal -- read DIR …`, with DIR on the disk that you want to measure.
//!
//! ```text
//! journal read DIR CLUSTERS ALERTS INCIDENTS RUNS    milliseconds to read all, before and after snapshots
//! journal commit DIR COMMITS                         microseconds per commit, sequential and concurrent
//! ```
#![expect(clippy::print_stdout, reason = "it prints what it measured")]

use std::{path::Path, sync::Arc, time::Instant};

use anyhow::{Context, Result, ensure};
use futures::{TryStreamExt, future::try_join_all, stream, stream::StreamExt};
use quorate::{
    domain::{
        base::{
            id::{IncidentId, RunId},
            time::Time,
        },
        incident::{IncidentEvent, IncidentRecord},
        journal::record::Record,
        run::event::{RunEvent, RunRecord},
    },
    store::{
        AlertRow, Append, Batch, Fence, NewEntry, Store, StoreError, StreamName, open_embedded,
    },
};
use serde_json::json;

/// Typical record counts for a closed incident with several decisions, and for one run of the shipped playbook.
const RECORDS_PER_INCIDENT: usize = 6;
const RECORDS_PER_RUN: usize = 60;

/// Entries per commit while filling the store.
const ENTRIES_PER_COMMIT: usize = 2_000;

/// The bytes that one incident or run adds to a snapshot.
const SNAPSHOT_BYTES_PER_ITEM: usize = 300;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    match args.as_slice() {
        ["read", dir, clusters, alerts, incidents, runs] => {
            let history = HistoryBench {
                clusters: clusters.parse().context("CLUSTERS")?,
                alerts: alerts.parse().context("ALERTS")?,
                incidents: incidents.parse().context("INCIDENTS")?,
                runs: runs.parse().context("RUNS")?,
            };
            runtime.block_on(history.measure(Path::new(dir)))
        }
        ["commit", dir, commits] => {
            runtime.block_on(bench_commits(Path::new(dir), commits.parse().context("COMMITS")?))
        }
        _ => {
            println!("journal measures a folder that it fills: journal read|commit DIR …");
            Ok(())
        }
    }
}

struct HistoryBench {
    clusters: usize,
    alerts: usize,
    incidents: usize,
    runs: usize,
}

fn cluster_stream(cluster: usize) -> StreamName {
    StreamName::Cluster(format!("cluster-{cluster:05}").as_str().into())
}

impl HistoryBench {
    async fn measure(&self, dir: &Path) -> Result<()> {
        let store = open_embedded(dir, "bench")?;
        self.fill_store(&*store).await?;
        store.close().await?;
        drop(store);

        let store = timed("open", || open_embedded(dir, "bench").map_err(Into::into))?;
        self.time_startup_reads(&*store).await?;
        let began = Instant::now();
        let all = stream::iter(0..self.clusters);
        let claims = all.map(|cluster| store.claim(&cluster_stream(cluster))).buffered(2_000);
        let claims: Vec<Fence> = claims.try_collect().await?;
        print_elapsed(&format!("claim {} streams", claims.len()), began);
        self.time_compaction(&store).await?;
        self.time_startup_reads(&*store).await?;
        store.close().await?;
        Ok(())
    }

    async fn fill_store(&self, store: &dyn Store) -> Result<()> {
        let body = vec![b'x'; 420];
        for first in (0..self.alerts).step_by(ENTRIES_PER_COMMIT) {
            let ids = first..self.alerts.min(first + ENTRIES_PER_COMMIT);
            let alerts = ids.map(|id| alert_row(id, body.clone())).collect::<Result<_>>()?;
            store.commit(Batch { alerts, ..Batch::default() }).await?;
        }
        let incident = decided_entry()?;
        let run = step_done_entry()?;
        let (incidents, runs) =
            (self.incidents * RECORDS_PER_INCIDENT, self.runs * RECORDS_PER_RUN);
        for cluster in 0..self.clusters {
            let share = |all: usize| all / self.clusters;
            let of = |entry: &NewEntry, count| vec![entry.clone(); count];
            let mut entries = of(&incident, share(incidents));
            entries.extend(of(&run, share(runs)));
            let mut n = 0;
            for chunk in entries.chunks(ENTRIES_PER_COMMIT) {
                let (stream, expected_n) = (cluster_stream(cluster), n);
                let (fence, entries) = (Fence(0), chunk.to_vec());
                let appends = vec![Append { stream, expected_n, fence, entries }];
                store.commit(Batch { appends, ..Batch::default() }).await?;
                n += chunk.len() as u64;
            }
        }
        Ok(())
    }

    /// Reads the store as startup does, and times each stage.
    async fn time_startup_reads(&self, store: &dyn Store) -> Result<()> {
        let began = Instant::now();
        let heads = store.streams().await?;
        let snapshots: usize =
            heads.iter().filter_map(|head| Some(head.snapshot.as_ref()?.len())).sum();
        print_elapsed(
            &format!("read {} heads, {snapshots} bytes of snapshots", heads.len()),
            began,
        );
        let began = Instant::now();
        let (mut entries, mut bytes) = (0, 0);
        let mut all = store.read_tails();
        while let Some(chunk) = all.try_next().await? {
            entries += chunk.len();
            bytes += chunk.iter().map(|entry| entry.body.len()).sum::<usize>();
        }
        print_elapsed(&format!("read {entries} entries, {bytes} bytes"), began);
        let began = Instant::now();
        let mut rows = 0;
        let mut all = store.alert_rows();
        while let Some(chunk) = all.try_next().await? {
            rows += chunk.len();
        }
        print_elapsed(&format!("read {rows} alert rows"), began);
        ensure!(rows == self.alerts, "rows are missing");
        Ok(())
    }

    async fn time_compaction(&self, store: &Arc<dyn Store>) -> Result<()> {
        let of_one = (self.incidents + self.runs) / self.clusters * SNAPSHOT_BYTES_PER_ITEM;
        let heads = store.streams().await?;
        let (began, count) = (Instant::now(), heads.len());
        let mut longest = Instant::now().elapsed();
        for head in heads {
            let one = Instant::now();
            store.compact(&head.stream, head.n, head.fence, vec![b'x'; of_one]).await?;
            longest = longest.max(one.elapsed());
        }
        print_elapsed(
            &format!("compact {count} streams, the longest {} ms", longest.as_millis()),
            began,
        );
        Ok(())
    }
}

fn alert_row(id: usize, body: Vec<u8>) -> Result<AlertRow> {
    Ok(AlertRow { id: i64::try_from(id)?, body: Some(body) })
}

fn decided_entry() -> Result<NewEntry, StoreError> {
    let event = IncidentEvent::Decided {
        playbook: None,
        action: "wait".into(),
        reason: Some("grace".into()),
        text: "lost has been seen for 20 s of 30 s, 3 of 3 samples; decided again then".into(),
        until: Some(Time(1_795_000_030_000)),
        verdict: None,
        basis: None,
    };
    let incident = IncidentId::parse("inc_0193b8c5-0000-7000-8000-000000000001").expect("an id");
    NewEntry::from_record(
        &Record::Incident(IncidentRecord { incident, event }),
        Time(1_795_000_000_000),
    )
}

fn step_done_entry() -> Result<NewEntry, StoreError> {
    let event = RunEvent::StepDone {
        step: "rejoin[m2].add".parse().expect("it is a path"),
        output: json!({"id": "8e9e05c52164694d", "members": ["m1", "m2"], "text": "x".repeat(250)}),
        changed: true,
        released: None,
        built: None,
    };
    let run = RunId::parse("run_0193b8c5-0000-7000-8000-000000000001").expect("an id");
    NewEntry::from_record(&Record::Run(RunRecord { run, event }), Time(1_795_000_000_000))
}

async fn bench_commits(dir: &Path, commits: usize) -> Result<()> {
    let store = open_embedded(dir, "bench")?;
    for together in [1, 16, 64] {
        let began = Instant::now();
        for first in (0..commits).step_by(together) {
            let mut pending = Vec::new();
            for id in first..first + together {
                let alerts = vec![alert_row(id, vec![b'x'; 420])?];
                pending.push(store.commit(Batch { alerts, ..Batch::default() }));
            }
            try_join_all(pending).await?;
        }
        let each = began.elapsed().as_micros() / commits.max(1) as u128;
        println!("{together:>3} together: {each} µs for each commit");
    }
    store.close().await?;
    Ok(())
}

fn timed<T>(what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    let done = work()?;
    print_elapsed(what, began);
    Ok(done)
}

fn print_elapsed(what: &str, began: Instant) {
    println!("{:>8.1} ms  {what}", began.elapsed().as_secs_f64() * 1e3);
}
