//! Runs the real server on both stores under a steady load, and measures whether its use of resources levels off.
//!
//! The first third of the run is warm-up. A resource's growth compares its median in the last third with its median in
//! the second, because each retention sweep makes the samples rise and fall. Growth is also reported for each repair,
//! because a percentage of a large baseline can hide a steady leak.

use std::{
    fs,
    io::Write as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join;
use tokio::time::sleep;

use super::{
    house::{print_measurement, resident_mb_of},
    served::{BenchServerProcess, CONFIG, start_members, write_clusters},
    soak_load::{SoakLoad, start_mock_service},
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);

/// The resources that must level off, in the order of [`Sample::resources`].
const RESOURCES: [&str; 4] = ["memory", "descriptors", "store", "runs"];

const BYTES_PER_MB: f64 = 1024.0 * 1024.0;

struct Sample {
    elapsed: Duration,
    /// Resident memory in MB, open file descriptors, the store's size in MB, and stored runs.
    resources: [f64; 4],
    /// The repairs that have succeeded so far.
    repairs: f64,
}

/// The parameters of a soak.
pub(crate) struct Soak<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) program: &'a str,
    pub(crate) clusters: usize,
    pub(crate) duration: Duration,
    /// The directory that receives each store's samples as CSV.
    pub(crate) samples_dir: &'a Path,
}

impl Soak<'_> {
    /// Runs one server on the embedded store and one on the PostgreSQL database at `url`, at the same time.
    pub(crate) async fn run(&self, url: &str) -> Result<()> {
        let postgres = format!("{{postgres: {{url: '{url}', schema: soak, durability: single}}}}");
        let embedded = self.run_on_store("embedded", "{embedded: {path: journal}}");
        try_join(embedded, self.run_on_store("postgres", &postgres)).await?;
        Ok(())
    }

    async fn run_on_store(&self, name: &str, store: &str) -> Result<()> {
        let token = uuid::Uuid::now_v7().to_string();
        let server = self.start_server(name, store, &token).await?;
        let load = SoakLoad::new(&server.base, &token, self.clusters)?;
        let cpu_before = server.cpu_seconds()?.0;
        let samples = tokio::select! {
            samples = self.collect_samples(name, &server, &load) => samples?,
            () = load.run() => bail!("the load stopped"),
        };
        let cores = (server.cpu_seconds()?.0 - cpu_before) / self.duration.as_secs_f64();
        print_measurement(&format!("{name}_cores"), cores);
        print_measurement(&format!("{name}_failures"), f64::from(load.failures.get()));
        let last = samples.last().context("no sample was taken")?;
        print_measurement(&format!("{name}_repairs"), last.repairs);
        let (repairs_earlier, repairs_later) = self.medians(&samples, |sample| sample.repairs)?;
        ensure!(repairs_later > repairs_earlier, "{name}: repairs stopped during the run");
        for (index, resource) in RESOURCES.iter().enumerate() {
            let (earlier, later) = self.medians(&samples, |sample| sample.resources[index])?;
            let increase = later - earlier;
            print_measurement(&format!("{name}_{resource}_increase"), increase);
            if matches!(*resource, "memory" | "store") {
                let bytes = increase * BYTES_PER_MB / (repairs_later - repairs_earlier);
                print_measurement(&format!("{name}_{resource}_per_repair"), bytes);
            }
            print_measurement(&format!("{name}_{resource}_earlier"), earlier);
            print_measurement(&format!("{name}_{resource}_later"), later);
            print_measurement(&format!("{name}_{resource}_growth"), (later / earlier - 1.0) * 1e2);
        }
        Ok(())
    }

    async fn start_server(
        &self,
        name: &str,
        store: &str,
        token: &str,
    ) -> Result<BenchServerProcess> {
        fs::create_dir_all(self.dir.join(name))?;
        let dir = self.dir.join(name).canonicalize()?;
        let ports = start_members(&dir).await?;
        let agent = format!("{{command: [{}, agent]}}", self.program);
        write_clusters(&dir, self.clusters, &[ports.answers], &agent, 1)?;
        fs::write(dir.join("token"), token)?;
        fs::write(dir.join("soak.yaml"), start_mock_service().await?)?;
        // At the default interval, routine probes alone would saturate a small machine.
        let config = format!(
            "listen: 127.0.0.1:0\nrules: [builtin, soak.yaml]\nclusters: [clusters.d]\nstore: {store}\n\
             watch: {{every: 5m}}\napi: {{tokens: [{{name: bench, role: viewer, file: token}}]}}\n"
        );
        fs::write(dir.join(CONFIG), config)?;
        let server = BenchServerProcess::start(self.program, &dir).await?;
        server.await_verdicts(self.clusters).await?;
        Ok(server)
    }

    async fn collect_samples(
        &self,
        name: &str,
        server: &BenchServerProcess,
        load: &SoakLoad,
    ) -> Result<Vec<Sample>> {
        let mut csv = fs::File::create(self.samples_dir.join(format!("soak-{name}.csv")))?;
        writeln!(csv, "seconds,memory_mb,descriptors,store_mb,runs,repairs")?;
        let (pid, began, mut samples) = (server.child.id().to_string(), Instant::now(), Vec::new());
        while began.elapsed() < self.duration {
            sleep(SAMPLE_INTERVAL).await;
            let memory = resident_mb_of(&pid).context("the server has exited")?;
            let descriptors = u32::try_from(fs::read_dir(format!("/proc/{pid}/fd"))?.count())?;
            let Ok(page) = server.get("/metrics").await else {
                load.record_failure();
                continue;
            };
            let store = sum_series(&page, "quorate_store_bytes ", "")? / BYTES_PER_MB;
            let runs = sum_series(&page, "quorate_runs_in_state{", "")?;
            let repairs = sum_series(&page, "quorate_runs_finished_total{", "\"succeeded\"")?;
            let elapsed = began.elapsed();
            let seconds = elapsed.as_secs();
            writeln!(csv, "{seconds},{memory:.1},{descriptors},{store:.2},{runs},{repairs}")?;
            let resources = [memory, f64::from(descriptors), store, runs];
            samples.push(Sample { elapsed, resources, repairs });
        }
        Ok(samples)
    }

    /// The medians of a quantity in the second and the last third of the run.
    fn medians(&self, samples: &[Sample], quantity: impl Fn(&Sample) -> f64) -> Result<(f64, f64)> {
        let median = |third: u32| -> Result<f64> {
            let period = self.duration * third / 3..self.duration * (third + 1) / 3;
            let within = samples.iter().filter(|sample| period.contains(&sample.elapsed));
            let mut values: Vec<f64> = within.map(&quantity).collect();
            ensure!(!values.is_empty(), "a third of the run has no samples");
            values.sort_by(f64::total_cmp);
            Ok(values[values.len() / 2])
        };
        Ok((median(1)?, median(2)?))
    }
}

/// The sum of the series on a metrics page whose line starts with `prefix` and contains `label`.
fn sum_series(page: &str, prefix: &str, label: &str) -> Result<f64> {
    let lines = page.lines().filter(|line| line.starts_with(prefix) && line.contains(label));
    let values = lines.map(|line| line.rsplit(' ').next().unwrap_or_default().parse::<f64>());
    Ok(values.sum::<Result<f64, _>>()?)
}
