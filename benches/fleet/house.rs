//! Runs an engine on simulated clusters and measures its CPU and memory use.

use std::{fs, path::Path, sync::Arc, thread::available_parallelism, time::Duration};

use anyhow::{Context, Result, ensure};
use quorate::{
    domain::{
        alert::{Incoming, labels::Labels},
        inventory::{Cluster, Mode},
        rules::{self, Rules},
    },
    engine::{Engine, Fatal, Handle, Settings, clock::Clock},
    sim::FakeTarget,
    store::Store,
    targets::{Target, dispatch::catalogue::catalogue},
    telemetry::metrics::Metrics,
};
use rustix::time::{ClockId, clock_gettime};
use tokio::{
    runtime::{self, Runtime},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

/// How long a probe waits for an unresponsive member.
pub(crate) const UNRESPONSIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The default probe interval.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// A runtime that can be dropped inside another one.
struct SideRuntime(Option<Runtime>);

impl SideRuntime {
    fn start(name: &str, workers: usize) -> Result<(Self, runtime::Handle)> {
        let mut builder = runtime::Builder::new_multi_thread();
        let runtime = builder.thread_name(name).worker_threads(workers).enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok((Self(Some(runtime)), handle))
    }
}

impl Drop for SideRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// A running engine and its metrics. As in `app::serve`, only the alert intake stays on the caller's runtime.
pub(crate) struct FleetHarness {
    pub(crate) handle: Handle,
    metrics: Arc<Metrics>,
    cancel: CancellationToken,
    task: JoinHandle<Result<(), Fatal>>,
    _runtimes: [SideRuntime; 3],
}

impl FleetHarness {
    pub(crate) async fn start(
        store: Arc<dyn Store>,
        clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
        clock: Clock,
    ) -> Result<Self> {
        let metrics = Arc::new(Metrics::new("bench", "bench"));
        let (mut engine, handle) = start_engine(store, clusters, metrics.clone(), clock).await?;
        let cancel = CancellationToken::new();
        let cores = available_parallelism()?.get();
        let (cells, on_cells) = SideRuntime::start("cells", 1)?;
        let (effects, on_effects) = SideRuntime::start("effects", cores)?;
        let (routine, on_routine) = SideRuntime::start("routine", cores.div_ceil(2))?;
        engine.set_effect_runtimes(on_effects, on_routine);
        let task = on_cells.spawn(engine.run(cancel.clone()));
        Ok(Self { handle, metrics, cancel, task, _runtimes: [cells, effects, routine] })
    }

    /// The number of probe rounds so far. Each round reads three client ports.
    pub(crate) fn probe_rounds(&self) -> Result<f64> {
        let page = self.metrics.render();
        let counts = page.lines().filter(|line| {
            line.starts_with("quorate_probe_duration_seconds_count{")
                && line.contains("target=\"etcd\"")
        });
        let counts = counts.map(|line| line.rsplit(' ').next().unwrap_or_default().parse::<f64>());
        Ok(counts.sum::<Result<f64, _>>()? / 3.0)
    }

    pub(crate) async fn stop(self) -> Result<()> {
        self.cancel.cancel();
        Ok(self.task.await??)
    }
}

/// Opens an engine with the shipped rules and the default settings. The caller runs it.
pub(crate) async fn start_engine(
    store: Arc<dyn Store>,
    clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
    metrics: Arc<Metrics>,
    clock: Clock,
) -> Result<(Engine, Handle)> {
    let settings = Settings {
        rules: Arc::new(shipped_rules()?),
        catalogue: catalogue(),
        look_every: PROBE_INTERVAL,
        looks_concurrent: 64,
        looks_waiting: 4096,
        runs_concurrent: 16,
        retention: Duration::from_hours(90 * 24),
        store_on_target: false,
        shutdown_grace: Duration::from_secs(5),
    };
    Ok(Engine::start(settings, clusters, Vec::new(), store, metrics, clock).await?)
}

/// Loads the shipped responses and playbooks.
fn shipped_rules() -> Result<Rules> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("rules");
    let mut files = Vec::new();
    for folder in ["responses", "playbooks"] {
        for file in fs::read_dir(root.join(folder))? {
            let path = file?.path();
            files.push((path.display().to_string(), fs::read_to_string(path)?));
        }
    }
    let (loaded, found) = rules::load(&files, &catalogue());
    ensure!(!rules::has_errors(&found), "{found:#?}");
    Ok(loaded)
}

pub(crate) fn cluster_name(number: usize) -> String {
    format!("cluster-{number:05}")
}

/// Simulated clusters: a third healthy, a third without quorum and a third unresponsive. All are in `propose` mode, so
/// a rebuild would wait for approval.
pub(crate) fn simulated_fleet(clusters: usize) -> Vec<(Arc<Cluster>, Arc<dyn Target>)> {
    let one = |number: usize| {
        let target = FakeTarget::new(["m1", "m2", "m3"])
            .with_cluster_name(&cluster_name(number))
            .revision(100);
        let target = match number % 3 {
            0 => target,
            1 => target.stopped("m2").stopped("m3"),
            _ => target.unreachable("m1").unreachable("m2").unreachable("m3"),
        };
        if number % 3 == 2 {
            target.set_probe_delay(UNRESPONSIVE_TIMEOUT);
        }
        let cluster = Cluster { mode: Mode::Propose, ..target.inventory() };
        (Arc::new(cluster), Arc::new(target) as Arc<dyn Target>)
    };
    (0..clusters).map(one).collect()
}

/// An alert that opens an incident for `cluster`.
pub(crate) fn incident_alert(handle: &Handle, cluster: &str, extra: &str) -> Incoming {
    let labels = [("alertname", "etcdInsufficientMembers"), ("cluster", cluster), ("n", extra)];
    Incoming {
        labels: Labels::new(labels),
        firing: true,
        starts_at: handle.state().now(),
        ends_at: None,
        silenced: None,
        annotations: None,
    }
}

/// Prints one measurement as a name and a number.
pub(crate) fn print_measurement(what: &str, figure: f64) {
    println!("{what} {figure:.2}");
}

/// Resident memory of this process, in MB.
pub(crate) fn resident_mb() -> Result<f64> {
    resident_mb_of("self")
}

/// Resident memory of a process, in MB.
pub(crate) fn resident_mb_of(process: &str) -> Result<f64> {
    status_field_mb(process, "VmRSS:")
}

/// Peak resident memory of a process, in MB.
pub(crate) fn peak_resident_mb_of(process: &str) -> Result<f64> {
    status_field_mb(process, "VmHWM:")
}

fn status_field_mb(process: &str, field: &'static str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib: f64 =
        line.with_context(|| format!("no {field}"))?.trim().trim_end_matches(" kB").parse()?;
    Ok(kib / 1024.0)
}

/// This process's CPU time in seconds. `/proc` is too coarse for this: it counts in clock ticks, and a benchmark of ten
/// clusters uses less than one.
pub(crate) fn cpu_seconds() -> Result<f64> {
    Ok(Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))?.as_secs_f64())
}

/// The CPU time of a process and that of its exited children, in seconds.
pub(crate) fn cpu_seconds_of(process: &str) -> Result<(f64, f64)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let fields: Vec<&str> = stat.rsplit(')').next().context("no fields")?.split(' ').collect();
    let ticks = |at: usize| fields.get(at).and_then(|text| text.parse::<f64>().ok());
    // Linux always reports 100 ticks per second.
    let both = |first| Some((ticks(first)? + ticks(first + 1)?) / 100.0);
    Ok((both(12).context("no utime")?, both(14).context("no cutime")?))
}
