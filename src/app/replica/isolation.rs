//! Moves a shard away from a replica that reaches the database but none of the `control_targets`.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use reqwest::Url;
use tokio::{
    net::TcpStream,
    time::{sleep, timeout},
};

use super::process::ReplicaProcess;
use quorate_store::postgres::Lease;

const PROBE_EVERY: Duration = Duration::from_secs(5);
const FAILURES_MIN: u32 = 3;

/// How long the isolation must last before a handover. If the control targets themselves are down, the standbys report
/// isolation too within this time, and no handover happens.
const CONFIRM_AFTER: Duration = Duration::from_secs(15);
const YIELD_EVERY: Duration = Duration::from_mins(10);

pub(super) async fn monitor_isolation(process: Arc<ReplicaProcess>) {
    let mut failures = 0_u32;
    loop {
        let config = process.config();
        let targets =
            config.clusters.first().map_or_default(|cluster| cluster.control_targets.clone());
        let reached = join_all(targets.into_iter().map(connect)).await;
        let has_failed =
            !reached.is_empty() && reached.into_iter().all(|connection| connection.is_none());
        failures = if has_failed { failures.saturating_add(1) } else { 0 };
        process.is_isolated.store(failures >= FAILURES_MIN, Ordering::Relaxed);
        sleep(PROBE_EVERY).await;
    }
}

async fn connect(mut target: String) -> Option<TcpStream> {
    if target.contains("://") {
        let url = Url::parse(&target).ok()?;
        target = format!("{}:{}", url.host_str()?, url.port_or_known_default()?);
    }
    timeout(PROBE_EVERY, TcpStream::connect(target)).await.ok()?.ok()
}

/// Whether this replica is isolated and a standby is not.
pub(super) fn should_yield(process: &ReplicaProcess) -> bool {
    process.is_isolated.load(Ordering::Relaxed)
        && process.fleet.roster().standbys().any(|peer| !peer.info.is_isolated)
}

/// Returns when the leader should hand over its shard.
pub(super) async fn wait_until_should_yield(process: &ReplicaProcess, lease: &Lease) {
    loop {
        let was_due = should_yield(process);
        sleep(if was_due { CONFIRM_AFTER } else { PROBE_EVERY }).await;
        if was_due
            && should_yield(process)
            && lease.try_reserve_handover(YIELD_EVERY).await.unwrap_or(false)
        {
            tracing::warn!(
                shard = lease.shard(),
                "no control target is reachable; handing the shard to a standby"
            );
            return;
        }
    }
}
