//! Lets the targets check the lease before they act, and pauses clusters after a database rollback, which is the loss
//! of confirmed commits through a restore or a failover.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture, stream};
use tokio::time::{Instant, sleep};

use quorate_domain::{
    base::{attribution::Attribution, id::ClusterName},
    cell::Cell,
};
use quorate_engine::{
    Handle,
    commands::{CommandError, OperatorCommand},
};
use quorate_store::postgres::Lease;
use quorate_targets::epoch::{LeaderStamp, ShardLeader};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const PAUSES_AT_ONCE: usize = 256;

const ROLLBACK_PAUSE_REASON: &str = "the database has lost recent records, so quorate may not know what it did to this cluster. \
    Inspect the members, then run `quorate unpause`";

pub(super) struct Leadership {
    lease: Lease,
    installation: String,
    engine: Handle,
    /// The length of each cluster's journal when this replica became leader. Hosts remember the journal position that
    /// quorate sends with its requests. If a host reports a position beyond this length from an earlier leader, the
    /// database has lost commits. The cluster is then paused, and its value set to `u64::MAX` to pause it only once.
    recovered: BTreeMap<ClusterName, AtomicU64>,
}

impl Leadership {
    pub(super) fn new(lease: Lease, installation: String, engine: Handle) -> Self {
        let cells = engine.state().cells();
        let recovered = cells
            .iter()
            .map(|cell| (cell.name().clone(), cell.state.next_position.into()))
            .collect();
        Self { lease, installation, engine, recovered }
    }
}

impl ShardLeader for Leadership {
    fn holds_lease(&self) -> bool {
        self.lease.check().is_ok()
    }

    fn stamp(&self, cluster: &ClusterName) -> LeaderStamp {
        let position =
            self.engine.state().cell(cluster.as_str()).map_or(0, |cell| cell.state.next_position);
        LeaderStamp { installation: self.installation.clone(), epoch: self.lease.epoch(), position }
    }

    fn runs_start_at(&self) -> Instant {
        Instant::now() + self.lease.run_delay()
    }

    fn detect_rollback<'a>(&'a self, cluster: &'a ClusterName, seen: u64) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(recovered) = self.recovered.get(cluster)
                && seen > recovered.load(Ordering::Relaxed)
            {
                pause_after_rollback(&self.engine, cluster.clone()).await;
                recovered.store(u64::MAX, Ordering::Relaxed);
            }
        })
    }

    fn rollback_pause_reason(&self, cluster: &ClusterName) -> Option<String> {
        self.engine
            .state()
            .cell(cluster.as_str())?
            .is_paused_by_rollback()
            .then(|| ROLLBACK_PAUSE_REASON.to_owned())
    }
}

/// Pauses repairs of a cluster after the database lost commits. Retries until the pause is durable or the cluster needs
/// none. The loop needs no limit, because the process ends when its lease is lost.
async fn pause_after_rollback(engine: &Handle, cluster: ClusterName) {
    tracing::error!(%cluster, "pausing repairs: {ROLLBACK_PAUSE_REASON}");
    let said = Attribution {
        by: Cell::ROLLBACK_PAUSE_AUTHOR.into(),
        reason: ROLLBACK_PAUSE_REASON.into(),
    };
    let order = OperatorCommand::Pause { cluster, attribution: said, duration: None };
    while let Err(CommandError::Store(_) | CommandError::Unanswered | CommandError::Stopped) =
        engine.command(order.clone()).await
    {
        sleep(CHECK_EVERY).await;
    }
}

/// Pauses the whole shard when a replica has seen the database lose confirmed commits.
pub(super) async fn watch_for_rollback(lease: Lease, engine: Handle) {
    loop {
        let shards = lease.database().shards().await.unwrap_or_default();
        if shards.iter().any(|shard| shard.name == lease.shard() && shard.rolled_back) {
            let names: Vec<_> =
                engine.state().cells().iter().map(|cell| cell.name().clone()).collect();
            stream::iter(names)
                .for_each_concurrent(PAUSES_AT_ONCE, |name| pause_after_rollback(&engine, name))
                .await;
            lease.clear_rollback().await.ok();
        }
        sleep(CHECK_EVERY).await;
    }
}
