//! The state that the engine publishes to readers: the last durable version of each cell.
//!
//! Readers never go through the main loop or block it. Cells are published one at a time, so a list of all clusters is
//! consistent for each cluster, but not across them.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use super::{
    Settings,
    alerts::table::AlertTable,
    clock::Clock,
    persistence::journal::Journal,
    report::{feed::Feed, transfers::Transfers},
    status::NotifierStatus,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, LossId, RunId},
        time::Time,
    },
    cell::Cell,
    etcd::recovery::loss::LossRecord,
    incident::Incident,
    journal::record::Record,
    rules::response::Response,
    run::state::Run,
};

/// The engine's published state, shared with all readers.
#[derive(Debug)]
pub struct EngineState {
    /// Every alert that is known.
    pub alerts: AlertTable,
    /// The clock of the engine.
    pub clock: Clock,
    /// When the engine came up.
    pub started_at: Time,
    /// The feed of committed changes.
    pub feed: Arc<Feed>,
    /// The snapshots and copies in progress.
    pub transfers: Transfers,
    pub(super) journal: Journal,
    settings: RwLock<Arc<Settings>>,
    cells: RwLock<BTreeMap<ClusterName, Arc<Cell>>>,
    index: RwLock<ClusterByIdIndex>,
    stopped: RwLock<BTreeMap<ClusterName, String>>,
    notifier: RwLock<Arc<NotifierStatus>>,
    /// The time of the main loop's last iteration, in Unix milliseconds.
    beat: AtomicI64,
}

/// The main loop counts as hung after this long without an iteration. It iterates at least every 10 s, and usually many
/// times a second.
const LOOP_HANG_THRESHOLD: Duration = Duration::from_secs(30);

/// Maps incident, run and loss IDs to their cluster.
#[derive(Debug, Default)]
struct ClusterByIdIndex {
    incidents: BTreeMap<IncidentId, ClusterName>,
    runs: BTreeMap<RunId, ClusterName>,
    losses: BTreeMap<LossId, ClusterName>,
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

impl EngineState {
    pub(super) fn new(
        settings: Arc<Settings>,
        alerts: AlertTable,
        journal: Journal,
        clock: Clock,
    ) -> Arc<Self> {
        let started_at = clock.now();
        Arc::new(Self {
            alerts,
            started_at,
            clock,
            feed: Arc::default(),
            transfers: Transfers::default(),
            journal,
            settings: RwLock::new(settings),
            cells: RwLock::default(),
            index: RwLock::default(),
            stopped: RwLock::default(),
            notifier: RwLock::default(),
            beat: AtomicI64::new(started_at.0),
        })
    }

    /// Records an iteration of the main loop.
    pub(super) fn record_loop_heartbeat(&self) {
        self.beat.store(self.now().0, Ordering::Relaxed);
    }

    /// Whether the main loop has iterated recently.
    pub fn is_loop_responsive(&self) -> bool {
        self.now().since(Time(self.beat.load(Ordering::Relaxed))) <= LOOP_HANG_THRESHOLD
    }

    /// Publishes a new cell, and indexes its incidents, runs and loss records.
    pub(super) fn publish_new_cell(&self, cell: &Arc<Cell>) {
        let name = cell.name();
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        let state = &cell.state;
        index.incidents.extend(state.incidents.keys().map(|id| (*id, name.clone())));
        index.runs.extend(state.runs.keys().map(|id| (*id, name.clone())));
        index.losses.extend(state.losses.keys().map(|id| (*id, name.clone())));
        drop(index);
        self.publish(cell);
    }

    /// Publishes a cell's latest state.
    pub(super) fn publish(&self, cell: &Arc<Cell>) {
        let mut cells = self.cells.write().unwrap_or_else(PoisonError::into_inner);
        match cells.get_mut(cell.name()) {
            Some(shown) => *shown = cell.clone(),
            None => drop(cells.insert(cell.name().clone(), cell.clone())),
        }
    }

    /// Indexes the incidents, runs and loss records that these records mention.
    pub(super) fn index_records(&self, cluster: &ClusterName, records: &[Record]) {
        let is_new = |record: &&Record| {
            matches!(record, Record::Incident(_) | Record::Run(_) | Record::LossRecorded(_))
        };
        let mut records = records.iter().filter(is_new).peekable();
        if records.peek().is_none() {
            return;
        }
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for record in records {
            match record {
                Record::Incident(record) => {
                    index.incidents.entry(record.incident).or_insert_with(|| cluster.clone());
                }
                Record::Run(record) => {
                    index.runs.entry(record.run).or_insert_with(|| cluster.clone());
                }
                Record::LossRecorded(loss) => drop(index.losses.insert(loss.id, cluster.clone())),
                _ => {}
            }
        }
    }

    /// Removes expired incidents and runs from the index.
    pub(super) fn remove_from_index(&self, (incidents, runs): &(Vec<IncidentId>, Vec<RunId>)) {
        if incidents.is_empty() && runs.is_empty() {
            return;
        }
        let mut index = self.index.write().unwrap_or_else(PoisonError::into_inner);
        for id in incidents {
            index.incidents.remove(id);
        }
        for id in runs {
            index.runs.remove(id);
        }
    }

    /// Records that a cluster's cell has stopped, and why.
    pub(super) fn record_stopped_cell(&self, cluster: &ClusterName, why: &str) {
        let mut stopped = self.stopped.write().unwrap_or_else(PoisonError::into_inner);
        stopped.insert(cluster.clone(), why.to_owned());
    }

    pub(super) fn set_settings(&self, settings: Arc<Settings>) {
        *self.settings.write().unwrap_or_else(PoisonError::into_inner) = settings;
    }

    /// The current time on the engine's clock.
    pub fn now(&self) -> Time {
        self.clock.now()
    }

    /// Whether the journal accepts writes.
    pub fn is_journal_healthy(&self) -> bool {
        self.journal.is_healthy()
    }

    /// Whether the journal has refused a write, and accepted none since. The published state may then be stale.
    pub fn is_store_failing(&self) -> bool {
        self.journal.is_failing()
    }

    /// The current settings.
    pub fn settings(&self) -> Arc<Settings> {
        read(&self.settings).clone()
    }

    /// All cells, by name.
    pub fn cells(&self) -> Vec<Arc<Cell>> {
        read(&self.cells).values().cloned().collect()
    }

    /// Up to `limit` cells whose names sort after `after`.
    pub fn cells_after(&self, after: Option<&ClusterName>, limit: usize) -> Vec<Arc<Cell>> {
        let cells = read(&self.cells);
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let found = cells.range::<ClusterName, _>((from, Bound::Unbounded));
        found.take(limit).map(|(_, cell)| cell.clone()).collect()
    }

    /// The cell of the named cluster.
    pub fn cell(&self, name: &str) -> Option<Arc<Cell>> {
        read(&self.cells).get(name).cloned()
    }

    /// Why a cluster's cell has stopped, if it has.
    pub fn why_stopped(&self, name: &ClusterName) -> Option<String> {
        read(&self.stopped).get(name).cloned()
    }

    /// What the notifier has found in its last check.
    pub fn notifier_status(&self) -> Arc<NotifierStatus> {
        read(&self.notifier).clone()
    }

    /// Publishes the result of the notifier's check.
    pub fn set_notifier_status(&self, status: NotifierStatus) {
        *self.notifier.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(status);
    }

    /// A loaded response.
    pub fn response(&self, name: &str) -> Option<Arc<Response>> {
        read(&self.settings).rules.responses.get(name).cloned()
    }

    /// The cell that an incident belongs to.
    pub fn cell_of_incident(&self, id: IncidentId) -> Option<Arc<Cell>> {
        let name = read(&self.index).incidents.get(&id).cloned()?;
        self.cell(name.as_str())
    }

    /// The cell that a run belongs to.
    pub fn cell_of_run(&self, id: RunId) -> Option<Arc<Cell>> {
        let name = read(&self.index).runs.get(&id).cloned()?;
        self.cell(name.as_str())
    }

    /// The cell that a loss belongs to.
    pub fn cell_of_loss(&self, id: LossId) -> Option<Arc<Cell>> {
        let name = read(&self.index).losses.get(&id).cloned()?;
        self.cell(name.as_str())
    }

    /// Visits the incidents older than `before`, newest first, until `take` has returned `limit` values. `cluster`
    /// restricts the search to one cluster.
    pub fn incidents<T>(
        &self,
        before: Option<IncidentId>,
        cluster: Option<&str>,
        mut take: impl FnMut(&Cell, &Incident) -> Option<T>,
        limit: usize,
    ) -> Vec<T> {
        if let Some(name) = cluster {
            return self.collect_from_cell(name, |cell| {
                let found = cell.state.incidents.range(range_before(before)).rev();
                found.filter_map(|(_, one)| take(cell, one)).take(limit).collect()
            });
        }
        let ids = |index: &ClusterByIdIndex, before: Option<IncidentId>| {
            index_chunk_before(&index.incidents, before)
        };
        self.collect_newest_first(before, ids, limit, |cell, id| {
            take(cell, cell.state.incidents.get(&id)?)
        })
    }

    /// Like `incidents`, for runs.
    pub fn runs<T>(
        &self,
        before: Option<RunId>,
        cluster: Option<&str>,
        mut take: impl FnMut(&Cell, &Run) -> Option<T>,
        limit: usize,
    ) -> Vec<T> {
        if let Some(name) = cluster {
            return self.collect_from_cell(name, |cell| {
                let found = cell.state.runs.range(range_before(before)).rev();
                found.filter_map(|(_, one)| take(cell, one)).take(limit).collect()
            });
        }
        let ids = |index: &ClusterByIdIndex, before: Option<RunId>| {
            index_chunk_before(&index.runs, before)
        };
        self.collect_newest_first(before, ids, limit, |cell, id| {
            take(cell, cell.state.runs.get(&id)?)
        })
    }

    /// Like `incidents`, for loss records.
    pub fn losses<T>(
        &self,
        before: Option<LossId>,
        cluster: Option<&str>,
        mut take: impl FnMut(&Cell, &LossRecord) -> Option<T>,
        limit: usize,
    ) -> Vec<T> {
        if let Some(name) = cluster {
            return self.collect_from_cell(name, |cell| {
                let found = cell.state.losses.range(range_before(before)).rev();
                found.filter_map(|(_, one)| take(cell, one)).take(limit).collect()
            });
        }
        let ids = |index: &ClusterByIdIndex, before: Option<LossId>| {
            index_chunk_before(&index.losses, before)
        };
        self.collect_newest_first(before, ids, limit, |cell, id| {
            take(cell, cell.state.losses.get(&id)?)
        })
    }

    fn collect_from_cell<T>(&self, name: &str, found: impl FnOnce(&Cell) -> Vec<T>) -> Vec<T> {
        self.cell(name).map_or_else(Vec::new, |cell| found(&cell))
    }

    /// Walks an index from newest to oldest, holding its lock only while a chunk is copied.
    fn collect_newest_first<I: Copy, T>(
        &self,
        mut before: Option<I>,
        ids: impl Fn(&ClusterByIdIndex, Option<I>) -> Vec<(I, ClusterName)>,
        limit: usize,
        mut take: impl FnMut(&Cell, I) -> Option<T>,
    ) -> Vec<T> {
        let mut found = Vec::new();
        while found.len() < limit {
            let chunk = ids(&read(&self.index), before);
            let Some((last, _)) = chunk.last() else { break };
            before = Some(*last);
            for (id, name) in &chunk {
                let Some(cell) = self.cell(name.as_str()) else { continue };
                found.extend(take(&cell, *id));
                if found.len() == limit {
                    break;
                }
            }
        }
        found
    }
}

/// The number of IDs copied from an index at a time.
const INDEX_CHUNK_SIZE: usize = 256;

fn range_before<I>(before: Option<I>) -> (Bound<I>, Bound<I>) {
    (Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded))
}

fn index_chunk_before<I: Copy + Ord>(
    index: &BTreeMap<I, ClusterName>,
    before: Option<I>,
) -> Vec<(I, ClusterName)> {
    let found = index.range(range_before(before)).rev().take(INDEX_CHUNK_SIZE);
    found.map(|(id, name)| (*id, name.clone())).collect()
}
