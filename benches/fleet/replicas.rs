//! Replicas on a database: how soon intake resumes after a failover, and the cost of probes as shards are added.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::{
    house::{resident_of, tell},
    member::Ports,
    served::{self, CONFIG, Server},
};

const POLL: Duration = Duration::from_millis(50);
const TAKEOVER_MAX: Duration = Duration::from_mins(2);
const WARM_UP: Duration = Duration::from_secs(20);
/// A new leader runs preflight checks and extra full probes in its first minute.
const SETTLE: Duration = Duration::from_secs(70);
/// One cycle of routine probes, which includes one full probe of each cluster.
const MEASURED: Duration = Duration::from_mins(1);

/// The files that a set of replicas shares.
struct Installation<'a> {
    dir: PathBuf,
    program: &'a str,
    config: String,
}

impl<'a> Installation<'a> {
    async fn new(
        dir: &Path,
        program: &'a str,
        url: &str,
        clusters: usize,
        shards: usize,
    ) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let dir = dir.canonicalize()?;
        let Ports { answers, .. } = served::start_members(&dir).await?;
        let agent = format!("{{command: [{program}, agent]}}");
        served::write_clusters(&dir, clusters, &[answers], &agent, shards)?;
        fs::write(dir.join("token"), uuid::Uuid::now_v7().to_string())?;
        let config = format!(
            "listen: 127.0.0.1:0\nrules: builtin\nclusters: [../clusters.d]\n\
             api: {{tokens: [{{name: bench, role: viewer, file: ../token}}]}}\n\
             store: {{postgres: {{url: '{url}', schema: bench_{}, durability: single}}}}\n",
            std::process::id()
        );
        Ok(Self { dir, program, config })
    }

    async fn start(&self, number: usize) -> Result<Server> {
        let dir = self.dir.join(format!("replica-{number}"));
        fs::create_dir(&dir)?;
        fs::write(dir.join(CONFIG), &self.config)?;
        Server::start(self.program, &dir).await
    }
}

/// Waits until the server itself leads and has made a new alert durable.
async fn await_intake(server: &Server, number: usize) -> Result<Duration> {
    let began = Instant::now();
    while !server
        .get("/metrics")
        .await
        .is_ok_and(|page| page.contains("\nquorate_replica_leader 1"))
        || server.alert(&served::name(0), "Other", number).await.is_err()
    {
        ensure!(began.elapsed() < TAKEOVER_MAX, "intake did not resume");
        sleep(POLL).await;
    }
    Ok(began.elapsed())
}

pub(crate) async fn failover(dir: &Path, program: &str, url: &str, clusters: usize) -> Result<()> {
    let installation = Installation::new(dir, program, url, clusters, 1).await?;
    let mut leader = installation.start(0).await?;
    await_intake(&leader, 0).await?;
    for (number, name, signal) in [(1, "killed_s", Signal::KILL), (2, "stopped_s", Signal::TERM)] {
        let standby = installation.start(number).await?;
        sleep(WARM_UP).await;
        if number == 1 {
            tell("leader_mb", resident_of(&leader.child.id().to_string())?);
            tell("standby_mb", resident_of(&standby.child.id().to_string())?);
        }
        kill_process(Pid::from_child(&leader.child), signal)?;
        tell(name, await_intake(&standby, number).await?.as_secs_f64());
        leader = standby;
    }
    Ok(())
}

pub(crate) async fn shards(
    dir: &Path,
    program: &str,
    url: &str,
    clusters: usize,
    shards: usize,
) -> Result<()> {
    let installation = Installation::new(dir, program, url, clusters, shards).await?;
    let mut servers = Vec::new();
    for number in 0..shards {
        servers.push(installation.start(number).await?);
    }
    for server in &servers {
        server.await_verdicts(clusters / shards).await?;
    }
    sleep(SETTLE).await;
    let before = totals(&servers).await?;
    sleep(MEASURED).await;
    let after = totals(&servers).await?;
    let (cpu, rounds) = (after.0 - before.0, after.1 - before.1);
    tell("round_us", cpu / rounds * 1e6);
    tell("rounds_per_s", rounds / MEASURED.as_secs_f64());
    Ok(())
}

/// CPU seconds and successful probe rounds of all servers.
async fn totals(servers: &[Server]) -> Result<(f64, f64)> {
    let (mut cpu, mut rounds) = (0.0, 0.0);
    for server in servers {
        rounds += server.looks().await?[0];
        cpu += server.spent()?.0;
    }
    Ok((cpu, rounds))
}
