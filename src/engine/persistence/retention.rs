//! Deletes the journal entries of incidents, runs and health changes whose retention has ended.
//!
//! A failed deletion is retried later, also after a restart. No snapshot is taken until the entries that it omits are
//! deleted, and startup finds the leftover entries of any incident or run whose first entry is already gone.

use std::mem;

use crate::shell::{Engine, event::EngineEvent};
use quorate_domain::{base::id::ClusterName, cell::input::Input};
use quorate_store::StreamName;

/// The most entries deleted at once, so that the store's writer is never blocked for long.
const DELETE_BATCH_SIZE: usize = 1_000;

impl Engine {
    /// Expires the old health records that a snapshot, just stored, covers up to `snapshot_end`.
    pub(crate) fn expire_health_records(&mut self, name: &ClusterName, snapshot_end: u64) {
        let Some(slot) = self.slots.get(name) else { return };
        let before = self.clock.now().before(self.settings.retention);
        if let Some(last) = slot.cell.state.last_expired_health_record(before, snapshot_end) {
            self.send_cell_input(name, Input::HealthRecordsExpired(last));
        }
    }

    /// Deletes these entries from a cluster's stream, along with any left over from earlier attempts.
    pub(crate) fn delete_journal_entries(&mut self, name: &ClusterName, more: Vec<u64>) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        slot.undropped.extend(more);
        if slot.is_dropping || slot.undropped.is_empty() {
            return;
        }
        slot.is_dropping = true;
        let mut ns = mem::take(&mut slot.undropped);
        let (store, name) = (self.store.clone(), name.clone());
        self.performer.spawn_housekeeping(async move {
            let stream = StreamName::Cluster(name.clone());
            while !ns.is_empty() {
                let chunk = ns[..ns.len().min(DELETE_BATCH_SIZE)].to_vec();
                if let Err(error) = store.drop_entries(&stream, chunk).await {
                    tracing::warn!(cluster = %name, error = %crate::format_error_chain(&error),
                        "cannot delete expired journal entries; will retry within 1h");
                    // Do not go on to later batches. A finished run that lost only its last entries would be replayed
                    // as unfinished at startup.
                    break;
                }
                ns.drain(..ns.len().min(DELETE_BATCH_SIZE));
            }
            EngineEvent::Dropped(name, ns)
        });
    }

    /// Handles the end of a deletion task. `left` holds the entries that it could not delete.
    pub(crate) fn handle_deletion_result(&mut self, name: &ClusterName, left: Vec<u64>) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        (slot.is_dropping, slot.has_dropped) = (false, true);
        if left.is_empty() {
            self.delete_journal_entries(name, Vec::new());
            self.snapshot_if_tail_long(name);
        } else {
            slot.undropped.splice(0..0, left);
        }
    }
}
