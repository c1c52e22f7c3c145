//! Times each API route, page and command on the real server, over a store that `fleet history` has filled.

use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use super::{
    house::print_measurement,
    pages::percentile,
    served::{BenchServerProcess, cluster_name, start_members, write_config},
};

/// Each request is repeated this often, and its median is printed.
const REPEATS: usize = 5;

/// The pause between repeats, so that a request does not wait for the previous one's rate limit.
const PAUSE: Duration = Duration::from_millis(300);

/// Words in capitals stand for an item of the store.
const PATHS: &str = "/metrics /api/v1/openapi.json /api/v1/me /api/v1/replicas /api/v1/rules /api/v1/audit \
    /api/v1/clusters /api/v1/clusters/CLUSTER /api/v1/clusters/CLUSTER/policy /api/v1/doctor/CLUSTER \
    /api/v1/alerts /api/v1/alerts/ALERT /api/v1/incidents /api/v1/incidents?state=open \
    /api/v1/incidents?cluster=CLUSTER&limit=1000 /api/v1/incidents/INCIDENT /api/v1/incidents/INCIDENT/report \
    /api/v1/runs /api/v1/runs?state=failed /api/v1/runs/RUN /api/v1/losses /api/v1/losses/LOSS \
    /api/v1/why/INCIDENT /api/v1/why/RUN /api/v1/why/ALERT /api/v1/report?since=60d \
    /ui /ui/pending /ui/clusters/CLUSTER /ui/clusters/CLUSTER/run /ui/incidents /ui/incidents/INCIDENT /ui/runs \
    /ui/runs/RUN /ui/losses /ui/losses/LOSS /ui/alerts /ui/history /ui/doctor /ui/audit /ui/playbooks /ui/runbooks";

const COMMANDS: &str = "version; why CLUSTER; why INCIDENT; why RUN; why ALERT; clusters; clusters CLUSTER; \
    alerts; incidents; incidents INCIDENT; runs; runs RUN; losses; losses LOSS; report INCIDENT; report --since 60d; \
    policy CLUSTER; doctor CLUSTER; replicas; plan etcd-rebuild-hosts --cluster CLUSTER; \
    pause CLUSTER --reason bench; unpause CLUSTER --reason bench; check quorate.yaml; rbac quorate.yaml; \
    audit journal";

/// Starts a server on the store in `dir/journal`, sends it `alerts` alerts, and prints milliseconds for each request.
pub(crate) async fn bench_interfaces(
    dir: &Path,
    program: &str,
    clusters: usize,
    alerts: usize,
) -> Result<()> {
    let dir = dir.canonicalize()?;
    write_config(&dir, clusters, &start_members(&dir).await?)?;
    let server = BenchServerProcess::start(program, &dir).await?;
    server.await_verdicts(clusters).await?;
    for number in 0..alerts {
        server.time_webhook(&cluster_name(number % clusters), "Other", number).await?;
    }
    let items = [
        ("CLUSTER", cluster_name(0)),
        ("ALERT", first_item(&server, "alerts", "fingerprint").await?),
        ("INCIDENT", first_item(&server, "runs", "incident").await?),
        ("RUN", first_item(&server, "runs", "id").await?),
        ("LOSS", first_item(&server, "losses", "id").await?),
    ];
    let fill =
        |text: &str| items.iter().fold(text.to_owned(), |text, (word, id)| text.replace(word, id));
    for path in PATHS.split_whitespace() {
        print_median(path, async || server.get(&fill(path)).await.map(drop)).await?;
    }
    for line in COMMANDS.split("; ") {
        let run = async || {
            let mut command = Command::new(program);
            command.args(fill(line).split(' ')).current_dir(&dir).stdout(Stdio::null());
            command
                .env("QUORATE_SERVER", &server.base)
                .env("QUORATE_TOKEN_FILE", "journal/local.token");
            let output = command.stderr(Stdio::piped()).spawn()?.wait_with_output().await?;
            // A command that reports problems of the mock clusters exits with 1.
            ensure!(matches!(output.status.code(), Some(0 | 1)), "{line}: {output:?}");
            Ok(())
        };
        print_median(&format!("quorate {line}"), run).await?;
    }
    Ok(())
}

async fn first_item(server: &BenchServerProcess, list: &str, field: &str) -> Result<String> {
    let page: Value = serde_json::from_str(&server.get(&format!("/api/v1/{list}?limit=1")).await?)?;
    let value = page["items"][0][field].as_str();
    Ok(value.with_context(|| format!("no {field} in {page}"))?.to_owned())
}

async fn print_median(name: &str, request: impl AsyncFn() -> Result<()>) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..REPEATS {
        tokio::time::sleep(PAUSE).await;
        let started = Instant::now();
        request().await?;
        times.push(started.elapsed());
    }
    print_measurement(name, percentile(&mut times, 50) * 1e3);
    Ok(())
}
