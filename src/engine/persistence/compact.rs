//! Writes snapshots of a cell's state, so that startup need not replay its whole journal stream.
//!
//! Snapshots are made from the last durable state, one at a time and outside the main loop. A failed one is retried at
//! the next hourly sweep. A snapshot deletes no entries, so finished runs can still be read.

use std::sync::Arc;

use crate::{
    format_error_chain,
    shell::{
        Engine,
        event::{CompletedSnapshot, EngineEvent},
        slot::CellSlot,
    },
};
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{Cell, input::Input},
    journal::snapshot::{Snapshot, SnapshotError},
};
use quorate_store::{Fence, Store, StreamName};

/// The fewest new entries that justify a snapshot at a sweep. With 10,000 clusters, replaying this many adds half a
/// second to startup.
const SWEEP_SNAPSHOT_THRESHOLD: u64 = 16;

/// The number of new entries that triggers a snapshot before the next sweep. Replaying them takes a few milliseconds.
const EARLY_SNAPSHOT_THRESHOLD: u64 = 1_000;

/// Makes snapshots rarer for a cell with a long history, because each snapshot is written in full. A cell with N
/// incidents and runs needs at least N divided by this many new journal entries before its next snapshot.
const HISTORY_SIZE_DIVISOR: u64 = 8;

/// With fewer incidents and runs than this, a snapshot takes under a millisecond and is encoded inline.
const INLINE_ENCODE_LIMIT: usize = 100;

fn incident_and_run_count(cell: &Cell) -> usize {
    cell.state.incidents.size() + cell.state.runs.size()
}

impl CellSlot {
    fn is_snapshot_due(&self, least: u64) -> bool {
        self.has_dropped
            || self.tail
                >= least.max(incident_and_run_count(&self.cell) as u64 / HISTORY_SIZE_DIVISOR)
    }
}

impl Engine {
    /// Takes a snapshot if at least `EARLY_SNAPSHOT_THRESHOLD` entries were added since the last one, or expired
    /// entries were deleted.
    pub(crate) fn snapshot_if_tail_long(&mut self, name: &ClusterName) {
        self.snapshot_if_due(name, EARLY_SNAPSHOT_THRESHOLD);
    }

    /// Takes a snapshot if at least `SWEEP_SNAPSHOT_THRESHOLD` entries were added since the last one, or expired
    /// entries were deleted.
    pub(crate) fn snapshot_at_sweep(&mut self, name: &ClusterName) {
        self.snapshot_if_due(name, SWEEP_SNAPSHOT_THRESHOLD);
    }

    fn snapshot_if_due(&mut self, name: &ClusterName, least: u64) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        // Take no snapshot until all expired journal entries are deleted. A snapshot no longer refers to them, so any
        // that remained after a restart would never be deleted.
        let is_dropping = slot.is_dropping || !slot.undropped.is_empty();
        if slot.is_compacting
            || is_dropping
            || slot.stopped.is_some()
            || !slot.is_snapshot_due(least)
        {
            return;
        }
        (slot.is_compacting, slot.has_dropped) = (true, false);
        let (cell, last_at, fence) = (slot.cell.clone(), slot.last_at, slot.fence);
        let (store, name) = (self.store.clone(), name.clone());
        self.performer.spawn_housekeeping(async move {
            let done = write_snapshot(store, cell, last_at, fence).await;
            if let Err(why) = &done {
                tracing::warn!(cluster = %name, error = %why,
                    "journal snapshot failed; will retry within 1h");
            }
            EngineEvent::Compacted(name, done.ok())
        });
    }

    /// Handles the end of a snapshot task. `done` is `None` if it failed.
    pub(crate) fn handle_snapshot_result(
        &mut self,
        name: &ClusterName,
        done: Option<CompletedSnapshot>,
    ) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        slot.is_compacting = false;
        let Some(CompletedSnapshot { upto, rested }) = done else { return };
        slot.tail = slot.cell.state.next_position - upto;
        self.send_cell_input(name, Input::Compacted(rested));
        self.expire_health_records(name, upto);
        self.snapshot_if_tail_long(name);
    }
}

async fn write_snapshot(
    store: Arc<dyn Store>,
    cell: Arc<Cell>,
    last_at: Time,
    fence: Fence,
) -> Result<CompletedSnapshot, String> {
    let stream = StreamName::Cluster(cell.name().clone());
    let upto = cell.state.next_position;
    let is_small = incident_and_run_count(&cell) < INLINE_ENCODE_LIMIT;
    let snapshot = move || {
        let snapshot = Snapshot::capture(&cell.state, last_at);
        Ok::<_, SnapshotError>((snapshot.encode()?, snapshot.newly_summarized(&cell.state)))
    };
    let taken = if is_small {
        snapshot()
    } else {
        let taken = tokio::task::spawn_blocking(snapshot).await;
        taken.map_err(|_| "the snapshot task panicked: a bug in quorate".to_owned())?
    };
    let (bytes, rested) = taken.map_err(|error| format_error_chain(&error))?;
    store.compact(&stream, upto, fence, bytes).await.map_err(|error| format_error_chain(&error))?;
    Ok(CompletedSnapshot { upto, rested })
}
