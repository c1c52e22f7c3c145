//! Replays the journal at startup, with the same code that applies live records.

mod error;
pub(crate) mod fold;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use futures::{StreamExt as _, TryStreamExt as _, stream};

pub use self::error::StartError;
use self::fold::ReplayedStream;
use crate::{
    Settings,
    clock::{Clock, TOLERATED_SKEW},
    effects::cell_cancel::CellCancelTokens,
    shell::slot::CellSlot,
};
use quorate_domain::{
    base::{id::ClusterName, text, time::Time},
    cell::{Cell, CellConfig, CommandRenderer},
    etcd::probe::evidence::LastKnownState,
    incident::owners::ClusterMatcherIndex,
    inventory::Cluster,
    journal::schema1,
    rules::action::Call,
    run::listing::ListedCommand,
};
use quorate_store::{Fence, QUEUED_MAX, Store, StoreError, StreamHead, StreamName};
use quorate_targets::Target;

/// The most stream claims in flight: half of the store's write queue.
const CLAIMS_MAX: usize = QUEUED_MAX / 2;

/// Adapts a target so that a cell can ask which commands a call would run.
#[derive(Debug)]
struct TargetCommandDescriber(Arc<dyn Target>);

impl CommandRenderer for TargetCommandDescriber {
    fn commands(&self, call: &Call) -> Vec<ListedCommand> {
        self.0.commands(call)
    }
}

/// A cell that was rebuilt from its journal.
#[derive(Debug)]
pub(crate) struct RecoveredCell {
    cell: Cell,
    target: Arc<dyn Target>,
    last_at: Time,
    /// The number of entries after the last snapshot.
    tail: u64,
    /// Positions of entries that an interrupted deletion left behind: their incident or run has no first entry.
    headless: Vec<u64>,
    fence: Fence,
}

impl RecoveredCell {
    fn new(
        setup: CellConfig,
        target: Arc<dyn Target>,
        folded: ReplayedStream,
        observed: Option<LastKnownState>,
        clock: &Clock,
    ) -> Self {
        let ReplayedStream { state, last_at, tail, headless } = folded;
        // Find the latest stored timestamp. A healthy cluster writes no journal records, so its last probe may be newer
        // than its last record.
        let last_at = observed.as_ref().map_or(last_at, |row| last_at.max(row.at));
        let now = clock.now().max(last_at);
        let cell = Cell::new(Arc::new(setup), state, observed, rand_seed(), now);
        Self { cell, target, last_at, tail, headless, fence: Fence::default() }
    }

    /// Wraps the cell in a slot for the main loop.
    pub(crate) fn into_slot(self, cell_cancel: CellCancelTokens) -> CellSlot {
        CellSlot {
            cell: Arc::new(self.cell),
            target: self.target,
            following: None,
            fence: self.fence,
            last_at: self.last_at,
            tail: self.tail,
            undropped: self.headless,
            is_dropping: false,
            has_dropped: false,
            is_compacting: false,
            inbox: VecDeque::new(),
            committing: None,
            not_before: None,
            timer: None,
            stopped: None,
            last: crate::effects::probe_limits::LastProbeOutcome::Other,
            cell_cancel,
        }
    }

    pub(crate) fn cell(&self) -> &Cell {
        &self.cell
    }
}

/// All recovered cells, and the latest timestamp among them.
#[derive(Debug)]
pub(crate) struct RecoveredCells {
    pub(crate) cells: Vec<RecoveredCell>,
    pub(crate) last_at: Time,
}

/// Recovers the cells of all clusters in the inventory, and of removed clusters that still have an open incident, run
/// or loss record.
pub(crate) async fn recover_all_cells(
    settings: &Settings,
    clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
    store: &Arc<dyn Store>,
    clock: &Clock,
) -> Result<RecoveredCells, StartError> {
    let mut folded = fold::replay_all_streams(store).await?;
    let mut observed = load_observations(store).await?;
    let mut cells = Vec::with_capacity(clusters.len());
    for (cluster, target) in clusters {
        let row = observed.remove(&cluster.name);
        let folded = folded.remove(&cluster.name).unwrap_or_default();
        let setup = cell_setup(settings, cluster, &target);
        cells.push(RecoveredCell::new(setup, target, folded, row, clock));
    }
    for (name, folded) in folded {
        let row = observed.remove(&name);
        let recovered = recover_retired_cell(settings, &name, folded, row, clock);
        let state = &recovered.cell.state;
        if state.most_important_open_run().is_some()
            || state.oldest_unacknowledged_loss().is_some()
            || state.open_incidents().next().is_some()
        {
            tracing::warn!(cluster = %name, "cluster is no longer in the inventory; \
                its open incidents are closed, and its run and loss record remain visible");
            cells.push(recovered);
        }
    }
    claim_cell_streams(&mut cells, store).await?;
    let last_at = cells.iter().map(|cell| cell.last_at).max().unwrap_or_default();
    Ok(RecoveredCells { cells, last_at })
}

async fn load_observations(
    store: &Arc<dyn Store>,
) -> Result<BTreeMap<ClusterName, LastKnownState>, StartError> {
    let mut observed = BTreeMap::new();
    for row in store.observed().await? {
        let current = serde_json::from_str(&row.body);
        match current.or_else(|error| schema1::upgrade_last_known_state(&row.body).ok_or(error)) {
            Ok(seen) => drop(observed.insert(row.cluster, seen)),
            Err(error) => tracing::warn!(cluster = %row.cluster, error = %error,
                "cannot read the cluster's last observed state; its verdict is `forming` until it is seen healthy"),
        }
    }
    Ok(observed)
}

/// Recovers the cells of the clusters that a reload adds. Each may have a journal from earlier.
pub(crate) async fn recover_added_cells(
    settings: &Settings,
    clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
    store: &Arc<dyn Store>,
    clock: &Clock,
) -> Result<Vec<RecoveredCell>, StartError> {
    if clusters.is_empty() {
        return Ok(Vec::new());
    }
    let mut observed = load_observations(store).await?;
    let heads = store.streams().await?.into_iter();
    let heads: BTreeMap<StreamName, StreamHead> =
        heads.map(|head| (head.stream.clone(), head)).collect();
    let streams = clusters.iter().map(|(cluster, _)| StreamName::Cluster(cluster.name.clone()));
    let fences = claim_streams(streams.collect(), store).await?;
    let mut cells = Vec::with_capacity(clusters.len());
    for ((cluster, target), fence) in clusters.into_iter().zip(fences) {
        let stream = StreamName::Cluster(cluster.name.clone());
        let folded = match heads.get(&stream) {
            Some(head) => fold::replay_stream(head, store).await?,
            None => ReplayedStream::default(),
        };
        let row = observed.remove(&cluster.name);
        let setup = cell_setup(settings, cluster, &target);
        let recovered = RecoveredCell::new(setup, target, folded, row, clock);
        let ahead = recovered.last_at.since(clock.now());
        if ahead > TOLERATED_SKEW {
            // Do not advance the clock: that would shorten the grace periods and pauses of all other clusters.
            tracing::warn!(cluster = %recovered.cell.name(), "the cluster's stored state is {} ahead of \
                quorate's clock; probes resume when the clock catches up, or when quorate is restarted",
                text::duration(ahead));
        }
        cells.push(RecoveredCell { fence, ..recovered });
    }
    Ok(cells)
}

/// Recovers the cell of a cluster that is no longer in the inventory.
fn recover_retired_cell(
    settings: &Settings,
    name: &ClusterName,
    folded: ReplayedStream,
    observed: Option<LastKnownState>,
    clock: &Clock,
) -> RecoveredCell {
    let cluster = Arc::new(Cluster::placeholder(name.clone()));
    let target = quorate_targets::cluster::create_target(cluster.clone());
    let setup =
        CellConfig { is_removed_from_inventory: true, ..cell_setup(settings, cluster, &target) };
    RecoveredCell::new(setup, target, folded, observed, clock)
}

/// Makes this process the owner of all streams.
async fn claim_cell_streams(
    cells: &mut [RecoveredCell],
    store: &Arc<dyn Store>,
) -> Result<(), StartError> {
    let names = cells.iter().map(|cell| StreamName::Cluster(cell.cell.name().clone()));
    let fences = claim_streams(names.collect(), store).await?;
    for (cell, fence) in cells.iter_mut().zip(fences) {
        cell.fence = fence;
    }
    Ok(())
}

/// Claims the journal streams for this process, and returns their fencing tokens in order. Concurrent claims share one
/// disk sync.
async fn claim_streams(
    names: Vec<StreamName>,
    store: &Arc<dyn Store>,
) -> Result<Vec<Fence>, StoreError> {
    let claims = names.into_iter().map(|name| store.claim(&name));
    stream::iter(claims).buffered(CLAIMS_MAX).try_collect().await
}

/// Builds the configuration and rules for a cluster's cell.
pub(crate) fn cell_setup(
    settings: &Settings,
    cluster: Arc<Cluster>,
    target: &Arc<dyn Target>,
) -> CellConfig {
    CellConfig {
        rules: settings.rules.applicable_to(&cluster),
        cluster,
        catalogue: settings.catalogue.clone(),
        commands: Arc::new(TargetCommandDescriber(target.clone())),
        probe_interval: settings.look_every,
        store_on_target: settings.store_on_target,
        is_removed_from_inventory: false,
    }
}

/// Builds the alert matchers from the clusters in the inventory, including those of other shards.
pub(crate) fn build_alert_owners<'a>(
    cells: impl Iterator<Item = &'a Cell>,
    foreign: crate::OtherShardClusters,
) -> Arc<ClusterMatcherIndex> {
    let named = cells.filter(|cell| !cell.setup.is_removed_from_inventory);
    Arc::new(ClusterMatcherIndex::new(
        named.map(|cell| (cell.name().clone(), cell.inventory().matches.clone())).chain(foreign),
    ))
}

/// A random seed for a cell's IDs, so that two processes do not generate the same ones.
fn rand_seed() -> u64 {
    let id = uuid::Uuid::now_v7().as_u128();
    let half = |bits: u128| u64::try_from(bits & u128::from(u64::MAX)).unwrap_or_default();
    half(id >> 64) ^ half(id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_store::memory;

    /// Startup must succeed with more clusters than the store's write queue holds.
    #[tokio::test]
    async fn claims_can_exceed_store_queue() {
        let slow = memory();
        slow.hold();
        let store: Arc<dyn Store> = slow.clone();
        let names = (0..=QUEUED_MAX).map(|n| StreamName::Cluster(format!("c{n}").into()));
        let mut claims = Box::pin(claim_streams(names.collect(), &store));
        assert!(futures::poll!(&mut claims).is_pending());
        slow.release();
        assert_eq!(claims.await.unwrap().len(), QUEUED_MAX + 1);
    }
}
