//! Measures startup on a long journal, built from many copies of one simulated repair.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use quorate::{
    domain::{
        base::{
            id::{IncidentId, LossId, RunId},
            time::Time,
        },
        inventory::{Cluster, LossBudget},
        journal::record::{Record, VERSION},
    },
    engine::clock::Clock,
    sim::{FakeTarget, SimulatedMemberState},
    store::{
        Append, Batch, Entry, Fence, NewEntry, Store, StreamName, inspect, memory, open_embedded,
    },
    targets::Target,
    telemetry::metrics::Metrics,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::house::{
    FleetHarness, cluster_name, incident_alert, print_measurement, resident_mb, simulated_fleet,
    start_engine,
};

/// Journal entries per commit.
const ENTRIES_PER_COMMIT: usize = 2_000;

/// The age of the oldest record: enough for the whole history to be in the past, but within retention.
const HISTORY_AGE: Duration = Duration::from_hours(24 * 30);

/// The journal entries of one repair.
pub(crate) struct RepairTemplate {
    entries: Vec<Entry>,
}

impl RepairTemplate {
    /// Records a simulated repair in virtual time.
    pub(crate) fn from_simulated_repair() -> Result<Self> {
        let mut paused = tokio::runtime::Builder::new_current_thread();
        let entries =
            paused.enable_all().start_paused(true).build()?.block_on(simulate_repair_entries())?;
        Ok(Self { entries })
    }

    /// Fills the store in `dir` with `incidents` copies of this repair's journal entries, each with its own ID. Only
    /// `runs` of the copies include the run's records, and the rest have only the incident's.
    pub(crate) async fn write_history(
        &self,
        dir: &Path,
        clusters: usize,
        incidents: usize,
        runs: usize,
    ) -> Result<()> {
        let (store, lines) = (open_embedded(dir, "bench")?, template_entries(&self.entries)?);
        let base = Clock::start().now().before(HISTORY_AGE);
        let mut count = 0;
        for cluster in 0..clusters {
            let (mut entries, mut n) = (Vec::new(), 0);
            let name = cluster_name(cluster);
            for number in 0..incidents / clusters {
                let id = (cluster * 1_000_000 + number) as u128;
                let copy = TemplateInstance {
                    name: name.clone(),
                    id: Uuid::from_u128((0x0190_0000_0000_7000 << 64) | id).to_string(),
                    base: Time(base.0 + i64::try_from(number)?),
                };
                let is_whole = number < runs / clusters;
                let told = lines.iter().filter(|line| is_whole || !line.is_of_run);
                entries.extend(told.map(|line| copy.render_entry(line)));
                if entries.len() >= ENTRIES_PER_COMMIT {
                    n += append(&*store, cluster, n, std::mem::take(&mut entries)).await?;
                }
            }
            n += append(&*store, cluster, n, entries).await?;
            count += n;
        }
        store.close().await?;
        #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
        print_measurement("records", count as f64);
        Ok(())
    }
}

async fn append(store: &dyn Store, cluster: usize, n: u64, entries: Vec<NewEntry>) -> Result<u64> {
    let (stream, count) = (StreamName::Cluster(cluster_name(cluster).into()), entries.len() as u64);
    let append = Append { stream, expected_n: n, fence: Fence(0), entries };
    store.commit(Batch { appends: vec![append], ..Batch::default() }).await?;
    Ok(count)
}

async fn simulate_repair_entries() -> Result<Vec<Entry>> {
    let target = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let cluster = Cluster { loss_budget: Some(LossBudget::Revisions(1000)), ..target.inventory() };
    let clusters = vec![(Arc::new(cluster), Arc::new(target.clone()) as Arc<dyn Target>)];
    let (store, clock) = (memory(), Clock::at(Time(1_800_000_000_000)));
    let metrics = Arc::new(Metrics::new("bench", "bench"));
    // `FleetHarness` would run the engine on other runtimes, whose clocks are not paused.
    let (engine, handle) = start_engine(store.clone(), clusters, metrics, clock).await?;
    tokio::spawn(engine.run(CancellationToken::new()));
    tokio::time::sleep(Duration::from_millis(30_500)).await;
    target.set_member_state("m2", SimulatedMemberState::Gone);
    target.set_member_state("m3", SimulatedMemberState::Gone);
    handle.submit_alerts(vec![incident_alert(&handle, "c1", "")]).await?;
    for _ in 0..10_000 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let cell = handle.state().cell("c1").context("c1")?;
        if cell.state.incidents.values().any(|incident| incident.closed.is_some()) {
            ensure!(cell.state.runs.values().any(|run| run.finished.is_some()), "no repair");
            return Ok(store.read(&StreamName::Cluster("c1".into()), 0).await?);
        }
    }
    anyhow::bail!("the modelled cluster was not repaired")
}

/// Placeholders for the cluster name and the ID, which each copy replaces.
const NAME_PLACEHOLDER: char = '\u{1}';
const ID_PLACEHOLDER: char = '\u{2}';

/// A template entry with placeholders for the cluster name and the ID.
struct TemplateEntry {
    kind: &'static str,
    body: String,
    /// Milliseconds since the first entry.
    after: i64,
    /// True if the entry belongs to the run, and so is left out of copies that have an incident but no run.
    is_of_run: bool,
}

/// Converts the template's entries into lines with placeholders.
fn template_entries(template: &[Entry]) -> Result<Vec<TemplateEntry>> {
    let first = template.first().context("an empty template")?.at;
    let ids = template_ids(template);
    let mut lines = Vec::new();
    for entry in template {
        let record = Record::decode(&entry.kind, entry.ver, &entry.body)?;
        let is_of_run = match &record {
            Record::Incident(_) => matches!(entry.kind.as_str(), "dispatched" | "rung_ended"),
            // Skip follow-up records, because each copy's follow-up would overwrite that of the previous copy.
            Record::FollowUpSet(_) | Record::FollowUpReported(_) => continue,
            _ => true,
        };
        let mut body = entry.body.replace("\"c1\"", &format!("\"{NAME_PLACEHOLDER}\""));
        for old in &ids {
            body = body.replace(old, &ID_PLACEHOLDER.to_string());
        }
        let after = entry.at.0 - first.0;
        lines.push(TemplateEntry { kind: record.kind(), body, after, is_of_run });
    }
    Ok(lines)
}

/// The cluster name, ID and start time of one copy of the template.
struct TemplateInstance {
    name: String,
    id: String,
    base: Time,
}

impl TemplateInstance {
    fn render_entry(&self, line: &TemplateEntry) -> NewEntry {
        let mut body = String::with_capacity(line.body.len() + 256);
        for part in line.body.split_inclusive([NAME_PLACEHOLDER, ID_PLACEHOLDER]) {
            let own = [(NAME_PLACEHOLDER, &self.name), (ID_PLACEHOLDER, &self.id)];
            match own.into_iter().find_map(|(mark, own)| Some((part.strip_suffix(mark)?, own))) {
                Some((before, own)) => body.extend([before, own.as_str()]),
                None => body.push_str(part),
            }
        }
        NewEntry::unchecked(line.kind, VERSION, Time(self.base.0 + line.after), &body)
    }
}

/// The incident, run and loss IDs in the template's bodies, without their prefixes.
fn template_ids(template: &[Entry]) -> Vec<String> {
    let mut ids = Vec::new();
    for word in template.iter().flat_map(|entry| entry.body.split('"')) {
        let incident = IncidentId::parse(word).map(|id| id.0);
        let run = RunId::parse(word).map(|id| id.0);
        let id = incident.or(run).or_else(|| LossId::parse(word).map(|id| id.0));
        if let Some(id) = id.map(|id| id.to_string())
            && !ids.contains(&id)
        {
            ids.push(id);
        }
    }
    ids
}

/// Counts the journal entries that no snapshot covers.
fn count_unsnapshotted_entries(dir: &Path) -> Result<u64> {
    let heads = inspect(dir)?.streams().into_iter();
    heads
        .map(|head| Ok(head.map_err(anyhow::Error::msg)?).map(|head| head.n - head.compacted))
        .sum()
}

pub(crate) async fn bench_restart(dir: &Path, clusters: usize) -> Result<()> {
    let tails = count_unsnapshotted_entries(dir)?;
    let fleet = simulated_fleet(clusters);
    let began = Instant::now();
    let house = FleetHarness::start(open_embedded(dir, "bench")?, fleet, Clock::start()).await?;
    print_measurement("restart_ms", began.elapsed().as_secs_f64() * 1e3);
    print_measurement("restart_mb", resident_mb()?);
    #[expect(clippy::cast_precision_loss, reason = "far below 2^52")]
    print_measurement("tail", tails as f64);
    let cells = house.handle.state().cells();
    let (incidents, runs) = cells.iter().fold((0, 0), |(incidents, runs), cell| {
        (incidents + cell.state.incidents.size(), runs + cell.state.runs.size())
    });
    print_measurement("incidents", f64::from(u32::try_from(incidents)?));
    print_measurement("runs", f64::from(u32::try_from(runs)?));
    Ok(()) // Skip the shutdown, as if the process were killed.
}

pub(crate) async fn run_until_snapshotted(dir: &Path, clusters: usize) -> Result<()> {
    let house = FleetHarness::start(
        open_embedded(dir, "bench")?,
        simulated_fleet(clusters),
        Clock::start(),
    )
    .await?;
    let began = Instant::now();
    while count_unsnapshotted_entries(dir)? > clusters as u64 * 100 {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    print_measurement("snapshots_ms", began.elapsed().as_secs_f64() * 1e3);
    house.stop().await
}
