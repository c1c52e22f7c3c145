//! Pending commands for the intake, other than deliveries.
//!
//! A newer command replaces one of the same kind that has not started. Memory use is therefore bounded by the size of
//! the inventory, and submitting a command never blocks.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::sync::Notify;

use quorate_domain::{
    alert::ListRequest, base::id::ClusterName, incident::owners::ClusterMatcherIndex,
};
use quorate_targets::AlertState;

/// The mailbox for intake commands that have not started.
#[derive(Debug, Default)]
pub(super) struct IntakeMailbox {
    given: Mutex<PendingIntakeCommands>,
    wake: Notify,
}

/// The pending commands in [`IntakeMailbox`], with one field for each kind.
#[derive(Debug, Default)]
pub(super) struct PendingIntakeCommands {
    /// Each cluster's Alertmanager alert list, with its request.
    pub(super) lists: BTreeMap<ClusterName, (ListRequest, Vec<AlertState>)>,
    pub(super) owners: Option<Arc<ClusterMatcherIndex>>,
    /// A request to delete the alerts that are older than this retention time.
    pub(super) sweep: Option<Duration>,
}

impl IntakeMailbox {
    /// Adds a command and wakes the intake.
    pub(super) fn submit<T>(&self, order: impl FnOnce(&mut PendingIntakeCommands) -> T) {
        order(&mut self.lock_pending());
        self.wake.notify_one();
    }

    /// Waits until a command is submitted.
    pub(super) async fn wait_for_command(&self) {
        self.wake.notified().await;
    }

    /// Removes and returns all pending commands.
    pub(super) fn take_pending(&self) -> PendingIntakeCommands {
        mem::take(&mut self.lock_pending())
    }

    fn lock_pending(&self) -> MutexGuard<'_, PendingIntakeCommands> {
        // Poisoning is harmless: no code under this lock can panic halfway through a change.
        self.given.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
