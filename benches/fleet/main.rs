//! Measures the cost of many clusters, and of startup on a long journal. The engine runs with the embedded store on a
//! real disk and with simulated clusters, so probes and HTTP are not measured. `served` and `pages` measure the whole
//! server, with real probes over TLS.
//!
//! A third of the clusters are healthy, a third have lost quorum and refuse connections, and a third let probes time
//! out. They are probed every ten seconds, as in production.
//!
//! ```text
//! fleet clusters DIR CLUSTERS                  startup, memory, CPU per probe and when idle, webhook latency
//! fleet storm DIR CLUSTERS INCIDENTS           simultaneous incidents, and the latency of other webhooks meanwhile
//! fleet served DIR PROGRAM CLUSTERS            the real server: as `clusters`, plus probe gaps and CPU per probe kind
//! fleet pages DIR PROGRAM CLUSTERS             the real server: the fleet page, and webhooks while pages are open
//! fleet paging DIR PROGRAM CLUSTERS            the real server: all clusters fail together, and each is paged
//! fleet failover DIR PROGRAM URL CLUSTERS      replicas: seconds until intake resumes
//! fleet shards DIR PROGRAM URL CLUSTERS SHARDS replicas: CPU per probe round
//! fleet history DIR CLUSTERS INCIDENTS RUNS    fills a store with copies of one finished, simulated repair
//! fleet restart DIR CLUSTERS                   milliseconds to start on a store, and entries not in a snapshot
//! fleet settle DIR CLUSTERS                    starts and waits until snapshots cover most of the journal
//! fleet report DIR PROGRAM CLUSTERS INCIDENTS  the real server on such a store in DIR/journal: the period report
//! fleet interfaces DIR PROGRAM CLUSTERS ALERTS the same: each API route, page and command
//! fleet soak DIR PROGRAM URL CLUSTERS MINUTES SAMPLES_DIR
//!                                              the real server on both stores: growth of its resources under load
//! ```
//!
//! Each command prints one name and number per line.
#![expect(clippy::print_stdout, reason = "it prints what it measured")]

mod crowd;
mod history;
mod house;
mod interfaces;
mod member;
mod pages;
mod paging;
mod replicas;
mod report;
mod served;
mod soak;
mod soak_load;

use std::{path::Path, time::Duration};

use anyhow::Result;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    // This cannot fail, because no other provider has been installed yet.
    quorate_targets::net::crypto::install_provider();
    let runtime = || tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match args.as_slice() {
        ["clusters", dir, clusters] => {
            runtime()?.block_on(crowd::bench_fleet_size(Path::new(dir), clusters.parse()?))
        }
        ["storm", dir, clusters, incidents] => {
            let (clusters, incidents) = (clusters.parse()?, incidents.parse()?);
            runtime()?.block_on(crowd::bench_incident_storm(Path::new(dir), clusters, incidents))
        }
        ["served", dir, program, clusters] => {
            let (dir, clusters) = (Path::new(dir), clusters.parse()?);
            runtime()?.block_on(served::bench_server_process(dir, program, clusters))
        }
        ["pages", dir, program, clusters] => {
            runtime()?.block_on(pages::bench_ui_pages(Path::new(dir), program, clusters.parse()?))
        }
        ["paging", dir, program, clusters] => {
            runtime()?.block_on(paging::bench_paging(Path::new(dir), program, clusters.parse()?))
        }
        ["failover", dir, program, url, clusters] => runtime()?.block_on(replicas::bench_failover(
            Path::new(dir),
            program,
            url,
            clusters.parse()?,
        )),
        ["shards", dir, program, url, clusters, shards] => {
            runtime()?.block_on(replicas::bench_shards(
                Path::new(dir),
                program,
                url,
                clusters.parse()?,
                shards.parse()?,
            ))
        }
        ["soak", dir, program, url, clusters, minutes, samples_dir] => {
            let (dir, samples_dir) = (Path::new(dir), Path::new(samples_dir));
            let (clusters, duration) = (clusters.parse()?, Duration::from_mins(minutes.parse()?));
            let soak = soak::Soak { dir, program, clusters, duration, samples_dir };
            runtime()?.block_on(soak.run(url))
        }
        ["probes", dir] => runtime()?.block_on(served::bench_probe_costs(Path::new(dir))),
        ["history", dir, clusters, incidents, runs] => {
            let template = history::RepairTemplate::from_simulated_repair()?;
            let (clusters, incidents, runs) =
                (clusters.parse()?, incidents.parse()?, runs.parse()?);
            runtime()?.block_on(template.write_history(Path::new(dir), clusters, incidents, runs))
        }
        ["report", dir, program, clusters, incidents] => {
            let (dir, clusters, incidents) =
                (Path::new(dir), clusters.parse()?, incidents.parse()?);
            runtime()?.block_on(report::bench_period_report(dir, program, clusters, incidents))
        }
        ["interfaces", dir, program, clusters, alerts] => {
            let (dir, clusters, alerts) = (Path::new(dir), clusters.parse()?, alerts.parse()?);
            runtime()?.block_on(interfaces::bench_interfaces(dir, program, clusters, alerts))
        }
        ["restart", dir, clusters] => {
            runtime()?.block_on(history::bench_restart(Path::new(dir), clusters.parse()?))
        }
        ["settle", dir, clusters] => {
            runtime()?.block_on(history::run_until_snapshotted(Path::new(dir), clusters.parse()?))
        }
        _ => {
            println!("fleet measures many clusters and long histories: see benches/fleet/main.rs");
            Ok(())
        }
    }
}
